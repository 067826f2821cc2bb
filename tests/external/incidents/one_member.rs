//! One machine only half works. The cluster serves, `status` names the trouble, and its next step ends it.

use super::Incident;
use harness::{
    namespace::Namespace,
    network::{self, Network},
    prelude::*,
};
use nix::{sys::stat::Mode, unistd::mkfifo};
use std::{
    fs::File,
    io::{Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    process::Command,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
};

const MIB: usize = 1 << 20;

#[tokio::test]
async fn a_leader_with_a_full_disk_gives_up_the_lead_and_stays_behind() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[])?;
    let disk = Disk::insert(&mut cluster)?;
    cluster.start_all().await?;
    cluster.move_leader(2).await?;
    disk.leave_mebibytes(265)?;
    let mut incident = Incident::new(cluster, None, "disk_space", &["m3 will soon reach its reserve"]);
    incident.assert_status().await?;
    disk.leave_mebibytes(20)?;
    eventually("another member leads", async || Ok(incident.cluster.leader().await? != 2)).await?;
    put_mebibytes(&incident.cluster, 8).await?;
    incident.words = vec!["m3 stays behind".into(), "free, and needs".into()];
    incident.assert_status().await?;
    assert_rejected(
        incident.cluster.members[2].client.get("0").await,
        Code::Unavailable,
        "etcdserver: no leader",
    );
    disk.free()?;
    incident.assert_over().await
}

#[tokio::test]
async fn a_snapshot_that_does_not_fit_waits_for_room() -> Result<()> {
    /// Longer than a leader keeps log entries for an unreachable member.
    const ABSENT: Duration = Duration::from_secs(12);
    let flags = ["--snapshot-count=10", "--snapshot-catchup-entries=5"];
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &flags)?;
    let disk = Disk::insert(&mut cluster)?;
    cluster.start_all().await?;
    cluster.members[2].kill()?;
    put_mebibytes(&cluster, 30).await?;
    tokio::time::sleep(ABSENT).await;
    put_mebibytes(&cluster, 50).await?;
    disk.leave_mebibytes(70)?;
    cluster.members[2].spawn()?;
    let words = ["m3 needs a snapshot that does not fit", "free, and needs"];
    let incident = Incident::new(cluster, None, "disk_space", &words);
    incident.assert_status().await?;
    put_mebibytes(&incident.cluster, 1).await?;
    disk.free()?;
    incident.cluster.members[2].wait_logged(&["applied database snapshot"]).await?;
    incident.assert_over().await
}

#[tokio::test]
async fn a_member_that_accepts_no_connections_serves_and_leads() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[])?;
    let (hidden, resets) = (hide(&mut cluster.members[2])?, watch::Sender::new(()));
    cluster.start_all().await?;
    cluster.move_leader(2).await?;
    put_mebibytes(&cluster, 2).await?;
    let incident = Incident::new(cluster, None, "one_way_link", &["cannot connect to m3", "refused"]);
    incident.assert_status().await?;
    forward(&incident.cluster.members[2], hidden, &resets).await?;
    incident.assert_over().await
}

#[tokio::test]
async fn reset_connections_cause_no_election() -> Result<()> {
    // With this timeout, a busy machine causes no election either.
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &["--election-timeout=5000"])?;
    let resets = watch::Sender::new(());
    for member in &mut cluster.members {
        let hidden = hide(member)?;
        forward(member, hidden, &resets).await?;
    }
    cluster.start_all().await?;
    let term = cluster.status().await?.raft_term;
    for _ in 0..8 {
        resets.send(())?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        put_mebibytes(&cluster, 1).await?;
    }
    assert_eq!(cluster.status().await?.raft_term, term);
    Ok(())
}

#[tokio::test]
async fn a_leader_with_a_blocked_log_expires_leases() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[])?;
    let path = cluster.path("pipe");
    mkfifo(path.as_str(), Mode::S_IRWXU)?;
    let mut pipe = File::options().read(true).write(true).custom_flags(nix::libc::O_NONBLOCK).open(&path)?;
    while pipe.write(b"\n").is_ok() {}
    cluster.members[2].wrapper = ["sh", "-c", r#"exec "$@" >"$0" 2>&1"#, &path].map(String::from).into();
    cluster.start_all().await?;
    cluster.move_leader(2).await?;
    let lease = eventually("a lease is granted", async || Ok(Some(cluster.grant(0, 2).await?.id))).await?;
    eventually("the lease expires", async || Ok(cluster.time_to_live(lease).await?.granted_ttl == 0)).await?;
    let incident = Incident::new(cluster, None, "blocked_log", &["Nothing reads the log of m3"]);
    incident.assert_status().await?;
    pipe.read_to_end(&mut Vec::new()).expect_err("the pipe stays open");
    incident.assert_over().await
}

#[tokio::test]
async fn a_leader_with_a_wrong_mtu_steps_down() -> Result<()> {
    programs::quorate()?;
    network::isolate()?;
    let network = Network::new(3)?;
    let mut cluster = Cluster::prepare_at(Server::Quorate, network.sites(), &[])?;
    let site =
        network.sites().iter().position(|site| site.peer == cluster.members[2].peer).context("no site")?;
    // A virtual link checks the size of a packet only if the sender does not join segments.
    let enter = &cluster.members[2].wrapper;
    programs::output(
        Command::new(&enter[0]).args(&enter[1..]).args("ip link set eth0 gso_max_segs 1".split(' ')),
    )?;
    let set_mtu = |mtu| {
        programs::output(Command::new("ip").args(["link", "set", &format!("member{site}"), "mtu", mtu]))
    };
    cluster.start_all().await?;
    cluster.move_leader(2).await?;
    set_mtu("1400")?;
    let put = PutRequest { value: load::value(0, 4_000), ..message::put("large", "") };
    // The put may time out, or succeed with the next leader.
    let _ = cluster.members[2].client.reconnected().put(put).await;
    cluster.members[2].wait_logged(&["but its entries do not"]).await?;
    put_mebibytes(&cluster, 2).await?;
    let incident = Incident::new(cluster, None, "lost_entries", &["m3 recently gave up the lead"]);
    incident.assert_status().await?;
    set_mtu("1500")?;
    put_mebibytes(&incident.cluster.members[2].client.reconnected(), 2).await
}

/// Writes values that do not compress. A put may be repeated after an election, but must not lack space.
async fn put_mebibytes(client: &Client, count: usize) -> Result<()> {
    for number in 0..count {
        let put = PutRequest { value: load::value(number, MIB), ..message::put(&number.to_string(), "") };
        let attempt = async || match client.put(put.clone()).await {
            Err(status) if status.code() != Code::ResourceExhausted => Err(status.into()),
            ended => Ok(Some(ended)),
        };
        eventually("a put ends", attempt).await??;
    }
    Ok(())
}

/// The file system of m3, which it shares with another program.
struct Disk {
    namespace: Namespace,
    folder: String,
}

impl Disk {
    fn insert(cluster: &mut Cluster) -> Result<Self> {
        let folder = cluster.path("small");
        let namespace = Namespace::small_disk(folder.as_ref(), 900)?;
        cluster.members[2].set("--data-dir", &format!("{folder}/data"));
        cluster.members[2].wrapper = namespace.enter();
        Ok(Self { namespace, folder })
    }

    fn leave_mebibytes(&self, free: usize) -> Result<()> {
        let script = r#"fallocate -l $(($(df --output=avail -B1 "$0" | tail -1) - $1)) "$0/other-$1""#;
        self.namespace.run(&["sh", "-c", script, &self.folder, &(free * MIB).to_string()])
    }

    fn free(&self) -> Result<()> {
        self.namespace.run(&["sh", "-c", r#"rm "$0"/other-*"#, &self.folder])
    }
}

/// Lets a member listen for peers at an address that it does not advertise, and returns this address.
fn hide(member: &mut Member) -> Result<String> {
    let hidden = free_address()?;
    member.set("--listen-peer-urls", &format!("http://{hidden}"));
    Ok(hidden)
}

/// Starts a proxy at the advertised peer address. Each message of `resets` resets its connections.
async fn forward(member: &Member, hidden: String, resets: &watch::Sender<()>) -> Result<()> {
    let (listener, resets) = (TcpListener::bind(&member.peer).await?, resets.clone());
    tokio::spawn(async move {
        while let Ok((mut outer, _)) = listener.accept().await {
            let (Ok(mut inner), mut reset) = (TcpStream::connect(&hidden).await, resets.subscribe()) else {
                continue;
            };
            tokio::spawn(async move {
                tokio::select! {
                    ended = tokio::io::copy_bidirectional(&mut outer, &mut inner) => ended.map(drop),
                    _ = reset.changed() => outer.set_zero_linger().and(inner.set_zero_linger()),
                }
            });
        }
    });
    Ok(())
}
