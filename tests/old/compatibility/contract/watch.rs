//! Watches: events and their order, progress, filters and cancellation.

use super::{
    Client, Outcome, RESPONSE_LIMIT, Setup, TestServer, claims, equal, format_events,
    message::{OPEN, all, delete, op, put, watch},
    require,
};
use quorate_web::proto::etcdserverpb::{PutRequest, WatchCreateRequest, watch_create_request::FilterType};
use std::time::Duration;

claims![
    Setup::Shared => [
        watches_from_the_next_revision_miss_nothing,
        watches_from_a_future_revision_skip_earlier_events,
        invalid_watches_leave_their_stream_open,
        canceled_watches_receive_no_events,
        overlapping_watches_each_receive_every_event_once,
        watching_the_empty_key_watches_the_smallest_key,
        events_of_a_txn_arrive_together_and_in_order,
        streams_number_watches_from_0_and_skip_used_ids,
        only_watches_with_prev_kv_receive_previous_values,
        filtered_events_cause_no_empty_responses,
        progress_responses_follow_all_events_of_their_stream,
        compaction_cancels_only_watches_that_are_behind,
        watches_below_the_compacted_revision_are_canceled,
        watches_from_the_compacted_revision_receive_its_events,
        watches_far_behind_receive_whole_revisions,
        unread_watches_receive_every_event_later,
        large_watch_responses_are_fragmented_on_request,
        events_distinguish_creation_change_and_deletion,
        watches_resume_on_a_new_connection,
    ],
    Setup::Own(1, &["--watch-progress-notify-interval=200ms"]) => [
        idle_watches_receive_progress_at_each_interval,
    ],
];

async fn watches_from_the_next_revision_miss_nothing(server: &mut TestServer) -> Outcome {
    let revision = server.revision().await?;
    for value in ["1", "2"] {
        server.set("a", value).await?;
    }
    let (mut watcher, created) =
        server.watch(WatchCreateRequest { start_revision: revision + 1, ..watch("a", "") }).await?;
    equal((created.created, created.watch_id, created.events.len()), (true, 0, 0))?;
    server.set("a", "3").await?;
    let events = watcher.events(3).await?;
    equal(
        events
            .iter()
            .filter_map(|event| event.kv.as_ref())
            .map(|kv| kv.mod_revision - revision)
            .collect::<Vec<_>>(),
        [1, 2, 3],
    )
}

async fn watches_from_a_future_revision_skip_earlier_events(server: &mut TestServer) -> Outcome {
    let revision = server.revision().await?;
    let (mut watcher, _) =
        server.watch(WatchCreateRequest { start_revision: revision + 3, ..watch("a", "") }).await?;
    for value in ["1", "2", "3"] {
        server.set("a", value).await?;
    }
    let event = watcher.events(1).await?.remove(0).kv.unwrap_or_default();
    equal((event.mod_revision, &event.value[..]), (revision + 3, &b"3"[..]))
}

async fn invalid_watches_leave_their_stream_open(server: &mut TestServer) -> Outcome {
    let (mut watcher, _) = server.watch(WatchCreateRequest { watch_id: 7, ..watch("a", "") }).await?;
    for (request, reason) in [
        (watch("b", "b"), "mvcc: watcher range is empty"),
        (watch("b", "a"), "mvcc: watcher range is empty"),
        (
            WatchCreateRequest { watch_id: 7, ..watch("b", "") },
            "mvcc: duplicate watch ID provided on the WatchStream",
        ),
        (
            WatchCreateRequest { start_revision: -1, ..watch("b", "") },
            "etcdserver: mvcc: required revision has been compacted",
        ),
    ] {
        watcher.create(request);
        let response = watcher.next().await?;
        equal(
            (response.created, response.canceled, response.watch_id, &response.cancel_reason[..]),
            (true, true, -1, reason),
        )?;
    }
    server.set("a", "").await?;
    equal(format_events(&watcher.events(1).await?), "+a")
}

async fn canceled_watches_receive_no_events(server: &mut TestServer) -> Outcome {
    let (mut watcher, first) = server.watch(watch("a", "")).await?;
    watcher.create(watch("b", ""));
    watcher.next().await?;
    // Cancelling an unknown watch is ignored.
    watcher.cancel(9);
    watcher.cancel(first.watch_id);
    let response = watcher.next().await?;
    equal(
        (response.canceled, response.watch_id, &response.cancel_reason[..], response.compact_revision),
        (true, first.watch_id, "", 0),
    )?;
    server.set("a", "").await?;
    server.set("b", "").await?;
    equal(format_events(&watcher.events(1).await?), "+b")
}

async fn overlapping_watches_each_receive_every_event_once(server: &mut TestServer) -> Outcome {
    let (mut watcher, _) = server.watch(watch("a", "z")).await?;
    watcher.create(watch("a", ""));
    watcher.create(watch("a", OPEN));
    let mut events = vec![Vec::new(); 3];
    for _ in 0..2 {
        watcher.next().await?;
    }
    for key in ["a", "b", "a"] {
        server.set(key, "").await?;
    }
    while events.iter().map(Vec::len).sum::<usize>() < 8 {
        let response = watcher.next().await?;
        events[usize::try_from(response.watch_id)?].extend(response.events);
    }
    equal(
        events.iter().map(|events| format_events(events)).collect::<Vec<_>>(),
        ["+a +b +a", "+a +a", "+a +b +a"],
    )
}

async fn watching_the_empty_key_watches_the_smallest_key(server: &mut TestServer) -> Outcome {
    let (mut watcher, _) = server.watch(watch("", "")).await?;
    server.set("a", "").await?;
    server.set(OPEN, "").await?;
    equal(format_events(&watcher.events(1).await?), "+\0")?;
    let (mut everything, _) = server.watch(watch("", OPEN)).await?;
    server.set("a", "").await?;
    equal(format_events(&everything.events(1).await?), "+a")
}

async fn events_of_a_txn_arrive_together_and_in_order(server: &mut TestServer) -> Outcome {
    let first = server.set("c", "").await?;
    let (mut live, _) = server.watch(watch("a", "z")).await?;
    server.txn(all([op(put("b", "")), op(put("a", "")), op(delete("c", ""))])).await?;
    let (mut late, _) =
        server.watch(WatchCreateRequest { start_revision: first + 1, ..watch("a", "z") }).await?;
    for watcher in [&mut live, &mut late] {
        let response = watcher.next().await?;
        let revisions: Vec<_> =
            response.events.iter().filter_map(|event| event.kv.as_ref()).map(|kv| kv.mod_revision).collect();
        equal((format_events(&response.events), revisions), ("+b +a -c".to_owned(), vec![first + 1; 3]))?;
        equal(response.header.unwrap_or_default().revision, first + 1)?;
    }
    Ok(())
}

async fn streams_number_watches_from_0_and_skip_used_ids(server: &mut TestServer) -> Outcome {
    for _ in 0..2 {
        let (mut watcher, first) = server.watch(watch("a", "")).await?;
        let mut ids = vec![first.watch_id];
        for watch_id in [1, 0, 0] {
            watcher.create(WatchCreateRequest { watch_id, ..watch("a", "") });
            ids.push(watcher.next().await?.watch_id);
        }
        equal(ids, [0, 1, 2, 3])?;
    }
    Ok(())
}

async fn only_watches_with_prev_kv_receive_previous_values(server: &mut TestServer) -> Outcome {
    let (mut watcher, _) = server.watch(WatchCreateRequest { prev_kv: true, ..watch("a", "") }).await?;
    watcher.create(watch("a", ""));
    watcher.next().await?;
    server.set("a", "1").await?;
    server.set("a", "2").await?;
    server.delete(delete("a", "")).await?;
    let mut before = vec![Vec::new(); 2];
    while before.iter().map(Vec::len).sum::<usize>() < 6 {
        let response = watcher.next().await?;
        let values = response
            .events
            .into_iter()
            .map(|event| event.prev_kv.map_or_else(String::new, |kv| format!("{:?}", kv.value)));
        before[usize::try_from(response.watch_id)?].extend(values);
    }
    equal(before, [["", "b\"1\"", "b\"2\""], ["", "", ""]])
}

async fn filtered_events_cause_no_empty_responses(server: &mut TestServer) -> Outcome {
    let without = |filters: &[FilterType]| WatchCreateRequest {
        filters: filters.iter().map(|filter| i32::from(*filter)).collect(),
        ..watch("a", "")
    };
    let (mut watcher, _) = server.watch(without(&[FilterType::Noput])).await?;
    watcher.create(without(&[FilterType::Nodelete]));
    watcher.create(without(&[FilterType::Noput, FilterType::Nodelete]));
    for _ in 0..2 {
        watcher.next().await?;
    }
    server.set("a", "").await?;
    let response = watcher.next().await?;
    equal((response.watch_id, format_events(&response.events)), (1, "+a".to_owned()))?;
    server.delete(delete("a", "")).await?;
    let response = watcher.next().await?;
    equal((response.watch_id, format_events(&response.events)), (0, "-a".to_owned()))
}

async fn progress_responses_follow_all_events_of_their_stream(server: &mut TestServer) -> Outcome {
    let (mut watcher, _) = server.watch(watch("a", "")).await?;
    watcher.create(watch("b", ""));
    watcher.next().await?;
    for count in 0..100 {
        server.set(if count % 2 == 0 { "a" } else { "b" }, "").await?;
    }
    let revision = server.revision().await?;
    let mut events = 0;
    // A stream that is behind ignores progress requests, so the request is repeated.
    let progress = loop {
        watcher.ask_progress();
        let Ok(response) = tokio::time::timeout(Duration::from_millis(100), watcher.next()).await else {
            continue;
        };
        let response = response?;
        events += response.events.len();
        if response.events.is_empty() && response.header.unwrap_or_default().revision == revision {
            break response;
        }
    };
    equal((progress.watch_id, progress.created, progress.canceled, events), (-1, false, false, 100))?;
    // A watch that waits for a future revision delays progress responses of its stream.
    watcher.create(WatchCreateRequest { start_revision: revision + 2, ..watch("c", "") });
    while !watcher.next().await?.created {}
    watcher.ask_progress();
    server.set("a", "").await?;
    loop {
        let response = watcher.next().await?;
        match &response.events[..] {
            [] => require(response.header.unwrap_or_default().revision <= revision, &response)?,
            events => return equal(format_events(events), "+a"),
        }
    }
}

async fn compaction_cancels_only_watches_that_are_behind(server: &mut TestServer) -> Outcome {
    let first = server.set("a", "1").await?;
    let (mut watcher, _) = server.watch(watch("a", "")).await?;
    let last = server.set("a", "2").await?;
    server.compact(last).await?;
    // This watch was up to date, so the compaction does not affect it.
    server.set("a", "3").await?;
    equal(format_events(&watcher.events(2).await?), "+a +a")?;
    watcher.create(WatchCreateRequest { start_revision: first, ..watch("a", "") });
    let responses = [watcher.next().await?, watcher.next().await?];
    equal(
        responses.each_ref().map(|response| (response.created, response.canceled, response.compact_revision)),
        [(true, false, 0), (false, true, last)],
    )
}

async fn watches_below_the_compacted_revision_are_canceled(server: &mut TestServer) -> Outcome {
    let first = server.set("a", "1").await?;
    let last = server.set("a", "2").await?;
    server.compact(last).await?;
    let (mut watcher, created) =
        server.watch(WatchCreateRequest { start_revision: first, ..watch("a", "") }).await?;
    equal((created.created, created.canceled, created.watch_id), (true, false, 0))?;
    let response = watcher.next().await?;
    equal(
        (response.canceled, response.watch_id, response.compact_revision, &response.cancel_reason[..]),
        (true, 0, last, ""),
    )?;
    equal(response.header.unwrap_or_default().revision, 0)
}

async fn watches_from_the_compacted_revision_receive_its_events(server: &mut TestServer) -> Outcome {
    server.set("a", "1").await?;
    let deleted = server.delete(delete("a", "")).await?.header.unwrap_or_default().revision;
    server.set("b", "").await?;
    server.compact(deleted).await?;
    let (mut watcher, _) =
        server.watch(WatchCreateRequest { start_revision: deleted, ..watch("a", "z") }).await?;
    equal(format_events(&watcher.events(2).await?), "-a +b")
}

async fn watches_far_behind_receive_whole_revisions(server: &mut TestServer) -> Outcome {
    const REVISIONS: i64 = 1_500;
    let first = server.revision().await? + 1;
    for _ in 0..REVISIONS {
        server.txn(all([op(put("a", "")), op(put("b", "")), op(put("c", ""))])).await?;
    }
    let (mut watcher, _) =
        server.watch(WatchCreateRequest { start_revision: first, ..watch("a", "z") }).await?;
    let mut next = first;
    while next < first + REVISIONS {
        let response = watcher.next().await?;
        for events in response.events.chunks(3) {
            equal(
                (format_events(events), events[0].kv.as_ref().map(|kv| kv.mod_revision)),
                ("+a +b +c".to_owned(), Some(next)),
            )?;
            next += 1;
        }
    }
    Ok(())
}

async fn unread_watches_receive_every_event_later(server: &mut TestServer) -> Outcome {
    const PUTS: usize = 400;
    let (mut watcher, _) = server.watch(watch("a", "")).await?;
    let value = "v".repeat(50_000);
    let first = server.revision().await? + 1;
    for _ in 0..PUTS {
        server.set("a", &value).await?;
    }
    let revisions =
        watcher.events(PUTS).await?.into_iter().filter_map(|event| event.kv).map(|kv| kv.mod_revision);
    require(revisions.eq((first..).take(PUTS)), &"an event is missing or repeated")
}

async fn large_watch_responses_are_fragmented_on_request(server: &mut TestServer) -> Outcome {
    let value = "v".repeat(280_000);
    let keys = ["a", "b", "c", "d", "e"];
    let puts = || all(keys.map(|key| op(put(key, &value))));
    server.txn(puts()).await?;
    // Including previous values, one revision has 2.8 MB.
    let request = WatchCreateRequest { prev_kv: true, ..watch("a", "z") };
    let (mut in_parts, _) = server.watch(WatchCreateRequest { fragment: true, ..request.clone() }).await?;
    let (mut whole, _) = server.watch(request).await?;
    server.txn(puts()).await?;
    equal(format_events(&whole.next().await?.events), "+a +b +c +d +e")?;
    let mut events = Vec::new();
    let mut fragments = Vec::new();
    while events.len() < keys.len() {
        let response = in_parts.next().await?;
        events.extend(response.events);
        fragments.push(response.fragment);
    }
    equal(format_events(&events), "+a +b +c +d +e")?;
    equal(fragments.pop(), Some(false))?;
    require(!fragments.is_empty() && fragments.iter().all(|fragment| *fragment), &fragments)
}

async fn events_distinguish_creation_change_and_deletion(server: &mut TestServer) -> Outcome {
    let (mut watcher, _) = server.watch(watch("a", "")).await?;
    let created = server.set("a", "1").await?;
    server.set("a", "2").await?;
    server.delete(delete("a", "")).await?;
    server.grant(74, 600).await?;
    server.put(PutRequest { lease: 74, ..put("a", "3") }).await?;
    server.revoke(74).await?;
    let events = watcher.events(5).await?.into_iter();
    let events = events.filter_map(|event| Some((event.r#type, event.kv?)));
    let events = events
        .map(|(kind, kv)| (kind, kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.value.len()));
    let (again, end) = (created + 3, created + 4);
    equal(
        events.collect::<Vec<_>>(),
        [
            (0, created, created, 1, 0, 1),
            (0, created, created + 1, 2, 0, 1),
            (1, 0, created + 2, 0, 0, 0),
            (0, again, again, 1, 74, 1),
            (1, 0, end, 0, 0, 0),
        ],
    )
}

async fn watches_resume_on_a_new_connection(server: &mut TestServer) -> Outcome {
    let (mut watcher, _) = server.watch(watch("a", "")).await?;
    let seen = server.set("a", "1").await?;
    watcher.events(1).await?;
    drop(watcher);
    server.set("a", "2").await?;
    let other = Client::new(&server.address, RESPONSE_LIMIT)?;
    let (mut watcher, created) =
        other.watch(WatchCreateRequest { start_revision: seen + 1, ..watch("a", "") }).await?;
    equal((created.created, created.header.unwrap_or_default().revision), (true, seen + 1))?;
    server.set("a", "3").await?;
    let values = watcher.events(2).await?.into_iter().filter_map(|event| event.kv).map(|kv| kv.value);
    equal(values.collect::<Vec<_>>(), ["2", "3"])
}

async fn idle_watches_receive_progress_at_each_interval(server: &mut TestServer) -> Outcome {
    let (mut watcher, _) =
        server.watch(WatchCreateRequest { progress_notify: true, ..watch("a", "") }).await?;
    let revision = server.set("b", "").await?;
    let mut received = 0;
    while received < 3 {
        let response = watcher.next().await?;
        require(
            response.events.is_empty() && !response.created && !response.canceled && response.watch_id == 0,
            &response,
        )?;
        received += usize::from(response.header.unwrap_or_default().revision == revision);
    }
    Ok(())
}
