//! The JSON gateway over WebSocket, as browsers use it.

use super::{Outcome, Setup, TestServer, auth::enable_auth, claims, equal};
use serde_json::{Value, json};
use std::{error::Error, net::TcpStream, time::Duration};
use tungstenite::{Message, WebSocket, client::IntoClientRequest as _, http::HeaderValue};

claims![
    Setup::Shared => [
        websocket_watches_send_events_and_accept_requests,
        each_websocket_keepalive_has_one_response,
        websockets_accept_the_bearer_subprotocol,
        websocket_messages_may_be_split_around_a_ping,
    ],
    Setup::Own(1, &["--bcrypt-cost=4"]) => [websockets_accept_tokens_as_cookie_or_subprotocol],
];

const PROTOCOL: &str = "sec-websocket-protocol";
/// The key `a` in Base64.
const A: &str = "YQ==";
/// Time limit of a response.
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);

struct Client(WebSocket<TcpStream>);

impl Client {
    fn connect(server: &TestServer, path: &str) -> Result<Self, Box<dyn Error>> {
        Ok(Self::connect_with(server, path, &[])?.0)
    }

    /// Connects with additional headers; also returns the subprotocol that the server chose.
    fn connect_with(
        server: &TestServer,
        path: &str,
        headers: &[(&'static str, &str)],
    ) -> Result<(Self, Option<HeaderValue>), Box<dyn Error>> {
        let mut request = format!("ws://{}{path}", server.address).into_client_request()?;
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse()?);
        }
        let stream = TcpStream::connect(&server.address)?;
        stream.set_read_timeout(Some(RESPONSE_LIMIT))?;
        let (client, response) = tungstenite::client(request, stream)?;
        Ok((Self(client), response.headers().get(PROTOCOL).cloned()))
    }

    fn send(&mut self, request: &Value) -> Outcome {
        Ok(self.0.send(Message::text(request.to_string()))?)
    }

    fn next(&mut self) -> Result<Value, Box<dyn Error>> {
        loop {
            match self.0.read()? {
                Message::Text(text) => return Ok(serde_json::from_str(&text)?),
                Message::Ping(_) | Message::Pong(_) => {}
                other => return Err(format!("unexpected message: {other:?}").into()),
            }
        }
    }
}

async fn websocket_watches_send_events_and_accept_requests(server: &mut TestServer) -> Outcome {
    let mut client = Client::connect(server, "/v3/watch")?;
    client.send(&json!({ "create_request": { "key": A } }))?;
    equal(&client.next()?["result"]["created"], &json!(true))?;
    for value in ["1", "2"] {
        let revision = server.set("a", value).await?;
        let response = client.next()?;
        let kv = &response["result"]["events"][0]["kv"];
        equal((&kv["key"], &kv["mod_revision"]), (&json!(A), &json!(revision.to_string())))?;
    }
    client.send(&json!({ "create_request": { "key": "Yg==" } }))?;
    equal(&client.next()?["result"]["watch_id"], &json!("1"))?;
    client.send(&json!({ "cancel_request": { "watch_id": "1" } }))?;
    equal(&client.next()?["result"]["canceled"], &json!(true))
}

async fn each_websocket_keepalive_has_one_response(server: &mut TestServer) -> Outcome {
    let id = server.grant(0, 100).await?.id.to_string();
    let mut client = Client::connect(server, "/v3/lease/keepalive")?;
    for _ in 0..3 {
        client.send(&json!({ "ID": id }))?;
        let response = client.next()?;
        equal((&response["result"]["ID"], &response["result"]["TTL"]), (&json!(id), &json!("100")))?;
    }
    Ok(())
}

async fn websockets_accept_the_bearer_subprotocol(server: &mut TestServer) -> Outcome {
    let (mut client, protocol) = Client::connect_with(server, "/v3/watch", &[(PROTOCOL, "Bearer, token")])?;
    equal(protocol, Some(HeaderValue::from_static("Bearer")))?;
    client.send(&json!({ "create_request": { "key": A } }))?;
    equal(&client.next()?["result"]["created"], &json!(true))
}

async fn websockets_accept_tokens_as_cookie_or_subprotocol(server: &mut TestServer) -> Outcome {
    let (root, alice) = enable_auth(server).await?;
    // Watches key `z`, which only root may read.
    let watches = |headers: &[(&'static str, &str)]| -> Result<bool, Box<dyn Error>> {
        let (mut client, _) = Client::connect_with(server, "/v3/watch", headers)?;
        client.send(&json!({ "create_request": { "key": "eg==" } }))?;
        Ok(client.next()?["result"]["canceled"] != json!(true))
    };
    let protocol = |token: &str| format!("Bearer, {token}");
    equal(watches(&[(PROTOCOL, &protocol(&root))])?, true)?;
    equal(watches(&[(PROTOCOL, &protocol(&alice))])?, false)?;
    equal(watches(&[("cookie", &format!("a=b; token={root}"))])?, true)?;
    equal(watches(&[(PROTOCOL, &protocol(&root)), ("cookie", &format!("token={alice}"))])?, false)?;
    equal(watches(&[])?, false)
}

async fn websocket_messages_may_be_split_around_a_ping(server: &mut TestServer) -> Outcome {
    use tungstenite::protocol::frame::{
        Frame,
        coding::{Data, OpCode},
    };
    let mut client = Client::connect(server, "/v3/watch")?;
    let request = json!({ "create_request": { "key": A } }).to_string();
    let (first, rest) = request.split_at(request.len() / 2);
    client.0.send(Message::Frame(Frame::message(first.to_owned(), OpCode::Data(Data::Text), false)))?;
    client.0.send(Message::Ping("there?".into()))?;
    equal(client.0.read()?, Message::Pong("there?".into()))?;
    client.0.send(Message::Frame(Frame::message(rest.to_owned(), OpCode::Data(Data::Continue), true)))?;
    equal(&client.next()?["result"]["created"], &json!(true))
}
