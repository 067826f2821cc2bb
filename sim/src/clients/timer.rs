//! The future events of clients, and of the handlers that serve them.

use crate::clients::effect::Hold;
use crate::clients::locks::LockReply;
use crate::clients::logins::Identity;
use crate::clients::operators::Order;
use crate::clients::v2;
use crate::engine::nodes::Timed;
use quorate_checker::history::{OpId, Outcome};
use quorate_web::proto::etcdserverpb::WatchResponse;

#[derive(Debug)]
pub(crate) enum ClientTimer {
    Mail {
        client: usize,
    },
    Timer {
        client: usize,
        number: u64,
    },
    Request {
        member: usize,
        op: OpId,
    },
    Reply {
        op: OpId,
        outcome: Box<Outcome>,
    },
    GiveUp {
        op: OpId,
        leaves: bool,
    },
    Leave {
        member: usize,
        op: OpId,
    },
    Release {
        member: usize,
        incarnation: u64,
        hold: Hold,
    },
    HubWake {
        member: usize,
        incarnation: u64,
    },
    LockRequest {
        member: usize,
        op: OpId,
    },
    LockReply {
        op: OpId,
        reply: LockReply,
    },
    V2Request {
        member: usize,
        op: OpId,
    },
    V2Reply {
        op: OpId,
        outcome: Box<v2::Outcome>,
    },
    V2GiveUp {
        op: OpId,
        leaves: bool,
    },
    WatchOpen {
        member: usize,
        op: OpId,
    },
    WatchResponse {
        op: OpId,
        response: Box<WatchResponse>,
    },
    WatchSignal {
        member: usize,
        op: OpId,
        close: bool,
    },
    WatchBroken {
        op: OpId,
    },
    Order {
        member: usize,
        op: OpId,
        order: Order,
        identity: Identity,
    },
    /// The operator asks a member about the cluster.
    Monitor,
    /// The operator changes a quota.
    Ration,
    /// The operator changes a user or a role.
    Authorize,
    /// The operator makes room in a full store, and later disarms the alarm.
    Relief,
    Disarm,
}

impl Timed for ClientTimer {
    fn runs_in(&self) -> Option<(usize, Option<u64>)> {
        match *self {
            Self::HubWake { member, incarnation } | Self::Release { member, incarnation, .. } => {
                Some((member, Some(incarnation)))
            }
            Self::Request { member, .. }
            | Self::Order { member, .. }
            | Self::Leave { member, .. }
            | Self::LockRequest { member, .. }
            | Self::V2Request { member, .. }
            | Self::WatchOpen { member, .. }
            | Self::WatchSignal { member, .. } => Some((member, None)),
            _ => None,
        }
    }
}
