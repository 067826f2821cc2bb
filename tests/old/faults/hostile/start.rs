//! Command lines and data directories with which a member must not start.

use super::{Claim, Fixture, Outcome, ended, rejected, require, require_parts};
use crate::harness::{
    process::{Cluster, Member, Server},
    programs,
};
use nix::sys::signal::Signal;
use sha1::{Digest, Sha1};
use std::{
    collections::BTreeMap,
    error::Error,
    fs,
    net::TcpListener,
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
    process::Command,
};

pub const CLAIMS: &[Claim] = &[
    ("an unknown flag is rejected with the most similar one", unknown_flag),
    ("positional arguments are rejected", positional_argument),
    ("setting an option as flag and variable is an error", flag_and_environment),
    ("a member missing in --initial-cluster is rejected", own_name_absent),
    ("joining without naming another member returns the right flag", joining),
    ("a busy client port is reported with its process", busy_port),
    ("a data directory that is a file is rejected", data_dir_is_a_file),
    ("a read-only data directory is rejected", data_dir_is_read_only),
    ("an unreadable data directory is rejected", data_dir_is_unreadable),
    ("an unreadable WAL segment is rejected", log_is_unreadable),
    ("a data directory with open permissions causes a warning", data_dir_is_open_to_others),
    ("data files are private regardless of the umask", data_is_private),
    ("a data directory in use by another process is rejected", data_dir_is_locked),
    ("etcd's data directory is rejected unchanged", data_dir_of_etcd),
    ("a start with too few file descriptors changes no data", too_few_descriptors),
    ("a member with data ignores changed initial flags", changed_flags),
    ("a founding member that lost its state recovers it by snapshot", founder_without_state),
    ("two of three members lose their states and recover without a leader", majority_without_state),
];

/// Makes the state store write its rows into many files.
const SMALL_BUDGET: &str = "67108864";
/// Range of descriptor limits: below it no program starts, above it every member serves.
const DESCRIPTORS_MIN: usize = 10;
const DESCRIPTORS_MAX: usize = 256;
/// An unprivileged user.
const NOBODY: u32 = 65534;

/// Starts a misconfigured member beside a healthy one. The misconfigured member must exit with these error
/// parts, and the healthy one must stay unharmed.
fn must_exit(
    prepare: impl FnOnce(&mut Fixture, &mut Member) -> Result<Vec<String>, Box<dyn Error>>,
    code: Option<i32>,
) -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    let mut single = fixture.cluster.single_member("single")?;
    let parts = prepare(&mut fixture, &mut single)?;
    single.start()?;
    let status = single.wait_end()?;
    let text = single.log_text()?;
    require(status.code().is_some_and(|found| found != 0 && code.is_none_or(|code| code == found)), || {
        format!("it ended with {status}: {text}")
    })?;
    require_parts(&text, &parts.iter().map(String::as_str).collect::<Vec<_>>())?;
    fixture.check_unharmed(&[0])
}

fn unknown_flag() -> Outcome {
    must_exit(
        |_, single| {
            single.arguments.push("--snapshot-coutn=5".into());
            Ok(vec!["--snapshot-coutn".into(), "--snapshot-count'".into()])
        },
        Some(2),
    )
}

fn positional_argument() -> Outcome {
    must_exit(
        |_, single| {
            single.arguments.push("surplus".into());
            Ok(vec!["\"surplus\" is not a valid flag".into()])
        },
        Some(1),
    )
}

fn flag_and_environment() -> Outcome {
    must_exit(
        |_, single| {
            single.environment.push(("ETCD_NAME".into(), "other".into()));
            Ok(vec!["conflicting environment variable \"ETCD_NAME\" is shadowed".into()])
        },
        Some(1),
    )
}

fn own_name_absent() -> Outcome {
    must_exit(
        |_, single| {
            single.set("--name", "nowhere");
            Ok(vec![
                "couldn't find local name".into(),
                "nowhere".into(),
                "in the initial cluster configuration".into(),
                "--initial-cluster".into(),
            ])
        },
        Some(1),
    )
}

fn joining() -> Outcome {
    must_exit(
        |_, single| {
            single.set("--initial-cluster-state", "existing");
            Ok(vec!["--initial-cluster lists no other member".into(), "--initial-cluster-state=new".into()])
        },
        Some(1),
    )
}

fn busy_port() -> Outcome {
    must_exit(
        |fixture, single| {
            let (address, pid) = (fixture.member().client.clone(), fixture.member().pid().ok_or("no pid")?);
            single.set("--listen-client-urls", &format!("http://{address}"));
            Ok(vec![address, "--listen-client-urls".into(), "already in use".into(), format!("pid {pid}")])
        },
        None,
    )?;
    // The process that holds the port is named even if it is no member.
    let fixture = Fixture::new(1, &[])?;
    let mut single = fixture.cluster.single_member("single")?;
    let holder = TcpListener::bind("127.0.0.1:0")?;
    single.set("--listen-peer-urls", &format!("http://{}", holder.local_addr()?));
    rejected(&mut single, &["--listen-peer-urls", "already in use", &format!("pid {}", std::process::id())])?;
    Ok(())
}

fn data_dir_is_a_file() -> Outcome {
    must_exit(
        |_, single| {
            fs::write(&single.data_dir, b"precious")?;
            Ok(vec![single.data_dir.display().to_string(), "is not a directory".into()])
        },
        None,
    )
}

/// Runs a member as an unprivileged user, unless the suite is unprivileged already.
fn without_rights(fixture: &Fixture, single: &mut Member) -> Result<(), Box<dyn Error>> {
    if !nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    // The unprivileged user needs access to the folder and to a copy of the binary.
    fs::set_permissions(fixture.cluster.folder(), fs::Permissions::from_mode(0o755))?;
    let copy = fixture.cluster.folder().join("quorate");
    // Copies with `cp`. If this process wrote the copy itself, one of its children could inherit the open
    // file, and a file that is open for writing cannot be executed.
    programs::output(Command::new("cp").arg(&single.binary).arg(&copy))?;
    single.binary = copy;
    single.wrapper =
        ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"].map(String::from).to_vec();
    Ok(())
}

fn change_owner(path: &Path) -> Outcome {
    if nix::unistd::geteuid().is_root() {
        chown(path, Some(NOBODY), Some(NOBODY))?;
    }
    Ok(())
}

fn data_dir_with_mode(mode: u32) -> Outcome {
    must_exit(
        |fixture, single| {
            without_rights(fixture, single)?;
            fs::create_dir(&single.data_dir)?;
            change_owner(&single.data_dir)?;
            fs::set_permissions(&single.data_dir, fs::Permissions::from_mode(mode))?;
            Ok(vec![single.data_dir.display().to_string(), "Permission denied".into()])
        },
        Some(1),
    )
}

fn data_dir_is_read_only() -> Outcome {
    data_dir_with_mode(0o500)
}

fn data_dir_is_unreadable() -> Outcome {
    data_dir_with_mode(0o300)
}

fn log_is_unreadable() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    fixture.member().kill()?;
    let mut unprivileged = fixture.cluster.members[0].clone_configuration("unprivileged");
    without_rights(&fixture, &mut unprivileged)?;
    let wal = fixture.member().data_dir.join("member/wal/0000000000000001.wal");
    for file in files(&fixture.member().data_dir)?.keys() {
        change_owner(file)?;
    }
    for folder in folders(&fixture.member().data_dir)? {
        change_owner(&folder)?;
    }
    fs::set_permissions(&wal, fs::Permissions::from_mode(0o000))?;
    rejected(&mut unprivileged, &["0000000000000001.wal", "Permission denied"])?;
    fs::set_permissions(&wal, fs::Permissions::from_mode(0o600))?;
    fixture.start_unharmed(0)
}

fn data_dir_is_open_to_others() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    for (mode, warned) in [(0o777, true), (0o770, true), (0o755, true), (0o700, false)] {
        fixture.member().kill()?;
        fs::set_permissions(&fixture.member().data_dir, fs::Permissions::from_mode(mode))?;
        fixture.start_unharmed(0)?;
        let text = fixture.member().log_text()?;
        require(text.contains("other users can read or change the data directory") == warned, || {
            format!("mode {mode:o}: {text}")
        })?;
    }
    Ok(())
}

fn data_is_private() -> Outcome {
    let mut fixture = Fixture::new(1, &["--snapshot-count=10"])?;
    let mut open = fixture.cluster.single_member("open")?;
    let wal = fixture.cluster.folder().join("open-wal");
    for folder in [&open.data_dir, &wal] {
        fs::create_dir(folder)?;
        fs::set_permissions(folder, fs::Permissions::from_mode(0o755))?;
    }
    open.set("--wal-dir", wal.to_str().ok_or("the folder is not UTF-8")?);
    open.wrapper = ["sh", "-c", "umask 0; exec \"$@\"", "sh"].map(String::from).to_vec();
    open.start()?;
    open.wait_ready()?;
    // A running member renames and deletes files while they are listed.
    open.kill()?;
    let files = files(&open.data_dir)?.into_keys().chain(files(&wal)?.into_keys());
    let made = folders(&open.data_dir)?.into_iter().filter(|folder| *folder != open.data_dir).chain(files);
    for path in made {
        let mode = fs::metadata(&path)?.permissions().mode() & 0o777;
        require(mode & 0o077 == 0, || format!("{} has mode {mode:o}", path.display()))?;
    }
    fixture.check_unharmed(&[0])
}

fn data_dir_is_locked() -> Outcome {
    must_exit(
        |fixture, single| {
            let (held, pid) =
                (fixture.member().data_dir.display().to_string(), fixture.member().pid().ok_or("no pid")?);
            single.set("--data-dir", &held);
            Ok(vec![held, "in use by another process".into(), format!("pid {pid}")])
        },
        Some(1),
    )
}

/// Starts the member with increasing descriptor limits until it serves. With few descriptors, the state store
/// may open but not be completely readable.
fn too_few_descriptors() -> Outcome {
    let mut fixture = Fixture::new(1, &["--memory-budget-bytes", SMALL_BUDGET])?;
    fixture.put_many(0, 600, 60_000)?;
    fixture.member().kill()?;
    let directory = fixture.member().data_dir.join("member");
    let states = || -> Result<Vec<PathBuf>, Box<dyn Error>> {
        let mut found =
            fs::read_dir(&directory)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
        found.sort();
        Ok(found)
    };
    let before = states()?;
    for limit in (DESCRIPTORS_MIN..DESCRIPTORS_MAX).step_by(3) {
        let mut limited = fixture.cluster.members[0].clone_configuration("limited");
        limited.wrapper = vec!["prlimit".into(), format!("--nofile={limit}")];
        limited.start()?;
        let serves = limited.wait_ready_or_end()?;
        require(states()? == before, || {
            format!("with {limit} descriptors the state was discarded: {:?}", states())
        })?;
        if serves {
            limited.kill()?;
            return fixture.start_unharmed(0);
        }
    }
    Err(format!("the member does not serve with {DESCRIPTORS_MAX} descriptors").into())
}

/// Flags that differ from the first start, as after a change of the host's address or name.
fn changed_flags() -> Outcome {
    let mut fixture = Fixture::new(1, &[])?;
    for (option, value) in [
        ("--initial-cluster-token", "another"),
        ("--initial-cluster", "nobody=http://127.0.0.1:1,other=http://127.0.0.1:2"),
        ("--initial-advertise-peer-urls", "http://127.0.0.1:3"),
        ("--name", "renamed"),
        ("--initial-cluster-state", "existing"),
    ] {
        fixture.member().kill()?;
        fixture.member().set(option, value);
        fixture.start_unharmed(0)?;
    }
    Ok(())
}

/// The founder's flags name no other member, and its log no longer contains every entry.
fn founder_without_state() -> Outcome {
    let mut fixture = Fixture::new(1, &["--snapshot-count", "100", "--snapshot-catchup-entries", "100"])?;
    let mut second = fixture.cluster.single_member("second")?;
    let printed = fixture.member().change_members(&[
        "member",
        "add",
        "second",
        &format!("--peer-urls=http://{}", second.peer),
    ])?;
    second.join(&printed)?;
    second.start()?;
    second.wait_ready()?;
    fixture.cluster.members.push(second);
    fixture.put_many(0, 1_300, 120_000)?;
    for lost in [0, 1] {
        let member = &mut fixture.cluster.members[lost];
        member.signal(Signal::SIGTERM)?;
        member.wait()?;
        delete_states(&member.data_dir)?;
        fixture.start_unharmed(lost)?;
        require(fixture.cluster.members[lost].log_text()?.contains("applied database snapshot"), || {
            "the member did not install a snapshot".into()
        })?;
    }
    Ok(())
}

/// The only member with a state has the shortest log, so it cannot be elected.
fn majority_without_state() -> Outcome {
    let mut fixture = Fixture::new(3, &["--snapshot-count", "100", "--snapshot-catchup-entries", "100"])?;
    fixture.put_many(0, 700, 120_000)?;
    let members = &mut fixture.cluster.members;
    members[0].signal(Signal::SIGTERM)?;
    members[0].wait()?;
    members[1].wait_ready()?;
    members[1].etcdctl(&["put", "last", "only in the logs of two members"])?;
    for member in &mut members[1..] {
        member.kill()?;
        delete_states(&member.data_dir)?;
    }
    fixture.cluster.start_all()?;
    for member in &fixture.cluster.members[1..] {
        require(member.log_text()?.contains("has lost its state"), || {
            format!("{} has rebuilt its state from its log, so the test proves nothing", member.name)
        })?;
    }
    let last = fixture.member().etcdctl(&["get", "last"])?;
    require(last.contains("only in the logs of two members"), || format!("the last write is lost: {last}"))
}

fn delete_states(data_dir: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(data_dir.join("member"))? {
        let path = entry?.path();
        if path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with("state")) {
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

/// All files below a folder, with digests of their contents.
pub fn files(folder: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>, Box<dyn Error>> {
    let mut found = BTreeMap::new();
    for folder in folders(folder)? {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.is_file() {
                let digest = Sha1::digest(fs::read(&path)?).to_vec();
                found.insert(path, digest);
            }
        }
    }
    Ok(found)
}

fn folders(folder: &Path) -> Result<Vec<PathBuf>, Box<dyn Error>> {
    let mut found = vec![folder.to_path_buf()];
    let mut next = 0;
    while next < found.len() {
        for entry in fs::read_dir(&found[next])? {
            let path = entry?.path();
            if path.is_dir() {
                found.push(path);
            }
        }
        next += 1;
    }
    Ok(found)
}

fn data_dir_of_etcd() -> Outcome {
    let mut etcd = Cluster::start(Server::Etcd, 1, &[])?;
    etcd.members[0].signal(Signal::SIGTERM)?;
    etcd.members[0].wait()?;
    let theirs = etcd.members[0].data_dir.clone();
    // Complete data is imported: the `backup` suite covers that.
    let (database, elsewhere) = (theirs.join("member/snap/db"), etcd.folder().join("db"));
    fs::rename(&database, &elsewhere)?;
    let (before, folders_before) = (files(&theirs)?, folders(&theirs)?);
    let mut fixture = Fixture::new(1, &[])?;
    let mut single = fixture.cluster.single_member("single")?;
    single.set("--data-dir", theirs.to_str().ok_or("not UTF-8")?);
    single.start()?;
    ended(
        &mut single,
        &[&theirs.display().to_string(), "only a part of the data of etcd", "nothing was changed"],
    )?;
    require(files(&theirs)? == before && folders(&theirs)? == folders_before, || {
        "etcd's data was changed".into()
    })?;
    fs::rename(&elsewhere, &database)?;
    etcd.members[0].start()?;
    etcd.members[0].wait_ready()?;
    fixture.check_unharmed(&[0])
}
