//! Replaces this member's state by another member's. Everything that belongs to the old state is handled
//! here:
//!
//! | part of the old state | result |
//! |---|---|
//! | entries that the new state contains | dropped |
//! | pending replies for those | sent if the result is known, else outcome unknown |
//! | later entries, and their pending replies | kept, and applied to the new state |
//! | reads that wait for an index | kept, and answered once the new state is published |
//! | batches not yet stored or synced, a sync in progress | dropped with the old directory |
//! | messages on their way to the log half | harmless: the log half already has newer information |
//! | views held by readers and hubs | stay valid, and keep their part of the old directory alive |
//! | leases known to the log half | reported again; those that the new state lacks are reported as ended |
//! | watchers | continue from their revision in the new state, or learn that it is compacted |

use super::*;
use crate::consensus::SnapshotMessage;
use crate::kv::lease::LeaseChange;
use crate::member::snapshot::Received;
use alloc::collections::BTreeSet;

impl<R: StateReader> StateHalf<R> {
    pub(super) fn on_snapshot_message(
        &mut self,
        now: Now,
        message: ToStateHalf,
        out: &mut Vec<StateEffect<R>>,
    ) {
        let now = now.monotonic;
        match message {
            // A disputed state is not sent. Either this member gets a leader with the right state, or an
            // operator finds out which state is right.
            ToStateHalf::SendSnapshot { to, .. } if !self.is_undisputed() => {
                out.push(StateEffect::Log(ToLogHalf::SnapshotEnded(to)))
            }
            ToStateHalf::SendSnapshot { to, first } => {
                self.outgoing.begin(now, to, first, &self.machine, out)
            }
            ToStateHalf::StopSnapshot(to) => self.outgoing.stop(to, out),
            ToStateHalf::Snapshot { from, message } => match message {
                // This state may be the last copy of acknowledged writes, and no log is left to compare.
                SnapshotMessage::Offer(snapshot) if self.machine.is_forked_from(&snapshot) => {
                    out.push(StateEffect::Log(ToLogHalf::OutdatedLeader(from)))
                }
                SnapshotMessage::Offer(snapshot) => {
                    let replaces = self.machine.is_diverged();
                    self.incoming.on_offer(now, from, *snapshot, self.machine.applied().index, replaces, out);
                }
                SnapshotMessage::Fetch { snapshot, run, after } => {
                    self.outgoing.on_fetch(now, from, snapshot, (run, after), out)
                }
                SnapshotMessage::Chunk { snapshot, run, chunk } => {
                    self.incoming.on_chunk(now, snapshot, run, &chunk, out)
                }
                SnapshotMessage::Over { snapshot } => self.outgoing.on_over(from, snapshot, out),
                SnapshotMessage::Gone { snapshot } => self.incoming.on_gone(snapshot, out),
                SnapshotMessage::Damaged { snapshot } if self.outgoing.is_pinned(snapshot) => {
                    self.outgoing.give_up(out);
                    self.scrubber.ask_at = now;
                }
                SnapshotMessage::Damaged { .. } => {}
                SnapshotMessage::Want { .. } if !self.is_undisputed() || self.outgoing.is_sending(from) => {}
                SnapshotMessage::Want { first } => self.outgoing.begin(now, from, first, &self.machine, out),
                SnapshotMessage::Lost { .. } => unreachable!("the log half turns this message into `Want`"),
            },
            ToStateHalf::Install { last, write } => self.incoming.on_install(last, write),
            ToStateHalf::ShowHistory => {
                out.push(StateEffect::Log(ToLogHalf::History(self.machine.view().outline().clone())))
            }
            ToStateHalf::DropUnfinished => self.incoming.drop_unfinished(now, out),
            ToStateHalf::NotInstalled => self.incoming.on_not_installed(out),
            ToStateHalf::Apply { .. }
            | ToStateHalf::Serve { .. }
            | ToStateHalf::ReportApplied { .. }
            | ToStateHalf::Durable { .. }
            | ToStateHalf::SyncThrough(_)
            | ToStateHalf::SyncNow(_)
            | ToStateHalf::RowRoom(_)
            | ToStateHalf::RowRoomTaken(_)
            | ToStateHalf::SaveSpace(_)
            | ToStateHalf::Short(_)
            | ToStateHalf::Digest { .. } => {
                unreachable!("not a snapshot message")
            }
        }
    }

    /// Replaces the state once the log durably continues after the new one.
    pub(super) fn install_when_durable(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        let Some(Received { machine, .. }) = self.incoming.take(self.durable, out) else {
            return;
        };
        assert!(self.effects.is_empty(), "{} effects of the old state are left", self.effects.len());
        let last = machine.applied().index;
        let before = core::mem::replace(&mut self.machine, machine);
        if before.revision() > self.machine.revision() {
            // Watchers of the old state have seen revisions that never existed in the cluster. They can learn
            // this only if their streams end, so the process ends.
            out.push(StateEffect::Fatal(alloc::format!(
                "the diverged state had reached revision {}, but the installed snapshot is at revision {}: \
                 start this member again",
                before.revision(),
                self.machine.revision()
            )));
        }
        let leases = leases_changed(&before, &self.machine);
        let had_diverged = before.is_diverged();
        self.machine.inherit(before);
        self.committed.retain(|entries| entries.last().is_some_and(|entry| entry.id.index > last));
        self.agreement.restart(now);
        self.scrubber.restart();
        self.end_unknown_requests(out);
        self.held = Held::default();
        self.tombstones.forget();
        self.unsynced.clear();
        self.sync = SyncProgress { begun_at: last, wanted: self.sync.wanted, ..SyncProgress::default() };
        self.synced = last;
        self.synced_before = last;
        self.unreported_bytes = 0;
        self.is_switching = true;
        out.push(StateEffect::Publish(self.machine.view()));
        self.answer_reads(out);
        // Like all changes of leases, these must reach the log half before the applied index.
        if !leases.is_empty() {
            out.push(StateEffect::Log(ToLogHalf::Leases(leases)));
        }
        out.push(StateEffect::Log(ToLogHalf::Members(self.machine.history())));
        self.report(out);
        // The log of a diverged state continues unchanged. Its damaged segments wait for this message.
        if had_diverged {
            out.push(StateEffect::Log(ToLogHalf::Synced(last)));
        }
        self.check_invariants();
    }

    /// Ends requests whose results are not known any more.
    fn end_unknown_requests(&mut self, out: &mut Vec<StateEffect<R>>) {
        let member = self.machine.member();
        let incarnation = self.machine.incarnation();
        let applied = self.machine.applied().index;
        let waiting =
            self.committed.iter().flat_map(|entries| entries.iter()).filter(|entry| entry.id.index > applied);
        let ahead = waiting.filter_map(|entry| entry.payload.request());
        let own = ahead.filter(|request| (request.member, request.incarnation) == (member, incarnation));
        let kept: BTreeSet<u64> =
            own.chain(self.machine.unanswered()).map(|request| request.sequence).collect();
        self.pending_replies.retain(|sequence, pending| {
            let keeps = kept.contains(sequence);
            if !keeps {
                let error = Err(RequestError::OutcomeUnknown { leader_failed: false });
                out.push(StateEffect::Reply(pending.local_id, error, pending.timeline));
            }
            keeps
        });
    }
}

/// The changes that turn the leases of one state into those of another.
fn leases_changed<R: StateReader>(before: &Machine<R>, after: &Machine<R>) -> Vec<LeaseChange> {
    let kept: BTreeSet<_> = after.leases().map(|(id, _)| id).collect();
    let ended = before.leases().filter(|(id, _)| !kept.contains(id)).map(|(id, _)| LeaseChange::Ended(id));
    ended.chain(after.leases().map(|(id, lease)| LeaseChange::Is(id, lease))).collect()
}
