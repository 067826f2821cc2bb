//! Compares the watch hub with a model under random clients.
//!
//! The model computes from the full log which events each watch must receive: those of its keys, from its
//! start revision on, that pass its filters. At any time, a watch must have received a prefix of them that
//! ends between revisions (ordered, unique, atomic, resumable). When a response has a revision, all events up
//! to it must have been sent (bookmarkable). Once everything is drained, no event may be missing (reliable),
//! unless the watch was cancelled as compacted, which requires that an event it needs is compacted.

use crate::seeds::seeds;
use crate::watch::log::{Log, World, line};
use bytes::Bytes;
use quorate_core::kv::auth::Caller;
use quorate_core::kv::mvcc::{Event, EventKind};
use quorate_core::types::{KeyRange, Revision, StreamId, WatchId};
use quorate_core::watch::{
    Canceled, History, HubEffect, HubLimits, WatchEvent, WatchInput, WatchLimit, WatchRequest, WatchResponse,
};
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

const INTERVAL: Duration = Duration::from_secs(10);
const KEYS: [&str; 5] = ["a", "aa", "b", "c", "d"];
const STREAMS: u64 = 3;

#[derive(Debug)]
struct ModelWatch {
    request: WatchRequest,
    wanted_from: Revision,
    /// Number of events that the watch has received.
    given: usize,
    /// Fragments of an incomplete response.
    open: Vec<WatchEvent>,
    /// The watch has received every event before this revision.
    next: Revision,
}

#[derive(Debug, Default)]
struct ModelStream {
    watches: BTreeMap<WatchId, ModelWatch>,
    next_id: i64,
    undrained: Vec<usize>,
}

#[derive(Debug)]
struct Run {
    seed: u64,
    rng: ChaCha8Rng,
    world: World,
    limits: HubLimits,
    /// The state that the hub received last.
    view: Log,
    streams: BTreeMap<StreamId, ModelStream>,
    reached: BTreeSet<&'static str>,
}

fn holds(range: &KeyRange, key: &[u8]) -> bool {
    let start: &[u8] = if range.key.is_empty() { b"\0" } else { &range.key };
    match &range.end[..] {
        b"" => key == start,
        b"\0" => key >= start,
        end => key >= start && key < end,
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut up_to = |max: u32| 1 + (rng.next_u32() % max) as usize;
        let limits = HubLimits {
            stream_bytes: up_to(800),
            hub_bytes: up_to(2_000),
            stream_watches: up_to(6),
            hub_watches: up_to(14),
            catch_up_revisions: up_to(4),
            response_bytes: 200,
            unmerged_events: 3,
            stalled_responses: 5,
            slice_events: up_to(8),
            slice_bytes: up_to(60),
            large_bytes: usize::MAX,
            slice_matches: 6,
            fragment_bytes: up_to(120),
            progress_interval: INTERVAL,
        };
        let world = World::new(limits);
        let streams = BTreeMap::from([(crate::watch::log::STREAM, ModelStream::default())]);
        Self { seed, rng, view: world.log.clone(), world, limits, streams, reached: BTreeSet::new() }
    }

    fn pick(&mut self, below: u32) -> u32 {
        self.rng.next_u32() % below
    }

    fn stream(&mut self) -> StreamId {
        StreamId(u64::from(self.pick(u32::try_from(STREAMS).expect("few"))))
    }

    fn step(&mut self, input: WatchInput<Log>) -> Vec<HubEffect> {
        let effects = self.world.step(input);
        for effect in &effects {
            self.check(effect.stream, &effect.response);
        }
        effects
    }

    /// The events that a watch must receive, out of those published to the hub.
    fn wanted(&self, watch: &ModelWatch) -> Vec<Event> {
        let wants = |event: &Event| match event.kind {
            EventKind::Put => !watch.request.no_put,
            EventKind::Delete => !watch.request.no_delete,
        };
        let seen = self.world.log.all().into_iter().filter(|event| event.id.main <= self.view.revision());
        seen.filter(|event| {
            event.id.main >= watch.wanted_from && holds(&watch.request.range, &event.key) && wants(event)
        })
        .collect()
    }

    fn expected_event(&self, watch: &ModelWatch, event: &Event) -> WatchEvent {
        let before = || self.view.at(&event.key, Revision(event.id.main.0 - 1)).unwrap_or_default();
        let prev_kv = if watch.request.prev_kv { before() } else { None };
        WatchEvent { kind: event.kind, kv: event.kv.clone().into_plain().unwrap(), prev_kv }
    }

    /// Whether the limits make the hub wait for the stream. `self.streams` must not have this stream.
    fn is_full(&self, stream: &ModelStream) -> bool {
        let own: usize = stream.undrained.iter().sum();
        let others: usize = self.streams.values().flat_map(|stream| &stream.undrained).sum();
        self.is_over_share(own, own + others, self.streams.len() + 1)
    }

    fn is_over_share(&self, own: usize, all: usize, streams: usize) -> bool {
        let half = self.limits.hub_bytes / 2;
        let share = if all < half { usize::MAX } else { half / streams };
        own > 0 && own >= self.limits.stream_bytes.min(share)
    }

    fn check(&mut self, id: StreamId, response: &WatchResponse) {
        let context = format!("seed {}, stream {id}: {}", self.seed, line(response));
        let mut stream = self.streams.remove(&id).unwrap_or_else(|| panic!("closed: {context}"));
        let room = !self.is_full(&stream);
        stream.undrained.push(response.bytes());
        if response.created {
            // [`Run::check_create`] checks it.
        } else if let Some(reason) = &response.canceled {
            let watch =
                stream.watches.remove(&response.watch).unwrap_or_else(|| panic!("unknown: {context}"));
            if let Canceled::Compacted(compacted) = reason {
                self.reached.insert("compacted");
                assert_eq!(
                    (*compacted, response.revision),
                    (self.view.compact_revision(), Revision(0)),
                    "{context}"
                );
                assert!(watch.next < *compacted, "had all events below {}: {context}", watch.next);
            } else {
                assert_eq!(*reason, Canceled::Requested, "{context}");
            }
        } else if response.events.is_empty() {
            self.reached.insert("progress");
            assert!(room, "over budget: {context}");
            assert_eq!(response.revision, self.view.revision(), "{context}");
            let watches: Vec<&ModelWatch> = match response.watch {
                WatchId(-1) => stream.watches.values().collect(),
                watch => vec![&stream.watches[&watch]],
            };
            assert!(!watches.is_empty(), "{context}");
            for watch in watches {
                assert!(watch.request.start_revision <= response.revision, "start not reached: {context}");
                assert_eq!(watch.given, self.wanted(watch).len(), "progress before an event: {context}");
            }
        } else {
            let mut watch =
                stream.watches.remove(&response.watch).unwrap_or_else(|| panic!("unknown: {context}"));
            assert!(room || !watch.open.is_empty(), "over budget: {context}");
            self.check_events(&mut watch, response, &context);
            stream.watches.insert(response.watch, watch);
        }
        self.streams.insert(id, stream);
    }

    fn check_events(&mut self, watch: &mut ModelWatch, response: &WatchResponse, context: &str) {
        if response.fragment || !watch.open.is_empty() {
            self.reached.insert("fragments");
            let bytes: usize = response.events.iter().map(WatchEvent::bytes).sum();
            assert!(watch.request.fragment, "fragments were not requested: {context}");
            assert!(
                bytes < self.limits.fragment_bytes || response.events.len() == 1,
                "{bytes} bytes: {context}"
            );
        }
        watch.open.extend(response.events.iter().cloned());
        if response.fragment {
            return;
        }
        let events = std::mem::take(&mut watch.open);
        let wanted = self.wanted(watch);
        let from = watch.given;
        let to = watch.given + events.len();
        assert!(to <= wanted.len(), "unexpected events: {context}");
        let expected: Vec<WatchEvent> =
            wanted[from..to].iter().map(|event| self.expected_event(watch, event)).collect();
        assert_eq!(events, expected, "{context}");
        let last = wanted[to - 1].id.main;
        assert!(wanted.get(to).is_none_or(|next| next.id.main > last), "revision {last} is split: {context}");
        let revisions: BTreeSet<Revision> = wanted[from..to].iter().map(|event| event.id.main).collect();
        assert!(
            revisions.len() <= self.limits.catch_up_revisions,
            "{} revisions: {context}",
            revisions.len()
        );
        if revisions.len() > 1 {
            self.reached.insert("several revisions");
        }
        assert!(last <= response.revision && response.revision <= self.view.revision(), "{context}");
        assert!(
            wanted.get(to).is_none_or(|next| next.id.main > response.revision),
            "the revision is ahead of the events: {context}"
        );
        watch.given = to;
        watch.next = watch.next.max(response.revision.next());
    }

    fn create(&mut self) {
        let id = self.stream();
        let key = |run: &mut Self| match run.pick(7) {
            0 => "",
            1 => "\0",
            other => KEYS[other as usize - 2],
        };
        let end = if self.pick(2) == 0 { "" } else { key(self) };
        let revision = self.view.revision().0;
        let start = match self.pick(4) {
            0 => 0,
            1 => revision + i64::from(self.pick(4)),
            2 => i64::from(self.pick(4)) - 1,
            _ => 1 + i64::from(self.pick(u32::try_from(revision).expect("short log"))),
        };
        let request = WatchRequest {
            range: KeyRange {
                key: Bytes::from_static(key(self).as_bytes()),
                end: Bytes::from_static(end.as_bytes()),
            },
            start_revision: Revision(start),
            progress_notify: self.pick(2) == 0,
            no_put: self.pick(6) == 0,
            no_delete: self.pick(6) == 0,
            prev_kv: self.pick(2) == 0,
            watch: WatchId(if self.pick(3) == 0 { i64::from(self.pick(6)) } else { 0 }),
            fragment: self.pick(2) == 0,
            caller: Caller::Anonymous,
            login: None,
            lacks_memory: false,
        };
        self.check_create(id, request);
    }

    /// The reply to a create request belongs to the same step, so the model can predict it exactly.
    fn check_create(&mut self, id: StreamId, request: WatchRequest) {
        let responses: Vec<WatchResponse> = self
            .world
            .step(WatchInput::Create(id, request.clone()))
            .into_iter()
            .map(|effect| effect.response)
            .collect();
        let revision = self.view.revision();
        let compacted = self.view.compact_revision();
        let watches: usize = self.streams.values().map(|stream| stream.watches.len()).sum();
        let Some(stream) = self.streams.get_mut(&id) else {
            return assert!(responses.is_empty(), "a response for a closed stream");
        };
        stream.undrained.extend(responses.iter().map(WatchResponse::bytes));
        let start: &[u8] = if request.range.key.is_empty() { b"\0" } else { &request.range.key };
        let end = &request.range.end[..];
        let reason = if request.start_revision < Revision(0) {
            Some(Canceled::NegativeStart)
        } else if !end.is_empty() && end != b"\0" && end <= start {
            Some(Canceled::EmptyRange)
        } else if stream.watches.len() >= self.limits.stream_watches {
            Some(Canceled::TooManyWatches(WatchLimit::Stream(self.limits.stream_watches)))
        } else if watches >= self.limits.hub_watches {
            Some(Canceled::TooManyWatches(WatchLimit::Hub(self.limits.hub_watches)))
        } else if request.watch != WatchId(0) && stream.watches.contains_key(&request.watch) {
            Some(Canceled::DuplicateId)
        } else {
            None
        };
        let created = WatchResponse { revision, created: true, ..WatchResponse::default() };
        if reason.is_some() {
            self.reached.insert("rejected");
            return assert_eq!(
                responses,
                [WatchResponse { watch: WatchId(-1), canceled: reason, ..created }],
                "seed {}",
                self.seed
            );
        }
        let watch = if request.watch == WatchId(0) {
            while stream.watches.contains_key(&WatchId(stream.next_id)) {
                stream.next_id += 1;
            }
            stream.next_id += 1;
            WatchId(stream.next_id - 1)
        } else {
            request.watch
        };
        let mut expected = vec![WatchResponse { watch, ..created }];
        let wanted_from =
            if request.start_revision == Revision(0) { revision.next() } else { request.start_revision };
        if wanted_from < compacted {
            self.reached.insert("start below the compact revision");
            expected.push(WatchResponse {
                watch,
                canceled: Some(Canceled::Compacted(compacted)),
                ..WatchResponse::default()
            });
        } else {
            stream.watches.insert(
                watch,
                ModelWatch { request, wanted_from, given: 0, open: Vec::new(), next: wanted_from },
            );
        }
        assert_eq!(responses, expected, "seed {}", self.seed);
    }

    fn cancel(&mut self) {
        let id = self.stream();
        let watch = WatchId(i64::from(self.pick(8)));
        let known = self.streams.get(&id).is_some_and(|stream| stream.watches.contains_key(&watch));
        let responses = self.step(WatchInput::Cancel(id, watch));
        let response = WatchResponse {
            revision: self.view.revision(),
            watch,
            canceled: Some(Canceled::Requested),
            ..WatchResponse::default()
        };
        assert_eq!(
            responses,
            Vec::from_iter(known.then_some(HubEffect { stream: id, response })),
            "seed {}",
            self.seed
        );
    }

    fn write(&mut self) {
        let mut changes: BTreeMap<&str, Option<&str>> = BTreeMap::new();
        for _ in 0..=self.pick(3) {
            let key = KEYS[self.pick(5) as usize];
            changes.insert(key, if self.pick(4) == 0 { None } else { Some("value") });
        }
        let mut changes: Vec<_> = changes.into_iter().collect();
        if self.pick(2) == 0 {
            changes.reverse();
        }
        self.world.log.txn(&changes);
    }

    fn publish(&mut self) {
        self.view = self.world.log.clone();
        self.step(WatchInput::Published(Arc::new(self.view.clone())));
    }

    fn drain(&mut self, id: StreamId, all: bool) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let count = if all {
            stream.undrained.len()
        } else {
            stream.undrained.len().min(1 + (self.rng.next_u32() % 3) as usize)
        };
        let bytes = stream.undrained.drain(..count).sum();
        self.step(WatchInput::Drained(id, bytes));
    }

    fn act(&mut self) {
        match self.pick(32) {
            0..=9 => self.write(),
            10..=14 => self.publish(),
            15..=18 => self.create(),
            19 => self.cancel(),
            20..=23 => {
                let id = self.stream();
                self.drain(id, false);
            }
            24..=26 => drop(self.step(WatchInput::Wake)),
            27 => {
                let id = self.stream();
                self.step(WatchInput::Progress(id));
            }
            28 => {
                let compacted = self.world.log.compact_revision().0;
                let newest = self.world.log.revision().0;
                let above = i64::from(self.pick(8));
                self.world.log.compact(Revision((newest - above).max(compacted)));
                if self.pick(2) == 0 {
                    self.world.log.remove_compacted();
                }
            }
            29 => {
                self.world.now.monotonic = self.world.now.monotonic + INTERVAL / 2;
                self.step(WatchInput::Wake);
            }
            30 => {
                let id = self.stream();
                self.step(WatchInput::Open(id));
                self.streams.entry(id).or_default();
            }
            _ if self.pick(4) == 0 => {
                let id = self.stream();
                self.streams.remove(&id);
                assert!(self.step(WatchInput::Close(id)).is_empty());
            }
            _ => {}
        }
    }

    /// Checks that every watch has all of its events once everything is published, drained and read, and that
    /// progress is sent on request.
    fn settle(&mut self) {
        self.publish();
        for _ in 0..10_000 {
            for id in 0..STREAMS {
                self.drain(StreamId(id), true);
            }
            if !self.world.has_work() {
                break;
            }
            self.step(WatchInput::Wake);
        }
        assert!(!self.world.has_work(), "seed {}: the hub always has more work", self.seed);
        let revision = self.view.revision();
        for (id, stream) in &self.streams {
            for (watch, model) in &stream.watches {
                assert_eq!(
                    model.given,
                    self.wanted(model).len(),
                    "seed {}, stream {id}, watch {watch} misses events",
                    self.seed
                );
            }
        }
        for stream in self.streams.values_mut() {
            stream.watches.values_mut().for_each(|watch| watch.next = watch.wanted_from.max(revision.next()));
        }
        self.check_all_progress();
    }

    fn check_all_progress(&mut self) {
        let revision = self.view.revision();
        for id in (0..STREAMS).map(StreamId) {
            let Some(ModelStream { watches, .. }) = self.streams.get(&id) else { continue };
            let expected =
                !watches.is_empty() && watches.values().all(|watch| watch.request.start_revision <= revision);
            assert_eq!(
                self.step(WatchInput::Progress(id)).len(),
                usize::from(expected),
                "seed {}, stream {id}",
                self.seed
            );
            self.drain(id, true);
        }
        // Waits for two intervals, because the first one may have had events. Full streams get no progress
        // notification, so all streams are drained first.
        for round in 0..2 {
            self.world.now.monotonic = self.world.now.monotonic + INTERVAL;
            let responses: BTreeSet<(StreamId, WatchId)> = self
                .step(WatchInput::Wake)
                .iter()
                .map(|effect| (effect.stream, effect.response.watch))
                .collect();
            for (id, stream) in &self.streams {
                let requesting = stream.watches.iter().filter(|(_, watch)| {
                    watch.request.progress_notify && watch.request.start_revision <= revision
                });
                let mut missing =
                    requesting.filter(|(watch, _)| !responses.contains(&(*id, **watch))).peekable();
                let own: usize = stream.undrained.iter().sum();
                let all: usize = self.streams.values().flat_map(|stream| &stream.undrained).sum();
                let is_full = self.is_over_share(own, all, self.streams.len());
                assert!(
                    round == 0 || is_full || missing.peek().is_none(),
                    "seed {}, stream {id}: no progress notification",
                    self.seed
                );
            }
            for id in 0..STREAMS {
                self.drain(StreamId(id), true);
            }
        }
    }
}

fn run(seed: u64) -> BTreeSet<&'static str> {
    let mut run = Run::new(seed);
    for _ in 0..8 {
        for _ in 0..60 {
            run.act();
        }
        run.settle();
    }
    run.reached
}

#[test]
fn every_watch_receives_the_events_of_the_model() {
    let mut reached = BTreeSet::new();
    for seed in seeds(400) {
        reached.append(&mut run(seed));
    }
    let expected = [
        "compacted",
        "fragments",
        "progress",
        "rejected",
        "several revisions",
        "start below the compact revision",
    ];
    assert_eq!(reached, BTreeSet::from(expected), "each rare path must be reached by some seed");
}
