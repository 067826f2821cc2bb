//! Decides whether a cluster may continue a backup. Its id proves nothing: a cluster that starts empty with the old
//! flags has the old id, and reaches the saved revision after some time.

use super::{
    Options, REPEAT_LIMIT, SAMPLE_LIMIT,
    directory::{End, History},
    founding,
    mirror::Mirror,
    next_step,
};
use crate::client::{
    Channel, Client, reader,
    requests::{every_key, only},
    watch::{rows_by_revision, watch_member},
};
use anyhow::{Result, anyhow, bail};
use bytes::Bytes;
use quorate_core::types::{ClusterId, Revision};
use quorate_etcd::{Base, HistoryRecord};
use quorate_node::import::DatabaseFile;
use quorate_web::proto::{
    etcdserverpb::{
        RangeRequest,
        range_request::{SortOrder, SortTarget},
    },
    mvccpb::Event,
};
use std::ops::ControlFlow;
use tokio::time::timeout;

/// Keys that are compared if the cluster has compacted the last saved change.
const COMPARED_KEYS: i64 = 16;

/// The id of the running cluster, if it has the saved data or was restored from its end. `None` for a new backup.
pub(super) async fn admit(
    client: &Client,
    options: &Options,
    histories: &[History],
    mirror: Option<&mut Mirror>,
) -> Result<Option<ClusterId>> {
    let found = client.range(&only("\0")).await.map_err(|status| anyhow!(next_step(&status)))?;
    let header = found.header.unwrap_or_default();
    let (found, to) = (ClusterId(header.cluster_id), options.to.display());
    let newest = histories.iter().rev().find_map(|history| Some((history, history.bases.last()?)));
    let Some((history, base)) = newest else { return Ok(None) };
    let end = history.end()?.unwrap_or_default();
    let continues = if found != base.cluster {
        let restored = |founded| Some(founding::cluster_id(founded, history.newest_point()?));
        Some(options.for_member.and_then(restored) == Some(found))
    } else if header.revision < end.revision.0 {
        Some(false)
    } else {
        Box::pin(has_saved_data(client, options, history, base, &end, mirror)).await?
    };
    let problem = match continues {
        Some(true) => return Ok(Some(found)),
        Some(false) => "is the backup of another cluster",
        None => "may be the backup of another cluster, and its data cannot be compared",
    };
    let remedy = match (options.for_member, continues) {
        (None, _) => {
            format!("choose another --to, or add --cluster-id {found} if this cluster has the wanted data")
        }
        (_, None) => {
            "move the leadership to the oldest member, restore the backup with --restore-from, or choose \
                      another --backup-to"
                .to_owned()
        }
        _ => "restore the backup with --restore-from, or choose another --backup-to".to_owned(),
    };
    bail!(
        "{to} {problem}: it has revision {} of cluster {}, and the members have revision {} of cluster {found} (a \
         cluster that starts empty has its old ID); {remedy}",
        end.revision,
        base.cluster,
        header.revision
    )
}

/// `None` if this is unknown.
async fn has_saved_data(
    client: &Client,
    options: &Options,
    history: &History,
    base: &Base,
    end: &End,
    mirror: Option<&mut Mirror>,
) -> Result<Option<bool>> {
    if end.changed == end.revision
        && let Some(is_equal) = has_changes(client, end.revision, &end.rows).await
    {
        return Ok(Some(is_equal));
    }
    if let Some(mirror) = mirror {
        mirror.fetch_newest().await?;
    }
    if end.changed < end.revision
        && let Ok(rows) = history.last_changes(base)
        && let Some(is_equal) = has_changes(client, end.revision, &rows).await
    {
        return Ok(Some(is_equal));
    }
    // After the loss of all disks, each member is younger than the end of the backup.
    if options.member_since.is_some_and(|since| since >= end.time.0) {
        return Ok(None);
    }
    let rows = unchanged_rows(client, end.revision).await?;
    let compared = if rows.is_empty() { None } else { contains(history, base, rows).ok() };
    Ok(compared.or((options.member_since.is_some() || end.revision == Revision(1)).then_some(true)))
}

/// Whether a revision has these changes in the cluster. `None` if the cluster does not repeat the revision.
async fn has_changes(client: &Client, revision: Revision, saved: &[(Bytes, Bytes)]) -> Option<bool> {
    saved.first()?;
    let keys = every_key();
    let watch = async |channel: Channel| {
        let compare = |events: &[Event], _: i64| match rows_by_revision(events).next() {
            Some((found, rows)) => ControlFlow::Break((found == revision).then_some(rows == saved)),
            None => ControlFlow::Continue(()),
        };
        watch_member(client, channel, &keys, revision.0, compare).await
    };
    timeout(REPEAT_LIMIT, client.wait(watch)).await.ok()?.ok()?
}

/// The newest keys that have not changed after a revision, each encoded with its value and its revisions.
async fn unchanged_rows(client: &Client, revision: Revision) -> Result<Vec<Bytes>> {
    let request = RangeRequest {
        max_mod_revision: revision.0,
        sort_target: SortTarget::Mod as i32,
        sort_order: SortOrder::Descend as i32,
        limit: COMPARED_KEYS,
        ..every_key()
    };
    let read = async |channel: Channel| reader(channel).range(request.clone()).await;
    let found = client.ask_within(SAMPLE_LIMIT, read).await.map_err(|status| anyhow!(next_step(&status)))?;
    let puts: Vec<Event> =
        found.into_inner().kvs.into_iter().map(|kv| Event { kv: Some(kv), ..Event::default() }).collect();
    Ok(rows_by_revision(&puts).flat_map(|(_, rows)| rows).map(|(_, row)| row).collect())
}

/// Whether a snapshot and its later changes have all these rows.
fn contains(history: &History, base: &Base, mut missing: Vec<Bytes>) -> Result<bool> {
    DatabaseFile::database(&history.snapshot(base), history.key.clone()?)?.changes(&mut |_, saved| {
        missing.retain(|row| row[..] != saved[..]);
        Ok(())
    })?;
    for (first, path) in history.changes.iter().rev() {
        let mut file = history.reader(path)?;
        while let Some(record) = file.read()? {
            if let HistoryRecord::Changes { rows, .. } = record {
                missing.retain(|row| rows.iter().all(|(_, saved)| saved != row));
            }
        }
        if *first <= base.revision.next() {
            break;
        }
    }
    Ok(missing.is_empty())
}
