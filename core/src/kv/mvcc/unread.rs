//! The key-values that did not fit into a reply. They are read in chunks while the client receives them.

use super::EncodedKeyValue;
use super::meter::{KEY_WORK_BYTES, Meter, at_once};
use super::read::{self, Selection, field_bytes};
use super::revision_id::{after, last_of};
use super::sort::{self, Ranked};
use super::stop::Stop;
use super::store::{KeyBounds, Store, successor};
use crate::command::{OpReply, Range, RangeReply, SortTarget};
use crate::storage::{Direction, ReadFailed, StateReader};
use crate::types::{Revision, RevisionId};
use alloc::{boxed::Box, collections::VecDeque, sync::Arc, vec::Vec};
use bytes::Bytes;

/// Bounds the work for a chunk of small key-values.
const CHUNK_KEYS_MAX: usize = 2_048;

/// Asks the member to keep the state in which it was made, if a compaction follows. The member may refuse, see
/// [`crate::command::RequestError::ReadTooSlowly`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Claim(Arc<()>);

impl Claim {
    /// Whether a clone exists.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// All key-values of one range, or the previous ones of a put or delete.
/// [`crate::machine::View::read_chunk`] reads them.
#[derive(Clone, Debug)]
pub struct Unread {
    /// In key order, its interval shrinks with each chunk.
    rest: Range,
    /// The last change that the read sees. Within a txn, this is not the end of a revision.
    pub(super) through: RevisionId,
    bytes: u64,
    largest_bytes: u64,
    sort_bytes: u64,
    /// The sizes are not known yet, see [`defer`].
    is_deferred: bool,
    /// The rest of another order than by key, from the first chunk on.
    order: VecDeque<Ranked>,
    claim: Claim,
}

impl PartialEq for Unread {
    fn eq(&self, other: &Self) -> bool {
        (&self.rest, self.through, self.bytes) == (&other.rest, other.through, other.bytes)
    }
}

impl Eq for Unread {}

impl Unread {
    pub(super) fn new<R: StateReader>(of: &Selection<'_, R>, bytes: u64, largest_bytes: u64) -> Box<Self> {
        let mut rest = of.request.clone();
        // Slices would keep the whole request in memory.
        for bound in [&mut rest.range.key, &mut rest.range.end] {
            *bound = Bytes::copy_from_slice(bound);
        }
        let sort_bytes = sort::memory_bytes(of.store, &rest);
        let order = VecDeque::new();
        let through = of.through;
        let is_deferred = false;
        let claim = of.store.claim.clone();
        Box::new(Self { rest, through, bytes, largest_bytes, sort_bytes, is_deferred, order, claim })
    }

    /// The exact size of the rest as protobuf fields, each with a tag of one byte. 0 after the last chunk.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size of the largest of these fields.
    #[must_use]
    pub const fn largest_bytes(&self) -> u64 {
        self.largest_bytes
    }

    /// As [`crate::machine::View::sort_bytes`]. This memory is in use from the first chunk to the last.
    #[must_use]
    pub const fn sort_bytes(&self) -> u64 {
        self.sort_bytes
    }

    /// The oldest and the newest revision that a state must have.
    pub(crate) fn revisions(&self) -> [Revision; 2] {
        [Revision(after(self.through).main.0 - 1), self.through.main]
    }

    pub(crate) async fn read<R: StateReader>(
        &mut self,
        store: &Store<R>,
        bytes: u64,
        meter: &mut Meter,
    ) -> Result<Vec<EncodedKeyValue>, ReadFailed> {
        // An older state is no longer needed for this reply.
        self.claim.clone_from(&store.claim);
        let request = &self.rest.clone();
        let selection =
            Selection { store, request, bounds: KeyBounds::of(&request.range), through: self.through };
        let most = bytes.min(self.bytes);
        let mut sum = 0;
        let mut kvs = Vec::new();
        if request.sort_target == SortTarget::Key {
            let mut found = Vec::new();
            for key in selection.walk() {
                meter.spend(KEY_WORK_BYTES).await;
                let Some(key) = key else { continue };
                sum += selection.field_bytes(&key);
                found.push(key);
                if sum >= most || found.len() == knob!(CHUNK_KEYS_MAX, 3) {
                    self.continue_after(&key.0.key());
                    break;
                }
            }
            kvs = selection.fetch(&found)?;
        } else {
            if self.order.is_empty() {
                self.order = sort::ranked(&selection, meter).await?.into();
            }
            while let Some(key) = self.order.pop_front() {
                sum += key.field_bytes;
                kvs.push(key.fetch(&selection, meter).await?);
                if sum >= most || kvs.len() == knob!(CHUNK_KEYS_MAX, 3) {
                    break;
                }
            }
        }
        // If a message had another length than announced, the client would misread everything after it.
        let read: u64 = kvs.iter().map(|kv| field_bytes(kv.0.len() as u64)).sum();
        let left = self.bytes.checked_sub(read).filter(|_| read > 0);
        self.bytes = left.ok_or_else(|| ReadFailed::Damaged("a range differs from its size".into()))?;
        Ok(kvs)
    }

    fn continue_after(&mut self, key: &[u8]) {
        match read::direction(&self.rest) {
            Direction::Forward => self.rest.range.key = successor(key),
            Direction::Backward => self.rest.range.end = Bytes::copy_from_slice(key),
        }
    }
}

/// Only checks and counts a range. [`resume`] finds its key-values and `more`, while no write waits for that.
pub(super) fn defer<R: StateReader>(store: &Store<R>, request: &Range) -> Result<RangeReply, Stop> {
    let counting = Range { count_only: true, ..request.clone() };
    let mut reply = at_once(read::range(store, &counting, &mut Meter::unlimited()))?;
    if !request.count_only && reply.count > 0 {
        let bounds = KeyBounds::of(&request.range);
        let through = last_of(store.readable(request.revision)?);
        reply.unread.insert(Unread::new(&Selection { store, request, bounds, through }, 0, 0)).is_deferred =
            true;
    }
    Ok(reply)
}

/// Evaluates a deferred range, in a state with its [`Unread::revisions`].
pub(crate) async fn resume<R: StateReader>(
    store: &Store<R>,
    deferred: &Unread,
    reply: &mut RangeReply,
    meter: &mut Meter,
) -> Result<(), ReadFailed> {
    let request = &deferred.rest;
    let through = deferred.through;
    Selection { store, request, bounds: KeyBounds::of(&request.range), through }.add_to(reply, meter).await
}

impl OpReply {
    /// The ranges of a write that were too long to evaluate while it was applied. If there are any, the reply
    /// needs [`crate::machine::View::resume`] before any other use.
    pub fn deferred(&mut self) -> Vec<&mut RangeReply> {
        match self {
            Self::Range(reply) if reply.unread.as_ref().is_some_and(|unread| unread.is_deferred) => {
                alloc::vec![reply]
            }
            Self::Txn(reply) => reply.responses.iter_mut().flat_map(Self::deferred).collect(),
            _ => Vec::new(),
        }
    }

    /// Whether the reply contains all its key-values.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        match self {
            Self::Range(reply) => reply.unread.is_none(),
            Self::Put(reply) => reply.unread.is_none(),
            Self::DeleteRange(reply) => reply.unread.is_none(),
            Self::Txn(reply) => reply.responses.iter().all(Self::is_complete),
        }
    }

    /// Replaces each [`Unread`], in the order of the ops, by the key-values that `read` returns for it.
    ///
    /// # Errors
    /// The first error of `read`. The reply then lacks key-values.
    pub fn fill<E>(
        &mut self,
        read: &mut impl FnMut(Box<Unread>) -> Result<Vec<EncodedKeyValue>, E>,
    ) -> Result<(), E> {
        let mut rest = |unread: &mut Option<_>| unread.take().map_or(Ok(Vec::new()), &mut *read);
        match self {
            Self::Range(reply) => reply.kvs.extend(rest(&mut reply.unread)?),
            Self::Put(reply) => reply.prev_kv = rest(&mut reply.unread)?.pop().or(reply.prev_kv.take()),
            Self::DeleteRange(reply) => reply.prev_kvs.extend(rest(&mut reply.unread)?),
            Self::Txn(reply) => reply.responses.iter_mut().try_for_each(|op| op.fill(read))?,
        }
        Ok(())
    }
}
