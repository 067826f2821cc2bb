//! A table must never contain a batch that is not in the synced journal. That holds only while fjall has a
//! single worker thread; see `WORKERS` in `node/src/storage/state.rs`.

use quorate_config::memory::MemoryBudget;
use quorate_node::storage::state::StateStore;
use std::fs;

/// Without those that have synced the new store, which the system may list a little longer.
fn threads() -> usize {
    let names = fs::read_dir("/proc/self/task").unwrap().flat_map(|task| fs::read(task?.path().join("comm")));
    names.filter(|name| name != b"sync\n").count()
}

#[test]
fn fjall_has_a_single_worker_thread() {
    let directory = tempfile::tempdir().unwrap();
    let before = threads();
    let store = StateStore::open(directory.path(), MemoryBudget::default(), None).unwrap();
    assert_eq!(threads(), before + 1);
    drop(store);
}
