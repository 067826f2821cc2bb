//! Sends a whole state from one member to another, in chunks of rows. The sender is in [`outgoing`], the
//! receiver in [`incoming`]. Both belong to the state half, so a transfer and the log never wait for each
//! other.

mod incoming;
mod outgoing;

pub(super) use incoming::{Incoming, Received};
pub(super) use outgoing::Outgoing;

use super::io::{StateEffect, ToLogHalf};
use crate::consensus::{Chunk, Snapshot, SnapshotMessage};
use crate::kv::mvcc::{index::Index, row::Row, store::successor};
use crate::storage::{Position, ReadFailed, StateReader, Table, parse_revision_key};
use crate::types::{LogId, MemberId, Revision, SnapshotId, StateNumber};
use alloc::{collections::VecDeque, string::String, vec::Vec};
use bytes::Bytes;
use core::{ops::ControlFlow, time::Duration};
use serde::{Deserialize, Serialize};

/// The other side of a transfer is silent after this many times [`SnapshotLimits::retry`].
const PATIENCE: u32 = 4;

/// Limits of a transfer.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotLimits {
    /// Size of the rows in one chunk. The last row of a chunk may exceed this size.
    pub chunk_bytes: usize,
    /// Size of the chunks that a member has not stored yet. A larger chunk is sent alone.
    pub window_bytes: usize,
    /// Minimum pause between two chunk reads for a member. It leaves disk and network to other work.
    pub pause: Duration,
    /// Interval after which an unanswered message is repeated.
    pub retry: Duration,
    /// Time without a request after which a sender gives up, and time without an answer after which a
    /// receiver forgets the sender.
    pub idle: Duration,
    /// Time without progress after which a sender releases the state, because a pinned state keeps compacted
    /// rows on disk.
    pub stall: Duration,
}

impl Default for SnapshotLimits {
    fn default() -> Self {
        Self {
            chunk_bytes: 256 << 10,
            window_bytes: 8 << 20,
            pause: Duration::from_millis(2),
            retry: Duration::from_millis(500),
            idle: Duration::from_secs(60),
            stall: Duration::from_secs(3_600),
        }
    }
}

/// Events for logs and metrics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SnapshotEvent {
    /// A state is pinned for another member.
    Sending {
        /// The receiver.
        to: MemberId,
        /// The last entry that the snapshot has applied.
        last: LogId,
    },
    /// A chunk is on its way.
    SentChunk {
        /// The receiver.
        to: MemberId,
        /// The size of the chunk.
        bytes: usize,
    },
    /// This member no longer sends its state.
    SendingEnded {
        /// The receiver.
        to: MemberId,
        /// False if this member gave up: the receiver was silent or made no progress for too long, or this
        /// member's state has diverged.
        over: bool,
    },
    /// This member has accepted an offer.
    Receiving {
        /// The sender.
        from: MemberId,
        /// The last entry that the snapshot has applied.
        last: LogId,
        /// Whether rows that an earlier incarnation has received are kept, and not requested again.
        resumed: bool,
    },
    /// A chunk has arrived intact.
    ReceivedChunk {
        /// The size of the chunk.
        bytes: usize,
        /// Whether the state is now complete, and will replace this member's.
        last: bool,
    },
    /// A chunk differs from what the sender read. It is requested again.
    ReceivedBad {
        /// The sender.
        from: MemberId,
        /// The damage, for the process log.
        what: String,
    },
    /// The state could not be stored, or is damaged. The next offer starts from the beginning.
    NotStored {
        /// The error, for the process log.
        reason: String,
    },
    /// The snapshot is not needed, because this member has reached the entry `last` through its log.
    NotNeeded {
        /// The last entry that the snapshot has applied.
        last: LogId,
    },
    /// The received state is now the current one.
    Installed {
        /// The last entry that the snapshot has applied.
        last: LogId,
        /// The number of its directory.
        state: StateNumber,
    },
}

/// A read from the pinned state, for a thread that may block. [`Self::run`] returns the answer.
#[derive(Clone, Debug)]
pub struct ReadChunk<R: StateReader> {
    /// The receiver.
    pub to: MemberId,
    /// The pinned state.
    pub snapshot: SnapshotId,
    run: u64,
    reader: R,
    needed: Needed,
    after: Option<Position>,
    bytes: usize,
}

/// Tells the rows of a pinned state from its garbage.
#[derive(Clone, Debug)]
struct Needed {
    /// It may be newer than the state, but has lost no version that the state needs.
    index: Index,
    compact_revision: Revision,
}

impl Needed {
    /// A malformed row is none, so that the receiver reports it.
    fn is_garbage(&self, key: &[u8], row: &Bytes) -> bool {
        let Some(id) = parse_revision_key(key).filter(|id| id.main < self.compact_revision) else {
            return false;
        };
        Row::parse(row.clone()).is_some_and(|row| {
            let read = self.index.get(row.key()).and_then(|record| record.live_at(self.compact_revision));
            read.is_none_or(|read| read.id != id)
        })
    }
}

/// The answer to a [`ReadChunk`].
#[derive(Clone, PartialEq, Debug)]
pub struct ChunkRead {
    /// The receiver.
    pub to: MemberId,
    /// The pinned state.
    pub snapshot: SnapshotId,
    run: u64,
    part: Result<Part, ReadFailed>,
}

/// A chunk that is ready to be sent.
#[derive(Clone, PartialEq, Debug)]
struct Part {
    chunk: Chunk,
    /// The position of its last row.
    through: Option<Position>,
    last: bool,
}

impl<R: StateReader> ReadChunk<R> {
    /// Reads the rows of one chunk. A failure is part of the result.
    #[must_use]
    pub fn run(self) -> ChunkRead {
        let rows = read_rows(&self.reader, &self.needed, self.after, self.bytes);
        let part = rows.map(|rows| Part { chunk: rows.encode(), through: rows.through(), last: rows.last });
        ChunkRead { to: self.to, snapshot: self.snapshot, run: self.run, part }
    }
}

/// Chunks that the receiver has not stored yet, oldest first. Sender and receiver have one each, bounded by
/// [`SnapshotLimits::window_bytes`].
#[derive(Debug, Default)]
struct Window {
    /// The position of each chunk's last row, and the chunk's size.
    chunks: VecDeque<(Option<Position>, usize)>,
    bytes: usize,
}

impl Window {
    fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    fn has_room(&self, bytes: usize, limit: usize) -> bool {
        self.chunks.is_empty() || self.bytes + bytes <= limit
    }

    fn push(&mut self, through: Option<Position>, bytes: usize) {
        self.chunks.push_back((through, bytes));
        self.bytes += bytes;
    }

    /// Removes the oldest chunk, which is stored. Returns the position of its last row.
    fn pop(&mut self) -> Option<Position> {
        let (through, bytes) = self.chunks.pop_front()?;
        self.bytes -= bytes;
        through
    }

    /// Removes all chunks through that row, which are stored. Returns whether there were any.
    fn pop_through(&mut self, stored: &Option<Position>) -> bool {
        let before = self.chunks.len();
        while self.chunks.front().is_some_and(|(through, _)| through <= stored) {
            self.pop();
        }
        self.chunks.len() < before
    }
}

/// The content of a chunk, encoded with postcard.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rows {
    /// The position of the row before the first; `None` at the beginning.
    pub after: Option<Position>,
    /// Table, key and value.
    pub rows: Vec<(Table, Bytes, Bytes)>,
    /// Whether these are the last rows.
    pub last: bool,
}

impl Rows {
    /// The position of the last row that the receiver has after these.
    #[must_use]
    pub fn through(&self) -> Option<Position> {
        self.rows
            .last()
            .map(|(table, key, _)| Position { table: *table, key: key.clone() })
            .or_else(|| self.after.clone())
    }

    /// Encodes the rows, and adds their checksum.
    #[must_use]
    pub fn encode(&self) -> Chunk {
        let body: Bytes = postcard::to_allocvec(self).expect("serialising to memory").into();
        let checksum = crc32c::crc32c(&body);
        Chunk { body, checksum }
    }

    /// # Errors
    /// If the chunk is corrupt.
    pub fn decode(chunk: &Chunk) -> Result<Self, &'static str> {
        if crc32c::crc32c(&chunk.body) != chunk.checksum {
            return Err("checksum mismatch in a chunk");
        }
        postcard::from_bytes(&chunk.body).map_err(|_| "a chunk is malformed")
    }
}

const TABLES: [Table; 3] = [Table::Meta, Table::Revisions, Table::IndexLog];

/// Reads the rows after a position until they have `bytes`. Rows are sent as they are stored, so values stay
/// compressed. Garbage is left out, because it may have secrets that were deleted.
fn read_rows<R: StateReader>(
    reader: &R,
    needed: &Needed,
    after_row: Option<Position>,
    bytes: usize,
) -> Result<Rows, ReadFailed> {
    let mut rows = Vec::new();
    let mut sum = 0;
    let from = after_row.as_ref().map_or(Table::Meta, |row| row.table);
    for table in TABLES.into_iter().filter(|table| *table >= from) {
        // This pattern fails to compile with a new table, which must be added to `TABLES` as well.
        let (Table::Meta | Table::Revisions | Table::IndexLog) = table;
        let start = after_row.as_ref().filter(|row| row.table == table).map(|row| successor(&row.key));
        reader.scan(table, &start.unwrap_or_default(), &[], &mut |key, value| {
            if table == Table::Revisions && needed.is_garbage(key, &value) {
                return ControlFlow::Continue(());
            }
            sum += key.len() + value.len();
            rows.push((table, Bytes::copy_from_slice(key), value));
            if sum >= bytes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if sum >= bytes {
            return Ok(Rows { after: after_row, rows, last: false });
        }
    }
    Ok(Rows { after: after_row, rows, last: true })
}

impl Snapshot {
    /// Whether the received state is the one that was offered.
    fn is_like(&self, received: Self) -> bool {
        *self == Self { id: self.id, bytes: self.bytes, ..received }
    }

    /// Whether a state of this size is so much smaller that it may fit where this one has not.
    pub(crate) const fn exceeds(&self, bytes: u64) -> bool {
        bytes < self.bytes - self.bytes / 8
    }

    /// An offer of member 2, through entry 9.
    #[cfg(test)]
    pub(super) fn of_size(bytes: u64) -> Self {
        use crate::types::{Incarnation, LogIndex, Term};
        Self {
            id: SnapshotId { sender: MemberId(2), incarnation: Incarnation(1), number: 1 },
            last: LogId { term: Term(1), index: LogIndex(9) },
            digest: 0,
            revision: Revision(1),
            compact_revision: Revision(-1),
            configuration: Default::default(),
            history: Default::default(),
            bytes,
        }
    }
}

fn send_message<R: StateReader>(to: MemberId, message: SnapshotMessage, out: &mut Vec<StateEffect<R>>) {
    out.push(StateEffect::Log(ToLogHalf::Send { to, message }));
}
