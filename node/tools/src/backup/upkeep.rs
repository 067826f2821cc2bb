//! Keeps the folder of a session small and whole: deletes old objects, merges small ones, and follows the master key.

use super::{
    PAUSE,
    history::History,
    metrics::Task,
    name::{Name, Segment, Snapshot},
    session::Session,
    store::{Body, Store, Writer, damage_of},
};
use anyhow::{Result, bail, ensure};
use quorate_config::bucket_limits::{MERGE_DELAY, PIECE_BYTES};
use quorate_core::{
    cluster::backup::{self, Branch, Refusal},
    types::{Revision, WallMs},
};
use quorate_etcd::{Base, first_kept};
use quorate_node::clock::Clock;
use std::{cmp::Reverse, collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(15);
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// Unfinished snapshots that stay: an old and a new leader may both be writing one.
const UNFINISHED_MAX: usize = 2;

impl Session<'_> {
    /// Fails if the cluster has a successor, or is a survivor beside its parent. The next admission then reports it.
    pub(super) async fn upkeep_regularly(&self) -> Result<Infallible> {
        let mut next = Instant::now();
        let mut seen = None;
        loop {
            sleep(PAUSE).await;
            let master = self.backup.store.masters().ok().flatten().map(|masters| masters.first().1);
            let now = Some((master, self.snapshot.get()));
            if now == seen && Instant::now() < next {
                continue;
            }
            next = Instant::now() + if self.recorder.borrow().is_idle() { IDLE_INTERVAL } else { INTERVAL };
            seen = now;
            let checked = match self.upkeep().await {
                Ok(Some(own)) => Box::pin(self.check_folder(&own)).await,
                Ok(None) => bail!(
                    "a successor of this cluster, or the cluster that it has left, writes to {}",
                    self.backup.store.location
                ),
                Err(error) => Err(error),
            };
            match checked {
                Ok(()) => drop(self.backup.progress.borrow_mut().succeed(Task::Upkeep)),
                Err(error) => self.backup.failed(Task::Upkeep, &format!("{error:#}")),
            }
        }
    }

    /// Reports a copy of the cluster, and times in the future. Neither ends the session, because this may be the original.
    async fn check_folder(&self, own: &History) -> Result<()> {
        let backup = self.backup;
        let folder = self.writer.folder;
        let run = self.recorder.borrow().run;
        let others = own.changes.iter().filter(|other| other.run != run && other.until > self.compared.get());
        if let Some(other) = others.max_by_key(|other| other.until).copied() {
            let read = backup.with_store(move |store| damage_of(store.segment(folder, other))).await?;
            if let Some((changed, saved)) = read.ok().and_then(|body| body.tip.change)
                && (changed > self.revision().await?
                    || backup.digest_at(&self.member, changed).await?.is_some_and(|digest| digest != saved))
            {
                self.has_rival.set(true);
            }
            self.compared.set(other.until);
        }
        let place = backup.store.show(folder);
        ensure!(
            !self.has_rival.get(),
            "a copy of this cluster has saved different changes in {place}, so no old data is deleted: stop the \
             copy, and choose a new place for the backup"
        );
        ensure!(
            own.written().0 <= Clock.now().wall.0 + HOUR_MS,
            "{place} has times in the future, which delay the retention and prevent restores by time: correct the \
             clock. If it is right, choose a new place for the backup"
        );
        Ok(())
    }

    /// Returns the listing of the folder, or `None` if another lineage has the right to the place.
    pub(super) async fn upkeep(&self) -> Result<Option<History>> {
        let options = self.backup.options;
        let writer = Arc::clone(&self.writer);
        let snapshot = self.snapshot.get();
        let now = Clock.now().wall;
        let owner = options.owner;
        let verifies = !options.verify_interval.is_zero();
        let (retention, base_interval) = (options.retention, options.base_interval);
        let has_rival = self.has_rival.get();
        let listed = self.backup.with_store(move |store| {
            let (own, mut others): (Vec<_>, Vec<_>) =
                store.folders()?.into_iter().partition(|history| history.folder == writer.folder);
            others.retain(|history| history.written().0 > 0);
            let lineage = &writer.origin.identity.lineage;
            let asking =
                backup::Writer { lineage, owner, revision: Revision(i64::MAX), has_last_change: None };
            let branches = store.branches(&others)?;
            // This session runs, so its cluster has outlived the start of every other branch.
            let running =
                Branch { lineage: lineage.clone(), began: writer.folder.began, written: u64::MAX, ..Branch::default() };
            let with_own = Vec::from_iter([running].into_iter().chain(branches.iter().cloned()));
            if let Err(Refusal::Succeeded(_) | Refusal::StaleSurvivor(_)) = backup::admit(&with_own, &asking) {
                return Ok(None);
            }
            let mut own = own.into_iter().next().unwrap_or_default();
            // On a full disk, the deletions must still run.
            let keys = store.store_keys(&writer);
            let cutoff = cutoff(&own, now, retention, base_interval);
            let expired = if has_rival { Vec::new() } else { expired(&own, cutoff, verifies, now) };
            // A snapshot must not outlast its parts.
            for names in expired.chunk_by(|one, next| is_snapshot(one) == is_snapshot(next)) {
                store.delete_all(writer.folder, names)?;
            }
            if !expired.is_empty() {
                own = store.history(writer.folder)?;
            }
            if !has_rival && stands_alone(&own, cutoff, verifies) {
                others.iter().try_for_each(|other| delete_if_replaced(store, &writer, &own, other))?;
            }
            let is_whole = merge(store, &writer, &own, now)? && own.is_whole();
            let late = branches.iter().filter(|other| other.belongs_to(owner) && other.written > writer.folder.began);
            for (id, other) in late.filter_map(|other| Some((other.lineage.id?, other))) {
                ensure!(
                    !is_whole || lineage.fork_from(id).is_none_or(|fork| other.last <= fork.revision),
                    "the replaced lineage {id} has saved later writes in {}, so the next restore will ask for a choice: \
                     save its data if you need it, and delete its folder",
                    store.location
                );
            }
            keys.map(|()| Some((is_whole, own)))
        });
        let Some((is_whole, own)) = listed.await? else { return Ok(None) };
        if !is_whole && snapshot.is_some() && snapshot == self.snapshot.get() {
            self.backup.failed(
                Task::Snapshots,
                "objects of the backup are missing or damaged; saving a new snapshot",
            );
            self.backup.progress.borrow_mut().is_wrong = true;
        }
        Ok(Some(own))
    }
}

/// The start of the retention. A clock may be wrong, so time counts only as far as the times in the backup confirm it:
/// the longest pause between them counts as nothing, and each other one as at most the interval of snapshots.
pub(super) fn cutoff(history: &History, now: WallMs, retention: Duration, base_interval: Duration) -> WallMs {
    let segments = history.changes.iter().flat_map(|segment| [segment.from, segment.until]);
    let times: BTreeSet<_> =
        segments.chain(history.snapshots.iter().map(|snapshot| snapshot.base.time)).collect();
    let pause_max = base_interval.max(Duration::from_millis(HOUR_MS));
    let (mut reached, mut passed, mut longest) = (now, Duration::ZERO, Duration::ZERO);
    for time in times.range(..now).rev() {
        if passed - longest >= retention {
            break;
        }
        let pause = Duration::from_millis(reached.0 - time.0).min(pause_max);
        (reached, passed, longest) = (*time, passed + pause, longest.max(pause));
    }
    if passed - longest >= retention { reached } else { WallMs(0) }
}

/// Whether a history restores all times since `cutoff` without an earlier folder.
fn stands_alone(history: &History, cutoff: WallMs, verifies: bool) -> bool {
    history.is_whole()
        && history.snapshots.iter().any(|snapshot| snapshot.base.time <= cutoff)
        && history.snapshots.iter().any(|snapshot| !verifies || history.verified(snapshot).is_some())
}

/// Deletes the folder of an ancestor that had ended before `own` began. A drill has other owners, so it deletes nothing.
/// An archived folder names no owner and no program, so it stays.
pub(super) fn delete_if_replaced(
    store: &Store,
    writer: &Writer,
    own: &History,
    other: &History,
) -> Result<()> {
    let (origin, earlier) = (&writer.origin, store.origin(other)?);
    let has_same_owner = earlier.owners.iter().any(|owner| origin.owners.contains(owner))
        || earlier.owners.is_empty() && origin.owners.is_empty();
    let is_ancestor = has_same_owner && origin.identity.lineage.fork_from(other.folder.lineage).is_some();
    let has_ended = other.written().0 <= writer.folder.began;
    if earlier.is_archived || !has_ended || !is_ancestor && !store.is_switch(other, own)? {
        return Ok(());
    }
    // The newest object goes last, because it names the owners for the next attempt.
    let newest = Vec::from_iter(other.newest_first().first().map(|(_, name)| *name));
    store.delete_all(other.folder, &Vec::from_iter(other.names().filter(|name| !newest.contains(name))))?;
    store.delete_all(other.folder, &newest)?;
    store.place.remove_folder(&other.folder.to_string());
    Ok(())
}

const fn is_snapshot(name: &Name) -> bool {
    matches!(name, Name::Snapshot(_))
}

/// The objects that no restore of a time since `cutoff` needs, snapshots first. The newest verified snapshot stays.
/// Unless the backup `verifies`, all snapshots count as verified.
pub(super) fn expired(history: &History, cutoff: WallMs, verifies: bool, now: WallMs) -> Vec<Name> {
    let complete = history.snapshots.iter().filter(|snapshot| history.has_all_parts(snapshot));
    let bases: Vec<Base> = complete
        .map(|found| Base {
            verified: if verifies { history.verified(found) } else { Some(now) },
            ..found.base
        })
        .collect();
    let kept = bases.get(first_kept(&bases, cutoff)).copied().unwrap_or_default();
    let samples: BTreeSet<_> = history.samples_since(kept.time).collect();
    let is_old =
        |snapshot: &Snapshot| snapshot.base.time < kept.time && snapshot.base.revision <= kept.revision;
    let staying: BTreeSet<_> = history
        .snapshots
        .iter()
        .filter(|snapshot| !is_old(snapshot))
        .map(|snapshot| snapshot.base.time)
        .collect();
    let begun: BTreeSet<_> = history
        .names()
        .filter_map(|name| if let Name::Part { time, .. } = name { Some(time) } else { None })
        .collect();
    let written = history.written();
    let is_expired = |name: &Name| match *name {
        Name::Snapshot(snapshot) => is_old(&snapshot),
        Name::Part { time, .. } if staying.contains(&time) => false,
        Name::Part { time, .. } => time < kept.time || begun.range(time..).nth(UNFINISHED_MAX).is_some(),
        Name::Segment(segment) if segment.has_samples => !samples.contains(&segment),
        Name::Segment(segment) => segment.until < kept.time && segment.last_revision() <= kept.revision,
        Name::Verified { snapshot, .. } => snapshot < kept.time,
        Name::Disputed(stamp) => stamp < written,
        Name::Unfinished(time, _) => time.0 + HOUR_MS < now.0,
        Name::Key { .. } => false,
    };
    let mut expired: Vec<Name> = history.names().filter(is_expired).collect();
    expired.sort_by_key(|name| !is_snapshot(name));
    expired
}

/// Merges the consecutive segments of each past minute and hour. `false` if one after the newest snapshot is damaged.
pub(super) fn merge(store: &Store, writer: &Writer, history: &History, now: WallMs) -> Result<bool> {
    let settled = now.0.saturating_sub(MERGE_DELAY.as_secs() * 1_000);
    let written = history.written().0;
    let period = |segment: &Segment| {
        // Times that are ahead of the clock advance by about a millisecond each second.
        let (lengths, settled) = if segment.from.0 > now.0 + HOUR_MS {
            ([HOUR_MS / 1_000, MINUTE_MS / 1_000], written.saturating_sub(MERGE_DELAY.as_secs()))
        } else {
            ([HOUR_MS, MINUTE_MS], settled)
        };
        lengths
            .into_iter()
            .map(|length| (length, segment.from.0 / length))
            .find(|(length, number)| *number < settled / length)
    };
    let mut segments: Vec<_> = history
        .objects
        .iter()
        .filter_map(
            |(name, bytes)| if let Name::Segment(segment) = name { Some((*segment, *bytes)) } else { None },
        )
        .collect();
    segments
        .sort_by_key(|(segment, _)| (segment.has_samples, segment.run, segment.from, Reverse(segment.until)));
    let mut groups: Vec<(Segment, u64, Vec<Segment>)> = Vec::new();
    for (next, bytes) in segments.into_iter().filter(|(segment, _)| period(segment).is_some()) {
        match groups.last_mut().filter(|(merged, ..)| merged.is_same_run(&next)) {
            // An interrupted merge has left this source.
            Some((merged, _, sources)) if merged.covers(&next) => sources.push(next),
            Some((merged, size, sources))
                if merged.last == next.after
                    && period(merged) == period(&next)
                    && *size + bytes <= PIECE_BYTES as u64 =>
            {
                *merged = Segment { from: merged.from, after: merged.after, ..next };
                *size += bytes;
                sources.push(next);
            }
            _ => groups.push((next, bytes, vec![next])),
        }
    }
    let mut is_intact = true;
    for (merged, _, sources) in groups.into_iter().filter(|(.., sources)| sources.len() > 1) {
        if damage_of(replace(store, writer, merged, &sources))?.is_err() {
            let listed = store.history(writer.folder)?;
            // Another writer is merging, so `history` is outdated. The next listing shows a real loss.
            if sources.iter().any(|source| listed.names().all(|name| name != Name::Segment(*source))) {
                break;
            }
            is_intact &= history.snapshots.last().is_some_and(|newest| newest.base.time > merged.until);
        }
    }
    Ok(is_intact)
}

fn replace(store: &Store, writer: &Writer, merged: Segment, sources: &[Segment]) -> Result<()> {
    let mut needed = sources.to_vec();
    needed.dedup_by(|next, previous| next.until <= previous.until);
    let mut bodies = store
        .place
        .for_each(&needed, |source| store.read(writer.folder, Name::Segment(*source)))?
        .into_iter();
    let mut body: Body = bodies.next().unwrap_or_default();
    for next in bodies {
        body.records.extend(next.records);
        body.tip = next.tip;
    }
    if merged != sources[0] {
        store.write(writer, Name::Segment(merged), &body)?;
    }
    let replaced = sources.iter().filter(|source| **source != merged).copied().map(Name::Segment);
    store.delete_all(writer.folder, &Vec::from_iter(replaced))
}
