//! A running `quorate migrate`.

use crate::harness::{process::Member, programs};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    error::Error,
    fs::File,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

/// Time limit for an expected line or for the end of the command.
const LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub struct Migration {
    child: Child,
    log: PathBuf,
}

impl Migration {
    /// Starts the command for one new member, with the flags of that member.
    pub fn start(source: &str, member: &Member, extra: &[&str]) -> Result<Self, Box<dyn Error>> {
        let log = member.log.with_extension("migration");
        let file = File::create(&log)?;
        let mut command = Command::new(programs::quorate()?);
        command.args(["migrate", "--from", source]).args(extra);
        for flag in [
            "--name",
            "--data-dir",
            "--initial-cluster",
            "--initial-advertise-peer-urls",
            "--encryption-key-file",
        ] {
            if let Some(at) = member.arguments.iter().position(|argument| argument == flag) {
                command.args([flag, &member.arguments[at + 1]]);
            }
        }
        let child = command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn()?;
        Ok(Self { child, log })
    }

    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits until the command has printed a text.
    pub fn wait_for(&mut self, text: &str) -> Result<(), Box<dyn Error>> {
        let began = Instant::now();
        loop {
            let has_ended = self.child.try_wait()?.is_some();
            let output = self.output();
            if output.contains(text) {
                return Ok(());
            }
            if has_ended || began.elapsed() > LIMIT {
                return Err(format!("quorate migrate has not printed {text:?}: {output}").into());
            }
            std::thread::park_timeout(POLL);
        }
    }

    pub fn signal(&self, signal: Signal) -> Result<(), Box<dyn Error>> {
        Ok(kill(Pid::from_raw(i32::try_from(self.child.id())?), signal)?)
    }

    /// Waits for the end of the command. Returns whether it was successful.
    pub fn wait(&mut self) -> Result<bool, Box<dyn Error>> {
        let began = Instant::now();
        while began.elapsed() < LIMIT {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status.success());
            }
            std::thread::park_timeout(POLL);
        }
        Err(format!("quorate migrate still runs after {LIMIT:?}: {}", self.output()).into())
    }
}

impl Drop for Migration {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
