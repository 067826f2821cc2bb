//! The description of the whole program, for its help, its man pages and completions.

use crate::output::Outcome;
use anyhow::Context as _;
use clap::{Arg, Command};
use quorate_config::help::{self, Commands};
use std::{path::Path, process::ExitCode};

/// Each group is one line of `-h`. A test fails if a command has no group.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Keys", &["put", "get", "del", "txn", "watch", "lease"]),
    ("Coordination", &["lock", "elect", "queue", "service", "publish", "subscribe", "barrier"]),
    ("Health", &["status", "top", "endpoint", "alarm"]),
    ("Cluster", &["member", "move-leader", "compaction", "defrag", "upgrade"]),
    ("Access", &["user", "role", "auth", "quota"]),
    ("Data", &["snapshot", "backup", "shadow", "migrate", "check", "recover"]),
    ("Other", &["demo", "version", "completions"]),
];

const EXAMPLES: &str = "\
Examples:
  quorate                      start one member at http://localhost:2379
  quorate demo                 try three members with sample data
  quorate put greeting hello   write a key
  quorate get greeting         read the key
  quorate status               check the health of the cluster";

/// The commands, for the help of the program and for suggestions.
#[must_use]
pub fn commands() -> Commands {
    let tree = crate::command();
    let mut summary = format!("{EXAMPLES}\n\nCommands:\n");
    let mut details = format!("{EXAMPLES}\n");
    let mut words = Vec::new();
    for (group, names) in GROUPS {
        summary += &format!("  {group:<13} {}\n", names.join(", "));
        details += &format!("\n{group} (quorate COMMAND --help):\n");
        for command in names.iter().filter_map(|name| tree.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            details += &format!("  {:<13} {about}\n", command.get_name());
            words.push(command.get_name().to_owned());
            words.extend(command.get_arguments().filter_map(Arg::get_long).map(|long| format!("--{long}")));
        }
    }
    Commands { words, summary, details }
}

/// The flags of a member together with all commands.
pub(crate) fn program() -> Command {
    // Built first, so that the commands inherit no setting of the member's flags.
    let mut tree = crate::command().disable_help_subcommand(true);
    tree.build();
    let listed = tree.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    help::command().disable_help_subcommand(true).after_help(EXAMPLES).subcommands(listed)
}

pub(crate) fn write_pages(directory: &Path) -> Outcome {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(program(), directory))
        .with_context(|| format!("cannot write the man pages to {}", directory.display()))?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group_of_the_help() {
        let program = program();
        let mut defined: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        defined.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, defined);
    }
}
