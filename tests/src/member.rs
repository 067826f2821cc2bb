//! One server process, with everything needed to start it again.

use crate::{client::Client, process::Process, programs, wait::eventually};
use anyhow::{Context as _, Result, ensure};
use quorate_web::proto::etcdserverpb as proto;
use std::{
    ops::{Deref, DerefMut},
    path::PathBuf,
    process::Command,
    time::Duration,
};

/// Time limit of one request that asks a member for its health or status. A paused member never responds.
pub(crate) const PROBE_LIMIT: Duration = Duration::from_secs(2);

/// A member of a [`crate::cluster::Cluster`]. It dereferences to the process of its newest incarnation.
#[derive(Debug)]
pub struct Member {
    pub name: String,
    /// A client without TLS or login. It displays as its address.
    pub client: Client,
    /// The address for other members, as `HOST:PORT`.
    pub peer: String,
    pub data_dir: PathBuf,
    pub binary: PathBuf,
    pub arguments: Vec<String>,
    pub environment: Vec<(String, String)>,
    /// A command that runs the member, such as `prlimit` with its options. The command must replace itself by
    /// the member with `exec`.
    pub wrapper: Vec<String>,
    pub(crate) process: Process,
}

impl Deref for Member {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Member {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

impl Member {
    /// Starts the process, and does not wait until it is ready.
    pub fn spawn(&mut self) -> Result<()> {
        ensure!(!self.is_started() || self.has_ended()?, "{} runs already", self.name);
        let preloads = self.environment.iter().any(|(name, _)| name == "LD_PRELOAD");
        let binary = if preloads { programs::for_preloading(&self.binary) } else { self.binary.clone() };
        let mut words = self.wrapper.iter().map(AsRef::as_ref).chain([binary.as_os_str()]);
        let mut command = Command::new(words.next().expect("the binary is a word"));
        command.args(words).args(&self.arguments).env_clear().envs(self.environment.iter().cloned());
        self.process = Process::spawn(&mut command)?;
        // An old connection may not have noticed the restart.
        self.client = self.client.reconnected();
        Ok(())
    }

    /// Starts the process and waits until it is ready.
    pub async fn start(&mut self) -> Result<()> {
        self.spawn()?;
        self.wait_ready().await
    }

    /// Kills the process and starts it again.
    pub async fn restart(&mut self) -> Result<()> {
        self.kill()?;
        self.start().await
    }

    /// Starts a member that must exit with an error that contains every part; returns its log.
    pub async fn start_failing(&mut self, parts: &[&str]) -> Result<String> {
        self.spawn()?;
        self.wait_failure(parts).await
    }

    /// Whether `/readyz` returns success.
    pub async fn is_ready(&self) -> bool {
        let client = self.client.with_limit(PROBE_LIMIT);
        let ask = move || match client.get_page("/readyz") {
            // etcd 3.4 has no `/readyz`.
            Ok((404, _)) => client.get_page("/health"),
            response => response,
        };
        matches!(tokio::task::spawn_blocking(ask).await, Ok(Ok((200, _))))
    }

    /// Waits until the member is ready (`true`) or its process has ended (`false`).
    pub async fn wait_ready_or_end(&self) -> Result<bool> {
        let has_ended = || self.has_ended().unwrap_or(true);
        let look = async || Ok(if has_ended() { Some(false) } else { self.is_ready().await.then_some(true) });
        eventually(&format!("{} is ready", self.name), look).await.with_context(|| self.last_lines())
    }

    pub async fn wait_ready(&self) -> Result<()> {
        ensure!(self.wait_ready_or_end().await?, "{} has ended; {}", self.name, self.last_lines());
        Ok(())
    }

    /// The member ID, from the running member.
    pub async fn id(&self) -> Result<u64> {
        Ok(self.client.status().await?.header.context("a status without a header")?.member_id)
    }

    pub fn peer_url(&self) -> String {
        let secure = format!("https://{}", self.peer);
        let is_secure = ["--listen-peer-urls", "--initial-advertise-peer-urls"]
            .iter()
            .any(|option| self.option(option) == Some(&secure));
        format!("{}://{}", if is_secure { "https" } else { "http" }, self.peer)
    }

    /// The value of a command-line option.
    pub fn option(&self, option: &str) -> Option<&str> {
        self.arguments.windows(2).find(|pair| pair[0] == option).map(|pair| pair[1].as_str())
    }

    /// The argument with which a command reads the files of this member, if they are encrypted.
    pub fn key_flag(&self) -> Option<String> {
        self.option("--encryption-key-file").map(|file| format!("--encryption-key-file={file}"))
    }

    /// Sets the value of a command-line option for the next start.
    pub fn set(&mut self, option: &str, value: &str) {
        self.unset(option);
        self.arguments.extend([option.to_owned(), value.to_owned()]);
    }

    /// Removes a command-line option and its value.
    pub fn unset(&mut self, option: &str) {
        if let Some(at) = self.arguments.iter().position(|argument| argument == option) {
            self.arguments.drain(at..at + 2);
        }
    }

    /// Lets the next start join an existing cluster. `members` is the response to adding this member.
    pub fn join(&mut self, members: &[proto::Member]) {
        let entries = members.iter().flat_map(|member| {
            let name = if member.peer_ur_ls.contains(&self.peer_url()) { &self.name } else { &member.name };
            member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
        });
        self.set("--initial-cluster", &entries.collect::<Vec<_>>().join(","));
        self.set("--initial-cluster-state", "existing");
    }

    /// A member with the same addresses, data directory and arguments, which is not started.
    pub fn twin(&self) -> Self {
        Self {
            name: self.name.clone(),
            client: self.client.reconnected(),
            peer: self.peer.clone(),
            data_dir: self.data_dir.clone(),
            binary: self.binary.clone(),
            arguments: self.arguments.clone(),
            environment: Vec::new(),
            wrapper: Vec::new(),
            process: Process::default(),
        }
    }

    /// Runs `quorate check` on the data directory of this stopped member.
    ///
    /// # Errors
    /// Everything that the command prints, if it finds damage.
    pub fn check_data(&self) -> Result<()> {
        let keys = self.key_flag();
        programs::output(Command::new(&self.binary).env_clear().arg("check").arg(&self.data_dir).args(keys))?;
        Ok(())
    }

    /// Runs etcdctl against this member, and returns its standard output.
    pub fn etcdctl(&self, arguments: &[&str]) -> Result<String> {
        let mut etcdctl = Command::new(programs::etcd_tool("etcdctl")?);
        programs::output(etcdctl.env_clear().args(["--endpoints", &self.client.address]).args(arguments))
    }
}
