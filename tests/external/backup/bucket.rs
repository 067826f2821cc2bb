//! Backups to a real S3 server. SeaweedFS comes from conda-forge, which needs `micromamba`.

mod proxy;

use harness::{
    authority::Authority,
    backup::{wait_saved_by, wipe},
    prelude::*,
    secured::prepare_peers,
    users::{self, FAST_LOGINS, PASSWORD},
    wait::{assert_within, deadline},
};
use proxy::Fault;
use std::{fs, path::PathBuf, process::Command};

const URL: &str = "s3://backups/one";
/// The age of the oldest write that a bucket may lack.
const LOSS_MAX: Duration = Duration::from_secs(5);
const USERS: &str = r#"{"identities": [
    {"name": "writer", "credentials": [{"accessKey": "writer", "secretKey": "secret"}], "actions": ["Admin"]},
    {"name": "reader", "credentials": [{"accessKey": "reader", "secretKey": "secret"}], "actions": ["Read", "List"]}
]}"#;

/// A server with the bucket `backups`.
pub(crate) struct S3 {
    process: Process,
    pub(crate) address: String,
    folder: String,
}

impl S3 {
    async fn start(cluster: &Cluster) -> Result<Self> {
        Self::start_at(cluster, "127.0.0.1").await
    }

    pub(crate) fn program() -> Result<PathBuf> {
        programs::from_conda("seaweedfs=4.18", "seaweedfs", "weed")
    }

    pub(crate) async fn start_at(cluster: &Cluster, ip: &str) -> Result<Self> {
        let (folder, mut address) = (cluster.path("s3"), String::new());
        fs::create_dir(&folder)?;
        fs::write(format!("{folder}/users.json"), USERS)?;
        let flags = "-logtostderr server -dir=. -s3 -s3.config=users.json -s3.port.iceberg=0 \
                     -master.peers=none -master.volumeSizeLimitMB=64 -volume.max=100 -volume.minFreeSpace=0 \
                     -filer.localSocket=filer.sock -s3.localSocket=s3.sock";
        let mut command = Command::new(Self::program()?);
        command.current_dir(&folder).args(flags.split(' ')).arg(format!("-ip={ip}"));
        for part in ["master", "volume", "filer", "s3"] {
            for port in ["port.grpc", "port"] {
                address = free_address()?;
                command.arg(format!("-{part}.{port}={}", address.trim_start_matches("127.0.0.1:")));
            }
        }
        let address = address.replace("127.0.0.1", ip);
        let server = Self { process: Process::spawn(&mut command)?, address, folder };
        eventually("the bucket exists", async || Ok(Some(server.curl("", &["-XPUT"])?))).await?;
        Ok(server)
    }

    fn curl(&self, path: &str, flags: &[&str]) -> Result<String> {
        let signed =
            "-fsS --aws-sigv4 aws:amz:us-east-1:s3 -u writer:secret -H x-amz-content-sha256:UNSIGNED-PAYLOAD";
        let url = format!("http://{}/backups{path}", self.address);
        programs::output(Command::new("curl").args(signed.split(' ')).args(flags).arg(url))
    }

    fn variables(&self, user: &str) -> [(String, String); 4] {
        [
            ("AWS_ENDPOINT_URL".into(), format!("http://{}", self.address)),
            ("AWS_ACCESS_KEY_ID".into(), user.into()),
            ("AWS_SECRET_ACCESS_KEY".into(), "secret".into()),
            ("TMPDIR".into(), self.folder.clone()),
        ]
    }

    fn quorate(&self, user: &str, arguments: &str) -> Result<Process> {
        let mut command = Command::new(programs::quorate()?);
        command.current_dir(&self.folder).env_clear().envs(self.variables(user));
        Process::spawn(command.args(arguments.split(' ')))
    }
}

#[tokio::test]
async fn a_cluster_survives_the_loss_of_all_disks() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(Server::Quorate, 3, &authority, &[FAST_LOGINS, "--backup-to", URL])?;
    cluster.encrypt()?;
    let s3 = S3::start(&cluster).await?;
    cluster.members.iter_mut().for_each(|member| member.environment.extend(s3.variables("writer")));
    cluster.start_all().await?;
    let set = async |cluster: &Cluster, key: &str, value: &str| {
        eventually("a write succeeds", async || Ok(Some(cluster.set(key, value).await?))).await
    };
    for number in 0..sized(20, 300) {
        set(&cluster, &format!("large-{number}"), &"x".repeat(1 << 20)).await?;
    }
    wait_saved_by(&cluster).await?;
    for _ in 0..sized(1, 10) {
        cluster.kill_leader().await?;
        cluster.start_all().await?;
        set(&cluster, "k", "after a new leader").await?;
        wait_saved_by(&cluster).await?;
    }
    let status =
        format!("snapshot status {URL} -w json --encryption-key-file={}", cluster.path("master-keys"));
    let spans = s3.quorate("reader", &status)?.wait_success().await?;
    ensure!(spans.matches("lastRevision").count() == 1, "{spans}");

    s3.process.pause()?;
    set(&cluster, "k", "without the bucket").await?;
    s3.process.resume()?;
    let (leader, follower) = cluster.roles().await?;
    let root = users::enable(&cluster).await?;

    // A client writes its clock until all disks are lost, soon after a new leader has taken over.
    let (writer, began) = (cluster.members[follower].client.with_token(&root).reconnected(), Instant::now());
    let load = Load::start(Pace::Clients(1, Duration::from_millis(10)), async move |_, _| {
        writer.set("clock", &began.elapsed().as_micros().to_string()).await?;
        Ok(())
    });
    load.progress(1).await?;
    wait_saved_by(&cluster).await?;
    cluster.members[leader].kill()?;
    let leader_lost = began.elapsed();
    load.progress(2).await?;
    // Just too long for a new leader that has saved nothing.
    tokio::time::sleep(deadline(LOSS_MAX).saturating_sub(began.elapsed() - leader_lost)).await;
    let all_lost = began.elapsed();
    wipe(&mut cluster)?;
    drop(load);

    cluster.members.iter_mut().for_each(|member| member.set("--restore-from", URL));
    // The third member starts after the others have continued the backup.
    cluster.members[..2].iter_mut().try_for_each(Member::spawn)?;
    wait_saved_by(&cluster).await?;
    cluster.start_all().await?;
    for member in &cluster.members {
        let read = async || {
            let root = member.client.login("root", PASSWORD).await?;
            Ok(Some([root.value("k").await?, root.value("clock").await?]))
        };
        let [value, clock] = eventually("root reads", read).await?;
        assert_eq!(value, "without the bucket");
        let saved = Duration::from_micros(clock.parse()?);
        assert!(saved > leader_lost, "the new leader has saved no write");
        assert_within("all disks were lost", all_lost.saturating_sub(saved), LOSS_MAX);
    }

    let member = &mut cluster.members[2];
    member.kill()?;
    fs::rename(&member.data_dir, member.data_dir.with_extension("lost"))?;
    member.start_failing(&["still runs", "--restore-from never replaces"]).await.map(drop)
}

#[tokio::test]
async fn an_unreachable_bucket_shows_in_the_metrics_of_the_leader() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &["--backup-to", URL])?;
    let mut s3 = S3::start(&cluster).await?;
    cluster.members[0].environment.extend(s3.variables("writer"));
    cluster.start_all().await?;
    let is_positive = async |name: &str| eventually(name, async || Ok(cluster.metric(name)? > 0.0)).await;
    is_positive("quorate_backup_verified_timestamp_seconds").await?;
    s3.process.kill()?;
    is_positive("quorate_backup_failing").await?;
    cluster.members[0].wait_logged(&["cannot write to s3://backups/one", "AWS_ENDPOINT_URL"]).await?;
    cluster.set("k", "v").await?;
    Ok(())
}

#[tokio::test]
async fn a_backup_over_https_outlasts_the_faults_of_its_bucket() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &["--backup-to", URL])?;
    let (s3, authority, stranger) = (S3::start(&cluster).await?, Authority::new()?, Authority::new()?);
    let (url, faults) = proxy::start(s3.address.clone(), &authority).await?;
    let trusting = |trusted: &Authority| {
        let [_, user, secret, _] = s3.variables("writer");
        [user, secret, ("AWS_ENDPOINT_URL".into(), url.clone()), ("AWS_CA_BUNDLE".into(), trusted.ca())]
    };
    let mut status = Command::new(programs::quorate()?);
    status.env_clear().envs(trusting(&stranger)).args(["snapshot", "status", URL]);
    Process::spawn(&mut status)?.wait_failure(&["cannot read s3://backups/one", "certificate"]).await?;

    cluster.members[0].environment.extend(trusting(&authority));
    cluster.start_all().await?;
    wait_saved_by(&cluster).await?;
    for (fault, error) in [
        (Fault::Reject(507, "XMinioStorageFull"), "give the bucket more space"),
        (Fault::Reject(400, "ExpiredToken"), "renew AWS_ACCESS_KEY_ID"),
    ] {
        faults.send(fault)?;
        cluster.set("k", error).await?;
        cluster.members[0].wait_logged(&["cannot write to s3://backups/one", error]).await?;
    }
    faults.send(Fault::Stall)?;
    let revision = cluster.set("k", "while the bucket is slow").await?;
    let saved_until = || cluster.metric("quorate_backup_changes_saved_until_timestamp_seconds");
    eventually("the metric of the alert falls behind", async || {
        assert!(saved_until()? > 0.0, "the metric has forgotten the last save");
        Ok(std::time::UNIX_EPOCH.elapsed()?.as_secs_f64() - saved_until()? > sized(8.0, 45.0))
    })
    .await?;
    faults.send(Fault::None)?;
    wait_saved_by(&cluster).await?;
    let restored = s3.quorate("reader", &format!("snapshot restore {URL}"))?.wait_success().await?;
    assert_contains(&restored, &[&format!("restored revision {revision}")]);
    Ok(())
}

#[tokio::test]
async fn the_lineage_identifies_a_cluster_after_a_compaction() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let s3 = S3::start(&cluster).await?;
    let backup = format!("backup --once --endpoints {} --to {URL}", cluster.address);
    for key in ["a", "b"] {
        cluster.compact(cluster.set(key, "saved").await?).await?;
        s3.quorate("writer", &backup)?.wait_success().await?;
    }
    wipe(&mut cluster)?;
    cluster.start_all().await?;
    for key in ["a", "b", "c"] {
        cluster.compact(cluster.set(key, "mistaken").await?).await?;
    }
    s3.quorate("writer", &backup)?.wait_failure(&["is the backup of another cluster"]).await.map(drop)
}

#[tokio::test]
async fn bad_input_gets_an_error_and_changes_no_backup() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let other = Cluster::start(Server::Quorate, 1, &[]).await?;
    let s3 = S3::start(&cluster).await?;
    let backup = |of: &Cluster, url: &str| format!("backup --once --endpoints {} --to {url}", of.address);
    cluster.set("k", "v").await?;
    s3.quorate("writer", &backup(&cluster, URL))?.wait_success().await?;
    let list = || {
        let listed = s3.curl("?prefix=one", &[])?;
        let objects =
            listed.split(['<', '>']).filter(|word| word.starts_with("one/") && !word.ends_with('/'));
        anyhow::Ok(Vec::from_iter(objects.map(str::to_owned)))
    };
    let objects = list()?;
    for (user, command, error) in [
        ("writer", backup(&cluster, "s3://missing/one"), "NoSuchBucket; create the bucket"),
        ("writer", backup(&cluster, "ftp://backups"), "expected s3://BUCKET/PREFIX"),
        ("revoked", backup(&cluster, URL), "renew AWS_ACCESS_KEY_ID"),
        ("reader", backup(&cluster, URL), "cannot write to s3://backups/one: AccessDenied"),
        ("writer", backup(&other, URL), "is the backup of another cluster"),
        ("reader", "snapshot restore s3://backups/two".to_owned(), "has no backup"),
    ] {
        s3.quorate(user, &command)?.wait_failure(&[error]).await?;
        assert_eq!(list()?, objects);
    }
    let restore = |to: &str| s3.quorate("reader", &format!("snapshot restore {URL} --data-dir {to}"));
    assert_contains(&restore("whole")?.wait_success().await?, &["restored revision 2"]);

    for key in &objects {
        s3.curl(&format!("/{key}"), &["-XPUT", "-d", "half"])?;
    }
    restore("cut")?.wait_failure(&["/snapshot-", "is missing or damaged"]).await?;
    let keep_newest = || s3.quorate("writer", &format!("{} --retention=0", backup(&cluster, URL)));
    assert_contains(&keep_newest()?.wait_success().await?, &["continuing in a new folder"]);
    restore("cut")?.wait_success().await?;
    let (damaged, readable): (Vec<_>, Vec<_>) = list()?.into_iter().partition(|key| objects.contains(key));
    assert_eq!(damaged, objects, "a folder that cannot be compared stays");
    cluster.set("k", "later").await?;
    keep_newest()?.wait_success().await?;
    assert!(list()?.iter().all(|key| !readable.contains(key)), "the retention deletes old objects");
    assert_contains(&restore("later")?.wait_success().await?, &["restored revision 3"]);
    Ok(())
}
