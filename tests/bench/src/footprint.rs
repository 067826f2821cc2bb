//! Memory, disk space and start time of one member with a million keys.

use super::{Contestant, Options, QUOTA, Section, Session, report::Footprint, settle};
use crate::harness::{
    client::Client,
    closed_loop::{self, Until, value},
    generator::{Connection, PUT},
    message,
    process::Cluster,
};
use quorate_web::proto::etcdserverpb::PutRequest;
use std::{
    error::Error,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, Instant},
};

pub const ID: &str = "footprint";
const KEY_BYTES: usize = 64;
const VALUE_BYTES: usize = 256;
/// Keys are written to the folders in turn, so the deleted ones lie between the others on the disk.
const FOLDERS: usize = 100;
const DELETED_FOLDERS: usize = 61;
const REQUEST_LIMIT: Duration = Duration::from_secs(120);

/// Number of runs of each contestant.
pub fn runs(options: &Options) -> usize {
    if options.selects(Section::Footprint, ID) { options.rounds(1) } else { 0 }
}

pub fn run(session: &mut Session) -> Result<(), Box<dyn Error>> {
    let rounds = runs(session.options);
    if rounds == 0 {
        return Ok(());
    }
    let mut row = session.row(ID, "memory, disk and start", 1);
    session.alternate(&mut row, rounds, |at| measure(session, &session.contestants[at]));
    session.report.footprint.push(row);
    session.save()
}

fn measure(session: &Session, contestant: &Contestant) -> Result<Footprint, Box<dyn Error>> {
    // Allocators return memory within a short pause, and disks get a long one.
    let (keys, short, long) = match session.options.smoke {
        true => (1_000, Duration::ZERO, Duration::ZERO),
        false => (1_000_000, Duration::from_secs(2), Duration::from_secs(60)),
    };
    let resident_mib = |cluster: &Cluster| {
        settle(cluster, short * 5);
        std::thread::sleep(short);
        cluster.members[0].resident_bytes().map(mib)
    };
    let mut cluster = contestant.start(1, &QUOTA)?;
    let idle_mib = resident_mib(&cluster)?;
    session.runtime.block_on(fill(&cluster, keys, 500, |number| {
        let mut key = format!("{}/{number:08}-", folder(number % FOLDERS)).into_bytes();
        key.extend(value(number, KEY_BYTES - key.len()).iter().map(|byte| b'a' + byte % 26));
        PutRequest { key: key.into(), value: value(number, VALUE_BYTES), ..PutRequest::default() }
    }))?;
    let loaded_mib = resident_mib(&cluster)?;
    let disk_loaded_mib = mib(disk_bytes(&cluster.members[0].data_dir));

    cluster.members[0].kill()?;
    let start = Instant::now();
    cluster.start_all()?;
    let client = Client::new(&cluster.members[0].client, REQUEST_LIMIT)?;
    session.runtime.block_on(client.revision())?;
    let start_s = start.elapsed().as_secs_f64();
    let restarted_mib = resident_mib(&cluster)?;

    let deleted = session.runtime.block_on(async {
        let mut deleted = 0;
        for folder in (0..DELETED_FOLDERS).map(folder) {
            deleted +=
                client.delete(message::delete(&format!("{folder}/"), &format!("{folder}0"))).await?.deleted;
        }
        client.compact(client.revision().await?).await.map(|_| deleted)
    })?;
    if usize::try_from(deleted)? != keys / FOLDERS * DELETED_FOLDERS {
        return Err(format!("{deleted} of {keys} keys were deleted, not {DELETED_FOLDERS} %").into());
    }
    std::thread::sleep(long);
    let disk_compacted_mib = mib(disk_bytes(&cluster.members[0].data_dir));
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
) -> Result<(), Box<dyn Error>> {
    let leader = &cluster.members[cluster.find_leader().await?];
    let connections = Connection::open_many(std::slice::from_ref(&leader.client), 4).await?;
    let write = async |client: usize, number| {
        connections[client % connections.len()].discard(PUT, &put(number)).await.map(drop)
    };
    closed_loop::run(clients, Until::Operations(count), write).await?;
    Ok(())
}

pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Allocated blocks, as `du` counts them. The member may delete files meanwhile.
fn disk_bytes(path: &Path) -> u64 {
    let below =
        std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| disk_bytes(&entry.path()));
    path.metadata().map_or(0, |file| file.blocks() * 512) + below.sum::<u64>()
}
