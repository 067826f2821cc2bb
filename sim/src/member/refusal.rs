//! A process refuses to start, and its operator follows the advice in the error. A refusal that no fault explains is a
//! violation.

use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::text::about;
use crate::member::files::{Inspected, describe_state};
use crate::member::hosts::Hosts;
use crate::recording::words;
use quorate_core::cluster::start::{Refusal, Start, StartError};

impl Hosts<'_> {
    pub(super) fn on_refused(&mut self, member: usize, found: &Inspected, refusal: &Refusal) {
        if self.world.has_stories() {
            return self.world.lose(member, &format!("it does not start: {refusal}"));
        }
        if let Start::Reject(error) = found.decision {
            return self.on_broken(member, error, found);
        }
        self.world.log(|| about!([member], "{member} does not start: {refusal}"));
        let is_member = self.world.members.is_member(member);
        let host = &mut self.world.members[member];
        if host.wiped {
            self.world.fault_counters.mattered(FaultClass::Wipe);
            self.world.lose(member, "the other members know that it has run");
        } else if host.mislaid.is_any() {
            let mislaid = std::mem::take(&mut host.mislaid);
            host.put_back(mislaid);
            self.restart_soon(member);
        } else if is_member {
            let text = format!("is a member, and has lost no data, but does not start: {refusal}");
            self.world.verdict.blame(Checker::Membership, member, text);
        }
    }

    /// The operator waits, moves directories back, or names the other members.
    pub(super) fn on_broken(&mut self, member: usize, refused: StartError, found: &Inspected) {
        let Inspected { log, state, .. } = found;
        let (log, stored) = (log.as_ref().err().map_or("no error", |(_, why)| why), describe_state(state));
        self.world.log(|| {
            let refused = words::variant(refused);
            about!([member], "{member} does not start ({refused}); {stored}; reading its log: {log}")
        });
        let host = &mut self.world.members[member];
        let mislaid = std::mem::take(&mut host.mislaid);
        let (was_mislaid, failed) = (mislaid.is_any(), state.as_ref().err());
        match refused {
            StartError::LogUnreadable | StartError::StateUnreadable => {
                host.mislaid = mislaid;
                if host.faults.short > 0 {
                    self.world.fault_counters.mattered(FaultClass::Shortage);
                } else if failed
                    .and_then(|of| self.world.fault_counters.note_failed_read(of.reason()))
                    .is_none()
                {
                    let text = format!("cannot read its state without a fault; {stored}");
                    return self.world.verdict.blame(Checker::Health, member, text);
                }
            }
            StartError::StateLost => {
                host.mislaid = mislaid;
                host.names_members = true;
            }
            _ if was_mislaid => {
                host.put_back(mislaid);
                self.world.fault_counters.mattered(FaultClass::Mislay);
            }
            StartError::LogTooShort => {
                let text = format!("cannot start, because {stored}, beyond the end of its log");
                return self.world.verdict.blame(Checker::StateBehindLog, member, text);
            }
            StartError::LogDamaged | StartError::LogMissing | StartError::LogUnfinished => {
                if host.disk.has_rot() {
                    self.world.fault_counters.mattered(FaultClass::BitRot);
                    return self.world.lose(member, log);
                }
                let text = format!("rejects its log, although it has no flipped bit: {log}");
                return self.world.verdict.blame(Checker::DurableLogSurvives, member, text);
            }
        }
        self.restart_soon(member);
    }

    /// The process has ended without a member.
    pub(super) fn restart_soon(&mut self, member: usize) {
        let host = &mut self.world.members[member];
        host.incarnation += 1;
        let down = host.rng.long_tail(20 * MILLISECOND, SECOND);
        self.world.restart_after(member, down);
    }
}
