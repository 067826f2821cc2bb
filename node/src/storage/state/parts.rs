//! The files of the revision table, in order of their revisions.
//!
//! ```text
//!   revisions   [ 2 .. 900 ]                  [ 2,600 .. 3,400 ] [ 3,401 .. 4,100 ]  memtables
//!   parts                    [ 7: 950 .. 2,540 ]
//! ```
//!
//! A file is a table of fjall, from one of two keyspaces. In `parts`, each key begins with the number of its
//! file. So no two tables of a keyspace overlap, and each can be deleted alone.
//!
//! The cleaner adds a file before it deletes those that the file replaces. So of two files with overlapping
//! revisions, the older one is ignored.

use super::{
    Keyspaces,
    engine::{File, Inside},
    filler,
};
use quorate_core::{kv::mvcc::Part, storage::parse_revision_key, types::RevisionId};
use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

/// Length of the key of a row in the revision table.
pub(super) const KEY_BYTES: usize = 12;

/// A file of the revision table. It stays on disk while this exists.
pub(super) struct PartFile {
    pub part: Part,
    /// `None` in the keyspace `revisions`.
    pub number: Option<u64>,
    pub file: File,
}

impl PartFile {
    fn of(file: File) -> Self {
        let [first, last] = file.first_and_last_key();
        let (rows, bytes) = file.rows_and_bytes();
        let first = if filler::is_filler(first) { filler::row_after(first) } else { first.to_vec() };
        let id = |key: &[u8]| parse_revision_key(row_key(key)).unwrap_or_default();
        let number = first.first_chunk().filter(|_| first.len() > KEY_BYTES).copied().map(u64::from_be_bytes);
        Self { part: Part { first: id(&first), last: id(last), rows, bytes }, number, file }
    }
}

/// The key of a row in the file with this number.
pub(super) fn stored_key(number: Option<u64>, key: &[u8]) -> Vec<u8> {
    number.iter().flat_map(|number| number.to_be_bytes()).chain(key.iter().copied()).collect()
}

/// The inverse of [`stored_key`].
pub(super) fn row_key(stored: &[u8]) -> &[u8] {
    &stored[stored.len().saturating_sub(KEY_BYTES)..]
}

/// The files of the keyspaces that are never merged, at one moment.
#[derive(Default)]
pub(super) struct Files {
    /// In order, and without overlaps.
    pub parts: Vec<PartFile>,
    /// Files that a newer one has replaced.
    pub replaced: Vec<PartFile>,
    /// In order.
    pub index_log: Vec<File>,
}

impl Files {
    pub fn list(keyspaces: &Keyspaces) -> Self {
        // `revisions` comes first: if the cleaner has deleted a file there, `parts` already has its rows.
        let lists = [&keyspaces.revisions, &keyspaces.parts].map(|keyspace| Inside(keyspace).files());
        let mut files: Vec<PartFile> = lists.into_iter().flatten().map(PartFile::of).collect();
        files.sort_by_key(|file| Reverse(file.number));
        let mut parts = BTreeMap::<RevisionId, PartFile>::new();
        let mut replaced = Vec::new();
        for file in files {
            match parts.range(..=file.part.last).next_back() {
                Some((_, newer)) if newer.part.last >= file.part.first => replaced.push(file),
                _ => drop(parts.insert(file.part.first, file)),
            }
        }
        let mut index_log = Inside(&keyspaces.index_log).files();
        index_log.sort_by_key(File::number);
        Self { parts: parts.into_values().collect(), replaced, index_log }
    }

    /// The number for a new file in `parts`.
    pub fn next_number(&self) -> u64 {
        let numbers = self.parts.iter().chain(&self.replaced).filter_map(|file| file.number);
        numbers.max().map_or(0, |last| last + 1)
    }
}

/// The newest list of files, and the earlier ones that readers still have.
///
/// fjall deletes a file on the thread that drops the last reference to it. That would often be the thread that
/// applies entries, and all writes would wait for the disk. So the persister holds the last reference here.
#[derive(Default)]
pub(super) struct FileLists {
    /// See [`Keyspaces::list_numbers`].
    pub numbers: [u64; 3],
    newest: Arc<Files>,
    /// At most one for each reader.
    earlier: Vec<Arc<Files>>,
}

impl FileLists {
    /// The current files.
    pub fn update(&mut self, keyspaces: &Keyspaces) -> Arc<Files> {
        let numbers = keyspaces.list_numbers();
        if numbers != self.numbers {
            self.numbers = numbers;
            self.earlier.push(std::mem::replace(&mut self.newest, Arc::new(Files::list(keyspaces))));
            for keyspace in keyspaces.appended() {
                if let Err(error) = Inside(keyspace).forget_earlier_lists() {
                    tracing::warn!(target: "quorate", %error, "could not delete an old list of tables");
                }
            }
        }
        self.earlier.retain(|files| Arc::strong_count(files) > 1);
        Arc::clone(&self.newest)
    }

    /// Whether a later [`Self::update`] may delete files.
    pub const fn has_earlier(&self) -> bool {
        !self.earlier.is_empty()
    }
}
