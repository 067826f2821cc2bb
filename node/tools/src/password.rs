//! Asks for a password on standard input.

use crate::{
    failure::{BAD_ARGUMENTS, Failure},
    output::print,
};
use anyhow::Result;
use quorate_config::text_file;
use rustix::{
    process::{Signal, kill_process_group},
    termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcgetpgrp, tcsetattr},
};
use std::io::{self, IsTerminal as _, Read as _};

/// Far more than a member accepts in a password.
const INPUT_BYTES_MAX: u64 = 4 << 10;
/// Turns a special key of a terminal off.
const NO_KEY: u8 = 0;

/// A terminal does not show the answer. As in etcdctl, the prompt is on standard output.
pub fn ask(prompt: &str) -> Result<String> {
    password_in(&prompted_line(prompt)?)
}

/// Reads a password without a prompt. Unless `is_followed` by further input, the input counts as a password file.
pub fn read(is_followed: bool) -> Result<String> {
    if is_followed || io::stdin().is_terminal() {
        return password_in(&line()?);
    }
    let mut input = Vec::new();
    io::stdin().take(INPUT_BYTES_MAX).read_to_end(&mut input)?;
    password_in(&input)
}

fn password_in(input: &[u8]) -> Result<String> {
    let text = text_file::decode(input).map_err(anyhow::Error::from);
    text.and_then(|text| quorate_node::password::from_text(&text)).map_err(|error| {
        Failure::new(BAD_ARGUMENTS, format!("cannot use standard input as the password: {error}")).into()
    })
}

fn prompted_line(prompt: &str) -> io::Result<Vec<u8>> {
    let Ok(original) = tcgetattr(io::stdin()) else {
        let answer = print(prompt).and_then(|()| line());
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
fn read_unless(interrupt: u8) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    for byte in io::stdin().lock().take(INPUT_BYTES_MAX).bytes() {
        match byte? {
            b'\n' => break,
            b'\r' => {}
            key if key == interrupt => return Ok(None),
            key => line.push(key),
        }
    }
    Ok(Some(line))
}

/// Reads nothing after the line break, because another password or the value of a key may follow.
fn line() -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    for byte in io::stdin().lock().take(INPUT_BYTES_MAX).bytes() {
        line.push(byte?);
        if text_file::to_utf8(&line).ends_with(b"\n") {
            break;
        }
    }
    Ok(line)
}
