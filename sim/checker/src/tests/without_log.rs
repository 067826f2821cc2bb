//! The search needs only the history. `planted` and `agreement` test it, too.

use super::generate::{Settings, history_and_witness};
use super::script::{Script, delete, get, get_at, put, three_writes};
use super::seeds::seeds;
use crate::{BUDGET, Failure, Property, history::*, model::Model, search};

#[test]
fn a_watch_on_all_keys_makes_a_search_needless() {
    for seed in seeds(50) {
        let (has_full_watch, dull_values) = (true, seed.is_multiple_of(2));
        let settings = Settings { has_full_watch, dull_values, unknown_percent: 30, ..Settings::usual() };
        let records = history_and_witness(seed, settings).0;
        assert_eq!(search(&records, Store::Exclusive, 0).err(), None, "seed {seed}");
    }
}

#[test]
fn an_unknown_write_takes_effect_at_most_once() {
    let mut script = three_writes();
    script.lost(delete("a"), true);
    script.done(put("a", "again"));
    script.model.apply(&delete("a")).expect("valid");
    script.done(get("a"));
    assert_eq!(script.breaks_without_log().property, Property::Provenance);
}

#[test]
fn a_read_that_misses_a_delivered_event_is_stale() {
    let mut script = three_writes();
    let watch = script.watch(Watch::default());
    script.lost(put("a", "new"), true);
    script.events(watch, script.true_events(5));
    script.read_from(get("a"), 4);
    assert_eq!(script.breaks_without_log().operations, [script.ops, watch]);
}

#[test]
fn an_unknown_write_is_kept_for_the_revision_that_needs_it() {
    let (mut script, delete_all) = (Script::default(), Request::DeleteRange(DeleteRange::default()));
    script.done(put("a", "1"));
    script.lost(delete("a"), true);
    script.lost(delete_all.clone(), false);
    script.done(put("b", "2"));
    script.model.apply(&delete_all).expect("valid");
    script.done(get("b"));
    script.holds_without_log();
}

#[test]
fn other_clients_of_a_shared_store_write_and_compact_but_excuse_no_lost_write() {
    let mut script = Script { model: Model::starting_at(1 << 40, [].into()), ..Script::default() };
    script.done(get("a"));
    script.done(put("a", "1"));
    script.model.apply(&put("other", "")).expect("valid");
    script.model.apply(&Request::Compact { revision: script.model.revision() }).expect("valid");
    script.done(get_at("a", 1 << 40));
    script.done(get("a"));
    search(&script.records, Store::Shared, BUDGET).expect("valid");
    script.breaks_without_log();
    script.model.apply(&delete("a")).expect("valid");
    script.done(get("a"));
    let verdict = search(&script.records, Store::Shared, BUDGET);
    assert!(matches!(verdict, Err(Failure::Violation(found)) if found.operations == [5, 2]));
}

fn put_with(key: Key, lease: i64) -> Request {
    Request::Put(Put { key, lease, ..Put::default() })
}

fn keep_alive(script: &mut Script, seconds: Option<(i64, i64)>) {
    let op = script.call(Request::LeaseKeepAlive { lease: 7 });
    script.ok(op, Response::LeaseTime { seconds });
}

/// A key with a lease of 10 s, which is renewed after 5 s.
fn leased() -> Script {
    let mut script = Script::default();
    script.done(Request::LeaseGrant { lease: 7, ttl_s: 10 });
    script.done(put_with("a".into(), 7));
    script.waited_s = 5;
    keep_alive(&mut script, Some((10, 10)));
    script
}

fn expired_after(waited_s: u64) -> Script {
    let mut script = Script { waited_s, ..leased() };
    script.model.apply(&Request::LeaseRevoke { lease: 7 }).expect("valid");
    script.done(get("a"));
    script
}

#[test]
fn only_a_revocation_ends_a_lease_early() {
    expired_after(15).holds_without_log();
    assert_eq!(expired_after(13).breaks_without_log().property, Property::Lease);
    let mut script = leased();
    script.lost(Request::LeaseRevoke { lease: 7 }, true);
    script.done(get("a"));
    script.holds();
}

#[test]
fn an_early_end_of_a_lease_is_not_blamed_on_a_watch() {
    let (mut script, keys) = (Script::default(), Keys::below(b"k"));
    script.done(Request::LeaseGrant { lease: 7, ttl_s: 10 });
    for (key, lease) in [("k/a", 7), ("k/b", 0), ("z", 0)] {
        script.done(put_with(key.into(), lease));
    }
    let watch = script.watch(Watch { keys: keys.clone(), ..Watch::default() });
    // This delete would explain the event, too, but then the watch would lack another one.
    script.lost(Request::DeleteRange(DeleteRange { keys, prev_kv: false }), false);
    script.model.apply(&Request::LeaseRevoke { lease: 7 }).expect("valid");
    script.events(watch, script.true_events(5));
    assert_eq!(script.breaks_without_log().property, Property::Lease);
}

#[test]
fn a_lease_that_returns_is_found() {
    let mut script = expired_after(15);
    keep_alive(&mut script, Some((10, 10)));
    assert!(script.breaks_without_log().explanation.contains("found it later"));
}

#[test]
fn a_key_that_outlives_its_lease_is_found() {
    let mut script = Script { waited_s: 15, ..leased() };
    keep_alive(&mut script, None);
    script.holds_without_log();
    script.done(get("a"));
    assert!(script.breaks_without_log().explanation.contains("never deleted"));
}

#[test]
fn a_second_holder_of_a_lock_is_found() {
    let lock = |script: &mut Script, lease| {
        script.done(Request::LeaseGrant { lease, ttl_s: 10 });
        let op = script.call(Request::Lock { name: "l".into(), lease });
        script.model.apply(&put_with(lock_key(b"l", lease), lease)).expect("valid");
        script.ok(op, Response::Lock { revision: script.model.revision() });
        op
    };
    let mut script = Script::default();
    lock(&mut script, 1);
    script.done(Request::LeaseRevoke { lease: 1 });
    let holder = lock(&mut script, 2);
    script.holds_without_log();
    let intruder = lock(&mut script, 3);
    let violation = script.breaks_without_log();
    assert_eq!((violation.property, violation.operations), (Property::Lock, vec![intruder, holder]));
}

#[test]
fn an_incomplete_run_is_not_valid_and_hides_no_violation() {
    let mut script = three_writes();
    script.records.push(Record::Incomplete { at: 99, what: "no kill".into() });
    assert_eq!(search(&script.records, Store::Exclusive, BUDGET), Err(Failure::Undecided("no kill".into())));
    script.records.push(Record::Unavailable { at: 99, operations: Vec::new(), what: String::new() });
    assert_eq!(script.breaks_without_log().property, Property::Availability);
}
