//! `--restore-from`: the first data of a member that founds a cluster. The id of the cluster follows from the
//! restore point, so members with different data reject each other.

use super::{
    history::History,
    login::drops_login,
    moment::Moment,
    place::Place,
    recorder::IDLE_SPAN_MS,
    selection::{Need, select},
    source::Source,
    store::Store,
};
use crate::new_member;
use anyhow::{Context as _, Result, anyhow, ensure};
use quorate_config::identity::{Founding, restored_cluster_id};
use quorate_core::{
    cluster::backup::{Branch, bump_beyond, is_stale, was_restored},
    cluster::revisions::stored_bump,
    command::AlarmKind,
    types::{ClusterId, Revision},
};
use quorate_etcd::Destination;
use quorate_node::{import::LogToContinue, startup::restore::Request};
use std::{
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

/// A running backup writes about once a second. After this time without a write, it counts as ended. That of an idle
/// cluster also gets the time that its last object covers.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// The last uploads of a lost cluster may arrive late. A backup that grows for longer than this has a running cluster.
/// The wait must end, because a forgotten copy would otherwise replace that cluster at its next restart.
const QUIET_PATIENCE: Duration = Duration::from_secs(60);

/// Writes the data of a backup to the empty data directory of a member. Returns its revision, and warnings.
///
/// # Errors
/// The backup is missing, damaged, stale or still growing, or the running members have other data.
pub fn restore_founder(request: &Request<'_>) -> Result<(Revision, Vec<String>)> {
    let &Request { location, settings, directory, founding, running, .. } = request;
    let mut target = Vec::new();
    // This listing comes first, so that a growing source is not older than itself.
    if let Some(to) = settings.backup_to.as_deref().filter(|_| running.is_none()) {
        let listed = list(request, to.as_ref()).and_then(|(store, histories)| store.branches(&histories));
        target = listed.context("cannot check whether --backup-to has newer data")?;
    }
    let (mut source, branches) = if Place::is_at(location) {
        open_backup(request)?
    } else {
        ensure!(
            settings.restore_at.is_none(),
            "--restore-at needs a directory or a bucket: remove this flag"
        );
        (Source::file(location, false)?, Vec::new())
    };
    ensure!(
        !is_stale(&source.branch, &target, Some(founding.cluster)),
        "--backup-to={0} has newer or different data: set --restore-from={0} without --restore-at. To go back on \
         purpose, choose a new --backup-to, and set --restore-bump-revision={1}",
        settings.backup_to.as_deref().unwrap_or_default(),
        bump_beyond(&target, source.revision(), settings.restore_bump_revision)
    );
    if settings.restore_at.is_some() && settings.backup_to.is_none() && running.is_none() {
        ensure!(
            !was_restored(&source.branch, source.revision(), &branches, Some(founding.cluster)),
            "the backup has newer data from an earlier restore of this moment: remove --restore-at. To go back on \
             purpose, set a new --backup-to, or use `quorate snapshot restore`"
        );
    }
    let bump_revision =
        stored_bump(bump_beyond(&branches, source.revision(), settings.restore_bump_revision));
    let content = source.point.map_or(0, |point| point.snapshot.0);
    let revision = Revision(source.revision().0.saturating_add(bump_revision));
    let cluster = restored_cluster_id(ClusterId(founding.cluster.0 ^ content), revision);
    ensure!(
        running.is_none_or(|running| running == cluster),
        "the running members have not started from this moment of the backup: start this member with \
         --initial-cluster-state=existing"
    );
    let mut warnings = std::mem::take(&mut source.avoided);
    if source.has_old_users {
        warnings.push("the backup may lack the last change of users, roles or alarms: check them".into());
    }
    if source.state.alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) {
        warnings.push("the saved cluster had the alarm CORRUPT: check the restored data".into());
    }
    // Alarms are about the old members. The new ones raise them again if they must.
    source.state.alarms.clear();
    // The members stay without names until they run, so that a late one differs from one that lost its disk.
    let forks = source.forks();
    let mark_compacted = bump_revision > 0;
    let destination =
        Destination { forks, bump_revision, mark_compacted, ..new_member::destination(founding) };
    let log = LogToContinue::empty(Founding { cluster, ..founding.clone() }.identity());
    let restored = source.revision();
    request.check_revision(restored)?;
    source.import(directory, log, &destination, &|_| {})?;
    Ok((restored, warnings))
}

fn list(request: &Request<'_>, location: &Path) -> Result<(Arc<Store>, Vec<History>)> {
    let store = Store::open(
        location,
        request.settings.backup_encryption_key_file.as_deref(),
        request.directory.root(),
    )?;
    let mut histories = Vec::new();
    for history in store.histories()? {
        // Members that have started earlier may have continued the backup already.
        if Some(store.origin(&history)?.identity.cluster) != request.running {
            histories.push(history);
        }
    }
    Ok((store, histories))
}

fn open_backup(request: &Request<'_>) -> Result<(Source, Vec<Branch>)> {
    let at = request.settings.restore_at.as_deref();
    ensure!(
        !at.is_some_and(|at| at.ends_with("ago")),
        "--restore-at must be equal for all members: give a fixed time"
    );
    let moment = at.map_or(Ok(Moment::Newest), Moment::parse).context("--restore-at is invalid")?;
    let (store, mut histories) = list(request, request.location)?;
    let (mut source, is_own) = choose(request, &store, &histories, moment)?;
    // A copy with the flags of a running cluster would supersede it. Several members would restore different data.
    let needs_quiet = is_own || at.is_none() && request.founding.members.len() > 1;
    if needs_quiet && request.running.is_none() && wait_until_quiet(request, &store, &mut histories, &source)?
    {
        (source, _) = choose(request, &store, &histories, moment)?;
    }
    Ok((source, store.branches(&histories)?))
}

/// Opens the moment, and checks that this member may start from it. Also returns whether it has the flags of the saved
/// cluster.
fn choose(
    request: &Request<'_>,
    store: &Arc<Store>,
    histories: &[History],
    moment: Moment,
) -> Result<(Source, bool)> {
    let owner = Some(request.founding.cluster);
    let source = select(Need::Everything, store, histories, moment, owner);
    let source = source.map_err(|error| anyhow!(format!("{error:#}").replace("--at ", "--restore-at ")))?;
    // A backup in an earlier format has none.
    let history = histories.iter().rfind(|history| Some(history.folder.lineage) == source.branch.lineage.id);
    // A founder that has never run the backup is none of its owners.
    let origin = history.map(|history| store.origin(history)).transpose()?;
    let is_own = source.branch.belongs_to(owner) || origin.map(|origin| origin.identity.cluster) == owner;
    // The flags may be older than the growth of the cluster, and the other members may still have its data.
    if let Some(history) = history.filter(|_| request.founding.members.len() == 1 && is_own) {
        ensure!(
            !store.tip(history)?.is_some_and(|tip| tip.has_peers),
            "the saved cluster had several members, but --initial-cluster lists only one: list all members. To \
             continue alone after the loss of the others, set another --initial-cluster-token"
        );
    }
    if !request.settings.restore_without_login && request.running.is_none() {
        ensure!(
            !drops_login(store, histories, &source, moment)?,
            "the restored data needs no login, but the saved cluster may have enabled authentication later: add \
             --users-file, or --restore-without-login to serve all clients"
        );
    }
    Ok((source, is_own))
}

/// Waits until nothing more is written to the lineage of the source. Returns whether it has grown, and updates its
/// folders in `histories`. Other lineages stay as they are, because the other founders may begin a new one meanwhile.
fn wait_until_quiet(
    request: &Request<'_>,
    store: &Store,
    histories: &mut Vec<History>,
    source: &Source,
) -> Result<bool> {
    let is_own = |history: &History| Some(history.folder.lineage) == source.branch.lineage.id;
    let end = |all: &[History]| {
        let own = || all.iter().filter(|history| is_own(history));
        (own().map(History::written).max(), own().map(History::last).max())
    };
    let began = Instant::now();
    let mut has_grown = false;
    loop {
        let segments =
            histories.iter().filter(|history| is_own(history)).flat_map(|history| &history.changes);
        let last = segments.max_by_key(|segment| segment.until);
        let span_ms = last.map_or(0, |last| last.until.0.saturating_sub(last.from.0).min(IDLE_SPAN_MS));
        thread::sleep(QUIET_TIME + Duration::from_millis(span_ms));
        let listed = store.histories()?;
        if end(&listed) == end(histories) {
            return Ok(has_grown);
        }
        ensure!(
            began.elapsed() < QUIET_PATIENCE,
            "a running cluster still writes to this backup: stop it. For a drill, set another \
             --initial-cluster-token and --restore-at"
        );
        if !std::mem::replace(&mut has_grown, true) {
            request.warn(&format!(
                "the backup is still growing, so the restore waits for up to {QUIET_PATIENCE:?} until it is quiet. If \
                 the saved cluster still runs and must continue, stop this member"
            ));
        }
        histories.retain(|history| !is_own(history));
        histories.extend(listed.into_iter().filter(is_own));
        histories.sort_by_key(|history| history.folder);
    }
}
