//! The HTTP on the peer port. Each connection begins with an upgrade (RFC 9110, section 7.8), so that it passes
//! HTTP proxies. Like etcd, the port also serves `/version` and `/members`.

use super::{end::End, frame::FrameReader};
use crate::{net::Stream, url::Url};
use httparse::{EMPTY_HEADER, Request, Response};
use tokio::io::AsyncWriteExt as _;

/// The first bytes that a member sends.
pub(crate) const PEER_REQUEST: &str = "GET /quorate/peer ";
const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: quorate\r\n\r\n";
/// Proxies add headers of their own.
const HEADERS_MAX: usize = 100;

/// The purpose of a connection to the peer port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// The connection is upgraded, and the protocol between members follows.
    Peer,
    Version,
    Members,
}

/// Upgrades a connection to the member at `url`.
pub(super) async fn request(stream: &mut Stream, reader: &mut FrameReader, url: &Url) -> Result<(), End> {
    send(stream, format!("{PEER_REQUEST}HTTP/1.1\r\nHost: {}\r\n{UPGRADE}", url.authority())).await?;
    let parse = |bytes: &[u8]| {
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut response = Response::new(&mut headers);
        Ok((response.parse(bytes)?, response.code.unwrap_or_default()))
    };
    match reader.read_head(stream, parse).await? {
        101 => Ok(()),
        status => Err(End::Status(status)),
    }
}

/// Reads the request of an accepted connection. The caller sends a page with [`respond`].
pub(super) async fn accept(stream: &mut Stream, reader: &mut FrameReader) -> Result<Purpose, End> {
    let parse = |bytes: &[u8]| {
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut request = Request::new(&mut headers);
        let status = request.parse(bytes)?;
        let has = |name: &str| request.headers.iter().any(|header| header.name.eq_ignore_ascii_case(name));
        let purpose = match request.method.zip(request.path.and_then(|path| path.split('?').next())) {
            Some(("GET", "/version")) => Some(Purpose::Version),
            // Browsers always send this header. A page could otherwise read the list by DNS rebinding.
            Some(("GET", "/members")) if !has("accept-language") => Some(Purpose::Members),
            _ => bytes.starts_with(PEER_REQUEST.as_bytes()).then_some(Purpose::Peer),
        };
        Ok((status, (purpose, has("upgrade"))))
    };
    let (status, reason) = match reader.read_head(stream, parse).await? {
        (Some(Purpose::Peer), true) => {
            send(stream, format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}")).await?;
            return Ok(Purpose::Peer);
        }
        (Some(Purpose::Peer), false) => (
            "426 Upgrade Required",
            "a proxy between the members has removed the header Upgrade; let it pass on that header, or forward \
             plain TCP",
        ),
        (Some(page), _) => return Ok(page),
        (None, _) => (
            "404 Not Found",
            "received an HTTP request, but this endpoint is for members only; clients must use \
             --listen-client-urls, and a member of etcd cannot be in this cluster",
        ),
    };
    // The reason matters more than a failure to send it.
    let _ = respond(stream, status, &serde_json::json!({ "message": reason }).to_string()).await;
    Err(End::Foreign(reason))
}

/// Sends a response with JSON, and closes the connection.
pub(super) async fn respond(stream: &mut Stream, status: &str, json: &str) -> Result<(), End> {
    let headers =
        format!("Content-Type: application/json\r\nContent-Length: {}\r\nConnection: close", json.len());
    send(stream, format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{json}")).await?;
    // The other side may have read the response and closed the connection already.
    let _ = stream.shutdown().await;
    Ok(())
}

async fn send(stream: &mut Stream, text: String) -> Result<(), End> {
    stream.write_all(text.as_bytes()).await?;
    Ok(stream.flush().await?)
}
