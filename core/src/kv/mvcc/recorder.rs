//! Records the changes of a command: in the digest, in the index log, and as rows for the state store.

use super::{
    deletion::Stored, hash::RunningHash, hash_kv::part_of, index::Version, index_log::IndexLog, row::Row,
    store::Written,
};
use crate::storage::{Table, WriteBatch, revision_key};
use crate::types::RevisionId;
use bytes::BytesMut;

/// Number of row keys that share one allocation. Each of them keeps the whole allocation in memory.
const SHARED_KEYS: usize = 64;

#[derive(Debug)]
pub(crate) struct Recorder<'a> {
    pub digest: &'a mut RunningHash,
    pub index_log: &'a mut IndexLog,
    pub batch: &'a mut WriteBatch,
    /// Memory for the next row keys.
    pub row_keys: &'a mut BytesMut,
}

impl Recorder<'_> {
    pub fn add(&mut self, key: &[u8], (version, row): Written) {
        self.digest.bytes(&part_of(key, &version).to_le_bytes());
        self.index_log.note(key, &version, self.batch);
        self.add_row(version.id, row);
    }

    pub fn add_tombstone(&mut self, key: &[u8], version: Version, stored: Stored) {
        match stored {
            Stored::Alone(row) => return self.add(key, (version, row)),
            Stored::InPiece => {}
            Stored::EndOfPiece(piece, row) => {
                self.index_log.note_piece(&piece, self.batch);
                self.add_row(version.id, row);
            }
        }
        self.digest.bytes(&part_of(key, &version).to_le_bytes());
    }

    fn add_row(&mut self, id: RevisionId, row: Row) {
        let row_key = revision_key(id);
        if self.row_keys.capacity() < row_key.len() {
            *self.row_keys = BytesMut::with_capacity(knob!(SHARED_KEYS, 2) * row_key.len());
        }
        self.row_keys.extend_from_slice(&row_key);
        self.batch.put(Table::Revisions, self.row_keys.split().freeze(), row.into_stored());
    }
}
