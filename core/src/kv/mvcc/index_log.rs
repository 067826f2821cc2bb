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

use super::index::{Index, LeafReader, LeafWriter, Size, Version};
use super::revision_id::{after, first_of};
use crate::storage::codec;
use crate::storage::protobuf::{put_varint, take_varint};
use crate::storage::{ReadFailed, StateReader, Table, WriteBatch};
use crate::types::{Revision, RevisionId};
use alloc::{format, string::String, vec::Vec};
use bytes::Bytes;
use core::ops::ControlFlow;
use serde::{Deserialize, Serialize};

/// Version of the rows' frames.
const ROW_VERSION: u8 = 1;
/// The first byte of a row.
const CHANGES: u8 = 0;
const LEAVES: u8 = 1;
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
const REMOVED_VERSION_BYTES: u64 = 16;

/// The row numbers of a complete checkpoint, from `first` to before `end`. Empty if there is none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub first: u64,
    end: u64,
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
        put_varint(key.len() as u64, &mut self.changes);
        self.changes.extend_from_slice(key);
        self.changes.extend_from_slice(&version.pack());
        if self.changes.len() >= ROW_BYTES {
            self.flush(batch);
            // More changes of a large command follow.
            self.changes.reserve(ROW_BYTES + ROW_BYTES / 8);
        }
    }

    pub const fn note_removed(&mut self, versions: u64) {
        self.backlog_bytes += versions * REMOVED_VERSION_BYTES;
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
        let (key, row) = (self.next_row.to_be_bytes(), codec::framed(ROW_VERSION, [&[kind], body]));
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
            (self.backlog_bytes, self.checkpoint_bytes) = (0, 0);
            (self.next_row, LeafWriter::new(index.clone()))
        });
        let is_ahead = self.checkpoint_bytes > self.backlog_bytes * LEAD_FACTOR;
        let (leaves, mut piece) =
            (if is_ahead { leaves.div_ceil(SMALL_ROW_SHARE) } else { leaves }, Vec::new());
        let is_complete = writer.write(leaves, ROW_BYTES, &mut piece);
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
    /// Rows are missing or damaged, or cannot be read.
    pub fn load<R: StateReader>(
        reader: &R,
        checkpoint: Checkpoint,
        (revision, imported): (Revision, Revision),
    ) -> Result<(Self, Index, Size), ReadFailed> {
        let mut log = Self { next_row: checkpoint.first, checkpoint, ..Self::default() };
        let (mut leaves, mut held) = (LeafReader::default(), Vec::new());
        log.read(reader, &checkpoint.end.to_be_bytes(), |log, kind, body| {
            if kind == CHANGES {
                held.push(body.to_vec());
                return Ok(());
            }
            log.checkpoint_bytes += body.len() as u64;
            leaves.read(body).ok_or_else(|| "malformed leaves".into())
        })?;
        if log.next_row < checkpoint.end {
            return Err(damaged(log.next_row, "the row is missing"));
        }
        let (index, size) = leaves.finish();
        let last = RevisionId { main: index.marks().written.max(Revision(1)), sub: u32::MAX };
        let mut replay = Replay { index, size, last, imported };
        for changes in held {
            log.backlog_bytes += changes.len() as u64;
            replay.add(&changes).map_err(|why| damaged(checkpoint.first, &why))?;
        }
        let read = log.read(reader, &[], |log, kind, body| {
            log.backlog_bytes += body.len() as u64;
            if kind == CHANGES { replay.add(body) } else { Ok(()) }
        });
        read?;
        let last = replay.last.main;
        if last > revision || last.max(imported) < revision {
            let why = format!("the changes end at revision {last}, but the state is at revision {revision}");
            return Err(damaged(log.next_row, &why));
        }
        Ok((log, replay.index, replay.size))
    }

    /// Visits kind and body of the next rows, up to the key `end`.
    fn read<R: StateReader>(
        &mut self,
        reader: &R,
        end: &[u8],
        mut visit: impl FnMut(&mut Self, u8, &[u8]) -> Result<(), String>,
    ) -> Result<(), ReadFailed> {
        let mut read = Ok(());
        reader.scan(Table::IndexLog, &self.next_row.to_be_bytes(), end, &mut |key, row| {
            let number = self.next_row;
            self.next_row += 1;
            let visited = match codec::split(&row, row.len()) {
                _ if key != number.to_be_bytes() => Err("the row is missing".into()),
                Ok((ROW_VERSION, [kind @ (CHANGES | LEAVES), body @ ..], _)) => visit(self, *kind, body),
                Ok(_) => Err("unknown type of row".into()),
                Err(error) => Err(format!("{error}")),
            };
            read = visited.map_err(|why| damaged(number, &why));
            if read.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        read
    }
}

fn damaged(row: u64, why: &str) -> ReadFailed {
    ReadFailed::Damaged(format!("row {row} of the index log: {why}"))
}

/// An index to which the stored changes are added.
struct Replay {
    index: Index,
    size: Size,
    /// The newest change so far.
    last: RevisionId,
    imported: Revision,
}

impl Replay {
    fn add(&mut self, mut changes: &[u8]) -> Result<(), String> {
        while !changes.is_empty() {
            let (key, version) = take_change(&mut changes).ok_or("malformed change")?;
            let (id, last, imported) = (version.id, self.last, self.imported);
            let mut existed = None;
            if id <= last {
                let replaced =
                    self.index.get(key).map(|record| record.newest()).filter(|newest| newest.id == id);
                let replaced = replaced.ok_or_else(|| format!("change {id} follows change {last}"))?;
                self.size -= Size::of(&replaced);
                existed = Some(replaced.live().is_some());
                self.index.remove_versions(key, id..after(id));
            } else {
                let follows = id == after(last) || id == first_of(last.main.next());
                let may_miss =
                    id.main <= imported || (last.main <= imported && id == first_of(imported.next()));
                if !follows && !may_miss {
                    return Err(format!("changes between revisions {last} and {id} are missing"));
                }
                self.last = id;
            }
            let before = self.index.push(key, |before| (version, before.is_some()));
            self.size.push(key, existed.unwrap_or(before), &version);
        }
        Ok(())
    }
}

fn take_change<'a>(changes: &mut &'a [u8]) -> Option<(&'a [u8], Version)> {
    let length = usize::try_from(take_varint(changes)?).ok()?;
    Some((changes.split_off(..length)?, Version::unpack(changes).filter(|version| version.may_follow(None))?))
}
