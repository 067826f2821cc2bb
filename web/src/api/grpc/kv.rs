//! KV: validates requests, serves reads, proposes writes, and returns the replies.

use crate::{
    api::grpc::{
        convert,
        responses::{Piece, Responses},
    },
    api_error::ApiError,
    backend::{Backend, Consistency},
    encode::{Format, Message, slices::Body},
    limits::{UNCOUNTED_BYTES, pool::Pool},
    observe::{
        call_record::Step,
        load::keys::{Keys, Outcome},
        metrics::{request_kind::RequestKind, slow_request::KeyPrefix},
    },
    proto::etcdserverpb as pb,
    runtime::now,
    service::{Call, INLINE_BYTES, SLICE_BYTES, Service, WHOLE_RESPONSE_BYTES, first_bulk_slice},
};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture};
use prost::Message as _;
use quorate_core::knob;
use quorate_core::{
    command::{Compact, Op, OpReply, Range, RequestError, SortTarget, Txn},
    kv::mvcc::Meter,
    machine::View,
    types::Revision,
};
use std::sync::Arc;
use tonic::Status;

/// The usual size of a chunk of a `RangeStream`. The last value of a chunk may exceed it.
const CHUNK_BYTES: u64 = 128 << 10;
/// The size of a long reply is estimated from this many keys.
const SAMPLED_KEYS: i64 = 64;

/// A `RangeStreamResponse`. On the wire, a field of bytes looks like an embedded message.
#[derive(prost::Message)]
struct Chunk {
    #[prost(bytes = "bytes", tag = "1")]
    range_response: bytes::Bytes,
}

impl<B: Backend> Service<B> {
    pub(crate) async fn range(&self, request: pb::RangeRequest, call: &Call) -> Result<OpReply, ApiError> {
        let range = self.validate_range(request, call)?;
        let key = &range.range.key;
        let mut step = self.step(RequestKind::Range, KeyPrefix::new(key), call).with_keys(Keys::at(key));
        let reply = async {
            let view = self.range_view(&range, &mut step).await?;
            step.range_begun = Some(now());
            self.evaluate(view, Op::Range(range), knob!(INLINE_BYTES, 300), call).await
        };
        let reply = reply.await;
        step.end(reply, Outcome::of_op)
    }

    /// Evaluates a read, with at most `reply_bytes` in its reply. The worker tries it first. If one slice is
    /// not enough, the read begins again, in turns.
    async fn evaluate(
        &self,
        view: Arc<View<B::Reader>>,
        op: Op,
        reply_bytes: u64,
        call: &Call,
    ) -> Result<OpReply, ApiError> {
        let limits = self.server.limits();
        let connection = call.connection.as_ref();
        let room = limits.claim(Pool::Responses, connection).room().max(knob!(UNCOUNTED_BYTES, 100));
        let meter = Meter::new(knob!(INLINE_BYTES, 300), reply_bytes.min(room as u64));
        if let Some(reply) = view.read(&op, meter).now_or_never() {
            return Ok(reply?);
        }
        let sort_bytes = view.sort_bytes(&op);
        let meter =
            Meter::new(knob!(SLICE_BYTES, 2 << 10), reply_bytes.min(knob!(UNCOUNTED_BYTES, 100) as u64));
        // Many lists that begin together would otherwise take all processors to add up their sizes.
        let estimated_bytes = Self::estimate_reply_bytes(&view, &op).unwrap_or(0);
        let read = async move { view.read(&op, meter).await }.boxed();
        self.read_in_turns(sort_bytes as usize, estimated_bytes, call, read).await
    }

    /// Estimates the reply to a range from its first keys, without reading a value. `None` for a txn or a filter.
    fn estimate_reply_bytes(view: &View<B::Reader>, op: &Op) -> Option<u64> {
        let range = match op {
            Op::Range(range) if !range.is_filtered() => range,
            _ => return None,
        };
        let sample = Op::Range(Range { limit: SAMPLED_KEYS, sort_target: SortTarget::Key, ..range.clone() });
        let Ok(OpReply::Range(sample)) =
            view.read(&sample, Meter::new(knob!(INLINE_BYTES, 300), 0)).now_or_never()?
        else {
            return None;
        };
        let keys = if range.limit > 0 { sample.count.min(range.limit) } else { sample.count };
        let mean_bytes = sample.unread?.bytes() / sample.count.clamp(1, SAMPLED_KEYS).unsigned_abs();
        Some(mean_bytes.saturating_mul(keys.unsigned_abs()))
    }

    async fn read_in_turns(
        &self,
        sort_bytes: usize,
        reply_bytes: u64,
        call: &Call,
        read: BoxFuture<'static, Result<OpReply, RequestError>>,
    ) -> Result<OpReply, ApiError> {
        let pool =
            if sort_bytes > knob!(WHOLE_RESPONSE_BYTES, 1000) { Pool::Results } else { Pool::Responses };
        let sorting = self.server.limits().claim(pool, call.connection.as_ref());
        let work = async move {
            let _sorting = sorting.wait_for(sort_bytes).await;
            read.await
        };
        Ok(Box::pin(call.in_turns(&self.server, first_bulk_slice(reply_bytes), work.boxed())).await??)
    }

    /// The gRPC response with a reply.
    pub(super) fn respond(&self, reply: OpReply, call: &Call) -> Result<Responses, ApiError> {
        let message = Message::of_reply(Format::Protobuf, self.header(reply.revision()), reply)?;
        Ok(match message.into_body(self, || call.clone()) {
            Body::Whole(bytes) => {
                let permit = self.server.limits().count_response(call.connection.as_ref(), bytes.len());
                Responses::whole(bytes, permit)
            }
            Body::Pieces(pieces) => Responses::in_pieces(pieces.map_ok(Piece::within).err_into().boxed()),
        })
    }

    /// Streams a range in chunks that all belong to one revision. As in etcd, the stream ends if that revision is
    /// compacted, or if the caller loses its permission.
    pub(super) async fn range_stream(
        &self,
        request: pb::RangeRequest,
        call: &Call,
    ) -> Result<Responses, ApiError> {
        let range = self.validate_range(request, call)?;
        if !range.is_in_key_order() {
            return Err(ApiError::StreamSorted);
        }
        if range.is_filtered() {
            return Err(ApiError::StreamFiltered);
        }
        let mut step = Step::begin(&self.server, call, None).with_keys(Keys::at(&range.range.key));
        let view = self.range_view(&range, &mut step).await?;
        let revision = if range.revision.0 > 0 { range.revision } else { view.revision() };
        let backend = self.backend.clone();
        let caller = call.context.caller;
        let keys = range.range.clone();
        let reply = step.end(self.evaluate(view, Op::Range(range), 0, call).await, Outcome::of_op)?;
        let OpReply::Range(reply) = reply else { unreachable!("the reply to a range") };
        let message = Message::of_range_stream(self.header(reply.revision), reply);
        let slices = message.into_slices(self, call.clone(), knob!(CHUNK_BYTES, 200));
        let chunks = slices.map(move |slice| {
            let view = backend.current();
            view.auth().check_read(caller, &keys)?;
            if revision < view.compact_revision() {
                return Err(ApiError::from(RequestError::Compacted));
            }
            slice
        });
        let chunks = chunks
            .map_err(Status::from)
            .map_ok(|slice| (Chunk { range_response: slice.response }, slice.permit));
        Ok(Responses::many_with_permits(chunks))
    }

    pub(crate) async fn put(&self, request: pb::PutRequest, call: &Call) -> Result<OpReply, ApiError> {
        self.admit(call, false)?;
        let bytes = request.encoded_len();
        Ok(OpReply::Put(self.validate_and_propose(convert::put(request), bytes, call).await?))
    }

    pub(crate) async fn delete_range(
        &self,
        request: pb::DeleteRangeRequest,
        call: &Call,
    ) -> Result<OpReply, ApiError> {
        self.admit(call, false)?;
        let bytes = request.encoded_len();
        Ok(OpReply::DeleteRange(
            self.validate_and_propose(convert::delete_range(request), bytes, call).await?,
        ))
    }

    pub(crate) async fn txn(&self, request: pb::TxnRequest, call: &Call) -> Result<OpReply, ApiError> {
        self.admit(call, false)?;
        let bytes = request.encoded_len();
        self.run_txn(convert::txn(request, self.server.options().max_txn_ops)?, bytes, call).await
    }

    /// Runs a validated transaction. `bytes`: size of the request.
    pub(super) async fn run_txn(&self, txn: Txn, bytes: usize, call: &Call) -> Result<OpReply, ApiError> {
        if let Some(consistency) = read_only_consistency(&txn) {
            return self.read_txn(txn, consistency, call).await;
        }
        let mut reply = OpReply::Txn(self.propose(txn, bytes, call).await?);
        let sort_bytes =
            reply.deferred().iter().filter_map(|range| Some(range.unread.as_ref()?.sort_bytes())).max();
        let Some(sort_bytes) = sort_bytes else { return Ok(reply) };
        let view = self.backend.current();
        let meter = Meter::new(knob!(SLICE_BYTES, 2 << 10), knob!(UNCOUNTED_BYTES, 100) as u64);
        self.read_in_turns(
            sort_bytes as usize,
            0,
            call,
            async move { view.resume(reply, meter).await }.boxed(),
        )
        .await
    }

    pub(crate) async fn compact(
        &self,
        request: pb::CompactionRequest,
        call: &Call,
    ) -> Result<pb::CompactionResponse, ApiError> {
        self.admit_root(call)?;
        let bytes = request.encoded_len();
        let compact = Compact { revision: Revision(request.revision), physical: request.physical };
        let revision = self.validate_and_propose(compact, bytes, call).await?;
        if compact.physical {
            self.backend.compacted_physically(compact.revision, call.context).await?;
        }
        Ok(pb::CompactionResponse { header: self.header(revision) })
    }

    fn validate_range(&self, request: pb::RangeRequest, call: &Call) -> Result<Range, ApiError> {
        self.admit(call, request.serializable)?;
        Ok(convert::range(request)?)
    }

    async fn range_view(&self, range: &Range, step: &mut Step<'_>) -> Result<Arc<View<B::Reader>>, ApiError> {
        let consistency =
            if range.serializable { Consistency::Serializable } else { Consistency::Linearizable };
        let view = self.view_of_keys(consistency, step).await?;
        view.auth().check_read(step.call.context.caller, &range.range)?;
        self.server.metrics().counters.ranges.inc_by(1);
        Ok(view)
    }

    async fn read_txn(&self, txn: Txn, consistency: Consistency, call: &Call) -> Result<OpReply, ApiError> {
        let mut step =
            self.step(RequestKind::ReadonlyTxn, KeyPrefix::of_txn(&txn), call).with_keys(Keys::of_txn(&txn));
        let reply = async {
            let view = self.view_of_keys(consistency, &mut step).await?;
            view.check_may_read(call.context.caller, &txn)?;
            self.evaluate(view, Op::Txn(txn), knob!(UNCOUNTED_BYTES, 100) as u64, call).await
        };
        let reply = reply.await;
        if let Ok(OpReply::Txn(reply)) = &reply {
            self.server.metrics().counters.ranges.inc_by(reply.responses.len());
        }
        step.end(reply, Outcome::of_op)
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
