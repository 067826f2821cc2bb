//! Attacks on TLS listeners, mostly by clients with a valid certificate.

use super::on_both;
use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use harness::{
    authority::Authority,
    prelude::*,
    secured::{
        CLIENT_CLOSED, NOT_LOGGED, PEER_REJECTED, Secured,
        caller::{Caller, HALF_A_HELLO, read_until_closed, send_plain},
        prepare_peers, wait_rejected,
    },
};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::{collections::VecDeque, fs, process::Command};
use tokio::{net::TcpStream, sync::Mutex, time::timeout};
use tokio_rustls::client::TlsStream;

/// The start of an HTTP/2 connection: the preface and an empty SETTINGS frame (RFC 9113, section 3.4).
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// Number of parallel handshakes. On a busy machine, many more would exceed the time limit of the server.
const HANDSHAKES: usize = 8;

/// Opens connections with a certificate for `name`, and sends the bytes on each.
async fn connect(
    secured: &Secured,
    name: &str,
    count: usize,
    bytes: &[u8],
) -> Result<Vec<TlsStream<TcpStream>>> {
    let protocol = if bytes.starts_with(HTTP2) { "h2" } else { "http/1.1" };
    let caller = Caller::new(&secured.authority, &secured.authority.issue(name)?, protocol)?;
    let connections = stream::iter(0..count).map(|_| caller.send(&secured.address, bytes));
    connections.buffer_unordered(HANDSHAKES).try_collect().await
}

#[tokio::test]
async fn idle_clients_need_little_memory_and_do_not_block_others() -> Result<()> {
    /// Maximum memory of a member for each connection.
    const RESIDENT_BYTES: u64 = 64 << 10;
    // A higher limit of open files does not disturb the other tests of this process.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    on_both(async |server| {
        // The memory of etcd is not tested here.
        let clients = if server == Server::Etcd { 100 } else { sized(3_000, 10_000) };
        let secured = Secured::mutual(server, Authority::new()?, &[]).await?;
        let member = &secured.cluster.members[0];
        let before = member.resident_bytes()?;
        let idle = connect(&secured, "idle", clients, HTTP2).await?;
        secured.put().await?;
        let open = fs::read_dir(format!("/proc/{}/fd", member.pid()?))?.count();
        assert!(open >= clients, "only {open} clients are connected");
        let each = member.resident_bytes()?.saturating_sub(before) / clients as u64;
        assert!(server == Server::Etcd || each <= RESIDENT_BYTES, "each client needs {each} bytes");
        drop(idle);
        secured.put().await
    })
    .await
}

#[tokio::test]
async fn unfinished_headers_do_not_block_other_clients() -> Result<()> {
    const CLIENTS: usize = 200;
    /// Shorter than the time after which Quorate closes these connections.
    const PUT_LIMIT: Duration = Duration::from_secs(5);
    on_both(async |server| {
        let secured = Secured::mutual(server, Authority::new()?, &[]).await?;
        // An unfinished HEADERS frame of stream 1, without the promised CONTINUATION frame.
        let unfinished = [HTTP2, b"\0\0\x01\x01\0\0\0\0\x01\x83"].concat();
        let mut streams = connect(&secured, "http2", CLIENTS, &unfinished).await?;
        // More headers than the server decodes.
        let continuation = [&b"\0\x40\0\x09\0\0\0\0\x01"[..], &[0x83; 1 << 14]].concat();
        streams.extend(connect(&secured, "http2", 3, &[unfinished, continuation.repeat(70)].concat()).await?);
        let unfinished = b"GET /version HTTP/1.1\r\nhost: a\r\nx-endless: ";
        streams.extend(connect(&secured, "http1", CLIENTS, unfinished).await?);
        timeout(PUT_LIMIT, secured.put()).await.context("another client is blocked")??;
        // etcd waits for five minutes.
        if server == Server::Quorate {
            try_join_all(streams.into_iter().map(read_until_closed)).await?;
            let reasons = [NOT_LOGGED, "the client did not finish the headers of a request in time"];
            for client in [r#""certificate":"http1""#, r#""certificate":"http2""#] {
                wait_rejected(&secured.cluster, CLIENT_CLOSED, reasons, client).await?;
            }
        }
        secured.put().await
    })
    .await
}

#[tokio::test]
async fn a_put_of_100_mb_is_rejected_and_does_not_block_others() -> Result<()> {
    on_both(async |server| {
        let secured = Secured::mutual(server, Authority::new()?, &[]).await?;
        let huge = PutRequest { value: vec![0; 100_000_000].into(), ..message::put("k", "") };
        let status = secured.client_named("client")?.put(huge).await.expect_err("the put is too large");
        assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
        secured.put().await
    })
    .await
}

#[tokio::test]
async fn tls_renegotiation_is_rejected() -> Result<()> {
    /// `R` is the command of openssl's `s_client` for a renegotiation.
    const RENEGOTIATE: &str = r#"echo R | openssl s_client -tls1_2 "$@" 2>&1 || true"#;
    on_both(async |server| {
        let secured = Secured::mutual(server, Authority::new()?, &[]).await?;
        let (shown, ca) = (secured.authority.issue("client")?, secured.authority.ca());
        let mut openssl = Command::new("sh");
        openssl.args(["-c", RENEGOTIATE, "sh", "-connect", &secured.address, "-CAfile", &ca]);
        let output = programs::output(openssl.args(["-cert", &shown.cert, "-key", &shown.key]))?;
        assert_contains(output.rsplit_once("RENEGOTIATING").context(output.clone())?.1, &[":error:"]);
        secured.put().await
    })
    .await
}

#[tokio::test]
async fn unfinished_handshakes_on_the_peer_port_do_not_block_members() -> Result<()> {
    /// More than the maximum number of unidentified connections.
    const CONNECTIONS: usize = 400;
    on_both(async |server| {
        let authority = Authority::new()?;
        let mut cluster = prepare_peers(server, 3, &authority, &[])?;
        let mut third = cluster.members.remove(2);
        cluster.start_all().await?;
        let peer = cluster.members[0].peer.clone();
        let response =
            read_until_closed(send_plain(&peer, b"GET /members HTTP/1.1\r\nhost: a\r\n\r\n").await?).await?;
        assert!(!response.contains("clientURLs"), "a client without TLS received the members: {response}");
        let reasons = ["first record does not look like a TLS handshake", "received a request without TLS"];
        wait_rejected(&cluster, PEER_REJECTED, reasons, "").await?;

        // The new member must reach the flooded one, because that one leads.
        cluster.move_leader(0).await?;
        let unfinished = try_join_all((0..CONNECTIONS).map(|_| send_plain(&peer, HALF_A_HELLO))).await?;
        let unfinished = Mutex::new(VecDeque::from(unfinished));
        let flood = Load::start(Pace::Clients(1, Duration::from_millis(5)), async move |_, _| {
            let mut unfinished = unfinished.lock().await;
            unfinished.push_back(send_plain(&peer, HALF_A_HELLO).await?);
            unfinished.pop_front();
            Ok(())
        });
        third.start().await?;
        eventually("the new member accepts a write", async || Ok(Some(third.client.set("k", "v").await?)))
            .await?;
        flood.stop().await?.ensure_success()?;
        read_until_closed(send_plain(&cluster.members[0].peer, HALF_A_HELLO).await?).await.map(drop)
    })
    .await
}
