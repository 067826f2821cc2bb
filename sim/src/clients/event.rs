//! The events that clients and their handlers emit.

use crate::clients::locks::Claim;
use crate::clients::operators::OrderOutcome;
use crate::clients::rpc::RpcStep;
use crate::engine::clock::Nanos;
use bytes::Bytes;
use quorate_checker::history::{OpId, Outcome, Request};
use quorate_core::kv::auth::Caller;

#[derive(Debug)]
pub(crate) enum ClientEvent {
    /// A client has sent a request for keys or leases at `invoked`, and now has its outcome.
    Returned {
        member: usize,
        op: OpId,
        invoked: Nanos,
        request: Request,
        outcome: Outcome,
    },
    /// A client has waited as long as it can, and has no response.
    Unanswered {
        member: usize,
        op: OpId,
        invoked: Nanos,
    },
    /// The request of an operator has ended.
    OrderEnded {
        op: OpId,
        outcome: OrderOutcome,
    },
    Lock(Claim),
    /// A step of an RPC of an operator, or of any RPC in a run with authentication.
    Rpc {
        member: usize,
        op: OpId,
        step: RpcStep,
    },
    /// A handler asks its member for something, in the name of this caller.
    Served {
        member: usize,
        op: OpId,
        caller: Caller,
    },
    /// A handler creates a watch in the name of this caller.
    Watches {
        op: OpId,
        caller: Caller,
    },
    /// A member shows these keys of its newest state to a client.
    Shown {
        member: usize,
        op: OpId,
        keys: Vec<Bytes>,
    },
}
