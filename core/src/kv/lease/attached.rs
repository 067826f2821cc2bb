//! The keys attached to each lease, in four bytes for each key.
//!
//! The index already has every key with its lease. So a lease only lists where to look: for each of its keys,
//! in key order, the number of the key's [zone](super::zones).
//!
//! ```text
//!   index      a b c d | e f g | h i j k l m n | o p q
//!   lease      1 2 . 1 | 2 . 2 | . . . . . . . | . 1 .
//!   zone          7    |   3   |     none      |   9
//!
//!   lease 1: 7 7 9         lease 2: 7 3 3
//! ```

use super::zones::{Moved, ZoneNumber, Zones, capacity, leased};
use crate::kv::mvcc::index::{Index, Key, KeyRecord};
use crate::kv::mvcc::tree::{Measure, Sum, Tree};
use crate::types::LeaseId;
use alloc::{sync::Arc, vec::Vec};

/// A chunk is split above this many times the capacity of a zone. Each change copies its chunk.
const CHUNK_ZONES: u64 = 2;

/// A lease, and a lower bound of the keys of one of its chunks. The chunk ends where the next one starts.
type ChunkStart = (LeaseId, Key);

/// A part of a lease's list. Never empty.
#[derive(Clone, Debug)]
struct Chunk(Arc<[ZoneNumber]>);

impl Measure<ChunkStart> for Chunk {
    fn measure(&self, _: &ChunkStart) -> Sum {
        Sum { count: self.0.len() as u64, entries: 1, bytes: 0 }
    }
}

type Chunks = Tree<ChunkStart, Chunk>;

/// Each method needs the index that these attachments describe.
#[derive(Clone, Debug, Default)]
pub(super) struct Attachments {
    zones: Zones,
    chunks: Chunks,
}

impl Attachments {
    /// Attaches all keys that name a lease, in one pass over the index. `leases` is ascending. Also returns
    /// the bytes of the keys of each lease. The error is a key whose lease is not in `leases`.
    pub fn load(index: &Index, leases: &[LeaseId]) -> Result<(Self, Vec<u64>), Key> {
        let mut lists = alloc::vec![Vec::new(); leases.len()];
        let mut key_bytes = alloc::vec![0; leases.len()];
        let zones = Zones::load(index, |lease, record, zone| {
            let at = leases.binary_search(&lease).map_err(|_| record.key())?;
            lists[at].push(zone);
            key_bytes[at] += record.key_len() as u64;
            Ok::<(), Key>(())
        })?;
        let mut chunks = Chunks::default();
        for (&lease, list) in leases.iter().zip(lists) {
            let mut start = Key::default();
            let mut rest = &list[..];
            while !rest.is_empty() {
                // A chunk can only start where a zone starts.
                let last = rest[rest.len().min(chunk_capacity(index) / 2) - 1];
                let (chunk, after) = rest.split_at(rest.partition_point(|zone| *zone <= last));
                let next = after.first().map(|zone| zones.start(*zone).clone()).unwrap_or_default();
                chunks.append([((lease, start), Chunk(chunk.into()))]);
                start = next;
                rest = after;
            }
        }
        Ok((Self { zones, chunks }, key_bytes))
    }

    /// Attaches a key whose newest version in the index names `lease`. The key must not be attached yet.
    pub fn attach(&mut self, index: &Index, lease: LeaseId, key: Key) {
        let found = self.zones.containing(&key).map(|(_, zone)| zone.number);
        let zone = found.unwrap_or_else(|| self.zones.open(index, &key));
        let (start, list) = chunk_of(&self.chunks, &(lease, key))
            .map_or_else(|| (Key::default(), &[][..]), |(start, chunk)| (start.clone(), &*chunk.0));
        let at = self.position(list, self.zones.start(zone));
        let mut list = [&list[..at], &[zone], &list[at..]].concat();
        if list.len() > chunk_capacity(index)
            && let Some(at) = (1..list.len())
                .filter(|at| list[at - 1] != list[*at])
                .min_by_key(|at| at.abs_diff(list.len() / 2))
        {
            self.chunks.insert((lease, self.zones.start(list[at]).clone()), Chunk(list[at..].into()));
            list.truncate(at);
        }
        self.chunks.insert((lease, start), Chunk(list.into()));
        if found.is_none() {
            self.merge_zones(index);
        }
    }

    /// Detaches a key from the lease that its previous version named.
    pub fn detach(&mut self, lease: LeaseId, key: Key) {
        let zone = self.zones.containing(&key).map(|(_, zone)| zone.number);
        let Some((start, Chunk(list))) = chunk_of(&self.chunks, &(lease, key)) else { return };
        let Some(at) = list.iter().position(|listed| Some(*listed) == zone) else { return };
        let start = (lease, start.clone());
        let list = [&list[..at], &list[at + 1..]].concat();
        if list.is_empty() {
            self.chunks.remove(&start);
        } else {
            self.chunks.insert(start, Chunk(list.into()));
        }
    }

    pub fn detach_all(&mut self, lease: LeaseId) {
        for start in self.chunks_of(lease).map(|(start, _)| start.clone()).collect::<Vec<_>>() {
            self.chunks.remove(&start);
        }
    }

    /// Keeps the zone of a new key within its bound. If the key has a lease, it must be attached already.
    pub fn note_created(&mut self, index: &Index, key: &[u8]) {
        let Some((start, zone)) = self.zones.containing(key) else { return };
        let start = start.clone();
        let zone = zone.clone();
        if let Some(moved) = self.zones.split_if_full(index, &start, zone) {
            // A lease that still listed the old zone would not find the moved keys, and they would outlive
            // it.
            renumber(&mut self.chunks, index, &moved);
            self.merge_zones(index);
        }
    }

    fn merge_zones(&mut self, index: &Index) {
        self.zones.merge_some(index, |moved| renumber(&mut self.chunks, index, moved));
    }

    /// The number of entries of a list whose zones start below `start`.
    fn position(&self, list: &[ZoneNumber], start: &[u8]) -> usize {
        list.partition_point(|zone| **self.zones.start(*zone) < *start)
    }

    /// Whether a lease has a list.
    pub fn lists(&self, lease: LeaseId) -> bool {
        self.chunks_of(lease).next().is_some()
    }

    /// The list of a lease.
    fn list(&self, lease: LeaseId) -> impl Iterator<Item = ZoneNumber> {
        self.chunks_of(lease).flat_map(|(_, chunk)| chunk.0.iter().copied())
    }

    fn chunks_of(&self, lease: LeaseId) -> impl Iterator<Item = (&ChunkStart, &Chunk)> {
        self.chunks.range(Some(&(lease, Key::default())), None).take_while(move |((of, _), _)| *of == lease)
    }

    /// The keys of a lease, ascending. Scans at most one zone for each key.
    pub fn keys<'a>(&'a self, index: &'a Index, lease: LeaseId) -> impl Iterator<Item = KeyRecord<'a>> {
        let mut scan = None;
        self.list(lease).filter_map(move |zone| {
            scan.take_if(|(scanned, _)| *scanned != zone);
            let (_, keys) = scan.get_or_insert_with(|| (zone, leased(index, self.zones.start(zone), None)));
            keys.find(|(of, _)| *of == lease).map(|(_, record)| record)
        })
    }

    /// The keys with a lease in all zones, in key order.
    pub fn all<'a>(&'a self, index: &'a Index) -> impl Iterator<Item = (LeaseId, KeyRecord<'a>)> {
        self.zones.intervals().flat_map(|(start, end)| leased(index, start, end))
    }

    /// The number of a lease's keys below `end`, or of all its keys. Takes logarithmic time, and scans at
    /// most one zone.
    pub fn count_below(&self, index: &Index, lease: LeaseId, end: Option<&[u8]>) -> u64 {
        let first = (lease, Key::default());
        let Some(end) = end else {
            let next = lease.0.checked_add(1).map(|next| (LeaseId(next), Key::default()));
            return self.chunks.measure(Some(&first), next.as_ref()).count;
        };
        let Some(((zone_start, zone), (start, Chunk(list)))) =
            self.zones.at_or_below(end).zip(chunk_of(&self.chunks, &(lease, end.into())))
        else {
            return 0;
        };
        let in_earlier_chunks = self.chunks.measure(Some(&first), Some(&(lease, start.clone()))).count;
        let in_earlier_zones = self.position(list, zone_start);
        let listed = list[in_earlier_zones..].iter().take_while(|listed| **listed == zone.number).count();
        // After a merge, a zone can start before the chunk.
        let keys = leased(index, start.max(zone_start), Some(end)).filter(|(of, _)| *of == lease);
        in_earlier_chunks + (in_earlier_zones + keys.take(listed).count()) as u64
    }

    /// Panics unless the lists name the zones of exactly the keys with a lease for which `is_listed` holds.
    pub fn check_invariants(&self, index: &Index, is_listed: impl Fn(LeaseId, &[u8]) -> bool) {
        self.zones.check_invariants(index);
        self.chunks.check_invariants();
        let mut keys: Vec<_> =
            leased(index, &[], None).map(|(lease, record)| (lease, record.key())).collect();
        keys.retain(|(lease, key)| is_listed(*lease, key));
        keys.sort_by_key(|(lease, _)| *lease);
        let mut keys = keys.iter();
        for ((lease, start), Chunk(list)) in self.chunks.range::<ChunkStart>(None, None) {
            assert!(!list.is_empty(), "lease {lease} has an empty chunk");
            for listed in list.iter() {
                let attached = keys.next().filter(|(of, _)| of == lease);
                let attached =
                    attached.unwrap_or_else(|| panic!("lease {lease} lists other keys than it has"));
                let (_, key) = attached;
                let zone = self.zones.containing(key).map(|(_, zone)| zone.number);
                assert_eq!(zone, Some(*listed), "lease {lease} lists the wrong zone for {key:?}");
                let chunk = chunk_of(&self.chunks, attached).map(|(start, _)| start);
                assert_eq!(chunk, Some(start), "lease {lease} lists {key:?} in the wrong chunk");
            }
        }
        assert_eq!(keys.next(), None, "a key is not attached to its lease");
    }
}

fn chunk_capacity(index: &Index) -> usize {
    usize::try_from(CHUNK_ZONES * capacity(index)).expect("a zone is small")
}

/// The chunk that lists a key of a lease, with its start.
fn chunk_of<'a>(chunks: &'a Chunks, key: &ChunkStart) -> Option<(&'a Key, &'a Chunk)> {
    let ((lease, start), chunk) =
        chunks.get_entry(key).or_else(|| chunks.range_back(None, Some(key)).next())?;
    (*lease == key.0).then_some((start, chunk))
}

/// Corrects the lists of the keys that moved to another zone.
fn renumber(chunks: &mut Chunks, index: &Index, moved: &Moved) {
    for (lease, record) in leased(index, &moved.start, moved.end.as_deref()) {
        let Some((start, _)) = chunk_of(chunks, &(lease, record.key())) else { continue };
        chunks.update(&(lease, start.clone()), |Chunk(list)| {
            // The keys that move are the last ones of their zone, so the list stays in key order.
            if let Some(at) = list.iter().rposition(|zone| *zone == moved.from) {
                Arc::make_mut(list)[at] = moved.to;
            }
        });
    }
}

#[cfg(test)]
#[path = "attached_tests.rs"]
mod tests;
