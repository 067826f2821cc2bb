//! Clients that open many connections, do not finish their requests, or do not read their responses.

use bytes::Bytes;
use futures::{StreamExt as _, future::try_join_all, stream};
use harness::{
    fixture::{Fixture, after_shell},
    load::connection::{Connection, RANGE},
    message::OPEN,
    prelude::*,
};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::{cell::Cell, fs, io::Write as _, net::TcpStream};
use tonic::codegen::{Service as _, http};

const MIB: usize = 1 << 20;
const UNIDENTIFIED: &str = "too many connections that have not identified themselves";
/// Maximum growth of a member's memory while clients read or fail to read.
const RESPONSES_BYTES: u64 = 256 << 20;

/// Opens one connection to each of the two ports of the member.
fn connect_to_both_ports(member: &Member) -> Result<[TcpStream; 2]> {
    // The usual soft limit of 1,024 files is too low for these tests.
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
    Ok([TcpStream::connect(&member.client.address)?, TcpStream::connect(&member.peer)?])
}

/// Runs an attack, during which the member's memory may grow by `allowed` bytes.
async fn within_memory(
    member: &Member,
    allowed: u64,
    attack: impl Future<Output = Result<()>>,
) -> Result<()> {
    member.forget_peak()?;
    let before = member.resident_bytes()?;
    attack.await?;
    let grown = member.peak_bytes()?.saturating_sub(before);
    println!("the memory grew by {} MiB", grown >> 20);
    assert!(grown < allowed, "the memory grew by {grown} bytes");
    Ok(())
}

#[tokio::test]
async fn hundreds_of_silent_connections_are_harmless() -> Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    let held = (0..400).map(|_| connect_to_both_ports(&fixture.members[0])).collect::<Result<Vec<_>>>()?;
    fixture.check_unharmed(&[0]).await?;
    fixture.members[0].wait_logged(&[UNIDENTIFIED]).await?;
    drop(held);
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn idle_connections_leave_enough_file_descriptors_for_the_member() -> Result<()> {
    const DESCRIPTORS: usize = 256;
    let mut fixture = Fixture::start(1, &["--snapshot-count=10"]).await?;
    fixture.member().wrapper = after_shell(&format!("ulimit -n {DESCRIPTORS} && ulimit -Sn 128"));
    fixture.restart_unharmed(0).await?;
    let member = &fixture.members[0];
    let limits = fs::read_to_string(format!("/proc/{}/limits", member.pid()?))?;
    let soft = limits.lines().find_map(|line| line.strip_prefix("Max open files")?.split_whitespace().next());
    assert_eq!(soft.context("no limit")?.parse(), Ok(DESCRIPTORS), "the soft limit was not raised");
    let mut held = Vec::new();
    for _ in 0..2 * DESCRIPTORS {
        held.push(connect_to_both_ports(member)?);
        let open = fs::read_dir(format!("/proc/{}/fd", member.pid()?))?.count();
        assert!(open < DESCRIPTORS, "all {open} file descriptors are in use");
    }
    // Meanwhile, the member creates and syncs WAL segments and tables of the state store.
    fixture.put_many(0, 100, 100).await?;
    fixture.compact_all().await?;
    fixture.check_unharmed(&[0]).await?;
    member.wait_logged(&["too many client connections"]).await?;
    member.wait_logged(&[UNIDENTIFIED]).await?;
    drop(held);
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn unfinished_puts_are_limited_and_do_not_block_others() -> Result<()> {
    /// Maximum growth of a member's memory: its budget.
    const UNFINISHED_BYTES: u64 = 64 << 20;
    let (fixture, puts) = (Fixture::start(1, &[harness::fixture::SMALL_MEMORY]).await?, 350);
    let attacker = fixture.reconnected();
    let (rejected, timed_out) = (Cell::new(0), Cell::new(0));
    let put_without_last_byte = async |_| {
        let parts = [Bytes::from_static(&[0, 0, 0x10, 0, 0]), load::value(0, MIB - 1)];
        let frames = stream::iter(parts.map(|part| Ok::<_, Status>(http_body::Frame::data(part))));
        let body = tonic::body::Body::new(http_body_util::StreamBody::new(frames.chain(stream::pending())));
        let request = http::Request::post("/etcdserverpb.KV/Put").header("content-type", "application/grpc");
        let mut channel = attacker.channel();
        std::future::poll_fn(|context| channel.poll_ready(context)).await?;
        let response = channel.call(request.body(body)?).await?;
        // Puts without room to wait are rejected. The others time out one after the other.
        let count = match Status::from_header_map(response.headers()) {
            Some(status) if status.message().ends_with("too many requests") => &rejected,
            Some(status) if status.code() == Code::DeadlineExceeded => &timed_out,
            other => bail!("an unexpected response: {other:?}"),
        };
        count.set(count.get() + 1);
        Ok(())
    };
    let other_client = async {
        eventually("the unfinished puts fill their limit", async || Ok(rejected.get() > 0)).await?;
        fixture.check_unharmed(&[0]).await?;
        ensure!(rejected.get() + timed_out.get() < puts, "the other client had to wait for all puts");
        eventually("a put times out", async || Ok(timed_out.get() > 0)).await
    };
    let attack = async {
        tokio::select! {
            result = try_join_all((0..puts).map(put_without_last_byte)) => result.map(drop),
            result = other_client => result,
        }
    };
    within_memory(&fixture.members[0], UNFINISHED_BYTES, attack).await?;
    assert!(timed_out.get() > 0, "no put timed out");
    fixture.check_unharmed(&[0]).await
}

/// Opens connections that send a request for all keys and never read the response.
async fn leave_responses_unread(request: &[u8]) -> Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    fixture.put_many(0, 60, MIB).await?;
    let held = (0..4).map(|_| TcpStream::connect(&fixture.address)).collect::<Result<Vec<_>, _>>()?;
    held.iter().try_for_each(|mut stream| stream.write_all(request))?;
    // Small responses must always succeed; large ones succeed once the unread responses were closed.
    fixture.put_many(0, 1, 100).await?;
    let counted = fixture.range(RangeRequest { count_only: true, ..message::range(OPEN, OPEN) }).await?;
    assert_eq!(usize::try_from(counted.count)?, fixture.keys());
    fixture.members[0].wait_logged(&["the client does not read the response to its request"]).await?;
    let read_all = async || Ok(Some(fixture.range(message::range(OPEN, OPEN)).await?.kvs.len()));
    assert_eq!(eventually("a large response is served", read_all).await?, fixture.keys());
    drop(held);
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn unread_json_responses_are_closed_and_do_not_block_others() -> Result<()> {
    let body = r#"{"key":"AA==","range_end":"AA=="}"#;
    let head = format!("POST /v3/kv/range HTTP/1.1\r\nHost: a\r\nContent-Length: {}", body.len());
    leave_responses_unread(format!("{head}\r\n\r\n{body}").as_bytes()).await
}

/// Sends raw HTTP/2 frames (RFC 9113) with the largest flow-control windows.
#[tokio::test]
async fn unread_grpc_responses_are_closed_and_do_not_block_others() -> Result<()> {
    /// An encoded `RangeRequest` with its gRPC prefix; `key` and `range_end` are one zero byte each.
    const EVERY_KEY: [u8; 11] = [0, 0, 0, 0, 6, 0x0a, 1, 0, 0x12, 1, 0];
    /// HPACK (RFC 7541): POST and http from the static table, then literals with indexed names.
    const HEADERS: &[u8] = b"\x83\x86\x04\x16/etcdserverpb.KV/Range\x01\x04test\x0f\x10\x10application/grpc";
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let request = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[&[0, 4][..], &i32::MAX.to_be_bytes()].concat()),
        frame(8, 0, 0, &(i32::MAX - 65_535).to_be_bytes()),
        frame(1, 4, 1, HEADERS),
        frame(0, 1, 1, &EVERY_KEY),
    ];
    leave_responses_unread(&request.concat()).await
}

#[tokio::test]
async fn fifty_clients_that_read_all_keys_at_once_need_little_memory() -> Result<()> {
    /// Maximum number of rejections of each client. Each comes after a few seconds of waiting for room.
    const REJECTIONS_MAX: usize = 10;
    // Fifty responses are several times as large as the allowed memory.
    let (fixture, mebibytes) = (Fixture::start(1, &[]).await?, sized(24, 100));
    fixture.put_many(0, mebibytes, MIB).await?;
    let read_all = async |_| {
        let connection = Connection::open(&fixture.address).await?;
        for _ in 0..=REJECTIONS_MAX {
            match connection.discard(RANGE, &message::range(OPEN, OPEN)).await {
                Err(failure) if failure.0.contains("too many requests") => {}
                response => return Ok(response?),
            }
        }
        bail!("a client was rejected more than {REJECTIONS_MAX} times")
    };
    let readers = async {
        let sizes = tokio::time::timeout(2 * PATIENCE, try_join_all((0..50).map(read_all))).await??;
        assert!(sizes.iter().all(|size| *size == sizes[0] && *size > (mebibytes * MIB) as u64), "{sizes:?}");
        Ok(())
    };
    within_memory(&fixture.members[0], RESPONSES_BYTES, readers).await?;
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn websocket_watches_that_do_not_read_are_closed_and_need_little_memory() -> Result<()> {
    const WATCHERS: usize = 20;
    let fixture = Fixture::start(1, &["--unsafe-no-fsync", "--memory-budget-bytes=268435456"]).await?;
    let open = |range: &str| {
        let stream = TcpStream::connect(&fixture.address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(Duration::from_secs(1)))?;
        let (mut client, _) = tungstenite::client(format!("ws://{}/v3/watch", fixture.address), stream)?;
        client.send(format!(r#"{{"create_request":{{{range}}}}}"#).into())?;
        assert_contains(client.read()?.to_text()?, &["created"]);
        anyhow::Ok(client)
    };
    let watch = || open(r#""key":"AA==","range_end":"AA==""#);
    // It gets no event, so only the pings can reveal that it does not read.
    let _idle = open(r#""key":"/w==""#)?;
    let _held = (0..WATCHERS).map(|_| watch()).collect::<Result<Vec<_>>>()?;
    // The largest frame that the protocol allows. The member must not buffer data that is not a valid
    // request.
    let mut endless = watch()?;
    endless.get_mut().write_all(b"\x82\xff\x7f\xff\xff\xff\xff\xff\xff\xff\0\0\0\0{")?;
    let attack = async {
        // Either the events or the frame alone are larger than the allowed memory.
        fixture.put_many(0, sized(40, 200), MIB).await?;
        let spaces = vec![b' '; MIB];
        // The member may close the connection or stop reading.
        let _ = (0..2 * (RESPONSES_BYTES >> 20)).try_for_each(|_| endless.get_mut().write_all(&spaces));
        Ok(())
    };
    within_memory(&fixture.members[0], RESPONSES_BYTES, attack).await?;
    // Clients that read must still be served.
    let mut reading = watch()?;
    fixture.put_many(0, 1, 100).await?;
    assert_contains(reading.read()?.to_text()?, &["events"]);
    drop((reading, endless));
    fixture.members[0].wait_logged(&["the WebSocket client does not answer pings or read responses"]).await?;
    let closed = async || Ok(fixture.members[0].log_text()?.matches("client does not").count() > WATCHERS);
    eventually("each watcher that does not read is closed", closed).await?;
    fixture.check_unharmed(&[0]).await
}
