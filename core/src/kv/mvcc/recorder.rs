//! Records the changes of a command: in the digest, in the index log, and as rows for the state store.

use super::{hash::RunningHash, hash_kv::part_of, index_log::IndexLog, store::Written};
use crate::storage::{Table, WriteBatch, revision_key};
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
    /// Makes room for many changes, and for the rows that follow them. Otherwise all would be copied.
    pub fn reserve(&mut self, changes: u64) {
        self.batch.rows.reserve(usize::try_from(changes + changes / 8).unwrap_or(0));
    }

    pub fn add(&mut self, key: &[u8], (version, row): Written) {
        self.digest.bytes(&part_of(key, &version).to_le_bytes());
        self.index_log.note(key, &version, self.batch);
        let row_key = revision_key(version.id);
        if self.row_keys.capacity() < row_key.len() {
            *self.row_keys = BytesMut::with_capacity(SHARED_KEYS * row_key.len());
        }
        self.row_keys.extend_from_slice(&row_key);
        self.batch.put(Table::Revisions, self.row_keys.split().freeze(), row.into_stored());
    }
}
