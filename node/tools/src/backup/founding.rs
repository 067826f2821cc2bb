//! `--restore-from`: the first data of a member that founds a cluster. The id of the cluster follows from the
//! restore point, so members with different data reject each other.

use super::{
    bucket::Bucket,
    directory::{BackupDir, History, Moment, Point, Source},
    working_copy::{DOWNLOAD, WorkingCopy, block_on},
};
use crate::new_member;
use anyhow::{Context as _, Result, ensure};
use quorate_config::identity::{Founding, restored_cluster_id};
use quorate_core::types::{ClusterId, Revision};
use quorate_etcd::Destination;
use quorate_node::{import::LogToContinue, startup::restore::Request};

/// Writes the newest data of a backup to the empty data directory of a member, and returns its revision.
///
/// # Errors
/// The backup is missing, damaged or still growing, or the running members have other data.
pub fn restore_founder(request: &Request<'_>) -> Result<Revision> {
    let &Request { location, settings, directory, founding, running } = request;
    if running.is_none() && founding.members.len() > 1 {
        let quiet = match Bucket::at(location)? {
            Some(bucket) => block_on(|| bucket.quiet_head()).map(drop),
            None => BackupDir::require_unused(location),
        };
        quiet.context("all members need the same data, so the backup must be readable and stopped")?;
    }
    // Members that have started earlier may have continued the backup already.
    let is_source =
        |history: &&History| history.bases.last().is_some_and(|base| Some(base.cluster) != running);
    let copy = WorkingCopy::since(location, directory.root().join(DOWNLOAD), |histories| {
        Some(histories.iter().rfind(is_source)?.bases.last()?.time)
    })?;
    let root = copy.as_ref().map_or(location, |copy| copy.root.as_path());
    let histories = History::all(root, settings.backup_encryption_key_file.as_deref())?;
    let history = histories.iter().rfind(is_source).context("the backup has no complete snapshot")?;
    let source = Source::among(root, std::slice::from_ref(history), Moment::Newest)?;
    let point = source.point.context("the backup has no restore point")?;
    ensure!(
        !source.has_old_users,
        "users, roles or alarms may have changed at the end of the backup, which has not saved them. To restore \
         with the earlier ones, run `quorate snapshot restore --at {point}` for each member"
    );
    let cluster = cluster_id(founding.cluster, point);
    ensure!(
        running.is_none_or(|running| running == cluster),
        "the running members have not started from the end of this backup: start this member with \
         --initial-cluster-state=existing"
    );
    let bump_revision = settings.restore_bump_revision;
    // The members stay without names until they run, so that a late one differs from one that lost its disk.
    let destination =
        Destination { bump_revision, mark_compacted: bump_revision > 0, ..new_member::destination(founding) };
    let log = LogToContinue::empty(Founding { cluster, ..founding.clone() }.identity());
    Ok(source.import(directory, log, &destination, &|_| {})?.keys.revision)
}

/// The id of a cluster that has started from a restore point. `founded` is the id that its flags describe.
pub(super) fn cluster_id(founded: ClusterId, point: Point) -> ClusterId {
    restored_cluster_id(ClusterId(founded.0 ^ point.snapshot.0), point.revision)
}
