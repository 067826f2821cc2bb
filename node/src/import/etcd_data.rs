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

pub use conversion::{Converted, Flags, Replay, convert, first_index, newest_snapshot};
pub use entry::Effect;
pub use members::{MemberReport, Members};
pub use places::{Found, Places};
pub use v2_store::with_only_members;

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
    if matches!(places.find()?, Found::Interrupted) {
        places.finish_moves()?;
    }
    match places.find()? {
        Found::Nothing | Found::Interrupted => return Ok(()),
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
    places.switch(&places.unfinished())
}

/// The files of etcd may be the only way back, so the operator decides when they are deleted.
pub(crate) fn plain_leftovers(config: &Config) -> Option<String> {
    (config.encryption_key_file.is_some() && !config.keeps_plain_etcd_files).then(|| {
        "the files of etcd, and those of a shadow that no longer runs, would stay readable beside the encrypted data \
         (--encryption-key-file): add --keep-plain-etcd-files, and delete them once the cluster runs well"
            .into()
    })
}

fn import(config: &Config, places: &Places) -> Result<()> {
    let converted = convert(places, Flags::of(config))?;
    let identity = converted.log.identity.clone();
    if let Some(own) = converted.members.iter().find(|member| member.id == identity.member.to_string()) {
        neighbours::check(config, own, &converted.members).context("nothing was changed")?;
    }
    let directory = places.unfinished().create(config.encryption_key_file.as_deref())?;
    let Converted { database, state, destination, log, members, notes, .. } = converted;
    let applied = destination.applied;
    let replayed = log.entries.iter().filter(|entry| entry.id > applied).count();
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
        revision = imported.revision.0, changes = imported.changes,
        applied = applied.index.0, replayed, orphans = imported.orphans, "read the data of etcd"
    );
    Ok(())
}
