//! The commands of `quorate`, beside those of `etcdctl` and `etcdutl`.

use super::{
    Feature,
    data::{
        ALL,
        Data::{Keys, Leases},
        TENTH, check_count, check_stored,
    },
    http::elements,
    store::{Cpu, Store},
};
use harness::{backup::skipping_restore, prelude::*};
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// Names in the folder of the store.
const SNAPSHOT: &str = "snapshot";
const BACKUP: &str = "backup";

pub const FEATURES: &[Feature] = &[
    Keys.reads("command-get-one", "a single key", |store| Box::pin(get_one(store))),
    Keys.reads("command-get-prefix", "all keys", |store| Box::pin(get_prefix(store))),
    Keys.reads("command-get-json", "a tenth of the keys", |store| Box::pin(get_json(store))),
    Keys.adds("command-put", "a single key", |store| Box::pin(put(store))),
    Leases.reads("command-lease-list", "all leases", |store| Box::pin(list_leases(store))),
    Keys.reads("command-snapshot-save", "to a file", |store| Box::pin(snapshot_save(store))),
    Keys.reads("command-snapshot-status", "of that file", |store| Box::pin(snapshot_status(store))),
    Keys.reads("command-snapshot-restore", "and the first start", |store| Box::pin(snapshot_restore(store))),
    Keys.reads("command-backup-once", "with its verification", |store| Box::pin(backup_once(store)))
        .not_in_etcd(),
    Keys.reads("command-backup-restore", "and the first start", |store| Box::pin(backup_restore(store)))
        .not_in_etcd(),
];

/// `quorate`, or this program of etcd.
fn program(store: &Store, of_etcd: &str) -> Result<PathBuf> {
    match store.cluster.is_quorate() {
        true => Ok(store.cluster.members[0].binary.clone()),
        false => programs::etcd_tool(of_etcd),
    }
}

/// Runs a command that connects to the member, and returns its output.
fn control(store: &Store, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(program(store, "etcdctl")?);
    // A backup remembers its directory there.
    command.env_clear().env("XDG_STATE_HOME", store.cluster.path("state"));
    command.args(["--endpoints", &store.address]);
    // The default limits are too short for a busy machine.
    command
        .args(["--dial-timeout", "--command-timeout"].map(|flag| format!("{flag}={}s", PATIENCE.as_secs())));
    programs::output(command.args(arguments))
}

/// Measures a command that must print exactly this text.
async fn prints(store: &Store, arguments: &[&str], expected: &[u8]) -> Result<Cpu> {
    let run = async || {
        ensure!(control(store, arguments)?.as_bytes() == expected, "{arguments:?} has printed a wrong text");
        Ok(())
    };
    store.repeat(run).await
}

async fn get_one(store: &Store) -> Result<Cpu> {
    let (key, value) = &store.drawn.pairs[0];
    prints(store, &["get", key], &[key.as_bytes(), b"\n", value, b"\n"].concat()).await
}

async fn get_prefix(store: &Store) -> Result<Cpu> {
    let lines = store.drawn.sorted.iter().flat_map(|(key, value)| [key.as_bytes(), b"\n", value, b"\n"]);
    prints(store, &["get", "--prefix", ALL[0]], &lines.collect::<Vec<_>>().concat()).await
}

async fn get_json(store: &Store) -> Result<Cpu> {
    let keys = store.drawn.within(TENTH).count();
    let get = async || {
        let found: Value =
            serde_json::from_str(&control(store, &["get", "--prefix", TENTH[0], "-w", "json"])?)?;
        check_count("keys", elements(&found["kvs"]).len(), keys)
    };
    store.repeat(get).await
}

async fn put(store: &Store) -> Result<Cpu> {
    prints(store, &["put", "/command", "value"], b"OK\n").await
}

async fn list_leases(store: &Store) -> Result<Cpu> {
    // The first line has the number of leases.
    let lines = store.drawn.calls + 1;
    store
        .repeat(async || check_count("lines", control(store, &["lease", "list"])?.lines().count(), lines))
        .await
}

fn save(store: &Store, path: &str) -> Result<()> {
    control(store, &["snapshot", "save", path]).map(drop)
}

fn back_up(store: &Store, path: &str) -> Result<()> {
    control(store, &["backup", "--once", "--unencrypted", "--to", path]).map(drop)
}

/// The path of a snapshot or a backup. It is written unless an earlier row has left it.
fn saved(store: &Store, name: &str, write: fn(&Store, &str) -> Result<()>) -> Result<String> {
    let path = store.cluster.path(name);
    if !Path::new(&path).exists() {
        write(store, &path)?;
    }
    Ok(path)
}

fn status(store: &Store, path: &str) -> Result<Value> {
    let mut command = Command::new(program(store, "etcdutl")?);
    command.env_clear().args(["snapshot", "status", path, "-w", "json"]);
    Ok(serde_json::from_str(&programs::output(&mut command)?)?)
}

fn check_snapshot(store: &Store, path: &str, revision: i64) -> Result<()> {
    let status = status(store, path)?;
    ensure!(status["revision"] == revision, "the snapshot is not at the revision {revision}: {status}");
    Ok(())
}

async fn snapshot_save(store: &Store) -> Result<Cpu> {
    let path = store.cluster.path(SNAPSHOT);
    let cpu = store.once(async { save(store, &path) }).await?;
    check_snapshot(store, &path, store.revision().await?).map(|()| cpu)
}

async fn snapshot_status(store: &Store) -> Result<Cpu> {
    let (path, revision) = (saved(store, SNAPSHOT, save)?, store.revision().await?);
    store.repeat(async || check_snapshot(store, &path, revision)).await
}

async fn snapshot_restore(store: &Store) -> Result<Cpu> {
    restore(store, &saved(store, SNAPSHOT, save)?, "from-snapshot").await
}

async fn backup_once(store: &Store) -> Result<Cpu> {
    let path = store.cluster.path(BACKUP);
    let cpu = store.once(async { back_up(store, &path) }).await?;
    let status = status(store, &path)?;
    ensure!(status[0]["lastRevision"] == store.revision().await?, "the backup lacks revisions: {status}");
    Ok(cpu)
}

async fn backup_restore(store: &Store) -> Result<Cpu> {
    restore(store, &saved(store, BACKUP, back_up)?, "from-backup").await
}

/// The first start counts, because either the command or the member may do the work.
async fn restore(store: &Store, path: &str, name: &str) -> Result<Cpu> {
    let mut restored = store.cluster.single(name)?;
    let mut command = skipping_restore(&program(store, "etcdutl")?, path, &restored.members[0]);
    let mut cpu = store.once(async { programs::output(command.env_clear()).map(drop) }).await?;
    cpu.ms += store.first_start_ms(&mut restored).await?;
    check_stored(&restored, ALL[0], store.drawn.pairs.len()).await.map(|()| cpu)
}
