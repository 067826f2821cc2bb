//! Memory, disk space and start time of one member with a million keys.

use crate::{
    disk::Disk,
    page::{Group, bars, plots},
    report::{Label, Measure, Row, View, measure_named},
    servers::{Contestant, QUOTA, fill, mib, settle, start_after_kill},
    session::Session,
};
use harness::{load::value, prelude::*};

const KEY_BYTES: usize = 64;
const VALUE_BYTES: usize = 256;
/// Keys are written to the folders in turn, so the deleted ones lie between the others on the disk.
const FOLDERS: usize = 100;
const DELETED_FOLDERS: usize = 61;

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let is_smoke = session.options.smoke;
    session.single_row("memory, disk and start", 1, 1, async |server| measure(server, is_smoke).await).await
}

pub fn view(rows: &[Row<Vec<Measure>>]) -> View {
    let explanation = "One member with 1,000,000 keys of 64 B and random values of 256 B. The disk includes the \
        WAL. The deletes remove 61 % of the keys, and a compaction follows them.";
    let mut view = View::of_measures("Memory, disk and start", explanation, rows, Label::Measure);
    let plot = |row: &Row<Vec<Measure>>| {
        let groups =
            row.measures().iter().map(|Measure { name, .. }| Group::of(name, row, measure_named(name)));
        bars("Less is better", groups.collect())
    };
    view.tables[0].above = plots("wide", rows.iter().map(plot));
    view
}

async fn measure(contestant: &Contestant, is_smoke: bool) -> Result<Vec<Measure>> {
    // Allocators return memory within a short pause, and disks get a long one.
    let (keys, short, long) = match is_smoke {
        true => (1_000, Duration::ZERO, Duration::ZERO),
        false => (1_000_000, Duration::from_secs(2), Duration::from_secs(60)),
    };
    let resident_mib = async |cluster: &Cluster| {
        settle(cluster, short * 5).await;
        tokio::time::sleep(short).await;
        cluster.members[0].resident_bytes().map(mib)
    };
    let disk = Disk::open(is_smoke)?;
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
    Ok(vec![
        Measure::new("resident memory without keys, MiB", idle_mib),
        Measure::new("resident memory with the keys, MiB", loaded_mib),
        Measure::new("resident memory after a restart, MiB", restarted_mib),
        Measure::new("disk with the keys, MiB", disk_loaded_mib),
        Measure::new("disk 60 s after the deletes, MiB", mib(disk.used_bytes()?)),
        Measure::new("start after kill -9, s", start_s),
    ])
}

fn folder(number: usize) -> String {
    format!("/registry/pods/namespace-{number:02}")
}
