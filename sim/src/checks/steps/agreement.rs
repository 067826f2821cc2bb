//! A member asks for the CORRUPT alarm only if the digests that it has received show no quorum.

use super::event::StateStep;
use crate::checks::ensure::ensure;
use crate::checks::invariants::is_quorum;
use quorate_core::consensus::{DigestMessage, DigestOf};
use quorate_core::member::{DigestEvent, StateEffect, ToLogHalf, ToStateHalf};
use quorate_core::types::MemberId;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Agreement {
    digests: BTreeMap<(DigestOf, MemberId), u128>,
}

impl Agreement {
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
