//! The effect that a command would have on the size of a prefix.

use super::{PUT_BYTES, Quota, Quotas};
use crate::command::{Command, DeleteRange, Op, Put, ValueForm};
use crate::kv::auth::Interval;
use crate::kv::browse::Size;
use crate::kv::mvcc::{
    KeyValueRef, index::Version, row::bytes_field_len, store::KeyBounds, store::Store, txn,
};
use crate::storage::StateReader;
use crate::types::{KeyRange, LeaseId};
use crate::v2::{NodeGrowth, Space};
use alloc::vec::Vec;
use bytes::Bytes;

/// The two key spaces that quotas measure.
pub(crate) struct Contents<'a, R: StateReader> {
    pub store: &'a Store<R>,
    pub v2: &'a Space,
}

/// The changes of a command that is not applied yet.
pub(crate) struct Growth<'a, R: StateReader> {
    pub contents: Contents<'a, R>,
    values: ValueForm,
    /// No key occurs twice.
    puts: &'a [PlacedPut<'a>],
    deletes: &'a [&'a KeyRange],
    nodes: &'a [NodeGrowth],
}

/// A put, and its place among the deletes of its txn. As in etcd, the check for duplicate keys misses some overlaps.
#[derive(Clone, Copy)]
struct PlacedPut<'a> {
    put: &'a Put,
    /// The number of earlier deletes.
    after: usize,
    /// One of them has removed its key. Only a range without an end can do that.
    is_deleted_before: bool,
}

/// The part of a command under one quota.
#[derive(Clone, Copy, Debug)]
pub(super) struct Charge {
    /// The position of the quota.
    pub at: usize,
    /// The prefix grows by no more than this.
    pub most: Size,
    pub written: u64,
}

impl<R: StateReader> Contents<'_, R> {
    /// Takes logarithmic time.
    pub fn size(&self, quota: &Quota) -> Size {
        let keys = self.measure(&quota.interval());
        let nodes = self.v2.measure_prefix(&quota.prefix);
        Size { keys: keys.keys + nodes.count, bytes: keys.bytes + nodes.bytes }
    }

    fn measure(&self, interval: &Interval) -> Size {
        let sum = self.store.index.measure(Some(&interval.start[..]), interval.end.as_deref());
        Size { keys: sum.count, bytes: sum.bytes }
    }

    /// Calls `judge` with the changes of a command. `path` has the results of a txn's compares.
    pub fn with_growth<T>(
        self,
        (command, values): (&Command, ValueForm),
        path: &[bool],
        judge: impl FnOnce(&Growth<'_, R>) -> T,
    ) -> T {
        let v2 = self.v2;
        let none = Growth { contents: self, values, puts: &[], deletes: &[], nodes: &[] };
        match command {
            Command::Put(put) => {
                judge(&Growth { puts: &[PlacedPut { put, after: 0, is_deleted_before: false }], ..none })
            }
            Command::Txn(request) => {
                let mut puts = Vec::new();
                let mut deletes = Vec::new();
                let mut deleted_from: Option<&Bytes> = None;
                txn::visit_taken(request, path, |op| match op {
                    Op::Put(put) => {
                        let is_deleted_before = deleted_from.is_some_and(|first| *first <= put.key);
                        puts.push(PlacedPut { put, after: deletes.len(), is_deleted_before });
                    }
                    Op::DeleteRange(DeleteRange { range, .. }) => {
                        if range.end[..] == *b"\0" {
                            deleted_from = deleted_from.into_iter().chain([&range.key]).min();
                        }
                        deletes.push(range);
                    }
                    Op::Range(_) | Op::Txn(_) => {}
                });
                judge(&Growth { puts: &puts, deletes: &deletes, ..none })
            }
            _ => judge(&Growth { nodes: &v2.growth(command), ..none }),
        }
    }
}

impl<R: StateReader> Growth<'_, R> {
    /// Replaces `charges` by one for each quota under which the command sets a key. Reads the index only for a put
    /// with `ignore_value`.
    pub(super) fn charges(&self, quotas: &Quotas, charges: &mut Vec<Charge>) {
        charges.clear();
        let mut add = |key: &[u8], bytes, written| {
            charges.extend(quotas.covering(key).map(|at| Charge {
                at,
                most: Size { keys: 1, bytes },
                written,
            }));
        };
        // A start counts these bytes again from the index, so they must be exact.
        for placed @ PlacedPut { put, .. } in self.puts {
            let bytes = match put.ignore_value.then(|| self.replaced_by(placed)).flatten() {
                Some(kept) => written_by(&put.key, &kept),
                None => PUT_BYTES + (put.key.len() + bytes_field_len(self.values.value_of(put).len())) as u64,
            };
            add(&put.key, bytes, bytes);
        }
        // The v2 tree keeps no old versions, so only its size counts.
        self.nodes.iter().for_each(|node| add(node.path.as_str().as_bytes(), node.bytes, 0));
        charges.sort_unstable_by_key(|charge| charge.at);
        charges.dedup_by(|next, sum| {
            if next.at == sum.at {
                sum.most.keys += next.most.keys;
                sum.most.bytes += next.most.bytes;
                sum.written += next.written;
            }
            next.at == sum.at
        });
    }

    /// The size of the prefix after the command.
    pub(super) fn size_after(&self, quota: &Quota, mut size: Size) -> Size {
        let deleted = self.deleted_in(&quota.interval());
        for freed in deleted.iter().map(|interval| self.contents.measure(interval)) {
            size = Size { keys: size.keys - freed.keys, bytes: size.bytes - freed.bytes };
        }
        let mut replace = |before: Option<u64>, bytes: u64| {
            size.keys += u64::from(before.is_none());
            size.bytes = size.bytes + bytes - before.unwrap_or(0);
        };
        for placed @ PlacedPut { put, after, .. } in self.puts {
            let is_deleted_later = || {
                deleted.iter().any(|interval| interval.contains(&put.key))
                    && self.deletes[*after..].iter().any(|range| covered(range).contains(&put.key))
            };
            if put.key.starts_with(&quota.prefix) && !is_deleted_later() {
                let live = self.replaced_by(placed);
                replace(live.map(|before| before.length.into()), self.encoded_bytes(put, live));
            }
        }
        for node in self.nodes.iter().filter(|node| node.path.as_str().as_bytes().starts_with(&quota.prefix))
        {
            replace(node.replaced_bytes, node.bytes);
        }
        size
    }

    /// The parts of `whole` that the command deletes, without overlaps.
    fn deleted_in(&self, whole: &Interval) -> Vec<Interval> {
        let mut parts: Vec<Interval> =
            self.deletes.iter().filter_map(|range| covered(range).intersection(whole)).collect();
        parts.sort_unstable();
        parts.dedup_by(|next, merged| {
            let overlaps = !merged.is_below(&next.start);
            if overlaps {
                merged.end = merged.end.take().zip(next.end.take()).map(|(one, other)| one.max(other));
            }
            overlaps
        });
        parts
    }

    fn replaced_by(&self, placed: &PlacedPut<'_>) -> Option<Version> {
        self.contents.store.index.get(&placed.put.key)?.live().filter(|_| !placed.is_deleted_before)
    }

    /// The length of the version that a put adds after `live`.
    fn encoded_bytes(&self, put: &Put, live: Option<Version>) -> u64 {
        let modified = self.contents.store.revision.next();
        let (create, version) = live.map_or((modified, 1), |live| (live.create, live.number + 1));
        let lease = if put.ignore_lease { live.map_or(LeaseId(0), |live| live.lease) } else { put.lease };
        let value_bytes = match live.filter(|_| put.ignore_value) {
            Some(kept) => value_field_bytes(&put.key, &kept),
            None => bytes_field_len(self.values.value_of(put).len()),
        };
        let fields = KeyValueRef { key: &put.key, create, modified, version, value: &[], lease };
        (fields.encoded_len() + value_bytes) as u64
    }
}

fn covered(range: &KeyRange) -> Interval {
    Interval { start: range.key.clone(), end: KeyBounds::of(range).end().map(Bytes::copy_from_slice) }
}

/// The bytes that the put of this version has counted as written.
pub(super) fn written_by(key: &[u8], put: &Version) -> u64 {
    PUT_BYTES + (key.len() + value_field_bytes(key, put)) as u64
}

/// The bytes of a version's value, with its tag and length.
fn value_field_bytes(key: &[u8], of: &Version) -> usize {
    let Version { create, number, lease, .. } = *of;
    let fields = KeyValueRef { key, create, modified: of.id.main, version: number, value: &[], lease };
    (of.length as usize).saturating_sub(fields.encoded_len())
}
