//! The permission that each RPC needs, derived from its request.

use crate::clients::logins::AUTHENTICATE;
use crate::clients::rpc::decode;
use bytes::Bytes;
use quorate_core::command::{DeleteRange, Op, Put, Range, Txn};
use quorate_core::kv::auth::{AuthChange, Permission, PermissionKind};
use quorate_core::types::{KeyRange, LeaseId};
use quorate_web::proto::authpb::{self, permission::Type};
use quorate_web::proto::etcdserverpb::{self as pb, alarm_request::AlarmAction, request_op, watch_request};

#[derive(Clone, Debug)]
pub enum Need {
    User,
    Root,
    /// The permissions for this txn.
    Keys(Txn),
    /// The permission to write the keys of a lease, if they are known.
    Lease(Option<Vec<Bytes>>),
    /// Any user, with the permission to read the keys of some leases.
    LeaseKeys,
    Login {
        name: String,
        password: String,
    },
    /// The change has the password in place of its hash.
    Change(AuthChange),
    Query(Query),
}

#[derive(Clone, Debug)]
pub enum Query {
    Status,
    Users,
    Roles,
    User(String),
    Role(String),
}

/// `None` if the request needs no permission. `keys_of` returns the current keys of a lease.
pub fn of(path: &str, request: Bytes, keys_of: impl FnOnce(LeaseId) -> Vec<Bytes>) -> Option<Need> {
    let one = |op| Need::Keys(Txn { success: vec![op], ..Txn::default() });
    let (service, method) = path.split_once('.')?.1.split_once('/')?;
    Some(match (service, method) {
        ("KV", "Range" | "RangeStream") => one(range(decode(request))),
        ("KV", "Put") => one(put(decode(request))),
        ("KV", "DeleteRange") => one(delete(decode(request))),
        ("KV", "Txn") => Need::Keys(txn(decode(request))),
        ("Watch", _) => match decode::<pb::WatchRequest>(request).request_union? {
            watch_request::RequestUnion::CreateRequest(create) => one(read(create.key, create.range_end)),
            _ => return None,
        },
        // Only root sends these, so their keys do not matter.
        ("Lock" | "Election", _) => Need::Keys(Txn::default()),
        (_, "LeaseRevoke") => Need::Lease(None),
        (_, "LeaseKeepAlive") => {
            Need::Lease(Some(keys_of(LeaseId(decode::<pb::LeaseKeepAliveRequest>(request).id))))
        }
        (_, "LeaseTimeToLive") if decode::<pb::LeaseTimeToLiveRequest>(request.clone()).keys => {
            Need::LeaseKeys
        }
        (_, "LeaseLeases") => Need::LeaseKeys,
        (_, "Alarm") if decode::<pb::AlarmRequest>(request.clone()).action() == AlarmAction::Get => {
            Need::User
        }
        ("Lease", _) | (_, "MemberList" | "Status") => Need::User,
        _ if path == AUTHENTICATE => {
            let pb::AuthenticateRequest { name, password } = decode(request);
            Need::Login { name, password }
        }
        (_, "AuthStatus") => Need::Query(Query::Status),
        (_, "UserList") => Need::Query(Query::Users),
        (_, "RoleList") => Need::Query(Query::Roles),
        (_, "UserGet") => Need::Query(Query::User(decode::<pb::AuthUserGetRequest>(request).name)),
        (_, "RoleGet") => Need::Query(Query::Role(decode::<pb::AuthRoleGetRequest>(request).role)),
        ("Auth", _) => Need::Change(change(method, request)?),
        _ => Need::Root,
    })
}

fn change(method: &str, request: Bytes) -> Option<AuthChange> {
    Some(match method {
        "AuthEnable" => AuthChange::Enable { token_key: Bytes::new() },
        "AuthDisable" => AuthChange::Disable,
        "UserAdd" => {
            let pb::AuthUserAddRequest { name, password, options, .. } = decode(request);
            let has_password = !options.is_some_and(|options| options.no_password);
            AuthChange::AddUser { name, password_hash: has_password.then_some(password) }
        }
        "UserDelete" => AuthChange::DeleteUser { name: decode::<pb::AuthUserDeleteRequest>(request).name },
        "UserChangePassword" => {
            let pb::AuthUserChangePasswordRequest { name, password, .. } = decode(request);
            AuthChange::ChangePassword { name, password_hash: Some(password) }
        }
        "UserGrantRole" => {
            let pb::AuthUserGrantRoleRequest { user, role } = decode(request);
            AuthChange::GrantRole { user, role }
        }
        "UserRevokeRole" => {
            let pb::AuthUserRevokeRoleRequest { name, role } = decode(request);
            AuthChange::RevokeRole { user: name, role }
        }
        "RoleAdd" => AuthChange::AddRole { name: decode::<pb::AuthRoleAddRequest>(request).name },
        "RoleDelete" => AuthChange::DeleteRole { name: decode::<pb::AuthRoleDeleteRequest>(request).role },
        "RoleGrantPermission" => {
            let pb::AuthRoleGrantPermissionRequest { name, perm } = decode(request);
            AuthChange::GrantPermission { role: name, permission: permission(perm?) }
        }
        "RoleRevokePermission" => {
            let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = decode(request);
            AuthChange::RevokePermission { role, range: KeyRange { key, end: range_end } }
        }
        _ => return None,
    })
}

pub fn permission(permission: authpb::Permission) -> Permission {
    let kind = match permission.perm_type() {
        Type::Read => PermissionKind::Read,
        Type::Write => PermissionKind::Write,
        Type::Readwrite => PermissionKind::ReadWrite,
    };
    Permission { kind, range: KeyRange { key: permission.key, end: permission.range_end } }
}

fn read(key: Bytes, end: Bytes) -> Op {
    Op::Range(Range { range: KeyRange { key, end }, ..Range::default() })
}

fn range(request: pb::RangeRequest) -> Op {
    read(request.key, request.range_end)
}

fn put(pb::PutRequest { key, lease, prev_kv, .. }: pb::PutRequest) -> Op {
    Op::Put(Put { key, lease: LeaseId(lease), prev_kv, ..Put::default() })
}

fn delete(pb::DeleteRangeRequest { key, range_end, prev_kv }: pb::DeleteRangeRequest) -> Op {
    Op::DeleteRange(DeleteRange { range: KeyRange { key, end: range_end }, prev_kv })
}

/// A compare needs the permission of a range, and both branches need theirs.
fn txn(request: pb::TxnRequest) -> Txn {
    let compares = request.compare.into_iter().map(|compare| read(compare.key, compare.range_end));
    let ops = request.success.into_iter().chain(request.failure).filter_map(|op| op.request);
    let ops = ops.map(|op| match op {
        request_op::Request::RequestRange(request) => range(request),
        request_op::Request::RequestPut(request) => put(request),
        request_op::Request::RequestDeleteRange(request) => delete(request),
        request_op::Request::RequestTxn(request) => Op::Txn(txn(request)),
    });
    Txn { success: compares.chain(ops).collect(), ..Txn::default() }
}
