//! Clients over TLS.

use super::{EXPIRED, JSON_RANGE, NOT_ALLOWED, REVOKED, UNKNOWN, issue_expired, issue_leaving};
use crate::SERVER;
use futures::future::try_join_all;
use harness::{
    authority::Authority,
    prelude::*,
    secured::{
        CLIENT_CLOSED, CLIENT_REJECTED, NOT_LOGGED, Secured,
        caller::{Caller, HALF_A_HELLO, read_until_closed, send_plain},
        wait_rejected,
    },
    users::{self, Access, FAST_LOGINS, PASSWORD},
};
use std::{fs, io::ErrorKind};
use tokio::io::AsyncReadExt as _;

/// Checks that the member rejects a client and logs the reason with `name`, and still serves other clients.
async fn assert_refused(secured: &Secured, client: Client, reasons: [&str; 2], name: &str) -> Result<()> {
    assert!(client.set("k", "v").await.is_err(), "a client was served in spite of {reasons:?}");
    wait_rejected(&secured.cluster, CLIENT_REJECTED, reasons, name).await?;
    secured.put().await
}

/// Starts a member with an empty revocation list.
async fn start_with_revocations() -> Result<Secured> {
    let authority = Authority::new()?;
    let list = format!("--client-crl-file={}", authority.revoke(&[])?);
    Secured::mutual(SERVER, authority, &[&list]).await
}

/// Starts a member that requires certificates only because of `--trusted-ca-file`.
async fn start_trusting(flags: &[&str]) -> Result<Secured> {
    let authority = Authority::new()?;
    let trust = format!("--trusted-ca-file={}", authority.ca());
    Secured::start(SERVER, authority, &[&[trust.as_str()], flags].concat()).await
}

/// Enables authentication. The user `alice` may write the key `k`, and `bob` may not.
async fn add_users(client: &Client) -> Result<()> {
    users::add_role(client, "app", Access::Readwrite, "k", "").await?;
    users::add(client, "alice", &["app"]).await?;
    users::add(client, "bob", &[]).await?;
    users::enable(client).await.map(drop)
}

#[tokio::test]
async fn grpc_clients_without_a_token_are_the_user_in_their_certificate() -> Result<()> {
    let secured = Secured::mutual(SERVER, Authority::new()?, &[FAST_LOGINS]).await?;
    add_users(&secured.cluster).await?;
    for name in ["alice", "root"] {
        secured.client_named(name)?.set("k", "v").await?;
    }
    // A token takes precedence over the certificate.
    secured.client_named("nobody")?.login("alice", PASSWORD).await?.set("k", "v").await?;
    let bob_by_token = secured.client_named("root")?.login("bob", PASSWORD).await?;
    for client in [secured.client_named("bob")?, secured.client_named("nobody")?, bob_by_token] {
        assert_rejected(client.set("k", "v").await, Code::PermissionDenied, "etcdserver: permission denied");
    }
    let alice = Caller::new(&secured.authority, &secured.authority.issue("alice")?, "http/1.1")?;
    let response = read_until_closed(alice.send(&secured.address, JSON_RANGE).await?).await?;
    let reason =
        "CommonName of client sending a request against gateway will be ignored and not used as expected";
    assert_contains(&response, &[reason]);
    Ok(())
}

#[tokio::test]
async fn certificates_name_no_user_without_client_cert_auth() -> Result<()> {
    let secured = start_trusting(&[FAST_LOGINS]).await?;
    add_users(&secured.cluster).await?;
    let put = secured.client_named("alice")?.set("k", "v").await;
    assert_rejected(put, Code::InvalidArgument, "etcdserver: user name is empty");
    Ok(())
}

#[tokio::test]
async fn wrong_passwords_and_invalid_tokens_are_rejected_and_logged() -> Result<()> {
    const DENIED: &str = "denied a client request";
    let cluster = Cluster::start(SERVER, 1, &[FAST_LOGINS]).await?;
    add_users(&cluster).await?;
    let (_, login) = cluster.post("/v3/auth/authenticate", r#"{"name":"alice","password":"guess"}"#)?;
    assert_contains(&login.to_string(), &["authentication failed, invalid user ID or password"]);
    wait_rejected(&cluster, DENIED, [NOT_LOGGED, "wrong user name or password"], "alice").await?;
    let (_, range) = cluster.post_with("/v3/kv/range", ("authorization", "nobody.1"), r#"{"key":"aw=="}"#)?;
    assert_contains(&range.to_string(), &["invalid auth token"]);
    wait_rejected(&cluster, DENIED, [NOT_LOGGED, "unknown or expired token"], "").await
}

#[tokio::test]
async fn clients_without_a_trusted_certificate_are_rejected_and_logged() -> Result<()> {
    let secured = start_trusting(&[]).await?;
    let missing = ["didn't provide a certificate", "no client certificate was presented"];
    assert_refused(&secured, Client::tls(&secured.address, &secured.authority, None)?, missing, "").await?;
    let (another, namesake) = (Authority::named("another")?, Authority::new()?);
    for (pair, reasons, name) in [
        (another.issue("stranger")?, UNKNOWN, "CN=stranger"),
        (namesake.issue("forger")?, UNKNOWN, "CN=forger"),
        (issue_expired(&secured.authority)?, EXPIRED, "CN=expired"),
    ] {
        assert_refused(&secured, secured.client(&pair)?, reasons, name).await?;
    }
    Ok(())
}

#[tokio::test]
async fn plain_clients_on_tls_ports_and_tls_clients_on_plain_ports_are_rejected() -> Result<()> {
    let secured = Secured::start(SERVER, Authority::new()?, &[]).await?;
    let plain = send_plain(&secured.address, b"GET /version HTTP/1.1\r\nhost: a\r\n\r\n").await?;
    assert!(!read_until_closed(plain).await?.contains("etcdserver"), "the TLS port served a plain request");
    let reasons = ["first record does not look like a TLS handshake", "a request without TLS"];
    wait_rejected(&secured.cluster, CLIENT_REJECTED, reasons, "").await?;
    let misdirected = Client::tls(&secured.cluster.address, &secured.authority, None)?;
    let reasons = [NOT_LOGGED, "received a TLS handshake, but this endpoint does not use TLS"];
    assert_refused(&secured, misdirected, reasons, "").await
}

#[tokio::test]
async fn unfinished_tls_handshakes_are_closed_and_do_not_block_others() -> Result<()> {
    /// More connections than there are threads.
    const CONNECTIONS: usize = 200;
    let secured = Secured::start(SERVER, Authority::new()?, &[]).await?;
    let unfinished = eventually("a client is served before any handshake has timed out", async || {
        let streams =
            try_join_all((0..CONNECTIONS).map(|_| send_plain(&secured.address, HALF_A_HELLO))).await?;
        secured.put().await?;
        let is_open =
            |read: std::io::Result<usize>| read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        Ok(streams.iter().all(|stream| is_open(stream.try_read(&mut [0]))).then_some(streams))
    });
    try_join_all(unfinished.await?.into_iter().map(read_until_closed)).await?;
    let reasons = ["timeout", "the TLS handshake took longer than 10 s"];
    wait_rejected(&secured.cluster, CLIENT_REJECTED, reasons, "").await?;
    secured.put().await
}

#[tokio::test]
async fn only_clients_with_an_allowed_host_name_are_served() -> Result<()> {
    let secured = start_trusting(&["--client-cert-allowed-hostname=a.test,b.test"]).await?;
    let client_on = |host: &str| {
        let names = vec![rcgen::SanType::DnsName(host.try_into()?)];
        secured.client(&secured.authority.issue_with(host, |params| params.subject_alt_names = names)?)
    };
    client_on("b.test")?.set("k", "v").await?;
    assert!(client_on("c.test")?.set("k", "v").await.is_err(), "a client with another host name was served");
    wait_rejected(&secured.cluster, CLIENT_REJECTED, NOT_ALLOWED, "CN=c.test").await
}

#[tokio::test]
async fn clients_with_revoked_certificates_are_rejected() -> Result<()> {
    let secured = start_with_revocations().await?;
    let leaving = secured.client(&issue_leaving(&secured.authority)?)?;
    leaving.set("k", "v").await?;
    secured.authority.revoke(&[REVOKED])?;
    assert_refused(&secured, leaving.reconnected(), ["revoked"; 2], "CN=leaving").await
}

#[tokio::test]
async fn connected_clients_are_disconnected_when_their_certificate_is_revoked() -> Result<()> {
    let secured = start_with_revocations().await?;
    let (mut leaving, _) =
        secured.client(&issue_leaving(&secured.authority)?)?.watch(message::watch("k", "")).await?;
    let (mut staying, _) = secured.client_named("staying")?.watch(message::watch("k", "")).await?;
    secured.authority.revoke(&[REVOKED])?;
    // etcd keeps both connections open.
    if SERVER == Server::Quorate {
        let reasons = [NOT_LOGGED, "the certificate has been revoked"];
        wait_rejected(&secured.cluster, CLIENT_CLOSED, reasons, "leaving").await?;
        let status = leaving.next().await.expect_err("the watch ends");
        assert_ne!(status.code(), Code::DeadlineExceeded, "the connection stays open");
    }
    secured.put().await?;
    assert_eq!(staying.next().await?.events.len(), 1);
    Ok(())
}

#[tokio::test]
async fn a_replaced_certificate_is_used_for_new_connections_only() -> Result<()> {
    let secured = Secured::start(SERVER, Authority::new()?, &[]).await?;
    let connected = secured.client_named("client")?;
    connected.set("k", "before").await?;
    let next = Authority::new()?;
    let (used, new) = (secured.authority.issue("member")?, next.issue("member")?);
    fs::copy(new.key, used.key)?;
    fs::copy(new.cert, used.cert)?;
    Client::tls(&secured.address, &next, None)?.set("k", "after").await?;
    // A new client, because a resumed TLS session needs no certificate.
    assert!(secured.client_named("client")?.get("k").await.is_err(), "the old certificate is still used");
    // This client does not trust the new certificate, so the request succeeds only on the old connection.
    assert_eq!(connected.value("k").await?, "after");
    Ok(())
}

#[tokio::test]
async fn clients_that_offer_only_tls_1_0_or_1_1_are_rejected_and_logged() -> Result<()> {
    const ALERT: u8 = 0x15;
    const FATAL: u8 = 2;
    for minor in [1, 2] {
        let secured = Secured::start(SERVER, Authority::new()?, &[]).await?;
        // Version, random number, no session, one cipher suite with forward secrecy, no compression, no
        // extensions.
        let hello = [&[3, minor][..], &[7; 32], &[0], &[0, 2, 0xc0, 0x09], &[1, 0], &[0, 0]].concat();
        let length = u8::try_from(hello.len())?;
        let record = [&[0x16, 3, 1, 0, length + 4, 1, 0, 0, length], &hello[..]].concat();
        // A record header followed by an alert.
        let mut response = [0; 7];
        send_plain(&secured.address, &record).await?.read_exact(&mut response).await?;
        assert_eq!((response[0], response[5]), (ALERT, FATAL));
        let reasons = [
            "client offered only unsupported versions",
            "the TLS versions that were offered are not enabled",
        ];
        wait_rejected(&secured.cluster, CLIENT_REJECTED, reasons, "").await?;
        secured.put().await?;
    }
    Ok(())
}

#[tokio::test]
async fn members_on_the_client_port_are_rejected() -> Result<()> {
    let secured = Secured::mutual(SERVER, Authority::new()?, &[]).await?;
    let member = Caller::new(&secured.authority, &secured.authority.issue("peer")?, "http/1.1")?;
    read_until_closed(member.send(&secured.address, b"GET /quorate/peer HTTP/1.1\r\n\r\n").await?).await?;
    let reasons = [NOT_LOGGED, "received a connection of a member, but this endpoint is for clients"];
    wait_rejected(&secured.cluster, CLIENT_REJECTED, reasons, "").await?;
    secured.put().await
}
