use super::*;
use tokio::io::AsyncWriteExt;

fn server_context() -> ServerContext {
    ServerContext::new(quorate_web::Options::default(), prometheus_client::registry::Registry::default())
}

/// Detects the protocol of a client that sends one byte at a time, and checks that the bytes can be read
/// again.
async fn detect(bytes: &[u8], then_close: bool) -> Result<FirstBytes, Rejected> {
    let (mut client, mut server) = tokio::io::duplex(1);
    let sent = bytes.to_vec();
    let client = tokio::spawn(async move {
        for byte in &sent {
            if client.write_all(&[*byte]).await.is_err() {
                break;
            }
        }
        if then_close { None } else { Some(client) }
    });
    let (first, seen) = sniff(&mut server).await?;
    let connection = server_context().connect(Origin::default());
    let io = Stream::Left(server);
    let mut io = match first {
        FirstBytes::Request(HttpVersion::Http1) => ClientIo::http1(io, seen, connection, Arc::default()),
        FirstBytes::Request(HttpVersion::Http2) => {
            ClientIo::http2(io, &seen, None, connection, Arc::default())
        }
        FirstBytes::Handshake => return Ok(first),
    };
    let mut again = vec![0; bytes.len()];
    io.read_exact(&mut again).await.unwrap();
    assert_eq!(again, bytes, "all bytes can be read again");
    drop(client.await);
    Ok(first)
}

#[tokio::test]
async fn a_preface_in_pieces_is_detected_as_http2() {
    assert_eq!(
        detect(&[PREFACE, b"\0\0\0\x04\0\0\0\0\0"].concat(), false).await.unwrap(),
        FirstBytes::Request(HttpVersion::Http2)
    );
}

#[tokio::test]
async fn http1_is_detected_even_if_it_begins_like_the_preface() {
    for request in
        [&b"GET / HTTP/1.1\r\n\r\n"[..], b"PUT / HTTP/1.1\r\n\r\n", b"PRI / HTTP/1.1\r\n\r\n", b"POST"]
    {
        assert_eq!(detect(request, false).await.unwrap(), FirstBytes::Request(HttpVersion::Http1));
    }
}

#[tokio::test]
async fn tls_peers_and_garbage_are_distinguished() {
    assert_eq!(detect(&[0x16, 3, 1, 2, 0], false).await.unwrap(), FirstBytes::Handshake);
    assert!(matches!(detect(&[0xff; 9], false).await, Err(Rejected::UnknownProtocol)));
    assert!(matches!(detect(b"GET /quorate/peer HTTP/1.1", false).await, Err(Rejected::Peer)));
}

#[tokio::test]
async fn an_incomplete_preface_is_rejected() {
    assert!(matches!(detect(&PREFACE[..12], true).await, Err(Rejected::Incomplete)));
    assert!(matches!(detect(b"", true).await, Err(Rejected::Closed)));
}

#[test]
fn the_error_of_a_used_port_names_its_process() {
    let Bound::Tcp(first) =
        bind(&Url::parse("http://127.0.0.1:0").unwrap(), "listen-client-urls", false).unwrap()
    else {
        panic!("a TCP URL")
    };
    let url = Url::parse(&format!("http://{}", first.local_addr().unwrap())).unwrap();
    let error = crate::full_text(&bind(&url, "listen-peer-urls", false).unwrap_err());
    assert!(error.contains("already in use by this member; use a different port for every URL"), "{error}");
    assert!(error.contains("--listen-peer-urls") && !error.contains("pid"), "{error}");
}

#[test]
fn an_unused_unix_socket_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let url = Url::parse(&format!("unix://{}/s", directory.path().display())).unwrap();
    drop(bind(&url, "listen-client-urls", false).unwrap());
    let second = bind(&url, "listen-client-urls", false).unwrap();
    assert!(
        bind(&url, "listen-client-urls", false).is_err(),
        "a socket that is served stays: {}",
        second.describe(false)
    );
}

#[actix_rt::test]
async fn a_grpc_connection_counts_until_it_is_closed() {
    let directory = tempfile::tempdir().unwrap();
    let (context, _stop) = worker_context(&directory, 1);
    let worker = Worker::start(context, ListenerOptions::default()).await.unwrap();
    let (mut client, server) = tokio::io::duplex(1 << 10);
    client.write_all(PREFACE).await.unwrap();
    let mut serving = Box::pin(worker.connection(server, None));
    tokio::select! {
        settings = client.read_u8() => drop(settings.unwrap()),
        () = &mut serving => panic!("the worker no longer counts an open connection"),
    }
    assert!(futures::poll!(&mut serving).is_pending());
    drop(client);
    serving.await;
}

#[actix_rt::test]
async fn a_protocol_of_other_urls_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let (context, _stop) = worker_context(&directory, 1);
    for (only, first_bytes) in
        [(HttpVersion::Http1, PREFACE), (HttpVersion::Http2, b"GET /health HTTP/1.1\r\n\r\n")]
    {
        let options = ListenerOptions { only: Some(only), ..ListenerOptions::default() };
        let worker = Worker::start(context.clone(), options).await.unwrap();
        let (mut client, server) = tokio::io::duplex(100);
        client.write_all(first_bytes).await.unwrap();
        worker.connection(server, None).await;
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0, "{only:?}: closed without a response");
    }
}

#[test]
fn the_ipv4_wildcard_accepts_both_ip_versions() {
    let url = Url::parse("http://0.0.0.0:0").unwrap();
    let Bound::Tcp(listener) = bind(&url, "listen-client-urls", false).unwrap() else { panic!("a TCP URL") };
    for host in
        ["127.0.0.1", "::1"].into_iter().filter(|host| std::net::TcpListener::bind((*host, 0)).is_ok())
    {
        let client = std::net::TcpStream::connect((host, listener.local_addr().unwrap().port())).unwrap();
        assert_eq!(crate::net::canonical(listener.accept().unwrap().1), client.local_addr().unwrap());
    }
}

#[test]
fn a_port_can_be_shared_with_reuse_port() {
    let Bound::Tcp(first) =
        bind(&Url::parse("http://127.0.0.1:0").unwrap(), "listen-client-urls", true).unwrap()
    else {
        panic!("a TCP URL")
    };
    let url = Url::parse(&format!("http://{}", first.local_addr().unwrap())).unwrap();
    assert!(
        bind(&url, "listen-client-urls", true).is_ok() && bind(&url, "listen-client-urls", false).is_err()
    );
}

const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The context of a new member. Dropping the sender stops its gRPC servers.
fn worker_context(
    directory: &tempfile::TempDir,
    max_concurrent_streams: u32,
) -> (WorkerContext, tokio::sync::watch::Sender<bool>) {
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let context = WorkerContext {
        shared: Shared::of_a_new_member(directory.path()),
        inbox: Inbound::queue().0,
        server_context: server_context(),
        hub_limits: HubLimits::default(),
        parking_thread: actix::Arbiter::current(),
        max_concurrent_streams,
        keepalive: Keepalive { interval: None, timeout: KEEPALIVE_TIMEOUT, ping_interval: KEEPALIVE_TIMEOUT },
        stop: stopped,
    };
    (context, stop)
}

/// A client without limits of its own, which writes the frames of RFC 9113.
struct Http2 {
    io: tokio::io::DuplexStream,
    /// From the first settings of the server.
    max_concurrent_streams: Option<u32>,
}

const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const SETTINGS_MAX_CONCURRENT_STREAMS: u16 = 3;
const REFUSED_STREAM: u32 = 7;
const CANCEL: u32 = 8;

impl Http2 {
    async fn connect(context: WorkerContext) -> Self {
        let worker = Worker::start(context, ListenerOptions::default()).await.unwrap();
        let (io, server) = tokio::io::duplex(1 << 16);
        actix_rt::spawn(async move { worker.connection(server, None).await });
        let mut client = Self { io, max_concurrent_streams: None };
        client.io.write_all(PREFACE).await.unwrap();
        client.send(SETTINGS, 0, 0, &[]).await;
        let (kind, _, payload) = client.next().await;
        assert_eq!(kind, SETTINGS);
        let settings = payload.as_chunks::<6>().0.iter();
        let wanted = SETTINGS_MAX_CONCURRENT_STREAMS.to_be_bytes();
        client.max_concurrent_streams = settings
            .filter(|setting| setting[..2] == wanted)
            .map(|[_, _, value @ ..]| u32::from_be_bytes(*value))
            .next();
        client
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let frame = [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat();
        self.io.write_all(&frame).await.unwrap();
    }

    /// The next frame: its type, stream and payload.
    async fn next(&mut self) -> (u8, u32, Vec<u8>) {
        let mut header = [0; 9];
        self.io.read_exact(&mut header).await.unwrap();
        let [length @ .., kind, _, a, b, c, d] = header;
        let mut payload = vec![0; u32::from_be_bytes([0, length[0], length[1], length[2]]) as usize];
        self.io.read_exact(&mut payload).await.unwrap();
        (kind, u32::from_be_bytes([a, b, c, d]), payload)
    }

    /// Starts a watch and leaves it open.
    async fn watch(&mut self, stream: u32) {
        self.watch_at(stream, &[0x01], "test").await;
    }

    /// As [`Self::watch`], with an authority in the given representation.
    async fn watch_at(&mut self, stream: u32, representation: &[u8], authority: &str) {
        const END_HEADERS: u8 = 4;
        // RFC 7541: POST and http from the static table, then literals with names from the static table.
        let mut block = vec![0x83, 0x86];
        for (name, value) in [
            (&[0x04][..], "/etcdserverpb.Watch/Watch"),
            (representation, authority),
            (&[0x0f, 0x10], "application/grpc"),
        ] {
            block.extend_from_slice(name);
            block.push(u8::try_from(value.len()).unwrap());
            block.extend_from_slice(value.as_bytes());
        }
        self.send(HEADERS, END_HEADERS, stream, &block).await;
    }

    /// Waits for the first headers of a stream, or for the reason of its reset.
    async fn answer(&mut self, stream: u32) -> Result<(), u32> {
        loop {
            match self.next().await {
                (HEADERS, of, _) if of == stream => return Ok(()),
                (RST_STREAM, of, reason) if of == stream => {
                    return Err(u32::from_be_bytes(reason.try_into().unwrap()));
                }
                _ => {}
            }
        }
    }
}

#[actix_rt::test]
async fn http2_settings_contain_the_stream_limit() {
    let directory = tempfile::tempdir().unwrap();
    let (context, _stop) = worker_context(&directory, 2);
    assert_eq!(Http2::connect(context.clone()).await.max_concurrent_streams, Some(2));
    let unlimited = WorkerContext { max_concurrent_streams: u32::MAX, ..context };
    assert_eq!(
        Http2::connect(unlimited).await.max_concurrent_streams,
        Some(quorate_web::Options::default().connection_streams())
    );
}

#[actix_rt::test]
async fn requests_with_any_authority_are_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let (context, _stop) = worker_context(&directory, 100);
    let mut client = Http2::connect(context).await;
    let authorities = [
        "127.0.0.1:2379",
        "",
        "/run/etcd.sock",
        "#initially=[http://127.0.0.1:2379]",
        "%2Frun%2Fetcd",
        "a b",
        "http://a/",
    ];
    // With indexing, without indexing, and never indexed.
    for (stream, (authority, representation)) in (1..).step_by(2).zip(
        authorities
            .iter()
            .flat_map(|authority| [0x41, 0x01, 0x11].map(|representation| (authority, representation))),
    ) {
        client.watch_at(stream, &[representation], authority).await;
        assert_eq!(client.answer(stream).await, Ok(()), "{authority:?} in {representation:#x}");
    }
}

#[actix_rt::test]
async fn a_stream_above_the_limit_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let (context, _stop) = worker_context(&directory, 2);
    let mut client = Http2::connect(context).await;
    for stream in [1, 3] {
        client.watch(stream).await;
        client.answer(stream).await.unwrap();
    }
    client.watch(5).await;
    assert_eq!(client.answer(5).await, Err(REFUSED_STREAM));
    client.send(RST_STREAM, 0, 1, &CANCEL.to_be_bytes()).await;
    client.watch(7).await;
    assert_eq!(client.answer(7).await, Ok(()));
}

#[actix_rt::test]
async fn metrics_urls_serve_only_metrics_and_health_checks() {
    let directory = tempfile::tempdir().unwrap();
    let (context, _stop) = worker_context(&directory, 1);
    let socket = bind(&Url::parse("http://127.0.0.1:0").unwrap(), "listen-metrics-urls", false).unwrap();
    let Bound::Tcp(listener) = &socket else { panic!("a TCP URL") };
    let address = listener.local_addr().unwrap();
    let options = ListenerOptions {
        only: Some(HttpVersion::Http1),
        probes: Some(context.backend()),
        ..ListenerOptions::default()
    };
    let server = serve(vec![(socket, options)], 1, 8, &context).unwrap();
    let handle = server.handle();
    let running = actix_rt::spawn(server);
    for (path, status) in [("/metrics", 200), ("/livez", 200), ("/version", 404), ("/v3/kv/range", 404)] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {answer}");
    }
    handle.stop(false).await;
    running.await.unwrap().unwrap();
}

#[actix_rt::test]
async fn a_client_that_disconnects_ends_its_watch() {
    let directory = tempfile::tempdir().unwrap();
    let (context, _stop) = worker_context(&directory, 1);
    let worker = Worker::start(context, ListenerOptions::default()).await.unwrap();
    let watch = r#"{"create_request":{"key":"YQ=="}}"#;
    for request in [
        "GET /v2/keys/a?wait=true HTTP/1.1\r\nHost: localhost\r\n\r\n".to_owned(),
        format!("POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{watch}", watch.len()),
    ] {
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let mut serving = Box::pin(worker.connection(server, None));
        client.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        tokio::select! {
            read = client.read_exact(&mut status) => drop(read.unwrap()),
            () = &mut serving => panic!("{request} is not answered"),
        }
        assert_eq!(&status, b"HTTP/1.1 200");
        drop(client);
        serving.await;
    }
}

/// Sends a request and reads the response, which is a JSON object.
async fn version(stream: &mut TcpStream) {
    stream.write_all(b"GET /version HTTP/1.1\r\nhost: test\r\n\r\n").await.unwrap();
    version_answer(stream).await;
}

async fn version_answer(stream: &mut TcpStream) {
    let mut answer = Vec::new();
    while !answer.ends_with(b"}") {
        assert!(
            stream.read_buf(&mut answer).await.unwrap() > 0,
            "closed after {:?}",
            String::from_utf8_lossy(&answer)
        );
    }
    assert!(answer.starts_with(b"HTTP/1.1 200"), "{:?}", String::from_utf8_lossy(&answer));
}

#[actix_rt::test]
async fn a_connection_above_the_limit_closes_the_one_idle_longest() {
    let directory = tempfile::tempdir().unwrap();
    let socket = bind(&Url::parse("http://127.0.0.1:0").unwrap(), "listen-client-urls", false).unwrap();
    let Bound::Tcp(listener) = &socket else { panic!("a TCP URL") };
    let address = listener.local_addr().unwrap();
    let (context, _stop) = worker_context(&directory, 1);
    // One of the three connections is reserved for connections that are being closed.
    let server = serve(vec![(socket, ListenerOptions::default())], 1, 3, &context).unwrap();
    let handle = server.handle();
    let running = actix_rt::spawn(server);
    let mut busy = TcpStream::connect(address).await.unwrap();
    version(&mut busy).await;
    let mut idle = TcpStream::connect(address).await.unwrap();
    version(&mut idle).await;
    version(&mut busy).await;
    let mut next = TcpStream::connect(address).await.unwrap();
    version(&mut next).await;
    assert_eq!(idle.read(&mut [0]).await.unwrap(), 0, "the idle connection is closed");
    version(&mut busy).await;
    handle.stop(false).await;
    running.await.unwrap().unwrap();
}
