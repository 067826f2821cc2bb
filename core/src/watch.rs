//! Watches. Each watch receives the changes to its keys in order, each exactly once, without gaps (etcd API,
//! Watch guarantees).
//!
//! A hub serves many streams from published [`View`]s. A published view only signals that there are new
//! events; the hub reads them from the view, from memory or from disk. So publishing never waits for a
//! watcher, and a slow watcher uses up only its own budget.
//!
//! ```text
//!              start in the past               caught up
//!   Create ──────────────────────> unsynced ─────────────> synced <── start 0 or ahead
//!                                     ^  └─┐ stream full    │ stream full
//!                                     │    v                v
//!                                  drained └──── victim <───┘
//! ```
//!
//! The states are named as in etcd. Watches at the same revision form a watcher group: their events are read
//! once, matched by key, and shared. The synced group advances with each published view. An unsynced group
//! reads history in slices; all groups share one budget per flush. When a group reaches the revision of
//! another unsynced group, the two are merged.
//!
//! A compaction may remove rows while the hub reads them. So the hub checks the compact revision again after
//! each slice. If history was compacted beyond the start of the slice, the slice may have gaps, and its
//! watches are cancelled as compacted. Watches of the synced group are cancelled only if events are really
//! missing from the slice. A slice may also lack events that are newer than the view's compact revision. This
//! means that the view is outdated: a compaction removed these events after the view was published. The hub
//! then discards the slice and reads it again from the next view.
//!
//! Why the guarantees hold: events are *ordered* and *unique*, because the cursor of a watch only grows;
//! *reliable*, because a cursor moves only past events that were sent; *atomic*, because slices and responses
//! end between revisions; *resumable*, because a watch may start at any revision that is not compacted;
//! *bookmarkable*, because only synced watches get progress notifications.

mod display;
mod hub;
mod interval;
mod parking;
mod schedule;
pub(crate) mod slice;
mod stream;
mod unread;
mod watcher_group;

pub use hub::WatchHub;
pub use parking::Parking;
pub use unread::UnreadEvents;

use crate::command::RequestError;
use crate::command::limit::Limit;
use crate::kv::auth::{Auth, AuthError, AuthRevision, Caller, NO_AUTH};
use crate::kv::mvcc::{Claim, EncodedKeyValue, Event, EventKind};
use crate::machine::View;
use crate::storage::StateReader;
use crate::types::{KeyRange, Revision, RevisionId, StreamId, WatchId};
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use core::{ops::ControlFlow, time::Duration};

/// Bounds on the memory and the work of one hub.
#[derive(Clone, Copy, Debug)]
pub struct HubLimits {
    /// Maximum bytes of responses that one stream has not drained; above it the stream waits. Counted by
    /// [`WatchResponse::bytes`]. A response that begins below the limit is sent whole.
    pub stream_bytes: usize,
    /// A stream also waits once it has drained nothing during this many responses with rising revisions. So a
    /// stalled client soon costs no work. etcd's buffer has 128 responses.
    pub stalled_responses: usize,
    /// Maximum undrained bytes of all streams. Once half of it is used, each stream may use only an equal
    /// share of the other half.
    pub hub_bytes: usize,
    /// Maximum number of watches per stream.
    pub stream_watches: usize,
    /// Maximum number of watches on all streams of the hub.
    pub hub_watches: usize,
    /// Maximum number of revisions in one response.
    pub catch_up_revisions: usize,
    /// Maximum bytes of a response with several revisions, previous key-values included. It must be below 4 MiB,
    /// which is the most that gRPC clients receive by default.
    pub response_bytes: usize,
    /// As in etcd, a synced watch gets one revision in each response. But if one step has more events than this
    /// for all watches together, revisions share responses.
    pub unmerged_events: usize,
    /// Events that one step or flush reads from history for all watches. It reads more only to complete a
    /// revision.
    pub slice_events: usize,
    /// Bytes of key-values that one step or flush reads from history for all watches. Previous key-values are
    /// counted separately. It reads more only to complete a revision.
    pub slice_bytes: usize,
    /// A revision whose events or previous key-values take more memory stays [`UnreadEvents`]. Once half of
    /// `hub_bytes` is used, so does one that is larger than a stream's share.
    pub large_bytes: usize,
    /// Pairs of an event and a watched range with its key, after which a slice ends with the current revision.
    /// Each pair takes memory, and many different ranges may overlap.
    pub slice_matches: usize,
    /// Responses above this size are split for watches that asked for fragments.
    pub fragment_bytes: usize,
    /// Interval of progress notifications. Zero disables them; clients can still request progress.
    pub progress_interval: Duration,
}

impl Default for HubLimits {
    /// Uses etcd's numbers where it has one: 1,000 revisions, 1.5 MiB + 512 KiB, 10 minutes.
    fn default() -> Self {
        Self {
            stream_bytes: 16 << 20,
            stalled_responses: 300,
            hub_bytes: 256 << 20,
            stream_watches: 100_000,
            hub_watches: 1_000_000,
            catch_up_revisions: 1_000,
            response_bytes: 1 << 20,
            unmerged_events: 256,
            slice_events: 1_000,
            slice_bytes: 4 << 20,
            large_bytes: 4 << 20,
            slice_matches: 100_000,
            fragment_bytes: 2 << 20,
            progress_interval: Duration::from_secs(600),
        }
    }
}

/// etcd's `WatchCreateRequest`, with its caller.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WatchRequest {
    /// The keys to watch.
    pub range: KeyRange,
    /// 0 starts with the next change.
    pub start_revision: Revision,
    /// Whether an idle watch gets a notification after each [`HubLimits::progress_interval`].
    pub progress_notify: bool,
    /// Leaves out the events of puts.
    pub no_put: bool,
    /// Leaves out the events of deletes.
    pub no_delete: bool,
    /// Whether each event also has the key's previous version.
    pub prev_kv: bool,
    /// 0 lets the hub pick the next free id, starting at 0.
    pub watch: WatchId,
    /// Whether responses above [`HubLimits::fragment_bytes`] are split.
    pub fragment: bool,
    /// The user that must be allowed to read the whole range for as long as the watch exists.
    pub caller: Caller,
    /// See [`Auth::check_login`].
    pub login: Option<AuthRevision>,
    /// The host has no memory for the watch. The hub rejects it, so that responses keep the order of requests.
    pub lacks_memory: bool,
}

/// Receives the changes of [`History::scan`].
pub type Visit<'a> = dyn FnMut(Event) -> ControlFlow<()> + 'a;

/// A state of the store with its history, from which a hub reads. Usually a [`View`]; tests use a plain log.
pub trait History {
    /// As [`View::revision`].
    fn revision(&self) -> Revision;
    /// As [`View::compact_revision`].
    fn compact_revision(&self) -> Revision;
    /// As [`View::imported_through`].
    fn imported_through(&self) -> Revision {
        Revision(0)
    }
    /// Visits the changes from `start` on in order, until `visit` breaks. Compacted revisions may be missing.
    ///
    /// # Errors
    /// The history cannot be read, or lacks the rest of a revision. The hub tries again later.
    fn scan(&self, start: RevisionId, visit: &mut Visit<'_>) -> Result<(), RequestError>;
    /// As [`View::before`].
    ///
    /// # Errors
    /// As [`Self::scan`].
    fn before(
        &self,
        events: &[&Event],
        bytes: usize,
        large_bytes: usize,
    ) -> Result<Vec<Option<EncodedKeyValue>>, RequestError>;
    /// The length of the key-value that [`Self::before`] returns for an event.
    fn previous_bytes(&self, event: &Event) -> Option<u32>;
    /// A claim on this state.
    fn claim(&self) -> Claim {
        Claim::default()
    }
    /// As [`View::auth`].
    fn auth(&self) -> &Auth {
        &NO_AUTH
    }
}

impl<R: StateReader> History for View<R> {
    fn revision(&self) -> Revision {
        Self::revision(self)
    }
    fn compact_revision(&self) -> Revision {
        Self::compact_revision(self)
    }
    fn imported_through(&self) -> Revision {
        Self::imported_through(self)
    }
    fn scan(&self, start: RevisionId, visit: &mut Visit<'_>) -> Result<(), RequestError> {
        self.check_not_diverged()?;
        let is_complete = self.store.events(start, visit).map_err(|_| RequestError::StorageFailed)?;
        if is_complete { Ok(()) } else { Err(RequestError::Compacted) }
    }
    fn before(
        &self,
        events: &[&Event],
        bytes: usize,
        large_bytes: usize,
    ) -> Result<Vec<Option<EncodedKeyValue>>, RequestError> {
        Self::before(self, events, bytes, large_bytes)
    }
    fn previous_bytes(&self, event: &Event) -> Option<u32> {
        self.find_before(event).map(|(_, version)| version.length)
    }
    fn claim(&self) -> Claim {
        self.store.claim.clone()
    }
    fn auth(&self) -> &Auth {
        Self::auth(self)
    }
}

/// The watch hub of a member, which reads from published views.
pub type Hub<R> = WatchHub<View<R>>;

/// An input of a [`Hub`].
pub type HubInput<R> = WatchInput<View<R>>;

/// An input of [`WatchHub::step`]. Requests on a stream that is not open are ignored.
#[derive(Clone, Debug)]
pub enum WatchInput<H> {
    /// A newer state. The hub ignores it if it already has a newer one.
    Published(Arc<H>),
    /// A client has opened a stream. There is no response.
    Open(StreamId),
    /// The response has `created`, and also `canceled` if the request is rejected.
    Create(StreamId, WatchRequest),
    /// An unknown watch gets no response.
    Cancel(StreamId, WatchId),
    /// A client's progress request for the whole stream.
    Progress(StreamId),
    /// The client received this many bytes of responses, counted by [`WatchResponse::bytes`].
    Drained(StreamId, usize),
    /// Removes the stream and its watches, without responses.
    Close(StreamId),
    /// [`WatchHub::deadline`] may have passed. An early wake-up is harmless.
    Wake,
}

/// A response to send on a stream. Responses must be sent in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HubEffect {
    /// The client's stream, which may have closed meanwhile.
    pub stream: StreamId,
    /// Counts against the stream's budget until the host passes [`WatchInput::Drained`].
    pub response: WatchResponse,
}

/// A response to a watcher. The fields are those of etcd's `WatchResponse`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WatchResponse {
    /// `header.revision` of a response without events. With events: the watch has received everything up to
    /// this revision, once the last fragment has arrived.
    pub revision: Revision,
    /// `header.revision` of a response with events. For events read from history, this is the store's
    /// revision when they were sent. Otherwise it is the revision of the last event.
    pub store_revision: Revision,
    /// -1 for the progress of a whole stream, and for a rejected request.
    pub watch: WatchId,
    /// Whether this is the reply to a `Create`, even a rejected one.
    pub created: bool,
    /// Set in the last response of a watch.
    pub canceled: Option<Canceled>,
    /// Whether further fragments of this response follow.
    pub fragment: bool,
    /// Shared between watches with the same events.
    pub events: Arc<[WatchEvent]>,
    /// In place of `events`, see [`HubLimits::large_bytes`].
    pub unread: Option<Box<UnreadEvents>>,
}

impl WatchResponse {
    /// Bytes that a response counts against its stream's budget: its events and a flat charge for everything
    /// else.
    #[must_use]
    pub fn bytes(&self) -> usize {
        const FLAT: usize = 64;
        let unread_bytes = self.unread.as_ref().map_or(0, |unread| unread.counted_bytes());
        FLAT + self.events.iter().map(WatchEvent::bytes).sum::<usize>() + unread_bytes
    }
}

/// Why a watch has ended, or was rejected.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Canceled {
    /// By the client.
    Requested,
    /// The next revision of the watch is below this compact revision.
    Compacted(Revision),
    /// The end of the range is not above its key.
    EmptyRange,
    /// The stream already has a watch with the requested id.
    DuplicateId,
    /// The start revision is below 0.
    NegativeStart,
    /// The client may try again after other watches have ended.
    TooManyWatches(WatchLimit),
    /// The caller may not read the whole range, or its password has changed.
    Forbidden(AuthError),
}

/// The limit on watches that a request exceeded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WatchLimit {
    /// On one stream.
    Stream(usize),
    /// On all streams of a hub.
    Hub(usize),
    /// See [`WatchRequest::lacks_memory`].
    Memory,
}

impl WatchLimit {
    /// The limit under which metrics count the rejection.
    #[must_use]
    pub const fn limit(self) -> Limit {
        match self {
            Self::Stream(_) => Limit::StreamWatches,
            Self::Hub(_) => Limit::HubWatches,
            Self::Memory => Limit::OpenCalls,
        }
    }
}

/// etcd's `mvccpb.Event`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchEvent {
    /// Whether the key was put or deleted.
    pub kind: EventKind,
    /// The new version. A delete has only the key and the mod revision.
    pub kv: EncodedKeyValue,
    /// The previous version, if the watch asked for it and the store still has one.
    pub prev_kv: Option<EncodedKeyValue>,
}

impl WatchEvent {
    /// Bytes that an event counts against budgets: its key-values and a flat charge for tags and lengths.
    #[must_use]
    pub fn bytes(&self) -> usize {
        Self::counted_bytes((self.kv.0.len(), self.prev_kv.as_ref().map(|kv| kv.0.len())))
    }

    /// The size of etcd's `mvccpb.Event` as a protobuf field with a tag of one byte.
    #[must_use]
    pub fn encoded_bytes(&self) -> u64 {
        unread::encoded_bytes(self.kind, (self.kv.0.len(), self.prev_kv.as_ref().map(|kv| kv.0.len())))
    }

    fn counted_bytes((kv_bytes, previous_bytes): (usize, Option<usize>)) -> usize {
        const FLAT: usize = 16;
        FLAT + kv_bytes + previous_bytes.unwrap_or(0)
    }
}
