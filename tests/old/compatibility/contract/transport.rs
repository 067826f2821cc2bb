//! HTTP/2 and gRPC transport: request timeouts, malformed messages and keep-alive pings.

use super::{Outcome, Setup, TestServer, claims, equal, require};
use bytes::Bytes;
use h2::{Ping, PingPong, client::SendRequest};
use serde_json::json;
use std::{error::Error, time::Duration};
use tokio::{net::TcpStream, sync::oneshot};
use tonic::{Code, Status, codegen::http::Request};

claims![
    Setup::Shared => [
        invalid_and_expired_grpc_timeouts_are_rejected,
        malformed_messages_return_the_errors_of_etcd,
        idle_clients_that_ping_too_often_are_disconnected,
        clients_with_frequent_responses_may_ping,
    ],
    Setup::Own(1, &["--grpc-keepalive-min-time=200ms"]) => [
        clients_with_open_streams_ping_at_the_minimum_interval,
    ],
];

/// An empty gRPC message.
const EMPTY: &[u8] = &[0; 5];
/// The GOAWAY reason that makes gRPC clients ping less often.
const TOO_MANY_PINGS: &str = "too_many_pings";
/// Time limit for closing the connection after GOAWAY.
const CLOSE_LIMIT: Duration = Duration::from_secs(3);

/// A plain HTTP/2 connection, without the behaviour of a gRPC library.
async fn connect(address: &str) -> Result<SendRequest<Bytes>, Box<dyn Error>> {
    let (client, connection) = h2::client::handshake(TcpStream::connect(address).await?).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// A connection with pings under the control of the caller; the receiver gets the reason for its end.
async fn connect_to_ping(
    address: &str,
) -> Result<(SendRequest<Bytes>, PingPong, oneshot::Receiver<String>), Box<dyn Error>> {
    let (client, mut connection) = h2::client::handshake(TcpStream::connect(address).await?).await?;
    let pings = connection.ping_pong().ok_or("the connection has no ping handle")?;
    let (reason, ended) = oneshot::channel();
    tokio::spawn(async move {
        let end = connection.await;
        // The receiver may have been dropped.
        let _ = reason
            .send(end.map_or_else(|error| error.to_string(), |()| "closed without a reason".to_owned()));
    });
    Ok((client, pings, ended))
}

/// Sends a request with a timeout; returns the HTTP status and the gRPC status from the headers.
async fn send_with_timeout(
    client: &SendRequest<Bytes>,
    path: &str,
    timeout: &str,
) -> Result<(u16, Status), Box<dyn Error>> {
    let request = Request::post(format!("http://quorate/etcdserverpb.{path}"))
        .header("content-type", "application/grpc");
    let (response, mut body) = client
        .clone()
        .ready()
        .await?
        .send_request(request.header("grpc-timeout", timeout).body(())?, false)?;
    // The server may reject the request before receiving its body.
    let _ = body.send_data(Bytes::from_static(EMPTY), true);
    let response = response.await?;
    let status =
        Status::from_header_map(response.headers()).ok_or("the response has no status in its headers")?;
    Ok((response.status().as_u16(), status))
}

/// Sends these bytes as the whole body of a request, and returns the status.
async fn send_body(
    client: &SendRequest<Bytes>,
    path: &str,
    encoding: &str,
    bytes: &'static [u8],
) -> Result<Status, Box<dyn Error>> {
    let request = Request::post(format!("http://quorate/etcdserverpb.{path}"))
        .header("content-type", "application/grpc")
        .header("grpc-encoding", encoding);
    let (response, mut body) = client.clone().ready().await?.send_request(request.body(())?, false)?;
    // The server may reject the request before receiving its body.
    let _ = body.send_data(Bytes::from_static(bytes), true);
    let (head, mut body) = response.await?.into_parts();
    if let Some(status) = Status::from_header_map(&head.headers) {
        return Ok(status);
    }
    while body.data().await.is_some() {}
    let trailers = body.trailers().await?.unwrap_or_default();
    Ok(Status::from_header_map(&trailers).ok_or("the response has no status")?)
}

async fn malformed_messages_return_the_errors_of_etcd(server: &mut TestServer) -> Outcome {
    let client = connect(&server.address).await?;
    let not_installed = "grpc: Decompressor is not installed for grpc-encoding \"brotli\"";
    let not_announced = "grpc: compressed flag set with identity or empty encoding";
    let cases: [(&str, &[u8], Code, &str); 7] = [
        ("brotli", EMPTY, Code::Unimplemented, not_installed),
        ("identity", &[1, 0, 0, 0, 0], Code::Internal, not_announced),
        ("identity", &[2, 0, 0, 0, 0], Code::Internal, "grpc: received unexpected payload format 2"),
        // The rest of this text comes from the protobuf library.
        ("identity", &[0, 0, 0, 0, 1, 0xff], Code::Internal, "grpc: error unmarshalling request: "),
        ("identity", &[0, 0, 0, 0, 2, 0], Code::Unknown, "unexpected EOF"),
        ("identity", &[0, 0, 0, 0, 2], Code::Unknown, "unexpected EOF"),
        ("identity", &[], Code::Unknown, "EOF"),
    ];
    for (encoding, bytes, code, text) in cases {
        let status = send_body(&client, "KV/Range", encoding, bytes).await?;
        let begins = status.message().get(..text.len()).unwrap_or(status.message());
        equal((bytes, status.code(), begins), (bytes, code, text))?;
    }
    Ok(())
}

async fn invalid_and_expired_grpc_timeouts_are_rejected(server: &mut TestServer) -> Outcome {
    let client = connect(&server.address).await?;
    for (path, timeout, http, code, text) in [
        (
            "KV/Range",
            "5s",
            400,
            Code::Internal,
            "malformed grpc-timeout: transport: timeout unit is not recognized: \"5s\"",
        ),
        (
            "KV/Range",
            "5",
            400,
            Code::Internal,
            "malformed grpc-timeout: transport: timeout string is too short: \"5\"",
        ),
        (
            "KV/Nope",
            "123456789S",
            400,
            Code::Internal,
            "malformed grpc-timeout: transport: timeout string is too long: \"123456789S\"",
        ),
        (
            "Maintenance/Status",
            "-5S",
            400,
            Code::Internal,
            "malformed grpc-timeout: strconv.ParseUint: parsing \"-5\": invalid syntax",
        ),
        ("Maintenance/Status", "0S", 200, Code::DeadlineExceeded, "context deadline exceeded"),
        ("Watch/Watch", "0n", 200, Code::DeadlineExceeded, "context deadline exceeded"),
    ] {
        let (status, rejected) = send_with_timeout(&client, path, timeout).await?;
        equal(
            (path, timeout, status, rejected.code(), rejected.message()),
            (path, timeout, http, code, text),
        )?;
    }
    for (timeout, status, response) in [
        ("5s", 400, json!({ "code": 3, "message": "invalid grpc-timeout: 5s" })),
        ("-5S", 504, json!({ "code": 4, "message": "context deadline exceeded" })),
    ] {
        equal(
            server.post_with("/v3/maintenance/status", ("grpc-timeout", timeout), "{}")?,
            (status, response),
        )?;
    }
    let (status, response) = server.post_with("/v3/maintenance/status", ("grpc-timeout", "0S"), "{}")?;
    require(status == 200, &response)
}

/// Sends pings at an interval; returns the reason if the server closes the connection, else `None`.
async fn ping(
    mut pings: PingPong,
    every: Duration,
    times: usize,
    ended: oneshot::Receiver<String>,
) -> Option<String> {
    for _ in 0..times {
        tokio::time::sleep(every).await;
        if pings.ping(Ping::opaque()).await.is_err() {
            break;
        }
    }
    tokio::time::timeout(CLOSE_LIMIT, ended).await.ok()?.ok()
}

async fn idle_clients_that_ping_too_often_are_disconnected(server: &mut TestServer) -> Outcome {
    let (_client, pings, ended) = connect_to_ping(&server.address).await?;
    let reason = ping(pings, Duration::ZERO, 4, ended).await;
    require(reason.as_deref().is_some_and(|reason| reason.contains(TOO_MANY_PINGS)), &reason)?;
    let (_client, pings, ended) = connect_to_ping(&server.address).await?;
    equal(ping(pings, Duration::ZERO, 3, ended).await, None::<String>)
}

async fn clients_with_frequent_responses_may_ping(server: &mut TestServer) -> Outcome {
    let (client, mut pings, ended) = connect_to_ping(&server.address).await?;
    for _ in 0..5 {
        for _ in 0..2 {
            pings.ping(Ping::opaque()).await?;
        }
        let request = Request::post("http://quorate/etcdserverpb.Maintenance/Status")
            .header("content-type", "application/grpc")
            .body(())?;
        let (response, mut body) = client.clone().ready().await?.send_request(request, false)?;
        body.send_data(Bytes::from_static(EMPTY), true)?;
        let mut response = response.await?.into_body();
        while let Some(part) = response.data().await {
            response.flow_control().release_capacity(part?.len())?;
        }
    }
    equal(ping(pings, Duration::ZERO, 1, ended).await, None::<String>)
}

async fn clients_with_open_streams_ping_at_the_minimum_interval(server: &mut TestServer) -> Outcome {
    for (every, is_disconnected) in [(Duration::from_millis(250), false), (Duration::from_millis(10), true)] {
        let (client, pings, ended) = connect_to_ping(&server.address).await?;
        let request = Request::post("http://quorate/etcdserverpb.Watch/Watch")
            .header("content-type", "application/grpc")
            .body(())?;
        let (_response, _body) = client.clone().ready().await?.send_request(request, false)?;
        let reason = ping(pings, every, 8, ended).await;
        require(
            reason.as_deref().is_some_and(|reason| reason.contains(TOO_MANY_PINGS)) == is_disconnected,
            &(every, reason),
        )?;
    }
    Ok(())
}
