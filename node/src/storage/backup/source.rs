//! Reads a cluster's state at one point in time, from a snapshot file or from a backup directory.

use super::{ChangeReader, History, Moment, Point, changes::bytes_after, failed, show_time};
use crate::storage::{
    data_dir::DataDir,
    import::{DatabaseFile, Import, LogToContinue},
};
use bytes::Bytes;
use quorate_core::{
    backup::{Base, Database, Destination, EtcdState, HistoryRecord, ImportedKeys, bases_for},
    types::{LeaseId, Revision, WallMs},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

/// TTL of a lease that had ended before the backup could ask for its TTL. Its keys must not stay for ever.
pub const ENDED_LEASE_TTL_S: i64 = 60;

/// A time can be restored if the backup had all changes at most this long before it.
const UNCONFIRMED_MS_MAX: u64 = 5_000;

/// The data of a restore.
#[derive(Debug)]
pub struct Source {
    pub database: Database<DatabaseFile>,
    /// Everything except keys, as it was in the snapshot.
    pub state: EtcdState,
    /// The last revision to restore.
    newest: Revision,
    changes: Option<Changes>,
    /// `None` for a snapshot file.
    pub point: Option<Point>,
}

/// Changes after a snapshot.
#[derive(Debug)]
struct Changes {
    /// The revision of the snapshot.
    after: Revision,
    time: WallMs,
    files: Vec<PathBuf>,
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

impl Source {
    /// Opens a snapshot file.
    ///
    /// # Errors
    /// The file is damaged. Without a digest, it is rejected unless `skip_hash_check` is set.
    pub fn file(path: &Path, skip_hash_check: bool) -> Result<Self, String> {
        let in_file = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let file = DatabaseFile::open(path)?;
        let has_digest = file.has_digest();
        let database = Database::open(file).map_err(|damage| in_file(&damage))?;
        if has_digest && !skip_hash_check {
            database.file().check_digest().map_err(|error| in_file(&error))?;
        } else if !skip_hash_check {
            return Err(in_file(&"snapshot missing hash but --skip-hash-check=false"));
        }
        let state = EtcdState::read(&database).map_err(|damage| in_file(&damage))?;
        let newest = database.newest_revision().map_err(|damage| in_file(&damage))?;
        Ok(Self { database, state, newest, changes: None, point: None })
    }

    /// Opens a backup directory at a moment.
    ///
    /// # Errors
    /// The backup does not contain the moment, has several contents for it, or is damaged.
    pub fn backup(root: &Path, moment: Moment) -> Result<Self, String> {
        let histories = History::all(root)?;
        let mut choices = Vec::new();
        for history in histories.iter().rev() {
            let found = choices_in(history, moment)?;
            choices.extend(found.into_iter().map(|(base, revision)| (history, base, revision)));
            // Only a revision can be in several histories.
            if !choices.is_empty() && !matches!(moment, Moment::Revision(_)) {
                break;
            }
        }
        let describe = |(history, base, revision): &(&History, &Base, Revision)| {
            format!(
                "\n  --at {}    with the snapshot of {} in {}, from cluster {}",
                Point { revision: *revision, snapshot: base.time },
                show_time(base.time),
                history.path.display(),
                base.cluster
            )
        };
        match choices[..] {
            [] => Err(missing(root, moment, &histories)),
            [(history, base, revision)] => Self::in_history(history, base, revision),
            _ => Err(format!(
                "--at is ambiguous: the backup has several contents for this moment, because users, roles, \
                 alarms or v2 keys have changed, or because it has several histories. Give one of these restore \
                 points to all members:{}",
                choices.iter().map(describe).collect::<String>()
            )),
        }
    }

    fn in_history(history: &History, base: &Base, revision: Revision) -> Result<Self, String> {
        let mut source = Self::file(&history.snapshot(base), false).map_err(|damage| {
            format!("{damage}. To restore from another snapshot of the backup, move this file away")
        })?;
        let first = history.changes.iter().rposition(|(first, _)| *first <= base.revision.next());
        let files = history.changes[first.unwrap_or(0)..].iter().map(|(_, path)| path.clone()).collect();
        (source.newest, source.point) = (revision, Some(Point { revision, snapshot: base.time }));
        source.changes = Some(Changes { after: base.revision, time: base.time, files });
        Ok(source)
    }

    /// The revision of the data.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.newest.max(self.state.compact_revision).max(Revision(1))
    }

    /// About the number of bytes that [`Self::import`] will report as progress.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let files = self.changes.iter().flat_map(|changes| &changes.files);
        let files: u64 = files.filter_map(|path| std::fs::metadata(path).ok()).map(|file| file.len()).sum();
        self.database.used_bytes() + files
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
    ) -> Result<RestoredFrom, String> {
        let mut import = Import::begin(directory, &self.state, to, self.newest)?;
        import.take_all(&self.database, progress)?;
        let (mut time, mut unknown_ttls) = (None, 0);
        if let Some(changes) = &self.changes {
            let mut replay = Replay { newest: changes.after, time: changes.time, leases: BTreeMap::new() };
            replay.run(&changes.files, self.newest, &mut import, progress)?;
            for lease in import.new_leases() {
                let ttl = replay.leases.get(&lease).copied().filter(|ttl| *ttl > 0);
                unknown_ttls += u64::from(ttl.is_none());
                self.state.grant(lease, ttl.unwrap_or(ENDED_LEASE_TTL_S));
            }
            time = (changes.after <= self.newest).then_some(replay.time);
        }
        Ok(RestoredFrom { keys: import.finish(log, &self.state, to)?, time, unknown_ttls })
    }
}

/// The changes read so far.
struct Replay {
    newest: Revision,
    time: WallMs,
    /// TTLs in seconds.
    leases: BTreeMap<LeaseId, i64>,
}

impl Replay {
    /// Imports changes up to the revision `last`, and then reads further until the TTLs of all leases are
    /// known.
    fn run(
        &mut self,
        files: &[PathBuf],
        last: Revision,
        import: &mut Import<'_>,
        progress: &dyn Fn(u64),
    ) -> Result<(), String> {
        if self.newest > last {
            return Ok(());
        }
        let mut wanted = (self.newest == last).then(|| import.new_leases());
        let mut damage = None;
        for path in files {
            let mut reader = ChangeReader::open(path)?;
            loop {
                if wanted.as_ref().is_some_and(BTreeSet::is_empty) {
                    return Ok(());
                }
                let record = match reader.read() {
                    Ok(Some(record)) => record,
                    Ok(None) => break,
                    // The damage matters only if revisions are missing: the next file may begin with the next
                    // revision.
                    Err(error) => {
                        damage = Some(error);
                        break;
                    }
                };
                match record {
                    HistoryRecord::Changes { revision, time, rows }
                        if revision > self.newest && wanted.is_none() =>
                    {
                        if revision != self.newest.next() {
                            return Err(self.gap(revision, damage));
                        }
                        for (key, value) in &rows {
                            import.take(key, value)?;
                        }
                        (self.newest, self.time) = (revision, time);
                        progress(import.written_bytes());
                        if revision == last {
                            let mut leases = import.new_leases();
                            leases.retain(|lease| !self.leases.contains_key(lease));
                            wanted = Some(leases);
                        }
                    }
                    HistoryRecord::Lease { lease, ttl_s } => {
                        self.leases.insert(lease, ttl_s);
                        if let Some(wanted) = &mut wanted {
                            wanted.remove(&lease);
                        }
                    }
                    HistoryRecord::Changes { .. } | HistoryRecord::Current(_) => {}
                }
            }
        }
        if self.newest < last { Err(self.gap(last, damage)) } else { Ok(()) }
    }

    fn gap(&self, next: Revision, damage: Option<String>) -> String {
        let reason = damage.map(|damage| format!(" ({damage})")).unwrap_or_default();
        format!(
            "changes between revisions {} and {next} are missing{reason}: restore revision {} or an older \
             one with --at {}, or a later one from the next snapshot that `quorate snapshot status` lists",
            self.newest, self.newest, self.newest
        )
    }
}

/// The snapshots of a history from which a moment can be restored, each with the revision of the moment.
fn choices_in(history: &History, moment: Moment) -> Result<Vec<(&Base, Revision)>, String> {
    let bases = &history.bases;
    if matches!(moment, Moment::Point(point) if bases.iter().all(|base| base.time != point.snapshot)) {
        return Ok(Vec::new());
    }
    let Some(end) = history.end()? else { return Ok(Vec::new()) };
    let is_before_end = match moment {
        Moment::Newest => false,
        Moment::Revision(revision) | Moment::Point(Point { revision, .. }) => revision <= end.revision,
        Moment::Time(time) => time <= end.time,
    };
    if let Some(damage) = end.damage.filter(|_| !is_before_end) {
        return Err(format!(
            "{damage}: changes after revision {0} cannot be read. To restore without them, use --at {0}",
            end.revision
        ));
    }
    let (revision, time) = match moment {
        Moment::Newest => return Ok(bases.last().map(|base| (base, end.revision)).into_iter().collect()),
        _ if !is_before_end => return Ok(Vec::new()),
        Moment::Point(Point { revision, snapshot }) => {
            let named = bases.iter().filter(|base| base.time == snapshot && base.first() <= revision);
            return Ok(named.map(|base| (base, revision)).collect());
        }
        Moment::Revision(revision) => (Some(revision), None),
        Moment::Time(time) => (revision_at(history, time)?, Some(time)),
    };
    let with = |revision| bases_for(bases, revision, time).into_iter().map(move |at| (&bases[at], revision));
    Ok(revision.into_iter().flat_map(with).collect())
}

/// The newest revision at a time. `None` if the history began later.
///
/// # Errors
/// The backup did not follow the cluster at that time, so it knows only when it has received the changes.
fn revision_at(history: &History, time: WallMs) -> Result<Option<Revision>, String> {
    let base = history.bases.iter().rfind(|base| base.time <= time);
    let (mut found, mut confirmations) = (None, Vec::new());
    for (place, (first, path)) in history.changes.iter().enumerate().rev() {
        let next_file = history.changes.get(place + 1).map(|(first, _)| *first);
        let mut reader = ChangeReader::open(path)?;
        let (mut last, mut confirmed) = (None, None);
        loop {
            match reader.read() {
                Ok(Some(HistoryRecord::Changes { revision, time: at, .. })) if at <= time => {
                    last = Some(revision)
                }
                Ok(Some(HistoryRecord::Changes { .. }) | None) => break,
                Ok(Some(HistoryRecord::Current(at))) => confirmed = Some(at),
                Ok(Some(HistoryRecord::Lease { .. })) => {}
                // After a crash, the next file continues with the next revision, so nothing is lost.
                Err(_) if next_file == Some(last.map_or(*first, Revision::next)) => break,
                Err(damage) => {
                    return Err(format!(
                        "{damage}: the revision of that time is unknown. Use --at with a revision that \
                         `quorate snapshot status` lists"
                    ));
                }
            }
        }
        found = found.or(last);
        confirmations.extend(confirmed);
        if found.is_some() && confirmed.is_some() {
            break;
        }
    }
    let Some(revision) = found.max(base.map(|base| base.revision)) else { return Ok(None) };
    let current = confirmations.iter().filter(|at| at.revision <= revision).map(|at| at.time).max();
    match current.max(base.map(|base| base.time)) {
        Some(current) if current.0.saturating_add(UNCONFIRMED_MS_MAX) < time.0 => Err(format!(
            "the revision of {} is unknown, because the backup did not follow the cluster then. It last had \
             all changes at {}. Use --at {revision} for the last change that it had received, or a later revision",
            show_time(time),
            show_time(current)
        )),
        _ => Ok(Some(revision)),
    }
}

/// The error for a moment that no history contains.
fn missing(root: &Path, moment: Moment, histories: &[History]) -> String {
    let moment = match moment {
        Moment::Newest => return format!("{} has no complete snapshot", root.display()),
        Moment::Revision(revision) => format!("revision {revision}"),
        Moment::Time(time) => show_time(time),
        Moment::Point(point) => format!("the restore point {point}"),
    };
    let spans = histories.iter().filter_map(|history| {
        let (base, end) = (history.bases.first()?, history.end().ok()??);
        Some(format!(
            "revisions {} to {} ({} to {})",
            base.first(),
            end.revision,
            show_time(base.time),
            show_time(end.time)
        ))
    });
    let spans: Vec<String> = spans.collect();
    format!(
        "{} does not contain {moment}; it has {}",
        root.display(),
        if spans.is_empty() { "no complete snapshot".into() } else { spans.join(", ") }
    )
}

/// The changes of one revision, read from a snapshot. Empty if the snapshot has only later versions of the
/// changed keys.
///
/// # Errors
/// The file cannot be read.
pub fn changes_in_snapshot(path: &Path, revision: Revision) -> Result<Vec<(Bytes, Bytes)>, String> {
    let database = Database::open(DatabaseFile::open(path)?)
        .map_err(|damage| format!("{}: {damage}", path.display()))?;
    let mut rows = Vec::new();
    database
        .changes(&mut |key, value| {
            if key.starts_with(&revision.0.to_be_bytes()) {
                rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            }
            Ok(())
        })
        .map_err(|damage| format!("{}: {damage}", path.display()))?;
    Ok(rows)
}

impl History {
    /// Bytes of the changes after a snapshot.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn change_bytes(&self, base: &Base) -> Result<u64, String> {
        bytes_after(&self.changes, base.revision).map_err(failed("read", &self.path))
    }
}
