//! A member that cannot read its state while it applies an entry stops with the reason.

use crate::properties::parts::{effects, entry, key, machine_on, put, sole_voter_with};
use quorate_core::command::{Command, Op, Put, Txn};
use quorate_core::machine::{Machine, MachineEffect, MachineLimits};
use quorate_core::member::{StateEffect, StateInput, ToStateHalf};
use quorate_core::types::{LogIndex, Now};
use quorate_testkit::MemoryStore;

/// Less than any row.
const UNPERSISTED_BYTES: usize = 1;

/// The first put of the txn congests the machine, so the next entry stays in the queue.
#[test]
fn a_failed_read_in_the_middle_of_a_txn_is_reported() {
    let store = store_with_a_key();
    let (_, mut state) = sole_voter_with(open(&store));
    let first = Put { key: key(1), ..Put::default() };
    let reading = Put { key: key(0), prev_kv: true, ..Put::default() };
    let txn = Command::Txn(Txn { success: vec![Op::Put(first), Op::Put(reading)], ..Txn::default() });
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
