//! Many overlapping watches, and an observer at each revision, miss no event of a history.

use super::{pack, store::State, store::keys, store::machine_with, store::run};
use crate::{checks::ensure::ensure, engine::randomness::Rng};
use quorate_core::command::{Command, Put};
use quorate_core::kv::lock_queue::{Observation, Source, leader_query};
use quorate_core::kv::mvcc::{Event, EventKind};
use quorate_core::machine::{MachineInput, MachineLimits};
use quorate_core::types::{BatchNumber, KeyRange, Monotonic, Now, Revision, StreamId, WatchId};
use quorate_core::watch::{HubEffect, HubLimits, WatchHub, WatchInput, WatchRequest};

/// More turns than all watches together have events.
const TURNS_MAX: usize = 50_000;

fn history(views: &[State]) -> Vec<Event> {
    views[views.len() - 1].events(Revision(1), usize::MAX, usize::MAX).expect("all rows are in memory")
}

fn wants(watch: &WatchRequest, event: &Event) -> bool {
    let KeyRange { key, end } = &watch.range;
    let is_filtered = if event.kind == EventKind::Put { watch.no_put } else { watch.no_delete };
    let has_key = event.key == *key || (event.key > *key && event.key < *end);
    has_key && !is_filtered && event.id.main >= watch.start_revision
}

pub(super) fn drill_hub(rng: &mut Rng, views: &[State]) -> Result<(), String> {
    let [slice_events, stream_bytes, hub_bytes] =
        [30, 20_000, 40_000].map(|n| rng.between(n / 10, n) as usize);
    let (stalled_responses, mut stalled) = (rng.between(3, 20) as usize, (0_usize, Revision(0)));
    let limits =
        HubLimits { slice_events, stream_bytes, hub_bytes, stalled_responses, ..HubLimits::default() };
    let (now, stream, mut out, mut undrained) = (Now::default(), StreamId(1), Vec::new(), 0);
    let mut hub = WatchHub::new(limits, views[0].clone(), now);
    hub.step(now, WatchInput::Open(stream), &mut out);
    // The request of each watch, its events, and whether it was cancelled.
    let mut watches = Vec::<(WatchRequest, Vec<(Revision, bytes::Bytes)>, bool)>::new();
    for turn in 0..TURNS_MAX {
        if let Some(view) = views.get(turn) {
            hub.step(now, WatchInput::Published(view.clone()), &mut out);
            for _ in 0..if turn % 16 == 0 { 6 } else { 0 } {
                let start_revision = Revision(rng.between(1, view.revision().0 as u64 + 2) as i64);
                let request = WatchRequest { range: keys(rng), start_revision, ..WatchRequest::default() };
                watches.push((request.clone(), Vec::new(), false));
                hub.step(now, WatchInput::Create(stream, request), &mut out);
            }
            hub.step(now, WatchInput::Cancel(stream, WatchId(rng.below(super::STEPS) as i64)), &mut out);
        } else if hub.behind() == 0 && hub.deadline() == Monotonic::NEVER {
            break;
        }
        hub.flush(now, &mut out);
        for HubEffect { response, .. } in out.drain(..) {
            let has_room = undrained < stream_bytes.min(hub_bytes / 2);
            ensure!(has_room || response.events.is_empty(), "events follow {undrained} bytes: {limits:?}");
            undrained += response.bytes();
            let newest = response.events.last().map_or(Revision(0), |event| event.kv.mod_revision());
            stalled = (stalled.0 + usize::from(newest > stalled.1), newest.max(stalled.1));
            let (_, found, is_cancelled) = &mut watches[response.watch.0 as usize];
            found.extend(response.events.iter().map(|event| (event.kv.mod_revision(), event.kv.key())));
            *is_cancelled |= response.canceled == Some(quorate_core::watch::Canceled::Requested);
        }
        let is_full = undrained >= stream_bytes.min(hub_bytes / 2) || stalled.0 >= stalled_responses;
        ensure!(
            hub.is_over_budget(stream) == is_full,
            "a wrong budget at {undrained}, {stalled:?}: {limits:?}"
        );
        if rng.permille(500) {
            stalled = (0, Revision(0));
            hub.step(now, WatchInput::Drained(stream, std::mem::take(&mut undrained)), &mut out);
        }
    }
    let events = history(views);
    for (watch, found, is_cancelled) in watches {
        let wanted = events.iter().filter(|of| wants(&watch, of)).map(|of| (of.id.main, of.key.clone()));
        let expected = Vec::from_iter(wanted.take(if is_cancelled { found.len() } else { usize::MAX }));
        ensure!(found == expected, "{watch:?} gets {found:?} instead of {expected:?}");
    }
    Ok(())
}

/// The watch that follows a query begins with the next revision exactly if this revision changes the leader.
pub(super) fn drill_observer(views: &[State]) -> Result<(), String> {
    let (events, query) = (history(views), leader_query(b"l"));
    let observe =
        |view: &State| Observation::new(b"l").on_queried(&view.read_txn(&query).expect("in memory"));
    for pair in views.windows(2) {
        let (leader, Source::Watch(watch)) = observe(&pair[0]) else { return Err("nobody watches".into()) };
        let next = pair[1].revision();
        let change = (leader.map(|of| of.kv) != observe(&pair[1]).0.map(|of| of.kv)).then_some(next);
        let seen = events.iter().find(|of| of.id.main <= next && wants(&watch, of)).map(|of| of.id.main);
        ensure!(seen == change, "an observer sees a change at {seen:?} instead of {change:?}: {watch:?}");
    }
    Ok(())
}

/// A lone watch gets full slices, responses and fragments, and progress exactly when it is due.
pub(super) fn drill_sizes(rng: &mut Rng, views: &[State]) -> Result<(), String> {
    let (first, last, second) = (&views[0], &views[views.len() - 1], std::time::Duration::from_secs(1));
    let mut most = HubLimits { progress_interval: second * 2, ..HubLimits::default() };
    let mut draw = |limits: [u64; 3]| limits.map(|n| rng.between(1, n) as usize);
    [most.slice_events, most.catch_up_revisions, most.unmerged_events] = draw([10, 4, 5]);
    [most.slice_bytes, most.response_bytes, most.fragment_bytes] = draw([120, 150, 100]);
    let [is_synced, fragment, progress_notify] = [500; 3].map(|n| rng.permille(n));
    let (range, start_revision) = (KeyRange { key: "l".into(), end: "m".into() }, first.revision().next());
    let watch = WatchRequest { range, start_revision, fragment, progress_notify, ..WatchRequest::default() };
    let (now, id, mut out) = (Now::default(), StreamId(1), Vec::new());
    let mut hub = WatchHub::new(most, if is_synced { first.clone() } else { last.clone() }, now);
    hub.step(now, WatchInput::Open(id), &mut out);
    hub.step(now, WatchInput::Create(id, watch), &mut Vec::new());
    hub.step(now, WatchInput::Published(last.clone()), &mut out);
    let events = last.events(first.revision(), usize::MAX, usize::MAX).expect("in memory");
    let revisions = pack(&events, |of, next| of[0].id.main == next.id.main);
    let size = |of: &[Event], flat: usize| of.iter().map(|of| flat + of.kv.plain_bytes()).sum::<usize>();
    let has_room = |of: &[Event]| of.len() < most.slice_events && size(of, 0) < most.slice_bytes;
    for slice in pack(&revisions, |of, _| has_room(&of.concat())) {
        let (merges, mut expected) = (!is_synced || slice.concat().len() > most.unmerged_events, Vec::new());
        let fits = |of: &[Event], next: &[Event]| size(of, 16) + size(next, 16) <= most.response_bytes;
        let count = if merges { most.catch_up_revisions } else { 1 };
        for of in pack(&slice, |of, next| of.len() < count && fits(&of.concat(), next)) {
            let fits = |of: &[Event], kv: usize| !fragment || size(of, 16) + 16 + kv < most.fragment_bytes;
            expected.extend(pack(&of.concat(), |of, to| fits(of, to.kv.plain_bytes())).iter().map(Vec::len));
        }
        expected.extend((slice.last() == revisions.last()).then_some(0_usize));
        if out.is_empty() {
            hub.flush(now, &mut out);
        }
        hub.step(now, WatchInput::Progress(id), &mut out);
        let found = Vec::from_iter(out.drain(..).map(|of| of.response.events.len()));
        ensure!(found == expected, "responses have {found:?} events instead of {expected:?}: {most:?}");
    }
    for at in 1..=6_u32 {
        let (monotonic, is_due) = (now.monotonic + second * at, progress_notify && at % 2 == 0);
        ensure!((hub.deadline() <= monotonic) == is_due, "the hub has a wrong deadline after {at} s");
        hub.flush(Now { monotonic, ..now }, &mut out);
        ensure!(out.pop().is_some() == (is_due && at > 2 && !events.is_empty()), "wrong progress at {at} s");
    }
    Ok(())
}

/// A hub retries a read with gaps after 100 ms or with the next view. Its groups then share one slice.
pub(super) fn drill_stall() -> Result<(), String> {
    let mut machine = machine_with(MachineLimits { cached_bytes: 0, ..MachineLimits::default() });
    run(&mut machine, &vec![Command::Put(Put { key: "\0".into(), ..Put::default() }); 9]);
    let (intact, now, id, mut out) = (machine.view(), Now::default(), StreamId(1), Vec::<HubEffect>::new());
    machine.step(MachineInput::Persisted(BatchNumber(1), Default::default()), &mut Vec::new());
    machine.flush(&mut Vec::new());
    let mut hub = WatchHub::new(HubLimits { slice_events: 3, ..HubLimits::default() }, machine.view(), now);
    hub.step(now, WatchInput::Open(id), &mut out);
    for watch in [9, 2].map(|n| WatchRequest { start_revision: Revision(n), ..WatchRequest::default() }) {
        hub.step(now, WatchInput::Create(id, watch), &mut Vec::new());
    }
    for times in [[0_u64, 100], [99, 100], [100, 200]] {
        let [monotonic, retry] = times.map(|ms| now.monotonic + std::time::Duration::from_millis(ms));
        hub.flush(Now { monotonic, ..now }, &mut out);
        ensure!(hub.deadline() == retry, "a stalled hub retries at {:?}, not {retry:?}", hub.deadline());
    }
    hub.step(now, WatchInput::Published(intact), &mut out);
    hub.flush(now, &mut out);
    ensure!(out.iter().map(|of| of.response.events.len()).eq([2_usize, 1]), "a slice of 3 has {out:?}");
    Ok(())
}
