//! A member asks for the CORRUPT alarm only if the digests that it has received show no quorum.

use super::event::StateStep;
use crate::checks::ensure::ensure;
use crate::checks::invariants::is_quorum;
use quorate_core::consensus::{DigestMessage, DigestOf};
use quorate_core::member::{DigestEvent, StateEffect, StoreWork, ToLogHalf, ToStateHalf};
use quorate_core::types::{MemberId, Revision};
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
}

impl Agreement {
    /// An idle member scrubs at the requested revision as soon as it has it, and finishes before the next scrub.
    pub fn check_scrub(&mut self, step: &StateStep) -> Result<(), String> {
        let view = step.state.view();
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
        }
        let continues = || step.state.deadline() <= step.now + step.settings.agreement.scrub_pause;
        ensure!(self.is_unsure || self.scrub.is_none() || continues(), "delays the scrub {:?}", self.scrub);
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
