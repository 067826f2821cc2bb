//! Memory, disk space and start time of one member with a million keys.

use super::{
    Contestant, Options, QUOTA, Section, Session, disk::Disk, report::Footprint, settle, start_after_kill,
};
use harness::{
    load::{
        Until,
        connection::{Connection, PUT},
        value,
    },
    prelude::*,
};

pub const ID: &str = "footprint";
const KEY_BYTES: usize = 64;
const VALUE_BYTES: usize = 256;
/// Keys are written to the folders in turn, so the deleted ones lie between the others on the disk.
const FOLDERS: usize = 100;
const DELETED_FOLDERS: usize = 61;

/// Number of runs of each contestant.
pub fn runs(options: &Options) -> usize {
    if options.selects(Section::Footprint, ID) { options.rounds(1) } else { 0 }
}

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let rounds = runs(session.options);
    if rounds == 0 {
        return Ok(());
    }
    let mut row = session.row(ID, "memory, disk and start", 1);
    session.alternate(&mut row, rounds, async |at| measure(session, &session.contestants[at]).await).await;
    session.report.footprint.push(row);
    session.save()
}

async fn measure(session: &Session<'_>, contestant: &Contestant) -> Result<Footprint> {
    // Allocators return memory within a short pause, and disks get a long one.
    let (keys, short, long) = match session.options.smoke {
        true => (1_000, Duration::ZERO, Duration::ZERO),
        false => (1_000_000, Duration::from_secs(2), Duration::from_secs(60)),
    };
    let resident_mib = async |cluster: &Cluster| {
        settle(cluster, short * 5).await;
        tokio::time::sleep(short).await;
        cluster.members[0].resident_bytes().map(mib)
    };
    let disk = Disk::open()?;
    let mut cluster = contestant.start(1, &QUOTA).await?;
    let idle_mib = resident_mib(&cluster).await?;
    fill(&cluster, keys, 500, |number| {
        let mut key = format!("{}/{number:08}-", folder(number % FOLDERS)).into_bytes();
        key.extend(value(number, KEY_BYTES - key.len()).iter().map(|byte| b'a' + byte % 26));
        PutRequest { key: key.into(), value: value(number, VALUE_BYTES), ..PutRequest::default() }
    })
    .await?;
    let loaded_mib = resident_mib(&cluster).await?;
    let disk_loaded_mib = mib(disk.used_bytes()?);

    let start_s = start_after_kill(&mut cluster).await?.as_secs_f64();
    let restarted_mib = resident_mib(&cluster).await?;

    let mut deleted = 0;
    for folder in (0..DELETED_FOLDERS).map(folder) {
        deleted +=
            cluster.delete(message::delete(&format!("{folder}/"), &format!("{folder}0"))).await?.deleted;
    }
    cluster.compact(cluster.revision().await?).await?;
    if usize::try_from(deleted)? != keys / FOLDERS * DELETED_FOLDERS {
        bail!("{deleted} of {keys} keys were deleted, not {DELETED_FOLDERS} %");
    }
    tokio::time::sleep(long).await;
    let disk_compacted_mib = mib(disk.used_bytes()?);
    Ok(Footprint { idle_mib, loaded_mib, restarted_mib, disk_loaded_mib, disk_compacted_mib, start_s })
}

fn folder(number: usize) -> String {
    format!("/registry/pods/namespace-{number:02}")
}

/// Sends `count` puts, each as a revision of its own.
pub async fn fill(
    cluster: &Cluster,
    count: usize,
    clients: usize,
    put: impl Fn(usize) -> PutRequest,
) -> Result<()> {
    let leader = &cluster.members[cluster.leader().await?];
    let connections = Connection::open_many(std::slice::from_ref(&leader.client.address), 4).await?;
    let write = async |client: usize, number| {
        connections[client % connections.len()].discard(PUT, &put(number)).await?;
        Ok(())
    };
    load::run(clients, Until::Operations(count), write).await?;
    Ok(())
}

pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
