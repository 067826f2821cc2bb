//! Commands end quietly when the reader of their output has closed the pipe, as `quorate --help | head` does.

use super::quorate;
use std::{
    io::pipe,
    process::{Command, Output},
};

/// Runs a command with its standard output closed by the reader.
fn run_unread(arguments: &[&str]) -> Output {
    let (reader, writer) = pipe().unwrap();
    drop(reader);
    Command::new(quorate()).args(arguments).env_clear().stdout(writer).output().unwrap()
}

#[test]
fn help_and_version_end_quietly_when_the_pipe_is_closed() {
    let commands = [
        "lock",
        "elect",
        "queue",
        "service",
        "publish",
        "subscribe",
        "barrier",
        "status",
        "completions",
        "snapshot",
    ];
    let help_of_commands = commands.map(|command| vec![command, "--help"]);
    for arguments in [vec!["--help"], vec!["--version"], vec!["help"]].into_iter().chain(help_of_commands) {
        let output = run_unread(&arguments);
        assert!(output.status.success() && output.stderr.is_empty(), "{arguments:?}: {output:?}");
    }
}

#[test]
fn a_command_with_output_fails_quietly_when_the_pipe_is_closed() {
    let output = run_unread(&["completions", "bash"]);
    assert!(output.status.code() == Some(1) && output.stderr.is_empty(), "{output:?}");
}

#[test]
fn a_usage_error_has_its_exit_code_when_standard_error_is_closed() {
    let (reader, writer) = pipe().unwrap();
    drop(reader);
    let status = Command::new(quorate()).arg("--no-such-flag").env_clear().stderr(writer).status().unwrap();
    assert_eq!(status.code(), Some(2));
}
