//! One problem of a cluster, in words for operators.

use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub kind: Kind,
    pub level: Level,
    pub title: String,
    pub cause: String,
    /// Commands are in backticks.
    pub next_step: &'static str,
    /// Sorted names.
    pub members: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Level {
    Healthy,
    Warning,
    /// Requests fail, or will fail very soon.
    Critical,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    NoLeader,
    Alarm,
    MemberDown,
    MemberUnstarted,
    Diverged,
    SlowDisk,
    Disconnected,
    OneWayLink,
    NewConnections,
    LostEntries,
    SlowLink,
    StalledApply,
    DiskSpace,
    Memory,
    History,
    BlockedLog,
    Lag,
    Elections,
    Quota,
    Overload,
    SlowRequests,
    Certificate,
    BackupBehind,
    BackupRefused,
    Restored,
    Replaced,
}

impl Finding {
    pub fn new(kind: Kind, members: Vec<String>, cause: String, next_step: &'static str) -> Self {
        let title = match kind {
            Kind::NoLeader => "No leader",
            Kind::Alarm => "Alarm",
            Kind::MemberDown => "Member down",
            Kind::MemberUnstarted => "Member not started",
            Kind::Diverged => "Diverged member",
            Kind::SlowDisk => "Slow disk",
            Kind::Disconnected => "Broken link",
            Kind::SlowLink => "Slow link",
            Kind::OneWayLink => "One-way link",
            Kind::NewConnections => "New connections fail",
            Kind::LostEntries => "Entries get lost",
            Kind::StalledApply => "Stalled member",
            Kind::DiskSpace => "Disk fills",
            Kind::Memory => "Memory fills",
            Kind::History => "History grows",
            Kind::BlockedLog => "Blocked log",
            Kind::Lag => "Lagging member",
            Kind::Elections => "Frequent elections",
            Kind::Quota => "Quota fills",
            Kind::Overload => "Overload",
            Kind::SlowRequests => "Slow requests",
            Kind::Certificate => "Certificate expires",
            Kind::BackupBehind => "Backup behind",
            Kind::BackupRefused => "Backup refused",
            Kind::Restored => "Recently restored",
            Kind::Replaced => "Member replaced",
        };
        let level =
            if matches!(kind, Kind::NoLeader | Kind::Alarm) { Level::Critical } else { Level::Warning };
        Self { kind, level, title: title.into(), cause, next_step, members }
    }

    pub fn critical_if(self, is_critical: bool) -> Self {
        if is_critical { Self { level: Level::Critical, ..self } } else { self }
    }
}

/// Such as "a, b and c".
pub(super) fn list(words: &[String]) -> String {
    match words {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => words.concat(),
    }
}

pub(super) fn plural<T>(items: &[T], one: &'static str, several: &'static str) -> &'static str {
    if items.len() == 1 { one } else { several }
}

pub(super) fn duration(ms: f64) -> String {
    let units = [(86_400e3, "days"), (3_600e3, "hours"), (60e3, "minutes"), (1e3, "s")];
    let (factor, unit): (f64, &str) =
        units.into_iter().find(|&(factor, _)| ms / 2.0 >= factor).unwrap_or((1.0, "ms"));
    format!("{:.0} {unit}", ms / factor)
}
