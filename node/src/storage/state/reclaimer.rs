//! Returns unused space of the current-version table to the file system after a compaction.
//!
//! fjall frees space only while rows are written. A member that deletes many keys and then becomes idle would
//! keep two kinds of garbage for ever:
//!
//! - Deleted rows stay in fjall's files until their tombstones are merged into the last level of the LSM
//!   tree. So if the files are much larger than their rows, a thread merges each level into the next.
//! - Files that a merge has replaced stay on disk until fjall seals a memtable and finds that no reader needs
//!   them. So this module renews the readers, and then seals the small memtable of the keyspace `host`.
//!
//! The persister runs each [`Step`] only when all readers from before the previous step are gone, because
//! fjall keeps everything that a reader can see.

use super::{RETIRED_KEY, StateError, StateStore, leveled};
use crate::storage::{disk_bytes, wal::free_bytes};
use fjall::{AbstractTree, Keyspace};
use lsm_tree::compaction::PullDown;
use quorate_core::storage::revision_key;
use std::{
    sync::{Arc, atomic::Ordering},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// Less garbage than this is not worth any work.
const TOLERATED_BYTES: u64 = 16 << 20;
/// Free space that a merge leaves for the log and for fjall's journal.
const RESERVED_BYTES: u64 = 128 << 20;
/// fjall slows writes down from this number of runs in the first level on.
const STALLING_RUNS: usize = 20;
/// A merge begins if the files take more than this percentage of the space that their rows need.
const TOLERATED_PERCENT: u64 = 130;
/// A running compaction writes to the table more often than this.
const QUIET: Duration = Duration::from_secs(1);
/// After so many flushes and merges, the rest is left to the next compaction.
const ATTEMPTS_MAX: u32 = 8;
/// The number of the last level of fjall's trees.
const LAST_LEVEL: u8 = 6;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Begins a merge if one is needed, after at least one flush of all memtables.
    Merge {
        attempts: u32,
    },
    RenewReaders,
    DeleteReplaced,
}

/// The next step, and the merge that runs.
#[derive(Debug)]
pub(super) struct Reclaimer {
    /// `None`: there is nothing to do until the next compaction.
    step: Option<Step>,
    not_before: Instant,
    /// The thread returns whether it has succeeded.
    pub merge: Option<JoinHandle<bool>>,
    /// Size of the files after the last complete merge, as a percentage of the size of their rows. Small
    /// encrypted rows need much more than 100.
    needed_percent: u64,
}

impl Reclaimer {
    /// Begins with the first step, because the previous process may have ended during a merge.
    pub fn new(now: Instant) -> Self {
        Self {
            step: Some(Step::Merge { attempts: 0 }),
            not_before: now + QUIET,
            merge: None,
            needed_percent: 100,
        }
    }

    /// Notes that a compaction has changed the store. The steps begin again once it has ended.
    pub fn restart(&mut self, now: Instant) {
        (self.step, self.not_before) = (Some(Step::Merge { attempts: 0 }), now + QUIET);
    }

    pub const fn is_idle(&self) -> bool {
        self.step.is_none()
    }

    /// Runs the next step if it is due. Returns whether all readers must be replaced by new ones.
    pub fn step(&mut self, store: &mut StateStore, now: Instant) -> Result<bool, StateError> {
        let is_merging = self.merge.as_ref().is_some_and(|merge| !merge.is_finished());
        let Some(step) = self.step.filter(|_| now >= self.not_before && !is_merging) else {
            return Ok(false);
        };
        let table = store.keyspaces.current_versions.clone();
        let rows = store.usage.current_versions.load(Ordering::Relaxed);
        let succeeded = self.merge.take().map(|merge| merge.join().unwrap_or(false));
        // The attempts start again at 0 if a compaction has changed the rows during the merge.
        if succeeded == Some(true) && matches!(step, Step::Merge { attempts: 1.. }) && is_merged(&table) {
            self.needed_percent = (table.disk_space() * 100 / rows.max(TOLERATED_BYTES)).max(100);
        }
        let needed = rows * self.needed_percent / 100;
        self.step = match step {
            // Each failed attempt may leave files behind until the next start.
            Step::Merge { .. } if succeeded == Some(false) => Some(Step::RenewReaders),
            // The size of the files is about to change.
            Step::Merge { .. } if is_fjall_busy(store) => Some(step),
            Step::Merge { attempts } if attempts == ATTEMPTS_MAX || !is_worth_merging(store, needed) => {
                Some(Step::RenewReaders)
            }
            // The first flush moves the tombstones into a file. No old journal may be left: fjall deletes a
            // journal only if the files have a row that is at least as new as the journal's last one, and a
            // merge drops the newest rows if they are tombstones.
            Step::Merge { attempts } if attempts == 0 || store.database.journal_count() > 1 => {
                seal(store, store.keyspaces.all().chain([&store.host]).cloned().collect())?;
                self.not_before = now + QUIET;
                Some(Step::Merge { attempts: attempts + 1 })
            }
            // The step is repeated, because fjall declines to merge files that its worker is merging.
            Step::Merge { attempts } => {
                self.merge = start_merge(store);
                Some(Step::Merge { attempts: attempts + 1 })
            }
            Step::RenewReaders if disk_bytes(table.path()) <= table.disk_space() + TOLERATED_BYTES => None,
            Step::RenewReaders => {
                // This write changes nothing. But fjall deletes a replaced file only if all readers have seen
                // a later write, and it seals only a memtable that has a row.
                store.host.insert(RETIRED_KEY, revision_key(store.keyspaces.retired))?;
                Some(Step::DeleteReplaced)
            }
            Step::DeleteReplaced => {
                seal(store, vec![store.host.clone()])?;
                None
            }
        };
        Ok(matches!(self.step, Some(Step::DeleteReplaced)))
    }
}

/// Makes fjall flush these memtables. Syncs first, because a file must never contain a batch that is not
/// synced: see [`super::WORKERS`].
fn seal(store: &mut StateStore, keyspaces: Vec<Keyspace>) -> Result<(), StateError> {
    store.sync()?;
    Ok(keyspaces.into_iter().try_for_each(|keyspace| keyspace.rotate_memtable().map(drop))?)
}

/// Whether a merge would free much space, and the disk has room for the new files beside the old ones.
fn is_worth_merging(store: &StateStore, needed_bytes: u64) -> bool {
    let table = &store.keyspaces.current_versions;
    // A row is written once for each level that it passes, and all these files stay until the merge ends.
    let levels = table.tree.current_version();
    let passing = |level: u8| levels.level(level.into()).map_or(0, |files| files.size()).min(needed_bytes);
    let copies: u64 = (0..LAST_LEVEL).map(|level| passing(level) * u64::from(LAST_LEVEL - 1 - level)).sum();
    table.disk_space() > needed_bytes * TOLERATED_PERCENT / 100 + TOLERATED_BYTES
        && free_bytes(&store.path).is_ok_and(|free| free > 2 * needed_bytes + copies + RESERVED_BYTES)
}

fn is_fjall_busy(store: &StateStore) -> bool {
    let is_flushing = |keyspace: &Keyspace| keyspace.tree.sealed_memtable_count() > 0;
    store.database.active_compactions() > 0 || store.keyspaces.all().chain([&store.host]).any(is_flushing)
}

fn has_files(table: &Keyspace, level: u8) -> bool {
    table.tree.level_table_count(level.into()).is_some_and(|files| files > 0)
}

fn is_merged(table: &Keyspace) -> bool {
    !(0..LAST_LEVEL).any(|level| has_files(table, level))
}

/// Merges each level into the next, on a new thread. A failure loses nothing, and the next compaction tries
/// again.
///
/// fjall's own `major_compact` cannot be used: it would block fjall's only worker, which must keep flushing.
/// No level is skipped, because the worker may fill an empty level at any moment, and newer rows must never
/// get below older ones.
fn start_merge(store: &StateStore) -> Option<JoinHandle<bool>> {
    let warn = |error: &dyn std::fmt::Display| {
        tracing::warn!(target: "quorate", %error, "could not free the disk space of deleted keys");
    };
    let unread_below = store.database.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
    // The directory of a state is not deleted while it has readers.
    let (table, reader) = (store.keyspaces.current_versions.clone(), Arc::clone(&store.readers));
    let merge = move || {
        // The last level is always rewritten: it has garbage that readers still needed at earlier merges.
        let merged = (0..LAST_LEVEL)
            .filter(|level| has_files(&table, *level) || level + 1 == LAST_LEVEL)
            .try_for_each(|level| table.tree.compact(Arc::new(PullDown(level, level + 1)), unread_below));
        // The worker has skipped its own merges of these files, and writes wait if too many are due.
        let mut caught_up = table.tree.compact(leveled(), unread_below);
        for _ in 0..ATTEMPTS_MAX {
            if table.tree.l0_run_count() >= STALLING_RUNS {
                caught_up = table.tree.compact(leveled(), unread_below);
            }
        }
        // The table is held until here: a merge whose tree is dropped would store an incomplete result.
        drop((table, reader));
        merged.and(caught_up).inspect_err(|error| warn(error)).is_ok()
    };
    thread::Builder::new().name("reclaimer".into()).spawn(merge).inspect_err(|error| warn(error)).ok()
}
