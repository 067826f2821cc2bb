//! Sends messages between members and delivers them.

use crate::engine::checker::Checker;
use crate::engine::counters::FaultClass;
use crate::engine::network::{Content, Greeting, Packet, Transmission, is_significant};
use crate::engine::situations::Situation;
use crate::engine::text::about;
use crate::member::connections::channel_of;
use crate::member::event::Event;
use crate::member::host::Illness;
use crate::member::hosts::Hosts;
use crate::member::world::World;
use crate::setting::phase::Phase;
use bytes::Bytes;
use quorate_core::cluster::admission::Channel;
use quorate_core::consensus::{Envelope, ForwardMessage, Message, RaftMessage};
use quorate_core::member::{LogEffect, LogInput};
use quorate_core::storage::codec::encoded;
use quorate_core::types::MemberId;
use quorate_wire::frame::Frame;
use quorate_wire::hello::PROTOCOL;

/// The first bytes of a packet have the checksum of all others.
const HASHED_BYTES: usize = 16;
const LOST_FORWARDS_PERMILLE: u64 = 200;

impl Hosts<'_> {
    pub fn on_arrive(&mut self, to: usize, from: usize, envelope: Envelope) {
        if self.world.members[to].process.is_none() {
            return;
        }
        // Messages still arrive after their connection ends, even at a later process of the receiver. But
        // they must not get around the admission that keeps a wiped member out.
        if self.world.members[to].wiped && !self.world.members.is_connected(from, to, channel_of(&envelope)) {
            return self.world.fault_counters.reached(Situation::LateMessageAtWipedMember);
        }
        if self.check_again(to, from) {
            return;
        }
        self.on_message_from(to, from, Some(&envelope.message));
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

    pub fn on_peer_closed(&mut self, member: usize, host: usize, peer: MemberId) {
        if let Some(process) = self.world.members[member].process.as_mut() {
            process.connections.closed(host);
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
            Content::Handshake(Greeting::Reply(peer, channel), _) => {
                let reply = world.wire.read(&[], bytes, 1, &mut world.rng).remove(0);
                self.on_hello_reply(to, from, (peer, channel), reply);
            }
            Content::Handshake(Greeting::Leave, _) => self.on_frames(packet, 1),
            // The next process of a host may belong to another cluster.
            Content::Messages(_, incarnations) if world.has_stories() && incarnations != current => {}
            Content::Messages(count, _) => self.on_frames(packet, count),
        }
    }

    fn on_frames(&mut self, Packet { from, to, bytes, .. }: &Packet, count: usize) {
        for frame in self.world.wire.read::<Frame>(&[], bytes, count, &mut self.world.rng) {
            if let Err(why) = frame.check(self.world.members[*from].id) {
                self.world.verdict.report(
                    Checker::Health,
                    about!([to, from], "{to} rejects a correct frame of {from}: {why}"),
                );
            }
            match frame {
                Frame::Message(envelope) => self.on_arrive(*to, *from, envelope),
                Frame::Leave(reply) => self.on_rejected(*to, reply),
                _ => panic!("member {from} has not sent this kind of frame"),
            }
        }
    }

    /// Some messages wait in their queue for the later ones of the same flush.
    pub fn send(&mut self, member: usize, envelope: Envelope) {
        let (peer, channel) = (envelope.to, channel_of(&envelope));
        let host = &mut self.world.members[member];
        let process = host.process.as_mut().expect("only while it sends");
        process.connections.push(envelope);
        let follows = |later: &Envelope| later.to == peer && channel_of(later) == channel;
        let is_last = !process
            .log_effects
            .iter()
            .any(|effect| matches!(effect, LogEffect::Send(later) if follows(later)));
        if is_last || host.rng.permille(300) {
            self.flush_queue(member, peer, channel);
        }
    }

    /// Writes the waiting messages of a connection in one or more packets.
    pub fn flush_queue(&mut self, member: usize, peer: MemberId, channel: Channel) {
        let Some(to) = self.world.members.connected_to(member, peer, channel) else { return };
        let limit = self.world.members[member].rng.long_tail(1, 64 << 10) as usize;
        for batch in self.world.members.process_mut(member).connections.take_queued(peer, channel, limit) {
            let batch: Vec<Envelope> =
                batch.into_iter().filter_map(|envelope| self.pass(member, to, envelope)).collect();
            self.write_frames(member, to, batch);
        }
    }

    /// Returns the message as faults leave it, if they do.
    fn pass(&mut self, member: usize, to: usize, envelope: Envelope) -> Option<Envelope> {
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
            return None;
        }
        let machines = world.outline.machines;
        match envelope.message {
            Message::Forward(ForwardMessage::Request(_)) if self.loses_forward(member) => return None,
            Message::Raft(RaftMessage::TimeoutNow) if machines.is_fast(to) && !machines.is_fast(member) => {
                self.world.yielded = Some(self.world.now);
            }
            _ => {}
        }
        self.emit(member, &Event::Leaving { to, envelope: &envelope });
        self.world.intercepted.take().unwrap_or(Some(envelope))
    }

    /// No write is lost twice.
    fn loses_forward(&mut self, member: usize) -> bool {
        let world = &mut *self.world;
        let is_lost = world.outline.machines.loses_forwards
            && world.lost_forward.is_none_or(|at| at + world.parameters.max_wait < world.now)
            && world.members[member].rng.permille(LOST_FORWARDS_PERMILLE);
        if is_lost {
            world.lost_forward = Some(world.now);
            world.log(|| about!([member], "a forwarded write of {member} is lost with its connection"));
        }
        is_lost
    }

    fn write_frames(&mut self, member: usize, to: usize, batch: Vec<Envelope>) {
        let Some(is_bulk) = batch.first().map(|first| first.message.is_bulk()) else { return };
        let world = &mut *self.world;
        let leaves = world.now + world.network.added_delay;
        let transmission =
            world.network.send(leaves, member, to, batch.iter().map(Envelope::bytes).sum(), is_bulk);
        if batch.iter().any(|envelope| is_significant(&envelope.message)) {
            count_effects(world, to, transmission);
        }
        let content = Content::Messages(batch.len(), [member, to].map(|end| world.members[end].incarnation));
        let frames: Vec<Bytes> =
            batch.into_iter().map(|envelope| encoded(PROTOCOL, &Frame::Message(envelope))).collect();
        let bytes = Bytes::from(frames.concat());
        for at in transmission.datagrams() {
            let packet = Packet { from: member, to, content, bytes: bytes.clone() };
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
