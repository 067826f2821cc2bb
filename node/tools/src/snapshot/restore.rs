//! Creates a data directory from a snapshot. The directory gets its final name only when it is complete.

use crate::{
    backup::{
        login::drops_login,
        moment::{Moment, show_time},
        selection::Need,
        source::{ENDED_LEASE_TTL_S, RestoredFrom, Source},
        store::Store,
    },
    new_member::{self, NewMember},
    output::report,
};
use anyhow::{Context as _, Result, bail, ensure};
use clap::{ArgAction, Args};
use indicatif::{ProgressBar, ProgressStyle};
use quorate_config::identity::restored_cluster_id;
use quorate_core::{
    cluster::revisions::{BUMP, stored_bump},
    types::Revision,
};
use quorate_etcd::Destination;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct Options {
    /// Snapshot file, or directory or s3://BUCKET/PREFIX of `quorate backup`
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Moment to restore from a backup: a revision, a time such as 2026-12-24T14:30:00Z or "5m ago",
    /// or the restore point that another restore has printed (default: the newest)
    #[arg(long, value_name = "REVISION|TIME|POINT", value_parser = Moment::parse)]
    at: Option<Moment>,
    /// Restore data without authentication from a backup, although the saved cluster may have enabled it later
    #[arg(long)]
    restore_without_login: bool,
    #[command(flatten)]
    member: new_member::Flags,
    /// Accept a file without a digest, such as a copy of etcd's member/snap/db
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false")]
    #[arg(value_name = "BOOLEAN", action = ArgAction::Set)]
    #[arg(hide_possible_values = true, hide_default_value = true)]
    skip_hash_check: bool,
    /// Least number to add to the revision, so that clients never see a revision twice with different content. 0 keeps
    /// the revision and its history (default: 1000000000, with --mark-compacted)
    #[arg(long, value_name = "REVISIONS")]
    #[arg(value_parser = clap::value_parser!(i64).range(0..1 << 62))]
    bump_revision: Option<i64>,
    /// Mark all revisions up to the new one as compacted, so that watches from older revisions end. Requires
    /// --bump-revision
    #[arg(long, num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false")]
    #[arg(value_name = "BOOLEAN", action = ArgAction::Set)]
    #[arg(hide_possible_values = true, hide_default_value = true)]
    mark_compacted: bool,
}

/// Flags that contradict each other.
#[derive(Debug, thiserror::Error)]
pub enum BadFlags {
    #[error("--mark-compacted required if --bump-revision > 0")]
    BumpWithoutMark,
    #[error("--mark-compacted requires --bump-revision > 0")]
    MarkWithoutBump,
}

pub fn run(options: &Options) -> Result<()> {
    match (options.bump_revision.is_some_and(|bump| bump > 0), options.mark_compacted) {
        (true, false) => return Err(BadFlags::BumpWithoutMark.into()),
        (false, true) => return Err(BadFlags::MarkWithoutBump.into()),
        _ => {}
    }
    let mut member = NewMember::new(&options.member)?;
    let path = options.file.display();
    let key_file = options.member.encryption_key_file.as_deref();
    let source = Source::open(
        Need::Everything,
        &options.file,
        options.at,
        key_file,
        &member.data_dir,
        options.skip_hash_check,
    )?;

    let bump_revision = stored_bump(options.bump_revision.unwrap_or(BUMP));
    let restored = source.revision();
    let revision = Revision(restored.0.saturating_add(bump_revision));
    member.founding.cluster = restored_cluster_id(member.founding.cluster, revision);
    let destination = Destination {
        bump_revision,
        mark_compacted: bump_revision > 0,
        forks: source.forks(),
        ..member.destination()
    };
    let point = source.point;
    if let Some(point) =
        point.filter(|point| source.has_old_users && options.at != Some(Moment::Point(*point)))
    {
        let consent = if source.state.auth().is_enabled() { "" } else { "--restore-without-login " };
        bail!(
            "users, roles or alarms may have changed before this moment, but the backup has not saved them. \
             Authentication may have been enabled. To restore with the earlier ones, use {consent}--at {point}"
        );
    }
    // Only a backup knows what happened after the restored moment.
    if point.is_some() && !options.restore_without_login && !source.state.auth().is_enabled() {
        let store = Store::open(&options.file, key_file, &member.data_dir)?;
        ensure!(
            !drops_login(&store, &store.histories()?, &source, options.at.unwrap_or(Moment::Newest))?,
            "the restored data needs no login, but the saved cluster may have enabled authentication later: choose a \
             later --at, or add --restore-without-login. The members then serve all clients, unless you start them \
             with --users-file"
        );
    }
    source
        .avoided
        .iter()
        .for_each(|damage| report(format_args!("{damage}; restoring from another snapshot")));
    let bar = ProgressBar::new(source.bytes());
    bar.set_style(ProgressStyle::with_template("restoring {bar:40} {bytes} of {total_bytes}")?);
    let write = || {
        let directory = member.create()?;
        let progress = |bytes| bar.set_position(bytes);
        let imported = source.import(&directory, member.log(), &destination, &progress);
        let imported = imported.with_context(|| format!("cannot restore {path}"))?;
        member.unfinished.finish()?;
        anyhow::Ok(imported)
    };
    let imported = write();
    bar.finish_and_clear();
    if imported.is_err() {
        // The unfinished files may have filled the disk.
        let _ = member.unfinished.remove();
    }
    let RestoredFrom { keys: imported, time, unknown_ttls } = imported?;
    report(format_args!(
        "restored revision {}{} with {} changes to {}, as member {} of cluster {}",
        restored,
        time.map(|time| format!(" of {}", show_time(time))).unwrap_or_default(),
        imported.changes,
        member.data_dir.display(),
        member.founding.member,
        member.founding.cluster
    ));
    if bump_revision > 0 {
        report("the cluster will continue at a far higher revision, and earlier ones count as compacted");
    }
    if let Some(point) = point {
        report(format_args!("to restore the same data for other members, use --at {point}"));
    }
    if unknown_ttls > 0 {
        report(format_args!(
            "the backup lacks the TTL of {unknown_ttls} leases; they expire after {ENDED_LEASE_TTL_S} s \
             unless their clients renew them"
        ));
    }
    if imported.orphans > 0 {
        report(format_args!(
            "{} keys name leases that do not exist; they were restored without a lease",
            imported.orphans
        ));
    }
    Ok(())
}
