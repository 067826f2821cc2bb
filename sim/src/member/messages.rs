//! Sends messages between members and delivers them.

use crate::engine::event::Event;
use crate::engine::network::{digest, is_significant};
use crate::engine::simulation::Simulation;
use crate::engine::world::World;
use crate::faults::schedule::FaultClass;
use crate::member::members::index_of;
use quorate_core::consensus::{Envelope, Message, RaftMessage};
use quorate_core::member::LogInput;
use quorate_core::types::MemberId;

impl World {
    pub fn on_arrive(&mut self, to: usize, envelope: Envelope, number: u64, copy: bool, late: bool) {
        let from = index_of(envelope.from);
        let overtaken = self.network.arrive(from, to, envelope.message.is_bulk(), number);
        digest(&envelope, &mut |word| self.trace.hash.mix(word));
        if !self.connects(from, to) {
            return;
        }
        self.on_message_from(to, from);
        let significant = is_significant(&envelope.message);
        let Some(process) = self.members[to].process.as_ref() else { return };
        if !process.log.is_open() {
            // The member itself drops messages until its incarnation is durable.
            return self.send_to_log_half(to, LogInput::Peer(envelope));
        }
        if copy && significant {
            self.fault_counters.mattered(FaultClass::Duplicate);
        }
        if overtaken && !copy && significant {
            self.fault_counters.mattered(FaultClass::Reorder);
        }
        if late && significant {
            self.fault_counters.mattered(FaultClass::DelayTail);
        }
        self.send_to_log_half(to, LogInput::Peer(envelope));
    }

    pub fn on_peer_closed(&mut self, member: usize, peer: MemberId) {
        if let Some(process) = self.members[member].process.as_mut() {
            process.connections.closed(peer);
        }
        self.send_to_log_half(member, LogInput::PeerClosed(peer));
    }
}

impl Simulation {
    pub fn send(&mut self, member: usize, mut envelope: Envelope) {
        let world = &mut self.world;
        let reported = world.members.process(member).reported;
        world.checks.on_sent(member, reported, &envelope);
        let to = index_of(envelope.to);
        if to >= world.members.len() {
            return;
        }
        // Messages on a cut link are counted as lost by [`crate::engine::network::Network::send`].
        if world.network.cut(member, to).is_none() && !world.connects(member, to) {
            return world
                .trace
                .record(|recording| recording.add_lost_message(world.now, &envelope, "no connection"));
        }
        if let Message::Raft(RaftMessage::Append { entries, .. }) = &envelope.message
            && world.parameters.tiny
            && entries.len() >= world.parameters.limits.append_entries
        {
            world.fault_counters.mattered(FaultClass::Tiny);
        }
        if let Message::Raft(RaftMessage::Append { entries, .. }) = &envelope.message
            && !entries.is_empty()
            && let Some(left) =
                world.members[member].process.as_mut().and_then(|process| process.appends_left.as_mut())
        {
            if *left == 0 {
                world.trace.record(|recording| recording.add_lost_message(world.now, &envelope, "lost"));
                return;
            }
            *left -= 1;
        }
        if self.scenarios.on_message(world, member, to, &envelope) {
            return world.log(|| format!("{member} -> {to}: held back: {envelope}"));
        }
        self.snapshot_faults.on_message(world, member, to, &mut envelope);
        let leaves = world.now + self.measurement.network_delay();
        let transmission =
            world.network.send(leaves, member, to, envelope.bytes(), envelope.message.is_bulk());
        let significant = is_significant(&envelope.message);
        if let Some(class) = transmission.cause.filter(|_| {
            significant && transmission.arrivals[0].is_none() && world.members[to].process.is_some()
        }) {
            world.fault_counters.mattered(class);
        }
        let late = transmission.cause == Some(FaultClass::DelayTail)
            && transmission.arrivals[0].is_some_and(|at| at - world.now > world.parameters.heartbeat);
        world.trace.record(|recording| recording.add_message(world.now, &envelope, &transmission));
        let number = transmission.number;
        if let Some(at) = transmission.arrivals[1] {
            world.at(at, Event::Arrive { to, envelope: envelope.clone(), number, copy: true, late: false });
        }
        if let Some(at) = transmission.arrivals[0] {
            world.at(at, Event::Arrive { to, envelope, number, copy: false, late });
        }
    }
}
