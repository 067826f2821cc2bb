//! TLS with other people's programs, under attack and under load. Each claim is checked on etcd first. The
//! claims that need only the client of the harness are in `contract`.

mod abuse;
mod clients;
mod rotation;
mod same_certificates;
mod tools;

use harness::prelude::*;
use std::process::Command;

/// Checks a claim on this etcd, then on Quorate.
async fn after(etcd: Server, claim: impl AsyncFn(Server) -> Result<()>) -> Result<()> {
    for server in [etcd, Server::Quorate] {
        // The message of a failed assertion does not name the server.
        println!("checking {}", server.name());
        Box::pin(claim(server)).await.context(server.name())?;
    }
    Ok(())
}

/// Checks a claim on etcd 3.7, then on Quorate.
async fn on_both(claim: impl AsyncFn(Server) -> Result<()>) -> Result<()> {
    after(Server::Etcd, claim).await
}

/// Writes the key `k` with etcdctl over TLS.
fn etcdctl_put(address: &str, ca: &str, flags: &[String]) -> Result<()> {
    let mut etcdctl = Command::new(programs::etcd_tool("etcdctl")?);
    etcdctl.env_clear().args(["--endpoints", &format!("https://{address}"), "--cacert", ca]).args(flags);
    programs::output(etcdctl.args(["--command-timeout=60s", "put", "k", "v"])).map(drop)
}
