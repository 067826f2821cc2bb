//! Runs the commands that back up a cluster and restore a member.

use crate::{client::Client, cluster::Cluster, member::Member, process::Process, programs, wait::eventually};
use anyhow::{Context as _, Result};
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// The flag that turns off trial restores.
pub const NO_VERIFICATION: &str = "--verify-interval=0";

/// Saves a snapshot in the folder of the cluster, and returns its path. The umask hides no permission.
pub fn save(cluster: &Cluster, flags: &[&str]) -> Result<String> {
    let snapshot = cluster.path("snapshot");
    let mut command = Command::new("sh");
    command.args(["-c", r#"umask 0 && exec "$0" "$@""#]).arg(programs::quorate()?).args(flags);
    command.args(["--endpoints", &cluster.address, "snapshot", "save", &snapshot]);
    programs::output(command.args(cluster.members[0].key_flag().map(|_| "--unencrypted")))?;
    Ok(snapshot)
}

/// The flags of a member that a program needs to create the member's data directory.
fn member_flags(member: &Member) -> Vec<String> {
    let options = ["--name", "--data-dir", "--wal-dir", "--initial-cluster", "--initial-advertise-peer-urls"];
    let flag = |option| Some(format!("{option}={}", member.option(option)?));
    options.into_iter().chain(["--encryption-key-file"]).filter_map(flag).collect()
}

/// The command by which `quorate` or `etcdutl` restores a snapshot into the data directory of a member. It
/// has the default flags, so Quorate skips revisions.
pub fn skipping_restore(program: &Path, snapshot: &str, member: &Member) -> Command {
    // Only Quorate can encrypt.
    let is_known = |flag: &String| !(program.ends_with("etcdutl") && flag.starts_with("--encryption"));
    let mut command = Command::new(program);
    command.args(["snapshot", "restore", snapshot]).args(member_flags(member).into_iter().filter(is_known));
    command
}

/// As [`skipping_restore`], but keeps the revision and its history, so that a test can compare them.
pub fn restore_command(program: &Path, snapshot: &str, member: &Member) -> Command {
    let mut command = skipping_restore(program, snapshot, member);
    command.arg("--bump-revision=0");
    command
}

/// Runs [`restore_command`].
pub fn restore(program: &Path, snapshot: &str, member: &Member) -> Result<()> {
    programs::output(&mut restore_command(program, snapshot, member)).map(drop)
}

/// Waits until a member with `--backup-to` has saved everything up to now.
pub async fn wait_saved_by(cluster: &Cluster) -> Result<()> {
    const METRIC: &str = "quorate_backup_changes_saved_until_timestamp_seconds";
    let now = std::time::UNIX_EPOCH.elapsed()?.as_secs_f64();
    let has_saved = |member: &Member| member.client.metric(METRIC).is_ok_and(|time| time > now);
    eventually("a member has saved everything", async || {
        Ok(cluster.running().any(|(_, member)| has_saved(member)))
    })
    .await
    .with_context(|| cluster.running().map(|(_, member)| member.last_lines()).collect::<String>())
}

/// Kills all members and takes their data away.
pub fn wipe(cluster: &mut Cluster) -> Result<()> {
    cluster.kill_all()?;
    for member in &cluster.members {
        // A deletion could fail while the backup of the member is ending.
        fs::rename(&member.data_dir, tempfile::tempdir_in(cluster.folder())?.keep())?;
    }
    Ok(())
}

/// A directory with a continuous backup, and the newest process that writes to it.
#[derive(Debug)]
pub struct Backup {
    pub directory: String,
    /// A command that runs `quorate` where the directory is visible.
    pub wrapper: Vec<String>,
    pub process: Process,
    /// The flag `--encryption-key-file`, if the backup is encrypted.
    pub key_flag: Option<String>,
}

impl Backup {
    /// A backup that does not run yet.
    pub fn new(directory: String) -> Self {
        Self { directory, wrapper: Vec::new(), process: Process::default(), key_flag: None }
    }

    fn quorate(&self) -> Result<Command> {
        let mut command = Command::new("env");
        command.args(&self.wrapper).arg(programs::quorate()?);
        Ok(command)
    }

    /// Starts `quorate backup` with additional flags.
    pub fn start(&mut self, source: &Client, flags: &[&str]) -> Result<()> {
        let mut command = self.quorate()?;
        command.args(["--endpoints", &source.address, "--patience=5", "backup", "--to", &self.directory]);
        command.env("XDG_STATE_HOME", format!("{}.state", self.directory));
        command.arg(format!("--metrics-file={}.prom", self.directory));
        command.arg(self.key_flag.as_deref().unwrap_or("--unencrypted"));
        self.process = Process::spawn(command.arg("--sync-interval=100ms").args(flags))?;
        Ok(())
    }

    /// The output of `quorate snapshot status`: one object for each history without a gap.
    pub fn status(&self) -> Result<Vec<Value>> {
        let arguments = ["snapshot", "status", &self.directory, "-w", "json"];
        Ok(serde_json::from_str(&programs::output(self.quorate()?.args(arguments).args(&self.key_flag))?)?)
    }

    /// Waits until the newest history ends at a revision, and returns [`Self::status`].
    pub async fn wait_saved(&self, revision: i64) -> Result<Vec<Value>> {
        let is_saved = |spans: &Vec<Value>| spans.last().is_some_and(|span| span["lastRevision"] == revision);
        eventually(&format!("revision {revision} is saved"), async || {
            Ok(Some(self.status()?).filter(is_saved))
        })
        .await
        .with_context(|| self.process.last_lines())
    }

    /// Waits until the backup reports that it has everything up to now, also the content without revisions.
    pub async fn wait_current(&self) -> Result<()> {
        const METRIC: &str = "quorate_backup_changes_saved_until_timestamp_seconds ";
        let now = std::time::UNIX_EPOCH.elapsed()?.as_secs_f64();
        let is_current = async || {
            let metrics = fs::read_to_string(format!("{}.prom", self.directory))?;
            Ok(metrics.lines().find_map(|line| line.strip_prefix(METRIC)).context(METRIC)?.parse::<f64>()?
                > now)
        };
        eventually("the backup has everything", is_current).await.with_context(|| self.process.last_lines())
    }

    /// The objects of a kind, such as `changes`, oldest first.
    pub fn objects(&self, kind: &str) -> Result<Vec<PathBuf>> {
        let mut files = crate::files::list(self.directory.as_ref())?;
        files.retain(|file| file.file_name().is_some_and(|name| name.to_string_lossy().starts_with(kind)));
        Ok(files)
    }

    /// Waits until the backup refuses its cluster, and returns the flag that ends the refusal.
    pub async fn wait_refused(&self, reason: &str) -> Result<String> {
        let log = self.process.wait_logged(&[reason, "add --accept "]).await?;
        let code = log.split("--accept ").nth(1).and_then(|rest| rest.split(' ').next());
        Ok(format!("--accept={}", code.context("no code")?))
    }

    /// Restores a revision or a time, and starts Quorate on the result, in the folder of a cluster.
    pub async fn restore(&self, cluster: &Cluster, at: &str) -> Result<Member> {
        let mut member = cluster.new_member(&format!("at-{}", at.replace(':', "-")))?;
        member.binary = programs::quorate()?;
        programs::output(restore_command(&member.binary, &self.directory, &member).args(["--at", at]))?;
        member.start().await?;
        Ok(member)
    }
}
