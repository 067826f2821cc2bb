//! Reading keys as of a revision (etcd API, Range).

use super::index::Version;
use super::meter::{KEY_WORK_BYTES, Meter, ROW_WORK_BYTES};
use super::revision_id::last_of;
use super::row::{KeyValueRef, bytes_field_len};
use super::stop::Stop;
use super::store::{Found, KeyBounds, Store};
use super::tree::Sum;
use super::{EncodedKeyValue, Unread, sort};
use crate::command::{ApplyError, Range, RangeReply, SortOrder, SortTarget};
use crate::storage::codec::varint_bytes;
use crate::storage::{Direction, ReadFailed, StateReader};
use crate::types::{LeaseId, Revision, RevisionId};
use alloc::{boxed::Box, vec::Vec};

/// To find an interval in the index takes about as long as to visit this many keys.
const SEARCH_KEYS: u64 = 16;

/// The keys that a request selects in one state.
pub(super) struct Selection<'a, R: StateReader> {
    pub store: &'a Store<R>,
    pub request: &'a Range,
    pub bounds: KeyBounds<'a>,
    /// The last change that the request sees.
    pub through: RevisionId,
}

/// The size of the key-values of a reply, as protobuf fields.
#[derive(Default)]
struct Size {
    keys: usize,
    bytes: u64,
    largest_bytes: u64,
}

impl Size {
    fn add(&mut self, bytes: u64) {
        self.keys += 1;
        self.bytes += bytes;
        self.largest_bytes = self.largest_bytes.max(bytes);
    }
}

/// Returns an error if the revision is compacted or in the future, or if the range has no key.
pub(crate) async fn range<R: StateReader>(
    store: &Store<R>,
    request: &Range,
    meter: &mut Meter,
) -> Result<RangeReply, Stop> {
    let revision = store.readable(request.revision)?;
    if request.range.key.is_empty() {
        return Err(ApplyError::EmptyKey.into());
    }
    let bounds = KeyBounds::of(&request.range);
    let counted_keys = if revision < store.revision { store.measure(&bounds).entries } else { 0 };
    meter.spend((SEARCH_KEYS + counted_keys) * KEY_WORK_BYTES).await;
    let count = i64::try_from(store.count(&bounds, revision)).unwrap_or(i64::MAX);
    let mut reply = RangeReply { revision: store.revision, count, ..RangeReply::default() };
    if !request.count_only && count > 0 {
        Selection { store, request, bounds, through: last_of(revision) }.add_to(&mut reply, meter).await?;
    }
    Ok(reply)
}

impl<R: StateReader> Selection<'_, R> {
    /// Measures the key-values with the index, and reads them if they all fit into the reply.
    pub async fn add_to(&self, reply: &mut RangeReply, meter: &mut Meter) -> Result<(), ReadFailed> {
        let limit = limit(self.request);
        let is_by_key = self.request.sort_target == SortTarget::Key;
        let mut size = Size::default();
        let mut found = Vec::new();
        let mut ranked = Vec::new();
        // Unless the limit cuts the range, the order does not change the size.
        if is_by_key || limit as u64 >= reply.count.unsigned_abs() {
            for key in self.walk() {
                meter.spend(KEY_WORK_BYTES).await;
                let Some(key) = key else { continue };
                reply.more = size.keys == limit;
                if reply.more {
                    break;
                }
                size.add(self.field_bytes(&key));
                if is_by_key && size.bytes <= meter.reply_bytes {
                    found.push(key);
                }
            }
        }
        if !is_by_key && size.bytes <= meter.reply_bytes {
            ranked = Box::pin(sort::ranked(self, meter)).await?;
            reply.more = ranked.len() > limit;
            size = Size::default();
            ranked.truncate(limit);
            ranked.iter().for_each(|key| size.add(key.field_bytes));
        }
        test_assert!(size.bytes <= size.largest_bytes * size.keys as u64, "the largest is below the mean");
        if size.bytes > meter.reply_bytes {
            reply.unread = Some(Unread::new(self, size.bytes, size.largest_bytes));
            return Ok(());
        }
        meter.reply_bytes -= size.bytes;
        if !self.request.keys_only {
            // Neighbouring rows are read together, which is cheaper.
            let stored = found.iter().filter(|(_, version)| version.id < self.store.cached_from).count();
            meter.spend(stored as u64 * ROW_WORK_BYTES / 4).await;
        }
        reply.kvs = self.fetch(&found)?;
        for key in ranked {
            reply.kvs.push(key.fetch(self, meter).await?);
        }
        Ok(())
    }

    /// One item for each visited key. `None`: the key did not exist, or a filter rejects it.
    pub fn walk(&self) -> impl Iterator<Item = Option<Found<'_>>> {
        let is_newest = self.through >= last_of(self.store.revision);
        let (one, all) = match self.bounds.single() {
            Some(key) => (self.store.index.get(key), None),
            None => (None, Some(self.store.records(&self.bounds, is_newest, direction(self.request)))),
        };
        one.into_iter().chain(all.into_iter().flatten()).map(move |record| {
            let version = if is_newest { record.live() } else { record.through(self.through)?.live() };
            Some((record, version.filter(|version| passes(self.request, version))?))
        })
    }

    /// The size of a key in the reply.
    pub fn field_bytes(&self, (record, version): &Found<'_>) -> u64 {
        if !self.request.keys_only {
            return field_bytes(version.length.into());
        }
        field_bytes((bytes_field_len(record.key_len()) + self.key_only(&[], version).encoded_len()) as u64)
    }

    pub fn fetch(&self, found: &[Found<'_>]) -> Result<Vec<EncodedKeyValue>, ReadFailed> {
        if !self.request.keys_only {
            return self.store.rows(found);
        }
        let mut key = Vec::new();
        Ok(found
            .iter()
            .map(|(record, version)| self.key_only(record.key_in(&mut key), version).encode())
            .collect())
    }

    fn key_only<'k>(&self, key: &'k [u8], version: &Version) -> KeyValueRef<'k> {
        let Version { id, create, number, lease, .. } = *version;
        let fields = KeyValueRef { key, create, modified: id.main, version: number, value: &[], lease };
        without_value(self.request, fields)
    }
}

/// As in etcd 3.7, the lease is left out too, unless the range is sorted by value.
pub(super) fn without_value<'a>(request: &Range, fields: KeyValueRef<'a>) -> KeyValueRef<'a> {
    let lease = if request.sort_target == SortTarget::Value { fields.lease } else { LeaseId(0) };
    KeyValueRef { value: &[], lease, ..fields }
}

/// The size of a key-value with its tag and length.
pub(crate) fn field_bytes(bytes: u64) -> u64 {
    1 + varint_bytes(bytes) as u64 + bytes
}

/// Keys to return at most.
pub(super) fn limit(request: &Range) -> usize {
    usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

pub(super) fn direction(request: &Range) -> Direction {
    match (request.sort_target, request.sort_order) {
        (SortTarget::Key, SortOrder::Descend) => Direction::Backward,
        _ => Direction::Forward,
    }
}

/// Keys that pass the filters, after which the walk can end.
pub(super) fn walked_keys_max(request: &Range) -> usize {
    // Without a sort order, a sort target other than the key sorts only the keys within the limit, as in
    // etcd. But filters apply before the limit.
    let is_cut_by_key = request.sort_target == SortTarget::Key
        || (request.sort_order == SortOrder::None && !request.is_filtered());
    if is_cut_by_key { limit(request).saturating_add(1) } else { usize::MAX }
}

fn passes(request: &Range, version: &Version) -> bool {
    let within = |revision: Revision, min: Revision, max: Revision| {
        (min.0 == 0 || revision >= min) && (max.0 == 0 || revision <= max)
    };
    within(version.id.main, request.min_mod_revision, request.max_mod_revision)
        && within(version.create, request.min_create_revision, request.max_create_revision)
}

/// The maximum number of keys that [`range`] visits. The number of keys at an older revision is unknown, so
/// `older` estimates it for an interval.
pub(super) fn visits<R: StateReader>(store: &Store<R>, request: &Range, older: impl Fn(Sum) -> u64) -> u64 {
    let bounds = KeyBounds::of(&request.range);
    if bounds.single().is_some() {
        return 1;
    }
    let sum = store.measure(&bounds);
    if request.revision.0 > 0 && request.revision < store.revision {
        return older(sum);
    }
    if request.count_only {
        return 1;
    }
    let walk = if request.is_filtered() { u64::MAX } else { walked_keys_max(request) as u64 };
    sum.count.min(walk)
}
