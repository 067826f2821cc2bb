//! Stops the writes of a cluster that has gone back in time.

use super::{LogHalf, dismissals::Streak};
use crate::command::{Command, Superseded};
use crate::history::{Fork, Holder, Outline};
use crate::member::io::{LogEffect, MemberEvent, ToStateHalf};
use crate::types::{Monotonic, Now};
use alloc::vec::Vec;

/// The recent signs of a fork.
#[derive(Clone, Copy, Debug)]
pub(super) struct Signs {
    pub last: Fork,
    streak: Streak,
    /// A follower never applies the alarm of the other side, so it repeats its proposal from this time on.
    report_at: Monotonic,
}

impl LogHalf {
    pub(super) fn on_fork(&mut self, now: Now, fork: Fork, out: &mut Vec<LogEffect>) {
        let timeout = self.consensus.election_timeout();
        // A single message must not stop all writes.
        let first = Signs { last: fork, streak: Streak::default(), report_at: now.monotonic + timeout };
        let signs = self.fork.get_or_insert(first);
        signs.last = fork;
        signs.streak.extend(now.monotonic, timeout);
        out.push(LogEffect::Event(MemberEvent::Forked(fork)));
    }

    pub(super) fn forget_old_fork(&mut self, now: Now) {
        let timeout = self.consensus.election_timeout();
        self.fork.take_if(|signs| signs.streak.running(now.monotonic, timeout).is_none());
    }

    pub(super) fn report_fork(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        let timeout = self.consensus.election_timeout();
        let Some(signs) = &mut self.fork else { return };
        if signs.streak.running(now.monotonic, timeout).is_none_or(|[_, last]| last <= signs.report_at) {
            return;
        }
        signs.report_at = now.monotonic + timeout;
        match signs.last {
            Fork::OutdatedLeader(_) => out.push(LogEffect::State(ToStateHalf::ShowHistory)),
            Fork::WentBack(peer) => self.raise_superseded(now, Holder::Member(peer), None, out),
        }
    }

    /// The history of this member's state, for the alarm of the outdated leader.
    pub(super) fn on_history(&mut self, now: Now, history: Outline, out: &mut Vec<LogEffect>) {
        let leader = self.consensus.status().leader;
        if self.fork.is_some_and(|signs| Some(signs.last) == leader.map(Fork::OutdatedLeader)) {
            self.raise_superseded(now, Holder::Member(self.member), Some(history), out);
        }
    }

    /// Without a leader, the proposal would wait, and could commit after the newer data has gone.
    pub(super) fn raise_superseded(
        &mut self,
        now: Now,
        holder: Holder,
        history: Option<Outline>,
        out: &mut Vec<LogEffect>,
    ) {
        if self.is_open && self.consensus.status().leader.is_some() {
            let request = self.next_request();
            self.propose_own(now, request, &Command::Superseded(Superseded { holder, history }), out);
        }
    }
}
