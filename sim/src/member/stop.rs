//! The end of a process: by a fault, or because it stops itself.

use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::situations::Situation;
use crate::engine::text::about;
use crate::member::event::Event;
use crate::member::hosts::Hosts;
use crate::member::timer::Job;
use crate::setting::phase::Phase;
use quorate_core::cluster::admission::{AdmissionError, Channel};

/// How many of a thousand process deaths are power failures; the second constant applies to processes that
/// ended because their disk failed.
const POWER_LOSS_PERMILLE: u64 = 800;
const POWER_LOSS_AFTER_FAILURE_PERMILLE: u64 = 200;
/// How often a removed member tries to reach others that know of its removal.
const REMOVAL_CHECK_PAUSE: Nanos = 200 * MILLISECOND;

impl Hosts<'_> {
    /// Ends the process. Its disk and store keep what a crash leaves. `down`: when it restarts; `None`:
    /// never.
    pub fn kill(&mut self, member: usize, down: Option<Nanos>) {
        let host = &mut self.world.members[member];
        if host.process.is_none() && host.starting.is_none() {
            return;
        }
        // Usually the power of the machine fails, too. Otherwise unsynced data stays in the page cache.
        let has_failed = host.process.as_ref().is_some_and(|process| process.down.is_some());
        let permille = if has_failed { POWER_LOSS_AFTER_FAILURE_PERMILLE } else { POWER_LOSS_PERMILLE };
        let power_lost = host.disk_rng.permille(permille);
        self.end_process(member, power_lost, down);
    }

    /// As [`Self::kill`], also in the middle of a step of a start.
    pub fn end_process(&mut self, member: usize, power_lost: bool, down: Option<Nanos>) {
        let may_break = self.world.members[member].process.is_some() && self.may_lose(member);
        let host = &mut self.world.members[member];
        let process = host.process.take();
        (host.starting, host.has_left) = (None, false);
        host.incarnation += 1;
        host.faults.fail_next_sync = None;
        host.faults.kill_at_write = None;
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
        if let Some(process) = process {
            if let Some(write) = process.writes.front() {
                self.world.fault_counters.fired(FaultClass::SplitWrite);
                let is_split =
                    process.durable.hard_state && write.carries.entries && !write.carries.hard_state;
                self.world.fault_counters.mattered_if(FaultClass::SplitWrite, is_split);
            }
            self.emit(member, &Event::Died { power_lost });
            self.world.network.close_connections(member);
            self.world.close_connections(member);
        }
        self.world.nodes.kill(member);
        if let Some(down) = down {
            self.world.restart_after(member, down);
        }
    }

    /// Replaces the disk of a stopped member by an empty one.
    pub fn wipe(&mut self, member: usize) {
        self.world.members[member].wipe();
        self.emit(member, &Event::Wiped);
    }

    /// Whether a majority of the members stays intact if this member is damaged beyond repair, too. Always
    /// false in runs with membership changes, and for the last member that has a state.
    fn may_lose(&self, member: usize) -> bool {
        let members = &self.world.members;
        let others = || (0..members.len()).filter(move |other| *other != member);
        let rotten = others().filter(|other| self.condemned(*other)).count();
        let leaves_state = others().any(|other| members[other].has_state());
        !self.world.outline.reconfigures && leaves_state && (rotten + 1) * 2 < members.len()
    }

    /// Whether the disk is beyond repair, or a scheduled fault may put it there.
    fn condemned(&self, member: usize) -> bool {
        self.world.members[member].lost
            || self.world.members[member].has_lost_store
            || self.world.outline.condemned.contains(&member)
    }

    /// In production, the connections of a removed member end at its next ping. It dials again, and so learns
    /// of its removal.
    pub fn on_removal_check(&mut self, member: usize) {
        if self.world.members.is_member(member) {
            return;
        }
        self.known_peers(member).into_iter().for_each(|peer| self.dial(member, peer, Channel::Control));
        // All members that the process knows have moved or left, so the operator must stop it. Before its
        // log is open, it has had no chance to ask anyone.
        if self.world.phase != Phase::Chaos
            && self.world.members.process(member).log.is_open()
            && !self.world.members.alive().any(|other| self.world.members.knows_address(member, other))
        {
            self.world.fault_counters.reached(Situation::RemovedMemberKnowsNobody);
            return self.on_removed(member);
        }
        self.world.plan(member, REMOVAL_CHECK_PAUSE, Job::CheckRemoval);
    }

    /// The process stops itself. This is correct if its disk failed or its state store could not be read.
    pub(super) fn on_fatal(&mut self, member: usize, reason: &str) {
        if self.world.has_stories() && self.world.members.process(member).down.is_none() {
            self.kill(member, None);
            return self.world.lose(member, reason);
        }
        let host = &self.world.members[member];
        // Peers that have lost their states admit a wiped member, but their receipts still end it.
        if reason == AdmissionError::Wiped(host.id).to_string()
            || (host.wiped && host.marks.outdated.is_some())
        {
            self.world.fault_counters.mattered(FaultClass::Wipe);
            self.kill(member, None);
            return self.world.lose(member, reason);
        }
        if self.world.members[member].left_behind && reason.contains("was left behind") {
            return self.on_removed(member);
        }
        let mut down = self.world.members.process(member).down;
        if self.world.fault_counters.note_failed_read(reason).is_some()
            || self.world.members.is_rotten_index(member, reason)
        {
            let host = &mut self.world.members[member];
            down = Some(host.rng.long_tail(50 * MILLISECOND, 3 * SECOND));
        }
        match down {
            Some(down) => self.kill(member, Some(down)),
            None => self.world.verdict.report(Checker::Health, about!([member], "{member} stops: {reason}")),
        }
    }

    /// The process has learned that its data must not act as the member.
    pub(super) fn on_outdated(&mut self, member: usize, reason: &str) {
        self.world.members[member].marks.outdated = Some(reason.into());
        if self.world.has_stories() { self.leave(member, reason) } else { self.on_fatal(member, reason) }
    }

    /// In a story, the process ends. With `--auto-join`, it replaces itself by one that applies.
    fn leave(&mut self, member: usize, reason: &str) {
        if self.world.members[member].flags.auto_join && self.world.members[member].process.is_some() {
            self.world.log(|| about!([member], "{member} starts again: {reason}"));
            self.end_process(member, false, Some(0));
            self.world.members[member].has_left = self.world.members[member].marks.outdated.is_none();
        } else {
            self.kill(member, None);
            self.world.lose(member, reason);
        }
    }

    /// A removed member stops itself. Sometimes its operator starts it again.
    pub fn on_removed(&mut self, member: usize) {
        if self.world.has_stories() {
            return self.leave(member, "it was removed");
        }
        if self.world.members.is_member(member) {
            let text = "stops because it was removed, but it is a member";
            return self.world.verdict.blame(Checker::Membership, member, text);
        }
        let host = &mut self.world.members[member];
        let again = host.rng.permille(300).then(|| host.rng.long_tail(50 * MILLISECOND, 3 * SECOND));
        self.kill(member, again.filter(|_| self.world.phase == Phase::Chaos));
    }
}
