//! The body of a response: length-prefixed messages, then trailers with the status (gRPC over HTTP/2).

use crate::{
    api::grpc::{
        PREFIX_BYTES,
        rpc_permit::{RpcPermit, reserve_window},
    },
    api_error::ApiError,
    limits::{Limits, connection::Connection, permit::ResponsePermit, pool::Reservation},
    observe::call_record::CallRecord,
};
use bytes::Bytes;
use futures::{
    Stream, StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use http::{HeaderMap, HeaderValue, Response, header::CONTENT_TYPE};
use http_body::Frame;
use prost::Message;
use quorate_core::knob;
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

/// Bytes of a stream of messages.
pub(crate) struct Piece {
    pub bytes: Bytes,
    /// Whether the record of the call counts a new message.
    pub is_counted: bool,
}

impl Piece {
    /// A piece of a message that is counted elsewhere.
    pub const fn within(bytes: Bytes) -> Self {
        Self { bytes, is_counted: false }
    }
}

/// The messages that an RPC sends.
#[derive(Default)]
pub(super) struct Responses {
    /// The first bytes to send.
    first: Bytes,
    /// The memory of `first`.
    permit: ResponsePermit,
    /// A piece that was too large to join the one before it.
    next: Option<Bytes>,
    rest: Source,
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
    Pieces(BoxStream<'static, Result<Piece, Status>>),
    /// This status follows.
    Failed(Status),
}

impl Responses {
    /// A message without stored key-values. [`crate::encode`] makes the others.
    pub fn one(message: &impl Message, permit: ResponsePermit) -> Result<Self, ApiError> {
        Ok(Self::whole(framed(message)?, permit))
    }

    /// One message with its prefix.
    pub fn whole(first: Bytes, permit: ResponsePermit) -> Self {
        Self { first, permit, ..Self::default() }
    }

    /// Pieces that hold their own permits. The stream ends at its first error.
    pub fn in_pieces(pieces: BoxStream<'static, Result<Piece, Status>>) -> Self {
        Self { rest: Source::Pieces(pieces), ..Self::default() }
    }

    pub fn many(messages: impl Stream<Item = Result<impl Message, Status>> + Send + 'static) -> Self {
        Self::many_with_permits(messages.map(|message| Ok((message?, ResponsePermit::default()))))
    }

    pub fn many_with_permits(
        messages: impl Stream<Item = Result<(impl Message, ResponsePermit), Status>> + Send + 'static,
    ) -> Self {
        let frames = |(mut rest, permit): (Bytes, ResponsePermit)| {
            let mut is_first = true;
            stream::iter(std::iter::from_fn(move || {
                let bytes = (!rest.is_empty()).then(|| permit.attach(take_frame(&mut rest)))?;
                Some(Ok(Piece { bytes, is_counted: std::mem::take(&mut is_first) }))
            }))
        };
        let encoded =
            messages.map(|message| message.and_then(|(message, permit)| Ok((framed(&message)?, permit))));
        Self::in_pieces(encoded.map_ok(frames).try_flatten().boxed())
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
        if !self.first.is_empty() {
            return Poll::Ready(Some(self.permit.attach(take_frame(&mut self.first))));
        }
        self.permit = ResponsePermit::default();
        let bytes =
            self.next.take().map_or_else(|| self.poll_batch(context, record), |next| Poll::Ready(Some(next)));
        let bytes = ready!(bytes);
        if let (Some(backlog), Source::Pieces(_)) = (&mut self.backlog, &self.rest) {
            match reserve_window(&backlog.limits, backlog.connection.as_ref()) {
                Ok(reserved) => backlog.reserved = reserved,
                Err(error) => self.rest = Source::Failed(ApiError::from(error).into()),
            }
        }
        Poll::Ready(bytes)
    }

    /// Joins the small pieces that are ready. A single piece is not copied.
    fn poll_batch(&mut self, context: &mut Context<'_>, record: &CallRecord) -> Poll<Option<Bytes>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Source::Pieces(pieces) = &mut self.rest
            && bytes < knob!(BATCH_BYTES, 150)
        {
            match pieces.poll_next_unpin(context) {
                Poll::Ready(Some(Ok(Piece { bytes: piece, is_counted }))) => {
                    if is_counted {
                        record.sent();
                    }
                    bytes += piece.len();
                    if piece.len() >= knob!(BATCH_BYTES, 150) && !batch.is_empty() {
                        self.next = Some(piece);
                    } else {
                        batch.push(piece);
                    }
                }
                Poll::Ready(Some(Err(status))) => self.rest = Source::Failed(status),
                Poll::Ready(None) => self.rest = Source::Nothing,
                Poll::Pending if batch.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        Poll::Ready(if batch.len() > 1 { Some(batch.concat().into()) } else { batch.pop() })
    }
}

fn take_frame(bytes: &mut Bytes) -> Bytes {
    if bytes.len() <= knob!(FRAME_BYTES, 200) {
        std::mem::take(bytes)
    } else {
        bytes.split_to(knob!(FRAME_BYTES, 200))
    }
}

/// The prefix of a message of this size.
pub(crate) fn prefix(bytes: u64) -> Result<[u8; PREFIX_BYTES], ApiError> {
    if bytes > RESPONSE_BYTES_MAX {
        return Err(ApiError::ResponseTooLarge { bytes, limit: RESPONSE_BYTES_MAX });
    }
    // The flag for compression is the byte before the four bytes of the length, and so is 0.
    let [_, _, _, prefix @ ..] = bytes.to_be_bytes();
    Ok(prefix)
}

fn framed(message: &impl Message) -> Result<Bytes, ApiError> {
    let length = message.encoded_len();
    let prefix = prefix(length as u64)?;
    let mut buffer = Vec::with_capacity(PREFIX_BYTES + length);
    buffer.extend_from_slice(&prefix);
    message.encode_raw(&mut buffer);
    Ok(buffer.into())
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
