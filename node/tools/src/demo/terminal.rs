//! The terminal of the demo. The keyboard and the screen restore their modes when they are dropped.

use crate::output::print;
use rustix::{
    process::getpgrp,
    termios::{
        InputModes, LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp,
        tcgetwinsize, tcsetattr,
    },
};
use std::{
    env,
    future::pending,
    io::{self, IsTerminal as _, Read as _},
    iter,
    os::fd::AsFd,
    thread,
};
use tokio::sync::mpsc;

/// Further keys wait in standard input.
const KEYS_MAX: usize = 16;
const CTRL_C: u8 = 0x03;
const CTRL_D: u8 = 0x04;
const ESCAPE: u8 = 0x1b;
/// Selects the alternate screen, hides the cursor, and cuts long lines.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";
const CLEAR: &str = "\x1b[2J";
/// For a terminal that does not know its size.
const USUAL_ROWS: u16 = 24;

/// Single keys from standard input, which need not be a terminal.
pub struct Keyboard {
    keys: mpsc::Receiver<u8>,
    original: Option<Termios>,
}

impl Keyboard {
    pub fn open() -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel(KEYS_MAX);
        if is_in_background(io::stdin()) {
            return Ok(Self { keys: receiver, original: None });
        }
        let keyboard = Self { keys: receiver, original: tcgetattr(io::stdin()).ok() };
        if let Some(mut modes) = keyboard.original.clone() {
            // Ctrl-Z and Ctrl-S would stop the proxy and the load, so they are ordinary keys.
            modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG);
            modes.input_modes.remove(InputModes::IXON);
            modes.special_codes[SpecialCodeIndex::VMIN] = 1;
            tcsetattr(io::stdin(), OptionalActions::Flush, &modes)?;
        }
        // A read in tokio's pool would delay the exit until the next key.
        thread::Builder::new().name("keyboard".to_owned()).spawn(move || {
            keys(io::stdin().lock().bytes().map_while(Result::ok))
                .try_for_each(|key| sender.blocking_send(key))
        })?;
        Ok(keyboard)
    }

    /// Never completes after the end of the input, so that the demo runs without one.
    pub async fn next(&mut self) -> u8 {
        match self.keys.recv().await {
            Some(key) => key,
            None => pending().await,
        }
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        if let Some(original) = &self.original {
            // The terminal may be gone.
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, original);
        }
    }
}

/// Drops escape sequences, because those of the arrow keys and the mouse wheel end with `A`, `B` or `C`.
fn keys(mut bytes: impl Iterator<Item = u8>) -> impl Iterator<Item = u8> {
    iter::from_fn(move || {
        let mut previous = 0;
        loop {
            previous = match bytes.next()? {
                ESCAPE => ESCAPE,
                b'[' | b'O' if previous == ESCAPE => bytes.find(|byte| *byte >= b'@')?,
                CTRL_C | CTRL_D => return Some(b'q'),
                key => return Some(key),
            };
        }
    })
}

/// The kernel stops a background job that reads its terminal.
fn is_in_background(terminal: impl AsFd) -> bool {
    tcgetpgrp(terminal).is_ok_and(|foreground| foreground != getpgrp())
}

pub struct Screen {
    shown: Vec<String>,
    size: (u16, u16),
}

impl Screen {
    /// `None`: standard output is not a terminal that the demo can draw on.
    pub fn open() -> Option<Self> {
        let is_dumb = env::var_os("TERM").is_some_and(|name| name == "dumb");
        let can_draw = io::stdout().is_terminal() && !is_dumb && !is_in_background(io::stdout());
        (can_draw && print(ENTER).is_ok()).then(|| Self { shown: Vec::new(), size: (0, 0) })
    }

    /// Draws the lines for the current number of rows. Unchanged lines stay, so that the user can select them.
    pub fn draw(&mut self, lines: impl FnOnce(usize) -> Vec<String>) -> io::Result<()> {
        let size = tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_row > 0);
        let size = size.map_or((USUAL_ROWS, 0), |size| (size.ws_row, size.ws_col));
        let rows = usize::from(size.0);
        let mut text = String::new();
        if size != self.size {
            self.size = size;
            self.shown.clear();
            text.push_str(CLEAR);
        }
        let mut lines = lines(rows);
        lines.resize(rows, String::new());
        for (row, line) in lines.iter().enumerate() {
            if self.shown.get(row) != Some(line) {
                text.push_str(&format!("\x1b[{};1H {line}\x1b[K", row + 1));
            }
        }
        self.shown = lines;
        print(&text)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = print(LEAVE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrow_keys_pause_no_member() {
        let pressed: Vec<u8> = keys("k\x1b[A\x1bOB\x1b[1;5CA\x1br\x03".bytes()).collect();
        assert_eq!(pressed, b"kArq");
    }
}
