//! Reads a range in chunks, so that the whole reply never has to be in memory.

use super::index::KeyRecord;
use super::read::{keys_only, readable, reply_bytes, searched};
use super::stop::Stop;
use super::store::{Found, KeyBounds, Store, successor};
use crate::codec::varint_bytes;
use crate::command::{KeyRange, Range, RangeReply, SortTarget};
use crate::mutant::{Mutant, planted};
use crate::storage::{Direction, StateReader};
use crate::types::Revision;
use alloc::vec::Vec;
use bytes::Bytes;

/// The position in a range between two chunks.
#[derive(Clone, Debug)]
pub struct RangeChunks {
    /// The remaining range; its limit counts down.
    rest: Range,
    /// The newest revision when the range began.
    revision: Revision,
    /// Keys in the whole range, counted with the first chunk.
    total: Option<i64>,
    is_done: bool,
}

/// The size of all remaining chunks, known before any of them is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RangeSize {
    pub count: i64,
    pub more: bool,
    /// Bytes of the key-values as protobuf fields, including a tag of one byte and the length of each.
    pub field_bytes: u64,
}

/// The key-values of one chunk, their bytes, and the key after them.
struct Chunk<'a> {
    found: Vec<Found<'a>>,
    bytes: u64,
    following: Option<KeyRecord<'a>>,
}

impl RangeChunks {
    /// `newest` is the newest revision of a state that the client may read. The range must be in key order
    /// and without filters.
    #[must_use]
    pub fn new(range: Range, newest: Revision) -> Self {
        debug_assert!(range.is_in_key_order() && !range.is_filtered(), "chunks of {range:?}");
        let revision = if range.revision.0 > 0 || planted(Mutant::ChunksAtNewestRevision) {
            range.revision
        } else {
            newest
        };
        let rest = Range { revision, sort_target: SortTarget::Key, ..range };
        Self { rest, revision: newest, total: None, is_done: false }
    }

    /// The revision for the response header.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// The keys that remain to be read.
    #[must_use]
    pub const fn range(&self) -> &KeyRange {
        &self.rest.range
    }

    /// Whether the last chunk was read.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.is_done
    }

    fn keys_left(&self) -> usize {
        match self.rest.limit {
            _ if self.rest.count_only => 0,
            1.. => usize::try_from(self.rest.limit).unwrap_or(usize::MAX),
            _ => usize::MAX,
        }
    }

    /// Finds the next chunk. It ends with the key-value that reaches `bytes`.
    fn next_chunk<'a, R: StateReader>(
        &self,
        store: &'a Store<R>,
        bounds: &'a KeyBounds<'a>,
        revision: Revision,
        bytes: usize,
    ) -> Chunk<'a> {
        let left = self.keys_left();
        let mut chunk = Chunk { found: Vec::new(), bytes: 0, following: None };
        for (record, version) in store.find(bounds, revision, Direction::Forward) {
            if chunk.found.len() == left || chunk.bytes >= bytes as u64 {
                chunk.following = Some(record);
                break;
            }
            chunk.bytes += reply_bytes(&self.rest, record, &version);
            chunk.found.push((record, version));
        }
        chunk
    }

    /// Bytes of key-values in the next chunk, computed from the index alone.
    pub(crate) fn next_bytes<R: StateReader>(&self, store: &Store<R>, bytes: usize) -> u64 {
        let Ok(revision) = readable(store, &self.rest) else { return 0 };
        if self.is_done {
            0
        } else {
            self.next_chunk(store, &KeyBounds::of(&self.rest.range), revision, bytes).bytes
        }
    }

    /// Keys visited for the next chunk that are not part of it: the first chunk counts all keys.
    pub(crate) fn searched<R: StateReader>(&self, store: &Store<R>) -> u64 {
        if self.total.is_none() { searched(store, &self.rest) } else { 0 }
    }

    /// Returns the next chunk, or `None` after the last one. Only the last chunk has `count` and `more`.
    pub(crate) fn read<R: StateReader>(
        &mut self,
        store: &Store<R>,
        bytes: usize,
    ) -> Result<Option<RangeReply>, Stop> {
        if self.is_done {
            return Ok(None);
        }
        let revision = readable(store, &self.rest)?;
        let range = self.rest.range.clone();
        let bounds = KeyBounds::of(&range);
        let total = *self
            .total
            .get_or_insert_with(|| i64::try_from(store.count(&bounds, revision)).unwrap_or(i64::MAX));
        let Chunk { found, following, .. } = self.next_chunk(store, &bounds, revision, bytes);
        let kvs = match self.rest.keys_only {
            true => keys_only(&found),
            false => store.rows(&found)?,
        };
        let reply = RangeReply { revision: store.revision, kvs, more: false, count: 0 };
        let Some(following) = following.filter(|_| found.len() < self.keys_left()) else {
            self.is_done = true;
            return Ok(Some(RangeReply {
                more: following.is_some() && !self.rest.count_only,
                count: total,
                ..reply
            }));
        };
        if self.rest.limit > 0 {
            self.rest.limit -= i64::try_from(found.len()).expect("fewer than the limit");
        }
        self.rest.range.key = if planted(Mutant::SkipKeyAfterChunk) {
            successor(&following.key())
        } else {
            Bytes::copy_from_slice(following.key_in(&mut Vec::new()))
        };
        Ok(Some(reply))
    }

    /// The size of all remaining chunks, computed from the index alone. Takes time in proportion to the keys.
    pub(crate) fn measure<R: StateReader>(&self, store: &Store<R>) -> Result<RangeSize, Stop> {
        let revision = readable(store, &self.rest)?;
        let revision = if planted(Mutant::MeasureNewestRevision) { store.revision } else { revision };
        let bounds = KeyBounds::of(&self.rest.range);
        let left = self.keys_left();
        let count = i64::try_from(store.count(&bounds, revision)).unwrap_or(i64::MAX);
        let fields = store.find(&bounds, revision, Direction::Forward).take(left).map(|(record, version)| {
            let bytes = reply_bytes(&self.rest, record, &version);
            1 + varint_bytes(bytes) as u64 + bytes
        });
        let more = !self.rest.count_only && usize::try_from(count).is_ok_and(|count| count > left);
        Ok(RangeSize { count, more, field_bytes: fields.sum() })
    }
}
