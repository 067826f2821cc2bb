//! The leaves of the index in a checkpoint. They are stored almost as they are in memory, so that a start
//! neither sorts nor packs keys.
//!
//! ```text
//!   a leaf       0, number of keys, length of the prefix, for each key: lengths of suffix and newest run,
//!                the buffer, for each long key: suffix
//!   older run    1 + position of its key in the previous leaf, run
//! ```
//!
//! The numbers have one byte each. The suffix of a long key and an older run follow their length as a varint.
//! The older runs of a key follow its leaf, oldest first.

use super::{
    KEYS_MAX, KeyRecord, PackedLeaf, RUN_BYTES_MAX, SHORT_KEY_BYTES_MAX, Slot, narrow, size_of_newest,
};
use crate::kv::mvcc::index::{Index, Size, Version};
use crate::kv::mvcc::revision_id::after;
use crate::kv::mvcc::tree::{Leaf as _, Leaves};
use crate::storage::protobuf::{put_string, take_string};
use crate::types::RevisionId;
use alloc::{sync::Arc, vec::Vec};

const LEAF: u8 = 0;
/// Added to the length of the run of a long key.
const LONG_KEY: u8 = 0x80;
const _: () = assert!(RUN_BYTES_MAX < LONG_KEY as usize);

/// Writes the leaves of one index in pieces, and releases each leaf when it is written.
#[derive(Debug)]
pub(crate) struct LeafWriter {
    leaves: Leaves<PackedLeaf>,
    /// A leaf that is written, except for the older runs from this key and this version on.
    unfinished: Option<(Arc<PackedLeaf>, usize, RevisionId)>,
}

impl LeafWriter {
    pub fn new(index: Index) -> Self {
        Self { leaves: index.into_leaves(), unfinished: None }
    }

    /// Appends at most `leaves` leaves to `out`, and stops once it has `bytes`. Returns whether all leaves are
    /// written.
    pub fn write(&mut self, leaves: usize, bytes: usize, out: &mut Vec<u8>) -> bool {
        for _ in 0..leaves {
            let (leaf, first, mut from) = match self.unfinished.take() {
                Some(unfinished) => unfinished,
                None => {
                    let Some(leaf) = self.leaves.next_marked(|_| true) else { return true };
                    write_leaf(&leaf, out);
                    (leaf, 0, RevisionId::default())
                }
            };
            for at in first..leaf.len() {
                let Some(side) = leaf.entry(at).side() else { continue };
                for mut run in side.history.runs_from(from) {
                    let whole = run.0;
                    let Some(newest) = run.next_back().filter(|newest| newest.id >= from) else { continue };
                    out.push(narrow(at + 1));
                    put_string(whole, out);
                    if out.len() >= bytes {
                        self.unfinished = Some((Arc::clone(&leaf), at, after(newest.id)));
                        return false;
                    }
                }
                from = RevisionId::default();
            }
            if out.len() >= bytes {
                break;
            }
        }
        false
    }
}

fn write_leaf(leaf: &PackedLeaf, out: &mut Vec<u8>) {
    out.extend([LEAF, leaf.keys, leaf.prefix]);
    for record in leaf.records() {
        let run_bytes: u8 = narrow(record.run().0.len());
        out.extend([record.slot().suffix, run_bytes + record.long_key().map_or(0, |_| LONG_KEY)]);
    }
    out.extend_from_slice(&leaf.bytes);
    for record in leaf.records().filter(|record| record.long_key().is_some()) {
        put_string(record.suffix(), out);
    }
}

/// Reads the keys that are too long for the buffer of their leaf.
fn read_long_keys(leaf: &mut PackedLeaf, lengths: &[[u8; 2]], piece: &mut &[u8]) -> Option<()> {
    for (at, &[suffix_bytes, _]) in lengths.iter().enumerate().filter(|(_, [_, run])| *run >= LONG_KEY) {
        let key = [leaf.prefix(), take_string(piece)?].concat();
        if suffix_bytes > 0 || key.len() <= SHORT_KEY_BYTES_MAX {
            return None;
        }
        leaf.edit_side(at, |side| side.long_key = Some(key.into()));
    }
    Some(())
}

/// Builds an index from the pieces of a [`LeafWriter`]. A reader may begin at any piece, so that several
/// can share the work.
#[derive(Default)]
pub(crate) struct LeafReader {
    /// The older runs before the first leaf, with the positions of their keys. An earlier reader has their leaf.
    leading: Vec<(usize, Vec<u8>)>,
    leaves: Vec<Arc<PackedLeaf>>,
    size: Size,
    /// The memory of the leaves and runs that were read since a caller last took this number.
    pub new_bytes: u64,
    /// The position of the key that the last older run belonged to, and the newest version of that run.
    older: Option<(usize, Version)>,
    /// A buffer for comparisons.
    key: Vec<u8>,
}

impl LeafReader {
    /// Reads the next piece. `None` if it is malformed.
    pub fn read(&mut self, mut piece: &[u8]) -> Option<()> {
        while let Some(&kind) = piece.split_off_first() {
            match usize::from(kind).checked_sub(1) {
                None => self.read_leaf(&mut piece)?,
                Some(at) if self.leaves.is_empty() => {
                    self.leading.push((at, take_string(&mut piece)?.into()))
                }
                Some(at) => self.read_older_run(at, take_string(&mut piece)?)?,
            }
        }
        Some(())
    }

    /// Adds the work of a reader of the next pieces. `None` if they do not continue the pieces so far.
    pub fn append(&mut self, mut next: Self) -> Option<()> {
        next.leading.into_iter().try_for_each(|(at, run)| self.read_older_run(at, &run))?;
        let Some(first) = next.leaves.first() else { return Some(()) };
        let is_sorted = self.ends_before(first.entry(0));
        self.leaves.append(&mut next.leaves);
        self.size += next.size;
        self.older = next.older;
        is_sorted.then_some(())
    }

    pub fn finish(self) -> (Index, Size) {
        (Index::from_leaves(self.leaves), self.size)
    }

    fn read_leaf(&mut self, piece: &mut &[u8]) -> Option<()> {
        let (&[keys, prefix], rest) = piece.split_first_chunk()?;
        *piece = rest;
        let lengths = piece.split_off(..2 * usize::from(keys)).filter(|_| usize::from(keys) <= KEYS_MAX)?;
        let (lengths, _) = lengths.as_chunks::<2>();
        let mut leaf = PackedLeaf { keys, prefix, ..PackedLeaf::default() };
        let mut end = usize::from(prefix);
        let mut before = None;
        let mut has_long_keys = false;
        let mut is_sorted = true;
        for (at, &[suffix_bytes, run_bytes]) in lengths.iter().enumerate() {
            prefix.checked_add(suffix_bytes)?;
            let (suffix, rest) = piece.get(end..)?.split_at_checked(suffix_bytes.into())?;
            let run = rest.get(..usize::from(run_bytes & !LONG_KEY))?;
            let newest = note_run(&mut leaf, None, run, &mut self.size)?;
            end += suffix.len() + run.len();
            leaf.slots[at] =
                Slot { end: narrow(end), suffix: suffix_bytes, side: 0, size: size_of_newest(&newest) };
            has_long_keys |= run_bytes >= LONG_KEY;
            // Suffixes are short, so this loop is faster than a call.
            is_sorted &= before.replace(suffix).is_none_or(|before: &[u8]| before.iter().lt(suffix));
        }
        leaf.bytes = piece.split_off(..end)?.to_vec();
        if has_long_keys {
            read_long_keys(&mut leaf, lengths, piece)?;
            is_sorted = leaf.records().is_sorted_by(|one, next| one.suffix() < next.suffix());
        }
        is_sorted &= self.ends_before(leaf.records().next()?);
        self.size.key_bytes += leaf.records().map(KeyRecord::existing_key_bytes).sum::<u64>();
        self.older = None;
        self.new_bytes += leaf.marks().memory;
        self.leaves.push(Arc::new(leaf));
        is_sorted.then_some(())
    }

    fn ends_before(&mut self, next: KeyRecord<'_>) -> bool {
        let last = self.leaves.last().and_then(|leaf| leaf.records().next_back());
        last.is_none_or(|last| next.cmp_key(last.key_in(&mut self.key)).is_gt())
    }

    fn read_older_run(&mut self, at: usize, run: &[u8]) -> Option<()> {
        let leaf = Arc::get_mut(self.leaves.last_mut()?).filter(|leaf| at < leaf.len())?;
        let before = self.older.filter(|(key, _)| *key == at).map(|(_, version)| version);
        let newest = note_run(leaf, before, run, &mut self.size)?;
        let next = leaf.entry(at).run().next().filter(|next| newest.id < next.id)?;
        leaf.marks.note(Some(&newest), &next);
        leaf.edit_side(at, |side| side.history.insert(run));
        self.older = Some((at, newest));
        self.new_bytes += run.len() as u64;
        Some(())
    }
}

/// Adds the versions of a run to the marks of its leaf and to `size`. Returns the newest version, or `None` if
/// the run is malformed or does not follow `before`.
#[inline(always)]
fn note_run(
    leaf: &mut PackedLeaf,
    mut before: Option<Version>,
    mut run: &[u8],
    size: &mut Size,
) -> Option<Version> {
    if !(1..=RUN_BYTES_MAX).contains(&run.len()) {
        return None;
    }
    while !run.is_empty() {
        let version = Version::unpack(&mut run).filter(|next| next.may_follow(before.as_ref()))?;
        leaf.marks.note(before.as_ref(), &version);
        *size += Size::of(&version);
        before = Some(version);
    }
    before
}
