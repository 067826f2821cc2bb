//! The queues and counters of the log half return to zero, and applied entries leave its memory.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use crate::recording::words;
use quorate_core::consensus::{Entry, Settings};
use quorate_core::member::{LogHalf, LogInput};
use quorate_core::types::{LocalRequestId, LogIndex, Monotonic};
use std::time::Duration;

/// Even an idle member proposes compactions, so a queue need not be empty at the very end. This time is longer
/// than any request lasts.
const BUSY_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// When each count of [`LogHalf::backlog`] was last zero.
    empty_at: Vec<Monotonic>,
    now: Monotonic,
    /// Cancelled requests with their latest deadline. If the forward of such a write is lost, it counts until then.
    cancelled: Vec<(LocalRequestId, Monotonic)>,
}

impl Backlog {
    pub fn on_step(&mut self, step: &LogStep) {
        if let Some(LogInput::Cancel(local_id)) = step.input {
            self.cancelled.push((*local_id, step.now + step.settings.request_timeout));
        }
        if step.input.is_some() {
            return;
        }
        self.cancelled.retain(|(_, deadline)| step.now <= *deadline);
        step.log.check_flushed(step.now);
        let counts = step.log.backlog();
        self.now = step.now;
        self.empty_at.resize(counts.len(), step.now);
        for (at, _) in self.empty_at.iter_mut().zip(counts).filter(|(_, (_, count))| *count == 0) {
            *at = step.now;
        }
    }

    pub fn on_end(&self, log: &LogHalf, raft: &Settings) -> Result<(), String> {
        let is_cancelled = |local_id| self.cancelled.iter().any(|(cancelled, _)| *cancelled == local_id);
        // On slow disks, automatic compactions can overlap for ever. Their entries are then still on their way.
        let unapplied =
            log.consensus().last().index.0.saturating_sub(log.consensus().status().applied.0) as usize;
        let excused =
            unapplied + log.consensus().waited_for_after(0).filter(|(_, id)| is_cancelled(*id)).count();
        for (at, (name, count)) in self.empty_at.iter().zip(log.backlog()) {
            let busy = self.now.since(*at);
            ensure!(
                busy <= BUSY_MAX || count <= excused,
                "is idle, but counts {count} {name}, and has had some for {}",
                words::duration(busy)
            );
        }
        let (status, limit) = (log.consensus().status(), raft.limits.tail_bytes);
        let unneeded = (1..=status.applied.min(status.durable).0).rev();
        let bytes: usize =
            unneeded.map_while(|index| log.consensus().entry(LogIndex(index))).map(Entry::bytes).sum();
        ensure!(bytes <= limit, "keeps {bytes} bytes of applied entries in memory, but the limit is {limit}");
        Ok(())
    }
}
