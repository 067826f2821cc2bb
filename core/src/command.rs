//! Commands, their replies, and the errors that clients receive.
//!
//! Commands are stored in the log inside a versioned frame (see [`crate::storage::codec`]). A new variant goes at
//! the end. A new field goes into the header, so that commands without it keep their bytes. Both need a new
//! feature level: see [`Command::feature_level`].

pub mod limit;

use crate::cluster::feature_level::{FeatureLevel, LevelAnnouncement};
use crate::cluster::lineage::LineageStep;
use crate::command::limit::Limit;
use crate::history::{Holder, Outline};
use crate::kv::auth::{AuthChange, AuthError};
use crate::kv::quota::{Exceeded, QuotaChange};
use crate::types::entry::ChangeError;
use crate::types::{LeaseId, LogId, MemberId, Revision};
use crate::v2;
use alloc::{string::String, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Serialize};

/// A change that goes through the log. It must be deterministic, so everything random or local is decided
/// before it is proposed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Sets one key, in a new revision.
    Put(Put),
    /// Deletes keys in one revision. The revision stays if the range has no key.
    DeleteRange(DeleteRange),
    /// A conditional group of operations, applied atomically.
    Txn(Txn),
    /// Gives up the history before a revision.
    Compact(Compact),
    /// Raises or disarms an alarm.
    Alarm(AlarmChange),
    /// A member publishes its name and client URLs.
    Publish(MemberAttributes),
    /// A change to the v2 tree, with the cluster's time.
    V2(v2::Request),
    /// A client creates a lease.
    LeaseGrant(LeaseGrant),
    /// A client ends a lease before its time.
    LeaseRevoke(LeaseRevoke),
    /// Proposed by the leader's lease clock.
    LeaseExpire(LeaseExpire),
    /// Proposed by the leader's lease clock.
    LeaseCheckpoint(LeaseCheckpoint),
    /// Changes the users or roles of the v3 API, or turns authentication on or off.
    Auth(AuthChange),
    /// A change to the v2 tree, or to its users and roles, with the caller whose permissions it needs.
    V2Guarded(v2::Guarded),
    /// Only in logs of 0.1.0-rc.1.
    ConfirmLog(ConfirmedLog),
    /// Proposed by a member whose release supports another feature level than it last announced.
    AnnounceLevel(LevelAnnouncement),
    /// The first change of a cluster that one member continues alone.
    BumpRevision(BumpRevision),
    /// Has an effect only in a cluster that has started from files.
    Import(ImportStep),
    /// Names a new history of the data.
    Lineage(LineageStep),
    /// An operator raises the feature level of the cluster, and gives up the return to an earlier release.
    FinalizeUpgrade(FeatureLevel),
    /// Changes the quota of a prefix, or the periods of all quotas.
    Quota(QuotaChange),
    /// Raises the alarm [`AlarmKind::Superseded`], and records the place of the newer data.
    Superseded(Superseded),
}

impl Command {
    /// The level that the cluster must have reached before a member proposes this command. A member of an
    /// earlier release could not decode it, and would stop.
    #[must_use]
    pub fn feature_level(&self) -> FeatureLevel {
        if matches!(self, Self::Quota(_)) { FeatureLevel::QUOTAS } else { FeatureLevel::FIRST }
    }
}

/// A step of a cluster that has started from files, see [`crate::machine::ImportCheck`]. It has no effect once
/// the members have compared their content.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportStep {
    /// The result of a v2 request in etcd's log.
    V2Nodes(v2::NodeChanges),
    /// Sets the key for tokens, and makes each member hash its content. Only the first one counts.
    Begin {
        /// A random secret, which is equal on all members because it is in the log.
        token_key: Bytes,
    },
    /// A member publishes the hash of its content.
    Report {
        /// The author of the report.
        member: MemberId,
        /// Equal on all members that have imported the same data.
        hash: u128,
    },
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

/// Raises the revision without changes, and compacts everything up to the new one. Clients may have seen
/// revisions that only the lost members had. After the bump, none of these revisions is used again with other
/// content, and watches from them end with an error. The same holds for the indexes of v2.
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
    /// Raised if a member, another cluster or the backup proves that this cluster has gone back in time. Clients see it as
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

/// Raising an active alarm returns it again. Disarming an inactive one returns nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AlarmChange {
    /// The kind, and the member that it is raised for.
    pub alarm: Alarm,
    /// `true` raises the alarm, and `false` disarms it.
    pub active: bool,
}

/// The name and client URLs that a member publishes after its start.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberAttributes {
    /// The member that has started.
    pub member: MemberId,
    /// Its `--name`.
    pub name: String,
    /// Its `--advertise-client-urls`.
    pub client_urls: Vec<String>,
}

/// The evidence that a cluster has gone back in time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Superseded {
    /// Has the newer data.
    pub holder: Holder,
    /// That of the holder, if it is known.
    pub history: Option<Outline>,
}

/// Nothing reads these confirmations. They are still applied, because they are a part of the digest: a member that
/// replays an old log must get the same digest as one that has applied it before the upgrade.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConfirmedLog {
    /// The owner of the log.
    pub member: MemberId,
    /// Durable on that member's disk, and committed.
    pub last: LogId,
}

mod apply_error;
mod duplicate_keys;
mod encoding;
mod etcd_api;
mod flat_txn;
mod lease;
mod prepare;
mod proposable;
mod size_limit;
pub(crate) mod walk;
pub use apply_error::ApplyError;
pub use encoding::{Header, decode_command, decode_with_header, encode_command, encode_for};
pub(crate) use encoding::{ValueForm, decode_stored, leases_of, stamp, time_of};
pub use etcd_api::{
    Alarm, Compact, Compare, CompareResult, CompareTarget, DeleteRange, DeleteRangeReply, Member, Op,
    OpReply, Put, PutReply, Range, RangeReply, SortOrder, SortTarget, Txn, TxnReply,
};
pub use flat_txn::TXN_DEPTH_MAX;
pub use lease::{Checkpointed, LEASE_TTL_MAX_S, LeaseCheckpoint, LeaseExpire, LeaseGrant, LeaseRevoke};
pub(crate) use prepare::raft_request_bytes;
pub(crate) use prepare::sum_over_puts;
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
pub enum Reply {
    /// For [`Command::Put`].
    Put(PutReply),
    /// For [`Command::DeleteRange`].
    DeleteRange(DeleteRangeReply),
    /// For [`Command::Txn`].
    Txn(TxnReply),
    /// For [`Command::Compact`].
    Compact {
        /// The store's revision after the command.
        revision: Revision,
    },
    /// For [`Command::Alarm`].
    Alarm {
        /// The store's revision after the command.
        revision: Revision,
        /// The alarm that was raised or disarmed, if any.
        alarms: Vec<Alarm>,
    },
    /// The reply to a member's announcement about itself, to an [`ImportStep`], and to a [`QuotaChange`].
    Published,
    /// The result of a change to the v2 tree. An expiry without expired nodes has no event.
    V2(Result<Option<Arc<v2::Event>>, v2::Error>),
    /// The result of a change to v2 users or roles.
    V2Auth(Result<v2::Changed, v2::AuthError>),
    /// For [`Command::LeaseGrant`].
    LeaseGranted {
        /// The store's revision after the command.
        revision: Revision,
        /// The id that the client or its member has chosen.
        lease: LeaseId,
        /// The granted time to live, in seconds.
        ttl_s: i64,
    },
    /// For [`Command::LeaseRevoke`].
    LeaseRevoked {
        /// The store's revision after the command.
        revision: Revision,
    },
    /// The reply to a command of the lease clock. No client waits for it.
    LeaseClockApplied,
    /// Users or roles have changed, or authentication was enabled or disabled.
    AuthChanged {
        /// The store's revision after the command.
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

/// Why a request failed. One table in `web` maps each variant to its gRPC code and text.
///
/// An error means that the request had no effect, with one exception: [`RequestError::OutcomeUnknown`].
#[derive(Clone, PartialEq, Eq, Debug, derive_more::From)]
pub enum RequestError {
    // Errors in the request itself.
    /// The request has no key.
    EmptyKey,
    /// A put with `ignore_value` or `ignore_lease` names a key that does not exist.
    KeyNotFound,
    /// A put has both a value and `ignore_value`.
    ValueProvided,
    /// A put has both a lease and `ignore_lease`.
    LeaseProvided,
    /// A txn exceeds `--max-txn-ops`.
    TooManyOps,
    /// A txn would visit more keys than [`COMMAND_KEYS_MAX`] allows.
    TooManyKeys,
    /// A txn may put a key twice, or both put and delete it.
    DuplicateKey,
    /// The sort order or sort target of a range is unknown.
    InvalidSortOption,
    /// A compaction has already passed the requested revision.
    Compacted,
    /// The store has not reached the requested revision.
    FutureRevision,
    /// The lease was never granted, or has ended.
    LeaseNotFound,
    /// A grant names the id of a lease that has not ended.
    LeaseExists,
    /// The time to live exceeds [`LEASE_TTL_MAX_S`].
    LeaseTtlTooLarge,
    /// The request exceeds `--max-request-bytes`.
    RequestTooLarge,
    /// A part of the request, or its effect, is too large.
    TooLarge(&'static SizeLimit),
    /// The id belongs to no current member.
    MemberNotFound,
    /// The id of a new member is in use.
    MemberExists,
    /// Another member has one of the peer URLs.
    PeerUrlExists,
    /// Only learners can be promoted.
    NotLearner,
    /// The learner has less than nine tenths of the leader's log.
    LearnerNotReady,
    /// The change would exceed `--max-learners`.
    TooManyLearners,
    /// The target of a leadership transfer is not a voter.
    BadLeaderTransferee,
    // The cluster cannot serve the request now.
    /// The request needs a feature level that the cluster has not reached.
    UpgradeNotFinalized,
    /// The request would add data beyond the quota, or while the alarm NOSPACE is raised.
    NoSpace,
    /// The request would exceed the quota of a prefix.
    #[from]
    QuotaExceeded(Arc<Exceeded>),
    /// The alarm CORRUPT is raised.
    Corrupt,
    /// This member knows no leader that could serve the request.
    NoLeader,
    /// Only the leader serves this request.
    NotLeader,
    /// The leader lost its role before it served the request.
    LeaderChanged,
    /// This limit is reached. The client can send the request again later.
    TooManyRequests(Limit),
    /// After the change, the members that have started would not be a quorum.
    NotEnoughStarted,
    /// After the change, the members that respond would not be a quorum.
    Unhealthy,
    /// This member is shutting down.
    Stopped,
    /// There was no reply in time, and the request was certainly not proposed.
    #[non_exhaustive]
    TimedOut,
    /// The request may be applied, now or later, or never: it is late, or its reply was lost.
    #[non_exhaustive]
    OutcomeUnknown {
        /// Whether the leader that had the request is gone.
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
