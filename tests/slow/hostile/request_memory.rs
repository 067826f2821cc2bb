//! Requests within the limit of a body whose parsed form would be many times as large.

use futures::future::try_join_all;
use harness::{
    fixture::{Fixture, SMALL_MEMORY},
    prelude::*,
    users::{self, FAST_LOGINS},
};
use std::{io::Write as _, net::TcpStream};

const BODY_BYTES: usize = 4_000_000;
const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";

fn repeated(before: &str, part: &str, after: &str) -> String {
    format!("{before}{}{after}", part.repeat(BODY_BYTES / part.len()))
}

#[tokio::test]
async fn a_request_of_very_many_parts_takes_little_memory() -> Result<()> {
    let fixture = Fixture::start(1, &[SMALL_MEMORY]).await?;
    let process = &fixture.members[0];
    let assert_small = |what: &str, before: u64| {
        let grown = process.peak_bytes()?.saturating_sub(before);
        println!("{what}: {} MiB", grown >> 20);
        ensure!(grown < 8 * BODY_BYTES as u64, "{what} has taken {grown} bytes");
        Ok(())
    };
    let names: String = (0..BODY_BYTES / 7).map(|number| format!("{number}&")).collect();
    for (path, kind, body, status) in [
        ("/v2/keys/a", FORM, names, 201),
        ("/v2/auth/users/a", JSON, repeated(r#"{"x":["#, r#"{"":{"":{"":{"":0}}}},"#, "0]}"), 400),
        ("/v2/auth/users/a", JSON, repeated(r#"{"user":"a","grant":["#, r#""a","#, r#""a"]}"#), 400),
        ("/v2/members", JSON, repeated(r#"{"peerURLs":["#, r#""a","#, r#""a"]}"#), 400),
        ("/v3/cluster/member/add", JSON, repeated(r#"{"peerURLs":["#, r#""a","#, r#""a"]}"#), 400),
        ("/v3/kv/put", JSON, repeated("\"", "\u{7f}", "\""), 400),
        ("/console/api/login", JSON, repeated("\"", "\u{7f}", "\""), 400),
        ("/console/api/login", JSON, repeated("\"", "a", "\""), 400),
    ] {
        process.forget_peak()?;
        let before = process.peak_bytes()?;
        let url = format!("http://{}{path}", fixture.address);
        let request = if path.ends_with("/a") { fixture.agent.put(url) } else { fixture.agent.post(url) };
        let mut response = request.content_type(kind).send(body)?;
        let text = response.body_mut().read_to_string()?;
        assert!(response.status() == status && text.len() < 1_000, "{path}: {text:.1000}");
        assert_small(path, before)?;
    }
    let add = MemberAddRequest { peer_ur_ls: vec!["a".into(); 600_000], is_learner: false };
    let error = process.client.members().member_add(add).await.err();
    assert_contains(error.context("the member was added")?.message(), &["more than 4096 fields"]);
    Ok(())
}

#[tokio::test]
async fn small_txns_with_many_ops_wait_for_memory() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[SMALL_MEMORY])?;
    let disk = harness::slow_disk::SlowDisk::under(&mut cluster.members)?;
    cluster.start_all().await?;
    let txn =
        message::all(Vec::from_iter((0..128).map(|key| message::op(message::put(&key.to_string(), "")))));
    disk.delay(Duration::from_millis(200))?;
    try_join_all((0..60).map(|_| cluster.txn(txn.clone()))).await?;
    assert!(cluster.metric(r#"quorate_requests_delayed_total{limit="txn-memory"}"#)? > 0.0);
    Ok(())
}

#[tokio::test]
async fn unfinished_bodies_of_strangers_get_only_their_share() -> Result<()> {
    let fixture = Fixture::start(1, &[SMALL_MEMORY, FAST_LOGINS]).await?;
    let root = fixture.with_token(&users::enable(&fixture).await?);
    let refused = || root.metric(r#"quorate_requests_refused_total{limit="open-calls"}"#);
    for (target, kind) in
        [("PUT /v2/keys/a", FORM), ("POST /console/api/login", JSON), ("POST /v3/kv/put", JSON)]
    {
        let before = refused()?;
        let begin = |_| {
            let mut stream = TcpStream::connect(&fixture.address)?;
            let head = format!("Host: localhost\r\nContent-Type: {kind}\r\nContent-Length: 120000\r\n");
            stream.write_all(format!("{target} HTTP/1.1\r\n{head}\r\n{}", "a".repeat(30_000)).as_bytes())?;
            anyhow::Ok(stream)
        };
        let _unfinished = (0..40).map(begin).collect::<Result<Vec<_>>>()?;
        eventually("the share of strangers is used up", async || Ok(refused()? > before)).await?;
        root.set("large", &"v".repeat(1 << 20)).await?;
    }
    Ok(())
}
