//! Requests to the source cluster.

use crate::client::{self, Channel, Client, member_status, newest_revision};
use quorate_core::{kv::auth::AuthRevision, types::LeaseId};
use quorate_web::proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, HashKvRequest, alarm_request::AlarmAction,
    maintenance_client::MaintenanceClient,
};
use std::collections::BTreeMap;
use tonic::Status;

/// The member id of the alarm that stops writes during a switch-over. No member has it.
pub const FENCE: u64 = 0;
/// The member id of the alarm that remains after a switch-over: `moved` in ASCII.
pub const MOVED: u64 = u64::from_be_bytes(*b"\0\0\0moved");
/// Makes a source accept writes again.
pub const DISARM: &str = "quorate alarm disarm";

/// Whether the source accepts writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writes {
    Accepted,
    /// A switch-over is in progress, or was interrupted.
    Fenced,
    /// A switch-over is complete.
    Moved,
}

impl Writes {
    fn of(alarms: &[AlarmMember]) -> Self {
        let is_on = |member| {
            alarms.iter().any(|alarm| alarm.member_id == member && alarm.alarm() == AlarmType::Corrupt)
        };
        match (is_on(MOVED), is_on(FENCE)) {
            (true, _) => Self::Moved,
            (_, true) => Self::Fenced,
            _ => Self::Accepted,
        }
    }
}

/// Whether one member accepts writes. The others may be ahead of it.
///
/// # Errors
/// As [`writes_of_all`].
pub async fn writes(client: &Client) -> Result<Writes, Status> {
    if client.ask(member_status).await?.errors.is_empty() {
        Ok(Writes::Accepted)
    } else {
        writes_of_all(client).await
    }
}

/// Whether the source accepts writes. Each call adds an entry to its log.
///
/// # Errors
/// The source has an alarm of its own.
pub async fn writes_of_all(client: &Client) -> Result<Writes, Status> {
    let alarms = alarm(client, AlarmRequest::default()).await?;
    match alarms.iter().find(|alarm| ![FENCE, MOVED].contains(&alarm.member_id)) {
        Some(raised) => Err(Status::failed_precondition(format!(
            "the source has the alarm {} of member {:x}: remove its cause, then run `{DISARM}`",
            raised.alarm().as_str_name(),
            raised.member_id
        ))),
        None => Ok(Writes::of(&alarms)),
    }
}

async fn alarm(client: &Client, request: AlarmRequest) -> Result<Vec<AlarmMember>, Status> {
    let send =
        async |channel: Channel| Ok(MaintenanceClient::new(channel).alarm(request).await?.into_inner());
    Ok(client.ask(send).await?.alarms)
}

/// Changes an alarm CORRUPT with this member id.
pub async fn set_alarm(client: &Client, action: AlarmAction, member_id: u64) -> Result<(), Status> {
    let request = AlarmRequest { action: action.into(), member_id, alarm: AlarmType::Corrupt.into() };
    alarm(client, request).await.map(drop)
}

/// etcd's hash of all keys.
#[derive(Clone, Copy, Debug)]
pub struct Hash {
    pub hash: u32,
    pub revision: i64,
    pub compact_revision: i64,
}

/// The hash at the newest revision. The member reads all its data for it. `None` if the data has changed
/// meanwhile and the member, of a release before 3.6, does not return the revision of the hash.
pub async fn hash(client: &Client) -> Result<Option<Hash>, Status> {
    client
        .wait(async |member: Channel| {
            let before = newest_revision(member.clone()).await?;
            // For a given revision, etcd may return a hash from before its last compaction.
            let request = HashKvRequest { revision: 0 };
            let found = MaintenanceClient::new(member.clone()).hash_kv(request).await?.into_inner();
            let revision = match found.hash_revision {
                0 if newest_revision(member).await? != before => return Ok(None),
                0 => before,
                revision => revision,
            };
            Ok(Some(Hash { hash: found.hash, revision, compact_revision: found.compact_revision }))
        })
        .await
}

/// All leases with their TTLs in seconds.
pub async fn leases(client: &Client) -> Result<BTreeMap<LeaseId, i64>, Status> {
    let list = async |member: Channel| {
        newest_revision(member.clone()).await?;
        client::leases(&member, &BTreeMap::new()).await
    };
    client.wait(list).await
}

/// As [`Client::auth_status`], from any member.
pub async fn auth(client: &Client) -> Result<(bool, AuthRevision), Status> {
    let ask = async |member| {
        let (is_enabled, revision) = client.auth_status(member).await?;
        Ok((is_enabled, revision.map_err(|error| Status::unavailable(format!("{error:#}")))?))
    };
    client.ask(ask).await
}
