//! The state of a backup. The child of a member prints it as one line of JSON, about once a second.

use quorate_core::types::WallMs;
use serde::{Deserialize, Serialize};

/// Times are `None` until the first success.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// All changes up to this time are on stable storage.
    pub saved_until: Option<WallMs>,
    /// The time of the newest snapshot.
    pub snapshot: Option<WallMs>,
    /// The time of the newest successful trial restore.
    pub verified: Option<WallMs>,
    /// The last error of each task that has not succeeded since, the most important first.
    pub errors: Vec<String>,
    /// Objects are missing or damaged, or the last trial restore has failed.
    pub is_broken: bool,
    /// The place has data that the cluster must not replace.
    pub is_refused: bool,
    /// A trial restore is running.
    pub is_verifying: bool,
}

impl Report {
    /// The name, the description and the value of each gauge.
    #[must_use]
    pub fn gauges(&self) -> [(&'static str, &'static str, f64); 5] {
        let seconds = |time: Option<WallMs>| time.map_or(0.0, |time| time.0 as f64 / 1e3);
        [
            (
                "quorate_backup_changes_saved_until_timestamp_seconds",
                "Time up to which all changes are saved",
                seconds(self.saved_until),
            ),
            (
                "quorate_backup_snapshot_timestamp_seconds",
                "Time of the newest snapshot",
                seconds(self.snapshot),
            ),
            (
                "quorate_backup_verified_timestamp_seconds",
                "Time of the newest successful trial restore",
                seconds(self.verified),
            ),
            ("quorate_backup_failing", "Tasks with a failed last attempt", self.errors.len() as f64),
            (
                "quorate_backup_refused",
                "Whether the backup has data that the cluster must not replace: 1 is yes",
                f64::from(u8::from(self.is_refused)),
            ),
        ]
    }
}
