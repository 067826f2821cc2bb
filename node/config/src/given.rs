//! The values of flags before they are parsed, and errors that name the source of a value.

use super::{flags, notation::ValueError};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

/// The text to print and the exit code, if the process must end without starting a member.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct UsageError {
    /// Has no final line break.
    pub message: String,
    /// As in etcd: 2 if the command line cannot be parsed, 1 for other errors, 0 for requested output.
    pub exit: u8,
    /// The message is the output of `--help` or `--version`, and belongs to standard output.
    pub is_requested: bool,
}

impl UsageError {
    pub(crate) fn new(message: impl Into<String>, exit: u8) -> Self {
        Self { message: message.into(), exit, is_requested: exit == 0 }
    }
}

/// The values that were set on the command line, in the environment or in a file, by the name of the flag.
#[derive(Default)]
pub(super) struct Given {
    pub values: BTreeMap<&'static str, String>,
    /// The names of the flags that the environment set.
    pub from_environment: BTreeSet<&'static str>,
    /// The file that all values come from, if there is one.
    pub file: Option<PathBuf>,
    pub warnings: Vec<String>,
}

impl Given {
    pub fn is_set(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// The values for a bug report. Secret ones are hidden.
    pub fn public_values(&self) -> BTreeMap<String, String> {
        let public = |name: &str, value: &String| {
            // A URL may have a password or a token.
            let is_public =
                flags::find(name).is_some_and(|flag| flag.is_public()) && !value.contains(['@', '?']);
            if is_public { value.clone() } else { "(hidden)".into() }
        };
        self.values.iter().map(|(name, value)| ((*name).to_owned(), public(name, value))).collect()
    }

    /// The command line, for every client. It needs no login, so it has nothing from the environment or a file.
    pub fn public_arguments(&self) -> Vec<String> {
        if let Some(file) = &self.file {
            return vec![format!("--config-file={}", file.display())];
        }
        let values = self.public_values().into_iter();
        let arguments = values.filter(|(name, _)| !self.from_environment.contains(name.as_str()));
        arguments.map(|(name, value)| format!("--{name}={value}")).collect()
    }

    /// The place where a flag was set, for messages.
    pub fn source(&self, name: &str) -> String {
        match &self.file {
            Some(file) => format!("{name} in {}", file.display()),
            None if self.from_environment.contains(name) => variable(name),
            None => format!("--{name}"),
        }
    }

    /// The message and the exit code of etcd: 2 if the command line cannot be parsed, otherwise 1.
    pub fn reject(&self, name: &str, error: &ValueError) -> UsageError {
        let text = self.values.get(name).map_or("", String::as_str);
        let is_argument = self.file.is_none() && !self.from_environment.contains(name);
        let (source, exit) = if is_argument { (format!("flag -{name}"), 2) } else { (self.source(name), 1) };
        let (message, exit) = match error {
            ValueError::Syntax | ValueError::Invalid(_) => {
                (format!("invalid value {text:?} for {source}: {error}"), exit)
            }
            ValueError::Boolean => (format!("invalid boolean value {text:?} for -{name}: {error}"), exit),
            ValueError::Unusable(_) => (format!("{error} (--{name})"), 1),
            ValueError::Verbatim(_) => (error.to_string(), 1),
        };
        UsageError::new(message, exit)
    }
}

/// The environment variable of a flag.
pub(super) fn variable(flag: &str) -> String {
    format!("ETCD_{}", flag.to_uppercase().replace('-', "_"))
}
