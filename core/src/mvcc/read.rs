//! Reading keys as of a revision (etcd API, Range).

use super::EncodedKeyValue;
use super::index::{KeyRecord, Version};
use super::row::{KeyValueRef, bytes_field_len};
use super::stop::Stop;
use super::store::{Found, KeyBounds, Store};
use super::tree::Sum;
use crate::command::{ApplyError, Range, RangeReply, SortOrder, SortTarget};
use crate::mutant::{Mutant, planted};
use crate::storage::{Direction, StateReader};
use crate::types::Revision;
use alloc::vec::Vec;
use core::cmp::Reverse;

/// A sorted range with a limit collects at least this many keys before it drops those beyond the limit.
const SORTED_KEYS_MIN: usize = 256;

/// How to compute the reply to a range request.
struct Plan {
    direction: Direction,
    /// Keys to visit at most.
    walk: usize,
    /// Keys to return at most.
    limit: usize,
    sort: Option<(SortTarget, SortOrder)>,
}

impl Plan {
    fn of(request: &Range) -> Self {
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let by_key = request.sort_target == SortTarget::Key;
        let sort = (!by_key).then_some((request.sort_target, request.sort_order));
        let descending = by_key && request.sort_order == SortOrder::Descend;
        // Without a sort order, a sort target other than the key sorts only the keys within the limit, as in
        // etcd. But filters apply before the limit.
        let cut_by_key = by_key
            || (request.sort_order == SortOrder::None && !request.is_filtered())
            || planted(Mutant::LimitBeforeSort);
        Self {
            direction: if descending { Direction::Backward } else { Direction::Forward },
            walk: if cut_by_key { limit.saturating_add(1) } else { usize::MAX },
            limit,
            sort,
        }
    }
}

fn passes(request: &Range, version: &Version) -> bool {
    let within = |revision: Revision, min: Revision, max: Revision| {
        let is_left_out = revision == min && planted(Mutant::MinimumFilterExcludes);
        !is_left_out && (min.0 == 0 || revision >= min) && (max.0 == 0 || revision <= max)
    };
    within(version.id.main, request.min_mod_revision, request.max_mod_revision)
        && within(version.create, request.min_create_revision, request.max_create_revision)
}

/// The revision that a range is read at. Returns an error if that revision is compacted or in the future, or
/// if the range has no key.
pub(super) fn readable<R: StateReader>(store: &Store<R>, request: &Range) -> Result<Revision, Stop> {
    let revision = store.readable(request.revision)?;
    if request.range.key.is_empty() { Err(ApplyError::EmptyKey.into()) } else { Ok(revision) }
}

pub(crate) fn range<R: StateReader>(store: &Store<R>, request: &Range) -> Result<RangeReply, Stop> {
    let revision = readable(store, request)?;
    let bounds = KeyBounds::of(&request.range);
    let count = i64::try_from(store.count(&bounds, revision)).unwrap_or(i64::MAX);
    let mut reply = RangeReply { revision: store.revision, kvs: Vec::new(), more: false, count };
    if request.count_only || count == 0 {
        return Ok(reply);
    }
    let plan = Plan::of(request);
    let mut found = first_in_order(walk(store, request, &plan, &bounds, revision), &plan);
    // Values are fetched before sorting only if they decide the order.
    let mut values = Vec::new();
    if let Some((SortTarget::Value, order)) = plan.sort {
        values = store.rows(&found)?;
        sort_by(&mut values, order, |kv| kv.value());
    }
    reply.more = found.len() > plan.limit || (found.len() == plan.limit && planted(Mutant::MoreAtExactLimit));
    if reply.more && planted(Mutant::CountWithinLimit) {
        reply.count = request.limit;
    }
    found.truncate(plan.limit);
    values.truncate(plan.limit);
    reply.kvs = match (request.sort_target, request.keys_only) {
        (SortTarget::Value, true) => {
            values.iter().map(|kv| KeyValueRef { value: &[], ..kv.fields() }.encode()).collect()
        }
        (SortTarget::Value, false) => values,
        (_, true) => keys_only(&found),
        (_, false) => store.rows(&found)?,
    };
    Ok(reply)
}

/// Collects keys, and sorts them if the index has the sort target. While sorting, it keeps only the keys
/// within the limit and one more, so that the memory depends on the limit and not on the interval.
fn first_in_order<'a>(keys: impl Iterator<Item = Found<'a>>, plan: &Plan) -> Vec<Found<'a>> {
    let (number, order): (fn(&Found<'_>) -> i64, _) = match plan.sort {
        Some((SortTarget::Version, order)) => (|(_, version)| version.number, order),
        Some((SortTarget::Create, order)) => (|(_, version)| version.create.0, order),
        Some((SortTarget::Mod, order)) => (|(_, version)| version.id.main.0, order),
        Some((SortTarget::Key | SortTarget::Value, _)) | None => return keys.collect(),
    };
    let kept = plan.limit.saturating_add(1);
    let mut found = Vec::new();
    for key in keys {
        found.push(key);
        if found.len() >= kept.saturating_mul(2).max(SORTED_KEYS_MIN) {
            // The sort is stable, so keys with equal sort values stay in the order of the walk.
            sort_by(&mut found, order, number);
            found.truncate(kept);
        }
    }
    sort_by(&mut found, order, number);
    found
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
    let walk = if request.is_filtered() { u64::MAX } else { Plan::of(request).walk as u64 };
    sum.count.min(walk)
}

/// The maximum number of keys that [`range`] visits without returning them. This is 0 unless the request has
/// a filter, another order than by key, or an older revision, at which keys have to be counted.
pub(crate) fn searched<R: StateReader>(store: &Store<R>, request: &Range) -> u64 {
    let is_older = request.revision.0 > 0 && request.revision < store.revision;
    let is_search = is_older || request.is_filtered() || request.sort_target != SortTarget::Key;
    if is_search { visits(store, request, |sum| sum.entries) } else { 0 }
}

fn walk<'a, R: StateReader>(
    store: &'a Store<R>,
    request: &'a Range,
    plan: &Plan,
    bounds: &'a KeyBounds<'a>,
    revision: Revision,
) -> impl Iterator<Item = Found<'a>> + use<'a, R> {
    let (one, all) = match bounds.single() {
        Some(key) => {
            (store.index.get(key).and_then(|record| Some((record, record.live_at(revision)?))), None)
        }
        None => (None, Some(store.find(bounds, revision, plan.direction))),
    };
    one.into_iter()
        .chain(all.into_iter().flatten())
        .filter(move |(_, version)| passes(request, version))
        .take(plan.walk)
}

/// Encodes keys without their values.
pub(super) fn keys_only(found: &[Found<'_>]) -> Vec<EncodedKeyValue> {
    let mut key = Vec::new();
    found.iter().map(|(record, version)| key_only(record.key_in(&mut key), version).encode()).collect()
}

/// A key without its value, from the index alone. The lease is left out too, as in etcd 3.7.
fn key_only<'a>(key: &'a [u8], version: &Version) -> KeyValueRef<'a> {
    KeyValueRef {
        key,
        create: version.create,
        modified: version.id.main,
        version: version.number,
        ..KeyValueRef::default()
    }
}

fn sort_by<T, K: Ord>(items: &mut [T], order: SortOrder, key: impl Fn(&T) -> K) {
    match order {
        SortOrder::Descend => items.sort_by_key(|item| Reverse(key(item))),
        SortOrder::None | SortOrder::Ascend => items.sort_by_key(key),
    }
}

/// Bytes of the key-values that [`range`] would return, computed from the index alone.
pub(crate) fn range_bytes<R: StateReader>(store: &Store<R>, request: &Range) -> u64 {
    let Ok(revision) = store.readable(request.revision) else { return 0 };
    if request.count_only || request.range.key.is_empty() {
        return 0;
    }
    let bounds = KeyBounds::of(&request.range);
    let plan = Plan::of(request);
    if !request.keys_only && plan.limit == usize::MAX && revision == store.revision && !request.is_filtered()
    {
        return store.measure(&bounds).bytes;
    }
    let most = if plan.sort.is_none() { plan.limit } else { usize::MAX };
    walk(store, request, &plan, &bounds, revision)
        .take(most)
        .map(|(record, version)| reply_bytes(request, record, &version))
        .sum()
}

/// Bytes of one key-value in the reply to `request`.
pub(super) fn reply_bytes(request: &Range, record: KeyRecord<'_>, version: &Version) -> u64 {
    if !request.keys_only {
        return version.length.into();
    }
    (bytes_field_len(record.key_len()) + key_only(&[], version).encoded_len()) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::KeyRange;
    use crate::compression::Value;
    use crate::storage::MemoryStore;
    use crate::types::{LeaseId, RevisionId};
    use alloc::format;

    #[test]
    fn a_sorted_range_with_a_limit_is_the_start_of_the_whole() {
        let mut store = Store::new(MemoryStore::default());
        for change in 0..2_000_u32 {
            let id = RevisionId { main: Revision(2 + i64::from(change / 7)), sub: change % 7 };
            store.put(id, format!("k{}", change * 389 % 900).as_bytes(), Value::Plain(b"value"), LeaseId(0));
        }
        for sort_target in [SortTarget::Version, SortTarget::Create, SortTarget::Mod] {
            for sort_order in [SortOrder::Ascend, SortOrder::Descend] {
                let keys = KeyRange { key: "k".into(), end: "l".into() };
                let request = Range { range: keys, sort_target, sort_order, ..Range::default() };
                let whole = range(&store, &request).unwrap().kvs;
                for limit in [1, 127, 300, 899, 900] {
                    let reply = range(&store, &Range { limit, ..request.clone() }).unwrap();
                    assert_eq!(reply.kvs, whole[..limit as usize], "{request:?} with limit {limit}");
                    assert_eq!(reply.more, limit < 900);
                }
            }
        }
    }
}
