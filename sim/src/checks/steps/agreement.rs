//! A member asks for the CORRUPT alarm only if the digests that it has received show no quorum.

use super::event::StateStep;
use crate::checks::ensure::ensure;
use crate::checks::invariants::is_quorum;
use quorate_core::consensus::{DigestMessage, DigestOf};
use quorate_core::member::{DigestEvent, StateEffect, StoreWork, ToLogHalf, ToStateHalf};
use quorate_core::types::{LogIndex, MemberId, Monotonic, Revision};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Agreement {
    digests: BTreeMap<(DigestOf, MemberId), u128>,
    /// The revisions of the requested scrub, of the running one, and of the newest finished one.
    asked: Option<Revision>,
    scrub: Option<Revision>,
    scrubbed: Revision,
    /// The effects do not show whether a scrub runs.
    is_unsure: bool,
    ask_at: Option<Monotonic>,
    /// `None` once the state has diverged.
    repeat_at: Option<Monotonic>,
    /// The applied index at the last repetition, and the index of the newest digest.
    rested: LogIndex,
    newest: Option<LogIndex>,
}

impl Agreement {
    pub fn new(repeat_at: Monotonic) -> Self {
        Self { repeat_at: Some(repeat_at), ..Self::default() }
    }

    /// Once in each interval, a member repeats its newest digest, and adds that of an idle state.
    pub fn check_repetition(&mut self, step: &StateStep) -> Result<(), String> {
        let (view, next) = (step.state.view(), step.now + step.settings.agreement.repeat);
        let Some(mut at) = self.repeat_at.take().filter(|_| view.check_not_diverged().is_ok()) else {
            return Ok(());
        };
        let (applied, before, mut sent) = (step.state.applied(), self.newest, 0);
        for effect in step.effects {
            match *effect {
                StateEffect::Digest(DigestEvent::Diverged(_)) => return Ok(()),
                StateEffect::Store(StoreWork::SwitchState { .. }) => (at, self.newest) = (next, None),
                StateEffect::Log(ToLogHalf::Digest(DigestMessage::Is { of: DigestOf::Log(of), .. })) => {
                    (self.newest, sent) = (self.newest.max(Some(of)), sent + 1);
                }
                _ => {}
            }
        }
        let is_due = !step.is_flush && at <= step.now;
        let rests = is_due && std::mem::replace(&mut self.rested, applied) == applied;
        let adds = rests && before != Some(applied) && view.configuration().members().len() > 1;
        let due = u32::from(adds) + u32::from(is_due && self.newest.is_some());
        let is_exempt = step.is_flush || applied.0 == 0 || view.import_check().is_some();
        ensure!(is_exempt || sent == due, "sends {sent} digests instead of {due} at entry {applied}");
        self.repeat_at = Some(if is_due { next } else { at });
        ensure!(!step.is_flush || step.state.deadline() <= at, "sleeps beyond its repetition at {at:?}");
        Ok(())
    }

    /// An idle member scrubs at the requested revision as soon as it has it, and finishes before the next scrub.
    pub fn check_scrub(&mut self, step: &StateStep) -> Result<(), String> {
        let (view, interval) = (step.state.view(), step.settings.agreement.scrub);
        let rank = || view.configuration().members().into_iter().filter(|id| *id < step.raft.member).count();
        let next = || Some(step.now + interval + interval / 8 * rank() as u32);
        self.is_unsure |= step.hears_of_damage();
        if let Some(&ToStateHalf::Digest { message: DigestMessage::Take { revision }, .. }) = step.message {
            self.asked = self.scrub.is_none().then_some(revision);
        }
        for effect in step.effects {
            match *effect {
                StateEffect::Digest(_) | StateEffect::Store(StoreWork::SwitchState { .. }) => {
                    self.is_unsure = true
                }
                StateEffect::Log(ToLogHalf::Digest(DigestMessage::Take { revision })) => {
                    ensure!(self.is_unsure || self.scrub.is_none(), "abandons the scrub {:?}", self.scrub);
                    ensure!(self.is_unsure || self.ask_at <= Some(step.now), "asks for a scrub early");
                    self.ask_at = next();
                    (self.asked, self.scrub, self.is_unsure) = (None, Some(revision), false);
                }
                StateEffect::Log(ToLogHalf::Digest(DigestMessage::Is { of, .. })) => {
                    let DigestOf::Keys { revision, .. } = of else { continue };
                    let ends = self.scrub.take_if(|scrub| *scrub == revision).is_some();
                    let may_repeat = revision <= self.scrubbed;
                    self.scrubbed = self.scrubbed.max(revision);
                    self.is_unsure |= ends && may_repeat;
                    ensure!(self.is_unsure || ends || may_repeat, "scrubs {of} instead of {:?}", self.scrub);
                }
                _ => {}
            }
        }
        let is_silent = view.configuration().voters.len() < 2 || view.import_check().is_some();
        self.is_unsure |= is_silent || view.check_not_diverged().is_err();
        if let Some(revision) = self.asked.take_if(|asked| step.is_flush && *asked <= view.revision()) {
            self.scrub = (revision >= view.compact_revision()).then_some(revision);
            self.ask_at = next();
        }
        let due = self.scrub.map(|_| step.now + step.settings.agreement.scrub_pause).or(self.ask_at);
        let is_timely = self.is_unsure || due.is_none_or(|due| step.state.deadline() <= due);
        ensure!(is_timely, "delays the scrub {:?} beyond {due:?}", self.scrub);
        Ok(())
    }

    pub fn on_step(&mut self, step: &StateStep) -> Result<(), String> {
        if let Some(&ToStateHalf::Digest { from, message: DigestMessage::Is { of, digest } }) = step.message
            && step.state.view().check_not_diverged().is_ok()
        {
            self.digests.insert((of, from), digest);
        }
        for effect in step.effects {
            match *effect {
                StateEffect::Log(ToLogHalf::Digest(DigestMessage::Is { of, digest })) => {
                    self.digests.insert((of, step.raft.member), digest);
                }
                StateEffect::Digest(DigestEvent::Undecided(of)) => {
                    let (view, digest) = (step.state.view(), |id| self.digests.get(&(of, id)));
                    let members = view.configuration();
                    let has_quorum = |of: &u128| is_quorum(members, |id| digest(id) == Some(of));
                    let is_decided = members.voters.iter().filter_map(|id| digest(*id)).any(has_quorum);
                    ensure!(!is_decided, "asks for an alarm, although it knows the digest of a quorum: {of}");
                }
                _ => {}
            }
        }
        Ok(())
    }
}
