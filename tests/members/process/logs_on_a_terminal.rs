//! A member with settings logs JSON, also on a terminal, because programs read logs through one.

use super::quorate;
use nix::pty::openpty;
use std::{
    fs::File,
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
};

const FLAGS: &str = "--listen-client-urls=http://127.0.0.1:0 --listen-peer-urls=http://127.0.0.1:0 \
                     --advertise-client-urls=http://127.0.0.1:0";

/// A member that cannot start, because its data directory is a file or a default port is in use.
fn failing_member(folder: &Path) -> Command {
    File::create(folder.join("default.etcd")).unwrap();
    let mut member = Command::new(quorate());
    member.current_dir(folder).env_clear().stdin(Stdio::null());
    member
}

/// The log lines of [`failing_member`] on a terminal.
fn log_lines(flags: &str, variables: &[(&str, &str)]) -> Vec<String> {
    let terminal = openpty(None, None).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut member = failing_member(folder.path());
    member.args(flags.split_whitespace()).envs(variables.iter().copied()).stderr(terminal.slave);
    let mut running = member.spawn().unwrap();
    // Closes the last handle of the terminal in this process, so that reading ends with the member.
    drop(member);
    let lines = BufReader::new(File::from(terminal.master)).lines().map_while(Result::ok).collect();
    assert_eq!(running.wait().unwrap().code(), Some(1));
    lines
}

#[test]
fn logs_are_text_only_on_a_terminal_without_settings() {
    let last = |variables: &[(&str, &str)]| log_lines("", variables).pop().unwrap();
    let line = last(&[("ETCDCTL_USER", "ann"), ("NO_COLOR", "1")]);
    assert_eq!(line.find("  error  cannot start this member"), Some("12:00:00".len()), "{line}");
    assert!(last(&[("ETCD_UNSUPPORTED_ARCH", "arm64")]).starts_with('{'));
    let folder = tempfile::tempdir().unwrap();
    assert!(failing_member(folder.path()).output().unwrap().stderr.starts_with(b"{"));
}

#[test]
fn logs_are_json_on_a_terminal_too() {
    let lines = log_lines(FLAGS, &[]);
    let last: serde_json::Value =
        serde_json::from_str(lines.last().unwrap()).unwrap_or_else(|error| panic!("{error}: {lines:?}"));
    assert_eq!((&last["level"], &last["msg"]), (&"error".into(), &"cannot start this member".into()));
    assert!(
        last["error"].as_str().unwrap().ends_with("is not a directory; use another --data-dir"),
        "{last}"
    );
    let lines = log_lines(&format!("{FLAGS} --log-format=console"), &[]);
    assert!(!lines.is_empty() && lines.iter().all(|line| !line.starts_with('{')), "{lines:?}");
}
