//! Sends messages between members and delivers them.

use crate::engine::counters::FaultClass;
use crate::engine::network::{Content, Greeting, Packet, Transmission, is_significant};
use crate::engine::situations::Situation;
use crate::member::event::Event;
use crate::member::host::Illness;
use crate::member::hosts::Hosts;
use crate::member::members::index_of;
use crate::member::world::World;
use crate::setting::phase::Phase;
use quorate_core::consensus::{Envelope, Message, RaftMessage};
use quorate_core::member::LogInput;
use quorate_core::storage::codec::encoded;
use quorate_core::types::MemberId;
use quorate_wire::frame::Frame;
use quorate_wire::hello::PROTOCOL;

/// The first bytes of a packet have the checksum of all others.
const HASHED_BYTES: usize = 16;

impl Hosts<'_> {
    pub fn on_arrive(&mut self, to: usize, envelope: Envelope) {
        let from = index_of(envelope.from);
        if self.world.members[to].process.is_none() {
            return;
        }
        // Messages still arrive after their connection ends, even at a later process of the receiver. But
        // they must not get around the admission that keeps a wiped member out.
        if self.world.members[to].wiped && !self.world.members.is_connected(from, to) {
            return self.world.fault_counters.reached(Situation::LateMessageAtWipedMember);
        }
        self.on_message_from(to, from);
        // A leader may send an empty append at any time. It must not commit the entries that follow it.
        if let Message::Raft(RaftMessage::Append { previous, commit, round, ref entries }) = envelope.message
            && (self.world.outline.mix.rare_messages
                && self.world.phase == Phase::Chaos
                && !entries.is_empty())
            && previous.index < commit.min(self.world.members.process(to).log.consensus().last().index)
        {
            let message = Message::Raft(RaftMessage::Append { previous, entries: Vec::new(), commit, round });
            self.world.send_to_log_half(to, LogInput::Peer(Envelope { message, ..envelope }));
        }
        self.world.send_to_log_half(to, LogInput::Peer(envelope));
    }

    pub fn on_peer_closed(&mut self, member: usize, peer: MemberId) {
        if let Some(process) = self.world.members[member].process.as_mut() {
            process.connections.closed(peer);
        }
        self.world.send_to_log_half(member, LogInput::PeerClosed(peer));
    }

    pub fn on_packet(&mut self, packet: &Packet) {
        let (world, from, to, bytes) = (&mut self.world, packet.from, packet.to, &packet.bytes[..]);
        world.trace.hash.mix_bytes(&bytes[..bytes.len().min(HASHED_BYTES)]);
        let current = [from, to].map(|member| world.members[member].incarnation);
        match packet.content {
            // The connection has ended with one of its processes.
            Content::Handshake(_, incarnations) if incarnations != current => {}
            Content::Handshake(Greeting::Hello, _) => self.on_hello(to, from, bytes),
            Content::Handshake(Greeting::Reply, _) => {
                let reply = world.wire.read(&[], bytes, world.now);
                self.on_hello_reply(to, from, reply);
                self.flush_queues(to, from);
            }
            Content::Message | Content::Handshake(Greeting::Leave, _) => {
                let frame: Frame = world.wire.read(&[], bytes, world.now);
                assert_eq!(frame.check(world.members[from].id), Ok(()), "a frame of member {from}");
                match frame {
                    Frame::Message(envelope) => self.on_arrive(to, envelope),
                    Frame::Leave(reply) => self.on_rejected(to, reply),
                    frame => panic!("member {from} has not sent {frame:?}"),
                }
            }
        }
    }

    pub fn send(&mut self, member: usize, envelope: Envelope) {
        let world = &mut self.world;

        let to = index_of(envelope.to);
        if world.members.get(to).is_none_or(|host| host.process.is_none()) {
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

    fn write_frame(&mut self, member: usize, to: usize, envelope: Envelope) {
        let world = &*self.world;
        if let Message::Raft(RaftMessage::Append { entries, .. }) = &envelope.message
            && world.parameters.tiny
            && entries.len() >= world.parameters.limits.append_entries
        {
            world.fault_counters.mattered(FaultClass::Tiny);
        }
        let is_dead = |end: usize| world.members[end].faults.illness == Some(Illness::DeadConnection);
        // Transfers to a preferred member fail, so that the same leader has to try again.
        let loses_transfers = world.outline.mix.rare_messages
            && !world.parameters.priorities.is_empty()
            && world.phase == Phase::Chaos;
        if (envelope.message.is_bulk() && (is_dead(member) || is_dead(to)))
            || (loses_transfers && matches!(envelope.message, Message::Raft(RaftMessage::TimeoutNow)))
        {
            return;
        }
        self.emit(member, &Event::Leaving { to, envelope: &envelope });
        let world = &mut *self.world;
        let Some(envelope) = world.intercepted.take().unwrap_or(Some(envelope)) else { return };
        let leaves = world.now + world.network.added_delay;
        let transmission =
            world.network.send(leaves, member, to, envelope.bytes(), envelope.message.is_bulk());
        if is_significant(&envelope.message) {
            count_effects(world, to, transmission);
        }
        let bytes = encoded(PROTOCOL, &Frame::Message(envelope));
        for at in transmission.datagrams() {
            let packet = Packet { from: member, to, content: Content::Message, bytes: bytes.clone() };
            world.wire.send(packet, at, world.network.cuts());
        }
    }
}

/// Counts the faults that affect a message to a running member.
fn count_effects(world: &World, to: usize, transmission: Transmission) {
    let [arrival, copy] = transmission.arrivals;
    let is_late = arrival.is_none_or(|at| at - world.now > world.parameters.heartbeat);
    let effects = [
        transmission.cause.filter(|_| is_late),
        copy.map(|_| FaultClass::Duplicate),
        transmission.overtakes.then_some(FaultClass::Reorder),
        (arrival.is_some() && world.members[to].paused > 0).then_some(FaultClass::Pause),
    ];
    effects.into_iter().flatten().for_each(|class| world.fault_counters.mattered(class));
}
