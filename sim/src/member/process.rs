//! The process of a member: runs both halves and executes their effects in order, until it ends.

use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::text::about;
use crate::member::event::{Answer, Event, Position};
use crate::member::host::{Half, Illness, Process};
use crate::member::hosts::Hosts;
use crate::member::joining;
use crate::member::timer::Job;
use crate::member::volume::keys;
use crate::setting::outline::Stories;
use crate::setting::phase::Phase;
use quorate_core::command::{ApplyError, Command};
use quorate_core::consensus::Role;
use quorate_core::machine::{ApplyObserver, View};
use quorate_core::member::{
    DigestEvent, LocalRequestId, LogEffect, LogHalf, LogInput, MemberEvent, SnapshotEvent, StateEffect,
    StateHalf, StateInput, ToLogHalf, ToStateHalf, WalDone,
};
use quorate_core::types::{LogIndex, Now};
use quorate_testkit::MemoryStore;
use std::sync::{Arc, Mutex};

/// Checking the invariants of the whole state takes time in proportion to its size.
const STATE_CHECK_INTERVAL: Nanos = 5 * SECOND;
/// The maximum duration of a turn, without the time to apply entries.
const TURN_MAX: Nanos = MILLISECOND;
/// In how many of a thousand gaps between two effects a stuttering process dies.
const STUTTER_DEATH_PERMILLE: u64 = 10;
/// After how many of a thousand reports of applied entries a member purges its log, in runs with purges.
const PURGE_PERMILLE: u64 = 10;

/// Collects the commands that the state machine applies, with the error of those that it rejects.
#[derive(Clone, Debug, Default)]
pub struct Applied(Arc<Mutex<Vec<Decision>>>);

type Decision = (LogIndex, Option<ApplyError>);

impl ApplyObserver for Applied {
    fn begin(&mut self) {}

    fn applied(&mut self, at: LogIndex, _: &Command, refused: Option<ApplyError>) {
        self.0.lock().expect("no holder panics").push((at, refused));
    }
}

impl Hosts<'_> {
    /// Begins a turn of one half. Returns the time at which it processes its inputs and the time at which it
    /// flushes.
    fn begin_turn(&mut self, member: usize) -> [Now; 2] {
        let host = &mut self.world.members[member];
        let took = host.rng.long_tail(0, TURN_MAX);
        let process = host.process.as_mut().expect("only while it runs");
        let begun = self
            .world
            .now
            .saturating_sub(took)
            .max(std::mem::replace(&mut process.turned_at, self.world.now));
        [begun, self.world.now].map(|at| host.clock.now(at))
    }

    /// Plans the wake-up of a half at its deadline.
    fn plan_wake(&mut self, member: usize, half: Half) {
        let host = &mut self.world.members[member];
        let Some(process) = host.process.as_mut() else { return };
        let Some(at) = host.clock.when(process.deadline(half)) else { return };
        let at = at.max(self.world.now + 1_000);
        let planned = &mut process.wake_planned[half as usize];
        if planned.is_none_or(|planned| planned > at || planned <= self.world.now) {
            *planned = Some(at);
            self.world.plan(member, at - self.world.now, Job::Wake { half });
        }
    }

    pub fn on_wake(&mut self, member: usize, half: Half) {
        let host = &mut self.world.members[member];
        let now = host.clock.now(self.world.now);
        let process = host.process.as_mut().expect("wakes only while it runs");
        process.wake_planned[half as usize] = None;
        match half {
            _ if process.deadline(half) > now.monotonic => self.plan_wake(member, half),
            Half::Log => self.world.plan_log_turn(member, 0),
            Half::State => self.world.plan_state_turn(member),
        }
    }

    /// One turn of the log half's thread.
    pub fn take_log_turn(&mut self, member: usize) {
        let mut out = Vec::new();
        let [begun, now] = self.begin_turn(member);
        for _ in 0..self.world.parameters.inputs_per_flush {
            let process = self.world.members.process_mut(member);
            let Some(input) = process.inbox.pop_front() else { break };
            match &input {
                LogInput::Wal(WalDone::Durable(number)) => process.reported = process.reported.max(*number),
                LogInput::State(ToLogHalf::Applied { size, .. }) => process.stored_bytes = size.stored_bytes,
                _ => {}
            }
            self.world.trace.record(|recording| recording.add_input(&input));
            self.step_log(member, begun, Some(input), &mut out);
        }
        if self.world.members.process(member).log.deadline() <= now.monotonic {
            self.step_log(member, now, Some(LogInput::Wake), &mut out);
        }
        self.note_proposals(member);
        self.step_log(member, now, None, &mut out);
        let is_slowed = self.world.members[member].turn_delay() > 0;
        let process = self.world.members.process_mut(member);
        process.log_effects.extend(out);
        self.world.fault_counters.mattered_if(FaultClass::SlowCpu, is_slowed && !process.inbox.is_empty());
        self.emit(member, &Event::Turn { half: Half::Log, now: now.monotonic });
        self.on_log_effects(member);
    }

    /// Without an input, the step is a flush.
    fn step_log(&mut self, member: usize, now: Now, input: Option<LogInput>, out: &mut Vec<LogEffect>) {
        let Process { log, twin, .. } = self.world.members.process_mut(member);
        let before = Position::of(log);
        let first = out.len();
        let step = |log: &mut LogHalf, out: &mut Vec<_>| match input.clone() {
            Some(input) => log.step(now, input, out),
            None => log.flush(now, out),
        };
        step(log, out);
        twin.iter_mut().for_each(|twin| step(&mut twin.log, &mut Vec::new()));
        self.emit(
            member,
            &Event::LogStep { now: now.monotonic, input: input.as_ref(), before, effects: &out[first..] },
        );
    }

    fn note_proposals(&mut self, member: usize) {
        let host = &mut self.world.members[member];
        let process = host.process.as_mut().expect("only while it runs");
        for (request, local_id) in process.log.proposed_after(process.proposed) {
            process.proposed = request.sequence;
            // A wiped member starts again with incarnation 1, so its request ids are in the log already.
            // Other members reject what it proposes.
            if let Some(op) =
                process.pending.get(&local_id).and_then(|pending| pending.op).filter(|_| !host.wiped)
            {
                self.world.proposed.insert(request, op);
            }
        }
    }

    /// Executes the effects of the log half in order. Its next turn begins only after the last one.
    pub fn on_log_effects(&mut self, member: usize) {
        // An effect may end the process.
        while let Some(process) = self.world.members[member].process.as_mut() {
            let Some(effect) = process.log_effects.pop_front() else {
                process.run_planned = false;
                process.reported_at_flush = process.reported;
                if !process.inbox.is_empty() {
                    self.world.plan_log_turn(member, 0);
                }
                return self.plan_wake(member, Half::Log);
            };
            self.execute(member, effect);
            if self.stutters(member) {
                return;
            }
        }
    }

    /// Returns true if the next effect must not be executed now.
    fn stutters(&mut self, member: usize) -> bool {
        let host = &mut self.world.members[member];
        let (Some(most), Some(process)) = (host.faults.stutter, &host.process) else {
            return false;
        };
        // The checks take the time of an election from its event, so events are never delayed.
        let effects = &process.log_effects;
        if effects.is_empty() || effects.iter().any(|effect| matches!(effect, LogEffect::Event(_))) {
            return false;
        }
        let gap = host.rng.long_tail(0, most);
        if host.rng.permille(STUTTER_DEATH_PERMILLE) {
            self.world.fault_counters.mattered(FaultClass::Stutter);
            self.kill(member, Some(SECOND / 4));
        } else {
            self.world.plan(member, gap, Job::LogEffects);
        }
        true
    }

    /// One turn of the state half's thread. Its effects are visible only after the time that the turn takes.
    pub fn take_state_turn(&mut self, member: usize) {
        if self.world.members[member].faults.illness == Some(Illness::StalledApply) {
            return self.world.plan(member, self.world.parameters.heartbeat, Job::RunState);
        }
        let [begun, now] = self.begin_turn(member);
        let mut out = Vec::new();
        let mut cost = 0;
        for _ in 0..self.world.parameters.inputs_per_flush {
            let Some(input) = self.world.members.process_mut(member).state_inbox.pop_front() else { break };
            if let StateInput::Log(ToStateHalf::Apply { entries, .. }) = &input {
                let each = self.world.parameters.apply_cost + self.world.outline.machines.apply(member);
                cost += each * entries.len() as u64;
            }
            if matches!(input, StateInput::Log(ToStateHalf::SendSnapshot { .. })) {
                self.end_if_dispute_blocks_snapshot(member);
            }
            self.step_state(member, begun, Some(input), &mut out);
        }
        if self.world.members.process(member).state.deadline() <= now.monotonic {
            self.step_state(member, now, Some(StateInput::Wake), &mut out);
        }
        // Committed entries are applied in this flush.
        let host = &self.world.members[member];
        let later = host.faults.fail_next_apply.then(|| host.store.fail_read(1));
        self.step_state(member, now, None, &mut out);
        let is_sound = self.world.members.is_comparable(member);
        let host = &mut self.world.members[member];
        if let Some(later) = later {
            host.faults.fail_next_apply = host.store.fail_read(later) > 0;
        }
        let process = host.process.as_mut().expect("only while it runs");
        let applied = std::mem::take(&mut *process.applied.0.lock().expect("no holder panics"));
        let applies = cost > 0;
        if process.check_due <= self.world.now {
            process.check_due = self.world.now + STATE_CHECK_INTERVAL;
            if is_sound {
                process.state.check();
            }
        }
        process.state_effects.extend(out);
        cost += host.turn_delay();
        let stall = self.world.parameters.apply_stall;
        if applies && stall > 0 && host.rng.permille(5) {
            cost += host.rng.below(stall);
        }
        self.world.plan(member, cost, Job::StateEffects);
        for (index, refused) in applied {
            self.emit(member, &Event::Applied { index, refused: refused.as_ref() });
        }
        self.emit(member, &Event::Turn { half: Half::State, now: now.monotonic });
    }

    /// Without an input, the step is a flush.
    fn step_state(
        &mut self,
        member: usize,
        now: Now,
        input: Option<StateInput<MemoryStore>>,
        out: &mut Vec<StateEffect<MemoryStore>>,
    ) {
        let Process { state, twin, .. } = self.world.members.process_mut(member);
        let is_flush = input.is_none();
        let first = out.len();
        let message = if let Some(StateInput::Log(message)) = &input { Some(message.clone()) } else { None };
        let stored = if let Some(StateInput::Store(done)) = &input { Some(done.clone()) } else { None };
        let step = |state: &mut StateHalf<_>, input, out: &mut Vec<_>| match input {
            Some(input) => state.step(now, input, out),
            None => state.flush(now, out),
        };
        twin.iter_mut().for_each(|twin| step(&mut twin.state, input.clone(), &mut Vec::new()));
        step(state, input, out);
        let effects = &out[first..];
        self.emit(
            member,
            &Event::StateStep {
                now: now.monotonic,
                is_flush,
                message: message.as_ref(),
                stored: stored.as_ref(),
                effects,
            },
        );
    }

    /// Executes the effects of the state half in order, with pauses after published views, so that others run
    /// between a view and the responses that follow it.
    pub fn on_state_effects(&mut self, member: usize) {
        while let Some(process) = self.world.members[member].process.as_mut() {
            let Some(effect) = process.state_effects.pop_front() else { break };
            let pauses = matches!(effect, StateEffect::Publish(_)) && !process.state_effects.is_empty();
            self.execute_state(member, effect);
            if pauses && self.world.members[member].process.is_some() {
                let gap = self.world.members[member].rng.long_tail(1_000, 200_000);
                return self.world.plan(member, gap, Job::StateEffects);
            }
        }
        let Some(process) = self.world.members[member].process.as_mut() else { return };
        process.state_busy = false;
        if !process.state_inbox.is_empty() || process.state.has_committed() {
            self.world.plan_state_turn(member);
        }
        self.plan_wake(member, Half::State);
        self.emit(member, &Event::StateIdle);
    }

    fn execute(&mut self, member: usize, effect: LogEffect) {
        self.emit(member, &Event::LogEffect(&effect));
        match effect {
            LogEffect::Wal(work) => self.on_wal_work(member, work),
            LogEffect::Send(envelope) => self.send(member, envelope),
            LogEffect::State(message) => self.world.send_to_state_half(member, StateInput::Log(message)),
            LogEffect::Reply(local_id, answer, _) => self.on_answer(member, local_id, answer),
            LogEffect::Connect(configuration) => {
                self.world.members.process_mut(member).connections.addresses.configure(&configuration);
            }
            LogEffect::Event(event) => self.on_member_event(member, event),
            LogEffect::Fatal(reason) => self.on_fatal(member, &reason),
        }
    }

    fn execute_state(&mut self, member: usize, effect: StateEffect<MemoryStore>) {
        self.emit(member, &Event::StateEffect(&effect));
        match effect {
            StateEffect::Store(work) => self.on_store_work(member, work),
            StateEffect::Publish(view) => self.on_publish(member, view),
            StateEffect::Reply(local_id, answer, _) => self.on_answer(member, local_id, answer),
            StateEffect::Log(report) => {
                let purges = self.world.parameters.purges_logs
                    && self.world.phase == Phase::Chaos
                    && matches!(report, ToLogHalf::Applied { .. })
                    && self.world.members[member].store_rng.permille(PURGE_PERMILLE);
                self.world.send_to_log_half(member, LogInput::State(report));
                if purges {
                    self.world.send_to_log_half(member, LogInput::Purge);
                }
            }
            StateEffect::ReadChunk(read) => {
                let delay = self.world.members[member].store_rng.long_tail(100_000, 10 * MILLISECOND);
                self.world.plan(member, delay, Job::ReadChunk { read: Box::new(read) });
            }
            StateEffect::Snapshot(event) => self.on_snapshot_event(member, &event),
            StateEffect::Digest(event) => self.on_digest_event(member, &event),
            StateEffect::Fatal(reason) => {
                self.world.members[member].store.is_suspect = true;
                self.on_fatal(member, &reason);
            }
        }
    }

    fn on_member_event(&mut self, member: usize, event: MemberEvent) {
        match event {
            MemberEvent::RoleChanged { term, role, .. } => {
                self.world.members.process_mut(member).role = role;
                if role == Role::Leader && term > self.world.newest_leader.0 {
                    self.world.newest_leader = (term, self.world.now);
                }
            }
            MemberEvent::Removed => self.on_removed(member),
            MemberEvent::Outdated(dismissal) => {
                self.on_outdated(member, &dismissal.explain(self.world.members[member].id))
            }
            MemberEvent::Opened => {
                self.world.plan(member, 0, Job::Dial);
                self.world.plan(member, 0, Job::GetReady);
            }
            MemberEvent::NoLongerFresh => {
                self.world.members.process_mut(member).connections.identity.fresh = false
            }
            MemberEvent::Yielding { .. } => self.world.yielded = Some(self.world.now),
            _ => {}
        }
    }

    fn on_snapshot_event(&mut self, member: usize, event: &SnapshotEvent) {
        self.world.log(|| about!([member], "{member}: {event}"));
        self.world.members.on_snapshot(member, event);
        if let SnapshotEvent::Installed { .. } = event {
            let host = &mut self.world.members[member];
            host.diverged = false;
            host.unreadable = false;
            host.state_lost = false;
        }
    }

    fn on_digest_event(&mut self, member: usize, event: &DigestEvent) {
        self.world.log(|| about!([member], "{member}: {event}"));
        self.world.members.damage.last_divergence = Some(self.world.now);
        match event {
            DigestEvent::Unreadable(_) => self.world.members[member].unreadable = true,
            DigestEvent::Undecided(_) => {
                self.world.done = true;
                self.world.early_end =
                    Some("no quorum agrees on a digest, so the cluster waits for an operator");
            }
            DigestEvent::Diverged(_) => {}
        }
    }

    /// If the voters that could decide a dispute need a snapshot first, it ends only with the alarm, minutes later.
    fn end_if_dispute_blocks_snapshot(&mut self, leader: usize) {
        let members = &self.world.members;
        let process = members.process(leader);
        let is_disputed = !process.state.is_undisputed() && process.view.check_not_diverged().is_ok();
        let is_unnoticed =
            |at: usize| members[at].diverged && members.process(at).view.check_not_diverged().is_ok();
        if self.world.phase != Phase::Chaos && is_disputed && members.alive().any(is_unnoticed) {
            self.world.done = true;
            self.world.early_end =
                Some("the voters that could decide a dispute need a snapshot, which nobody may send");
        }
    }

    fn on_publish(&mut self, member: usize, view: Arc<View<MemoryStore>>) {
        self.world.trace.hash.mix(view.applied().index.0);
        self.world.trace.hash.mix(view.digest() as u64);
        self.world.newest_revision = self.world.newest_revision.max(view.revision());
        if self.world.outline.stories == Some(Stories::Accidents)
            && view.revision() != self.world.members.process(member).view.revision()
        {
            self.world.members[member].keys.extend(keys(&view));
        }
        let process = self.world.members.process_mut(member);
        process.connections.identity.lineage = process.connections.announced.lineage.or(view.lineage().id);
        let before = std::mem::replace(&mut process.view, view);
        self.emit(member, &Event::Published { before: &before });
    }

    /// Every request gets exactly one response.
    fn on_answer(&mut self, member: usize, local_id: LocalRequestId, answer: Answer) {
        let Some(pending) = self.world.members.process_mut(member).pending.remove(&local_id) else {
            let text = format!("answers {local_id}, which is unknown or already answered");
            return self.world.verdict.blame(Checker::Health, member, text);
        };
        let op = pending.op.filter(|_| !pending.cancelled);
        self.emit(member, &Event::Answered { local_id, op, answer: &answer });
        let Some(process) = self.world.members[member].process.as_mut() else { return };
        if process.task_request.take_if(|own| *own == local_id).is_some() {
            self.on_task_answered(member, &answer);
        } else if process.backup_request.take_if(|own| *own == local_id).is_some() {
            self.on_backup_read(member, &answer);
        } else if let Some(op) = op.filter(|op| !self.world.has_stories() && joining::is_op(*op)) {
            self.on_roster_read(op, answer);
        }
    }
}
