//! Checks with a witness: correct histories are valid whatever the unknown outcomes, errors in the log and in
//! the witness are found, and the cost is linear. The module `planted` tests errors in responses.

use super::generate::{Settings, history_and_witness};
use super::script::{Script, broken, delete, get, get_at, lost_write, put, three_writes};
use super::seeds::seeds;
use crate::{Entry, Property, Step, check, history::*};

#[test]
fn a_lost_write_is_not_in_the_log() {
    let mut script = lost_write();
    script.log.pop();
    script.done(get("b"));
    script.breaks_with_log(Property::Acknowledged);
}

#[test]
fn a_write_that_is_in_the_log_twice_is_found() {
    let mut script = three_writes();
    let op = script.lost(put("a", "again"), true);
    script.model.apply(&put("a", "again")).expect("valid");
    script.log.push(op);
    script.done(get("a"));
    script.breaks_with_log(Property::Provenance);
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
    script.breaks_with_log(Property::RealTime);
}

#[test]
fn a_malformed_witness_is_rejected() {
    let mut script = three_writes();
    script.log.push(99);
    script.breaks_with_log(Property::Witness);

    let mut script = three_writes();
    let op = script.call(get("a"));
    script.log.push(op);
    script.breaks_with_log(Property::Witness);

    let script = three_writes();
    let mut witness = script.witness();
    witness.entries[2].index = 2;
    broken(check(&script.records, &witness), Property::Witness);
}

#[test]
fn a_watch_event_before_the_call_of_its_write_is_found() {
    let mut script = three_writes();
    let watch = script.watch(Watch { start_revision: 5, ..Watch::default() });
    script.deliver(watch, Delivery::Progress { revision: 5 });
    script.done(put("c", "next"));
    script.breaks_with_log(Property::Causality);
}

#[test]
fn a_read_beside_a_compaction_may_come_before_it_or_after_it() {
    for refused in [false, true] {
        let mut script = three_writes();
        let op = script.call(get_at("a", 2));
        let before = script.model.evaluate(&get_at("a", 2), 4, -1).expect("valid").response;
        script.done(Request::Compact { revision: 3 });
        let outcome =
            if refused { Outcome::Refused(Refused::Compacted) } else { Outcome::Ok { response: before } };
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
    assert_eq!(stats.revision, 5);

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
    let text = script.breaks_with_log(Property::Response).to_string();
    let parts = [
        "the sequential model is violated at revision 6",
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
fn random_histories_with_watches_and_stale_reads_pass() {
    for seed in seeds(800) {
        let settings =
            Settings { unknown_percent: seed % 40, dull_values: seed % 3 == 0, ..Settings::usual() };
        let (records, witness) = history_and_witness(seed, settings);
        assert_eq!(check(&records, &witness).expect("valid").behind, [], "seed {seed}");
    }
}

#[test]
fn verification_takes_linear_time() {
    const STEPS_PER_OPERATION_MAX: u64 = 12;
    for operations in [10_000, 100_000] {
        let settings = Settings { operations, unknown_percent: 10, ..Settings::usual() };
        let (records, witness) = history_and_witness(seeds(1).start, settings);
        let stats = check(&records, &witness).expect("valid");
        assert!(stats.unknown > 0 && stats.refused > 0 && stats.events > 0, "{stats:?}");
        let most = STEPS_PER_OPERATION_MAX * operations as u64;
        assert!(stats.steps <= most, "{} steps for {operations} operations", stats.steps);
    }
}
