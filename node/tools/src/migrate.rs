//! `quorate migrate --check`: finds the etcd of this machine, and prints what would go wrong if
//! Quorate started in its place. [`rehearsal`] has the checks. `quorate migrate --back` returns to etcd.

mod client_rules;
mod rehearsal;
mod way_back;

use crate::{
    client::Connection,
    output::{Outcome, print_line},
    snapshot::save::{RELEASES, quota_advice},
};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use quorate_config::Config;
use quorate_node::storage::keep_files_private;
use rehearsal::Findings;
use std::{
    env,
    ffi::{OsStr, OsString},
    fs, io,
    os::unix::{
        ffi::OsStrExt as _,
        fs::{MetadataExt as _, chroot},
    },
    path::{Path, PathBuf, absolute},
    process::ExitCode,
};
use way_back::{WayBack, WentBack};

#[derive(Args, Debug)]
pub struct Options {
    /// Change nothing, and list the problems of a start of Quorate with the flags and data of the etcd on this machine
    #[arg(long, required_unless_present = "back")]
    check: bool,
    /// Turn the data directory of this stopped member of Quorate into one of etcd, with all writes and the same IDs
    #[arg(long, value_name = "DATA-DIR", conflicts_with_all = ["check", "pid", "client_certs", "member_flags"])]
    back: Option<PathBuf>,
    /// With --back: the release of etcd (default: the release from before the switch)
    #[arg(long, value_name = "RELEASE", value_parser = RELEASES, conflicts_with = "check")]
    etcd_version: Option<String>,
    /// The process of etcd, if several run on this machine
    #[arg(long, conflicts_with = "member_flags")]
    pid: Option<u32>,
    /// Certificates of etcd's clients, in PEM, comma separated. Their keys are not needed
    #[arg(long, value_name = "FILES", value_delimiter = ',')]
    client_certs: Vec<PathBuf>,
    /// With --back: the directory of the write-ahead log, if the member ran with --wal-dir
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "check")]
    wal_dir: Option<PathBuf>,
    /// With --back: the file with the master keys, if the member ran with --encryption-key-file
    #[arg(long, value_name = "FILE", conflicts_with = "check")]
    encryption_key_file: Option<PathBuf>,
    /// With --back: accept that the files of etcd are readable, although the member encrypts its data
    #[arg(long, conflicts_with = "check")]
    unencrypted: bool,
    /// With --back: accept that etcd lacks the v2 keys and v2 users
    #[arg(long, conflicts_with = "check")]
    without_v2: bool,
    /// The flags that Quorate will get (default: the flags and variables of the running etcd)
    #[arg(last = true, value_name = "FLAGS")]
    member_flags: Vec<OsString>,
}

type Environment = Vec<(OsString, OsString)>;

pub async fn run(connection: &Connection, flags: Options) -> Outcome {
    if let Some(root) = &flags.back {
        return go_back(root, &flags);
    }
    // These files may be outside of etcd's container.
    let own = Some(&connection.cert).filter(|cert| !cert.is_empty()).map(PathBuf::from);
    let clients = flags
        .client_certs
        .into_iter()
        .chain(own)
        .map(|file| Ok((quorate_node::net::tls::files::chain(&file)?, file)));
    let clients = clients.collect::<Result<Vec<_>>>()?;
    let (arguments, environment) = if flags.member_flags.is_empty() {
        let pid = flags.pid.map_or_else(find_etcd, Ok)?;
        print_line(format_args!("checking a start of Quorate in the place of process {pid}"))?;
        enter(pid).map_err(|error| {
            let remedy = if error.kind() == io::ErrorKind::PermissionDenied {
                "; run this command as root"
            } else {
                ""
            };
            anyhow!("cannot inspect process {pid}: {error}{remedy}")
        })?
    } else {
        (flags.member_flags, env::vars_os().collect())
    };
    let Findings { problems, notes } = match Config::read(arguments, environment) {
        Ok(config) => rehearsal::rehearse(&config, &clients).await,
        Err(usage) => Findings {
            problems: vec![format!(
                "Quorate rejects the flags: {}",
                usage.message.lines().next().unwrap_or_default()
            )],
            notes: vec![
                "nothing else was checked. Give corrected flags: quorate migrate --check -- FLAGS".into(),
            ],
        },
    };
    problems.iter().try_for_each(|problem| print_line(format_args!("problem: {problem}")))?;
    notes.iter().try_for_each(|note| print_line(format_args!("note: {note}")))?;
    ensure!(problems.is_empty(), "do not stop etcd yet: solve each problem, and check again");
    print_line("no problem was found. Check the other members, too, each on its machine")?;
    Ok(ExitCode::SUCCESS)
}

fn go_back(root: &Path, flags: &Options) -> Outcome {
    ensure!(
        flags.encryption_key_file.is_none() || flags.unencrypted,
        "the member encrypts its data, but etcd cannot: add --unencrypted to write readable files"
    );
    keep_files_private();
    let way = WayBack {
        root,
        wal: flags.wal_dir.as_deref(),
        encryption_key_file: flags.encryption_key_file.as_deref(),
        release: flags.etcd_version.as_deref(),
        drops_v2: flags.without_v2,
    };
    match way.go()? {
        Some(WentBack { identity, term, revision, cluster_version, quotas }) => {
            if quotas > 0 {
                print_line(format_args!(
                    "etcd has no quotas for prefixes, so they stay behind: {quotas} will no longer apply"
                ))?;
            }
            print_line(format_args!(
                "{} now has the data of etcd {cluster_version}: member {} of cluster {}, term {term}, revision {revision}",
                root.display(),
                identity.member,
                identity.cluster
            ))?;
        }
        None => print_line(format_args!("completed the interrupted return to etcd in {}", root.display()))?,
    }
    let mut directories = format!("--data-dir={}", absolute(root)?.display());
    if let Some(wal) = &flags.wal_dir {
        directories += &format!(" --wal-dir={}", absolute(wal)?.display());
    }
    print_line(format_args!(
        "run this command for the other members, too, and then start etcd with {directories} and its other earlier flags"
    ))?;
    print_line(
        "if you have copied the data of etcd for the switch, never start etcd on the original: it lacks all later writes",
    )?;
    quota_advice(way.database_bytes()?).map(print_line).transpose()?;
    Ok(ExitCode::SUCCESS)
}

fn find_etcd() -> Result<u32> {
    let processes = fs::read_dir("/proc").context("cannot read /proc")?.flatten();
    let named =
        processes.filter(|process| fs::read(process.path().join("comm")).is_ok_and(|name| name == b"etcd\n"));
    let found: Vec<u32> = named.filter_map(|process| process.file_name().to_str()?.parse().ok()).collect();
    match found[..] {
        [pid] => Ok(pid),
        [] => bail!("no process on this machine is called etcd: give its --pid, or its flags after `--`"),
        _ => bail!("several processes are called etcd: choose one of {found:?} with --pid"),
    }
}

/// Returns the arguments and variables of a process. From now on, paths mean the same as for that process,
/// which may be in a container.
fn enter(pid: u32) -> io::Result<(Vec<OsString>, Environment)> {
    let process = PathBuf::from(format!("/proc/{pid}"));
    let words = |file| -> io::Result<Vec<OsString>> {
        let text = fs::read(process.join(file))?;
        let words = text.strip_suffix(b"\0").unwrap_or(&text).split(|byte| *byte == 0);
        Ok(words.map(|word| OsStr::from_bytes(word).to_owned()).collect())
    };
    let variable =
        |word: &OsString| word.to_str()?.split_once('=').map(|(name, value)| (name.into(), value.into()));
    let launch = (words("cmdline")?.split_off(1), words("environ")?.iter().filter_map(variable).collect());
    let identity = |path: PathBuf| fs::metadata(path).map(|found| (found.dev(), found.ino()));
    let shares =
        |part| io::Result::Ok(identity(process.join(part))? == identity(Path::new("/proc/self").join(part))?);
    if !shares("ns/net")? {
        return Err(io::Error::other(format!(
            "it has a network of its own; put `nsenter --net --target {pid}` before this command"
        )));
    }
    env::set_current_dir(process.join("cwd"))?;
    if !shares("ns/mnt")? || !shares("root")? {
        chroot(process.join("root"))?;
    }
    Ok(launch)
}
