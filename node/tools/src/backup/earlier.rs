//! Reads the backups of builds before the first release. Nothing writes or deletes them.
//!
//! ```text
//!  history-0001/snapshot-REVISION-TIME           etcd's format, with a digest
//!               snapshot-REVISION-TIME.json      its revisions and its time
//!               snapshot-REVISION-TIME.samples   later changes of leases and v2 keys; only in the second format
//!               changes-REVISION                 all changes from this revision on, to the next file
//!               data-key                         if the history is encrypted
//!  history-0002/..                               begins after a gap
//! ```
//!
//! [`records`] decodes the files, and [`pieces`] gets them from a bucket.

mod pieces;
mod records;

use super::{
    moment::{Moment, Point, show_time},
    place::Place,
    source::{Reached, Source},
    store::{Damage, Store},
};
use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use quorate_core::types::{LeaseId, Revision, WallMs};
use quorate_etcd::{Base, Database, EtcdState, Sample};
use quorate_node::{
    import::DatabaseFile,
    storage::{
        encryption::{FileKey, read_data_key},
        error::failed,
    },
};
use records::{Record, Records};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::TempDir;

const HISTORY: &str = "history-";
/// An idle backup of the first format has confirmed its revision only this often.
const UNCONFIRMED_MS_MAX: u64 = 10_000;

/// The fields that both formats have in the description of a snapshot.
#[derive(Deserialize)]
struct Description {
    revision: Revision,
    compact_revision: Revision,
    time: WallMs,
    verified: Option<WallMs>,
    #[serde(default)]
    status: u64,
}

#[derive(Debug)]
struct History {
    path: PathBuf,
    key_file: Option<PathBuf>,
    /// Ordered by revision and time.
    bases: Vec<Base>,
    /// The files with changes, by the first revision that each may have.
    changes: BTreeMap<Revision, PathBuf>,
    /// Keeps the files from a bucket.
    _download: Option<Arc<TempDir>>,
}

/// The changes after one snapshot.
#[derive(Debug)]
pub struct Changes {
    history: Arc<History>,
    pub base: Base,
    /// For the leases that the restored content lacks, in seconds.
    pub ttls: BTreeMap<LeaseId, i64>,
}

/// Opens a moment. `None` if the place has no backup in an earlier format.
pub fn select(store: &Store, moment: Moment) -> Result<Option<Source>> {
    let histories = histories(store)?;
    let mut found = Vec::new();
    for history in histories.iter().rev() {
        found.extend(history.locate(moment)?.map(|(base, revision)| (history, base, revision)));
        // Only a revision can be in several histories.
        if !found.is_empty() && !matches!(moment, Moment::Revision(_)) {
            break;
        }
    }
    match found[..] {
        [] if histories.is_empty() => Ok(None),
        [] => bail!(
            "{} lacks this moment: `quorate snapshot status` lists its revisions and times",
            store.location
        ),
        [(history, base, revision)] => history.open(base, revision, moment).map(Some),
        _ => {
            let points =
                found.iter().map(|(_, base, revision)| Point { revision: *revision, snapshot: base.time });
            let choices =
                Vec::from_iter(points.map(|point| format!("--at {point} ({})", show_time(point.snapshot))));
            bail!("several histories have this revision: use {}", choices.join(" or "))
        }
    }
}

/// Checks all files. Returns each snapshot with the end of its changes.
pub fn spans(store: &Store) -> Result<Vec<(Base, Reached)>> {
    let mut spans = Vec::new();
    for history in histories(store)? {
        for &base in &history.bases {
            let mut reached = history.end(base)?;
            let checked = history.database(base).and_then(|_| history.samples(base)?.1.map_or(Ok(()), Err));
            reached.damage = checked.err().map(|error| Damage(format!("{error:#}"))).or(reached.damage);
            spans.push((base, reached));
        }
    }
    Ok(spans)
}

/// The histories with a snapshot, oldest first.
fn histories(store: &Store) -> Result<Vec<Arc<History>>> {
    let download =
        if let Place::Bucket(_) = store.place { pieces::download(store)?.map(Arc::new) } else { None };
    let root = download.as_ref().map_or(Path::new(&store.location), |download| download.path());
    let mut found = BTreeMap::new();
    for (name, path) in if root.is_dir() { entries(root)? } else { Vec::new() } {
        let Some(number) = number_after(HISTORY, &name).filter(|_| path.is_dir()) else { continue };
        let mut bases = Vec::new();
        let mut changes = BTreeMap::new();
        for (name, file) in entries(&path)? {
            if let Some(first) = number_after("changes-", &name) {
                changes.insert(Revision(first), file);
            } else if name.starts_with("snapshot-")
                && name.ends_with(".json")
                && file.with_extension("").exists()
            {
                let text = fs::read(&file).map_err(failed("read", &file))?;
                let Description { revision, compact_revision, time, verified, status } =
                    serde_json::from_slice(&text).with_context(|| {
                        format!("{} is damaged: move this file and its snapshot away", file.display())
                    })?;
                bases.push(Base { revision, compact_revision, time, verified, status, ..Base::default() });
            }
        }
        bases.sort_by_key(|base| (base.revision, base.time));
        let history =
            History { path, key_file: store.key_file.clone(), bases, changes, _download: download.clone() };
        found.insert(number, Arc::new(history));
    }
    Ok(found.into_values().filter(|history| !history.bases.is_empty()).collect())
}

fn entries(directory: &Path) -> Result<Vec<(String, PathBuf)>> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let entries = entries.map_err(failed("read", directory))?;
    Ok(entries.iter().map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path())).collect())
}

fn number_after(prefix: &str, name: &str) -> Option<i64> {
    name.strip_prefix(prefix)?.parse().ok()
}

impl History {
    fn key(&self) -> Result<FileKey> {
        let wrapped = self.path.join("data-key");
        Ok(if wrapped.exists() { read_data_key(&wrapped, self.key_file.as_deref())? } else { None })
    }

    fn snapshot(&self, base: Base) -> PathBuf {
        self.path.join(format!("snapshot-{:016}-{}", base.revision.0, base.time.0))
    }

    fn database(&self, base: Base) -> Result<Database<DatabaseFile>> {
        let path = self.snapshot(base);
        let advice =
            || format!("{} is damaged: to use another snapshot, move this file away", path.display());
        let database = DatabaseFile::database(&path, self.key()?).with_context(advice)?;
        database.file().check_digest().with_context(advice)?;
        Ok(database)
    }

    /// The readable samples of a snapshot, and the reason why there may be more.
    fn samples(&self, base: Base) -> Result<(Vec<Sample>, Option<anyhow::Error>)> {
        let path = self.snapshot(base).with_extension("samples");
        let mut samples = Vec::new();
        // The first format has no samples, and no status.
        if base.status == 0 && !path.exists() {
            return Ok((samples, None));
        }
        for record in Records::open(&path, self.key()?) {
            match record {
                Ok(Record::Sample(sample)) => samples.push(sample),
                Ok(_) => {}
                Err(damage) => return Ok((samples, Some(damage))),
            }
        }
        Ok((samples, None))
    }

    /// Visits the records after a snapshot, up to the first missing revision, or until `visit` returns `false`.
    fn read(&self, base: Base, mut visit: impl FnMut(&Record) -> Result<bool>) -> Result<Reached> {
        let mut reached = Reached { revision: base.revision, time: base.time, damage: None };
        let first =
            self.changes.range(..=base.revision.next()).next_back().map_or(Revision(0), |(first, _)| *first);
        for (first, path) in self.changes.range(first..) {
            if *first > reached.revision.next() {
                let missing = || Damage(format!("the changes before {} are missing", path.display()));
                return Ok(Reached { damage: Some(reached.damage.unwrap_or_else(missing)), ..reached });
            }
            // After a crash, the next file begins with the next revision, so earlier damage has cost nothing.
            reached.damage = None;
            for record in Records::open(path, self.key()?) {
                let Ok(record) = record.map_err(|error| reached.damage = Some(Damage(format!("{error:#}"))))
                else {
                    break;
                };
                let (revision, time) = match record {
                    Record::Changes { revision, .. } if revision <= reached.revision => continue,
                    Record::Changes { revision, .. } if revision != reached.revision.next() => {
                        reached.damage = Some(Damage(format!("{} skips revisions", path.display())));
                        break;
                    }
                    Record::Changes { revision, time, .. } => (revision, time),
                    Record::Current(time) => (reached.revision, time),
                    _ => (reached.revision, reached.time),
                };
                if !visit(&record)? {
                    return Ok(reached);
                }
                (reached.revision, reached.time) = (revision, time.max(reached.time));
            }
        }
        Ok(reached)
    }

    fn end(&self, base: Base) -> Result<Reached> {
        self.read(base, |_| Ok(true))
    }

    /// The snapshot and the revision of a moment, if this history has it.
    fn locate(&self, moment: Moment) -> Result<Option<(Base, Revision)>> {
        let mut newest_first = self.bases.iter().rev().copied();
        let base = match moment {
            Moment::Newest => newest_first.next(),
            Moment::Time(time) => newest_first.find(|base| base.time <= time),
            Moment::Point(point) => {
                newest_first.find(|base| base.time <= point.snapshot && base.first() <= point.revision)
            }
            // An earlier snapshot has the users of that time. A later one may still have the keys.
            Moment::Revision(wanted) => match newest_first.find(|base| base.revision <= wanted) {
                Some(base) if self.end(base)?.revision >= wanted => Some(base),
                earlier => self
                    .bases
                    .iter()
                    .copied()
                    .find(|base| (base.first()..=base.revision).contains(&wanted))
                    .or(earlier),
            },
        };
        let Some(base) = base else { return Ok(None) };
        let end = self.end(base)?;
        let revision = match moment {
            Moment::Revision(revision) | Moment::Point(Point { revision, .. })
                if revision <= end.revision =>
            {
                revision
            }
            Moment::Time(time) if time <= end.time => self.revision_at(base, time)?,
            _ => {
                if let Some(damage) = end.damage {
                    bail!("{damage}. To restore the changes before it, use --at {}", end.revision);
                }
                return Ok((moment == Moment::Newest).then_some((base, end.revision)));
            }
        };
        Ok(Some((base, revision)))
    }

    fn revision_at(&self, base: Base, wanted: WallMs) -> Result<Revision> {
        let is_received =
            |record: &Record| Ok(!matches!(record, Record::Changes { time, .. } if *time > wanted));
        let Reached { revision, time, .. } = self.read(base, is_received)?;
        ensure!(
            time.0 + UNCONFIRMED_MS_MAX >= wanted.0,
            "the revision of {} is unknown, because the backup did not follow the cluster then. For the last change \
             that it had received, use --at {revision}",
            show_time(wanted)
        );
        Ok(revision)
    }

    fn open(self: &Arc<Self>, base: Base, revision: Revision, moment: Moment) -> Result<Source> {
        let database = self.database(base)?;
        let mut state = EtcdState::read(&database)?;
        let mut ttls = BTreeMap::new();
        let mut content = base;
        let (samples, damage) = self.samples(base)?;
        let mut has_later = false;
        for sample in samples {
            let result = sample.result;
            has_later |= match moment {
                Moment::Point(point) => result.time > point.snapshot,
                Moment::Time(time) => result.time > time || result.revision > revision,
                _ => result.revision > revision,
            };
            let granted = sample.leases.iter().filter_map(|(lease, ttl_s)| Some((*lease, (*ttl_s)?)));
            if has_later {
                granted.for_each(|(lease, ttl_s)| _ = ttls.entry(lease).or_insert(ttl_s));
            } else {
                state.apply(sample);
                content = result;
            }
        }
        let point = Point { revision, snapshot: content.time };
        if let Some(damage) = damage.filter(|_| !has_later && moment != Moment::Point(point)) {
            bail!("{damage:#}. To restore without the later changes of leases and v2 keys, use --at {point}");
        }
        self.read(base, |record| {
            if let Record::Lease { lease, ttl_s: ttl_s @ 1.. } = *record {
                ttls.insert(lease, ttl_s);
            }
            Ok(true)
        })?;
        let mut source =
            Source::earlier(database, state, Changes { history: Arc::clone(self), base, ttls }, point);
        source.has_old_users = content.status != base.status;
        Ok(source)
    }
}

impl Changes {
    /// Visits the rows of each revision up to `last`.
    pub fn replay(
        &self,
        last: Revision,
        mut visit: impl FnMut(&[(Bytes, Bytes)]) -> Result<()>,
    ) -> Result<Reached> {
        let mut time = self.base.time;
        let Reached { revision, damage, .. } = self.history.read(self.base, |record| match record {
            Record::Changes { revision, .. } if *revision > last => Ok(false),
            Record::Changes { time: at, rows, .. } => {
                time = *at;
                visit(rows).map(|()| true)
            }
            _ => Ok(true),
        })?;
        let missing = || Damage(format!("the changes after revision {revision} are missing"));
        Ok(Reached { revision, time, damage: (revision < last).then(|| damage.unwrap_or_else(missing)) })
    }
}
