//! The body of a response: length-prefixed messages, then trailers with the status (gRPC over HTTP/2).

use crate::{
    api::grpc::{
        PREFIX_BYTES,
        rpc_permit::{RpcPermit, reserve_window},
    },
    api_error::ApiError,
    limits::{Limits, connection::Connection, permit::ResponsePermit, pool::Reservation},
    observe::call_record::CallRecord,
    proto::encoded::{Event, WatchResponse},
};
use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream::BoxStream};
use http::{HeaderMap, HeaderValue, Response, header::CONTENT_TYPE};
use http_body::Frame;
use prost::Message;
use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tonic::Status;

/// Maximum size of a message, as in etcd.
pub(crate) const RESPONSE_BYTES_MAX: u64 = i32::MAX as u64;
/// Messages are cut into frames of this size. The transport asks for the next once the client has room for it.
const FRAME_BYTES: usize = 64 << 10;
/// Waiting messages of a stream are joined into one buffer until it has this size.
const BATCH_BYTES: usize = 32 << 10;
/// The number of the field `events` in a watch response.
pub(super) const EVENTS_FIELD: u32 = 11;

/// A watch response, or a part of one that is sent in slices.
pub(crate) enum WatchPart {
    Whole(WatchResponse),
    /// Pieces follow. In protobuf, they have this size together.
    Begin(u64),
    /// Protobuf for gRPC, and JSON for the gateway.
    Piece(Bytes),
}

/// The messages that an RPC sends.
#[derive(Default)]
pub(super) struct Responses {
    /// The first bytes to send.
    first: Bytes,
    rest: Source,
    /// The memory of `first`.
    permit: ResponsePermit,
    backlog: Option<Box<Backlog>>,
}

/// The requests that may arrive while the transport asks for no response.
struct Backlog {
    limits: Arc<Limits>,
    connection: Option<Connection>,
    reserved: Option<Reservation>,
}

#[derive(Default)]
enum Source {
    /// The status OK follows.
    #[default]
    Nothing,
    /// The rest of one message, which is encoded while the transport sends it.
    Pieces(BoxStream<'static, Result<Bytes, Status>>),
    Messages(Box<NextMessage>),
    /// This status follows.
    Failed(Status),
}

/// Appends the next message of a stream to a buffer, or a part of it. Only the first part has a permit.
type NextMessage =
    dyn FnMut(&mut Context<'_>, &mut Vec<u8>) -> Poll<Option<Result<Option<ResponsePermit>, Status>>> + Send;

impl Responses {
    /// `permit` gets the size of the message.
    pub fn one(
        message: &impl Message,
        permit: impl FnOnce(usize) -> ResponsePermit,
    ) -> Result<Self, ApiError> {
        let mut bytes = Vec::new();
        append(message, &mut bytes)?;
        Ok(Self { permit: permit(bytes.len()), first: bytes.into(), ..Self::default() })
    }

    /// One message of `message_bytes`, in pieces that hold their own permits. Each is one frame.
    pub fn in_pieces(
        message_bytes: u64,
        pieces: BoxStream<'static, Result<Bytes, Status>>,
    ) -> Result<Self, ApiError> {
        let first = Bytes::copy_from_slice(&prefix(message_bytes)?);
        Ok(Self { first, rest: Source::Pieces(pieces), ..Self::default() })
    }

    /// A stream, which ends at its first error.
    pub fn many(messages: impl Stream<Item = Result<impl Message, Status>> + Unpin + Send + 'static) -> Self {
        Self::many_with_permits(messages.map(|message| Ok((message?, ResponsePermit::default()))))
    }

    pub fn many_with_permits(
        mut messages: impl Stream<Item = Result<(impl Message, ResponsePermit), Status>> + Unpin + Send + 'static,
    ) -> Self {
        let next = move |context: &mut Context<'_>, buffer: &mut Vec<u8>| {
            let message = ready!(messages.poll_next_unpin(context));
            Poll::Ready(message.map(|message| {
                let (message, permit) = message?;
                append(&message, buffer)?;
                Ok(Some(permit))
            }))
        };
        Self { rest: Source::Messages(Box::new(next)), ..Self::default() }
    }

    /// As [`Self::many`]. A revision may have any size, and watchers share its events. So the events of a large
    /// message are encoded only when the transport asks for them.
    pub fn of_watch(mut messages: BoxStream<'static, Result<WatchPart, Status>>) -> Self {
        let mut unsent = Vec::<Event>::new().into_iter();
        let next = move |context: &mut Context<'_>, buffer: &mut Vec<u8>| {
            if let Some(event) = unsent.next() {
                prost::encoding::message::encode(EVENTS_FIELD, &event, buffer);
                return Poll::Ready(Some(Ok::<_, Status>(None)));
            }
            // An exhausted iterator still has its allocation.
            unsent = Vec::new().into_iter();
            let message = ready!(messages.poll_next_unpin(context));
            Poll::Ready(message.map(|message| {
                let mut message = match message? {
                    WatchPart::Whole(message) => message,
                    WatchPart::Begin(length) => {
                        buffer.extend_from_slice(&prefix(length)?);
                        return Ok(Some(ResponsePermit::default()));
                    }
                    WatchPart::Piece(piece) => {
                        buffer.extend_from_slice(&piece);
                        return Ok(None);
                    }
                };
                let length = message.encoded_len();
                let prefix = prefix(length as u64)?;
                if length > FRAME_BYTES {
                    unsent = std::mem::take(&mut message.events).into_iter();
                }
                buffer.reserve(PREFIX_BYTES + length.min(FRAME_BYTES));
                buffer.extend_from_slice(&prefix);
                message.encode_raw(buffer);
                Ok(Some(ResponsePermit::default()))
            }))
        };
        Self { rest: Source::Messages(Box::new(next)), ..Self::default() }
    }

    /// For a stream that reads its requests only while its responses are read.
    pub fn holding_back(self, limits: &Arc<Limits>, connection: Option<Connection>) -> Self {
        Self {
            backlog: Some(Box::new(Backlog { limits: Arc::clone(limits), connection, reserved: None })),
            ..self
        }
    }

    pub fn into_http(self, mut record: CallRecord, permit: RpcPermit) -> Response<ResponseBody> {
        record.responded();
        let mut response = Response::new(ResponseBody(Some((self, record, permit))));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        response
    }

    /// The next bytes, or `None` before the status.
    fn poll_bytes(&mut self, context: &mut Context<'_>, record: &CallRecord) -> Poll<Option<Bytes>> {
        self.backlog.iter_mut().for_each(|backlog| backlog.reserved = None);
        while self.first.is_empty() {
            self.permit = ResponsePermit::default();
            match &mut self.rest {
                Source::Nothing | Source::Failed(_) => return Poll::Ready(None),
                Source::Pieces(pieces) => match ready!(pieces.poll_next_unpin(context)) {
                    Some(Ok(piece)) => return Poll::Ready(Some(piece)),
                    end => self.rest = Source::after(end),
                },
                Source::Messages(next) => {
                    let mut batch = Vec::new();
                    while batch.len() < BATCH_BYTES {
                        match next(context, &mut batch) {
                            Poll::Ready(Some(Ok(None))) => {}
                            Poll::Ready(Some(Ok(Some(permit)))) => {
                                self.permit = permit;
                                record.sent();
                            }
                            Poll::Ready(end) => {
                                self.rest = Source::after(end);
                                break;
                            }
                            Poll::Pending if batch.is_empty() => return Poll::Pending,
                            Poll::Pending => break,
                        }
                    }
                    self.first = batch.into();
                }
            }
        }
        if let (Some(backlog), Source::Messages(_)) = (&mut self.backlog, &self.rest) {
            match reserve_window(&backlog.limits, backlog.connection.as_ref()) {
                Ok(reserved) => backlog.reserved = reserved,
                Err(error) => self.rest = Source::Failed(ApiError::from(error).into()),
            }
        }
        let frame = if self.first.len() <= FRAME_BYTES {
            std::mem::take(&mut self.first)
        } else {
            self.first.split_to(FRAME_BYTES)
        };
        Poll::Ready(Some(self.permit.attach(frame)))
    }
}

impl Source {
    /// The source after the end or the error of a stream.
    fn after<T>(end: Option<Result<T, Status>>) -> Self {
        end.and_then(Result::err).map_or(Self::Nothing, Self::Failed)
    }
}

fn prefix(bytes: u64) -> Result<[u8; PREFIX_BYTES], ApiError> {
    if bytes > RESPONSE_BYTES_MAX {
        return Err(ApiError::ResponseTooLarge { bytes, limit: RESPONSE_BYTES_MAX });
    }
    // The flag for compression is the byte before the four bytes of the length, and so is 0.
    let [_, _, _, prefix @ ..] = bytes.to_be_bytes();
    Ok(prefix)
}

fn append(message: &impl Message, buffer: &mut Vec<u8>) -> Result<(), ApiError> {
    let length = message.encoded_len();
    let prefix = prefix(length as u64)?;
    buffer.reserve(PREFIX_BYTES + length);
    buffer.extend_from_slice(&prefix);
    message.encode_raw(buffer);
    Ok(())
}

/// The body of a gRPC response. The RPC stays open until the body has ended or is dropped. The default is an
/// empty body, for a response whose headers contain the status.
#[derive(Default)]
pub struct ResponseBody(Option<(Responses, CallRecord, RpcPermit)>);

impl fmt::Debug for ResponseBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseBody").field("has_ended", &self.0.is_none()).finish()
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some((responses, record, _permit)) = &mut self.0 else { return Poll::Ready(None) };
        if let Some(bytes) = ready!(responses.poll_bytes(context, record)) {
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        let (responses, record, _permit) = self.0.take().expect("the body has not ended");
        let mut trailers = HeaderMap::new();
        let written = match responses.rest {
            Source::Failed(status) => {
                record.end_rpc(Some(&status));
                status.add_header(&mut trailers)
            }
            _ => {
                record.end_rpc(None);
                trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
                Ok(())
            }
        };
        Poll::Ready(Some(written.map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_watch_response_is_encoded_while_it_is_sent() {
        let kv = Bytes::from(vec![7; 1_000]);
        let response = |events: usize| WatchResponse {
            watch_id: 3,
            events: vec![Event { r#type: 1, kv: None, prev_kv: Some(kv.clone()) }; events],
            ..WatchResponse::default()
        };
        let (messages, mut expected, mut sent) =
            ([1, 200, 0, 200].map(response), Vec::new(), Vec::<u8>::new());
        messages.iter().for_each(|message| append(message, &mut expected).unwrap());
        let mut responses =
            Responses::of_watch(futures::stream::iter(messages).map(WatchPart::Whole).map(Ok).boxed());
        let mut context = Context::from_waker(std::task::Waker::noop());
        while let Poll::Ready(Some(frame)) = responses.poll_bytes(&mut context, &CallRecord::default()) {
            assert!(responses.first.is_empty(), "more than one frame is encoded");
            sent.extend_from_slice(&frame);
        }
        assert!(sent == expected && kv.is_unique());
    }
}
