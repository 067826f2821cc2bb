//! The byte stream of a client connection, after its protocol was detected.

use super::{
    authority::AuthorityFilter,
    limiter::{Activity, IDLE_LONGEST},
    ping_limit::PingLimit,
};
use bytes::{Buf, Bytes};
use quorate_core::command::limit::Limit;
use quorate_web::{Connection, remote_addr};
use std::{
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// Minimum buffer for a read of frames that are inspected.
const READ_BYTES: usize = 32 << 10;

/// Time for a client to read the GOAWAY frame. Closing a socket with unread bytes would discard the frame.
const GOAWAY_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for the headers of an HTTP/2 request, from their first byte.
pub(crate) const HEADERS_TIMEOUT: Duration = Duration::from_secs(10);
const HEADERS_TIMED_OUT: &str = "the client did not finish the headers of a request in time";
/// The beginning of the response that reports a header timeout over HTTP/1.1. No other response has this
/// status.
const TIMEOUT_STATUS: &[u8] = b"HTTP/1.1 408 ";
const TOO_MANY_PINGS: &str = "the client sends keepalive pings too often (--grpc-keepalive-min-time)";

/// A connection without or with TLS.
pub(super) type Stream<T> = Either<T, Box<TlsStream<Rewound<T>>>>;

/// A socket that returns the bytes of the protocol detection again.
#[derive(Debug)]
pub struct Rewound<T> {
    seen: Bytes,
    io: T,
}

impl<T> Rewound<T> {
    pub(super) const fn new(seen: Bytes, io: T) -> Self {
        Self { seen, io }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Rewound<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.seen.is_empty() {
            return Pin::new(&mut self.io).poll_read(cx, buffer);
        }
        let taken = self.seen.len().min(buffer.remaining());
        buffer.put_slice(&self.seen.split_to(taken));
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Rewound<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bytes)
    }
    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

/// A client connection with its limits.
#[derive(Debug)]
pub struct ClientIo<T> {
    io: Stream<T>,
    /// Bytes that were read during the protocol detection. Always empty for HTTP/2.
    seen: Bytes,
    http2: Option<Http2>,
    /// Limits the resources of the connection, and can end it.
    connection: Connection,
    activity: Arc<Activity>,
}

/// Filters and limits for HTTP/2.
#[derive(Debug)]
struct Http2 {
    filter: AuthorityFilter,
    /// `None`: pings are not limited.
    pings: Option<PingLimit>,
    /// After GOAWAY was sent: the time at which the connection is closed. Until then, received bytes are
    /// discarded.
    close_at: Option<Pin<Box<Sleep>>>,
    /// The deadline for incomplete headers.
    headers_until: Option<Pin<Box<Sleep>>>,
}

impl Http2 {
    /// Processes received bytes.
    fn advance(&mut self) {
        let pings = &mut self.pings;
        self.filter.advance(|head| {
            if let Some(pings) = pings {
                pings.received(head, Instant::now);
            }
        });
        self.headers_until = self
            .filter
            .is_partial()
            .then(|| self.headers_until.take().unwrap_or_else(|| Box::pin(sleep(HEADERS_TIMEOUT))));
    }
}

impl<T> ClientIo<T> {
    pub(super) fn http1(io: Stream<T>, seen: Bytes, connection: Connection, activity: Arc<Activity>) -> Self {
        Self { io, seen, http2: None, connection, activity }
    }

    pub(super) fn http2(
        io: Stream<T>,
        seen: &[u8],
        pings: Option<PingLimit>,
        connection: Connection,
        activity: Arc<Activity>,
    ) -> Self {
        let mut filter = AuthorityFilter::after(super::PREFACE.len());
        filter.incoming().extend_from_slice(seen);
        let mut http2 = Http2 { filter, pings, close_at: None, headers_until: None };
        http2.advance();
        Self { io, seen: Bytes::new(), http2: Some(http2), connection, activity }
    }

    pub(super) const fn connection(&self) -> &Connection {
        &self.connection
    }

    fn log_closed(&self, why: &str) {
        // The limiter logs one line for many of these connections.
        if why == IDLE_LONGEST {
            return;
        }
        let address = remote_addr(self.connection.address());
        let certificate = self.connection.origin().certificate_name.as_deref();
        tracing::warn!(
            target: "quorate", remote_addr = address, certificate, error = why,
            "closed connection on client endpoint"
        );
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for ClientIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if let Poll::Ready(why) = this.connection.poll_close(cx) {
            this.log_closed(why);
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, why)));
        }
        if let Some(http2) = &mut this.http2 {
            let read = ready!(http2.poll_read(&mut this.io, &this.connection, cx, buffer));
            this.activity.touch();
            return Poll::Ready(read);
        }
        if this.seen.is_empty() {
            let before = buffer.filled().len();
            let read = ready!(Pin::new(&mut this.io).poll_read(cx, buffer));
            this.activity.touch();
            if read.is_err() || (buffer.filled().len() == before && buffer.remaining() > 0) {
                this.connection.mark_disconnected();
            }
            return Poll::Ready(read);
        }
        let taken = this.seen.len().min(buffer.remaining());
        buffer.put_slice(&this.seen[..taken]);
        this.seen.advance(taken);
        Poll::Ready(Ok(()))
    }
}

impl Http2 {
    fn poll_read<T: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        io: &mut T,
        connection: &Connection,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let too_many = || Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, TOO_MANY_PINGS)));
        loop {
            if let Some(close_at) = &mut self.close_at {
                self.filter.incoming().clear();
                if close_at.as_mut().poll(cx).is_ready() {
                    return too_many();
                }
            } else if let Some(pings) = self.pings.as_ref().filter(|pings| pings.is_exceeded()) {
                connection.rejected(Limit::Pings);
                let is_sent = pings.goaway().is_some_and(|frame| {
                    let written = Pin::new(&mut *io).poll_write(cx, &frame);
                    matches!(written, Poll::Ready(Ok(bytes)) if bytes == frame.len())
                        && !matches!(Pin::new(&mut *io).poll_flush(cx), Poll::Ready(Err(_)))
                });
                if !is_sent {
                    return too_many();
                }
                self.filter.outgoing().clear();
                self.close_at = Some(Box::pin(sleep(GOAWAY_TIMEOUT)));
                continue;
            } else if !self.filter.outgoing().is_empty() {
                break;
            }
            self.filter.incoming().reserve(READ_BYTES);
            let Poll::Ready(read) = pin!(io.read_buf(self.filter.incoming())).poll(cx) else {
                // Checked only when there is nothing to read: while the server does not read, complete
                // headers may be waiting in the socket.
                if self.headers_until.as_mut().is_some_and(|until| until.as_mut().poll(cx).is_ready()) {
                    self.headers_until = None;
                    connection.close_for(Limit::HeadersTimeout, HEADERS_TIMED_OUT);
                }
                return Poll::Pending;
            };
            let read = read?;
            if read == 0 {
                // An incomplete frame is discarded.
                return Poll::Ready(Ok(()));
            }
            connection.count_grpc(read, 0);
            if self.close_at.is_none() {
                self.advance();
            }
        }
        let taken = self.filter.outgoing().len().min(buffer.remaining());
        buffer.put_slice(&self.filter.outgoing()[..taken]);
        self.filter.outgoing().advance(taken);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> ClientIo<T> {
    fn write(
        &mut self,
        parts: &[io::IoSlice<'_>],
        write: impl FnOnce(Pin<&mut Stream<T>>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if let Some(why) = self.connection.close_reason() {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, why)));
        }
        let written = write(Pin::new(&mut self.io));
        if let Poll::Ready(Ok(bytes)) = written {
            self.connection.wrote(bytes);
            self.activity.touch();
            if let Some(http2) = &mut self.http2 {
                self.connection.count_grpc(0, bytes);
                if let Some(pings) = &mut http2.pings {
                    pings.sent(parts, bytes);
                }
            } else if parts.first().is_some_and(|part| part.starts_with(TIMEOUT_STATUS)) {
                self.connection.rejected(Limit::HeadersTimeout);
                self.log_closed(HEADERS_TIMED_OUT);
            }
        }
        written
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ClientIo<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.write(&[io::IoSlice::new(bytes)], |io| io.poll_write(cx, bytes))
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The socket is closed next, which also ends the stream.
        if self.connection.is_disconnected() && matches!(self.io, Stream::Left(_)) {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.write(bytes, |io| io.poll_write_vectored(cx, bytes))
    }
    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
