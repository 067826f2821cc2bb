//! Threads of a member have names that `top -H` and `perf` show.

use super::Member;
use std::{
    fs,
    time::{Duration, Instant},
};

const NAMES: [&str; 8] =
    ["quorate", "log-half", "state-half", "wal", "persister", "client-worker", "watch-hub", "acceptor"];

fn thread_names(pid: u32) -> Vec<String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads
        .filter_map(|thread| Some(fs::read_to_string(thread.path().join("comm")).ok()?.trim_end().to_owned()))
        .collect()
}

#[test]
fn threads_of_a_member_are_named_by_their_work() {
    let folder = tempfile::tempdir().unwrap();
    let member = Member::start(folder.path(), &[]);
    let deadline = Instant::now() + Duration::from_secs(30);
    let are_named = |names: &[String]| {
        let is_library_name = |name: &String| name.starts_with("actix") || name.starts_with("tokio");
        NAMES.iter().all(|name| names.iter().any(|found| found == name)) && !names.iter().any(is_library_name)
    };
    let mut names = Vec::new();
    while !are_named(&names) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(50));
        names = thread_names(member.process.id());
    }
    assert!(are_named(&names), "{names:?}");
}

/// A table must never contain a batch that is not in the synced journal. That holds only while fjall has a
/// single worker thread; see `WORKERS` in `node/src/storage/state.rs`.
#[test]
fn fjall_has_a_single_worker_thread() {
    let folder = tempfile::tempdir().unwrap();
    let member = Member::start(folder.path(), &[]);
    let mut names = thread_names(member.process.id());
    names.retain(|name| name.starts_with("fjall"));
    assert_eq!(names, ["fjall:worker"]);
}
