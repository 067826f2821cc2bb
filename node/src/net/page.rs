//! Requests a page over HTTP/1.1, for facts that a member does not tell over gRPC.

use http_body_util::{BodyExt as _, Limited};
use hyper::{Request, Response, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};

/// Maximum length of a page.
const PAGE_BYTES_MAX: usize = 64 << 20;

/// Returns the response, with any status. The caller limits the time.
///
/// # Errors
/// The connection fails, or the page is too long.
pub async fn get(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
    path: &str,
    body: String,
) -> io::Result<Response<String>> {
    send(stream, Request::get(path).header(header::HOST, host).body(body).map_err(io::Error::other)?).await
}

/// As [`get`], for any request.
///
/// # Errors
/// As [`get`].
pub async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<String>,
) -> io::Result<Response<String>> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    let read = async move {
        let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        let body = Limited::new(body, PAGE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, String::from_utf8_lossy(&body.to_bytes()).into_owned()))
    };
    futures::join!(read, connection).0
}
