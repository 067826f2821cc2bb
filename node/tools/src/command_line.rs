//! Converts a command line in the notation of etcd's tools to one that clap accepts.

pub mod help;

use clap::{ArgAction, Command};
use quorate_config::parse_boolean;
use std::ffi::OsString;

/// Words before the name of a command that no value follows. As in etcdctl, every other flag there has one.
const SWITCHES: [&str; 15] = [
    "--cluster",
    "--debug",
    "--help",
    "--hex",
    "--insecure-discovery",
    "--insecure-skip-tls-verify",
    "--insecure-transport",
    "--keys-only",
    "--prefix",
    "-h",
    "-wfields",
    "-wjson",
    "-wprotobuf",
    "-wsimple",
    "-wtable",
];

/// Moves the names of commands before all flags. The first word is the name of the program. With
/// `allows_prefixes`, the beginning of a name is enough if it is unique.
pub fn commands_first(mut tree: &Command, words: &[OsString], allows_prefixes: bool) -> Vec<OsString> {
    let mut rest = words.iter().cloned().peekable();
    let mut names = Vec::from_iter(rest.next());
    let mut flags = Vec::new();
    while tree.has_subcommands()
        && let Some(word) = rest.peek().map(|word| word.to_string_lossy().into_owned())
        && word != "--"
    {
        if word.starts_with('-') {
            flags.extend(rest.next());
            if !word.contains('=') && !SWITCHES.contains(&word.as_str()) {
                let is_value =
                    |next: &OsString| word == "--password" || !next.as_encoded_bytes().starts_with(b"-");
                flags.extend(rest.next_if(is_value));
            }
            continue;
        }
        let longer: Vec<_> =
            tree.get_subcommands().filter(|known| known.get_name().starts_with(&word)).collect();
        let unique = longer.first().copied().filter(|_| allows_prefixes && longer.len() == 1);
        let Some(command) = tree.find_subcommand(&word).or(unique) else {
            // The error must name this word, and not a flag before it.
            names.extend(rest.next());
            break;
        };
        rest.next();
        names.push(command.get_name().into());
        tree = command;
    }
    names.into_iter().chain(flags).chain(rest).collect()
}

/// Replaces `--switch=true` by `--switch`, and drops `--switch=false`. The names of commands must come first.
pub fn plain_switches(mut tree: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let mut plain: Vec<OsString> = Vec::new();
    let mut rest = words.into_iter().peekable();
    while let Some(word) = rest.next_if(|word| word != "--") {
        tree = tree.find_subcommand(&word).unwrap_or(tree);
        let switch = word.to_str().and_then(|word| word.split_once('=')).and_then(|(flag, value)| {
            let known = tree.get_arguments().find(|known| {
                known.get_long().is_some_and(|long| flag == format!("--{long}"))
                    || known.get_short().is_some_and(|short| flag == format!("-{short}"))
            })?;
            let value = parse_boolean(value)?;
            matches!(known.get_action(), ArgAction::SetTrue).then(|| (OsString::from(flag), value))
        });
        match switch {
            Some((flag, true)) => plain.push(flag),
            Some((flag, false)) => plain.retain(|earlier| *earlier != flag),
            None => plain.push(word),
        }
    }
    plain.extend(rest);
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise `--switch=false` would be dropped, and the variable would apply.
    #[test]
    fn every_switch_with_a_variable_takes_a_value() {
        let tree = crate::command();
        let all = tree.get_subcommands().flat_map(|command| command.get_subcommands().chain([command]));
        for option in all.flat_map(Command::get_arguments).filter(|option| option.get_env().is_some()) {
            assert!(option.get_action().takes_values(), "{}", option.get_id());
        }
    }

    #[test]
    fn flags_may_precede_the_command_and_have_the_forms_of_go() {
        let tree = crate::command();
        for (given, expected) in [
            ("q --data-dir version snapshot restore f", "q snapshot restore --data-dir version f"),
            ("q --hex -w json endpoint --cluster stat", "q endpoint status --hex -w json --cluster"),
            ("q --prefix --keys-only get /", "q get --prefix --keys-only /"),
            ("q del k --prefix --prefix=false --prev-kv=T", "q del k --prev-kv"),
            ("q --user u watch k -- ls --prefix=false", "q watch --user u k -- ls --prefix=false"),
            ("q --enable-v2 --name get -data-dir backup", "q --enable-v2 --name get -data-dir backup"),
        ] {
            let words: Vec<OsString> = given.split(' ').map(Into::into).collect();
            let converted = plain_switches(&tree, commands_first(&tree, &words, true));
            assert_eq!(converted, expected.split(' ').collect::<Vec<_>>());
        }
    }
}
