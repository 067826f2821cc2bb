//! Encryption at rest: contents of data directories, rotation of master keys under load, and missing or wrong
//! keys.

use crate::harness::{
    checks,
    process::{Cluster, Member, Server, Site},
    sealed_log::MASTER_KEY_LINE,
};
use quorate_web::proto::etcdserverpb::{PutRequest, kv_client::KvClient};
use std::{
    error::Error,
    fs,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// Number of claims checked in parallel.
const WORKERS: usize = 4;
/// Time limit for every expected event.
const LIMIT: Duration = Duration::from_secs(60);
const FLAG: &str = "--encryption-key-file";
/// Two further master keys, as lines of the key file.
const OTHERS: [&str; 2] = [
    "second CAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAg=\n",
    "third CQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQk=\n",
];
const KEY: &str = "a-key-that-is-known";
const VALUE: &str = "a-value-that-is-known";
const PASSWORD: &str = "a-password-that-is-known";
/// Prefix of password hashes.
const HASH: &str = "$2b$";
/// Offset of a byte in the body of a segment's first record.
const FIRST_BODY: usize = 4608 + 50;
const WRITERS: usize = 8;
/// Minimum number of acknowledged writes between two key changes.
const WRITES: u64 = 200;

type Outcome = Result<(), Box<dyn Error>>;
type Claim = (&'static str, fn() -> Outcome);

const CLAIMS: [Claim; 4] = [
    ("master keys are rotated under load without failed requests", other_master_keys),
    ("values, passwords and hashes are encrypted on disk", nothing_in_the_clear),
    ("missing and wrong master keys return clear errors", wrong_keys),
    ("a flipped bit in an encrypted WAL is reported with file and offset", flipped_bit),
];

/// Checks every claim; prints each result and the totals.
pub fn run() -> Result<bool, Box<dyn Error>> {
    Server::Quorate.binary()?;
    Ok(checks::run("encryption", WORKERS, CLAIMS.iter(), |(name, claim)| {
        [claim().map(|()| (*name).to_owned()).map_err(|error| format!("{name}: {error}"))]
    }))
}

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Outcome {
    if holds { Ok(()) } else { Err(otherwise().into()) }
}

/// Configures one member without starting it, and returns the path of its master key file. Without `lines`,
/// the member does not encrypt.
fn prepare(lines: &str) -> Result<(Cluster, String), Box<dyn Error>> {
    let mut cluster = Cluster::prepare(Server::Quorate, Site::on_loopback(1)?, &[])?;
    let keys = cluster.folder().join("keys").display().to_string();
    fs::write(&keys, lines)?;
    match lines {
        "" => cluster.members[0].unset(FLAG),
        _ => cluster.members[0].set(FLAG, &keys),
    }
    Ok((cluster, keys))
}

fn restart(member: &mut Member) -> Outcome {
    if member.pid().is_some() {
        member.kill()?;
    }
    member.start()?;
    member.wait_ready()
}

/// Number of files below a directory that contain a text.
fn holding(directory: &Path, text: &str) -> std::io::Result<usize> {
    let mut found = 0;
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        found += if path.is_dir() {
            holding(&path, text)?
        } else {
            usize::from(fs::read(&path)?.windows(text.len()).any(|part| part == text.as_bytes()))
        };
    }
    Ok(found)
}

fn nothing_in_the_clear() -> Outcome {
    for (lines, is_encrypted) in [("", false), (MASTER_KEY_LINE, true)] {
        let (mut cluster, _) = prepare(lines)?;
        let member = &mut cluster.members[0];
        restart(member)?;
        for _ in 0..3 {
            member.etcdctl(&["put", KEY, VALUE])?;
        }
        member.etcdctl(&["user", "add", &format!("ann:{PASSWORD}")])?;
        // The data is first in the log and in new rows, then in compacted rows, then in rows that a restart
        // has written.
        for step in ["written", "compacted", "written again"] {
            match step {
                "compacted" => drop(member.etcdctl(&["compact", "--physical", "4"])?),
                _ => drop(member.etcdctl(&["put", KEY, VALUE])?),
            }
            restart(member)?;
            let got = member.etcdctl(&["get", KEY, "--print-value-only"])?;
            require(got.trim() == VALUE, || format!("{step}: {got:?}"))?;
            let files = |text| holding(&member.data_dir, text);
            let (values, hashes, passwords) = (files(VALUE)?, files(HASH)?, files(PASSWORD)?);
            require(passwords == 0, || format!("{step}: {passwords} files contain a password"))?;
            require((values == 0 && hashes == 0) == is_encrypted, || {
                format!("{step}, encrypted: {is_encrypted}: {values} files contain a value, {hashes} a hash")
            })?;
            let keys = holding(&member.data_dir.join("member/wal"), KEY)?;
            require((keys == 0) == is_encrypted, || {
                format!("{step}, encrypted: {is_encrypted}: {keys} WAL files contain a key")
            })?;
        }
    }
    Ok(())
}

/// Writes until `over` is set or a request fails.
async fn write(member: &str, acknowledged: &AtomicU64, over: &AtomicBool) -> Result<(), String> {
    let mut client =
        KvClient::connect(format!("http://{member}")).await.map_err(|error| error.to_string())?;
    while !over.load(Ordering::Relaxed) {
        let request = PutRequest { key: KEY.into(), value: VALUE.into(), ..PutRequest::default() };
        client.put(request).await.map_err(|status| status.to_string())?;
        acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

fn other_master_keys() -> Outcome {
    let (mut cluster, keys) = prepare(MASTER_KEY_LINE)?;
    restart(&mut cluster.members[0])?;
    let member = &cluster.members[0];
    let (acknowledged, over) = (AtomicU64::new(0), AtomicBool::new(false));
    let changed = || -> Outcome {
        let mut before = MASTER_KEY_LINE;
        for line in OTHERS {
            let enough = acknowledged.load(Ordering::Relaxed) + WRITES;
            fs::write(&keys, format!("{line}{before}"))?;
            let taken_up = format!("\"master-key\":\"{}\"", line.split(' ').next().unwrap_or_default());
            let deadline = Instant::now() + LIMIT;
            while !member.log_text()?.contains(&taken_up) || acknowledged.load(Ordering::Relaxed) < enough {
                require(Instant::now() < deadline, || {
                    format!(
                        "{taken_up} is not in the log, or writes make no progress: {:?}",
                        member.log_text()
                    )
                })?;
                std::thread::park_timeout(Duration::from_millis(20));
            }
            fs::write(&keys, line)?;
            before = line;
        }
        Ok(())
    };
    let runtime = tokio::runtime::Runtime::new()?;
    std::thread::scope(|scope| -> Outcome {
        let writers: Vec<_> = (0..WRITERS)
            .map(|_| scope.spawn(|| runtime.block_on(write(&member.client, &acknowledged, &over))))
            .collect();
        let changed = changed();
        over.store(true, Ordering::Relaxed);
        for writer in writers {
            writer
                .join()
                .map_err(|_| "a writer panicked")?
                .map_err(|error| format!("a request failed: {error}"))?;
        }
        changed
    })?;
    let member = &mut cluster.members[0];
    restart(member)?;
    let versions = member.etcdctl(&["get", KEY, "-w", "fields"])?;
    let version = format!("\"Version\" : {}", acknowledged.load(Ordering::Relaxed));
    require(versions.contains(&version), || format!("not {version}: {versions}"))?;
    fs::write(&keys, MASTER_KEY_LINE)?;
    rejected(member, &["has no master key that decrypts", "third"])
}

/// Starts a member that must exit with an error containing these parts.
fn rejected(member: &mut Member, said: &[&str]) -> Outcome {
    if member.pid().is_some() {
        member.kill()?;
    }
    member.start()?;
    let status = member.wait_end()?;
    let log = member.log_text()?;
    require(!status.success() && said.iter().all(|part| log.contains(part)), || {
        format!("the member exited with {status}; expected {said:?} in its log: {log}")
    })
}

fn flipped_bit() -> Outcome {
    let (mut cluster, _) = prepare(MASTER_KEY_LINE)?;
    let member = &mut cluster.members[0];
    // The second start records that the data of the first is synced.
    for _ in 0..2 {
        restart(member)?;
        member.etcdctl(&["put", KEY, VALUE])?;
    }
    member.kill()?;
    let segment = member.data_dir.join("member/wal/0000000000000001.wal");
    let whole = fs::read(&segment)?;
    let mut flipped = whole.clone();
    flipped[FIRST_BODY] ^= 1;
    fs::write(&segment, flipped)?;
    rejected(member, &["0000000000000001.wal is corrupt at offset 4608"])?;
    fs::write(&segment, whole)?;
    restart(member)?;
    let value = member.etcdctl(&["get", KEY, "--print-value-only"])?;
    require(value.trim() == VALUE, || format!("{value:?}"))
}

fn wrong_keys() -> Outcome {
    let (mut cluster, keys) = prepare(MASTER_KEY_LINE)?;
    let member = &mut cluster.members[0];
    restart(member)?;
    member.etcdctl(&["put", KEY, VALUE])?;
    member.unset(FLAG);
    rejected(member, &["is encrypted", FLAG, "suites"])?;
    member.set(FLAG, &keys);
    fs::write(&keys, OTHERS[0])?;
    rejected(member, &["has no master key that decrypts", "suites"])?;
    fs::write(&keys, "second tooshort\n")?;
    rejected(member, &["line 1 must be a name and 32 bytes in base64"])?;
    let key = member.data_dir.join("member/key");
    let aside = key.with_extension("aside");
    fs::write(&keys, MASTER_KEY_LINE)?;
    fs::rename(&key, &aside)?;
    rejected(member, &["member/key is missing", "restore this file"])?;
    member.unset(FLAG);
    rejected(member, &["is encrypted, but the data directory has no key"])?;
    member.set(FLAG, &keys);
    fs::rename(&aside, &key)?;
    restart(member)?;
    let value = member.etcdctl(&["get", KEY, "--print-value-only"])?;
    require(value.trim() == VALUE, || format!("{value:?}"))?;

    let (mut cluster, keys) = prepare("")?;
    let member = &mut cluster.members[0];
    restart(member)?;
    member.etcdctl(&["put", KEY, VALUE])?;
    fs::write(&keys, MASTER_KEY_LINE)?;
    member.set(FLAG, &keys);
    rejected(member, &["the data directory has no data key", "start it with an empty data directory"])?;
    member.unset(FLAG);
    restart(member)
}
