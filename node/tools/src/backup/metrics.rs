//! The state of a backup, for monitoring.

use crate::{backup::history::History, output::replace};
use anyhow::Result;
use prometheus_client::{
    encoding::text::encode,
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};
use quorate_core::types::WallMs;
use quorate_node::startup::own_backup::Report;
use std::{collections::BTreeMap, path::Path};

/// A part of the backup that can fail on its own. Causes come before their effects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Task {
    Uploads,
    Changes,
    Checks,
    Snapshots,
    Verification,
    Upkeep,
    Metrics,
}

/// Times are `None` until the first success.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// All changes up to this time are on stable storage.
    pub current: Option<WallMs>,
    pub snapshot: Option<WallMs>,
    pub verified: Option<WallMs>,
    errors: u64,
    /// The last error of each task that has not succeeded since.
    failing: BTreeMap<Task, String>,
    /// Whether the newest moment needs a new snapshot, because an object is missing or wrong.
    pub is_wrong: bool,
    pub has_failed_trial: bool,
    pub is_verifying: bool,
    pub is_refused: bool,
    /// Whether this process has had a session.
    pub is_admitted: bool,
}

impl Progress {
    /// Continues with the times that a history contains.
    pub fn resume(&mut self, history: &History, saved: Option<WallMs>) {
        self.current = self.current.or(saved);
        self.snapshot = history.snapshots.last().map(|snapshot| snapshot.base.time);
        self.verified = history.snapshots.iter().filter_map(|snapshot| history.verified(snapshot)).max();
        self.is_admitted = true;
        self.is_refused = false;
    }

    /// Returns whether the error is new.
    pub fn fail(&mut self, task: Task, error: &str) -> bool {
        self.errors += 1;
        self.failing.insert(task, error.to_owned()).is_none_or(|last| last != error)
    }

    /// Returns whether the task had failed before.
    pub fn succeed(&mut self, task: Task) -> bool {
        self.failing.remove(&task).is_some()
    }

    pub fn report(&self) -> Report {
        Report {
            saved_until: self.current,
            snapshot: self.snapshot,
            verified: self.verified,
            errors: self.failing.values().cloned().collect(),
            is_broken: self.is_wrong || self.has_failed_trial,
            is_refused: self.is_refused,
            is_verifying: self.is_verifying,
        }
    }

    pub fn write(&self, path: &Path) -> Result<()> {
        let mut metrics = Registry::default();
        for (name, help, value) in self.report().gauges() {
            // The counts are integers, as scripts may compare their text.
            if name.ends_with("_seconds") {
                metrics.register(name, help, ConstGauge::new(value));
            } else {
                metrics.register(name, help, ConstGauge::new(value as i64));
            }
        }
        metrics.register("quorate_backup_errors", "Failed attempts", ConstCounter::new(self.errors));
        let mut text = String::new();
        encode(&mut text, &metrics)?;
        // The collector usually runs as another user.
        replace(path, &text, Some(0o644))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metrics_file_shows_times_and_failures() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("backup.prom");
        let mut progress = Progress { snapshot: Some(WallMs(2_500)), ..Progress::default() };
        progress.fail(Task::Changes, "no member responds");
        progress.fail(Task::Verification, "the disk is full");
        progress.succeed(Task::Changes);
        progress.write(&path).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap()) & 0o777, 0o644);
        for line in [
            "quorate_backup_changes_saved_until_timestamp_seconds 0.0",
            "quorate_backup_snapshot_timestamp_seconds 2.5",
            "quorate_backup_verified_timestamp_seconds 0.0",
            "quorate_backup_errors_total 2",
            "quorate_backup_failing 1",
            "quorate_backup_refused 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in {text}");
        }
    }
}
