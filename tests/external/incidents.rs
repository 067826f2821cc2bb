//! Stages incidents with three real members. The tools of an operator must name the cause of each.

mod one_member;

use harness::{
    authority::Authority,
    prelude::*,
    secured::{prepare_peers, show_to_peers},
    slow_disk::SlowDisk,
    users::{self, FAST_LOGINS, PASSWORD},
};
use serde_json::Value;
use std::{fs, io};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    process::Command,
};

const SYNC_DELAY: Duration = Duration::from_millis(400);
const LINK_DELAY: Duration = Duration::from_millis(200);
const ROOT: Option<(&str, &str)> = Some(("root", PASSWORD));

/// A cluster with a fault, which lasts until the incident is dropped.
pub struct Incident {
    _load: Option<Load>,
    disk: Option<SlowDisk>,
    pub cluster: Cluster,
    /// The member that the operator asks.
    pub asked: usize,
    /// User and password.
    pub login: Option<(&'static str, &'static str)>,
    /// The kind of the expected finding. A busy machine may cause further findings.
    pub kind: &'static str,
    /// Parts of the cause of this finding.
    pub words: Vec<String>,
}

#[tokio::test]
async fn slow_and_hung_disks_are_named_until_they_recover() -> Result<()> {
    let mut incident = slow_disk().await?;
    incident.assert_status().await?;
    incident.assert_charted("m1", "fsync_ms", 400.0).await?;
    incident.assert_charted("m2", "write_ms", 400.0).await?;
    let disk = incident.disk.take().context("no disk")?;
    disk.stall()?;
    incident.words = vec!["Writes are blocked".into(), "an fsync hangs".into()];
    incident.assert_status().await?;
    disk.delay(Duration::ZERO)?;
    disk.resume()?;
    incident.assert_over().await
}

#[tokio::test]
async fn a_slow_link_is_named() -> Result<()> {
    let incident = slow_link().await?;
    // As follower or as leader, m3 needs a message from a peer for each linearizable read.
    let reader = incident.cluster.members[2].client.reconnected();
    let _reads = Load::start(Pace::PerSecond(5), async move |_, _| {
        reader.get("key").await?;
        Ok(())
    });
    incident.assert_status().await?;
    incident.assert_charted("m3", "read_ms", 200.0).await?;
    incident.assert_charted("m1", "round_trip_ms", 200.0).await
}

#[tokio::test]
async fn a_dead_member_is_named() -> Result<()> {
    dead_member().await?.assert_status().await
}

#[tokio::test]
async fn a_lost_majority_is_named_after_a_login() -> Result<()> {
    no_leader().await?.assert_status().await
}

#[tokio::test]
async fn untrusted_peer_certificates_are_named_while_open_connections_work() -> Result<()> {
    let (authority, stranger) = (Authority::new()?, Authority::new()?);
    let mut cluster = prepare_peers(Server::Quorate, 3, &authority, &[])?;
    let (shown, untrusted) = (authority.issue("peer")?, stranger.issue("peer")?);
    cluster.members.iter_mut().for_each(|member| show_to_peers(member, &shown));
    cluster.start_all().await?;
    let incident =
        Incident::new(cluster, None, "new_connections", &["m2 and m3 answer pings", "certificate"]);
    eventually("each member is connected to both others", async || {
        let (_, found) = incident.cluster.post("/console/api/cluster", "")?;
        Ok((0..3).all(|at| found["members"][at]["status"]["connected_peers"][1].is_string()))
    })
    .await?;
    let trusted = [fs::read(&shown.cert)?, fs::read(&shown.key)?];
    fs::copy(&untrusted.cert, &shown.cert)?;
    fs::copy(&untrusted.key, &shown.key)?;
    incident.assert_status().await?;
    let finding = r#"quorate_verdict_finding{kind="new_connections",level="warning",member="m2"}"#;
    eventually("the finding is a metric", async || Ok(incident.cluster.metric(finding)? == 1.0)).await?;
    incident.cluster.set("key", "value").await?;
    fs::write(&shown.cert, &trusted[0])?;
    fs::write(&shown.key, &trusted[1])?;
    incident.assert_over().await
}

#[tokio::test]
async fn a_flooding_client_is_named() -> Result<()> {
    let incident = flooding_client().await?;
    incident.assert_status().await?;
    incident.assert_charted("m2", "rejected_per_s", 400.0).await
}

#[tokio::test]
async fn a_filling_quota_is_named_with_the_time_left() -> Result<()> {
    filling_quota().await?.assert_status().await
}

#[tokio::test]
async fn status_follows_etcd_until_no_member_answers() -> Result<()> {
    let mut incident = Incident::new(Cluster::start(Server::Etcd, 3, &[]).await?, None, "", &[]);
    eventually("the verdict admits its limits", async || {
        let (code, verdict) = incident.verdict().await?;
        Ok(code == 0 && verdict.to_string().contains("were not checked"))
    })
    .await?;
    for (member, kind) in [(2, "member_down"), (1, "no_leader"), (0, "no_answer")] {
        incident.cluster.members[member].kill()?;
        incident.kind = kind;
        incident.assert_status().await?;
    }
    Ok(())
}

/// Both followers have slow disks.
pub async fn slow_disk() -> Result<Incident> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[])?;
    let disk = SlowDisk::under(cluster.members.iter_mut().filter(|member| member.name != "m2"))?;
    cluster.start_all().await?;
    cluster.move_leader(1).await?;
    disk.delay(SYNC_DELAY)?;
    let load = write(&cluster.members[1].client, 10);
    let words = ["Writes are slow because of the disks of m1 and m3"];
    Ok(Incident { disk: Some(disk), ..Incident::new(cluster, Some(load), "slow_disk", &words) })
}

/// A proxy at the peer URL of m3 delays all messages to m3.
pub async fn slow_link() -> Result<Incident> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[])?;
    let (advertised, hidden) = (cluster.members[2].peer.clone(), free_address()?);
    cluster.members[2].set("--listen-peer-urls", &format!("http://{hidden}"));
    let proxy = Load::start(Pace::Clients(1, Duration::ZERO), async move |_, _| {
        let listener = TcpListener::bind(advertised.as_str()).await?;
        loop {
            tokio::spawn(relay(listener.accept().await?.0, hidden.clone()));
        }
    });
    cluster.start_all().await?;
    Ok(Incident::new(cluster, Some(proxy), "slow_link", &["slow between m1 and m3, and between m2 and m3"]))
}

async fn relay(peer: TcpStream, target: String) -> io::Result<()> {
    let (mut from_peer, mut to_peer) = peer.into_split();
    let (mut from_member, mut to_member) = TcpStream::connect(target).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut from_member, &mut to_peer).await });
    let mut buffer = vec![0; 1 << 20];
    while let length @ 1.. = from_peer.read(&mut buffer).await? {
        tokio::time::sleep(LINK_DELAY).await;
        to_member.write_all(&buffer[..length]).await?;
    }
    Ok(())
}

pub async fn dead_member() -> Result<Incident> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &[]).await?;
    cluster.members[2].kill()?;
    Ok(Incident::new(cluster, None, "member_down", &["m3 does not answer"]))
}

/// Authentication is on, and two members are dead.
pub async fn no_leader() -> Result<Incident> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &[FAST_LOGINS]).await?;
    users::enable(&cluster).await?;
    cluster.members[1..].iter_mut().try_for_each(|member| member.kill())?;
    Ok(Incident { login: ROOT, ..Incident::new(cluster, None, "no_leader", &["m2 and m3 do not answer"]) })
}

/// A client reads and watches in a loop, and closes no watch. That overloads a member on a machine of any speed.
pub async fn flooding_client() -> Result<Incident> {
    let cluster =
        Cluster::start(Server::Quorate, 3, &[FAST_LOGINS, "--memory-budget-bytes=67108864"]).await?;
    users::add(&cluster, "crawler", &["root"]).await?;
    users::enable(&cluster).await?;
    let login = async || Ok(Some(cluster.token("crawler", PASSWORD).await?));
    let token = eventually("the client logs in", login).await?;
    let connect = || cluster.members[1].client.reconnected().with_token(&token);
    let (reader, watchers) = (connect(), Vec::from_iter((0..32).map(|_| connect())));
    let load = Load::start(Pace::PerSecond(400), async move |_, number| {
        reader.get("jobs/next").await?;
        let _watch = watchers[number % watchers.len()].watch(message::watch("jobs/next", "")).await?;
        std::future::pending().await
    });
    Ok(Incident {
        login: ROOT,
        ..Incident::new(cluster, Some(load), "overload", &["m2 is overloaded", "user crawler"])
    })
}

/// The quota lasts for about four minutes.
pub async fn filling_quota() -> Result<Incident> {
    let cluster = Cluster::start(Server::Quorate, 3, &["--quota-backend-bytes=33554432"]).await?;
    let load = write(&cluster, 14_000);
    Ok(Incident::new(cluster, Some(load), "quota", &["32 MiB", "full in about", "127.0.0.1"]))
}

fn write(client: &Client, value_bytes: usize) -> Load {
    let (client, value) = (client.reconnected(), "x".repeat(value_bytes));
    Load::start(Pace::PerSecond(10), async move |_, number| {
        client.set(&format!("logs/{number}"), &value).await?;
        Ok(())
    })
}

impl Incident {
    fn new(cluster: Cluster, load: Option<Load>, kind: &'static str, words: &[&str]) -> Self {
        let words = words.iter().map(ToString::to_string).collect();
        Self { _load: load, disk: None, cluster, asked: 0, login: None, kind, words }
    }

    /// Waits until `quorate status` names the cause.
    pub async fn assert_status(&self) -> Result<()> {
        eventually("the status names the cause", async || {
            let (code, verdict) = self.verdict().await?;
            ensure!(code != 0 && self.is_named_in(&verdict), "{verdict:#}");
            Ok(())
        })
        .await
    }

    /// Waits until the finding has ended, and all members serve.
    async fn assert_over(&self) -> Result<()> {
        eventually("the finding ends", async || {
            let (code, verdict) = self.verdict().await?;
            ensure!(code < 2 && !self.is_named_in(&verdict), "{verdict:#}");
            for member in &self.cluster.members {
                member.client.set("over", "").await?;
            }
            Ok(())
        })
        .await
    }

    /// Waits for a point with the staged value in a member's chart. A busy machine distorts it, but a wrong unit
    /// or a wrong member would differ by more.
    async fn assert_charted(&self, name: &str, figure: &str, staged: f64) -> Result<()> {
        eventually("the chart shows the incident", async || {
            let token = match self.login {
                Some((user, password)) => self.cluster.token(user, password).await?,
                None => String::new(),
            };
            let (_, charts) =
                self.cluster.post_with("/console/api/charts", ("Authorization", &token), "{}")?;
            let mut members = charts["members"].as_array().into_iter().flatten();
            let samples =
                members.find(|member| member["name"] == name).and_then(|of| of["samples"].as_array());
            let mut values = samples.into_iter().flatten().filter_map(|sample| sample[figure].as_f64());
            ensure!(values.any(|value| (staged / 4.0..staged * 10.0).contains(&value)), "{charts}");
            Ok(())
        })
        .await
    }

    fn is_named_in(&self, verdict: &Value) -> bool {
        verdict["findings"].as_array().into_iter().flatten().any(|finding| {
            let cause = finding["cause"].as_str().unwrap_or_default();
            finding["kind"] == self.kind && self.words.iter().all(|words| cause.contains(words.as_str()))
        })
    }

    /// The exit code and the verdict of `quorate status` with one endpoint.
    async fn verdict(&self) -> Result<(usize, Value)> {
        let mut status = Command::new(programs::quorate()?);
        status
            .env_clear()
            .args(["status", "-w", "json", "--endpoints"])
            .arg(&self.cluster.addresses()[self.asked]);
        status.envs(self.login.map(|(user, password)| ("ETCDCTL_USER", format!("{user}:{password}"))));
        let output = status.kill_on_drop(true).output().await?;
        let mut printed: Value =
            serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
        let code = usize::try_from(output.status.code().context("a signal has ended the command")?)?;
        assert_eq!(printed["verdict"]["level"], ["healthy", "warning", "critical", "unknown"][code]);
        Ok((code, printed["verdict"].take()))
    }
}
