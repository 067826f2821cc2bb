//! One switch in place: a cluster of etcd grows by learners, is stopped, continues as Quorate, and goes back. Two
//! members have a shadow.

use harness::{
    authority::Authority,
    content,
    message::OPEN,
    prelude::*,
    secured::{show_to_peers, use_https_for_peers},
    shadow,
    users::{self, FAST_LOGINS},
};
use quorate_web::proto::etcdserverpb::Member as Listed;
use std::sync::{Arc, Mutex};

/// Acknowledged writes between two steps.
const WRITES: u64 = 30;
/// Time limit of a write. Without a quorum, etcd responds only much later.
const WRITE_LIMIT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Security {
    Plain,
    /// Clients and members have certificates, but authentication is off, as with kubeadm.
    Certificates,
    /// The certificate of a client names its user.
    Users,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    Idle,
    /// Under writes. The first member misses writes that the other two acknowledge.
    OneByOne,
    /// Under writes.
    Killed,
}

/// `release` is one of etcd, such as `3.5.16`.
pub async fn switch(release: &str, security: Security, stop: Stop) -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = grown_by_learners(release, &authority, security).await?;
    let clients = clients(&cluster, &authority, security)?;
    let mut shadows = Vec::new();
    for (member, client) in cluster.members.iter().zip(&clients).skip(1) {
        let mut flags = Vec::new();
        if security != Security::Plain {
            flags = authority.issue("root")?.flags("cert", "key");
            flags.extend([
                format!("--cacert={}", authority.ca()),
                format!("--endpoints=https://{}", client.address),
            ]);
        }
        shadows.push(shadow::start(member, &flags).await?);
    }
    content::fill(&clients[0]).await?;
    if security == Security::Users {
        users::enable(&clients[0]).await?;
    }
    let revision = clients[0].set("compared", "1").await?;
    for shadow in &shadows {
        shadow::wait_equal(shadow, revision).await?;
    }
    let members = member_list(&clients[0]).await?;
    let mut acknowledged = write_and_stop(&mut cluster, clients, stop, "etcd").await?;

    for member in &mut cluster.members {
        member.binary = programs::quorate()?;
        member.check_data()?;
    }
    cluster.start_all().await?;
    for shadow in &mut shadows {
        assert_contains(&shadow.wait_success().await?, &["Quorate starts in the place of etcd", "gaps: 0"]);
    }
    let clients = self::clients(&cluster, &authority, security)?;
    assert_all_have(&clients, &acknowledged, &members).await?;
    if security == Security::Users {
        users::add_role(&clients[0], "late", users::Access::Read, "a", "").await?;
        assert!(cluster.get("after").await.is_err(), "a client without a login reads");
    }
    // With unequal digests, the next comparison would repair a member or raise an alarm.
    eventually("all members have the same digest", async || {
        let mut digests = Vec::new();
        for client in &clients {
            digests.push(client.maintenance().hash(HashRequest {}).await?.into_inner().hash);
        }
        Ok(digests.iter().all(|digest| *digest == digests[0]))
    })
    .await?;
    for member in &cluster.members {
        let log = member.log_text()?;
        let signs_of_repair = ["CORRUPT", "other data", "differs from a quorum"];
        assert!(!signs_of_repair.iter().any(|sign| log.contains(sign)), "{log}");
    }

    let before = clients[0].status().await?;
    let others = content::leases_and_users(&clients[0]).await?;
    acknowledged.extend(write_and_stop(&mut cluster, clients, stop, "quorate").await?);
    for member in &mut cluster.members {
        go_back(member, &[])?;
        member.binary = programs::etcd_release(release)?;
    }
    cluster.start_all().await?;
    let clients = self::clients(&cluster, &authority, security)?;
    assert_all_have(&clients, &acknowledged, &members).await?;
    let (after, kept) = (clients[0].status().await?, content::leases_and_users(&clients[0]).await?);
    assert!(
        after.raft_term > before.raft_term,
        "the term falls from {} to {}",
        before.raft_term,
        after.raft_term
    );
    assert_eq!(after.header.map(|header| header.cluster_id), before.header.map(|header| header.cluster_id));
    assert_eq!(others.iter().find(|line| !kept.contains(line)), None);
    assert_eq!(cluster.get("after").await.is_err(), security == Security::Users);
    Ok(())
}

/// Runs `quorate migrate --back` for a stopped member.
pub fn go_back(member: &Member, flags: &[&str]) -> Result<String> {
    programs::run_quorate(&[&["migrate", "--back", &member.data_dir.display().to_string()], flags].concat())
}

/// All members accept a write, and then have the same keys and members.
async fn assert_all_have(clients: &[Client], acknowledged: &[String], members: &[Listed]) -> Result<()> {
    clients[0].set("after", "1").await?;
    let expected = clients[0].range(message::range(OPEN, OPEN)).await?.kvs;
    let lost: Vec<_> = acknowledged.iter().filter(|key| expected.iter().all(|kv| kv.key != **key)).collect();
    assert!(lost.is_empty(), "acknowledged writes are lost: {lost:?}");
    for client in clients {
        assert_eq!(client.range(message::range(OPEN, OPEN)).await?.kvs, expected);
        assert_eq!(member_list(client).await?, members);
    }
    Ok(())
}

/// Runs `quorate migrate --check` for a running member of etcd.
pub fn rehearse(member: &Member, flags: &[&str]) -> Result<String> {
    programs::run_quorate(&[&["migrate", "--check", "--pid", &member.pid()?.to_string()], flags].concat())
}

/// The members keep their snapshots at different entries. Each has a second client port with TLS.
async fn grown_by_learners(release: &str, authority: &Authority, security: Security) -> Result<Cluster> {
    let trust = format!("--trusted-ca-file={}", authority.ca());
    let mut cluster = Cluster::prepare(Server::Etcd, 1, &[FAST_LOGINS, "--client-cert-auth", &trust])?;
    cluster.members[0].binary = programs::etcd_release(release)?;
    cluster.members[0].arguments.extend(authority.issue("member")?.flags("cert-file", "key-file"));
    for (at, snapshot_count) in ["100000", "7", "50"].into_iter().enumerate() {
        if at > 0 {
            cluster.members.push(cluster.new_member(&format!("m{}", at + 1))?);
        }
        let member = &mut cluster.members[at];
        member.set("--listen-client-urls", &format!("http://{},https://{}", member.client, free_address()?));
        member.set("--snapshot-count", snapshot_count);
        if security != Security::Plain {
            use_https_for_peers(member);
            show_to_peers(member, &authority.issue(&member.name)?);
            member.set("--peer-trusted-ca-file", &authority.ca());
        }
        if at > 0 {
            // A member of etcd 3.4 exits if it joins earlier.
            eventually("the cluster has a version", async || {
                Ok(!cluster.get_page("/version")?.1.contains("not_decided"))
            })
            .await?;
            let id = cluster.add(at, true).await?;
            cluster.members[at].spawn()?;
            cluster.promote(id).await?;
        }
        cluster.start_all().await?;
    }
    // etcd rejects this only when it applies the entry.
    let taken = MemberAddRequest { peer_ur_ls: vec![cluster.members[1].peer_url()], is_learner: true };
    let rejected =
        cluster.change_members("", async |leader| leader.members().member_add(taken.clone()).await).await;
    assert_contains(&rejected.expect_err("the URL is taken").to_string(), &["Peer URLs already exists"]);
    Ok(cluster)
}

fn clients(cluster: &Cluster, authority: &Authority, security: Security) -> Result<Vec<Client>> {
    let shown = authority.issue(if security == Security::Users { "root" } else { "apiserver" })?;
    let client = |member: &Member| {
        let urls = member.option("--listen-client-urls").and_then(|urls| urls.split_once("https://"));
        match security {
            Security::Plain => Ok(member.client.reconnected()),
            _ => Client::tls(urls.context("no port with TLS")?.1, authority, Some(&shown)),
        }
    };
    cluster.members.iter().map(client).collect()
}

async fn member_list(client: &Client) -> Result<Vec<Listed>> {
    client.revision().await?;
    Ok(client.members().member_list(MemberListRequest::default()).await?.into_inner().members)
}

/// Returns the keys of all acknowledged writes. Each has a lease of its own.
async fn write_and_stop(
    cluster: &mut Cluster,
    clients: Vec<Client>,
    stop: Stop,
    server: &'static str,
) -> Result<Vec<String>> {
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let keys = Arc::clone(&acknowledged);
    let clients: Vec<_> = clients.iter().map(|client| client.reconnected().with_limit(WRITE_LIMIT)).collect();
    let load = Load::start(Pace::Clients(6, Duration::from_millis(10)), async move |writer, number| {
        let (client, key) = (&clients[writer % clients.len()], format!("{server}-{number}"));
        let lease = client.grant(0, 3_600).await?.id;
        client.put(PutRequest { lease, ..message::put(&key, "") }).await?;
        keys.lock().expect("no panic").push(key);
        Ok(())
    });
    load.progress(WRITES).await?;
    if server == "etcd" {
        cluster.members.iter().try_for_each(|member| rehearse(member, &[]).map(drop))?;
    }
    if stop == Stop::Killed {
        cluster.kill_all()?;
    }
    if stop == Stop::OneByOne {
        cluster.members[0].stop().await?;
        load.progress(WRITES).await?;
        for member in &mut cluster.members[1..] {
            member.stop().await?;
        }
    }
    load.stop().await?;
    for member in cluster.members.iter_mut().filter(|member| member.is_started()) {
        member.stop().await?;
    }
    Ok(acknowledged.lock().expect("no panic").clone())
}
