//! The requests and replies that mirror messages of etcd's API. Requests are stored in the log, so the rules of
//! [`super`] for new fields apply.

#![expect(missing_docs, reason = "a field without a description means the same as in etcd's API")]

use super::{AlarmKind, Reply};
use crate::kv::mvcc::{EncodedKeyValue, Unread};
use crate::types::{KeyRange, LeaseId, MemberId, Revision};
use alloc::{boxed::Box, string::String, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// etcd's `PutRequest`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Put {
    pub key: Bytes,
    pub value: Bytes,
    pub lease: LeaseId,
    pub prev_kv: bool,
    pub ignore_value: bool,
    pub ignore_lease: bool,
}

/// etcd's `DeleteRangeRequest`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DeleteRange {
    pub range: KeyRange,
    pub prev_kv: bool,
}

/// etcd's `RangeRequest.SortOrder`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SortOrder {
    #[default]
    None,
    Ascend,
    Descend,
}

/// etcd's `RangeRequest.SortTarget`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SortTarget {
    #[default]
    Key,
    Version,
    Create,
    Mod,
    Value,
}

/// A range request. As in protobuf, zero means that a number is not set.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Range {
    pub range: KeyRange,
    /// Maximum number of keys to return. 0 or less is unlimited.
    pub limit: i64,
    /// The revision to read at. 0 or less means the newest one, except that a txn that writes rejects
    /// negative revisions as compacted.
    pub revision: Revision,
    pub sort_order: SortOrder,
    pub sort_target: SortTarget,
    pub serializable: bool,
    pub keys_only: bool,
    pub count_only: bool,
    pub min_mod_revision: Revision,
    pub max_mod_revision: Revision,
    pub min_create_revision: Revision,
    pub max_create_revision: Revision,
}

impl Range {
    /// Whether the keys are returned ordered by key. A sort target without a sort order changes nothing.
    #[must_use]
    pub const fn is_in_key_order(&self) -> bool {
        matches!(
            (self.sort_order, self.sort_target),
            (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key)
        )
    }

    /// Whether the request filters keys by revision.
    #[must_use]
    pub fn is_filtered(&self) -> bool {
        [self.min_mod_revision, self.max_mod_revision, self.min_create_revision, self.max_create_revision]
            .iter()
            .any(|bound| bound.0 != 0)
    }
}

/// etcd's `Compare.CompareResult`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CompareResult {
    Equal,
    Greater,
    Less,
    NotEqual,
}

/// The property of a stored key to compare, and the value to compare it with.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CompareTarget {
    Version(i64),
    Create(Revision),
    Mod(Revision),
    Value(Bytes),
    Lease(LeaseId),
}

/// Requires `stored <result> target` for the key, or for every key of the range.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Compare {
    pub range: KeyRange,
    pub result: CompareResult,
    pub target: CompareTarget,
}

/// etcd's `RequestOp`: one step of a txn.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Op {
    Range(Range),
    Put(Put),
    DeleteRange(DeleteRange),
    Txn(Txn),
}

/// Runs the ops in `success` if all compares hold on the state before the txn, otherwise those in `failure`.
/// They run in order, as one revision.
///
/// Stored as a flat list, see [`super::flat_txn`]: decoding a txn needs no stack space, however deeply it is nested.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Txn {
    pub compare: Vec<Compare>,
    pub success: Vec<Op>,
    pub failure: Vec<Op>,
}

/// etcd's `CompactionRequest`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Compact {
    /// The oldest revision that stays readable.
    pub revision: Revision,
    /// Reply only after the replying member has freed the space.
    pub physical: bool,
}

/// etcd's `AlarmMember`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Alarm {
    pub member: MemberId,
    pub kind: AlarmKind,
}

/// A member as `MemberList` shows it. Name and client URLs are empty until it has started once.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    pub id: MemberId,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

/// In all replies, `revision` is the store's revision after the operation (`header.revision` in etcd's API).
/// `unread` stands for the key-values if they are too large for the reply.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PutReply {
    pub revision: Revision,
    pub prev_kv: Option<EncodedKeyValue>,
    pub unread: Option<Box<Unread>>,
}

/// etcd's `DeleteRangeResponse`. [`PutReply`] explains `revision` and `unread`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeleteRangeReply {
    pub revision: Revision,
    pub deleted: i64,
    pub prev_kvs: Vec<EncodedKeyValue>,
    pub unread: Option<Box<Unread>>,
}

/// etcd's `RangeResponse`. [`PutReply`] explains `revision` and `unread`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RangeReply {
    pub revision: Revision,
    pub kvs: Vec<EncodedKeyValue>,
    pub unread: Option<Box<Unread>>,
    pub more: bool,
    /// All keys of the interval at that revision, regardless of limit and filters.
    pub count: i64,
}

/// etcd's `TxnResponse`. A nested txn has the revision 0.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TxnReply {
    pub revision: Revision,
    pub succeeded: bool,
    pub responses: Vec<OpReply>,
}

/// etcd's `ResponseOp`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OpReply {
    Range(RangeReply),
    Put(PutReply),
    DeleteRange(DeleteRangeReply),
    Txn(TxnReply),
}

impl OpReply {
    /// The store's revision after the op.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        match self {
            Self::Range(reply) => reply.revision,
            Self::Put(reply) => reply.revision,
            Self::DeleteRange(reply) => reply.revision,
            Self::Txn(reply) => reply.revision,
        }
    }

    /// # Panics
    /// For a range, which is not a command.
    #[must_use]
    pub fn into_reply(self) -> Reply {
        match self {
            Self::Put(reply) => Reply::Put(reply),
            Self::DeleteRange(reply) => Reply::DeleteRange(reply),
            Self::Txn(reply) => Reply::Txn(reply),
            Self::Range(_) => unreachable!("a range is not a command"),
        }
    }
}
