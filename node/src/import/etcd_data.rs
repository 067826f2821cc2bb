//! Starts a member on the data directory of an etcd member (3.4 to 3.7), or on one that `etcdutl snapshot
//! restore` has made. The files of etcd stay unchanged; they are moved aside when the import is complete.
//!
//! `conversion` reads the files, with the help of `entry`, `members`, `permissions` and `v2_store`. [`Places`]
//! knows where the files are, and moves them. `neighbours` asks the other members first.

mod conversion;
mod entry;
mod members;
mod neighbours;
mod permissions;
mod places;
mod v2_store;

pub use conversion::{Converted, Flags, convert};
pub use members::MemberReport;
pub use places::{Found, Places};

use super::Import;
use crate::{startup::unusable_files, storage::data_dir};
use anyhow::{Context as _, Result, bail};
use nix::fcntl::FlockArg;
use quorate_config::Config;

/// Imports the data of etcd, if the directory has such data.
///
/// # Errors
/// The reason why the data cannot be imported, and the next step. etcd's files are unchanged then.
pub(crate) fn take_over(config: &Config) -> Result<()> {
    let root = &config.data_dir;
    let places = Places::of(root, config.wal_dir.as_deref());
    match places.find()? {
        Found::Nothing => return Ok(()),
        Found::Interrupted => return places.switch(),
        Found::Unusable(reason) => bail!(reason),
        Found::Whole => data_dir::separate_wal(root, config.wal_dir.as_deref())?,
    };
    // After the import, etcd would no longer start on this directory.
    if let Some(problem) = unusable_files(config).first() {
        bail!("the data of etcd was not imported, and is unchanged: {problem}");
    }
    tracing::info!(target: "quorate", data_dir = %root.display(), "importing the data of etcd");
    // The lock also keeps out a second start of this member.
    let _lock = places.lock(FlockArg::LockExclusiveNonblock)?;
    if let Err(error) = import(config, &places) {
        // The unfinished files may have filled the disk.
        let _ = places.unfinished().remove();
        return Err(error.context(format!("cannot import the data of etcd in {}", root.display())));
    }
    places.switch()
}

fn import(config: &Config, places: &Places) -> Result<()> {
    let Converted { database, state, destination, log, members, notes, .. } =
        convert(places, Flags::of(config))?;
    if let Some(own) = members.iter().find(|member| member.id == log.identity.member.to_string()) {
        neighbours::check(config, own, &members).context("nothing was changed")?;
    }
    let directory = places.unfinished().create(config.encryption_key_file.as_deref())?;
    let (identity, replayed) =
        (log.identity.clone(), log.entries.iter().filter(|entry| entry.id > destination.applied).count());
    let mut import = Import::begin(&directory, &state, &destination, database.newest_revision()?)?;
    import.take_all(&database, &|_| {})?;
    let imported = import.finish(log, &state, &destination)?;
    for note in notes {
        tracing::warn!(target: "quorate", "{note}");
    }
    for member in members {
        tracing::info!(
            target: "quorate", member_id = member.id, name = member.name,
            peer_urls = member.peer_urls.join(","), is_learner = member.is_learner, "imported a member of etcd"
        );
    }
    tracing::info!(
        target: "quorate", member_id = %identity.member, cluster_id = %identity.cluster,
        revision = imported.revision.0, changes = imported.changes, applied = destination.applied.index.0,
        replayed, orphans = imported.orphans, "read the data of etcd"
    );
    Ok(())
}
