//! Keeps a restore from opening a cluster that needs a login: the restored moment may be from before `auth enable`.

use super::{
    earlier,
    history::History,
    moment::Moment,
    source::{Reader, Source},
    store::{Store, damage_of},
};
use anyhow::Result;
use bytes::Bytes;
use quorate_core::types::WallMs;
use quorate_etcd::EtcdState;
use std::{collections::BTreeMap, sync::Arc};

/// Whether the data of `source` needs no login, although its cluster or a successor may have needed one in the end.
pub fn drops_login(
    store: &Arc<Store>,
    histories: &[History],
    source: &Source,
    moment: Moment,
) -> Result<bool> {
    if source.state.auth().is_enabled() {
        return Ok(false);
    }
    if source.has_old_users || moment == Moment::Newest {
        return Ok(source.has_old_users);
    }
    let Some((own, id)) = source
        .branch
        .lineage
        .id
        .and_then(|id| Some((histories.iter().rfind(|history| history.folder.lineage == id)?, id)))
    else {
        // The backup has an earlier format. If its end is damaged, an earlier moment must stay restorable.
        let newest = earlier::select(store, Moment::Newest).ok().flatten();
        return Ok(newest.is_some_and(|newest| newest.has_old_users || newest.state.auth().is_enabled()));
    };
    let newest: BTreeMap<_, _> = histories.iter().map(|history| (history.folder.lineage, history)).collect();
    for history in newest.into_values() {
        let is_heir = history.folder == own.folder
            || store.origin(history)?.identity.lineage.fork_from(id).is_some()
            || store.is_switch(own, history)?;
        if is_heir && ends_with_login(&Reader { store: Arc::clone(store), history: history.clone() }, source)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the last users of a folder need a login, or are unknown. `open` needs none. This reads as little as
/// possible, because damage after a moment is a usual reason to restore that moment.
fn ends_with_login(reader: &Reader, open: &Source) -> Result<bool> {
    let History { folder, snapshots, .. } = &reader.history;
    let base = snapshots.iter().map(|snapshot| snapshot.base).max_by_key(|base| base.time);
    let (mut time, mut status) = base.map_or((WallMs(0), open.status), |base| (base.time, base.status));
    let mut users = Bytes::new();
    reader.samples(time..=WallMs(u64::MAX), |_, sample| {
        if let Some(changed) = sample.users.filter(|_| sample.result.time > time) {
            (time, status, users) = (sample.result.time, sample.result.status, changed);
        }
    })?;
    if status == open.status {
        return Ok(false);
    }
    let mut state = open.state.clone();
    if !users.is_empty() && state.replace_users_and_alarms(&users).is_some() {
        return Ok(state.auth().is_enabled());
    }
    for snapshot in snapshots.iter().rev().filter(|snapshot| snapshot.base.status == status) {
        if damage_of(reader.store.check_snapshot(*folder, *snapshot))?.is_ok() {
            return Ok(EtcdState::read(&reader.database(*snapshot)?)?.auth().is_enabled());
        }
    }
    Ok(true)
}
