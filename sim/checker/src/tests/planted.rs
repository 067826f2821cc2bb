//! Each kind of violation is found and reported as the right property.

use super::script::{Script, get, get_at, lost_write, put, stale_get, three_writes};
use crate::{Property, history::*};

#[test]
fn a_lost_acknowledged_write_is_found() {
    let mut script = lost_write();
    script.done(put("b", "next"));
    script.breaks(Property::Response);
}

#[test]
fn a_rejected_write_with_an_effect_is_found() {
    for in_log in [false, true] {
        let mut script = three_writes();
        let op = script.call(put("a", "dirty"));
        script.answer(op, Outcome::Refused(Refused::Other("etcdserver: too many requests".into())));
        script.model.apply(&put("a", "dirty")).expect("valid");
        if in_log {
            script.logged(op);
        }
        script.done(get("a"));
        script.breaks(Property::Provenance);
    }
}

#[test]
fn a_read_before_the_call_of_its_write_is_found() {
    let mut script = three_writes();
    let mut future = script.model.clone();
    future.apply(&put("a", "next")).expect("valid");
    let op = script.call(get("a"));
    script.ok(op, future.apply(&get("a")).expect("valid"));
    script.done(put("a", "next"));
    script.breaks(Property::Causality);
}

#[test]
fn a_wrong_version_is_found() {
    let mut script = three_writes();
    let op = script.call(get("a"));
    let mut response = script.model.apply(&get("a")).expect("valid");
    let Response::Range { kvs, .. } = &mut response else { unreachable!() };
    kvs[0].version += 1;
    script.ok(op, response);
    script.breaks(Property::Response);
}

#[test]
fn a_txn_that_took_the_wrong_branch_is_found() {
    let mut script = three_writes();
    let compare = |version| Compare {
        keys: Keys::one("a"),
        relation: Relation::Equal,
        target: Target::Version(version),
    };
    let txn = |version| {
        Request::Txn(Txn { compare: vec![compare(version)], success: vec![put("a", "new")], failure: vec![] })
    };
    let op = script.call(txn(1));
    let wrong = script.model.apply(&txn(2)).expect("valid");
    script.ok(op, wrong);
    script.breaks(Property::Response);
}

#[test]
fn a_read_below_a_known_compaction_is_found() {
    let mut script = three_writes();
    script.done(Request::Compact { revision: 3 });
    script.read_from(get_at("a", 2), 4);
    script.breaks(Property::Compaction);
}

#[test]
fn a_compaction_done_twice_is_found() {
    let mut script = three_writes();
    script.done(Request::Compact { revision: 3 });
    let op = script.call(Request::Compact { revision: 3 });
    script.ok(op, Response::Compact { revision: 4 });
    script.breaks(Property::Compaction);
}

#[test]
fn errors_that_were_never_true_are_found() {
    for (request, refused) in [
        (get_at("a", 2), Refused::Compacted),
        (get_at("a", 3), Refused::FutureRevision),
        (Request::Compact { revision: 3 }, Refused::Compacted),
        (
            Request::Put(Put { key: b"a".to_vec(), ignore_value: true, ..Put::default() }),
            Refused::KeyNotFound,
        ),
    ] {
        for in_log in [false, true] {
            let mut script = three_writes();
            let op = script.call(request.clone());
            script.answer(op, Outcome::Refused(refused.clone()));
            if in_log {
                script.logged(op);
            }
            script.breaks(Property::Error);
        }
    }
}

#[test]
fn a_serializable_read_must_match_some_past_state() {
    let old = |script: &Script, at| script.model.evaluate(&stale_get("a"), at, -1).expect("valid").response;
    let mut script = three_writes();
    let op = script.call(stale_get("a"));
    script.ok(op, old(&script, 2));
    script.holds();

    let op = script.call(stale_get("a"));
    let Response::Range { kvs, more, count, .. } = old(&script, 4) else { unreachable!() };
    script.ok(op, Response::Range { revision: 3, kvs, more, count });
    script.breaks(Property::Response);
}

#[test]
fn a_session_that_goes_back_is_found() {
    let mut script = Script::default();
    script.records.push(Record::Attached { client: 1, at: 0, member: 1 });
    script.done(put("a", "first"));
    script.done(put("a", "second"));
    script.read_from(stale_get("a"), 2);
    script.breaks(Property::Session);

    script.records.insert(5, Record::Attached { client: 1, at: 4, member: 2 });
    script.holds();
}

#[test]
fn an_unknown_outcome_allows_both_cases() {
    for carried_out in [false, true] {
        let mut script = three_writes();
        script.lost(put("a", "lost"), carried_out);
        script.done(get("a"));
        script.done(put("b", "after"));
        assert_eq!(script.holds().revision, 5 + i64::from(carried_out));
    }
}

#[test]
fn malformed_records_are_rejected() {
    let mut script = three_writes();
    script.records.swap(0, 1);
    script.breaks(Property::WellFormed);
    let mut script = three_writes();
    script.records.push(Record::Return { op: 99, at: 99, outcome: Outcome::Unknown });
    script.breaks(Property::WellFormed);
}

/// Three writes, and a watch on everything from revision 2 that delivers these revisions, one by one.
fn delivered(revisions: &[i64]) -> (Script, OpId) {
    let mut script = three_writes();
    let watch = script.watch(Watch { start_revision: 2, ..Watch::default() });
    for &revision in revisions {
        script.events(watch, script.true_events(revision));
    }
    (script, watch)
}

#[test]
fn a_correct_watch_passes_and_its_lag_is_reported() {
    assert_eq!(delivered(&[2, 3, 4]).0.holds().behind, []);
    let (script, watch) = delivered(&[2, 3]);
    assert_eq!(script.holds().behind, [(watch, 4)]);
}

#[test]
fn a_watch_with_a_gap_is_found() {
    delivered(&[2, 4]).0.breaks(Property::WatchReliable);
}

#[test]
fn a_watch_that_repeats_an_event_is_found() {
    delivered(&[2, 3, 3]).0.breaks(Property::WatchUnique);
    delivered(&[2, 3, 4, 2]).0.breaks(Property::WatchUnique);
}

#[test]
fn a_watch_out_of_order_is_found() {
    delivered(&[3, 2, 4]).0.breaks(Property::WatchOrdered);
    let (mut script, watch) = delivered(&[2, 3]);
    let mut events = script.true_events(4);
    events.reverse();
    script.events(watch, events);
    script.breaks(Property::WatchOrdered);
}

#[test]
fn a_revision_split_over_two_responses_is_found() {
    let (mut script, watch) = delivered(&[2, 3]);
    for event in script.true_events(4) {
        script.events(watch, vec![event]);
    }
    script.breaks(Property::WatchAtomic);
}

#[test]
fn a_revision_with_a_missing_event_is_found() {
    let (mut script, watch) = delivered(&[2, 3]);
    let event = script.true_events(4).remove(0);
    script.events(watch, vec![event]);
    script.breaks(Property::WatchReliable);
}

#[test]
fn an_invented_event_is_found() {
    let (mut script, watch) = delivered(&[2, 3]);
    let mut events = script.true_events(4);
    events[1].kv.value = b"other".to_vec();
    script.events(watch, events);
    script.breaks(Property::WatchReliable);
}

#[test]
fn an_event_that_was_filtered_out_is_found() {
    let mut script = three_writes();
    let watch = script.watch(Watch { start_revision: 2, no_put: true, ..Watch::default() });
    script.events(watch, script.true_events(2));
    script.breaks(Property::WatchReliable);
}

#[test]
fn an_event_before_the_start_is_found() {
    let mut script = three_writes();
    let watch = script.watch(Watch { start_revision: 9, ..Watch::default() });
    script.events(watch, script.true_events(4));
    script.breaks(Property::WatchReliable);
}

#[test]
fn false_watch_progress_is_found() {
    let (mut script, watch) = delivered(&[2]);
    script.deliver(watch, Delivery::Progress { revision: 2 });
    script.holds();
    script.deliver(watch, Delivery::Progress { revision: 3 });
    script.breaks(Property::WatchBookmarkable);
}

#[test]
fn a_wrong_previous_value_is_found() {
    let mut script = three_writes();
    let watch =
        script.watch(Watch { keys: Keys::one("a"), start_revision: 3, prev_kv: true, ..Watch::default() });
    let mut events: Vec<_> = script.model.events(4).filter(|event| event.kv.key == b"a").collect();
    let honest = events.clone();
    events[0].prev_kv = None;
    script.events(watch, events);
    script.breaks(Property::WatchPreviousValue);

    script.records.pop();
    script.events(watch, honest);
    script.holds();
}

#[test]
fn a_watch_is_cancelled_only_for_a_compaction_that_it_needed() {
    let (mut script, watch) = delivered(&[2]);
    script.done(Request::Compact { revision: 4 });
    script.deliver(watch, Delivery::Compacted { compact_revision: 4 });
    script.holds();
    script.deliver(watch, Delivery::Progress { revision: 4 });
    script.breaks(Property::WatchCancel);

    let (mut script, watch) = delivered(&[2, 3, 4]);
    script.done(Request::Compact { revision: 4 });
    script.deliver(watch, Delivery::Compacted { compact_revision: 4 });
    script.breaks(Property::WatchCancel);
}

#[test]
fn a_stale_read_is_found_with_its_operations_and_revision() {
    let mut script = three_writes();
    script.read_from(get("a"), 2);
    let text = script.breaks(Property::RealTime).to_string();
    for part in [
        "the order in real time is violated at revision 2",
        "operation 4 of client 1",
        "another operation had already returned revision 4: operation 3",
    ] {
        assert!(text.contains(part), "{text} does not contain {part:?}");
    }
}
