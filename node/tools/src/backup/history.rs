//! The listing of one folder, and the conclusions from the names alone.

use super::{
    moment::show_time,
    name::{Folder, Name, Segment, Snapshot},
};
use quorate_core::types::{Revision, WallMs};

#[derive(Clone, Debug, Default)]
pub struct History {
    pub folder: Folder,
    /// With their sizes.
    pub objects: Vec<(Name, u64)>,
    /// Ordered by revision and time.
    pub snapshots: Vec<Snapshot>,
    /// Ordered by their first revisions. Those of different runs may overlap.
    pub changes: Vec<Segment>,
    /// Ordered by run and time.
    pub samples: Vec<Segment>,
}

impl History {
    pub fn new(folder: Folder, objects: Vec<(Name, u64)>) -> Self {
        let mut history = Self { folder, objects, ..Self::default() };
        for (name, _) in &history.objects {
            match *name {
                Name::Snapshot(snapshot) => history.snapshots.push(snapshot),
                Name::Segment(segment) if segment.has_samples => history.samples.push(segment),
                Name::Segment(segment) => history.changes.push(segment),
                _ => {}
            }
        }
        history.snapshots.sort_by_key(|snapshot| (snapshot.base.revision, snapshot.base.time));
        history.changes.sort_by_key(|segment| (segment.after, segment.from));
        history.samples.sort();
        history
    }

    pub fn names(&self) -> impl Iterator<Item = Name> {
        self.objects.iter().map(|(name, _)| *name)
    }

    /// The objects with keys and their times, newest first.
    pub fn newest_first(&self) -> Vec<(WallMs, Name)> {
        let snapshots = self.snapshots.iter().map(|snapshot| (snapshot.base.time, Name::Snapshot(*snapshot)));
        let mut all: Vec<_> = snapshots
            .chain(self.changes.iter().map(|segment| (segment.until, Name::Segment(*segment))))
            .collect();
        all.sort_by_key(|(time, _)| std::cmp::Reverse(*time));
        all
    }

    /// The time of the last write; 0 without data.
    pub fn written(&self) -> WallMs {
        let segments = self.changes.iter().chain(&self.samples).map(|segment| segment.until);
        segments.chain(self.snapshots.iter().map(|snapshot| snapshot.base.time)).max().unwrap_or_default()
    }

    /// The newest saved revision.
    pub fn last(&self) -> Revision {
        let snapshot = self.snapshots.last().map(|snapshot| snapshot.base.revision);
        self.changes.iter().map(Segment::last_revision).chain(snapshot).max().unwrap_or_default()
    }

    /// The revision and the time up to which the changes continue a snapshot.
    pub fn reach(&self, snapshot: &Snapshot) -> (Revision, WallMs) {
        self.changes.iter().fold((snapshot.base.revision, snapshot.base.time), |(last, time), next| {
            if next.after_revision() <= last {
                (last.max(next.last_revision()), time.max(next.until))
            } else {
                (last, time)
            }
        })
    }

    pub fn verified(&self, wanted: &Snapshot) -> Option<WallMs> {
        let time = |name| match name {
            Name::Verified { snapshot, time } if snapshot == wanted.base.time => Some(time),
            _ => None,
        };
        self.names().filter_map(time).max()
    }

    pub fn has_all_parts(&self, snapshot: &Snapshot) -> bool {
        let is_part =
            |name: &Name| matches!(*name, Name::Part { number, .. } if *name == snapshot.object(number));
        self.names().filter(is_part).count() as u64 == snapshot.parts
    }

    /// The size of the changes and samples after a time.
    pub fn bytes_after(&self, time: WallMs) -> u64 {
        let later = self
            .objects
            .iter()
            .filter(|(name, _)| matches!(name, Name::Segment(segment) if segment.from > time));
        later.map(|(_, bytes)| bytes).sum()
    }

    /// The times of the samples that the names mention.
    pub fn sample_times(&self) -> impl Iterator<Item = WallMs> {
        let samples = self.samples.iter().flat_map(|segment| [segment.after, segment.last]).map(WallMs);
        samples.chain(self.changes.iter().map(|segment| segment.sampled))
    }

    fn missing_sample(&self, since: WallMs) -> Option<WallMs> {
        let is_listed =
            |time: &WallMs| self.samples.iter().any(|segment| (segment.from..=segment.until).contains(time));
        self.sample_times().filter(|time| *time > since).find(|time| !is_listed(time))
    }

    /// The samples that the content since a time needs. Each run begins with the last whole sample before that time.
    pub fn samples_since(&self, time: WallMs) -> impl Iterator<Item = &Segment> {
        let is_active = move |run: &&[Segment]| {
            run.iter().chain(&self.changes).any(|segment| segment.run == run[0].run && segment.until >= time)
        };
        self.samples.chunk_by(Segment::is_same_run).filter(is_active).flat_map(move |run| {
            &run[run.iter().rposition(|segment| segment.after == 0 && segment.from <= time).unwrap_or(0)..]
        })
    }

    /// Whether the newest snapshot and all later objects exist.
    pub fn is_whole(&self) -> bool {
        self.snapshots.last().is_some_and(|newest| {
            self.has_all_parts(newest)
                && self.reach(newest).0 == self.last()
                && self.missing_sample(newest.base.time).is_none()
        })
    }

    /// Describes the changes and samples that were saved, but are not listed.
    pub fn holes(&self) -> Vec<String> {
        let Some(first) = self.snapshots.first() else { return vec!["all snapshots are missing".into()] };
        let mut holes = Vec::new();
        let mut reached = first.base.revision;
        for next in &self.changes {
            // After a compaction, a run begins with a snapshot and without the earlier changes.
            let begins_run =
                || !self.changes.iter().any(|other| other.run == next.run && other.from < next.from);
            let has_snapshot =
                || self.snapshots.iter().any(|snapshot| snapshot.base.revision >= next.after_revision());
            if next.after_revision() > reached && !(begins_run() && has_snapshot()) {
                holes.push(format!(
                    "the changes of revisions {} to {} are missing",
                    reached.next(),
                    next.after
                ));
            }
            reached = reached.max(next.last_revision());
        }
        holes.extend(self.missing_sample(first.base.time).map(lost_sample));
        holes
    }
}

pub fn lost_sample(time: WallMs) -> String {
    format!("the leases, users and v2 keys of {} are missing", show_time(time))
}
