//! The help of each command: the shared options that it uses, a short form for `-h`, and examples.

use crate::{
    client::Connection,
    etcdctl::{self, page::Style},
};
use clap::{Arg, Args as _, Command, Subcommand as _};
use std::ffi::OsString;

/// A command shows the first lines that begin with its name.
const EXAMPLES: &str = "\
alarm list
alarm disarm
auth enable
auth disable --user root
auth status
auth apply users.yaml --user root --dry-run
auth apply users.yaml --user root
backup --to /var/backups/quorate
barrier hold start
barrier wait start
barrier release start
check /var/lib/quorate
compaction 1200
defrag --cluster
del /app/ --prefix
demo
elect scheduler host1 -- ./schedule.sh
endpoint health --cluster
endpoint status --cluster -w table
endpoint hashkv --cluster --rev 1200
get /app/ --prefix --keys-only
lease grant 60
lease keep-alive 694d77aa9e38260f
lease list
lease revoke 694d77aa9e38260f
lease timetolive 694d77aa9e38260f --keys
lock nightly -- ./report.sh
member list -w table
member add m4 --peer-urls https://10.0.0.4:2380 --learner
member keep m3 m2 m1
member promote 8e9e05c52164694d
member remove 8e9e05c52164694d
member update 8e9e05c52164694d --peer-urls https://10.0.0.5:2380
migrate --check --client-certs apiserver-etcd-client.crt
migrate --back /var/lib/etcd
move-leader 8e9e05c52164694d --endpoints 10.0.0.1:2379,10.0.0.2:2379
publish news hello
put /app/colour blue
put /app/settings < settings.json
queue push mail letter-17
queue pop mail -- ./send.sh
queue work mail --max-attempts 3 -- ./send.sh
queue list mail
queue retry mail --all
queue delete mail --all
queue condition mail --jobs 10
quota set team-a/ --bytes 100MiB --keys 10000 --written 10MiB/1m
quota list
quota delete team-a/
recover /var/lib/quorate
role add app
role grant-permission app readwrite /app/ --prefix
role revoke-permission app /app/ --prefix
role delete app
role get app
role list
service register web 10.0.0.1:80 -- ./serve.sh
service list web
service watch web
shadow /var/lib/etcd --listen 127.0.0.1:2390
snapshot save backup.db
snapshot restore backup.db --data-dir /var/lib/quorate
snapshot restore-prefix /var/backups/quorate /team/ --at 1200 --write
snapshot status backup.db -w table
snapshot hashkv backup.db
status --endpoints 10.0.0.1:2379
status --bundle
subscribe news
top
txn --interactive
upgrade finalize
user add ann
user grant-role ann app
user revoke-role ann app
user delete ann
user get ann --detail
user list
user passwd ann
version
watch /app/ --prefix -- ./reload.sh";
const EXAMPLES_MAX: usize = 2;
/// `-h` lists only this many of a command's own options, so the important ones are defined first.
const SHORT_OPTIONS_MAX: usize = 6;

/// Whether the command with these names uses the shared option `id`.
pub fn uses(names: &[&str], id: &str) -> bool {
    let is_etcdctl = names.first().is_some_and(|name| etcdctl::Command::has_subcommand(name));
    match (names, id) {
        (["migrate"], id) => id == "cert",
        (["check" | "completion" | "completions" | "demo" | "man-pages" | "version"], _)
        | (["snapshot", "status" | "hashkv" | "restore"], _)
        | (["recover"], "endpoints" | "discovery_srv" | "discovery_srv_name" | "insecure_discovery")
        | (["compaction" | "defrag"] | ["auth", "enable" | "disable"], "write_out" | "hex")
        | (["snapshot", "save"] | ["recover" | "status" | "top"], "patience") => false,
        (["snapshot", "save"] | ["status" | "top"], "command_timeout") => true,
        (_, "write_out" | "hex" | "command_timeout" | "max_request_bytes" | "max_recv_bytes") => is_etcdctl,
        (_, "patience") => !is_etcdctl,
        _ => true,
    }
}

/// Completes all commands, or only those among the `words` of a command line. The latter also accept shared
/// options that they do not use, because scripts pass the same flags to every command.
pub fn complete(tree: Command, words: Option<&[OsString]>) -> Command {
    let shared = Connection::augment_args(Style::augment_args(Command::new("shared")));
    complete_below(tree.args_override_self(true), &[], &shared, words)
}

fn complete_below(parent: Command, names: &[&str], shared: &Command, words: Option<&[OsString]>) -> Command {
    parent.mut_subcommands(|command| {
        let name = command.get_name().to_owned();
        if words.is_some_and(|words| !words.iter().any(|word| word == name.as_str())) {
            return command;
        }
        let mut names: Vec<&str> = names.to_vec();
        names.push(&name);
        let mut command = with_examples(shortened(command), &names);
        if command.has_subcommands() {
            return complete_below(command, &names, shared, words);
        }
        for option in shared.get_arguments() {
            let id = option.get_id().as_str();
            if command.get_arguments().any(|own| own.get_long() == option.get_long()) {
                continue;
            }
            if uses(&names, id) {
                command = command.arg(listed(option.clone()));
            } else if words.is_some() {
                command = command.arg(option.clone().env(None::<&str>).hide(true));
            }
        }
        command
    })
}

fn listed(option: Arg) -> Arg {
    let is_common = ["endpoints", "write_out"].contains(&option.get_id().as_str());
    // As in etcdctl, an empty variable counts as not set.
    let is_empty = option.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
    let option = option.hide_short_help(!is_common).hide_env_values(true);
    if is_empty { option.env(None::<&str>) } else { option }
}

/// Limits `-h` to the first options, and to the first sentence about each.
fn shortened(command: Command) -> Command {
    let mut options = 0;
    command.mut_args(|mut argument| {
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        if let (Some((first, _)), true) = (help.split_once(". "), argument.get_long_help().is_none()) {
            argument = argument.help(first.to_owned()).long_help(help.clone());
        }
        options += usize::from(!argument.is_positional());
        let is_rare = options > SHORT_OPTIONS_MAX && !argument.is_positional() && !argument.is_required_set();
        if is_rare { argument.hide_short_help(true) } else { argument }
    })
}

fn examples(names: &[&str]) -> Vec<&'static str> {
    let is_own = |line: &&str| line.split(' ').take(names.len()).eq(names.iter().copied());
    EXAMPLES.lines().filter(is_own).take(EXAMPLES_MAX).collect()
}

fn with_examples(command: Command, names: &[&str]) -> Command {
    let lines = examples(names);
    let notes = command.get_after_help().map(|notes| format!("{notes}\n\n")).unwrap_or_default();
    if lines.is_empty() || notes.contains("Example") {
        return command;
    }
    command.after_help(format!("{notes}Examples:\n  quorate {}", lines.join("\n  quorate ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCREEN_LINES: usize = 36;

    #[test]
    fn every_example_is_a_valid_command_line() {
        let mut tree = crate::command().no_binary_name(true);
        let errors = EXAMPLES.lines().filter_map(|line| {
            let error =
                tree.try_get_matches_from_mut(line.split(' ').take_while(|word| *word != "<")).err()?;
            Some(format!("{line}: {error}\n"))
        });
        assert_eq!(errors.collect::<String>(), "");
    }

    #[test]
    fn each_short_help_fits_a_screen_and_has_an_example() {
        let tree = crate::command();
        let all = tree.get_subcommands().flat_map(|command| command.get_subcommands().chain([command]));
        let wrong: String = all
            .filter(|command| !command.is_hide_set() && command.get_name() != "completions")
            .map(|command| command.clone().term_width(120).render_help().to_string())
            .filter(|help| help.lines().count() > SCREEN_LINES || !help.contains("Example"))
            .collect();
        assert!(wrong.is_empty(), "{wrong}");
    }

    #[test]
    fn commands_on_files_list_no_connection_options() {
        let mut tree = crate::command();
        let mut help = |name: &str| tree.find_subcommand_mut(name).unwrap().render_long_help().to_string();
        assert!(help("get").contains("--cacert") && !help("check").contains("--cacert"));
    }
}
