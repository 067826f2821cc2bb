//! Watches at the same revision. Their events are read once, matched by key, and shared by watches with the
//! same keys and options.

use super::interval::{End, Interval, IntervalMap};
use super::{WatchEvent, WatchRequest};
use crate::kv::mvcc::{Event, EventKind};
use crate::types::{KeyRange, Revision, StreamId, WatchId};
use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use bytes::Bytes;

pub(super) type WatcherId = (StreamId, WatchId);

/// The keys of a watch. Single keys are by far the most common, and are found in a map instead of a tree.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Keys {
    One(Bytes),
    Range(Interval),
}

impl Keys {
    /// Returns `None` if the range is empty. The empty key stands for the first possible key (etcd API,
    /// Watch).
    ///
    /// The keys are copied, because the keys in the request would keep its whole receive buffer in memory for
    /// as long as the watch exists.
    pub fn new(range: &KeyRange) -> Option<Self> {
        let start =
            if range.key.is_empty() { Bytes::from_static(b"\0") } else { Bytes::copy_from_slice(&range.key) };
        match &range.end[..] {
            b"" => Some(Self::One(start)),
            b"\0" => Some(Self::Range(Interval { start, end: End::Open })),
            end if end <= &start[..] => None,
            end => Some(Self::Range(Interval { start, end: End::Before(Bytes::copy_from_slice(end)) })),
        }
    }

    /// 0 for keys of a usual length: the limit on the number of watches bounds their memory.
    pub fn long_bytes(&self) -> usize {
        const USUAL_BYTES: usize = 512;
        let bytes = match self {
            Self::Range(Interval { start, end: End::Before(end) }) => start.len() + end.len(),
            Self::One(start) | Self::Range(Interval { start, end: End::Open }) => start.len(),
        };
        bytes.saturating_sub(USUAL_BYTES)
    }

    pub fn range(&self) -> KeyRange {
        let (key, end) = match self {
            Self::One(key) => (key, Bytes::new()),
            Self::Range(Interval { start, end: End::Before(end) }) => (start, end.clone()),
            Self::Range(Interval { start, end: End::Open }) => (start, Bytes::from_static(b"\0")),
        };
        KeyRange { key: key.clone(), end }
    }
}

/// The kinds of events that a watch wants, and whether it wants previous key-values.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Needs {
    pub no_put: bool,
    pub no_delete: bool,
    pub prev_kv: bool,
}

impl Needs {
    fn want(self, kind: EventKind) -> bool {
        match kind {
            EventKind::Put => !self.no_put,
            EventKind::Delete => !self.no_delete,
        }
    }
}

/// The events that a watch wants.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Interest {
    pub keys: Keys,
    pub needs: Needs,
}

impl Interest {
    pub fn new(request: &WatchRequest) -> Option<Self> {
        let needs = Needs { no_put: request.no_put, no_delete: request.no_delete, prev_kv: request.prev_kv };
        Some(Self { keys: Keys::new(&request.range)?, needs })
    }

    pub fn wants(&self, Event { kind, key, .. }: &Event) -> bool {
        let has_key = match &self.keys {
            Keys::One(own) => own == key,
            Keys::Range(Interval { start, end: End::Before(end) }) => start <= key && key < end,
            Keys::Range(Interval { start, end: End::Open }) => start <= key,
        };
        has_key && self.needs.want(*kind)
    }
}

/// The watches with the same keys and needs, called *members* in this module. Each has its next revision,
/// which may lie beyond the group's cursor. Most watches are the only ones on their key.
#[derive(Debug)]
pub(super) enum Members {
    One(WatcherId, Revision),
    /// Never empty.
    Many(BTreeMap<WatcherId, Revision>),
}

impl Members {
    pub fn iter(&self) -> impl Iterator<Item = (WatcherId, Revision)> {
        let (one, many) = match self {
            Self::One(member, next_revision) => (Some((*member, *next_revision)), None),
            Self::Many(members) => (None, Some(members)),
        };
        one.into_iter()
            .chain(many.into_iter().flatten().map(|(member, next_revision)| (*member, *next_revision)))
    }

    fn insert(&mut self, member: WatcherId, next_revision: Revision) {
        if let Self::One(first, first_revision) = self {
            *self = Self::Many(BTreeMap::from([(*first, *first_revision)]));
        }
        let Self::Many(members) = self else { unreachable!("just converted") };
        let before = members.insert(member, next_revision);
        assert!(before.is_none(), "watch {member:?} is in its group already");
    }

    /// Returns whether no member is left.
    fn remove(&mut self, member: WatcherId) -> bool {
        match self {
            Self::One(last, _) => {
                assert!(*last == member, "watch {member:?} is not in its own group");
                true
            }
            Self::Many(members) => {
                members.remove(&member).expect("a member of its own group");
                members.is_empty()
            }
        }
    }
}

/// The watches on one key or range.
#[derive(Debug)]
struct WatcherSet {
    /// Identifies the set while events are matched.
    number: u64,
    /// At most eight: one for each combination of needs.
    by_needs: Vec<(Needs, Members)>,
}

impl WatcherSet {
    fn add(&mut self, needs: Needs, member: WatcherId, next_revision: Revision) {
        match self.by_needs.iter_mut().find(|(other, _)| *other == needs) {
            Some((_, members)) => members.insert(member, next_revision),
            None => {
                // Most sets have only one element.
                self.by_needs.reserve_exact(1);
                self.by_needs.push((needs, Members::One(member, next_revision)));
            }
        }
    }

    fn remove(&mut self, needs: Needs, member: WatcherId) {
        let place =
            self.by_needs.iter().position(|(other, _)| *other == needs).expect("members with these needs");
        if self.by_needs[place].1.remove(member) {
            self.by_needs.remove(place);
        }
    }
}

/// Watches that have received everything up to a common revision.
#[derive(Debug, Default)]
pub(super) struct WatcherGroup {
    /// All members have received their events up to this revision.
    pub cursor: Revision,
    members: usize,
    sets: u64,
    exact: BTreeMap<Bytes, WatcherSet>,
    ranges: IntervalMap<WatcherSet>,
}

/// Members with the same interest, and the events of a slice that they want.
#[derive(Debug)]
pub(super) struct Matched<'a> {
    pub needs: Needs,
    pub members: &'a Members,
    /// Indexes into the slice, ascending. Never empty.
    pub places: Vec<usize>,
}

impl WatcherGroup {
    pub fn at(cursor: Revision) -> Self {
        Self { cursor, ..Self::default() }
    }

    pub fn len(&self) -> usize {
        self.members
    }

    pub fn is_empty(&self) -> bool {
        self.members == 0
    }

    /// `next_revision` is the first revision that the member still needs.
    pub fn add(&mut self, interest: &Interest, member: WatcherId, next_revision: Revision) {
        let new = WatcherSet { number: self.sets, by_needs: Vec::new() };
        let set = match &interest.keys {
            Keys::One(key) => self.exact.entry(key.clone()).or_insert(new),
            Keys::Range(interval) => {
                self.ranges.insert(interval.clone(), new);
                self.ranges.get_mut(interval).expect("just inserted")
            }
        };
        self.sets += 1;
        set.add(interest.needs, member, next_revision);
        self.members += 1;
    }

    pub fn remove(&mut self, interest: &Interest, member: WatcherId) {
        let set = match &interest.keys {
            Keys::One(key) => self.exact.get_mut(key),
            Keys::Range(interval) => self.ranges.get_mut(interval),
        };
        let set = set.unwrap_or_else(|| panic!("watch {member:?} is not in the set of its keys"));
        set.remove(interest.needs, member);
        if set.by_needs.is_empty() {
            match &interest.keys {
                Keys::One(key) => drop(self.exact.remove(key)),
                Keys::Range(interval) => drop(self.ranges.remove(interval)),
            }
        }
        self.members -= 1;
    }

    /// Panics if a small group keeps a set without members, or its tree is malformed.
    pub fn check_invariants(&self) {
        const CHECKED_MEMBERS_MAX: usize = 32;
        let check = |set: &WatcherSet| {
            let is_used = set.by_needs.iter().all(|(_, members)| members.iter().next().is_some());
            assert!(is_used && !set.by_needs.is_empty(), "a set without members");
        };
        if self.members <= CHECKED_MEMBERS_MAX {
            self.ranges.check_invariants();
            self.ranges.for_each(|_, set| check(set));
            self.exact.values().for_each(check);
        }
    }

    /// Every member with its interest and its next revision.
    pub fn members(&self) -> Vec<(WatcherId, Interest, Revision)> {
        let mut all = Vec::with_capacity(self.members);
        let next = self.cursor.next();
        let mut collect = |keys: &Keys, set: &WatcherSet| {
            for (needs, members) in &set.by_needs {
                let interest = Interest { keys: keys.clone(), needs: *needs };
                all.extend(
                    members
                        .iter()
                        .map(|(member, next_revision)| (member, interest.clone(), next_revision.max(next))),
                );
            }
        };
        self.exact.iter().for_each(|(key, set)| collect(&Keys::One(key.clone()), set));
        self.ranges.for_each(|interval, set| collect(&Keys::Range(interval.clone()), set));
        all
    }

    /// Matches events with the members that want them. Watches on other keys cost nothing.
    /// Also returns the number of events that were processed, see [`super::HubLimits::slice_matches`].
    pub fn matched(&self, events: &[Event], matches_max: usize) -> (Vec<Matched<'_>>, usize) {
        let mut found: BTreeMap<(u64, Needs), Matched<'_>> = BTreeMap::new();
        let mut matches = 0;
        for (place, event) in events.iter().enumerate() {
            if matches > matches_max && event.id.main != events[place - 1].id.main {
                return (found.into_values().collect(), place);
            }
            matches += self.visit(event, |number, needs, members| {
                let new = || Matched { needs, members, places: Vec::new() };
                found.entry((number, needs)).or_insert_with(new).places.push(place);
            });
        }
        (found.into_values().collect(), events.len())
    }

    /// Visits the members that want an event, with the number of their set. Returns how many interests in ranges
    /// contain its key.
    pub fn visit<'a>(&'a self, event: &Event, mut visit: impl FnMut(u64, Needs, &'a Members)) -> usize {
        let mut visit_set = |set: &'a WatcherSet| {
            let wanting = set.by_needs.iter().filter(|(needs, _)| needs.want(event.kind));
            wanting.for_each(|(needs, members)| visit(set.number, *needs, members));
        };
        self.exact.get(&event.key).map(&mut visit_set);
        let mut in_ranges = 0;
        self.ranges.visit(&event.key, |set| {
            in_ranges += set.by_needs.len();
            visit_set(set);
        });
        in_ranges
    }
}

/// Consecutive events for one response. Never splits a revision.
#[derive(Debug)]
pub(super) struct EventChunk {
    pub first: Revision,
    pub last: Revision,
    pub events: Arc<[WatchEvent]>,
    /// Filled when the first watch asks for fragments.
    fragments: Vec<Arc<[WatchEvent]>>,
}

impl EventChunk {
    /// The events in fragments below `fragment_bytes`, with at least one event each.
    pub fn fragments(&mut self, fragment_bytes: usize) -> &[Arc<[WatchEvent]>] {
        if self.fragments.is_empty() {
            let mut rest = &self.events[..];
            while !rest.is_empty() {
                let mut bytes = 0;
                let mut fits = |event: &WatchEvent| {
                    bytes += event.bytes();
                    bytes < fragment_bytes
                };
                let (piece, after) =
                    rest.split_at(rest.iter().take_while(|event| fits(event)).count().max(1));
                self.fragments.push(if after.is_empty() && self.fragments.is_empty() {
                    self.events.clone()
                } else {
                    piece.into()
                });
                rest = after;
            }
        }
        &self.fragments
    }
}

/// The size limits of one response.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChunkLimits {
    pub revisions: usize,
    /// Only a response with a single revision may be larger.
    pub bytes: usize,
}

/// Groups events into responses. Each event comes with its revision.
pub(super) fn chunks(events: Vec<(Revision, WatchEvent)>, limits: ChunkLimits) -> Vec<EventChunk> {
    let mut chunks = Vec::new();
    let mut rest = events.into_iter();
    while let [(first, _), ..] = *rest.as_slice() {
        let mut count = 0;
        let mut bytes = 0;
        let mut last = first;
        // A client resumes after the revision of its last event. If its connection broke inside a revision,
        // it would lose the rest of that transaction (etcd's guarantee "atomic").
        let revisions = rest.as_slice().chunk_by(|a, b| a.0 == b.0);
        for revision in revisions.take(limits.revisions) {
            bytes += revision.iter().map(|(_, event)| event.bytes()).sum::<usize>();
            if count > 0 && bytes > limits.bytes {
                break;
            }
            count += revision.len();
            last = revision[0].0;
        }
        let events = rest.by_ref().take(count).map(|(_, event)| event).collect();
        chunks.push(EventChunk { first, last, events, fragments: Vec::new() });
    }
    chunks
}
