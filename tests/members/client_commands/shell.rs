//! Runs the client commands as a shell script does.

use harness::prelude::*;
use std::{fs, path::PathBuf, process::Command};

/// TTL in seconds of sessions that end with a killed or paused command.
pub const TTL_S: u64 = 5;

/// Runs commands against a cluster, in the folder of the cluster.
pub struct Shell {
    endpoints: String,
    pub folder: PathBuf,
}

pub async fn start(members: usize) -> Result<(Cluster, Shell)> {
    let cluster = Cluster::start(Server::Quorate, members, &[]).await?;
    let shell = Shell::new(&cluster);
    Ok((cluster, shell))
}

impl Shell {
    pub fn new(cluster: &Cluster) -> Self {
        Self { endpoints: cluster.endpoints(), folder: cluster.folder().to_owned() }
    }

    /// Starts `quorate` with the rest of a command line, which may have quotes and redirections.
    pub fn spawn(&self, line: &str) -> Result<Process> {
        self.script(&format!("exec \"$0\" {line}"))
    }

    /// Starts a script in which `$0` is `quorate`.
    pub fn script(&self, script: &str) -> Result<Process> {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(programs::quorate()?);
        Process::spawn(shell.env("ETCDCTL_ENDPOINTS", &self.endpoints).current_dir(&self.folder))
    }

    /// Runs a command that must succeed, and returns its output.
    pub async fn run(&self, line: &str) -> Result<String> {
        self.spawn(line)?.wait_success().await.with_context(|| format!("quorate {line}"))
    }

    /// Runs a command several times, one after the other.
    pub async fn repeat(&self, times: usize, line: &str) -> Result<()> {
        for _ in 0..times {
            self.run(line).await?;
        }
        Ok(())
    }

    /// Starts a subscriber that appends to the file `topic`. Later messages cannot be missed.
    pub async fn subscribe(&self, topic: &str, options: &str) -> Result<Process> {
        let subscriber =
            self.spawn(&format!("subscribe {topic} --state {topic}.read {options} >>{topic}"))?;
        let has_started = async || Ok(!self.read(&format!("{topic}.read")).is_empty());
        eventually("the subscription starts", has_started).await.with_context(|| subscriber.last_lines())?;
        Ok(subscriber)
    }

    /// The text of a file; empty if there is none.
    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder.join(file)).unwrap_or_default()
    }

    pub async fn wait_for_text(&self, file: &str, wanted: &str) -> Result<()> {
        eventually(&format!("{file} has the text {wanted:?}"), async || {
            let text = self.read(file);
            ensure!(text == wanted, "it has {text:?}");
            Ok(())
        })
        .await
    }

    /// Waits until a file has at least this number of lines.
    pub async fn wait_for_lines(&self, file: &str, lines: usize) -> Result<()> {
        let has_lines = async || Ok(self.read(file).matches('\n').count() >= lines);
        eventually(&format!("{file} has {lines} lines"), has_lines).await
    }
}

/// Number of open watches of a member.
pub const WATCHES: &str = "etcd_debugging_mvcc_watcher_total";

/// The sum of a metric over all running members.
pub fn total(cluster: &Cluster, metric: &str) -> Result<usize> {
    cluster.running().map(|(_, member)| Ok(member.client.metric(metric)? as usize)).sum()
}

/// Waits until at least this number of watches are open.
pub async fn wait_for_watches(cluster: &Cluster, count: usize) -> Result<()> {
    eventually(&format!("{count} watches are open"), async || Ok(total(cluster, WATCHES)? >= count)).await
}

/// Waits until a directory has exactly this number of keys.
pub async fn wait_for_keys(client: &Client, directory: &str, count: usize) -> Result<()> {
    let keys = message::range(&format!("{directory}/"), &format!("{directory}0"));
    let has_keys = async || Ok(client.range(keys.clone()).await?.kvs.len() == count);
    eventually(&format!("{directory} has {count} keys"), has_keys).await
}
