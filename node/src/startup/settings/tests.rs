use super::*;
use crate::{
    net::listen::{self, Bound, ListenerOptions},
    storage::wal::WalMetrics,
    url::Url,
};
use std::ffi::OsString;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// The response of a new member with these flags to an HTTP/1.1 request, head and body. Its WAL has seven
/// bytes.
async fn send(flags: &[&str], request: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    let config = Config::read(flags.iter().map(OsString::from), []).unwrap();
    let log = WalMetrics::default();
    let mut metrics = Registry::default();
    log.kept_bytes.set(7);
    log.register(&mut metrics);
    let (_stop, stop) = watch::channel(false);
    let shared = Shared::of_a_new_member(directory.path());
    let context = worker_context(
        &config,
        shared,
        Inbound::queue().0,
        server_context(&config, metrics, None, Observations::default(), 0),
        stop,
    );
    let socket =
        listen::bind(&Url::parse("http://127.0.0.1:0").unwrap(), "listen-client-urls", false).unwrap();
    let Bound::Tcp(listener) = &socket else { panic!("a TCP URL") };
    let address = listener.local_addr().unwrap();
    let server = listen::serve(vec![(socket, ListenerOptions::default())], 1, 64, &context).unwrap();
    let handle = server.handle();
    let running = actix_rt::spawn(server);
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    handle.stop(false).await;
    running.await.unwrap().unwrap();
    response
}

#[actix_rt::test]
async fn metrics_include_the_size_of_the_wal() {
    let response = send(&[], "GET /metrics HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n").await;
    assert!(response.lines().any(|line| line == "quorate_wal_kept_bytes 7"), "{response}");
}

#[actix_rt::test]
async fn watch_responses_over_http_1_0_are_lines_without_chunks() {
    let request = "POST /v3/watch HTTP/1.0\r\nconnection: keep-alive\r\ncontent-length: 2\r\n\r\n{]";
    let response = send(&[], request).await;
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.0 400") && !head.to_lowercase().contains("transfer-encoding"), "{head}");
    assert!(body.starts_with(r#"{"error":"#) && body.ends_with("}\n"), "{body}");
}

#[actix_rt::test]
async fn a_request_to_upgrade_to_http_2_closes_the_connection() {
    let upgrade =
        "connection: Upgrade, HTTP2-Settings\r\nupgrade: h2c\r\nhttp2-settings: AAMAAABkAAQBAAAAAAIAAAAA";
    let response = send(&[], &format!("GET /version HTTP/1.1\r\nhost: test\r\n{upgrade}\r\n\r\n")).await;
    assert!(
        response.starts_with("HTTP/1.1 200") && response.to_lowercase().contains("\r\nconnection: close\r\n"),
        "{response}"
    );
}

#[actix_rt::test]
async fn host_whitelist_rejects_other_host_names() {
    for (flags, status) in
        [(&[][..], 200), (&["--host-whitelist=a.b,test"], 200), (&["--host-whitelist=a.b"], 421)]
    {
        let response =
            send(flags, "GET /version HTTP/1.1\r\nhost: test:2379\r\nconnection: close\r\n\r\n").await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
    }
}

#[actix_rt::test]
async fn cors_allows_only_the_configured_origins() {
    for (flags, origin, expected) in [
        (&[][..], "http://c.d:80", None),
        (&["--cors=*"], "http://c.d:80", Some("*")),
        (&["--cors=http://a.b:80"], "http://a.b:80", Some("http://a.b:80")),
        (&["--cors=http://a.b:80"], "http://c.d:80", None),
    ] {
        let request = format!(
            "OPTIONS /v3/kv/range HTTP/1.1\r\nhost: [::1]\r\norigin: {origin}\r\nconnection: close\r\n\r\n"
        );
        let response = send(flags, &request).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        let allowed = response.lines().find_map(|line| line.strip_prefix("Access-Control-Allow-Origin: "));
        assert_eq!(allowed, expected, "{flags:?} {origin}: {response}");
    }
}
