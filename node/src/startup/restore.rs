//! `--restore-from`: decides whether a founder starts from a backup. The program provides the code that reads it.

use crate::{
    import::{self, IMPORTED_STATE},
    net::transport::{self, PeerTls, hello::ClusterReply},
    storage::{data_dir::DataDir, durable, error::failed, state::StateStore, wal},
    url::Url,
};
use anyhow::{Context as _, Result, bail, ensure};
use futures::future::join_all;
use quorate_config::{BackupSettings, identity::Founding};
use quorate_core::types::{ClusterId, Revision};
use std::{fs, path::Path};

/// This file exists while the data of a restore is incomplete. The member has not run with that data.
const MARKER: &str = "member/restoring-backup";

/// Writes the state and the log, and returns the restored revision with warnings for the operator.
pub type Restore = fn(&Request<'_>) -> Result<(Revision, Vec<String>)>;

/// The argument of [`Restore`].
#[derive(Debug)]
pub struct Request<'a> {
    /// A directory, a snapshot file, or the URL of a bucket.
    pub location: &'a Path,
    /// The other flags.
    pub settings: &'a BackupSettings,
    /// Has no data.
    pub directory: &'a DataDir,
    /// The cluster that the flags describe.
    pub founding: &'a Founding,
    /// The cluster of the founders that have started already.
    pub running: Option<ClusterId>,
}

/// Asks the other founders for their cluster. Fails unless it waits for the first start of this member.
pub(super) async fn running_cluster(founding: &Founding, tls: &PeerTls) -> Result<Option<ClusterId>> {
    let others = founding.members.iter().filter(|(member, _)| *member != founding.member);
    let urls: Vec<Vec<Url>> = others.filter_map(|(_, urls)| Url::list(urls).ok()).collect();
    let mut running = None;
    let mut doubt = None;
    for reply in join_all(urls.iter().map(|urls| transport::request_members(urls, tls))).await {
        if let Ok(ClusterReply::Members(found)) = reply {
            ensure!(
                found.members.iter().any(|known| known.member == founding.member && !known.has_started),
                "cluster {} still runs, and --restore-from never replaces it: replace this member with \
                 --auto-join or `quorate member add`, or stop all members and move their data away",
                found.cluster
            );
            running = Some(found.cluster);
        } else if let Ok(ClusterReply::Unknown(reason)) = reply {
            doubt = Some(reason);
        }
    }
    if let (None, Some(reason)) = (running, doubt) {
        bail!(
            "another member still runs ({reason}), and --restore-from never replaces a cluster: \
             start this member again later, or stop that one"
        );
    }
    Ok(running)
}

pub(super) fn run(request: &Request<'_>, restore: Restore) -> Result<()> {
    // The other founders have started without the backup.
    if request.running == Some(request.founding.cluster) {
        return Ok(());
    }
    let marker = request.directory.root().join(MARKER);
    let from = request.location.display();
    tracing::info!(target: "quorate", %from, "restoring the backup (--restore-from)");
    durable::replace(&marker, &[]).map_err(failed("create", &marker))?;
    let restored = restore(request).inspect_err(|_| drop(discard_unfinished(request.directory)));
    let (revision, warnings) = restored.with_context(|| format!("cannot restore {from} (--restore-from)"))?;
    for warning in warnings {
        tracing::warn!(target: "quorate", %from, "{warning}");
    }
    tracing::info!(target: "quorate", %from, revision = revision.0, "restored the backup");
    delete(&marker)
}

/// Deletes the files of an interrupted restore.
pub(super) fn discard_unfinished(directory: &DataDir) -> Result<()> {
    let marker = directory.root().join(MARKER);
    if !import::exists(&marker)? {
        return Ok(());
    }
    wal::list(directory.wal())?.segments.iter().try_for_each(|(_, segment)| delete(segment))?;
    StateStore::delete(&directory.states().path(IMPORTED_STATE))?;
    delete(&marker)
}

fn delete(path: &Path) -> Result<()> {
    Ok(fs::remove_file(path).and_then(|()| durable::sync_name(path)).map_err(failed("delete", path))?)
}
