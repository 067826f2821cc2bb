//! The confirmation of the switch-over by an operator.

use super::input;
use std::{
    io::{self, IsTerminal as _},
    time::Duration,
};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::mpsc,
    time::timeout,
};

/// Time to read the lines that wait in the terminal.
const DISCARDING: Duration = Duration::from_millis(100);

/// The ways in which an operator confirms the switch-over.
#[derive(Debug)]
pub struct Confirmation {
    /// SIGUSR1
    signal: Signal,
    lines: mpsc::Receiver<String>,
}

impl Confirmation {
    /// # Errors
    /// The system cannot report signals.
    pub fn new() -> io::Result<Self> {
        Ok(Self { signal: signal(SignalKind::user_defined1())?, lines: input::lines() })
    }

    /// Ignores keys that the operator has pressed before the question. Input of a script counts.
    pub async fn discard_typed(&mut self) {
        if io::stdin().is_terminal() {
            let _ = timeout(DISCARDING, async { while self.lines.recv().await.is_some() {} }).await;
        }
    }

    /// Waits until the operator presses Enter or sends the signal.
    pub async fn wait(&mut self) {
        // After the end of the input, only the signal is left.
        tokio::select! {
            _ = self.signal.recv() => {}
            Some(_) = self.lines.recv() => {}
        }
    }
}
