//! The health check of `service register`.

use crate::output::report;
use anyhow::{Result, ensure};
use clap::Args;
use quorate_node::net::page;
use std::{cell::Cell, process::Stdio, time::Duration};
use tokio::{net::TcpStream, process::Command, time::timeout};

#[derive(Args, Debug)]
pub struct Health {
    /// List the address only while it answers. With `tcp`, it must accept connections. With a path such as
    /// /healthz, it must answer a GET over plain HTTP with a status below 400
    #[arg(long, value_name = "tcp|PATH", value_parser = probe)]
    check: Option<String>,
    /// List the address only while this line of shell succeeds
    #[arg(long, value_name = "LINE", conflicts_with = "check")]
    check_command: Option<String>,
    /// Seconds between two checks, and the time limit of each. Two failures in a row remove the address
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    check_interval: u32,
    #[arg(skip)]
    has_failed: Cell<bool>,
}

fn probe(text: &str) -> Result<String, &'static str> {
    let is_path = text.starts_with('/') && text.parse::<http::uri::PathAndQuery>().is_ok();
    if text == "tcp" || is_path { Ok(text.into()) } else { Err("expected tcp, or a path such as /healthz") }
}

impl Health {
    /// `None`: no check is wanted.
    pub fn interval(&self) -> Option<Duration> {
        self.check.as_ref().or(self.check_command.as_ref()).map(|_| super::seconds(self.check_interval))
    }

    /// Reports the first failure of each series.
    pub async fn is_healthy(&self, address: &str) -> bool {
        // The library ends a check after the whole interval, but does not report that.
        let checked =
            timeout(super::seconds(self.check_interval) * 9 / 10, Box::pin(self.run(address))).await;
        let failure = checked.unwrap_or_else(|late| Err(late.into())).err();
        if let (false, Some(error)) = (self.has_failed.replace(failure.is_some()), &failure) {
            report(format_args!(
                "the check of {address} fails: {error:#}; it is listed only while the check passes"
            ));
        }
        failure.is_none()
    }

    async fn run(&self, address: &str) -> Result<()> {
        if let Some(line) = &self.check_command {
            let mut shell = Command::new("sh");
            shell.args(["-c", line]).stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
            let status = shell.status().await?;
            ensure!(status.success(), "{status}");
            return Ok(());
        }
        let stream = TcpStream::connect(address).await?;
        if let Some(path) = self.check.as_ref().filter(|check| *check != "tcp") {
            let status = page::get(stream, address, path, String::new()).await?.status();
            ensure!(status.as_u16() < 400, "status {status}");
        }
        Ok(())
    }
}
