//! The flags for the data on disk and its history.

use super::notation::{ValueError, duration, parse_duration, size};
use anyhow::{Result, bail};
use clap::Args;
use quorate_core::member::Retention;
use std::{path::PathBuf, time::Duration};

/// Interval of auto-compaction by revision, as in etcd.
const REVISION_COMPACTION_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Args)]
pub(super) struct StorageFlags {
    /// Maximum size of the data in bytes, above which writes are rejected; with 0 or a negative number, only
    /// the free space of the disk limits the size
    #[arg(long, default_value = "0", value_parser = size::<i64>)]
    pub quota_backend_bytes: i64,
    /// Unit of --auto-compaction-retention: "periodic" (time) or "revision"
    #[arg(long, default_value = "periodic", value_parser = compaction_mode)]
    pub auto_compaction_mode: CompactionMode,
    /// History to keep: a duration such as 30m, a number of hours, or (with --auto-compaction-mode=revision)
    /// a number of revisions; 0 keeps all
    #[arg(long, default_value = "0")]
    pub auto_compaction_retention: String,
    /// Applied log entries between two syncs of the state store. Log segments are deleted after a sync
    #[arg(long, default_value = "10000")]
    pub snapshot_count: u64,
    /// Log entries kept for slow followers; fewer if they are large. A follower that is further behind
    /// receives a snapshot
    #[arg(long, default_value = "5000")]
    pub snapshot_catchup_entries: u64,
    /// Interval between two corruption checks, which compare all keys with the other members and read the log
    /// back from disk; 0 is 1h
    #[arg(long, default_value = "0s", value_parser = duration)]
    pub corrupt_check_time: Duration,
    /// Encrypt the data directory with the first master key in this file. Each line has a name and 32 bytes
    /// in base64. Names of users and v2 paths are not encrypted
    #[arg(long)]
    pub encryption_key_file: Option<PathBuf>,
    /// With --encryption-key-file: import the data of etcd, although the files of etcd stay on the disk without
    /// encryption until you delete them
    #[arg(long)]
    pub keep_plain_etcd_files: bool,
    /// Do not sync the log to disk. Faster, but a power failure loses acknowledged writes
    #[arg(long)]
    pub unsafe_no_fsync: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CompactionMode {
    Periodic,
    Revision,
}

fn compaction_mode(text: &str) -> Result<CompactionMode, ValueError> {
    match text {
        "periodic" | "" => Ok(CompactionMode::Periodic),
        "revision" => Ok(CompactionMode::Revision),
        _ => Err(ValueError::Verbatim(format!(
            "unknown auto-compaction-mode {text:?} (--auto-compaction-mode takes periodic, revision)"
        ))),
    }
}

impl StorageFlags {
    pub fn retention(&self) -> Result<Retention> {
        let text = &self.auto_compaction_retention;
        let by_time = self.auto_compaction_mode == CompactionMode::Periodic;
        let revisions = |count| Retention::Revisions { count, every: REVISION_COMPACTION_INTERVAL };
        Ok(match (text.parse::<u32>(), parse_duration(text)) {
            _ if text.is_empty() => Retention::All,
            (Ok(0), _) | (_, Some(Duration::ZERO)) => Retention::All,
            (Ok(hours), _) if by_time => Retention::Time(Duration::from_hours(hours.into())),
            (Ok(count), _) => revisions(count.into()),
            (_, Some(time)) if by_time => Retention::Time(time),
            // etcd takes the nanoseconds of a duration as a number of revisions.
            (_, Some(time)) => revisions(time.as_nanos().try_into()?),
            _ => bail!(
                "error parsing CompactionRetention: {text:?} is not {} (--auto-compaction-retention)",
                if by_time { "a duration such as 30m" } else { "a number of revisions" }
            ),
        })
    }
}
