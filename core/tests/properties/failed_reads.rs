//! A member that cannot read its state while it applies an entry stops with the reason.

use crate::parts::{effects, entry, key, machine_on, put, sole_voter_with};
use quorate_core::command::{Command, Op, Put, Txn};
use quorate_core::machine::{Machine, MachineEffect, MachineLimits};
use quorate_core::member::{StateEffect, StateInput, ToStateHalf};
use quorate_core::types::{LogIndex, Now};
use quorate_testkit::MemoryStore;

const UNPERSISTED_BYTES: usize = 1_000;

/// The first put of the txn congests the machine, so the next entry stays in the queue.
#[test]
fn a_failed_read_in_a_large_txn_is_reported() {
    let store = store_with_a_key();
    let (_, mut state) = sole_voter_with(open(&store));
    let large = Put { key: key(1), value: vec![0; 2 * UNPERSISTED_BYTES].into(), ..Put::default() };
    let reading = Put { key: key(0), ignore_value: true, ..Put::default() };
    let txn = Command::Txn(Txn { success: vec![Op::Put(large), Op::Put(reading)], ..Txn::default() });
    store.fail_all_reads();

    let mut effects = Vec::new();
    for (index, command) in [(2, txn), (3, put(2, ""))] {
        let apply =
            ToStateHalf::Apply { entries: [entry(LogIndex(index), &command)].into(), replies: Vec::new() };
        state.step(Now::default(), StateInput::Log(apply), &mut effects);
    }
    state.flush(Now::default(), &mut effects);
    assert!(effects.iter().any(|effect| matches!(effect, StateEffect::Fatal(_))));
}

fn open(store: &MemoryStore) -> Machine<MemoryStore> {
    machine_on(store, MachineLimits { unpersisted_bytes: UNPERSISTED_BYTES, ..MachineLimits::default() })
}

fn store_with_a_key() -> MemoryStore {
    let mut store = MemoryStore::default();
    let mut machine = open(&store);
    for effect in effects(&mut machine, &put(0, "value")) {
        if let MachineEffect::Persist { batch, .. } = effect {
            store.write(&batch);
        }
    }
    store
}
