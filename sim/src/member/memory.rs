//! A snapshot of a running machine, with the memory of its process.
//!
//! The halves cannot be cloned. But they are pure, so a *twin* that is opened on the same files, and gets the same
//! inputs, has the same state. Nobody executes its effects.

use crate::engine::clock::Nanos;
use crate::engine::text::about;
use crate::member::host::{Member, PendingRequest, Process};
use crate::member::hosts::Hosts;
use crate::member::timer::Job;
use std::sync::Arc;

impl Process {
    /// Whether it serves, and its host has no work for it in a queue. A twin has only the state of the halves.
    pub fn is_at_rest(&self) -> bool {
        self.is_ready
            && !self.run_planned
            && !self.state_busy
            && self.writes.is_empty()
            && self.tasks.is_empty()
    }
}

impl Member {
    /// Keeps the twin of a process that is at rest in its present state. Its clients do not survive the snapshot.
    pub fn save_memory(&mut self, now: Nanos) {
        let own = self.process.as_mut().expect("it runs");
        let mut twin = own.twin.take().expect("it has started with a twin");
        let forgotten = |local_id: &_| (*local_id, PendingRequest { op: None, cancelled: true });
        twin.pending = own.pending.keys().map(forgotten).collect();
        (twin.view, twin.role, twin.readiness) = (Arc::clone(&own.view), own.role, own.readiness.clone());
        (twin.next_ticket, twin.persisted, twin.is_ready) = (own.next_ticket, own.persisted, true);
        twin.connections.identity = own.connections.identity.clone();
        twin.connections.addresses.configure(own.log.consensus().configuration());
        (self.memory, self.starts_twins) = (Some((twin, now)), false);
    }
}

impl Hosts<'_> {
    /// Continues the saved process. The stopped host must have the disk from the moment of [`Member::save_memory`].
    pub fn resume(&mut self, member: usize) {
        self.world.log(|| about!([member], "{member} resumes from a snapshot of its memory"));
        let host = &mut self.world.members[member];
        let (process, saved_at) = host.memory.take().expect("its memory was saved");
        (host.process, host.lost) = (Some(process), false);
        // Most hypervisors resume the monotonic clock, too. Then no timeout tells the process of the gap.
        if host.rng.permille(700) {
            host.clock.resume(saved_at, self.world.now);
        }
        self.world.plan_log_turn(member, 0);
        self.world.plan_state_turn(member);
        self.world.plan(member, 0, Job::Dial);
        self.back_up(member);
    }
}
