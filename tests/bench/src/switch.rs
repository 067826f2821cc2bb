//! Measures the pauses of one member with 1 GB: a restart of etcd, the switch to Quorate, and the way back. Each lasts
//! from SIGTERM to the first acknowledged put.

use harness::{load::value, prelude::*};

const KEYS: usize = 250_000;
const VALUE_BYTES: usize = 4_000;
/// One entry of the fill has about a hundred puts, so etcd keeps as many puts in its log as with kubeadm.
const FLAGS: [&str; 2] = ["--quota-backend-bytes=8589934592", "--snapshot-count=100"];

pub async fn run() -> Result<()> {
    let mut cluster = Cluster::start(Server::Etcd, 1, &FLAGS).await?;
    let member = &mut cluster.members[0];
    let put = |number| PutRequest {
        value: value(number, VALUE_BYTES),
        ..message::put(&format!("/objects/{number}"), "")
    };
    load::fill(&member.client, KEYS, put).await?;
    pause("restart of etcd", member, Server::Etcd).await?;
    pause("switch", member, Server::Quorate).await?;
    pause("way back", member, Server::Etcd).await
}

async fn pause(name: &str, member: &mut Member, next: Server) -> Result<()> {
    let begun = Instant::now();
    member.stop().await?;
    if next == Server::Etcd && member.binary != next.binary()? {
        programs::run_quorate(&["migrate", "--back", &member.data_dir.display().to_string()])?;
    }
    member.binary = next.binary()?;
    member.start().await?;
    member.client.set("/after", "1").await?;
    println!("{name}: {:.1} s", begun.elapsed().as_secs_f64());
    Ok(())
}
