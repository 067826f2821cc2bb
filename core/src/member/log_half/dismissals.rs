//! Decides whether this process obeys a [`Dismissal`].

use super::LogHalf;
use crate::cluster::admission::Dismissal;
use crate::member::io::{LogEffect, MemberEvent};
use crate::types::Now;
use alloc::vec::Vec;

/// For one election timeout, a process that has just died still counts as connected. So a process takes itself for a
/// clone only if the dismissals last for this many.
const CLONED_TIMEOUTS: u32 = 4;

impl LogHalf {
    pub(super) fn on_dismissal(&mut self, now: Now, dismissal: Dismissal, out: &mut Vec<LogEffect>) {
        let last = self.consensus.last();
        match dismissal {
            Dismissal::OldCopy(acknowledged) if last >= acknowledged => {}
            Dismissal::Cloned if !self.stays_cloned(now) => {}
            Dismissal::OldCopy(_) | Dismissal::OldIncarnation | Dismissal::Cloned => {
                self.stop_outdated(dismissal, out)
            }
            // By the rule of elections (Raft §5.4.1), the survivor has every committed entry of this log.
            Dismissal::LeftBehind(kept) if last <= kept => self.is_removed = true,
            Dismissal::LeftBehind(_) => out.push(LogEffect::Fatal(dismissal.explain(self.member))),
        }
    }

    pub(super) fn stop_outdated(&mut self, dismissal: Dismissal, out: &mut Vec<LogEffect>) {
        self.is_stopping = true;
        out.push(LogEffect::Event(MemberEvent::Outdated(dismissal)));
    }

    fn stays_cloned(&mut self, Now { monotonic: now, .. }: Now) -> bool {
        let timeout = self.consensus.election_timeout();
        let first =
            self.cloned.filter(|[_, last]| now.since(*last) < timeout * 2).map_or(now, |[first, _]| first);
        self.cloned = Some([first, now]);
        now.since(first) >= timeout * CLONED_TIMEOUTS
    }
}
