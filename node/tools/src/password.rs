//! Asks for a password on standard input.

use crate::output::print;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use std::io::{self, BufRead as _, Read as _};

const LINE_BYTES_MAX: u64 = 64 << 10;

/// A terminal does not show the answer. As in etcdctl, the prompt is on standard output.
pub fn ask(prompt: &str) -> io::Result<String> {
    let terminal = tcgetattr(io::stdin()).ok();
    if let Some(mut silent) = terminal.clone() {
        silent.local_modes.remove(LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &silent)?;
    }
    let answer = print(prompt).and_then(|()| read());
    if let Some(terminal) = terminal {
        tcsetattr(io::stdin(), OptionalActions::Now, &terminal)?;
    }
    print("\n").and(answer)
}

/// Reads a line without a prompt.
pub fn read() -> io::Result<String> {
    let mut line = String::new();
    io::stdin().lock().take(LINE_BYTES_MAX).read_line(&mut line)?;
    Ok(line.trim_end_matches(['\n', '\r']).to_owned())
}
