//! One client's stream: its watches, and the bytes of responses that the client has not received yet.

use super::unread::{Span, UnreadEvents};
use super::watcher_group::{EventChunk, Interest, WatcherId};
use super::{HubEffect, HubLimits, WatchRequest, WatchResponse};
use crate::kv::auth::{AuthRevision, Caller};
use crate::kv::mvcc::Claim;
use crate::types::{Monotonic, Revision, StreamId, WatchId};
use alloc::{collections::BTreeMap, vec::Vec};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct GroupId(pub u64);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SyncState {
    /// In the synced group.
    Synced,
    /// Reading history in this group.
    Unsynced(GroupId),
    /// Waiting until its stream is drained. [`Stream::victims`] has its next revision.
    Victim,
}

#[derive(Debug)]
pub(super) struct Watcher {
    pub interest: Interest,
    pub caller: Caller,
    pub login: Option<AuthRevision>,
    /// As requested. There is no progress notification before the store reaches it.
    pub start_revision: Revision,
    pub progress_notify: bool,
    pub fragment: bool,
    pub sync_state: SyncState,
    /// Whether there were no events since the last progress tick.
    pub is_idle: bool,
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    pub watches: BTreeMap<WatchId, Watcher>,
    /// Watches in [`SyncState::Victim`], each with its next revision.
    pub victims: BTreeMap<WatchId, Revision>,
    pub undrained_bytes: usize,
    stalled: Stall,
    /// When the next progress notification is due. `None` if no watch asked for any.
    pub tick: Option<Monotonic>,
    next_watch: WatchId,
}

/// The responses with rising revisions since a stream was last drained.
#[derive(Debug, Default)]
struct Stall {
    responses: usize,
    /// The revision of the last one.
    revision: Revision,
}

/// Collects responses and counts the undrained bytes of all streams.
#[derive(Debug)]
pub(super) struct Outlet<'a> {
    pub effects: &'a mut Vec<HubEffect>,
    pub undrained: Undrained,
}

/// Undrained bytes of all streams, and the number of streams.
#[derive(Clone, Copy, Debug)]
pub(super) struct Undrained {
    pub bytes: usize,
    pub streams: usize,
}

impl Undrained {
    /// Maximum bytes that one stream may hold. Once all streams together use half of the hub's limit, each
    /// stream gets an equal share of the other half. This leaves room for clients that read their responses,
    /// however many other clients have stopped reading.
    pub fn stream_limit(self, limits: &HubLimits) -> usize {
        let half = limits.hub_bytes / 2;
        if self.bytes < half {
            limits.stream_bytes
        } else {
            limits.stream_bytes.min(half / self.streams.max(1))
        }
    }

    /// See [`HubLimits::large_bytes`].
    pub fn large_bytes(self, limits: &HubLimits) -> usize {
        /// A stream may hold this much in any case, because reading it later costs more.
        const SMALL_BYTES: usize = 16 << 10;
        limits.large_bytes.min(self.stream_limit(limits).max(knob!(SMALL_BYTES, 100)))
    }
}

impl Watcher {
    pub fn new(request: &WatchRequest, interest: Interest) -> Self {
        Self {
            interest,
            caller: request.caller,
            login: request.login,
            start_revision: request.start_revision,
            progress_notify: request.progress_notify,
            fragment: request.fragment,
            sync_state: SyncState::Synced,
            is_idle: true,
        }
    }
}

impl Stream {
    /// Returns the id that the client chose, or the next free one. `None` if the chosen id is in use.
    pub fn pick_id(&mut self, chosen: WatchId) -> Option<WatchId> {
        if chosen != WatchId(0) {
            return Some(chosen).filter(|id| !self.watches.contains_key(id));
        }
        while self.watches.contains_key(&self.next_watch) {
            self.next_watch = self.next_watch.next();
        }
        let id = self.next_watch;
        self.next_watch = id.next();
        Some(id)
    }

    pub fn add_victim(&mut self, watch: WatchId, next_revision: Revision) {
        self.watches.get_mut(&watch).expect("a watch of this stream").sync_state = SyncState::Victim;
        self.victims.insert(watch, next_revision);
    }

    /// Sends a response regardless of the budget.
    pub fn emit(&mut self, stream: StreamId, response: WatchResponse, out: &mut Outlet<'_>) {
        let bytes = response.bytes();
        self.undrained_bytes += bytes;
        out.undrained.bytes += bytes;
        out.effects.push(HubEffect { stream, response });
    }

    /// Subtracts bytes that the client received or that were dropped with the stream.
    pub fn drain(&mut self, bytes: usize, out: &mut Outlet<'_>) {
        let bytes = bytes.min(self.undrained_bytes);
        self.stalled = Stall::default();
        self.undrained_bytes -= bytes;
        out.undrained.bytes -= bytes;
    }

    /// Whether the stream must be drained before it gets more events. An empty stream is never full.
    pub fn is_full(&self, limits: &HubLimits, all: Undrained) -> bool {
        self.undrained_bytes > 0
            && (self.undrained_bytes >= all.stream_limit(limits)
                || self.stalled.responses >= limits.stalled_responses)
    }

    /// Sends one watch's events until the stream is full. Returns the next revision of the watch if some are
    /// left.
    ///
    /// For history, the last response moves the watch to revision `through`, which may be later than its last
    /// event, and `store_revision` is the newest revision.
    pub fn send_chunks(
        &mut self,
        (id, watch): WatcherId,
        chunks: &mut [EventChunk],
        limits: &HubLimits,
        (through, store_revision): (Option<Revision>, Option<Revision>),
        out: &mut Outlet<'_>,
    ) -> Option<Revision> {
        let fragment = self.watches[&watch].fragment;
        let count = chunks.len();
        for (number, chunk) in chunks.iter_mut().enumerate() {
            // Without this limit, one client that stops reading would fill the member's memory. The watch
            // reads the rest from history later, so it loses nothing unless that is compacted first.
            if self.is_full(limits, out.undrained) {
                return Some(chunk.first);
            }
            self.note_events(watch, chunk.last);
            let revision = through.filter(|_| number + 1 == count).unwrap_or(chunk.last);
            let store_revision = store_revision.unwrap_or(chunk.last);
            let pieces = if fragment {
                chunk.fragments(limits.fragment_bytes)
            } else {
                core::slice::from_ref(&chunk.events)
            };
            let last = pieces.len() - 1;
            for (piece, events) in pieces.iter().enumerate() {
                let fragment = piece < last;
                let events = events.clone();
                let response = WatchResponse {
                    revision,
                    store_revision,
                    watch,
                    fragment,
                    events,
                    ..WatchResponse::default()
                };
                self.emit(id, response, out);
            }
        }
        None
    }

    /// Sends one watch's events of a large revision. `head` has the other fields of the response.
    pub fn send_unread(
        &mut self,
        id: StreamId,
        head: &WatchResponse,
        (fragments, claim): (&[Span], &Claim),
        out: &mut Outlet<'_>,
    ) {
        self.note_events(head.watch, head.revision);
        let Watcher { interest, fragment, .. } = &self.watches[&head.watch];
        let whole = fragments.iter().copied().reduce(Span::join).filter(|_| !fragment);
        let spans = if whole.is_some() { whole.as_slice() } else { fragments };
        let interest = interest.clone();
        for (number, span) in spans.iter().enumerate() {
            let unread = Some(UnreadEvents::new(interest.clone(), *span, claim.clone()));
            self.emit(id, WatchResponse { fragment: number + 1 < spans.len(), unread, ..head.clone() }, out);
        }
    }

    fn note_events(&mut self, watch: WatchId, revision: Revision) {
        self.watches.get_mut(&watch).expect("a watch of this stream").is_idle = false;
        if revision > self.stalled.revision {
            self.stalled = Stall { responses: self.stalled.responses + 1, revision };
        }
    }
}
