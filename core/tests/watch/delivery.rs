//! Tests the guarantees of the etcd API for watches.

use crate::watch::log::{Log, STREAM, World, cancel, key, line, lines, range, roomy};
use quorate_core::types::{Monotonic, Revision, StreamId, WatchId};
use quorate_core::watch::{HubLimits, WatchInput, WatchRequest};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const NOTHING: [&str; 0] = [];

/// A log with the puts `a` = 2, `b` = 3 and `a` = 4 and without compaction.
fn with_history() -> World {
    let mut log = Log::new();
    log.put("a", "x");
    log.put("b", "y");
    log.put("a", "z");
    World::on(log, roomy())
}

fn from(revision: i64, request: WatchRequest) -> WatchRequest {
    WatchRequest { start_revision: Revision(revision), ..request }
}

#[test]
fn a_watch_receives_only_later_changes_to_its_keys() {
    let mut world = with_history();
    assert_eq!(lines(&world.create(key("a"))), ["0@4 created"]);
    world.log.put("b", "1");
    world.log.put("a", "2");
    assert_eq!(lines(&world.publish()), ["0@6 [a=2@6]"]);
    world.log.delete("a");
    assert_eq!(lines(&world.publish()), ["0@7 [a=@7]"]);
}

#[test]
fn every_stream_numbers_its_watches_from_0_and_skips_ids_in_use() {
    let mut world = World::new(roomy());
    world.step(WatchInput::Open(StreamId(2)));
    let chosen = WatchRequest { watch: WatchId(1), ..key("a") };
    assert_eq!(lines(&world.create(key("a"))), ["0@1 created"]);
    assert_eq!(lines(&world.create(chosen.clone())), ["1@1 created"]);
    assert_eq!(lines(&world.create(key("a"))), ["2@1 created"]);
    assert_eq!(lines(&world.create(chosen.clone())), ["-1@1 created canceled DuplicateId"]);
    assert_eq!(lines(&world.responses(WatchInput::Create(StreamId(2), key("a")))), ["0@1 created"]);
    world.step(cancel(0));
    world.step(cancel(1));
    assert_eq!(lines(&world.create(key("a"))), ["3@1 created"], "the hub does not reuse ids");
    assert_eq!(lines(&world.create(chosen)), ["1@1 created"], "a client may reuse an id");
}

#[test]
fn a_rejected_watch_does_not_affect_its_stream() {
    let mut world = World::new(roomy());
    world.create(key("a"));
    assert_eq!(lines(&world.create(range("b", "a"))), ["-1@1 created canceled EmptyRange"]);
    assert_eq!(lines(&world.create(range("b", "b"))), ["-1@1 created canceled EmptyRange"]);
    assert_eq!(lines(&world.create(from(-1, key("b")))), ["-1@1 created canceled NegativeStart"]);
    assert_eq!(
        lines(&world.create(from(-1, range("b", "a")))),
        ["-1@1 created canceled NegativeStart"],
        "the start revision is checked first"
    );
    assert_eq!(lines(&world.create(key("b"))), ["1@1 created"], "a rejected watch uses no id");
    world.log.txn(&[("a", Some("1")), ("b", Some("2"))]);
    assert_eq!(lines(&world.publish()), ["0@2 [a=1@2]", "1@2 [b=2@2]"]);
}

#[test]
fn the_empty_key_and_an_open_end_cover_all_keys() {
    let mut world = World::new(roomy());
    world.create(key(""));
    world.create(range("", "\0"));
    world.create(range("b", "\0"));
    world.create(range("a", "b"));
    world.log.txn(&[("\0", Some("0")), ("a", Some("1")), ("b", Some("2")), ("\u{7f}", Some("3"))]);
    let responses = world.publish();
    assert_eq!(responses.len(), 4);
    let of = |watch: i64| {
        line(responses.iter().find(|response| response.watch == WatchId(watch)).expect("one each"))
    };
    assert_eq!(of(0), "0@2 [\0=0@2]");
    assert_eq!(of(1), "1@2 [\0=0@2, a=1@2, b=2@2, \u{7f}=3@2]");
    assert_eq!(of(2), "2@2 [b=2@2, \u{7f}=3@2]");
    assert_eq!(of(3), "3@2 [a=1@2]");
}

#[test]
fn a_watch_from_the_past_replays_history_and_continues_live() {
    let mut world = with_history();
    assert_eq!(lines(&world.create(from(2, key("a")))), ["0@4 created"]);
    assert_eq!(lines(&world.settle()), ["0@4 [a=x@2, a=z@4]"]);
    world.log.put("a", "live");
    assert_eq!(lines(&world.publish()), ["0@5 [a=live@5]"]);
    assert_eq!(lines(&world.settle()), NOTHING);
}

#[test]
fn each_slice_of_history_has_the_newest_revision() {
    let mut log = Log::new();
    for value in ["1", "2", "3", "4", "5"] {
        log.put("a", value);
    }
    let mut world = World::on(log, HubLimits { slice_events: 2, ..roomy() });
    world.create(from(2, key("a")));
    let responses = world.settle();
    let revisions: Vec<_> =
        responses.iter().map(|response| (response.revision, response.store_revision)).collect();
    assert_eq!(revisions, [3, 5, 6].map(|through| (Revision(through), Revision(6))));
}

#[test]
fn a_watch_from_a_compacted_revision_is_created_and_cancelled() {
    let mut world = with_history();
    world.log.compact(Revision(4));
    world.publish();
    assert_eq!(
        lines(&world.create(from(3, key("a")))),
        ["0@4 created", "0@0 canceled Compacted(Revision(4))"]
    );
    world.log.put("a", "1");
    assert_eq!(lines(&world.publish()), NOTHING);
}

#[test]
fn an_event_at_the_compact_revision_has_no_previous_value() {
    let mut world = with_history();
    world.log.delete("a");
    world.log.compact(Revision(5));
    world.publish();
    world.create(WatchRequest { prev_kv: true, ..from(5, key("a")) });
    assert_eq!(lines(&world.settle()), ["0@5 [a=@5]"]);
}

#[test]
fn a_watch_from_the_future_receives_nothing_before_its_start() {
    let mut world = World::new(HubLimits { progress_interval: Duration::from_secs(10), ..roomy() });
    world.create(WatchRequest { progress_notify: true, ..from(4, key("a")) });
    for value in ["two", "three"] {
        world.log.put("a", value);
        assert_eq!(lines(&world.publish()), NOTHING);
        assert_eq!(lines(&world.pass(Duration::from_secs(10))), NOTHING);
        assert_eq!(lines(&world.responses(WatchInput::Progress(STREAM))), NOTHING);
    }
    world.log.put("a", "four");
    assert_eq!(lines(&world.publish()), ["0@4 [a=four@4]"]);
    assert_eq!(lines(&world.responses(WatchInput::Progress(STREAM))), ["-1@4"]);
}

#[test]
fn a_watch_from_the_future_starts_within_a_view() {
    let mut world = World::new(roomy());
    world.create(from(4, key("a")));
    world.create(key("a"));
    for value in ["2", "3", "4", "5"] {
        world.log.put("a", value);
    }
    assert_eq!(lines(&world.publish()), ["0@5 [a=4@4, a=5@5]", "1@5 [a=2@2, a=3@3, a=4@4, a=5@5]"]);
}

#[test]
fn filtered_events_are_not_sent() {
    let mut world = World::new(roomy());
    world.create(WatchRequest { no_put: true, ..key("a") });
    world.create(WatchRequest { no_delete: true, ..key("a") });
    world.create(WatchRequest { no_put: true, no_delete: true, ..key("a") });
    world.log.put("a", "1");
    assert_eq!(lines(&world.publish()), ["1@2 [a=1@2]"]);
    world.log.delete("a");
    assert_eq!(lines(&world.publish()), ["0@3 [a=@3]"]);
    world.create(WatchRequest { no_put: true, ..from(2, range("a", "b")) });
    world.create(WatchRequest { no_put: true, no_delete: true, ..from(2, range("a", "b")) });
    assert_eq!(lines(&world.settle()), ["3@3 [a=@3]"]);
}

#[test]
fn previous_values_are_sent_only_on_request() {
    let mut world = World::new(roomy());
    world.create(WatchRequest { prev_kv: true, ..key("a") });
    world.create(key("a"));
    world.log.put("a", "1");
    assert_eq!(sorted(&world.publish()), ["0@2 [a=1@2]", "1@2 [a=1@2]"], "a create has no previous value");
    world.log.put("a", "2");
    assert_eq!(sorted(&world.publish()), ["0@3 [a=2@3 after a=1@2]", "1@3 [a=2@3]"]);
    world.log.delete("a");
    assert_eq!(sorted(&world.publish()), ["0@4 [a=@4 after a=2@3]", "1@4 [a=@4]"]);
    world.log.put("a", "3");
    assert_eq!(
        sorted(&world.publish()),
        ["0@5 [a=3@5]", "1@5 [a=3@5]"],
        "a create after a delete has no previous value"
    );
}

fn sorted(responses: &[quorate_core::watch::WatchResponse]) -> Vec<String> {
    let mut lines = lines(responses);
    lines.sort();
    lines
}

#[test]
fn equal_watches_share_their_events() {
    let mut world = World::new(roomy());
    for stream in 1..=10 {
        world.step(WatchInput::Open(StreamId(stream)));
        for _ in 0..10 {
            world.step(WatchInput::Create(StreamId(stream), key("a")));
        }
    }
    world.log.put("a", "1");
    let responses = world.publish();
    assert_eq!(responses.len(), 100);
    assert!(responses.iter().all(|response| Arc::ptr_eq(&response.events, &responses[0].events)));
    assert_eq!(world.log.reads.load(std::sync::atomic::Ordering::Relaxed), 1);
}

#[test]
fn a_txn_is_one_response_in_its_own_order() {
    let mut world = World::new(roomy());
    world.create(range("a", "z"));
    world.log.txn(&[("c", Some("1")), ("a", Some("2")), ("b", None)]);
    assert_eq!(lines(&world.publish()), ["0@2 [c=1@2, a=2@2, b=@2]"]);
    world.create(from(2, range("a", "z")));
    assert_eq!(lines(&world.settle()), ["1@2 [c=1@2, a=2@2, b=@2]"]);
}

#[test]
fn overlapping_watches_receive_each_change_once() {
    let mut world = World::new(roomy());
    world.create(key("b"));
    world.create(range("a", "c"));
    world.create(range("b", "\0"));
    for value in ["1", "2"] {
        world.log.put("b", value);
        assert_eq!(world.publish().iter().map(|response| response.watch.0).collect::<Vec<_>>(), [0, 1, 2]);
    }
}

#[test]
fn a_cancelled_watch_receives_nothing_more() {
    let mut world = with_history();
    world.create(key("a"));
    world.create(from(2, key("a")));
    assert_eq!(lines(&world.responses(cancel(0))), ["0@4 canceled Requested"]);
    assert_eq!(lines(&world.responses(cancel(1))), ["1@4 canceled Requested"], "the watch is unsynced");
    assert_eq!(lines(&world.responses(cancel(1))), NOTHING, "the watch no longer exists");
    world.log.put("a", "1");
    assert_eq!(lines(&world.publish()), NOTHING);
    assert_eq!(lines(&world.settle()), NOTHING);
}

#[test]
fn a_closed_stream_is_forgotten() {
    let mut world = World::new(HubLimits { progress_interval: Duration::from_secs(10), ..roomy() });
    world.log.put("a", "1");
    world.publish();
    world.create(WatchRequest { progress_notify: true, ..key("a") });
    world.create(from(2, key("a")));
    world.step(WatchInput::Close(STREAM));
    assert_eq!(world.hub.deadline(), Monotonic::NEVER);
    world.log.put("a", "2");
    assert_eq!(lines(&world.publish()), NOTHING);
    assert_eq!(lines(&world.create(key("a"))), NOTHING);
    world.step(WatchInput::Open(STREAM));
    assert_eq!(lines(&world.create(key("a"))), ["0@3 created"], "a new stream with the same id starts empty");
}

#[test]
fn progress_is_sent_after_each_interval_without_events() {
    let interval = Duration::from_secs(10);
    let mut world = World::new(HubLimits { progress_interval: interval, ..roomy() });
    world.create(key("a"));
    assert_eq!(world.hub.deadline(), Monotonic::NEVER, "no watch requested progress");
    world.create(WatchRequest { progress_notify: true, ..key("a") });
    assert_eq!(world.hub.deadline(), world.now.monotonic + interval);
    assert_eq!(lines(&world.pass(interval / 2)), NOTHING, "early");
    assert_eq!(lines(&world.pass(interval / 2)), ["1@1"]);
    world.log.put("a", "1");
    assert_eq!(lines(&world.publish()), ["0@2 [a=1@2]", "1@2 [a=1@2]"]);
    assert_eq!(lines(&world.pass(interval)), NOTHING, "the event already reported the revision");
    world.log.put("b", "1");
    world.publish();
    assert_eq!(lines(&world.pass(interval)), ["1@3"], "changes of other keys do not delay progress");
    assert_eq!(lines(&world.pass(interval * 5)), ["1@3"], "one notification after a long pause");
    assert_eq!(world.hub.deadline(), world.now.monotonic + interval);
    world.step(cancel(1));
    world.pass(interval);
    assert_eq!(world.hub.deadline(), Monotonic::NEVER, "no watch requests progress any more");
}

#[test]
fn a_lagging_watch_gets_no_progress() {
    let interval = Duration::from_secs(10);
    let mut log = Log::new();
    for value in 0..10 {
        log.put("a", &value.to_string());
    }
    let mut world = World::on(log, HubLimits { progress_interval: interval, slice_events: 2, ..roomy() });
    world.create(WatchRequest { progress_notify: true, ..from(1, key("b")) });
    assert_eq!(lines(&world.pass(interval)), NOTHING);
    assert_eq!(lines(&world.responses(WatchInput::Progress(STREAM))), NOTHING);
    assert_eq!(lines(&world.settle()), NOTHING);
    assert_eq!(lines(&world.responses(WatchInput::Progress(STREAM))), ["-1@11"]);
    assert_eq!(lines(&world.pass(interval)), ["0@11"]);
}

#[test]
fn requested_progress_needs_all_watches_of_a_stream_synced() {
    let mut world = with_history();
    let progress = || WatchInput::Progress(STREAM);
    assert_eq!(lines(&world.responses(progress())), NOTHING, "a stream without watches gets no progress");
    world.create(key("a"));
    assert_eq!(lines(&world.responses(progress())), ["-1@4"]);
    world.create(key("b"));
    assert_eq!(lines(&world.responses(progress())), ["-1@4"]);
    world.create(from(2, key("a")));
    assert_eq!(lines(&world.responses(progress())), NOTHING, "one watch is unsynced");
    assert_eq!(lines(&world.settle()), ["2@4 [a=x@2, a=z@4]"]);
    assert_eq!(lines(&world.responses(progress())), ["-1@4"]);
    assert_eq!(
        lines(&world.responses(WatchInput::Progress(StreamId(9)))),
        NOTHING,
        "the stream does not exist"
    );
}

#[test]
fn a_view_far_ahead_causes_no_gaps_or_duplicates() {
    let mut world = World::new(HubLimits { slice_events: 3, ..roomy() });
    world.create(key("a"));
    for value in 2..=9 {
        world.log.put("a", &value.to_string());
    }
    assert_eq!(lines(&world.publish()), ["0@4 [a=2@2, a=3@3, a=4@4]"]);
    assert_eq!(lines(&world.responses(WatchInput::Progress(STREAM))), NOTHING, "more events follow");
    world.log.put("a", "10");
    assert_eq!(lines(&world.publish()), NOTHING, "older events come first");
    assert_eq!(lines(&world.settle()), ["0@7 [a=5@5, a=6@6, a=7@7]", "0@10 [a=8@8, a=9@9, a=10@10]"]);
    assert_eq!(lines(&world.responses(WatchInput::Progress(STREAM))), ["-1@10"]);
}

#[test]
fn a_view_that_lacks_unsent_events_cancels_their_watches() {
    let mut world = World::new(roomy());
    world.create(key("a"));
    world.create(from(9, key("a")));
    for value in 2..=9 {
        world.log.put("a", &value.to_string());
    }
    world.log.compact(Revision(8));
    world.log.remove_compacted();
    assert_eq!(lines(&world.publish()), ["0@0 canceled Compacted(Revision(8))"]);
    assert_eq!(lines(&world.settle()), ["1@9 [a=9@9]"]);
}

#[test]
fn a_synced_watch_survives_compaction_at_the_newest_revision() {
    let mut world = World::new(HubLimits { slice_events: 2, ..roomy() });
    world.create(key("a"));
    for value in 2..=5 {
        world.log.put("a", &value.to_string());
    }
    world.log.compact(Revision(5));
    assert_eq!(lines(&world.publish()), ["0@3 [a=2@2, a=3@3]"]);
    assert_eq!(lines(&world.settle()), ["0@5 [a=4@4, a=5@5]"]);
}

#[test]
fn an_older_view_is_ignored() {
    let mut world = World::new(roomy());
    world.create(key("a"));
    let old = Arc::new(world.log.clone());
    world.log.put("a", "1");
    assert_eq!(lines(&world.publish()), ["0@2 [a=1@2]"]);
    assert_eq!(lines(&world.responses(WatchInput::Published(old))), NOTHING);
    assert_eq!(lines(&world.create(key("a"))), ["1@2 created"]);
}

#[test]
fn compaction_cancels_unsynced_watches_behind_it() {
    let mut world = World::on(with_history().log, HubLimits { slice_events: 1, ..roomy() });
    world.create(from(2, range("a", "c")));
    assert_eq!(lines(&world.responses(WatchInput::Wake)), ["0@2 [a=x@2]"]);
    world.log.compact(Revision(4));
    assert_eq!(lines(&world.publish()), NOTHING);
    assert_eq!(lines(&world.settle()), ["0@0 canceled Compacted(Revision(4))"]);
    assert_eq!(lines(&world.responses(cancel(0))), NOTHING, "the watch no longer exists");
}

#[test]
fn a_slice_compacted_during_its_read_is_not_sent() {
    let mut log = with_history().log;
    log.raised_by_read = Some(Revision(3));
    let mut world = World::on(log, roomy());
    world.create(from(2, key("a")));
    assert_eq!(lines(&world.settle()), ["0@0 canceled Compacted(Revision(3))"]);
    world.create(from(3, key("a")));
    assert_eq!(lines(&world.settle()), ["1@4 [a=z@4]"], "events from the compact revision on are complete");
}

#[test]
fn a_failed_read_loses_no_events() {
    let mut world = with_history();
    world.create(WatchRequest { prev_kv: true, ..from(3, key("a")) });
    world.create(key("a"));
    world.log.is_broken.store(true, Ordering::Relaxed);
    world.log.put("a", "1");
    assert_eq!(lines(&world.publish()), NOTHING);
    assert!(!world.has_work(), "an immediate retry would loop");
    assert_eq!(lines(&world.responses(WatchInput::Wake)), NOTHING);
    world.log.is_broken.store(false, Ordering::Relaxed);
    assert_eq!(lines(&world.publish()), NOTHING);
    assert_eq!(sorted(&world.settle()), ["0@5 [a=z@4 after a=x@2, a=1@5 after a=z@4]", "1@5 [a=1@5]"]);
}

#[test]
fn a_failed_read_is_retried_without_a_new_view() {
    let mut world = with_history();
    world.create(from(2, key("a")));
    world.log.is_broken.store(true, Ordering::Relaxed);
    assert_eq!(lines(&world.responses(WatchInput::Wake)), NOTHING);
    world.log.is_broken.store(false, Ordering::Relaxed);
    assert!(!world.has_work(), "the retry must wait");
    assert_eq!(lines(&world.pass(Duration::from_millis(100))), ["0@4 [a=x@2, a=z@4]"]);
}

#[test]
fn a_slice_with_a_gap_is_not_sent() {
    for dropped in [2, 3, 4] {
        let mut log = with_history().log;
        log.dropped = Some(Revision(dropped));
        let mut world = World::on(log, roomy());
        world.create(from(2, range("a", "c")));
        assert_eq!(lines(&world.settle()), NOTHING, "without revision {dropped}");
        world.log.compact(Revision(dropped + 1));
        world.log.put("a", "1");
        world.log.dropped = None;
        assert_eq!(lines(&world.publish()), NOTHING);
        assert_eq!(lines(&world.settle()), [format!("0@0 canceled Compacted(Revision({}))", dropped + 1)]);
    }
}

#[test]
fn a_txn_with_a_gap_is_not_sent() {
    let mut world = World::new(roomy());
    world.create(range("a", "z"));
    world.log.txn(&[("a", Some("1")), ("b", Some("2")), ("c", Some("3"))]);
    for sub in 0..2 {
        let whole = world.log.all();
        world.log.remove_change(sub);
        assert_eq!(lines(&world.publish()), NOTHING, "without change {sub}");
        world.log.restore(whole);
    }
    assert_eq!(lines(&world.publish()), NOTHING, "older events come first");
    assert_eq!(lines(&world.settle()), ["0@2 [a=1@2, b=2@2, c=3@2]"]);
}
