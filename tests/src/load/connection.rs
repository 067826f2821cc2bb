//! The gRPC connection of the load generator.
//!
//! Clients and servers share the processors, so an expensive client would hide differences between servers.
//! This one writes HTTP/2 frames (RFC 9113) itself: the headers of a call are seven bytes, and all calls that
//! are ready leave in one system call. It has no compression and no padding.

use crate::secured::caller::Caller;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use std::{
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_util::task::AbortOnDropHandle;

pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
pub const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
pub const LOCK: &str = "/v3lockpb.Lock/Lock";
pub const UNLOCK: &str = "/v3lockpb.Lock/Unlock";

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD_BYTES: usize = 9;
const FRAME_BYTES_MAX: usize = 16_384;
const MESSAGE_HEAD_BYTES: usize = 5;
const READ_BYTES: usize = 256 << 10;
/// The flow-control window before any settings.
const FIRST_WINDOW: u32 = 65_535;
/// The window for responses: the largest that etcd's Go client grows to.
const WINDOW: u32 = 16 << 20;

// Types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
// Flags of frames.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED_OR_PRIORITY: u8 = 0x28;

const SETTING_WINDOW: u16 = 4;
const ERROR_CANCEL: u32 = 8;

/// The reason why a call failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure(pub String);

impl<T: Into<String>> From<T> for Failure {
    fn from(reason: T) -> Self {
        Self(reason.into())
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Failure {}

/// One connection to a member. It is closed when it is dropped.
#[derive(Debug)]
pub struct Connection {
    state: Shared,
    _driver: AbortOnDropHandle<()>,
}

/// An open call. It is cancelled when it is dropped.
#[derive(Debug)]
pub struct Call<'a> {
    state: &'a Shared,
    id: u32,
}

impl Connection {
    /// Returns when the server has sent its settings: etcd accepts connections before it serves them.
    pub async fn open(address: &str) -> Result<Self, Failure> {
        Self::open_as(address, None).await
    }

    /// Like [`Self::open`], with TLS if there is a caller. The caller must offer the protocol `h2`.
    pub async fn open_as(address: &str, caller: Option<&Caller>) -> Result<Self, Failure> {
        let open = async {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            let state = State { has_tls: caller.is_some(), ..State::new(address) };
            match caller {
                Some(caller) => {
                    let socket = Box::pin(caller.handshake(socket)).await?;
                    Self::greet(state, tokio::io::split(socket)).await
                }
                None => Self::greet(state, socket.into_split()).await,
            }
        };
        open.await.map_err(|error| format!("cannot connect to {address}: {error}").into())
    }

    async fn greet<R, W>(mut state: State, (mut reader, mut writer): (R, W)) -> std::io::Result<Self>
    where
        R: AsyncRead + Unpin + Send + 'static,
        W: AsyncWrite + Unpin + Send + 'static,
    {
        writer.write_all(&std::mem::take(&mut state.output)).await?;
        writer.flush().await?;
        let first_byte = std::io::Cursor::new([reader.read_u8().await?]);
        let input = tokio::io::AsyncReadExt::chain(first_byte, reader);
        let state = Shared(Arc::new(Mutex::new(state)));
        let driver = tokio::spawn(drive(state.clone(), input, writer));
        Ok(Self { state, _driver: AbortOnDropHandle::new(driver) })
    }

    /// Opens `count` connections, to each of the addresses in turn.
    pub async fn open_many(addresses: &[String], count: usize) -> Result<Vec<Self>, Failure> {
        futures::future::try_join_all(addresses.iter().cycle().take(count).map(|at| Self::open(at))).await
    }

    /// Whether the server accepts new calls on this connection.
    pub fn is_open(&self) -> bool {
        self.state.lock().closed.is_none()
    }

    /// Bytes of all responses so far, complete or not.
    pub fn received_bytes(&self) -> u64 {
        self.state.lock().received_bytes
    }

    /// Sends one request and returns the encoded response.
    pub async fn call(&self, path: &'static str, request: &impl Message) -> Result<Bytes, Failure> {
        let call = self.begin(path, true)?;
        self.state.lock().send(call.id, request, END_STREAM);
        call.end().await?;
        call.next().await
    }

    /// Sends one request, and reads its responses without keeping them; returns their size in bytes.
    pub async fn discard(&self, path: &'static str, request: &impl Message) -> Result<u64, Failure> {
        let call = self.begin(path, false)?;
        self.state.lock().send(call.id, request, END_STREAM);
        call.end().await
    }

    /// Opens a call with many requests and responses.
    pub fn stream(&self, path: &'static str) -> Result<Call<'_>, Failure> {
        self.begin(path, true)
    }

    fn begin(&self, path: &'static str, keeps: bool) -> Result<Call<'_>, Failure> {
        Ok(Call { state: &self.state, id: self.state.lock().begin(path, keeps)? })
    }
}

impl Call<'_> {
    pub fn send(&self, request: &impl Message) {
        self.state.lock().send(self.id, request, 0);
    }

    /// The next encoded response.
    pub async fn next(&self) -> Result<Bytes, Failure> {
        self.wait(|stream| match (stream.take_message(), &stream.end) {
            (Some(message), _) => Some(Ok(message)),
            (None, Some(end)) => Some(end.clone().and(Err("the call ended without a response".into()))),
            (None, None) => None,
        })
        .await
    }

    async fn end(&self) -> Result<u64, Failure> {
        self.wait(|stream| stream.end.clone().map(|end| end.map(|()| stream.received_bytes))).await
    }

    async fn wait<T>(&self, look: impl Fn(&mut Stream) -> Option<T>) -> T {
        poll_fn(|context| {
            let mut state = self.state.lock();
            let stream = state.streams.get_mut(&self.id).expect("a stream lives as long as its call");
            look(stream).map_or_else(
                || {
                    stream.waker = Some(context.waker().clone());
                    Poll::Pending
                },
                Poll::Ready,
            )
        })
        .await
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if state.streams.remove(&self.id).is_some_and(|stream| stream.end.is_none()) {
            state.frame(RST_STREAM, 0, self.id, &ERROR_CANCEL.to_be_bytes());
        }
        if state.closed.is_some() {
            wake(&mut state.writer);
        }
    }
}

/// The values of a field of an encoded message, for strings, bytes and messages. This is much cheaper than
/// decoding the whole message.
pub fn fields(mut message: &[u8], number: u64) -> impl Iterator<Item = &[u8]> {
    const VARINT: u64 = 0;
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let key = prost::encoding::decode_varint(&mut message).ok()?;
            // etcd's API has only varints and fields with a length.
            let length = prost::encoding::decode_varint(&mut message).ok()?;
            if key & 7 != VARINT {
                let value = message.split_off(..usize::try_from(length).ok()?)?;
                if key >> 3 == number {
                    return Some(value);
                }
            }
        }
        None
    })
}

async fn drive(state: Shared, reader: impl AsyncRead + Unpin, writer: impl AsyncWrite + Unpin) {
    // A failed write is not final, because responses may still wait to be read.
    let writing = async {
        write(&state, writer).await;
        std::future::pending().await
    };
    let reason =
        tokio::select! { biased; reason = read(&state, reader) => reason, reason = writing => reason };
    state.lock().close(0, &reason.0);
}

async fn read(state: &Shared, mut socket: impl AsyncRead + Unpin) -> Failure {
    let mut input = Vec::with_capacity(READ_BYTES);
    let mut decoder = loona_hpack::Decoder::new();
    loop {
        match socket.read_buf(&mut input).await {
            Ok(0) => return "the server closed the connection".into(),
            Ok(_) => {}
            Err(error) => return format!("the connection failed: {error}").into(),
        }
        let used = state.lock().receive(&input, &mut decoder);
        match used {
            Ok(used) => drop(input.drain(..used)),
            Err(failure) => return failure,
        }
    }
}

/// Closes the socket after the last call of a closed connection, because a stopping server waits for that.
async fn write(state: &Shared, mut socket: impl AsyncWrite + Unpin) {
    let mut output = Vec::new();
    while socket.write_all(&output).await.is_ok() && socket.flush().await.is_ok() {
        output.clear();
        let is_open = poll_fn(|context| {
            let mut state = state.lock();
            if state.closed.is_some() && state.streams.is_empty() {
                return Poll::Ready(false);
            }
            if state.output.is_empty() {
                state.writer = Some(context.waker().clone());
                return Poll::Pending;
            }
            std::mem::swap(&mut state.output, &mut output);
            Poll::Ready(true)
        });
        if !is_open.await {
            // The server may have closed the socket already.
            let _ = socket.shutdown().await;
            return;
        }
    }
}

#[derive(Clone, Debug)]
struct Shared(Arc<Mutex<State>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The protocol, without I/O.
#[derive(Debug, Default)]
struct State {
    authority: String,
    has_tls: bool,
    output: Vec<u8>,
    writer: Option<Waker>,
    streams: BTreeMap<u32, Stream>,
    begun: u32,
    /// The entries of the server's HPACK table, oldest first. Each is a path, or the name of a header whose
    /// value is equal in all calls. There are so few entries that the server never evicts one.
    indexed: Vec<&'static str>,
    /// Requests that wait for a window, each with its stream and the flags of its last frame.
    unsent: VecDeque<(u32, Bytes, u8)>,
    window: i64,
    first_stream_window: i64,
    received_bytes: u64,
    /// The value of `received_bytes` at the last update of the window.
    confirmed_bytes: u64,
    closed: Option<Failure>,
}

#[derive(Debug, Default)]
struct Stream {
    /// `None` if responses are discarded.
    input: Option<BytesMut>,
    waker: Option<Waker>,
    window: i64,
    received_bytes: u64,
    confirmed_bytes: u64,
    end: Option<Result<(), Failure>>,
}

impl Stream {
    fn take_message(&mut self) -> Option<Bytes> {
        let input = self.input.as_mut()?;
        let length = input.get(1..MESSAGE_HEAD_BYTES)?.get_u32() as usize;
        (input.len() >= MESSAGE_HEAD_BYTES + length).then(|| {
            input.advance(MESSAGE_HEAD_BYTES);
            input.split_to(length).freeze()
        })
    }

    fn finish(&mut self, end: Result<(), Failure>) {
        self.end.get_or_insert(end);
        wake(&mut self.waker);
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

/// The increment for a window update, once a quarter of the window is used.
fn confirm(received_bytes: u64, confirmed_bytes: &mut u64) -> Option<[u8; 4]> {
    let used = u32::try_from(received_bytes - *confirmed_bytes).expect("less than a window");
    (used >= WINDOW / 4).then(|| {
        *confirmed_bytes = received_bytes;
        used.to_be_bytes()
    })
}

impl State {
    fn new(authority: &str) -> Self {
        let mut state = Self {
            authority: authority.to_owned(),
            output: PREFACE.to_vec(),
            window: FIRST_WINDOW.into(),
            first_stream_window: FIRST_WINDOW.into(),
            ..Self::default()
        };
        state.frame(SETTINGS, 0, 0, &[&SETTING_WINDOW.to_be_bytes()[..], &WINDOW.to_be_bytes()].concat());
        state.frame(WINDOW_UPDATE, 0, 0, &(WINDOW - FIRST_WINDOW).to_be_bytes());
        state
    }

    fn frame(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        self.output.put_uint(payload.len() as u64, 3);
        self.output.extend_from_slice(&[kind, flags]);
        self.output.put_u32(id);
        self.output.extend_from_slice(payload);
        wake(&mut self.writer);
    }

    /// Sends the headers of a call, each from the server's table if it is there (RFC 7541, section 6), as
    /// etcd's Go client does.
    fn begin(&mut self, path: &'static str, keeps: bool) -> Result<u32, Failure> {
        const POST: u8 = 0x83;
        const HTTP: u8 = 0x86;
        const HTTPS: u8 = 0x87;
        const NEWEST_ENTRY: u8 = 0x80 | 62;
        const NEW_ENTRY: u8 = 0x40;
        if let Some(reason) = &self.closed {
            return Err(reason.clone());
        }
        let mut block = Vec::with_capacity(8);
        block.extend([POST, if self.has_tls { HTTPS } else { HTTP }]);
        for (name, value) in [
            (":path", path),
            (":authority", &self.authority),
            ("content-type", "application/grpc"),
            ("user-agent", "quorate-tests"),
            ("te", "trailers"),
        ] {
            let entry = if name == ":path" { path } else { name };
            if let Some(age) = self.indexed.iter().rev().position(|known| *known == entry) {
                block.push(NEWEST_ENTRY + u8::try_from(age).expect("few paths"));
                continue;
            }
            self.indexed.push(entry);
            block.push(NEW_ENTRY);
            for text in [name, value] {
                block.put_i8(i8::try_from(text.len()).expect("a short header"));
                block.extend_from_slice(text.as_bytes());
            }
        }
        let id = self.begun * 2 + 1;
        self.begun += 1;
        self.frame(HEADERS, END_HEADERS, id, &block);
        let (input, window) = (keeps.then(BytesMut::new), self.first_stream_window);
        self.streams.insert(id, Stream { input, window, ..Stream::default() });
        Ok(id)
    }

    fn send(&mut self, id: u32, request: &impl Message, flags: u8) {
        let length = request.encoded_len();
        let mut message = Vec::with_capacity(MESSAGE_HEAD_BYTES + length);
        message.put_uint(length as u64, MESSAGE_HEAD_BYTES);
        request.encode(&mut message).expect("a vector grows");
        self.unsent.push_back((id, message.into(), flags));
        self.send_within_windows();
    }

    fn send_within_windows(&mut self) {
        while let Some((id, mut message, flags)) = self.unsent.pop_front() {
            let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.end.is_none()) else {
                continue;
            };
            let room = usize::try_from(self.window.min(stream.window)).unwrap_or(0);
            let length = message.len().min(room).min(FRAME_BYTES_MAX);
            self.window -= length as i64;
            stream.window -= length as i64;
            if length == message.len() {
                self.frame(DATA, flags, id, &message);
                continue;
            }
            let part = message.split_to(length);
            self.unsent.push_front((id, message, flags));
            if part.is_empty() {
                return;
            }
            self.frame(DATA, 0, id, &part);
        }
    }

    /// Handles all complete frames; returns the number of their bytes.
    fn receive(&mut self, input: &[u8], decoder: &mut loona_hpack::Decoder) -> Result<usize, Failure> {
        let mut rest = input;
        while let Some(mut head) = rest.get(..FRAME_HEAD_BYTES) {
            let end = FRAME_HEAD_BYTES + head.get_uint(3) as usize;
            let (kind, flags, id) = (head.get_u8(), head.get_u8(), head.get_u32());
            let Some(mut payload) = rest.get(FRAME_HEAD_BYTES..end) else { break };
            rest = &rest[end..];
            let is_plain = flags & PADDED_OR_PRIORITY == 0;
            match (kind, payload.len()) {
                (DATA, _) if is_plain => self.on_data(id, payload),
                (HEADERS, _) if is_plain && flags & END_HEADERS != 0 => {
                    self.on_headers(id, flags, payload, decoder)?;
                }
                (RST_STREAM, 4) => {
                    if let Some(stream) = self.streams.get_mut(&id) {
                        stream.finish(Err(
                            format!("the server reset the call, code {}", payload.get_u32()).into()
                        ));
                    }
                }
                (SETTINGS | PING, _) if flags & ACK != 0 => {}
                (SETTINGS, _) => self.on_settings(payload),
                (PING, _) => self.frame(PING, ACK, 0, payload),
                (GOAWAY, 8..) => self.close(payload.get_u32(), "the server is closing the connection"),
                (WINDOW_UPDATE, 4) if id == 0 => self.window += i64::from(payload.get_u32()),
                (WINDOW_UPDATE, 4) => {
                    if let Some(stream) = self.streams.get_mut(&id) {
                        stream.window += i64::from(payload.get_u32());
                    }
                }
                _ => {
                    return Err(
                        format!("unsupported HTTP/2 frame of type {kind} with flags {flags:#x}").into()
                    );
                }
            }
        }
        self.send_within_windows();
        Ok(input.len() - rest.len())
    }

    fn on_data(&mut self, id: u32, payload: &[u8]) {
        self.received_bytes += payload.len() as u64;
        if let Some(increment) = confirm(self.received_bytes, &mut self.confirmed_bytes) {
            self.frame(WINDOW_UPDATE, 0, 0, &increment);
        }
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if let Some(input) = &mut stream.input {
            input.extend_from_slice(payload);
            wake(&mut stream.waker);
        }
        stream.received_bytes += payload.len() as u64;
        if let Some(increment) = confirm(stream.received_bytes, &mut stream.confirmed_bytes) {
            self.frame(WINDOW_UPDATE, 0, id, &increment);
        }
    }

    fn on_headers(
        &mut self,
        id: u32,
        flags: u8,
        block: &[u8],
        decoder: &mut loona_hpack::Decoder,
    ) -> Result<(), Failure> {
        let (mut is_ok, mut text) = (false, String::new());
        decoder
            .decode_with_cb(block, |name, value| match &*name {
                b"grpc-status" => is_ok = *value == *b"0",
                b"grpc-message" => text = percent_encoding::percent_decode(&value).decode_utf8_lossy().into(),
                _ => {}
            })
            .map_err(|error| format!("invalid headers in a response: {error:?}"))?;
        if let Some(stream) = self.streams.get_mut(&id).filter(|_| flags & END_STREAM != 0) {
            stream.finish(if is_ok {
                Ok(())
            } else {
                Err(format!("the request was rejected: {text}").into())
            });
        }
        Ok(())
    }

    fn on_settings(&mut self, payload: &[u8]) {
        for mut setting in payload.chunks_exact(6) {
            if setting.get_u16() == SETTING_WINDOW {
                let growth = i64::from(setting.get_u32()) - self.first_stream_window;
                self.first_stream_window += growth;
                self.streams.values_mut().for_each(|stream| stream.window += growth);
            }
        }
        self.frame(SETTINGS, ACK, 0, &[]);
    }

    /// Fails new calls, and those after the stream `last_served`.
    fn close(&mut self, last_served: u32, reason: &str) {
        self.closed = Some(reason.into());
        wake(&mut self.writer);
        for (_, stream) in self.streams.iter_mut().filter(|(id, _)| **id > last_served) {
            stream.finish(Err(reason.into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message;
    use quorate_web::proto::{etcdserverpb::WatchResponse, mvccpb::Event};
    use tokio::net::TcpListener;
    use tonic::codegen::http::{HeaderMap, Response};

    /// A server of the library h2, with the smallest windows. It returns each put as its response, and
    /// rejects all other calls.
    async fn echo() -> Connection {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        tokio::spawn(async move {
            let socket = listener.accept().await.expect("a client").0;
            socket.set_nodelay(true).expect("an option of TCP");
            let mut server = h2::server::handshake(socket).await.expect("a handshake");
            while let Some(Ok((request, mut respond))) = server.accept().await {
                tokio::spawn(async move {
                    let is_put = request.uri().path() == PUT;
                    let mut body = request.into_body();
                    let mut response = respond.send_response(Response::new(()), false).expect("headers");
                    while let Some(Ok(data)) = body.data().await {
                        body.flow_control().release_capacity(data.len()).expect("a window");
                        response.send_data(data, false).expect("data");
                    }
                    let mut trailers = HeaderMap::new();
                    trailers.insert("grpc-status", if is_put { 0 } else { 8 }.into());
                    trailers.insert("grpc-message", "too%20many".parse().expect("text"));
                    response.send_trailers(trailers).expect("trailers");
                });
            }
        });
        Connection::open(&address).await.expect("a connection")
    }

    #[tokio::test]
    async fn messages_larger_than_all_windows_arrive_whole() {
        let connection = echo().await;
        let large = message::put("key", &"v".repeat(WINDOW as usize + 1));
        let small = message::put("key", "value");
        let (first, second) = tokio::join!(connection.call(PUT, &large), connection.call(PUT, &small));
        assert!(first.expect("a response") == large.encode_to_vec());
        assert_eq!(second.expect("a response"), small.encode_to_vec());
    }

    #[tokio::test]
    async fn a_rejected_call_returns_the_text_of_the_server() {
        let (connection, put) = (echo().await, message::put("key", "value"));
        for _ in 0..2 {
            assert_eq!(connection.call(RANGE, &put).await, Err("the request was rejected: too many".into()));
            assert_eq!(connection.discard(PUT, &put).await, Ok(17));
        }
    }

    #[test]
    fn goaway_fails_only_calls_that_the_server_will_not_serve() {
        let mut state = State::new("member");
        let ids = [PUT, PUT].map(|path| state.begin(path, true).expect("an open connection"));
        let goaway = [0, 0, 8, GOAWAY, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0];
        let mut decoder = loona_hpack::Decoder::new();
        assert_eq!(state.receive(&goaway[..16], &mut decoder), Ok(0));
        assert_eq!(state.receive(&goaway, &mut decoder), Ok(17));
        assert_eq!(ids.map(|id| state.streams[&id].end.is_some()), [false, true]);
        assert!(state.begin(PUT, true).is_err());
    }

    #[test]
    fn fields_are_found_among_others() {
        let event = Event { r#type: 1, ..Event::default() };
        let (events, cancel_reason) = (vec![event.clone(); 2], "other".into());
        let response = WatchResponse { watch_id: 300, events, cancel_reason, ..WatchResponse::default() };
        assert_eq!(fields(&response.encode_to_vec(), 11).collect::<Vec<_>>(), vec![event.encode_to_vec(); 2]);
    }
}
