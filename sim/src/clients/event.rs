//! The events that clients and their handlers emit.

use crate::clients::locks::Claim;
use crate::clients::operators::OrderOutcome;
use crate::engine::clock::Nanos;
use bytes::Bytes;
use quorate_checker::history::{OpId, Outcome, Request};
use quorate_core::command::RequestError;
use quorate_core::kv::auth::Caller;
use quorate_web::proto::etcdserverpb::ResponseHeader;
use tonic::Code;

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
    Call {
        member: usize,
        op: OpId,
        event: CallEvent,
    },
    Lock(Claim),
    /// The handlers of the member have learned that it is about to stop.
    Stopping {
        member: usize,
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

/// A step of a gRPC call at its member.
#[derive(Debug)]
pub enum CallEvent {
    Began {
        path: String,
        token: Option<String>,
        timeout: Option<Nanos>,
        require_leader: bool,
    },
    /// The member has read this request.
    Sent(Bytes),
    /// The client has read this response.
    Received(Bytes),
    /// The next call of the operation is invalid. Its error must have this code, and begin with this text.
    Invalid(Code, &'static str),
    /// The member has rejected a request of the call's handler. The client does not see this.
    Rejected(RequestError),
    /// The hub has refused a watch of the call's handler as one too many.
    TooManyWatches,
    /// The client requires a leader, and has waited this long for the next frame.
    Waiting(Nanos),
    Header(Option<ResponseHeader>),
    /// The client gets an error.
    Failed {
        code: Code,
        text: String,
    },
    /// The client has found by itself that a response is wrong. The text is the rest of a sentence about the call.
    Wrong(String),
    /// As [`Self::Wrong`], but faults may cause it.
    Late(String),
}
