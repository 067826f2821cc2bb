//! The events that stop this process: signals, and the removal of this member.

use anyhow::{Context as _, Result};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::watch,
};

/// Events that stop this process.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    removed: watch::Receiver<bool>,
}

/// The event that stopped this process.
pub(super) enum StopReason {
    /// The name of the signal, as etcd logs it.
    Signal(&'static str),
    /// The cluster removed this member.
    Removed,
}

impl Signals {
    pub(super) fn new(removed: watch::Receiver<bool>) -> Result<Self> {
        let listen = |kind| signal(kind).context("cannot install signal handlers");
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            removed,
        })
    }

    pub(super) async fn until_signal(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }

    pub(super) async fn next(&mut self) -> StopReason {
        tokio::select! {
            _ = self.terminate.recv() => StopReason::Signal("terminated"),
            _ = self.interrupt.recv() => StopReason::Signal("interrupt"),
            // The sender lives as long as the process.
            _ = self.removed.wait_for(|removed| *removed) => StopReason::Removed,
        }
    }
}
