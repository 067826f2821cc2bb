//! Deletes the garbage that [`Cleaning::plan`] has chosen. Writes continue meanwhile.
//!
//! A crash at any point loses nothing: a new file is synced before the files that it replaces are deleted, and
//! the next run deletes what is left of them.

use super::{
    Keyspaces, StateError,
    engine::Inside,
    failed,
    filler::{Fillers, is_filler},
    parts::{Files, PartFile, row_key, stored_key},
    task::Stop,
};
use crate::storage::{
    budget::{DISK_BUDGET, Urgency},
    wal::free_bytes,
};
use bytes::Bytes;
use quorate_core::{
    kv::mvcc::{Cleaning, Part, Rewrite},
    storage::revision_key,
};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

/// Bytes that fjall adds to a row, on average.
const ROW_OVERHEAD_BYTES: u64 = 8;
/// Free space that a copy leaves for the log and for fjall's journal.
pub(super) const RESERVED_BYTES: u64 = 16 << 20;
/// With less free space, a copy waits until readers have released the files of the earlier copies ...
const ROOMY_BYTES: u64 = 1 << 30;
/// ... but one cleaning only for this long. A slow reader keeps only the files of its moment, and others can go.
const READERS_WAIT_MAX: Duration = Duration::from_secs(1);
/// The least pause after each step, because another thread deletes the files.
const PAUSE: Duration = Duration::from_millis(10);
/// Files of the index log that one step deletes.
const INDEX_FILES_PER_STEP: usize = 4;

/// Cleans `files` once. The newest stays, because from it fjall knows which batches of its journal are in files.
///
/// # Errors
/// Needed rows are damaged. Other failures are only logged, because the next compaction tries again.
pub(super) fn clean(
    keyspaces: &Keyspaces,
    mut files: Files,
    cleaning: Cleaning,
    stop: &Stop,
) -> Result<(), StateError> {
    files.parts.pop();
    match clean_files(keyspaces, files, (cleaning, Urgency::Calm), stop) {
        Err(StateError::Failed(error)) => {
            tracing::warn!(target: "quorate", error, "could not free the disk space of compacted revisions");
            Ok(())
        }
        cleaned => cleaned.map(drop),
    }
}

/// Returns whether all chosen garbage is gone. If not, the disk has no room for a copy, or the task was stopped.
pub(super) fn clean_files(
    keyspaces: &Keyspaces,
    files: Files,
    (cleaning, urgency): (Cleaning, Urgency),
    stop: &Stop,
) -> Result<bool, StateError> {
    let first_number = Files::list(keyspaces).next_number();
    let mut is_complete = true;
    let Files { parts, replaced, mut index_log } = files;
    delete(keyspaces, &replaced)?;
    drop(replaced);

    let needed = cleaning.index_log_from.to_be_bytes();
    let overhead_bytes = ROW_OVERHEAD_BYTES + keyspaces.sealing_bytes() as u64;
    let rewrites = cleaning.plan(&parts.iter().map(|file| file.part).collect::<Vec<Part>>(), overhead_bytes);
    index_log.pop();
    index_log.retain(|file| file.first_and_last_key()[1][..] < needed[..]);
    while !index_log.is_empty() {
        let step: Vec<_> = index_log.drain(..index_log.len().min(INDEX_FILES_PER_STEP)).collect();
        Inside(&keyspaces.index_log).delete(&step)?;
        drop(step);
        if stop.wait(PAUSE) {
            return Ok(false);
        }
    }
    // A file stays on disk while it is in this list.
    let mut parts: Vec<Option<PartFile>> = parts.into_iter().map(Some).collect();
    let mut kept_by_readers = Vec::<PathBuf>::new();
    let mut patience = READERS_WAIT_MAX;
    let folder = Inside(&keyspaces.parts).path();
    let free_bytes = || free_bytes(folder).map_err(failed("measure the free space of", folder));
    let stored_bytes = || keyspaces.revisions.disk_space() + keyspaces.parts.disk_space();
    let last_write = || keyspaces.arrivals.load(Relaxed);
    let initial_bytes = stored_bytes();
    let mut freed_bytes = 0;
    for (number, rewrite) in (first_number..).zip(rewrites) {
        let files: Vec<PartFile> = parts[rewrite.parts.clone()].iter_mut().filter_map(Option::take).collect();
        let needs_copy = !rewrite.kept.is_empty();
        while needs_copy && !kept_by_readers.is_empty() && !patience.is_zero() && free_bytes()? < ROOMY_BYTES
        {
            if stop.wait(PAUSE) {
                return Ok(false);
            }
            patience = patience.saturating_sub(PAUSE);
            kept_by_readers.retain(|path| path.exists());
        }
        let begun = Instant::now();
        let write_before = last_write();
        if needs_copy {
            if free_bytes()? < rewrite.kept_bytes + RESERVED_BYTES {
                is_complete = false;
                continue;
            }
            write_part(keyspaces, number, |write| read_kept(&files, &rewrite, write))?;
            kept_by_readers.extend(files.iter().map(|file| file.file.path().to_owned()));
        }
        freed_bytes +=
            files.iter().map(|file| file.part.bytes).sum::<u64>().saturating_sub(rewrite.kept_bytes);
        delete(keyspaces, &files)?;
        drop(files);
        let step = Step {
            may_yield: urgency == Urgency::Calm && last_write() != write_before,
            stored_bytes: stored_bytes(),
            target_bytes: initial_bytes.saturating_sub(freed_bytes / 2),
            // Files without needed rows are deleted even if the free space is unknown.
            free_bytes: free_bytes().unwrap_or(0),
        };
        if stop.wait(DISK_BUDGET.pause_after(begun, step.urgency()).max(PAUSE)) {
            return Ok(false);
        }
    }
    Ok(is_complete)
}

/// Deletes files of the revision table.
pub(super) fn delete<'a>(
    keyspaces: &Keyspaces,
    files: impl IntoIterator<Item = &'a PartFile>,
) -> Result<(), StateError> {
    let (copies, originals): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| file.number.is_some());
    for (keyspace, files) in [(&keyspaces.revisions, originals), (&keyspaces.parts, copies)] {
        Inside(keyspace).delete(files.into_iter().map(|file| &file.file))?;
    }
    Ok(())
}

/// A finished rewrite.
#[derive(Clone, Copy)]
struct Step {
    /// Clients have written meanwhile, and nobody waits for the cleaning.
    may_yield: bool,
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
    fn urgency(self) -> Urgency {
        let has_room = self.free_bytes >= self.stored_bytes.max(ROOMY_BYTES);
        let is_calm = self.may_yield && has_room && self.stored_bytes <= self.target_bytes;
        if is_calm { Urgency::Calm } else { Urgency::Urgent }
    }
}

/// Takes the key and the stored value of the next row.
pub(super) type WriteRow<'a> = dyn FnMut(&[u8], Bytes) -> Result<(), StateError> + 'a;

/// Writes rows into a new, synced file with this number. It bypasses fjall's journal.
pub(super) fn write_part(
    keyspaces: &Keyspaces,
    number: u64,
    write_rows: impl FnOnce(&mut WriteRow<'_>) -> Result<(), StateError>,
) -> Result<(), StateError> {
    let folder = Inside(&keyspaces.parts).path().join("tables");
    let before = list(&folder).map_err(failed("list", &folder))?;
    let mut new = keyspaces.parts.start_ingestion()?;
    let mut fillers = Fillers::default();
    let written = write_rows(&mut |key, row| {
        let key = stored_key(Some(number), key);
        let mut rows = fillers.before(&key, row.len()).into_iter().chain([(key, row)]);
        Ok(rows.try_for_each(|(key, value)| new.write(key, value))?)
    });
    if let Err(error) = written {
        // fjall would keep the unfinished file until the next start. Only one thread adds files to this folder.
        drop(new);
        list(&folder).unwrap_or_default().difference(&before).for_each(|path| drop(fs::remove_file(path)));
        return Err(error);
    }
    // After a failure here, the file must stay: the list of tables on the disk may name it.
    new.finish()?;
    Ok(Inside(&keyspaces.parts).move_files_down()?)
}

pub(super) fn list(folder: &Path) -> io::Result<BTreeSet<PathBuf>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
}

/// Visits the kept rows of `files` in order.
fn read_kept(files: &[PartFile], rewrite: &Rewrite, visit: &mut WriteRow<'_>) -> Result<(), StateError> {
    let mut kept = rewrite.kept.iter().peekable();
    for PartFile { part, file, .. } in files {
        let is_here = |id: &&_| **id <= part.last;
        if !kept.peek().is_some_and(is_here) {
            continue;
        }
        let in_file = |error: fjall::Error| match error.into() {
            StateError::Lost(what) => StateError::Lost(format!("{}: {what}", file.path().display())),
            other => other,
        };
        for row in file.scan().map_err(in_file)? {
            let (key, value) = row.map_err(in_file)?;
            if !is_filler(&key) && kept.next_if(|id| revision_key(**id) == row_key(&key)).is_some() {
                visit(row_key(&key), value.into())?;
            }
        }
        if let Some(id) = kept.next_if(is_here) {
            return Err(StateError::Lost(format!("{} lacks revision {id}", file.path().display())));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cleaner_yields_to_writes_unless_it_falls_behind_or_the_disk_has_little_room() {
        let step =
            Step { may_yield: true, stored_bytes: 9 << 30, target_bytes: 10 << 30, free_bytes: 50 << 30 };
        assert_eq!(step.urgency(), Urgency::Calm);
        let hurried = [
            Step { may_yield: false, ..step },
            Step { stored_bytes: 11 << 30, ..step },
            Step { free_bytes: 8 << 30, ..step },
            Step { stored_bytes: 1 << 20, free_bytes: 500 << 20, ..step },
        ];
        assert_eq!(hurried.map(Step::urgency), [Urgency::Urgent; 4]);
    }
}
