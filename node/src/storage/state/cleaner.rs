//! Deletes the garbage that [`Cleaning::plan`] has chosen. Writes continue meanwhile.
//!
//! A crash at any point loses nothing: a new file is synced before the files that it replaces are deleted, and
//! the next run deletes what is left of them.

use super::{
    Keyspaces, StateError, failed, move_files_down,
    parts::{Files, PartFile, row_key, stored_key},
    task::Stop,
};
use crate::storage::{encryption::OVERHEAD_BYTES, wal::free_bytes};
use fjall::{AbstractTree, Keyspace, UserValue};
use lsm_tree::Table;
use quorate_core::{
    kv::mvcc::{Cleaning, Part, Rewrite},
    storage::revision_key,
};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// Bytes that fjall adds to a row, on average.
const ROW_OVERHEAD_BYTES: u64 = 8;
/// Free space that a copy leaves for the log and for fjall's journal.
const RESERVED_BYTES: u64 = 16 << 20;
/// With less free space, a copy waits until readers have released the files of the earlier copies.
const ROOMY_BYTES: u64 = 1 << 30;
/// The least pause after each step, because the disk also serves the log.
const PAUSE: Duration = Duration::from_millis(10);
/// The longest pause while the cleaner hurries, and otherwise.
const HURRIED_PAUSE_MAX: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Unless the cleaner hurries, a pause is this many times as long as the step before it.
const PAUSE_PER_STEP: u32 = 4;

/// Cleans once.
///
/// # Errors
/// Needed rows are damaged. Other failures are only logged, because the next compaction tries again.
pub(super) fn clean(keyspaces: &Keyspaces, cleaning: Cleaning, stop: &Stop) -> Result<(), StateError> {
    match try_clean(keyspaces, cleaning, stop) {
        Err(StateError::Failed(error)) => {
            tracing::warn!(target: "quorate", error, "could not free the disk space of compacted revisions");
            Ok(())
        }
        cleaned => cleaned,
    }
}

fn try_clean(keyspaces: &Keyspaces, cleaning: Cleaning, stop: &Stop) -> Result<(), StateError> {
    let Files { mut parts, replaced, mut index_log } = Files::list(keyspaces);
    let last_number = parts.iter().chain(&replaced).filter_map(|file| file.number).max();
    replaced.into_iter().try_for_each(|file| delete(file.keyspace(keyspaces), &file.table))?;
    // The newest file of a keyspace stays: from it fjall knows which batches of its journal are in files.
    index_log.pop();
    parts.pop();

    let needed = cleaning.index_log_from.to_be_bytes();
    let overhead_bytes =
        ROW_OVERHEAD_BYTES + keyspaces.data_key.as_ref().map_or(0, |_| OVERHEAD_BYTES as u64);
    let rewrites = cleaning.plan(&parts.iter().map(|file| file.part).collect::<Vec<Part>>(), overhead_bytes);
    for table in index_log.into_iter().take_while(|table| table.metadata.key_range.max()[..] < needed[..]) {
        delete(&keyspaces.index_log, &table)?;
        if stop.wait(PAUSE) {
            return Ok(());
        }
    }
    // A file stays on disk while it is in this list.
    let mut parts: Vec<Option<PartFile>> = parts.into_iter().map(Some).collect();
    let mut kept_by_readers: Vec<PathBuf> = Vec::new();
    let folder = keyspaces.parts.path();
    let free_bytes = || free_bytes(folder).map_err(failed("measure the free space of", folder));
    let stored_bytes = || keyspaces.revisions.disk_space() + keyspaces.parts.disk_space();
    let last_write = || keyspaces.revisions.tree.get_highest_memtable_seqno();
    let (initial_bytes, mut freed_bytes) = (stored_bytes(), 0);
    for (number, rewrite) in (last_number.map_or(0, |last| last + 1)..).zip(rewrites) {
        let files: Vec<PartFile> = parts[rewrite.parts.clone()].iter_mut().filter_map(Option::take).collect();
        let needs_copy = !rewrite.kept.is_empty();
        while needs_copy && !kept_by_readers.is_empty() && free_bytes()? < ROOMY_BYTES {
            if stop.wait(PAUSE) {
                return Ok(());
            }
            kept_by_readers.retain(|path| path.exists());
        }
        let (begun, write_before) = (Instant::now(), last_write());
        if needs_copy {
            if free_bytes()? < rewrite.kept_bytes + RESERVED_BYTES {
                continue;
            }
            copy(keyspaces, &files, &rewrite, number)?;
            kept_by_readers.extend(files.iter().map(|file| file.table.path.to_path_buf()));
        }
        freed_bytes +=
            files.iter().map(|file| file.part.bytes).sum::<u64>().saturating_sub(rewrite.kept_bytes);
        files.into_iter().try_for_each(|file| delete(file.keyspace(keyspaces), &file.table))?;
        let step = Step {
            time: begun.elapsed(),
            saw_writes: last_write() != write_before,
            stored_bytes: stored_bytes(),
            target_bytes: initial_bytes.saturating_sub(freed_bytes / 2),
            // Files without needed rows are deleted even if the free space is unknown.
            free_bytes: free_bytes().unwrap_or(0),
        };
        if stop.wait(step.pause()) {
            break;
        }
    }
    Ok(())
}

/// A finished rewrite.
#[derive(Clone, Copy)]
struct Step {
    time: Duration,
    saw_writes: bool,
    /// The size of the revision table.
    stored_bytes: u64,
    /// Its size if writes had added half as much as this cleaning has freed. If the cleaner only kept up with
    /// the writes, each cleaning could leave more garbage than the one before.
    target_bytes: u64,
    /// The free space of the disk.
    free_bytes: u64,
}

impl Step {
    /// On a busy machine, writes queue during a step, and a long pause lets the member catch up.
    fn pause(self) -> Duration {
        let has_room = self.free_bytes >= self.stored_bytes.max(ROOMY_BYTES);
        if self.saw_writes && has_room && self.stored_bytes <= self.target_bytes {
            (self.time * PAUSE_PER_STEP).clamp(PAUSE, PAUSE_MAX)
        } else {
            self.time.clamp(PAUSE, HURRIED_PAUSE_MAX)
        }
    }
}

/// Writes the kept rows of `files` into a new, synced file with this number. It bypasses fjall's journal.
fn copy(keyspaces: &Keyspaces, files: &[PartFile], rewrite: &Rewrite, number: u64) -> Result<(), StateError> {
    let folder = keyspaces.parts.path().join("tables");
    let before = list(&folder).map_err(failed("list", &folder))?;
    let mut new = keyspaces.parts.start_ingestion()?;
    if let Err(error) = read_kept(files, rewrite, |key, row| new.write(stored_key(Some(number), key), row)) {
        // fjall would keep the unfinished file until the next start. Only the cleaner adds files to this folder.
        drop(new);
        list(&folder).unwrap_or_default().difference(&before).for_each(|path| drop(fs::remove_file(path)));
        return Err(error);
    }
    // After a failure here, the file must stay: the list of tables on the disk may name it.
    new.finish()?;
    Ok(move_files_down(&keyspaces.parts)?)
}

fn list(folder: &Path) -> io::Result<BTreeSet<PathBuf>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
}

/// Visits the kept rows of `files` in order.
fn read_kept(
    files: &[PartFile],
    rewrite: &Rewrite,
    mut visit: impl FnMut(&[u8], UserValue) -> fjall::Result<()>,
) -> Result<(), StateError> {
    let mut kept = rewrite.kept.iter().peekable();
    for file in files {
        let is_here = |id: &&_| **id <= file.part.last;
        if !kept.peek().is_some_and(is_here) {
            continue;
        }
        let in_file = |error: lsm_tree::Error| match error.into() {
            StateError::Lost(what) => StateError::Lost(format!("{}: {what}", file.table.path.display())),
            other => other,
        };
        for row in file.table.scan().map_err(in_file)? {
            let row = row.map_err(in_file)?;
            let key = row_key(&row.key.user_key);
            if kept.next_if(|id| revision_key(**id) == key).is_some() {
                visit(key, row.value)?;
            }
        }
        if let Some(id) = kept.next_if(is_here) {
            return Err(StateError::Lost(format!("{} lacks revision {id}", file.table.path.display())));
        }
    }
    Ok(())
}

/// Removes a table from its keyspace. Its file is deleted after its last reader.
fn delete(keyspace: &Keyspace, table: &Table) -> Result<(), StateError> {
    let keys = &table.metadata.key_range;
    Ok(keyspace.tree.drop_range(keys.min().clone()..=keys.max().clone())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cleaner_yields_to_writes_unless_it_falls_behind_or_the_disk_has_little_room() {
        let step = Step {
            time: Duration::from_millis(300),
            saw_writes: true,
            stored_bytes: 9 << 30,
            target_bytes: 10 << 30,
            free_bytes: 50 << 30,
        };
        assert_eq!(step.pause(), Duration::from_millis(1_200));
        assert_eq!(Step { time: Duration::from_secs(60), ..step }.pause(), PAUSE_MAX);
        let hurried = [
            Step { saw_writes: false, ..step },
            Step { stored_bytes: 11 << 30, ..step },
            Step { free_bytes: 8 << 30, ..step },
            Step { stored_bytes: 1 << 20, free_bytes: 500 << 20, ..step },
        ];
        assert_eq!(hurried.map(Step::pause), [HURRIED_PAUSE_MAX; 4]);
    }
}
