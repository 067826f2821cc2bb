//! Compares the packed index with a map of vectors, using keys and numbers at the limits of the layout.

use super::*;
use crate::kv::mvcc::revision_id::{after, first_of};
use crate::kv::mvcc::tree::Sum;
use crate::types::LeaseId;
use alloc::{collections::BTreeMap, vec};
use proptest::prelude::*;
use proptest::sample::{Index as Pick, select};

type Model = BTreeMap<Vec<u8>, Vec<Version>>;

#[derive(Clone, Debug)]
enum Step {
    /// Adds versions to a key, enough to move runs to its history.
    Push(Vec<u8>, Vec<Version>),
    /// Adds neighbouring keys, enough to split leaves and inner nodes.
    Fill(Vec<u8>, u8, Version),
    PushToEach(Vec<u8>, Option<Vec<u8>>, Version),
    /// Removes consecutive versions of an existing key.
    RemoveVersions(Pick, Pick, Pick),
    /// Removes neighbouring keys, so that leaves are merged.
    RemoveKeys(Pick, usize),
    TrimBelow(Vec<u8>),
    Reload,
    Snapshot,
}

/// Many keys are prefixes of others, and many are about as long as the longest key in a buffer.
fn key() -> impl Strategy<Value = Vec<u8>> {
    let front = select(&[0, 0, 1, 7, 8, 9, 252, 253, 254, 255, 256, 3_000][..]);
    let back = prop::collection::vec(select(&[0, b'k', b'l', 0xff][..]), 0..4);
    (front, back).prop_map(|(front, back)| [vec![b'k'; front], back].concat())
}

/// The main revision is the distance from the version before.
fn version() -> impl Strategy<Value = Version> {
    let number = || select(&[0, 0, 1, 1, 127, 128, 1 << 32, i64::MAX, i64::MIN, -1][..]);
    let small = || select(&[0, 1, 127, 128, u32::MAX - 1][..]);
    (select(&[0, 1, 1, 1 << 33][..]), small(), small(), number(), number(), number()).prop_map(
        |(main, sub, length, create, number, lease)| Version {
            id: RevisionId { main: Revision(main), sub },
            length,
            saved: length / 2,
            checksum: !sub,
            create: Revision(create),
            number,
            lease: LeaseId(lease),
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (key(), version()).prop_map(|(key, version)| Step::Push(key, vec![version])),
        4 => (key(), prop::collection::vec(version(), 1..70)).prop_map(|(key, all)| Step::Push(key, all)),
        3 => (key(), 0..90_u8, version()).prop_map(|(key, count, version)| Step::Fill(key, count, version)),
        2 => (key(), prop::option::of(key()), version())
            .prop_map(|(start, end, version)| Step::PushToEach(start, end, version)),
        8 => any::<(Pick, Pick, Pick)>().prop_map(|(key, from, to)| Step::RemoveVersions(key, from, to)),
        2 => (any::<Pick>(), 1..60_usize).prop_map(|(first, count)| Step::RemoveKeys(first, count)),
        1 => key().prop_map(Step::TrimBelow),
        2 => Just(Step::Reload),
        1 => Just(Step::Snapshot),
    ]
}

#[derive(Clone, Default)]
struct Both {
    index: Index,
    model: Model,
    last: RevisionId,
}

fn live(versions: &[Version]) -> Option<Version> {
    versions.last()?.live()
}

fn is_within(key: &[u8], start: &[u8], end: Option<&[u8]>) -> bool {
    start <= key && end.is_none_or(|end| key < end)
}

impl Both {
    fn next(last: &mut RevisionId, version: Version) -> Version {
        *last =
            after(*last).max(RevisionId { main: Revision(last.main.0 + version.id.main.0), ..version.id });
        Version { id: *last, ..version }
    }

    fn push(&mut self, key: &[u8], version: Version) {
        let version = Self::next(&mut self.last, version);
        let versions = self.model.entry(key.to_vec()).or_default();
        assert_eq!(self.index.push(key, |before| (version, before)), live(versions));
        versions.push(version);
    }

    fn push_to_each(&mut self, start: &[u8], end: Option<&[u8]>, version: Version) {
        let mut expected =
            self.model.iter_mut().filter(|(key, all)| is_within(key, start, end) && live(all).is_some());
        self.index.push_to_each(start, end, |key, before| {
            let (same, versions) = expected.next().expect("an unexpected key");
            assert_eq!((key, Some(before)), (&same[..], live(versions)));
            let version = Self::next(&mut self.last, version);
            versions.push(version);
            version
        });
        assert!(expected.next().is_none(), "a key was skipped");
    }

    fn remove_versions(&mut self, key: &[u8], ids: Range<RevisionId>) {
        self.index.remove_versions(key, ids.clone());
        let versions = self.model.get_mut(key).expect("an existing key");
        versions.retain(|version| !ids.contains(&version.id));
        if versions.is_empty() {
            self.model.remove(key);
        }
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Push(key, versions) => versions.into_iter().for_each(|version| self.push(&key, version)),
            Step::Fill(key, count, version) => {
                (0..count)
                    .for_each(|last| self.push(&[&key[..], &[last.wrapping_mul(37)]].concat(), version));
            }
            Step::PushToEach(start, end, version) => self.push_to_each(&start, end.as_deref(), version),
            Step::RemoveVersions(key, from, to) => {
                // Keys with many versions are picked more often.
                let all: Vec<_> = self.model.iter().flat_map(|key| vec![key; key.1.len()]).collect();
                let Some((key, versions)) = all.get(key.index(all.len().max(1))).copied() else { return };
                let from = from.get(versions).id;
                let to = to.get(versions).id;
                let ids = match from.sub % 3 {
                    0 => from.min(to)..after(from.max(to)),
                    1 => RevisionId::default()..to,
                    _ => from..after(self.last),
                };
                self.remove_versions(&key.clone(), ids);
            }
            Step::RemoveKeys(first, count) => {
                let keys = self.model.keys().skip(first.index(self.model.len().max(1))).take(count);
                for key in keys.cloned().collect::<Vec<_>>() {
                    self.remove_versions(&key, RevisionId::default()..after(self.last));
                }
            }
            Step::TrimBelow(key) => {
                self.index.trim_below::<[u8]>(&key);
                self.model = self.model.split_off(&key);
            }
            Step::Reload => {
                let mut writer = LeafWriter::new(self.index.clone());
                let mut reader = LeafReader::default();
                let mut part = LeafReader::default();
                loop {
                    let mut piece = Vec::new();
                    let is_complete = writer.write(3, 200, &mut piece);
                    if piece.len() % 2 == 0 {
                        reader.append(core::mem::take(&mut part)).expect("the next part");
                    }
                    part.read(&piece).expect("a valid piece");
                    // A damaged piece is rejected, or gives a valid index.
                    for at in (0..piece.len()).step_by(piece.len() / 8 + 1) {
                        let mut damaged = piece.clone();
                        let mut other = LeafReader::default();
                        damaged[at] ^= 1 << (piece.len() % 8);
                        if other.read(&damaged).is_some() {
                            other.finish().0.check_invariants();
                        }
                    }
                    if is_complete {
                        break;
                    }
                }
                reader.append(part).expect("the last part");
                let (index, size) = reader.finish();
                assert_eq!(size.versions, self.model.values().map(Vec::len).sum::<usize>() as u64);
                self.index = index;
            }
            Step::Snapshot => {}
        }
    }

    fn compare(&self) {
        self.index.check_invariants();
        assert_eq!(self.index.sum().entries, self.model.len() as u64);
        for (position, (key, versions)) in (0..).zip(&self.model) {
            let record = self.index.get(key).expect("a key is missing");
            assert_eq!(self.index.nth(position).expect("a position").key_in(&mut Vec::new()), key);
            assert_eq!((&record.key()[..], record.key_len()), (&key[..], key.len()));
            assert_eq!(&record.versions().collect::<Vec<_>>(), versions);
            assert_eq!(record.live(), live(versions));
            for version in versions {
                assert_eq!(record.version(version.id), Some(*version));
                for revision in [Revision(version.id.main.0 - 1), version.id.main] {
                    let expected = versions.iter().rfind(|version| version.id.main <= revision);
                    assert_eq!(record.at(revision).as_ref(), expected);
                }
            }
        }
    }

    fn compare_interval(&self, start: &[u8], end: Option<&[u8]>) {
        assert_eq!(self.index.get(start).is_some(), self.model.contains_key(start));
        let wanted: Vec<&[u8]> =
            self.model.keys().rev().map(|key| &key[..]).chain([start]).chain(end).collect();
        let found = self.index.get_each(&wanted).into_iter().map(|record| record.map(KeyRecord::key));
        assert!(found.eq(wanted.iter().map(|key| self.model.contains_key(*key).then(|| Key::from(*key)))));
        let orders = self.index.records().map(|record| record.cmp_key(start));
        assert!(orders.eq(self.model.keys().map(|key| key[..].cmp(start))));
        let expected = || self.model.iter().filter(|(key, _)| is_within(key, start, end));
        let keys = || expected().map(|(key, _)| Key::from(&key[..]));
        assert!(self.index.range(Some(start), end).map(KeyRecord::key).eq(keys()));
        assert!(self.index.range_back(Some(start), end).map(KeyRecord::key).eq(keys().rev()));
        let lengths = || expected().filter_map(|(_, versions)| Some(u64::from(live(versions)?.length)));
        let count = lengths().count() as u64;
        let entries = expected().count() as u64;
        assert_eq!(self.index.measure(Some(start), end), Sum { count, entries, bytes: lengths().sum() });
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn an_index_equals_its_model_and_its_clones_never_change(
        first in select(&[1, 1 << 32, i64::MAX - (1 << 52)][..]),
        steps in prop::collection::vec(step(), 1..120),
        bounds in prop::collection::vec((key(), prop::option::of(key())), 6),
    ) {
        let mut both = Both { last: first_of(Revision(first)), ..Both::default() };
        let mut snapshots = Vec::new();
        for step in steps {
            snapshots.extend(matches!(step, Step::Snapshot).then(|| both.clone()));
            both.run(step);
            both.index.check_invariants();
        }
        for both in snapshots.iter().chain([&both]) {
            both.compare();
            bounds.iter().for_each(|(start, end)| both.compare_interval(start, end.as_deref()));
        }
    }
}

fn first_version(main: i64) -> Version {
    let id = first_of(Revision(main));
    Version { id, length: 330, saved: 0, checksum: 7, create: id.main, number: 1, lease: LeaseId(0) }
}

#[test]
fn copies_of_a_leaf_share_its_huge_keys() {
    let key = |last| [vec![b'k'; 1_500_000], vec![last]].concat();
    let mut both = Both::default();
    (0..12).for_each(|last| both.push(&key(last), first_version(1)));
    both.run(Step::Reload);
    let snapshot = both.clone();
    both.push(&key(3), first_version(1));
    both.push(b"a", first_version(1));
    for last in 0..12 {
        assert!(Arc::ptr_eq(&both.index.share_key(&key(last)), &snapshot.index.share_key(&key(last))));
    }
    both.compare();
    snapshot.compare();
}

#[test]
fn parts_of_a_checkpoint_are_joined_only_in_their_order() {
    let mut both = Both::default();
    (0..30).for_each(|_| both.push(b"a", first_version(1)));
    (b'b'..b'k').for_each(|key| both.push(&[key], first_version(1)));
    let mut writer = LeafWriter::new(both.index);
    let mut pieces = Vec::new();
    let mut piece = Vec::new();
    while !writer.write(1, 1, &mut piece) {
        pieces.push(core::mem::take(&mut piece));
    }
    let join = |order: &[usize]| {
        let mut whole = LeafReader::default();
        order.iter().try_for_each(|at| {
            let mut part = LeafReader::default();
            part.read(&pieces[*at]).expect("a valid piece");
            whole.append(part)
        })
    };
    // The first and the last piece have a leaf. The others have only older runs of the first key.
    let last = pieces.len() - 1;
    assert_eq!(join(&Vec::from_iter(0..=last)), Some(()));
    for wrong in [&[1][..], &[0, 0], &[0, 2, 1], &[last, 0]] {
        assert_eq!(join(wrong), None, "{wrong:?}");
    }
}

#[test]
fn a_history_of_thousands_of_versions_is_compacted() {
    let mut both = Both::default();
    (0..3_000).for_each(|_| both.push(b"hot", first_version(1)));
    let snapshot = both.clone();
    for main in 1..=3_000 {
        let id = first_of(Revision(main));
        both.remove_versions(b"hot", id..after(id));
        if main % 499 == 0 {
            both.compare();
        }
    }
    assert!(both.index.is_empty());
    snapshot.compare();
}

#[test]
fn a_usual_version_takes_at_most_17_bytes() {
    assert!(first_version(30_000_000_000).pack().len() <= 17);
    // With its two reference counts, the leaf fills a size class of the allocator.
    assert!(size_of::<PackedLeaf>() + 16 <= 320, "{}", size_of::<PackedLeaf>());
}
