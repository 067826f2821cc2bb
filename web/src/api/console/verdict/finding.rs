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

macro_rules! kinds {
    ($($kind:ident => $title:literal,)*) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
        #[serde(rename_all = "snake_case")]
        pub(super) enum Kind {
            $($kind,)*
        }

        impl Kind {
            #[cfg(test)]
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            fn title(self) -> &'static str {
                match self {
                    $(Self::$kind => $title,)*
                }
            }
        }
    };
}

kinds! {
    NoLeader => "No leader",
    Alarm => "Alarm",
    MemberDown => "Member down",
    MemberUnstarted => "Member not started",
    Diverged => "Diverged member",
    SlowDisk => "Slow disk",
    Disconnected => "Broken link",
    OneWayLink => "One-way link",
    NewConnections => "New connections fail",
    LostEntries => "Entries get lost",
    SlowLink => "Slow link",
    StalledApply => "Stalled member",
    DiskSpace => "Disk fills",
    Memory => "Memory fills",
    History => "History grows",
    BlockedLog => "Blocked log",
    Lag => "Lagging member",
    Elections => "Frequent elections",
    Quota => "Quota fills",
    Overload => "Overload",
    SlowRequests => "Slow requests",
    Certificate => "Certificate expires",
    BackupBehind => "Backup behind",
    BackupRefused => "Backup refused",
    Restored => "Recently restored",
    Replaced => "Member replaced",
}

impl Finding {
    pub fn new(kind: Kind, members: Vec<String>, cause: String, next_step: &'static str) -> Self {
        let level =
            if matches!(kind, Kind::NoLeader | Kind::Alarm) { Level::Critical } else { Level::Warning };
        Self { kind, level, title: kind.title().into(), cause, next_step, members }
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
