//! Joins the frames of responses into fewer writes. The library for HTTP/2 writes and flushes each frame with 256 bytes
//! or more by itself, and most clients allow only 16 KiB in a frame. The system calls would cost more than a copy.

use bytes::{Buf as _, BytesMut};
use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A frame of this size is probably a part of a large response.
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
        if self.joined.len() + bytes > JOINED_BYTES_MAX {
            ready!(self.poll_drain(cx))?;
        }
        // The library passes the data of such a frame as a part of its own, and takes the next frame after a flush.
        let expects_more = parts.len() > 1 || bytes >= FULL_FRAME_BYTES;
        if self.joined.is_empty() {
            if !expects_more || bytes >= JOINED_BYTES_MAX / 2 {
                return Pin::new(&mut self.io).poll_write_vectored(cx, parts);
            }
            self.joined.reserve(if bytes < FULL_FRAME_BYTES { FULL_FRAME_BYTES } else { JOINED_BYTES_MAX });
        }
        parts.iter().for_each(|part| self.joined.extend_from_slice(part));
        self.expects_more = expects_more;
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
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
    use bytes::Bytes;
    use tokio::io::AsyncWriteExt as _;
    use tokio_util::io::InspectWriter;

    #[tokio::test]
    async fn of_single_parts_only_full_frames_wait_and_only_for_the_next_flush() {
        let mut io = JoinedFrames::new(Vec::new());
        let mut all = Vec::new();
        for (byte, bytes) in (0..).zip([&[9][..], &[20_000; 9], &[9, 20_000, 200_000, 20_000, 0]].concat()) {
            all.resize(all.len() + bytes, byte);
            io.write_all(&all[all.len() - bytes..]).await.unwrap();
            io.flush().await.unwrap();
            assert_eq!(io.io == all, bytes != 20_000);
        }
    }

    #[tokio::test]
    async fn responses_that_are_ready_together_leave_in_one_write() {
        let (client, server) = tokio::io::duplex(1 << 20);
        let (writes, written) = std::sync::mpsc::channel();
        let (reading, writing) = tokio::io::split(server);
        let writing = InspectWriter::new(writing, move |bytes: &[u8]| writes.send(bytes.len()).unwrap());
        let server = JoinedFrames::new(tokio::io::join(reading, writing));
        let (mut calls, connection) = h2::client::handshake(client).await.unwrap();
        let _responses = [(); 10].map(|()| calls.send_request(hyper::Request::new(()), true).unwrap());
        tokio::spawn(connection);
        let mut server = h2::server::handshake(server).await.unwrap();
        let mut accepted = Vec::new();
        while accepted.len() < 10 {
            accepted.push(server.accept().await.unwrap().unwrap());
        }
        for (_, respond) in &mut accepted {
            let mut body = respond.send_response(hyper::Response::new(()), false).unwrap();
            body.send_data(Bytes::from_static(&[7; 1_000]), true).unwrap();
        }
        tokio::spawn(async move { server.accept().await });
        let first = loop {
            tokio::task::yield_now().await;
            if let Some(bytes) = written.try_iter().find(|bytes| *bytes >= 1_000) {
                break bytes;
            }
        };
        assert!(first > 10_000, "the first write has only {first} bytes");
    }
}
