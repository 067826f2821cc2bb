//! Recognizes the data directories of early builds, which only their own program can read.

use anyhow::{Result, ensure};
use quorate_core::storage::codec;
use std::{fs, path::Path};

/// The sync mark of those builds has this version.
const MARK_VERSION: u8 = 1;

/// Fails with the steps of the migration if such a build has written a state store. Changes nothing.
pub fn reject(state: &Path) -> Result<()> {
    let mark = fs::read(state.join("synced")).unwrap_or_default();
    ensure!(
        !matches!(codec::split(&mark, mark.len()), Ok((MARK_VERSION, ..))),
        "{} has the format of a build before 0.1.0-rc.1; nothing was changed, and nothing is damaged. To migrate it: \
         1. start the earlier program on all members, and stop the clients that write; 2. run `etcdctl snapshot save \
         FILE`; 3. stop all members, and move their data directories away; 4. run `quorate snapshot restore FILE` of \
         this release for each member",
        state.display()
    );
    Ok(())
}
