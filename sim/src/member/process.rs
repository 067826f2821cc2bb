//! The process of a member: runs both halves and executes their effects in order, until it ends.

use crate::checks::counters::Counters;
use crate::checks::effort::EffortChecks;
use crate::checks::invariants::Checker;
use crate::checks::liveness::LivenessChecks;
use crate::checks::view::Published;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::Job;
use crate::engine::simulation::Simulation;
use crate::engine::world::World;
use crate::faults::control::control;
use crate::faults::schedule::{FaultClass, Illness};
use crate::member::host::Half;
use crate::member::members::index_of;
use crate::recording::text::about;
use quorate_core::cluster::admission::AdmissionError;
use quorate_core::command::{Command, Header, decode_with_header};
use quorate_core::consensus::Role;
use quorate_core::machine::View;
use quorate_core::member::{
    LogEffect, LogInput, MemberEvent, StateEffect, StateInput, ToLogHalf, ToStateHalf, WalDone,
};
use quorate_core::types::{Now, Term};
use quorate_core::watch::HubInput;
use quorate_testkit::MemoryStore;
use std::sync::Arc;

/// Checking the invariants of the whole state takes time in proportion to its size.
const STATE_CHECK_INTERVAL: Nanos = 5 * SECOND;
/// The maximum duration of a turn, without the time to apply entries.
const TURN_MAX: Nanos = MILLISECOND;

impl World {
    /// Begins a turn of one half. Returns the time at which it processes its inputs and the time at which it
    /// flushes.
    fn begin_turn(&mut self, member: usize) -> [Now; 2] {
        let host = &mut self.members[member];
        let took = host.rng.long_tail(0, TURN_MAX);
        let process = host.process.as_mut().expect("only while it runs");
        let begun = self.now.saturating_sub(took).max(std::mem::replace(&mut process.turned_at, self.now));
        [begun, self.now].map(|at| host.clock.now(at))
    }

    /// Plans the wake-up of a half at its deadline.
    fn plan_wake(&mut self, member: usize, half: Half) {
        let host = &mut self.members[member];
        let Some(process) = host.process.as_mut() else { return };
        let Some(at) = host.clock.when(process.deadline(half)) else { return };
        let at = at.max(self.now + 1_000);
        let planned = &mut process.wake_planned[half as usize];
        if planned.is_none_or(|planned| planned > at || planned <= self.now) {
            *planned = Some(at);
            self.plan(member, at - self.now, Job::Wake { half });
        }
    }

    pub fn on_wake(&mut self, member: usize, half: Half) {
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
}

impl Simulation {
    /// One turn of the log half's thread.
    pub fn take_log_turn(&mut self, member: usize) {
        let mut out = std::mem::take(&mut self.log_effects);
        let [begun, now] = self.world.begin_turn(member);
        let host = &mut self.world.members[member];
        let process = host.process.as_mut().expect("only while it runs");
        let (steps, checks) = (self.steps.get_mut(&member).expect("has started"), &mut self.world.checks);
        for _ in 0..self.world.parameters.inputs_per_flush {
            let Some(input) = process.inbox.pop_front() else { break };
            self.world.trace.record(|recording| recording.add_input(&input));
            match &input {
                LogInput::Wal(WalDone::Durable(number)) => process.reported = process.reported.max(*number),
                LogInput::State(ToLogHalf::Applied { size, .. }) => process.stored_bytes = size.stored_bytes,
                LogInput::Client(request) => {
                    process.check_growth(request, self.world.parameters.member.quota_bytes)
                }
                _ => {}
            }
            steps.step_log(checks, &mut process.log, begun, Some(input), &mut out);
        }
        if process.log.deadline() <= now.monotonic {
            steps.step_log(checks, &mut process.log, now, Some(LogInput::Wake), &mut out);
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
        steps.step_log(checks, &mut process.log, now, None, &mut out);
        let more = !process.inbox.is_empty();
        self.world.fault_counters.mattered_if(FaultClass::SlowCpu, more && host.turn_delay() > 0);
        for effect in &out {
            if let LogEffect::State(ToStateHalf::Install { last, .. }) = effect {
                self.world.checks.on_install(member, *last);
            }
        }
        self.record_members();
        self.observe(member);
        self.effort.on_turn(&mut self.world.view(), member, Half::Log, now.monotonic);
        self.world.members.process_mut(member).log_effects.extend(out.drain(..));
        self.log_effects = out;
        self.on_log_effects(member);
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
                return self.world.plan_wake(member, Half::Log);
            };
            self.execute(member, effect);
            if self.stutters.on_effect(control!(self), member) {
                return;
            }
        }
    }

    /// One turn of the state half's thread. Its effects are visible only after the time that the turn takes.
    pub fn take_state_turn(&mut self, member: usize) {
        if self.world.members[member].faults.illness == Some(Illness::StalledApply) {
            return self.world.plan(member, self.world.parameters.heartbeat, Job::RunState);
        }
        let is_sound = self.memory_rot.is_comparable(&self.world.members, member);
        let [begun, now] = self.world.begin_turn(member);
        let host = &mut self.world.members[member];
        let process = host.process.as_mut().expect("only while it runs");
        let mut out = Vec::new();
        let mut cost = 0;
        let (steps, checks) = (self.steps.get_mut(&member).expect("has started"), &mut self.world.checks);
        for _ in 0..self.world.parameters.inputs_per_flush {
            let Some(input) = process.state_inbox.pop_front() else { break };
            if let StateInput::Log(ToStateHalf::Apply { entries, .. }) = &input {
                cost += self.world.parameters.apply_cost * entries.len() as u64;
            }
            steps.step_state(checks, &mut process.state, begun, Some(input), &mut out);
        }
        if process.state.deadline() <= now.monotonic {
            steps.step_state(checks, &mut process.state, now, Some(StateInput::Wake), &mut out);
        }
        // Committed entries are applied in this flush.
        let later = host.faults.fail_next_apply.then(|| host.store.fail_read(1));
        steps.step_state(checks, &mut process.state, now, None, &mut out);
        if let Some(later) = later {
            host.faults.fail_next_apply = host.store.fail_read(later) > 0;
        }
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
        for (index, refused) in self.auth.take_applied() {
            self.auth.on_decided(index, refused.as_ref());
            self.follow_log();
            self.auth.check_applied(&mut self.world.view(), member, index, refused.as_ref());
        }
        self.effort.on_turn(&mut self.world.view(), member, Half::State, now.monotonic);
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
        self.world.plan_wake(member, Half::State);
        self.frontend().answer_compactions(member);
    }

    /// Checks the invariants of the member's log before any effect of the turn is executed.
    fn observe(&mut self, member: usize) {
        let founders = self.world.schedule.members;
        let process = self.world.members.process(member);
        self.world.checks.observe(member, process.log.consensus(), founders);
        // Without its state, a member does not know the released configurations.
        if !self.world.members[member].state_lost {
            self.world.checks.observe_configuration(member, process.log.consensus().configuration());
        }
        self.follow_log();
        self.operator.follow_members(&mut self.world);
    }

    /// Processes newly committed entries.
    fn follow_log(&mut self) {
        while self.followed < self.world.checks.committed() {
            self.followed = self.followed.next();
            let Some((term, request, command)) = self.world.checks.committed_command(self.followed) else {
                continue;
            };
            let Ok((command, Header { time, caller })) = decode_with_header(command) else { continue };
            if self.auth.is_undecided(self.followed, caller, &command) {
                self.followed = self.followed.previous();
                return;
            }
            if let Some(time) = time {
                self.cluster_time.check(&mut self.world.view(), self.leases.promoted, term, time);
            }
            if !self.auth.on_commit(&self.world.schedule, self.followed, caller, &command) {
                continue;
            }
            self.leases.on_commit(&mut self.world.view(), self.followed, term, &command);
            if let Command::Compact(compact) = command
                && !self.sessions.proposed.contains_key(&request)
            {
                self.retention.on_auto_compaction(&mut self.world.view(), compact.revision);
                self.sessions.record_auto_compaction(self.world.now, request, compact.revision);
            }
        }
    }

    fn execute(&mut self, member: usize, effect: LogEffect) {
        self.record_at(member, |observer| observer.on_log_effect(&effect));
        match effect {
            LogEffect::Wal(work) => self.on_wal_work(member, work),
            LogEffect::Send(envelope) => self.send(member, envelope),
            LogEffect::State(message) => {
                if let ToStateHalf::Install { .. } = message {
                    self.snapshot_faults.on_install(&mut self.world, member);
                }
                self.world.send_to_state_half(member, StateInput::Log(message));
            }
            LogEffect::Reply(local_id, answer, _) => self.on_answer(member, local_id, answer),
            LogEffect::Connect(configuration) => {
                self.world.members.process_mut(member).connections.addresses.configure(&configuration);
            }
            LogEffect::Event(event) => self.on_member_event(member, event),
            LogEffect::Fatal(reason) => self.on_fatal(member, &reason),
        }
    }

    fn execute_state(&mut self, member: usize, effect: StateEffect<MemoryStore>) {
        self.record_at(member, |observer| observer.on_state_effect(&effect));
        match effect {
            StateEffect::Store(work) => self.on_store_work(member, work),
            StateEffect::Publish(view) => self.on_publish(member, view),
            StateEffect::Reply(local_id, answer, _) => self.on_answer(member, local_id, answer),
            StateEffect::Log(report) => self.world.send_to_log_half(member, LogInput::State(report)),
            StateEffect::ReadChunk(read) => {
                let delay = self.world.members[member].store_rng.long_tail(100_000, 10 * MILLISECOND);
                self.world.plan(member, delay, Job::ReadChunk { read: Box::new(read) });
            }
            StateEffect::Snapshot(event) => {
                let Self { snapshot_faults, world, liveness, memory_rot, .. } = self;
                snapshot_faults.on_event(world, liveness, memory_rot, member, &event);
            }
            StateEffect::Digest(event) => self.memory_rot.on_digest_event(&mut self.world, member, &event),
            StateEffect::Fatal(reason) => {
                self.world.members[member].store.is_suspect = true;
                self.on_fatal(member, &reason);
            }
        }
    }

    fn on_member_event(&mut self, member: usize, event: MemberEvent) {
        match event {
            MemberEvent::RoleChanged { term, role, .. } => {
                let has_reason = LivenessChecks::has_diverged_recently(&self.world, &self.memory_rot)
                    || self.liveness.has_yielded_recently(&self.world)
                    || self.maintenance.has_begun;
                if self.world.members[member].leads() && !has_reason {
                    EffortChecks::check_step_down(&mut self.world.view(), self.leases.promoted, member, term);
                }
                self.world.members.process_mut(member).role = role;
                self.world.checks.on_role(member, term, role);
                self.on_role_changed(member, term, role);
            }
            // The peer was started for a membership change that was truncated, so it is not a member.
            MemberEvent::InvalidMessage { peer, .. } if !self.world.members.is_member(index_of(peer)) => {}
            MemberEvent::InvalidMessage { peer, reason } => {
                let text = format!("rejects a message of n{peer}, which is correct: {reason}");
                self.world.checks.blame(Checker::Health, member, text);
            }
            MemberEvent::LogDamaged(segment) => {
                self.repairs.on_log_damaged(&mut self.world.view(), member, segment)
            }
            // The maintenance exceeds the quota on purpose.
            MemberEvent::QuotaExceeded { .. } if self.maintenance.has_begun => {}
            MemberEvent::QuotaExceeded { .. } => self.frontend().on_quota_exceeded(),
            MemberEvent::Removed => control!(self).on_removed(member),
            MemberEvent::Outdated(dismissal) => {
                self.on_fatal(member, &dismissal.explain(self.world.members[member].id))
            }
            MemberEvent::Opened => {
                self.world.plan(member, 0, Job::Dial);
                self.world.on_publish_name(member);
            }
            MemberEvent::NoLongerFresh => {
                self.world.members.process_mut(member).connections.identity.fresh = false
            }
            MemberEvent::Yielding { .. } => self.liveness.yielded = Some(self.world.now),
            MemberEvent::BanIgnored(_)
            | MemberEvent::HandingOver { .. }
            | MemberEvent::Compacting(_)
            | MemberEvent::DiskAlarm { .. }
            | MemberEvent::DiskShortage(_)
            | MemberEvent::GivingUp(_)
            | MemberEvent::DiskExhausted(_)
            | MemberEvent::FeatureLevelReached(_) => {}
        }
    }

    /// The process stops itself. This is correct if its disk failed or its state store could not be read.
    fn on_fatal(&mut self, member: usize, reason: &str) {
        if reason == AdmissionError::Wiped(self.world.members[member].id).to_string() {
            self.world.fault_counters.mattered(FaultClass::Wipe);
            control!(self).kill(member, None);
            return self.world.lose(member, reason);
        }
        if self.world.members[member].left_behind && reason.contains("was left behind") {
            return control!(self).on_removed(member);
        }
        let mut down = self.world.members.process(member).down;
        if self.world.fault_counters.note_failed_read(reason).is_some()
            || self.memory_rot.is_rotten_index(&self.world.members, member, reason)
        {
            let host = &mut self.world.members[member];
            down = Some(host.rng.long_tail(50 * MILLISECOND, 3 * SECOND));
        }
        match down {
            Some(down) => drop(control!(self).kill(member, Some(down))),
            // The others raise the feature level once the last member with the older release is removed.
            None if self.world.parameters.upgrades && !self.world.members.is_member(member) => {
                control!(self).on_removed(member)
            }
            None => self.world.checks.report(Checker::Health, about!([member], "{member} stops: {reason}")),
        }
    }

    fn on_role_changed(&mut self, member: usize, term: Term, role: Role) {
        if role == Role::Leader {
            self.leases.on_promoted(term, self.world.now);
            self.measurement.on_elected(&mut self.world);
            self.scenarios.on_elected(&mut self.world, &mut self.operator, member);
            self.leader_faults.on_elected(&mut self.world, member);
        }
        self.clock_faults.on_role_changed(&mut self.world, member, role);
    }

    fn on_publish(&mut self, member: usize, view: Arc<View<MemoryStore>>) {
        let (revision, applied, digest) = (view.revision(), view.applied(), view.digest());
        self.world.trace.hash.mix(applied.index.0);
        self.world.trace.hash.mix(digest as u64);
        self.world.checks.on_published(member, revision, applied, view.configuration());
        self.retention.on_published(revision, self.world.now);
        let published = Published { member, revision, applied: applied.index, counters: Counters::of(&view) };
        self.continued.on_published(&mut self.world.view(), published);
        if self.memory_rot.is_comparable(&self.world.members, member) {
            self.digests.on_published(&mut self.world.view(), published);
            self.rebuilds.on_publish(&mut self.world.view(), member, &view);
        }
        let process = self.world.members.process_mut(member);
        process.connections.identity.lineage = process.connections.announced.lineage.or(view.lineage().id);
        process.view = Arc::clone(&view);
        self.frontend().step_hub(member, HubInput::<MemoryStore>::Published(view));
        self.repairs.on_published(&mut self.world, member, applied.index);
        self.retention.check(&mut self.world.view(), self.leases.promoted);
        if self.memory_rot.has_spread() && LivenessChecks::is_replacing_state(&self.world, &self.memory_rot) {
            self.locks.restart_deadline();
        } else if !self.world.members[member].diverged {
            self.locks.on_published(&mut self.world.view(), member);
        }
    }
}
