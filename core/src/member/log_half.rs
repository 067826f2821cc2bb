//! The half that must never wait: consensus, and clients' requests until the log has decided them.

mod alarms;
mod deadlines;
mod disk;
mod dismissals;
mod feature_level;
mod forks;
mod leases;
mod state_messages;

use self::feature_level::Upgrade;
use self::leases::Leases;
use super::MemberSettings;
use super::auto_compaction::AutoCompaction;
use super::disk::DiskGuard;
use super::disk_alarm::DiskAlarm;
use super::io::{LogEffect, LogInput, MemberEvent, SpaceAlarms, ToStateHalf, WalDone};
use super::next_deadline::NextDeadline;
use super::reads::Reads;
use super::request::{Body, MemberReply, Request};
use super::v2_expiry::V2Expiry;
use crate::cluster::admission::Dismissal;
use crate::command::limit::Limit;
use crate::command::{Command, Prepared, RequestError, encode_command};
use crate::consensus::{self, Configuration, Consensus, DiskShortage, Envelope, RaftStatus, Role};
use crate::consensus::{ConsensusEffect, ConsensusInput, MemberHistory, Proposal, Reconfiguration, Waiter};
use crate::history::Fork;
use crate::kv::lease::Lease;
use crate::machine::StateSize;
use crate::types::timeline::Timeline;
use crate::types::{
    Incarnation, LeaseId, LocalRequestId, LogIndex, MemberId, Monotonic, Now, ReadId, RequestId, Revision,
    Term, WallMs, WriteNumber,
};
use crate::wal::Recovered;
use alloc::{
    collections::{BTreeMap, VecDeque},
    string::String,
    vec::Vec,
};

/// A leadership transfer that a client waits for.
#[derive(Debug)]
struct Transfer {
    local_id: LocalRequestId,
    deadline: Monotonic,
    /// `None`: any other member.
    target: Option<MemberId>,
    timeline: Timeline,
}

/// The log half of one member.
#[derive(Debug)]
pub struct LogHalf {
    settings: MemberSettings,
    member: MemberId,
    incarnation: Incarnation,
    consensus: Consensus,
    effects: Vec<ConsensusEffect>,
    /// Whether this incarnation is durable. Until then, the half uses no id, sends no message and ignores
    /// messages from peers.
    is_open: bool,
    /// Requests that arrived before this incarnation was durable. Bounded by `waiting_requests`.
    early: VecDeque<(Monotonic, Request)>,
    /// The number of the next proposal or read. Each is used once per incarnation.
    next_sequence: u64,
    due: NextDeadline,
    reads: Reads,
    leases: Leases,
    transfers: Vec<Transfer>,
    durable: WriteNumber,
    /// The durable log, as last reported to the state half.
    reported_durable: (LogIndex, WriteNumber),
    /// The state half's last report.
    applied: LogIndex,
    revision: Revision,
    compacted: Revision,
    alarms: SpaceAlarms,
    disk: DiskGuard,
    disk_alarm: DiskAlarm,
    /// As of the last measurement.
    shortage: Option<DiskShortage>,
    /// Whether the last [`ToStateHalf::RowRoom`] was a limit.
    limits_rows: bool,
    /// The earliest time for the next request that makes room.
    seek_room_at: Monotonic,
    /// The request that raises the NOSPACE alarm, if one is pending.
    raising: Option<RequestId>,
    upgrade: Upgrade,
    is_stopping: bool,
    v2_expiry: V2Expiry,
    /// The periods of quotas end as v2 nodes do.
    quota_tick: V2Expiry,
    auto_compaction: AutoCompaction,
    /// The last bootstrap entry of a new log; `None` once entries of a leader follow. See
    /// [`MemberEvent::NoLongerFresh`].
    fresh_to: Option<LogIndex>,
    connected: Configuration,
    /// Another member has reported that this member was removed.
    is_removed: bool,
    /// Whether the applied state has the removal of this member.
    has_removal: bool,
    /// Whether the host knows that this member was removed.
    reported_removed: bool,
    /// The recent dismissals as a clone.
    cloned: dismissals::Streak,
    fork: Option<forks::Signs>,
    /// After a disk failure: when the process ends, and the reason.
    ends: Option<(Monotonic, String)>,
}

impl LogHalf {
    pub(super) fn new(
        consensus: consensus::Settings,
        settings: MemberSettings,
        recovered: Recovered,
        (configuration, history): (Configuration, MemberHistory),
        applied: LogIndex,
        leases: impl IntoIterator<Item = (LeaseId, Lease)>,
        now: Now,
    ) -> Self {
        let member = consensus.member;
        let incarnation = consensus.incarnation;
        let fresh_to = recovered.holds_only_bootstrap().then(|| recovered.planner.end().index);
        Self {
            leases: Leases::new(settings.leases, leases),
            auto_compaction: AutoCompaction::new(settings.retention, now.monotonic),
            disk: DiskGuard::new(settings.quota_bytes.is_none(), settings.index_bytes),
            settings,
            member,
            incarnation,
            is_removed: false,
            has_removal: history.removed.contains(&member),
            reported_removed: false,
            cloned: dismissals::Streak::default(),
            fork: None,
            consensus: Consensus::new(consensus, recovered, configuration, history, applied, now),
            effects: Vec::new(),
            is_open: false,
            early: VecDeque::new(),
            next_sequence: 1,
            due: NextDeadline::default(),
            reads: Reads::default(),
            transfers: Vec::new(),
            durable: WriteNumber::default(),
            reported_durable: (LogIndex::default(), WriteNumber::default()),
            applied,
            revision: Revision::default(),
            compacted: Revision::default(),
            alarms: SpaceAlarms::default(),
            disk_alarm: DiskAlarm::default(),
            shortage: None,
            limits_rows: false,
            seek_room_at: now.monotonic,
            raising: None,
            upgrade: Upgrade::default(),
            is_stopping: false,
            v2_expiry: V2Expiry::default(),
            quota_tick: V2Expiry::default(),
            fresh_to,
            // Empty, so that the first flush after the start reports the actual configuration.
            connected: Configuration::default(),
            ends: None,
        }
    }

    /// When to call `step` with `Wake`, if no other input comes first.
    #[must_use]
    pub fn deadline(&self) -> Monotonic {
        let consensus = if self.is_open { self.consensus.deadline() } else { Monotonic::NEVER };
        let ends = self.ends.as_ref().map_or(Monotonic::NEVER, |(at, _)| *at);
        let clocks = self.leases.deadline().min(self.v2_expiry.due()).min(self.auto_compaction.deadline());
        let clocks = clocks.min(self.quota_tick.due());
        consensus.min(self.due.at()).min(self.reads.due()).min(clocks).min(ends)
    }

    /// Term, leader, positions in the log and counts, after the last input.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        RaftStatus {
            applied: self.applied,
            leases: self.leases.counts(),
            shortage: self.shortage,
            fork: self.fork.map(|signs| signs.last),
            ..self.consensus.status()
        }
    }

    /// The consensus actor, for observers.
    #[must_use]
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// Requests with a higher number than `sequence` that a client waits for and that are not committed yet.
    /// For observers.
    pub fn proposed_after(&self, sequence: u64) -> BTreeMap<RequestId, LocalRequestId> {
        self.consensus.waited_for_after(sequence).collect()
    }

    /// The names and values of the counts that are zero in an idle member.
    #[cfg(feature = "test-hooks")]
    #[must_use]
    pub fn backlog(&self) -> [(&'static str, usize); 5] {
        [
            ("waiting requests", self.waiting()),
            ("pending proposals", self.consensus.status().proposals_pending as usize),
            ("pending reads", self.consensus.pending_reads()),
            ("open lease calls", self.leases.open),
            ("requests for an alarm", usize::from(self.raising.is_some())),
        ]
    }

    /// Whether this incarnation is durable.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Handles one input. Most effects come from `flush`.
    pub fn step(&mut self, now: Now, input: LogInput, out: &mut Vec<LogEffect>) {
        match input {
            LogInput::Client(request) => self.on_client(now, request, out),
            LogInput::Cancel(local_id) => self.on_cancel(local_id),
            LogInput::Peer(envelope) => self.on_peer(now, envelope, out),
            LogInput::PeerClosed(peer) => {
                if self.is_open {
                    self.step_consensus(now, ConsensusInput::PeerClosed(peer), out);
                }
            }
            // Only a new member obeys a ban. A member that has entries from a leader ignores it.
            LogInput::Banned(reason) if self.fresh_to.is_some() => out.push(LogEffect::Fatal(reason)),
            LogInput::Banned(reason) => out.push(LogEffect::Event(MemberEvent::BanIgnored(reason))),
            LogInput::Removed => self.is_removed = true,
            LogInput::Dismissed(dismissal) => self.on_dismissal(now, dismissal, out),
            LogInput::Superseded(holder) => self.raise_superseded(now, holder, None, out),
            LogInput::Purge => {
                if self.is_open {
                    self.step_consensus(now, ConsensusInput::Purge, out);
                }
            }
            LogInput::Disk(space) => self.on_disk(now, space, out),
            LogInput::Wal(done) => self.on_wal(now, done, out),
            LogInput::State(message) => self.on_state_half(now, message, out),
            LogInput::Wake => {
                if self.is_open {
                    self.step_consensus(now, ConsensusInput::Wake, out);
                }
            }
            LogInput::Stop => self.is_stopping = true,
        }
        self.forget_old_fork(now);
        self.expire(now, out);
        self.expire_v2(now, out);
        self.tick_quotas(now, out);
        self.compact_history(now, out);
        self.check_invariants();
    }

    /// Emits at most one WAL write, the messages to peers, and the messages to the state half.
    pub fn flush(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        self.flush_leases(now, out);
        self.consensus.flush(now, &mut self.effects);
        // Connect first, so that a connection exists before any message is sent to a new member.
        self.connect(out);
        self.route(now, out);
        // A sole voter has confirmed its read round within this flush.
        self.send_lease_answers(now, out);
        self.report_durable(out);
        self.stop_if_removed(out);
        self.check_invariants();
    }

    fn connect(&mut self, out: &mut Vec<LogEffect>) {
        if self.is_open
            && let Some(reachable) = self.consensus.take_reachable()
            && reachable != self.connected
        {
            out.push(LogEffect::Connect(reachable.clone()));
            self.connected = reachable;
        }
    }

    /// Ends a removed member. A removed leader transfers leadership first.
    fn stop_if_removed(&mut self, out: &mut Vec<LogEffect>) {
        let leads = self.consensus.status().leader == Some(self.member);
        // After the recovery from a lost quorum, the log may have a removal of this member before the
        // configuration in which it continues.
        let is_removed =
            self.is_removed || (self.has_removal && !self.consensus.configuration().contains(self.member));
        if is_removed && !self.reported_removed && !leads {
            self.reported_removed = true;
            self.is_stopping = true;
            out.push(LogEffect::Event(MemberEvent::Removed));
        }
    }

    // Clients.

    fn on_client(&mut self, now: Now, request: Request, out: &mut Vec<LogEffect>) {
        let own = now.monotonic + self.settings.request_timeout;
        let deadline = request.deadline.map_or(own, |theirs| theirs.min(own));
        if self.waiting() >= self.settings.limits.waiting_requests {
            let error = Err(RequestError::TooManyRequests(Limit::WaitingRequests));
            return out.push(LogEffect::Reply(request.local_id, error, Timeline::accepted(now.monotonic)));
        }
        if !self.is_open {
            self.due.note(deadline);
            self.early.push_back((deadline, request));
            return;
        }
        self.accept(now, deadline, request, out);
    }

    fn waiting(&self) -> usize {
        self.early.len() + self.consensus.waiters() + self.reads.len() + self.transfers.len()
    }

    fn accept(&mut self, now: Now, deadline: Monotonic, request: Request, out: &mut Vec<LogEffect>) {
        let Request { local_id, require_leader, body, .. } = request;
        let timeline = Timeline::accepted(now.monotonic);
        if let Err(error) = self.check_serving(require_leader) {
            return out.push(LogEffect::Reply(local_id, Err(error), timeline));
        }
        let waiter = Waiter { local_id: Some(local_id), deadline, timeline };
        match body {
            // The leader cannot confirm a read of this data, and its own data is not the newest.
            Body::Read if self.fork.is_some_and(|signs| matches!(signs.last, Fork::OutdatedLeader(_))) => {
                out.push(LogEffect::Reply(local_id, Err(RequestError::Corrupt), timeline));
            }
            // The answer would need entries that this member does not get.
            Body::Propose(_) | Body::Reconfigure(_) | Body::Read
                if self.shortage.is_some_and(DiskShortage::stops_member) =>
            {
                out.push(LogEffect::Reply(local_id, Err(RequestError::NoLeader), timeline));
            }
            Body::Propose(prepared) => match self.check_quota(now, &prepared, out) {
                Ok(()) => {
                    self.disk.add(prepared.command.len());
                    let proposal = Proposal { request: self.next_request(), command: prepared.command };
                    self.propose(now, proposal, waiter, out);
                }
                Err(error) => out.push(LogEffect::Reply(local_id, Err(error), timeline)),
            },
            Body::Reconfigure(change) => {
                let change = Reconfiguration { request: self.next_request(), change };
                self.due.note(deadline);
                self.step_consensus(now, ConsensusInput::Reconfigure(change, Some(waiter)), out);
            }
            Body::Read | Body::Lease(_) => {
                let call = if let Body::Lease(call) = body { Some(call) } else { None };
                let pause = self.settings.limits.read_pause;
                self.reads.insert(local_id, deadline, require_leader, pause, call, timeline);
                self.ask(now, local_id, out);
            }
            Body::Transfer(target) => self.transfer(now, local_id, deadline, target, out),
            Body::HandOver => self.hand_over(now, local_id, deadline, out),
            Body::Ping => {
                let index = LogIndex(0); // already applied, so the state half answers at once
                out.push(LogEffect::State(ToStateHalf::Serve { local_id, deadline, index, timeline }));
            }
        }
    }

    fn check_serving(&self, require_leader: bool) -> Result<(), RequestError> {
        if self.is_stopping {
            Err(RequestError::Stopped)
        } else if require_leader && self.consensus.status().leader.is_none() {
            Err(RequestError::NoLeader)
        } else {
            Ok(())
        }
    }

    /// Rejects commands that would grow the store beyond its quota or its disk, and raises the NOSPACE
    /// alarm. Commands that free space always pass.
    fn check_quota(
        &mut self,
        now: Now,
        prepared: &Prepared,
        out: &mut Vec<LogEffect>,
    ) -> Result<(), RequestError> {
        if prepared.growth_bytes == 0 {
            return Ok(());
        }
        self.check_disk(now, prepared, out)?;
        let Some(quota_bytes) = self.settings.quota_bytes else { return Ok(()) };
        let fits = self.disk.size.stored_bytes.saturating_add(prepared.growth_bytes) <= quota_bytes;
        if fits {
            return Ok(());
        }
        self.raise_no_space(now, quota_bytes, out);
        Err(RequestError::NoSpace)
    }

    fn propose(&mut self, now: Now, proposal: Proposal, waiter: Waiter, out: &mut Vec<LogEffect>) {
        self.due.note(waiter.deadline);
        self.step_consensus(now, ConsensusInput::Propose(proposal, Some(waiter)), out);
    }

    /// Proposes a command of this member itself, which no client waits for.
    fn propose_own(&mut self, now: Now, request: RequestId, command: &Command, out: &mut Vec<LogEffect>) {
        let deadline = now.monotonic + self.settings.request_timeout;
        let waiter = Waiter { local_id: None, deadline, timeline: Timeline::default() };
        self.propose(now, Proposal { request, command: encode_command(command) }, waiter, out);
    }

    fn take_sequence(&mut self) -> u64 {
        test_assert!(self.is_open, "an id is used before its incarnation is durable");
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        sequence
    }

    fn next_request(&mut self) -> RequestId {
        RequestId { member: self.member, incarnation: self.incarnation, sequence: self.take_sequence() }
    }

    /// Asks for a read index. Each attempt has a new id, so that no read gets the answer to an earlier read.
    fn ask(&mut self, now: Now, local_id: LocalRequestId, out: &mut Vec<LogEffect>) {
        let sequence = self.take_sequence();
        let call = self.reads.ask(local_id, sequence, now.monotonic + self.settings.limits.read_retry);
        let read = ReadId { member: self.member, incarnation: self.incarnation, sequence };
        match call {
            Some(call) => self.leases.gather(now.monotonic, (read, call)),
            None => self.step_consensus(now, ConsensusInput::Read(read), out),
        }
    }

    /// Transfers leadership to the member that a client named.
    fn transfer(
        &mut self,
        now: Now,
        local_id: LocalRequestId,
        deadline: Monotonic,
        target: MemberId,
        out: &mut Vec<LogEffect>,
    ) {
        let timeline = Timeline::accepted(now.monotonic);
        if self.consensus.status().leader != Some(self.member) {
            out.push(LogEffect::Reply(local_id, Err(RequestError::NotLeader), timeline));
        } else if target == self.member {
            out.push(LogEffect::Reply(local_id, Ok(MemberReply::Transferred), timeline));
        } else if self.consensus.configuration().voters.contains(&target) {
            self.begin_transfer(Transfer { local_id, deadline, target: Some(target), timeline });
            self.step_consensus(now, ConsensusInput::Transfer(target), out);
        } else {
            out.push(LogEffect::Reply(local_id, Err(RequestError::BadLeaderTransferee), timeline));
        }
    }

    /// Transfers leadership to the best other voter, because this member is about to stop.
    fn hand_over(
        &mut self,
        now: Now,
        local_id: LocalRequestId,
        deadline: Monotonic,
        out: &mut Vec<LogEffect>,
    ) {
        let timeline = Timeline::accepted(now.monotonic);
        self.consensus.decline_leadership();
        let Some(target) = self.consensus.successor() else {
            return out.push(LogEffect::Reply(local_id, Ok(MemberReply::Transferred), timeline));
        };
        out.push(LogEffect::Event(MemberEvent::HandingOver { to: target }));
        self.begin_transfer(Transfer { local_id, deadline, target: None, timeline });
        self.step_consensus(now, ConsensusInput::Transfer(target), out);
    }

    fn begin_transfer(&mut self, transfer: Transfer) {
        self.due.note(transfer.deadline);
        self.transfers.push(transfer);
    }

    fn on_cancel(&mut self, local_id: LocalRequestId) {
        self.reads.cancel(local_id);
        self.early.retain(|(_, request)| request.local_id != local_id);
        self.transfers.retain(|transfer| transfer.local_id != local_id);
        // A proposal that was sent may still be applied. Its answer will be dropped.
        self.consensus.cancel(local_id);
    }

    // Peers.

    fn on_peer(&mut self, now: Now, envelope: Envelope, out: &mut Vec<LogEffect>) {
        // The message is dropped. The sender repeats it, as it does after a loss in the network.
        if !self.is_open || self.may_be_clone(now.monotonic) {
            return;
        }
        if let Some(envelope) = self.admit_to_disk(now, envelope, out) {
            self.step_consensus(now, ConsensusInput::Receive(envelope), out);
        }
        self.report_fork(now, out);
    }

    // The disk.

    fn on_wal(&mut self, now: Now, done: WalDone, out: &mut Vec<LogEffect>) {
        match done {
            WalDone::Durable(number) => {
                self.durable = self.durable.max(number);
                self.step_consensus(now, ConsensusInput::Durable(number), out);
                self.open(now, out);
            }
            WalDone::Read { segment, offset, bytes } => {
                self.step_consensus(now, ConsensusInput::LogRead { segment, offset, bytes }, out);
            }
            WalDone::Failed(reason) => {
                self.step_consensus(now, ConsensusInput::DiskFailed, out);
                self.ends.get_or_insert((now.monotonic + self.settings.disk_failure_grace, reason));
            }
        }
    }

    /// Starts to serve once the first write, and with it this incarnation, is durable.
    fn open(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        if self.is_open {
            return;
        }
        self.is_open = true;
        out.push(LogEffect::Event(MemberEvent::Opened));
        for (deadline, request) in core::mem::take(&mut self.early) {
            self.accept(now, deadline, request, out);
        }
    }

    // The consensus actor.

    fn step_consensus(&mut self, now: Now, input: ConsensusInput, out: &mut Vec<LogEffect>) {
        self.consensus.step(now, input, &mut self.effects);
        self.route(now, out);
    }

    fn route(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        let mut effects = core::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            self.on_effect(now, effect, out);
        }
        self.effects = effects;
    }

    fn send_to_state_half(&mut self, message: ToStateHalf, out: &mut Vec<LogEffect>) {
        match &message {
            ToStateHalf::Apply { entries, .. } => {
                let raises = |request: &mut RequestId| {
                    entries.iter().any(|entry| entry.payload.request() == Some(*request))
                };
                self.raising.take_if(raises);
                self.upgrade.announcing.take_if(raises);
                // The state half must get the new durable index before the entries. They may replace
                // truncated entries that were durable, and must not count as durable themselves.
                self.report_durable(out);
            }
            // The entries of the old log are void, so the durable index changes.
            ToStateHalf::Install { .. } => self.report_durable(out),
            _ => {}
        }
        out.push(LogEffect::State(message));
    }

    fn on_effect(&mut self, now: Now, effect: ConsensusEffect, out: &mut Vec<LogEffect>) {
        match effect {
            ConsensusEffect::Wal(work) => self.send_to_wal(work, out),
            ConsensusEffect::Send(envelope) => {
                assert!(self.is_open, "{envelope} would leave before this incarnation is durable");
                out.push(LogEffect::Send(envelope));
            }
            ConsensusEffect::State(message) => self.send_to_state_half(message, out),
            ConsensusEffect::ReadReady(read, index) => {
                if !self.on_lease_round(now, read.sequence, index, out) {
                    self.serve(now, read, index, out);
                }
            }
            ConsensusEffect::RejectRead(read, _) => {
                if !self.on_lease_round_rejected(now, read.sequence) {
                    self.reads.reject(now, read.sequence, self.settings.limits.read_retry);
                }
            }
            ConsensusEffect::Reject(request, waiter, error) => self.reject(request, waiter, error, out),
            ConsensusEffect::Lease { from, message } => self.on_lease_message(now, from, message, out),
            ConsensusEffect::RoleChanged { term, role, leader } => {
                self.on_role_changed(now, term, role, leader, out)
            }
            ConsensusEffect::Yielding { to } => out.push(LogEffect::Event(MemberEvent::Yielding { to })),
            ConsensusEffect::GivingUp(trouble) => out.push(LogEffect::Event(MemberEvent::GivingUp(trouble))),
            ConsensusEffect::LogDamaged { segment, through } => {
                out.push(LogEffect::Event(MemberEvent::LogDamaged(segment)));
                out.push(LogEffect::State(ToStateHalf::SyncThrough(through)));
            }
            ConsensusEffect::OutdatedLeader { peer } => self.on_fork(now, Fork::OutdatedLeader(peer), out),
            ConsensusEffect::WentBack { peer } => self.on_fork(now, Fork::WentBack(peer), out),
            ConsensusEffect::LostEntries(entry) => self.stop_outdated(Dismissal::OldCopy(entry), out),
            ConsensusEffect::InvalidMessage { peer, reason } => {
                out.push(LogEffect::Event(MemberEvent::InvalidMessage { peer, reason }))
            }
        }
    }

    /// Reports how far the log is durable. The index can go down: a truncation removes entries, and their
    /// replacements come in a later write.
    fn report_durable(&mut self, out: &mut Vec<LogEffect>) {
        let log = self.consensus.status().durable;
        let write = self.durable;
        let durable = (log, write);
        if durable != self.reported_durable {
            self.reported_durable = durable;
            out.push(LogEffect::State(ToStateHalf::Durable { log, write }));
            if self.fresh_to.take_if(|end| *end < log).is_some() {
                out.push(LogEffect::Event(MemberEvent::NoLongerFresh));
            }
        }
    }

    fn serve(&mut self, now: Now, read: ReadId, index: LogIndex, out: &mut Vec<LogEffect>) {
        let Some((local_id, deadline, timeline)) = self.reads.confirm(now, read.sequence) else { return };
        out.push(if index <= self.applied {
            LogEffect::Reply(local_id, Ok(MemberReply::Ready), timeline)
        } else {
            LogEffect::State(ToStateHalf::Serve { local_id, deadline, index, timeline })
        });
    }

    fn reject(
        &mut self,
        request: RequestId,
        waiter: Option<Waiter>,
        error: RequestError,
        out: &mut Vec<LogEffect>,
    ) {
        self.raising.take_if(|raising| *raising == request);
        self.upgrade.announcing.take_if(|announcing| *announcing == request);
        if let Some(Waiter { local_id: Some(local_id), timeline, .. }) = waiter {
            out.push(LogEffect::Reply(local_id, Err(error), timeline));
        }
    }

    fn on_role_changed(
        &mut self,
        now: Now,
        term: Term,
        role: Role,
        leader: Option<MemberId>,
        out: &mut Vec<LogEffect>,
    ) {
        self.on_role_for_leases(now, (role == Role::Leader).then_some(term));
        out.push(LogEffect::Event(MemberEvent::RoleChanged { term, role, leader }));
        self.disk_alarm = DiskAlarm::default();
        self.disk.stays_behind = false;
        let Some(leader) = leader else { return };
        let own = self.member;
        self.transfers.retain(|transfer| {
            let done = transfer.target.map_or(leader != own, |target| target == leader);
            if done {
                out.push(LogEffect::Reply(
                    transfer.local_id,
                    Ok(MemberReply::Transferred),
                    transfer.timeline,
                ));
            }
            !done
        });
    }

    /// See [`Consensus::lose_state`].
    pub(super) fn lose_state(&mut self) {
        self.consensus.lose_state();
    }

    /// Takes over from the stored state what requests need before the state half's first report. Without the
    /// size, the first writes after a start would pass any quota.
    pub(super) fn remember(&mut self, time: WallMs, size: StateSize) {
        self.consensus.remember_time(time);
        self.disk.size = size;
    }

    fn check_invariants(&self) {
        assert!(
            self.is_open || self.consensus.waiters() == 0,
            "a proposal before this incarnation is durable"
        );
        assert!(
            self.is_open == (self.durable > WriteNumber(0)),
            "open: {}, durable: {}",
            self.is_open,
            self.durable
        );
        self.reads.check_invariants();
    }
}
