//! KV: validates requests, serves reads, proposes writes, and returns the responses.

pub(crate) mod long_range;
mod pieces;

use crate::{
    api_error::ApiError,
    backend::{Backend, Consistency},
    grpc::{
        convert,
        kv::{long_range::LONG_RANGE_BYTES, pieces::range_responses},
        responses::Responses,
    },
    limits::permit::{ResponsePermit, WithPermit},
    metrics::{
        durations::RangeTiming, request_kind::RequestKind, slow_request::KeyPrefix, timing::RequestTiming,
    },
    proto::{encoded, etcdserverpb as pb},
    service::{Call, ReadCost, Service},
};
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use prost::Message as _;
use quorate_core::{
    command::{Command, Compact, DeleteRange, Op, Range, Reply, SortTarget, Txn, TxnReply, validate},
    mvcc::{RangeChunks, View},
    storage::StateReader,
    types::Revision,
};
use std::sync::Arc;
use tonic::Status;

/// A chunk of a `RangeStream` ends with the key-value that reaches this size.
const CHUNK_BYTES: usize = 128 << 10;

impl<B: Backend> Service<B> {
    pub(crate) async fn range(
        &self,
        request: pb::RangeRequest,
        call: &Call,
    ) -> Result<WithPermit<encoded::RangeResponse>, ApiError> {
        let range = self.validate_range(request, call)?;
        let mut timing = self.time(RequestKind::Range, KeyPrefix::new(&range.range.key), call);
        let response = async {
            let view = self.range_view(&range, call, Some(&mut timing)).await?;
            let cost = self.range_cost(&range, &view).await?;
            self.read_range(range, view, cost, call).await
        };
        let response = response.await;
        timing.end(response)
    }

    /// As [`Self::range`], but a long range is read while the transport sends it.
    pub(super) async fn grpc_range(
        &self,
        request: pb::RangeRequest,
        call: &Call,
    ) -> Result<Responses, ApiError> {
        let range = self.validate_range(request, call)?;
        let mut timing = self.time(RequestKind::Range, KeyPrefix::new(&range.range.key), call);
        let response = async {
            let view = self.range_view(&range, call, Some(&mut timing)).await?;
            let cost = self.range_cost(&range, &view).await?;
            if cost.bytes > LONG_RANGE_BYTES
                && range.is_in_key_order()
                && range.sort_target == SortTarget::Key
                && !range.is_filtered()
            {
                // Boxed, so that the future of a small range stays small.
                return Box::pin(self.long_range(range, view, call)).await;
            }
            range_responses(self.read_range(range, view, cost, call).await?)
        };
        let response = response.await;
        timing.end(response)
    }

    async fn range_cost(&self, range: &Range, view: &Arc<View<B::Reader>>) -> Result<ReadCost, ApiError> {
        let searched_keys = view.searched_keys(range);
        let (view, range) = (Arc::clone(view), range.clone());
        let bytes = self
            .read(view, ReadCost { bytes: 0, searched_keys }, move |view| Ok(view.range_bytes(&range)))
            .await?;
        Ok(ReadCost { bytes, searched_keys })
    }

    async fn read_range(
        &self,
        range: Range,
        view: Arc<View<B::Reader>>,
        cost: ReadCost,
        call: &Call,
    ) -> Result<WithPermit<encoded::RangeResponse>, ApiError> {
        let permit = self.permit(cost.bytes, call).await?;
        let timing = RangeTiming::new(&self.server.metrics().durations);
        let reply = timing.end(self.read(view, cost, move |view| view.range(&range)).await)?;
        Ok(WithPermit { response: convert::range_response(self.header(reply.revision), reply), permit })
    }

    /// Streams a range in chunks that all belong to one revision.
    pub(crate) async fn range_stream(
        &self,
        request: pb::RangeRequest,
        call: &Call,
    ) -> Result<RangeResponses, ApiError> {
        let range = self.validate_range(request, call)?;
        if !range.is_in_key_order() {
            return Err(ApiError::StreamSorted);
        }
        if range.is_filtered() {
            return Err(ApiError::StreamFiltered);
        }
        let view = self.range_view(&range, call, None).await?;
        if range.sort_target != SortTarget::Key {
            // Sorting needs the whole response, so it is a single chunk.
            let cost = self.range_cost(&range, &view).await?;
            let WithPermit { response, permit } = self.read_range(range, view, cost, call).await?;
            let chunk = encoded::RangeStreamResponse { range_response: Some(response) };
            let sending = |(chunk, permit): (Option<_>, _)| async move { Some((Ok(chunk?), (None, permit))) };
            return Ok(stream::unfold((Some(chunk), permit), sending).boxed());
        }
        let chunks = RangeChunks::new(range, view.revision());
        let stream = RangeStream {
            service: self.clone(),
            call: call.clone(),
            chunks,
            permit: ResponsePermit::default(),
        };
        let (server, connection) = (self.server.clone(), call.connection.clone());
        let counted = move |error| Status::from(server.counted(error, connection.as_ref()));
        Ok(stream::try_unfold(stream, RangeStream::next).map_err(counted).boxed())
    }

    pub(crate) async fn put(
        &self,
        request: pb::PutRequest,
        call: &Call,
    ) -> Result<encoded::PutResponse, ApiError> {
        self.admit(call, false)?;
        let bytes = request.encoded_len();
        match self.validate_and_propose(Command::Put(convert::put(request)), bytes, call).await? {
            Reply::Put(reply) => Ok(convert::put_response(self.header(reply.revision), reply)),
            other => unreachable!("unexpected reply to a put: {other:?}"),
        }
    }

    pub(crate) async fn delete_range(
        &self,
        request: pb::DeleteRangeRequest,
        call: &Call,
    ) -> Result<WithPermit<encoded::DeleteRangeResponse>, ApiError> {
        self.admit(call, false)?;
        let bytes = request.encoded_len();
        let delete = convert::delete_range(request);
        let response_bytes = deleted_bytes(&self.backend.current(), &delete);
        let command = Command::DeleteRange(delete);
        validate(&command, self.server.options().max_txn_ops)?;
        let permit = self.permit(response_bytes, call).await?;
        match self.propose(command, bytes, call).await? {
            Reply::DeleteRange(reply) => Ok(WithPermit {
                response: convert::delete_range_response(self.header(reply.revision), reply),
                permit,
            }),
            other => unreachable!("unexpected reply to a delete: {other:?}"),
        }
    }

    pub(crate) async fn txn(
        &self,
        request: pb::TxnRequest,
        call: &Call,
    ) -> Result<WithPermit<encoded::TxnResponse>, ApiError> {
        self.admit(call, false)?;
        let bytes = request.encoded_len();
        let txn = convert::txn(request, self.server.options().max_txn_ops)?;
        let (reply, permit) = self.run_txn(txn, bytes, call).await?;
        Ok(WithPermit { response: convert::txn_response(self.header(reply.revision), reply), permit })
    }

    /// Runs a validated transaction. `bytes`: size of the request.
    pub(super) async fn run_txn(
        &self,
        txn: Txn,
        bytes: usize,
        call: &Call,
    ) -> Result<(TxnReply, ResponsePermit), ApiError> {
        if let Some(consistency) = read_only_consistency(&txn) {
            return self.read_txn(txn, consistency, call).await;
        }
        let view = self.backend.current();
        let searched_keys = view.txn_searched_keys(&txn);
        let measure = move |view: &View<B::Reader>| Ok((txn_bytes(view, &txn), txn));
        let (response_bytes, txn) = self.read(view, ReadCost { bytes: 0, searched_keys }, measure).await?;
        let permit = self.permit(response_bytes, call).await?;
        match self.propose(Command::Txn(txn), bytes, call).await? {
            Reply::Txn(reply) => Ok((reply, permit)),
            other => unreachable!("unexpected reply to a txn: {other:?}"),
        }
    }

    pub(crate) async fn compact(
        &self,
        request: pb::CompactionRequest,
        call: &Call,
    ) -> Result<pb::CompactionResponse, ApiError> {
        self.admit(call, false)?;
        self.require_root(call)?;
        let bytes = request.encoded_len();
        let compact = Compact { revision: Revision(request.revision), physical: request.physical };
        match self.validate_and_propose(Command::Compact(compact), bytes, call).await? {
            Reply::Compact { revision } => {
                if compact.physical {
                    self.backend.compacted_physically(compact.revision, call.context).await?;
                }
                Ok(pb::CompactionResponse { header: self.header(revision) })
            }
            other => unreachable!("unexpected reply to a compaction: {other:?}"),
        }
    }

    pub(super) async fn validate_and_propose(
        &self,
        command: Command,
        bytes: usize,
        call: &Call,
    ) -> Result<Reply, ApiError> {
        validate(&command, self.server.options().max_txn_ops)?;
        Ok(self.propose(command, bytes, call).await?)
    }

    fn validate_range(&self, request: pb::RangeRequest, call: &Call) -> Result<Range, ApiError> {
        self.admit(call, request.serializable)?;
        Ok(convert::range(request)?)
    }

    async fn range_view(
        &self,
        range: &Range,
        call: &Call,
        timing: Option<&mut RequestTiming<'_>>,
    ) -> Result<Arc<View<B::Reader>>, ApiError> {
        let consistency =
            if range.serializable { Consistency::Serializable } else { Consistency::Linearizable };
        let view = self.timed_view(consistency, call, timing).await?;
        view.auth().check_read(call.context.caller, &range.range)?;
        self.server.metrics().counters.ranges.inc();
        Ok(view)
    }

    async fn read_txn(
        &self,
        txn: Txn,
        consistency: Consistency,
        call: &Call,
    ) -> Result<(TxnReply, ResponsePermit), ApiError> {
        let mut timing = self.time(RequestKind::ReadonlyTxn, KeyPrefix::of_txn(&txn), call);
        let reply = async {
            let view = self.timed_view(consistency, call, Some(&mut timing)).await?;
            view.check_may_read(call.context.caller, &txn)?;
            let searched_keys = view.txn_searched_keys(&txn);
            let measure = move |view: &View<B::Reader>| Ok((txn_bytes(view, &txn), txn));
            let (bytes, txn) =
                self.read(Arc::clone(&view), ReadCost { bytes: 0, searched_keys }, measure).await?;
            let permit = self.permit(bytes, call).await?;
            let cost = ReadCost { bytes, searched_keys };
            Ok((self.read(view, cost, move |view| view.read_txn(&txn)).await?, permit))
        };
        let reply: Result<(TxnReply, ResponsePermit), ApiError> = reply.await;
        let (reply, permit) = timing.end(reply)?;
        self.server.metrics().counters.ranges.inc_by(reply.responses.len() as u64);
        Ok((reply, permit))
    }
}

/// Estimates the size of the key-values in the response, for the larger branch and the current state.
/// Commands that are applied before the transaction can change the size.
fn txn_bytes<R: StateReader>(view: &View<R>, txn: &Txn) -> u64 {
    let of = |op: &Op| match op {
        Op::Range(range) => view.range_bytes(range),
        Op::DeleteRange(delete) => deleted_bytes(view, delete),
        Op::Txn(nested) => txn_bytes(view, nested),
        Op::Put(_) => 0,
    };
    let sum = |ops: &[Op]| ops.iter().map(of).sum::<u64>();
    sum(&txn.success).max(sum(&txn.failure))
}

fn deleted_bytes<R: StateReader>(view: &View<R>, delete: &DeleteRange) -> u64 {
    if delete.prev_kv {
        view.range_bytes(&Range { range: delete.range.clone(), ..Range::default() })
    } else {
        0
    }
}

/// Returns the consistency that a read-only transaction needs, or `None` if it writes and must go through the
/// Raft log. An empty transaction needs no leader.
fn read_only_consistency(txn: &Txn) -> Option<Consistency> {
    let mut consistency = Consistency::Serializable;
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            Op::Range(range) if range.serializable => {}
            Op::Range(_) => consistency = Consistency::Linearizable,
            Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_) => return None,
        }
    }
    Some(consistency)
}

/// The chunks of a range.
pub(crate) type RangeResponses = BoxStream<'static, Result<encoded::RangeStreamResponse, Status>>;

/// A `RangeStream` between two chunks. Each chunk is read from the latest state, so a slow reader keeps no
/// old state alive.
struct RangeStream<B: Backend> {
    service: Service<B>,
    call: Call,
    chunks: RangeChunks,
    /// Permit of the current chunk. When the transport asks for the next chunk, it has finished sending this
    /// chunk.
    permit: ResponsePermit,
}

impl<B: Backend> RangeStream<B> {
    async fn next(mut self) -> Result<Option<(encoded::RangeStreamResponse, Self)>, ApiError> {
        if self.chunks.is_done() {
            return Ok(None);
        }
        let view = self.service.backend.current();
        view.auth().check_read(self.call.context.caller, self.chunks.range())?;
        let (bytes, searched_keys) =
            (view.chunk_bytes(&self.chunks, CHUNK_BYTES), view.chunk_searched_keys(&self.chunks));
        self.permit = ResponsePermit::default();
        self.permit = self.service.permit(bytes, &self.call).await?;
        let mut chunks = self.chunks.clone();
        let read = move |view: &View<B::Reader>| {
            view.read_chunk(&mut chunks, CHUNK_BYTES).map(|reply| (chunks, reply))
        };
        let (chunks, reply) = self.service.read(view, ReadCost { bytes, searched_keys }, read).await?;
        let Some(reply) = reply else { return Ok(None) };
        self.chunks = chunks;
        let header = if self.chunks.is_done() { self.service.header(self.chunks.revision()) } else { None };
        Ok(Some((
            encoded::RangeStreamResponse { range_response: Some(convert::range_response(header, reply)) },
            self,
        )))
    }
}
