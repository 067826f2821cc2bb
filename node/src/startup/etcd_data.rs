//! Starts a member on the data directory of an etcd member (3.4 to 3.7), or on one that `etcdutl snapshot
//! restore` has made. The files of etcd stay unchanged; they are moved aside when the import is complete.
//!
//! [`conversion`] reads the files, with the help of [`members`], [`permissions`] and [`v2_store`]. [`places`] knows where the
//! files are, and moves them.

mod conversion;
mod members;
mod permissions;
mod places;
mod v2_store;

use super::inspect::{LogReport, Progress, Report, Source, StateReport};
use crate::{
    config::Config,
    storage::{data_dir, disk_bytes, import},
};
use anyhow::{Context as _, Result, anyhow, bail};
use conversion::{Converted, Flags};
use nix::fcntl::{Flock, FlockArg};
use places::{Found, Places};
use quorate_core::cluster::start::Severity;
use std::fs;

/// Imports the data of etcd, if the directory has such data.
///
/// # Errors
/// The reason why the data cannot be imported, and the next step. etcd's files are unchanged then.
pub fn take_over(config: &Config) -> Result<()> {
    let root = &config.data_dir;
    let places = Places::of(root, config.wal_dir.as_deref());
    match places.find()? {
        Found::Nothing => return Ok(()),
        Found::Interrupted => return places.switch(),
        Found::Unusable(reason) => bail!(reason),
        Found::Whole => data_dir::separate_wal(root, config.wal_dir.as_deref())?,
    };
    // After the import, etcd would no longer start on this directory.
    if let Some(problem) = config.unusable_files().first() {
        bail!("the data of etcd was not imported, and is unchanged: {problem}");
    }
    tracing::info!(target: "quorate", data_dir = %root.display(), "importing the data of etcd");
    // The lock also keeps out a second start of this member.
    let _lock = lock(&places, FlockArg::LockExclusiveNonblock)?;
    if let Err(error) = import(config, &places) {
        // The unfinished files may have filled the disk.
        let _ = places.unfinished().remove();
        return Err(error.context(format!("cannot import the data of etcd in {}", root.display())));
    }
    places.switch()
}

fn lock(places: &Places, how: FlockArg) -> Result<Flock<fs::File>> {
    let path = places.database();
    // Network file systems give an exclusive lock only for files that are open for writing.
    let opened = fs::OpenOptions::new().read(true).write(how == FlockArg::LockExclusiveNonblock).open(&path);
    let file = opened.with_context(|| format!("cannot open {}", path.display()))?;
    Flock::lock(file, how).map_err(|_| {
        anyhow!("{} is in use by a running etcd; stop etcd with SIGTERM, then try again", path.display())
    })
}

fn convert(config: &Config, places: &Places) -> Result<Converted> {
    conversion::convert(
        places,
        Flags { lease_ttl_min_s: config.lease_ttl_min_s(), learners_max: config.learners_max },
    )
}

/// Converts the files of an etcd that may be running, in memory.
///
/// # Errors
/// As [`take_over`], and if etcd has changed a file in the meantime.
pub fn convert_running(config: &Config) -> Result<Converted> {
    let places = Places::of(&config.data_dir, config.wal_dir.as_deref());
    match places.find()? {
        Found::Whole => {
            data_dir::separate_wal(&config.data_dir, config.wal_dir.as_deref())?;
            convert(config, &places)
        }
        Found::Unusable(reason) => bail!(reason),
        Found::Nothing | Found::Interrupted => {
            bail!("{} has no data of etcd: check --data-dir", config.data_dir.display())
        }
    }
}

fn import(config: &Config, places: &Places) -> Result<()> {
    let Converted { database, state, destination, log, members, notes, .. } = convert(config, places)?;
    let directory = places.unfinished().create(config.encryption_key_file.as_deref())?;
    let (identity, replayed) =
        (log.identity.clone(), log.entries.iter().filter(|entry| entry.id > destination.applied).count());
    let imported = import::write(&directory, log, &database, &state, &destination, &|_| {})?;
    for note in notes {
        tracing::warn!(target: "quorate", "{note}");
    }
    for member in members {
        tracing::info!(
            target: "quorate", member_id = member.id, name = member.name,
            peer_urls = member.peer_urls.join(","), is_learner = member.is_learner, "imported a member of etcd"
        );
    }
    tracing::info!(
        target: "quorate", member_id = %identity.member, cluster_id = %identity.cluster,
        revision = imported.revision.0, changes = imported.changes, applied = destination.applied.index.0,
        replayed, orphans = imported.orphans, "read the data of etcd"
    );
    Ok(())
}

/// Checks the data of etcd as a start would, and describes it. Returns whether the directory has such data.
///
/// # Errors
/// The data cannot be checked: etcd runs, or the disk fails.
pub fn inspect(source: &Source<'_>, progress: Progress<'_>, report: &mut Report) -> Result<bool> {
    let places = Places::of(source.root, source.wal);
    match places.find()? {
        Found::Nothing => return Ok(false),
        Found::Interrupted => report.find(
            Severity::Note,
            "an import of the data of etcd was interrupted; the next start completes it",
        ),
        Found::Unusable(reason) => report.find(Severity::Fatal, reason),
        Found::Whole => {
            let _lock = lock(&places, FlockArg::LockSharedNonblock)?;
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
        conversion::convert(places, Flags::DEFAULT)?;
    let summary = database.summarise().with_context(|| places.database().display().to_string())?;
    progress("database of etcd", usize::try_from(summary.bytes).unwrap_or(usize::MAX));
    notes.into_iter().for_each(|note| report.find(Severity::Note, note));
    (report.cluster_id, report.member_id) =
        (log.identity.cluster.to_string(), log.identity.member.to_string());
    let own = members.iter().find(|member| member.id == report.member_id);
    report.name = own.map(|own| own.name.clone()).unwrap_or_default();
    report.members = members;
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
        ..StateReport::default()
    };
    Ok(())
}
