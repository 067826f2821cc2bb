//! Invalid and malicious data on open ports.

use super::{Claim, Fixture, Outcome, REQUEST_LIMIT, require, require_parts, wait_logged, wait_logged_for};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use nix::sys::signal::Signal;
use quorate_web::proto::etcdserverpb::{
    PutRequest, PutResponse, RangeRequest, RequestOp, TxnRequest, kv_client::KvClient, request_op,
};
use std::{
    error::Error,
    io::{ErrorKind, Read, Write},
    net::{Shutdown, TcpStream},
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codegen::{
        Service,
        http::{self, uri::PathAndQuery},
    },
    transport::Endpoint,
};
use tonic_prost::ProstCodec;

pub const CLAIMS: &[Claim] = &[
    ("random data on the client port is rejected without harm", garbage_on_the_client_port),
    ("random data on the peer port is rejected without harm", garbage_on_the_peer_port),
    ("connections that stop in the middle of a request are harmless", late_garbage),
    ("hundreds of silent connections are harmless", silent_connections),
    ("idle connections leave enough file descriptors for the member", descriptors_exhausted),
    ("a transaction with 1,000 nesting levels is rejected", nested_transaction),
    ("invalid protobuf is rejected", invalid_protobuf),
    ("invalid JSON is rejected", invalid_json),
    ("each request size limit returns its own error", oversized_requests),
    ("a request of the maximum size is accepted", largest_request),
    ("headers above the limit are rejected", oversized_headers),
    ("unfinished puts are limited and do not block others", unfinished_puts),
    ("unread responses are closed and do not block others", unread_responses),
    ("fifty clients that read all keys at once need little memory", many_long_responses),
    ("WebSocket watches that do not read are closed and need little memory", unread_messages),
    ("JSON watches receive an error when their member stops", stopped_watcher),
    ("the first member list of a new member contains its own name", first_member_list),
];

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The start of a TLS 1.2 handshake: a record with a ClientHello.
const TLS_HELLO: &[u8] = b"\x16\x03\x01\x00\xc8\x01\x00\x00\xc4\x03\x03 thirty-two bytes of randomness..";
const PEER_MAGIC: &[u8] = b"QUORATE\n";
/// Time limit for closing a connection after invalid data.
const CLOSE_LIMIT: Duration = Duration::from_secs(5);

fn connect(address: &str) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(CLOSE_LIMIT))?;
    stream.set_write_timeout(Some(CLOSE_LIMIT))?;
    Ok(stream)
}

/// Sends bytes and half-closes the connection; returns the response. The server must close the connection.
fn send(address: &str, bytes: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
    let mut stream = connect(address)?;
    // The server may reject the data before reading all of it.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    read_to_close(stream)
}

fn read_to_close(mut stream: TcpStream) -> Result<Vec<u8>, Box<dyn Error>> {
    let (mut said, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => return Ok(said),
            Ok(count) => said.extend_from_slice(&buffer[..count]),
            Err(error) if error.kind() == ErrorKind::ConnectionReset => return Ok(said),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                return Err(format!("the connection is still open after {CLOSE_LIMIT:?}").into());
            }
            Err(error) => return Err(error.into()),
        }
    }
}

fn noise(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| 0x80 | (at * 7 + at / 251) as u8).collect()
}

fn garbage_on_the_client_port() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let address = fixture.member().client.clone();
    let rejected = "rejected connection on client endpoint";
    for (bytes, message) in [
        (noise(100_000), "received neither HTTP/1.1 nor HTTP/2"),
        (TLS_HELLO.to_vec(), "received a TLS handshake, but this endpoint does not use TLS"),
        (PREFACE[..10].to_vec(), "the client closed the connection after a few bytes"),
    ] {
        send(&address, &bytes).map_err(|error| format!("{message}: {error}"))?;
        wait_logged(fixture.member(), &[rejected, message])?;
        fixture.check_unharmed(&[0])?;
    }
    // HTTP/2 frames: one exceeds the maximum size, the other may not start a connection.
    let oversized =
        [PREFACE, b"\0\0\0\x04\0\0\0\0\0", b"\xff\xff\xff\0\0\0\0\0\x01", &noise(70_000)].concat();
    let unknown = [PREFACE, &noise(5_000)].concat();
    for bytes in [oversized, unknown] {
        send(&address, &bytes)?;
        fixture.check_unharmed(&[0])?;
    }
    for bytes in [
        b"GET / HTTP/9.9\r\n\r\n".to_vec(),
        b"NONSENSE\r\n\r\n".to_vec(),
        [b"GET /".to_vec(), vec![b'a'; 1 << 20]].concat(),
    ] {
        let said = send(&address, &bytes)?;
        require(said.is_empty() || said.starts_with(b"HTTP/1.1 4"), || {
            format!("unexpected response: {}", String::from_utf8_lossy(&said))
        })?;
        fixture.check_unharmed(&[0])?;
    }
    Ok(())
}

fn garbage_on_the_peer_port() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    let rejected = "rejected connection on peer endpoint";
    for member in 0..3 {
        let address = fixture.cluster.members[member].peer.clone();
        for (bytes, message) in [
            (noise(100_000), "received unknown data instead of the protocol between members"),
            (TLS_HELLO.to_vec(), "received a TLS handshake, but this endpoint does not use TLS"),
            (
                b"GET /members HTTP/1.1\r\n\r\n".to_vec(),
                "received an HTTP request, but this endpoint is for members only",
            ),
            (PEER_MAGIC[..5].to_vec(), "connection closed"),
            ([PEER_MAGIC, &[0xff; 64]].concat(), "is over the limit of"),
            ([PEER_MAGIC, b"\x05\0\0\0abcd\x01zzzz"].concat(), "checksum mismatch"),
        ] {
            send(&address, &bytes).map_err(|error| format!("{message}: {error}"))?;
            wait_logged(&fixture.cluster.members[member], &[rejected, message])?;
        }
    }
    fixture.check_unharmed(&[0, 1, 2])
}

/// Sends partial prefaces and an unfinished body.
fn late_garbage() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let (client, peer) = (fixture.member().client.clone(), fixture.member().peer.clone());
    let mut held = Vec::new();
    for (address, bytes) in [
        (&client, &PREFACE[..12]),
        (&client, PREFACE),
        (
            &client,
            b"POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 100000\r\n\r\n{\"key\"".as_slice(),
        ),
        (&peer, &PEER_MAGIC[..4]),
        (&peer, PEER_MAGIC),
    ] {
        let mut stream = connect(address)?;
        stream.write_all(bytes)?;
        held.push(stream);
        fixture.check_unharmed(&[0])?;
    }
    // The peer port closes connections with an unfinished handshake.
    for stream in held.split_off(3) {
        read_to_close(stream)?;
    }
    drop(held);
    fixture.check_unharmed(&[0])
}

fn silent_connections() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let (client, peer) = (fixture.member().client.clone(), fixture.member().peer.clone());
    let held = (0..400).flat_map(|_| [connect(&client), connect(&peer)]).collect::<Result<Vec<_>, _>>()?;
    fixture.check_unharmed(&[0])?;
    wait_logged(fixture.member(), &["too many connections that have not identified themselves"])?;
    drop(held);
    fixture.check_unharmed(&[0])
}

fn descriptors_exhausted() -> Outcome {
    const DESCRIPTORS: usize = 256;
    let mut fixture = Fixture::new(1, &["--snapshot-count=10"])?;
    fixture.member().kill()?;
    fixture.member().wrapper = vec!["prlimit".into(), format!("--nofile={}:{DESCRIPTORS}", DESCRIPTORS / 2)];
    fixture.start_unharmed(0)?;
    let pid = fixture.member().pid().ok_or("no pid")?;
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits"))?;
    let line =
        limits.lines().find(|line| line.starts_with("Max open files")).ok_or("no limit of open files")?;
    require(line.split_whitespace().nth(3) == Some(&DESCRIPTORS.to_string()), || {
        format!("the soft limit was not raised: {line}")
    })?;
    let (client, peer) = (fixture.member().client.clone(), fixture.member().peer.clone());
    let mut held = Vec::new();
    for _ in 0..2 * DESCRIPTORS {
        held.extend([connect(&client)?, connect(&peer)?]);
        let open = std::fs::read_dir(format!("/proc/{pid}/fd"))?.count();
        require(open < DESCRIPTORS, || format!("all {open} file descriptors are in use"))?;
    }
    // Meanwhile, the member creates and syncs WAL segments and tables of the state store.
    fixture.put_many(0, 100, 100)?;
    fixture.compact()?;
    fixture.check_unharmed(&[0])?;
    wait_logged(
        fixture.member(),
        &["too many client connections", "too many connections that have not identified themselves"],
    )?;
    require(!fixture.member().has_ended()?, || "the member has ended".into())?;
    drop(held);
    fixture.check_unharmed(&[0])
}

/// Calls a unary method with a message of the wrong type; returns its error status.
fn call<T: prost::Message + Clone + Default + 'static>(
    fixture: &Fixture,
    method: &'static str,
    message: T,
) -> Result<Status, Box<dyn Error>> {
    let address = format!("http://{}", fixture.cluster.members[0].client);
    let response = fixture.runtime.block_on(async {
        let channel = Endpoint::from_shared(address)?.connect().await?;
        let mut client = Grpc::new(channel);
        client.ready().await?;
        Ok::<_, Box<dyn Error>>(
            client
                .unary(
                    Request::new(message),
                    PathAndQuery::from_static(method),
                    ProstCodec::<T, PutResponse>::default(),
                )
                .await,
        )
    })?;
    response.err().ok_or_else(|| "the request was accepted".into())
}

fn nested_transaction() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let put = PutRequest { key: b"deep".to_vec().into(), ..PutRequest::default() };
    let mut operation = request_op::Request::RequestPut(put);
    for _ in 0..1_000 {
        let inner =
            TxnRequest { success: vec![RequestOp { request: Some(operation) }], ..TxnRequest::default() };
        operation = request_op::Request::RequestTxn(inner);
    }
    let request_op::Request::RequestTxn(request) = operation else { return Err("no transaction".into()) };
    let mut client = fixture.client(0)?;
    let status = fixture.runtime.block_on(client.txn(request)).err().ok_or("the transaction was accepted")?;
    require(
        matches!(status.code(), Code::InvalidArgument | Code::Internal | Code::ResourceExhausted),
        || format!("{status:?}"),
    )?;
    require(!status.message().is_empty(), || format!("{status:?} has no message"))?;
    let range = RangeRequest { key: b"deep".to_vec().into(), ..RangeRequest::default() };
    let response = fixture.runtime.block_on(client.range(range))?.into_inner();
    require(response.kvs.is_empty(), || "the innermost put was executed".into())?;
    fixture.check_unharmed(&[0])
}

fn invalid_protobuf() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    for method in [
        "/etcdserverpb.KV/Put",
        "/etcdserverpb.KV/Range",
        "/etcdserverpb.KV/Txn",
        "/etcdserverpb.KV/DeleteRange",
        "/etcdserverpb.Watch/Watch",
    ] {
        // Field 1 as a number, where these messages have bytes or a nested message.
        let status = call(&fixture, method, 7_u64)?;
        require(status.code() == Code::Internal, || format!("{method}: {status:?}"))?;
        require(!status.message().is_empty(), || format!("{method}: {status:?} has no message"))?;
        fixture.check_unharmed(&[0])?;
    }
    let status = call(&fixture, "/etcdserverpb.KV/Nothing", 7_u64)?;
    require(status.code() == Code::Unimplemented, || format!("response to an unknown method: {status:?}"))
}

fn invalid_json() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let url = format!("http://{}/v3/kv/put", fixture.member().client);
    for body in ["", "{", "[]", "{\"key\": \"not base64!\"}", "{\"key\": 5}", "{\"nonsense\": \"YQ==\"}"] {
        let mut response = ureq::post(&url).config().http_status_as_error(false).build().send(body)?;
        let text = response.body_mut().read_to_string()?;
        require(response.status().is_client_error(), || {
            format!("response to {body:?}: {} {text}", response.status())
        })?;
        require_parts(&text, &["\"message\""])?;
        fixture.check_unharmed(&[0])?;
    }
    Ok(())
}

/// etcd's default for `--max-request-bytes`, and the additional size that its gRPC server accepts.
const MAX_REQUEST_BYTES: usize = 3 << 19;
const RECEIVE_OVERHEAD_BYTES: usize = 512 << 10;
/// Size that a put of the key `large` adds to its value in etcd's log: tags, lengths, the enclosing field,
/// and a header with an ID of seven to ten bytes.
const PUT_OVERHEAD: std::ops::RangeInclusive<usize> = 26..=29;

fn put_of(fixture: &Fixture, bytes: usize) -> Result<Result<(), Status>, Box<dyn Error>> {
    let mut client = fixture.client(0)?;
    let request = PutRequest {
        key: b"large".to_vec().into(),
        value: vec![b'v'; bytes].into(),
        ..PutRequest::default()
    };
    Ok(fixture.runtime.block_on(client.put(request)).map(|_| ()))
}

fn oversized_requests() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let over_limit = put_of(&fixture, MAX_REQUEST_BYTES - PUT_OVERHEAD.start() + 1)?
        .err()
        .ok_or("a request over the limit was accepted")?;
    require(
        over_limit.code() == Code::InvalidArgument
            && over_limit.message() == "etcdserver: request is too large",
        || format!("{over_limit:?}"),
    )?;
    fixture.check_unharmed(&[0])?;
    for bytes in [MAX_REQUEST_BYTES + RECEIVE_OVERHEAD_BYTES, 64 << 20] {
        let over_frame = put_of(&fixture, bytes)?.err().ok_or("a message over the limit was accepted")?;
        let expected = format!("vs. {})", MAX_REQUEST_BYTES + RECEIVE_OVERHEAD_BYTES);
        require(
            over_frame.code() == Code::ResourceExhausted
                && over_frame.message().starts_with("grpc: received message larger than max (")
                && over_frame.message().ends_with(&expected),
            || format!("{bytes} bytes: {over_frame:?}"),
        )?;
        fixture.check_unharmed(&[0])?;
    }
    Ok(())
}

fn largest_request() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    put_of(&fixture, MAX_REQUEST_BYTES - PUT_OVERHEAD.end())?.map_err(|status| format!("{status:?}"))?;
    fixture.check_unharmed(&[0])
}

/// Equal to `METADATA_BYTES` of the HTTP server.
const METADATA_BYTES: usize = 64 << 10;

fn oversized_headers() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let address = fixture.member().client.clone();
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    // A single connection, which must survive rejected requests.
    let channel = fixture.runtime.block_on(endpoint.connect())?;
    let limit = std::time::Instant::now() + REQUEST_LIMIT;
    let before = loop {
        let open = established(&address)?;
        if open.len() == 1 {
            break open;
        }
        require(std::time::Instant::now() < limit, || format!("other connections remain: {open:?}"))?;
        std::thread::park_timeout(Duration::from_millis(20));
    };
    let mut client = KvClient::new(channel);
    let mut range = |bytes: usize| -> Result<Result<(), Status>, Box<dyn Error>> {
        let mut request =
            Request::new(RangeRequest { key: b"large".to_vec().into(), ..RangeRequest::default() });
        request.metadata_mut().insert("x-large", "h".repeat(bytes).parse()?);
        Ok(fixture.runtime.block_on(client.range(request)).map(|_| ()))
    };
    range(METADATA_BYTES / 2)?.map_err(|status| format!("half of the limit: {status:?}"))?;
    for bytes in [METADATA_BYTES, 200 << 10] {
        let status = range(bytes)?.err().ok_or("metadata over the limit was accepted")?;
        require(
            status.code() == Code::ResourceExhausted && status.message().contains("metadata is too large"),
            || format!("{status:?}"),
        )?;
    }
    range(0)?.map_err(|status| format!("the connection can no longer be used: {status:?}"))?;
    require(established(&address)? == before, || "the connection was replaced".into())?;
    fixture.check_unharmed(&[0])
}

/// Local addresses of established connections to an address, from `/proc/net/tcp`.
fn established(address: &str) -> Result<Vec<String>, Box<dyn Error>> {
    let port = address.rsplit_once(':').ok_or("no port")?.1.parse::<u16>()?;
    let remote = format!("0100007F:{port:04X}");
    let table = std::fs::read_to_string("/proc/net/tcp")?;
    let fields = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    Ok(fields
        .filter(|line| line.get(2) == Some(&remote.as_str()) && line.get(3) == Some(&"01"))
        .map(|line| line[1].to_owned())
        .collect())
}

/// More unfinished puts than a member may hold in memory.
const UNFINISHED_PUTS: usize = 3_000;
/// Maximum growth of a member's memory: its budget for one connection, plus the buffers of the transport.
const UNFINISHED_RESIDENT_BYTES: u64 = 400 << 20;

/// The body of a 1 MiB put without its last byte.
struct Unfinished(Vec<Bytes>);

impl http_body::Body for Unfinished {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        self.0.pop().map_or(Poll::Pending, |bytes| Poll::Ready(Some(Ok(http_body::Frame::data(bytes)))))
    }
}

fn unfinished_puts() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let before = fixture.member().resident_bytes()?;
    let address = format!("http://{}", fixture.member().client);
    let value = Bytes::from(vec![b'v'; (1 << 20) - 1]);
    let prefix = Bytes::from_static(&[0, 0, 0x10, 0, 0]);
    let statuses = fixture.runtime.block_on(async {
        let channel = Endpoint::from_shared(address.clone())?.connect().await?;
        let responses = (0..UNFINISHED_PUTS).map(|_| {
            let body = tonic::body::Body::new(Unfinished(vec![value.clone(), prefix.clone()]));
            let request = http::Request::post("/etcdserverpb.KV/Put")
                .header("content-type", "application/grpc")
                .body(body);
            let mut channel = channel.clone();
            async move {
                std::future::poll_fn(|context| channel.poll_ready(context)).await?;
                let response = channel.call(request?).await?;
                Ok::<_, Box<dyn Error>>(
                    Status::from_header_map(response.headers()).map(|status| status.code()),
                )
            }
        });
        // Puts without room are rejected immediately. The others time out after a period without progress.
        futures::future::join_all(responses).await.into_iter().collect::<Result<Vec<_>, _>>()
    })?;
    let count_of = |code| statuses.iter().filter(|status| **status == Some(code)).count();
    let (rejected, ended) = (count_of(Code::Unknown), count_of(Code::DeadlineExceeded));
    require(rejected > 0 && ended > 0 && rejected + ended == UNFINISHED_PUTS, || {
        format!("{rejected} rejected, {ended} timed out")
    })?;
    let after = fixture.member().resident_bytes()?;
    require(after < before + UNFINISHED_RESIDENT_BYTES, || {
        format!("memory grew from {before} to {after} bytes")
    })?;
    fixture.check_unharmed(&[0])
}

/// Time limit for other clients to receive large responses: a few times the server's timeout for unread
/// responses.
const UNREAD_LIMIT: Duration = Duration::from_secs(120);

fn unread_responses() -> Outcome {
    let body = r#"{"key":"AA==","range_end":"AA=="}"#;
    let json =
        format!("POST /v3/kv/range HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    leave_responses_unread(json.as_bytes())?;
    leave_responses_unread(&unread_grpc_range())
}

/// Opens connections that request all keys and never read the response.
fn leave_responses_unread(request: &[u8]) -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    fixture.put_many(0, 60, 1 << 20)?;
    let address = fixture.member().client.clone();
    let mut held = Vec::new();
    for _ in 0..4 {
        let mut stream = connect(&address)?;
        stream.write_all(request)?;
        held.push(stream);
    }
    // Small responses must always succeed; large ones succeed once the unread responses were closed.
    fixture.put_many(0, 1, 100)?;
    let everything = RangeRequest {
        key: b"\0".to_vec().into(),
        range_end: b"\0".to_vec().into(),
        ..RangeRequest::default()
    };
    let mut client = fixture.client(0)?;
    let counted =
        fixture.runtime.block_on(client.range(RangeRequest { count_only: true, ..everything.clone() }))?;
    require(usize::try_from(counted.get_ref().count)? == fixture.acknowledged.len(), || {
        format!("{counted:?}")
    })?;
    wait_logged_for(
        fixture.member(),
        &["the client does not read the response to its request"],
        UNREAD_LIMIT,
    )?;
    let limit = std::time::Instant::now() + UNREAD_LIMIT;
    loop {
        match fixture.runtime.block_on(client.range(everything.clone())) {
            Ok(response) => {
                require(response.get_ref().kvs.len() == fixture.acknowledged.len(), || {
                    "the response is incomplete".into()
                })?;
                break;
            }
            Err(status) => require(std::time::Instant::now() < limit, || format!("{status:?}"))?,
        }
    }
    drop(held);
    fixture.check_unharmed(&[0])
}

/// Number of clients that read all keys at once, and the maximum growth of the member's memory.
const READERS: usize = 50;
const READERS_RESIDENT_BYTES: u64 = 256 << 20;
/// Maximum number of rejections of each client. Each comes after a few seconds of waiting.
const REJECTIONS_MAX: usize = 10;

fn many_long_responses() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    fixture.put_many(0, 100, 1 << 20)?;
    let member = &fixture.cluster.members[0];
    let (before, address) = (member.resident_bytes()?, format!("http://{}", member.client));
    let (responses, most) = fixture.runtime.block_on(async {
        let mut reading = pin!(futures::future::try_join_all((0..READERS).map(|_| read_all(&address))));
        let mut most = before;
        loop {
            match tokio::time::timeout(Duration::from_millis(20), &mut reading).await {
                Ok(responses) => return Ok::<_, Box<dyn Error>>((responses?, most)),
                Err(_) => most = most.max(member.resident_bytes()?),
            }
        }
    })?;
    require(responses.iter().all(|bytes| *bytes == responses[0] && *bytes > 100 << 20), || {
        format!("the responses have {responses:?} bytes")
    })?;
    require(most < before + READERS_RESIDENT_BYTES, || format!("memory grew from {before} to {most} bytes"))?;
    fixture.check_unharmed(&[0])
}

/// Requests all keys and returns the size of the response without storing it.
async fn read_all(address: &str) -> Result<usize, Box<dyn Error>> {
    let mut channel = Endpoint::from_shared(address.to_owned())?.connect().await?;
    let mut rejections = 0;
    let mut response = loop {
        let body = tonic::body::Body::new(http_body_util::Full::new(Bytes::from_static(&EVERY_KEY)));
        let request = http::Request::post("/etcdserverpb.KV/Range")
            .header("content-type", "application/grpc")
            .body(body)?;
        std::future::poll_fn(|context| channel.poll_ready(context)).await?;
        let response = channel.call(request).await?;
        // A client that waited too long for room receives an error in the headers, and retries.
        match Status::from_header_map(response.headers()) {
            None => break response.into_body(),
            Some(status)
                if status.message().ends_with("too many requests") && rejections < REJECTIONS_MAX =>
            {
                rejections += 1
            }
            Some(status) => return Err(status.into()),
        }
    };
    let mut bytes = 0;
    while let Some(frame) = response.frame().await {
        match frame?.into_data() {
            Ok(data) => bytes += data.len(),
            Err(trailers) => {
                let status =
                    trailers.into_trailers().ok().and_then(|trailers| Status::from_header_map(&trailers));
                require(status.is_some_and(|status| status.code() == Code::Ok), || {
                    "the response ended with an error".into()
                })?;
                return Ok(bytes);
            }
        }
    }
    Err("the response ended without a status".into())
}

/// An encoded `RangeRequest` with its gRPC prefix; `key` and `range_end` are one zero byte each.
const EVERY_KEY: [u8; 11] = [0, 0, 0, 0, 6, 0x0a, 1, 0, 0x12, 1, 0];

/// The raw HTTP/2 frames (RFC 9113) of a gRPC request for all keys, with the largest flow-control windows.
fn unread_grpc_range() -> Vec<u8> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        let length = u32::try_from(payload.len()).expect("small").to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    };
    // HPACK (RFC 7541): POST and http from the static table, then literals with indexed names.
    let mut block = vec![0x83, 0x86];
    for (name, value) in
        [(&[0x04][..], "/etcdserverpb.KV/Range"), (&[0x01], "test"), (&[0x0f, 0x10], "application/grpc")]
    {
        block.extend_from_slice(name);
        block.push(u8::try_from(value.len()).expect("short"));
        block.extend_from_slice(value.as_bytes());
    }
    let window = [&[0, 4][..], &(i32::MAX).to_be_bytes()].concat();
    [
        PREFACE.to_vec(),
        frame(4, 0, 0, &window),
        frame(8, 0, 0, &(i32::MAX - 65_535).to_be_bytes()),
        frame(1, 4, 1, &block),
        frame(0, 1, 1, &EVERY_KEY),
    ]
    .concat()
}

/// Number of WebSocket clients that watch all keys without reading, and the maximum growth of the member's
/// memory.
const UNREAD_WATCHERS: usize = 20;
const UNREAD_RESIDENT_BYTES: u64 = 256 << 20;
/// Number of writes, of 1 MiB each.
const UNREAD_WRITES: usize = 200;

fn unread_messages() -> Outcome {
    let mut fixture = Fixture::new(1, &["--unsafe-no-fsync", "--memory-budget-bytes=268435456"])?;
    let address = fixture.member().client.clone();
    let watch = || -> Result<_, Box<dyn Error>> {
        let (mut client, _) = tungstenite::client(format!("ws://{address}/v3/watch"), connect(&address)?)?;
        client.send(tungstenite::Message::text(r#"{"create_request":{"key":"AA==","range_end":"AA=="}}"#))?;
        Ok(client)
    };
    let _held = (0..UNREAD_WATCHERS).map(|_| watch()).collect::<Result<Vec<_>, _>>()?;
    // The largest frame that the protocol allows. The member must not buffer data that is not a valid
    // request.
    let mut endless = watch()?;
    endless.get_mut().write_all(b"\x82\xff\x7f\xff\xff\xff\xff\xff\xff\xff\0\0\0\0{")?;
    let before = fixture.member().resident_bytes()?;
    let mut most = before;
    for _ in 0..UNREAD_WRITES {
        fixture.put_many(0, 1, 1 << 20)?;
        // The member may have closed the connection already.
        let _ = endless.get_mut().write_all(&[b' '; 1 << 20]);
        most = most.max(fixture.member().resident_bytes()?);
    }
    require(most < before + UNREAD_RESIDENT_BYTES, || format!("memory grew from {before} to {most} bytes"))?;
    // Clients that read must still be served.
    let mut reading = watch()?;
    for expected in ["created", "events"] {
        let text = reading.read()?.into_text()?;
        require(text.contains(expected), || format!("{expected} is missing in {text}"))?;
        fixture.put_many(0, 1, 100)?;
    }
    wait_logged_for(
        fixture.member(),
        &["the WebSocket client does not answer pings or read responses"],
        UNREAD_LIMIT,
    )?;
    fixture.check_unharmed(&[0])
}

fn stopped_watcher() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let mut stream = connect(&fixture.member().client.clone())?;
    let body = r#"{"create_request":{"key":"Zm9v"}}"#;
    let request =
        format!("POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes())?;
    let mut said = Vec::new();
    while !String::from_utf8_lossy(&said).contains("created") {
        let mut buffer = [0; 4096];
        let count = stream.read(&mut buffer)?;
        require(count > 0, || format!("closed after {}", String::from_utf8_lossy(&said)))?;
        said.extend_from_slice(&buffer[..count]);
    }
    fixture.member().signal(Signal::SIGTERM)?;
    let last = String::from_utf8(read_to_close(stream)?)?;
    require_parts(&last, &["{\"error\":{\"code\":14,", "etcdserver: server stopped"])?;
    require(last.ends_with("0\r\n\r\n"), || format!("no last chunk: {last:?}"))?;
    let status = fixture.member().wait_end()?;
    require(status.success(), || format!("the member exited with {status}"))
}

fn first_member_list() -> Outcome {
    let fixture = Fixture::new(1, &[])?;
    for count in [1, 3] {
        let mut members = (0..count)
            .map(|number| {
                let mut member = fixture.cluster.single_member(&format!("fresh-{count}-{number}"))?;
                member.name = format!("fresh{number}");
                member.set("--name", &format!("fresh{number}"));
                Ok(member)
            })
            .collect::<Result<Vec<_>, Box<dyn Error>>>()?;
        let initial = members
            .iter()
            .map(|member| format!("{}=http://{}", member.name, member.peer))
            .collect::<Vec<_>>()
            .join(",");
        for member in &mut members {
            member.set("--initial-cluster", &initial);
            member.start()?;
        }
        for member in &members {
            let list = first_response(&format!("http://{}/v3/cluster/member/list", member.client))?;
            let named = format!(
                "\"name\":\"{}\",\"peerURLs\":[\"http://{}\"],\"clientURLs\":[\"http://{}\"]",
                member.name, member.peer, member.client
            );
            require_parts(&list, &[&named])?;
        }
    }
    Ok(())
}

/// Retries a request until the server responds; returns the first response.
fn first_response(url: &str) -> Result<String, Box<dyn Error>> {
    let limit = std::time::Instant::now() + REQUEST_LIMIT;
    loop {
        let response = ureq::post(url)
            .config()
            .http_status_as_error(false)
            .timeout_global(Some(REQUEST_LIMIT))
            .build()
            .send("{}");
        match response {
            Ok(mut response) => return Ok(response.body_mut().read_to_string()?),
            Err(error) => require(std::time::Instant::now() < limit, || format!("{url}: {error}"))?,
        }
    }
}
