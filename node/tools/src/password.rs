//! Asks for a password on standard input.

use crate::output::print;
use rustix::{
    process::{Signal, kill_process_group},
    termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcgetpgrp, tcsetattr},
};
use std::io::{self, BufRead as _, Read as _};

const LINE_BYTES_MAX: u64 = 64 << 10;
/// Turns a special key of a terminal off.
const NO_KEY: u8 = 0;

/// A terminal does not show the answer. As in etcdctl, the prompt is on standard output.
pub fn ask(prompt: &str) -> io::Result<String> {
    let Ok(original) = tcgetattr(io::stdin()) else {
        let answer = print(prompt).and_then(|()| read());
        return print("\n").and(answer);
    };
    // A signal would end the process with the echo off. So Ctrl-C only ends the line, and its signal follows later.
    let mut silent = original.clone();
    let interrupt = original.special_codes[SpecialCodeIndex::VINTR];
    silent.local_modes.remove(LocalModes::ECHO);
    silent.special_codes[SpecialCodeIndex::VINTR] = NO_KEY;
    silent.special_codes[SpecialCodeIndex::VEOL] = interrupt;
    tcsetattr(io::stdin(), OptionalActions::Now, &silent)?;
    let answer = print(prompt).and_then(|()| read_unless(interrupt));
    tcsetattr(io::stdin(), OptionalActions::Now, &original)?;
    print("\n")?;
    answer?.ok_or_else(|| {
        // Without a controlling terminal, the error ends the command.
        let _ = tcgetpgrp(io::stdin()).and_then(|group| kill_process_group(group, Signal::INT));
        io::Error::other("the input of the password was interrupted")
    })
}

/// Reads a line from a terminal; `None` if it has the key `interrupt`.
fn read_unless(interrupt: u8) -> io::Result<Option<String>> {
    let mut line = Vec::new();
    for byte in io::stdin().lock().take(LINE_BYTES_MAX).bytes() {
        match byte? {
            b'\n' => break,
            b'\r' => {}
            key if key == interrupt => return Ok(None),
            key => line.push(key),
        }
    }
    String::from_utf8(line).map(Some).map_err(io::Error::other)
}

/// Reads a line without a prompt.
pub fn read() -> io::Result<String> {
    let mut line = String::new();
    io::stdin().lock().take(LINE_BYTES_MAX).read_line(&mut line)?;
    // The input may be a file with a byte order mark.
    Ok(line.trim_start_matches('\u{feff}').trim_end_matches(['\n', '\r']).to_owned())
}
