//! Reads a cluster's state at one point in time, from a snapshot file or from a backup directory.

use super::{History, Moment, Point, changes::files_after, failed, show_time};
use anyhow::{Context as _, Result, anyhow, bail};
use bytes::Bytes;
use quorate_core::types::{LeaseId, Revision, WallMs};
use quorate_etcd::{
    Base, Database, Destination, EtcdState, HistoryRecord, ImportedKeys, UNCONFIRMED_MS_MAX, bases_for,
};
use quorate_node::{
    import::{DatabaseFile, Import, LogToContinue},
    storage::{data_dir::DataDir, encryption::FileKey},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// TTL of a lease that had ended before the backup could ask for its TTL. Its keys must not stay for ever.
pub const ENDED_LEASE_TTL_S: i64 = 60;

/// An ambiguous moment lists at most this many restore points at each end.
const CHOICES_SHOWN: usize = 10;

/// The data of a restore.
#[derive(Debug)]
pub struct Source {
    pub database: Database<DatabaseFile>,
    /// Everything except keys, as it was at the restored moment.
    pub state: EtcdState,
    /// The last revision to restore.
    newest: Revision,
    changes: Option<Changes>,
    /// `None` for a snapshot file.
    pub point: Option<Point>,
    /// Whether users, roles or alarms had changed, and the backup ended before it could save them.
    pub has_old_users: bool,
}

/// Changes after a snapshot.
#[derive(Debug)]
struct Changes {
    history: History,
    base: Base,
    /// The time of the last sample that is restored.
    sampled: WallMs,
}

/// A snapshot with its samples up to one of them.
#[derive(Clone, Debug)]
struct Content<'a> {
    history: &'a History,
    base: &'a Base,
    result: Base,
    /// Why the next sample cannot be read.
    damage: Option<String>,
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
    pub fn file(path: &Path, key: FileKey, skip_hash_check: bool) -> Result<Self> {
        let in_file = || path.display().to_string();
        let database = DatabaseFile::database(path, key)?;
        if database.file().has_digest() && !skip_hash_check {
            database.file().check_digest().with_context(in_file)?;
        } else if !skip_hash_check {
            bail!("{}: snapshot missing hash but --skip-hash-check=false", path.display());
        }
        let state = EtcdState::read(&database).with_context(in_file)?;
        let newest = database.newest_revision().with_context(in_file)?;
        Ok(Self { database, state, newest, changes: None, point: None, has_old_users: false })
    }

    /// Opens a backup directory at a moment.
    ///
    /// # Errors
    /// The backup does not contain the moment, has several contents for it, or is damaged.
    pub fn backup(root: &Path, key_file: Option<&Path>, moment: Moment) -> Result<Self> {
        Self::among(root, &History::all(root, key_file)?, moment)
    }

    /// As [`Self::backup`], for some histories of the directory.
    pub fn among(root: &Path, histories: &[History], moment: Moment) -> Result<Self> {
        let mut choices = Vec::new();
        for history in histories.iter().rev() {
            match choices_in(history, moment) {
                Err(error) if !choices.is_empty() => {
                    bail!("{}\nAn older history may have this revision, too: {error:#}", ambiguous(&choices));
                }
                found => choices.extend(found?),
            }
            // Only a revision can be in several histories.
            if !choices.is_empty() && !matches!(moment, Moment::Revision(_)) {
                break;
            }
        }
        match &choices[..] {
            [] => bail!(missing(root, moment, histories)),
            [(Content { damage: Some(damage), result, .. }, revision)]
                if !matches!(moment, Moment::Point(_)) =>
            {
                bail!(
                    "{damage}: changes of leases and v2 keys after {} cannot be read. To restore without them, use \
                     --at {}",
                    show_time(result.time),
                    Point { revision: *revision, snapshot: result.time }
                )
            }
            [(content, revision)] => Self::with(content, *revision),
            _ => bail!(ambiguous(&choices)),
        }
    }

    fn with(&Content { history, base, result, .. }: &Content<'_>, revision: Revision) -> Result<Self> {
        let mut source =
            Self::file(&history.snapshot(base), history.key.clone()?, false).map_err(|damage| {
                anyhow!("{damage:#}. To restore from another snapshot of the backup, move this file away")
            })?;
        let mut sampled = base.time;
        let read = history.samples(base, |sample| {
            if sample.result.time <= result.time {
                sampled = sample.result.time;
                source.state.apply(sample);
            }
        });
        if sampled != result.time {
            read?;
        }
        (source.newest, source.point) = (revision, Some(Point { revision, snapshot: sampled }));
        source.has_old_users = result.status != base.status;
        source.changes = Some(Changes { history: history.clone(), base: *base, sampled });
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
        let changes =
            self.changes.as_ref().and_then(|changes| changes.history.change_bytes(&changes.base).ok());
        self.database.used_bytes() + changes.unwrap_or(0)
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
        let mut import = Import::begin(directory, &self.state, to, self.newest)?;
        import.take_all(&self.database, progress)?;
        let (mut time, mut unknown_ttls) = (None, 0);
        if let Some(changes) = &self.changes {
            if changes.base.revision <= self.newest {
                time = Some(changes.replay(self.newest, &mut import, progress)?);
            }
            let leases = import.new_leases();
            let ttls = changes.ttls(&leases);
            for lease in leases {
                unknown_ttls += u64::from(!ttls.contains_key(&lease));
                self.state.grant(lease, ttls.get(&lease).copied().unwrap_or(ENDED_LEASE_TTL_S));
            }
        }
        Ok(RestoredFrom { keys: import.finish(log, &self.state, to)?, time, unknown_ttls })
    }
}

impl Changes {
    /// Imports changes up to the revision `last`, and returns the time of that revision.
    fn replay(&self, last: Revision, import: &mut Import<'_>, progress: &dyn Fn(u64)) -> Result<WallMs> {
        let (mut newest, mut newest_time, mut damage) = (self.base.revision, self.base.time, None);
        for (_, path) in files_after(&self.history.changes, newest) {
            let mut reader = self.history.reader(path)?;
            while newest < last {
                match reader.read() {
                    Ok(Some(HistoryRecord::Changes { revision, time, rows })) if revision > newest => {
                        if revision != newest.next() {
                            return Err(gap(newest, revision, damage));
                        }
                        rows.iter().try_for_each(|(key, value)| import.take(key, value))?;
                        (newest, newest_time) = (revision, time);
                        progress(import.written_bytes());
                    }
                    Ok(Some(_)) => {}
                    Ok(None) => break,
                    // The damage matters only if revisions are missing: the next file may begin with the next
                    // revision.
                    Err(error) => {
                        damage = Some(error);
                        break;
                    }
                }
            }
        }
        if newest < last { Err(gap(newest, last, damage)) } else { Ok(newest_time) }
    }

    /// The TTLs of leases that the restored sample lacks, from the samples around it or from the next snapshot.
    /// If these cannot be read, the restore reports the TTLs as unknown.
    fn ttls(&self, wanted: &BTreeSet<LeaseId>) -> BTreeMap<LeaseId, i64> {
        let Self { history, base, sampled } = self;
        let leases = |base: &Base| history.state(base).map(|state| state.leases()).unwrap_or_default();
        let (mut earlier, mut later) = (leases(base), BTreeMap::new());
        let _ = history.samples(base, |sample| {
            let granted = sample.leases.into_iter().filter_map(|(lease, ttl_s)| Some((lease, ttl_s?)));
            for (lease, ttl_s) in granted.filter(|(lease, _)| wanted.contains(lease)) {
                if sample.result.time <= *sampled {
                    earlier.insert(lease, ttl_s);
                } else {
                    later.entry(lease).or_insert(ttl_s);
                }
            }
        });
        let next = history.bases.iter().find(|next| next.time > base.time).map(leases);
        earlier.extend(next.into_iter().flatten().chain(later));
        earlier
    }
}

fn gap(newest: Revision, next: Revision, damage: Option<anyhow::Error>) -> anyhow::Error {
    let reason = damage.map(|damage| format!(" ({damage:#})")).unwrap_or_default();
    anyhow!(
        "changes between revisions {newest} and {next} are missing{reason}: restore revision {newest} or an older \
         one with --at {newest}, or a later one from the next snapshot that `quorate snapshot status` lists"
    )
}

fn ambiguous(choices: &[(Content<'_>, Revision)]) -> String {
    let describe = |(Content { history, base, result, .. }, revision): &(Content<'_>, Revision)| {
        if base.first() > *revision || result.status != base.status {
            return format!(
                "\n  (the content of {} cannot be restored with this revision)",
                show_time(result.time)
            );
        }
        format!(
            "\n  --at {}    with the content of {} in {}, from cluster {}",
            Point { revision: *revision, snapshot: result.time },
            show_time(result.time),
            history.path.display(),
            result.cluster
        )
    };
    let mut lines: Vec<String> = choices.iter().map(describe).collect();
    let hidden = CHOICES_SHOWN..lines.len().saturating_sub(CHOICES_SHOWN);
    if !hidden.is_empty() {
        let more = format!("\n  and {} more, which you can select by a time", hidden.len());
        lines.splice(hidden, [more]);
    }
    format!(
        "--at is ambiguous: the backup has several contents for this moment, because users, roles, alarms or v2 \
         keys have changed, or because it has several histories. Give one of these restore points to all \
         members:{}",
        lines.concat()
    )
}

/// All snapshots and samples of a history, ordered by revision and time.
fn contents(history: &History) -> Vec<Content<'_>> {
    let mut all = Vec::new();
    for base in &history.bases {
        let content = |result| Content { history, base, result, damage: None };
        all.push(content(*base));
        let read = history.samples(base, |sample| all.push(content(sample.result)));
        all.last_mut().expect("the snapshot is there").damage = read.err().map(|error| format!("{error:#}"));
    }
    all.sort_by_key(|content| (content.result.revision, content.result.time));
    all
}

/// The contents of a history that a moment may have had, each with the revision of the moment.
fn choices_in(history: &History, moment: Moment) -> Result<Vec<(Content<'_>, Revision)>> {
    let mut contents = contents(history);
    contents.retain(|Content { base, result, damage, .. }| match moment {
        Moment::Point(point) => result.time == point.snapshot && base.first() <= point.revision,
        // After a change of users, only the next snapshot has the right ones.
        _ => result.status == base.status || history.bases.last() == Some(*base) || damage.is_some(),
    });
    if contents.is_empty() {
        return Ok(Vec::new());
    }
    let Some(end) = history.end()? else { return Ok(Vec::new()) };
    let is_before_end = match moment {
        Moment::Newest => false,
        Moment::Revision(revision) | Moment::Point(Point { revision, .. }) => revision <= end.revision,
        Moment::Time(time) => time <= end.time,
    };
    if let Some(damage) = end.damage.filter(|_| !is_before_end) {
        bail!(
            "{damage}: changes after revision {0} cannot be read. To restore without them, use --at {0}",
            end.revision
        );
    }
    let (revision, time) = match moment {
        Moment::Newest => {
            let newest = contents.into_iter().rfind(|content| content.result.revision <= end.revision);
            return Ok(newest.map(|content| (content, end.revision)).into_iter().collect());
        }
        _ if !is_before_end => return Ok(Vec::new()),
        Moment::Point(point) => {
            // A sample of the previous snapshot may have the same time as a snapshot.
            let named = contents.into_iter().max_by_key(|content| content.base.time);
            return Ok(named.map(|content| (content, point.revision)).into_iter().collect());
        }
        Moment::Revision(revision) => (Some(revision), None),
        Moment::Time(time) => (revision_at(history, time)?, Some(time)),
    };
    let Some(revision) = revision else { return Ok(Vec::new()) };
    let bases: Vec<Base> = contents.iter().map(|content| content.result).collect();
    Ok(bases_for(&bases, revision, time).into_iter().map(|at| (contents[at].clone(), revision)).collect())
}

/// The newest revision at a time. `None` if the history began later.
///
/// # Errors
/// The backup did not follow the cluster at that time, so it knows only when it has received the changes.
fn revision_at(history: &History, time: WallMs) -> Result<Option<Revision>> {
    let base = history.bases.iter().rfind(|base| base.time <= time);
    let (mut found, mut confirmations) = (None, Vec::new());
    for (place, (first, path)) in history.changes.iter().enumerate().rev() {
        let next_file = history.changes.get(place + 1).map(|(first, _)| *first);
        let is_before_gap =
            |last: Revision| next_file > Some(last.next()).max(base.map(|base| base.revision.next()));
        let mut reader = history.reader(path)?;
        let (mut last, mut confirmed) = (None, None);
        loop {
            match reader.read() {
                Ok(Some(HistoryRecord::Changes { revision, time: at, .. })) if at <= time => {
                    last = Some(revision)
                }
                Ok(None) if found.is_none() && last.is_some_and(is_before_gap) => bail!(
                    "{} lacks later changes, so the revision of that time is unknown. Use --at with a revision \
                     that `quorate snapshot status` lists",
                    path.display()
                ),
                Ok(Some(HistoryRecord::Changes { .. }) | None) => break,
                Ok(Some(HistoryRecord::Current(at))) => confirmed = Some(at),
                Ok(Some(_)) => {}
                // After a crash, the next file continues with the next revision, so nothing is lost.
                Err(_) if next_file == Some(last.map_or(*first, Revision::next)) => break,
                Err(damage) => {
                    bail!(
                        "{damage:#}: the revision of that time is unknown. Use --at with a revision that \
                         `quorate snapshot status` lists"
                    );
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
        Some(current) if current.0.saturating_add(UNCONFIRMED_MS_MAX) < time.0 => bail!(
            "the revision of {} is unknown, because the backup did not follow the cluster then. It last had \
             all changes at {}. Use --at {revision} for the last change that it had received, or a later revision",
            show_time(time),
            show_time(current)
        ),
        _ => Ok(Some(revision)),
    }
}

/// The error for a moment that no history contains.
fn missing(root: &Path, moment: Moment, histories: &[History]) -> String {
    if let Some(locked) = histories.iter().find_map(|history| history.key.clone().err()) {
        return quorate_node::full_text(&locked);
    }
    let moment = match moment {
        Moment::Newest => return format!("{} has no complete snapshot", root.display()),
        Moment::Revision(revision) => format!("revision {revision}"),
        Moment::Time(time) => show_time(time),
        Moment::Point(point) => format!("the restore point {point}"),
    };
    let spans = histories.iter().filter_map(|history| {
        let (base, end) = (history.bases.first()?, history.end().ok()??);
        let (from, to) = (show_time(base.time), show_time(end.time));
        Some(format!("revisions {} to {} ({from} to {to})", base.first(), end.revision))
    });
    let spans: Vec<String> = spans.collect();
    let spans = if spans.is_empty() { "no complete snapshot".into() } else { spans.join(", ") };
    format!("{} does not contain {moment}; it has {spans}", root.display())
}

impl History {
    /// The restore point of [`Moment::Newest`], if it can be read.
    pub fn newest_point(&self) -> Option<Point> {
        let (content, revision) = choices_in(self, Moment::Newest).ok()?.pop()?;
        Some(Point { revision, snapshot: content.result.time })
    }

    /// Everything in a snapshot except its keys.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn state(&self, base: &Base) -> Result<EtcdState> {
        let path = self.snapshot(base);
        EtcdState::read(&DatabaseFile::database(&path, self.key.clone()?)?)
            .with_context(|| path.display().to_string())
    }

    /// The changes of a snapshot's newest revision. Empty if they were compacted.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn last_changes(&self, base: &Base) -> Result<Vec<(Bytes, Bytes)>> {
        let (path, mut rows) = (self.snapshot(base), Vec::new());
        DatabaseFile::database(&path, self.key.clone()?)?
            .changes(&mut |key, value| {
                if key.starts_with(&base.revision.0.to_be_bytes()) {
                    rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                }
                Ok(())
            })
            .with_context(|| path.display().to_string())?;
        Ok(rows)
    }

    /// Bytes of the changes after a snapshot.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn change_bytes(&self, base: &Base) -> Result<u64> {
        let files = files_after(&self.changes, base.revision).iter();
        files.map(|(_, path)| Ok(path.metadata().map_err(failed("read", path))?.len())).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::directory::BackupDir;
    use std::fs;

    #[test]
    fn a_cut_file_before_the_last_one_does_not_pass_for_the_end_of_the_changes() {
        let root = tempfile::tempdir().unwrap();
        let history = BackupDir::open(root.path(), None).unwrap().begin_history().unwrap();
        fs::write(history.unfinished_snapshot(), []).unwrap();
        history.add(&Base { revision: Revision(4), time: WallMs(1), ..Base::default() }).unwrap();
        let mut changes = Vec::new();
        for (revision, time) in [(Revision(5), WallMs(10)), (Revision(6), WallMs(20))] {
            HistoryRecord::Changes { revision, time, rows: vec![Default::default()] }.encode(&mut changes);
        }
        fs::write(history.changes_from(Revision(7)), []).unwrap();
        for (length, expected) in [(changes.len(), Some(Revision(6))), (changes.len() / 2, None)] {
            fs::write(history.changes_from(Revision(5)), &changes[..length]).unwrap();
            let history = &History::all(root.path(), None).unwrap()[0];
            assert_eq!(choices_in(history, Moment::Newest).ok().map(|all| all[0].1), expected);
            assert_eq!(revision_at(history, WallMs(20)).ok(), expected.map(Some));
            assert!(choices_in(history, Moment::Revision(Revision(5))).is_ok_and(|all| all.len() == 1));
        }
    }
}
