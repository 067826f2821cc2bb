//! The gateway over WebSocket (RFC 6455), which lets pages in browsers send requests while they receive
//! responses. Each message from the client is a part of the request's body, and each line of the response is
//! a message to the client.
//!
//! Nothing is buffered here. Parts of frames are passed on as they arrive, within the limits of any request
//! body, and responses are read at the speed of the client.

use crate::{
    Cors, api::http::cross_origin, limits::connection::Connection, options::Options, runtime::sleep,
};
use actix_web::{
    FromRequest as _, HttpRequest, HttpResponse,
    body::{BodySize, BoxBody, MessageBody as _},
    dev,
    error::PayloadError,
    guard::GuardContext,
    http::{
        StatusCode,
        header::{
            COOKIE, HeaderMap, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
            SEC_WEBSOCKET_VERSION, UPGRADE,
        },
    },
    rt,
    web::Payload,
};
use bytes::{Buf as _, Bytes, BytesMut};
use futures::{FutureExt as _, Stream, StreamExt as _, future::LocalBoxFuture, task::AtomicWaker};
use quorate_core::command::limit::Limit;
use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    io::Cursor,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tungstenite::{
    handshake::derive_accept_key,
    protocol::frame::{
        FrameHeader,
        coding::{CloseCode, Control, Data, OpCode},
    },
};

const VERSION: &str = "13";
/// Clients send this as the first subprotocol and their token as the second.
const BEARER: &str = "Bearer";
const TOKEN_COOKIE: &[u8] = b"token=";
/// Received parts that wait for the reader of the body. Each part is the result of one read from the socket.
pub(crate) const PARTS_AHEAD: usize = 1;
/// Maximum length of a control frame (section 5.5).
const CONTROL_BYTES: u64 = 125;
/// Size of an empty ping.
const PING_BYTES: u64 = 2;
const CLIENT_IS_SILENT: &str = "the WebSocket client does not answer pings or read responses";

/// Whether a request asks for an upgrade to WebSocket.
pub(crate) fn is_upgrade(context: &GuardContext<'_>) -> bool {
    let upgrade = context.head().headers().get(UPGRADE);
    context.head().upgrade()
        && upgrade.is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Returns the token of a page in a browser. Browsers cannot set the header `Authorization`, so the token is
/// in a cookie or in the subprotocol after [`BEARER`].
///
/// Browsers add cookies to connections of any page, so for pages of other sites the cookie counts only if
/// `--cors` lists their origin.
pub(crate) fn token<'a>(headers: &'a HeaderMap, cors: &Cors) -> Option<&'a [u8]> {
    let is_trusted = !cross_origin::is_unlisted(headers, cors);
    let cookies = headers
        .get_all(COOKIE)
        .filter(|_| is_trusted)
        .flat_map(|cookies| cookies.as_bytes().split(|byte| *byte == b';'));
    let mut tokens = cookies.filter_map(|cookie| cookie.trim_ascii().strip_prefix(TOKEN_COOKIE));
    tokens.next().or_else(|| {
        let protocols = headers.get(SEC_WEBSOCKET_PROTOCOL)?.as_bytes();
        Some(protocols.strip_prefix(BEARER.as_bytes())?.trim_ascii_start().strip_prefix(b",")?.trim_ascii())
    })
}

/// Upgrades the connection, and handles the request with `handler`. `has_one_request`: the body ends after
/// the first message.
pub(crate) fn serve(
    options: &Options,
    request: HttpRequest,
    payload: Payload,
    has_one_request: bool,
    handler: impl FnOnce(HttpRequest, Payload) -> LocalBoxFuture<'static, HttpResponse>,
) -> HttpResponse {
    let header = |name| request.headers().get(name);
    let reject = |status, why: &'static str| {
        HttpResponse::build(status).insert_header((SEC_WEBSOCKET_VERSION, VERSION)).body(why)
    };
    let Some(key) = header(SEC_WEBSOCKET_KEY) else {
        return reject(StatusCode::BAD_REQUEST, "the header Sec-WebSocket-Key is missing\n");
    };
    if header(SEC_WEBSOCKET_VERSION).is_none_or(|version| version != VERSION) {
        return reject(
            StatusCode::UPGRADE_REQUIRED,
            "unsupported WebSocket version: only version 13 is supported\n",
        );
    }
    let mut response = HttpResponse::SwitchingProtocols();
    response.upgrade("websocket").insert_header((SEC_WEBSOCKET_ACCEPT, derive_accept_key(key.as_bytes())));
    if header(SEC_WEBSOCKET_PROTOCOL)
        .is_some_and(|protocols| protocols.as_bytes().starts_with(BEARER.as_bytes()))
    {
        response.insert_header((SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER)));
    }
    let (parts, body) = mpsc::channel(PARTS_AHEAD);
    let shared = Rc::new(SharedState::default());
    let connection = request.conn_data::<Connection>().cloned();
    let reader = rt::spawn(read_until_end(
        Rc::clone(&shared),
        payload,
        parts,
        has_one_request,
        connection,
        options.response_timeout,
    ));
    let mut body = dev::Payload::Stream { payload: ReceiverStream::new(body).boxed_local() };
    let body = Payload::from_request(&request, &mut body)
        .now_or_never()
        .expect("the payload is available")
        .expect("every payload is accepted");
    let responding = handler(request, body);
    response.streaming(ResponseMessages {
        shared,
        response: ResponseState::Pending(responding),
        unframed: Bytes::new(),
        payload: Bytes::new(),
        is_in_message: false,
        _reader: AbortOnDropHandle::new(reader),
    })
}

/// State that the reading task shares with the writing one.
#[derive(Default)]
struct SharedState {
    /// Whether anything was received since the last check for silence.
    has_received: Cell<bool>,
    ping: Cell<bool>,
    /// Payload of the latest ping. Earlier pings need no pong (section 5.5.3).
    pong: RefCell<Option<Bytes>>,
    close: Cell<Option<CloseCode>>,
    writer: AtomicWaker,
}

/// Reads frames until the client disconnects or is silent for too long.
async fn read_until_end(
    shared: Rc<SharedState>,
    payload: Payload,
    parts: mpsc::Sender<Result<Bytes, PayloadError>>,
    has_one_request: bool,
    connection: Option<Connection>,
    silence: Duration,
) {
    let code = tokio::select! {
        code = read_frames(&shared, payload, parts, has_one_request) => code,
        () = until_silence(&shared, connection.as_ref(), silence) => {
            if let Some(connection) = connection {
                connection.close_for(Limit::ResponseTimeout, CLIENT_IS_SILENT);
            }
            CloseCode::Away
        }
    };
    shared.close.set(Some(code));
    shared.writer.wake();
}

/// Pings the client at intervals, and returns when an interval passes in which the client sent and read
/// nothing.
async fn until_silence(shared: &SharedState, connection: Option<&Connection>, interval: Duration) {
    let mut before = None;
    loop {
        sleep(interval).await;
        let written = connection.map_or(0, Connection::written_bytes);
        if !shared.has_received.replace(false) && before.is_some_and(|before| written <= before + PING_BYTES)
        {
            return;
        }
        before = Some(written);
        shared.ping.set(true);
        shared.writer.wake();
    }
}

/// Passes messages on to the body, each with a newline at its end.
async fn read_frames(
    shared: &SharedState,
    mut payload: Payload,
    parts: mpsc::Sender<Result<Bytes, PayloadError>>,
    has_one_request: bool,
) -> CloseCode {
    let mut frames = Frames::default();
    let mut parts = Some(parts);
    loop {
        loop {
            match frames.next() {
                Ok(None) => break,
                Ok(Some(Received::Part { mut bytes, is_last })) => {
                    let Some(body) = &parts else { continue };
                    if is_last {
                        bytes.extend_from_slice(b"\n");
                    }
                    if body.send(Ok(bytes.freeze())).await.is_err() || is_last && has_one_request {
                        parts = None;
                    }
                }
                Ok(Some(Received::Ping(bytes))) => {
                    shared.pong.replace(Some(bytes));
                    shared.writer.wake();
                }
                Ok(Some(Received::Pong)) => {}
                Ok(Some(Received::Close)) => return CloseCode::Normal,
                Err(Malformed) => return CloseCode::Protocol,
            }
        }
        let Some(Ok(bytes)) = payload.next().await else { return CloseCode::Away };
        shared.has_received.set(true);
        frames.bytes.extend_from_slice(&bytes);
    }
}

/// Parses frames from the client.
#[derive(Debug, Default)]
struct Frames {
    /// Received bytes that are not yet parsed.
    bytes: BytesMut,
    /// The current frame, and the number of its bytes that are still missing.
    open: Option<(FrameHeader, u64)>,
    /// Bytes of the current frame that were returned.
    returned: usize,
    /// Whether the next data frame must continue a message.
    is_in_message: bool,
}

#[derive(PartialEq, Eq, Debug)]
enum Received {
    /// Part of a message, possibly empty.
    Part {
        bytes: BytesMut,
        is_last: bool,
    },
    Ping(Bytes),
    Pong,
    Close,
}

#[derive(PartialEq, Eq, Debug)]
struct Malformed;

impl Frames {
    /// Returns `None` if more bytes are needed.
    fn next(&mut self) -> Result<Option<Received>, Malformed> {
        if self.open.is_none() {
            let mut cursor = Cursor::new(&self.bytes);
            let Some((header, length)) = FrameHeader::parse(&mut cursor).map_err(|_| Malformed)? else {
                return Ok(None);
            };
            let head_bytes = usize::try_from(cursor.position()).expect("a few bytes");
            self.bytes.advance(head_bytes);
            self.check(&header, length)?;
            self.open = Some((header, length));
            self.returned = 0;
        }
        let Some((header, remaining)) = &mut self.open else { unreachable!("a frame was opened above") };
        let available = usize::try_from(*remaining).unwrap_or(usize::MAX).min(self.bytes.len());
        let is_whole = available as u64 == *remaining;
        if !is_whole && (available == 0 || matches!(header.opcode, OpCode::Control(_))) {
            return Ok(None);
        }
        let mut bytes = self.bytes.split_to(available);
        let mask = header.mask.unwrap_or_default();
        bytes.iter_mut().zip(self.returned..).for_each(|(byte, at)| *byte ^= mask[at % mask.len()]);
        self.returned += available;
        *remaining -= available as u64;
        let received = match header.opcode {
            OpCode::Control(Control::Ping) => Received::Ping(bytes.freeze()),
            OpCode::Control(Control::Close) => Received::Close,
            OpCode::Control(_) => Received::Pong,
            OpCode::Data(_) => {
                self.is_in_message = !(is_whole && header.is_final);
                Received::Part { bytes, is_last: !self.is_in_message }
            }
        };
        if is_whole {
            self.open = None;
        }
        Ok(Some(received))
    }

    fn check(&self, header: &FrameHeader, length: u64) -> Result<(), Malformed> {
        let is_in_order = match header.opcode {
            OpCode::Control(_) => header.is_final && length <= CONTROL_BYTES,
            OpCode::Data(Data::Continue) => self.is_in_message,
            OpCode::Data(_) => !self.is_in_message,
        };
        let is_extended = header.rsv1 || header.rsv2 || header.rsv3;
        if is_in_order && !is_extended && header.mask.is_some() { Ok(()) } else { Err(Malformed) }
    }
}

/// Sends each line of a response as a message.
struct ResponseMessages {
    shared: Rc<SharedState>,
    response: ResponseState,
    /// Bytes of the response that are not yet in a frame.
    unframed: Bytes,
    /// Payload of the current frame, after its header was sent.
    payload: Bytes,
    is_in_message: bool,
    _reader: AbortOnDropHandle<()>,
}

enum ResponseState {
    Pending(LocalBoxFuture<'static, HttpResponse>),
    /// The body, and the number of its remaining bytes if that is known.
    Body(BoxBody, Option<u64>),
    Ended,
    /// A close frame was sent.
    Closed,
}

fn frame(opcode: OpCode, is_final: bool, length: usize) -> Vec<u8> {
    let mut head = Vec::new();
    let header = FrameHeader { is_final, opcode, ..FrameHeader::default() };
    header.format(length as u64, &mut head).expect("writing to a vector cannot fail");
    head
}

impl ResponseMessages {
    fn control(kind: Control, payload: &[u8]) -> Bytes {
        [frame(OpCode::Control(kind), true, payload.len()), payload.to_vec()].concat().into()
    }

    /// Begins the next frame and returns its header.
    fn message(&mut self) -> Bytes {
        let end = self.unframed.iter().position(|byte| *byte == b'\n');
        self.payload = self.unframed.split_to(end.unwrap_or(self.unframed.len()));
        if end.is_some() {
            self.unframed.advance(1);
        }
        let is_final =
            end.is_some() || matches!(self.response, ResponseState::Body(_, Some(0)) | ResponseState::Ended);
        let opcode = OpCode::Data(if self.is_in_message { Data::Continue } else { Data::Text });
        self.is_in_message = !is_final;
        frame(opcode, is_final, self.payload.len()).into()
    }
}

impl Stream for ResponseMessages {
    type Item = Result<Bytes, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if !this.payload.is_empty() {
            return Poll::Ready(Some(Ok(std::mem::take(&mut this.payload))));
        }
        this.shared.writer.register(context.waker());
        if matches!(this.response, ResponseState::Closed) {
            return Poll::Ready(None);
        }
        if let Some(code) = this.shared.close.get() {
            this.response = ResponseState::Closed;
            return Poll::Ready(Some(Ok(Self::control(Control::Close, &u16::from(code).to_be_bytes()))));
        }
        if let Some(bytes) = this.shared.pong.take() {
            return Poll::Ready(Some(Ok(Self::control(Control::Pong, &bytes))));
        }
        if this.shared.ping.take() {
            return Poll::Ready(Some(Ok(Self::control(Control::Ping, &[]))));
        }
        loop {
            if !this.unframed.is_empty() {
                return Poll::Ready(Some(Ok(this.message())));
            }
            match &mut this.response {
                ResponseState::Pending(responding) => {
                    let body = ready!(responding.as_mut().poll(context)).into_body();
                    let remaining = match body.size() {
                        BodySize::Sized(bytes) => Some(bytes),
                        BodySize::None | BodySize::Stream => None,
                    };
                    this.response = ResponseState::Body(body, remaining);
                }
                ResponseState::Body(body, remaining) => match ready!(Pin::new(body).poll_next(context)) {
                    Some(Ok(bytes)) => {
                        *remaining = remaining.map(|remaining| remaining.saturating_sub(bytes.len() as u64));
                        this.unframed = bytes;
                    }
                    _ => this.response = ResponseState::Ended,
                },
                ResponseState::Ended if this.is_in_message => return Poll::Ready(Some(Ok(this.message()))),
                ResponseState::Ended | ResponseState::Closed => {
                    this.response = ResponseState::Closed;
                    return Poll::Ready(Some(Ok(Self::control(
                        Control::Close,
                        &u16::from(CloseCode::Normal).to_be_bytes(),
                    ))));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::ORIGIN;
    use actix_web::test::TestRequest;

    /// A masked frame, as clients send it.
    fn sent(first: u8, payload: &[u8]) -> Vec<u8> {
        let mask = [1, 2, 3, 4];
        let length = u8::try_from(payload.len()).expect("a short one");
        let masked = payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask);
        [first, 0x80 | length].into_iter().chain(mask).chain(masked).collect()
    }

    /// Parses frames from bytes that arrive in chunks of `step`.
    fn received(bytes: &[u8], step: usize) -> Result<Vec<Received>, Malformed> {
        let mut frames = Frames::default();
        let mut all = Vec::new();
        for part in bytes.chunks(step) {
            frames.bytes.extend_from_slice(part);
            while let Some(received) = frames.next()? {
                all.push(received);
            }
        }
        Ok(all)
    }

    #[test]
    fn tokens_are_read_from_cookies_and_subprotocols() {
        let token_of = |given: &[(&'static str, &'static str)]| {
            let mut request = TestRequest::default();
            for header in given {
                request = request.append_header(*header);
            }
            token(request.to_http_request().headers(), &Cors::Any)
                .map(|token| String::from_utf8_lossy(token).into_owned())
        };
        let protocol = |value| ("sec-websocket-protocol", value);
        for value in ["Bearer, a.b", "Bearer,a.b", "Bearer , a.b "] {
            assert_eq!(token_of(&[protocol(value)]), Some("a.b".into()), "{value}");
        }
        assert_eq!(
            token_of(&[protocol("Bearer, a"), ("cookie", "my-token=x; token=b")]),
            Some("b".into()),
            "as in etcd"
        );
        for other in [&[][..], &[protocol("Bearer")], &[protocol("chat, a")], &[("cookie", "tokens=a")]] {
            assert_eq!(token_of(other), None, "{other:?}");
        }
    }

    #[test]
    fn cookies_count_only_for_pages_of_trusted_origins() {
        let named = Cors::Only(["https://b.example".to_owned()].into());
        for (origin, cors, counts) in [
            (None, &Cors::Any, true),
            (Some("https://a.example:2379"), &Cors::Any, true),
            (Some("https://A.example:2379"), &named, true),
            (Some("https://b.example"), &named, true),
            (Some("https://b.example"), &Cors::Any, false),
            (Some("https://a.example"), &Cors::Any, false),
            (Some("null"), &Cors::Any, false),
        ] {
            let mut request = TestRequest::default()
                .insert_header(("Host", "a.example:2379"))
                .insert_header((COOKIE, "token=a"));
            if let Some(origin) = origin {
                request = request.insert_header((ORIGIN, origin));
            }
            let request = request.to_http_request();
            assert_eq!(token(request.headers(), cors).is_some(), counts, "{origin:?} with {cors:?}");
        }
    }

    #[test]
    fn partial_messages_are_passed_on_with_pings_between_frames() {
        let bytes = [
            sent(0x01, b"{\"a\""),
            sent(0x89, b"ping"),
            sent(0x00, b""),
            sent(0x80, b":1}"),
            sent(0x88, b""),
        ]
        .concat();
        for step in 1..=bytes.len() {
            let mut message = Vec::new();
            let mut ends = 0;
            let mut others = Vec::new();
            for received in received(&bytes, step).expect("well-formed") {
                match received {
                    Received::Part { bytes, is_last } => {
                        message.extend_from_slice(&bytes);
                        ends += usize::from(is_last);
                    }
                    other => others.push(other),
                }
            }
            assert_eq!((&message[..], ends), (&b"{\"a\":1}"[..], 1), "{step}");
            assert_eq!(others, [Received::Ping(Bytes::from_static(b"ping")), Received::Close]);
        }
    }

    #[test]
    fn huge_frame_lengths_allocate_no_memory() {
        let mut frames = Frames::default();
        frames.bytes.extend_from_slice(&[
            0x82, 0xff, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, b'a',
        ]);
        assert_eq!(frames.next(), Ok(Some(Received::Part { bytes: BytesMut::from("a"), is_last: false })));
        assert_eq!(frames.next(), Ok(None));
        assert!(frames.bytes.is_empty() && frames.bytes.capacity() < 1 << 10);
    }

    #[test]
    fn protocol_violations_are_errors() {
        let unmasked = vec![0x81, 0x01, b'a'];
        let long_ping = sent(0x89, &[0; 126]);
        for (what, bytes) in [
            ("unmasked", unmasked),
            ("a long ping", long_ping),
            ("a ping in parts", sent(0x09, b"")),
            ("a reserved bit", sent(0xc1, b"")),
            ("a reserved kind", sent(0x83, b"")),
            ("the end of nothing", sent(0x80, b"")),
            ("a message within another", [sent(0x01, b""), sent(0x81, b"")].concat()),
        ] {
            assert_eq!(received(&bytes, usize::MAX), Err(Malformed), "{what}");
        }
    }
}
