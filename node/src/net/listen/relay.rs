//! Passes the requests of an HTTP/2 connection that are no RPCs to the server for HTTP/1.1.
//!
//! A client that offers both protocols in its TLS handshake gets HTTP/2, because it may need gRPC. Browsers and curl
//! offer both, too. Each of their requests goes through a pipe in memory, so all rules and limits of HTTP/1.1 apply.

use http_body_util::{BodyExt as _, StreamBody};
use hyper::{
    Request, Response, Version,
    body::{Bytes, Frame, Incoming},
    client::conn::http1,
    header::{CONTENT_TYPE, COOKIE, HOST, HeaderValue},
};
use hyper_util::rt::TokioIo;
use std::io;
use tokio::{
    io::{DuplexStream, duplex},
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;

/// The content type of each RPC begins with this.
pub(super) const GRPC: &str = "application/grpc";
/// Unread bytes in each direction of a pipe.
const PIPE_BYTES: usize = 16 << 10;

#[derive(Clone, Debug)]
pub(super) struct Relay(mpsc::Sender<DuplexStream>);

impl Relay {
    /// Also returns the server's ends of the pipes, until the last clone is dropped.
    pub fn new() -> (Self, ReceiverStream<DuplexStream>) {
        let (sender, pipes) = mpsc::channel(1);
        (Self(sender), pipes.into())
    }

    pub fn is_grpc(request: &Request<Incoming>) -> bool {
        let kind = request.headers().get(CONTENT_TYPE).and_then(|kind| kind.as_bytes().get(..GRPC.len()));
        kind.is_some_and(|kind| kind.eq_ignore_ascii_case(GRPC.as_bytes()))
    }

    /// Dropping the future or the body of the response closes the pipe, which cancels the request.
    pub async fn send(self, request: Request<Incoming>) -> io::Result<Response<Incoming>> {
        let (near, far) = duplex(PIPE_BYTES);
        self.0.send(far).await.map_err(io::Error::other)?;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(near)).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        let request = as_http1(request).map_err(io::Error::other)?;
        sender.send_request(request.map(read_to_end)).await.map_err(io::Error::other)
    }
}

/// Discards the rest of a body that the server does not read. Otherwise the library would reset the stream after an
/// early response, and some releases of curl would then report the reset in place of the response.
fn read_to_end(mut body: Incoming) -> StreamBody<ReceiverStream<hyper::Result<Frame<Bytes>>>> {
    let (sender, frames) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Some(frame) = body.frame().await {
            let has_failed = frame.is_err();
            let _ = sender.send(frame).await;
            if has_failed {
                break;
            }
        }
    });
    StreamBody::new(frames.into())
}

/// RFC 9113, sections 8.2.3 and 8.3.1.
fn as_http1<B>(request: Request<B>) -> Result<Request<B>, hyper::http::Error> {
    let (mut head, body) = request.into_parts();
    if let Some(authority) = head.uri.authority() {
        head.headers.insert(HOST, authority.as_str().try_into()?);
    }
    let cookies: Vec<&[u8]> = head.headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1 {
        let joined = cookies.join(&b"; "[..]);
        head.headers.insert(COOKIE, joined.try_into()?);
    }
    head.uri = head.uri.path_and_query().cloned().map(Into::into).unwrap_or_default();
    head.version = Version::HTTP_11;
    Ok(Request::from_parts(head, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_gets_a_host_and_one_header_with_cookies() {
        let request = Request::get("https://db.test:2379/v2/keys?wait=true").version(Version::HTTP_2);
        let request =
            as_http1(request.header(COOKIE, "a=1").header(COOKIE, "b=2").body(()).unwrap()).unwrap();
        assert_eq!(request.uri(), "/v2/keys?wait=true");
        assert_eq!(request.headers()[HOST], "db.test:2379");
        assert_eq!(request.headers().get_all(COOKIE).iter().collect::<Vec<_>>(), ["a=1; b=2"]);
    }
}
