//! A shadow over a long time, and one with a planted bug.

use harness::{
    authority::Authority,
    load,
    message::op,
    prelude::*,
    secured::{prepare_peers, start_with_tls},
    shadow,
};
use quorate_web::proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use std::{path::Path, process::Command};

const MINUTES: u64 = 30;
const PODS: usize = 5_000;
const POD_BYTES: usize = 4_000;

/// Writes as an API server does: each change is a transaction on the last revision, and events have a lease.
async fn write(client: &Client, number: usize) -> Result<()> {
    let key = format!("/registry/pods/{}", number.wrapping_mul(7_919) % PODS);
    let seen = client.get(&key).await?.map_or(0, |kv| kv.mod_revision);
    let put = PutRequest { value: load::value(number, POD_BYTES), ..message::put(&key, "") };
    let change = match number % 21 {
        0 => op(message::delete(&key, "")),
        1 => op(PutRequest {
            lease: client.grant(0, 20).await?.id,
            key: format!("/registry/events/{number}").into(),
            ..put
        }),
        _ => op(put),
    };
    // Some writers have a stale revision.
    let expected = TargetUnion::ModRevision(seen - i64::from(number.is_multiple_of(17)));
    let (compare, failure) =
        (vec![message::compare(&key, CompareResult::Equal, expected)], vec![op(message::range(&key, ""))]);
    client.txn(TxnRequest { compare, success: vec![change], failure }).await?;
    Ok(())
}

#[tokio::test]
async fn a_shadow_stays_equal_and_small_through_compactions_and_kills() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(Server::Etcd, 3, &authority, &["--snapshot-count=10000"])?;
    let clients = start_with_tls(&mut cluster, &authority).await?;
    let mut flags = authority.issue("shadow")?.flags("cert", "key");
    flags.extend([
        format!("--cacert={}", authority.ca()),
        format!("--endpoints=https://{}", clients[0].address),
    ]);
    flags.push("--compare-every=20s".into());
    let mut shadow = shadow::start(&cluster.members[0], &flags).await?;
    let writers = Vec::from_iter(clients.iter().map(Client::reconnected));
    let pace = Pace::Clients(6, Duration::from_millis(20));
    let load =
        Load::start(pace, async move |writer, number| write(&writers[writer % writers.len()], number).await);
    let (mut compacted, mut sizes) = (1, Vec::new());
    for minute in 0..MINUTES {
        tokio::time::sleep(Duration::from_secs(60)).await;
        let revision = eventually("etcd answers", async || Ok(Some(clients[1].revision().await?))).await?;
        shadow::wait_equal(&shadow, compacted).await?;
        let directory = cluster.members[0].data_dir.with_extension("shadow").join("member");
        let disk = programs::output(Command::new("du").arg("-sm").arg(directory)).unwrap_or_default();
        let disk_mib = disk.split_whitespace().next().and_then(|mib| mib.parse().ok()).unwrap_or(0);
        let log = shadow.log_text()?;
        assert!(!log.contains("gap:"), "{log}");
        sizes.push([disk_mib, shadow.resident_bytes()? >> 20]);
        println!(
            "minute {minute}: {:?} MiB of disk and memory; {}",
            sizes[sizes.len() - 1],
            log.lines().last().unwrap_or_default()
        );
        // An election may reject it.
        let _ = clients[1].compact(std::mem::replace(&mut compacted, revision)).await;
        // The last shadow runs long enough to show a leak.
        if minute % 3 == 1 && minute < MINUTES / 3 {
            shadow.kill()?;
            shadow = shadow::start(&cluster.members[0], &flags).await?;
        } else if minute % 2 == 0 {
            cluster.members[minute as usize % 3].restart().await?;
        }
    }
    load.stop().await?;
    shadow::wait_equal(&shadow, clients[0].revision().await?).await?;
    let thirds = Vec::from_iter(sizes.chunks(sizes.len() / 3));
    for (at, what) in ["disk", "memory"].into_iter().enumerate() {
        let [middle, last] =
            [thirds[1], thirds[2]].map(|third| third.iter().map(|sizes| sizes[at]).max().unwrap_or(0));
        assert!(0 < last && last <= middle + middle / 4, "the {what} grows from {middle} MiB to {last} MiB");
    }
    Ok(())
}

#[tokio::test]
async fn a_shadow_reports_a_planted_bug_in_transactions() -> Result<()> {
    let build = ["run", "--quiet", "-p", "mutate", "--", "members"];
    let members = programs::output(programs::cargo().args(build).current_dir(programs::workspace()))?;
    let cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
    let mut shadow =
        shadow::spawn(&Path::new(members.trim()).join("CompareValueByPrefix"), &cluster.members[0], &[])?;
    shadow::wait_equal(&shadow, cluster.set("owner", "anna").await?).await?;
    let compare = vec![message::compare("owner", CompareResult::Greater, TargetUnion::Value("ann".into()))];
    let [success, failure] = ["yes", "no"].map(|value| vec![op(message::put("is-later", value))]);
    cluster.txn(TxnRequest { compare, success, failure }).await?;
    shadow.wait_failure(&["at revision 3, the key \"is-later\" has another value"]).await.map(drop)
}
