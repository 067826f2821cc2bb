//! Lets `--force-new-cluster` act once. If the flag stayed in effect, each restart of its member would leave a
//! healthy cluster behind.

use crate::{
    import::exists,
    storage::{data_dir::DataDir, durable, error::failed, wal},
};
use anyhow::Result;
use quorate_config::Config;
use std::fs;

/// This file exists if the flag has been set at every start since one that has served clients, or had no data.
const SPENT: &str = "member/forced";

/// Whether the flag counts for this start.
pub(super) fn is_requested(config: &Config, directory: &DataDir) -> Result<bool> {
    let path = directory.root().join(SPENT);
    if !exists(&path)? {
        let has_log = !wal::list(directory.wal())?.segments.is_empty();
        if !has_log {
            // Otherwise, a restart while this member catches up would leave the others behind.
            spend(config, directory)?;
        }
        return Ok(config.force_new_cluster && has_log);
    }
    if config.force_new_cluster {
        tracing::warn!(
            target: "quorate",
            "ignoring --force-new-cluster, which acts only once: remove the flag. To continue alone again, first \
             start once without it"
        );
    } else {
        fs::remove_file(&path).and_then(|()| durable::sync_name(&path)).map_err(failed("delete", &path))?;
    }
    Ok(false)
}

/// To be called before the first client is served, because a client may add members.
pub(super) fn spend(config: &Config, directory: &DataDir) -> Result<()> {
    let path = directory.root().join(SPENT);
    if config.force_new_cluster && !exists(&path)? {
        durable::replace(&path, &[]).map_err(failed("create", &path))?;
    }
    Ok(())
}
