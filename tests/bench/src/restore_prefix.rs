//! Deletes one prefix of a large cluster, and measures `quorate snapshot restore-prefix` from its continuous backup.

use crate::{
    report::{Label, Measure, Row, View, number},
    servers::{Contestant, QUOTA, mib},
    session::Session,
};
use harness::{
    backup::{Backup, NO_VERIFICATION},
    files,
    load::value,
    prelude::*,
};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use std::{fs::File, process::Command};

const VALUE_BYTES: usize = 1_000;
/// The keys of all teams alternate, so each part of the backup has some of the prefix.
const TEAMS: usize = 100;
const PREFIX: [&str; 2] = ["/team-7/", "/team-70"];
const TIME: &str = "time of the command, s";
const TIME_MAX: Duration = Duration::from_secs(60);
const MEMORY: &str = "its largest resident memory, MiB";
const MEMORY_MAX_MIB: f64 = 512.0;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let keys = if session.options.smoke { 1_000 } else { 1_000_000 };
    let name = format!("A prefix with {} of {} keys", number((keys / TEAMS) as f64), number(keys as f64));
    session.single_row(&name, 1, 1, async |contestant| measure(contestant, keys).await).await
}

pub fn view(rows: &[Row<Vec<Measure>>]) -> View {
    let explanation = "`bench restore-prefix` deletes a prefix of one member, and \
        [restores it](../guides/backup.md#restore-one-prefix) from a backup in a directory. The values are 1,000 \
        random bytes. The backup is not in the page cache. etcd has no such command.";
    let mut view = View::of_measures(&rows[0].name, explanation, rows, Label::Measure);
    let table = &mut view.tables[0];
    table.head.push("limit".into());
    for line in &mut table.rows {
        line.push(match line[0].as_str() {
            TIME => number(TIME_MAX.as_secs_f64()),
            MEMORY => number(MEMORY_MAX_MIB),
            _ => String::new(),
        });
    }
    view
}

async fn measure(ours: &Contestant, keys: usize) -> Result<Vec<Measure>> {
    let cluster = ours.start(1, &QUOTA).await?;
    load::fill(&cluster, keys, |number| PutRequest {
        value: value(number, VALUE_BYTES),
        ..message::put(&format!("/team-{}/{number}", number % TEAMS), "")
    })
    .await?;
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_current().await?;
    let content = async || {
        let found = cluster.range(message::range(PREFIX[0], PREFIX[1])).await?;
        anyhow::Ok(Vec::from_iter(found.kvs.into_iter().map(|kv| (kv.key, kv.value))))
    };
    let (saved, revision) = (content().await?, cluster.revision().await?);
    let deleted = cluster.delete(message::delete(PREFIX[0], PREFIX[1])).await?.deleted;
    ensure!(usize::try_from(deleted)? == keys / TEAMS, "{deleted} keys were deleted");
    backup.wait_current().await?;
    backup.process.stop().await?;
    let mut backup_bytes = 0;
    for path in files::list(backup.directory.as_ref())? {
        let file = File::open(path)?;
        backup_bytes += file.metadata()?.len();
        // Nobody has read a backup shortly before a disaster.
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
    }

    let mut command = Command::new(&ours.binary);
    command.args([
        "--endpoints",
        &cluster.address,
        "snapshot",
        "restore-prefix",
        &backup.directory,
        PREFIX[0],
    ]);
    let begun = Instant::now();
    let mut restore = Process::spawn(command.arg(format!("--at={revision}")).arg("--write"))?;
    let mut peak_bytes = 0;
    // The kernel keeps the peak, but only until the process ends.
    while let Ok(bytes) = restore.peak_bytes() {
        peak_bytes = bytes;
        ensure!(begun.elapsed() < 10 * TIME_MAX, "the restore does not end; {}", restore.last_lines());
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    restore.wait_success().await?;
    let (time, memory_mib) = (begun.elapsed(), mib(peak_bytes));
    ensure!(content().await? == saved, "the restored keys differ from the deleted ones");
    ensure!(
        time <= TIME_MAX && memory_mib <= MEMORY_MAX_MIB,
        "the restore needed {time:.1?} and {memory_mib:.0} MiB, but the limits are {TIME_MAX:?} and {MEMORY_MAX_MIB} MiB"
    );
    Ok(vec![
        Measure::new("size of the backup, MB", backup_bytes as f64 / 1e6),
        Measure::new(TIME, time.as_secs_f64()),
        Measure::new(MEMORY, memory_mib),
    ])
}
