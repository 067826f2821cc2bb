//! `--restore-from`: fills the data directory of a founder. The program provides the code that reads the backup.

use crate::{
    import::{self, IMPORTED_STATE},
    storage::{aside, data_dir::DataDir, durable, error::failed, owner, state::StateStore, wal},
};
use anyhow::{Context as _, Result};
use quorate_config::{BackupSettings, identity::Founding};
use quorate_core::{
    cluster::start::check_restored,
    types::{ClusterId, Revision},
};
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
    /// Must not be written before [`Self::make_room`].
    pub directory: &'a DataDir,
    /// The cluster that the flags describe.
    pub founding: &'a Founding,
    /// The cluster of the founders that have started already.
    pub running: Option<ClusterId>,
    /// The revision of the damaged data that the backup replaces.
    replaces: Option<Revision>,
}

impl Request<'_> {
    /// Empties the data directory for a backup of this revision. A restore that fails earlier changes nothing.
    ///
    /// # Errors
    /// The present data is newer, or the disk fails.
    pub fn make_room(&self, revision: Revision) -> Result<()> {
        let directory = self.directory;
        if let Some(kept) = self.replaces {
            check_restored(kept, revision)?;
            aside::move_all(directory)?;
        }
        // An interrupted first start may have left segments without a complete write.
        wal::list(directory.wal())?.move_aside(directory.wal())?;
        owner::record(directory.root(), self.founding.member)?;
        let marker = directory.root().join(MARKER);
        Ok(durable::replace(&marker, &[]).map_err(failed("create", &marker))?)
    }
}

/// `running` and `replaces` are those of [`quorate_core::cluster::start::Way::Restore`].
pub(super) fn run(
    settings: &BackupSettings,
    directory: &DataDir,
    founding: &Founding,
    running: Option<ClusterId>,
    replaces: Option<Revision>,
    restore: Restore,
) -> Result<()> {
    let location = Path::new(settings.restore_from.as_deref().unwrap_or_default());
    let request = &Request { location, settings, directory, founding, running, replaces };
    let from = location.display();
    tracing::info!(target: "quorate", %from, "restoring the backup (--restore-from)");
    let restored = restore(request).inspect_err(|_| drop(discard_unfinished(request.directory)));
    let (revision, warnings) = restored.with_context(|| format!("cannot restore {from} (--restore-from)"))?;
    for warning in warnings {
        tracing::warn!(target: "quorate", %from, "{warning}");
    }
    tracing::info!(target: "quorate", %from, revision = revision.0, "restored the backup");
    delete(&directory.root().join(MARKER))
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
