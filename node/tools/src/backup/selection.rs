//! Finds the objects for a moment: a snapshot, the changes after it, and a *content* for everything without revisions.
//! An error about damage names the nearest earlier restore point that can be read.

use super::{
    earlier,
    history::{History, lost_sample},
    moment::{Moment, Point, show_time},
    name::Segment,
    source::{Reader, Source},
    store::{Damage, Store, damage_of},
};
use anyhow::{Context as _, Result, bail};
use quorate_core::{
    cluster::backup::{self, Owner},
    types::{Revision, WallMs},
};
use quorate_etcd::{Base, HistoryRecord, UNCONFIRMED_MS_MAX, bases_for};
use std::sync::Arc;

/// An ambiguous moment lists at most this many restore points at each end.
const CHOICES_SHOWN: usize = 10;
/// A sample may be recorded this long after the next revision.
const SAMPLE_DELAY_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug)]
struct Content {
    base: Base,
    /// The run of a sample; `None` for a snapshot.
    run: Option<u64>,
}

/// The part of a moment that the caller reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    Everything,
    /// Users, alarms and v2 keys can change within one revision, but v3 keys cannot.
    Keys,
}

/// Opens a moment of a place. It is ambiguous only if its versions differ in what the caller needs. `owner` is that of
/// a member that restores by itself.
pub fn select(
    need: Need,
    store: &Arc<Store>,
    histories: &[History],
    moment: Moment,
    owner: Option<Owner>,
) -> Result<Source> {
    if histories.is_empty() {
        return earlier::select(store, moment)?.with_context(|| store.no_backup());
    }
    let mut readers: Vec<_> = histories
        .iter()
        .rev()
        .map(|history| Reader { store: Arc::clone(store), history: history.clone() })
        .collect();
    let all = readers.clone();
    if moment == Moment::Newest {
        let branches = store.branches(histories)?;
        let newest = backup::newest(&branches, owner);
        readers.retain(|Reader { history: History { folder, .. }, .. }| {
            newest
                .iter()
                .any(|branch| (branch.lineage.id, branch.began) == (Some(folder.lineage), folder.began))
        });
    }
    // The folders before and after a switch between etcd and Quorate have one history, and overlap.
    for (later, before) in all.iter().zip(&all[1..]) {
        let has_begun =
            |revision| later.history.snapshots.iter().any(|found| found.base.revision <= revision);
        let unwanted = match moment {
            Moment::Newest if readers.iter().any(|reader| reader.history.folder == later.history.folder) => {
                before
            }
            Moment::Revision(revision) if has_begun(revision) => before,
            Moment::Revision(_) if before.contains(moment) => later,
            _ => continue,
        };
        if store.is_switch(&before.history, &later.history)? {
            readers.retain(|reader| reader.history.folder != unwanted.history.folder);
        }
    }
    let mut choices = Vec::new();
    let mut problems = Vec::new();
    for reader in &readers {
        match damage_of(reader.choices(moment))? {
            Ok(mut found) => {
                if need == Need::Keys {
                    // Versions that cannot be opened go last, so that one of the others stays.
                    found.sort_by_key(|(content, revision)| (*revision, content.base.first() > *revision));
                    found.dedup_by_key(|(_, revision)| *revision);
                }
                choices.extend(found.into_iter().map(|(content, revision)| (reader, content, revision)))
            }
            Err(damage) => problems.push((reader, damage)),
        }
    }
    if let Moment::Point(_) = moment
        && !choices.is_empty()
    {
        problems.clear();
    }
    if let ([(reader, content, revision)], []) = (&choices[..], &problems[..]) {
        match damage_of(reader.open(content, *revision))? {
            Ok(source) => return Ok(source),
            Err(damage) => problems.push((reader, damage)),
        }
        choices.clear();
    }
    let mut lines = Vec::from_iter((!choices.is_empty()).then(|| ambiguous(&choices)));
    for (reader, damage) in problems {
        lines.push(format!("{damage}. {}", advice(&all, reader, moment)?));
    }
    if lines.is_empty() && moment != Moment::Newest {
        let missing = || missing(store, moment, histories);
        return earlier::select(store, moment).with_context(missing)?.with_context(missing);
    }
    bail!(if lines.is_empty() { missing(store, moment, histories) } else { lines.join("\n") })
}

fn advice(all: &[Reader], failed: &Reader, moment: Moment) -> Result<String> {
    for reader in all.iter().skip_while(|reader| reader.history.folder != failed.history.folder) {
        let is_own = reader.history.folder == failed.history.folder;
        if let Some(point) = reader.nearest(if is_own { moment } else { Moment::Newest })? {
            let lineage = reader.history.folder.lineage;
            return Ok(format!(
                "To restore the nearest earlier moment that is complete, from lineage {lineage}, use --at {point}"
            ));
        }
    }
    Ok("No earlier moment is complete: `quorate snapshot status` lists any later ones".into())
}

impl Reader {
    /// The snapshots, and the intact samples around a moment, ordered by revision and time. Also returns any damage.
    fn contents(&self, revision: Revision, time: Option<WallMs>) -> Result<(Vec<Content>, Option<String>)> {
        let bases = || self.history.snapshots.iter().map(|snapshot| snapshot.base);
        let before = bases().rfind(|base| {
            time.map_or(base.revision < revision, |time| base.time <= time && base.revision <= revision)
        });
        let after = bases().find(|base| time.map_or(base.revision > revision, |time| base.time > time));
        let from = before.or_else(|| bases().next()).unwrap_or_default().time;
        let mut all: Vec<_> = bases().map(|base| Content { base, run: None }).collect();
        let damage =
            self.samples(from..=after.map_or(WallMs(u64::MAX), |base| base.time), |run, sample| {
                all.push(Content { base: sample.result, run: Some(run) });
            })?;
        all.sort_by_key(|content| (content.base.revision, content.base.time));
        Ok((all, damage))
    }

    /// The revision of a moment and its latest time. The text explains why the revision may be too low.
    fn locate(&self, moment: Moment) -> Result<(Revision, Option<WallMs>, Option<String>)> {
        Ok(match moment {
            Moment::Newest => (self.history.last(), Some(self.history.written()), None),
            Moment::Revision(revision) => (revision, None, None),
            Moment::Point(point) => (point.revision, Some(point.snapshot), None),
            Moment::Time(time) => {
                self.revision_at(time).map(|(revision, doubt)| (revision, Some(time), doubt))?
            }
        })
    }

    fn contains(&self, moment: Moment) -> bool {
        let history = &self.history;
        let has = |revision| {
            let is_before = history.snapshots.first().is_some_and(|first| revision < first.base.first());
            history
                .snapshots
                .iter()
                .any(|found| (found.base.first()..=found.base.revision).contains(&revision))
                || !is_before && revision <= history.last()
        };
        let began = history.snapshots.first().map(|first| first.base.time);
        match moment {
            Moment::Newest => true,
            Moment::Revision(revision) | Moment::Point(Point { revision, .. }) => has(revision),
            Moment::Time(time) => began.is_some_and(|began| (began..=history.written()).contains(&time)),
        }
    }

    /// The contents that a moment may have had, each with the revision of the moment.
    fn choices(&self, moment: Moment) -> Result<Vec<(Content, Revision)>> {
        let history = &self.history;
        if !self.contains(moment) {
            return Ok(Vec::new());
        }
        let (revision, time, doubt) = self.locate(moment)?;
        doubt.map_or(Ok(()), |doubt| Err(Damage(doubt)))?;
        let (contents, damage) = self.contents(revision, time)?;
        let bases: Vec<Base> = contents.iter().map(|content| content.base).collect();
        let chosen = match moment {
            Moment::Newest => Vec::from_iter(bases.iter().rposition(|base| base.revision <= revision)),
            Moment::Point(point) => {
                Vec::from_iter(bases.iter().rposition(|base| base.time == point.snapshot))
            }
            _ => bases_for(&bases, revision, time),
        };
        // A lost sample between the chosen content and the moment would have been the right one.
        let since = chosen
            .iter()
            .map(|at| bases[*at].time)
            .filter(|at| time.is_none_or(|time| *at <= time))
            .max()
            .unwrap_or_default();
        let saved = history
            .changes
            .iter()
            .find(|segment| segment.after_revision() < revision && revision <= segment.last_revision());
        let until = match (time, saved) {
            (None, Some(segment)) => self.sampled_until(*segment, revision)?,
            _ => time.unwrap_or_default(),
        };
        let is_needed = |time: &WallMs| {
            if let Moment::Point(_) = moment { *time == until } else { since < *time && *time <= until }
        };
        let mentioned = history.sample_times().chain(history.samples.iter().map(|segment| segment.from));
        let next = history.snapshots.iter().find(|next| next.base.revision > revision && time.is_none());
        let mut needed =
            mentioned.filter(is_needed).filter(|time| next.is_none_or(|next| *time < next.base.time));
        if let Some(lost) = needed.find(|time| bases.iter().all(|base| base.time != *time)) {
            bail!(Damage(damage.unwrap_or_else(|| lost_sample(lost))));
        }
        if chosen.is_empty() && moment == Moment::Newest {
            bail!(Damage(self.lacks(revision)));
        }
        Ok(chosen.into_iter().map(|at| (contents[at], revision)).collect())
    }

    /// The latest time of a sample that a revision needs. The name of a merged segment describes only its end.
    fn sampled_until(&self, segment: Segment, wanted: Revision) -> Result<WallMs> {
        let body = damage_of(self.store.segment(self.history.folder, segment))?.unwrap_or_default();
        let next = body.records.iter().find_map(|record| match record {
            HistoryRecord::Changes { revision, time, .. } if *revision > wanted => Some(*time),
            _ => None,
        });
        Ok(next.map_or(segment.sampled, |next| segment.sampled.min(WallMs(next.0 + SAMPLE_DELAY_MS))))
    }

    fn lacks(&self, revision: Revision) -> String {
        let place = self.store.show(self.history.folder);
        format!(
            "a snapshot or changes for revision {revision} are missing in {place}, which has {}",
            spans(&self.history)
        )
    }

    /// Uses the nearest intact snapshot.
    fn open(&self, content: &Content, revision: Revision) -> Result<Source> {
        let Content { base: wanted, run } = *content;
        let mut snapshots = self.history.snapshots.clone();
        snapshots.retain(|found| (found.base.first()..=self.history.reach(found).0).contains(&revision));
        // Only a snapshot has the users of etcd.
        let is_etcd = self.store.origin(&self.history)?.identity.is_etcd;
        snapshots.sort_by_key(|found| {
            let Base { status, time, .. } = found.base;
            (is_etcd && status != wanted.status, time > wanted.time, time.0.abs_diff(wanted.time.0))
        });
        let mut avoided = Vec::new();
        for snapshot in snapshots {
            match damage_of(Source::backup(self, snapshot, &wanted, run, revision))? {
                Ok(mut source) => {
                    source.avoided = avoided;
                    return Ok(source);
                }
                Err(damage) => avoided.push(damage),
            }
        }
        if run.is_none() {
            // A sample from the time of a snapshot can replace its content.
            let is_equal = |other: &Content| {
                other.run.is_some()
                    && (other.base.status, other.base.unversioned) == (wanted.status, wanted.unversioned)
            };
            let (mut samples, _) = self.contents(wanted.revision, None)?;
            samples.retain(|other| other.run.is_some());
            let before = samples.iter().rfind(|other| other.base.time < wanted.time).or(samples.first());
            if let Some(sample) = before.copied().filter(is_equal)
                && let Ok(source) = damage_of(self.open(&sample, revision))?
            {
                return Ok(source);
            }
        }
        bail!(Damage(avoided.into_iter().next().unwrap_or_else(|| self.lacks(revision))))
    }

    /// The last restore point up to a moment for which all objects are intact.
    fn nearest(&self, moment: Moment) -> Result<Option<Point>> {
        let (wanted, time, _) = self.locate(moment)?;
        for snapshot in
            self.history.snapshots.iter().rev().filter(|snapshot| snapshot.base.revision <= wanted)
        {
            if damage_of(self.store.check_snapshot(self.history.folder, *snapshot))?.is_ok() {
                let revision = self.replay(&snapshot.base, wanted, |_| Ok(()))?.revision;
                let (contents, _) = self.contents(revision, time)?;
                let is_usable = |Content { base, run }: &&Content| {
                    *base == snapshot.base
                        || run.is_some()
                            && base.revision <= revision
                            && time.is_none_or(|time| base.time <= time)
                };
                let content = contents.iter().rfind(is_usable).context("the snapshot has no content")?;
                return Ok(Some(Point { revision, snapshot: content.base.time }));
            }
        }
        Ok(None)
    }

    /// The last revision that the backup had received at a time, and the reason why the cluster may have had more.
    fn revision_at(&self, time: WallMs) -> Result<(Revision, Option<String>)> {
        let History { folder, snapshots, changes, .. } = &self.history;
        let base = snapshots
            .iter()
            .map(|snapshot| snapshot.base)
            .rfind(|base| base.time <= time)
            .unwrap_or_default();
        let earlier = changes.iter().filter(|segment| segment.from <= time);
        let ends = earlier.map(|segment| {
            if segment.until <= time { segment.last_revision() } else { segment.after_revision() }
        });
        let mut found = ends.fold(base.revision, Ord::max);
        let mut confirmations = Vec::new();
        let mut damage = None;
        let next = changes.iter().filter(|segment| segment.until > time).min_by_key(|segment| segment.from);
        let around = next.map_or(time, |next| next.from.max(time)).0 + UNCONFIRMED_MS_MAX;
        let is_near =
            |segment: &&Segment| segment.until.0 + UNCONFIRMED_MS_MAX >= time.0 && segment.from.0 <= around;
        for segment in changes.iter().filter(is_near) {
            let read = damage_of(self.store.segment(*folder, *segment))?;
            if (segment.from..segment.until).contains(&time) && segment.last_revision() > found {
                damage = read.as_ref().err().cloned().or(damage);
            }
            for record in read.unwrap_or_default().records {
                match record {
                    HistoryRecord::Changes { revision, time: at, .. } if at <= time => {
                        found = found.max(revision)
                    }
                    HistoryRecord::Current(confirmation) => confirmations.push(confirmation),
                    _ => {}
                }
            }
        }
        let current = confirmations
            .iter()
            .filter(|at| at.revision <= found)
            .map(|at| at.time)
            .fold(base.time, Ord::max);
        let reason = if current.0 + UNCONFIRMED_MS_MAX < time.0 {
            damage.or_else(|| Some("the backup did not follow the cluster then".into()))
        } else {
            damage.or_else(|| {
                next.filter(|next| next.after_revision() > found).map(|_| "changes are missing".into())
            })
        };
        let doubt = reason.filter(|_| current < time);
        Ok((
            found,
            doubt.map(|reason| format!("the revision of {} is unknown, because {reason}", show_time(time))),
        ))
    }
}

fn ambiguous(choices: &[(&Reader, Content, Revision)]) -> String {
    let describe = |(Reader { history, .. }, Content { base, .. }, revision): &(
        &Reader,
        Content,
        Revision,
    )| {
        let point = Point { revision: *revision, snapshot: base.time };
        let time = show_time(base.time);
        if base.first() > *revision {
            return format!("\n  (the content of {time} cannot be restored with this revision)");
        }
        let lineage = history.folder.lineage;
        let end = show_time(history.written());
        format!(
            "\n  --at {point}    with the content of {time}, from lineage {lineage}, which was saved until {end}"
        )
    };
    let mut lines: Vec<String> = choices.iter().map(describe).collect();
    let hidden = CHOICES_SHOWN..lines.len().saturating_sub(CHOICES_SHOWN);
    if !hidden.is_empty() {
        let more = format!("\n  and {} more, which you can select by a time", hidden.len());
        lines.splice(hidden, [more]);
    }
    format!(
        "the moment is ambiguous: several clusters have written to the backup, or users, roles, alarms or v2 keys \
         have changed. Give one of these restore points to all members:{}",
        lines.concat()
    )
}

fn spans(history: &History) -> String {
    let mut spans: Vec<_> = history
        .snapshots
        .iter()
        .filter(|snapshot| history.has_all_parts(snapshot))
        .map(|snapshot| (snapshot.base, history.reach(snapshot)))
        .collect();
    spans.dedup_by_key(|(_, (last, _))| *last);
    let describe = |(base, (last, end)): (Base, _)| {
        format!("revisions {} to {last} ({} to {})", base.first(), show_time(base.time), show_time(end))
    };
    if spans.is_empty() {
        "no complete snapshot".into()
    } else {
        Vec::from_iter(spans.into_iter().map(describe)).join(", ")
    }
}

/// The error for a moment that no history contains.
fn missing(store: &Store, moment: Moment, histories: &[History]) -> String {
    let moment = match moment {
        Moment::Newest => "a newest moment".into(),
        Moment::Revision(revision) => format!("revision {revision}"),
        Moment::Time(time) => show_time(time),
        Moment::Point(point) => format!("the restore point {point}"),
    };
    format!(
        "{} does not contain {moment}; it has {}",
        store.location,
        Vec::from_iter(histories.iter().map(spans)).join(", ")
    )
}
