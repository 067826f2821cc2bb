//! The log half's handling of messages from the state half.

use super::LogHalf;
use crate::consensus::ConsensusInput;
use crate::history::Fork;
use crate::member::io::{LogEffect, ToLogHalf};
use crate::types::Now;
use alloc::vec::Vec;

impl LogHalf {
    pub(super) fn on_state_half(&mut self, now: Now, message: ToLogHalf, out: &mut Vec<LogEffect>) {
        match message {
            ToLogHalf::Applied { index, revision, compacted, size, alarms } => {
                self.applied = index;
                self.revision = revision;
                self.compacted = compacted;
                self.disk.resize(size);
                self.alarms = alarms;
                self.consensus.note_state_bytes(size.stored_bytes);
                self.step_consensus(now, ConsensusInput::Applied(index), out);
                self.on_applied_for_leases(now);
                self.announce_level(now, out);
            }
            ToLogHalf::V2End(next) => self.v2_expiry.on_next_end(next),
            ToLogHalf::QuotaTick(due) => self.quota_tick.on_next_end(due),
            ToLogHalf::Leases(changes) => self.on_lease_changes(now, changes),
            ToLogHalf::Members(history) => {
                self.has_removal = history.removed.contains(&self.member);
                self.step_consensus(now, ConsensusInput::Members(history), out);
            }
            ToLogHalf::Synced(index) => self.step_consensus(now, ConsensusInput::StateSynced(index), out),
            ToLogHalf::Send { to, message } => {
                assert!(self.is_open, "a snapshot message leaves before this incarnation is durable");
                out.push(LogEffect::Send(self.consensus.envelope(to, message)));
            }
            ToLogHalf::SnapshotEnded(peer) => {
                self.step_consensus(now, ConsensusInput::SnapshotEnded(peer), out)
            }
            ToLogHalf::Digest(message) => {
                if self.is_open {
                    out.extend(self.consensus.to_all(message).map(LogEffect::Send));
                }
            }
            ToLogHalf::AskForState { first } => {
                if self.is_open {
                    self.step_consensus(now, ConsensusInput::AskForState { first }, out);
                }
            }
            ToLogHalf::Undecided => self.raise_corrupt(now, out),
            ToLogHalf::OutdatedLeader(peer) => self.on_fork(now, Fork::OutdatedLeader(peer), out),
            ToLogHalf::History(history) => self.on_history(now, history, out),
            ToLogHalf::FeatureLevel { cluster, due } => self.on_feature_level(now, cluster, due, out),
            ToLogHalf::Oversized(snapshot) => self.disk.memory.on_oversized(now.monotonic, *snapshot),
            ToLogHalf::Installable(installable) => {
                self.step_consensus(now, ConsensusInput::Install(*installable), out)
            }
        }
    }
}
