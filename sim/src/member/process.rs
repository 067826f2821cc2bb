//! The process of a member: runs both halves and executes their effects in order, until it ends.

use crate::checks::invariants::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::Event;
use crate::engine::world::World;
use crate::faults::schedule::FaultClass;
use crate::member::host::Half;
use crate::member::members::index_of;
use crate::member::store::StoreCrash;
use quorate_core::cluster::admission::AdmissionError;
use quorate_core::command::Header;
use quorate_core::command::{Command, decode_with_header};
use quorate_core::consensus::{Envelope, Message, RaftMessage, Role};
use quorate_core::machine::View;
use quorate_core::member::{
    LogEffect, LogInput, MemberEvent, StateEffect, StateInput, ToLogHalf, ToStateHalf, WalDone,
};
use quorate_core::types::{LogId, Monotonic, Now, Term};
use quorate_core::watch::HubInput;
use quorate_testkit::MemoryStore;
use std::sync::Arc;

/// How many of a thousand process deaths are power failures; the second constant applies to processes that
/// ended because their disk failed.
const POWER_LOSS_PERMILLE: u64 = 800;
const POWER_LOSS_AFTER_FAILURE_PERMILLE: u64 = 200;
/// Checking the invariants of the whole state takes time in proportion to its size.
const STATE_CHECK_INTERVAL: Nanos = 5 * SECOND;
/// The maximum duration of a turn, without the time to apply entries.
const TURN_MAX: Nanos = MILLISECOND;
/// In how many of a thousand gaps between two effects a stuttering process dies.
const STUTTER_DEATH_PERMILLE: u64 = 10;

impl World {
    /// The member is beyond repair and stays down.
    pub(crate) fn lose(&mut self, member: usize, why: &str) {
        self.members[member].lost = true;
        self.trace.log(self.now, || format!("member {member} is lost: {why}"));
    }

    /// Ends the process. Its disk and store keep what a crash leaves. `down`: when it restarts; `None`:
    /// never. Returns false if it was not running.
    pub(crate) fn kill(&mut self, member: usize, down: Option<Nanos>) -> bool {
        let may_break = self.may_lose(member);
        let host = &mut self.members[member];
        let Some(process) = host.process.take() else { return false };
        host.incarnation += 1;
        host.faults.fail_next_sync = None;
        host.faults.kill_at_write = None;
        let before = host.disk.counters;
        // Usually the power of the machine fails, too. Otherwise unsynced data stays in the page cache.
        let permille =
            if process.down.is_some() { POWER_LOSS_AFTER_FAILURE_PERMILLE } else { POWER_LOSS_PERMILLE };
        let power_lost = host.disk_rng.permille(permille);
        if power_lost {
            host.disk.crash(host.disk_rng.stream());
        } else {
            host.disk.kill(host.disk_rng.stream());
        }
        let disk = host.disk.counters;
        let store =
            if power_lost { host.store.crash(&mut host.store_rng, may_break) } else { StoreCrash::Lost(0) };
        if power_lost && let Some((_, store)) = &mut host.receiving {
            store.crash(&mut host.store_rng, false);
        }
        let incarnation = host.incarnation;
        if disk.crashes_that_mattered > before.crashes_that_mattered {
            self.fault_counters.fired(FaultClass::Torn);
        }
        if let Some(write) = process.writes.front() {
            self.fault_counters.fired(FaultClass::SplitWrite);
            if process.durable.hard_state && write.carries.entries && !write.carries.hard_state {
                self.fault_counters.mattered(FaultClass::SplitWrite);
            }
        }
        if let StoreCrash::WillNotOpen = store {
            self.members[member].has_lost_store = true;
        }
        self.trace.record(|recording| recording.add_death(self.now, member, power_lost));
        self.checks.on_crash(member);
        self.break_connections(&process);
        self.network.close_connections(member);
        self.close_connections(member);
        self.parked[member].retain(|event| matches!(event, Event::Request { .. } | Event::WatchOpen { .. }));
        self.unpark(member);
        if let Some(down) = down {
            self.after(down, Event::Restart { member, incarnation });
        }
        true
    }

    /// The members that are not cut off from this one notice that its connections are closed.
    pub(crate) fn close_connections(&mut self, member: usize) {
        for other in (0..self.members.len()).filter(|other| *other != member) {
            if self.network.cut(member, other).is_none() {
                let delay = self.rng.long_tail(150_000, 5 * MILLISECOND);
                let (incarnation, peer) = (self.members[other].incarnation, self.members[member].id);
                self.after(delay, Event::PeerClosed { member: other, incarnation, peer });
            }
        }
    }

    /// Whether a majority of the members stays intact if this member is damaged beyond repair, too. Always
    /// false in runs with membership changes, and for the last member that has a state.
    fn may_lose(&self, member: usize) -> bool {
        let has_state = |other: usize| self.members[other].has_state();
        if self.schedule.reconfigures()
            || !(0..self.members.len()).filter(|other| *other != member).any(has_state)
        {
            return false;
        }
        let rotten =
            (0..self.members.len()).filter(|other| *other != member && self.condemned(*other)).count();
        (rotten + 1) * 2 < self.members.len()
    }

    /// Whether the disk is beyond repair, or a scheduled fault may put it there.
    fn condemned(&self, member: usize) -> bool {
        self.members[member].lost
            || self.members[member].has_lost_store
            || self.schedule.faults.iter().any(|item| item.fault.condemns() == Some(member))
    }

    pub(crate) fn plan_log_turn(&mut self, member: usize, delay: Nanos) {
        let incarnation = self.members[member].incarnation;
        let host = &mut self.members[member];
        let Some(process) = host.process.as_mut() else { return };
        if !process.run_planned {
            process.run_planned = true;
            let delay = delay + host.rng.long_tail(2_000, 200_000) + host.turn_delay();
            self.after(delay, Event::RunLog { member, incarnation });
        }
    }

    /// Adds an input to the queue of the log half.
    pub(crate) fn send_to_log_half(&mut self, member: usize, input: LogInput) {
        if let Some(process) = self.members[member].process.as_mut() {
            process.inbox.push_back(input);
            self.plan_log_turn(member, 0);
        }
    }

    /// Adds an input to the queue of the state half.
    pub(crate) fn send_to_state_half(&mut self, member: usize, input: StateInput<MemoryStore>) {
        if let Some(process) = self.members[member].process.as_mut() {
            process.state_inbox.push_back(input);
            self.plan_state_turn(member);
        }
    }

    pub(crate) fn plan_state_turn(&mut self, member: usize) {
        let incarnation = self.members[member].incarnation;
        let host = &mut self.members[member];
        let Some(process) = host.process.as_mut() else { return };
        if !process.state_busy {
            process.state_busy = true;
            let delay = host.rng.long_tail(1_000, self.parameters.apply_delay);
            self.after(delay, Event::RunState { member, incarnation });
        }
    }

    /// Begins a turn of one half. Returns the time at which it processes its inputs and the time at which it
    /// flushes.
    fn begin_turn(&mut self, member: usize) -> [Now; 2] {
        let host = &mut self.members[member];
        let took = host.rng.long_tail(0, TURN_MAX);
        let process = host.process.as_mut().expect("only while it runs");
        let begun = self.now.saturating_sub(took).max(std::mem::replace(&mut process.turned_at, self.now));
        [begun, self.now].map(|at| host.clock.now(at))
    }

    /// One turn of the log half's thread.
    pub(crate) fn take_log_turn(&mut self, member: usize) {
        let mut out = std::mem::take(&mut self.log_effects);
        let [begun, now] = self.begin_turn(member);
        let host = &mut self.members[member];
        let process = host.process.as_mut().expect("only while it runs");
        for _ in 0..self.parameters.inputs_per_flush {
            let Some(input) = process.inbox.pop_front() else { break };
            match &input {
                LogInput::Wal(WalDone::Durable(number)) => process.reported = process.reported.max(*number),
                LogInput::State(ToLogHalf::Applied { stored_bytes, .. }) => {
                    process.stored_bytes = *stored_bytes
                }
                LogInput::Peer(Envelope {
                    from,
                    term,
                    message: Message::Raft(RaftMessage::Appended { matched, .. }),
                    ..
                }) => {
                    let newest = process.acknowledged.entry(*from).or_default();
                    *newest = LogId { term: *term, index: *matched }.max(*newest);
                }
                LogInput::Client(request) => {
                    process.check_growth(request, self.parameters.member.quota_bytes)
                }
                _ => {}
            }
            process.log.step(begun, input, &mut out);
        }
        if process.log.deadline() <= now.monotonic {
            process.log.step(now, LogInput::Wake, &mut out);
        }
        for (request, local_id) in process.log.proposed_after(process.proposed) {
            process.proposed = request.sequence;
            // A wiped member starts again with incarnation 1, so its request ids are in the log already.
            // Other members reject what it proposes.
            if let Some(op) =
                process.pending.get(&local_id).and_then(|pending| pending.op).filter(|_| !host.wiped)
            {
                self.sessions.proposed.insert(request, op);
            }
        }
        process.log.flush(now, &mut out);
        let more = !process.inbox.is_empty();
        if more && host.turn_delay() > 0 {
            self.fault_counters.mattered(FaultClass::SlowCpu);
        }
        for effect in &out {
            if let LogEffect::State(ToStateHalf::Install { last, .. }) = effect {
                self.checks.on_install(member, *last);
            }
        }
        self.record_members();
        self.observe(member);
        self.check_turn(member, Half::Log, now.monotonic);
        self.members.process_mut(member).log_effects.extend(out.drain(..));
        self.log_effects = out;
        self.on_log_effects(member);
    }

    /// Executes the effects of the log half in order. Its next turn begins only after the last one.
    pub(crate) fn on_log_effects(&mut self, member: usize) {
        // An effect may end the process.
        while let Some(process) = self.members[member].process.as_mut() {
            let Some(effect) = process.log_effects.pop_front() else {
                process.run_planned = false;
                process.reported_at_flush = process.reported;
                if !process.inbox.is_empty() {
                    self.plan_log_turn(member, 0);
                }
                return self.plan_wake(member, Half::Log);
            };
            self.execute(member, effect);
            if self.stutters(member) {
                return;
            }
        }
    }

    /// Interrupts the effects of the log half, see [`crate::faults::schedule::Fault::Stutter`].
    fn stutters(&mut self, member: usize) -> bool {
        let host = &mut self.members[member];
        let (Some(most), Some(process)) = (host.faults.stutter, &host.process) else { return false };
        // The checks take the time of an election from its event, so events are never delayed.
        let effects = &process.log_effects;
        if effects.is_empty() || effects.iter().any(|effect| matches!(effect, LogEffect::Event(_))) {
            return false;
        }
        let (incarnation, gap) = (host.incarnation, host.rng.long_tail(0, most));
        if host.rng.permille(STUTTER_DEATH_PERMILLE) {
            self.fault_counters.mattered(FaultClass::Stutter);
            self.kill(member, Some(SECOND / 4));
        } else {
            self.after(gap, Event::LogEffects { member, incarnation });
        }
        true
    }

    /// One turn of the state half's thread. Its effects are visible only after the time that the turn takes.
    pub(crate) fn take_state_turn(&mut self, member: usize) {
        let is_sound = self.is_comparable(member);
        let [begun, now] = self.begin_turn(member);
        let host = &mut self.members[member];
        let process = host.process.as_mut().expect("only while it runs");
        let mut out = Vec::new();
        let mut cost = 0;
        for _ in 0..self.parameters.inputs_per_flush {
            let Some(input) = process.state_inbox.pop_front() else { break };
            if let StateInput::Log(ToStateHalf::Apply { entries, .. }) = &input {
                cost += self.parameters.apply_cost * entries.len() as u64;
            }
            process.state.step(begun, input, &mut out);
        }
        if process.state.deadline() <= now.monotonic {
            process.state.step(now, StateInput::Wake, &mut out);
        }
        // Committed entries are applied in this flush.
        let later = host.faults.fail_next_apply.then(|| host.store.fail_read(1));
        process.state.flush(now, &mut out);
        if let Some(later) = later {
            host.faults.fail_next_apply = host.store.fail_read(later) > 0;
        }
        let applies = cost > 0;
        if process.check_due <= self.now {
            process.check_due = self.now + STATE_CHECK_INTERVAL;
            if is_sound {
                process.state.check();
            }
        }
        process.state_effects.extend(out);
        cost += host.turn_delay();
        let incarnation = host.incarnation;
        let stall = self.parameters.apply_stall;
        if applies && stall > 0 && host.rng.permille(5) {
            cost += host.rng.below(stall);
        }
        self.after(cost, Event::StateEffects { member, incarnation });
        self.check_applied(member);
        self.check_turn(member, Half::State, now.monotonic);
    }

    /// Executes the effects of the state half in order, with pauses after published views, so that others run
    /// between a view and the responses that follow it.
    pub(crate) fn on_state_effects(&mut self, member: usize) {
        let incarnation = self.members[member].incarnation;
        while let Some(process) = self.members[member].process.as_mut() {
            let Some(effect) = process.state_effects.pop_front() else { break };
            let pauses = matches!(effect, StateEffect::Publish(_)) && !process.state_effects.is_empty();
            self.execute_state(member, effect);
            if pauses && self.members[member].incarnation == incarnation {
                let gap = self.members[member].rng.long_tail(1_000, 200_000);
                return self.after(gap, Event::StateEffects { member, incarnation });
            }
        }
        if self.members[member].incarnation != incarnation {
            return;
        }
        let Some(process) = self.members[member].process.as_mut() else { return };
        process.state_busy = false;
        if !process.state_inbox.is_empty() || process.state.has_committed() {
            self.plan_state_turn(member);
        }
        self.plan_wake(member, Half::State);
        self.answer_compactions(member);
    }

    /// Checks the invariants of the member's log before any effect of the turn is executed.
    fn observe(&mut self, member: usize) {
        let founders = self.schedule.members;
        let process = self.members.process(member);
        self.checks.observe(member, process.log.consensus(), founders);
        // Without its state, a member does not know the released configurations.
        if !self.members[member].state_lost {
            self.checks.observe_configuration(member, process.log.consensus().configuration());
        }
        self.follow_log();
        self.follow_members();
    }

    /// Processes newly committed entries.
    pub(crate) fn follow_log(&mut self) {
        while self.followed < self.checks.committed() {
            self.followed = self.followed.next();
            let Some((term, request, command)) = self.checks.committed_command(self.followed) else {
                continue;
            };
            let Ok((command, Header { time, caller })) = decode_with_header(command) else { continue };
            if self.auth.is_undecided(self.followed, caller, &command) {
                self.followed = self.followed.previous();
                return;
            }
            if let Some(time) = time {
                self.check_cluster_time(term, time);
            }
            if !self.on_committed_for_auth(self.followed, caller, &command) {
                continue;
            }
            self.on_committed_for_leases(self.followed, term, &command);
            if let Command::Compact(compact) = command
                && !self.sessions.proposed.contains_key(&request)
            {
                self.on_auto_compaction(request, compact.revision);
            }
        }
    }

    /// Plans the wake-up of a half at its deadline.
    fn plan_wake(&mut self, member: usize, half: Half) {
        let host = &mut self.members[member];
        let incarnation = host.incarnation;
        let Some(process) = host.process.as_mut() else { return };
        let deadline = process.deadline(half);
        if deadline == Monotonic::NEVER {
            return;
        }
        let Some(at) = host.clock.when(deadline) else { return };
        let at = at.max(self.now + 1_000);
        let planned = &mut process.wake_planned[half as usize];
        if planned.is_none_or(|planned| planned > at || planned <= self.now) {
            *planned = Some(at);
            self.at(at, Event::Wake { member, incarnation, half });
        }
    }

    pub(crate) fn on_wake(&mut self, member: usize, half: Half) {
        let host = &mut self.members[member];
        let now = host.clock.now(self.now);
        let process = host.process.as_mut().expect("wakes only while it runs");
        process.wake_planned[half as usize] = None;
        match half {
            _ if process.deadline(half) > now.monotonic => self.plan_wake(member, half),
            Half::Log => self.plan_log_turn(member, 0),
            Half::State => self.plan_state_turn(member),
        }
    }

    fn execute(&mut self, member: usize, effect: LogEffect) {
        self.record_log_effect(member, &effect);
        match effect {
            LogEffect::Wal(work) => self.on_wal_work(member, work),
            LogEffect::Send(envelope) => self.send(member, envelope),
            LogEffect::State(message) => {
                match &message {
                    ToStateHalf::Apply { entries, replies } => {
                        let host = &mut self.members[member];
                        host.process.as_mut().expect("runs").rank(host.id, entries, replies);
                    }
                    ToStateHalf::SendSnapshot { to, first } => self.check_snapshot_need(member, *to, *first),
                    ToStateHalf::Install { .. } => self.apply_installer_faults(member),
                    _ => {}
                }
                self.send_to_state_half(member, StateInput::Log(message));
            }
            LogEffect::Reply(local_id, answer, _) => self.on_answer(member, local_id, answer),
            LogEffect::Connect(configuration) => {
                self.members.process_mut(member).connections.configure(&configuration);
            }
            LogEffect::Event(event) => self.on_member_event(member, event),
            LogEffect::Fatal(reason) => self.on_fatal(member, &reason),
        }
    }

    fn execute_state(&mut self, member: usize, effect: StateEffect<MemoryStore>) {
        self.record_state_effect(member, &effect);
        match effect {
            StateEffect::Store(work) => self.on_store_work(member, work),
            StateEffect::Publish(view) => self.on_publish(member, view),
            StateEffect::Reply(local_id, answer, _) => self.on_answer(member, local_id, answer),
            StateEffect::Log(report) => self.send_to_log_half(member, LogInput::State(report)),
            StateEffect::ReadChunk(read) => {
                let incarnation = self.members[member].incarnation;
                let delay = self.members[member].store_rng.long_tail(100_000, 10 * MILLISECOND);
                self.after(delay, Event::ReadChunk { member, incarnation, read: Box::new(read) });
            }
            StateEffect::Snapshot(event) => self.on_snapshot_event(member, &event),
            StateEffect::Digest(event) => self.on_digest_event(member, &event),
            StateEffect::Fatal(reason) => {
                self.members[member].store.is_suspect = true;
                self.on_fatal(member, &reason);
            }
        }
    }

    fn on_member_event(&mut self, member: usize, event: MemberEvent) {
        match event {
            MemberEvent::RoleChanged { term, role, .. } => {
                if self.members[member].leads() {
                    self.check_step_down(member, term);
                }
                self.members.process_mut(member).role = role;
                self.checks.on_role(member, term, role);
                self.on_role_changed(member, term, role);
            }
            // The peer was started for a membership change that was truncated, so it is not a member.
            MemberEvent::InvalidMessage { peer, .. } if !self.members.is_member(index_of(peer)) => {}
            MemberEvent::InvalidMessage { peer, reason } => {
                self.checks.report(Checker::Health, || {
                    format!("member {member} rejects a message of n{peer}, which is correct: {reason}")
                });
            }
            MemberEvent::LogDamaged(segment) => self.on_log_damaged(member, segment),
            // The maintenance exceeds the quota on purpose.
            MemberEvent::QuotaExceeded { .. } if self.maintenance.has_begun => {}
            MemberEvent::QuotaExceeded { .. } => self.on_quota_exceeded(),
            MemberEvent::Removed => self.on_removed(member),
            MemberEvent::Opened => self.on_publish_name(member),
            MemberEvent::NoLongerFresh => self.members.process_mut(member).connections.lose_freshness(),
            MemberEvent::BanIgnored(_)
            | MemberEvent::HandingOver { .. }
            | MemberEvent::Compacting(_)
            | MemberEvent::DiskAlarm { .. }
            | MemberEvent::DiskExhausted(_)
            | MemberEvent::FeatureLevelReached(_) => {}
        }
    }

    /// The process stops itself. This is correct if its disk failed or its state store could not be read.
    fn on_fatal(&mut self, member: usize, reason: &str) {
        if reason == AdmissionError::Wiped(self.members[member].id).to_string() {
            self.fault_counters.mattered(FaultClass::Wipe);
            self.kill(member, None);
            return self.lose(member, reason);
        }
        let mut down = self.members.process(member).down;
        if self.fault_counters.note_failed_read(reason).is_some() || self.is_rotten_index(member, reason) {
            let host = &mut self.members[member];
            down = Some(host.rng.long_tail(50 * MILLISECOND, 3 * SECOND));
        }
        match down {
            Some(down) => drop(self.kill(member, Some(down))),
            // The others raise the feature level once the last member with the older release is removed.
            None if self.parameters.upgrades && !self.members.is_member(member) => self.on_removed(member),
            None => self.checks.report(Checker::Health, || format!("member {member} stops: {reason}")),
        }
    }

    fn on_role_changed(&mut self, member: usize, term: Term, role: Role) {
        if role == Role::Leader {
            self.leases.on_promoted(term, self.now);
            self.on_measured_election();
            self.aim_at_new_leader(member);
            self.kill_new_leader(member);
            if let Some(class) = self.members[member].wall_fault {
                self.fault_counters.mattered(class);
            }
        }
        if self.members[member].clock.drift_ppm() != 0 {
            self.fault_counters.mattered(FaultClass::ClockDrift);
        }
        if role == Role::Leader
            && self.transfer_to.is_some_and(|(target, until)| target == member && until >= self.now)
        {
            self.fault_counters.mattered(FaultClass::Transfer);
            self.transfer_to = None;
        }
    }

    fn on_publish(&mut self, member: usize, view: Arc<View<MemoryStore>>) {
        let (revision, applied, digest) = (view.revision(), view.applied(), view.digest());
        self.trace.hash.mix(applied.index.0);
        self.trace.hash.mix(digest as u64);
        self.checks.on_published(member, revision, applied, view.configuration());
        self.retention.on_published(revision, self.now);
        self.check_raised_revision(member, revision, applied.index);
        match self.digests.get(&applied.index.0) {
            _ if !self.is_comparable(member) => {}
            Some((other, known)) if *known != digest => {
                let other = *other;
                self.checks.report(Checker::Digests, || {
                    format!(
                        "members {other} and {member} have applied the same entries through {}, but their \
                         states differ",
                        applied.index
                    )
                });
            }
            Some(_) => {}
            None => drop(self.digests.insert(applied.index.0, (member, digest))),
        }
        self.members.process_mut(member).view = Arc::clone(&view);
        self.step_hub(member, HubInput::<MemoryStore>::Published(view));
        self.wake_v2(member);
        self.follow_repairs(member, applied.index);
        self.check_retention();
        if self.is_comparable(member) {
            self.check_waiting(member);
        }
    }
}
