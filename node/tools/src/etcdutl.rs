//! `quorate`, started by the name `etcdutl`: the commands with which deployment tools check and
//! restore snapshots. Flags, output and exit codes are those of etcd's tools.

use crate::{
    command_line::{commands_first, plain_switches},
    etcdctl::{page::Format, version},
    failure::{BAD_ARGUMENTS, FAILED, UNSUPPORTED, usage_code},
    output::{print_completions, print_line, report},
    snapshot::{
        hashkv,
        restore::{self, BadFlags},
        status,
    },
};
use anyhow::{Result, bail, ensure};
use clap::{CommandFactory as _, Parser, Subcommand, ValueEnum as _};
use quorate_node::storage::{data_dir, keep_files_private};
use std::{ffi::OsString, path::PathBuf, process::ExitCode};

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
        options: Box<restore::Options>,
        /// Ignored: Quorate does not map the file into memory
        #[arg(long, value_name = "BYTES")]
        initial_memory_map_size: Option<u64>,
    },
}

/// Runs a command if the program was started by the name `etcdutl`.
#[must_use]
pub fn run(arguments: &[OsString]) -> Option<ExitCode> {
    if !std::path::Path::new(arguments.first()?).ends_with("etcdutl") {
        return None;
    }
    let tree = Arguments::command();
    let ordered = plain_switches(&tree, commands_first(&tree, arguments, true));
    let command = ordered.get(1).and_then(|command| command.to_str());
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
                (_, true) => UNSUPPORTED,
                _ => FAILED,
            })
        }
    })
}

/// A missing or superfluous file name has its own exit code.
fn exit_code(usage: &clap::Error, is_snapshot: bool) -> u8 {
    if is_snapshot { usage_code(usage) } else { FAILED }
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
            report("to remove compacted values from the files, start the member and run `quorate defrag`");
            Ok(())
        }
        Command::Migrate { data_dir, target_version, .. } => {
            require_own(&data_dir)?;
            migrate(&target_version)
        }
        Command::Version => Ok(print_line(format_args!(
            "{}\nQuorate version: {}",
            version("etcdutl"),
            env!("CARGO_PKG_VERSION")
        ))?),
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
