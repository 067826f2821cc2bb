//! Members with `--auto-join` replace themselves, and follow their list of members.

mod lineages;

use harness::{
    authority::Authority,
    files,
    prelude::*,
    secured::{prepare_peers, show_to_peers, start_with_tls},
    users::{self, FAST_LOGINS},
    wait::assert_within,
};
use std::{collections::BTreeSet, fs};

const FLAGS: [&str; 4] =
    ["--auto-join", "--initial-cluster-token=own", "--heartbeat-interval=50", "--election-timeout=500"];
const WAITING: &str = "waiting for the other members";

fn wipe(member: &mut Member) -> Result<()> {
    member.kill()?;
    Ok(fs::remove_dir_all(&member.data_dir)?)
}

/// Waits until each running member lists exactly the running members, all as voters.
async fn wait_whole(cluster: &Cluster) -> Result<()> {
    eventually("the cluster is whole", async || {
        let (mut running, mut lists) = (BTreeSet::new(), Vec::new());
        for (_, member) in cluster.running() {
            running.insert((member.id().await?, false));
            let list = member.client.members().member_list(MemberListRequest { linearizable: true }).await?;
            lists.push(BTreeSet::from_iter(list.get_ref().members.iter().map(|of| (of.id, of.is_learner))));
        }
        Ok(lists.iter().all(|list| *list == running))
    })
    .await
}

async fn set(cluster: &Cluster, key: &str, value: &str) -> Result<()> {
    eventually("a write succeeds", async || Ok(cluster.set(key, value).await? > 0)).await
}

async fn value(member: &Member, key: &str) -> Result<String> {
    eventually("a read succeeds", async || Ok(Some(member.client.value(key).await?))).await
}

/// Lists the first `size` members in all flags, and starts those that do not run.
async fn scale(cluster: &mut Cluster, size: usize) -> Result<()> {
    let members = &mut cluster.members[..size];
    let list = Vec::from_iter(members.iter().map(|member| format!("{}={}", member.name, member.peer_url())));
    members.iter_mut().for_each(|member| member.set("--initial-cluster", &list.join(",")));
    members.iter_mut().filter(|member| !member.is_started()).try_for_each(Member::spawn)?;
    for member in members {
        member.wait_ready().await?;
    }
    wait_whole(cluster).await
}

fn remove(cluster: &Cluster, index: usize) -> Result<String> {
    let (endpoint, name) = (&cluster.members[0].client.address, &cluster.members[index].name);
    programs::run_quorate(&["member", "remove", "--name", name, "--endpoints", endpoint])
}

#[tokio::test]
async fn wiping_disks_with_tls_and_users_keeps_the_history_linearizable() -> Result<()> {
    let authority = Authority::new()?;
    let flags = [&FLAGS[..], &[FAST_LOGINS, "--auth-token-ttl=86400"][..]].concat();
    let mut cluster = prepare_peers(Server::Quorate, 3, &authority, &flags)?;
    let secure = start_with_tls(&mut cluster, &authority).await?;
    let plain = Vec::from_iter(cluster.members.iter().map(|member| member.client.clone()));
    let root = users::enable(&cluster).await?;
    let connect = |cluster: &mut Cluster, clients: &[Client]| {
        for (member, client) in cluster.members.iter_mut().zip(clients) {
            member.client = client.with_token(&root);
        }
    };
    connect(&mut cluster, &secure);
    let mut history =
        History::record(&cluster, Mix { writers: 4, pause: Duration::from_millis(20), ..Mix::default() });
    // The health checks of the test have no TLS.
    connect(&mut cluster, &plain);
    for round in 0..sized(3, 100) {
        let index: usize = round % 3;
        history.progress(20).await?;
        history.kill(&mut cluster, index)?;
        history.keep_log(&cluster.members[index])?;
        fs::remove_dir_all(&cluster.members[index].data_dir)?;
        cluster.members[index].start().await?;
        wait_whole(&cluster).await?;
    }
    history.progress(20).await?;
    history.check(&mut cluster).await.map(drop)
}

/// With `--auto-join` from the start, a founder is late only in a race.
#[tokio::test]
async fn a_late_founder_leaves_a_new_cluster_without_a_warning_and_with_all_features() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &FLAGS[1..])?;
    cluster.members[..2].iter_mut().try_for_each(Member::spawn)?;
    for member in &cluster.members[..2] {
        member.wait_ready().await?;
    }
    cluster.members.iter_mut().for_each(|member| member.arguments.push(FLAGS[0].into()));
    for member in &mut cluster.members[..2] {
        member.restart().await?;
    }
    cluster.members[2].start().await?;
    wait_whole(&cluster).await?;
    let endpoint = cluster.members[0].client.address.clone();
    let status = || {
        programs::run_quorate(&["status", "--endpoints", &endpoint]).unwrap_or_else(|error| error.to_string())
    };
    let is_final = |text: &String| text.contains("MEMBER") && !text.contains("upgrade");
    let text = eventually("no upgrade is open", async || Ok(Some(status()).filter(is_final))).await?;
    assert!(!text.contains("replaced itself"), "{text}");

    wipe(&mut cluster.members[2])?;
    cluster.members[2].start().await?;
    eventually("a lost disk is reported", async || Ok(status().contains("replaced itself"))).await
}

#[tokio::test]
async fn a_damaged_member_is_replaced_once_despite_crashes() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(Server::Quorate, 3, &authority, &FLAGS)?;
    let writer = start_with_tls(&mut cluster, &authority).await?.remove(0);
    let letters = std::iter::successors(Some(1_u64), |state| Some(state * 48_271 % 0x7fff_ffff));
    let large: String = letters.take(1 << 20).map(|state| char::from(33 + (state % 90) as u8)).collect();
    for key in 0..sized(1, 1_024) {
        set(&cluster, &format!("k{key}"), &large).await?;
    }
    let load = Load::start(Pace::PerSecond(sized(50, 1_000)), async move |_, number| {
        writer.set(&format!("load{number}"), "v").await?;
        Ok(())
    });
    load.progress(1).await?;
    let member = &mut cluster.members[2];
    wipe(member)?;
    let wiped = Instant::now();
    member.start().await?;
    assert_within("whole again", wiped.elapsed(), Duration::from_secs(30));
    assert!(
        load.take().succeeded().any(|write| write.due > wiped),
        "no write succeeded during the replacement"
    );
    load.stop().await?;
    let old = member.id().await?;
    member.kill()?;
    for segment in files::segments(&member.data_dir)? {
        fs::write(segment, &large)?;
    }
    member.spawn()?;
    member.wait_logged(&["has no usable data"]).await?;
    member.kill()?;
    member.spawn()?;
    eventually("the files are moved", async || {
        Ok(member.data_dir.join("member/aside/1-replaced/state").exists())
    })
    .await?;
    let applicant = fs::read(member.data_dir.join("member/applicant"))?;
    for crash in 0..sized(3, 50) {
        member.kill()?;
        member.spawn()?;
        tokio::time::sleep(Duration::from_millis(crash * 130 % 700)).await;
    }
    member.wait_ready().await?;
    assert_ne!(member.id().await?, old);
    assert_eq!(fs::read(member.data_dir.join("member/owner"))?, applicant);
    assert!(member.data_dir.join("member/aside/1-replaced/wal").exists());
    assert!(value(member, "k0").await? == large);
    wait_whole(&cluster).await
}

#[tokio::test]
async fn a_member_that_always_loses_its_encrypted_log_must_pause() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &FLAGS)?;
    cluster.encrypt()?;
    let log = cluster.path("log");
    cluster.members[2].set("--wal-dir", &log);
    cluster.start_all().await?;
    set(&cluster, "k", "v").await?;
    let member = &mut cluster.members[2];
    // The pause doubles, so it soon exceeds the time of a round.
    for round in 0..12 {
        assert_eq!(value(member, "k").await?, "v");
        member.kill()?;
        if round > 0 {
            fs::remove_dir_all(&member.data_dir)?;
        }
        fs::remove_dir_all(&log)?;
        member.spawn()?;
        let pauses = || member.log_text().is_ok_and(|text| text.contains("new IDs in a row"));
        eventually("the member joins or pauses", async || Ok(pauses() || member.is_ready().await)).await?;
        if pauses() {
            return Ok(());
        }
    }
    bail!("the member was replaced without a pause")
}

#[tokio::test]
async fn strangers_twins_and_an_empty_majority_wait_and_say_why() -> Result<()> {
    let authority = Authority::new()?;
    let flags = [&FLAGS[..], &["--peer-cert-allowed-cn=member"][..]].concat();
    let mut cluster = prepare_peers(Server::Quorate, 3, &authority, &flags)?;
    cluster.start_all().await?;
    let mut twin = cluster.members[2].twin();
    twin.set("--data-dir", &cluster.path("twin"));
    twin.set("--listen-peer-urls", &format!("https://{}", free_address()?));
    let clients = free_address()?;
    twin.set("--listen-client-urls", &format!("http://{clients}"));
    let probes = Client::new(&free_address()?);
    twin.set("--listen-metrics-urls", &format!("http://{probes}"));
    twin.spawn()?;
    twin.wait_logged(&[WAITING, "still runs there"]).await?;
    assert_eq!([probes.get_page("/livez")?.0, probes.get_page("/readyz")?.0], [200, 503]);
    assert!(std::net::TcpStream::connect(&clients).is_err(), "a waiting process takes clients");
    assert!(probes.get_page(&"/long".repeat(4_000)).is_err());
    assert!(twin.stop().await?.success());
    show_to_peers(&mut twin, &authority.issue("stranger")?);
    twin.spawn()?;
    twin.wait_logged(&[WAITING, "certificate"]).await?;
    twin.kill()?;
    wait_whole(&cluster).await?;

    cluster.members[1..].iter_mut().try_for_each(wipe)?;
    cluster.members[1..].iter_mut().try_for_each(Member::spawn)?;
    cluster.members[1].wait_logged(&[WAITING, "reaches no quorum"]).await?;
    cluster.members[0].kill()?;
    let silent = format!("{}: does not answer", cluster.members[0].peer_url());
    for member in &cluster.members[1..] {
        member.wait_logged(&[WAITING, &silent, "has no data"]).await?;
        assert!(!member.data_dir.join("member/owner").exists());
    }
    Ok(())
}

#[tokio::test]
async fn a_cluster_grows_and_shrinks_and_accepts_old_disks_again() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 5, &FLAGS)?;
    scale(&mut cluster, 1).await?;
    set(&cluster, "k", "v").await?;
    scale(&mut cluster, 3).await?;
    // The first member loses its disk before a rolling update has given it the new list.
    let first = &mut cluster.members[0];
    let alone = format!("{}={}", first.name, first.peer_url());
    first.set("--initial-cluster", &alone);
    first.set("--initial-cluster-state", "existing");
    wipe(first)?;
    first.start().await?;
    scale(&mut cluster, 5).await?;

    // One member learns of its removal, and the other does not.
    cluster.members[4].kill()?;
    for index in [4, 3] {
        let is_gone = |error: anyhow::Error| format!("{error:#}").contains("0 members have the name");
        eventually("a member is removed", async || Ok(remove(&cluster, index).err().is_none_or(is_gone)))
            .await?;
    }
    cluster.members[3].wait_logged(&["was removed, and serves no clients"]).await?;
    assert!(cluster.members[3].stop().await?.success());
    cluster.members[2].kill()?;
    // A new leader has never heard the killed member.
    cluster.move_leader(1).await?;
    cluster.move_leader(0).await?;
    let refusal = async || Ok(format!("{:?}", remove(&cluster, 1)).contains("would have no quorum"));
    eventually("the removal is rejected", refusal).await?;

    scale(&mut cluster, 5).await?;
    for member in &cluster.members[3..] {
        assert!(member.data_dir.join("member/aside/1-replaced/state").exists());
        assert_eq!(value(member, "k").await?, "v");
    }
    Ok(())
}
