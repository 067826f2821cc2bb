//! HTTP/2 and gRPC transport: request timeouts, malformed messages and keep-alive pings.

use super::{single, start};
use bytes::Bytes;
use h2::{
    Ping, PingPong, SendStream,
    client::{ResponseFuture, SendRequest},
};
use harness::prelude::*;
use serde_json::json;
use tokio::{net::TcpStream, task::JoinHandle};
use tonic::codegen::http::Request;

/// An empty gRPC message.
const EMPTY: &[u8] = &[0; 5];
/// A header that changes nothing.
const IDENTITY: (&str, &str) = ("grpc-encoding", "identity");

/// A plain HTTP/2 connection, without the behaviour of a gRPC library.
struct Connection {
    requests: SendRequest<Bytes>,
    pings: PingPong,
    end: JoinHandle<Result<(), h2::Error>>,
}

impl Connection {
    async fn open(address: &str) -> Result<Self> {
        let (requests, mut connection) = h2::client::handshake(TcpStream::connect(address).await?).await?;
        let pings = connection.ping_pong().context("the connection has no ping handle")?;
        Ok(Self { requests, pings, end: tokio::spawn(connection) })
    }

    /// Sends the headers of a request.
    async fn begin(
        &self,
        path: &str,
        (name, value): (&str, &str),
    ) -> Result<(ResponseFuture, SendStream<Bytes>)> {
        let request = Request::post(format!("http://quorate/etcdserverpb.{path}"));
        let request = request.header("content-type", "application/grpc").header(name, value).body(())?;
        Ok(self.requests.clone().ready().await?.send_request(request, false)?)
    }

    /// Sends these bytes as the whole body of a request. Returns the HTTP status and the gRPC status.
    async fn call(&self, path: &str, header: (&str, &str), bytes: &'static [u8]) -> Result<(u16, Status)> {
        let (response, mut body) = self.begin(path, header).await?;
        // The server may reject the request before receiving its body.
        let _ = body.send_data(Bytes::from_static(bytes), true);
        let (mut head, mut body) = tokio::time::timeout(PATIENCE, response).await??.into_parts();
        if !head.headers.contains_key("grpc-status") {
            while body.data().await.is_some() {}
            head.headers = body.trailers().await?.unwrap_or_default();
        }
        Ok((head.status.as_u16(), Status::from_header_map(&head.headers).context("no gRPC status")?))
    }

    /// Sends pings, each after a pause.
    async fn ping(&mut self, times: usize, pause: Duration) -> Result<()> {
        for _ in 0..times {
            tokio::time::sleep(pause).await;
            self.pings.ping(Ping::opaque()).await?;
        }
        Ok(())
    }

    /// Returns an error unless the connection still serves requests.
    async fn ensure_open(&self) -> Result<()> {
        let (_, status) = self.call("Maintenance/Status", IDENTITY, EMPTY).await?;
        ensure!(status.code() == Code::Ok, status);
        Ok(())
    }

    /// Sends pings, after which the server must disconnect with the reason that makes gRPC clients ping less.
    async fn ping_too_often(mut self, times: usize, pause: Duration) -> Result<()> {
        // The last pings may get no response.
        let _ = self.ping(times, pause).await;
        let end = tokio::time::timeout(PATIENCE, self.end).await.context("the connection stays open")??;
        assert_contains(&end.err().context("the server gave no reason")?.to_string(), &["too_many_pings"]);
        Ok(())
    }
}

#[tokio::test]
async fn malformed_messages_return_the_errors_of_etcd() -> Result<()> {
    let cluster = single().await?;
    let connection = Connection::open(&cluster.address).await?;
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
        let (_, status) = connection.call("KV/Range", ("grpc-encoding", encoding), bytes).await?;
        assert!(status.code() == code && status.message().starts_with(text), "{bytes:?}: {status:?}");
    }
    Ok(())
}

#[tokio::test]
async fn invalid_and_expired_grpc_timeouts_are_rejected() -> Result<()> {
    let cluster = single().await?;
    let connection = Connection::open(&cluster.address).await?;
    for (path, timeout, reason) in [
        ("KV/Range", "5s", r#"transport: timeout unit is not recognized: "5s""#),
        ("KV/Range", "5", r#"transport: timeout string is too short: "5""#),
        ("KV/Nope", "123456789S", r#"transport: timeout string is too long: "123456789S""#),
        ("Maintenance/Status", "-5S", r#"strconv.ParseUint: parsing "-5": invalid syntax"#),
    ] {
        let (http, status) = connection.call(path, ("grpc-timeout", timeout), EMPTY).await?;
        assert_eq!((http, status.code()), (400, Code::Internal), "{timeout}");
        assert_eq!(status.message(), format!("malformed grpc-timeout: {reason}"));
    }
    for (path, timeout) in [("Maintenance/Status", "0S"), ("Watch/Watch", "0n")] {
        let (http, status) = connection.call(path, ("grpc-timeout", timeout), EMPTY).await?;
        assert_eq!(
            (http, status.code(), status.message()),
            (200, Code::DeadlineExceeded, "context deadline exceeded")
        );
    }
    for (timeout, status, response) in [
        ("5s", 400, json!({ "code": 3, "message": "invalid grpc-timeout: 5s" })),
        ("-5S", 504, json!({ "code": 4, "message": "context deadline exceeded" })),
    ] {
        assert_eq!(
            cluster.post_with("/v3/maintenance/status", ("grpc-timeout", timeout), "{}")?,
            (status, response)
        );
    }
    let (status, response) = cluster.post_with("/v3/maintenance/status", ("grpc-timeout", "0S"), "{}")?;
    assert!(status == 200, "{response:?}");
    Ok(())
}

#[tokio::test]
async fn idle_clients_that_ping_too_often_are_disconnected() -> Result<()> {
    let cluster = single().await?;
    Connection::open(&cluster.address).await?.ping_too_often(4, Duration::ZERO).await?;
    let mut connection = Connection::open(&cluster.address).await?;
    connection.ping(3, Duration::ZERO).await?;
    connection.ensure_open().await
}

#[tokio::test]
async fn clients_with_frequent_responses_may_ping() -> Result<()> {
    let cluster = single().await?;
    let mut connection = Connection::open(&cluster.address).await?;
    for _ in 0..6 {
        connection.ping(2, Duration::ZERO).await?;
        connection.ensure_open().await?;
    }
    Ok(())
}

#[tokio::test]
async fn clients_with_open_streams_ping_at_the_minimum_interval() -> Result<()> {
    let cluster = start(1, &["--grpc-keepalive-min-time=200ms"]).await?;
    let mut patient = Connection::open(&cluster.address).await?;
    let _stream = patient.begin("Watch/Watch", IDENTITY).await?;
    patient.ping(6, Duration::from_millis(250)).await?;
    patient.ensure_open().await?;
    let hasty = Connection::open(&cluster.address).await?;
    let _stream = hasty.begin("Watch/Watch", IDENTITY).await?;
    hasty.ping_too_often(50, Duration::from_millis(10)).await
}
