//! Saves, restores and imports a million keys. Prints times and memory beside those of etcd.

use super::{etcdutl, restore_arguments, save, start, stop};
use crate::harness::{
    open_loop::{Load, fill_with},
    process::{Cluster, Member, Server, forget_peak, peak_bytes},
};
use nix::unistd::Pid;
use quorate_web::proto::etcdserverpb::PutRequest;
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};
use std::{
    error::Error,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

const KEYS: usize = 1_000_000;
const VALUE_BYTES: usize = 256;
/// The number of keys that clients overwrite while a snapshot is saved, and how long they write before the
/// save begins.
const WRITTEN_KEYS: usize = 1_000;
const QUIET: Duration = Duration::from_secs(5);
/// Pause between two readings of a process's memory.
const POLL: Duration = Duration::from_millis(10);
const COMPACTION_TIMEOUT: &str = "10m";

/// The limits for Quorate, on a machine with two processors.
const SAVE: Duration = Duration::from_secs(10);
const RESTORE: Duration = Duration::from_secs(20);
const MEMORY: u64 = 256 << 20;

/// Time, and memory above that of the idle member.
#[derive(Clone, Copy, Debug)]
struct Cost {
    time: Duration,
    bytes: u64,
}

/// Fails if Quorate exceeds a limit.
pub fn run() -> Result<bool, Box<dyn Error>> {
    println!(
        "{KEYS} keys of 64 bytes with values of {VALUE_BYTES} bytes; memory above that of the idle member"
    );
    let (ours, theirs) = (costs(Server::Quorate)?, costs(Server::Etcd)?);
    let mut is_good = true;
    for ((what, ours, limit), (_, theirs, _)) in ours.into_iter().zip(theirs) {
        let holds = ours.time <= limit && ours.bytes <= MEMORY;
        is_good &= holds;
        let text = |cost: Cost| format!("{:5.1} s {:4} MiB", cost.time.as_secs_f64(), cost.bytes >> 20);
        let note = if holds { "" } else { "  FAILED: above the limit" };
        println!("{what:<32} quorate {}   etcd {}{note}", text(ours), text(theirs));
    }
    Ok(is_good)
}

/// A step, its cost, and the time limit for Quorate.
type Step = (&'static str, Cost, Duration);

/// The costs of all steps for one server.
fn costs(server: Server) -> Result<Vec<Step>, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let cluster = Cluster::start(server, 1, &["--quota-backend-bytes", "8589934592"])?;
    let (member, folder) = (&cluster.members[0], cluster.folder());
    let inside = runtime.enter();
    let channels = cluster.channels()?;
    drop(inside);
    runtime.block_on(fill_with(&channels, KEYS, put))?;
    let pid = member.pid().ok_or("the member does not run")?;
    let saving = |name| measure(pid, member.resident_bytes()?, || save(member, folder, name).map(drop));

    let history = saving("history")?;
    std::fs::remove_file(folder.join("history"))?;
    // A transaction is one revision.
    let revision = member.etcdctl(&["endpoint", "status", "-w", "json"])?;
    let revision: serde_json::Value = serde_json::from_str(&revision)?;
    let revision = revision[0]["Status"]["header"]["revision"].to_string();
    member.etcdctl(&["--command-timeout", COMPACTION_TIMEOUT, "compact", "--physical", &revision])?;
    let compacted = saving("snapshot")?;

    let load = Load::start(&runtime, &cluster.addresses(), WRITTEN_KEYS, VALUE_BYTES, None)?;
    std::thread::park_timeout(QUIET);
    let usual = load.take_waits().write;
    saving("loaded")?;
    let meanwhile = load.take_waits().write;
    load.end();
    std::fs::remove_file(folder.join("loaded"))?;
    println!(
        "{}: the longest wait of a write is {:.3} s, and {:.3} s during a save",
        server.name(),
        usual.as_secs_f64(),
        meanwhile.as_secs_f64()
    );

    let snapshot = folder.join("snapshot");
    let program = if server == Server::Etcd { etcdutl()? } else { server.binary()? };
    let restored = cluster.single_member("restored")?;
    let restoring = measure_command(&program, &restore_arguments(&program, &snapshot, &restored)?)?;
    std::fs::remove_dir_all(&restored.data_dir)?;
    // Both start on a directory of etcd: Quorate imports it.
    let starting = measure_start(server, &snapshot, cluster.single_member("started")?)?;
    Ok(vec![
        ("save with the whole history", history, SAVE),
        ("save after a compaction", compacted, SAVE),
        ("restore", restoring, RESTORE),
        ("start on the data of etcd", starting, RESTORE),
    ])
}

fn put(number: usize) -> PutRequest {
    // The order of writes differs from that of keys, and values cannot be compressed.
    let mut random = ChaCha8Rng::seed_from_u64(number as u64);
    let key = format!("{:016x}{number:048}", random.next_u64());
    let mut value = vec![0; VALUE_BYTES];
    random.fill_bytes(&mut value);
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

/// Measures a step of a running member, which uses `idle` bytes without it.
fn measure(
    pid: Pid,
    idle: u64,
    step: impl FnOnce() -> Result<(), Box<dyn Error>>,
) -> Result<Cost, Box<dyn Error>> {
    let pid = pid.as_raw().unsigned_abs();
    forget_peak(pid)?;
    let begun = Instant::now();
    step()?;
    let time = begun.elapsed();
    Ok(Cost { time, bytes: peak_bytes(pid)?.saturating_sub(idle) })
}

fn measure_command(program: &Path, arguments: &[&str]) -> Result<Cost, Box<dyn Error>> {
    let begun = Instant::now();
    let mut child =
        Command::new(program).args(arguments).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let mut bytes = 0;
    let status = loop {
        // A process that has ended has no memory.
        bytes = peak_bytes(child.id()).unwrap_or(0).max(bytes);
        match child.try_wait()? {
            Some(status) => break status,
            None => std::thread::park_timeout(POLL),
        }
    };
    let cost = Cost { time: begun.elapsed(), bytes };
    if status.success() { Ok(cost) } else { Err(format!("{arguments:?} ended with {status}").into()) }
}

/// Measures the first start on a directory that etcdutl has restored.
fn measure_start(server: Server, snapshot: &Path, mut member: Member) -> Result<Cost, Box<dyn Error>> {
    let etcdutl = etcdutl()?;
    measure_command(&etcdutl, &restore_arguments(&etcdutl, snapshot, &member)?)?;
    let begun = Instant::now();
    start(&mut member, server)?;
    let time = begun.elapsed();
    let peak = peak_bytes(member.pid().ok_or("the member does not run")?.as_raw().unsigned_abs())?;
    stop(&mut member)?;
    start(&mut member, server)?;
    Ok(Cost { time, bytes: peak.saturating_sub(member.resident_bytes()?) })
}
