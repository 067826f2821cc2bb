//! `quorate migrate --check` finds the problems of a switch in place while etcd still runs.

use super::cell::rehearse;
use harness::{
    authority::Authority,
    files,
    namespace::Namespace,
    network::{self, Network},
    prelude::*,
    secured::{prepare_peers, show_to_peers, start_with_tls, use_https_for_peers},
};
use std::process::Command;

fn problems(member: &Member, flags: &[&str]) -> String {
    rehearse(member, flags).expect_err("the switch would fail").to_string()
}

#[tokio::test]
async fn a_member_with_refused_connections_is_found() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(Server::Etcd, 3, &authority, &[])?;
    let elsewhere = rcgen::SanType::IpAddress([192, 0, 2, 1].into());
    let shown = authority.issue_with("moved", |params| params.subject_alt_names = vec![elsewhere])?;
    cluster.members[1].arguments.extend(shown.flags("peer-client-cert-file", "peer-client-key-file"));
    let only_server = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
    show_to_peers(
        &mut cluster.members[2],
        &authority.issue_with("server", |params| params.extended_key_usages = only_server)?,
    );
    // m2 and m3 cannot reach each other, so both become ready only if m1 leads.
    cluster.members.iter_mut().try_for_each(Member::spawn)?;
    eventually("all members are ready", async || {
        cluster.move_leader(0).await?;
        Ok(cluster.members[1].is_ready().await && cluster.members[2].is_ready().await)
    })
    .await?;
    rehearse(&cluster.members[0], &[])?;
    assert_contains(&problems(&cluster.members[1], &[]), &["cannot connect to the member m1", "member m3"]);
    assert_contains(&problems(&cluster.members[2], &[]), &["would reject", "server.pem"]);
    Ok(())
}

#[tokio::test]
async fn an_unsupported_key_is_found_and_prevents_the_import() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Etcd, 1, &[])?;
    let (cert, key) = (cluster.path("short.pem"), cluster.path("short-key.pem"));
    let request = "req -x509 -newkey rsa:1024 -nodes -subj /CN=old".split(' ');
    programs::output(Command::new("openssl").args(request).args(["-out", &cert, "-keyout", &key]))?;
    let authority = Authority::new()?;
    for (flag, file) in [("--cert-file", &cert), ("--key-file", &key), ("--trusted-ca-file", &authority.ca())]
    {
        cluster.members[0].set(flag, file);
    }
    cluster.start_with_tls().await?;
    let member = &mut cluster.members[0];
    let found = problems(member, &["--client-certs", &format!("{cert},{}", authority.issue("good")?.cert)]);
    assert_contains(&found, &["cannot serve clients over TLS", "short.pem would be rejected", "1024 bits"]);
    assert!(!found.contains("good.pem"), "{found}");
    member.stop().await?;
    let before = files::fingerprint(&member.data_dir)?;
    member.binary = programs::quorate()?;
    member.start_failing(&["was not imported", "1024 bits"]).await?;
    assert_eq!(files::fingerprint(&member.data_dir)?, before);
    Ok(())
}

#[tokio::test]
async fn set_ups_that_need_a_flag_are_found() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(Server::Etcd, 2, &authority, &[])?;
    let shown = authority.issue_with("hostless", |params| params.subject_alt_names.clear())?;
    cluster.members[0].arguments.extend(shown.flags("peer-client-cert-file", "peer-client-key-file"));
    cluster.members[1].arguments.push("--client-cert-auth".into());
    start_with_tls(&mut cluster, &authority).await?;
    assert_contains(&problems(&cluster.members[0], &[]), &["--peer-skip-client-san-verification"]);
    assert_contains(&problems(&cluster.members[1], &[]), &["--trusted-ca-file is not set"]);
    Ok(())
}

#[tokio::test]
async fn an_open_peer_port_beside_client_certificates_is_found_and_prevents_the_import() -> Result<()> {
    const OPT_IN: &str = "--peers-without-certificates";
    // Building the programs may need the network.
    let (_, quorate) = (Server::Etcd.binary()?, programs::quorate()?);
    network::isolate()?;
    let network = Network::new(2)?;
    let authority = Authority::new()?;
    let trust = format!("--trusted-ca-file={}", authority.ca());
    let mut cluster = Cluster::prepare_at(Server::Etcd, network.sites(), &["--client-cert-auth", &trust])?;
    for member in &mut cluster.members {
        member.arguments.extend(authority.issue("member")?.flags("cert-file", "key-file"));
        for flag in ["--listen-client-urls", "--advertise-client-urls"] {
            member.set(flag, &format!("https://{}", member.client));
        }
        member.spawn()?;
    }
    let member = &mut cluster.members[0];
    member.wait_logged(&["serving client traffic securely"]).await?;
    // As at the first member of a cluster that has grown, only the data names the other member.
    member.set("--initial-cluster", &format!("{}={}", member.name, member.peer_url()));
    let mut check = Command::new(&quorate);
    check.args(["migrate", "--check", "--"]).args(&member.arguments);
    let found = programs::output(&mut check).expect_err("the switch would fail").to_string();
    assert_contains(&found, &["the other members could not connect", OPT_IN]);
    cluster.kill_all()?;
    let member = &mut cluster.members[0];
    let before = files::fingerprint(&member.data_dir)?;
    member.binary = quorate;
    member.start_failing(&["cannot import", "nothing was changed", OPT_IN]).await?;
    assert_eq!(files::fingerprint(&member.data_dir)?, before);
    Ok(())
}

/// The data directory is visible only to etcd, as in a container.
#[tokio::test]
async fn missing_disk_space_and_v2_data_are_found() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::EtcdV2, 1, &["--enable-v2=true"])?;
    let member = &mut cluster.members[0];
    let disk = Namespace::small_disk(&member.data_dir, 160)?;
    member.wrapper = disk.enter();
    member.start().await?;
    member.client.agent.put(format!("http://{}/v2/keys/k", member.client)).send_form([("value", "v")])?;
    assert_contains(&problems(member, &[]), &["needs more disk space", "etcd has v2 keys"]);
    disk.resize(&member.data_dir, 500)?;
    rehearse(member, &[]).map(drop)
}

#[tokio::test]
async fn members_with_generated_certificates_switch() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Etcd, 2, &["--auto-tls", "--peer-auto-tls"])?;
    cluster.members.iter_mut().for_each(use_https_for_peers);
    cluster.start_with_tls().await?;
    cluster.set("k", "v").await?;
    assert!(!rehearse(&cluster.members[0], &[])?.contains("not compared"));
    let certificate = cluster.path("m1/fixtures/client/cert.pem");
    let generated = std::fs::read(&certificate)?;
    cluster.kill_all()?;
    for member in &mut cluster.members {
        member.binary = programs::quorate()?;
    }
    cluster.start_all().await?;
    assert_eq!(cluster.value("k").await?, "v");
    assert_eq!(std::fs::read(&certificate)?, generated, "clients may trust the certificate of etcd");
    Ok(())
}
