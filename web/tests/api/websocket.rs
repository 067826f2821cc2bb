//! The gateway over WebSocket, through sockets. The compatibility suite compares watches and keepalives with
//! etcd.

use crate::local::Local;
use actix_web::{App, HttpServer, dev::ServerHandle};
use prometheus_client::registry::Registry;
use quorate_web::{Cors, Options, ServerContext, configure_http, handle_http};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    io::ErrorKind,
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};
use tungstenite::{
    Error, Message, WebSocket,
    client::IntoClientRequest as _,
    http::header::ORIGIN,
    protocol::frame::{
        Frame,
        coding::{CloseCode, Data, OpCode},
    },
};

/// Maximum time for a response.
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);

struct Server {
    address: SocketAddr,
    handle: ServerHandle,
}

impl Server {
    fn start(options: Options) -> Self {
        let (server_context, local) = (ServerContext::new(options, Registry::default()), Local::new());
        let app = move || {
            let context = server_context.clone();
            App::new()
                .configure(configure_http(local.clone(), &server_context))
                .wrap_fn(move |request, service| handle_http(context.options(), request, service))
        };
        let server =
            HttpServer::new(app).workers(1).disable_signals().bind("127.0.0.1:0").expect("a free port");
        let address = server.addrs()[0];
        let server = server.run();
        let handle = server.handle();
        tokio::spawn(server);
        Self { address, handle }
    }

    /// Runs a blocking client.
    async fn run_client<T: Send + 'static>(self, client: impl FnOnce(SocketAddr) -> T + Send + 'static) -> T {
        let client = tokio::task::spawn_blocking(move || client(self.address)).await;
        self.handle.stop(false).await;
        client.expect("the client has what it wanted")
    }
}

fn connect(address: SocketAddr, path: &str, origin: Option<&str>) -> Result<WebSocket<TcpStream>, u16> {
    let mut request = format!("ws://{address}{path}").into_client_request().expect("a URL");
    if let Some(origin) = origin {
        request.headers_mut().insert(ORIGIN, origin.parse().expect("a header"));
    }
    let stream = TcpStream::connect(address).expect("somebody listens");
    stream.set_read_timeout(Some(RESPONSE_LIMIT)).expect("a socket");
    match tungstenite::client(request, stream) {
        Ok((client, _)) => Ok(client),
        Err(tungstenite::HandshakeError::Failure(Error::Http(response))) => Err(response.status().as_u16()),
        Err(error) => panic!("{error}"),
    }
}

fn received(client: &mut WebSocket<TcpStream>) -> Value {
    loop {
        match client.read().expect("an answer") {
            Message::Text(text) => return serde_json::from_str(&text).expect("JSON"),
            Message::Ping(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// Returns the code of the close frame.
fn closed(client: &mut WebSocket<TcpStream>) -> CloseCode {
    let code = loop {
        match client.read().expect("a reason") {
            Message::Close(reason) => break reason.expect("a reason").code,
            Message::Ping(_) => {}
            other => panic!("{other:?}"),
        }
    };
    // The connection is closed, too. If the server did not read everything, the client may see a reset.
    match client.read() {
        Err(Error::ConnectionClosed) => {}
        Err(Error::Io(error))
            if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => {}
        other => panic!("{other:?}"),
    }
    code
}

#[actix_rt::test]
async fn unary_rpcs_take_one_websocket_message() {
    let server = Server::start(Options::default());
    let client = |address| {
        for (path, body, response) in [
            ("/v3/kv/range", json!({ "key": "Zm9v" }), json!("header")),
            ("/v3/kv/range", json!({}), json!("code")),
            ("/v3/nothing", json!({}), json!(404)),
        ] {
            let mut client = match connect(address, path, None) {
                Ok(client) => client,
                Err(status) => {
                    assert_eq!(json!(status), response);
                    continue;
                }
            };
            client.send(Message::text(body.to_string())).expect("it is read");
            let received = received(&mut client);
            assert!(received.get(response.as_str().expect("a name")).is_some(), "{received}");
            assert_eq!(closed(&mut client), CloseCode::Normal);
        }
    };
    server.run_client(client).await;
}

#[actix_rt::test]
async fn only_pages_of_allowed_origins_can_connect() {
    let origins = BTreeSet::from(["https://a.example".to_owned()]);
    let server = Server::start(Options { cors: Cors::Only(origins), ..Options::default() });
    let client = |address| {
        for (origin, rejected) in
            [(Some("https://a.example"), None), (None, None), (Some("https://b.example"), Some(403))]
        {
            assert_eq!(connect(address, "/v3/watch", origin).err(), rejected, "{origin:?}");
        }
    };
    server.run_client(client).await;
}

#[actix_rt::test]
async fn websocket_messages_have_the_limit_of_request_bodies() {
    const REQUEST_BYTES: usize = 64 << 10;
    let watch = |address| connect(address, "/v3/watch", None).expect("served");
    let part =
        |kind, is_last| Message::Frame(Frame::message(vec![b' '; 100 << 10], OpCode::Data(kind), is_last));
    let begin = |client: &mut WebSocket<TcpStream>| {
        client
            .send(Message::Frame(Frame::message("{", OpCode::Data(Data::Text), false)))
            .expect("it is read");
    };
    let server = Server::start(Options { max_request_bytes: REQUEST_BYTES, ..Options::default() });
    server
        .run_client(move |address| {
            let mut client = watch(address);
            begin(&mut client);
            // More than twice the limit, because JSON may have twice the size of a message.
            for _ in 0..12 {
                client.send(part(Data::Continue, false)).expect("it is read");
            }
            let received = received(&mut client);
            let message = received["error"]["message"].as_str().expect("an error");
            assert!(message.starts_with("grpc: received message larger than max"), "{message}");
        })
        .await;
}

#[actix_rt::test]
async fn clients_that_answer_no_ping_are_disconnected() {
    // A busy machine may keep the attentive client from answering in time, so the test tries longer limits.
    for silence in [200, 1_000, 5_000].map(Duration::from_millis) {
        let server = Server::start(Options { response_timeout: silence, ..Options::default() });
        let client = move |address| {
            let [mut silent, mut attentive] =
                [(); 2].map(|()| connect(address, "/v3/watch", None).expect("served"));
            attentive.get_ref().set_read_timeout(Some(silence / 10)).expect("a socket");
            let begun = Instant::now();
            while begun.elapsed() < 10 * silence {
                match attentive.read() {
                    Ok(Message::Ping(_)) => {}
                    Err(Error::Io(error)) if error.kind() == ErrorKind::WouldBlock => {}
                    _ => return false,
                }
            }
            assert_eq!(closed(&mut silent), CloseCode::Away);
            true
        };
        if server.run_client(client).await {
            return;
        }
    }
    panic!("a client that answers each ping was disconnected");
}
