//! The body of an HTTP/1.1 request while it is received.

use crate::{
    api_error::ApiError,
    limits::{
        Limits, PROGRESS_BYTES,
        pool::{Pool, Reservation},
    },
};
use actix_web::{HttpRequest, http::header::CONTENT_LENGTH, web::Payload};
use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use std::sync::Arc;

/// JSON and forms are larger than the message they describe; base64 alone adds a third.
const TEXT_FACTOR: usize = 2;
/// A body up to this size never waits, as a connection has only one, and a buffer of this size anyway.
const BUFFERED_BYTES: usize = 128 << 10;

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

struct Reserved(BytesMut, #[expect(dead_code, reason = "held for its drop")] Reservation);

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
        Ok(Bytes::from_owner(Reserved(body.bytes, reserved)))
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
        if bytes > BUFFERED_BYTES && self.reserved.is_none() {
            let length =
                self.request.headers().get(CONTENT_LENGTH).filter(|_| !self.request.head().upgrade());
            let length = length.and_then(|length| length.to_str().ok()?.parse().ok()).unwrap_or(most);
            let length = length.clamp(bytes, most);
            self.reserved = Some(claim().wait_for(length).await);
            self.patience = None;
            self.bytes.reserve(length - self.bytes.len());
        }
        self.progress_bytes += chunk.len();
        self.bytes.extend_from_slice(&chunk);
        Ok(true)
    }
}
