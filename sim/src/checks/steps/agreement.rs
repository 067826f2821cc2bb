//! A member asks for the CORRUPT alarm only if the digests that it has received show no quorum, and if no voter
//! that still sends digests could complete one.

use super::event::StateStep;
use crate::checks::ensure::ensure;
use crate::checks::invariants::is_quorum;
use quorate_core::consensus::{DigestMessage, DigestOf};
use quorate_core::member::{DigestEvent, StateEffect, ToLogHalf, ToStateHalf};
use quorate_core::types::{MemberId, Monotonic};
use std::collections::BTreeMap;

/// A member may stop waiting for a living voter after this many repetitions of its digests.
const REPEATS_MIN: u32 = 20;

#[derive(Debug, Default)]
pub(super) struct Agreement {
    digests: BTreeMap<(DigestOf, MemberId), u128>,
    /// When the last digest of each peer arrived.
    heard: BTreeMap<MemberId, Monotonic>,
    /// When a digest of another member first differed from this one's.
    differs_since: Option<Monotonic>,
}

impl Agreement {
    pub fn on_step(&mut self, step: &StateStep) -> Result<(), String> {
        if let Some(&ToStateHalf::Digest { from, message: DigestMessage::Is { of, digest } }) = step.message
            && step.state.view().check_not_diverged().is_ok()
        {
            self.add(step.now, of, from, digest);
            self.heard.insert(from, step.now);
        }
        for effect in step.effects {
            match *effect {
                StateEffect::Log(ToLogHalf::Digest(DigestMessage::Is { of, digest })) => {
                    self.add(step.now, of, step.raft.member, digest);
                }
                StateEffect::Digest(DigestEvent::Undecided(of)) => {
                    let (view, digest) = (step.state.view(), |id| self.digests.get(&(of, id)));
                    let members = view.configuration();
                    let has_quorum = |of: &u128| is_quorum(members, |id| digest(id) == Some(of));
                    let is_decided = members.voters.iter().filter_map(|id| digest(*id)).any(has_quorum);
                    ensure!(!is_decided, "asks for an alarm, although it knows the digest of a quorum: {of}");
                    let repeat = step.settings.agreement.repeat;
                    let is_alive = |id| self.heard.get(id).is_some_and(|at| step.now.since(*at) < repeat);
                    let has_waited =
                        self.differs_since.is_some_and(|at| step.now.since(at) >= repeat * REPEATS_MIN);
                    if let Some(voter) =
                        members.voters.iter().find(|id| digest(**id).is_none() && is_alive(*id))
                    {
                        ensure!(
                            has_waited,
                            "asks for an alarm, although n{voter} is alive and has not answered: {of}"
                        );
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn add(&mut self, now: Monotonic, of: DigestOf, member: MemberId, digest: u128) {
        self.digests.insert((of, member), digest);
        if self.digests.range((of, MemberId(0))..=(of, MemberId(u64::MAX))).any(|(_, other)| *other != digest)
        {
            self.differs_since.get_or_insert(now);
        }
    }
}
