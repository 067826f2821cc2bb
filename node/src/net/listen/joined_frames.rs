//! Joins the frames of large responses into fewer writes. The library for HTTP/2 writes and flushes each frame by
//! itself, and most clients allow only 16 KiB in a frame. The system calls would cost more than a copy.

use bytes::{Buf as _, BytesMut};
use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// After a write of this size, another frame is likely to follow.
const FULL_FRAME_BYTES: usize = 16 << 10;
const JOINED_BYTES_MAX: usize = 128 << 10;

#[derive(Debug)]
pub(super) struct JoinedFrames<T> {
    io: T,
    /// Has no allocation while the connection is idle.
    joined: BytesMut,
    /// Whether the next flush is put off until the next poll of the connection, which flushes again.
    expects_more: bool,
}

impl<T: AsyncWrite + Unpin> JoinedFrames<T> {
    pub fn new(io: T) -> Self {
        Self { io, joined: BytesMut::new(), expects_more: false }
    }

    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.joined.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, &self.joined))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.joined.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for JoinedFrames<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for JoinedFrames<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes = parts.iter().map(|part| part.len()).sum();
        if self.joined.len() + bytes > self.joined.capacity() {
            ready!(self.poll_drain(cx))?;
        }
        if self.joined.is_empty() {
            if !(FULL_FRAME_BYTES..JOINED_BYTES_MAX / 2).contains(&bytes) {
                return Pin::new(&mut self.io).poll_write_vectored(cx, parts);
            }
            self.joined.reserve(JOINED_BYTES_MAX);
        }
        parts.iter().for_each(|part| self.joined.extend_from_slice(part));
        self.expects_more = bytes >= FULL_FRAME_BYTES;
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.expects_more) {
            cx.waker().wake_by_ref();
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_drain(cx))?;
        self.joined = BytesMut::new();
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt as _;

    #[tokio::test]
    async fn only_full_frames_wait_and_only_for_the_next_flush() {
        let mut io = JoinedFrames::new(Vec::new());
        let mut all = Vec::new();
        for (byte, bytes) in (0..).zip([&[9][..], &[20_000; 9], &[9, 20_000, 200_000, 20_000, 0]].concat()) {
            all.resize(all.len() + bytes, byte);
            io.write_all(&all[all.len() - bytes..]).await.unwrap();
            io.flush().await.unwrap();
            assert_eq!(io.io == all, bytes != 20_000);
        }
    }
}
