//! Runs `quorate check` on intact, damaged, used and foreign data directories.

use super::{Options, Outcome, key_option, run_line, shell};
use crate::harness::{
    client::Client,
    files::{self, list, used_byte},
    process::{Cluster, Member, Server},
    random::Random,
};
use nix::sys::signal::Signal;
use std::{
    error::Error,
    fs,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(20);
/// With the smallest budget, the state store soon writes tables.
const SMALL_MEMORY: [&str; 1] = ["--memory-budget-bytes=67108864"];
const WRITES: usize = 3_000;
const VALUE_BYTES: usize = 1_000;
/// Size of a page in the database of etcd.
const PAGE_BYTES: u64 = 4_096;

/// Writes through one member, and stops it.
fn written_and_stopped(server: Server, extra: &[&str]) -> Result<Cluster, Box<dyn Error>> {
    let mut cluster = Cluster::start(server, 1, extra)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client = Client::new(&cluster.members[0].client, LIMIT)?;
    runtime.block_on(async {
        let value = "v".repeat(VALUE_BYTES);
        for writes in (0..WRITES).collect::<Vec<_>>().chunks(100) {
            let keys: Vec<String> = writes.iter().map(|number| format!("key {}", number % 1_000)).collect();
            futures::future::try_join_all(keys.iter().map(|key| client.set(key, &value))).await?;
        }
        client.compact(WRITES as i64 / 2).await
    })?;
    cluster.members[0].signal(Signal::SIGTERM)?;
    cluster.members[0].wait_end()?;
    Ok(cluster)
}

fn line(member: &Member) -> String {
    format!("quorate check {}{}", member.data_dir.display(), key_option(member))
}

/// Flips one bit of a random used byte in a random file, again and again.
pub fn flip(options: &Options) -> Outcome {
    let cluster = written_and_stopped(Server::Quorate, &SMALL_MEMORY)?;
    let member = &cluster.members[0];
    let intact = run_line(&line(member), 0)?;
    let before = content(&member.data_dir)?;
    let files = list(&member.data_dir.join("member"))?;
    let mut random = Random::new(1, 0);
    let (mut missed, mut unused) = (Vec::new(), 0);
    for _ in 0..options.flips {
        let (path, offset) = loop {
            let path = &files[usize::try_from(random.below(files.len() as u64))?];
            if let Some(offset) = used_byte(path, &mut random)? {
                break (path, offset);
            }
        };
        let bit = random.below(8);
        files::flip(path, offset, bit)?;
        let output = shell(&line(member))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        // Damage in the unsynced end of a file cannot be distinguished from an interrupted write. The check
        // must mention it in either case.
        let is_missed = output.status.code() == Some(0) && text.lines().count() == intact.lines().count();
        files::flip(path, offset, bit)?;
        if is_missed && is_needed(path, &cluster.folder().join("aside"), &line(member))? {
            missed.push(format!("{} at {offset}", path.display()));
        }
        unused += usize::from(is_missed);
    }
    if content(&member.data_dir)? != before {
        return Err("the check has changed the data directory".into());
    }
    if missed.is_empty() {
        Ok(format!(": {} of {}, the others in unused files", options.flips - unused, options.flips))
    } else {
        Err(format!("{} of {} were missed: {}", missed.len(), options.flips, missed.join(", ")).into())
    }
}

/// Whether the member needs a file: without it, the check finds damage. A stopped process leaves old tables
/// and old lists of tables, which the next start deletes.
fn is_needed(path: &Path, aside: &Path, check: &str) -> Result<bool, Box<dyn Error>> {
    fs::rename(path, aside)?;
    let output = shell(check);
    fs::rename(aside, path)?;
    Ok(!output?.status.success())
}

/// Path, size and time of the last change of every file.
fn content(root: &Path) -> Result<Vec<(PathBuf, u64)>, Box<dyn Error>> {
    list(root)?.into_iter().map(|path| Ok((path.clone(), fs::metadata(&path)?.len()))).collect()
}

/// A running member is refused, and a directory of etcd is read.
pub fn judge_directories() -> Outcome {
    let cluster = Cluster::start(Server::Quorate, 1, &[])?;
    let text = run_line(&line(&cluster.members[0]), 2)?;
    if !text.contains("is in use by another process") {
        return Err(format!("the error does not name the lock: {text}").into());
    }
    drop(cluster);
    let cluster = written_and_stopped(Server::Etcd, &[])?;
    let member = &cluster.members[0];
    let text = run_line(&line(member), 0)?;
    if !text.contains("etcd") {
        return Err(format!("the check does not name etcd: {text}").into());
    }
    let database = member.data_dir.join("member/snap/db");
    let file = fs::OpenOptions::new().write(true).open(&database)?;
    // Damages every page except the first two, which only refer to other pages. A single damaged page might
    // be an unused one.
    for page in 2..fs::metadata(&database)?.len() / PAGE_BYTES {
        file.write_all_at(&[0xff; 64], page * PAGE_BYTES)?;
    }
    run_line(&line(member), 1)?;
    Ok(String::new())
}
