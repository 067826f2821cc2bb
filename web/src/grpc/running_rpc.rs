//! An RPC from its headers to its end, counted for `/metrics`.

use crate::{
    limits::permit::RpcPermit,
    metrics::{
        Metrics,
        rpcs::{RpcCounts, RpcId},
    },
    spans::RequestSpan,
};
use std::{sync::Arc, time::Instant};
use tonic::{Code, Status};

/// Dropping this counts the RPC as completed: with its status or, if it has none yet, as cancelled by the
/// client.
#[derive(Debug)]
pub(super) struct RunningRpc {
    counts: Arc<RpcCounts>,
    rpc: RpcId,
    code: Code,
    /// `None` if durations are not measured.
    begun: Option<Instant>,
    _permit: RpcPermit,
    span: RequestSpan,
}

impl RunningRpc {
    /// `version`: the API version in the client's headers.
    pub fn begin(
        metrics: &Metrics,
        rpc: RpcId,
        version: Option<&[u8]>,
        permit: RpcPermit,
        span: RequestSpan,
    ) -> Self {
        let counts = Arc::clone(&metrics.rpcs);
        let begun = counts.started(rpc, version);
        Self { counts, rpc, code: Code::Cancelled, begun, _permit: permit, span }
    }

    pub const fn id(&self) -> RpcId {
        self.rpc
    }

    /// Called when the response begins without an error. A unary RPC has succeeded then, even if the client
    /// does not read all of the response.
    pub fn responded(&mut self) {
        if self.rpc.is_unary() {
            self.sent();
            self.code = Code::Ok;
        }
    }

    /// Counts a message to the client.
    pub fn sent(&self) {
        self.counts.sent(self.rpc);
    }

    pub fn succeed(mut self) {
        self.code = Code::Ok;
    }

    pub fn fail(mut self, status: &Status) {
        // As in gRPC servers in Go, the error of a unary RPC counts as its message.
        if self.rpc.is_unary() && self.code != Code::Ok {
            self.sent();
        }
        self.code = status.code();
        self.span.responded(status);
    }
}

impl Drop for RunningRpc {
    fn drop(&mut self) {
        self.counts.handled(self.rpc, self.code, self.begun);
        self.span.end_rpc(self.code);
    }
}
