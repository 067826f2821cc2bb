//! Decides whether this process obeys a [`Dismissal`], and whether its cluster has gone back in time.

use super::LogHalf;
use crate::cluster::admission::Dismissal;
use crate::command::AlarmKind;
use crate::member::io::{LogEffect, MemberEvent};
use crate::types::{LogId, MemberId, Monotonic, Now};
use alloc::vec::Vec;
use core::time::Duration;

/// For one election timeout, a process that has just died still counts as connected. So a process takes itself for a
/// clone only if the dismissals last for this many.
const CLONED_TIMEOUTS: u32 = 4;
/// A pause of this many election timeouts ends a [`Streak`].
const PAUSE_TIMEOUTS: u32 = 2;

/// The first and the last time of evidence that repeats.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Streak(Option<[Monotonic; 2]>);

impl Streak {
    fn running(self, now: Monotonic, timeout: Duration) -> Option<[Monotonic; 2]> {
        self.0.filter(|[_, last]| now.since(*last) < timeout * PAUSE_TIMEOUTS)
    }

    fn extend(&mut self, now: Monotonic, timeout: Duration) {
        self.0 = Some([self.running(now, timeout).map_or(now, |[first, _]| first), now]);
    }

    /// Zero once it has ended.
    fn length(self, now: Monotonic, timeout: Duration) -> Duration {
        self.running(now, timeout).map_or(Duration::ZERO, |[first, last]| last.since(first))
    }
}

impl LogHalf {
    pub(super) fn on_dismissal(&mut self, now: Now, dismissal: Dismissal, out: &mut Vec<LogEffect>) {
        let last = self.consensus.last();
        // A later term proves nothing, because a copy may have elected itself.
        let has = |entry: LogId| {
            entry.index <= last.index
                && self.consensus.term_at(entry.index).is_none_or(|term| term == entry.term)
        };
        match dismissal {
            Dismissal::OldCopy(acknowledged) if has(acknowledged) => {}
            Dismissal::Cloned if !self.stays_cloned(now) => {}
            Dismissal::OldCopy(_)
            | Dismissal::OldIncarnation
            | Dismissal::Cloned
            | Dismissal::FoundedBeside(_) => self.stop_outdated(dismissal, out),
            // By the rule of elections (Raft §5.4.1), the survivor has every committed entry of this log.
            Dismissal::LeftBehind(kept) if last <= kept => self.is_removed = true,
            Dismissal::LeftBehind(_) => out.push(LogEffect::Fatal(dismissal.explain(self.member))),
        }
    }

    pub(super) fn stop_outdated(&mut self, dismissal: Dismissal, out: &mut Vec<LogEffect>) {
        self.is_stopping = true;
        out.push(LogEffect::Event(MemberEvent::Outdated(dismissal)));
    }

    fn stays_cloned(&mut self, now: Now) -> bool {
        let timeout = self.consensus.election_timeout();
        self.cloned.extend(now.monotonic, timeout);
        self.cloned.length(now.monotonic, timeout) >= timeout * CLONED_TIMEOUTS
    }

    /// Whether peers keep calling this process a clone. Such a process must ignore its peers. One of them may
    /// have met it first, and after its acknowledgements, the original would count as an old copy.
    #[must_use]
    pub fn may_be_clone(&self, now: Monotonic) -> bool {
        let timeout = self.consensus.election_timeout();
        self.cloned.length(now, timeout) > timeout
    }

    pub(super) fn on_outdated_leader(&mut self, now: Now, peer: MemberId, out: &mut Vec<LogEffect>) {
        self.outdated_leader.extend(now.monotonic, self.consensus.election_timeout());
        let reason = "the leader lacks committed entries, so it runs on an old disk. Keep the data of all members, \
                      and run `quorate status` at the leader";
        out.push(LogEffect::Event(MemberEvent::InvalidMessage { peer, reason }));
    }

    /// A single message must not stop all writes. A follower never sees the alarm, so it repeats its proposal.
    pub(super) fn report_outdated_leader(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        let timeout = self.consensus.election_timeout();
        if self.outdated_leader.length(now.monotonic, timeout) > timeout {
            self.outdated_leader = Streak::default();
            self.raise_superseded(now, out);
        }
    }

    /// Without a leader, the proposal would wait, and could commit after the other cluster has gone.
    pub(super) fn raise_superseded(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        if self.is_open && self.consensus.status().leader.is_some() {
            self.raise_for_cluster(now, AlarmKind::Superseded, out);
        }
    }
}
