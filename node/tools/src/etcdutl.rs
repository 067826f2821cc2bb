//! `quorate`, started by the name `etcdutl` or `etcdctl`: the commands with which deployment tools check and
//! restore snapshots. Flags, output and exit codes are those of etcd's tools.

use crate::{
    output::{print_completions, print_line, report},
    snapshot::{
        format::Format,
        hashkv,
        restore::{self, BadFlags},
        status,
    },
};
use anyhow::{Result, bail, ensure};
use clap::{
    CommandFactory as _, Parser, Subcommand, ValueEnum as _,
    error::{ContextKind, ContextValue, ErrorKind},
};
use quorate_config::flags::ETCD_VERSION;
use quorate_node::storage::{data_dir, keep_files_private};
use std::{ffi::OsString, path::PathBuf, process::ExitCode};

/// Exit codes of etcd's tools.
const FAILED: u8 = 1;
const BAD_FORMAT: u8 = 4;
const BAD_ARGUMENTS: u8 = 128;
/// The commands, to find the first of them among flags.
const COMMANDS: [&str; 7] = ["snapshot", "hashkv", "defrag", "migrate", "version", "completion", "help"];

/// Checks and restores snapshots without a running member
#[derive(Parser, Debug)]
#[command(name = "etcdutl")]
struct Arguments {
    /// Output format: simple, fields, json or table
    #[arg(short, long, global = true, value_name = "FORMAT", default_value = "simple")]
    write_out: String,
    /// Ignored: no command waits for a lock
    #[arg(long, global = true, value_name = "DURATION")]
    timeout: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Check and restore snapshots
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Print etcd's hash of the keys in a snapshot, without changing the file
    Hashkv(hashkv::Options),
    /// Do nothing, because Quorate reclaims space automatically
    Defrag {
        /// Data directory of a stopped member
        #[arg(long, value_name = "DIRECTORY")]
        data_dir: PathBuf,
    },
    /// Check whether a release of etcd can use a data directory
    Migrate {
        /// Data directory of a stopped member
        #[arg(long, value_name = "DIRECTORY")]
        data_dir: PathBuf,
        /// Release of etcd, such as 3.7
        #[arg(long, value_name = "VERSION")]
        target_version: String,
        /// Ignored
        #[arg(long)]
        force: bool,
    },
    /// Print the version
    Version,
    /// Print the completion script for a shell
    Completion {
        /// Name of the shell
        shell: clap_complete::Shell,
    },
}

#[derive(Subcommand, Debug)]
enum Snapshot {
    /// Verify a snapshot and print a summary
    Status(status::Options),
    /// Create the data directory of a new member from a snapshot
    Restore {
        #[command(flatten)]
        options: restore::Options,
        /// Ignored: Quorate does not map the file into memory
        #[arg(long, value_name = "BYTES")]
        initial_memory_map_size: Option<u64>,
    },
}

/// Runs a command if the program was started by the name of one of etcd's tools.
#[must_use]
pub fn run(arguments: &[OsString]) -> Option<ExitCode> {
    let name = std::path::Path::new(arguments.first()?).file_name()?.to_str()?;
    let ordered = commands_first(arguments);
    let command = ordered.get(1).and_then(|command| command.to_str());
    match (name, command, ordered.get(2).and_then(|command| command.to_str())) {
        ("etcdutl", ..) | ("etcdctl", Some("version"), _) => {}
        // `quorate snapshot` has the same connection flags as etcdctl.
        ("etcdctl", Some("snapshot"), _) => return super::run(&ordered),
        ("etcdctl", ..) => {
            report(
                "Error: Quorate has only the commands `snapshot` and `version` of etcdctl; install etcd's \
                 etcdctl for all others",
            );
            return Some(ExitCode::from(FAILED));
        }
        _ => return None,
    }
    let parsed = match Arguments::try_parse_from(&ordered) {
        Ok(parsed) => parsed,
        Err(usage) if !usage.use_stderr() => {
            let _ = usage.print();
            return Some(ExitCode::SUCCESS);
        }
        Err(usage) => {
            report(&usage);
            return Some(ExitCode::from(exit_code(&usage, command == Some("snapshot"))));
        }
    };
    Some(match perform(parsed) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report(format_args!("Error: {error:#}"));
            ExitCode::from(match (error.is::<BadFlags>(), error.is::<BadFormat>()) {
                (true, _) => BAD_ARGUMENTS,
                (_, true) => BAD_FORMAT,
                _ => FAILED,
            })
        }
    })
}

/// Moves flags from before the command to the end of the arguments, because etcd's tools also accept the
/// flags of a command before its name. All such flags take a value.
fn commands_first(arguments: &[OsString]) -> Vec<OsString> {
    let is_value = |at: usize| {
        arguments[at - 1].to_str().is_some_and(|flag| flag.starts_with('-') && !flag.contains('='))
    };
    let is_command = |at: &usize| {
        arguments[*at].to_str().is_some_and(|name| COMMANDS.contains(&name)) && (*at == 1 || !is_value(*at))
    };
    let mut ordered = arguments.to_vec();
    if let Some(command) = (1..arguments.len()).find(is_command) {
        ordered[1..].rotate_left(command - 1);
    }
    ordered
}

/// A missing or superfluous file name has its own exit code.
fn exit_code(usage: &clap::Error, is_snapshot: bool) -> u8 {
    let is_flag = matches!(
        usage.get(ContextKind::InvalidArg),
        Some(ContextValue::String(argument)) if argument.starts_with('-')
    );
    let is_count = matches!(usage.kind(), ErrorKind::MissingRequiredArgument | ErrorKind::UnknownArgument);
    if is_snapshot && is_count && !is_flag { BAD_ARGUMENTS } else { FAILED }
}

#[derive(Debug, thiserror::Error)]
enum BadFormat {
    #[error("protobuf not supported as output format")]
    Protobuf,
    #[error("unsupported output format")]
    Unknown,
}

fn perform(Arguments { write_out, command, .. }: Arguments) -> Result<()> {
    let format = || match (Format::from_str(&write_out, false), write_out.as_str()) {
        (Ok(format), _) => Ok(format),
        (_, "protobuf") => Err(BadFormat::Protobuf),
        _ => Err(BadFormat::Unknown),
    };
    keep_files_private();
    match command {
        Command::Snapshot(Snapshot::Status(options)) => status::run(&options, format()?),
        Command::Snapshot(Snapshot::Restore { options, .. }) => restore::run(&options),
        Command::Hashkv(options) => hashkv::run(&options, format()?),
        Command::Defrag { data_dir } => {
            require_own(&data_dir)?;
            report("nothing to defragment: Quorate reclaims space automatically");
            Ok(())
        }
        Command::Migrate { data_dir, target_version, .. } => {
            require_own(&data_dir)?;
            migrate(&target_version)
        }
        Command::Version => {
            let api = ETCD_VERSION.rsplit_once('.').map_or(ETCD_VERSION, |(api, _)| api);
            Ok(print_line(format_args!(
                "etcdutl version: {ETCD_VERSION}\nAPI version: {api}\nQuorate version: {}",
                env!("CARGO_PKG_VERSION")
            ))?)
        }
        Command::Completion { shell } => print_completions(shell, Arguments::command()),
    }
}

/// Checks that the directory has data of Quorate. Data of etcd needs neither `defrag` nor `migrate`, because
/// Quorate imports it at its first start.
fn require_own(directory: &std::path::Path) -> Result<()> {
    let shown = directory.display();
    if data_dir::has_own_data(directory, &directory.join("member/wal")) {
        return Ok(());
    }
    ensure!(
        !directory.join("member/snap/db").exists(),
        "{shown} has data of etcd: start `quorate` on it, which imports the data, or use the etcdutl of \
         etcd"
    );
    bail!("{shown} has no data of a member; check --data-dir")
}

/// Quorate has one format for all releases of etcd.
fn migrate(target: &str) -> Result<()> {
    let version =
        target.split_once('.').and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
    match version {
        None => bail!("--target-version={target}: expected a release such as 3.7"),
        Some((3, 7)) => {
            report("storage version up-to-date");
            Ok(())
        }
        Some((3, 5 | 6)) => bail!(
            "etcd {target} cannot use the data directory of Quorate: save a snapshot, restore it with the \
             etcdutl of etcd 3.7, and migrate that directory"
        ),
        Some(version) if version < (3_u32, 5_u32) => {
            bail!("target version {target:?} not supported. Minimal \"3.5\"")
        }
        Some(_) => bail!("cannot create migration plan: version \"{target}.0\" is not supported"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_definition_is_valid() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn flags_may_precede_the_command() {
        let ordered = |line: &str| {
            let words: Vec<OsString> = line.split(' ').map(Into::into).collect();
            commands_first(&words).join(" ".as_ref()).into_string().expect("text")
        };
        for (given, expected) in [
            (
                "etcdutl --data-dir version snapshot restore f",
                "etcdutl snapshot restore f --data-dir version",
            ),
            ("etcdutl --write-out=table snapshot status f", "etcdutl snapshot status f --write-out=table"),
            ("etcdutl snapshot status f -w json", "etcdutl snapshot status f -w json"),
            ("etcdutl --help", "etcdutl --help"),
        ] {
            assert_eq!(ordered(given), expected);
        }
    }

    #[test]
    fn a_wrong_number_of_files_has_the_exit_code_of_etcdutl() {
        let code = |line: &str| {
            let words: Vec<&str> = line.split(' ').collect();
            exit_code(&Arguments::try_parse_from(&words).expect_err("invalid"), words[1] == "snapshot")
        };
        let codes = [
            "etcdutl snapshot restore",
            "etcdutl snapshot status a b",
            "etcdutl snapshot status a --unknown",
            "etcdutl hashkv",
            "etcdutl unknown",
        ]
        .map(code);
        assert_eq!(codes, [BAD_ARGUMENTS, BAD_ARGUMENTS, FAILED, FAILED, FAILED]);
    }
}
