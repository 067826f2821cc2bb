//! The events of a large revision. A hub only measures them, and the host reads them while the client receives
//! them. So a watch that nobody reads holds none.

use super::watcher_group::{Interest, Members, Needs, WatcherGroup};
use super::{History, WatchEvent};
use crate::command::RequestError;
use crate::kv::mvcc::read::field_bytes;
use crate::kv::mvcc::revision_id::{after, first_of};
use crate::kv::mvcc::store::Store;
use crate::kv::mvcc::{Claim, Event, EventKind, Meter};
use crate::storage::{ReadFailed, StateReader};
use crate::types::{Revision, RevisionId};
use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};
use core::ops::ControlFlow;

/// Bounds the work for a chunk of small or unwanted events.
const CHUNK_EVENTS_MAX: usize = 2_048;

/// All events of one response. [`crate::machine::View::read_events`] reads them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnreadEvents {
    interest: Interest,
    /// It shrinks with each chunk.
    rest: Span,
    claim: Claim,
}

/// The wanted events of a watch among consecutive changes of one revision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Span {
    first: RevisionId,
    /// As protobuf fields, each with a tag of one byte.
    bytes: u64,
    largest_bytes: u64,
    /// As [`WatchEvent::bytes`].
    counted_bytes: usize,
    has_previous: bool,
}

impl Span {
    fn of(event: &Event, previous_bytes: Option<u32>) -> Self {
        let lengths = (event.kv.plain_bytes(), previous_bytes.map(|bytes| bytes as usize));
        let bytes = encoded_bytes(event.kind, lengths);
        let counted_bytes = WatchEvent::counted_bytes(lengths);
        Self {
            first: event.id,
            bytes,
            largest_bytes: bytes,
            counted_bytes,
            has_previous: lengths.1.is_some(),
        }
    }

    pub fn join(self, next: Self) -> Self {
        Self {
            first: self.first,
            bytes: self.bytes + next.bytes,
            largest_bytes: self.largest_bytes.max(next.largest_bytes),
            counted_bytes: self.counted_bytes + next.counted_bytes,
            has_previous: self.has_previous || next.has_previous,
        }
    }
}

/// As [`WatchEvent::encoded_bytes`], from the lengths of the key-value and of the previous one.
pub(super) fn encoded_bytes(kind: EventKind, (kv, previous): (usize, Option<usize>)) -> u64 {
    const DELETE_TYPE_BYTES: u64 = 2;
    let kvs = [Some(kv), previous].into_iter().flatten().map(|bytes| field_bytes(bytes as u64));
    field_bytes(kvs.sum::<u64>() + if kind == EventKind::Delete { DELETE_TYPE_BYTES } else { 0 })
}

/// Watches with the same interest, and their fragments.
pub(super) type Measured<'a> = (&'a Members, Vec<Span>);

/// Passes over a revision once for all watches of a group.
///
/// # Errors
/// The revision cannot be read, or is incomplete.
pub(super) fn measure<'a>(
    history: &impl History,
    group: &'a WatcherGroup,
    revision: Revision,
    fragment_bytes: usize,
) -> Result<Vec<Measured<'a>>, RequestError> {
    let mut sets = BTreeMap::<(u64, Needs), Measured<'a>>::new();
    let mut next = first_of(revision);
    let mut has_gap = false;
    history.scan(next, &mut |event| {
        if event.id != next {
            has_gap = event.id.main == revision;
            return ControlFlow::Break(());
        }
        next = after(next);
        let mut previous_bytes = None;
        group.visit(&event, |number, needs, members| {
            let previous = || *previous_bytes.get_or_insert_with(|| history.previous_bytes(&event));
            let span = Span::of(&event, needs.prev_kv.then(previous).flatten());
            let (_, spans) = sets.entry((number, needs)).or_insert_with(|| (members, Vec::new()));
            match spans.last_mut().filter(|last| last.counted_bytes + span.counted_bytes < fragment_bytes) {
                Some(last) => *last = last.join(span),
                None => spans.push(span),
            }
        });
        ControlFlow::Continue(())
    })?;
    if has_gap || next.sub == 0 { Err(RequestError::Compacted) } else { Ok(sets.into_values().collect()) }
}

impl UnreadEvents {
    pub(super) fn new(interest: Interest, rest: Span, claim: Claim) -> Box<Self> {
        Box::new(Self { interest, rest, claim })
    }

    /// The exact size of the rest as protobuf fields, each with a tag of one byte. 0 after the last chunk.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.rest.bytes
    }

    /// The size of the largest of these fields.
    #[must_use]
    pub const fn largest_bytes(&self) -> u64 {
        self.rest.largest_bytes
    }

    pub(super) const fn counted_bytes(&self) -> usize {
        self.rest.counted_bytes
    }

    /// The first key of the watch.
    #[must_use]
    pub fn key(&self) -> bytes::Bytes {
        self.interest.keys.range().key
    }

    /// The oldest and the newest revision that a state must have.
    pub(crate) const fn revisions(&self) -> [Revision; 2] {
        let revision = self.rest.first.main;
        [Revision(revision.0 - self.rest.has_previous as i64), revision]
    }

    pub(crate) async fn read<R: StateReader>(
        &mut self,
        store: &Store<R>,
        bytes: u64,
        meter: &mut Meter,
    ) -> Result<Vec<WatchEvent>, ReadFailed> {
        self.claim.clone_from(&store.claim);
        // If a message had another length than announced, the client would misread everything after it.
        let differs = || ReadFailed::Damaged("the events of a revision differ from their size".into());
        let Self { interest, rest, .. } = self;
        let mut wanted = Vec::new();
        let mut found = Vec::new();
        let mut visited = 0;
        let mut wanted_bytes = 0;
        let mut work_bytes = 0;
        let scanned = store.events(rest.first, |event| {
            if event.id != rest.first {
                return ControlFlow::Break(());
            }
            rest.first = after(event.id);
            visited += 1;
            work_bytes += event.kv.plain_bytes() as u64;
            if interest.wants(&event) {
                let previous = rest.has_previous.then(|| store.find_previous(&event)).flatten();
                let span = Span::of(&event, previous.map(|(_, version)| version.length));
                wanted_bytes += span.bytes;
                found.extend(previous);
                wanted.push((event, previous.is_some()));
            }
            let is_full = wanted_bytes >= rest.bytes.min(bytes) || work_bytes >= bytes;
            if is_full || visited == knob!(CHUNK_EVENTS_MAX, 2) {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        rest.bytes =
            rest.bytes.checked_sub(wanted_bytes).filter(|_| scanned && visited > 0).ok_or_else(differs)?;
        meter.spend(work_bytes.max(wanted_bytes)).await;
        let mut previous = store.rows(&found)?.into_iter();
        let event = |(event, has_previous): (Event, bool)| {
            let kv = event.kv.into_plain()?;
            let prev_kv = has_previous.then(|| previous.next()).flatten();
            Some(WatchEvent { kind: event.kind, kv, prev_kv })
        };
        wanted.into_iter().map(event).collect::<Option<_>>().ok_or_else(differs)
    }
}
