//! Observers and candidates of an election, at every revision of a history.

use crate::properties::parts::{ELECTION, State, apply, events_of, machine, states, writes};
use proptest::{collection::vec, prelude::*};
use quorate_core::command::{Command, LeaseGrant, Reply};
use quorate_core::kv::lock_queue::{
    Acquisition, Observation, Source, Waiter, WaiterEffect, WaiterInput, leader_query,
};
use quorate_core::types::LeaseId;

proptest! {
    #[test]
    fn an_observer_sees_a_change_right_after_its_query(writes in writes()) {
        let observe = |state: &State| {
            let reply = state.read_txn(&leader_query(ELECTION.as_bytes())).unwrap();
            Observation::new(ELECTION.as_bytes()).on_queried(&reply)
        };
        for [before, after] in states(&writes).array_windows() {
            let (old_leader, Source::Watch(watch)) = observe(before) else { panic!("no watch follows") };
            let (new_leader, _) = observe(after);
            let has_changed = old_leader.map(|leader| leader.kv) != new_leader.map(|leader| leader.kv);
            let first_event = events_of(&watch, after).first().map(|event| event.id.main);
            prop_assert_eq!(first_event, has_changed.then_some(after.revision()));
        }
    }

    #[test]
    fn a_repeated_campaign_keeps_its_fencing_token(values in vec("[ab]", 2..6)) {
        let mut machine = machine();
        let lease = LeaseId(1);
        apply(&mut machine, &Command::LeaseGrant(LeaseGrant { lease, ttl_s: 1 })).unwrap();
        let token = machine.revision().next();
        for value in values {
            let value = Some(value.into());
            let campaign = Acquisition { name: ELECTION.into(), lease: Some(lease), value };
            let (mut waiter, mut effect) = Waiter::new(campaign);
            while let WaiterEffect::Txn(txn) = effect {
                let reply = apply(&mut machine, &Command::Txn(txn));
                let Ok(Reply::Txn(reply)) = reply else { panic!("the txn ends with {reply:?}") };
                effect = waiter.step(WaiterInput::Txn(reply));
            }
            let WaiterEffect::Done(Some(owner)) = effect else { panic!("the campaign ends with {effect:?}") };
            prop_assert_eq!(owner.queue_key.created, token);
        }
    }
}
