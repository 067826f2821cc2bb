//! `quorate shadow` beside a member of etcd.

use crate::{member::Member, process::Process, programs, wait::eventually};
use anyhow::{Context as _, Result};
use std::{fs, path::Path, process::Command};

/// Starts a shadow that compares every second, and waits until it follows. `flags` may name other endpoints.
pub async fn start(member: &Member, flags: &[String]) -> Result<Process> {
    let shadow = spawn(&programs::quorate()?, member, flags)?;
    shadow.wait_logged(&["following member"]).await?;
    // Beside other tests, the lowest priority would leave it no time.
    let threads =
        fs::read_dir(format!("/proc/{}/task", shadow.pid()?))?.flatten().map(|thread| thread.file_name());
    let changed = Command::new("renice")
        .args(["--priority", "0", "--pid"])
        .args(threads)
        .env("LC_ALL", "C")
        .output()?;
    let changed = String::from_utf8(changed.stdout)?;
    // The threads of the allocator start earlier, and keep their priority.
    let main = format!("{} (process ID) old priority 19,", shadow.pid()?);
    anyhow::ensure!(changed.contains(&main), "the shadow has a high priority: {changed}");
    Ok(shadow)
}

/// As [`start`], with another program, and without the wait.
pub fn spawn(program: &Path, member: &Member, flags: &[String]) -> Result<Process> {
    let mut command = Command::new(program);
    command.env_clear().env("ETCDCTL_ENDPOINTS", &member.client.address);
    Process::spawn(command.arg("shadow").arg(&member.data_dir).arg("--compare-every=1s").args(flags))
}

/// Waits for a comparison without a difference, at this revision or a later one.
pub async fn wait_equal(shadow: &Process, revision: i64) -> Result<()> {
    let compared = |line: &str| line.split_once("up to revision ")?.1.split(';').next()?.parse::<i64>().ok();
    let text = eventually("the shadow compares", async || {
        let (has_ended, text) = (shadow.has_ended()?, shadow.log_text()?);
        Ok((has_ended || text.lines().filter_map(compared).any(|found| found >= revision)).then_some(text))
    });
    let text = text.await.with_context(|| shadow.last_lines())?;
    anyhow::ensure!(
        text.lines().filter_map(compared).any(|found| found >= revision),
        "the shadow has ended: {text}"
    );
    Ok(())
}
