//! TLS between members.

use super::{EXPIRED, JSON_RANGE, NOT_ALLOWED, REVOKED, UNKNOWN, issue_expired, issue_leaving};
use crate::SERVER;
use futures::future::try_join_all;
use harness::{
    authority::Authority,
    prelude::*,
    secured::{
        NOT_LOGGED, PEER_REJECTED,
        caller::{Caller, read_until_closed},
        prepare_peers, show_to_peers, use_https_for_peers, wait_rejected,
    },
};

/// A member counts as cut off if it does not serve a linearizable read in this time.
const READ_LIMIT: Duration = Duration::from_secs(1);
/// After this time, a request that a dead leader may have swallowed is sent again.
const RETRY_LIMIT: Duration = Duration::from_secs(2);

/// Writes a value through one member, and reads it through another.
async fn assert_replicates(writer: &Member, reader: &Member, value: &str) -> Result<()> {
    eventually("a write succeeds", async || {
        Ok(Some(writer.client.with_limit(RETRY_LIMIT).set("k", value).await?))
    })
    .await?;
    assert_eq!(
        eventually("a read succeeds", async || Ok(Some(reader.client.value("k").await?))).await?,
        value
    );
    Ok(())
}

async fn is_cut_off(member: &Member) -> bool {
    !matches!(tokio::time::timeout(READ_LIMIT, member.client.get("k")).await, Ok(Ok(_)))
}

#[tokio::test]
async fn members_with_certificates_elect_a_new_leader_after_a_failure() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(SERVER, 3, &authority, &[])?;
    cluster.start_all().await?;
    let killed = cluster.kill_leader().await?;
    let (leader, follower) = cluster.roles().await?;
    assert_replicates(&cluster.members[follower], &cluster.members[leader], "without one").await?;
    cluster.members[killed].start().await?;
    assert_replicates(&cluster.members[leader], &cluster.members[killed], "with all").await
}

#[tokio::test]
async fn members_without_certificates_create_their_own() -> Result<()> {
    let mut cluster = Cluster::prepare(SERVER, 3, &["--peer-auto-tls"])?;
    cluster.members.iter_mut().for_each(use_https_for_peers);
    cluster.start_all().await?;
    assert!(cluster.members.iter().all(|member| member.data_dir.join("fixtures/peer/cert.pem").is_file()));
    assert_replicates(&cluster.members[0], &cluster.members[1], "encrypted").await
}

#[tokio::test]
async fn a_learner_joins_a_cluster_with_tls_and_is_promoted() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(SERVER, 1, &authority, &[])?;
    cluster.start_all().await?;
    cluster.set("k", "from before").await?;
    let mut joining = cluster.new_member("joining")?;
    joining.set(
        "--initial-cluster",
        &format!("m1={},joining={}", cluster.members[0].peer_url(), joining.peer_url()),
    );
    joining.set("--initial-cluster-state", "existing");
    use_https_for_peers(&mut joining);
    let request =
        MemberAddRequest { peer_ur_ls: vec![format!("https://{}", joining.peer)], is_learner: true };
    let added = cluster.members().member_add(request).await?.into_inner().member.context("no member")?;
    joining.spawn()?;
    cluster.members.push(joining);
    cluster.promote(added.id).await?;
    let joined = &cluster.members[1].client;
    assert_eq!(
        eventually("a read succeeds", async || Ok(Some(joined.value("k").await?))).await?,
        "from before"
    );
    assert!(!joined.status().await?.is_learner);
    Ok(())
}

#[tokio::test]
async fn only_members_with_a_valid_certificate_may_join() -> Result<()> {
    let (authority, another, namesake) = (Authority::new()?, Authority::named("another")?, Authority::new()?);
    let list = format!("--peer-crl-file={}", authority.revoke(&[REVOKED])?);
    let mut cluster =
        prepare_peers(SERVER, 3, &authority, &[&list, "--peer-cert-allowed-cn=member,leaving,elsewhere"])?;
    let mut third = cluster.members.remove(2);
    cluster.start_all().await?;
    assert_replicates(&cluster.members[0], &cluster.members[1], "a secret").await?;
    let elsewhere = authority.issue_with("elsewhere", |params| {
        params.subject_alt_names = vec![rcgen::SanType::IpAddress([127, 0, 0, 2].into())];
    })?;
    let wrong_address =
        ["valid for 127.0.0.2, not 127.0.0.1", "not valid for 127.0.0.1, the address of the connection"];
    for (pair, reasons, name) in [
        (another.issue("member")?, UNKNOWN, "CN=another"),
        (namesake.issue("member")?, UNKNOWN, "CN=an authority"),
        (issue_expired(&authority)?, EXPIRED, "CN=expired"),
        (elsewhere, wrong_address, "CN=elsewhere"),
        (issue_leaving(&authority)?, ["revoked"; 2], "certificate 07 of"),
        (authority.issue("client")?, NOT_ALLOWED, "CN=client"),
    ] {
        show_to_peers(&mut third, &pair);
        third.spawn()?;
        wait_rejected(&cluster, PEER_REJECTED, reasons, name).await?;
        // etcd checks revocation only for incoming connections, so its members still connect to this one and
        // send it the data.
        let is_known_leak = SERVER == Server::Etcd && reasons[0] == "revoked";
        assert!(is_known_leak || is_cut_off(&third).await, "{name} received data");
        assert!(!third.has_ended()?, "{}", third.last_lines());
        third.kill()?;
    }
    show_to_peers(&mut third, &authority.issue("member")?);
    third.start().await?;
    assert_replicates(&third, &cluster.members[0], "open").await
}

#[tokio::test]
async fn connected_members_are_disconnected_when_their_certificate_is_revoked() -> Result<()> {
    let authority = Authority::new()?;
    let list = format!("--peer-crl-file={}", authority.revoke(&[])?);
    let mut cluster = prepare_peers(SERVER, 3, &authority, &[&list])?;
    show_to_peers(&mut cluster.members[2], &issue_leaving(&authority)?);
    cluster.start_all().await?;
    let (staying, leaving) = (&cluster.members[..2], &cluster.members[2]);
    assert_replicates(leaving, &staying[0], "with all").await?;
    authority.revoke(&[REVOKED])?;
    // etcd keeps the connections open.
    if SERVER == Server::Quorate {
        try_join_all(staying.iter().map(|member| member.wait_logged(&["the certificate has been revoked"])))
            .await?;
    }
    assert_replicates(&staying[0], &staying[1], "among themselves").await?;
    if SERVER == Server::Quorate {
        eventually("the revoked member is cut off", async || Ok(is_cut_off(leaving).await)).await?;
        assert_replicates(&staying[0], &staying[1], "secret").await?;
        assert!(is_cut_off(leaving).await, "the revoked member is connected again");
        let local =
            leaving.client.range(RangeRequest { serializable: true, ..message::range("k", "") }).await?;
        assert_ne!(local.kvs[0].value, "secret", "the revoked member has received data");
    }
    Ok(())
}

#[tokio::test]
async fn clients_on_the_peer_port_are_rejected() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(SERVER, 1, &authority, &[])?;
    cluster.start_all().await?;
    let client = Caller::new(&authority, &authority.issue("client")?, "http/1.1")?;
    let response = read_until_closed(client.send(&cluster.members[0].peer, JSON_RANGE).await?).await?;
    assert!(!response.contains("header"), "a client was served on the peer port: {response}");
    let reasons = [NOT_LOGGED, "received an HTTP request, but this endpoint is for members only"];
    wait_rejected(&cluster, PEER_REJECTED, reasons, "").await
}
