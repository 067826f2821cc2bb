//! An RPC from its headers to its end, counted for `/metrics`.

use crate::{
    limits::{
        Limits,
        connection::Connection,
        pool::{Pool, Reservation},
    },
    metrics::{
        Metrics,
        rpcs::{RpcCounts, RpcId},
    },
    options::STREAM_BYTES,
    spans::RequestSpan,
};
use quorate_core::command::RequestError;
use std::{sync::Arc, time::Instant};
use tonic::{Code, Status};

/// Open RPCs of each connection that are not counted, because the number of connections is limited.
pub(crate) const UNCOUNTED_STREAMS: usize = 16;

/// The place of an RPC among those of its connection, and its memory.
pub(super) type RpcPermit = Option<(Arc<()>, Option<Reservation>)>;

/// An RPC cannot wait for its memory, because it takes as much while it waits.
pub(super) fn admit(
    limits: &Arc<Limits>,
    connection: Option<&Connection>,
) -> Result<RpcPermit, RequestError> {
    let Some(open) = connection else { return Ok(None) };
    let reserve = || limits.claim(Pool::Calls, connection).or_reject(STREAM_BYTES);
    let reserved = (open.open_calls() >= UNCOUNTED_STREAMS).then(reserve).transpose()?;
    Ok(Some((open.open_call(), reserved)))
}

/// Counts the bytes that a client can send to a stream that nobody reads for now.
pub(super) fn reserve_window(
    limits: &Arc<Limits>,
    connection: Option<&Connection>,
) -> Result<Option<Reservation>, RequestError> {
    let reserve = |_| limits.claim(Pool::Calls, connection).or_reject(limits.options.stream_window_bytes());
    connection.filter(|open| open.open_calls() > UNCOUNTED_STREAMS).map(reserve).transpose()
}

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
