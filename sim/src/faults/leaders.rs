//! Faults that wait for an election: storms of kills, and transfers of the leadership.

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::event::{Event, Phase};
use crate::engine::world::World;
use crate::faults::schedule::{Fault, FaultClass};
use quorate_core::consensus::{Envelope, Message, RaftMessage};
use quorate_core::member::Body;
use std::collections::BTreeMap;

/// In a storm ([`Fault::Storm`]), each new leader is killed soon after its election. The number of appends
/// with entries that it can still send is drawn below this bound.
const STORM_APPENDS: u64 = 4;

#[derive(Debug, Default)]
pub(crate) struct LeaderFaults {
    /// How many more new leaders will be killed, and the maximum delay after each election.
    storm: (u64, Nanos),
    storm_victims: u64,
    /// The appends with entries that each victim (member and incarnation) can still send.
    appends_left: BTreeMap<(usize, u64), u64>,
    transfer_to: Option<(usize, Nanos)>,
}

impl LeaderFaults {
    pub const fn is_storming(&self) -> bool {
        self.storm.0 > 0
    }

    pub fn on_healed(&mut self) {
        self.storm = (0, 0);
        self.appends_left.clear();
    }

    /// Returns true if the message must not be sent.
    pub fn on_message(&mut self, world: &World, from: usize, envelope: &Envelope) -> bool {
        // Transfers to a preferred member fail, so that the same leader has to try again.
        if matches!(envelope.message, Message::Raft(RaftMessage::TimeoutNow)) {
            let has_priorities = !world.parameters.priorities.is_empty();
            return world.schedule.mix.rare_messages && has_priorities && world.phase == Phase::Chaos;
        }
        let Message::Raft(RaftMessage::Append { entries, .. }) = &envelope.message else { return false };
        match self.appends_left.get_mut(&(from, world.members[from].incarnation)) {
            Some(left) if !entries.is_empty() => std::mem::replace(left, left.saturating_sub(1)) == 0,
            _ => false,
        }
    }

    /// During a storm, kills a leader shortly after its election.
    fn kill_new_leader(&mut self, world: &mut World, member: usize) {
        if self.storm.0 == 0 {
            return;
        }
        self.storm.0 -= 1;
        if world.members.iter().any(|host| !host.faults.slow.is_empty()) {
            world.fault_counters.fired(FaultClass::SlowStorm);
        }
        self.storm_victims += 1;
        world.fault_counters.mattered_if(FaultClass::Storm, self.storm_victims > 1);
        let host = &mut world.members[member];
        let at = host.rng.below(self.storm.1);
        let down = host.rng.long_tail(20 * MILLISECOND, 1_500 * MILLISECOND);
        self.appends_left.insert((member, host.incarnation), host.rng.below(STORM_APPENDS));
        world.kill_after(member, at, down);
    }

    pub fn begin_storm(&mut self, world: &mut World, times: u64, most_ms: u64) {
        self.storm = (times, most_ms * MILLISECOND);
        self.storm_victims = 0;
        let leader = (0..world.members.len()).find(|member| world.members[*member].leads());
        if let Some(member) = leader {
            self.kill_new_leader(world, member);
        }
    }

    pub fn transfer(&mut self, world: &mut World, item: usize, target: usize, deaf_ms: u64) {
        let id = world.members[target].id;
        let leads = |member: &usize| world.members[*member].leads() && *member != target;
        let Some(leader) = (0..world.members.len()).find(leads) else { return };
        self.transfer_to = Some((target, world.now + 2 * world.parameters.election));
        let body = if world.rng.permille(500) { Body::Transfer(id) } else { Body::HandOver };
        world.send_internal_request(leader, body);
        if deaf_ms > 0 {
            deafen(world, item, leader, deaf_ms);
        }
    }

    pub fn on_elected(&mut self, world: &mut World, member: usize) {
        self.kill_new_leader(world, member);
        if self.transfer_to.is_some_and(|(target, until)| target == member && until >= world.now) {
            world.fault_counters.mattered(FaultClass::Transfer);
            self.transfer_to = None;
        }
    }
}

/// Lets the member miss all messages for `ms`.
pub(super) fn deafen(world: &mut World, item: usize, member: usize, ms: u64) {
    world.fault_counters.fired(FaultClass::OneWay);
    world.disturb(item as u64, &Fault::OneWay { member, inbound: true, ms });
    world.after(ms * MILLISECOND, Event::FaultEnd { item });
}
