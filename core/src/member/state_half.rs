//! The half that applies committed entries, publishes states, answers clients, compacts, and writes to the
//! state store.

mod agreement;
mod install;
mod row_room;
mod tombstones;

use self::row_room::RowRoom;
use self::tombstones::LastTombstones;
use super::MemberSettings;
use super::agreement::Agreement;
use super::io::{
    PendingReply, SpaceAlarms, StateEffect, StateInput, StoreDone, StoreWork, ToLogHalf, ToStateHalf,
};
use super::next_deadline::NextDeadline;
use super::pace::Pace;
use super::request::MemberReply;
use super::scrubber::Scrubber;
use super::snapshot::{Incoming, Outgoing};
use crate::cluster::feature_level::{FeatureLevel, LevelAnnouncement};
use crate::command::{Alarm, AlarmKind, RequestError};
use crate::consensus::Entry;
use crate::kv::mvcc::Cleaning;
use crate::machine::earlier::SWEEP_INTERVAL;
use crate::machine::{CompactionCounts, Machine, MachineEffect, MachineInput, StateSize, View};
use crate::storage::{StateReader, WriteBatch};
use crate::types::timeline::Timeline;
use crate::types::{
    BatchNumber, LocalRequestId, LogId, LogIndex, Monotonic, Now, Revision, StateNumber, WallMs, WriteNumber,
};
use alloc::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    vec::Vec,
};
use core::time::Duration;

/// When to sync the state store, so that the log up to there can be removed.
#[derive(Clone, Copy, Debug)]
pub struct SyncLimits {
    /// Entries applied since the last sync began (`--snapshot-count`).
    pub entries: u64,
    /// Size of the rows written since the last sync began, or of the entries applied since then. The WAL
    /// keeps the entries of the last two syncs, and a start reads them.
    pub bytes: usize,
}

impl Default for SyncLimits {
    fn default() -> Self {
        Self { entries: 10_000, bytes: 32 << 20 }
    }
}

/// How long work for other threads gathers, because each hand-over wakes a thread.
#[derive(Clone, Copy, Debug)]
pub struct BatchLimits {
    /// Rows go to the state store once they have this size ...
    pub persist_bytes: usize,
    /// ... or have waited this long.
    pub persist_delay: Duration,
    /// The applied index is reported to the log half once the last report is this many entries behind ...
    pub report_entries: u64,
    /// ... or this many bytes ...
    pub report_bytes: usize,
    /// ... or this long.
    pub report_delay: Duration,
}

impl Default for BatchLimits {
    fn default() -> Self {
        Self {
            persist_bytes: 1 << 20,
            persist_delay: Duration::from_millis(10),
            report_entries: 256,
            report_bytes: 1 << 20,
            report_delay: Duration::from_millis(5),
        }
    }
}

/// The state half of one member.
#[derive(Debug)]
pub struct StateHalf<R: StateReader> {
    machine: Machine<R>,
    effects: Vec<MachineEffect<R>>,
    sync_limits: SyncLimits,
    batch_limits: BatchLimits,
    /// Committed entries that are not applied yet. Bounded by the consensus limits `unapplied_entries` and
    /// `unapplied_bytes`.
    committed: VecDeque<Arc<[Entry]>>,
    /// Clients to answer, by the sequence of their request ids. Bounded likewise.
    pending_replies: BTreeMap<u64, PendingReply>,
    /// Reads that wait for their index to be applied. Bounded by the consensus limit `pending_reads`.
    reads: BTreeMap<(LogIndex, LocalRequestId), (Monotonic, Timeline)>,
    due: NextDeadline,
    /// Batches that wait until their entries are durable in this member's WAL, and then a little longer.
    /// Bounded by the machine's `unpersisted_bytes`.
    held: Held,
    row_room: RowRoom,
    /// See [`StateSize::is_stalled`].
    is_stalled: bool,
    tombstones: LastTombstones,
    /// See [`ToStateHalf::Short`].
    is_short: bool,
    /// The next [`Machine::sweep`]; never, if it has nothing to do.
    sweep_at: Monotonic,
    /// Batches handed to the host and not yet synced.
    unsynced: VecDeque<(BatchNumber, LogIndex)>,
    /// The index through which this member's log is durable, and the write that made it so.
    durable: (LogIndex, WriteNumber),
    /// The applied index at the newest sync and at the one before. The WAL keeps all entries after
    /// `synced_before`.
    synced: LogIndex,
    synced_before: LogIndex,
    sync: SyncProgress,
    /// Last report to the log half: the applied index, and the NOSPACE alarms.
    reported: Option<(LogIndex, SpaceAlarms)>,
    /// The log half waits for a report about this index.
    awaited: Option<LogIndex>,
    /// Size of the entries applied since the last report.
    unreported_bytes: usize,
    /// Last report to the log half of the time when the next v2 node expires.
    reported_v2_end: Option<WallMs>,
    reported_quota_tick: Option<WallMs>,
    /// Last report to the log half of the cluster's feature level and of this member's due announcement.
    reported_level: (FeatureLevel, Option<LevelAnnouncement>),
    outgoing: Outgoing<R>,
    incoming: Incoming<R>,
    agreement: Agreement,
    scrubber: Scrubber<R>,
    pace: Pace,
    /// Whether results of the state store still belong to the previous state.
    is_switching: bool,
    /// The latest time for the next report; never, if there is nothing to report.
    report_at: Monotonic,
}

/// Batches not yet handed to the state store.
#[derive(Debug)]
struct Held {
    batches: VecDeque<(BatchNumber, WriteBatch, LogId)>,
    bytes: usize,
    /// The latest time to hand over the batches whose entries are durable; never, if there are none.
    leave_at: Monotonic,
}

impl Default for Held {
    fn default() -> Self {
        Self { batches: VecDeque::new(), bytes: 0, leave_at: Monotonic::NEVER }
    }
}

/// The writes since the last sync, and whether a sync is running.
#[derive(Debug, Default)]
struct SyncProgress {
    begun_at: LogIndex,
    row_bytes: usize,
    /// An entry may write no rows, for example a transaction whose compare fails.
    entry_bytes: usize,
    under_way: bool,
    /// Sync through this index regardless of the limits, because the log up to there must be removed.
    wanted: LogIndex,
    /// A purge waits for this index, so its second sync must not wait for further entries.
    urgent: LogIndex,
    /// The running sync has no new rows, and only repeats the one before.
    is_repeated: bool,
}

impl<R: StateReader> StateHalf<R> {
    pub(super) fn new(machine: Machine<R>, settings: &MemberSettings, state: StateNumber, now: Now) -> Self {
        let applied = machine.applied().index;
        let mut agreement = Agreement::new(machine.member(), settings.agreement, now.monotonic);
        if machine.is_diverged() {
            // Asks for another state at once.
            agreement.repeat_at = now.monotonic;
        }
        Self {
            machine,
            effects: Vec::new(),
            sync_limits: settings.sync,
            batch_limits: settings.batch,
            committed: VecDeque::new(),
            pending_replies: BTreeMap::new(),
            reads: BTreeMap::new(),
            due: NextDeadline::default(),
            held: Held::default(),
            row_room: RowRoom::UNLIMITED,
            is_stalled: false,
            tombstones: LastTombstones::new(settings.index_bytes),
            is_short: false,
            sweep_at: Monotonic::NEVER,
            unsynced: VecDeque::new(),
            durable: (LogIndex::default(), WriteNumber::default()),
            synced: LogIndex::default(),
            synced_before: LogIndex::default(),
            // Requests two early syncs. Otherwise a member that restarts often would never release any log.
            sync: SyncProgress { begun_at: applied, wanted: applied, ..SyncProgress::default() },
            reported: None,
            awaited: None,
            unreported_bytes: 0,
            reported_v2_end: None,
            reported_quota_tick: None,
            reported_level: Default::default(),
            outgoing: Outgoing::new(settings.snapshot),
            incoming: Incoming::new(settings.snapshot, settings.index_bytes, state, now.monotonic),
            agreement,
            scrubber: Scrubber::new(settings.agreement, now.monotonic),
            pace: Pace::new(settings.pace, now.monotonic),
            is_switching: false,
            report_at: Monotonic::NEVER,
        }
    }

    /// When to call `step` with `Wake`, if no other input comes first.
    #[must_use]
    pub fn deadline(&self) -> Monotonic {
        let snapshots = self.outgoing.deadline().min(self.incoming.deadline());
        // A diverged state is not checked any more.
        let scrub_at = if self.machine.is_diverged() { Monotonic::NEVER } else { self.scrubber.deadline() };
        let digests = self.agreement.repeat_at.min(scrub_at);
        let background =
            if self.machine.has_background_work() { self.pace.next_slice() } else { Monotonic::NEVER };
        let timers = self.due.at().min(self.held.leave_at).min(self.report_at).min(self.sweep_at);
        timers.min(snapshots).min(digests).min(background)
    }

    /// Handles one input. Most effects come from `flush`.
    pub fn step(&mut self, now: Now, input: StateInput<R>, out: &mut Vec<StateEffect<R>>) {
        match input {
            StateInput::Log(message) => self.on_message(now, message, out),
            StateInput::ChunkRead(read) => self.outgoing.on_read(now.monotonic, read, out),
            StateInput::Store(done) => self.on_store(now, done, out),
            // Background work runs only on `Wake`, separately from requests, so that no reply waits for it.
            StateInput::Wake if self.machine.has_background_work() => {
                for _ in 0..self.pace.begin(now.monotonic) {
                    self.machine.step(MachineInput::BackgroundWork, &mut self.effects);
                }
                self.route(out);
            }
            StateInput::Wake => {}
        }
        self.outgoing.offer_smaller(now.monotonic, &self.machine, out);
        self.outgoing.wake(now.monotonic, out);
        self.incoming.wake(now.monotonic, out);
        self.wake_digests(now.monotonic, out);
        if self.due.take(now.monotonic, self.pending_replies.len() + self.reads.len()) {
            self.expire(now.monotonic, out);
        }
    }

    fn on_store(&mut self, now: Now, done: StoreDone<R>, out: &mut Vec<StateEffect<R>>) {
        match done {
            StoreDone::StateBegun { reader } => self.incoming.on_begun(now.monotonic, &reader, out),
            StoreDone::StateStored { reader } => {
                self.incoming.on_stored(now.monotonic, reader, &self.machine, out)
            }
            StoreDone::StateFailed(reason) => self.incoming.on_failed(now.monotonic, reason, out),
            StoreDone::Switched => self.is_switching = false,
            // Reports about the previous state.
            StoreDone::Persisted { .. } | StoreDone::Cleaned { .. } | StoreDone::Synced(_)
                if self.is_switching => {}
            StoreDone::Persisted { number, reader } => {
                self.machine.step(MachineInput::Persisted(number, reader), &mut self.effects);
                self.route(out);
            }
            StoreDone::Cleaned { reader } => {
                self.machine.step(MachineInput::Cleaned(reader), &mut self.effects);
                self.route(out);
            }
            StoreDone::Synced(number) => self.on_synced(number, out),
            StoreDone::Failed(reason) => out.push(StateEffect::Fatal(reason)),
        }
    }

    /// Applies committed entries, publishes the new state, answers clients, and hands durable rows to the
    /// state store.
    pub fn flush(&mut self, now: Now, out: &mut Vec<StateEffect<R>>) {
        while self.may_apply() {
            let Some(entries) = self.committed.pop_front() else { break };
            let rest = self.machine.apply_some(&entries, &mut self.effects);
            let bytes: usize = entries[..entries.len() - rest.len()].iter().map(Entry::bytes).sum();
            self.unreported_bytes += bytes;
            self.sync.entry_bytes += bytes;
            if !rest.is_empty() {
                self.committed.push_front(rest.into());
            }
        }
        let first = out.len();
        let is_large = self.unreported_bytes >= self.batch_limits.report_bytes;
        self.compare_digests(now.monotonic, out);
        self.sweep_when_due(now.monotonic);
        self.machine.flush(&mut self.effects);
        self.route(out);
        self.answer_reads(out);
        self.release_batches(now.monotonic, out);
        self.note_stall();
        self.sync_when_due(out);
        // Report the feature level first: when the log half receives the applied index, it repeats any
        // announcement that it still considers due.
        self.report_feature_level(out);
        self.report_when_due(now.monotonic, out);
        self.report_v2_end(out);
        self.report_quota_tick(out);
        if is_large {
            // Clients may send the next large requests as soon as they have their responses. So the log half
            // must learn first that there is room for them.
            out[first..].sort_by_key(|effect| matches!(effect, StateEffect::Reply(..)));
        }
        self.pace.end_turn(now.monotonic);
        self.check_invariants();
    }

    fn sweep_when_due(&mut self, now: Monotonic) {
        if self.sweep_at <= now {
            self.sweep_at = Monotonic::NEVER;
            self.machine.sweep(self.is_short);
        }
        if self.machine.keeps_earlier() {
            self.sweep_at = self.sweep_at.min(now + SWEEP_INTERVAL);
        }
    }

    /// See [`Machine::thorough_cleaning`]. The host must pass it to the state store after all earlier effects.
    #[must_use]
    pub fn thorough_cleaning(&self) -> Option<Cleaning> {
        self.machine.thorough_cleaning()
    }

    /// Whether committed entries are waiting and can be applied now.
    #[must_use]
    pub fn has_committed(&self) -> bool {
        !self.committed.is_empty() && self.may_apply()
    }

    /// A diverged state stays as it is until another one replaces it.
    fn may_apply(&self) -> bool {
        !self.machine.is_congested() && !self.incoming.is_awaited() && !self.machine.is_diverged()
    }

    /// Whether a compaction, its hash or a checkpoint is in progress. It continues at [`Self::deadline`].
    #[must_use]
    pub fn has_background_work(&self) -> bool {
        self.machine.has_background_work()
    }

    /// See [`Machine::compaction_finished`].
    #[must_use]
    pub fn compaction_finished(&self) -> Revision {
        self.machine.compaction_finished()
    }

    /// The slices of compactions since the current state was opened.
    #[must_use]
    pub const fn compaction_counts(&self) -> CompactionCounts {
        self.machine.compaction_counts()
    }

    /// The newest entry at which a quorum had this member's digest.
    #[must_use]
    pub const fn agreed(&self) -> LogIndex {
        self.agreement.agreed
    }

    /// The last applied entry, which may not be published yet.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.machine.applied().index
    }

    /// The last published state.
    #[must_use]
    pub fn view(&self) -> Arc<View<R>> {
        self.machine.view()
    }

    /// See [`Machine::rot`].
    #[cfg(feature = "test-hooks")]
    pub fn rot(&mut self, key: &[u8], rot: crate::machine::MemoryRot) -> bool {
        self.machine.rot(key, rot)
    }

    /// See [`Machine::check`].
    pub fn check(&self) {
        self.machine.check();
    }

    fn on_message(&mut self, now: Now, message: ToStateHalf, out: &mut Vec<StateEffect<R>>) {
        match message {
            ToStateHalf::Apply { entries, replies } => {
                for reply in replies {
                    self.pending_replies.insert(reply.sequence, reply);
                    self.due.note(reply.deadline);
                }
                self.committed.push_back(entries);
                self.pace.on_entries(now.monotonic);
            }
            ToStateHalf::Serve { local_id, deadline, index, timeline } => {
                self.serve((index, local_id), (deadline, timeline), out)
            }
            ToStateHalf::ReportApplied { index } if index <= self.published() => {
                self.report_through(index, out)
            }
            ToStateHalf::ReportApplied { index } => self.awaited = self.awaited.max(Some(index)),
            ToStateHalf::Durable { log, write } => {
                self.durable = (log, write);
                self.install_when_durable(now.monotonic, out);
            }
            ToStateHalf::SyncThrough(index) => self.sync.wanted = self.sync.wanted.max(index),
            ToStateHalf::SyncNow(index) => {
                self.sync.wanted = self.sync.wanted.max(index);
                self.sync.urgent = index;
            }
            ToStateHalf::SaveSpace(saves) => self.machine.save_space(saves),
            ToStateHalf::Short(is_short) => self.is_short = is_short,
            ToStateHalf::RowRoom(bytes) => {
                self.row_room = RowRoom::new(bytes, self.machine.unpersisted_bytes() - self.held.bytes)
            }
            ToStateHalf::RowRoomTaken(bytes) => self.row_room.give_up(bytes),
            ToStateHalf::Digest { from, message } => self.on_digest(now.monotonic, from, message, out),
            message => self.on_snapshot_message(now, message, out),
        }
    }

    /// Answers a read once its index is published.
    fn serve(
        &mut self,
        (index, local_id): (LogIndex, LocalRequestId),
        (deadline, timeline): (Monotonic, Timeline),
        out: &mut Vec<StateEffect<R>>,
    ) {
        if self.machine.is_diverged() {
            out.push(StateEffect::Reply(local_id, Err(RequestError::Diverged), timeline));
        } else if index <= self.published() {
            out.push(StateEffect::Reply(local_id, Ok(MemberReply::Ready), timeline));
            // The log half answers a read itself if it knows that the index is applied. This report lets it
            // answer the next ones.
            self.report_through(index, out);
        } else {
            self.reads.insert((index, local_id), (deadline, timeline));
            self.due.note(deadline);
        }
    }

    /// The applied index that the published state has reached.
    fn published(&self) -> LogIndex {
        self.machine.view().applied().index
    }

    fn on_synced(&mut self, number: BatchNumber, out: &mut Vec<StateEffect<R>>) {
        self.sync.under_way = false;
        let covered = self.unsynced.partition_point(|(batch, _)| *batch <= number);
        let newest = self.unsynced.drain(..covered).next_back().map(|(_, applied)| applied);
        if let Some(applied) = newest.or(self.sync.is_repeated.then_some(self.synced)) {
            self.synced_before = core::mem::replace(&mut self.synced, applied);
            // Report the applied index first, so that the log half never sees a synced index above the
            // applied one.
            self.report_through(self.synced_before, out);
            out.push(StateEffect::Log(ToLogHalf::Synced(self.synced_before)));
        }
        self.machine.step(MachineInput::Synced(number), &mut self.effects);
        self.route(out);
    }

    fn route(&mut self, out: &mut Vec<StateEffect<R>>) {
        let mut effects = core::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match effect {
                MachineEffect::Publish(view) => out.push(StateEffect::Publish(view)),
                // A client whose deadline has passed already has an answer.
                MachineEffect::Reply(request, reply) => {
                    let client = self.pending_replies.remove(&request.sequence);
                    out.extend(client.map(|PendingReply { local_id, timeline, .. }| {
                        StateEffect::Reply(local_id, reply.map(MemberReply::Applied), timeline)
                    }));
                }
                MachineEffect::Persist { number, batch, applied } => {
                    self.held.bytes += batch.bytes;
                    self.held.batches.push_back((number, batch, applied));
                }
                MachineEffect::SyncState => {
                    self.sync.under_way = true;
                    out.push(StateEffect::Store(StoreWork::Sync));
                }
                MachineEffect::Clean(cleaning) => {
                    out.push(StateEffect::Store(StoreWork::Clean(cleaning)));
                    // The log half may be rejecting writes because the store was full. The next flush publishes
                    // the smaller state, and reports its size.
                    self.reported = None;
                }
                MachineEffect::Leases(changes) => out.push(StateEffect::Log(ToLogHalf::Leases(changes))),
                MachineEffect::Members(history) => out.push(StateEffect::Log(ToLogHalf::Members(history))),
                MachineEffect::Fatal(reason) => out.push(StateEffect::Fatal(reason)),
            }
        }
        self.effects = effects;
    }

    fn answer_reads(&mut self, out: &mut Vec<StateEffect<R>>) {
        let applied = self.published();
        while let Some(first) = self.reads.first_entry() {
            let (index, local_id) = *first.key();
            if index > applied {
                break;
            }
            let (_, timeline) = first.remove();
            out.push(StateEffect::Reply(local_id, Ok(MemberReply::Ready), timeline));
        }
    }

    /// Hands batches to the state store, in pieces of about `persist_bytes`.
    ///
    /// The state store must never be ahead of this member's durable log: after a restart it would contain
    /// entries that the log lacks. It must also stay empty until the log's first write: a state without a log
    /// means that the log was lost.
    fn release_batches(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        let (durable, after) = self.durable;
        let held = &mut self.held;
        let may_leave = |applied: LogId| after > WriteNumber(0) && applied.index <= durable;
        let room = &mut self.row_room;
        if !held
            .batches
            .front()
            .is_some_and(|(_, batch, applied)| room.fits(batch.bytes) && may_leave(*applied))
        {
            held.leave_at = Monotonic::NEVER;
            return;
        }
        held.leave_at = held.leave_at.min(now + self.batch_limits.persist_delay);
        if held.bytes < self.batch_limits.persist_bytes && now < held.leave_at && !self.machine.is_congested()
        {
            return;
        }
        held.leave_at = Monotonic::NEVER;
        let mut next = || {
            let next = held
                .batches
                .pop_front_if(|(_, batch, applied)| room.fits(batch.bytes) && may_leave(*applied))?;
            room.take(next.1.bytes);
            held.bytes -= next.1.bytes;
            Some(next)
        };
        while let Some((mut number, mut batch, mut applied)) = next() {
            while batch.bytes < self.batch_limits.persist_bytes
                && let Some((later, more, reached)) = next()
            {
                batch.absorb(more);
                number = later;
                applied = reached;
            }
            self.sync.row_bytes += batch.bytes;
            self.unsynced.push_back((number, applied.index));
            out.push(StateEffect::Store(StoreWork::Persist { number, batch, applied, after }));
        }
    }

    fn note_stall(&mut self) {
        let next = self.held.batches.front().filter(|_| self.machine.is_congested());
        let is_stalled = next.is_some_and(|(_, batch, _)| self.row_room.is_too_large(batch.bytes));
        if core::mem::replace(&mut self.is_stalled, is_stalled) != is_stalled {
            self.reported = None;
        }
    }

    fn sync_when_due(&mut self, out: &mut Vec<StateEffect<R>>) {
        let is_wanted = self.synced_before < self.sync.wanted;
        // An entry needs two syncs before it is released, and an idle member has no rows for the second.
        let urgent = self.sync.urgent;
        let is_repeated = self.unsynced.is_empty() && self.synced_before < urgent && urgent <= self.synced;
        let newest = self.unsynced.back().map(|(_, newest)| *newest);
        let Some(newest) = newest.or(is_repeated.then_some(self.synced)) else { return };
        let entries = newest.0.saturating_sub(self.sync.begun_at.0);
        let bytes = self.sync.row_bytes.max(self.sync.entry_bytes);
        let due = is_wanted || entries >= self.sync_limits.entries || bytes >= self.sync_limits.bytes;
        if due && !self.sync.under_way {
            self.sync = SyncProgress {
                begun_at: newest,
                is_repeated,
                row_bytes: 0,
                entry_bytes: 0,
                under_way: true,
                ..self.sync
            };
            out.push(StateEffect::Store(StoreWork::Sync));
        }
    }

    /// Reports the applied index to the log half when it is due, and at once if the NOSPACE alarm has
    /// changed.
    fn report_when_due(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        let reached = self.reached();
        // The size of the store changes with every batch. That alone is not worth a report.
        if self.reported == Some(reached) {
            return;
        }
        self.report_at = self.report_at.min(now + self.batch_limits.report_delay);
        let (index, alarms) = reached;
        let few = self.unreported_bytes < self.batch_limits.report_bytes;
        let waits = self.reported.is_some_and(|(last, before)| {
            before == alarms && few && index.0 < last.0 + self.batch_limits.report_entries
        });
        let is_awaited = self.awaited.is_some_and(|awaited| awaited <= index);
        if !waits || is_awaited || now >= self.report_at {
            self.report(out);
        }
    }

    /// Reports the applied index to the log half, unless the log half already knows `index`.
    fn report_through(&mut self, index: LogIndex, out: &mut Vec<StateEffect<R>>) {
        if self.reported.is_none_or(|(last, _)| last < index) {
            self.report(out);
        }
    }

    fn report_quota_tick(&mut self, out: &mut Vec<StateEffect<R>>) {
        let due = self.machine.quota_tick();
        if core::mem::replace(&mut self.reported_quota_tick, due) != due {
            out.push(StateEffect::Log(ToLogHalf::QuotaTick(due)));
        }
    }

    fn report_v2_end(&mut self, out: &mut Vec<StateEffect<R>>) {
        let end = self.machine.v2_end();
        if self.reported_v2_end != end {
            self.reported_v2_end = end;
            out.push(StateEffect::Log(ToLogHalf::V2End(end)));
        }
    }

    fn report_feature_level(&mut self, out: &mut Vec<StateEffect<R>>) {
        let cluster = self.machine.view().feature_levels().cluster();
        let due = self.machine.due_announcement();
        if self.reported_level != (cluster, due) {
            self.reported_level = (cluster, due);
            out.push(StateEffect::Log(ToLogHalf::FeatureLevel { cluster, due }));
        }
    }

    /// The applied and published index, and the NOSPACE alarms.
    fn reached(&self) -> (LogIndex, SpaceAlarms) {
        let view = self.machine.view();
        let raised_for =
            |kind| view.alarms().iter().find(|alarm| alarm.kind == kind).map(|alarm| alarm.member);
        let alarms = SpaceAlarms {
            own_quota: view
                .alarms()
                .contains(&Alarm { member: self.machine.member(), kind: AlarmKind::NoSpace }),
            any_quota: raised_for(AlarmKind::NoSpace).is_some(),
            disk: raised_for(AlarmKind::DiskFull),
        };
        (view.applied().index, alarms)
    }

    fn report(&mut self, out: &mut Vec<StateEffect<R>>) {
        let (index, alarms) = self.reached();
        self.report_at = Monotonic::NEVER;
        self.awaited.take_if(|awaited| *awaited <= index);
        self.unreported_bytes = 0;
        self.reported = Some((index, alarms));
        let view = self.machine.view();
        let size = self.tombstones.size_of(&view);
        // As for memory: these tombstones must not be the reason to reject the put that their removal needs.
        let stored_bytes = self.machine.size_bytes().saturating_sub(size.compacted.stored_bytes);
        out.push(StateEffect::Log(ToLogHalf::Applied {
            index,
            revision: view.revision(),
            compacted: view.compact_revision(),
            size: StateSize { stored_bytes, is_stalled: self.is_stalled, ..size },
            alarms,
        }));
    }

    /// Committed requests will be applied, but their results are not known yet, so their outcome is unknown
    /// to clients.
    fn expire(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        let due = &mut self.due;
        self.pending_replies.retain(|_, PendingReply { local_id, deadline, timeline, .. }| {
            let over = due.is_over(*deadline, now);
            let error = Err(RequestError::OutcomeUnknown { leader_failed: false });
            out.extend(over.then(|| StateEffect::Reply(*local_id, error, *timeline)));
            !over
        });
        self.reads.retain(|(_, local_id), (deadline, timeline)| {
            let over = due.is_over(*deadline, now);
            out.extend(over.then(|| StateEffect::Reply(*local_id, Err(RequestError::TimedOut), *timeline)));
            !over
        });
    }

    fn check_invariants(&self) {
        assert!(
            self.synced_before <= self.synced,
            "sync went back: {} after {}",
            self.synced,
            self.synced_before
        );
        assert!(self.synced <= self.applied(), "synced {} but applied only {}", self.synced, self.applied());
        // After the state was replaced, the new one may already contain some of these entries.
        let next = self.applied().next();
        let follows = |entries: &Arc<[Entry]>| {
            entries.first().is_some_and(|entry| entry.id.index <= next)
                && entries.last().is_some_and(|entry| entry.id.index >= next)
        };
        let fits = self.incoming.is_awaited()
            || self.machine.is_diverged()
            || self.machine.has_failed()
            || self.committed.front().is_none_or(follows);
        assert!(fits, "the entries to apply do not follow {}", self.applied());
        self.outgoing.check_invariants();
        assert!(
            !self.held.batches.is_empty() || self.held.bytes == 0,
            "{} bytes are held without a batch",
            self.held.bytes
        );
    }
}
