//! Invalid and malicious data on open ports.

use bytes::Bytes;
use harness::{fixture::Fixture, prelude::*};
use std::{
    io::{BufRead as _, BufReader, ErrorKind, Read, Write as _},
    net::{Shutdown, TcpStream},
};
use tonic::{Request, client::Grpc, codegen::http};
use tonic_prost::ProstCodec;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The start of a TLS 1.2 handshake: a record with a ClientHello.
const TLS_HELLO: &[u8] = b"\x16\x03\x01\x00\xc8\x01\x00\x00\xc4\x03\x03 thirty-two bytes of randomness..";
const NO_TLS: &str = "received a TLS handshake, but this endpoint does not use TLS";
const PEER_MAGIC: &[u8] = b"GET /quorate/peer HTTP/1.1\r\nUpgrade: quorate\r\n\r\nQUORATE\n";
/// etcd's default for `--max-request-bytes`, and the larger size that its gRPC server receives.
const MAX_REQUEST_BYTES: usize = 3 << 19;
const RECEIVED_BYTES: usize = MAX_REQUEST_BYTES + (512 << 10);
/// Size that a put of the key `large` adds to its value in etcd's log: tags, lengths, the enclosing field,
/// and a header with an ID of seven to ten bytes.
const PUT_OVERHEAD: std::ops::RangeInclusive<usize> = 26..=29;
/// Equal to `METADATA_BYTES` of the HTTP server.
const METADATA_BYTES: usize = 64 << 10;

fn connect(address: &str) -> Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    Ok(stream)
}

/// Sends bytes and half-closes the connection; returns the response. The server must close the connection.
fn send(address: &str, bytes: &[u8]) -> Result<String> {
    let mut stream = connect(address)?;
    // The server may reject the data before reading all of it.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    read_to_close(stream)
}

fn read_to_close(mut stream: impl Read) -> Result<String> {
    let mut response = Vec::new();
    match stream.read_to_end(&mut response) {
        Err(error) if error.kind() != ErrorKind::ConnectionReset => bail!("the connection is open: {error}"),
        _ => Ok(String::from_utf8_lossy(&response).into_owned()),
    }
}

fn noise(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| 0x80 | (at * 7 + at / 251) as u8).collect()
}

#[tokio::test]
async fn random_data_on_the_client_port_is_rejected_without_harm() -> Result<()> {
    let mut fixture = Fixture::start(1, &[]).await?;
    for (bytes, reason) in [
        (&noise(100_000)[..], "received neither HTTP/1.1 nor HTTP/2"),
        (TLS_HELLO, NO_TLS),
        (&PREFACE[..10], "the client closed the connection after a few bytes"),
    ] {
        send(&fixture.address, bytes).context(reason)?;
        fixture.member().wait_logged(&["rejected connection on client endpoint", reason]).await?;
    }
    // HTTP/2 frames: one exceeds the maximum size, the other may not start a connection.
    let oversized = [b"\0\0\0\x04\0\0\0\0\0\xff\xff\xff\0\0\0\0\0\x01", &noise(70_000)[..]].concat();
    for frames in [oversized, noise(5_000)] {
        send(&fixture.address, &[PREFACE, &frames].concat())?;
    }
    for request in ["GET / HTTP/9.9\r\n\r\n", "NONSENSE\r\n\r\n", &format!("GET /{}", "a".repeat(1 << 20))] {
        let response = send(&fixture.address, request.as_bytes())?;
        assert!(response.is_empty() || response.starts_with("HTTP/1.1 4"), "{response}");
    }
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn random_data_on_the_peer_port_is_rejected_without_harm() -> Result<()> {
    let fixture = Fixture::start(3, &[]).await?;
    for (bytes, reason) in [
        (&noise(100_000)[..], "received unknown data instead of the protocol between members"),
        (TLS_HELLO, NO_TLS),
        (b"GET /health HTTP/1.1\r\n\r\n", "received an HTTP request, but this endpoint is for members only"),
        (&PEER_MAGIC[..5], "connection closed"),
        (&[PEER_MAGIC, &[0xff; 64]].concat(), "is over the limit of"),
        (&[PEER_MAGIC, b"\x05\0\0\0abcd\x01zzzz"].concat(), "checksum mismatch"),
    ] {
        for member in &fixture.members {
            send(&member.peer, bytes).context(reason)?;
            member.wait_logged(&["rejected connection on peer endpoint", reason]).await?;
        }
    }
    fixture.check_unharmed(&[0, 1, 2]).await
}

#[tokio::test]
async fn connections_that_stop_in_the_middle_of_a_request_are_harmless() -> Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    let (client, peer) = (&fixture.address, &fixture.members[0].peer);
    let mut held = Vec::new();
    for (address, bytes) in [
        (client, &PREFACE[..12]),
        (client, PREFACE),
        (client, b"POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 100000\r\n\r\n{\"key\""),
        (peer, &PEER_MAGIC[..4]),
        (peer, PEER_MAGIC),
    ] {
        let mut stream = connect(address)?;
        stream.write_all(bytes)?;
        held.push(stream);
        fixture.check_unharmed(&[0]).await?;
    }
    // The peer port closes connections with an unfinished handshake.
    for stream in held.split_off(3) {
        read_to_close(stream)?;
    }
    drop(held);
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn a_transaction_with_1000_nesting_levels_is_rejected() -> Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    let innermost = message::all([message::op(message::put("deep", ""))]);
    let nested = (1..1_000).fold(innermost, |inner, _| message::all([message::op(inner)]));
    let status = fixture.txn(nested).await.expect_err("the transaction is too deep");
    assert_eq!(status.code(), Code::Internal);
    assert_contains(status.message(), &["grpc: error unmarshalling request", "recursion limit reached"]);
    assert_eq!(fixture.get("deep").await?, None);
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn invalid_protobuf_is_rejected() -> Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    let mut client = Grpc::new(fixture.channel());
    for (method, code) in [
        ("KV/Put", Code::Internal),
        ("KV/Range", Code::Internal),
        ("KV/Txn", Code::Internal),
        ("KV/DeleteRange", Code::Internal),
        ("Watch/Watch", Code::Internal),
        ("KV/Nothing", Code::Unimplemented),
    ] {
        client.ready().await?;
        // Field 1 is a number, where these messages have bytes or a nested message.
        let path = format!("/etcdserverpb.{method}").parse()?;
        let response = client.unary(Request::new(7), path, ProstCodec::<u64, ()>::default()).await;
        let status = response.expect_err(method);
        assert!(status.code() == code && !status.message().is_empty(), "{method}: {status:?}");
    }
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn invalid_json_is_rejected() -> Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    for body in ["", "{", "[]", r#"{"key": "not base64!"}"#, r#"{"key": 5}"#, r#"{"nonsense": "YQ=="}"#] {
        let (status, error) = fixture.post("/v3/kv/put", body)?;
        assert!(status == 400 && error["message"].is_string(), "{body:?}: {status} {error}");
    }
    fixture.check_unharmed(&[0]).await
}

fn large_put(bytes: usize) -> PutRequest {
    message::put("large", &"v".repeat(bytes))
}

#[tokio::test]
async fn oversized_requests_are_rejected_without_harm() -> Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    let response = fixture.put(large_put(MAX_REQUEST_BYTES - PUT_OVERHEAD.start() + 1)).await;
    assert_rejected(response, Code::InvalidArgument, "etcdserver: request is too large");
    for put in [RECEIVED_BYTES, 64 << 20].map(large_put) {
        let bytes = prost::Message::encoded_len(&put);
        let error = format!("grpc: received message larger than max ({bytes} vs. {RECEIVED_BYTES})");
        assert_rejected(fixture.reconnected().put(put).await, Code::ResourceExhausted, &error);
    }
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn a_request_of_the_maximum_size_is_accepted() -> Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    fixture.put_kept(large_put(MAX_REQUEST_BYTES - PUT_OVERHEAD.end())).await?;
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn headers_above_the_limit_are_rejected() -> Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    // The connection must survive rejected requests. A gRPC client would replace it unnoticed.
    let stream = tokio::net::TcpStream::connect(&fixture.address).await?;
    let (sender, connection) = h2::client::handshake(stream).await?;
    tokio::spawn(connection);
    let ask_status = async |bytes: usize| {
        let request = http::Request::post("http://member/etcdserverpb.Maintenance/Status")
            .header("content-type", "application/grpc")
            .header("x-large", "h".repeat(bytes));
        let (response, mut body) = sender.clone().ready().await?.send_request(request.body(())?, false)?;
        // The member may have rejected the request already.
        let _ = body.send_data(Bytes::from_static(&[0; 5]), true);
        let (head, mut body) = response.await?.into_parts();
        if let Some(status) = Status::from_header_map(&head.headers) {
            return Ok(status);
        }
        while body.data().await.transpose()?.is_some() {}
        Status::from_header_map(&body.trailers().await?.unwrap_or_default()).context("no status")
    };
    assert_eq!(ask_status(METADATA_BYTES / 2).await?.code(), Code::Ok);
    for bytes in [METADATA_BYTES, 200 << 10] {
        let status = ask_status(bytes).await?;
        assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
        assert_contains(status.message(), &["metadata is too large"]);
    }
    assert_eq!(ask_status(0).await?.code(), Code::Ok);
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn json_watches_receive_an_error_when_their_member_stops() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let mut watch = BufReader::new(cluster.open("/v3/watch", r#"{"create_request":{"key":"Zm9v"}}"#)?);
    let mut text = String::new();
    watch.read_line(&mut text)?;
    assert_contains(&text, &["created"]);
    assert!(cluster.members[0].stop().await?.success());
    // Reading fails unless the body ends with its last chunk.
    watch.read_to_string(&mut text)?;
    assert_contains(&text, &[r#"{"error":{"code":14,"#, "etcdserver: server stopped"]);
    Ok(())
}
