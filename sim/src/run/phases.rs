//! The phases after the faults. Some runs first keep a network partition in place: the *standing cut*. Then
//! all faults are healed, and the simulator checks that the cluster is available and that its members agree.

use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::situations::Situation;
use crate::engine::text::{Text, about};
use crate::faults::Fault;
use crate::faults::operator::{Operator, move_without_announcement};
use crate::faults::schedule::Schedule;
use crate::member::world::World;
use crate::run::actions::heal;
use crate::run::liveness::{RUN_MIN, STEADY_TIMEOUTS, TIMEOUTS_MAX};
use crate::run::observer;
use crate::run::rooms::Rooms;
use crate::setting::phase::Phase;

/// Wait after the last lease has expired: by then the last v2 node with a time to live has expired, too.
const QUIET: Nanos = 5 * SECOND;
const RETURN_CHECK_PAUSE: Nanos = SECOND;

/// The number of the standing cut, in place of that of a fault.
const STANDING_CUT: usize = usize::MAX;

pub(super) struct Phases<'a> {
    pub world: &'a mut World,
    pub rooms: &'a mut Rooms,
    pub schedule: &'a Schedule,
}

impl Phases<'_> {
    pub fn begin(&mut self, phase: Phase) {
        let timeout = self.world.parameters.election;
        let patience = self.world.parameters.patience(TIMEOUTS_MAX);
        // A move stops its member, so the cluster gets as much time after it as after a fault.
        let alive_at = self.rooms.faults.script::<Operator>().moves_end + patience;
        if phase == Phase::Alive && self.world.now < alive_at {
            self.world.fault_counters.reached(Situation::MoveAfterHealing);
            return self.world.at(alive_at, phase);
        }
        self.world.phase = phase;
        self.rooms.checks.on_phase(self.world, phase);
        match phase {
            Phase::Chaos => {}
            Phase::Calm => {
                heal(self.rooms, self.world);
                for client in &self.rooms.clients.all {
                    client.port.mailbox.borrow_mut().ends_watches = false;
                }
                match self.schedule.standing_cut {
                    // Only a settled cluster shows that a stall alone causes an election.
                    Some(Fault::StallAll(_)) => self.world.after(patience, Phase::Cut),
                    Some(_) => self.world.after(self.world.parameters.patience(4) + SECOND, Phase::Cut),
                    None => self.world.after(0, Phase::Healed),
                }
            }
            Phase::Cut => {
                let fault = self.schedule.standing_cut.expect("only then is there such a phase");
                observer::on_fault(self.world, &fault);
                self.world.fault_counters.fired(fault.class());
                self.rooms.play(self.world, STANDING_CUT, |scene| fault.begin(scene));
                self.rooms.liveness.begin_cut(self.world, &mut self.rooms.clients.sessions);
            }
            Phase::CutJudged => {
                self.rooms.liveness.check_cut(self.world);
                self.world.after(timeout, Phase::Healed);
            }
            Phase::Healed => {
                if self.rooms.liveness.since.take().is_some() {
                    heal(self.rooms, self.world);
                }
                self.world.after(patience, Phase::Alive);
            }
            Phase::Alive => {
                self.world.log(|| "from now on, every member must serve");
                self.rooms.liveness.require_service(self.world, &mut self.rooms.clients.sessions);
            }
            Phase::Accepted => {
                self.rooms.liveness.term = self.world.members.max_term();
                self.world.after(self.world.parameters.patience(STEADY_TIMEOUTS), Phase::Steady);
            }
            Phase::Steady => self.check_steady(),
            Phase::Returning => {
                if self.rooms.liveness.has_returned(self.world, self.rooms.checks.logs.committed()) {
                    self.world.network.slow = None;
                    self.rooms.liveness.plan_stop(self.world, self.schedule.late_return);
                } else {
                    self.world.after(RETURN_CHECK_PAUSE, Phase::Returning);
                }
            }
            Phase::Stopping => {
                self.world.log(|| "clients stop, and all members must catch up");
                for client in &self.rooms.clients.all {
                    client.port.mailbox.borrow_mut().stopping = true;
                }
                self.rooms.liveness.converge_until =
                    self.world.now + patience + self.world.parameters.max_wait;
                self.world.after(SECOND, Phase::Converging);
            }
            Phase::Converging => self.converge(),
            Phase::Measuring => self.rooms.measurement.resume(self.world, &mut self.rooms.clients.sessions),
            Phase::Maintaining => {
                if let Some((member, op, order)) =
                    self.rooms.maintenance.maintain(self.world, &mut self.rooms.clients.sessions)
                {
                    self.rooms.with_clients(self.world, |clients| clients.order(member, op, order));
                }
            }
            Phase::Judged => {
                self.world.done = self.difference().is_none();
                // Auto-compaction may have changed the leader's state in the meantime.
                self.rooms.liveness.converge_until = self.world.now + patience;
                self.world.after(0, Phase::Converging);
            }
        }
    }

    /// The term must not have changed. Then a member catches up over a slow link, or clients stop.
    fn check_steady(&mut self) {
        let (before, after) = (self.rooms.liveness.term, self.world.members.max_term());
        if before != after && !self.world.may_change_leader() {
            let text = format!(
                "all members serve, but within {STEADY_TIMEOUTS} election timeouts term {before} \
                 became {after}"
            );
            self.world.verdict.report(Checker::Liveness, text);
        }
        if self.rooms.liveness.begin_slow_return(
            self.world,
            self.schedule.slow_return,
            self.rooms.checks.logs.committed(),
        ) {
            self.world.after(RETURN_CHECK_PAUSE, Phase::Returning);
        } else {
            self.rooms.play(self.world, 0, move_without_announcement);
            self.rooms.liveness.plan_stop(self.world, self.schedule.late_return);
        }
    }

    /// Waits until all leases have expired and all members agree.
    fn converge(&mut self) {
        let patience = self.world.parameters.patience(TIMEOUTS_MAX) + self.world.parameters.max_wait;
        // Leases still expire by themselves, so the members keep changing.
        let views = self.world.members.alive().map(|member| &self.world.members.process(member).view);
        if views.max_by_key(|view| view.applied().index).is_some_and(|view| view.lease_count() > 0) {
            self.rooms.liveness.converge_until = self.world.now + patience;
            return self.world.after(200 * MILLISECOND, Phase::Converging);
        }
        if let Some(member) = self.rooms.liveness.late.take() {
            self.world.restart_after(member, QUIET);
            self.rooms.liveness.converge_until = self.world.now + QUIET + patience;
            return self.world.after(QUIET + SECOND, Phase::Converging);
        }
        let Some(difference) = self.difference() else {
            if self.rooms.measurement.begin(self.world, &mut self.rooms.clients.sessions)
                || self.rooms.maintenance.begin(self.world)
            {
                return;
            }
            let at = (self.world.now + 2 * SECOND).max(RUN_MIN);
            return self.world.at(at, Phase::Judged);
        };
        if self.world.now < self.rooms.liveness.converge_until {
            self.world.after(200 * MILLISECOND, Phase::Converging);
        } else {
            let text = difference.after("all faults are healed and clients have stopped, but ");
            self.world.verdict.report(Checker::Liveness, text);
        }
    }

    /// Why the members do not agree yet; `None` if they do.
    fn difference(&mut self) -> Option<Text> {
        let world = &*self.world;
        if let Some((op, operation)) = self.rooms.clients.sessions.ops.first_key_value() {
            return Some(about!([op], "operation {op} is not answered").with(operation.member));
        }
        let committed = self.rooms.checks.logs.committed();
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
            world.members.current().into_iter().find(is_down).filter(|_| world.outline.reconfigures)
        {
            return Some(about!([member], "{member} does not run"));
        }
        if world.members.alive().count() * 2 <= world.members.current().len() {
            return Some("most members are down".into());
        }
        let Rooms { checks, faults, maintenance, clients, .. } = &mut *self.rooms;
        checks
            .unfinished(world)
            .or_else(|| faults.unfinished())
            .or_else(|| maintenance.missing_alarm(&world.members))
            .or_else(|| clients.at(self.world).stuck_compaction())
            .or_else(|| clients.at(self.world).request_missing_progress())
    }
}
