//! Reads the data directory of an etcd member as an import would, and changes nothing.

use super::{
    Progress, Source,
    report::{LogReport, Report, StateReport},
};
use anyhow::{Context as _, Result};
use nix::fcntl::FlockArg;
use quorate_config::Config;
use quorate_core::cluster::start::Severity;
use quorate_node::{
    import::etcd_data::{Converted, Flags, Found, Places, convert},
    storage::{data_dir, disk_bytes},
};

/// Converts the files of an etcd that may be running, in memory.
///
/// # Errors
/// The data cannot be imported, or etcd has changed a file in the meantime.
pub fn convert_running(config: &Config) -> Result<Converted> {
    let places = Places::of(&config.data_dir, config.wal_dir.as_deref());
    places.require_whole()?;
    data_dir::separate_wal(&config.data_dir, config.wal_dir.as_deref())?;
    convert(&places, Flags::of(config))
}

/// Checks the data of etcd as a start would, and describes it. Returns whether the directory has such data.
///
/// # Errors
/// The data cannot be checked: etcd runs, or the disk fails.
pub fn inspect(source: &Source<'_>, progress: Progress<'_>, report: &mut Report) -> Result<bool> {
    let places = Places::of(source.root, source.wal);
    match places.find()? {
        Found::Nothing => return Ok(false),
        Found::Interrupted => {
            report.find(Severity::Note, "a move of files was interrupted; the next start completes it");
        }
        Found::Unusable(reason) => report.find(Severity::Fatal, reason),
        Found::Whole => {
            let _lock = places.lock(FlockArg::LockSharedNonblock)?;
            match describe(&places, progress, report) {
                Ok(()) => report.is_usable = true,
                Err(damage) => report.find(Severity::Fatal, format!("{damage:#}")),
            }
        }
    }
    report.format = "etcd".into();
    Ok(true)
}

fn describe(places: &Places, progress: Progress<'_>, report: &mut Report) -> Result<()> {
    progress("database of etcd", 0);
    let Converted { database, state, destination, log, members, notes, .. } =
        convert(places, Flags::DEFAULT)?;
    let summary = database.summarise().with_context(|| places.database().display().to_string())?;
    progress("database of etcd", usize::try_from(summary.bytes).unwrap_or(usize::MAX));
    notes.into_iter().for_each(|note| report.find(Severity::Note, note));
    report.cluster_id = log.identity.cluster.to_string();
    report.member_id = log.identity.member.to_string();
    report.set_members(members);
    let end = log.entries.last().map_or(destination.applied, |entry| entry.id);
    let files = data_dir::logs_of_etcd(&places.log);
    report.log = LogReport {
        segments: files.len(),
        disk_bytes: files.iter().map(|file| disk_bytes(file)).sum(),
        last_index: end.index.0,
        last_term: end.term.0,
        ..LogReport::default()
    };
    report.state = StateReport {
        disk_bytes: summary.bytes,
        applied_index: destination.applied.index.0,
        revision: summary.revision.0,
        compact_revision: state.compact_revision.0,
        rows: summary.keys,
        leases: state.leases().len() as u64,
        ..StateReport::default()
    };
    Ok(())
}
