//! Exchanges digests with other members and acts on the result. The comparison itself is in
//! [`super::super::agreement`].

use super::*;
use crate::consensus::{DigestMessage, DigestOf};
use crate::member::agreement::{DigestEvent, Dispute};
use crate::types::MemberId;

impl<R: StateReader> StateHalf<R> {
    pub(super) fn on_digest(
        &mut self,
        now: Monotonic,
        from: MemberId,
        message: DigestMessage,
        out: &mut Vec<StateEffect<R>>,
    ) {
        match message {
            _ if self.machine.is_diverged() => {}
            DigestMessage::Is { of, digest } => self.handle_digest(now, from, of, digest, out),
            DigestMessage::Take { revision } => {
                if self.scrubber.is_idle() {
                    self.scrubber.asked = Some(revision);
                }
            }
        }
    }

    /// Members compare their digests at fixed log indexes. Sends the digests for those of these indexes that
    /// were just applied.
    pub(super) fn compare_digests(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        for (index, digest) in self.machine.take_marks() {
            self.send_digest(now, DigestOf::Log(index), digest, out);
        }
        if let Some(revision) = self.scrubber.asked.filter(|revision| *revision <= self.machine.revision()) {
            self.scrubber.begin(now, self.machine.digest_keys(revision));
            if self.scrubber.covers_due_keys() {
                self.scrubber.plan_next(now, self.rank(), self.machine.revision());
            }
        }
    }

    pub(super) fn wake_digests(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        if self.agreement.repeat_at <= now {
            if self.machine.is_diverged() {
                self.ask_for_state(now, out);
            } else {
                self.repeat_digests(now, out);
            }
        }
        if self.machine.is_diverged() {
            return;
        }
        if self.scrubber.is_idle() && self.scrubber.ask_at <= now {
            let revision = self.machine.revision();
            self.scrubber.begin(now, self.machine.digest_keys(revision));
            self.scrubber.plan_next(now, self.rank(), revision);
            out.push(StateEffect::Log(ToLogHalf::Digest(DigestMessage::Take { revision })));
        }
        match self.scrubber.slice(now) {
            Ok(None) => {}
            Ok(Some((of, digest))) => {
                self.agreement.unreadable = None;
                self.send_digest(now, of, digest, out);
            }
            Err((revision, failed)) => {
                out.push(StateEffect::Digest(DigestEvent::Unreadable(failed.reason().into())));
                if self.scrubber.fails_again(revision) {
                    self.agreement.unreadable = Some(revision);
                } else {
                    self.scrubber.begin(now, self.machine.digest_keys(revision));
                }
            }
        }
    }

    /// Repeats digests, which may have been lost. Also sends the digest of an idle state, because its last
    /// entry may lie between two of the indexes at which members compare.
    fn repeat_digests(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        self.agreement.repeat_at = now + self.agreement.limits.repeat;
        let applied = self.machine.applied().index;
        let rests = core::mem::replace(&mut self.agreement.rested_at, applied) == applied;
        if rests && self.agreement.newest().next().is_none_or(|(of, _)| of != DigestOf::Log(applied)) {
            self.send_digest(now, DigestOf::Log(applied), self.machine.digest(), out);
        }
        let newest = self.agreement.newest().map(|(of, digest)| DigestMessage::Is { of, digest });
        out.extend(newest.map(|message| StateEffect::Log(ToLogHalf::Digest(message))));
        match self.machine.configuration().and_then(|configuration| self.agreement.on_repeat(configuration)) {
            // The missing voter may never have taken the disputed digest, but all can take a new one of the keys.
            Some(Dispute::AskAgain) => self.scrubber.ask_at = now,
            Some(Dispute::GiveUp(of)) => self.raise_corrupt(now, DigestEvent::Undecided(of), out),
            None => {}
        }
    }

    fn send_digest(&mut self, now: Monotonic, of: DigestOf, digest: u128, out: &mut Vec<StateEffect<R>>) {
        if self.has_others() && self.machine.view().import_check().is_none() {
            out.push(StateEffect::Log(ToLogHalf::Digest(DigestMessage::Is { of, digest })));
            self.handle_digest(now, self.machine.member(), of, digest, out);
        }
    }

    fn handle_digest(
        &mut self,
        now: Monotonic,
        from: MemberId,
        of: DigestOf,
        digest: u128,
        out: &mut Vec<StateEffect<R>>,
    ) {
        let Some(configuration) = self.machine.configuration() else { return };
        match self.agreement.add(from, of, digest, configuration) {
            Some(event @ DigestEvent::Undecided(_)) => self.raise_corrupt(now, event, out),
            Some(event) => self.stop_diverged(now, event, out),
            None => {}
        }
    }

    /// Asks for the CORRUPT alarm, and repeats that while no quorum agrees and the alarm is not raised.
    fn raise_corrupt(&mut self, now: Monotonic, event: DigestEvent, out: &mut Vec<StateEffect<R>>) {
        let raised = self.machine.view().alarms().iter().any(|alarm| alarm.kind == AlarmKind::Corrupt);
        if !raised && self.agreement.alarm_at <= now {
            self.agreement.alarm_at = now + self.agreement.limits.repeat;
            out.push(StateEffect::Digest(event));
            out.push(StateEffect::Log(ToLogHalf::Undecided));
        }
    }

    /// Stops serving from this member's diverged state and asks for another.
    fn stop_diverged(&mut self, now: Monotonic, event: DigestEvent, out: &mut Vec<StateEffect<R>>) {
        if self.machine.is_diverged() {
            return;
        }
        out.push(StateEffect::Digest(event));
        self.machine.mark_diverged();
        self.scrubber.restart();
        self.outgoing.give_up(out);
        let reads = core::mem::take(&mut self.reads);
        out.extend(reads.into_iter().map(|((_, local_id), (_, timeline))| {
            StateEffect::Reply(local_id, Err(RequestError::Diverged), timeline)
        }));
        // The diverged state may have produced wrong results for these requests.
        let pending_replies = core::mem::take(&mut self.pending_replies);
        out.extend(pending_replies.into_values().map(|PendingReply { local_id, timeline, .. }| {
            StateEffect::Reply(local_id, Err(RequestError::OutcomeUnknown { leader_failed: false }), timeline)
        }));
        self.ask_for_state(now, out);
    }

    fn ask_for_state(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        self.agreement.repeat_at = now + self.incoming.retry();
        if !self.incoming.is_busy(now) {
            out.push(StateEffect::Log(ToLogHalf::AskForState { first: self.machine.applied().index.next() }));
        }
    }

    fn disputed(&self) -> Option<DigestOf> {
        self.machine.configuration().and_then(|configuration| self.agreement.disputed(configuration))
    }

    /// Whether this member's state may be sent to others.
    #[must_use]
    pub fn is_undisputed(&self) -> bool {
        !self.machine.is_diverged() && self.disputed().is_none()
    }

    fn has_others(&self) -> bool {
        self.machine.configuration().is_some_and(|configuration| configuration.members().len() > 1)
    }

    /// The number of members with a lower id. They ask for a digest of the keys before this member does.
    fn rank(&self) -> u32 {
        let own = self.machine.member();
        let members =
            self.machine.configuration().map(crate::types::entry::Configuration::members).unwrap_or_default();
        u32::try_from(members.into_iter().filter(|member| *member < own).count()).unwrap_or(u32::MAX)
    }
}
