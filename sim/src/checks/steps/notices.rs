//! The log half passes on each change of its durable log, each digest and its own removal exactly once.
//! It reports new addresses and automatic compactions only when they are due.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use quorate_core::consensus::{Configuration, Message};
use quorate_core::member::{LogEffect, LogInput, MemberEvent, Retention, ToLogHalf, ToStateHalf};
use quorate_core::types::{LogIndex, Monotonic, Revision, WriteNumber};

#[derive(Debug, Default)]
pub(super) struct Notices {
    durable: (LogIndex, WriteNumber),
    is_removed: bool,
    has_stopped: bool,
    connected: Configuration,
    compacted: Revision,
    compact_at: Monotonic,
    /// The highest compact revision so far. Progress beyond it ends the retries of a compaction.
    highest: Revision,
    last: (Revision, Monotonic),
}

impl Notices {
    pub fn on_step(&mut self, step: &LogStep) -> Result<(), String> {
        let (own, members) = (step.raft.member, step.configuration());
        if let Some(LogInput::State(ToLogHalf::Applied { compacted, .. })) = step.input {
            (self.compacted, self.highest) = (*compacted, self.highest.max(*compacted));
        }
        for effect in step.effects {
            match *effect {
                LogEffect::State(ToStateHalf::Durable { log, write }) => {
                    ensure!(self.durable != (log, write), "reports the durable write {write} twice");
                    self.durable = (log, write);
                }
                LogEffect::State(ToStateHalf::Apply { .. } | ToStateHalf::Install { .. }) => {
                    ensure!(self.durable.0 == step.after.durable, "delivers with a stale durable index");
                }
                LogEffect::State(ToStateHalf::Serve { index, .. } | ToStateHalf::ReportApplied { index }) => {
                    ensure!(index.0 == 0 || index > step.log.status().applied, "awaits applied {index}");
                }
                LogEffect::Connect(ref peers) => {
                    ensure!(step.after.is_open && self.connected != *peers, "connects without a reason");
                    self.connected.clone_from(peers);
                }
                LogEffect::Event(MemberEvent::Compacting(revision)) => {
                    let is_due = step.after.leads && revision > self.compacted && self.compact_at <= step.now;
                    let is_early = self.compacted > self.last.0 && step.now < self.last.1;
                    ensure!(is_due && !is_early, "compacts at revision {revision} needlessly: {self:?}");
                    let (retry, interval) = match step.settings.retention {
                        Retention::All => return Err("compacts, but must keep all history".into()),
                        Retention::Time(period) => (period / 10, period),
                        Retention::Revisions { every, .. } => (every, every),
                    };
                    (self.compact_at, self.last) = (step.now + retry, (self.highest, step.now + interval));
                }
                _ => {}
            }
        }
        match step.input {
            Some(LogInput::Removed) => self.is_removed = true,
            Some(LogInput::State(ToLogHalf::Digest(digest))) if step.before.is_open => {
                let told = step.sent().filter(|sent| sent.message == Message::Digest(*digest));
                let others = members.members().into_iter().filter(|id| *id != own);
                ensure!(told.map(|sent| sent.to).eq(others), "does not send a digest to each other member");
            }
            None => {
                let is_removed = self.is_removed || (step.removed.contains(&own) && !members.contains(own));
                let is_due = is_removed && !step.after.leads && !self.has_stopped;
                let stops = step.effects.contains(&LogEffect::Event(MemberEvent::Removed));
                self.has_stopped |= stops;
                ensure!(stops == is_due, "reports its removal: {stops}, but that is due: {is_due}");
            }
            _ => {}
        }
        Ok(())
    }
}
