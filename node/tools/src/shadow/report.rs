//! The report of a shadow, for people and for Prometheus. It names no key.

use super::directory::{Record, Run};
use prometheus_client::{
    encoding::text::encode,
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};
use quorate_etcd::Part;
use quorate_web::size_text;
use std::fmt;

pub const LIMITS: &str = "A shadow tests that Quorate's state machine and storage get the same results as etcd's. It \
    does not test Quorate's Raft, its speed, or how it serves clients, and it does not compare v2 keys.";

#[derive(Debug, Default)]
pub struct Report {
    pub record: Record,
    /// Entries that etcd had applied at its last answer, and the shadow has not.
    pub lag_entries: Option<u64>,
    /// The state of Quorate, and the database of etcd. Neither includes a log.
    pub disk_bytes: [Option<u64>; 2],
    /// The resident memory of this process, and that of etcd.
    pub memory_bytes: [Option<u64>; 2],
}

/// The seconds and the entries from the beginning to the last comparison without a difference.
const fn equal_for(run: &Run) -> (u64, u64) {
    (run.equal.time.0.saturating_sub(run.begun.time.0) / 1_000, run.equal.applied.0 - run.begun.applied.0)
}

fn duration_text(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

impl Report {
    pub fn has_difference(&self) -> bool {
        self.record.run.as_ref().is_some_and(|run| run.difference.is_some())
    }

    pub fn verdict(&self) -> String {
        let Some(run) = &self.record.run else { return "Waiting for a snapshot of etcd".into() };
        let (seconds, entries) = equal_for(run);
        match &run.difference {
            Some(found) => {
                let part = match found.part {
                    Part::Keys => "A key differs",
                    Part::Revision | Part::CompactRevision => "The revisions differ",
                    Part::Users => "The users differ",
                    Part::Alarms => "The alarms differ",
                    Part::Leases => "A lease differs",
                };
                format!("{part} at revision {}", found.revision)
            }
            None if run.comparisons == 0 => "Not compared yet".into(),
            None => format!(
                "Equal for {} and {entries} commands, up to revision {}",
                duration_text(seconds),
                run.equal.revision
            ),
        }
    }

    /// The figures with their names.
    pub fn figures(&self) -> [(&'static str, String); 5] {
        let size = |bytes: Option<u64>| bytes.map_or_else(|| "unknown".into(), size_text);
        let beside = |[own, etcd]: [Option<u64>; 2]| format!("{} (etcd: {})", size(own), size(etcd));
        [
            ("comparisons", self.record.run.as_ref().map_or(0, |run| run.comparisons).to_string()),
            ("lag", self.lag_entries.map_or_else(|| "unknown".into(), |lag| format!("{lag} commands"))),
            ("gaps", self.record.gaps.to_string()),
            ("disk", beside(self.disk_bytes)),
            ("memory", beside(self.memory_bytes)),
        ]
    }

    pub fn line(&self) -> String {
        format!(
            "{}; {}",
            self.verdict(),
            self.figures().map(|(name, text)| format!("{name}: {text}")).join(", ")
        )
    }

    /// An unknown figure is left out, because a zero would look like a measurement.
    pub fn metrics(&self) -> Result<String, fmt::Error> {
        let mut registry = Registry::default();
        let run = self.record.run.as_ref();
        let named = |name| format!("quorate_shadow_{name}");
        let compared = run.filter(|run| run.comparisons > 0);
        for (name, help, value) in [
            (
                "difference",
                "1 if a comparison has found a difference",
                Some(u64::from(self.has_difference())),
            ),
            (
                "equal_seconds",
                "Time from the beginning to the last equal comparison",
                run.map(|run| equal_for(run).0),
            ),
            (
                "equal_commands",
                "Log entries from the beginning to the last equal comparison",
                run.map(|run| equal_for(run).1),
            ),
            (
                "equal_timestamp_seconds",
                "Time of the last equal comparison",
                compared.map(|run| run.equal.time.0 / 1_000),
            ),
            ("lag_commands", "Log entries that etcd has applied, and the shadow has not", self.lag_entries),
            ("disk_bytes", "Disk space of the state of the shadow", self.disk_bytes[0]),
            ("disk_of_etcd_bytes", "Disk space of the database of etcd", self.disk_bytes[1]),
            ("memory_bytes", "Resident memory of the shadow", self.memory_bytes[0]),
            ("memory_of_etcd_bytes", "Resident memory of etcd", self.memory_bytes[1]),
        ] {
            if let Some(value) = value {
                registry.register(named(name), help, ConstGauge::new(value));
            }
        }
        registry.register(
            named("gaps"),
            "Times that the shadow had to begin again",
            ConstCounter::new(self.record.gaps),
        );
        let mut text = String::new();
        encode(&mut text, &registry).map(|()| text)
    }
}
