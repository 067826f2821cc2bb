//! The help of the program, its version, and the errors for unknown flags and commands.

use super::{
    flags::{self, ETCD_VERSION, Support},
    given::UsageError,
};
use clap::{Arg, ArgAction, Command};

/// The commands that the program has beside the member.
#[derive(Default, Debug)]
pub struct Commands {
    /// Candidates for suggestions: the names of the commands, and their options with both dashes.
    pub words: Vec<String>,
    /// For `-h`, which must fit on a screen.
    pub summary: String,
    /// For `--help`.
    pub details: String,
}

const ABOUT: &str = "A distributed, strongly consistent key-value store, compatible with etcd 3.7";
const NOTES: &str = "\
Without flags, quorate starts a cluster of one member at http://localhost:2379.
Every flag can also be set in the environment: --data-dir is ETCD_DATA_DIR.
Durations have units, such as 100ms or 1h30m. Sizes may have units, such as 8GiB.";
const SUGGESTIONS_MAX: usize = 3;

/// The flags of a member as people see them in the help, the man page and completions.
#[must_use]
pub fn command() -> Command {
    // clap would print empty defaults, and escape the quotation marks of JSON.
    let served = flags::all().filter(|flag| flag.support == Support::Served).map(|flag| {
        let help = match flag.default {
            "" => flag.help(),
            default => format!("{} [default: {default}]", flag.help()),
        };
        flag.arg.clone().help(help).hide_default_value(true)
    });
    let help = "Print all commands and flags, or a summary with -h";
    let version = "Print the version of Quorate, and the etcd version that it is compatible with";
    Command::new("quorate")
        .about(ABOUT)
        .long_about(format!("{ABOUT}.\n\n{NOTES}"))
        .override_usage("quorate [FLAGS]\n       quorate COMMAND [OPTIONS]")
        .disable_help_flag(true)
        .args(served)
        .arg(Arg::new("help").short('h').long("help").action(ArgAction::HelpShort).help(help))
        .arg(Arg::new("version").long("version").action(ArgAction::SetTrue).help(version))
}

/// The output for `arguments`, which are `-h`, `--help`, `--version` or unknown flags.
pub(super) fn usage(arguments: Vec<String>, commands: Commands) -> UsageError {
    let (text, flags) = if arguments.iter().any(|argument| argument == "--help") {
        (format!("{NOTES}\n\n{}", commands.details), "{all-args}")
    } else {
        (commands.summary, "More: `quorate COMMAND -h`, and `quorate --help` for the flags of a member.")
    };
    let template = ["{about}", "{usage-heading} {usage}", text.trim_end(), flags].join("\n\n");
    if let Err(error) = command().no_binary_name(true).help_template(template).try_get_matches_from(arguments)
    {
        return UsageError::new(
            error.render().to_string().trim_end(),
            if error.use_stderr() { 2 } else { 0 },
        );
    }
    let message = format!(
        "etcd Version: {ETCD_VERSION}\nQuorate Version: {}\nGit SHA: {}\nOS/Arch: {}/{}",
        env!("CARGO_PKG_VERSION"),
        crate::release::commit(),
        std::env::consts::OS,
        std::env::consts::ARCH
    );
    UsageError::new(message, 0)
}

/// The error for a word that is no flag of a member. For a command that only etcd has, it names a replacement.
pub(super) fn unknown_word(word: &str, commands: Commands) -> String {
    let instead = match word {
        "gateway" => "put a TCP load balancer, such as HAProxy, in front of the members",
        "grpc-proxy" => "run `etcd grpc-proxy` with the program of etcd in front of the members",
        _ if commands.words.iter().any(|known| known == word) => {
            return format!("{word:?} is not a valid flag of a member; write `quorate COMMAND [OPTIONS]`");
        }
        _ => {
            let similar = similar_words(word, commands.words).join("` or `");
            let tip = if similar.is_empty() { similar } else { format!("\nDid you mean `{similar}`?") };
            return format!("{word:?} is not a valid flag or command; see `quorate --help`{tip}");
        }
    };
    format!(
        "Quorate does not support etcd's command {word:?}: give clients the client URLs of all members, or \
         {instead}"
    )
}

/// The nearest of `words` and of the member's flags. The measure of clap misses swapped letters in short
/// words, as in "gte".
fn similar_words(typed: &str, mut words: Vec<String>) -> Vec<String> {
    let typed = typed.to_lowercase();
    let served = flags::all().filter(|flag| flag.support == Support::Served);
    words.extend(served.map(|flag| format!("--{}", flag.name)));
    words.sort();
    words.dedup();
    let distance = |word: &String| {
        let is_prefix = typed.len() >= 3 && (word.starts_with(&typed) || typed.starts_with(word.as_str()));
        if is_prefix { 1 } else { strsim::osa_distance(&typed, word) }
    };
    let nearest = words.iter().map(&distance).min().filter(|edits| *edits <= typed.len().div_ceil(4));
    words.into_iter().filter(|word| Some(distance(word)) == nearest).take(SUGGESTIONS_MAX).collect()
}
