//! The stored form of the index, from which a start builds the index without reading a value.
//!
//! ```text
//!   row number   0   1   2   3   4   5   6   7   8   9
//!                c   c   L   c   L   L   c   c   L   c      c  changes      L  leaves
//!                ╰─┬─╯   ╰── checkpoint ─╯       ╰ of a checkpoint that is not complete
//!                 dropped
//! ```
//!
//! Each batch appends the keys and versions of its changes. From time to time, background work appends a
//! *checkpoint*: the leaves of the index at one instant, in many rows. The last of these rows is stored
//! together with the position of the checkpoint. A start reads these leaves, and adds all changes since the
//! checkpoint's first row. Compactions are not recorded, because a start repeats the last one.

use super::allowance::Allowance;
use super::deletion::Piece;
use super::index::{Index, LeafReader, LeafWriter, Size, Version};
use super::revision_id::{after, first_of};
use crate::storage::codec;
use crate::storage::protobuf::{put_string, take_string};
use crate::storage::{ReadFailed, StateReader, Table, WriteBatch};
use crate::types::{Revision, RevisionId};
use alloc::{format, string::String, vec::Vec};
use bytes::Bytes;
use core::ops::{ControlFlow, Range};
use serde::{Deserialize, Serialize};

/// Version of the rows' frames.
const ROW_VERSION: u8 = 1;
/// The first byte of a row.
const CHANGES: u8 = 0;
const LEAVES: u8 = 1;
/// A [`Piece`] takes the place of the changes of its keys.
const PIECE: u8 = 2;
/// A row ends with the change or leaf that reaches this size.
const ROW_BYTES: usize = 256 << 10;
/// A checkpoint is due when the backlog has this fraction of the last checkpoint's size. A start needs much
/// longer for a byte of changes than for a byte of leaves.
const BACKLOG_SHARE: u64 = 8;
/// A checkpoint is written in small rows while it stays this many times ahead of the backlog. At full speed, it
/// would occupy the disk for seconds.
const LEAD_FACTOR: u64 = 32;
const SMALL_ROW_SHARE: usize = 8;
/// A version that a compaction has removed counts as this much backlog, because a start removes it again.
/// So does a tombstone of a piece.
const REMOVED_VERSION_BYTES: u64 = 16;
/// A start reads a checkpoint in at most this many parts, which threads can share.
const PARTS_MAX: u64 = 256;
const PART_ROWS_MIN: u64 = 2;
/// A start collects about this size of changes, and adds them in key order. In the order of their revisions, each
/// change would wait for the memory at each level of a large index.
pub(crate) const SORTED_BYTES_MAX: usize = 8 << 20;
/// Fewer changes are not worth sorting.
const SORTED_CHANGES_MIN: usize = 10_000;
/// A start adds this many changes between two looks at the memory of the index.
const UNMEASURED_CHANGES: usize = 64;

/// The row numbers of a complete checkpoint, from `first` to before `end`. Empty if there is none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub first: u64,
    end: u64,
}

impl Checkpoint {
    /// The row numbers of each part.
    fn parts(self) -> Vec<Range<u64>> {
        let rows = self.end.saturating_sub(self.first).div_ceil(PARTS_MAX).max(PART_ROWS_MIN);
        let start = |part: u64| self.first.saturating_add(part.saturating_mul(rows)).min(self.end);
        (0..PARTS_MAX).map(|part| start(part)..start(part + 1)).take_while(|rows| !rows.is_empty()).collect()
    }
}

/// Appends rows to [`Table::IndexLog`].
#[derive(Debug, Default)]
pub(crate) struct IndexLog {
    next_row: u64,
    /// The changes for the next row. Each is the length of its key, the key, and the packed version.
    changes: Vec<u8>,
    /// The work that a start has in addition to the newest checkpoint, which may be incomplete.
    backlog_bytes: u64,
    pub checkpoint: Checkpoint,
    /// The size of the newest checkpoint so far.
    checkpoint_bytes: u64,
    /// The first row and the remaining leaves of an incomplete checkpoint.
    writing: Option<(u64, LeafWriter)>,
}

impl IndexLog {
    /// Records a new version. An import may also record a key's newest version again, to replace it.
    pub fn note(&mut self, key: &[u8], version: &Version, batch: &mut WriteBatch) {
        put_string(key, &mut self.changes);
        self.changes.extend_from_slice(&version.pack());
        if self.changes.len() >= knob!(ROW_BYTES, 300) {
            self.flush(batch);
            // More changes of a large command follow.
            self.changes.reserve(knob!(ROW_BYTES, 300) + knob!(ROW_BYTES, 300) / 8);
        }
    }

    pub fn note_piece(&mut self, piece: &Piece, batch: &mut WriteBatch) {
        self.flush(batch);
        self.append(PIECE, &postcard::to_allocvec(piece).expect("serialising to memory"), batch);
        self.note_removed(piece.keys.into(), 0);
    }

    /// Until the next checkpoint, a start and the receiver of a snapshot still need the `freed_bytes` of memory.
    pub fn note_removed(&mut self, versions: u64, freed_bytes: u64) {
        self.backlog_bytes += freed_bytes.max(versions * REMOVED_VERSION_BYTES);
    }

    /// Adds the recorded changes to the batch. It must be the batch that has their rows.
    pub fn flush(&mut self, batch: &mut WriteBatch) {
        let changes = core::mem::take(&mut self.changes);
        if !changes.is_empty() {
            self.backlog_bytes += self.append(CHANGES, &changes, batch);
        }
    }

    /// Returns the size of the row.
    fn append(&mut self, kind: u8, body: &[u8], batch: &mut WriteBatch) -> u64 {
        let key = self.next_row.to_be_bytes();
        let row = codec::framed(ROW_VERSION, [&[kind], body]);
        let bytes = row.len() as u64;
        batch.put(Table::IndexLog, Bytes::copy_from_slice(&key), row);
        self.next_row += 1;
        bytes
    }

    /// Whether a checkpoint is incomplete or due. None is due before the backlog exceeds `least_bytes`.
    pub fn has_work(&self, least_bytes: u64) -> bool {
        // An index of medium size starts quickly in any case, so it may save half of its checkpoints.
        let least_bytes = (self.checkpoint_bytes / 2).clamp(least_bytes, least_bytes.saturating_mul(2));
        self.writing.is_some() || self.backlog_bytes > least_bytes.max(self.checkpoint_bytes / BACKLOG_SHARE)
    }

    /// Adds the next row of a checkpoint to the batch, with at most `leaves` leaves. Begins a checkpoint of
    /// `index` if necessary. Returns the checkpoint once it is complete; the caller must store it in this batch.
    pub fn write_leaves(
        &mut self,
        index: &Index,
        leaves: usize,
        batch: &mut WriteBatch,
    ) -> Option<Checkpoint> {
        let (first, mut writer) = self.writing.take().unwrap_or_else(|| {
            self.flush(batch);
            self.backlog_bytes = 0;
            self.checkpoint_bytes = 0;
            (self.next_row, LeafWriter::new(index.clone()))
        });
        let is_ahead = self.checkpoint_bytes > self.backlog_bytes * LEAD_FACTOR;
        let leaves = if is_ahead { leaves.div_ceil(SMALL_ROW_SHARE) } else { leaves };
        let mut piece = Vec::new();
        let is_complete = writer.write(leaves, knob!(ROW_BYTES, 300), &mut piece);
        self.checkpoint_bytes += self.append(LEAVES, &piece, batch);
        self.writing = (!is_complete).then_some((first, writer));
        is_complete.then(|| {
            self.checkpoint = Checkpoint { first, end: self.next_row };
            self.checkpoint
        })
    }

    /// Builds the index of a state that has reached `revision`. Only changes up to `imported` may be missing.
    ///
    /// # Errors
    /// Rows are missing or damaged, cannot be read, or exceed the allowance.
    pub fn load<R: StateReader>(
        reader: &R,
        checkpoint: Checkpoint,
        (revision, imported): (Revision, Revision),
        allowance: &Allowance,
    ) -> Result<(Self, Index, Size), ReadFailed> {
        let mut log = Self { next_row: checkpoint.first, checkpoint, ..Self::default() };
        let mut leaves = LeafReader::default();
        let mut held = Vec::new();
        let parts = checkpoint.parts();
        for (rows, part) in
            parts.iter().zip(R::read_each(&parts, |rows| Part::read(reader, rows, allowance))?)
        {
            leaves.append(part.leaves).ok_or_else(|| damaged(rows.start, "malformed leaves"))?;
            held.extend(part.changes);
            log.checkpoint_bytes += part.leaf_bytes;
            log.next_row = rows.end;
        }
        let (index, size) = leaves.finish();
        let last = RevisionId { main: index.marks().written.max(Revision(1)), sub: u32::MAX };
        let counted_bytes = index.marks().memory;
        let mut replay =
            Replay { index, size, last, imported, waiting: Vec::new(), allowance, counted_bytes };
        for (kind, body) in held {
            log.backlog_bytes += replay.add(kind, &body)?;
        }
        let read = read_rows(reader, &mut log.next_row, &[], |_, kind, body| {
            replay.add(kind, body).map(|bytes| log.backlog_bytes += bytes)
        });
        replay.flush()?;
        read?;
        let last = replay.last.main;
        if last > revision || last.max(imported) < revision {
            let why = format!("the changes end at revision {last}, but the state is at revision {revision}");
            return Err(damaged(log.next_row, &why));
        }
        Ok((log, replay.index, replay.size))
    }
}

/// The content of some consecutive rows of a checkpoint.
#[derive(Default)]
struct Part {
    leaves: LeafReader,
    leaf_bytes: u64,
    /// Kind and body of the rows between those of leaves.
    changes: Vec<(u8, Vec<u8>)>,
}

impl Part {
    fn read<R: StateReader>(
        reader: &R,
        rows: &Range<u64>,
        allowance: &Allowance,
    ) -> Result<Self, ReadFailed> {
        let mut part = Self::default();
        let mut next_row = rows.start;
        read_rows(reader, &mut next_row, &rows.end.to_be_bytes(), |row, kind, body| {
            if kind != LEAVES {
                part.changes.push((kind, body.to_vec()));
                return Ok(());
            }
            part.leaf_bytes += body.len() as u64;
            part.leaves.read(body).ok_or_else(|| damaged(row, "malformed leaves"))?;
            allowance.take(core::mem::take(&mut part.leaves.new_bytes))
        })?;
        if next_row < rows.end { Err(damaged(next_row, "the row is missing")) } else { Ok(part) }
    }
}

/// Visits number, kind and body of the rows from `next_row` to before the key `end`, and advances `next_row`.
fn read_rows<R: StateReader>(
    reader: &R,
    next_row: &mut u64,
    end: &[u8],
    mut visit: impl FnMut(u64, u8, &[u8]) -> Result<(), ReadFailed>,
) -> Result<(), ReadFailed> {
    let mut read = Ok(());
    reader.scan(Table::IndexLog, &next_row.to_be_bytes(), end, &mut |key, row| {
        let number = *next_row;
        *next_row += 1;
        read = match codec::split(&row, row.len()) {
            _ if key != number.to_be_bytes() => Err(damaged(number, "the row is missing")),
            Ok((ROW_VERSION, [kind @ (CHANGES | LEAVES | PIECE), body @ ..], _)) => {
                visit(number, *kind, body)
            }
            Ok(_) => Err(damaged(number, "unknown type of row")),
            Err(error) => Err(damaged(number, &format!("{error}"))),
        };
        if read.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    read
}

fn damaged(row: u64, why: &str) -> ReadFailed {
    ReadFailed::Damaged(format!("row {row} of the index log: {why}"))
}

fn damaged_changes(why: String) -> ReadFailed {
    ReadFailed::Damaged(String::from("the index log: ") + &why)
}

/// An index to which the stored changes are added.
struct Replay<'a> {
    index: Index,
    size: Size,
    /// The newest change so far.
    last: RevisionId,
    imported: Revision,
    /// Changes that are not in the index yet, as they were stored.
    waiting: Vec<u8>,
    allowance: &'a Allowance,
    /// The memory of the index, as far as the allowance knows it.
    counted_bytes: u64,
}

/// A stored change. The version stays packed, so that sorting moves few bytes.
struct Change<'a> {
    key: &'a [u8],
    version: &'a [u8],
    /// Whether it replaces the newest version of its key.
    replaces: bool,
}

impl Replay<'_> {
    /// Returns the backlog of the row.
    fn add(&mut self, kind: u8, body: &[u8]) -> Result<u64, ReadFailed> {
        if kind == PIECE || self.waiting.len() + body.len() > knob!(SORTED_BYTES_MAX, 2_000) {
            self.flush()?;
        }
        match kind {
            CHANGES => self.waiting.extend_from_slice(body),
            PIECE => return self.add_piece(body).map_err(damaged_changes),
            _ => {}
        }
        Ok(body.len() as u64)
    }

    fn add_piece(&mut self, body: &[u8]) -> Result<u64, String> {
        let before = self.last;
        let malformed = || format!("the deletion after {before} is malformed, or its keys are missing");
        let piece: Piece = postcard::from_bytes(body).map_err(|_| malformed())?;
        let last = piece.last().filter(|_| piece.first > before).ok_or_else(malformed)?;
        self.advance_to(piece.first)?;
        self.last = last;
        let is_whole = piece.repeat(&mut self.index, &mut self.size);
        is_whole.then(|| u64::from(piece.keys) * REMOVED_VERSION_BYTES).ok_or_else(malformed)
    }

    /// Checks that no change is missing before this one.
    fn advance_to(&mut self, id: RevisionId) -> Result<(), String> {
        let last = self.last;
        let imported = self.imported;
        let follows = id == after(last) || id == first_of(last.main.next());
        let may_miss = id.main <= imported || (last.main <= imported && id == first_of(imported.next()));
        if !follows && !may_miss {
            return Err(format!("changes between revisions {last} and {id} are missing"));
        }
        self.last = id;
        Ok(())
    }

    /// Adds the waiting changes to the index.
    fn flush(&mut self) -> Result<(), ReadFailed> {
        let waiting = core::mem::take(&mut self.waiting);
        let mut rest = &waiting[..];
        let mut changes = Vec::new();
        while !rest.is_empty() {
            changes.push(self.take_change(&mut rest).map_err(damaged_changes)?);
        }
        if changes.len() >= knob!(SORTED_CHANGES_MIN, 2) {
            // The changes of one key keep their order.
            changes.sort_by_key(|change| change.key);
        }
        for (number, change) in changes.into_iter().enumerate() {
            if number % UNMEASURED_CHANGES == 0 {
                self.count_memory()?;
            }
            self.push(change).map_err(damaged_changes)?;
        }
        self.count_memory()
    }

    fn count_memory(&mut self) -> Result<(), ReadFailed> {
        let new_bytes = self.index.marks().memory.saturating_sub(self.counted_bytes);
        self.counted_bytes += new_bytes;
        self.allowance.take(new_bytes)
    }

    /// Removes a change from the front of `changes`, and checks that none is missing before it.
    fn take_change<'a>(&mut self, changes: &mut &'a [u8]) -> Result<Change<'a>, String> {
        let last = self.last;
        let malformed = || format!("the change after {last} is malformed");
        let key = take_string(changes).ok_or_else(malformed)?;
        let version = *changes;
        let id =
            Version::unpack(changes).filter(|version| version.may_follow(None)).ok_or_else(malformed)?.id;
        let replaces = id <= last;
        if !replaces {
            self.advance_to(id)?;
        }
        Ok(Change { key, version, replaces })
    }

    fn push(&mut self, Change { key, mut version, replaces }: Change<'_>) -> Result<(), String> {
        let version = Version::unpack(&mut version).expect("the version was unpacked before");
        let id = version.id;
        let mut existed = None;
        if replaces {
            let replaced = self.index.get(key).map(|record| record.newest()).filter(|newest| newest.id == id);
            let replaced = replaced.ok_or_else(|| format!("change {id} follows a later change"))?;
            self.size -= Size::of(&replaced);
            existed = Some(replaced.live().is_some());
            self.index.remove_versions(key, id..after(id));
        }
        let before = self.index.push(key, |before| (version, before.is_some()));
        self.size.push(key, existed.unwrap_or(before), &version);
        Ok(())
    }
}
