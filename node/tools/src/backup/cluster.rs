//! Reads the present state of a member. The cluster behind an address may change, so each read ends with a check of the
//! lineage.

use super::recorder::digest;
use crate::{
    client::{
        ANSWER_LIMIT, Channel, Client, READ_LIMIT, leases, member_status, newest_revision,
        read_despite_alarm,
        requests::{every_key, only},
        watch::{converted, rows_by_revision},
    },
    output::report,
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::join_all;
use quorate_client::{
    proto::etcdserverpb::WatchCreateRequest,
    transport::{WatchStream, within},
};
use quorate_core::{
    cluster::lineage::Lineage,
    history::Outline,
    types::{ClusterId, LeaseId, LineageId, Revision},
};
use quorate_web::proto::{
    etcdserverpb::{MemberListRequest, RangeRequest, cluster_client::ClusterClient},
    mvccpb::Event,
    quoratepb::{ContentRequest, ContentResponse, backup_client::BackupClient},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::timeout;
use tonic::{Code, Status};
use xxhash_rust::xxh3::xxh3_64;

/// etcd needs a request for each TTL. Each sample reads this many known ones again, because an ID can be used again.
const REREAD_LEASES: usize = 128;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Identity {
    /// For etcd, the ID of the cluster stands in for that of the lineage.
    pub lineage: Lineage,
    pub cluster: ClusterId,
    pub is_etcd: bool,
}

/// The content that changes without a revision.
#[derive(Clone, Debug, Default)]
pub struct Unversioned {
    /// See [`quorate_etcd::Base::status`].
    pub status: u64,
    /// See [`quorate_etcd::users_and_alarms`]. Empty for etcd.
    pub users: Bytes,
    /// The quotas are a part of `users`.
    pub quota_revision: u64,
    /// TTLs in seconds.
    pub leases: BTreeMap<LeaseId, i64>,
    /// `None` for etcd.
    pub history: Option<Outline>,
    pub v2_index: u64,
    pub v2_rows: std::rc::Rc<BTreeMap<Bytes, Bytes>>,
}

impl Identity {
    pub fn id(&self) -> LineageId {
        self.lineage.id.unwrap_or_default()
    }

    /// A switch in place, in either direction, keeps the ID of the cluster and its revisions, but not its lineage.
    pub fn may_have_switched_from(&self, earlier: &Self) -> bool {
        let is_imported = self.lineage.is_from_files && self.lineage.forks.is_empty();
        self.cluster == earlier.cluster && self.is_etcd != earlier.is_etcd && (self.is_etcd || is_imported)
    }
}

/// Fails if the members that answer belong to different clusters.
pub async fn require_one(client: &Client) -> Result<()> {
    let ask = async |(_, member): &(String, Channel)| {
        let (found, _) = timeout(ANSWER_LIMIT, client.ask_member(member, identify)).await.ok()?.ok()?;
        Some(format!("{} with lineage {}", found.cluster, found.id()))
    };
    let found: BTreeSet<_> = join_all(client.members().iter().map(ask)).await.into_iter().flatten().collect();
    ensure!(
        found.len() <= 1,
        "the members in --endpoints belong to different clusters ({}): choose one with --cluster-id, or list only its members",
        Vec::from_iter(found).join(", ")
    );
    Ok(())
}

/// Also returns the revision with all acknowledged writes. Afterwards, this member has applied them.
pub async fn identify(member: Channel) -> Result<(Identity, Revision), Status> {
    let header = read_despite_alarm(member.clone(), only("\0")).await?.header.unwrap_or_default();
    let (lineage, is_etcd) = match head(member, false).await {
        Err(status) if status.code() == Code::Unimplemented => {
            (Lineage { id: Some(LineageId(header.cluster_id)), ..Lineage::default() }, true)
        }
        head => (serde_json::from_slice(&head?.lineage).unwrap_or_default(), false),
    };
    lineage.id.ok_or_else(|| Status::unavailable("the member has no lineage yet"))?;
    Ok((Identity { lineage, cluster: ClusterId(header.cluster_id), is_etcd }, Revision(header.revision)))
}

async fn head(member: Channel, with_history: bool) -> Result<ContentResponse, Status> {
    let request = ContentRequest { only_lineage: true, with_history, ..ContentRequest::default() };
    let mut responses = BackupClient::new(member).content(request).await?.into_inner();
    let head = responses.message().await?;
    responses.trailers().await.map(|_| head.unwrap_or_default())
}

/// Whether a member of Quorate encrypts its data.
pub async fn is_encrypted(member: Channel) -> Result<bool, Status> {
    Ok(head(member, false).await?.is_encrypted)
}

/// The history of a member of Quorate, with all acknowledged writes. `None` from a release that has none.
pub async fn outline(member: Channel) -> Result<Option<Outline>, Status> {
    newest_revision(member.clone()).await?;
    Ok(serde_json::from_slice(&head(member, true).await?.history).ok())
}

/// As [`identify`], but a member of another lineage counts as unavailable.
pub async fn revision_of(member: Channel, lineage: LineageId) -> Result<Revision, Status> {
    let (found, revision) = identify(member).await?;
    let other = || Status::unavailable(format!("the member has lineage {} instead of {lineage}", found.id()));
    (found.id() == lineage).then_some(revision).ok_or_else(other)
}

/// See [`quorate_etcd::Base::status`].
pub async fn status(client: &Client, member: Channel) -> Result<u64, Status> {
    let (is_enabled, auth_revision) = client.auth_status(member.clone()).await?;
    let auth = (is_enabled, auth_revision.ok());
    let errors = member_status(member).await?.errors;
    // Builds of etcd differ in their spaces.
    let alarms: BTreeSet<_> =
        errors.iter().filter(|error| error.contains("alarm:")).map(|alarm| alarm.replace(' ', "")).collect();
    Ok(xxh3_64(format!("{auth:?} {alarms:?}").as_bytes()))
}

/// Whether the cluster has several voters.
pub async fn has_peers(member: Channel) -> Result<bool, Status> {
    let listed = ClusterClient::new(member).member_list(MemberListRequest::default()).await?.into_inner();
    Ok(listed.members.iter().filter(|member| !member.is_learner).count() > 1)
}

/// `round` rises with each call.
pub async fn unversioned(
    member: Channel,
    is_etcd: bool,
    known: &Unversioned,
    status: u64,
    round: usize,
) -> Result<Unversioned, Status> {
    let mut found = Unversioned { status, ..known.clone() };
    if is_etcd {
        let rounds = known.leases.len() / REREAD_LEASES + 1;
        found.leases.retain(|id, _| xxh3_64(&id.0.to_le_bytes()) as usize % rounds != round % rounds);
        found.leases = within(READ_LIMIT, leases(&member, &found.leases)).await?;
        return Ok(found);
    }
    let with_users = status != known.status;
    let request = ContentRequest {
        known_index: known.v2_index,
        only_lineage: false,
        with_users,
        with_history: true,
        known_quota_revision: known.quota_revision,
    };
    let mut client = BackupClient::new(member).max_decoding_message_size(usize::MAX);
    let mut pieces = within(READ_LIMIT, client.content(request)).await?.into_inner();
    let head = within(READ_LIMIT, pieces.message()).await?.unwrap_or_default();
    let mut v2_rows = BTreeMap::new();
    found.history = serde_json::from_slice(&head.history).ok();
    found.leases.clear();
    while let Some(piece) = within(READ_LIMIT, pieces.message()).await? {
        found.leases.extend(piece.leases.into_iter().map(|lease| (LeaseId(lease.id), lease.ttl)));
        v2_rows.extend(piece.rows.into_iter().map(|row| (row.key, row.value)));
    }
    found.quota_revision = head.quota_revision;
    if with_users || found.quota_revision != known.quota_revision {
        found.users = head.users_and_alarms;
    }
    if head.index != known.v2_index {
        found.v2_index = head.index;
        found.v2_rows = v2_rows.into();
    }
    Ok(found)
}

/// A watch of all keys. It ends with its connection, so all its changes come from one process.
pub struct Watch(WatchStream);

impl Watch {
    pub async fn open(member: Channel, from: Revision) -> Result<Self, Status> {
        let RangeRequest { key, range_end, .. } = every_key();
        let create =
            WatchCreateRequest { key, range_end, start_revision: from.0, ..WatchCreateRequest::default() };
        Ok(Self(WatchStream::open(member, create, usize::MAX).await?))
    }

    /// The changes of one or more whole revisions.
    pub async fn next(&mut self) -> Result<Vec<Event>, Status> {
        loop {
            let response = converted(&self.0.receive().await?);
            if response.compact_revision > 0 {
                return Err(Status::aborted("the next revision to watch has been compacted"));
            } else if response.canceled {
                return Err(Status::unavailable(response.cancel_reason));
            } else if !response.events.is_empty() {
                return Ok(response.events);
            }
        }
    }
}

/// Whether the member has all changes after a revision.
pub async fn has_history(member: Channel, after: Revision) -> Result<bool, Status> {
    match read_despite_alarm(member, RangeRequest { revision: after.0, ..only("\0") }).await {
        Err(status) if status.code() == Code::OutOfRange => Ok(false),
        read => read.map(|_| true),
    }
}

/// The digest of the changes of a revision. `None` if it has none, or if a compaction may have deleted some.
pub async fn digest_at(member: Channel, revision: Revision) -> Result<Option<u64>, Status> {
    let is_whole = async || has_history(member.clone(), Revision(revision.0 - 1)).await;
    if revision <= Revision(1) || !is_whole().await? {
        return Ok(None);
    }
    let mut watch = Watch::open(member.clone(), revision).await?;
    let events = timeout(ANSWER_LIMIT, watch.next()).await.unwrap_or(Ok(Vec::new()))?;
    let found = rows_by_revision(&events).next().filter(|(found, _)| *found == revision);
    Ok(if is_whole().await? { found.map(|(_, rows)| digest(&rows)) } else { None })
}

pub async fn warn_of_late_users(client: &Client, member: &Channel) {
    if let Ok(Ok((_, Err(reason)))) = timeout(ANSWER_LIMIT, client.auth_status(member.clone())).await {
        report(format_args!("{reason:#}. This backup saves them only with each snapshot"));
    }
}
