//! Applies the committed entries of a running etcd to a state of Quorate, and compares the result.

use super::{
    replica::Replica,
    tail::{Gap, Tail},
};
use anyhow::{Context as _, Result, ensure};
use quorate_core::{
    kv::auth::Auth,
    types::{LogId, LogIndex},
};
use quorate_etcd::{Database, Difference, EtcdEntry, EtcdState};
use quorate_node::{
    import::{
        DatabaseFile, Import,
        etcd_data::{Flags, Members, Places, Replay, newest_snapshot},
    },
    storage::data_dir::DataDir,
};
use serde::{Deserialize, Serialize};
use std::{
    thread,
    time::{Duration, Instant},
};

/// Limits of one batch of entries.
const BATCH_ENTRIES: usize = 1_000;
const BATCH_BYTES: usize = 4 << 20;
/// An entry that etcd has applied must appear in its log within this time.
const PATIENCE: Duration = Duration::from_secs(30);
/// The pause at the end of the log.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// An entry in the log of one member, with [`EtcdEntry::checksum`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Mark {
    pub id: LogId,
    checksum: u32,
}

impl Mark {
    const fn of(entry: &EtcdEntry) -> Self {
        Self { id: entry.id, checksum: entry.checksum }
    }
}

/// The entries of etcd that are still to come.
#[derive(Debug)]
struct Source {
    tail: Tail,
    /// Since when an entry that etcd has applied is missing.
    missing_since: Option<Instant>,
}

impl Source {
    /// `known`: see [`Tail::next`]. `taken` is the last entry so far.
    fn next(&mut self, taken: LogIndex, known: LogId) -> Result<Option<EtcdEntry>> {
        let entry = self.tail.next(known)?;
        if entry.is_some() || known.index <= taken {
            self.missing_since = None;
        } else {
            ensure!(
                self.missing_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE,
                Gap(format!(
                    "etcd has applied entry {}, but its log ends or is damaged after entry {taken}",
                    known.index
                ))
            );
        }
        Ok(entry)
    }
}

#[derive(Debug)]
pub struct Follower {
    source: Source,
    replay: Replay,
    pub replica: Replica,
    /// The last entry that was read from the log and applied.
    pub mark: Option<Mark>,
}

/// The part of a state on which the conversion of the next entries depends.
struct Start {
    applied: LogId,
    members: Members,
    auth: Auth,
    has_v2_store: bool,
    /// An entry up to `applied` that the log must have.
    mark: Option<Mark>,
}

impl Start {
    /// Reads the log up to the start. Only the log and a file `*.snap` have the v2 store.
    fn reach(self, places: &Places, flags: Flags) -> Result<(Source, Replay)> {
        let applied = self.applied.index;
        let mut replay = Replay::without_store(self.members, flags);
        let mut replayed = applied;
        if self.has_v2_store {
            let snapshot = newest_snapshot(&places.snap, applied, &mut Vec::new());
            let snapshot = snapshot.map_err(|_| Gap("etcd is replacing its files of snapshots".into()))?;
            if snapshot.has_v2_store() {
                replay = Replay::of_store(&snapshot, flags)?;
                replayed = snapshot.last.index;
            }
        }
        let first = self.mark.map_or(replayed, |mark| replayed.min(LogIndex(mark.id.index.0 - 1)));
        let mut tail = Tail::open(&places.log, first)?;
        for index in (first.0 + 1..=applied.0).map(LogIndex) {
            let entry = tail.next(self.applied)?;
            let entry = entry.ok_or_else(|| Gap(format!("the log of etcd lacks entry {index}")))?;
            ensure!(
                self.mark.is_none_or(|mark| mark.id.index != index || mark == Mark::of(&entry)),
                Gap(format!("entry {index} in the log of etcd is not the one that the shadow has applied"))
            );
            if index > replayed {
                replay.convert_certain(&entry)?;
            }
        }
        Ok((Source { tail, missing_since: None }, replay.with_auth(self.auth)))
    }
}

impl Follower {
    /// Replaces the state in `directory` by a snapshot of etcd.
    pub fn begin(
        directory: &DataDir,
        (places, flags): (&Places, Flags),
        database: &Database<DatabaseFile>,
        mut state: EtcdState,
    ) -> Result<Self> {
        let applied = state.applied;
        let has_v2_store = state.has_members_in_v2_store();
        let start = Start {
            applied,
            members: Members::of_database(&state)?,
            auth: state.auth(),
            has_v2_store,
            mark: None,
        };
        let (source, replay) = start.reach(places, flags)?;
        state.forget_lease_checkpoints();
        replay.write_v2_tree(&mut state)?;
        let destination = replay.destination(applied);
        let mut import = Import::begin(directory, &state, &destination, database.newest_revision()?)?;
        import.take_all(database, &|_| {})?;
        import.finish_state(&state, &destination)?;
        Ok(Self { source, replay, replica: Replica::open(directory)?, mark: None })
    }

    /// Continues with the state in `directory`, which has applied at least `mark`.
    pub fn resume(
        directory: &DataDir,
        (places, flags): (&Places, Flags),
        has_v2_store: bool,
        mark: Mark,
    ) -> Result<Self> {
        let replica = Replica::open(directory)
            .map_err(|error| Gap(format!("the state of the shadow is lost: {error:#}")))?;
        let view = replica.view();
        let mark = Some(mark);
        let applied = view.applied();
        ensure!(
            mark.is_some_and(|mark| mark.id.index <= applied.index),
            Gap("the state of the shadow is too old".into())
        );
        let start = Start {
            applied,
            members: Members::of_view(&view),
            auth: view.auth().clone(),
            has_v2_store,
            mark,
        };
        let (source, replay) = start.reach(places, flags)?;
        Ok(Self { source, replay, replica, mark })
    }

    /// Applies one batch of the entries up to `last`. Returns whether more work may be left. `known`: see
    /// [`Tail::next`].
    pub fn advance(&mut self, last: LogIndex, known: LogId) -> Result<bool> {
        let mut entries = 0;
        let mut bytes = 0;
        while entries < BATCH_ENTRIES && bytes < BATCH_BYTES && self.replica.applied().index < last {
            let Some(entry) = self.source.next(self.replica.applied().index, known)? else { break };
            entries += 1;
            bytes += entry.data.len();
            self.replica.apply(self.replay.convert_certain(&entry)?)?;
            self.mark = Some(Mark::of(&entry));
        }
        Ok(self.replica.tend()? || entries == BATCH_ENTRIES || bytes >= BATCH_BYTES)
    }

    /// Fails if the log is no longer the one that was read.
    pub fn check_log(&self) -> Result<()> {
        self.source.tail.check()
    }

    /// Applies all entries up to `last`, which must not be after `known`.
    fn catch_up(&mut self, last: LogIndex, known: LogId) -> Result<()> {
        while self.replica.applied().index < last {
            if !self.advance(last, known)? && self.replica.applied().index < last {
                thread::sleep(PAUSE);
            }
        }
        Ok(())
    }

    /// Compares the state with a database of etcd. The database must have all
    /// entries that were applied here, and none after `known`.
    pub fn compare(
        &mut self,
        (database, state): (&Database<DatabaseFile>, &EtcdState),
        known: LogId,
    ) -> Result<Option<Difference>> {
        let newest = database.newest_revision()?;
        self.catch_up(state.applied.index, state.applied)?;
        let mut view = self.replica.view();
        let mut other = Difference::beside_keys(&view, state, newest).into_iter().next();
        // etcd 3.4 saves its index only with some changes, so its database may have the effects of later entries.
        while other.is_some()
            && self.replica.applied().index < known.index
            && self.replica.view().revision() == view.revision()
        {
            self.catch_up(self.replica.applied().index.next(), known)?;
            if Difference::beside_keys(&self.replica.view(), state, newest).is_empty() {
                view = self.replica.view();
                other = None;
            }
        }
        Ok(Difference::in_keys(&view, database, state).context("cannot compare the keys")?.or(other))
    }
}
