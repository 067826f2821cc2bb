//! Lets `--force-new-cluster` act once. If the flag stayed in effect, each restart of its member would leave a
//! healthy cluster behind.

use super::recover::RecoveredMember;
use crate::{
    import::exists,
    storage::{data_dir::DataDir, durable, error::failed, wal},
};
use anyhow::Result;
use quorate_config::Config;
use std::fs;

/// This file exists if the flag has been set at every start since one that has served clients, or had no data.
const SPENT: &str = "member/forced";

/// The revisions to add, if this start must continue alone.
pub(super) fn requested(config: &Config, directory: &DataDir) -> Result<Option<i64>> {
    let path = directory.root().join(SPENT);
    if !exists(&path)? {
        let has_log = !wal::list(directory.wal())?.segments.is_empty();
        if !has_log {
            // Otherwise, a restart while this member catches up would leave the others behind.
            spend(config, directory)?;
        }
        return Ok(config.force_new_cluster.filter(|_| has_log));
    }
    if config.force_new_cluster.is_some() {
        tracing::warn!(
            target: "quorate",
            "ignoring --force-new-cluster, which acts only once: remove the flag. To continue alone again, first \
             start once without it"
        );
    } else {
        fs::remove_file(&path).and_then(|()| durable::sync_name(&path)).map_err(failed("delete", &path))?;
    }
    Ok(None)
}

/// A member that has lost its disk must not continue alone, even if an earlier start has written the founders to its log.
pub(super) fn has_data(recovered: &RecoveredMember) -> bool {
    !recovered.log.holds_only_bootstrap() || recovered.machine.view().import_check().is_some()
}

/// To be called before the first client is served, because a client may add members.
pub(super) fn spend(config: &Config, directory: &DataDir) -> Result<()> {
    let path = directory.root().join(SPENT);
    if config.force_new_cluster.is_some() && !exists(&path)? {
        durable::replace(&path, &[]).map_err(failed("create", &path))?;
    }
    Ok(())
}
