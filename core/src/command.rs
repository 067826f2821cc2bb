//! Commands, their replies, and the errors that clients receive.
//!
//! Commands are stored in the log inside a versioned frame (see [`crate::storage::codec`]). New fields and variants
//! may only be added at the end, and such an addition needs a new format version.

pub mod limit;

use crate::cluster::feature_level::LevelAnnouncement;
use crate::cluster::lineage::LineageStep;
use crate::command::limit::Limit;
use crate::kv::auth::{AuthChange, AuthError};
use crate::kv::mvcc::{EncodedKeyValue, Unread};
use crate::types::entry::ChangeError;
use crate::types::{KeyRange, LeaseId, LogId, MemberId, Revision};
use crate::v2;
use alloc::{boxed::Box, string::String, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Serialize};

/// A change that goes through the log. It must be deterministic, so everything random or local is decided
/// before it is proposed.
/// Variants without a description are the requests of etcd's API.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub enum Command {
    Put(Put),
    DeleteRange(DeleteRange),
    Txn(Txn),
    Compact(Compact),
    Alarm(AlarmChange),
    /// A member publishes its name and client URLs.
    Publish(MemberAttributes),
    /// A change to the v2 tree, with the cluster's time.
    V2(v2::Request),
    LeaseGrant(LeaseGrant),
    LeaseRevoke(LeaseRevoke),
    /// Proposed by the leader's lease clock.
    LeaseExpire(LeaseExpire),
    /// Proposed by the leader's lease clock.
    LeaseCheckpoint(LeaseCheckpoint),
    Auth(AuthChange),
    /// A change to the v2 tree, or to its users and roles, with the caller whose permissions it needs.
    V2Guarded(v2::Guarded),
    /// Proposed by each member, see [`crate::cluster::admission::OwnLog`].
    ConfirmLog(ConfirmedLog),
    /// Proposed by a member whose release supports another feature level than it last announced.
    AnnounceLevel(LevelAnnouncement),
    /// The first change of a cluster that one member continues alone.
    BumpRevision(BumpRevision),
    /// Has an effect only in a cluster that has started from files.
    Import(ImportStep),
    /// Names a new history of the data.
    Lineage(LineageStep),
}

/// A step of a cluster that has started from files, see [`crate::machine::ImportCheck`]. It has no effect once
/// the members have compared their content.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the description of each variant explains its fields")]
pub enum ImportStep {
    /// The result of a v2 request in etcd's log.
    V2Nodes(v2::NodeChanges),
    /// Sets the key for tokens, and makes each member hash its content. Only the first one counts.
    Begin { token_key: Bytes },
    /// A member publishes the hash of its content.
    Report { member: MemberId, hash: u128 },
}

/// Leaves out keys and values.
impl fmt::Debug for ImportStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::V2Nodes(nodes) => write!(f, "change {} v2 nodes", nodes.len()),
            Self::Begin { .. } => write!(f, "hash the content"),
            Self::Report { member, hash } => write!(f, "member {member} has the content {hash:032x}"),
        }
    }
}

/// etcd's `PutRequest`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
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
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub struct DeleteRange {
    pub range: KeyRange,
    pub prev_kv: bool,
}

/// etcd's `RangeRequest.SortOrder`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub enum SortOrder {
    #[default]
    None,
    Ascend,
    Descend,
}

/// etcd's `RangeRequest.SortTarget`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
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
#[expect(missing_docs, reason = "mirrors etcd's API")]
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
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub enum CompareResult {
    Equal,
    Greater,
    Less,
    NotEqual,
}

/// The property of a stored key to compare, and the value to compare it with.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub enum CompareTarget {
    Version(i64),
    Create(Revision),
    Mod(Revision),
    Value(Bytes),
    Lease(LeaseId),
}

/// Requires `stored <result> target` for the key, or for every key of the range.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub struct Compare {
    pub range: KeyRange,
    pub result: CompareResult,
    pub target: CompareTarget,
}

/// etcd's `RequestOp`: one step of a txn.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub enum Op {
    Range(Range),
    Put(Put),
    DeleteRange(DeleteRange),
    Txn(Txn),
}

/// Runs the ops in `success` if all compares hold on the state before the txn, otherwise those in `failure`.
/// They run in order, as one revision.
///
/// Stored as a flat list, see [`flat_txn`]: decoding a txn needs no stack space, however deeply it is nested.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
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

/// Raises the revision without changes, and compacts everything up to the new one. Clients may have seen
/// revisions that only the lost members had. After the bump, none of these revisions is used again with other
/// content, and watches from them end with an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BumpRevision {
    /// At least 1.
    pub revisions: i64,
}

/// etcd's `AlarmType`. An active alarm rejects commands on all members.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum AlarmKind {
    /// Raised by an operator, or by a member at `--quota-backend-bytes`. Only an operator disarms it.
    NoSpace,
    /// Rejects all changes that clients make to keys and leases.
    Corrupt,
    /// Raised by a member whose disk is nearly full, and cleared by this member once there is room. Clients
    /// see it as `NoSpace`. A member has at most one of the two, and `NoSpace` replaces this one.
    DiskFull,
    /// Raised if another cluster or the backup proves that this cluster has gone back in time. Clients see it as
    /// `Corrupt`. Only an operator disarms it.
    Superseded,
}

impl AlarmKind {
    /// The name that clients of etcd know. etcd has no separate alarm for a full disk.
    #[must_use]
    pub const fn etcd_name(self) -> &'static str {
        match self {
            Self::NoSpace | Self::DiskFull => "NOSPACE",
            Self::Corrupt | Self::Superseded => "CORRUPT",
        }
    }

    /// The kind as clients see it, and by which it rejects commands.
    #[must_use]
    pub const fn public(self) -> Self {
        match self {
            Self::NoSpace | Self::DiskFull => Self::NoSpace,
            Self::Corrupt | Self::Superseded => Self::Corrupt,
        }
    }
}

/// etcd's `AlarmMember`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub struct Alarm {
    pub member: MemberId,
    pub kind: AlarmKind,
}

/// Raising an active alarm returns it again. Disarming an inactive one returns nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the description of the type explains its fields")]
pub struct AlarmChange {
    pub alarm: Alarm,
    pub active: bool,
}

/// The name and client URLs that a member publishes after its start.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the description of the type explains its fields")]
pub struct MemberAttributes {
    pub member: MemberId,
    pub name: String,
    pub client_urls: Vec<String>,
}

/// A member confirms that its log durably holds all committed entries through `last`. A process under its id
/// whose log ends earlier runs on an old copy of the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the description of the type explains its fields")]
pub struct ConfirmedLog {
    pub member: MemberId,
    pub last: LogId,
}

/// A member as `MemberList` shows it. Name and client URLs are empty until it has started once.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub struct Member {
    pub id: MemberId,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

mod apply_error;
mod duplicate_keys;
mod encoding;
mod flat_txn;
mod lease;
mod prepare;
mod proposable;
mod size_limit;
pub(crate) mod walk;
pub use apply_error::ApplyError;
pub use encoding::{Header, decode_command, decode_with_header, encode_command, encode_for};
pub(crate) use encoding::{ValueForm, decode_stored, stamp, time_of};
pub use flat_txn::TXN_DEPTH_MAX;
pub use lease::{Checkpointed, LEASE_TTL_MAX_S, LeaseCheckpoint, LeaseExpire, LeaseGrant, LeaseRevoke};
pub(crate) use prepare::raft_request_bytes;
pub use prepare::{COMMAND_BYTES, Prepared, growth_bytes, prepare, validate};
pub use proposable::{Proposable, V2AuthChange, V2Change};
pub use size_limit::SizeLimit;

/// A command may visit each key of the store once, plus this many additional keys: see
/// [`crate::machine::View::cost`]. Equal on all members, because they must agree on which commands to reject.
///
/// This allows one pass over a store of any size, but not many. A txn of 128 ops that each visit a million
/// keys would delay every write for almost a minute.
pub const COMMAND_KEYS_MAX: u64 = 1_000_000;

/// The reply to a [`Command`], from the member that received the request, after it applied the command.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub enum Reply {
    Put(PutReply),
    DeleteRange(DeleteRangeReply),
    Txn(TxnReply),
    Compact {
        revision: Revision,
    },
    Alarm {
        revision: Revision,
        alarms: Vec<Alarm>,
    },
    /// The reply to a member's announcement about itself, and to an [`ImportStep`].
    Published,
    /// The result of a change to the v2 tree. An expiry without expired nodes has no event.
    V2(Result<Option<Arc<v2::Event>>, v2::Error>),
    /// The result of a change to v2 users or roles.
    V2Auth(Result<v2::Changed, v2::AuthError>),
    LeaseGranted {
        revision: Revision,
        lease: LeaseId,
        ttl_s: i64,
    },
    LeaseRevoked {
        revision: Revision,
    },
    /// The reply to a command of the lease clock. No client waits for it.
    LeaseClockApplied,
    /// Users or roles have changed, or authentication was enabled or disabled.
    AuthChanged {
        revision: Revision,
    },
    /// The members after a membership change, sorted by id.
    Members(Vec<Member>),
}

impl Reply {
    /// The store's revision after the operation. `None`: the operation has nothing to do with revisions.
    #[must_use]
    pub const fn revision(&self) -> Option<Revision> {
        Some(match self {
            Self::Put(reply) => reply.revision,
            Self::DeleteRange(reply) => reply.revision,
            Self::Txn(reply) => reply.revision,
            Self::Compact { revision }
            | Self::Alarm { revision, .. }
            | Self::LeaseGranted { revision, .. }
            | Self::LeaseRevoked { revision }
            | Self::AuthChanged { revision } => *revision,
            Self::Published | Self::V2(_) | Self::V2Auth(_) | Self::LeaseClockApplied | Self::Members(_) => {
                return None;
            }
        })
    }
}

/// For traces: the operation and the revision after it.
impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put(reply) => write!(f, "put@{}", reply.revision),
            Self::DeleteRange(reply) => write!(f, "delete {} keys@{}", reply.deleted, reply.revision),
            Self::Txn(reply) => {
                write!(f, "txn {}@{}", if reply.succeeded { "then" } else { "else" }, reply.revision)
            }
            Self::Compact { revision } => write!(f, "compact@{revision}"),
            Self::Alarm { revision, alarms } => write!(f, "{} alarms@{revision}", alarms.len()),
            Self::Published => write!(f, "published"),
            Self::V2(Ok(Some(event))) => {
                write!(f, "v2 {} {}@{}", event.action.name(), event.node.path.or_slash(), event.index)
            }
            Self::V2(Ok(None)) => write!(f, "v2 nothing"),
            Self::V2(Err(error)) => write!(f, "v2 {error}"),
            Self::V2Auth(Ok(_)) => write!(f, "v2 auth changed"),
            Self::V2Auth(Err(error)) => write!(f, "v2 {error}"),
            Self::LeaseGranted { lease, ttl_s, .. } => write!(f, "lease {lease} for {ttl_s} s"),
            Self::LeaseRevoked { revision } => write!(f, "lease revoked@{revision}"),
            Self::LeaseClockApplied => write!(f, "heard"),
            Self::AuthChanged { revision } => write!(f, "auth changed@{revision}"),
            Self::Members(members) => write!(f, "{} members", members.len()),
        }
    }
}

/// In all replies, `revision` is the store's revision after the operation (`header.revision` in etcd's API).
/// `unread` stands for the key-values if they are too large for the reply.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub struct PutReply {
    pub revision: Revision,
    pub prev_kv: Option<EncodedKeyValue>,
    pub unread: Option<Box<Unread>>,
}

/// etcd's `DeleteRangeResponse`. [`PutReply`] explains `revision` and `unread`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub struct DeleteRangeReply {
    pub revision: Revision,
    pub deleted: i64,
    pub prev_kvs: Vec<EncodedKeyValue>,
    pub unread: Option<Box<Unread>>,
}

/// etcd's `RangeResponse`. [`PutReply`] explains `revision` and `unread`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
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
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub struct TxnReply {
    pub revision: Revision,
    pub succeeded: bool,
    pub responses: Vec<OpReply>,
}

/// etcd's `ResponseOp`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub enum OpReply {
    Range(RangeReply),
    Put(PutReply),
    DeleteRange(DeleteRangeReply),
    Txn(TxnReply),
}

impl TryFrom<Reply> for OpReply {
    type Error = Reply;

    /// Returns the reply unchanged unless it is that of a put, a delete or a txn.
    fn try_from(reply: Reply) -> Result<Self, Reply> {
        match reply {
            Reply::Put(reply) => Ok(Self::Put(reply)),
            Reply::DeleteRange(reply) => Ok(Self::DeleteRange(reply)),
            Reply::Txn(reply) => Ok(Self::Txn(reply)),
            other => Err(other),
        }
    }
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

/// Why a request failed. One table in `web` maps each variant to its gRPC code and text.
///
/// An error means that the request had no effect, with one exception: [`RequestError::OutcomeUnknown`].
#[derive(Clone, PartialEq, Eq, Debug, derive_more::From)]
#[expect(missing_docs, reason = "mirrors etcd's API")]
pub enum RequestError {
    // Errors in the request itself.
    EmptyKey,
    KeyNotFound,
    ValueProvided,
    LeaseProvided,
    TooManyOps,
    /// A txn would visit more keys than [`COMMAND_KEYS_MAX`] allows.
    TooManyKeys,
    DuplicateKey,
    InvalidSortOption,
    Compacted,
    FutureRevision,
    LeaseNotFound,
    LeaseExists,
    LeaseTtlTooLarge,
    RequestTooLarge,
    /// A part of the request, or its effect, is too large.
    TooLarge(&'static SizeLimit),
    MemberNotFound,
    MemberExists,
    PeerUrlExists,
    /// Only learners can be promoted.
    NotLearner,
    /// The learner has less than nine tenths of the leader's log.
    LearnerNotReady,
    TooManyLearners,
    BadLeaderTransferee,
    // The cluster cannot serve the request now.
    NoSpace,
    Corrupt,
    NoLeader,
    NotLeader,
    LeaderChanged,
    /// This limit is reached. The client can send the request again later.
    TooManyRequests(Limit),
    /// After the change, the members that have started would not be a quorum.
    NotEnoughStarted,
    /// After the change, the members that respond would not be a quorum.
    Unhealthy,
    Stopped,
    /// There was no reply in time, and the request was certainly not proposed.
    #[non_exhaustive]
    TimedOut,
    /// The request may be applied, now or later, or never: it is late, its reply was lost, or the leader that
    /// had it is gone (`leader_failed`).
    #[non_exhaustive]
    OutcomeUnknown {
        leader_failed: bool,
    },
    /// This member could not read its own state store and is about to stop.
    StorageFailed,
    /// A response has begun, but this member has given up the compacted state from which its rest would be read.
    /// A write has been applied.
    ReadTooSlowly,
    /// This member's state differs from a quorum's and is being replaced.
    Diverged,
    /// The caller lacks permission, or a change to users and roles is invalid.
    #[from]
    Auth(AuthError),
}

/// These two errors tell a client whether its write may have happened, so the member decides them. Other
/// packages cannot construct the variants, and their `clippy.toml` rejects these functions unless the caller
/// states its reason.
impl RequestError {
    /// [`Self::TimedOut`], for a request that the member does not have.
    #[must_use]
    pub const fn timed_out() -> Self {
        Self::TimedOut
    }

    /// [`Self::OutcomeUnknown`], for a request that the member cannot answer.
    #[must_use]
    pub const fn outcome_unknown(leader_failed: bool) -> Self {
        Self::OutcomeUnknown { leader_failed }
    }
}

impl From<ChangeError> for RequestError {
    fn from(rejection: ChangeError) -> Self {
        match rejection {
            ChangeError::MemberExists => Self::MemberExists,
            ChangeError::PeerUrlExists => Self::PeerUrlExists,
            ChangeError::MemberNotFound => Self::MemberNotFound,
            ChangeError::NotLearner => Self::NotLearner,
            ChangeError::LearnerNotReady => Self::LearnerNotReady,
            ChangeError::TooManyLearners => Self::TooManyLearners,
            ChangeError::NotEnoughStarted => Self::NotEnoughStarted,
            ChangeError::Unhealthy => Self::Unhealthy,
        }
    }
}
