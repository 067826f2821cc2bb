//! Tests every limit of a hub.

use crate::watch::log::{Log, STREAM, World, cancel, key, line, lines, range, roomy};
use bytes::Bytes;
use quorate_core::types::{KeyRange, Revision, StreamId};
use quorate_core::watch::{HubLimits, WatchInput, WatchRequest, WatchResponse};
use std::{sync::atomic::Ordering, time::Duration};

const NOTHING: [&str; 0] = [];

/// A log with `count` puts of one key, from revision 2 on.
fn puts(key: &str, count: usize) -> Log {
    let mut log = Log::new();
    for number in 0..count {
        log.put(key, &number.to_string());
    }
    log
}

fn from(revision: i64, request: WatchRequest) -> WatchRequest {
    WatchRequest { start_revision: Revision(revision), ..request }
}

fn bytes(responses: &[WatchResponse]) -> usize {
    responses.iter().map(WatchResponse::bytes).sum()
}

#[test]
fn watches_per_stream_are_limited() {
    let mut world = World::new(HubLimits { stream_watches: 2, ..roomy() });
    world.create(key("a"));
    world.create(key("b"));
    assert_eq!(lines(&world.create(key("c"))), ["-1@1 created canceled TooManyWatches(Stream(2))"]);
    world.step(cancel(0));
    assert_eq!(lines(&world.create(key("c"))), ["2@1 created"]);
}

#[test]
fn watches_per_hub_are_limited() {
    let other = StreamId(2);
    let mut world = World::new(HubLimits { hub_watches: 2, ..roomy() });
    world.step(WatchInput::Open(other));
    let create = |world: &mut World| {
        let responses = world.step(WatchInput::Create(other, key("b")));
        responses.iter().map(|effect| line(&effect.response)).collect::<Vec<_>>()
    };
    world.create(key("a"));
    assert_eq!(create(&mut world), ["0@1 created"]);
    assert_eq!(create(&mut world), ["-1@1 created canceled TooManyWatches(Hub(2))"]);
    world.step(WatchInput::Close(STREAM));
    assert_eq!(create(&mut world), ["1@1 created"]);
}

#[test]
fn a_response_has_a_limited_number_of_whole_revisions() {
    let mut log = Log::new();
    for _ in 0..3 {
        log.txn(&[("a", Some("1")), ("b", Some("2"))]);
    }
    let mut world = World::on(log, HubLimits { catch_up_revisions: 2, ..roomy() });
    world.create(from(2, range("a", "c")));
    assert_eq!(lines(&world.settle()), ["0@3 [a=1@2, b=2@2, a=1@3, b=2@3]", "0@4 [a=1@4, b=2@4]"]);
}

#[test]
fn a_response_ends_before_it_exceeds_the_limit_of_its_stream() {
    let mut world = World::on(puts("a", 5), HubLimits { stream_bytes: 60, ..roomy() });
    let created = world.create(from(2, key("a")));
    assert_eq!(lines(&world.settle()), NOTHING, "the reply to the create request fills the stream");
    world.drain(bytes(&created));
    let first = world.settle();
    assert_eq!(lines(&first), ["0@3 [a=0@2, a=1@3]"]);
    assert_eq!(lines(&world.settle()), NOTHING);
    world.drain(bytes(&first));
    assert_eq!(lines(&world.settle()), ["0@5 [a=2@4, a=3@5]"]);
}

#[test]
fn only_a_single_revision_exceeds_the_size_of_a_response() {
    for (response_bytes, prev_kv, expected) in [(50, false, 2), (50, true, 4), (1, false, 4)] {
        let mut world = World::on(puts("a", 5), HubLimits { response_bytes, ..roomy() });
        world.create(WatchRequest { prev_kv, ..from(3, key("a")) });
        assert_eq!(world.settle().len(), expected);
    }
}

#[test]
fn synced_watches_get_single_revisions_unless_the_hub_is_busy() {
    let mut world = World::new(HubLimits { unmerged_events: 3, ..roomy() });
    world.create(key("a"));
    for (puts, responses) in [(3, 3), (4, 1)] {
        for _ in 0..puts {
            world.log.put("a", "");
        }
        assert_eq!(world.publish().len(), responses);
    }
}

#[test]
fn a_stalled_stream_gets_no_events_until_it_reads_again() {
    let mut world = World::new(HubLimits { stalled_responses: 2, ..roomy() });
    world.create(key("a"));
    world.create(key("b"));
    for responses in [2, 1, 0] {
        world.log.txn(&[("a", Some("1")), ("b", Some("2"))]);
        assert_eq!(world.publish().len(), responses);
    }
    assert_eq!(
        [world.drain(1), world.settle()].concat().iter().map(|response| response.events.len()).sum::<usize>(),
        3
    );
}

#[test]
fn watches_with_long_keys_are_limited_in_bytes() {
    let mut world = World::on(Log::new(), HubLimits { hub_bytes: 2_000, ..roomy() });
    let long = &*"a".repeat(3_000).leak();
    let is_created = |world: &mut World, name| !lines(&world.create(key(name)))[0].contains("canceled");
    assert_eq!([long, long, "a"].map(|name| is_created(&mut world, name)), [true, false, true]);
    world.step(crate::watch::log::cancel(0));
    assert!(is_created(&mut world, long));
}

#[test]
fn overlapping_ranges_end_a_slice_between_revisions() {
    let mut world = World::new(HubLimits { slice_matches: 1, ..roomy() });
    world.create(range("a", "y"));
    world.create(range("a", "z"));
    world.log.txn(&[("a", Some("1")), ("b", Some("2"))]);
    world.log.put("a", "3");
    assert_eq!(lines(&world.publish()), ["0@2 [a=1@2, b=2@2]", "1@2 [a=1@2, b=2@2]"]);
    assert_eq!(lines(&world.settle()), ["0@3 [a=3@3]", "1@3 [a=3@3]"]);
}

#[test]
fn a_slice_never_splits_a_revision() {
    let mut log = Log::new();
    log.txn(&[("a", Some("1")), ("b", Some("2")), ("c", Some("3"))]);
    log.put("a", "4");
    let mut world = World::on(log, HubLimits { slice_events: 2, ..roomy() });
    world.create(from(2, range("a", "z")));
    assert_eq!(lines(&world.responses(WatchInput::Wake)), ["0@2 [a=1@2, b=2@2, c=3@2]"]);
    assert_eq!(lines(&world.responses(WatchInput::Wake)), ["0@3 [a=4@3]"]);
    assert!(!world.has_work());
}

#[test]
fn one_flush_reads_a_limited_number_of_events() {
    let mut world = World::on(puts("a", 100), HubLimits { slice_events: 10, ..roomy() });
    world.create(from(2, key("a")));
    world.create(from(50, key("a")));
    while world.has_work() {
        let before = world.log.reads.load(Ordering::Relaxed);
        world.responses(WatchInput::Wake);
        assert!(world.log.reads.load(Ordering::Relaxed) <= before + 1, "each flush reads one slice");
    }
    assert_eq!(world.log.greatest_read.load(Ordering::Relaxed), 10);
}

#[test]
fn a_slice_ends_with_the_revision_that_reaches_its_byte_limit() {
    let mut log = Log::new();
    let value = "v".repeat(100);
    for _ in 0..6 {
        log.put("a", &value);
    }
    let size = log.all()[0].kv.plain_bytes();
    // Two revisions and one more byte, so that the third revision completes the slice.
    let mut world = World::on(log, HubLimits { slice_bytes: 2 * size + 1, ..roomy() });
    world.create(from(2, key("a")));
    let revisions = |responses: Vec<WatchResponse>| {
        responses.iter().map(|response| (response.revision.0, response.events.len())).collect::<Vec<_>>()
    };
    assert_eq!(revisions(world.responses(WatchInput::Wake)), [(4, 3)]);
    assert_eq!(revisions(world.responses(WatchInput::Wake)), [(7, 3)]);
    assert!(!world.has_work());
}

#[test]
fn previous_values_count_against_the_slice() {
    let mut log = Log::new();
    let value = "v".repeat(100);
    for _ in 0..4 {
        log.put("a", &value);
        log.delete("a");
    }
    let mut world = World::on(log, HubLimits { slice_bytes: 150, ..roomy() });
    world.create(from(2, WatchRequest { prev_kv: true, no_put: true, ..key("a") }));
    world.log.put("b", "elsewhere");
    world.publish();
    let mut responses = Vec::new();
    while world.has_work() {
        let wake = world.responses(WatchInput::Wake);
        let previous: usize = wake
            .iter()
            .flat_map(|response| response.events.iter())
            .filter_map(|event| event.prev_kv.as_ref())
            .map(|kv| kv.0.len())
            .sum();
        assert!(previous < 150 + 110, "{previous} bytes of previous versions in one wake");
        responses.extend(wake);
    }
    let events: Vec<_> = responses.iter().flat_map(|response| response.events.iter()).collect();
    assert_eq!(events.len(), 4);
    assert!(events.iter().all(|event| event.prev_kv.is_some()));
}

#[test]
fn a_slice_cut_for_previous_values_loses_no_event() {
    let mut log = Log::new();
    let value = "v".repeat(100);
    for number in 0..20 {
        log.put("a", &format!("{number}{value}"));
    }
    // The events fit into one slice, but not their previous key-values.
    let whole: usize = log.all().iter().map(|event| event.kv.plain_bytes()).sum();
    let mut world = World::on(log, HubLimits { slice_bytes: whole - 300, ..roomy() });
    for start in [2, 9, 15, 20] {
        world.create(from(start, WatchRequest { prev_kv: true, ..key("a") }));
    }
    let responses = world.settle();
    for (watch, start) in [2, 9, 15, 20].into_iter().enumerate() {
        let given = responses.iter().filter(|response| response.watch.0 == watch as i64);
        let values: Vec<_> =
            given.flat_map(|response| response.events.iter()).map(|event| event.kv.clone()).collect();
        let expected: Vec<_> = world
            .log
            .all()
            .into_iter()
            .filter(|event| event.id.main.0 >= start)
            .filter_map(|event| event.kv.into_plain())
            .collect();
        assert_eq!(values, expected, "the watch from {start}");
    }
}

#[test]
fn over_the_hub_limit_only_streams_that_are_read_get_events() {
    let idle = StreamId(2);
    let mut world = World::new(HubLimits { hub_bytes: 300, ..roomy() });
    world.step(WatchInput::Open(idle));
    world.step(WatchInput::Create(idle, key("a")));
    let mut undrained = bytes(&world.create(key("a")));
    let mut served = 0;
    for number in 0..20 {
        world.drain(std::mem::take(&mut undrained));
        world.log.put("a", &number.to_string());
        let mut responses = world.step(WatchInput::Published(world.log.clone().into()));
        while world.has_work() {
            responses.extend(world.step(WatchInput::Wake));
        }
        let mine: Vec<WatchResponse> = responses
            .into_iter()
            .filter(|effect| effect.stream == STREAM)
            .map(|effect| effect.response)
            .collect();
        served += mine.iter().map(|response| response.events.len()).sum::<usize>();
        undrained = bytes(&mine);
    }
    assert_eq!(served, 20, "a drained stream must get every event");
    assert!(
        world.hub.is_over_budget(idle),
        "the hub's limit must stop an undrained stream before the stream's own limit"
    );
    world.step(WatchInput::Drained(idle, 1_000));
    let mut responses = Vec::new();
    while world.has_work() {
        responses.extend(world.step(WatchInput::Wake));
    }
    assert!(
        responses.iter().any(|effect| effect.stream == idle),
        "a drained stream must get the remaining events"
    );
}

#[test]
fn unread_streams_leave_room_for_others() {
    let mut world = World::new(HubLimits { hub_bytes: 40_000, stream_bytes: 20_000, ..roomy() });
    for stream in 2..=20 {
        world.step(WatchInput::Open(StreamId(stream)));
        world.step(WatchInput::Create(StreamId(stream), key("a")));
    }
    for number in 0..1_000 {
        world.log.put("a", &number.to_string());
        world.publish();
        world.settle();
    }
    let mut undrained = bytes(&world.create(key("b")));
    world.log.reads.store(0, Ordering::Relaxed);
    for number in 0..100 {
        world.log.put("b", &number.to_string());
        let responses = world.publish();
        assert_eq!(responses.len(), 1, "the change must be sent before the previous one is drained");
        world.drain(std::mem::replace(&mut undrained, bytes(&responses)));
    }
    assert_eq!(world.log.reads.load(Ordering::Relaxed), 100, "each event must be read once");
}

#[test]
fn a_view_far_ahead_is_read_in_slices() {
    let mut world = World::new(HubLimits { slice_events: 10, ..roomy() });
    world.create(key("b"));
    for _ in 0..95 {
        world.log.put("a", "1");
    }
    world.publish();
    world.settle();
    assert_eq!(world.log.greatest_read.load(Ordering::Relaxed), 10);
    assert_eq!(world.log.reads.load(Ordering::Relaxed), 10);
}

#[test]
fn watches_far_behind_do_not_starve_nearly_synced_ones() {
    let mut world = World::on(puts("a", 10_000), HubLimits { slice_events: 10, ..roomy() });
    for start in [2, 3_000, 6_000, 9_990] {
        world.create(from(start, key("a")));
    }
    let mut wakes = 0;
    while world.responses(WatchInput::Wake).iter().all(|response| response.watch.0 != 3) {
        wakes += 1;
    }
    assert!(wakes <= 12, "{wakes} wakes before the nearest got its ten events");
    world.log.put("a", "live");
    let live = world.publish();
    assert!(live.iter().all(|response| response.watch.0 == 3), "only watch 3 is synced");
    let responses = world.settle();
    assert_eq!(responses.last().map(|response| response.revision), Some(Revision(10_002)));
}

#[test]
fn scattered_watches_read_the_history_only_a_few_times() {
    let mut world =
        World::on(puts("a", 10_000), HubLimits { slice_events: 10, stream_bytes: 1 << 30, ..roomy() });
    // Creates the watch with the newest start revision first. Groups of watches advance at the same speed, so
    // in this order no group catches up with another by itself.
    for watch in 1..=100 {
        world.create(from(10_002 - 100 * watch, key("a")));
    }
    let events: usize = world.settle().iter().map(|response| response.events.len()).sum();
    assert_eq!(events, (1..=100).map(|watch| 100 * watch).sum::<usize>());
    let reads = world.log.reads.load(Ordering::Relaxed);
    assert!(reads <= 3 * 1_000 + 3, "{reads} slices were read, of a history that has 1,000");
}

#[test]
fn a_watch_does_not_keep_its_request_in_memory() {
    let received = Bytes::from(vec![b'k'; 4_096]);
    let mut world = World::new(roomy());
    for end in [Bytes::new(), received.slice(..9)] {
        let range = KeyRange { key: received.slice(..8), end };
        world.create(WatchRequest { range, ..WatchRequest::default() });
    }
    assert!(received.is_unique(), "the watch keeps the buffer of its request in memory");
}

#[test]
fn one_read_serves_all_watches_that_it_passes() {
    let mut world = World::on(puts("a", 100), roomy());
    for start in 2..=100 {
        world.create(from(start, key("a")));
    }
    let responses = world.settle();
    assert_eq!(world.log.reads.load(Ordering::Relaxed), 1);
    for response in &responses {
        let expected = 100 - usize::try_from(response.watch.0).expect("an id chosen by the hub");
        assert_eq!(response.events.len(), expected, "{}", line(response));
    }
    assert_eq!(responses.len(), 99);
}

#[test]
fn events_cost_nothing_for_watches_on_other_keys() {
    let mut world = World::new(HubLimits { stream_watches: 10_000, stream_bytes: 1 << 30, ..roomy() });
    for number in 0..5_000 {
        world.create(key(&format!("idle{number}")));
        world.create(range(&format!("range{number}"), &format!("range{number}~")));
    }
    world.log.put("busy", "1");
    assert_eq!(lines(&world.publish()), NOTHING);
    assert_eq!(world.log.reads.load(Ordering::Relaxed), 1, "all watches share one read");
    assert!(!world.has_work());
}

#[test]
fn a_hub_without_watches_reads_nothing() {
    let mut world = World::new(roomy());
    world.log.put("a", "1");
    world.publish();
    assert_eq!(world.log.reads.load(Ordering::Relaxed), 0);
    assert_eq!(lines(&world.create(key("a"))), ["0@2 created"]);
}

#[test]
fn a_full_stream_resumes_without_loss_once_it_is_drained() {
    let interval = Duration::from_secs(10);
    let mut world = World::new(HubLimits { stream_bytes: 140, progress_interval: interval, ..roomy() });
    world.step(WatchInput::Open(StreamId(2)));
    world.step(WatchInput::Create(StreamId(2), key("a")));
    let mut undrained = bytes(&world.create(WatchRequest { progress_notify: true, ..key("a") }));
    assert!(!world.hub.is_over_budget(STREAM));
    world.log.put("a", "1");
    let responses = world.step(WatchInput::Published(world.log.clone().into()));
    let mine: Vec<WatchResponse> = responses
        .into_iter()
        .filter(|effect| effect.stream == STREAM)
        .map(|effect| effect.response)
        .collect();
    undrained += bytes(&mine);
    assert_eq!(lines(&mine), ["0@2 [a=1@2]"]);
    assert!(world.hub.is_over_budget(STREAM));
    for value in ["2", "3"] {
        world.step(WatchInput::Drained(StreamId(2), 1_000));
        world.log.put("a", value);
        let responses = world.step(WatchInput::Published(world.log.clone().into()));
        assert_eq!(
            responses.iter().map(|effect| effect.stream).collect::<Vec<_>>(),
            [StreamId(2)],
            "the other stream is full"
        );
    }
    assert!(!world.has_work(), "a full stream causes no work");
    assert_eq!(world.hub.behind(), 1);
    assert_eq!(lines(&world.pass(interval)), NOTHING, "a full stream gets no progress notification");
    assert_eq!(lines(&world.responses(WatchInput::Progress(STREAM))), NOTHING);
    world.drain(undrained);
    assert_eq!(lines(&world.settle()), ["0@4 [a=2@3, a=3@4]"]);
    assert_eq!(world.hub.behind(), 0);
    assert_eq!(lines(&world.responses(WatchInput::Progress(STREAM))), ["-1@4"]);
}

#[test]
fn a_cancelled_victim_watch_receives_no_events() {
    let mut world = World::on(puts("a", 3), HubLimits { stream_bytes: 10, ..roomy() });
    let created = world.create(from(2, key("a")));
    assert_eq!(lines(&world.settle()), NOTHING);
    let cancelled = world.responses(cancel(0));
    assert_eq!(lines(&cancelled), ["0@4 canceled Requested"]);
    world.drain(bytes(&created) + bytes(&cancelled));
    assert_eq!(lines(&world.settle()), NOTHING);
}

#[test]
fn a_compacted_victim_watch_is_cancelled_once_there_is_room() {
    let mut world = World::on(puts("a", 3), HubLimits { stream_bytes: 10, ..roomy() });
    let created = world.create(from(2, key("a")));
    assert_eq!(lines(&world.settle()), NOTHING);
    world.log.compact(Revision(4));
    assert_eq!(lines(&world.publish()), NOTHING);
    assert_eq!(lines(&world.settle()), NOTHING);
    world.drain(bytes(&created));
    assert_eq!(lines(&world.settle()), ["0@0 canceled Compacted(Revision(4))"]);
}

#[test]
fn fragments_stay_below_the_limit_unless_they_have_one_event() {
    let limits = HubLimits { fragment_bytes: 50, ..roomy() };
    let mut world = World::new(limits);
    world.create(WatchRequest { fragment: true, ..range("a", "z") });
    world.create(range("a", "z"));
    let long = "0123456789".repeat(10);
    world.log.txn(&[("a", Some("1")), ("b", Some("2")), ("c", Some(&long)), ("d", Some("3"))]);
    let responses = world.publish();
    let whole = responses.iter().find(|response| response.watch.0 == 1).expect("the watch without fragments");
    assert_eq!((whole.events.len(), whole.fragment), (4, false));
    let pieces: Vec<&WatchResponse> = responses.iter().filter(|response| response.watch.0 == 0).collect();
    assert_eq!(pieces.iter().map(|piece| piece.events.len()).collect::<Vec<_>>(), [2, 1, 1]);
    assert_eq!(pieces.iter().map(|piece| piece.fragment).collect::<Vec<_>>(), [true, true, false]);
    assert!(pieces.iter().all(|piece| piece.revision == Revision(2)));
    let joined: Vec<_> = pieces.iter().flat_map(|piece| piece.events.iter().cloned()).collect();
    assert_eq!(joined[..], whole.events[..]);
    world.log.put("a", "small");
    assert!(world.publish().iter().all(|response| !response.fragment), "small responses must not be split");
}
