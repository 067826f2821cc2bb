//! Starts a member on the data directory of an etcd member (3.4 to 3.7), or on one that `etcdutl snapshot
//! restore` has made. The files of etcd stay unchanged; they are moved aside when the import is complete.
//!
//! `conversion` reads the files, with the help of `entry`, `members`, `permissions` and `v2_store`. [`Places`]
//! knows where the files are, and moves them. `neighbours` asks the other members first.
//!
//! A [`Shadow`] does most of this work while etcd still runs: its `follower` passes the entries from `tail` to a
//! `replica`. `way_back` writes the files of etcd again.

mod conversion;
mod entry;
mod follower;
mod members;
mod neighbours;
mod permissions;
mod places;
mod replica;
mod shadow;
mod tail;
mod v2_store;
mod way_back;

pub use conversion::{Converted, Flags, convert};
pub use members::MemberReport;
pub use places::{Found, Places};
pub use replica::settings_without_member;
pub use shadow::{Moment, Record, Run, Shadow};
pub use tail::Gap;
pub use way_back::{WayBack, WentBack};

use super::{IMPORTED_STATE, Import, write_log};
use crate::{
    startup::unusable_files,
    storage::{
        data_dir::{self, DataDir},
        state::StateStore,
    },
};
use anyhow::{Context as _, Result, bail};
use nix::fcntl::FlockArg;
use quorate_config::Config;
use quorate_core::types::{LogId, StateNumber};
use std::path::PathBuf;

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

/// The files of etcd may be the only way back, so the operator decides when they are deleted.
pub(crate) fn plain_leftovers(config: &Config) -> Option<String> {
    (config.encryption_key_file.is_some() && !config.keeps_plain_etcd_files).then(|| {
        "the files of etcd would stay readable beside the encrypted data (--encryption-key-file): add \
         --keep-plain-etcd-files, and delete them once the cluster runs well"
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
    let taken = if directory.data_key().is_some() {
        shadows(config).try_for_each(|path| {
            Shadow::discard(&path, places, Flags::of(config)).with_context(|| {
                format!("cannot delete the readable keys of the shadow; delete {}", path.display())
            })
        })?;
        None
    } else {
        take_shadow(config, places, &converted, &directory)
    };
    let Converted { database, state, destination, log, members, notes, .. } = converted;
    let applied = taken.unwrap_or(destination.applied);
    let replayed = log.entries.iter().filter(|entry| entry.id > applied).count();
    let imported = if taken.is_some() {
        // A member that finds no log reads the oldest state.
        StateStore::delete(&directory.states().path(StateNumber(0)))?;
        write_log(&directory, log, &destination)?;
        None
    } else {
        let mut import = Import::begin(&directory, &state, &destination, database.newest_revision()?)?;
        import.take_all(&database, &|_| {})?;
        Some(import.finish(log, &state, &destination)?)
    };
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
        revision = imported.map(|keys| keys.revision.0), changes = imported.map(|keys| keys.changes),
        applied = applied.index.0, replayed, orphans = imported.map(|keys| keys.orphans), "read the data of etcd"
    );
    Ok(())
}

fn shadows(config: &Config) -> impl Iterator<Item = PathBuf> {
    Shadow::directories_for(&config.data_dir).into_iter().filter(|path| Shadow::is_in(path))
}

/// Moves the state of a shadow into `directory`, if there is one without a doubt. Returns its last entry.
fn take_shadow(
    config: &Config,
    places: &Places,
    converted: &Converted,
    directory: &DataDir,
) -> Option<LogId> {
    let target = directory.states().path(IMPORTED_STATE);
    shadows(config).find_map(|path| {
        let taken = Shadow::hand_over(&path, (places, Flags::of(config)), converted, &target);
        let shadow_dir = path.display();
        match &taken {
            Ok(_) => tracing::info!(target: "quorate", %shadow_dir, "took over the state of the shadow"),
            Err(reason) => tracing::warn!(
                target: "quorate", %shadow_dir, reason = format!("{reason:#}"),
                "cannot use the state of the shadow; importing the whole database of etcd"
            ),
        }
        taken.ok()
    })
}
