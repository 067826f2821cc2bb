//! Reads the length-prefixed messages of a request's body (gRPC over HTTP/2). Partly received messages are
//! limited in size and time, and decompressed ones in size.

use crate::{
    api::grpc::{PREFIX_BYTES, rpc_permit::reserve_window},
    api_error::ApiError,
    limits::{
        PROGRESS_BYTES, UNCOUNTED_BYTES,
        connection::Connection,
        pool::{Pool, Reservation},
    },
    observe::metrics::rpcs::RpcId,
    server_context::ServerContext,
};
use bytes::{Buf as _, Bytes};
use flate2::bufread::GzDecoder;
use futures::{FutureExt as _, Stream, future::BoxFuture, stream};
use http_body::Body as _;
use prost::{
    Message,
    encoding::{decode_key, decode_varint, skip_field},
};
use quorate_core::knob;
use std::{
    future::poll_fn,
    io::Read as _,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tonic::{Status, body::Body};

/// The messages that a client sends in one RPC.
pub(super) struct Requests {
    /// `None` after the end of the body or an error.
    body: Option<Body>,
    server: ServerContext,
    connection: Option<Connection>,
    rpc: RpcId,
    is_gzip: bool,
    /// The rest of the last frame of the body.
    unread: Bytes,
    prefix: [u8; PREFIX_BYTES],
    /// Received bytes of the current prefix.
    prefix_bytes: usize,
    /// Received bytes of the current message. They are a copy: a slice of the connection's buffer would keep
    /// all of that buffer in memory.
    message: Vec<u8>,
    /// The memory of a large message, until the next one is wanted.
    reserved: Option<Reservation>,
    /// While the message waits for its memory, the body is not read, so flow control holds the client back.
    waiting: Option<BoxFuture<'static, Reservation>>,
    /// Runs while a message is incomplete.
    timer: Option<BoxFuture<'static, ()>>,
    /// Bytes received since the timer was set.
    progress_bytes: usize,
}

impl Requests {
    /// `is_gzip`: whether the client may compress messages.
    pub fn new(
        body: Body,
        server: ServerContext,
        connection: Option<Connection>,
        rpc: RpcId,
        is_gzip: bool,
    ) -> Self {
        Self {
            body: Some(body),
            server,
            connection,
            rpc,
            is_gzip,
            unread: Bytes::new(),
            prefix: [0; PREFIX_BYTES],
            prefix_bytes: 0,
            message: Vec::new(),
            reserved: None,
            waiting: None,
            timer: None,
            progress_bytes: 0,
        }
    }

    /// The message of an RPC with one request. Does not wait for the end of the body, which some clients
    /// never send.
    pub async fn only(&mut self) -> Result<Bytes, ApiError> {
        let message = poll_fn(|context| self.poll_message(context)).await;
        self.close();
        message?.ok_or(ApiError::MessageMissing)
    }

    /// The messages of an RPC with many requests. The stream ends after the first error.
    pub fn decoded<Q: Message + Default>(mut self) -> impl Stream<Item = Result<Q, Status>> + Send {
        stream::poll_fn(move |context| {
            let request =
                ready!(self.poll_message(context)).and_then(|message| message.map(decode).transpose());
            let request = request.and_then(|request| {
                self.reserved = reserve_window(
                    self.server.limits(),
                    self.connection.as_ref().filter(|_| request.is_some()),
                )?;
                Ok(request)
            });
            if request.is_err() {
                self.close();
                self.reserved = None;
            }
            let counted = |error| self.server.counted(error, self.connection.as_ref()).into();
            Poll::Ready(request.map_err(counted).transpose())
        })
    }

    /// Counts the message as a part of its open call, so that other large requests need not wait for it.
    pub fn count_as_call(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.reserved = Some(self.claim(Pool::Calls).or_reject(bytes)?);
        Ok(())
    }

    /// Discards everything that the client has sent or still sends.
    fn close(&mut self) {
        self.body = None;
        self.unread = Bytes::new();
        self.message = Vec::new();
        self.timer = None;
        self.prefix_bytes = 0;
    }

    /// `None`: the client has ended its side of the stream.
    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, ApiError>> {
        loop {
            if let Some(waiting) = &mut self.waiting {
                self.reserved = Some(ready!(waiting.poll_unpin(context)));
                self.waiting = None;
                self.timer = None;
            }
            match self.take_message()? {
                Some(message) => return Poll::Ready(Ok(Some(message))),
                None if self.waiting.is_some() => continue,
                None => {}
            }
            let is_incomplete = self.prefix_bytes > 0;
            let Some(body) = &mut self.body else { return Poll::Ready(Ok(None)) };
            match Pin::new(body).poll_frame(context) {
                Poll::Ready(Some(Ok(frame))) => {
                    self.unread = frame.into_data().unwrap_or_default();
                    self.progress_bytes += self.unread.len();
                    if self.progress_bytes >= PROGRESS_BYTES {
                        self.timer = None;
                        self.progress_bytes = 0;
                    }
                }
                Poll::Ready(Some(Err(_))) => return Poll::Ready(Err(ApiError::ClientDisconnected)),
                Poll::Ready(None) if is_incomplete => return Poll::Ready(Err(ApiError::MessageCut)),
                Poll::Ready(None) => self.body = None,
                Poll::Pending if is_incomplete => {
                    let timeout = self.server.options().receive_timeout;
                    let claim = || self.server.limits().claim(Pool::Requests, self.connection.as_ref());
                    let timer = self.timer.get_or_insert_with(|| claim().patience(timeout).boxed());
                    return timer.as_mut().poll(context).map(|()| Err(ApiError::BodyStalled(timeout)));
                }
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    /// Consumes unread bytes up to the end of the current message. Returns the message if it is complete.
    fn take_message(&mut self) -> Result<Option<Bytes>, ApiError> {
        if self.prefix_bytes < PREFIX_BYTES {
            self.reserved = None;
            let taken = (PREFIX_BYTES - self.prefix_bytes).min(self.unread.len());
            self.unread.copy_to_slice(&mut self.prefix[self.prefix_bytes..][..taken]);
            self.prefix_bytes += taken;
            if self.prefix_bytes < PREFIX_BYTES {
                return Ok(None);
            }
            self.begin_message()?;
            if self.waiting.is_some() {
                return Ok(None);
            }
        }
        self.message.reserve_exact(self.length() - self.message.len());
        let taken = (self.length() - self.message.len()).min(self.unread.len());
        self.message.extend_from_slice(&self.unread[..taken]);
        self.unread.advance(taken);
        if self.unread.is_empty() {
            // An empty slice would still keep the connection's buffer in memory.
            self.unread = Bytes::new();
        }
        if self.message.len() < self.length() {
            return Ok(None);
        }
        self.prefix_bytes = 0;
        self.timer = None;
        self.progress_bytes = 0;
        let message = std::mem::take(&mut self.message);
        Ok(Some(if self.prefix[0] == 0 { message.into() } else { self.decompress(&message)? }))
    }

    /// The length in the current prefix.
    fn length(&self) -> usize {
        let [_, length @ ..] = self.prefix;
        u32::from_be_bytes(length) as usize
    }

    /// Checks a complete prefix, and reserves memory for its message.
    fn begin_message(&mut self) -> Result<(), ApiError> {
        self.server.metrics().rpcs.received(self.rpc);
        let length = self.length();
        let limit = self.server.options().receive_bytes();
        if length > limit {
            return Err(ApiError::ReceivedTooLarge { bytes: length as u64, limit });
        }
        match self.prefix[0] {
            0 => {}
            1 if self.is_gzip => {}
            1 => return Err(ApiError::UnexpectedCompression),
            flag => return Err(ApiError::UnknownMessageFlag(flag)),
        }
        // The real size of a compressed message is not known yet.
        let bytes = if self.prefix[0] == 0 { length } else { limit };
        let window = self.server.options().stream_window_bytes();
        if bytes <= knob!(UNCOUNTED_BYTES, 100) {
            return Ok(());
        }
        let mut whole = self.claim(Pool::Requests);
        if whole.try_resize(bytes) {
            self.reserved = Some(whole);
        } else {
            // One window arrives in any case.
            self.reserved = Some(self.claim(Pool::Calls).or_reject(length.min(window))?);
            self.waiting = (bytes > window).then(|| whole.wait_for(bytes).boxed());
        }
        Ok(())
    }

    fn decompress(&mut self, message: &[u8]) -> Result<Bytes, ApiError> {
        let limit = self.server.options().receive_bytes();
        let mut decompressed = Vec::new();
        let read = GzDecoder::new(message).take(limit as u64 + 1).read_to_end(&mut decompressed);
        let length = read.map_err(|error| ApiError::DecompressionFailed(error.to_string()))?;
        if length > limit {
            return Err(ApiError::DecompressedTooLarge { limit });
        }
        self.reserved.iter_mut().for_each(|reserved| reserved.resize(decompressed.capacity()));
        Ok(decompressed.into())
    }

    fn claim(&self, pool: Pool) -> Reservation {
        self.server.limits().claim(pool, self.connection.as_ref())
    }
}

/// Counts the fields of a request, and those in the ops of a txn, up to one more than `most`. Decodes nothing.
pub(super) fn count_fields(message: &[u8], has_ops: bool, most: usize) -> usize {
    // Each with whether it is a txn, or else an op.
    let mut open = vec![(message, true)];
    let mut fields = 0;
    while let Some((mut rest, is_txn)) = open.pop() {
        while let Ok((field, wire_type)) = decode_key(&mut rest) {
            let mut content = rest;
            fields += 1;
            if fields > most || skip_field(wire_type, field, &mut rest, Default::default()).is_err() {
                return fields;
            }
            content = &content[..content.len() - rest.len()];
            if has_ops
                && matches!((is_txn, field), (true, 2 | 3) | (false, 4))
                && decode_varint(&mut content).is_ok()
            {
                open.push((content, !is_txn));
            }
        }
    }
    fields
}

pub(super) fn decode<Q: Message + Default>(message: Bytes) -> Result<Q, ApiError> {
    Q::decode(message).map_err(|error| ApiError::BadProtobuf(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Options;
    use flate2::{Compression, write::GzEncoder};
    use http_body::Frame;
    use prometheus_client::registry::Registry;
    use std::io::Write as _;

    fn message(flag: u8, bytes: &[u8]) -> Vec<u8> {
        let length = u32::try_from(bytes.len()).expect("small");
        [&[flag][..], &length.to_be_bytes(), bytes].concat()
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).expect("in memory");
        encoder.finish().expect("in memory")
    }

    /// The messages of a body that arrives in frames of `frame_bytes`.
    async fn read(body: &[u8], frame_bytes: usize, is_gzip: bool) -> Result<Vec<Bytes>, ApiError> {
        let frame = |bytes: &[u8]| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(bytes)));
        let frames: Vec<_> = body.chunks(frame_bytes).map(frame).collect();
        let body = Body::new(http_body_util::StreamBody::new(stream::iter(frames)));
        let server = ServerContext::new(Options::default(), Registry::default());
        let watch = RpcId::find("/etcdserverpb.Watch/Watch").expect("served");
        let mut requests = Requests::new(body, server, None, watch, is_gzip);
        let mut messages = Vec::new();
        while let Some(message) = poll_fn(|context| requests.poll_message(context)).await? {
            messages.push(message);
        }
        Ok(messages)
    }

    #[tokio::test]
    async fn messages_are_found_in_frames_of_any_size() {
        let messages = [&b"abc"[..], b"", &[7; 256], b""];
        let body = messages.map(|bytes| message(0, bytes)).concat();
        for frame_bytes in 1..=body.len() {
            assert_eq!(read(&body, frame_bytes, false).await.expect("valid"), messages, "{frame_bytes}");
        }
    }

    #[tokio::test]
    async fn a_body_that_ends_within_a_message_is_an_error() {
        let body = message(0, b"abc");
        for length in 1..body.len() {
            assert_eq!(read(&body[..length], 2, false).await, Err(ApiError::MessageCut), "{length}");
        }
    }

    #[tokio::test]
    async fn a_flag_must_fit_the_encoding() {
        assert_eq!(read(&message(1, &gzip(b"")), 100, false).await, Err(ApiError::UnexpectedCompression));
        assert_eq!(read(&message(2, b""), 100, true).await, Err(ApiError::UnknownMessageFlag(2)));
    }

    #[tokio::test]
    async fn compressed_and_plain_messages_may_alternate() {
        let long = vec![b'x'; 100_000];
        let body = [message(1, &gzip(&long)), message(0, b"plain"), message(1, &gzip(b""))].concat();
        for frame_bytes in [1, 6, 50, body.len()] {
            let messages = read(&body, frame_bytes, true).await.expect("valid");
            assert!(messages == [&long[..], b"plain", b""], "in frames of {frame_bytes}");
        }
    }

    #[tokio::test]
    async fn invalid_gzip_data_is_rejected() {
        let whole = gzip(&[b'x'; 1_000]);
        for invalid in [b"plain", &whole[..whole.len() / 2]] {
            let messages = read(&message(1, invalid), 100, true).await;
            assert!(matches!(messages, Err(ApiError::DecompressionFailed(_))), "{messages:?}");
        }
        let messages = read(&message(1, &gzip(&vec![0; 3 << 20])), 100, true).await;
        assert_eq!(messages, Err(ApiError::DecompressedTooLarge { limit: 2 << 20 }));
    }
}
