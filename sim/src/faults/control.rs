//! The control that faults and operators have over processes.

use crate::checks::invariants::Checker;
use crate::checks::leases::LeaseChecks;
use crate::checks::maintenance::Maintenance;
use crate::checks::situations::Situation;
use crate::clients::sessions::Sessions;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Job, Phase};
use crate::engine::world::World;
use crate::faults::operator::{MOVE_DOWN_MAX, Operator};
use crate::faults::schedule::FaultClass;
use crate::member::handshake::REMOVAL_CHECK_PAUSE;
use crate::member::host::Process;
use crate::recording::text::about;
use quorate_core::command::RequestError;

/// How many of a thousand process deaths are power failures; the second constant applies to processes that
/// ended because their disk failed.
const POWER_LOSS_PERMILLE: u64 = 800;
const POWER_LOSS_AFTER_FAILURE_PERMILLE: u64 = 200;

/// The world, and every part that may wait for a response of a process that is killed.
pub(crate) struct Control<'a> {
    pub world: &'a mut World,
    pub sessions: &'a mut Sessions,
    pub leases: &'a mut LeaseChecks,
    pub operator: &'a mut Operator,
    pub maintenance: &'a mut Maintenance,
}

/// Borrows a [`Control`] from a simulation. Unlike a method, this leaves the other fields free.
macro_rules! control {
    ($simulation:ident) => {
        &mut $crate::faults::control::Control {
            world: &mut $simulation.world,
            sessions: &mut $simulation.sessions,
            leases: &mut $simulation.leases,
            operator: &mut $simulation.operator,
            maintenance: &mut $simulation.maintenance,
        }
    };
}
pub(crate) use control;

impl Control<'_> {
    /// Ends the process. Its disk and store keep what a crash leaves. `down`: when it restarts; `None`:
    /// never. Returns false if it was not running.
    pub fn kill(&mut self, member: usize, down: Option<Nanos>) -> bool {
        let may_break = self.may_lose(member);
        let host = &mut self.world.members[member];
        let Some(process) = host.process.take() else { return false };
        host.incarnation += 1;
        host.faults.fail_next_sync = None;
        host.faults.kill_at_write = None;
        // Usually the power of the machine fails, too. Otherwise unsynced data stays in the page cache.
        let permille =
            if process.down.is_some() { POWER_LOSS_AFTER_FAILURE_PERMILLE } else { POWER_LOSS_PERMILLE };
        let power_lost = host.disk_rng.permille(permille);
        if power_lost {
            if host.disk.crash(host.disk_rng.stream()).any {
                self.world.fault_counters.fired(FaultClass::Torn);
            }
            host.has_lost_store |= host.store.crash(&mut host.store_rng, may_break);
            if let Some((_, store)) = &mut host.receiving {
                store.crash(&mut host.store_rng, false);
            }
        } else {
            host.disk.kill(host.disk_rng.stream());
        }
        if let Some(write) = process.writes.front() {
            self.world.fault_counters.fired(FaultClass::SplitWrite);
            let is_split = process.durable.hard_state && write.carries.entries && !write.carries.hard_state;
            self.world.fault_counters.mattered_if(FaultClass::SplitWrite, is_split);
        }
        self.world.trace.record(|recording| recording.add_death(self.world.now, member, power_lost));
        self.world.checks.on_crash(member);
        self.break_connections(&process);
        self.world.network.close_connections(member);
        self.world.close_connections(member);
        self.world.nodes.kill(member);
        if let Some(down) = down {
            self.world.restart_after(member, down);
        }
        true
    }

    /// Whether a majority of the members stays intact if this member is damaged beyond repair, too. Always
    /// false in runs with membership changes, and for the last member that has a state.
    fn may_lose(&self, member: usize) -> bool {
        let members = &self.world.members;
        let others = || (0..members.len()).filter(move |other| *other != member);
        let rotten = others().filter(|other| self.condemned(*other)).count();
        let leaves_state = others().any(|other| members[other].has_state());
        !self.world.schedule.reconfigures() && leaves_state && (rotten + 1) * 2 < members.len()
    }

    /// Whether the disk is beyond repair, or a scheduled fault may put it there.
    fn condemned(&self, member: usize) -> bool {
        self.world.members[member].lost
            || self.world.members[member].has_lost_store
            || self.world.schedule.faults.iter().any(|item| item.fault.condemns() == Some(member))
    }

    pub fn on_operate(&mut self) {
        if self.world.phase != Phase::Chaos || self.operator.requested.is_some() {
            return;
        }
        if let Some(member) = self.operator.plan_next(self.world) {
            self.kill(member, None);
            self.world.members[member].lost = true;
        }
        self.operator.request_next(self.world);
    }

    /// The member moves to another address.
    pub fn on_move(&mut self, member: usize, moves: u64) {
        if self.world.members[member].moves < moves {
            let down = self.world.members[member].rng.long_tail(20 * MILLISECOND, MOVE_DOWN_MAX);
            self.world.members[member].moves = moves;
            if !self.kill(member, Some(down)) {
                self.world.log(|| about!([member], "{member} will be at address {moves}"));
            }
        }
    }

    /// In production, the connections of a removed member end at its next ping. It dials again, and so learns
    /// of its removal.
    pub fn on_removal_check(&mut self, member: usize) {
        if self.world.members.is_member(member) {
            return;
        }
        (0..self.world.members.len()).for_each(|other| self.world.dial(member, other));
        // All members that the process knows have moved or left, so the operator must stop it.
        if self.world.phase != Phase::Chaos
            && !self.world.members.alive().any(|other| self.world.members.knows_address(member, other))
        {
            self.world.fault_counters.reached(Situation::RemovedMemberKnowsNobody);
            return self.on_removed(member);
        }
        self.world.plan(member, REMOVAL_CHECK_PAUSE, Job::CheckRemoval);
    }

    /// A follower moves without an announcement. The others must learn its new address when it connects to
    /// them. This needs three voters: while one of two voters moves, the other has no quorum, and leases
    /// would expire late.
    pub fn move_without_announcement(&mut self) {
        let followers: Vec<usize> =
            self.world.members.alive().filter(|member| !self.world.members[*member].leads()).collect();
        if self.world.schedule.reconfigures()
            && !followers.is_empty()
            && self.operator.is_settled(self.world)
            && self.world.members.voters().len() >= 3
            && self.world.rng.permille(500)
        {
            let member = *self.world.rng.pick(&followers);
            self.world.fault_counters.mattered(FaultClass::Move);
            let moves = self.world.members[member].moves + 1;
            self.on_move(member, moves);
        }
    }

    /// A removed member stops itself. Sometimes its operator starts it again.
    pub fn on_removed(&mut self, member: usize) {
        if self.world.members.is_member(member) {
            let text = "stops because it was removed, but it is a member";
            return self.world.checks.blame(Checker::Membership, member, text);
        }
        let host = &mut self.world.members[member];
        let again = host.rng.permille(300).then(|| host.rng.long_tail(50 * MILLISECOND, 3 * SECOND));
        self.kill(member, again.filter(|_| self.world.phase == Phase::Chaos));
    }

    /// The process has ended, and the connections of its clients with it.
    fn break_connections(&mut self, process: &Process) {
        for (call, called) in process.pending.values().filter_map(|pending| pending.call) {
            self.leases.on_answer(&mut self.world.view(), call, called, &Err(RequestError::Stopped));
        }
        let open = process.pending.values().filter(|pending| !pending.cancelled);
        for op in open.filter_map(|pending| pending.op) {
            if crate::faults::operator::is_op(op) {
                self.operator.on_answer(self.world, op, Err(RequestError::outcome_unknown(false)));
            } else if crate::checks::maintenance::is_op(op) {
                self.maintenance.on_answer(self.world, Err(RequestError::Stopped));
            }
        }
        for op in process.worker.calls() {
            self.sessions.break_call(self.world, op);
        }
    }
}
