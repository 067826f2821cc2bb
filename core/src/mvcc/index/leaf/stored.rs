//! The leaves of the index in a checkpoint. They are stored almost as they are in memory, so that a start
//! neither sorts nor packs keys.
//!
//! ```text
//!   a leaf       0, number of keys, prefix, and for each key: suffix, newest run
//!   older run    1 + position of its key in the previous leaf, run
//! ```
//!
//! Each byte string follows its length as a varint. The older runs of a key follow its leaf, oldest first.

use super::{KEYS_MAX, PackedLeaf, RUN_BYTES_MAX, SHORT_KEY_BYTES_MAX, Slot, narrow, size_of_newest};
use crate::mutant::{Mutant, planted};
use crate::mvcc::index::{Index, Size, Version};
use crate::mvcc::store::after;
use crate::mvcc::tree::{Leaf as _, Leaves};
use crate::protobuf::{put_varint, take_varint};
use crate::types::RevisionId;
use alloc::{sync::Arc, vec::Vec};
use arrayvec::ArrayVec;

const LEAF: u8 = 0;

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
            for at in (first..leaf.len()).filter(|_| !planted(Mutant::CheckpointWithoutOlderRuns)) {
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
    out.extend([LEAF, leaf.keys]);
    put_string(leaf.prefix(), out);
    for record in leaf.records() {
        put_string(record.suffix(), out);
        put_string(record.run().0, out);
    }
}

fn put_string(bytes: &[u8], out: &mut Vec<u8>) {
    put_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn take_string<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_varint(bytes)?).ok()?;
    bytes.split_off(..length)
}

/// Builds an index from the pieces of a [`LeafWriter`].
#[derive(Default)]
pub(crate) struct LeafReader {
    leaves: Vec<Arc<PackedLeaf>>,
    size: Size,
    /// The position of the key that the last older run belonged to, and the newest version of that run.
    older: Option<(usize, Version)>,
}

impl LeafReader {
    /// Reads the next piece. `None` if it is malformed.
    pub fn read(&mut self, mut piece: &[u8]) -> Option<()> {
        while let Some(&kind) = piece.split_off_first() {
            match usize::from(kind).checked_sub(1) {
                None => self.read_leaf(&mut piece)?,
                Some(at) => self.read_older_run(at, take_string(&mut piece)?)?,
            }
        }
        Some(())
    }

    pub fn finish(self) -> (Index, Size) {
        (Index::from_leaves(self.leaves), self.size)
    }

    fn read_leaf(&mut self, piece: &mut &[u8]) -> Option<()> {
        let (keys, prefix) = (*piece.split_off_first()?, take_string(piece)?);
        let mut records = ArrayVec::<_, KEYS_MAX>::new();
        for _ in 0..keys {
            records.try_push((take_string(piece)?, take_string(piece)?)).ok()?;
        }
        let in_buffer = |suffix: &[u8]| prefix.len() + suffix.len() <= SHORT_KEY_BYTES_MAX;
        let record_bytes =
            records.iter().map(|(suffix, run)| usize::from(in_buffer(suffix)) * suffix.len() + run.len());
        let bytes = Vec::with_capacity(prefix.len() + record_bytes.sum::<usize>());
        let mut leaf = PackedLeaf { prefix: prefix.len().try_into().ok()?, bytes, ..PackedLeaf::default() };
        leaf.bytes.extend_from_slice(prefix);
        for (at, (suffix, run)) in records.iter().enumerate() {
            let newest = note_run(&mut leaf, None, run, &mut self.size)?;
            let short = if in_buffer(suffix) { *suffix } else { &[] };
            leaf.bytes.extend_from_slice(short);
            leaf.bytes.extend_from_slice(run);
            let (end, size) = (narrow(leaf.bytes.len()), size_of_newest(&newest));
            leaf.slots[at] = Slot { end, suffix: narrow(short.len()), side: 0, size };
            leaf.keys += 1;
            if !in_buffer(suffix) {
                leaf.edit_side(at, |side| side.long_key = Some([prefix, suffix].concat().into()));
            }
        }
        let first = leaf.records().next()?;
        let previous = self.leaves.last().and_then(|previous| previous.records().next_back());
        let is_sorted = records.is_sorted_by(|(one, _), (next, _)| one < next)
            && previous.is_none_or(|previous| previous.key_bytes().lt(first.key_bytes()));
        self.older = None;
        self.leaves.push(Arc::new(leaf));
        is_sorted.then_some(())
    }

    fn read_older_run(&mut self, at: usize, run: &[u8]) -> Option<()> {
        let leaf = Arc::get_mut(self.leaves.last_mut()?).filter(|leaf| at < leaf.len())?;
        let before = self.older.filter(|(key, _)| *key == at).map(|(_, version)| version);
        let newest = note_run(leaf, before, run, &mut self.size)?;
        let next = leaf.entry(at).run().next().filter(|next| newest.id < next.id)?;
        leaf.marks.note(Some(&newest), &next);
        leaf.edit_side(at, |side| side.history.insert(run));
        self.older = Some((at, newest));
        Some(())
    }
}

/// Adds the versions of a run to the marks of its leaf and to `size`. Returns the newest version, or `None` if
/// the run is malformed or does not follow `before`.
#[inline]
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
