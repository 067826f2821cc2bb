//! The prompt for a password on a terminal.

use super::quorate;
use nix::{
    pty::openpty,
    sys::termios::{LocalFlags, tcgetattr},
    unistd::write,
};
use std::{
    io::Read as _,
    process::{Command, Stdio},
};

#[test]
fn ctrl_c_at_the_prompt_restores_the_echo() {
    let terminal = openpty(None, None).unwrap();
    let echoes = || tcgetattr(&terminal.slave).unwrap().local_flags.contains(LocalFlags::ECHO);
    let mut command = Command::new(quorate());
    command.args(["get", "key", "--user", "ann"]).env_clear().stdin(terminal.slave.try_clone().unwrap());
    let mut running = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    running.stdout.as_mut().unwrap().read_exact(&mut [0; "Password: ".len()]).unwrap();
    assert!(!echoes());
    write(&terminal.master, b"sec\x03").unwrap();
    let output = running.wait_with_output().unwrap();
    assert!(echoes() && String::from_utf8_lossy(&output.stderr).contains("interrupted"), "{output:?}");
}
