//! The types that all modules share. Numbers are newtypes, so that they cannot be confused.

pub mod entry;
pub mod timeline;

use bytes::Bytes;
use core::{fmt, time::Duration};
use derive_more::Display;
use serde::{Deserialize, Serialize};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty), $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
        pub struct $name(pub $inner);
        impl $name {
            /// The next number. Panics at the end of the type's range, which no store can reach.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.checked_add(1).expect("number space exhausted"))
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }
    };
}

number!(/// The id of a member. Displayed in hexadecimal, as in etcd.
    MemberId(u64), "{:x}");
number!(/// The id of the cluster: eight bytes of a hash over its initial members.
    ClusterId(u64), "{:x}");
number!(/// The random id of one history of the data, see [`crate::cluster::lineage`].
    LineageId(u64), "{:016x}");
number!(/// A Raft term (§5.1). Zero before the first election.
    Term(u64), "{}");
number!(/// A position in the Raft log. The first entry has index 1.
    LogIndex(u64), "{}");
number!(/// A revision of the store (etcd API, KV). A new store has 1. Each write that changes keys adds 1.
    Revision(i64), "{}");
number!(/// The id of a lease. 0 means none.
    LeaseId(i64), "{:x}");
number!(/// The id of a watch on its stream. -1 stands for the whole stream.
    WatchId(i64), "{}");
number!(/// The id of a client's watch stream on this member.
    StreamId(u64), "{}");
number!(/// The number of times that this member has opened its data directory. Stored durably at each start.
    Incarnation(u64), "{}");
number!(/// The number of a write to this member's WAL.
    WriteNumber(u64), "{}");
number!(/// The number of a batch for this member's state store.
    BatchNumber(u64), "{}");
number!(/// The number of a state store directory. The first is 0; each installed snapshot gets the next.
    StateNumber(u64), "{}");
number!(/// The id of a WAL segment file. Ids only grow, even if a file is recycled.
    SegmentId(u64), "{}");

/// The id of a log entry. The order of the fields makes `Ord` the "more up-to-date" rule of Raft §5.4.1.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize, Display,
)]
#[display("{term}/{index}")]
pub struct LogId {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// 0 stands for the position before the first entry.
    pub index: LogIndex,
}

/// A single change within a revision. `sub` numbers the keys that one txn changed, from 0.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize, Display,
)]
#[display("{main}.{sub}")]
pub struct RevisionId {
    /// The revision of the store, which all changes of one command share.
    pub main: Revision,
    /// The position of the change within that revision, from 0.
    pub sub: u32,
}

/// A key or a range of keys (etcd API, KV: key ranges).
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KeyRange {
    /// The single key, or the first key of the range.
    pub key: Bytes,
    /// Empty: the single key. `"\0"`: all keys from `key` on. Otherwise `[key, end)`, which is empty if `end
    /// <= key`.
    pub end: Bytes,
}

/// Identifies a client's request on the member that received it, while its process runs. The host assigns
/// each number once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Display)]
#[display("t{_0}")]
pub struct LocalRequestId(pub u64);

/// Identifies a proposal for ever.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize, Display)]
#[display("{member}:{incarnation}:{sequence}")]
pub struct RequestId {
    /// The member that received the request.
    pub member: MemberId,
    /// That member's incarnation at the time.
    pub incarnation: Incarnation,
    /// Unique within the incarnation.
    pub sequence: u64,
}

impl RequestId {
    /// Marks an entry of etcd's log. No member has the id 0. `v2_index` is the index of etcd's v2 store after
    /// the entry, which changes of the members raise too; 0 if that store is not imported.
    #[must_use]
    pub const fn of_etcd(v2_index: u64) -> Self {
        Self { member: MemberId(0), incarnation: Incarnation(0), sequence: v2_index }
    }

    /// The argument of [`Self::of_etcd`]. `None` for all other requests.
    pub(crate) fn v2_index_of_etcd(self) -> Option<u64> {
        (self == Self::of_etcd(self.sequence)).then_some(self.sequence)
    }
}

/// Identifies one attempt at a linearizable read. Retries get a new id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize, Display)]
#[display("{member}:{incarnation}:{sequence}")]
pub struct ReadId {
    /// The member that received the read.
    pub member: MemberId,
    /// That member's incarnation at the time.
    pub incarnation: Incarnation,
    /// Unique within the incarnation.
    pub sequence: u64,
}

/// Identifies a pinned state. States of two members have the same content but different row positions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SnapshotId {
    /// The member that has pinned the state.
    pub sender: MemberId,
    /// A restart of the sender ends all its snapshots.
    pub incarnation: Incarnation,
    /// Distinguishes the snapshots of one incarnation.
    pub number: u64,
}

/// This member's monotonic clock, including suspended time. Clocks of other members may run at a different
/// rate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Monotonic(pub Duration);

/// This member's wall clock, in milliseconds since the Unix epoch. It may jump in both directions, so it is
/// only used as data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct WallMs(pub u64);

/// The current time, passed in by the host. Core has no clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// For deadlines and durations.
    pub monotonic: Monotonic,
    /// For timestamps.
    pub wall: WallMs,
}

impl core::ops::Add<Duration> for Monotonic {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

impl Monotonic {
    /// The deadline of an actor that waits for nothing.
    pub const NEVER: Self = Self(Duration::MAX);

    /// The time since `earlier`, or zero if `earlier` is in the future.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl LogIndex {
    /// The index before this one; 0 for index 0.
    #[must_use]
    pub const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}
