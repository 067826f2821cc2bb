//! Measures the pauses of one member with 1 GB: a restart of etcd, the switch to Quorate with and without the state of a
//! shadow, and the way back. Each lasts from SIGTERM to the first acknowledged put.

use harness::{load::value, prelude::*, shadow};

const KEYS: usize = 250_000;
const VALUE_BYTES: usize = 4_000;
/// Writes after the last comparison of the shadow. The switch compares them.
const LATE_KEYS: usize = 10_000;
/// One entry of the fill has about a hundred puts, so etcd keeps as many puts in its log as with kubeadm.
const FLAGS: [&str; 2] = ["--quota-backend-bytes=8589934592", "--snapshot-count=100"];

pub async fn run() -> Result<()> {
    for has_shadow in [false, true] {
        let mut cluster = Cluster::start(Server::Etcd, 1, &FLAGS).await?;
        let member = &mut cluster.members[0];
        let put = |number| PutRequest {
            value: value(number, VALUE_BYTES),
            ..message::put(&format!("/objects/{number}"), "")
        };
        load::fill(&member.client, KEYS, put).await?;
        let _shadow = if has_shadow {
            Some(shadow::start(member, &["--compare-every=1h".into()]).await?)
        } else {
            pause("restart of etcd", member, Server::Etcd).await?;
            None
        };
        load::fill(&member.client, LATE_KEYS, put).await?;
        // The shadow has a low priority, and catches up only now.
        tokio::time::sleep(Duration::from_secs(3)).await;
        pause(
            if has_shadow { "switch with a shadow" } else { "switch without a shadow" },
            member,
            Server::Quorate,
        )
        .await?;
        ensure!(member.log_text()?.contains(shadow::TOOK_OVER) == has_shadow, member.last_lines());
        if has_shadow {
            pause("way back", member, Server::Etcd).await?;
        }
    }
    Ok(())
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
