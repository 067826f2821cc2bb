//! The election timer moves only with a reason. A pre-vote asks each undecided voter once per heartbeat
//! interval, and ends as soon as it is decided (Raft §5.2; thesis §9.6).

use super::event::LogStep;
use crate::checks::{ensure::ensure, invariants::is_quorum};
use quorate_core::consensus::RaftMessage::{Append, Heartbeat, PreVote, PreVoteReply, RequestVote};
use quorate_core::consensus::{Envelope, Message::Raft, RaftMessage::TimeoutNow, Role};
use quorate_core::member::LogInput;
use quorate_core::types::{MemberId, Monotonic};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Campaigns {
    /// When the running pre-vote asks next, and its answers.
    poll: Option<(Monotonic, BTreeMap<MemberId, bool>)>,
}

impl Campaigns {
    pub fn on_step(&mut self, step: &LogStep, has_state: bool) -> Result<(), String> {
        let (after, members) = (&step.after, step.configuration());
        let is_intact = has_state && !step.has_failed && after.last.index.0 > 0;
        let may_lead = is_intact && members.is_voter(step.raft.member);
        let expires = step.wakes() && !step.before.leads && step.now >= step.before.election_at;
        check_timer(step, expires, may_lead)?;
        let waits_for_own_vote = step.before.is_alone && step.before.role == Role::Candidate;
        if expires && !waits_for_own_vote {
            self.poll = may_lead.then(|| (step.now, BTreeMap::from([(step.raft.member, true)])));
        }
        self.poll.take_if(|_| after.term > step.before.term || after.leader.is_some() || step.installs());
        let Some((ask_at, votes)) = &mut self.poll else { return Ok(()) };
        if let Some(&Envelope { from, term, message: Raft(PreVoteReply { granted }), .. }) = step.accepted() {
            votes.extend((!granted || term == after.term.next()).then_some((from, granted)));
        }
        let asks = step.wakes() && step.now >= *ask_at;
        *ask_at = if asks { step.now + step.raft.heartbeat_interval } else { *ask_at };
        let grants = |id: MemberId| votes.get(&id) == Some(&true);
        let due = members.voters.union(&members.outgoing).filter(|id| asks && !grants(**id));
        let asked = step.sent().filter(|sent| matches!(sent.message, Raft(PreVote { .. })));
        ensure!(asked.count() == due.count(), "asks the wrong voters after {votes:?}; due: {asks}");
        let may_win = is_quorum(members, |id| votes.get(&id) != Some(&false));
        let goes_on = after.role == Role::PreCandidate && step.log.deadline() <= *ask_at;
        ensure!(goes_on == may_win && !is_quorum(members, grants), "is {:?} after {votes:?}", after.role);
        self.poll.take_if(|_| !may_win);
        Ok(())
    }
}

fn check_timer(step: &LogStep, expires: bool, may_lead: bool) -> Result<(), String> {
    let (before, after, now, timeout) = (&step.before, &step.after, step.now, step.raft.election_timeout);
    let (old, new) = (before.election_at, after.election_at);
    let start = now + timeout * u32::from(step.raft.priority == 0);
    let restarts = match step.current() {
        Some((_, Raft(Append { .. } | Heartbeat { .. } | TimeoutNow))) => true,
        Some((from, Raft(RequestVote { end, .. }))) => after.vote == Some(from) && *end >= before.last,
        None if step.received().is_some() && step.accepted().is_none() => return Ok(()),
        _ => expires || (after.term > before.term && after.role == Role::Candidate),
    };
    let closes = matches!(step.input, Some(LogInput::PeerClosed(peer)) if before.leader == Some(*peer));
    let is_right = if restarts || (before.leads && !after.leads) {
        let is_drawn = !before.is_alone && (start + timeout..=start + timeout * 3 / 2).contains(&new);
        let is_fixed = new == now + timeout && (before.is_alone || (expires && !may_lead));
        is_drawn || is_fixed || (before.is_alone && new == now && !expires)
    } else if closes && !before.leads {
        after.leader.is_none() && (old.min(start)..=old.min(start + timeout / 4)).contains(&new)
    } else {
        new == old && (after.term > before.term || before.leader.is_none() || after.leader.is_some())
    };
    ensure!(is_right, "moves its election from {old:?} to {new:?} at {now:?}; leader: {:?}", after.leader);
    Ok(())
}
