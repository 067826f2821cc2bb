//! The phases after the faults. Some runs first keep a network partition in place: the *standing cut*. Then
//! all faults are healed, and the simulator checks that the cluster is available and that its members agree.

use crate::checks::effort::EffortChecks;
use crate::checks::invariants::Checker;
use crate::checks::liveness::{LivenessChecks, RUN_MIN, STEADY_TIMEOUTS, TIMEOUTS_MAX};
use crate::checks::locks::LockChecks;
use crate::checks::situations::Situation;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase};
use crate::engine::simulation::Simulation;
use crate::faults::control::control;
use crate::faults::left_behind::Continued;
use crate::recording::text::{Text, about};

/// Wait after the last lease has expired: by then the last v2 node with a time to live has expired, too.
const QUIET: Nanos = 5 * SECOND;
const RETURN_CHECK_PAUSE: Nanos = SECOND;

impl Simulation {
    pub fn on_phase(&mut self, phase: Phase) {
        let timeout = self.world.parameters.election;
        // A move stops its member, so the cluster gets as much time after it as after a fault.
        let alive_at = self.operator.moves_end + TIMEOUTS_MAX * timeout;
        if phase == Phase::Alive && self.world.now < alive_at {
            self.world.fault_counters.reached(Situation::MoveAfterHealing);
            return self.world.at(alive_at, Event::Phase(phase));
        }
        self.world.phase = phase;
        self.world.trace.record(|recording| recording.add_phase(self.world.now, phase, &self.world.schedule));
        match phase {
            Phase::Chaos => {}
            Phase::Calm => {
                self.heal();
                for client in &self.clients {
                    client.port.mailbox.borrow_mut().ends_watches = false;
                }
                let next =
                    if self.world.schedule.standing_cut.is_some() { Phase::Cut } else { Phase::Healed };
                let delay = if next == Phase::Cut { 4 * timeout + SECOND } else { 0 };
                self.world.after(delay, Event::Phase(next));
            }
            Phase::Cut => self.liveness.begin_cut(&mut self.world, &mut self.sessions),
            Phase::CutJudged => {
                self.liveness.check_cut(&mut self.world);
                self.world.after(timeout, Event::Phase(Phase::Healed));
            }
            Phase::Healed => {
                if self.liveness.since.take().is_some() {
                    self.heal();
                }
                self.world.after(TIMEOUTS_MAX * timeout, Event::Phase(Phase::Alive));
            }
            Phase::Alive => {
                self.leases.oracle.healed(self.world.now);
                self.liveness.require_service(&mut self.world, &mut self.sessions);
            }
            Phase::Accepted => {
                self.liveness.term = self.world.members.max_term();
                self.world.after(STEADY_TIMEOUTS * timeout, Event::Phase(Phase::Steady));
            }
            Phase::Steady => self.check_steady(),
            Phase::Returning => {
                if self.liveness.has_returned(&mut self.world.view()) {
                    self.world.network.slow = None;
                    self.liveness.plan_stop(&mut self.world);
                } else {
                    self.world.after(RETURN_CHECK_PAUSE, Event::Phase(Phase::Returning));
                }
            }
            Phase::Stopping => {
                for client in &self.clients {
                    client.port.mailbox.borrow_mut().stopping = true;
                }
                self.liveness.converge_until =
                    self.world.now + TIMEOUTS_MAX * timeout + self.world.parameters.max_wait;
                self.world.after(SECOND, Event::Phase(Phase::Converging));
            }
            Phase::Converging => self.converge(),
            Phase::Measuring => self.measurement.resume(control!(self)),
            Phase::Maintaining => self.maintenance.maintain(&mut self.world, &mut self.sessions),
            Phase::Judged if self.difference().is_some() => {
                // Auto-compaction has changed the leader's state in the meantime.
                self.liveness.converge_until = self.world.now + TIMEOUTS_MAX * timeout;
                self.world.after(0, Event::Phase(Phase::Converging));
            }
            Phase::Judged => self.world.done = true,
        }
    }

    /// The term must not have changed. Then a member catches up over a slow link, or clients stop.
    fn check_steady(&mut self) {
        for member in self.world.members.alive().collect::<Vec<_>>() {
            self.repairs.check_could_start(&mut self.world, member);
        }
        let (before, after) = (self.liveness.term, self.world.members.max_term());
        if before != after
            && !self.liveness.has_yielded_recently(&self.world)
            && !LivenessChecks::has_diverged_recently(&self.world, &self.memory_rot)
        {
            let text = format!(
                "all members serve, but within {STEADY_TIMEOUTS} election timeouts term {before} \
                 became {after}"
            );
            self.world.checks.report(Checker::Liveness, text);
        }
        if self.liveness.begin_slow_return(control!(self)) {
            self.world.after(RETURN_CHECK_PAUSE, Event::Phase(Phase::Returning));
        } else {
            control!(self).move_without_announcement();
            self.liveness.plan_stop(&mut self.world);
        }
    }

    /// Waits until all leases have expired and all members agree.
    fn converge(&mut self) {
        let patience = TIMEOUTS_MAX * self.world.parameters.election + self.world.parameters.max_wait;
        self.retention.check(&mut self.world.view(), self.leases.promoted);
        // Leases still expire by themselves, so the members keep changing.
        if self.leases.oracle.count() > 0 {
            self.leases.check(&mut self.world.view());
            self.liveness.converge_until = self.world.now + patience;
            return self.world.after(200 * MILLISECOND, Event::Phase(Phase::Converging));
        }
        if let Some(member) = self.liveness.late.take() {
            self.world.restart_after(member, QUIET);
            self.liveness.converge_until = self.world.now + QUIET + patience;
            return self.world.after(QUIET + SECOND, Event::Phase(Phase::Converging));
        }
        let Some(difference) = self.difference() else {
            if self.measurement.begin(&mut self.world, &mut self.sessions)
                || self.maintenance.begin(&mut self.world)
            {
                return;
            }
            let at = (self.world.now + 2 * SECOND).max(RUN_MIN);
            return self.world.at(at, Event::Phase(Phase::Judged));
        };
        if self.world.now < self.liveness.converge_until {
            self.world.after(200 * MILLISECOND, Event::Phase(Phase::Converging));
        } else {
            let text = difference.after("all faults are healed and clients have stopped, but ");
            self.world.checks.report(Checker::Liveness, text);
        }
    }

    /// Why the members do not agree yet; `None` if they do.
    fn difference(&self) -> Option<Text> {
        let world = &self.world;
        if let Some((op, operation)) = self.sessions.ops.first_key_value() {
            return Some(about!([op], "operation {op} is not answered").with(operation.member));
        }
        if let Some((key, member)) = self.locks.waiting_client(&world.members) {
            return Some(
                about!([member], "the client with queue key {key:?} still waits for its lock at {member}")
                    .with(key.to_vec()),
            );
        }
        let committed = world.checks.committed();
        for member in world.members.alive() {
            let process = world.members.process(member);
            let (status, applied) = (process.log.status(), process.view.applied().index);
            if applied != committed || status.committed != committed {
                return Some(about!(
                    [member],
                    "{member} has committed {} and applied {applied} of {committed}",
                    status.committed
                ));
            }
            if let Some((local_id, _)) = process.pending.iter().find(|(_, pending)| !pending.cancelled) {
                return Some(about!([member], "{member} has not answered its request {local_id}"));
            }
        }
        let is_down =
            |member: &usize| world.members[*member].process.is_none() && !world.members[*member].lost;
        if let Some(member) =
            world.members.current().into_iter().find(is_down).filter(|_| world.schedule.reconfigures())
        {
            return Some(about!([member], "{member} does not run"));
        }
        if world.members.alive().count() * 2 <= world.members.current().len() {
            return Some("most members are down".into());
        }
        LivenessChecks::unfinished_upgrade(world)
            .or_else(|| self.arrivals.unfinished())
            .or_else(|| world.members.stuck_compaction())
            .or_else(|| self.memory_rot.diverged_member(&world.members))
            .or_else(|| EffortChecks::overdue_sync(world))
            .or_else(|| self.maintenance.missing_alarm(&world.members))
    }

    /// At the end of a run, all members must have equal states.
    pub fn check_final_states(&mut self) -> Option<(Checker, Text)> {
        if self.world.phase != Phase::Judged {
            // The run ended because only an operator could repair the cluster.
            return None;
        }
        let wrong_change = self.operator.check_membership_changes(&self.world, &self.sessions).err();
        if let Some(text) = wrong_change.or_else(|| Continued::running_left_behind(&self.world.members)) {
            self.world.checks.report(Checker::Membership, text);
        }
        self.frontend().check_handlers_are_idle();
        self.digests.compare_final_states(&mut self.world.view(), &self.memory_rot);
        for member in self.world.members.alive().collect::<Vec<_>>() {
            self.steps[&member].on_end(&mut self.world.checks, &self.world.members.process(member).log);
            LockChecks::on_end(&mut self.world.view(), member);
        }
        self.world.checks.found()
    }
}
