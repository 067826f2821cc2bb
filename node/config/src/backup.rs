//! The flags for the backup that members run themselves, and for a restore from it.

use super::notation::{ValueError, own_duration};
use clap::Args;
use std::{path::PathBuf, time::Duration};

/// The backup of a cluster by its own members.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct BackupSettings {
    /// Back up the cluster continuously to s3://BUCKET/PREFIX, or to a directory that all members share. One
    /// member at a time does this. The variables AWS_* give the endpoint and the credentials
    #[arg(long, value_parser = location)]
    pub backup_to: Option<String>,
    /// Time for which every revision in --backup-to can be restored. Older data is deleted
    #[arg(long, default_value = "168h", value_parser = own_duration)]
    pub backup_retention: Duration,
    /// Time between two snapshots in --backup-to. Restores from old snapshots take longer
    #[arg(long, default_value = "24h", value_parser = own_duration)]
    pub backup_base_interval: Duration,
    /// Time between two trial restores of --backup-to, which need disk space and memory like a second member;
    /// 0 disables them
    #[arg(long, default_value = "24h", value_parser = own_duration)]
    pub backup_verify_interval: Duration,
    /// File with the master keys for --backup-to and --restore-from, equal on all members (default:
    /// --encryption-key-file)
    #[arg(long)]
    pub backup_encryption_key_file: Option<PathBuf>,
    /// Start a new cluster from the backup in s3://BUCKET/PREFIX or in a directory, or from a snapshot file. Has no
    /// effect if this member has data, or joins a running cluster
    #[arg(long, value_parser = location)]
    pub restore_from: Option<String>,
    /// Moment that --restore-from restores: a revision, a time such as 2026-12-24T14:30:00Z, or a restore point
    /// (default: the newest)
    #[arg(long)]
    pub restore_at: Option<String>,
    /// Least number that --restore-from adds to the revision, so that no revision repeats; older revisions count as
    /// compacted. 0 keeps the history
    #[arg(long, default_value = "1000000000", value_parser = clap::value_parser!(i64).range(0..1 << 62))]
    pub restore_bump_revision: i64,
    /// Let --restore-from restore data without authentication, although the saved cluster may have enabled it later
    #[arg(long)]
    pub restore_without_login: bool,
}

fn location(text: &str) -> Result<String, ValueError> {
    match text.split_once("://") {
        Some((scheme, rest)) if scheme != "s3" || rest.is_empty() || rest.starts_with('/') => {
            Err(ValueError::Invalid("expected s3://BUCKET/PREFIX or a directory".into()))
        }
        _ => Ok(text.to_owned()),
    }
}
