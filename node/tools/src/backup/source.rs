//! Reads a cluster's state at one point in time, from a snapshot file or from a backup.

use super::{
    earlier,
    history::History,
    moment::{Moment, Point},
    name::Snapshot,
    place::Place,
    recorder::digest,
    selection::{self, Need},
    store::{Damage, Store, damage_of},
    stored_snapshot::StoredSnapshot,
};
use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use quorate_core::{
    cluster::{backup::Branch, lineage::Fork},
    kv::mvcc::KeyValueRef,
    types::{LeaseId, Revision, WallMs},
};
use quorate_etcd::{Base, Database, Destination, EtcdState, HistoryRecord, ImportedKeys, Sample};
use quorate_node::{
    import::{DatabaseFile, Import, LogToContinue},
    storage::data_dir::DataDir,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    path::Path,
    sync::Arc,
};

/// TTL of a lease that had ended before the backup could ask for its TTL. Its keys must not stay for ever.
pub const ENDED_LEASE_TTL_S: i64 = 60;
/// The TTL of a new lease is searched in the samples of this time after the restored moment.
const TTL_SEARCH_MS: u64 = 600_000;

/// The data of a restore.
#[derive(Debug)]
pub struct Source {
    data: Data,
    /// Everything except keys, as it was at the restored moment.
    pub state: EtcdState,
    /// The last revision to restore.
    newest: Revision,
    /// `None` for a snapshot file.
    pub point: Option<Point>,
    /// The default for a snapshot file.
    pub branch: Branch,
    /// Whether users, roles or alarms had changed, and the backup ended before it could save them.
    pub has_old_users: bool,
    /// The [`Base::status`] of the users in `state`. 0 without a backup in the present format.
    pub(super) status: u64,
    /// The damage of the snapshots that were tried first.
    pub avoided: Vec<String>,
}

#[derive(Debug)]
enum Data {
    File(Database<DatabaseFile>),
    Backup(Box<(Database<StoredSnapshot>, Reader, Base)>),
    Earlier(Box<(Database<DatabaseFile>, earlier::Changes)>),
}

/// The result of a restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RestoredFrom {
    pub keys: ImportedKeys,
    /// The time of the newest change, if it is known.
    pub time: Option<WallMs>,
    /// Number of leases that got [`ENDED_LEASE_TTL_S`], because the backup lacks their TTL.
    pub unknown_ttls: u64,
}

/// Reads the objects of a history, one at a time.
#[derive(Clone, Debug)]
pub(super) struct Reader {
    pub store: Arc<Store>,
    pub history: History,
}

/// The end of a replay.
pub struct Reached {
    pub revision: Revision,
    pub time: WallMs,
    /// Why the wanted revision was not reached.
    pub damage: Option<Damage>,
}

impl Reader {
    pub fn database(&self, snapshot: Snapshot) -> Result<Database<StoredSnapshot>> {
        let Self { store, history } = self;
        let tail = store.read(history.folder, snapshot.object(snapshot.parts))?.data;
        let is_etcd = store.origin(history)?.identity.is_etcd;
        Ok(Database::open(StoredSnapshot::new(store, history.folder, snapshot, tail, is_etcd)?)?)
    }

    /// The revision of a snapshot with the digest that its own run has saved. A copy of the cluster may have another.
    fn change_at(&self, base: &Base) -> Result<Option<(Revision, u64)>> {
        let History { folder, snapshots, changes, .. } = &self.history;
        let run = snapshots.iter().find(|snapshot| snapshot.base == *base).map(|snapshot| snapshot.run);
        let own = changes.iter().find(|segment| {
            Some(segment.run) == run
                && (segment.after_revision()..=segment.last_revision()).contains(&base.revision)
        });
        let Some(own) = own else { return Ok(None) };
        let body = damage_of(self.store.segment(*folder, *own))?.unwrap_or_default();
        let recorded = body.records.iter().find_map(|record| match record {
            HistoryRecord::Changes { revision, rows, .. } if *revision == base.revision => {
                Some((*revision, digest(rows)))
            }
            _ => None,
        });
        Ok(recorded.or(body.follows).filter(|(revision, _)| *revision == base.revision))
    }

    /// Visits the rows of each revision after a snapshot, up to `last` or to the first missing one.
    pub fn replay(
        &self,
        base: &Base,
        last: Revision,
        mut visit: impl FnMut(&[(Bytes, Bytes)]) -> Result<()>,
    ) -> Result<Reached> {
        let mut revision = base.revision;
        let mut time = base.time;
        let mut damage = None;
        let mut known = self.change_at(base)?;
        let place = self.store.show(self.history.folder);
        for segment in &self.history.changes {
            if revision >= last || !(segment.after_revision()..segment.last_revision()).contains(&revision) {
                continue;
            }
            // Another run may have the same revisions.
            let read = damage_of(self.store.segment(self.history.folder, *segment))?;
            let Ok(body) = read.map_err(|found| damage = Some(found)) else { continue };
            let mut previous = body.follows;
            for record in body.records {
                let HistoryRecord::Changes { revision: next, time: at, rows } = record else { continue };
                let change = Some((next, digest(&rows)));
                if next == revision.next() && next <= last {
                    if previous
                        .filter(|(of, _)| *of == revision)
                        .zip(known)
                        .is_some_and(|(one, other)| one != other)
                    {
                        damage = Some(format!(
                            "two copies of a cluster have saved revision {revision} in {place}"
                        ));
                        break;
                    }
                    visit(&rows)?;
                    revision = next;
                    time = at;
                    damage = None;
                    known = change;
                }
                previous = change;
            }
        }
        let missing = || format!("the changes after revision {revision} are missing in {place}");
        Ok(Reached {
            revision,
            time,
            damage: (revision < last).then(|| Damage(damage.unwrap_or_else(missing))),
        })
    }

    /// Visits the samples that a period needs, each with its run. It skips those that depend on a lost sample, and
    /// returns the last damage.
    pub fn samples(
        &self,
        period: RangeInclusive<WallMs>,
        mut visit: impl FnMut(u64, Sample),
    ) -> Result<Option<String>> {
        let mut reached = BTreeMap::<u64, WallMs>::new();
        let mut damage = None;
        for segment in
            self.history.samples_since(*period.start()).filter(|segment| segment.from <= *period.end())
        {
            let last = reached.entry(segment.run).or_default();
            if segment.until <= *last {
                continue;
            }
            let read = damage_of(self.store.segment(self.history.folder, *segment))?;
            for record in read.map_err(|found| damage = Some(found)).unwrap_or_default().records {
                if let HistoryRecord::Sample(sample) = record
                    && (sample.previous == *last || sample.previous.0 == 0 && sample.result.time > *last)
                    && sample.result.time <= *period.end()
                {
                    *last = sample.result.time;
                    visit(segment.run, sample);
                }
            }
        }
        Ok(damage)
    }

    /// The TTLs of leases that the restored content lacks: from the next sample with them, or else an earlier one.
    fn ttls(
        &self,
        sampled: WallMs,
        changed: WallMs,
        wanted: &BTreeSet<LeaseId>,
    ) -> Result<BTreeMap<LeaseId, i64>> {
        let mut found = Vec::new();
        if !wanted.is_empty() {
            self.samples(
                sampled..=WallMs(sampled.max(changed).0 + TTL_SEARCH_MS),
                |_, Sample { result, leases, .. }| {
                    let distance = (result.time <= sampled, result.time.0.abs_diff(sampled.0));
                    let leases = leases.into_iter().filter(|(lease, _)| wanted.contains(lease));
                    found.extend(leases.filter_map(|(lease, ttl_s)| Some((distance, lease, ttl_s?))));
                },
            )?;
        }
        found.sort_unstable();
        Ok(found.into_iter().rev().map(|(_, lease, ttl_s)| (lease, ttl_s)).collect())
    }
}

impl Source {
    fn new(data: Data, state: EtcdState, newest: Revision) -> Self {
        Self {
            data,
            state,
            newest,
            point: None,
            branch: Branch::default(),
            has_old_users: false,
            status: 0,
            avoided: Vec::new(),
        }
    }

    /// Opens a snapshot file, or a moment of a backup, for a command. `work_dir` is for temporary files.
    pub fn open(
        need: Need,
        location: &Path,
        at: Option<Moment>,
        key_file: Option<&Path>,
        work_dir: &Path,
        skip_hash_check: bool,
    ) -> Result<Self> {
        if Place::is_at(location) {
            let store = Store::open(location, key_file, work_dir)?;
            // The default flags describe many clusters, so they must not choose among branches.
            return selection::select(need, &store, &store.histories()?, at.unwrap_or(Moment::Newest), None);
        }
        ensure!(
            at.is_none(),
            "--at needs a directory of `quorate backup`, but {} is a file",
            location.display()
        );
        Self::file(location, skip_hash_check)
    }

    pub(super) fn earlier(
        database: Database<DatabaseFile>,
        state: EtcdState,
        changes: earlier::Changes,
        point: Point,
    ) -> Self {
        Self {
            point: Some(point),
            ..Self::new(Data::Earlier(Box::new((database, changes))), state, point.revision)
        }
    }

    /// Opens a snapshot file.
    ///
    /// # Errors
    /// The file is damaged. Without a digest, it is rejected unless `skip_hash_check` is set.
    pub fn file(path: &Path, skip_hash_check: bool) -> Result<Self> {
        let in_file = || path.display().to_string();
        let database = DatabaseFile::database(path, None)?;
        if database.file().has_digest() && !skip_hash_check {
            database.file().check_digest().with_context(in_file)?;
        } else if !skip_hash_check {
            bail!("{}: snapshot missing hash but --skip-hash-check=false", path.display());
        }
        let state = EtcdState::read(&database).with_context(in_file)?;
        let newest = database.newest_revision().with_context(in_file)?;
        Ok(Self::new(Data::File(database), state, newest))
    }

    /// Checks all needed objects first, so that a restore can still choose another snapshot. `content` is that of a
    /// snapshot, or of a sample of `run`.
    pub(super) fn backup(
        reader: &Reader,
        snapshot: Snapshot,
        content: &Base,
        run: Option<u64>,
        revision: Revision,
    ) -> Result<Self> {
        reader.replay(&snapshot.base, revision, |_| Ok(()))?.damage.map_or(Ok(()), Err)?;
        reader.store.check_snapshot(reader.history.folder, snapshot)?;
        let database = reader.database(snapshot)?;
        let mut state = EtcdState::read(&database)?;
        let mut users = Bytes::new();
        let mut sampled = snapshot.base.time;
        let mut status = snapshot.base.status;
        // Without saved changes, as between two runs of `--once`, only the next snapshot has the keys of a revision.
        let other =
            reader.history.snapshots.iter().find(|other| other.base == *content && **other != snapshot);
        if let Some(&other) = other.filter(|_| run.is_none()) {
            reader.store.check_snapshot(reader.history.folder, other)?;
            let compact_revision = state.compact_revision;
            state = EtcdState::read(&reader.database(other)?)?;
            state.compact_revision = compact_revision;
            (sampled, status) = (content.time, content.status);
        }
        if let Some(run) = run {
            reader.samples(content.time..=content.time, |of, mut sample| {
                if of == run {
                    if let Some(changed) = sample.users.take().filter(|changed| !changed.is_empty()) {
                        users = changed;
                        status = sample.result.status;
                    }
                    sampled = sample.result.time;
                    state.apply(sample);
                }
            })?;
        }
        if sampled != content.time || !users.is_empty() && state.replace_users_and_alarms(&users).is_none() {
            bail!(Damage(super::history::lost_sample(content.time)));
        }
        Ok(Self {
            point: Some(Point { revision, snapshot: sampled }),
            branch: reader.store.branch(&reader.history)?,
            has_old_users: content.status != status,
            status,
            ..Self::new(Data::Backup(Box::new((database, reader.clone(), snapshot.base))), state, revision)
        })
    }

    /// The revision of the data.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.newest.max(self.state.compact_revision).max(Revision(1))
    }

    /// The ancestors of the restored cluster.
    pub fn forks(&self) -> Vec<Fork> {
        self.branch.lineage.restored_at(self.revision())
    }

    /// About the number of bytes that [`Self::import`] will report as progress.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        match &self.data {
            Data::File(database) => database.used_bytes(),
            Data::Earlier(earlier) => earlier.0.used_bytes(),
            Data::Backup(backup) => {
                let (database, reader, base) = &**backup;
                database.used_bytes() + reader.history.bytes_after(base.time)
            }
        }
    }

    /// Visits the rows of each revision after the snapshot. Returns the time of the restored revision, if it is known.
    fn replay(&self, visit: impl FnMut(&[(Bytes, Bytes)]) -> Result<()>) -> Result<Option<WallMs>> {
        let (base, reached) = match &self.data {
            Data::File(_) => return Ok(None),
            Data::Backup(backup) => (backup.2, backup.1.replay(&backup.2, self.newest, visit)?),
            Data::Earlier(earlier) => (earlier.1.base, earlier.1.replay(self.newest, visit)?),
        };
        reached.damage.map_or(Ok(()), Err)?;
        Ok((base.revision <= self.newest).then_some(reached.time))
    }

    /// Visits all changes of keys up to the restored revision, oldest first. A deletion has no create revision.
    pub fn changes(&self, mut visit: impl FnMut(KeyValueRef<'_>) -> Result<()>) -> Result<()> {
        let mut take = |id: &[u8], row: &[u8]| {
            let revision =
                id.first_chunk().copied().map(i64::from_be_bytes).context("a revision is malformed")?;
            // An empty row only keeps the revision of a restore.
            if revision > self.newest.0 || row.is_empty() {
                return Ok(());
            }
            visit(
                KeyValueRef::decode(row)
                    .with_context(|| format!("a key of revision {revision} is malformed"))?,
            )
        };
        let mut from_file = |id: &[u8], row: &[u8]| take(id, row).map_err(|error| format!("{error:#}"));
        match &self.data {
            Data::File(database) => database.changes(&mut from_file)?,
            Data::Backup(backup) => backup.0.changes(&mut from_file)?,
            Data::Earlier(earlier) => earlier.0.changes(&mut from_file)?,
        }
        self.replay(|rows| rows.iter().try_for_each(|(id, row)| take(id, row))).map(drop)
    }

    /// Writes the state and the log of a new member. `progress` is called with the bytes of rows written so
    /// far.
    ///
    /// # Errors
    /// The backup is damaged, or the disk fails.
    pub fn import(
        mut self,
        directory: &DataDir,
        log: LogToContinue,
        to: &Destination,
        progress: &dyn Fn(u64),
    ) -> Result<RestoredFrom> {
        self.state.require_known_release().map_err(anyhow::Error::msg)?;
        let mut import = Import::begin(directory, &self.state, to, self.newest)?;
        match &self.data {
            Data::File(database) => import.take_all(database, progress)?,
            Data::Backup(backup) => import.take_all(&backup.0, progress)?,
            Data::Earlier(earlier) => import.take_all(&earlier.0, progress)?,
        }
        let time = self.replay(|rows| {
            progress(import.written_bytes());
            Ok(rows.iter().try_for_each(|(key, value)| import.take(key, value))?)
        })?;
        let leases = import.new_leases();
        let ttls = match &self.data {
            // These leases are missing in the file itself.
            Data::File(_) => None,
            Data::Backup(backup) => {
                let (database, reader, base) = &**backup;
                let sampled = self.point.map_or(base.time, |point| point.snapshot);
                let mut ttls =
                    if leases.is_empty() { BTreeMap::new() } else { EtcdState::read(database)?.leases() };
                ttls.extend(reader.ttls(sampled, time.unwrap_or(base.time), &leases)?);
                Some(ttls)
            }
            Data::Earlier(earlier) => Some(earlier.1.ttls.clone()),
        };
        let mut unknown_ttls = 0;
        if let Some(ttls) = ttls {
            for lease in leases {
                unknown_ttls += u64::from(!ttls.contains_key(&lease));
                self.state.grant(lease, ttls.get(&lease).copied().unwrap_or(ENDED_LEASE_TTL_S));
            }
        }
        Ok(RestoredFrom { keys: import.finish(log, &self.state, to)?, time, unknown_ttls })
    }
}
