//! Saves, restores and imports many keys: a million in the long form. Prints times and memory beside those of
//! etcd.

use super::{etcdutl, save};
use harness::{
    backup::{restore, restore_command},
    load::Writer,
    prelude::*,
    random::Random,
};
use std::{fs, process::Command};

const VALUE_BYTES: usize = 256;
/// The number of keys that clients overwrite while a snapshot is saved.
const WRITTEN_KEYS: usize = 1_000;
const WRITERS: Pace = Pace::Clients(10, Duration::from_millis(5));

/// The limits for Quorate, on a machine with two processors.
const SAVE: Duration = Duration::from_secs(10);
const RESTORE: Duration = Duration::from_secs(20);
const MEMORY: u64 = 256 << 20;

/// Time, and memory above that of the idle member.
type Cost = (Duration, u64);

#[tokio::test]
async fn a_large_store_is_saved_and_restored_within_limits() -> Result<()> {
    for server in [Server::Etcd, Server::Quorate] {
        for (step, (time, bytes), limit) in costs(server).await.context(server.name())? {
            let cost = format!("{}: {step}: {time:.1?} and {} MiB", server.name(), bytes >> 20);
            println!("{cost}");
            assert!(server == Server::Etcd || (time <= limit && bytes <= MEMORY), "{cost}");
        }
    }
    Ok(())
}

/// The steps, their costs, and the time limits for Quorate.
async fn costs(server: Server) -> Result<[(&'static str, Cost, Duration); 4]> {
    let cluster = Cluster::start(server, 1, &["--quota-backend-bytes=8589934592"]).await?;
    let member = &cluster.members[0];
    load::fill(&cluster, sized(20_000, 1_000_000), put).await?;
    let history = measure_save(member, "snapshot")?;
    cluster.kv().compact(CompactionRequest { revision: cluster.revision().await?, physical: true }).await?;
    let compacted = measure_save(member, "snapshot")?;

    let writer = Writer::new(&cluster.addresses());
    let load = Load::start(WRITERS, async move |_, number| {
        writer.put(&load::numbered_put(number, WRITTEN_KEYS, VALUE_BYTES), 0).await
    });
    load.progress(sized(200, 5_000)).await?;
    let usual = load.take().longest_wait();
    fs::remove_file(save(member, "loaded")?)?;
    let meanwhile = load.stop().await?;
    meanwhile.ensure_success()?;
    let longest = meanwhile.longest_wait();
    println!("{}: a write waits up to {usual:.3?}, and {longest:.3?} during a save", server.name());

    let (snapshot, mut restored) = (cluster.path("snapshot"), cluster.new_member("restored")?);
    let program = if server == Server::Etcd { etcdutl()? } else { server.binary()? };
    let restoring = measure_command(&mut restore_command(&program, &snapshot, &restored)).await?;
    fs::remove_dir_all(&restored.data_dir)?;
    // Both start on a directory of etcd: Quorate imports it.
    restore(&etcdutl()?, &snapshot, &restored)?;
    Ok([
        ("save with the whole history", history, SAVE),
        ("save after a compaction", compacted, SAVE),
        ("restore", restoring, RESTORE),
        ("start on the data of etcd", measure_first_start(&mut restored).await?, RESTORE),
    ])
}

/// A key of 64 bytes. The order of writes differs from that of keys.
fn put(number: usize) -> PutRequest {
    let key = format!("{:016x}{number:048}", Random::new(number as u64, 0).below(u64::MAX));
    PutRequest { key: key.into(), value: load::value(number, VALUE_BYTES), ..PutRequest::default() }
}

fn measure_save(member: &Member, name: &str) -> Result<Cost> {
    member.forget_peak()?;
    let (idle, start) = (member.resident_bytes()?, Instant::now());
    save(member, name)?;
    Ok((start.elapsed(), member.peak_bytes()?.saturating_sub(idle)))
}

async fn measure_command(command: &mut Command) -> Result<Cost> {
    let (start, mut process, mut bytes) = (Instant::now(), Process::spawn(command)?, 0);
    eventually("the command ends", async || {
        // A process that has ended has no memory.
        bytes = process.peak_bytes().unwrap_or(bytes);
        process.has_ended()
    })
    .await?;
    let time = start.elapsed();
    ensure!(process.wait_end().await?.success(), "{command:?} failed; {}", process.last_lines());
    Ok((time, bytes))
}

async fn measure_first_start(member: &mut Member) -> Result<Cost> {
    let start = Instant::now();
    member.start().await?;
    let (time, peak) = (start.elapsed(), member.peak_bytes()?);
    member.stop().await?;
    member.start().await?;
    Ok((time, peak.saturating_sub(member.resident_bytes()?)))
}
