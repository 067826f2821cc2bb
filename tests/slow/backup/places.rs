//! The verdict on a backup is true, also if its volume, its bucket or a clock fails.

pub(super) mod bucket;

use bucket::{Bucket, URL};
use harness::{
    backup::{Backup, NO_VERIFICATION, wait_saved_by, wipe},
    files,
    prelude::*,
    random::Random,
};
use std::{fs, os::unix::fs::FileTypeExt as _, process::Command};

/// The output of `quorate status`, also if the cluster is not healthy.
fn verdict(cluster: &Cluster) -> String {
    programs::run_quorate(&["status", "--endpoints", &cluster.endpoints()])
        .unwrap_or_else(|error| error.to_string())
}

async fn wait_verdict(cluster: &Cluster, parts: &[&str]) -> Result<()> {
    // The output is wrapped.
    let has_all = |text: String| {
        parts.iter().all(|part| Vec::from_iter(text.split_whitespace()).join(" ").contains(part))
    };
    eventually(&format!("the verdict has {parts:?}"), async || Ok(has_all(verdict(cluster))))
        .await
        .with_context(|| verdict(cluster))
}

#[tokio::test]
async fn no_backup_begins_on_a_bare_mount_point() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &["--backup-verify-interval=0"])?;
    let (mount, volume) = (cluster.path("mount"), cluster.path("volume"));
    cluster.members[0].set("--backup-to", &mount);
    cluster.start_all().await?;
    for restarts in [false, true] {
        wait_saved_by(&cluster).await?;
        fs::rename(&mount, &volume)?;
        fs::create_dir(&mount)?;
        if restarts {
            cluster.members[0].restart().await?;
            wait_verdict(&cluster, &["Backup behind", "mount its volume"]).await?;
        } else {
            cluster.members[0].wait_logged(&["no longer has the backup"]).await?;
        }
        assert!(files::list(mount.as_ref())?.is_empty());
        fs::remove_dir_all(&mount)?;
        fs::rename(&volume, &mount)?;
    }
    cluster.kill_all()?;
    fs::rename(&mount, &volume)?;
    fs::create_dir(&mount)?;
    fs::write(format!("{mount}/quorate-begin"), "")?;
    cluster.start_all().await?;
    wait_saved_by(&cluster).await?;
    // kubeadm copies the data directory, and fails at a socket.
    for file in files::tree(&cluster.members[0].data_dir.join("quorate-backup-work"))? {
        assert!(
            !file.symlink_metadata().is_ok_and(|found| found.file_type().is_socket()),
            "{}",
            file.display()
        );
    }
    Ok(())
}

#[tokio::test]
async fn the_command_remembers_its_volume_until_the_directory_is_deleted() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let (mount, volume) = (cluster.path("mount"), cluster.path("volume"));
    let command = |to: &str, state: &str| {
        let mut command = Command::new(programs::quorate()?);
        command.args([
            "--endpoints",
            &cluster.address,
            "backup",
            "--unencrypted",
            NO_VERIFICATION,
            "--to",
            to,
        ]);
        command.env("XDG_STATE_HOME", state);
        anyhow::Ok(command)
    };
    let state = cluster.path("state");
    let once = |to: &str| programs::output(command(to, &state)?.arg("--once"));
    for to in [mount.clone(), format!("{mount}/backup")] {
        let mut first = Process::spawn(&mut command(&to, &state)?)?;
        first.wait_logged(&["saved a snapshot"]).await?;
        first.kill()?;
        fs::rename(&mount, &volume)?;
        fs::create_dir(&mount)?;
        Process::spawn(&mut command(&to, &state)?)?.wait_failure(&["mount its volume"]).await?;
        assert_contains(&once(&format!("{to}/")).expect_err("no volume").to_string(), &["mount its volume"]);
        assert_eq!(fs::read_dir(&mount)?.count(), 0);

        fs::create_dir_all(&to)?;
        fs::write(format!("{to}/quorate-begin"), "")?;
        once(&to)?;
        fs::remove_dir_all(&to)?;
        once(&to)?;
        [&mount, &volume].into_iter().try_for_each(fs::remove_dir_all)?;
    }
    let mut forgetful = Process::spawn(command(&mount, "/dev/null")?.arg("--once"))?;
    assert_contains(&forgetful.wait_success().await?, &["set XDG_STATE_HOME", "saved revision"]);
    Ok(())
}

#[tokio::test]
async fn each_revision_between_two_single_backups_is_restored() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let mut backup = Backup::new(cluster.path("backup"));
    for lease in [1, 2] {
        cluster.grant(lease, 7_200).await?;
        cluster.put(PutRequest { lease, ..message::put("k", &lease.to_string()) }).await?;
        cluster.set("other", "v").await?;
        backup.start(&cluster, &["--once"])?;
        backup.process.wait_success().await?;
    }
    let restored = backup.restore(&cluster, "4").await?;
    assert_eq!(restored.client.value("k").await?, "2");
    assert_eq!(restored.client.time_to_live(2).await?.granted_ttl, 7_200);
    Ok(())
}

struct World {
    cluster: Cluster,
    bucket: Bucket,
    random: Random,
    /// The revisions of the present lineage, each with the value that it has written.
    writes: Vec<(i64, String)>,
}

impl World {
    fn quorate(&self, arguments: &str) -> Result<Command> {
        let mut command = Command::new(programs::for_preloading(&programs::quorate()?));
        command.current_dir(self.cluster.folder()).env("TMPDIR", self.cluster.folder());
        command.envs(self.bucket.variables.clone()).args(arguments.split(' '));
        Ok(command)
    }

    async fn write(&mut self) -> Result<()> {
        let value = self.random.below(u64::MAX).to_string();
        let client = self.cluster.reconnected();
        let revision =
            eventually("a write succeeds", async || Ok(Some(client.set("k", &value).await?))).await?;
        self.writes.push((revision, value));
        Ok(())
    }

    async fn change_leader(&mut self) -> Result<()> {
        let (_, follower) = self.cluster.roles().await?;
        self.cluster.move_leader(follower).await
    }

    async fn disturb(&mut self, kind: u64) -> Result<()> {
        match kind {
            0 => {
                self.bucket.state().failures = Some(Random::new(self.random.below(u64::MAX), 0));
                self.bucket.state().delay = Duration::from_millis(self.random.below(200));
                self.change_leader().await
            }
            1 => {
                self.cluster.kill_leader().await?;
                self.cluster.start_all().await
            }
            2 => {
                self.bucket.state().is_full = true;
                let cause = ["Backup behind", "QuotaExceeded", "The server says: As planned"];
                wait_verdict(&self.cluster, &cause).await?;
                self.change_leader().await?;
                for _ in 0..10 {
                    let text = verdict(&self.cluster);
                    assert!(!text.contains("Healthy"), "{text}");
                }
                self.bucket.state().is_full = false;
                Ok(())
            }
            3 => {
                self.cluster.compact(self.cluster.revision().await?).await?;
                let shim = self.cluster.folder().join("clock_ahead.so");
                programs::compile(include_str!("places/clock_ahead.c"), &["-shared", "-fPIC"], &shim)?;
                let once = format!("backup --once --to {URL} --endpoints {}", self.cluster.endpoints());
                programs::output(self.quorate(&once)?.env("LD_PRELOAD", shim)).map(drop)
            }
            _ => {
                let first =
                    self.bucket.state().objects.keys().find(|key| key.contains("/snapshot-")).cloned();
                wipe(&mut self.cluster)?;
                self.cluster.members.iter_mut().for_each(|member| member.set("--restore-from", URL));
                self.cluster.start_all().await?;
                wait_saved_by(&self.cluster).await?;
                self.bucket.state().archived = first.and_then(|key| Some(key.rsplit_once('/')?.0.to_owned()));
                self.writes.clear();
                self.change_leader().await
            }
        }
    }
}

#[tokio::test]
async fn each_moment_that_a_healthy_backup_claims_restores() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &["--backup-to", URL])?;
    let (bucket, spare) = (Bucket::start()?, Cluster::start(Server::Quorate, 1, &[]).await?);
    cluster.members.iter_mut().for_each(|member| member.environment.extend(bucket.variables.clone()));
    cluster.start_all().await?;
    let mut world = World { cluster, bucket, random: Random::new(harness::seed(), 0), writes: Vec::new() };
    wait_saved_by(&world.cluster).await?;
    // Each kind comes once, and then the seed chooses. Only the first folder is archived.
    let mut kinds = vec![2, 0, 4, 1, 3];
    kinds.extend((0..sized(2, 30)).map(|_| world.random.below(4)));
    for kind in kinds {
        world.disturb(kind).await?;
        world.write().await?;
        wait_saved_by(&world.cluster).await?;
        world.bucket.state().failures = None;
        world.bucket.state().delay = Duration::ZERO;
        // The elections and the restore have findings of their own.
        let is_healthy = |text: String| text.contains("MEMBER") && !text.contains("Backup");
        eventually("the backup is healthy", async || Ok(is_healthy(verdict(&world.cluster))))
            .await
            .with_context(|| verdict(&world.cluster))?;
        let newest = world.writes.last().map(|(_, value)| (String::new(), value));
        for (at, value) in
            world.writes.iter().map(|(revision, value)| (format!(" --at {revision}"), value)).chain(newest)
        {
            let restore = format!(
                "snapshot restore-prefix {URL} k --write --overwrite --endpoints {}{at}",
                spare.address
            );
            programs::output(&mut world.quorate(&restore)?)
                .with_context(|| format!("after trouble {kind}"))?;
            assert_eq!(&spare.value("k").await?, value, "after trouble {kind},{at}");
        }
    }
    programs::output(&mut world.quorate(&format!("snapshot restore {URL} --data-dir newest"))?).map(drop)
}
