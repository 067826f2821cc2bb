//! The body of a large HTTP/1.1 response.

use crate::limits::permit::ResponsePermit;
use actix_web::body::{BodySize, MessageBody};
use bytes::Bytes;
use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

/// Size of a piece in bytes.
pub(crate) const PIECE_BYTES: usize = 64 << 10;

/// Sends a response in pieces and holds its permit until the last one. The transport copies each piece into
/// its buffer and asks for the next one only when the buffer has room; a single piece would fill the buffer
/// with the whole response.
pub(crate) struct ResponseBody {
    rest: Bytes,
    permit: ResponsePermit,
}

impl ResponseBody {
    pub const fn new(rest: Bytes, permit: ResponsePermit) -> Self {
        Self { rest, permit }
    }

    /// Returns `None` at the end.
    pub fn next_piece(&mut self, bytes_max: usize) -> Option<Bytes> {
        let size = self.rest.len().min(bytes_max);
        let piece = self.rest.split_to(size);
        (size > 0).then(|| self.permit.attach(piece))
    }
}

impl MessageBody for ResponseBody {
    type Error = Infallible;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.rest.len() as u64)
    }

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, Infallible>>> {
        Poll::Ready(self.next_piece(PIECE_BYTES).map(Ok))
    }
}
