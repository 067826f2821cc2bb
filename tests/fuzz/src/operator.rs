//! Parsers of operators' input.

use quorate_config::{Config, file::FileSettings};
use std::{ffi::OsString, str};

/// Command-line flags, one per line. Lines of the form `NAME=value` in capitals are environment variables.
pub fn flags(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    // A configuration file could be any file of this machine.
    if text.contains("config-file") || text.contains("CONFIG_FILE") {
        return;
    }
    let is_variable = |line: &&str| line.starts_with(|first: char| first.is_ascii_uppercase());
    let (variables, arguments): (Vec<_>, Vec<_>) = text.lines().partition(is_variable);
    let environment = variables
        .iter()
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.into(), value.into()));
    let _ = Config::read(arguments.into_iter().map(OsString::from), environment);
}

/// The file given to `--config-file`.
pub fn config(data: &[u8]) {
    if let Ok(text) = str::from_utf8(data) {
        let _ = FileSettings::parse(text);
    }
}
