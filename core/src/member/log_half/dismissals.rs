//! Decides whether this process obeys a [`Dismissal`].

use super::LogHalf;
use crate::cluster::admission::Dismissal;
use crate::member::io::{LogEffect, MemberEvent};
use crate::types::{Monotonic, Now};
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
    pub(super) fn running(self, now: Monotonic, timeout: Duration) -> Option<[Monotonic; 2]> {
        self.0.filter(|[_, last]| now.since(*last) < timeout * PAUSE_TIMEOUTS)
    }

    pub(super) fn extend(&mut self, now: Monotonic, timeout: Duration) {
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
        match dismissal {
            Dismissal::Cloned if !self.stays_cloned(now) => {}
            Dismissal::OldCopy(_)
            | Dismissal::OldIncarnation
            | Dismissal::Cloned
            | Dismissal::FoundedBeside(_) => self.stop_outdated(dismissal, out),
            // With a leader, this cluster is alive, and it is the restored one that must stop.
            Dismissal::BeforeRestore(_) if self.consensus.status().leader.is_some() => {}
            Dismissal::BeforeRestore(_) => out.push(LogEffect::Fatal(dismissal.explain(self.member))),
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
}
