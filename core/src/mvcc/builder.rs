//! Builds an index from stored versions that arrive ordered by revision, not by key.
//!
//! Inserting a million keys one by one walks the tree once per key, and each step of such a walk is a cache
//! miss. Instead, versions are sorted in runs that fit into the cache, and the runs are merged into a tree
//! that is built from left to right. A sorted run is packed, and is freed while it is merged, so loading
//! needs little more memory than the index.

use super::index::{Index, PackedLeaf, Version, shared_front};
use super::tree::Leaf as _;
use crate::protobuf::{put_varint, take_varint};
use alloc::{
    boxed::Box,
    collections::{BinaryHeap, VecDeque, binary_heap::PeekMut},
    vec::Vec,
};
use core::{cmp::Ordering, ops::Range};

/// A run ends with this many versions, or with this many bytes of keys.
const RUN_VERSIONS: usize = 16_384;
const RUN_KEY_BYTES: usize = 8 << 20;
/// A run is freed in blocks of about this size.
const BLOCK_BYTES: usize = 8 << 10;

/// Collects versions. The versions of a key must arrive oldest first.
#[derive(Debug, Default)]
pub(super) struct IndexBuilder {
    /// Later runs have later versions of a key.
    runs: Vec<Blocks>,
    /// The prefix that all keys of `runs` share.
    prefix: Vec<u8>,
    /// The versions of the next run, with the places of their keys in `keys`.
    open: Vec<(Range<usize>, Version)>,
    keys: Vec<u8>,
}

/// A run, ordered by key and, within a key, by revision. Each element is the number of bytes that its key
/// shares with the key before, the number of its other bytes, these bytes, and the packed version.
type Blocks = VecDeque<Box<[u8]>>;

impl IndexBuilder {
    pub fn push(&mut self, key: &[u8], version: Version) {
        self.open.push((self.keys.len()..self.keys.len() + key.len(), version));
        self.keys.extend_from_slice(key);
        if self.open.len() == RUN_VERSIONS || self.keys.len() >= RUN_KEY_BYTES {
            self.close_run();
        }
    }

    pub fn build(mut self) -> Index {
        self.close_run();
        let shared = self.prefix.len();
        let head = |(run, blocks)| {
            let mut head = Head { number: 0, key: Vec::new(), run, blocks, offset: 0 };
            head.read_key(shared).then_some(head)
        };
        let mut heads: BinaryHeap<Head> = self.runs.into_iter().enumerate().filter_map(head).collect();
        let mut leaf = PackedLeaf::for_loading();
        Index::from_leaves(core::iter::from_fn(|| {
            while let Some(mut head) = heads.peek_mut() {
                match leaf.len().checked_sub(1).filter(|last| leaf.entry(*last).cmp_key(&head.key).is_eq()) {
                    Some(last) => leaf.push(last, &head.read_version()),
                    None if leaf.len() == PackedLeaf::MAX => break,
                    None => {
                        let version = head.read_version();
                        leaf.insert(leaf.len(), &head.key, &version);
                    }
                }
                if !head.read_key(shared) {
                    PeekMut::pop(head);
                }
            }
            (leaf.len() > 0).then(|| leaf.take())
        }))
    }

    fn close_run(&mut self) {
        let key = |at: usize| &self.keys[self.open[at].0.clone()];
        let Some(shared) = (0..self.open.len()).map(|at| shared_front(key(0), key(at))).min() else { return };
        if self.runs.is_empty() {
            self.prefix = key(0).to_vec();
        }
        self.prefix.truncate(shared_front(&self.prefix, &key(0)[..shared]));
        // Most comparisons end within the first eight bytes. A key's versions keep their order.
        let mut order: Vec<_> = (0..self.open.len()).map(|at| (number_of(&key(at)[shared..]), at)).collect();
        order.sort_unstable_by_key(|(number, _)| *number);
        for equal in order.chunk_by_mut(|(a, _), (b, _)| a == b) {
            equal.sort_unstable_by_key(|(_, at)| (&key(*at)[shared..], *at));
        }
        let (mut blocks, mut block, mut before) = (Blocks::new(), Vec::new(), &[][..]);
        for (_, at) in order {
            if block.len() >= BLOCK_BYTES {
                blocks.push_back(block[..].into());
                block.clear();
            }
            let kept = shared_front(before, key(at));
            before = key(at);
            put_varint(kept as u64, &mut block);
            put_varint((before.len() - kept) as u64, &mut block);
            block.extend_from_slice(&before[kept..]);
            block.extend_from_slice(&self.open[at].1.pack());
        }
        blocks.push_back(block.into());
        self.runs.push(blocks);
        self.open.clear();
        self.keys.clear();
    }
}

/// The first eight bytes as a number, ordered like the keys.
fn number_of(key: &[u8]) -> u64 {
    let mut front = [0; 8];
    let length = key.len().min(front.len());
    front[..length].copy_from_slice(&key[..length]);
    u64::from_be_bytes(front)
}

/// The next key of a run, and the rest of the run.
struct Head {
    /// [`number_of`] the key after the prefix that all keys share.
    number: u64,
    key: Vec<u8>,
    run: usize,
    blocks: Blocks,
    /// Bytes of the first block that were read.
    offset: usize,
}

impl Head {
    /// Returns `false` at the end of the run. All keys share `shared` bytes.
    fn read_key(&mut self, shared: usize) -> bool {
        let Some(block) = self.blocks.front() else { return false };
        let mut rest = &block[self.offset..];
        let mut length =
            || take_varint(&mut rest).and_then(|length| length.try_into().ok()).expect("a length");
        let (kept, added): (usize, usize) = (length(), length());
        self.key.truncate(kept);
        self.key.extend_from_slice(&rest[..added]);
        self.offset = block.len() - rest.len() + added;
        self.number = number_of(&self.key[shared..]);
        true
    }

    fn read_version(&mut self) -> Version {
        let mut rest = &self.blocks[0][self.offset..];
        let version = Version::unpack(&mut rest);
        self.offset = self.blocks[0].len() - rest.len();
        if rest.is_empty() {
            self.blocks.pop_front();
            self.offset = 0;
        }
        version
    }
}

/// Reversed, because [`BinaryHeap`] returns the greatest element first: the smallest key comes first, and its
/// oldest version before newer ones.
impl Ord for Head {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        other.number.cmp(&self.number).then_with(|| other.key.cmp(&self.key).then(other.run.cmp(&self.run)))
    }
}
impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl PartialEq for Head {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}
impl Eq for Head {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LeaseId, Revision, RevisionId};
    use alloc::format;
    use rand_chacha::ChaCha20Rng;
    use rand_core::{RngCore, SeedableRng};

    /// Builds an index both ways from random changes to at most `keys` keys and compares the two.
    fn compare(seed: u64, keys: u64, changes: i64) {
        let mut chance = ChaCha20Rng::seed_from_u64(seed);
        let (mut builder, mut inserted) = (IndexBuilder::default(), Index::default());
        for main in 2..2 + changes {
            // Keys of several lengths, some a prefix of others.
            let number = chance.next_u64() % keys;
            let mut key = format!("key/{number}").into_bytes();
            key.resize(
                key.len() + usize::try_from(number % 5).expect("small") * 7,
                if number.is_multiple_of(2) { b'x' } else { 0 },
            );
            let id = RevisionId { main: Revision(main), sub: chance.next_u32() % 3 };
            let number = i64::from(chance.next_u32() % 4);
            let version = Version {
                id,
                length: chance.next_u32() % 900,
                create: Revision(main),
                number,
                lease: LeaseId(number),
            };
            builder.push(&key, version);
            inserted.push(&key, |_| (version, ()));
        }
        let built = builder.build();
        built.check_invariants();
        assert_eq!(built.sum(), inserted.sum(), "seed {seed}");
        let mut expected = inserted.records();
        for record in built.records() {
            let (key, other) = (record.key(), expected.next().expect("an unexpected key"));
            assert_eq!(key, other.key(), "seed {seed}");
            assert!(record.versions().eq(other.versions()), "seed {seed}: versions of {key:?}");
        }
        assert!(expected.next().is_none(), "seed {seed}: a key is missing");
    }

    #[test]
    fn a_built_index_equals_one_with_inserted_keys() {
        for seed in 0..40 {
            compare(seed, 1 + seed * seed, 1 + i64::try_from(seed * 50).expect("small"));
        }
    }

    #[test]
    fn a_key_with_versions_in_several_runs_is_merged() {
        let runs = i64::try_from(RUN_VERSIONS).expect("small");
        compare(100, 3, 3 * runs + 1);
        compare(101, 20_000, 3 * runs);
        compare(102, u64::MAX, runs + 1);
    }

    #[test]
    fn an_index_without_versions_is_empty() {
        assert!(IndexBuilder::default().build().first().is_none());
    }
}
