//! Entries of etcd's log as commands of Quorate, for members that start with the data of an etcd member.

use anyhow::{Context as _, Result, anyhow, bail};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use prost::Message;
use quorate_core::{
    command::{Alarm, AlarmChange, AlarmKind, Command, Compact, LeaseGrant, LeaseRevoke, MemberAttributes},
    kv::auth::{AuthChange, AuthRevision},
    types::{KeyRange, LeaseId, MemberId, Revision},
    v2::{Change, Compare, Condition, Delete, Write},
};
use quorate_web::{
    grpc::{auth::permission, convert},
    proto::{etcdserverpb as pb, etcdserverpb::alarm_request::AlarmAction},
};

/// The cost of hashes of passwords that etcd 3.4 logs in the clear: its default.
const BCRYPT_COST: u32 = 10;

/// The content of an entry.
#[derive(Clone, PartialEq, Debug)]
pub enum Logged {
    /// The entry changes nothing.
    Nothing,
    V2(V2Request),
    /// `user` is empty for a request without credentials.
    Command {
        user: String,
        auth_revision: AuthRevision,
        command: Command,
    },
}

/// etcd's `InternalRaftRequest`. Requests that change nothing or are not supported are kept as undecoded
/// bytes.
#[derive(Clone, PartialEq, Message)]
struct InternalRequest {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    range: Option<Bytes>,
    #[prost(message, optional, tag = "4")]
    put: Option<pb::PutRequest>,
    #[prost(message, optional, tag = "5")]
    delete_range: Option<pb::DeleteRangeRequest>,
    #[prost(message, optional, tag = "6")]
    txn: Option<pb::TxnRequest>,
    #[prost(message, optional, tag = "7")]
    compaction: Option<pb::CompactionRequest>,
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<pb::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<pb::LeaseRevokeRequest>,
    #[prost(message, optional, tag = "10")]
    alarm: Option<pb::AlarmRequest>,
    #[prost(bytes = "bytes", optional, tag = "11")]
    lease_checkpoint: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1000")]
    auth_enable: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1011")]
    auth_disable: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1012")]
    authenticate: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1013")]
    auth_status: Option<Bytes>,
    #[prost(message, optional, tag = "1100")]
    user_add: Option<pb::AuthUserAddRequest>,
    #[prost(message, optional, tag = "1101")]
    user_delete: Option<pb::AuthUserDeleteRequest>,
    #[prost(message, optional, tag = "1103")]
    user_change_password: Option<pb::AuthUserChangePasswordRequest>,
    #[prost(message, optional, tag = "1104")]
    user_grant_role: Option<pb::AuthUserGrantRoleRequest>,
    #[prost(message, optional, tag = "1105")]
    user_revoke_role: Option<pb::AuthUserRevokeRoleRequest>,
    #[prost(message, optional, tag = "1200")]
    role_add: Option<pb::AuthRoleAddRequest>,
    #[prost(message, optional, tag = "1201")]
    role_delete: Option<pb::AuthRoleDeleteRequest>,
    #[prost(message, optional, tag = "1203")]
    role_grant_permission: Option<pb::AuthRoleGrantPermissionRequest>,
    #[prost(message, optional, tag = "1204")]
    role_revoke_permission: Option<pb::AuthRoleRevokePermissionRequest>,
    #[prost(bytes = "bytes", optional, tag = "1102")]
    user_get: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1106")]
    user_list: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1107")]
    role_list: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1202")]
    role_get: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1300")]
    cluster_version: Option<Bytes>,
    #[prost(message, optional, tag = "1301")]
    attributes: Option<AttributesOfMember>,
    #[prost(bytes = "bytes", optional, tag = "1302")]
    downgrade: Option<Bytes>,
}

/// A request of etcd's v2 API. etcd 3.4 and 3.5 also publish the attributes of their members with it. No other
/// request has the field `method`.
#[derive(Clone, PartialEq, Message)]
pub struct V2Request {
    #[prost(string, tag = "2")]
    pub method: String,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
    #[prost(bool, tag = "5")]
    is_directory: bool,
    #[prost(bytes = "bytes", tag = "6")]
    previous_value: Bytes,
    #[prost(uint64, tag = "7")]
    previous_index: u64,
    #[prost(bool, optional, tag = "8")]
    must_exist: Option<bool>,
    /// Nanoseconds since 1970; 0: never.
    #[prost(int64, tag = "9")]
    pub expiration: i64,
    #[prost(bool, tag = "12")]
    recursive: bool,
    /// The time of the leader in nanoseconds since 1970, for the method `SYNC`.
    #[prost(int64, tag = "15")]
    pub time: i64,
    #[prost(bool, tag = "17")]
    refresh: bool,
}

impl V2Request {
    /// The path in etcd's whole store.
    #[must_use]
    pub fn path(&self) -> String {
        as_in_json(&self.path)
    }

    /// The change without its expiry. `None` unless the request writes or deletes.
    #[must_use]
    pub fn change(&self) -> Option<Change> {
        let compare = Compare {
            value: (!self.previous_value.is_empty()).then(|| as_in_json(&self.previous_value).into()),
            modified: (self.previous_index > 0).then_some(self.previous_index),
        };
        let compare = (compare.value.is_some() || compare.modified.is_some()).then_some(compare);
        let condition = match (self.method.as_str(), self.must_exist, compare) {
            ("DELETE", _, compare) => {
                return Some(Change::Delete(Delete {
                    directory: self.is_directory,
                    recursive: self.recursive,
                    compare,
                }));
            }
            ("POST", ..) => Condition::CreateInOrder,
            ("PUT", Some(false), _) => Condition::Create,
            ("PUT", _, Some(compare)) => Condition::CompareAndSwap(compare),
            ("PUT", Some(true), None) => Condition::Update,
            ("PUT", None, None) => Condition::Set,
            _ => return None,
        };
        let value = as_in_json(&self.value).into();
        let is_directory = self.is_directory;
        let refresh = self.refresh;
        Some(Change::Write(Write { value, is_directory, ttl_s: None, refresh, condition }))
    }
}

/// Replaces each byte that is not UTF-8, as etcd does in its responses and in the snapshots of its v2 store.
fn as_in_json(text: &[u8]) -> String {
    text.utf8_chunks()
        .map(|chunk| chunk.valid().to_owned() + &"\u{fffd}".repeat(chunk.invalid().len()))
        .collect()
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "2")]
    username: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

#[derive(Clone, PartialEq, Message)]
struct AttributesOfMember {
    #[prost(uint64, tag = "1")]
    member: u64,
    #[prost(message, optional, tag = "2")]
    attributes: Option<Attributes>,
}

#[derive(Clone, PartialEq, Message)]
struct Attributes {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, repeated, tag = "2")]
    client_urls: Vec<String>,
}

/// The requests that the way back to etcd writes into its log.
#[derive(Debug)]
pub enum Effect {
    /// The changes of keys in one revision.
    Txn(pb::TxnRequest),
    /// A compaction up to this revision.
    Compact(Revision),
    /// A new lease.
    Grant(LeaseGrant),
    /// The end of a lease, with its keys.
    Revoke(LeaseId),
}

impl Effect {
    /// Encodes the request as one of root, which is permitted with and without authentication.
    pub fn encode(self, auth_revision: AuthRevision) -> Vec<u8> {
        let header = Some(Header { username: "root".into(), auth_revision: auth_revision.0 });
        let mut request = InternalRequest { header, ..InternalRequest::default() };
        match self {
            Self::Txn(txn) => request.txn = Some(txn),
            Self::Compact(revision) => {
                request.compaction = Some(pb::CompactionRequest { revision: revision.0, physical: false })
            }
            Self::Grant(grant) => {
                request.lease_grant = Some(pb::LeaseGrantRequest { id: grant.lease.0, ttl: grant.ttl_s })
            }
            Self::Revoke(lease) => request.lease_revoke = Some(pb::LeaseRevokeRequest { id: lease.0 }),
        }
        request.encode_to_vec()
    }
}

/// Decodes an entry that does not change the members.
///
/// # Errors
/// A request that is malformed or unknown.
pub fn logged_request(data: &[u8]) -> Result<Logged> {
    if data.is_empty() {
        return Ok(Logged::Nothing);
    }
    if let Ok(request) = V2Request::decode(data)
        && !request.method.is_empty()
    {
        return Ok(Logged::V2(request));
    }
    let request = InternalRequest::decode(data).map_err(|error| anyhow!("malformed request: {error}"))?;
    let changes_nothing = [
        &request.range,
        // Skipping a checkpoint is safe: the lease only lasts longer.
        &request.lease_checkpoint,
        &request.authenticate,
        &request.auth_status,
        &request.user_get,
        &request.user_list,
        &request.role_list,
        &request.role_get,
        &request.cluster_version,
        &request.downgrade,
    ];
    if changes_nothing.iter().any(|part| part.is_some()) {
        return Ok(Logged::Nothing);
    }
    let Header { username: user, auth_revision } = request.header.clone().unwrap_or_default();
    let logged = |command| Logged::Command { user, auth_revision: AuthRevision(auth_revision), command };
    if let Some(change) = auth_change(&request) {
        return Ok(logged(Command::Auth(change?)));
    }
    let command = match request {
        InternalRequest { put: Some(put), .. } => Some(Command::Put(convert::put(put))),
        InternalRequest { delete_range: Some(delete), .. } => {
            Some(Command::DeleteRange(convert::delete_range(delete)))
        }
        InternalRequest { txn: Some(txn), .. } => {
            let txn = convert::txn(txn, usize::MAX).map_err(|error| anyhow!("{}", error.reply().text))?;
            Some(Command::Txn(txn))
        }
        InternalRequest { compaction: Some(compact), .. } => {
            Some(Command::Compact(Compact { revision: Revision(compact.revision), physical: false }))
        }
        InternalRequest { lease_grant: Some(grant), .. } => {
            Some(Command::LeaseGrant(LeaseGrant { lease: LeaseId(grant.id), ttl_s: grant.ttl }))
        }
        InternalRequest { lease_revoke: Some(revoke), .. } => {
            Some(Command::LeaseRevoke(LeaseRevoke { lease: LeaseId(revoke.id) }))
        }
        InternalRequest { alarm: Some(alarm), .. } => alarm_change(&alarm).map(Command::Alarm),
        InternalRequest { attributes: Some(attributes), .. } => publish(attributes),
        _ => bail!("a request of this kind cannot be imported"),
    };
    Ok(command.map_or(Logged::Nothing, logged))
}

/// Converts a change of users or roles. If etcd 3.5 was killed, such changes may be only in its log.
fn auth_change(request: &InternalRequest) -> Option<Result<AuthChange>> {
    let request = request.clone();
    let add_user = request.user_add.map(|add| {
        let has_password = !add.options.is_some_and(|options| options.no_password);
        let password_hash =
            has_password.then(|| password_hash(&add.hashed_password, &add.password)).transpose()?;
        Ok(AuthChange::AddUser { name: add.name, password_hash })
    });
    let change_password = request.user_change_password.map(|change| {
        // Since 3.5, etcd stores no hash for an empty password.
        let has_password = !(change.hashed_password.is_empty() && change.password.is_empty());
        let password_hash =
            has_password.then(|| password_hash(&change.hashed_password, &change.password)).transpose()?;
        Ok(AuthChange::ChangePassword { name: change.name, password_hash })
    });
    let grant_permission = request.role_grant_permission.map(|grant| {
        let permission = grant.perm.and_then(permission).context("a permission without a type")?;
        Ok(AuthChange::GrantPermission { role: grant.name, permission })
    });
    let others = [
        // The cluster draws the key for tokens after the import.
        request.auth_enable.map(|_| AuthChange::Enable { token_key: Bytes::new() }),
        request.auth_disable.map(|_| AuthChange::Disable),
        request.user_delete.map(|delete| AuthChange::DeleteUser { name: delete.name }),
        request.user_grant_role.map(|grant| AuthChange::GrantRole { user: grant.user, role: grant.role }),
        request
            .user_revoke_role
            .map(|revoke| AuthChange::RevokeRole { user: revoke.name, role: revoke.role }),
        request.role_add.map(|add| AuthChange::AddRole { name: add.name }),
        request.role_delete.map(|delete| AuthChange::DeleteRole { name: delete.role }),
        request.role_revoke_permission.map(|revoke| AuthChange::RevokePermission {
            role: revoke.role,
            range: KeyRange { key: revoke.key, end: revoke.range_end },
        }),
    ];
    let others = others.into_iter().flatten().next().map(Ok);
    add_user.or(change_password).or(grant_permission).or(others)
}

/// The bcrypt hash, which etcd logs in base64. etcd 3.4 logs the password instead.
fn password_hash(logged: &str, password: &str) -> Result<String> {
    if logged.is_empty() {
        return bcrypt::hash(password, BCRYPT_COST)
            .map_err(|error| anyhow!("cannot hash a password: {error}"));
    }
    let hash = STANDARD.decode(logged).ok().and_then(|hash| String::from_utf8(hash).ok());
    hash.context("malformed hash of a password")
}

fn alarm_change(request: &pb::AlarmRequest) -> Option<AlarmChange> {
    let active = match AlarmAction::try_from(request.action).ok()? {
        AlarmAction::Get => return None,
        AlarmAction::Activate => true,
        AlarmAction::Deactivate => false,
    };
    let kind = match pb::AlarmType::try_from(request.alarm).ok()? {
        pb::AlarmType::None => return None,
        pb::AlarmType::Nospace => AlarmKind::NoSpace,
        pb::AlarmType::Corrupt => AlarmKind::Corrupt,
    };
    Some(AlarmChange { alarm: Alarm { member: MemberId(request.member_id), kind }, active })
}

fn publish(AttributesOfMember { member, attributes }: AttributesOfMember) -> Option<Command> {
    let Attributes { name, client_urls } = attributes?;
    Some(Command::Publish(MemberAttributes { member: MemberId(member), name, client_urls }))
}
