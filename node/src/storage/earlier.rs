//! Recognizes the data directories of early builds, which only their own program can read.

use super::state::has_mark_of_version;
use anyhow::{Result, ensure};
use std::path::Path;

/// The sync mark of those builds has this version.
const MARK_VERSION: u8 = 1;

/// Fails with the steps of the migration if such a build has written a state store. Changes nothing.
///
/// The first builds have saved snapshots that nothing can restore. The named commit opens their data, and saves it in
/// etcd's format.
pub fn reject(state: &Path) -> Result<()> {
    // The error names no path, because the offline commands read a temporary copy.
    ensure!(
        !has_mark_of_version(state, MARK_VERSION),
        "the data directory has the format of a build before 0.1.0-rc.1; nothing was changed, and nothing is damaged. \
         To migrate it: 1. start the earlier program on all members, or a build of the commit 7cbc5f71 if that is \
         newer, and stop the clients that write; 2. run `quorate snapshot save FILE` of this release; 3. stop all \
         members, and move their data directories away; 4. run `quorate snapshot restore FILE` of this release for \
         each member"
    );
    Ok(())
}
