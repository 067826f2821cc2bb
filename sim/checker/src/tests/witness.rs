//! Checks with a witness: correct histories are valid whatever the unknown outcomes, errors in the log and in
//! the witness are found, and the cost is linear. The module `planted` tests errors in responses.

use super::generate::{Settings, history_and_witness};
use super::script::{Script, broken, delete, get, get_at, lost_write, put, three_writes};
use crate::{Entry, Property, Step, Witness, check, history::*};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{RngCore, SeedableRng},
};

#[test]
fn a_lost_write_is_not_in_the_log() {
    let mut script = lost_write();
    script.log.pop();
    script.done(get("b"));
    script.breaks(Property::Acknowledged);
}

#[test]
fn a_write_that_is_in_the_log_twice_is_found() {
    let mut script = three_writes();
    let op = script.lost(put("a", "again"), true);
    script.model.apply(&put("a", "again")).expect("valid");
    script.log.push(op);
    script.done(get("a"));
    script.breaks(Property::Provenance);
}

#[test]
fn reordered_writes_are_found() {
    // Both writes are acknowledged, with revisions in an order that real time forbids.
    let mut script = Script::default();
    let (first, second) = (script.call(put("a", "first")), put("b", "second"));
    script.model.apply(&second).expect("valid");
    let response = script.model.apply(&put("a", "first")).expect("valid");
    script.ok(first, response);
    let op = script.call(second);
    script.ok(op, Response::Put { revision: 2, prev_kv: None });
    script.log.swap(0, 1);
    script.breaks(Property::RealTime);
}

#[test]
fn a_witness_with_an_invented_operation_is_rejected() {
    let mut script = three_writes();
    let op = script.lost(put("a", "unseen"), false);
    script.done(put("b", "after"));
    script.log.insert(3, op);
    script.breaks(Property::Response);
}

#[test]
fn a_malformed_witness_is_rejected() {
    let mut script = three_writes();
    script.log.push(99);
    script.breaks(Property::Witness);

    let mut script = three_writes();
    let op = script.call(get("a"));
    script.log.push(op);
    script.breaks(Property::Witness);

    let script = three_writes();
    let mut witness = script.witness();
    witness.entries[2].index = 2;
    broken(check(&script.records, &witness), Property::Witness);
}

#[test]
fn a_response_from_another_entry_is_found() {
    let mut script = three_writes();
    let op = script.call(put("a", "x"));
    let response = script.model.apply(&put("a", "x")).expect("valid");
    script.answer(op, Outcome::Ok { response, rank: Some(7) });
    script.breaks(Property::LogOrder);
}

#[test]
fn a_watch_event_before_the_call_of_its_write_is_found() {
    let mut script = three_writes();
    let watch = script.watch(Watch { start_revision: 5, ..Watch::default() });
    script.deliver(watch, Delivery::Progress { revision: 5 });
    script.done(put("c", "next"));
    script.breaks(Property::Causality);
}

#[test]
fn a_read_beside_a_compaction_may_come_before_it_or_after_it() {
    for refused in [false, true] {
        let mut script = three_writes();
        let op = script.call(get_at("a", 2));
        let before = script.model.evaluate(&get_at("a", 2), 4, -1).expect("valid").response;
        script.done(Request::Compact { revision: 3 });
        let outcome = if refused {
            Outcome::Refused(Refused::Compacted)
        } else {
            Outcome::Ok { response: before, rank: None }
        };
        script.answer(op, outcome);
        script.holds();
    }
}

#[test]
fn writes_during_a_nospace_alarm_have_no_effect() {
    let mut script = three_writes();
    let op = script.call(put("a", "too much"));
    script.answer(op, Outcome::Refused(Refused::Other("etcdserver: mvcc: database space exceeded".into())));
    script.logged(op);
    script.lost(put("b", "too much"), false);
    script.log.push(op + 1);
    script.done(delete("a"));
    let mut witness = script.witness();
    witness.entries[3..].iter_mut().for_each(|entry| entry.index += 1);
    witness.entries.insert(3, Entry { index: 4, step: Step::NoSpace(true) });
    let stats = check(&script.records, &witness).expect("valid");
    assert_eq!((stats.revision, stats.unknown_done), (5, 0));

    script.done(put("a", "paid"));
    witness.entries.push(Entry { index: 9, step: Step::Operation(op + 3) });
    let verdict = check(&script.records, &witness);
    assert!(verdict.is_err(), "{verdict:?}");
    witness.entries.insert(7, Entry { index: 8, step: Step::NoSpace(false) });
    check(&script.records, &witness).expect("valid");
}

/// After the recovery from a lost quorum, no client may see an old revision again or miss that writes are
/// lost.
#[test]
fn a_raised_revision_compacts_history_and_ends_watches() {
    let recovered = |continues: bool, reads: bool| {
        let mut script = three_writes();
        let watch = script.watch(Watch { start_revision: 7, ..Watch::default() });
        script.model.bump(10);
        if reads {
            script.read_from(get_at("a", 3), 14);
        } else {
            let op = script.call(get_at("a", 3));
            script.answer(op, Outcome::Refused(Refused::Compacted));
        }
        script.done(get("a"));
        script.done(put("a", "fourth"));
        if continues {
            script.events(watch, script.true_events(15));
        } else {
            script.deliver(watch, Delivery::Compacted { compact_revision: 14 });
        }
        let mut witness = script.witness();
        witness.entries.insert(3, Entry { index: 4, step: Step::Bumped(10) });
        witness.entries[4].index = 5;
        check(&script.records, &witness)
    };
    assert_eq!(recovered(false, false).expect("valid").revision, 15);
    broken(recovered(true, false), Property::WatchCancel);
    broken(recovered(false, true), Property::Compaction);
}

#[test]
fn the_expiry_of_a_lease_deletes_its_keys() {
    let attached = |key: &str, lease| {
        Request::Put(Put { key: key.into(), value: b"v".to_vec(), lease, ..Put::default() })
    };
    let empty = |revision| Response::Range { revision, count: 0, kvs: Vec::new(), more: false };
    let mut script = Script::default();
    script.done(Request::LeaseGrant { lease: 5, ttl_s: 2 });
    script.done(Request::LeaseGrant { lease: 5, ttl_s: 9 });
    script.done(attached("b", 5));
    script.done(attached("a", 5));
    script.done(attached("c", 6));
    script.done(put("c", "stays"));
    let mut witness = script.witness();
    let end = witness.entries.len() as u64 + 1;
    witness.entries.push(Entry { index: end, step: Step::Expired(5) });
    let all = Request::Range(Range {
        keys: Keys { key: b"a".to_vec(), end: Some(b"c".to_vec()) },
        ..Range::default()
    });
    let op = script.call(all.clone());
    script.ok(op, empty(5));
    assert_eq!(check(&script.records, &witness).expect("valid").revision, 5);
    let op = script.call(all);
    script.ok(op, empty(4));
    broken(check(&script.records, &witness), Property::Response);
}

#[test]
fn a_violation_names_its_place_and_shows_the_log_around_it() {
    let mut script = three_writes();
    script.done(put("a", "fourth"));
    script.done(put("a", "fifth"));
    script.log.swap(3, 4);
    let text = script.breaks(Property::Response).to_string();
    let parts = [
        "Response violated at revision 6",
        "operation 5 of client 1",
        "> entry 4: operation 5",
        "  entry 3: operation 3",
        "  entry 5: operation 4",
    ];
    for part in parts {
        assert!(text.contains(part), "{text} does not contain {part:?}");
    }
}

#[test]
fn random_histories_pass_until_a_record_or_an_entry_is_false() {
    let mut found = [0; KINDS];
    for seed in 0..800 {
        let settings =
            Settings { unknown_percent: seed % 40, dull_values: seed % 3 == 0, ..Settings::usual() };
        let (mut records, mut witness) = history_and_witness(seed, settings);
        assert_eq!(check(&records, &witness).expect("valid").behind, [], "seed {seed}");
        let mut rng = ChaCha8Rng::seed_from_u64(!seed);
        let kind = seed as usize % KINDS;
        if tamper(kind, &mut records, &mut witness, &mut rng).is_some() {
            found[kind] += 1;
            let verdict = check(&records, &witness);
            assert!(verdict.is_err(), "seed {seed}, lie {kind}: {verdict:?}");
        }
    }
    assert!(found.iter().all(|&times| times > 50), "{found:?}");
}

const KINDS: usize = 8;

/// Introduces an error that no order can explain. `None` if the history has no suitable record.
fn tamper(kind: usize, records: &mut [Record], witness: &mut Witness, rng: &mut ChaCha8Rng) -> Option<()> {
    let mut pick = |bound: usize| (bound > 0).then(|| rng.next_u64() as usize % bound);
    let place_of = |op: OpId| witness.entries.iter().position(|entry| entry.step == Step::Operation(op));
    let acknowledged: Vec<usize> = (0..records.len())
        .filter(|&at| match &records[at] {
            Record::Return { op, outcome: Outcome::Ok { .. }, .. } => place_of(*op).is_some(),
            _ => false,
        })
        .collect();
    let answered = acknowledged[pick(acknowledged.len())?];
    let Record::Return { op, outcome, .. } = &mut records[answered] else { unreachable!() };
    let place = place_of(*op).expect("acknowledged");
    match kind {
        0 => {
            witness.entries.remove(place);
        }
        1 => {
            let again = Entry { index: witness.entries.last()?.index + 1, ..witness.entries[place] };
            witness.entries.push(again);
        }
        2 => *outcome = Outcome::Refused(Refused::Other("busy".into())),
        3 => {
            let Outcome::Ok { response, .. } = outcome else { unreachable!() };
            *revision_of(response) += if pick(2)? == 0 { 1 } else { -1 };
        }
        4 => {
            // Swaps two acknowledged puts.
            let puts: Vec<usize> = (0..witness.entries.len())
                .filter(|&entry| is_acknowledged_put(records, witness.entries[entry].step))
                .collect();
            let first = pick(puts.len().checked_sub(1)?)?;
            let (a, b) = (puts[first], puts[first + 1]);
            (witness.entries[a].step, witness.entries[b].step) =
                (witness.entries[b].step, witness.entries[a].step);
        }
        5 => {
            // Changes a value that was read.
            let mut shown = records.iter_mut().filter_map(|record| match record {
                Record::Return {
                    outcome: Outcome::Ok { response: Response::Range { kvs, .. }, .. }, ..
                } => kvs.first_mut(),
                _ => None,
            });
            shown.next()?.value.push(b'!');
        }
        6 => {
            // Removes an event from a watch.
            let mut delivered = records.iter_mut().filter_map(|record| match record {
                Record::Delivered { delivery: Delivery::Events { events, .. }, .. } if events.len() > 1 => {
                    Some(events)
                }
                _ => None,
            });
            drop(delivered.next()?.remove(0));
        }
        _ => {
            // Adds an operation to the log that was never called.
            let entry = &mut witness.entries[place];
            entry.step = Step::Operation(OpId::MAX);
        }
    }
    Some(())
}

fn is_acknowledged_put(records: &[Record], step: Step) -> bool {
    records.iter().any(|record| {
        let Record::Return { op, outcome: Outcome::Ok { response, .. }, .. } = record else { return false };
        matches!(response, Response::Put { .. }) && step == Step::Operation(*op)
    })
}

fn revision_of(response: &mut Response) -> &mut i64 {
    match response {
        Response::Range { revision, .. }
        | Response::Put { revision, .. }
        | Response::DeleteRange { revision, .. }
        | Response::Txn { revision, .. }
        | Response::Compact { revision }
        | Response::LeaseGrant { revision, .. }
        | Response::LeaseRevoke { revision }
        | Response::Watch { revision } => revision,
        Response::LeaseTime { .. } => unreachable!("not made here"),
    }
}

#[test]
fn verification_takes_linear_time() {
    const STEPS_PER_OPERATION_MAX: u64 = 12;
    for operations in [10_000, 100_000] {
        let settings = Settings { operations, unknown_percent: 10, ..Settings::usual() };
        let (records, witness) = history_and_witness(operations as u64, settings);
        let stats = check(&records, &witness).expect("valid");
        assert!(stats.unknown_done > 0 && stats.refused > 0 && stats.events > 0, "{stats:?}");
        let most = STEPS_PER_OPERATION_MAX * operations as u64;
        assert!(stats.steps <= most, "{} steps for {operations} operations", stats.steps);
    }
}
