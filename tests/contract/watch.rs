//! Watches: events and their order, progress, filters and cancellation.

use super::{COMPACTED, compaction::compact_physically, single, start};
use harness::{
    client::format_events,
    load::Until,
    message::{OPEN, all, delete, op, put, watch},
    prelude::*,
    watcher::Sequence,
};
use watch_create_request::FilterType;

/// Time after which a client repeats its request for progress.
const PROGRESS_RETRY: Duration = Duration::from_millis(100);

/// A watch that starts at a revision.
pub(super) fn since(start_revision: i64, key: &str, end: &str) -> WatchCreateRequest {
    WatchCreateRequest { start_revision, ..watch(key, end) }
}

#[tokio::test]
async fn watches_from_the_next_revision_miss_nothing() -> Result<()> {
    let cluster = single().await?;
    let revision = cluster.revision().await?;
    for value in ["1", "2"] {
        cluster.set("a", value).await?;
    }
    let (mut watcher, created) = cluster.watch(since(revision + 1, "a", "")).await?;
    assert_eq!((created.created, created.watch_id, created.events.len()), (true, 0, 0));
    cluster.set("a", "3").await?;
    let events = watcher.events(3).await?.into_iter().filter_map(|event| event.kv);
    assert_eq!(events.map(|kv| kv.mod_revision - revision).collect::<Vec<_>>(), [1, 2, 3]);
    Ok(())
}

#[tokio::test]
async fn a_quiet_watch_misses_nothing_among_other_writes() -> Result<()> {
    let cluster = single().await?;
    let (mut watcher, _) = cluster.watch(watch("a", "")).await?;
    for _ in 0..3 {
        // Quorate parks a watch hub after fewer writes.
        for _ in 0..40 {
            cluster.set("b", "").await?;
        }
        let revision = cluster.set("a", "").await?;
        assert_eq!(watcher.events(1).await?.remove(0).kv.unwrap_or_default().mod_revision, revision);
    }
    Ok(())
}

#[tokio::test]
async fn watches_from_a_future_revision_skip_earlier_events() -> Result<()> {
    let cluster = single().await?;
    let revision = cluster.revision().await?;
    let (mut watcher, _) = cluster.watch(since(revision + 3, "a", "")).await?;
    for value in ["1", "2", "3"] {
        cluster.set("a", value).await?;
    }
    let event = watcher.events(1).await?.remove(0).kv.unwrap_or_default();
    assert_eq!((event.mod_revision, &event.value[..]), (revision + 3, &b"3"[..]));
    Ok(())
}

#[tokio::test]
async fn invalid_watches_leave_their_stream_open() -> Result<()> {
    let cluster = single().await?;
    let (mut watcher, _) = cluster.watch(WatchCreateRequest { watch_id: 7, ..watch("a", "") }).await?;
    for (request, reason) in [
        (watch("b", "b"), "mvcc: watcher range is empty"),
        (watch("b", "a"), "mvcc: watcher range is empty"),
        (
            WatchCreateRequest { watch_id: 7, ..watch("b", "") },
            "mvcc: duplicate watch ID provided on the WatchStream",
        ),
        (since(-1, "b", ""), COMPACTED),
    ] {
        watcher.create(request);
        let response = watcher.next().await?;
        assert_eq!(
            (response.created, response.canceled, response.watch_id, &response.cancel_reason[..]),
            (true, true, -1, reason)
        );
    }
    cluster.set("a", "").await?;
    assert_eq!(format_events(&watcher.events(1).await?), "+a");
    Ok(())
}

#[tokio::test]
async fn canceled_watches_receive_no_events() -> Result<()> {
    let cluster = single().await?;
    let (mut watcher, first) = cluster.watch(watch("a", "")).await?;
    watcher.create(watch("b", ""));
    watcher.next().await?;
    // Cancelling an unknown watch is ignored.
    watcher.cancel(9);
    watcher.cancel(first.watch_id);
    let response = watcher.next().await?;
    assert_eq!(
        (response.canceled, response.watch_id, &response.cancel_reason[..], response.compact_revision),
        (true, first.watch_id, "", 0)
    );
    cluster.set("a", "").await?;
    cluster.set("b", "").await?;
    assert_eq!(format_events(&watcher.events(1).await?), "+b");
    Ok(())
}

#[tokio::test]
async fn overlapping_watches_each_receive_every_event_once() -> Result<()> {
    let cluster = single().await?;
    let (mut watcher, _) = cluster.watch(watch("a", "z")).await?;
    watcher.create(watch("a", ""));
    watcher.create(watch("a", OPEN));
    let mut events = [const { Vec::new() }; 3];
    for _ in 0..2 {
        watcher.next().await?;
    }
    for key in ["a", "b", "a"] {
        cluster.set(key, "").await?;
    }
    while events.iter().map(Vec::len).sum::<usize>() < 8 {
        let response = watcher.next().await?;
        events[usize::try_from(response.watch_id)?].extend(response.events);
    }
    assert_eq!(events.map(|events| format_events(&events)), ["+a +b +a", "+a +a", "+a +b +a"]);
    Ok(())
}

#[tokio::test]
async fn watching_the_empty_key_watches_the_smallest_key() -> Result<()> {
    let cluster = single().await?;
    let (mut watcher, _) = cluster.watch(watch("", "")).await?;
    cluster.set("a", "").await?;
    cluster.set(OPEN, "").await?;
    assert_eq!(format_events(&watcher.events(1).await?), "+\0");
    let (mut everything, _) = cluster.watch(watch("", OPEN)).await?;
    cluster.set("a", "").await?;
    assert_eq!(format_events(&everything.events(1).await?), "+a");
    Ok(())
}

#[tokio::test]
async fn events_of_a_txn_arrive_together_and_in_order() -> Result<()> {
    let cluster = single().await?;
    let first = cluster.set("c", "").await?;
    let (mut live, _) = cluster.watch(watch("a", "z")).await?;
    cluster.txn(all([op(put("b", "")), op(put("a", "")), op(delete("c", ""))])).await?;
    let (mut late, _) = cluster.watch(since(first + 1, "a", "z")).await?;
    for watcher in [&mut live, &mut late] {
        let response = watcher.next().await?;
        let revisions: Vec<_> =
            response.events.iter().filter_map(|event| event.kv.as_ref()).map(|kv| kv.mod_revision).collect();
        assert_eq!((format_events(&response.events), revisions), ("+b +a -c".to_owned(), vec![first + 1; 3]));
        assert_eq!(response.header.unwrap_or_default().revision, first + 1);
    }
    Ok(())
}

#[tokio::test]
async fn streams_number_watches_from_0_and_skip_used_ids() -> Result<()> {
    let cluster = single().await?;
    for _ in 0..2 {
        let (mut watcher, first) = cluster.watch(watch("a", "")).await?;
        let mut ids = vec![first.watch_id];
        for watch_id in [1, 0, 0] {
            watcher.create(WatchCreateRequest { watch_id, ..watch("a", "") });
            ids.push(watcher.next().await?.watch_id);
        }
        assert_eq!(ids, [0, 1, 2, 3]);
    }
    Ok(())
}

#[tokio::test]
async fn only_watches_with_prev_kv_receive_previous_values() -> Result<()> {
    let cluster = single().await?;
    let (mut watcher, _) = cluster.watch(WatchCreateRequest { prev_kv: true, ..watch("a", "") }).await?;
    watcher.create(watch("a", ""));
    watcher.next().await?;
    cluster.set("a", "1").await?;
    cluster.set("a", "2").await?;
    cluster.delete(delete("a", "")).await?;
    let mut before = vec![Vec::new(); 2];
    while before.iter().map(Vec::len).sum::<usize>() < 6 {
        let response = watcher.next().await?;
        let values = response
            .events
            .into_iter()
            .map(|event| event.prev_kv.map_or_else(String::new, |kv| format!("{:?}", kv.value)));
        before[usize::try_from(response.watch_id)?].extend(values);
    }
    assert_eq!(before, [["", "b\"1\"", "b\"2\""], ["", "", ""]]);
    Ok(())
}

#[tokio::test]
async fn filtered_events_cause_no_empty_responses() -> Result<()> {
    let cluster = single().await?;
    let without = |filters: &[FilterType]| WatchCreateRequest {
        filters: filters.iter().map(|filter| i32::from(*filter)).collect(),
        ..watch("a", "")
    };
    let (mut watcher, _) = cluster.watch(without(&[FilterType::Noput])).await?;
    watcher.create(without(&[FilterType::Nodelete]));
    watcher.create(without(&[FilterType::Noput, FilterType::Nodelete]));
    for _ in 0..2 {
        watcher.next().await?;
    }
    cluster.set("a", "").await?;
    let response = watcher.next().await?;
    assert_eq!((response.watch_id, format_events(&response.events)), (1, "+a".to_owned()));
    cluster.delete(delete("a", "")).await?;
    let response = watcher.next().await?;
    assert_eq!((response.watch_id, format_events(&response.events)), (0, "-a".to_owned()));
    Ok(())
}

#[tokio::test]
async fn progress_responses_follow_all_events_of_their_stream() -> Result<()> {
    let cluster = single().await?;
    let (mut watcher, _) = cluster.watch(watch("a", "")).await?;
    watcher.create(watch("b", ""));
    watcher.next().await?;
    for count in 0..100 {
        cluster.set(if count % 2 == 0 { "a" } else { "b" }, "").await?;
    }
    let revision = cluster.revision().await?;
    let mut events = 0;
    // A stream that is behind ignores progress requests, so the request is repeated.
    let progress = eventually("the stream reports its progress", async || {
        watcher.ask_progress();
        loop {
            let response = tokio::time::timeout(PROGRESS_RETRY, watcher.next()).await??;
            events += response.events.len();
            if response.events.is_empty() && response.header.unwrap_or_default().revision == revision {
                return Ok(Some(response));
            }
        }
    })
    .await?;
    assert_eq!((progress.watch_id, progress.created, progress.canceled, events), (-1, false, false, 100));
    // A watch that waits for a future revision delays progress responses of its stream.
    watcher.create(since(revision + 2, "c", ""));
    while !watcher.next().await?.created {}
    watcher.ask_progress();
    cluster.set("a", "").await?;
    let mut response = watcher.next().await?;
    while response.events.is_empty() {
        assert!(response.header.unwrap_or_default().revision <= revision, "{response:?}");
        response = watcher.next().await?;
    }
    assert_eq!(format_events(&response.events), "+a");
    Ok(())
}

#[tokio::test]
async fn compaction_cancels_only_watches_that_are_behind() -> Result<()> {
    let cluster = single().await?;
    let first = cluster.set("a", "1").await?;
    let (mut watcher, _) = cluster.watch(watch("a", "")).await?;
    let last = cluster.set("a", "2").await?;
    cluster.compact(last).await?;
    // This watch was up to date, so the compaction does not affect it.
    cluster.set("a", "3").await?;
    assert_eq!(format_events(&watcher.events(2).await?), "+a +a");
    watcher.create(since(first, "a", ""));
    let responses = [watcher.next().await?, watcher.next().await?];
    assert_eq!(
        responses.each_ref().map(|response| (response.created, response.canceled, response.compact_revision)),
        [(true, false, 0), (false, true, last)]
    );
    Ok(())
}

#[tokio::test]
async fn watches_below_the_compacted_revision_are_canceled() -> Result<()> {
    let cluster = single().await?;
    let first = cluster.set("a", "1").await?;
    let last = cluster.set("a", "2").await?;
    cluster.compact(last).await?;
    let (mut watcher, created) = cluster.watch(since(first, "a", "")).await?;
    assert_eq!((created.created, created.canceled, created.watch_id), (true, false, 0));
    let response = watcher.next().await?;
    assert_eq!(
        (response.canceled, response.watch_id, response.compact_revision, &response.cancel_reason[..]),
        (true, 0, last, "")
    );
    assert_eq!(response.header.unwrap_or_default().revision, 0);
    Ok(())
}

#[tokio::test]
async fn watches_from_the_compacted_revision_receive_its_events() -> Result<()> {
    let cluster = single().await?;
    cluster.set("a", "1").await?;
    let deleted = cluster.delete(delete("a", "")).await?.header.unwrap_or_default().revision;
    cluster.set("b", "").await?;
    compact_physically(&cluster, deleted).await?;
    let (mut watcher, _) = cluster.watch(since(deleted, "a", "z")).await?;
    assert_eq!(format_events(&watcher.events(2).await?), "-a +b");
    Ok(())
}

#[tokio::test]
async fn watches_far_behind_receive_whole_revisions() -> Result<()> {
    /// More revisions than one response may have.
    const REVISIONS: usize = 1_100;
    let cluster = single().await?;
    let first = cluster.revision().await? + 1;
    let txn = all([op(put("a", "")), op(put("b", "")), op(put("c", ""))]);
    load::run(16, Until::Operations(REVISIONS), async |_, _| Ok(cluster.txn(txn.clone()).await.map(drop)?))
        .await?;
    let (mut watcher, _) = cluster.watch(since(first, "a", "z")).await?;
    let (mut next, last) = (first, cluster.revision().await?);
    while next <= last {
        let events = watcher.next().await?.events;
        assert!(events.len() < 3 * REVISIONS, "the history was not split");
        for events in events.chunks(3) {
            assert_eq!(format_events(events), "+a +b +c");
            assert_eq!(events[0].kv.as_ref().map(|kv| kv.mod_revision), Some(next));
            next += 1;
        }
    }
    Ok(())
}

#[tokio::test]
async fn unread_watches_receive_every_event_later() -> Result<()> {
    let cluster = single().await?;
    let (mut watcher, _) = cluster.reconnected().watch(watch("a", "")).await?;
    let mut sequence = Sequence { next: cluster.revision().await? + 1 };
    let value = "v".repeat(50_000);
    eventually("the buffers are full, and the watch is behind", async || {
        load::run(4, Until::Operations(100), async |_, _| Ok(cluster.set("a", &value).await.map(drop)?))
            .await?;
        Ok(cluster.metric("etcd_debugging_mvcc_slow_watcher_total")? > 0.0)
    })
    .await?;
    let last = cluster.set("a", "").await?;
    while sequence.next <= last {
        sequence.take(&watcher.next().await?)?;
    }
    Ok(())
}

#[tokio::test]
async fn large_watch_responses_are_fragmented_on_request() -> Result<()> {
    let cluster = single().await?;
    let value = "v".repeat(280_000);
    let keys = ["a", "b", "c", "d", "e"];
    let puts = || all(keys.map(|key| op(put(key, &value))));
    cluster.txn(puts()).await?;
    // Including previous values, one revision has 2.8 MB.
    let request = WatchCreateRequest { prev_kv: true, ..watch("a", "z") };
    let (mut in_parts, _) = cluster.watch(WatchCreateRequest { fragment: true, ..request.clone() }).await?;
    let (mut whole, _) = cluster.watch(request).await?;
    cluster.txn(puts()).await?;
    assert_eq!(format_events(&whole.next().await?.events), "+a +b +c +d +e");
    let mut events = Vec::new();
    let mut fragments = Vec::new();
    while events.len() < keys.len() {
        let response = in_parts.next().await?;
        events.extend(response.events);
        fragments.push(response.fragment);
    }
    assert_eq!(format_events(&events), "+a +b +c +d +e");
    assert_eq!(fragments.pop(), Some(false));
    assert!(!fragments.is_empty() && fragments.iter().all(|fragment| *fragment), "{fragments:?}");
    Ok(())
}

#[tokio::test]
async fn events_distinguish_creation_change_and_deletion() -> Result<()> {
    let cluster = single().await?;
    let (mut watcher, _) = cluster.watch(watch("a", "")).await?;
    let created = cluster.set("a", "1").await?;
    cluster.set("a", "2").await?;
    cluster.delete(delete("a", "")).await?;
    cluster.grant(74, 600).await?;
    cluster.put(PutRequest { lease: 74, ..put("a", "3") }).await?;
    cluster.revoke(74).await?;
    let events = watcher.events(5).await?.into_iter();
    let events = events.filter_map(|event| Some((event.r#type, event.kv?)));
    let events = events
        .map(|(kind, kv)| (kind, kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.value.len()));
    let (again, end) = (created + 3, created + 4);
    assert_eq!(
        events.collect::<Vec<_>>(),
        [
            (0, created, created, 1, 0, 1),
            (0, created, created + 1, 2, 0, 1),
            (1, 0, created + 2, 0, 0, 0),
            (0, again, again, 1, 74, 1),
            (1, 0, end, 0, 0, 0),
        ]
    );
    Ok(())
}

#[tokio::test]
async fn watches_resume_on_a_new_connection() -> Result<()> {
    let cluster = single().await?;
    let (mut watcher, _) = cluster.watch(watch("a", "")).await?;
    let seen = cluster.set("a", "1").await?;
    watcher.events(1).await?;
    drop(watcher);
    cluster.set("a", "2").await?;
    let other = cluster.reconnected();
    let (mut watcher, created) = other.watch(since(seen + 1, "a", "")).await?;
    assert_eq!((created.created, created.header.unwrap_or_default().revision), (true, seen + 1));
    cluster.set("a", "3").await?;
    let values = watcher.events(2).await?.into_iter().filter_map(|event| event.kv).map(|kv| kv.value);
    assert_eq!(values.collect::<Vec<_>>(), ["2", "3"]);
    Ok(())
}

#[tokio::test]
async fn idle_watches_receive_progress_at_each_interval() -> Result<()> {
    let cluster = start(1, &["--watch-progress-notify-interval=200ms"]).await?;
    let (mut watcher, _) =
        cluster.watch(WatchCreateRequest { progress_notify: true, ..watch("a", "") }).await?;
    let revision = cluster.set("b", "").await?;
    let mut received = 0;
    while received < 3 {
        let response = watcher.next().await?;
        assert!(
            response.events.is_empty() && !response.created && !response.canceled && response.watch_id == 0,
            "{response:?}"
        );
        received += usize::from(response.header.unwrap_or_default().revision == revision);
    }
    Ok(())
}
