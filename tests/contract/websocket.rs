//! The JSON gateway over WebSocket, as browsers use it.

use super::{auth::enable_auth, http::A, single};
use harness::prelude::*;
use serde_json::{Value, json};
use std::net::TcpStream;
use tungstenite::{
    Message, WebSocket,
    client::IntoClientRequest as _,
    http::HeaderValue,
    protocol::frame::{
        Frame,
        coding::{Data, OpCode},
    },
};

const PROTOCOL: &str = "sec-websocket-protocol";

struct Socket(WebSocket<TcpStream>);

impl Socket {
    fn connect(cluster: &Cluster, path: &str) -> Result<Self> {
        Ok(Self::connect_with(cluster, path, &[])?.0)
    }

    /// Connects with additional headers; also returns the subprotocol that the server chose.
    fn connect_with(
        cluster: &Cluster,
        path: &str,
        headers: &[(&'static str, &str)],
    ) -> Result<(Self, Option<HeaderValue>)> {
        let mut request = format!("ws://{}{path}", cluster.address).into_client_request()?;
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse()?);
        }
        let stream = TcpStream::connect(&cluster.address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let (socket, response) = tungstenite::client(request, stream)?;
        Ok((Self(socket), response.headers().get(PROTOCOL).cloned()))
    }

    fn send(&mut self, request: &Value) -> Result<()> {
        Ok(self.0.send(Message::text(request.to_string()))?)
    }

    fn next(&mut self) -> Result<Value> {
        loop {
            match self.0.read()? {
                Message::Text(text) => return Ok(serde_json::from_str(&text)?),
                Message::Ping(_) | Message::Pong(_) => {}
                other => bail!("unexpected message: {other:?}"),
            }
        }
    }
}

#[tokio::test]
async fn websocket_watches_send_events_and_accept_requests() -> Result<()> {
    let cluster = single().await?;
    let mut socket = Socket::connect(&cluster, "/v3/watch")?;
    socket.send(&json!({ "create_request": { "key": A } }))?;
    assert_eq!(socket.next()?["result"]["created"], true);
    for value in ["1", "2"] {
        let revision = cluster.set("a", value).await?;
        let response = socket.next()?;
        let kv = &response["result"]["events"][0]["kv"];
        assert_eq!((&kv["key"], &kv["mod_revision"]), (&json!(A), &json!(revision.to_string())));
    }
    socket.send(&json!({ "create_request": { "key": "Yg==" } }))?;
    assert_eq!(socket.next()?["result"]["watch_id"], "1");
    socket.send(&json!({ "cancel_request": { "watch_id": "1" } }))?;
    assert_eq!(socket.next()?["result"]["canceled"], true);
    Ok(())
}

#[tokio::test]
async fn each_websocket_keepalive_has_one_response() -> Result<()> {
    let cluster = single().await?;
    let mut socket = Socket::connect(&cluster, "/v3/lease/keepalive")?;
    for _ in 0..3 {
        let id = cluster.grant(0, 600).await?.id.to_string();
        socket.send(&json!({ "ID": id }))?;
        let response = socket.next()?;
        assert_eq!((&response["result"]["ID"], &response["result"]["TTL"]), (&json!(id), &json!("600")));
    }
    Ok(())
}

#[tokio::test]
async fn websockets_accept_the_bearer_subprotocol() -> Result<()> {
    let cluster = single().await?;
    let (mut socket, protocol) = Socket::connect_with(&cluster, "/v3/watch", &[(PROTOCOL, "Bearer, token")])?;
    assert_eq!(protocol, Some(HeaderValue::from_static("Bearer")));
    socket.send(&json!({ "create_request": { "key": A } }))?;
    assert_eq!(socket.next()?["result"]["created"], true);
    Ok(())
}

#[tokio::test]
async fn websockets_accept_tokens_as_cookie_or_subprotocol() -> Result<()> {
    let cluster = single().await?;
    enable_auth(&cluster).await?;
    let (root, alice) = (cluster.token("root", "secret").await?, cluster.token("alice", "hers").await?);
    // Watches key `z`, which only root may read.
    let watches = |headers: &[(&'static str, &str)]| -> Result<bool> {
        let (mut socket, _) = Socket::connect_with(&cluster, "/v3/watch", headers)?;
        socket.send(&json!({ "create_request": { "key": "eg==" } }))?;
        let response = socket.next()?;
        assert_eq!(response["result"]["created"], true, "{response}");
        Ok(response["result"]["canceled"] != json!(true))
    };
    let protocol = |token: &str| format!("Bearer, {token}");
    assert!(watches(&[(PROTOCOL, &protocol(&root))])?);
    assert!(!watches(&[(PROTOCOL, &protocol(&alice))])?);
    assert!(watches(&[("cookie", &format!("a=b; token={root}"))])?);
    assert!(!watches(&[(PROTOCOL, &protocol(&root)), ("cookie", &format!("token={alice}"))])?);
    assert!(!watches(&[])?);
    Ok(())
}

#[tokio::test]
async fn websocket_messages_may_be_split_around_a_ping() -> Result<()> {
    let cluster = single().await?;
    let mut socket = Socket::connect(&cluster, "/v3/watch")?;
    let request = json!({ "create_request": { "key": A } }).to_string();
    let (first, rest) = request.split_at(request.len() / 2);
    socket.0.send(Message::Frame(Frame::message(first.to_owned(), OpCode::Data(Data::Text), false)))?;
    socket.0.send(Message::Ping("there?".into()))?;
    assert_eq!(socket.0.read()?, Message::Pong("there?".into()));
    socket.0.send(Message::Frame(Frame::message(rest.to_owned(), OpCode::Data(Data::Continue), true)))?;
    assert_eq!(socket.next()?["result"]["created"], true);
    Ok(())
}
