//! Collects the values of flags from the command line, the environment or a file, by the rules of etcd.

use super::{
    file::FileSettings,
    flags::{Flag, Kind, Support, find},
    given::{Given, UsageError},
    help::{self, Commands},
    protection::{self, Mention, Place},
    spelling::flags_meant_by,
};
use anyhow::{Result, bail, ensure};
use std::{ffi::OsString, path::PathBuf};

/// Package managers, container images and clients of etcd have these variables for their own use.
const FOREIGN_VARIABLES: [&str; 5] =
    ["ETCD_VERSION", "ETCD_HELP", "ETCD_UNSUPPORTED_ARCH", "ETCD_CA_FILE", "ETCD_CAFILE"];

/// Reads the arguments (without the program's name) and the environment. The help lists `commands`.
pub(super) fn read(
    arguments: Vec<OsString>,
    environment: Vec<(OsString, OsString)>,
    commands: fn() -> Commands,
) -> Result<Given> {
    let mut given = read_arguments(arguments, commands)?;
    let variable = environment.iter().find(|(name, value)| name == "ETCD_CONFIG_FILE" && !value.is_empty());
    let flag = given.values.remove("config-file").map(PathBuf::from);
    let mentions = match flag.or_else(|| variable.map(|(_, path)| path.into())) {
        Some(file) => read_file(file, variables(environment), &mut given)?,
        None => read_environment(variables(environment), &mut given)?,
    };
    protection::check(&mentions, &given)?;
    for (name, value) in &given.values {
        let Some(flag) = find(name).filter(|flag| !flag.is_default(value)) else { continue };
        let source = given.source(name);
        let help = flag.help();
        match flag.support {
            Support::Served => {}
            Support::Ignored => given.warnings.push(format!("{source} has no effect in Quorate: {help}")),
            Support::DefaultOnly => bail!("{source} is not supported (value {value:?}): {help}"),
        }
    }
    Ok(given)
}

/// Accepts the forms of Go, which clap does not: one dash or two, and booleans with or without `=value`.
fn read_arguments(arguments: Vec<OsString>, commands: fn() -> Commands) -> Result<Given, UsageError> {
    let mut given = Given::default();
    let mut others = Vec::new();
    let not_text = |raw| UsageError::new(format!("{raw:?} is not valid UTF-8"), 2);
    let mut arguments = arguments.into_iter().map(|argument| argument.into_string().map_err(not_text));
    while let Some(text) = arguments.next().transpose()? {
        let body = text.strip_prefix("--").or_else(|| text.strip_prefix('-')).unwrap_or_default();
        let (name, value) = body.split_once('=').map_or((body, None), |(name, value)| (name, Some(value)));
        match (name, find(name)) {
            ("", _) if text == "help" => others.push("--help".to_owned()),
            ("", _) => return Err(UsageError::new(help::unknown_word(&text, commands()), 1)),
            ("h" | "help" | "version", _) if value == Some("false") => {}
            ("h", _) => others.push("-h".to_owned()),
            ("help", _) => others.push("--help".to_owned()),
            ("version", _) => others.push("--version".to_owned()),
            (_, None) => {
                // Before a command, the flag may be a mistyped option of this command.
                let unknown = format!("--{name}");
                let known = commands();
                let is_command = |word: String| !word.starts_with('-') && known.words.contains(&word);
                if arguments.by_ref().flatten().any(is_command) {
                    return Err(UsageError::new(help::unknown_word(&unknown, known), 2));
                }
                others.push(unknown);
                break;
            }
            (_, Some(flag)) => {
                let missing = || UsageError::new(format!("flag needs an argument: -{name}"), 2);
                let value = match value {
                    Some(value) => value.to_owned(),
                    None if flag.kind == Kind::Boolean => "true".to_owned(),
                    None => arguments.next().ok_or_else(missing)??,
                };
                given.values.insert(flag.name, value);
            }
        }
    }
    if others.is_empty() { Ok(given) } else { Err(help::usage(others, commands())) }
}

/// As in etcd, a file replaces all other settings. Flags and variables then cause a warning.
fn read_file(file: PathBuf, variables: Vec<(String, String)>, given: &mut Given) -> Result<Vec<Mention>> {
    let FileSettings { values, ignored, mut mentions } = FileSettings::read(&file)?;
    let path = file.display();
    let mut warnings =
        Vec::from_iter(ignored.iter().map(|part| format!("ignoring {part} in {path} (--config-file)")));
    let arguments =
        given.values.iter().map(|(name, value)| (format!("--{name}"), vec![*name], value.clone()));
    let variables =
        variables.into_iter().filter(|(name, _)| name != "ETCD_CONFIG_FILE").map(|(name, value)| {
            let flags = flag_of(&name).map_or_else(|| flags_meant_by(&[], &name), |flag| vec![flag.name]);
            (name, flags, value)
        });
    for (source, flags, value) in arguments.chain(variables).filter(|(_, flags, _)| !flags.is_empty()) {
        warnings
            .push(format!("ignoring {source}: with --config-file={path}, all settings come from the file"));
        mentions.push(Mention { source, flags, value, place: Place::BesideFile });
    }
    *given = Given { warnings, values, file: Some(file), ..Given::default() };
    Ok(mentions)
}

/// The variables that may be meant for a member. As in etcd, an empty variable is not set.
fn variables(environment: Vec<(OsString, OsString)>) -> Vec<(String, String)> {
    let mut found: Vec<(String, String)> = environment
        .into_iter()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())))
        .filter(|(name, _)| name.starts_with("ETCD_") || name.starts_with("QUORATE_"))
        .filter(|(name, value)| !value.is_empty() && !FOREIGN_VARIABLES.contains(&name.as_str()))
        .collect();
    // The older name is applied first, so that the newer name wins.
    found.sort_by_key(|(name, _)| (!name.starts_with("ETCD_EXPERIMENTAL_"), name.clone()));
    found
}

fn flag_of(variable: &str) -> Option<Flag<'static>> {
    find(&variable.strip_prefix("ETCD_")?.to_lowercase().replace('_', "-"))
}

/// Returns the variables that no flag has.
fn read_environment(variables: Vec<(String, String)>, given: &mut Given) -> Result<Vec<Mention>> {
    let mut unknown = Vec::new();
    for (name, value) in variables {
        let Some(flag) = flag_of(&name) else {
            let flags = flags_meant_by(&[], &name);
            if name.starts_with("ETCD_") || !flags.is_empty() {
                // The value is not logged: container images pass passwords in such variables.
                given.warnings.push(format!("unrecognized environment variable {name}"));
            }
            unknown.push(Mention { source: name, flags, value, place: Place::Wrong });
            continue;
        };
        ensure!(
            !given.is_set(flag.name) || given.from_environment.contains(flag.name),
            "conflicting environment variable {name:?} is shadowed by corresponding command-line flag \
             (either unset environment variable or disable flag)"
        );
        given.values.insert(flag.name, value);
        given.from_environment.insert(flag.name);
    }
    Ok(unknown)
}
