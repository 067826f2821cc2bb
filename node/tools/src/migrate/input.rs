//! Lines from standard input.

use std::{io, thread};
use tokio::sync::mpsc;

/// Lines that nobody has read yet. More of them wait in the pipe.
const LINES_MAX: usize = 1;

/// Reads lines until standard input ends. The thread does not keep the process running.
pub fn lines() -> mpsc::Receiver<String> {
    let (lines, received) = mpsc::channel(LINES_MAX);
    thread::spawn(move || {
        io::stdin().lines().map_while(Result::ok).try_for_each(|line| lines.blocking_send(line))
    });
    received
}
