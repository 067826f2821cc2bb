//! The subject of a request in the audit log: its method, keys and names, from one table of all requests of
//! the API.

use crate::proto::{
    etcdserverpb::{
        self as pb, alarm_request::AlarmAction, downgrade_request::DowngradeAction, request_op::Request,
    },
    quoratepb, v3electionpb as election, v3lockpb as lock,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_core::kv::auth::Interval;
use serde::Serialize;
use std::borrow::Cow;

/// Bytes of a key or name in an entry; longer ones are cut.
pub(crate) const KEY_BYTES_MAX: usize = 256;
/// Keys and ranges in an entry; further ones are only counted.
pub(crate) const SPANS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Subject {
    pub method: Cow<'static, str>,
    /// Whether the request may change something, or is a login.
    pub changes: bool,
    pub spans: Vec<Span>,
    /// Number of keys and ranges beyond [`SPANS_MAX`].
    pub more_spans: usize,
    /// Users, roles, leases and members.
    pub names: Vec<String>,
}

/// A key, or a range if there is an end. An end of one NUL byte means all keys from `key` on.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Span {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end_base64: Option<String>,
    /// v2 only: whether the subtree is included.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    recursive: bool,
    /// Whether a long key or end was cut.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    cut: bool,
}

/// Returns printable bytes as text, others in base64, and whether they were cut.
fn printable(bytes: &[u8]) -> (Option<String>, Option<String>, bool) {
    let is_cut = bytes.len() > KEY_BYTES_MAX;
    let bytes = &bytes[..bytes.len().min(KEY_BYTES_MAX)];
    let text = match std::str::from_utf8(bytes) {
        // A character that was cut in half is left out.
        Err(error) if is_cut && error.error_len().is_none() => {
            std::str::from_utf8(&bytes[..error.valid_up_to()]).ok()
        }
        text => text.ok(),
    };
    match text.filter(|text| !text.chars().any(char::is_control)) {
        Some(text) => (Some(text.to_owned()), None, is_cut),
        None => (None, Some(STANDARD.encode(bytes)), is_cut),
    }
}

impl Subject {
    pub fn of<Q: Audit>(request: &Q) -> Self {
        let mut subject = Self { method: Q::METHOD.into(), changes: Q::CHANGES, ..Self::default() };
        request.describe(&mut subject);
        subject
    }

    pub fn node(&mut self, path: &str, recursive: bool) {
        let (key, key_base64, cut) = printable(path.as_bytes());
        self.spans.push(Span { key, key_base64, recursive, cut, ..Span::default() });
    }

    pub fn prefix(&mut self, prefix: &[u8]) {
        self.range(prefix, Interval::with_prefix(prefix).end.as_deref().unwrap_or(b"\0"));
    }

    pub fn key(&mut self, key: &[u8]) {
        self.range(key, &[]);
    }

    fn range(&mut self, key: &[u8], end: &[u8]) {
        let (key, key_base64, is_key_cut) = printable(key);
        let (end, end_base64, is_end_cut) = if end.is_empty() { (None, None, false) } else { printable(end) };
        let span = Span { key, key_base64, end, end_base64, recursive: false, cut: is_key_cut || is_end_cut };
        // Most transactions compare the key that they write.
        if self.spans.contains(&span) {
            return;
        }
        if self.spans.len() < SPANS_MAX { self.spans.push(span) } else { self.more_spans += 1 }
    }

    pub fn about(&mut self, kind: &str, name: &str) {
        self.names.push(format!("{kind} {}", &name[..name.floor_char_boundary(KEY_BYTES_MAX)]));
    }

    /// In hexadecimal, as etcdctl prints lease ids.
    pub fn lease(&mut self, id: i64) {
        self.names.push(format!("lease {:016x}", id.cast_unsigned()));
    }

    pub fn member(&mut self, id: u64) {
        self.names.push(format!("member {id:x}"));
    }

    /// Adds the keys of both branches, and returns whether any operation writes.
    fn txn(&mut self, txn: &pb::TxnRequest) -> bool {
        for compare in &txn.compare {
            self.range(&compare.key, &compare.range_end);
        }
        let mut writes = false;
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Request::RequestRange(range)) => self.range(&range.key, &range.range_end),
                Some(Request::RequestPut(put)) => {
                    self.key(&put.key);
                    writes = true;
                }
                Some(Request::RequestDeleteRange(delete)) => {
                    self.range(&delete.key, &delete.range_end);
                    writes = true;
                }
                Some(Request::RequestTxn(nested)) => writes |= self.txn(nested),
                None => {}
            }
        }
        writes
    }
}

/// A request that the audit log can describe.
pub(crate) trait Audit {
    /// Full name of the gRPC method.
    const METHOD: &'static str;
    const CHANGES: bool;
    fn describe(&self, _: &mut Subject) {}
}

pub(crate) const READS: bool = false;
pub(crate) const CHANGES: bool = true;

/// Declares the method of each request, whether it changes something, and its keys and names.
macro_rules! audited {
    ($(
        $method:literal $request:ty: $changes:ident $(, |$value:ident, $subject:ident| $describe:expr)?
    );+ $(;)?) => {
        $(impl $crate::observe::audit::Audit for $request {
            const METHOD: &'static str = $method;
            const CHANGES: bool = $crate::observe::audit::subject::$changes;
            $(fn describe(&self, $subject: &mut $crate::observe::audit::Subject) {
                let $value = self;
                $describe;
            })?
        })+
    };
}
pub(crate) use audited;

audited! {
    // Also used for `RangeStream`.
    "etcdserverpb.KV/Range" pb::RangeRequest: READS, |request, subject| {
        subject.range(&request.key, &request.range_end);
    };
    "etcdserverpb.KV/Put" pb::PutRequest: CHANGES, |request, subject| subject.key(&request.key);
    "etcdserverpb.KV/DeleteRange" pb::DeleteRangeRequest: CHANGES, |request, subject| {
        subject.range(&request.key, &request.range_end);
    };
    "etcdserverpb.KV/Txn" pb::TxnRequest: CHANGES, |request, subject| subject.changes = subject.txn(request);
    "etcdserverpb.KV/Compact" pb::CompactionRequest: CHANGES;
    "etcdserverpb.Watch/Watch" pb::WatchCreateRequest: READS, |request, subject| {
        subject.range(&request.key, &request.range_end);
    };
    "etcdserverpb.Lease/LeaseGrant" pb::LeaseGrantRequest: CHANGES;
    "etcdserverpb.Lease/LeaseRevoke" pb::LeaseRevokeRequest: CHANGES, |request, subject| {
        subject.lease(request.id);
    };
    "etcdserverpb.Lease/LeaseKeepAlive" pb::LeaseKeepAliveRequest: READS, |request, subject| {
        subject.lease(request.id);
    };
    "etcdserverpb.Lease/LeaseTimeToLive" pb::LeaseTimeToLiveRequest: READS, |request, subject| {
        subject.lease(request.id);
    };
    "etcdserverpb.Lease/LeaseLeases" pb::LeaseLeasesRequest: READS;
    "etcdserverpb.Cluster/MemberAdd" pb::MemberAddRequest: CHANGES, |request, subject| {
        request.peer_ur_ls.iter().take(SPANS_MAX).for_each(|url| subject.about("member at", url));
    };
    "etcdserverpb.Cluster/MemberRemove" pb::MemberRemoveRequest: CHANGES, |request, subject| {
        subject.member(request.id);
    };
    "etcdserverpb.Cluster/MemberUpdate" pb::MemberUpdateRequest: CHANGES, |request, subject| {
        subject.member(request.id);
    };
    "etcdserverpb.Cluster/MemberList" pb::MemberListRequest: READS;
    "etcdserverpb.Cluster/MemberPromote" pb::MemberPromoteRequest: CHANGES, |request, subject| {
        subject.member(request.id);
    };
    "etcdserverpb.Maintenance/Alarm" pb::AlarmRequest: CHANGES, |request, subject| {
        subject.changes = request.action() != AlarmAction::Get;
    };
    "etcdserverpb.Maintenance/Status" pb::StatusRequest: READS;
    "etcdserverpb.Maintenance/Defragment" pb::DefragmentRequest: CHANGES;
    "etcdserverpb.Maintenance/Hash" pb::HashRequest: READS;
    "etcdserverpb.Maintenance/HashKV" pb::HashKvRequest: READS;
    "etcdserverpb.Maintenance/Snapshot" pb::SnapshotRequest: READS;
    "etcdserverpb.Maintenance/MoveLeader" pb::MoveLeaderRequest: CHANGES, |request, subject| {
        subject.member(request.target_id);
    };
    "etcdserverpb.Maintenance/Downgrade" pb::DowngradeRequest: CHANGES, |request, subject| {
        subject.changes = request.action() != DowngradeAction::Validate;
    };
    "etcdserverpb.Auth/AuthEnable" pb::AuthEnableRequest: CHANGES;
    "etcdserverpb.Auth/AuthDisable" pb::AuthDisableRequest: CHANGES;
    "etcdserverpb.Auth/AuthStatus" pb::AuthStatusRequest: READS;
    // A login changes nothing, but is always logged.
    "etcdserverpb.Auth/Authenticate" pb::AuthenticateRequest: CHANGES, |request, subject| {
        subject.about("user", &request.name);
    };
    "etcdserverpb.Auth/UserAdd" pb::AuthUserAddRequest: CHANGES, |request, subject| {
        subject.about("user", &request.name);
    };
    "etcdserverpb.Auth/UserGet" pb::AuthUserGetRequest: READS, |request, subject| {
        subject.about("user", &request.name);
    };
    "etcdserverpb.Auth/UserList" pb::AuthUserListRequest: READS;
    "etcdserverpb.Auth/UserDelete" pb::AuthUserDeleteRequest: CHANGES, |request, subject| {
        subject.about("user", &request.name);
    };
    "etcdserverpb.Auth/UserChangePassword" pb::AuthUserChangePasswordRequest: CHANGES, |request, subject| {
        subject.about("user", &request.name);
    };
    "etcdserverpb.Auth/UserGrantRole" pb::AuthUserGrantRoleRequest: CHANGES, |request, subject| {
        subject.about("user", &request.user);
        subject.about("role", &request.role);
    };
    "etcdserverpb.Auth/UserRevokeRole" pb::AuthUserRevokeRoleRequest: CHANGES, |request, subject| {
        subject.about("user", &request.name);
        subject.about("role", &request.role);
    };
    "etcdserverpb.Auth/RoleAdd" pb::AuthRoleAddRequest: CHANGES, |request, subject| {
        subject.about("role", &request.name);
    };
    "etcdserverpb.Auth/RoleGet" pb::AuthRoleGetRequest: READS, |request, subject| {
        subject.about("role", &request.role);
    };
    "etcdserverpb.Auth/RoleList" pb::AuthRoleListRequest: READS;
    "etcdserverpb.Auth/RoleDelete" pb::AuthRoleDeleteRequest: CHANGES, |request, subject| {
        subject.about("role", &request.role);
    };
    "etcdserverpb.Auth/RoleGrantPermission" pb::AuthRoleGrantPermissionRequest: CHANGES, |request, subject| {
        subject.about("role", &request.name);
        if let Some(permission) = &request.perm {
            subject.range(&permission.key, &permission.range_end);
        }
    };
    "etcdserverpb.Auth/RoleRevokePermission" pb::AuthRoleRevokePermissionRequest: CHANGES,
    |request, subject| {
        subject.about("role", &request.role);
        subject.range(&request.key, &request.range_end);
    };
    "quoratepb.Backup/Content" quoratepb::ContentRequest: READS;
    "quoratepb.Upgrade/Finalize" quoratepb::FinalizeRequest: CHANGES;
    "quoratepb.Quotas/Set" quoratepb::Quota: CHANGES, |request, subject| subject.key(&request.prefix);
    "quoratepb.Quotas/List" quoratepb::ListQuotasRequest: READS;
    "v3lockpb.Lock/Lock" lock::LockRequest: CHANGES, |request, subject| subject.key(&request.name);
    "v3lockpb.Lock/Unlock" lock::UnlockRequest: CHANGES, |request, subject| subject.key(&request.key);
    "v3electionpb.Election/Campaign" election::CampaignRequest: CHANGES, |request, subject| {
        subject.key(&request.name);
    };
    "v3electionpb.Election/Proclaim" election::ProclaimRequest: CHANGES, |request, subject| {
        subject.key(request.leader.as_ref().map_or(&[], |leader| &leader.key));
    };
    // Also used for `Observe`.
    "v3electionpb.Election/Leader" election::LeaderRequest: READS, |request, subject| {
        subject.key(&request.name);
    };
    "v3electionpb.Election/Resign" election::ResignRequest: CHANGES, |request, subject| {
        subject.key(request.leader.as_ref().map_or(&[], |leader| &leader.key));
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printable_keys_are_text_and_cut_between_characters() {
        assert_eq!(printable("ä/b".as_bytes()), (Some("ä/b".into()), None, false));
        assert_eq!(printable(b"a\0"), (None, Some("YQA=".into()), false));
        assert_eq!(printable(b"\xff"), (None, Some("/w==".into()), false));
        let long = format!("a{}", "ä".repeat(KEY_BYTES_MAX));
        let (text, _, is_cut) = printable(long.as_bytes());
        assert!(
            is_cut && text.is_some_and(|text| text.len() == KEY_BYTES_MAX - 1 && long.starts_with(&text))
        );
    }
}
