//! Zones: short intervals of the index, each with a number. A lease remembers a key by the number of the
//! key's zone, and finds the key again by scanning that zone.
//!
//! Zones are not replicated state. A member that has restarted has other zones for the same keys.

use crate::kv::mvcc::index::{Index, Key, KeyRecord};
use crate::kv::mvcc::tree::{Measure, Tree};
use crate::types::LeaseId;
use alloc::vec::Vec;

/// Maximum keys of the index in one zone, with those that have no lease or are deleted. Larger zones take
/// less memory, and longer to scan.
pub(super) const ZONE_KEYS_MAX: u64 = 128;
/// The capacity of a zone in the smallest index.
const ZONE_KEYS_MIN: u64 = 4;
/// Pairs of neighbouring zones that are considered for a merge whenever a zone is added. So the number of
/// zones grows only while few of them are small.
const MERGE_ATTEMPTS: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct ZoneNumber(u32);

#[derive(Clone, Debug)]
pub(super) struct Zone {
    pub number: ZoneNumber,
    /// Exclusive. `None` is no bound.
    end: Option<Key>,
}

impl Measure<Key> for Zone {}

impl Measure<ZoneNumber> for Key {}

/// The keys of an interval now belong to another zone.
#[derive(Debug)]
pub(super) struct Moved {
    pub start: Key,
    pub end: Option<Key>,
    pub from: ZoneNumber,
    pub to: ZoneNumber,
}

/// Invariant: zones do not overlap, each key that a lease lists is in a zone, and no zone has more than
/// [`ZONE_KEYS_MAX`] keys. Keys without a lease may lie between zones, where they cost nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct Zones {
    by_start: Tree<Key, Zone>,
    starts: Tree<ZoneNumber, Key>,
    next_number: ZoneNumber,
    /// The next attempt to merge begins with the first zone from this key on.
    merge_from: Key,
}

/// The number of keys above which a zone is split. It is lower in a small index, so that the few keys of a
/// simulation split and merge zones.
pub(super) fn capacity(index: &Index) -> u64 {
    (index.sum().entries / 8).clamp(ZONE_KEYS_MIN, ZONE_KEYS_MAX)
}

/// The lease of a key that exists and has one.
pub(super) fn lease_of(record: KeyRecord<'_>) -> Option<LeaseId> {
    Some(record.lease()).filter(|lease| *lease != LeaseId(0))
}

/// The keys with a lease in `[start, end)`, ascending.
pub(super) fn leased<'a>(
    index: &'a Index,
    start: &[u8],
    end: Option<&'a [u8]>,
) -> impl Iterator<Item = (LeaseId, KeyRecord<'a>)> + use<'a> {
    index.range(Some(start), end).filter_map(|record| Some((lease_of(record)?, record)))
}

impl Zones {
    /// Makes zones for the keys with a lease, in one pass over the index. Calls `visit` for each of these
    /// keys in ascending order, and returns its first error.
    pub fn load<E>(
        index: &Index,
        mut visit: impl FnMut(LeaseId, KeyRecord<'_>, ZoneNumber) -> Result<(), E>,
    ) -> Result<Self, E> {
        // Full zones would all be split by the first new keys after a start.
        let fill = capacity(index) * 3 / 4;
        let mut zones = Vec::new();
        let mut records = index.records().peekable();
        let mut number = ZoneNumber(0);
        let mut end: Option<Key> = None;
        while let Some(&first) = records.peek() {
            // Neighbouring zones share the allocation of their bound.
            let start = end.take();
            if lease_of(first).is_none() {
                records.next();
                continue;
            }
            for (_, record) in (0..fill).zip(&mut records) {
                lease_of(record).map_or(Ok(()), |lease| visit(lease, record, number))?;
            }
            end = records.peek().map(|record| record.key());
            zones.push((start.unwrap_or_else(|| first.key()), Zone { number, end: end.clone() }));
            number.0 += 1;
        }
        let starts = Tree::from_sorted(zones.iter().map(|(start, zone)| (zone.number, start.clone())));
        Ok(Self { by_start: Tree::from_sorted(zones), starts, next_number: number, ..Self::default() })
    }

    /// The first key of a zone's interval. Panics if there is no such zone.
    pub fn start(&self, number: ZoneNumber) -> &Key {
        self.starts.get(&number).expect("a lease names only zones that exist")
    }

    /// The intervals of all zones, ascending.
    pub fn intervals(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.by_start.range::<[u8]>(None, None).map(|(start, zone)| (&**start, zone.end.as_deref()))
    }

    /// The last zone that starts at or below `key`, with its start.
    pub fn at_or_below(&self, key: &[u8]) -> Option<(&Key, &Zone)> {
        self.by_start.get_entry(key).or_else(|| self.by_start.range_back(None, Some(key)).next())
    }

    /// The zone that contains `key`, with its start.
    pub fn containing(&self, key: &[u8]) -> Option<(&Key, &Zone)> {
        self.at_or_below(key).filter(|(_, zone)| zone.end.as_deref().is_none_or(|end| key < end))
    }

    /// Adds a zone around a key of the index that is in none yet.
    pub fn open(&mut self, index: &Index, key: &[u8]) -> ZoneNumber {
        let position = index.measure(None, Some(key)).entries;
        let reach = capacity(index) / 2;
        let key_at = |position| index.nth(position).map(KeyRecord::key);
        let below = self.at_or_below(key).and_then(|(_, zone)| zone.end.clone());
        let above = self.by_start.range(Some(key), None).next().map(|(start, _)| start.clone());
        let start = position.checked_sub(reach).and_then(key_at).max(below).unwrap_or_default();
        let end = key_at(position + reach).into_iter().chain(above).min();
        self.add(start, end)
    }

    /// Splits the zone at `start` in the middle if it has too many keys, and returns the upper half. A half
    /// without leased keys ceases to be a zone.
    pub fn split_if_full(&mut self, index: &Index, start: &Key, zone: Zone) -> Option<Moved> {
        let Zone { number: from, end } = zone;
        let first = index.measure(None, Some(&**start)).entries;
        let keys = index.measure(None, end.as_deref()).entries - first;
        if keys <= capacity(index) {
            return None;
        }
        let middle = index.nth(first + keys / 2).expect("the zone has this key").key();
        if leased(index, start, Some(&middle)).next().is_some() {
            self.by_start.insert(start.clone(), Zone { number: from, end: Some(middle.clone()) });
        } else {
            self.remove(start, from);
        }
        leased(index, &middle, end.as_deref()).next()?;
        let to = self.add(middle.clone(), end.clone());
        Some(Moved { start: middle, end, from, to })
    }

    /// Merges some neighbours that together fill at most half a zone. Successive calls visit all zones in
    /// turn. Calls `moved` for each merge.
    pub fn merge_some(&mut self, index: &Index, mut moved: impl FnMut(&Moved)) {
        for _ in 0..MERGE_ATTEMPTS {
            let mut zones = self.by_start.range(Some(&*self.merge_from), None);
            let Some(((first, lower), (start, upper))) = zones.next().zip(zones.next()) else {
                self.merge_from = Key::default();
                return;
            };
            if index.measure(Some(&**first), upper.end.as_deref()).entries > capacity(index) / 2 {
                self.merge_from = start.clone();
                continue;
            }
            let merged =
                Moved { start: start.clone(), end: upper.end.clone(), from: upper.number, to: lower.number };
            self.by_start.insert(first.clone(), Zone { number: merged.to, end: merged.end.clone() });
            self.remove(&merged.start, merged.from);
            moved(&merged);
        }
    }

    fn add(&mut self, start: Key, end: Option<Key>) -> ZoneNumber {
        // The numbers wrap around in a long life. Far fewer than 4 billion zones fit into memory.
        while self.starts.get(&self.next_number).is_some() {
            self.next_number.0 = self.next_number.0.wrapping_add(1);
        }
        let number = self.next_number;
        self.next_number.0 = number.0.wrapping_add(1);
        self.starts.insert(number, start.clone());
        self.by_start.insert(start, Zone { number, end });
        number
    }

    fn remove(&mut self, start: &[u8], number: ZoneNumber) {
        self.by_start.remove(start);
        self.starts.remove(&number);
    }

    /// Panics if zones overlap, are too large, or do not match their numbers. Visits every zone.
    pub fn check_invariants(&self, index: &Index) {
        self.by_start.check_invariants();
        self.starts.check_invariants();
        assert_eq!(self.by_start.sum(), self.starts.sum(), "a zone number has no zone");
        let mut free_from = Some(&[][..]);
        for (start, zone) in self.by_start.range::<[u8]>(None, None) {
            assert_eq!(self.start(zone.number), start, "two zones have the same number");
            assert!(free_from.is_some_and(|free| free <= &**start), "zones overlap at {start:?}");
            free_from = zone.end.as_deref();
            let keys = index.measure(Some(&**start), free_from).entries;
            assert!(keys <= ZONE_KEYS_MAX, "the zone at {start:?} has {keys} keys");
        }
    }
}
