//! The trait between the client API and a member. Real and simulated members implement it with [`requests`]. The
//! tests implement it for a member without a disk.

pub mod read_groups;
pub mod requests;
pub mod watch_stream;

use quorate_core::{
    command::{Command, Member, Reply, RequestError},
    consensus::RaftStatus,
    kv::{
        auth::Caller,
        lease::{LeaseCall, LeaseTime},
    },
    machine::View,
    storage::StateReader,
    types::{ClusterId, MemberId, Revision, Term, WallMs, entry::MembershipChange, timeline::Timeline},
};
use std::{
    collections::BTreeMap,
    future::Future,
    sync::Arc,
    time::{Instant, SystemTime},
};
use tokio::sync::watch;
use watch_stream::{WatchReceiver, WatchSender};

/// Consistency of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before it began (ReadIndex).
    Linearizable,
    /// The read sees the state that this member has applied. It works without a leader.
    Serializable,
}

/// The origin of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// HTTP/2. Only here can the common name of a certificate authenticate a v3 user.
    Grpc,
    /// HTTP/1.1: the JSON gateway, the v2 API and the console.
    Gateway,
    /// The member itself, for example for a health check.
    Internal,
}

/// Everything about a request that the backend needs besides the command.
#[derive(Clone, Copy, Debug)]
pub struct Context {
    /// The caller stops waiting at this time. The backend's own timeout applies as well.
    pub deadline: Option<Instant>,
    /// Fail immediately if no leader is known (`hasleader`).
    pub require_leader: bool,
    /// Decides whether a client certificate can stand for a token.
    pub source: Source,
    /// Size of the request as a protobuf message; 0 for requests of the member itself.
    pub request_bytes: usize,
    /// Anonymous without credentials, and while authentication is disabled.
    pub caller: Caller,
}

impl Context {
    /// The context of a request that the member makes itself.
    #[must_use]
    pub const fn internal(deadline: Option<Instant>) -> Self {
        Self {
            deadline,
            require_leader: false,
            source: Source::Internal,
            request_bytes: 0,
            caller: Caller::Anonymous,
        }
    }
}

/// Status of this member for operators.
#[derive(Clone, Debug)]
pub struct Status {
    /// Sent in the header of each response.
    pub cluster: ClusterId,
    /// As the log half has last reported it. [`Backend::current`] may be newer.
    pub raft: RaftStatus,
    /// Size of the data with its history, in bytes.
    pub db_bytes: i64,
    /// As `db_bytes`, without space that can be reused.
    pub db_bytes_in_use: i64,
    /// `--quota-backend-bytes`, or else the size that fits the disk.
    pub quota_bytes: i64,
}

/// The part of the [`Status`] that each request needs. It changes only with the leader or the members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Standing {
    /// As [`Status::cluster`].
    pub cluster: ClusterId,
    /// As [`RaftStatus::member`].
    pub member: MemberId,
    /// As [`RaftStatus::term`].
    pub term: Term,
    /// As [`RaftStatus::leader`].
    pub leader: Option<MemberId>,
    /// As [`RaftStatus::is_learner`].
    pub is_learner: bool,
}

impl Standing {
    /// `raft` is as in [`Status::raft`].
    #[must_use]
    pub const fn new(cluster: ClusterId, raft: &RaftStatus) -> Self {
        let RaftStatus { member, term, leader, is_learner, .. } = *raft;
        Self { cluster, member, term, leader, is_learner }
    }
}

/// Round-trip times of pings to another member, in milliseconds.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct RoundTrips {
    /// The time of the last ping. Like the other times, it is 0 before the first.
    pub newest: f64,
    /// The shortest time.
    pub least: f64,
    /// The longest time.
    pub most: f64,
    /// Of all times, for the average.
    pub sum: f64,
    /// Of all times, for the standard deviation.
    pub sum_of_squares: f64,
    /// Number of pings in the sums.
    pub answered: u64,
    /// Number of failed connections and connection attempts.
    pub broken: u64,
}

impl RoundTrips {
    /// Adds a ping that took `ms` milliseconds.
    pub fn observe(&mut self, ms: f64) {
        self.least = if self.answered == 0 { ms } else { self.least.min(ms) };
        self.newest = ms;
        self.most = self.most.max(ms);
        self.sum += ms;
        self.sum_of_squares += ms * ms;
        self.answered += 1;
    }
}

/// Communication with the other members since this one started.
#[derive(Clone, PartialEq, Debug)]
pub struct Peers {
    /// When this member learned the current leader.
    pub leader_since: SystemTime,
    /// Number of heartbeats and messages with entries.
    pub appends_sent: u64,
    /// Counts the same kinds of messages as `appends_sent`.
    pub appends_received: u64,
    /// For `/v2/stats/leader`, which omits members without an entry.
    pub round_trips: BTreeMap<MemberId, RoundTrips>,
}

/// A running member, as the client API uses it.
pub trait Backend: Clone + Send + Sync + 'static {
    /// The access of a [`View`] to the state store.
    type Reader: StateReader;

    /// Replicates a command and returns the reply from this member's own state machine. The caller has
    /// validated the command with [`quorate_core::command::validate`]; the backend checks size and quota.
    /// `timeline` receives the times of the request's steps, also if the request fails.
    fn propose(
        &self,
        command: Command,
        context: Context,
        timeline: &mut Timeline,
    ) -> impl Future<Output = Result<Reply, RequestError>> + Send;

    /// Returns a state to read from. `timeline` is filled as in [`Self::propose`], except for a serializable
    /// read.
    fn view(
        &self,
        consistency: Consistency,
        context: Context,
        timeline: &mut Timeline,
    ) -> impl Future<Output = Result<Arc<View<Self::Reader>>, RequestError>> + Send;

    /// Returns the latest applied state without waiting.
    fn current(&self) -> Arc<View<Self::Reader>>;

    /// Asks the leader about a lease, after a quorum has confirmed the leader. Returns `None` if the lease
    /// does not exist.
    fn lease(
        &self,
        call: LeaseCall,
        context: Context,
    ) -> impl Future<Output = Result<Option<LeaseTime>, RequestError>> + Send;

    /// Opens a watch stream. The caller reports how many bytes of responses it has sent to the client. While
    /// too many bytes are undelivered, the hub sends no more responses and reads no more requests.
    fn watch(&self, context: Context) -> (WatchSender, WatchReceiver);

    /// Notifies of each change of the v2 tree with its index. [`Self::current`] contains the change by then.
    fn v2_changes(&self) -> watch::Receiver<u64>;

    /// Never waits.
    fn status(&self) -> Status;

    /// Never waits, and must be cheap: almost every request calls it.
    fn standing(&self) -> Standing {
        let Status { cluster, raft, .. } = self.status();
        Standing::new(cluster, &raft)
    }

    /// Returns the numbers for `/v2/stats`.
    fn peers(&self) -> Peers;

    /// Returns the current time of a member's clock, as far as this member knows. The clocks of the members
    /// may differ.
    fn time_of(&self, member: MemberId) -> WallMs;

    /// Changes the membership and returns all members, sorted by id, once this member has applied the change.
    /// The caller has validated the URLs.
    fn reconfigure(
        &self,
        change: MembershipChange,
        context: Context,
    ) -> impl Future<Output = Result<Vec<Member>, RequestError>> + Send;

    /// Returns an unused id for a new member.
    fn new_member_id(&self, peer_urls: &[String]) -> MemberId;

    /// Transfers leadership, and returns once `target` is the leader. Fails unless this member is the leader.
    fn transfer(
        &self,
        target: MemberId,
        context: Context,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Waits until the local store has physically compacted to a revision (`CompactionRequest.physical`).
    fn compacted_physically(
        &self,
        revision: Revision,
        context: Context,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Waits until no file of the local state store has a value of a revision that is compacted now.
    fn defragment(&self, context: Context) -> impl Future<Output = Result<(), RequestError>> + Send;
}
