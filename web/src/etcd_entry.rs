//! Entries of etcd's log as commands of Quorate, for members that start with the data of an etcd member.

use crate::{
    grpc::{auth::permission, convert},
    proto::etcdserverpb::{self as pb, alarm_request::AlarmAction},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use prost::Message;
use quorate_core::{
    auth::AuthChange,
    command::{
        Alarm, AlarmChange, AlarmKind, Command, Compact, KeyRange, LeaseGrant, LeaseRevoke, MemberAttributes,
    },
    types::{LeaseId, MemberId, Revision},
};

/// A request with the user that made it, if authentication was on.
#[derive(Clone, PartialEq, Debug)]
pub struct LoggedRequest {
    pub user: Option<String>,
    pub command: Command,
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

/// A request of etcd's v2 API, with which etcd 3.5 publishes the attributes of its members. No other request
/// has the field `method`.
#[derive(Clone, PartialEq, Message)]
struct V2Request {
    #[prost(bytes = "bytes", optional, tag = "2")]
    method: Option<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "2")]
    username: String,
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

/// The command of a logged request; `None` if it changed nothing.
///
/// # Errors
/// A request that is not supported here, such as the one that enables authentication.
pub fn logged_request(data: &[u8]) -> Result<Option<LoggedRequest>, String> {
    if data.is_empty() {
        return Ok(None);
    }
    if V2Request::decode(data).is_ok_and(|request| request.method.is_some()) {
        return Ok(None);
    }
    let request = InternalRequest::decode(data).map_err(|error| format!("malformed request: {error}"))?;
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
        return Ok(None);
    }
    let user = request.header.as_ref().map(|header| header.username.clone()).filter(|name| !name.is_empty());
    if let Some(change) = auth_change(&request) {
        return Ok(Some(LoggedRequest { user, command: Command::Auth(change?) }));
    }
    let put = request.put.map(|put| Ok(Some(Command::Put(convert::put(put)))));
    let delete =
        || request.delete_range.map(|delete| Ok(Some(Command::DeleteRange(convert::delete_range(delete)))));
    let txn = || {
        request.txn.map(|txn| {
            convert::txn(txn, usize::MAX)
                .map(|txn| Some(Command::Txn(txn)))
                .map_err(|error| error.reply().text.to_string())
        })
    };
    let compact = || {
        request.compaction.map(|compact| {
            Ok(Some(Command::Compact(Compact { revision: Revision(compact.revision), physical: false })))
        })
    };
    let grant = || {
        request.lease_grant.map(|grant| {
            Ok(Some(Command::LeaseGrant(LeaseGrant { lease: LeaseId(grant.id), ttl_s: grant.ttl })))
        })
    };
    let revoke = || {
        request
            .lease_revoke
            .map(|revoke| Ok(Some(Command::LeaseRevoke(LeaseRevoke { lease: LeaseId(revoke.id) }))))
    };
    let alarm = || request.alarm.map(|alarm| Ok(alarm_change(&alarm).map(Command::Alarm)));
    let attributes = || request.attributes.map(|of| Ok(publish(of)));
    let command =
        put.or_else(delete).or_else(txn).or_else(compact).or_else(grant).or_else(revoke).or_else(alarm);
    let command = command
        .or_else(attributes)
        .unwrap_or_else(|| Err("a request of this kind cannot be imported".into()))?;
    Ok(command.map(|command| LoggedRequest { user, command }))
}

/// Converts a change of users or roles. If etcd 3.5 was killed, such changes may be only in its log.
fn auth_change(request: &InternalRequest) -> Option<Result<AuthChange, String>> {
    let request = request.clone();
    let add_user = request.user_add.map(|add| {
        let has_password = !add.options.is_some_and(|options| options.no_password);
        let password_hash = has_password.then(|| password_hash(&add.hashed_password)).transpose()?;
        Ok(AuthChange::AddUser { name: add.name, password_hash })
    });
    let change_password = request.user_change_password.map(|change| {
        let password_hash = Some(password_hash(&change.hashed_password)?);
        Ok(AuthChange::ChangePassword { name: change.name, password_hash })
    });
    let grant_permission = request.role_grant_permission.map(|grant| {
        let permission = grant.perm.and_then(permission).ok_or("a permission without a type")?;
        Ok(AuthChange::GrantPermission { role: grant.name, permission })
    });
    let others = [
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

/// The bcrypt hash, which etcd logs in base64.
fn password_hash(logged: &str) -> Result<String, String> {
    let hash = STANDARD.decode(logged).ok().and_then(|hash| String::from_utf8(hash).ok());
    hash.filter(|hash| !hash.is_empty()).ok_or_else(|| "a user without a password hash".into())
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
