//! The body of an HTTP/1.1 request while it is received.

use crate::{
    api_error::ApiError,
    limits::{
        Limits, PROGRESS_BYTES, UNCOUNTED_BYTES, UNCOUNTED_FIELDS,
        connection::Connection,
        pool::{Pool, Reservation},
    },
};
use actix_web::{HttpRequest, http::header::CONTENT_LENGTH, web::Payload};
use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use std::sync::Arc;

/// JSON and forms are larger than the message they describe; base64 alone adds a third.
const TEXT_FACTOR: usize = 2;
/// A body up to this size never waits, as a connection has only one, and a buffer of this size anyway. That of a
/// stranger counts earlier, because anybody can open many connections.
pub(super) const BUFFERED_BYTES: usize = 128 << 10;
/// The memory that a string in a list needs once it is parsed, apart from its text.
const ELEMENT_BYTES: usize = 100;
/// An error of the parser may quote a whole string of the request. Only its two ends are kept, each of this length.
const QUOTED_BYTES: usize = 200;

/// Whether the body may be large enough to count in a share.
pub(crate) fn may_be_counted(request: &HttpRequest) -> bool {
    announced_bytes(request).is_none_or(|bytes| bytes > UNCOUNTED_BYTES)
}

fn announced_bytes(request: &HttpRequest) -> Option<usize> {
    let length = request.headers().get(CONTENT_LENGTH).filter(|_| !request.head().upgrade());
    length?.to_str().ok()?.parse().ok()
}

/// Describes invalid JSON briefly.
pub(crate) fn json_error(error: &serde_json::Error) -> String {
    let text = error.to_string();
    if text.len() <= 2 * QUOTED_BYTES {
        return text;
    }
    let [front, back] = [QUOTED_BYTES, text.len() - QUOTED_BYTES].map(|at| text.floor_char_boundary(at));
    format!("{}...{}", &text[..front], &text[back..])
}

/// Receives a body within the limits on bytes and time. While it waits for memory, TCP holds the client back.
pub(crate) struct Body<'a> {
    request: &'a HttpRequest,
    payload: Payload,
    limits: &'a Arc<Limits>,
    /// Received bytes that the reader has not removed yet.
    pub bytes: BytesMut,
    reserved: Option<Reservation>,
    /// Runs while the body is partly received.
    patience: Option<BoxFuture<'static, ()>>,
    /// Bytes received since `patience` began.
    progress_bytes: usize,
}

struct Reserved(Bytes, #[expect(dead_code, reason = "held for its drop")] Reservation);

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl<'a> Body<'a> {
    pub fn new(request: &'a HttpRequest, payload: Payload, limits: &'a Arc<Limits>) -> Self {
        Self {
            request,
            payload,
            limits,
            bytes: BytesMut::new(),
            reserved: None,
            patience: None,
            progress_bytes: 0,
        }
    }

    /// The result holds the memory for the text and for its parsed form, so keep it until the response.
    pub async fn read_all(
        request: &'a HttpRequest,
        payload: Payload,
        limits: &'a Arc<Limits>,
    ) -> Result<Bytes, ApiError> {
        let mut body = Self::new(request, payload, limits);
        while body.read_more().await? {}
        let Some(mut reserved) = body.reserved else { return Ok(body.bytes.freeze()) };
        reserved.resize(2 * body.bytes.len());
        Ok(Bytes::from_owner(Reserved(body.bytes.freeze(), reserved)))
    }

    /// As [`Self::read_all`], for JSON that serde parses into structs. The elements of its lists count, too.
    pub async fn read_json(
        request: &'a HttpRequest,
        payload: Payload,
        limits: &'a Arc<Limits>,
    ) -> Result<Bytes, ApiError> {
        let body = Self::read_all(request, payload, limits).await?;
        // The control character DEL is no element, but an error would quote it with six bytes.
        let elements = memchr::memchr2_iter(b',', 0x7f, &body).count();
        let most = limits.options.fields_max();
        if elements > most {
            return Err(ApiError::BadJson(format!(
                "the request has more than {most} values; send fewer at once"
            )));
        }
        if elements <= UNCOUNTED_FIELDS {
            return Ok(body);
        }
        let parsed = limits.claim(Pool::Txns, request.conn_data()).wait_for(elements * ELEMENT_BYTES).await;
        Ok(Bytes::from_owner(Reserved(body, parsed)))
    }

    /// Waits for the next bytes; returns `false` at the end of the body.
    pub async fn read_more(&mut self) -> Result<bool, ApiError> {
        let timeout = self.limits.options.receive_timeout;
        let limit = self.limits.options.receive_bytes();
        let claim = || self.limits.claim(Pool::Requests, self.request.conn_data());
        if self.bytes.is_empty() {
            self.bytes = BytesMut::new();
            self.reserved = None;
        }
        if self.bytes.is_empty() || self.progress_bytes >= PROGRESS_BYTES {
            self.patience = None;
            self.progress_bytes = 0;
        }
        let stalled = async { self.patience.get_or_insert_with(|| claim().patience(timeout).boxed()).await };
        let chunk = tokio::select! {
            biased;
            chunk = self.payload.next() => chunk,
            () = stalled, if !self.bytes.is_empty() => return Err(ApiError::BodyStalled(timeout)),
        };
        let Some(chunk) = chunk else { return Ok(false) };
        let chunk = chunk.map_err(|error| ApiError::BadJson(error.to_string()))?;
        let bytes = self.bytes.len() + chunk.len();
        let most = limit.saturating_mul(TEXT_FACTOR);
        if bytes > most {
            return Err(ApiError::ReceivedTooLarge { bytes: bytes as u64, limit });
        }
        let connection = self.request.conn_data();
        let is_stranger = connection.is_some_and(Connection::is_stranger);
        if bytes > if is_stranger { UNCOUNTED_BYTES } else { BUFFERED_BYTES } && self.reserved.is_none() {
            let length = announced_bytes(self.request).unwrap_or(most).clamp(bytes, most);
            let mut reserved = claim();
            if !reserved.try_resize(length) {
                // The buffers of the connection fill while it waits.
                let buffers = || self.limits.claim(Pool::Calls, connection).or_reject(2 * BUFFERED_BYTES);
                let _buffers = is_stranger.then(buffers).transpose()?;
                reserved = reserved.wait_for(length).await;
            }
            self.reserved = Some(reserved);
            self.patience = None;
            self.bytes.reserve(length - self.bytes.len());
        }
        self.progress_bytes += chunk.len();
        self.bytes.extend_from_slice(&chunk);
        Ok(true)
    }
}
