//! An error with the exit code that etcd's tools have for it.

use crate::output::report;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::{error::Error as _, fmt::Display, io, process::ExitCode};
use tonic::Status;

pub const FAILED: u8 = 1;
pub const BAD_CONNECTION: u8 = 2;
pub const BAD_INPUT: u8 = 3;
pub const UNSUPPORTED: u8 = 4;
pub const INTERRUPTED: u8 = 5;
pub const BAD_ARGUMENTS: u8 = 128;

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub code: u8,
    pub message: String,
}

impl Failure {
    pub fn new(code: u8, message: impl Display) -> Self {
        Self { code, message: message.to_string() }
    }
}

/// Prints the error of a command after `prefix`, and returns the exit code.
pub fn exit(prefix: &str, error: &anyhow::Error) -> ExitCode {
    // Only the outermost error counts: a broken pipe with a context is not standard output.
    let outermost: &(dyn std::error::Error + 'static) = &**error;
    match (outermost.downcast_ref::<Status>(), outermost.downcast_ref::<io::Error>()) {
        // The reader has closed the pipe, as `head` does.
        (_, Some(error)) if error.kind() == io::ErrorKind::BrokenPipe => {}
        (Some(status), _) => report(format_args!("{prefix}{}", status.message())),
        _ => report(format_args!("{prefix}{error:#}")),
    }
    ExitCode::from(error.downcast_ref::<Failure>().map_or(FAILED, |failure| failure.code))
}

/// The exit code for a command line that clap rejects. The parser of a value chooses it with a [`Failure`].
pub fn usage_code(usage: &clap::Error) -> u8 {
    let is_flag = matches!(
        usage.get(ContextKind::InvalidArg),
        Some(ContextValue::String(argument)) if argument.starts_with('-')
    );
    match usage.kind() {
        ErrorKind::MissingRequiredArgument | ErrorKind::ArgumentConflict => BAD_ARGUMENTS,
        ErrorKind::UnknownArgument if !is_flag => BAD_ARGUMENTS,
        _ => usage.source().and_then(|cause| cause.downcast_ref::<Failure>()).map_or(FAILED, |own| own.code),
    }
}
