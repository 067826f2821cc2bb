//! `--restore-from`: fills the data directory of a founder. The program provides the code that reads the backup.

use crate::storage::{
    aside::Reason,
    data_dir::{DataDir, states_in},
    owner,
    state::StateStore,
    unfinished::Unfinished,
};
use anyhow::{Context as _, Result};
use quorate_config::{BackupSettings, identity::Founding};
use quorate_core::{
    cluster::start::check_restored,
    types::{ClusterId, Revision},
};
use std::path::Path;

/// Writes the state and the log, and returns the restored revision with warnings for the operator.
pub type Restore = fn(&Request<'_>) -> Result<(Revision, Vec<String>)>;

/// The argument of [`Restore`].
#[derive(Debug)]
pub struct Request<'a> {
    /// A directory, a snapshot file, or the URL of a bucket.
    pub location: &'a Path,
    /// The other flags.
    pub settings: &'a BackupSettings,
    /// An empty directory. Its files take the place of the present ones when they are complete.
    pub directory: &'a DataDir,
    /// The cluster that the flags describe.
    pub founding: &'a Founding,
    /// The cluster of the founders that have started already.
    pub running: Option<ClusterId>,
    /// The revision of the damaged data that the backup replaces.
    replaces: Option<Revision>,
}

impl Request<'_> {
    /// Logs a warning that cannot wait for the end of the restore.
    pub fn warn(&self, warning: &str) {
        tracing::warn!(target: "quorate", from = %self.location.display(), "{warning}");
    }

    /// Checks that a backup of this revision may replace the present data.
    ///
    /// # Errors
    /// The present data is newer.
    pub fn check_revision(&self, revision: Revision) -> Result<()> {
        Ok(self.replaces.map_or(Ok(()), |kept| check_restored(kept, revision))?)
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
    let from = location.display();
    tracing::info!(target: "quorate", %from, "restoring the backup (--restore-from)");
    let new = Unfinished::of_start(directory.root(), directory.wal());
    let write = || {
        let directory = &directory.prepare(&new)?;
        owner::record(directory.root(), founding.member)?;
        restore(&Request { location, settings, directory, founding, running, replaces })
    };
    // The unfinished files may have filled the disk.
    let restored = write().inspect_err(|_| drop(new.remove()));
    let (revision, warnings) = restored.with_context(|| format!("cannot restore {from} (--restore-from)"))?;
    if replaces.is_none() {
        // The start has found the states empty. Segments without a complete write may be left.
        states_in(directory.root())?.iter().try_for_each(|empty| StateStore::delete(empty))?;
    }
    directory.replace_files(replaces.map_or(Reason::Unfinished, |_| Reason::Replaced), Some(&new))?;
    for warning in warnings {
        tracing::warn!(target: "quorate", %from, "{warning}");
    }
    tracing::info!(target: "quorate", %from, revision = revision.0, "restored the backup");
    Ok(())
}
