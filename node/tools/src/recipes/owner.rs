//! Runs a command as the owner of a lock, or as the leader of an election.

use super::child_process::{self, Job, Signals};
use crate::output::{Outcome, report};
use anyhow::{Result, ensure};
use clap::Args;
use quorate_client::{Client, Lock};
use std::{
    ffi::OsString,
    process::{ExitCode, Stdio},
};
use tokio::time::timeout;

/// The exit code if the command has not run because another client is the owner. `timeout` has the same.
const BUSY: u8 = 124;

#[derive(Args, Debug, Default)]
pub struct Wait {
    /// Exit with code 124 if this process is not the owner after this time
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    timeout: Option<u32>,
    /// Exit with code 124 if another client is the owner
    #[arg(long, conflicts_with = "timeout")]
    no_wait: bool,
}

#[derive(Debug)]
pub struct Tenure<'a> {
    /// Without a command, the ownership lasts until this process ends.
    pub command: &'a [OsString],
    pub wait: &'a Wait,
    /// As in etcdctl, the command gets no input, and a signal during the wait is an error.
    pub follows_etcdctl: bool,
}

/// An owner without a command passes its key to `show`.
pub async fn hold(
    client: &Client,
    lock: &Lock,
    Tenure { command, wait, follows_etcdctl }: Tenure<'_>,
    show: impl AsyncFnOnce(&str) -> Result<()>,
) -> Outcome {
    let mut signals = Signals::listen()?;
    let acquiring = Box::pin(async {
        match wait.timeout {
            _ if wait.no_wait => lock.try_acquire().await,
            Some(limit) => timeout(super::seconds(limit), lock.acquire()).await.ok().transpose(),
            None => lock.acquire().await.map(Some),
        }
    });
    let owner = tokio::select! {
        owner = acquiring => owner?,
        code = signals.interrupted() => {
            ensure!(!follows_etcdctl, "context canceled");
            return Ok(ExitCode::from(code));
        }
    };
    let Some(owner) = owner else {
        report(match wait.timeout {
            Some(limit) => format!("this process has not become the owner within {limit} s (--timeout)"),
            None => "another client is the owner (--no-wait)".into(),
        });
        return Ok(ExitCode::from(BUSY));
    };
    let key = OsString::from(format!("{}{}", client.prefix(), owner.key()));
    if command.is_empty() {
        Box::pin(show(owner.key())).await?;
    }
    let token = OsString::from(owner.token().to_string());
    let job = Job {
        command,
        environment: &[("QUORATE_FENCING_TOKEN", &token), ("ETCD_LOCK_KEY", &key), ("ETCD_LOCK_REV", &token)],
        input: if follows_etcdctl { Stdio::null() } else { Stdio::inherit() },
        session: Some(owner.session()),
    };
    Ok(Box::pin(child_process::run(job, &mut signals, owner.lost())).await?.code().into())
}
