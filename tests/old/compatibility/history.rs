//! `quorate backup`: any moment can be restored, also after interruptions.

use super::backup::{Claim, Outcome, fill, restore, restore_arguments, start, text, tool};
use crate::harness::{
    client::Client,
    message,
    process::{Cluster, Member, Server},
    random::Random,
    small_disk::SmallDisk,
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use quorate_web::proto::etcdserverpb::PutRequest;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    error::Error,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command},
    thread::sleep,
    time::{Duration, Instant},
};
use tokio::runtime::Runtime;

pub const CLAIMS: &[(&str, Claim)] = &[
    ("any_revision_of_etcd_is_restored_though_the_backup_was_killed", || {
        any_revision_is_restored(Server::Etcd)
    }),
    ("any_revision_of_quorate_is_restored_though_the_backup_was_killed", || {
        any_revision_is_restored(Server::Quorate)
    }),
    ("compacted_changes_leave_a_gap_that_is_named", compacted_changes_leave_a_gap_that_is_named),
    ("a_cluster_with_other_data_begins_a_new_history", a_cluster_with_other_data_begins_a_new_history),
    ("one_snapshot_is_saved_and_verified", one_snapshot_is_saved_and_verified),
    ("a_backup_continues_after_its_disk_was_full", a_backup_continues_after_its_disk_was_full),
    ("damage_in_the_newest_changes_is_reported", damage_in_the_newest_changes_is_reported),
    ("many_new_leases_keep_their_ttl", many_new_leases_keep_their_ttl),
    ("a_backup_without_changes_notices_other_data", a_backup_without_changes_notices_other_data),
    ("a_restarted_backup_has_the_users_of_each_time", a_restarted_backup_has_the_users_of_each_time),
];

const LIMIT: Duration = Duration::from_secs(60);
const WRITES: u64 = 400;
const KEYS: u64 = 30;
/// The number of restores with real members. `core/tests/machine/history.rs` tests many more without
/// processes.
const RESTORES: usize = 4;

/// `quorate backup`, killed when this is dropped.
struct Backup {
    process: Child,
}

impl Backup {
    fn start(
        source: &Member,
        directory: &Path,
        wrapper: &[String],
        flags: &[&str],
    ) -> Result<Self, Box<dyn Error>> {
        let program = Server::Quorate.binary()?;
        let mut words: Vec<&str> = wrapper.iter().map(String::as_str).collect();
        words.push(text(&program)?);
        let log = File::options().create(true).append(true).open(log_of(source))?;
        let process = Command::new(words[0])
            .args(&words[1..])
            .args(["--endpoints", &source.client, "--patience", "5", "backup", "--to", text(directory)?])
            .args(["--sync-interval", "100ms"])
            .args(flags)
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        Ok(Self { process })
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        // SIGKILL. The process may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn log_of(source: &Member) -> PathBuf {
    source.log.with_extension("backup")
}

/// Waits until the backups of a member have printed a text so many times.
fn wait_printed(source: &Member, text: &str, times: usize) -> Outcome {
    let deadline = Instant::now() + LIMIT;
    while fs::read_to_string(log_of(source))?.matches(text).count() < times {
        if Instant::now() > deadline {
            return Err(format!("the backup has not printed {text:?} {times} times").into());
        }
        sleep(Duration::from_millis(100));
    }
    Ok(())
}

fn status(directory: &Path, wrapper: &[String]) -> Result<Vec<Value>, Box<dyn Error>> {
    let program = Server::Quorate.binary()?;
    let mut words: Vec<&str> = wrapper.iter().map(String::as_str).collect();
    words.extend([text(&program)?, "snapshot", "status", text(directory)?, "-w", "json"]);
    let spans = tool(Path::new(words[0]), &words[1..])?;
    Ok(serde_json::from_str::<Value>(&spans)?.as_array().ok_or("no list")?.clone())
}

/// Waits until the newest history ends at a revision, and returns all of them.
fn wait_saved(
    source: &Member,
    directory: &Path,
    wrapper: &[String],
    revision: i64,
) -> Result<Vec<Value>, Box<dyn Error>> {
    let deadline = Instant::now() + LIMIT;
    loop {
        let spans = status(directory, wrapper).unwrap_or_default();
        if spans.last().is_some_and(|span| span["lastRevision"] == revision) {
            return Ok(spans);
        }
        if Instant::now() > deadline {
            let log = fs::read_to_string(log_of(source))?;
            return Err(format!("revision {revision} is not saved: {spans:?}; log: {log}").into());
        }
        sleep(Duration::from_millis(100));
    }
}

/// Restores a moment, starts a member on the result, and returns its revision and its keys.
fn restored(
    cluster: &Cluster,
    runtime: &Runtime,
    directory: &Path,
    at: &str,
) -> Result<(i64, BTreeMap<String, String>), Box<dyn Error>> {
    let mut member = cluster.single_member("restored")?;
    let program = Server::Quorate.binary()?;
    let arguments = restore_arguments(&program, directory, &member)?;
    tool(&program, &[&arguments[..], &["--at", at]].concat())?;
    start(&mut member, Server::Quorate)?;
    let found = runtime.block_on(async {
        let range = Client::new(&member.client, LIMIT)?.range(message::range("\0", "\0")).await?;
        let pair = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let keys = range.kvs.iter().map(|kv| (pair(&kv.key), pair(&kv.value))).collect();
        Ok::<_, Box<dyn Error>>((range.header.unwrap_or_default().revision, keys))
    })?;
    member.kill()?;
    fs::remove_dir_all(&member.data_dir)?;
    Ok(found)
}

fn any_revision_is_restored(server: Server) -> Outcome {
    let cluster = Cluster::start(server, 1, &[])?;
    let runtime = Runtime::new()?;
    let source = &cluster.members[0];
    let directory = cluster.folder().join("backup");
    let mut backup = Some(Backup::start(source, &directory, &[], &["--verify-interval", "0"])?);
    let client = {
        let _context = runtime.enter();
        Client::new(&source.client, LIMIT)?
    };
    let mut random = Random::new(1, 0);
    let (mut keys, mut states) = (BTreeMap::new(), BTreeMap::new());
    for number in 0..WRITES {
        let key = format!("k{}", random.below(KEYS));
        let revision = if random.one_in(4) && keys.contains_key(&key) {
            keys.remove(&key);
            let deleted = runtime.block_on(client.delete(message::delete(&key, "")))?;
            deleted.header.unwrap_or_default().revision
        } else {
            let value = number.to_string();
            let revision = runtime.block_on(client.set(&key, &value))?;
            keys.insert(key, value);
            revision
        };
        states.insert(revision, keys.clone());
        if number == 20 {
            // The watch must have begun before the first kill.
            wait_saved(source, &directory, &[], revision)?;
        }
        if number % 100 == 50 {
            drop(backup.take());
            tear_newest_changes(&directory)?;
        }
        if number % 100 == 75 {
            backup = Some(Backup::start(source, &directory, &[], &["--verify-interval", "0"])?);
        }
    }
    let newest = *states.last_key_value().ok_or("no writes")?.0;
    let spans = wait_saved(source, &directory, &[], newest)?;
    if spans.len() != 1 {
        return Err(format!("the history has gaps: {spans:?}").into());
    }
    drop(backup);
    let revisions: Vec<i64> = states.keys().copied().collect();
    for _ in 0..RESTORES {
        let revision = random.of(&revisions);
        let found = restored(&cluster, &runtime, &directory, &revision.to_string())?;
        if found != (revision, states[&revision].clone()) {
            return Err(
                format!("revision {revision}: expected {:?}, found {found:?}", states[&revision]).into()
            );
        }
    }
    Ok(())
}

fn newest_changes(directory: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let mut files = Vec::new();
    for file in fs::read_dir(directory.join("history-0001"))? {
        let path = file?.path();
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("changes-")) {
            files.push(path);
        }
    }
    Ok(files.into_iter().max().ok_or("no changes")?)
}

/// Cuts the newest file in its last record, like a crash during a write.
fn tear_newest_changes(directory: &Path) -> Outcome {
    let newest = File::options().write(true).open(newest_changes(directory)?)?;
    let bytes = newest.metadata()?.len();
    Ok(newest.set_len(bytes.saturating_sub(5))?)
}

fn compacted_changes_leave_a_gap_that_is_named() -> Outcome {
    let cluster = Cluster::start(Server::Etcd, 1, &[])?;
    let source = &cluster.members[0];
    let directory = cluster.folder().join("backup");
    let backup = Backup::start(source, &directory, &[], &[])?;
    source.etcdctl(&["put", "a", "1"])?;
    wait_saved(source, &directory, &[], 2)?;
    drop(backup);
    for value in ["2", "3", "4", "5"] {
        source.etcdctl(&["put", "a", value])?;
    }
    source.etcdctl(&["compact", "5"])?;
    let _backup = Backup::start(source, &directory, &[], &[])?;
    let spans = wait_saved(source, &directory, &[], 6)?;
    let ends: Vec<_> = spans.iter().map(|span| (&span["firstRevision"], &span["lastRevision"])).collect();
    if serde_json::to_string(&ends)? != "[[1,2],[5,6]]" {
        return Err(format!("expected two histories, found {spans:?}").into());
    }
    let arguments = ["snapshot", "restore", text(&directory)?, "--at", "4", "--data-dir", "unused"];
    match tool(&Server::Quorate.binary()?, &arguments) {
        Err(error) if error.to_string().contains("revisions 1 to 2") => Ok(()),
        other => Err(format!("the restore of a missing revision returned {other:?}").into()),
    }
}

fn a_cluster_with_other_data_begins_a_new_history() -> Outcome {
    let cluster = Cluster::start(Server::Quorate, 1, &[])?;
    let source = &cluster.members[0];
    let directory = cluster.folder().join("backup");
    let backup = Backup::start(source, &directory, &[], &[])?;
    source.etcdctl(&["put", "a", "1"])?;
    source.etcdctl(&["put", "a", "2"])?;
    wait_saved(source, &directory, &[], 3)?;
    drop(backup);
    let mut other = cluster.single_member("other")?;
    start(&mut other, Server::Quorate)?;
    for value in ["1", "x", "y"] {
        other.etcdctl(&["put", "a", value])?;
    }
    let _backup = Backup::start(&other, &directory, &[], &[])?;
    let spans = wait_saved(&other, &directory, &[], 4)?;
    if spans.len() != 2 {
        return Err(format!("expected two histories, found {spans:?}").into());
    }
    let found = restored(&cluster, &Runtime::new()?, &directory, "3")?;
    let expected = (3, BTreeMap::from([("a".to_owned(), "x".to_owned())]));
    if found == expected { Ok(()) } else { Err(format!("restored {found:?}").into()) }
}

fn one_snapshot_is_saved_and_verified() -> Outcome {
    for server in [Server::Etcd, Server::Quorate] {
        let cluster = Cluster::start(server, 1, &[])?;
        let source = &cluster.members[0];
        fill(source)?;
        // Compacts at the current revision. For this revision, members keep the hash from before the
        // compaction. The backup must be verified nevertheless.
        let found: Value = serde_json::from_str(&source.etcdctl(&["endpoint", "status", "-w", "json"])?)?;
        source.etcdctl(&["compact", &found[0]["Status"]["header"]["revision"].to_string()])?;
        let directory = cluster.folder().join("backup");
        let arguments = ["--endpoints", &source.client, "backup", "--once", "--to", text(&directory)?];
        let printed = tool(&Server::Quorate.binary()?, &arguments)?;
        let spans = status(&directory, &[])?;
        if spans.len() != 1 || spans[0]["verified"].is_null() {
            return Err(format!("{}: {spans:?} after: {printed}", server.name()).into());
        }
    }
    Ok(())
}

fn a_backup_continues_after_its_disk_was_full() -> Outcome {
    let cluster = Cluster::start(Server::Quorate, 1, &[])?;
    let source = &cluster.members[0];
    let folder = cluster.folder().join("small");
    let disk = SmallDisk::mount(&folder, 4)?;
    let (directory, wrapper) = (folder.join("backup"), disk.enter());
    let _backup = Backup::start(source, &directory, &wrapper, &["--verify-interval", "0"])?;
    source.etcdctl(&["put", "a", "1"])?;
    wait_saved(source, &directory, &wrapper, 2)?;
    let value = "7".repeat(100_000);
    for _ in 0..60 {
        source.etcdctl(&["put", "a", &value])?;
    }
    wait_printed(source, "No space left on device", 1)?;
    disk.resize(&folder, 64)?;
    let spans = wait_saved(source, &directory, &wrapper, 62)?;
    if spans.len() == 1 { Ok(()) } else { Err(format!("the history has gaps: {spans:?}").into()) }
}

fn damage_in_the_newest_changes_is_reported() -> Outcome {
    let cluster = Cluster::start(Server::Quorate, 1, &[])?;
    let source = &cluster.members[0];
    let directory = cluster.folder().join("backup");
    let backup = Backup::start(source, &directory, &[], &["--verify-interval", "0"])?;
    wait_saved(source, &directory, &[], 1)?;
    for value in ["first", "second", "third"] {
        source.etcdctl(&["put", "a", value])?;
    }
    wait_saved(source, &directory, &[], 4)?;
    drop(backup);
    let path = newest_changes(&directory)?;
    let mut bytes = fs::read(&path)?;
    let at = bytes.windows(6).position(|window| window == b"second").ok_or("the put was not saved")?;
    bytes[at] ^= 1;
    fs::write(&path, bytes)?;
    match restore(&Server::Quorate.binary()?, &directory, &cluster.single_member("newest")?) {
        Err(error) if error.to_string().contains("use --at 2") && status(&directory, &[]).is_err() => {}
        other => return Err(format!("the restore returned {other:?}").into()),
    }
    restored(&cluster, &Runtime::new()?, &directory, "2").map(drop)
}

fn many_new_leases_keep_their_ttl() -> Outcome {
    const LEASES: i64 = 500;
    const TTL_S: i64 = 86_400;
    let cluster = Cluster::start(Server::Quorate, 1, &[])?;
    let source = &cluster.members[0];
    let directory = cluster.folder().join("backup");
    let mut backup = Backup::start(source, &directory, &[], &["--verify-interval", "0"])?;
    wait_saved(source, &directory, &[], 1)?;
    let runtime = Runtime::new()?;
    let _context = runtime.enter();
    let client = Client::new(&source.client, LIMIT)?;
    let lease_key = async |lease: i64| {
        client.grant(lease, TTL_S).await?;
        client.put(PutRequest { lease, ..message::put(&lease.to_string(), "") }).await
    };
    runtime.block_on(futures::future::try_join_all((1..=LEASES).map(&lease_key)))?;
    wait_saved(source, &directory, &[], 1 + LEASES)?;
    kill(Pid::from_raw(backup.process.id().try_into()?), Signal::SIGTERM)?;
    backup.process.wait()?;
    let mut member = cluster.single_member("restored")?;
    restore(&Server::Quorate.binary()?, &directory, &member)?;
    start(&mut member, Server::Quorate)?;
    match runtime.block_on(Client::new(&member.client, LIMIT)?.time_to_live(LEASES))?.granted_ttl {
        TTL_S => Ok(()),
        other => Err(format!("the last lease has a TTL of {other} s").into()),
    }
}

fn a_backup_without_changes_notices_other_data() -> Outcome {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[])?;
    let directory = cluster.folder().join("backup");
    let mut other = cluster.single_member("other")?;
    start(&mut other, Server::Quorate)?;
    for key in ["a", "b"] {
        other.etcdctl(&["put", key, "new"])?;
    }
    other.kill()?;
    let source = &mut cluster.members[0];
    source.etcdctl(&["put", "a", "old"])?;
    let _backup = Backup::start(source, &directory, &[], &["--verify-interval", "0"])?;
    wait_saved(source, &directory, &[], 2)?;
    source.kill()?;
    source.set("--data-dir", text(&other.data_dir)?);
    start(source, Server::Quorate)?;
    wait_saved(source, &directory, &[], 3)?;
    let (_, keys) = restored(&cluster, &Runtime::new()?, &directory, "3")?;
    if keys["a"] == "new" { Ok(()) } else { Err(format!("restored {keys:?}").into()) }
}

fn a_restarted_backup_has_the_users_of_each_time() -> Outcome {
    let cluster = Cluster::start(Server::Quorate, 1, &[])?;
    let source = &cluster.members[0];
    let directory = cluster.folder().join("backup");
    source.etcdctl(&["put", "a", "1"])?;
    let backup = Backup::start(source, &directory, &[], &["--verify-interval", "0"])?;
    wait_printed(source, "saved a snapshot", 1)?;
    drop(backup);
    let before = status(&directory, &[])?;
    source.etcdctl(&["user", "add", "late:secret"])?;
    let _backup = Backup::start(source, &directory, &[], &["--verify-interval", "0"])?;
    wait_printed(source, "saved a snapshot", 2)?;
    let time = before[0]["from"].as_str().ok_or("no time")?;
    let program = Server::Quorate.binary()?;
    for (name, at, expected) in [("earlier", time, ""), ("later", "2", "late")] {
        let mut member = cluster.single_member(name)?;
        tool(&program, &[&restore_arguments(&program, &directory, &member)?[..], &["--at", at]].concat())?;
        start(&mut member, Server::Quorate)?;
        let users = member.etcdctl(&["user", "list"])?;
        if users.trim() != expected {
            return Err(format!("the users at {at} are {users:?}").into());
        }
    }
    Ok(())
}
