//! Replaces a damaged file of values by a copy of its needed rows, while the store is opened. So damage in garbage
//! costs nothing, even if a needed row shares its block.

use super::{
    StateError, StateStore, cleaner, failed,
    parts::{Files, PartFile, stored_key},
};
use bytes::Bytes;
use quorate_core::{
    machine::Rescue,
    storage::{ReadFailed, Table, protobuf::put_varint, revision_key},
    types::RevisionId,
};
use std::{fs, path::PathBuf};

/// Each search that fails reads the rest of a file.
const FAILED_SEARCHES_MAX: usize = 1_000;

impl StateStore {
    /// A copy also goes on without the needed rows that are damaged, so that the others can be saved.
    ///
    /// # Errors
    /// A needed row is damaged, or the disk fails.
    pub(super) fn mend(&mut self, damaged: &[PathBuf], is_copy: bool) -> Result<(), StateError> {
        let rescue = Rescue::open(self.reader()).map_err(|failed| match failed {
            ReadFailed::Damaged(what) => StateError::Lost(what),
            ReadFailed::Rejected(what) => StateError::Failed(what),
        })?;
        let files = Files::list(&self.keyspaces);
        let is_damaged = |file: &&PartFile| damaged.iter().any(|path| file.file.path().ends_with(tail(path)));
        let mut number = files.next_number();
        for file in files.parts.iter().filter(is_damaged) {
            let needed = rescue.needed(&(file.part.first..=file.part.last));
            let rows = self.intact_rows(file, &needed, &rescue, is_copy)?;
            if !is_copy && files.parts.last().is_some_and(|newest| std::ptr::eq(newest, file)) {
                self.empty_journal()?;
            }
            if !rows.is_empty() {
                cleaner::write_part(&self.keyspaces, number, |write| {
                    rows.into_iter().try_for_each(|(id, row)| write(&revision_key(id), row))
                })?;
                number += 1;
            }
            cleaner::delete(&self.keyspaces, [file])?;
        }
        cleaner::delete(&self.keyspaces, files.replaced.iter().filter(is_damaged))
    }

    /// The needed rows of a file, as they are stored.
    fn intact_rows(
        &self,
        file: &PartFile,
        needed: &[(RevisionId, usize)],
        rescue: &Rescue<super::FjallReader>,
        tolerates_loss: bool,
    ) -> Result<Vec<(RevisionId, Bytes)>, StateError> {
        let path = file.file.path();
        let content = Bytes::from(fs::read(path).map_err(failed("read", path))?);
        let mut rows = Vec::new();
        let mut searched = 0;
        let mut failed_searches = 0;
        for &(id, length) in needed {
            let key = revision_key(id);
            let is_intact = |stored: &Bytes| {
                let row = self.keyspaces.unseal(Table::Revisions, &key, stored.clone());
                row.is_some_and(|row| rescue.is_intact(id, row))
            };
            let read = file.file.get(&stored_key(file.number, &key)).and_then(Result::ok);
            let found = read.map(|(_, row)| Bytes::from(row)).filter(is_intact).or_else(|| {
                // fjall refuses a whole block. But blocks are not compressed, and a value follows its length.
                let length = length + self.keyspaces.sealing_bytes();
                let mut head = Vec::new();
                put_varint(length as u64, &mut head);
                let (start, row) = (searched + head.len()..=content.len().checked_sub(length)?)
                    .take_while(|_| failed_searches < FAILED_SEARCHES_MAX)
                    .filter(|start| content[..*start].ends_with(&head))
                    .map(|start| (start, content.slice(start..start + length)))
                    .find(|(_, row)| is_intact(row))?;
                searched = start + length;
                Some(row)
            });
            match found {
                Some(row) => rows.push((id, row)),
                None if tolerates_loss => failed_searches += 1,
                None => {
                    let path = path.display();
                    return Err(StateError::Lost(format!(
                        "{path} is damaged (checksum mismatch) at revision {id}"
                    )));
                }
            }
        }
        Ok(rows)
    }
}

/// The keyspace, the folder and the name of a table. fjall may spell the path before them differently.
fn tail(path: &std::path::Path) -> PathBuf {
    path.iter().skip(path.iter().count().saturating_sub(3)).collect()
}
