//! The command line and environment of etcd: one table with all flags, and the parser of their values.

use crate::config::file::FileSettings;
use clap::{Arg, ArgAction, Command, builder::StyledStr};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    path::PathBuf,
};

mod notation;
mod table;

pub use notation::{boolean, parse_duration};
pub use table::FLAGS;
use table::HIDDEN;

/// How a flag is treated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Support {
    Served,
    /// Accepted, with a warning if the value is not the default. Ignoring the flag is safe.
    Ignored,
    /// Rejected unless it has its default: with another value, etcd would not run as a member of the cluster
    /// in `--initial-cluster`.
    DefaultOnly,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Text,
    Boolean,
    /// In the notation of Go.
    Duration,
}

/// One flag.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    pub name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub group: &'static str,
    pub help: &'static str,
    pub support: Support,
}

/// The values that were set on the command line, in the environment or in a file, by the name of the flag.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Given {
    pub values: BTreeMap<&'static str, String>,
    /// The names of the flags that the environment set.
    pub from_environment: BTreeSet<&'static str>,
    /// The file that all values come from, if there is one.
    pub file: Option<PathBuf>,
    pub warnings: Vec<String>,
}

/// The text to print and the exit code, if the process must end without starting a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UsageError {
    pub message: String,
    pub exit: u8,
    /// The message is the output of `--help` or `--version`, and belongs to standard output.
    pub is_requested: bool,
}

impl UsageError {
    pub(crate) fn new(message: impl Into<String>, exit: u8) -> Self {
        Self { message: message.into(), exit, is_requested: false }
    }
}

/// The etcd release with which this release is compatible. Clients parse it: only digits and dots.
pub const ETCD_VERSION: &str = "3.7.5";

/// The flag of this name. Names with the prefix `experimental-` of etcd 3.5 are also accepted.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    let named = |name: &str| FLAGS.iter().find(|flag| flag.name == name);
    named(name).or_else(|| named(name.strip_prefix("experimental-")?))
}

const CONFIG_FILE: &str = "config-file";

/// The environment variable that sets a flag.
pub(crate) fn variable(name: &str) -> String {
    format!("ETCD_{}", name.to_uppercase().replace('-', "_"))
}

/// Reads the arguments (without the program's name) and the environment. The help includes `commands`.
///
/// # Errors
/// [`UsageError`] with the text to print: also for `--help` and `--version`.
pub fn read(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
    commands: String,
) -> Result<Given, UsageError> {
    let normal = normalise(arguments)?;
    let matches = command().after_help(commands).try_get_matches_from(normal).map_err(|error| {
        let is_requested = !error.use_stderr();
        UsageError {
            message: error.render().to_string().trim_end().to_owned(),
            exit: if is_requested { 0 } else { 2 },
            is_requested,
        }
    })?;
    if matches.get_flag("version") {
        let message = format!(
            "etcd Version: {ETCD_VERSION}\nQuorate Version: {}\nOS/Arch: {}/{}",
            env!("CARGO_PKG_VERSION"),
            std::env::consts::OS,
            std::env::consts::ARCH
        );
        return Err(UsageError { message, exit: 0, is_requested: true });
    }
    let mut given = Given::default();
    for flag in FLAGS {
        if let Some(value) = matches.get_one::<String>(flag.name) {
            given.values.insert(flag.name, value.clone());
        }
    }
    let environment: Vec<_> = environment.into_iter().collect();
    let variable = || {
        environment
            .iter()
            .find(|(name, value)| name == "ETCD_CONFIG_FILE" && !value.is_empty())
            .map(|(_, value)| value)
    };
    if let Some(file) =
        given.values.remove(CONFIG_FILE).map(PathBuf::from).or_else(|| variable().map(PathBuf::from))
    {
        given = read_file(file, &given)?;
    } else {
        read_environment(environment, &mut given)?;
    }
    check_support(&mut given)?;
    Ok(given)
}

/// As in etcd, a file replaces all other settings. Flags on the command line then cause a warning.
fn read_file(file: PathBuf, beside: &Given) -> Result<Given, UsageError> {
    let FileSettings { values, unknown } =
        FileSettings::read(&file).map_err(|message| UsageError::new(message, 1))?;
    let unknown = unknown
        .iter()
        .map(|name| format!("ignoring the unknown setting {name} in {} (--config-file)", file.display()));
    let idle = beside.values.keys().map(|name| {
        format!("ignoring --{name}: with --config-file={}, all settings come from the file", file.display())
    });
    Ok(Given {
        warnings: unknown.chain(idle).collect(),
        values,
        from_environment: BTreeSet::new(),
        file: Some(file),
    })
}

/// Converts each form that etcd accepts to `--name=value`.
fn normalise(arguments: impl IntoIterator<Item = OsString>) -> Result<Vec<OsString>, UsageError> {
    let mut normal = vec![OsString::from("quorate")];
    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        let text = argument
            .to_str()
            .ok_or_else(|| UsageError::new(format!("{argument:?} is not valid UTF-8"), 2))?;
        let Some(body) =
            text.strip_prefix("--").or_else(|| text.strip_prefix('-')).filter(|body| !body.is_empty())
        else {
            return Err(UsageError::new(unknown_command(text), 1));
        };
        let (name, value) =
            body.split_once('=').map_or((body, None), |(name, value)| (name, Some(value.to_owned())));
        if matches!(name, "h" | "help" | "version") {
            let name = if name == "h" { "help" } else { name };
            if value.as_deref() != Some("false") {
                normal.push(format!("--{name}").into());
            }
            continue;
        }
        let Some(flag) = find(name) else {
            normal.push(format!("--{name}").into());
            break;
        };
        let value = match (value, flag.kind) {
            (Some(value), _) => value,
            (None, Kind::Boolean) => "true".to_owned(),
            (None, Kind::Text | Kind::Duration) => match arguments.next() {
                Some(value) => value
                    .into_string()
                    .map_err(|raw| UsageError::new(format!("{raw:?} is not valid UTF-8"), 2))?,
                None => return Err(UsageError::new(format!("flag needs an argument: -{name}"), 2)),
            },
        };
        normal.push(format!("--{}={value}", flag.name).into());
    }
    Ok(normal)
}

/// The error for an argument that is no flag. For a command that only etcd has, it names a replacement.
fn unknown_command(name: &str) -> String {
    let instead = match name {
        "gateway" => "put a TCP load balancer, such as HAProxy, in front of the members",
        "grpc-proxy" => "run `etcd grpc-proxy` with the program of etcd in front of the members",
        _ => return format!("{name:?} is not a valid flag or command; see `quorate --help`"),
    };
    format!(
        "Quorate does not support etcd's command {name:?}: give clients the client URLs of all members, or \
         {instead}"
    )
}

/// The template of `--help`. The notes are here and not in the usage text, because the usage text is also
/// printed with every error.
const HELP: &str = "\
     {about}

{usage-heading} {usage}

Without flags, quorate starts a cluster of one member, which serves clients at http://localhost:2379.
Every flag can also be set in the environment: --data-dir is ETCD_DATA_DIR.
Durations have units, such as 100ms, 10s or 1h30m.{after-help}
{all-args}";

fn command() -> Command {
    let mut command = Command::new("quorate")
        .about("A distributed, strongly consistent key-value store, compatible with etcd 3.7")
        .override_usage("quorate [FLAGS]\n       quorate COMMAND [OPTIONS]")
        .help_template(HELP)
        .disable_version_flag(true)
        .disable_help_flag(true)
        .arg(Arg::new("help").long("help").action(ArgAction::Help).help("Print this help"))
        .arg(
            Arg::new("version")
                .long("version")
                .action(ArgAction::SetTrue)
                .help("Print the version of Quorate, and the etcd version that it is compatible with"),
        );
    for flag in FLAGS {
        let mut argument = Arg::new(flag.name)
            .long(flag.name)
            .action(ArgAction::Set)
            .overrides_with(flag.name)
            .require_equals(true)
            .allow_hyphen_values(true)
            .value_name(value_name(flag))
            .help(help(flag));
        argument = if flag.group == HIDDEN { argument.hide(true) } else { argument.help_heading(flag.group) };
        command = command.arg(argument);
    }
    command
}

/// The placeholder in `--flag=<VALUE>`: the kind or the unit of the value.
fn value_name(flag: &Flag) -> &'static str {
    const BY_ENDING: [(&str, &str); 6] = [
        ("-file", "FILE"),
        ("-dir", "DIRECTORY"),
        ("-urls", "URLS"),
        ("-bytes", "BYTES"),
        ("-json", "JSON"),
        ("audit-log", "FILE"),
    ];
    match flag.kind {
        Kind::Boolean => "BOOLEAN",
        Kind::Duration => "DURATION",
        Kind::Text => {
            BY_ENDING.iter().find(|(ending, _)| flag.name.ends_with(ending)).map_or("VALUE", |(_, name)| name)
        }
    }
}

fn help(flag: &Flag) -> StyledStr {
    let default =
        if flag.default.is_empty() { String::new() } else { format!(" [default: {}]", flag.default) };
    format!("{}{default}", flag.help).into()
}

fn read_environment(
    environment: impl IntoIterator<Item = (OsString, OsString)>,
    given: &mut Given,
) -> Result<(), UsageError> {
    let mut found: Vec<(String, String)> = environment
        .into_iter()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())))
        .filter(|(name, value)| name.starts_with("ETCD_") && !value.is_empty())
        .collect();
    // The older name is applied first, so that the newer name wins.
    found.sort_by_key(|(name, _)| (!name.starts_with("ETCD_EXPERIMENTAL_"), name.clone()));
    for (name, value) in found {
        // Package managers and container images set these for their own use.
        if matches!(name.as_str(), "ETCD_VERSION" | "ETCD_HELP" | "ETCD_UNSUPPORTED_ARCH") {
            continue;
        }
        let Some(flag) = find(&name["ETCD_".len()..].to_lowercase().replace('_', "-")) else {
            // The value is not logged: container images pass passwords in such variables.
            given.warnings.push(format!("unrecognized environment variable {name}"));
            continue;
        };
        if given.values.contains_key(flag.name) && !given.from_environment.contains(flag.name) {
            return Err(UsageError::new(
                format!(
                    "conflicting environment variable {name:?} is shadowed by corresponding command-line \
                     flag (either unset environment variable or disable flag)"
                ),
                1,
            ));
        }
        given.values.insert(flag.name, value);
        given.from_environment.insert(flag.name);
    }
    Ok(())
}

fn check_support(given: &mut Given) -> Result<(), UsageError> {
    for (name, value) in &given.values {
        let flag = find(name).expect("only known options are kept");
        match flag.support {
            _ if is_default(flag, value) => {}
            Support::Served => {}
            Support::Ignored => {
                given.warnings.push(format!("{} has no effect in Quorate: {}", given.source(name), flag.help))
            }
            Support::DefaultOnly => {
                return Err(UsageError::new(
                    format!("{} is not supported (value {value:?}): {}", given.source(name), flag.help),
                    1,
                ));
            }
        }
    }
    Ok(())
}

fn is_default(flag: &Flag, value: &str) -> bool {
    match flag.kind {
        Kind::Text => value == flag.default,
        Kind::Boolean => boolean(value) == boolean(flag.default),
        Kind::Duration => parse_duration(value) == parse_duration(flag.default),
    }
}

impl Given {
    /// The place where a flag was set, for error messages.
    #[must_use]
    pub fn source(&self, name: &str) -> String {
        match &self.file {
            Some(file) => format!("{name} in {}", file.display()),
            None if self.from_environment.contains(name) => variable(name),
            None => format!("--{name}"),
        }
    }

    /// The value of a flag, or its default.
    #[must_use]
    pub fn text(&self, name: &str) -> &str {
        self.values
            .get(name)
            .map_or_else(|| find(name).expect("an option of the table").default, String::as_str)
    }

    #[must_use]
    pub fn is_set(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }
}

#[cfg(test)]
mod tests;
