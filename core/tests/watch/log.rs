//! A simple store for watches: a plain list of all events.

use bytes::Bytes;
use quorate_core::command::RequestError;
use quorate_core::kv::mvcc::{EncodedKeyValue, Event, EventKind};
use quorate_core::types::{KeyRange, Monotonic, Now, Revision, RevisionId, StreamId, WallMs, WatchId};
use quorate_core::watch::Visit;
use quorate_core::watch::{History, HubEffect, HubLimits, WatchHub, WatchInput, WatchRequest, WatchResponse};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering},
    },
    time::Duration,
};

/// One state of the store. All states share the list.
#[derive(Clone, Debug)]
pub struct Log {
    events: Arc<Mutex<Vec<Event>>>,
    revision: Revision,
    compacted: Arc<AtomicI64>,
    /// Compacts up to here during the next read.
    pub raised_by_read: Option<Revision>,
    /// The rows of this revision are missing, although it is not compacted.
    pub dropped: Option<Revision>,
    /// Rows before this revision are missing.
    removed_below: Revision,
    /// Makes all reads of all states fail.
    pub is_broken: Arc<AtomicBool>,
    pub reads: Arc<AtomicUsize>,
    /// Number of events that the largest read returned.
    pub greatest_read: Arc<AtomicUsize>,
}

impl Log {
    pub fn new() -> Self {
        Self {
            events: Arc::default(),
            revision: Revision(1),
            compacted: Arc::new(AtomicI64::new(-1)),
            raised_by_read: None,
            dropped: None,
            removed_below: Revision(0),
            is_broken: Arc::default(),
            reads: Arc::default(),
            greatest_read: Arc::default(),
        }
    }

    /// Commits these changes as one revision. `Some` puts a value, `None` deletes the key.
    pub fn txn(&mut self, changes: &[(&str, Option<&str>)]) -> Revision {
        self.revision = self.revision.next();
        let mut events = self.events.lock().expect("no panic while locked");
        for (sub, (key, value)) in changes.iter().enumerate() {
            let id = RevisionId { main: self.revision, sub: u32::try_from(sub).expect("few changes") };
            let kind = if value.is_some() { EventKind::Put } else { EventKind::Delete };
            let kv = EncodedKeyValue(format!("{key}={}@{}", value.unwrap_or_default(), self.revision).into());
            events.push(Event { id, kind, kv: kv.into(), key: Bytes::copy_from_slice(key.as_bytes()) });
        }
        self.revision
    }

    pub fn put(&mut self, key: &str, value: &str) -> Revision {
        self.txn(&[(key, Some(value))])
    }

    pub fn delete(&mut self, key: &str) -> Revision {
        self.txn(&[(key, None)])
    }

    /// Compacts without removing rows. Existing states keep their compact revision.
    pub fn compact(&mut self, compacted: Revision) {
        self.compacted = Arc::new(AtomicI64::new(compacted.0));
    }

    /// Removes compacted rows.
    pub fn remove_compacted(&mut self) {
        self.removed_below = self.compact_revision();
    }

    /// Removes one change of every revision.
    pub fn remove_change(&mut self, sub: u32) {
        self.events.lock().expect("no panic while locked").retain(|event| event.id.sub != sub);
    }

    pub fn restore(&mut self, events: Vec<Event>) {
        *self.events.lock().expect("no panic while locked") = events;
    }

    pub fn all(&self) -> Vec<Event> {
        self.events.lock().expect("no panic while locked").clone()
    }
}

impl History for Log {
    fn revision(&self) -> Revision {
        self.revision
    }

    fn compact_revision(&self) -> Revision {
        Revision(self.compacted.load(Ordering::Relaxed))
    }

    fn scan(&self, start: RevisionId, visit: &mut Visit<'_>) -> Result<(), RequestError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        if self.is_broken.load(Ordering::Relaxed) {
            return Err(RequestError::StorageFailed);
        }
        let is_there =
            |event: &Event| event.id.main >= self.removed_below && Some(event.id.main) != self.dropped;
        let events =
            self.all().into_iter().filter(|event| start <= event.id && event.id.main <= self.revision);
        let read = events.filter(is_there).take_while(|event| visit(event.clone()).is_continue()).count();
        self.greatest_read.fetch_max(read, Ordering::Relaxed);
        if let Some(compacted) = self.raised_by_read {
            self.compacted.store(compacted.0, Ordering::Relaxed);
        }
        Ok(())
    }

    fn previous_bytes(&self, _: &Event) -> Option<u32> {
        unreachable!("no revision of these tests is large")
    }

    fn before(
        &self,
        events: &[&Event],
        bytes: usize,
        _: usize,
    ) -> Result<Vec<Option<EncodedKeyValue>>, RequestError> {
        let mut found = Vec::new();
        let mut sum = 0;
        for changes in events.chunk_by(|one, next| one.id.main == next.id.main) {
            for event in changes {
                let creates = event.kv.clone().into_plain().unwrap().create_revision() == event.id.main;
                let kv = match self.at(&event.key, Revision(event.id.main.0 - 1)) {
                    Err(RequestError::Compacted) => None,
                    kv => kv?.filter(|_| !creates),
                };
                sum += kv.as_ref().map_or(0, |kv| kv.0.len());
                found.push(kv);
            }
            if sum >= bytes.max(1) {
                break;
            }
        }
        Ok(found)
    }
}

impl Log {
    pub fn at(&self, key: &[u8], revision: Revision) -> Result<Option<EncodedKeyValue>, RequestError> {
        if self.is_broken.load(Ordering::Relaxed) {
            return Err(RequestError::StorageFailed);
        }
        if revision < self.compact_revision() {
            return Err(RequestError::Compacted);
        }
        let events = self.events.lock().expect("no panic while locked");
        let newest = events.iter().rev().find(|event| event.key == key && event.id.main <= revision);
        Ok(newest
            .filter(|event| event.kind == EventKind::Put)
            .and_then(|event| event.kv.clone().into_plain()))
    }
}

/// A hub on a log, with a clock that only the test moves.
#[derive(Debug)]
pub struct World {
    pub log: Log,
    pub hub: WatchHub<Log>,
    pub now: Now,
}

pub const STREAM: StreamId = StreamId(1);

impl World {
    /// Opens stream 1.
    pub fn new(limits: HubLimits) -> Self {
        Self::on(Log::new(), limits)
    }

    pub fn on(log: Log, limits: HubLimits) -> Self {
        let now = Now { monotonic: Monotonic(Duration::from_secs(1)), wall: WallMs(0) };
        let hub = WatchHub::new(limits, Arc::new(log.clone()), now);
        let mut world = Self { log, hub, now };
        world.step(WatchInput::Open(STREAM));
        world
    }

    /// Steps the hub. Only a wake-up is followed by a flush, so that tests see the effects of each input
    /// separately.
    pub fn step(&mut self, input: WatchInput<Log>) -> Vec<HubEffect> {
        let mut out = Vec::new();
        let is_last = matches!(input, WatchInput::Wake);
        self.hub.step(self.now, input, &mut out);
        if is_last {
            self.hub.flush(self.now, &mut out);
        }
        out
    }

    /// Like [`Self::step`], for tests with a single stream.
    pub fn responses(&mut self, input: WatchInput<Log>) -> Vec<WatchResponse> {
        self.step(input).into_iter().map(|effect| effect.response).collect()
    }

    pub fn create(&mut self, request: WatchRequest) -> Vec<WatchResponse> {
        self.responses(WatchInput::Create(STREAM, request))
    }

    pub fn publish(&mut self) -> Vec<WatchResponse> {
        self.responses(WatchInput::Published(Arc::new(self.log.clone())))
    }

    pub fn drain(&mut self, bytes: usize) -> Vec<WatchResponse> {
        self.responses(WatchInput::Drained(STREAM, bytes))
    }

    pub fn has_work(&self) -> bool {
        self.hub.deadline() <= self.now.monotonic
    }

    /// Wakes the hub until it has no more work.
    pub fn settle(&mut self) -> Vec<WatchResponse> {
        let mut responses = Vec::new();
        for _ in 0..10_000 {
            if !self.has_work() {
                return responses;
            }
            responses.extend(self.responses(WatchInput::Wake));
        }
        panic!("the hub always has more work");
    }

    pub fn pass(&mut self, time: Duration) -> Vec<WatchResponse> {
        self.now.monotonic = self.now.monotonic + time;
        self.responses(WatchInput::Wake)
    }
}

/// Limits that no test reaches by accident.
pub fn roomy() -> HubLimits {
    HubLimits {
        stream_bytes: 1 << 20,
        stream_watches: 100,
        // One response for each step shows where the slices end.
        unmerged_events: 0,
        stalled_responses: usize::MAX,
        progress_interval: Duration::ZERO,
        ..HubLimits::default()
    }
}

pub fn key(key: &str) -> WatchRequest {
    range(key, "")
}

pub fn range(key: &str, end: &str) -> WatchRequest {
    let range =
        KeyRange { key: Bytes::copy_from_slice(key.as_bytes()), end: Bytes::copy_from_slice(end.as_bytes()) };
    WatchRequest { range, ..WatchRequest::default() }
}

/// Formats a response as a line: `0@3 [a=1@3 b=@3]` is watch 0 with header revision 3, a put and a delete.
pub fn line(response: &WatchResponse) -> String {
    let text = |kv: &EncodedKeyValue| String::from_utf8_lossy(&kv.0).into_owned();
    let mut line = format!("{}@{}", response.watch, response.revision);
    if response.created {
        line.push_str(" created");
    }
    if let Some(reason) = &response.canceled {
        line.push_str(&format!(" canceled {reason:?}"));
    }
    if !response.events.is_empty() {
        let events = response.events.iter().map(|event| match &event.prev_kv {
            Some(previous) => format!("{} after {}", text(&event.kv), text(previous)),
            None => text(&event.kv),
        });
        line.push_str(&format!(" [{}]", events.collect::<Vec<_>>().join(", ")));
    }
    if response.fragment {
        line.push_str(" ...");
    }
    line
}

pub fn lines(responses: &[WatchResponse]) -> Vec<String> {
    responses.iter().map(line).collect()
}

pub fn cancel(watch: i64) -> WatchInput<Log> {
    WatchInput::Cancel(STREAM, WatchId(watch))
}
