//! Sends messages between members and delivers them.

use crate::checks::situations::Situation;
use crate::engine::network::{Content, Greeting, Packet, is_significant};
use crate::engine::simulation::Simulation;
use crate::engine::world::World;
use crate::faults::schedule::FaultClass;
use crate::member::members::index_of;
use quorate_core::consensus::{Envelope, Message, RaftMessage};
use quorate_core::member::LogInput;
use quorate_core::storage::codec::encoded;
use quorate_core::types::MemberId;
use quorate_wire::{frame::Frame, hello::PROTOCOL};

/// The first bytes of a packet have the checksum of all others.
const HASHED_BYTES: usize = 16;

impl World {
    pub fn on_arrive(&mut self, to: usize, envelope: Envelope, number: u64, copy: bool, late: bool) {
        let from = index_of(envelope.from);
        let overtaken = self.network.arrive(from, to, envelope.message.is_bulk(), number);
        if self.members[to].process.is_none() {
            return;
        }
        // Messages still arrive after their connection ends, even at a later process of the receiver. But
        // they must not get around the admission that keeps a wiped member out.
        if self.members[to].wiped && !self.members.is_connected(from, to) {
            return self.fault_counters.reached(Situation::LateMessageAtWipedMember);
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
    pub fn on_packet(&mut self, packet: &Packet) {
        let (world, from, to, bytes) = (&mut self.world, packet.from, packet.to, &packet.bytes[..]);
        world.trace.hash.mix_bytes(&bytes[..bytes.len().min(HASHED_BYTES)]);
        let current = [from, to].map(|member| world.members[member].incarnation);
        match packet.content {
            // The connection has ended with one of its processes.
            Content::Handshake(_, incarnations) if incarnations != current => {}
            Content::Handshake(Greeting::Hello, _) => world.on_hello(to, from, bytes),
            Content::Handshake(Greeting::Reply, _) => {
                let reply = world.wire.read(&[], bytes, world.now);
                world.on_hello_reply(to, from, reply);
                self.flush_queues(to, from);
            }
            content => {
                let frame: Frame = world.wire.read(&[], bytes, world.now);
                assert_eq!(frame.check(world.members[from].id), Ok(()), "a frame of member {from}");
                match (frame, content) {
                    (Frame::Message(envelope), Content::Message { number, copy, late }) => {
                        world.on_arrive(to, envelope, number, copy, late)
                    }
                    (Frame::Leave(reply), _) => world.on_rejected(to, reply),
                    (frame, _) => panic!("member {from} has not sent {frame:?}"),
                }
            }
        }
    }

    pub fn send(&mut self, member: usize, envelope: Envelope) {
        let world = &mut self.world;
        let reported = world.members.process(member).reported;
        world.checks.on_sent(member, reported, &envelope);
        let to = index_of(envelope.to);
        if to >= world.members.len() {
            return;
        }
        if world.members[to].process.is_none() {
            return;
        }
        world.members.process_mut(member).connections.queues.entry(envelope.to).or_default().push(envelope);
        self.flush_queues(member, to);
    }

    fn flush_queues(&mut self, member: usize, to: usize) {
        let members = &self.world.members;
        if members.is_connected(member, to) {
            let queued = members.process(member).connections.take_queued(members[to].id);
            queued.for_each(|envelope| self.write_frame(member, to, envelope));
        }
    }

    fn write_frame(&mut self, member: usize, to: usize, mut envelope: Envelope) {
        let world = &mut self.world;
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
                return;
            }
            *left -= 1;
        }
        if self.scenarios.on_message(world, member, to, &envelope) {
            return;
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
        if significant && world.members[to].paused > 0 && transmission.arrivals[0].is_some() {
            world.fault_counters.mattered(FaultClass::Pause);
        }
        let late = transmission.cause == Some(FaultClass::DelayTail)
            && transmission.arrivals[0].is_some_and(|at| at - world.now > world.parameters.heartbeat);
        let bytes = encoded(PROTOCOL, &Frame::Message(envelope));
        for (at, copy) in transmission.datagrams().zip([false, true]) {
            let content = Content::Message { number: transmission.number, copy, late: late && !copy };
            world.wire.send(
                Packet { from: member, to, content, bytes: bytes.clone() },
                at,
                world.network.cuts(),
            );
        }
    }
}
