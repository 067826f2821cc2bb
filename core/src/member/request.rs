//! Clients' requests and their replies.

use crate::command::{Prepared, Reply};
use crate::kv::lease::{LeaseCall, LeaseTime};
use crate::types::entry::MembershipChange;
use crate::types::{LocalRequestId, MemberId, Monotonic};

/// A request of a client, or of the host itself.
#[derive(Clone, PartialEq, Debug)]
pub struct Request {
    /// Chosen by the host, and unique within the process. The reply names it.
    pub local_id: LocalRequestId,
    /// When the client gives up. [`super::MemberSettings::request_timeout`] applies as well.
    pub deadline: Option<Monotonic>,
    /// Reject the request at once if no leader is known (`hasleader`).
    pub require_leader: bool,
    /// Decides the kind of the reply.
    pub body: Body,
}

/// The kinds of requests.
#[derive(Clone, PartialEq, Debug)]
pub enum Body {
    /// Append a command to the log. The reply comes once this member has applied it.
    Propose(Prepared),
    /// Change the members. The reply is [`Reply::Members`], like a command.
    Reconfigure(MembershipChange),
    /// A linearizable read (ReadIndex). The reply is [`MemberReply::Ready`].
    Read,
    /// A call to the lease clock. The reply is [`MemberReply::Lease`].
    Lease(LeaseCall),
    /// Transfer leadership to that member. Answered once it leads; rejected unless this member leads.
    Transfer(MemberId),
    /// Transfer leadership to the best other voter, because this member is about to stop. Answered
    /// once another member leads.
    HandOver,
    /// Check that both halves run. The reply is [`MemberReply::Ready`], without a quorum.
    Ping,
}

/// The reply to a request.
#[derive(Clone, PartialEq, Debug)]
pub enum MemberReply {
    /// The result of a command that this member has applied.
    Applied(Reply),
    /// The read may use the newest published state, or any later one.
    Ready,
    /// The lease's TTL and remaining time according to the leader's clock. After a keepalive, the full TTL
    /// remains. `None`: the lease does not exist.
    Lease(Option<LeaseTime>),
    /// The requested leadership transfer is complete.
    Transferred,
}

impl MemberReply {
    /// The reply to a proposal.
    ///
    /// # Panics
    /// If this answers another kind of request.
    #[must_use]
    pub fn into_reply(self) -> Reply {
        match self {
            Self::Applied(reply) => reply,
            Self::Ready | Self::Lease(_) | Self::Transferred => panic!("a proposal was answered by {self:?}"),
        }
    }

    /// The reply to a lease call.
    ///
    /// # Panics
    /// If this answers another kind of request.
    #[must_use]
    pub fn into_lease_time(self) -> Option<LeaseTime> {
        match self {
            Self::Lease(time) => time,
            other => panic!("a lease call was answered by {other:?}"),
        }
    }
}
