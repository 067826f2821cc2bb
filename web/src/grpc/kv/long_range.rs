//! Streams the response to a long range while reading it. The index knows the total size in advance, so the
//! response is never in memory as a whole.

use crate::{
    api_error::ApiError,
    backend::Backend,
    grpc::{convert, responses::Responses},
    proto::encoded::RangeResponse,
    service::{Call, Service},
};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use prost::Message as _;
use quorate_core::{
    command::{Range, RequestError},
    mvcc::{RangeChunks, View},
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tonic::Status;

/// A range whose key-values have more bytes than this is streamed. Reading a smaller range at once saves a
/// quarter of the processor time.
pub(crate) const LONG_RANGE_BYTES: u64 = 16 << 20;
/// Bytes of key-values that are read at a time.
const SLICE_BYTES: usize = 512 << 10;
/// A slow reader keeps the initial state alive for this long. Later chunks are read from newer states, as
/// long as the revision is not compacted.
pub(crate) const STATE_KEPT: Duration = Duration::from_secs(60);

/// The unread rest of a response.
struct LongRange<B: Backend> {
    service: Service<B>,
    view: Arc<View<B::Reader>>,
    since: Instant,
    deadline: Option<Instant>,
    chunks: RangeChunks,
    /// Bytes of the message that are not yet sent.
    left_bytes: u64,
}

impl<B: Backend> Service<B> {
    /// The range must be one that [`RangeChunks`] supports.
    pub(super) async fn long_range(
        &self,
        range: Range,
        view: Arc<View<B::Reader>>,
        call: &Call,
    ) -> Result<Responses, ApiError> {
        // The permit covers one chunk as key-values and as a message.
        let permit =
            self.permit((SLICE_BYTES + self.server.options().max_request_bytes) as u64, call).await?;
        let chunks = RangeChunks::new(range, view.revision());
        let begun = chunks.clone();
        let size = self.read(Arc::clone(&view), u64::MAX, move |view| view.measure_chunks(&begun)).await?;
        let head = RangeResponse { header: self.header(chunks.revision()), ..RangeResponse::default() };
        let tail = RangeResponse { more: size.more, count: size.count, ..RangeResponse::default() };
        let bytes = (head.encoded_len() + tail.encoded_len()) as u64 + size.field_bytes;
        let left_bytes = bytes - head.encoded_len() as u64;
        let (since, deadline) = (Instant::now(), call.context.deadline);
        let rest = LongRange { service: self.clone(), view, since, deadline, chunks, left_bytes };
        Responses::in_pieces(bytes, &head, stream::try_unfold(rest, LongRange::next).boxed(), permit)
    }
}

impl<B: Backend> LongRange<B> {
    /// A protobuf message is the concatenation of its fields, so each chunk is encoded as a message with some
    /// of them.
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, Status> {
        if self.chunks.is_done() {
            return Ok(None);
        }
        if self.since.elapsed() > STATE_KEPT {
            self.view = self.service.backend.current();
        }
        let mut chunks = self.chunks.clone();
        let read = move |view: &View<B::Reader>| {
            let reply = view.read_chunk(&mut chunks, SLICE_BYTES)?.unwrap_or_default();
            Ok((chunks, convert::range_response(None, reply).encode_to_vec()))
        };
        let bulk = &self.service.server.limits().bulk;
        let turn = bulk.slice_turn(self.since.into(), self.deadline.map(Into::into)).await;
        let (chunks, slice) = self.service.read(Arc::clone(&self.view), u64::MAX, read).await?;
        drop(turn);
        self.chunks = chunks;
        // If the message had another length than its prefix, the client would misread everything after it.
        let left_bytes = self
            .left_bytes
            .checked_sub(slice.len() as u64)
            .filter(|left| (*left == 0) == self.chunks.is_done());
        self.left_bytes = left_bytes.ok_or_else(|| ApiError::from(RequestError::StorageFailed))?;
        Ok(Some((slice.into(), self)))
    }
}
