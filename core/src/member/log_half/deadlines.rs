//! Work of the log half that depends on time: expired requests, and proposals that are due.

use super::LogHalf;
use crate::command::{Command, Compact, RequestError};
use crate::kv::quota::QuotaChange;
use crate::member::io::{LogEffect, MemberEvent};
use crate::member::reads::Overdue;
use crate::types::timeline::Timeline;
use crate::types::{Monotonic, Now, Revision};
use crate::v2::{self, NodePath};
use alloc::vec::Vec;

impl LogHalf {
    pub(super) fn expire_v2(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        let time = self.consensus.cluster_time().filter(|_| self.is_open);
        let is_due = self.v2_expiry.is_due(now.monotonic, time);
        self.v2_expiry.check_invariants(now.monotonic, time, is_due);
        if is_due {
            let expire = v2::Request { path: NodePath::default(), change: v2::Change::Expire };
            let request = self.next_request();
            self.propose_own(now, request, &Command::V2(expire), out);
        }
    }

    pub(super) fn tick_quotas(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        let time = self.consensus.cluster_time().filter(|_| self.is_open);
        if self.quota_tick.is_due(now.monotonic, time) {
            let request = self.next_request();
            self.propose_own(now, request, &Command::Quota(QuotaChange::Tick), out);
        }
    }

    /// Proposes an automatic compaction if one is due. If the proposal fails, the next check proposes it
    /// again.
    pub(super) fn compact_history(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        let due = self.auto_compaction.take_due(now.monotonic, self.revision, self.compacted);
        let Some(revision) = due else { return };
        if self.is_open && self.consensus.status().leader == Some(self.member) {
            self.compact(now, revision, out);
        }
    }

    pub(super) fn compact(&mut self, now: Now, revision: Revision, out: &mut Vec<LogEffect>) {
        out.push(LogEffect::Event(MemberEvent::Compacting(revision)));
        let request = self.next_request();
        let command = Command::Compact(Compact { revision, physical: false });
        self.propose_own(now, request, &command, out);
    }

    pub(super) fn expire(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        if let Some((_, reason)) = self.ends.take_if(|(at, _)| *at <= now.monotonic) {
            out.push(LogEffect::Fatal(reason));
        }
        for (local_id, timeline, what) in self.reads.overdue(now) {
            match what {
                Overdue::TimedOut => {
                    out.push(LogEffect::Reply(local_id, Err(RequestError::TimedOut), timeline))
                }
                Overdue::Again { require_leader } => match self.check_serving(require_leader) {
                    Ok(()) => self.ask(now, local_id, out),
                    Err(error) => {
                        self.reads.cancel(local_id);
                        out.push(LogEffect::Reply(local_id, Err(error), timeline));
                    }
                },
            }
        }
        if self.due.take(now.monotonic, self.waiting()) {
            self.expire_requests(now.monotonic, out);
        }
    }

    /// Checks everything with a deadline. The remaining deadlines determine the next check.
    fn expire_requests(&mut self, now: Monotonic, out: &mut Vec<LogEffect>) {
        let timed_out =
            |local_id, timeline| LogEffect::Reply(local_id, Err(RequestError::TimedOut), timeline);
        let due = &mut self.due;
        self.early.retain(|(deadline, request)| {
            let over = due.is_over(*deadline, now);
            out.extend(over.then(|| timed_out(request.local_id, Timeline::default())));
            !over
        });
        self.transfers.retain(|transfer| {
            let over = due.is_over(transfer.deadline, now);
            out.extend(over.then(|| timed_out(transfer.local_id, transfer.timeline)));
            !over
        });
        let mut expired = self.consensus.expire_waiters(|deadline| due.is_over(deadline, now));
        expired.sort_unstable_by_key(|(request, ..)| *request);
        for (request, waiter, error) in expired {
            self.reject(request, Some(waiter), error, out);
        }
    }
}
