//! Moves running etcd clusters to Quorate with `quorate migrate`. Under load, no acknowledged write may be
//! lost. Prints how long clients cannot write. An aborted migration must leave the source unharmed.

mod command;
mod writers;

use crate::{
    compatibility::backup::{etcdutl, restore, save, text, tool},
    harness::{
        checks,
        client::Client,
        open_loop::fill,
        process::{Cluster, Member, Server, Site},
        programs,
    },
};
use command::Migration;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use nix::sys::signal::Signal;
use std::{
    error::Error,
    path::Path,
    time::{Duration, Instant},
};
use tokio::runtime::Runtime;
use writers::Writers;

type Outcome = Result<(), Box<dyn Error>>;

/// Number of acknowledged writes before and after the migration.
const WRITES: u64 = 4_000;
const VALUE_BYTES: usize = 100;
/// The number of leases: enough to make the switch-over so slow that it can be interrupted.
const LEASES: i64 = 2_000;
/// Number of attempts to interrupt a switch-over, which may be faster than the signal.
const ATTEMPTS: usize = 10;
/// Time limit for everything else.
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);
/// The *fence* is the alarm that makes the source reject writes during the switch-over. If the command does
/// not remove the fence, it is removed after this time. The time must suffice for a switch-over on a busy
/// machine.
const MAX_PAUSE_S: &str = "8";
const READY: &str = "ready.";

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of keys in the source before the migration under load.
    #[arg(long, default_value_t = 20_000)]
    keys: usize,
    /// Number of members of both clusters.
    #[arg(long, default_value_t = 3)]
    members: usize,
}

/// Checks all claims, one after the other.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    programs::etcd_tools()?;
    programs::quorate()?;
    let claims: [(&str, &(dyn Fn() -> Outcome + Sync)); 2] = [
        ("a_cluster_moves_under_load_and_back", &|| a_cluster_moves_under_load_and_back(options)),
        ("an_aborted_migration_leaves_the_source_unharmed", &an_aborted_migration_leaves_the_source_unharmed),
    ];
    let check = |(name, claim): (&str, &(dyn Fn() -> Outcome + Sync))| {
        [claim().map(|()| name.to_owned()).map_err(|error| format!("{name}: {error}"))]
    };
    Ok(checks::run("migrate", 1, claims.into_iter(), check))
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) -> Outcome {
    let began = Instant::now();
    while !is_so() {
        if began.elapsed() > LIMIT {
            return Err(format!("{what} took longer than {LIMIT:?}").into());
        }
        std::thread::park_timeout(POLL);
    }
    Ok(())
}

/// Grants a lease with a key.
fn lease_key(member: &Member, key: &str) -> Result<String, Box<dyn Error>> {
    let granted = member.etcdctl(&["lease", "grant", "3600"])?;
    let lease = granted.split(' ').nth(1).ok_or("no lease")?;
    member.etcdctl(&["put", key, "leased", "--lease", lease])?;
    Ok(lease.to_owned())
}

fn a_cluster_moves_under_load_and_back(options: &Options) -> Outcome {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let inside = runtime.enter();
    let old = Cluster::start(Server::Etcd, options.members, &["--quota-backend-bytes", "8589934592"])?;
    let mut new = Cluster::prepare(Server::Quorate, Site::on_loopback(options.members)?, &[])?;
    runtime.block_on(fill(&old.channels()?, options.keys, VALUE_BYTES))?;
    let source = &old.members[0];
    source.etcdctl(&["user", "add", "someone:secret"])?;
    let mut leases = vec![lease_key(source, "early")?];
    let writers = Writers::start(old.channels()?, new.channels()?);
    wait_until("writing", || writers.acknowledged() >= WRITES)?;

    let endpoints = old.endpoints();
    let start = |member| Migration::start(&endpoints, member, &[]);
    let mut migrations = new.members.iter().map(start).collect::<Result<Vec<_>, _>>()?;
    let compacted = runtime.block_on(Client::new(&source.client, LIMIT)?.revision())?;
    source.etcdctl(&["compact", &compacted.to_string()])?;
    migrations.iter_mut().try_for_each(|migration| migration.wait_for(READY))?;
    // These are not in the base snapshot.
    source.etcdctl(&["role", "add", "late"])?;
    leases.push(lease_key(source, "late")?);
    migrations[0].signal(Signal::SIGUSR1)?;
    // Acts like an operator who runs `quorate migrate .. && systemctl start quorate` on each machine.
    std::thread::scope(|scope| {
        let start = |(migration, member): (&mut Migration, &mut Member)| {
            let is_done = migration.wait().map_err(|error| error.to_string())?;
            if !is_done {
                return Err(migration.output());
            }
            member.start().map_err(|error| error.to_string())
        };
        let pairs = migrations.iter_mut().zip(&mut new.members);
        let started: Vec<_> = pairs.map(|pair| scope.spawn(move || start(pair))).collect();
        started.into_iter().try_for_each(|thread| thread.join().expect("no panic"))
    })?;
    wait_until("the first write to the new cluster", || writers.have_moved())?;
    let (gap, moved_at) = (writers.gap(), writers.acknowledged());
    println!("{} writes to the source, then none for {:.2} s", moved_at, gap.as_secs_f64());
    wait_until("writing to the new cluster", || writers.acknowledged() >= moved_at + WRITES)?;
    let writes = runtime.block_on(writers.stop());
    new.members.iter().try_for_each(Member::wait_ready)?;
    for channel in new.channels()? {
        runtime.block_on(writers::check(&writes, &channel, compacted))?;
    }
    println!("0 of {} acknowledged writes lost", writes.len());
    check_equal(&runtime, source, &new, &leases)?;
    moves_back(&new)?;
    drop(inside);
    Ok(())
}

/// Compares etcd's hash of both clusters at the last revision of the source, and leases, users and roles.
fn check_equal(runtime: &Runtime, source: &Member, new: &Cluster, leases: &[String]) -> Outcome {
    let revision = runtime.block_on(Client::new(&source.client, LIMIT)?.revision())?.to_string();
    let hash = |member: &Member, name: &str| -> Result<String, Box<dyn Error>> {
        let snapshot = save(member, new.folder(), name)?;
        tool(&etcdutl()?, &["hashkv", text(&snapshot)?, "--rev", &revision])
    };
    let expected = hash(source, "old")?;
    for member in &new.members {
        let found = hash(member, "new")?;
        if found != expected {
            return Err(format!("etcdutl hashkv: {expected} in etcd, {found} in {}", member.name).into());
        }
        for lease in leases {
            let left = member.etcdctl(&["lease", "timetolive", lease, "--keys"])?;
            if !left.contains("granted with TTL(3600s)") || !left.contains("attached keys([") {
                return Err(format!("lease {lease} has not moved: {left}").into());
            }
        }
        for list in [["user", "list"], ["role", "list"]] {
            let (expected, found) = (source.etcdctl(&list)?, member.etcdctl(&list)?);
            if expected != found {
                return Err(format!("{list:?}: {expected:?} in etcd, {found:?} in {}", member.name).into());
            }
        }
    }
    Ok(())
}

/// etcd starts from a snapshot of the new cluster, with all later writes.
fn moves_back(new: &Cluster) -> Outcome {
    new.members[0].etcdctl(&["put", "written-to-quorate", "1"])?;
    let snapshot = save(&new.members[0], new.folder(), "back")?;
    let mut etcd = new.single_member("etcd")?;
    etcd.unset("--encryption-key-file");
    restore(&etcdutl()?, &snapshot, &etcd)?;
    etcd.binary = Server::Etcd.binary()?;
    etcd.start()?;
    etcd.wait_ready()?;
    let found = etcd.etcdctl(&["get", "written-to-quorate", "--print-value-only"])?;
    if found.trim() != "1" {
        return Err(format!("etcd lacks a write after the way back: {found:?}").into());
    }
    etcd.etcdctl(&["put", "written-to-etcd", "1"]).map(drop)
}

/// The source has authentication enabled.
fn an_aborted_migration_leaves_the_source_unharmed() -> Outcome {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let old = Cluster::start(Server::Etcd, 1, &[])?;
    let source = &old.members[0];
    let client = Client::new(&source.client, LIMIT)?;
    let grants = stream::iter(1..=LEASES).map(|id| client.grant(id, 3_600)).buffer_unordered(64);
    runtime.block_on(grants.try_collect::<Vec<_>>())?;
    for change in
        [&["user", "add", "root:secret"][..], &["user", "grant-role", "root", "root"], &["auth", "enable"]]
    {
        source.etcdctl(change)?;
    }
    let mut target = old.single_member("target")?;
    let root = |arguments: &[&str]| source.etcdctl(&[&["--user", "root:secret"][..], arguments].concat());
    let start = |extra: &[&str]| {
        Migration::start(&source.client, &target, &[&["--user", "root:secret"][..], extra].concat())
    };
    let is_unharmed = |step: &str, migration: &mut Migration| -> Outcome {
        if migration.wait()? {
            return Err(format!("the migration was completed instead of aborted {step}").into());
        }
        // If the command was killed, another process lowers the fence a moment later.
        wait_until(step, || root(&["put", "unharmed", step]).is_ok())?;
        let alarms = root(&["alarm", "list"])?;
        if !alarms.is_empty() || target.data_dir.join("member").exists() {
            return Err(format!("after an abort {step}: {alarms}; {}", migration.output()).into());
        }
        Ok(())
    };

    let mut migration = start(&[])?;
    migration.wait_for("copying")?;
    migration.signal(Signal::SIGINT)?;
    is_unharmed("while copying", &mut migration)?;
    let mut migration = start(&[])?;
    migration.wait_for(READY)?;
    migration.signal(Signal::SIGTERM)?;
    is_unharmed("before the switch-over", &mut migration)?;
    for signal in [Signal::SIGINT, Signal::SIGKILL, Signal::SIGSTOP] {
        let mut migration = interrupted(source, signal, &start, &root, &target.data_dir)?;
        is_unharmed("during the switch-over", &mut migration)?;
    }
    // Raises the fence by hand, as if both processes of an earlier `quorate migrate` had been killed before
    // they could lower it.
    let fence = r#"{"action":"ACTIVATE","alarm":"CORRUPT"}"#;
    let (_, login) = client.post("/v3/auth/authenticate", r#"{"name":"root","password":"secret"}"#)?;
    let token = login["token"].as_str().ok_or("no token")?;
    client.post_with("/v3/maintenance/alarm", ("authorization", token), fence)?;
    let mut migration = start(&["--yes", "--max-pause", MAX_PAUSE_S])?;
    migration.wait_for("they are resumed")?;
    if !migration.wait()? {
        return Err(migration.output().into());
    }
    if root(&["put", "late", "1"]).is_ok() {
        return Err("the source accepts writes after the switch-over".into());
    }
    target.binary = Server::Quorate.binary()?;
    target.start()?;
    target.wait_ready()?;
    target.etcdctl(&["--user", "root:secret", "put", "after", "1"]).map(drop)
}

/// Runs a program with further arguments.
type WithArguments<'a, T> = dyn Fn(&[&str]) -> Result<T, Box<dyn Error>> + 'a;

/// Interrupts a migration by a signal while the source rejects writes.
fn interrupted(
    source: &Member,
    signal: Signal,
    start: &WithArguments<'_, Migration>,
    root: &WithArguments<'_, String>,
    data_dir: &Path,
) -> Result<Migration, Box<dyn Error>> {
    for _ in 0..ATTEMPTS {
        let mut migration = start(&["--yes", "--max-pause", MAX_PAUSE_S])?;
        // A member with an alarm is not ready.
        wait_until("the fence", || !source.is_ready())?;
        migration.signal(signal)?;
        let mut lowered = Ok(());
        if signal == Signal::SIGSTOP {
            lowered = wait_until("lowering the fence of a suspended command", || source.is_ready());
            migration.signal(Signal::SIGCONT)?;
        }
        if !migration.wait()? {
            return lowered.map(|()| migration);
        }
        // The signal came too late.
        root(&["alarm", "disarm"])?;
        std::fs::remove_dir_all(data_dir)?;
    }
    Err(format!("{ATTEMPTS} migrations were completed before {signal}").into())
}
