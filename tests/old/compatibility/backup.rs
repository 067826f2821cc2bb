//! Moves snapshots and data directories between real etcd and Quorate processes. All keys at every readable
//! revision, leases, users and roles must remain equal, and so must etcd's own hash.

mod large;
mod older;
mod tools;

use super::history;
use crate::harness::{
    checks,
    process::{Cluster, Member, Server},
    programs,
    sealed_log::MASTER_KEY_LINE,
};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::{
    error::Error,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

pub type Outcome = Result<(), Box<dyn Error>>;
pub type Claim = fn() -> Outcome;

const CLAIMS: &[(&str, Claim)] = &[
    (
        "quorate_starts_on_data_of_killed_older_releases",
        older::quorate_starts_on_data_of_killed_older_releases,
    ),
    ("quorate_answers_like_etcdutl", tools::quorate_answers_like_etcdutl),
    ("snapshots_move_from_etcd_to_quorate_and_back", snapshots_move_from_etcd_to_quorate_and_back),
    ("quorate_starts_on_the_data_of_a_stopped_etcd", || starts_on_data_of_etcd(Signal::SIGTERM, &[])),
    ("quorate_starts_on_the_data_of_a_killed_etcd", || {
        starts_on_data_of_etcd(Signal::SIGKILL, &CHANGES_ONLY_IN_WAL)
    }),
    ("quorate_starts_on_data_restored_by_etcdutl", quorate_starts_on_data_restored_by_etcdutl),
    ("quorate_imports_etcd_with_any_wal_dir", quorate_imports_etcd_with_any_wal_dir),
    ("a_snapshot_is_restored_with_encryption", a_snapshot_is_restored_with_encryption),
    ("saved_snapshots_are_private", saved_snapshots_are_private),
    (
        "three_members_restored_from_one_snapshot_form_a_cluster",
        three_members_restored_from_one_snapshot_form_a_cluster,
    ),
    ("data_of_a_running_etcd_is_rejected", data_of_a_running_etcd_is_rejected),
    ("a_changed_byte_in_a_snapshot_is_detected", a_changed_byte_in_a_snapshot_is_detected),
    ("a_restored_cluster_has_a_new_id", a_restored_cluster_has_a_new_id),
    ("a_restored_member_rejects_a_wrong_wal_dir", a_restored_member_rejects_a_wrong_wal_dir),
];

const ENCRYPTION: &str = "--encryption-key-file";
/// With these flags, etcd writes changes of keys only to its WAL.
const CHANGES_ONLY_IN_WAL: [&str; 2] = ["--backend-batch-interval=1h", "--backend-batch-limit=1000000"];
/// The first readable revision of the history that [`fill`] writes.
const COMPACTED: usize = 4;

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Save, restore and import a million keys instead, and print times and memory beside those of etcd.
    #[arg(long)]
    large: bool,
}

/// Checks all claims, or measures a large store.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    programs::etcd_tools()?;
    programs::quorate()?;
    if options.large {
        return large::run();
    }
    let check = |(name, claim): (&'static str, Claim)| {
        [claim().map(|()| name.to_owned()).map_err(|error| format!("{name}: {error}"))]
    };
    Ok(checks::run("backup", 2, CLAIMS.iter().chain(history::CLAIMS).copied(), check))
}

/// Writes a history with transactions, deletions, a compaction, leases, users and roles.
pub fn fill(member: &Member) -> Outcome {
    let run = |arguments: &[&str]| member.etcdctl(arguments);
    for (key, value) in [("a", "1"), ("a", "2"), ("b", "1")] {
        run(&["put", key, value])?;
    }
    run(&["del", "b"])?;
    run(&["compact", &COMPACTED.to_string()])?;
    for (key, is_revoked) in [("expired", true), ("leased", false)] {
        let granted = run(&["lease", "grant", "3600"])?;
        let lease = granted.split(' ').nth(1).ok_or("no lease")?;
        run(&["put", key, "1", "--lease", lease])?;
        if is_revoked {
            run(&["lease", "revoke", lease])?;
        }
    }
    transaction(member, "\nput t1 1\nput t2 2\ndel a\nput t3 3\n\n\n")?;
    run(&["role", "add", "reader"])?;
    run(&["role", "grant-permission", "reader", "readwrite", "--prefix=true", "t"])?;
    run(&["user", "add", "someone:secret"])?;
    run(&["user", "grant-role", "someone", "reader"])?;
    run(&["put", "late", "1"])?;
    run(&["del", "t1"])?;
    run(&["put", "long", &"7".repeat(100_000)])?;
    Ok(())
}

fn transaction(member: &Member, text: &str) -> Outcome {
    let mut etcdctl = Command::new(programs::etcd_tools()?.join("etcdctl"));
    let mut running = etcdctl
        .args(["--endpoints", &member.client, "txn"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    std::io::Write::write_all(&mut running.stdin.take().ok_or("no input")?, text.as_bytes())?;
    if running.wait()?.success() { Ok(()) } else { Err("etcdctl txn failed".into()) }
}

/// Returns everything that clients can read from a member, without the headers of the responses.
fn content(member: &Member) -> Result<Vec<Value>, Box<dyn Error>> {
    let read = |arguments: &[&str]| -> Result<Value, Box<dyn Error>> {
        let mut response: Value =
            serde_json::from_str(&member.etcdctl(&[arguments, &["-w", "json"]].concat())?)?;
        let object = response.as_object_mut().ok_or("no object")?;
        // Some responses have the fields of the header at their top level.
        for field in ["header", "cluster_id", "member_id", "revision", "raft_term"] {
            object.remove(field);
        }
        Ok(response)
    };
    let status: Value = serde_json::from_str(&member.etcdctl(&["endpoint", "status", "-w", "json"])?)?;
    let revision = usize::try_from(status[0]["Status"]["header"]["revision"].as_u64().ok_or("no revision")?)?;
    let mut content = vec![Value::from(revision)];
    for revision in COMPACTED..=revision {
        content.push(
            read(&["get", "", "--prefix", "--rev", &revision.to_string()])
                .unwrap_or_else(|error| error.to_string().into()),
        );
    }
    for arguments in
        [&["lease", "list"][..], &["user", "list"], &["user", "get", "someone"], &["role", "get", "reader"]]
    {
        content.push(read(arguments)?);
    }
    Ok(content)
}

fn require_equal(what: &str, expected: &[Value], found: &[Value]) -> Outcome {
    match expected.iter().zip(found).find(|(expected, found)| expected != found) {
        Some((expected, found)) => Err(format!("{what}: expected {expected}, found {found}").into()),
        None if expected.len() == found.len() => Ok(()),
        None => Err(format!("{what}: expected {} parts, found {}", expected.len(), found.len()).into()),
    }
}

/// Runs a program and returns its output.
pub fn tool(program: &Path, arguments: &[&str]) -> Result<String, Box<dyn Error>> {
    let output = Command::new(program).args(arguments).output()?;
    if output.status.success() {
        return Ok(String::from_utf8(output.stdout)?);
    }
    Err(format!(
        "{} {}: {}",
        program.display(),
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    )
    .into())
}

pub fn text(path: &Path) -> Result<&str, Box<dyn Error>> {
    path.to_str().ok_or_else(|| "a path is not UTF-8".into())
}

pub fn etcdutl() -> Result<PathBuf, Box<dyn Error>> {
    Ok(programs::etcd_tools()?.join("etcdutl"))
}

/// etcd's hashes of the keys in a snapshot of [`fill`], at several revisions; 0 is the newest. etcdutl writes
/// to the file, so it gets a copy.
fn hash(snapshot: &Path) -> Result<String, Box<dyn Error>> {
    let copy = snapshot.with_extension("copy");
    std::fs::copy(snapshot, &copy)?;
    let at = |revision| tool(&etcdutl()?, &["hashkv", text(&copy)?, "--rev", revision]);
    ["5", "7", "9", "0"].into_iter().map(at).collect()
}

pub fn save(member: &Member, folder: &Path, name: &str) -> Result<PathBuf, Box<dyn Error>> {
    let path = folder.join(name);
    member.etcdctl(&["snapshot", "save", text(&path)?])?;
    Ok(path)
}

/// Restores a snapshot into the data directory of a member, with the flags of the member.
pub fn restore(program: &Path, snapshot: &Path, member: &Member) -> Outcome {
    tool(program, &restore_arguments(program, snapshot, member)?).map(drop)
}

pub fn restore_arguments<'a>(
    program: &Path,
    snapshot: &'a Path,
    member: &'a Member,
) -> Result<Vec<&'a str>, Box<dyn Error>> {
    let mut arguments = vec!["snapshot", "restore", text(snapshot)?];
    for option in ["--name", "--data-dir", "--initial-cluster", "--initial-advertise-peer-urls"] {
        let at =
            member.arguments.iter().position(|argument| argument == option).ok_or("a flag is missing")?;
        arguments.extend([option, &member.arguments[at + 1]]);
    }
    // Only Quorate can encrypt.
    for option in ["--wal-dir", ENCRYPTION] {
        if let Some(at) = member.arguments.iter().position(|argument| argument == option)
            && (option != ENCRYPTION || *program == Server::Quorate.binary()?)
        {
            arguments.extend([option, &member.arguments[at + 1]]);
        }
    }
    Ok(arguments)
}

pub fn start(member: &mut Member, server: Server) -> Outcome {
    member.binary = server.binary()?;
    member.start()?;
    member.wait_ready()
}

fn stop(member: &mut Member) -> Outcome {
    member.signal(Signal::SIGTERM)?;
    member.wait_end()?;
    Ok(())
}

fn snapshots_move_from_etcd_to_quorate_and_back() -> Outcome {
    let cluster = Cluster::start(Server::Etcd, 1, &[])?;
    fill(&cluster.members[0])?;
    let expected = content(&cluster.members[0])?;
    let first = save(&cluster.members[0], cluster.folder(), "first")?;

    let mut quorate = cluster.single_member("quorate")?;
    restore(&Server::Quorate.binary()?, &first, &quorate)?;
    start(&mut quorate, Server::Quorate)?;
    require_equal("quorate after the restore", &expected, &content(&quorate)?)?;
    let second = save(&quorate, cluster.folder(), "second")?;
    let (before, after) = (hash(&first)?, hash(&second)?);
    if before != after {
        return Err(format!("etcdutl hashkv: {before} before, {after} after").into());
    }
    let status = ["snapshot", "status", text(&second)?, "-w", "json"];
    let (ours, theirs) = (tool(&Server::Quorate.binary()?, &status)?, tool(&etcdutl()?, &status)?);
    if ours != theirs {
        return Err(format!("snapshot status: {ours} from quorate, {theirs} from etcdutl").into());
    }
    // The order of the changes in a revision must survive a restart.
    stop(&mut quorate)?;
    start(&mut quorate, Server::Quorate)?;
    let restarted = hash(&save(&quorate, cluster.folder(), "restarted")?)?;
    if before != restarted {
        return Err(format!("etcdutl hashkv: {before} before, {restarted} after a restart").into());
    }

    let mut etcd = cluster.single_member("etcd")?;
    restore(&etcdutl()?, &second, &etcd)?;
    start(&mut etcd, Server::Etcd)?;
    require_equal("etcd after the restore", &expected, &content(&etcd)?)?;
    etcd.etcdctl(&["put", "after", "1"]).map(drop)
}

/// Ends etcd with a signal, and starts Quorate with the same flags and files.
fn starts_on_data_of_etcd(signal: Signal, flags: &[&str]) -> Outcome {
    let mut cluster = Cluster::start(Server::Etcd, 1, flags)?;
    let member = &mut cluster.members[0];
    fill(member)?;
    let expected = content(member)?;
    let ids = member.etcdctl(&["member", "list"])?;
    member.signal(signal)?;
    member.wait_end()?;
    for flag in flags {
        member.arguments.retain(|argument| argument.as_str() != *flag);
    }
    start(member, Server::Quorate)?;
    require_equal("quorate on the data of etcd", &expected, &content(member)?)?;
    let after = member.etcdctl(&["member", "list"])?;
    if ids != after {
        return Err(format!("member list: {ids} before, {after} after").into());
    }
    member.etcdctl(&["put", "after", "1"])?;
    // The files are imported only once, so later writes must remain.
    member.kill()?;
    start(member, Server::Quorate)?;
    let written = member.etcdctl(&["get", "after", "--print-value-only"])?;
    if written.trim() != "1" {
        return Err(format!("after a restart: {written:?}").into());
    }
    // Quorate keeps the original files, so etcd can start on them again.
    stop(member)?;
    std::fs::rename(member.data_dir.join("member"), member.data_dir.join("member.quorate"))?;
    std::fs::rename(member.data_dir.join("member.etcd"), member.data_dir.join("member"))?;
    start(member, Server::Etcd)?;
    require_equal("etcd on its own files again", &expected, &content(member)?)
}

/// Tries two values of `--wal-dir`: a separate directory, and the path of the default directory.
fn quorate_imports_etcd_with_any_wal_dir() -> Outcome {
    let source = Cluster::start(Server::Etcd, 1, &[])?;
    fill(&source.members[0])?;
    let expected = content(&source.members[0])?;
    let snapshot = save(&source.members[0], source.folder(), "snapshot")?;
    for (name, wal_dir) in [("separate", "separate-wal"), ("default", "default/member/wal")] {
        for program in [etcdutl()?, Server::Quorate.binary()?] {
            let mut member = source.single_member(name)?;
            member.set("--wal-dir", text(&source.folder().join(wal_dir))?);
            restore(&program, &snapshot, &member)?;
            // The second start finds the files of the first one.
            for _ in 0..2 {
                start(&mut member, Server::Quorate)?;
                require_equal(wal_dir, &expected, &content(&member)?)?;
                stop(&mut member)?;
            }
            if wal_dir == "separate-wal" && program == etcdutl()? {
                return_to_etcd(&mut member, &source.folder().join(wal_dir), &expected)?;
            }
            for directory in [member.data_dir.clone(), source.folder().join("separate-wal")] {
                if directory.exists() {
                    std::fs::remove_dir_all(directory)?;
                }
            }
        }
    }
    Ok(())
}

/// Puts etcd's files back, starts etcd, and then Quorate again, which must not read its own old log.
fn return_to_etcd(member: &mut Member, wal: &Path, expected: &[Value]) -> Outcome {
    std::fs::remove_dir_all(member.data_dir.join("member"))?;
    std::fs::rename(member.data_dir.join("member.etcd"), member.data_dir.join("member"))?;
    for file in std::fs::read_dir(wal.join("aside-etcd"))? {
        let file = file?;
        std::fs::rename(file.path(), wal.join(file.file_name()))?;
    }
    member.start()?;
    let status = member.wait_end()?;
    if status.success() || !member.log_text()?.contains("has the log of an earlier member of Quorate") {
        return Err(format!("quorate ended with {status} beside an old log").into());
    }
    for file in std::fs::read_dir(wal)? {
        let file = file?;
        if !file.file_name().to_string_lossy().contains('-') {
            std::fs::remove_file(file.path())?;
        }
    }
    for server in [Server::Etcd, Server::Quorate] {
        start(member, server)?;
        require_equal("after the return to etcd", expected, &content(member)?)?;
        stop(member)?;
    }
    Ok(())
}

fn a_snapshot_is_restored_with_encryption() -> Outcome {
    let source = Cluster::start(Server::Quorate, 1, &[])?;
    fill(&source.members[0])?;
    let expected = content(&source.members[0])?;
    let snapshot = save(&source.members[0], source.folder(), "snapshot")?;
    let keys = source.folder().join("keys");
    std::fs::write(&keys, MASTER_KEY_LINE)?;
    let mut restored = source.single_member("restored")?;
    restored.set(ENCRYPTION, text(&keys)?);
    restore(&Server::Quorate.binary()?, &snapshot, &restored)?;
    start(&mut restored, Server::Quorate)?;
    require_equal("an encrypted member", &expected, &content(&restored)?)
}

fn saved_snapshots_are_private() -> Outcome {
    let cluster = Cluster::start(Server::Quorate, 1, &[])?;
    let snapshot = cluster.folder().join("snapshot");
    tool(
        &Server::Quorate.binary()?,
        &["--endpoints", &cluster.members[0].client, "snapshot", "save", text(&snapshot)?],
    )?;
    let mode = std::fs::metadata(&snapshot)?.permissions().mode() & 0o777;
    if mode == 0o600 { Ok(()) } else { Err(format!("the snapshot has mode {mode:o}").into()) }
}

fn quorate_starts_on_data_restored_by_etcdutl() -> Outcome {
    let cluster = Cluster::start(Server::Etcd, 1, &[])?;
    fill(&cluster.members[0])?;
    let expected = content(&cluster.members[0])?;
    let snapshot = save(&cluster.members[0], cluster.folder(), "snapshot")?;
    let mut restored = cluster.single_member("restored")?;
    restore(&etcdutl()?, &snapshot, &restored)?;
    start(&mut restored, Server::Quorate)?;
    require_equal("quorate on data restored by etcdutl", &expected, &content(&restored)?)?;
    let again = save(&restored, cluster.folder(), "again")?;
    require_equal("etcdutl hashkv", &[hash(&snapshot)?.into()], &[hash(&again)?.into()])
}

fn three_members_restored_from_one_snapshot_form_a_cluster() -> Outcome {
    let source = Cluster::start(Server::Etcd, 1, &[])?;
    fill(&source.members[0])?;
    let expected = content(&source.members[0])?;
    let snapshot = save(&source.members[0], source.folder(), "snapshot")?;
    for program in [etcdutl()?, Server::Quorate.binary()?] {
        let sites = crate::harness::process::Site::on_loopback(3)?;
        let mut cluster = Cluster::prepare(Server::Quorate, sites, &[])?;
        for member in &cluster.members {
            restore(&program, &snapshot, member)?;
        }
        cluster.start_all()?;
        cluster.members[0].etcdctl(&["put", "after", "1"])?;
        for member in &cluster.members {
            let found = content(member)?;
            require_equal(
                "a member of three",
                &expected[1..expected.len() - 4],
                &found[1..expected.len() - 4],
            )?;
            let written = member.etcdctl(&["get", "after", "--print-value-only"])?;
            if written.trim() != "1" {
                return Err(
                    format!("a write through one member is not read through another: {written:?}").into()
                );
            }
        }
    }
    Ok(())
}

fn data_of_a_running_etcd_is_rejected() -> Outcome {
    let cluster = Cluster::start(Server::Etcd, 1, &[])?;
    let mut second = cluster.single_member("second")?;
    second.set("--data-dir", text(&cluster.members[0].data_dir)?);
    second.binary = Server::Quorate.binary()?;
    second.start()?;
    let status = second.wait_end()?;
    let log = second.log_text()?;
    if status.success() || !log.contains("is in use by a running etcd") {
        return Err(format!("quorate ended with {status}: {log}").into());
    }
    cluster.members[0].etcdctl(&["put", "unharmed", "1"]).map(drop)
}

fn a_changed_byte_in_a_snapshot_is_detected() -> Outcome {
    let cluster = Cluster::start(Server::Quorate, 1, &[])?;
    fill(&cluster.members[0])?;
    let snapshot = save(&cluster.members[0], cluster.folder(), "snapshot")?;
    let mut bytes = std::fs::read(&snapshot)?;
    let place = bytes.len() / 2;
    bytes[place] ^= 1;
    std::fs::write(&snapshot, bytes)?;
    let quorate = Server::Quorate.binary()?;
    let restored = cluster.single_member("restored")?;
    for outcome in [
        tool(&quorate, &["snapshot", "status", text(&snapshot)?]).map(drop),
        restore(&quorate, &snapshot, &restored),
    ] {
        match outcome {
            Err(error) if error.to_string().contains("SHA-256 mismatch") => {}
            other => return Err(format!("expected a mismatch, found {other:?}").into()),
        }
    }
    if restored.data_dir.exists() { Err("a failed restore has left a data directory".into()) } else { Ok(()) }
}

fn a_restored_cluster_has_a_new_id() -> Outcome {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[])?;
    let snapshot = save(&cluster.members[0], cluster.folder(), "snapshot")?;
    let id = |member: &Member| -> Result<Value, Box<dyn Error>> {
        let found: Value = serde_json::from_str(&member.etcdctl(&["get", "a", "-w", "json"])?)?;
        Ok(found["header"]["cluster_id"].clone())
    };
    let member = &mut cluster.members[0];
    let old = id(member)?;
    member.kill()?;
    std::fs::remove_dir_all(&member.data_dir)?;
    restore(&Server::Quorate.binary()?, &snapshot, member)?;
    start(member, Server::Quorate)?;
    if id(member)? == old { Err(format!("both clusters have the ID {old}").into()) } else { Ok(()) }
}

fn a_restored_member_rejects_a_wrong_wal_dir() -> Outcome {
    let cluster = Cluster::start(Server::Quorate, 1, &[])?;
    let snapshot = save(&cluster.members[0], cluster.folder(), "snapshot")?;
    let mut member = cluster.single_member("restored")?;
    restore(&Server::Quorate.binary()?, &snapshot, &member)?;
    member.set("--wal-dir", text(&cluster.folder().join("elsewhere"))?);
    member.start()?;
    if member.wait_ready_or_end()? || !member.log_text()?.contains("check --wal-dir") {
        return Err(format!("the member did not miss its log: {}", member.log_text()?).into());
    }
    member.unset("--wal-dir");
    start(&mut member, Server::Quorate)
}
