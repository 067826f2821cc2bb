//! An HTTP/1.1 client for transfers of any length. It limits the time without progress, not the time of a request.
//!
//! It uses no proxy and follows no redirect, because the credentials of a machine come over plain HTTP.

use super::{Stream, resolver::tcp_connector};
use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use http_body_util::BodyExt as _;
use hyper::{Request, Response, Uri, body::Body};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connected, Connection},
    },
    rt::{TokioExecutor, TokioIo},
};
use socket2::SockRef;
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep, timeout},
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};
use tower::{BoxError, ServiceExt as _};

const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// The kernel takes no more data while it has this much to send. Otherwise, it would take megabytes at once, and their
/// slow way to the server would look like a server that does not answer.
const UNSENT_BYTES: u32 = 64 << 10;

/// Keeps connections open for later requests. Clones share them.
#[derive(Clone, Debug)]
pub struct HttpClient<B>(Client<Connector, B>);

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static> HttpClient<B> {
    /// A request fails if its connection neither sends nor receives data for `stall`.
    #[must_use]
    pub fn new(tls: ClientConfig, stall: Duration) -> Self {
        let connector = Connector { tls: Arc::new(tls), stall };
        // An idle connection makes no progress either, so it must not be used shortly before it fails.
        Self(Client::builder(TokioExecutor::new()).pool_idle_timeout(stall / 2).build(connector))
    }

    /// Returns the response, with any status. `error` converts the errors, also those of the response's body.
    ///
    /// # Errors
    /// The connection fails or stalls.
    pub async fn send<E: 'static>(
        &self,
        request: Request<B>,
        error: fn(BoxError) -> E,
    ) -> Result<Response<impl Body<Data = Bytes, Error = E> + Send + Sync + use<B, E>>, E> {
        let response = self.0.request(request).await.map_err(|failed| error(failed.into()))?;
        Ok(response.map(|body| body.map_err(move |failed| error(failed.into()))))
    }
}

#[derive(Clone, Debug)]
struct Connector {
    tls: Arc<ClientConfig>,
    stall: Duration,
}

impl Connector {
    async fn connect(self, url: Uri) -> Result<TokioIo<Watched>, BoxError> {
        let Self { tls, stall } = self;
        let scheme = url.scheme_str().filter(|scheme| ["http", "https"].contains(scheme));
        let is_secure = scheme.ok_or("the URL must begin with http:// or https://")? == "https";
        let mut connector = tcp_connector();
        connector.set_connect_timeout(Some(CONNECT_LIMIT));
        let tcp = connector.oneshot(url.clone()).await?.into_inner();
        // Some sandboxes lack this option.
        let _ = SockRef::from(&tcp).set_tcp_notsent_lowat(UNSENT_BYTES);
        let stream = if is_secure {
            let host =
                ServerName::try_from(url.host().unwrap_or_default().trim_matches(['[', ']']).to_owned())?;
            let handshake = timeout(stall, TlsConnector::from(tls).connect(host, tcp));
            Stream::Right(Box::new(Box::pin(handshake).await.map_err(|_| stalled(stall))??.into()))
        } else {
            Stream::Left(tcp)
        };
        Ok(TokioIo::new(Watched { stream, stall, end: Box::pin(sleep(stall)) }))
    }
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Watched>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        self.clone().connect(url).boxed()
    }
}

fn stalled(stall: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no data was sent or received for {stall:?}"))
}

/// A connection that fails after a time without progress in either direction.
#[derive(Debug)]
struct Watched {
    stream: Stream,
    stall: Duration,
    end: Pin<Box<Sleep>>,
}

impl Watched {
    fn or_stalled<T>(
        &mut self,
        context: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            return polled;
        }
        ready!(self.end.as_mut().poll(context));
        Poll::Ready(Err(stalled(self.stall)))
    }

    fn progress<T>(&mut self, context: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.end.as_mut().reset(Instant::now() + self.stall);
        }
        self.or_stalled(context, polled)
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.progress(context, polled)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.progress(context, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(context);
        self.or_stalled(context, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_shutdown(context);
        self.or_stalled(context, polled)
    }
}

impl Connection for Watched {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::tls::cryptography;
    use http_body_util::Full;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpSocket,
    };
    use tokio_rustls::rustls::RootCertStore;

    const STALL: Duration = Duration::from_secs(1);
    /// Each direction has this many pieces. Their pauses add up to more than [`STALL`].
    const PIECES: usize = 30;
    const PIECE_BYTES: usize = 64 << 10;
    const PAUSE: Duration = Duration::from_millis(50);

    /// Sends a request to a slow server, which stalls after this many pieces of both directions.
    async fn transfer(stalls_after: usize) -> Result<usize, String> {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(PIECE_BYTES as u32).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(1).unwrap();
        let url = format!("http://{}/object", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut client, _) = listener.accept().await?;
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(client.read_u8().await?);
            }
            let mut piece = vec![0; PIECE_BYTES];
            for number in 0..stalls_after {
                sleep(PAUSE).await;
                if number < PIECES {
                    client.read_exact(&mut piece).await?;
                    continue;
                } else if number == PIECES {
                    let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", PIECES * PIECE_BYTES);
                    client.write_all(head.as_bytes()).await?;
                }
                client.write_all(&piece).await?;
            }
            std::future::pending::<io::Result<()>>().await
        });
        let tls = ClientConfig::builder_with_provider(Arc::new(cryptography()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let request = Request::put(url).body(Full::new(Bytes::from(vec![0; PIECES * PIECE_BYTES]))).unwrap();
        let response =
            HttpClient::new(tls, STALL).send(request, |error| crate::client::root_cause(&*error)).await?;
        Ok(response.into_body().collect().await?.to_bytes().len())
    }

    #[actix_rt::test]
    async fn a_slow_transfer_succeeds_and_a_stalled_one_fails() {
        let stalled = || Err(stalled(STALL).to_string());
        let results = futures::future::join_all([2 * PIECES, 1, PIECES, PIECES + 1].map(transfer)).await;
        assert_eq!(results, [Ok(PIECES * PIECE_BYTES), stalled(), stalled(), stalled()]);
    }
}
