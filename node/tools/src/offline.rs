//! Work on the data directory of a stopped member, with the same code as a starting member.

pub mod etcd_data;
pub mod export;
pub mod inspect;
pub mod report;

use anyhow::{Result, anyhow};
use quorate_config::memory::MemoryBudget;
use quorate_core::{
    machine::MachineSettings,
    types::{Incarnation, MemberId},
    wal::Identity,
};
use quorate_node::{
    import,
    startup::{
        leave_others,
        recover::{self, Flags},
    },
    storage::{data_dir::DataDir, keep_files_private},
};
use std::path::Path;

/// The directories of a member, as its flags name them.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    pub root: &'a Path,
    /// `--wal-dir`
    pub wal: Option<&'a Path>,
    pub encryption_key_file: Option<&'a Path>,
}

/// Receives the name of the part that is being read, and the bytes of each read.
pub type Progress<'a> = &'a dyn Fn(&'static str, usize);

/// The settings of a machine that runs in no member.
pub fn settings_without_member(memory: MemoryBudget) -> MachineSettings {
    #[expect(clippy::disallowed_methods, reason = "no request has this incarnation")]
    MachineSettings {
        member: MemberId(1),
        incarnation: Incarnation(1),
        limits: recover::machine_limits(memory),
    }
}

/// Does to the data directory of a stopped member what `--force-new-cluster` does at a start. Returns the
/// ids of the new cluster and of its member; `None` if the member is alone already, and `bump_revision` asks for no bump.
///
/// # Errors
/// The member does not start with this data, or the disk fails. The text contains the next step.
pub fn continue_alone(
    source: &Source<'_>,
    peer_urls: Option<Vec<String>>,
    bump_revision: Option<i64>,
) -> Result<Option<Identity>> {
    keep_files_private();
    let mut directory = DataDir::open(source.root, source.wal)?;
    directory.unlock(source.encryption_key_file)?;
    let flags =
        Flags { founding: Err(anyhow!("the data directory has no data")), discover: None, join: None };
    let mut recovered = recover::recover(&directory, &flags, MemoryBudget::of_process(None))?;
    if !leave_others(&mut recovered, peer_urls, bump_revision)? {
        return Ok(None);
    }
    import::write_and_stop(&directory, &mut recovered.log.planner)?;
    Ok(Some(recovered.identity.clone()))
}

#[cfg(test)]
mod tests;
