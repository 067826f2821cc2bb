//! Connections between members. A process opens a control and a bulk connection to the address of every known peer.
//! Both sides check each other with the hello and the admission of production.

use crate::engine::checker::Checker;
use crate::engine::network::{Content, Greeting, Packet};
use crate::engine::situations::Situation;
use crate::engine::text::about;
use crate::member::connections::{CHANNELS, Connections};
use crate::member::hosts::Hosts;
use crate::member::timer::Job;
use crate::member::world::World;
use crate::recording::words;
use crate::setting::phase::Phase;
use bytes::Bytes;
use quorate_core::cluster::admission::{AdmissionError, Channel, PeerIdentity, Roster};
use quorate_core::consensus::Message;
use quorate_core::history::Holder;
use quorate_core::member::LogInput;
use quorate_core::storage::codec::encoded;
use quorate_core::types::MemberId;
use quorate_wire::frame::Frame;
use quorate_wire::hello::{Hello, HelloReply, MAGIC, PROTOCOL, PeerRejection, check_answerer};

/// How often per election timeout a process pings its peers, and dials those to which it has no connection.
const DIALS_PER_TIMEOUT: u64 = 5;

impl Hosts<'_> {
    pub fn on_dial(&mut self, member: usize) {
        for from in 0..self.world.members.len() {
            let pings = self.world.members.is_connected(from, member, Channel::Control)
                && self.world.members[from].paused == 0
                && self.world.network.cut(from, member).is_none();
            if !self.check_again(member, from) && pings {
                self.on_ping(member, from);
            }
        }
        for peer in self.known_peers(member) {
            for channel in CHANNELS {
                if self.world.members.connected_to(member, peer, channel).is_none() {
                    self.world.members.process_mut(member).connections.clear_queue(peer, channel);
                    self.dial(member, peer, channel);
                }
            }
        }
        self.world.plan(member, self.world.parameters.election / DIALS_PER_TIMEOUT, Job::Dial);
    }

    /// Only stories end the connections of an excluded peer. In other worlds, a removed member stays connected until
    /// its next hello, so more of its messages arrive.
    fn on_ping(&mut self, member: usize, from: usize) {
        let own = self.world.members.process(member);
        if self.world.has_stories()
            && own.roster().excludes(&own.connections.accepted[&(from, Channel::Control)])
        {
            self.disconnect(member, from);
        } else {
            self.on_message_from(member, from, None);
        }
    }

    pub fn known_peers(&self, member: usize) -> Vec<MemberId> {
        self.world.members.process(member).connections.addresses.members().into_keys().collect()
    }

    /// Sends a hello to any process that listens at an address of the peer.
    pub fn dial(&mut self, from: usize, peer: MemberId, channel: Channel) {
        let own = self.world.members.process(from);
        let addresses = &own.connections.addresses;
        let to = self.world.members.listening_at(addresses.of(peer));
        if let Some(to) = to.filter(|to| *to != from && own.log.is_open()) {
            let hello = Hello { from: own.identity(), to: peer, channel, peer_urls: addresses.own_urls() };
            self.greet(from, to, Greeting::Hello, &Bytes::from(hello.opening()));
        }
    }

    fn greet(&mut self, from: usize, to: usize, greeting: Greeting, bytes: &Bytes) {
        let content =
            Content::Handshake(greeting, [from, to].map(|member| self.world.members[member].incarnation));
        let transmission = self.world.network.send(self.world.now, from, to, bytes.len(), false);
        for at in transmission.datagrams() {
            self.world.wire.send(
                Packet { from, to, content, bytes: bytes.clone() },
                at,
                self.world.network.cuts(),
            );
        }
    }

    pub fn on_hello(&mut self, member: usize, from: usize, bytes: &[u8]) {
        let hello: Hello = self.world.wire.read(MAGIC, bytes, 1, &mut self.world.rng).remove(0);
        let host = &mut self.world.members[member];
        if let Some((_, question)) = host.starting.as_deref_mut() {
            return question.on_hello(hello.peer_urls);
        }
        if !host.is_open() {
            return;
        }
        let (peer, channel) = (hello.from.member, hello.channel);
        let reply = Greeting::Reply(hello.to, channel);
        if let Err(rejection) = self.admit(member, &hello) {
            return self.greet(member, from, reply, &encoded(PROTOCOL, &rejection.into_reply()));
        }
        let now = self.world.members[member].clock.now(self.world.now).monotonic;
        let process = self.world.members.process_mut(member);
        let (own, connections) = (process.identity(), &mut process.connections);
        // A repeated hello replaces the earlier connection.
        if let Some(earlier) = connections.accepted.insert((from, channel), hello.from.clone()) {
            connections.admission.closed(&earlier, channel);
        }
        connections.admission.opened(&hello.from, channel, now);
        connections.doubted.remove(&from);
        if channel == Channel::Control {
            connections.addresses.connected(peer, &hello.peer_urls);
        }
        self.greet(member, from, reply, &encoded(PROTOCOL, &HelloReply::Accepted(own)));
        self.check_again(member, from);
        for back in CHANNELS.into_iter().filter(|_| channel == Channel::Control) {
            if self.world.members.connected_to(member, peer, back).is_none() {
                self.dial(member, peer, back);
            }
        }
    }

    /// A rejected caller may prove that the cluster of this member is the wrong one.
    fn admit(&mut self, member: usize, hello: &Hello) -> Result<(), PeerRejection> {
        let PeerIdentity { cluster, member: own, .. } =
            self.world.members.process(member).connections.identity;
        let admitted = check_peer(self.world, member, &hello.from, &hello.peer_urls);
        if let Err(error) = &admitted {
            let roster = roster(self.world, member);
            if let Some(dismissal) = roster.dismissal_by(own, &hello.from, &hello.peer_urls) {
                self.world.send_to_log_half(member, LogInput::Dismissed(dismissal));
            } else if hello.supersedes(own, &roster, error) {
                self.world.send_to_log_half(member, LogInput::Superseded(Holder::Member(hello.from.member)));
            }
        }
        hello.check(cluster, own, admitted)
    }

    /// The reply to the hello for this peer and channel.
    pub fn on_hello_reply(
        &mut self,
        member: usize,
        from: usize,
        dialled: (MemberId, Channel),
        reply: HelloReply,
    ) {
        let HelloReply::Accepted(peer) = reply else { return self.on_rejected(member, reply) };
        let admit = |()| check_peer(self.world, member, &peer, &[]).map_err(PeerRejection::from);
        if let Err(rejection) = check_answerer(&peer, dialled.0).and_then(admit) {
            let leave = encoded(PROTOCOL, &Frame::Leave(rejection.into_reply()));
            return self.greet(member, from, Greeting::Leave, &leave);
        }
        if self.world.members[member].left_behind != self.world.members[from].left_behind {
            let text = about!(
                [member, from],
                "{member} and {from} are connected, but one of them belongs to the lost cluster"
            );
            self.world.verdict.report(Checker::Membership, text);
        }
        self.world.members.process_mut(member).connections.open.insert(dialled, (from, peer.process));
        self.flush_queue(member, dialled.0, dialled.1);
    }

    pub fn on_rejected(&mut self, member: usize, reply: HelloReply) {
        self.world.log(|| {
            let why = match &reply {
                HelloReply::Rejected(why) | HelloReply::Banned(why) => format!(": {why}"),
                _ => String::new(),
            };
            about!([member], "a peer rejects the connection of {member} ({}){why}", words::variant(&reply))
        });
        let host = &self.world.members[member];
        match reply {
            HelloReply::Removed => self.world.send_to_log_half(member, LogInput::Removed),
            HelloReply::Dismissed(_, dismissal) => {
                if host.left_behind && host.state_lost {
                    self.world.fault_counters.reached(Situation::LeftBehindWithoutState);
                }
                self.world.send_to_log_half(member, LogInput::Dismissed(dismissal));
            }
            // A late hello can get a ban for a process that is no longer fresh, and must ignore it.
            HelloReply::Banned(reason)
                if self.world.has_stories()
                    || host.wiped
                    || !self.world.members.process(member).connections.identity.fresh =>
            {
                self.world.send_to_log_half(member, LogInput::Banned(reason))
            }
            HelloReply::Banned(reason) => {
                let text = format!("has all its data, but other members reject it permanently: {reason}");
                self.world.verdict.blame(Checker::Membership, member, text);
            }
            HelloReply::Accepted(_) | HelloReply::Rejected(_) => {}
        }
    }

    /// Ends the connections with a doubted peer, and returns whether they have ended for this reason. A real member asks
    /// at each frame until it has an answer, and pings are frames, too.
    pub fn check_again(&mut self, member: usize, from: usize) -> bool {
        let connections = &self.world.members.process(member).connections;
        if let Some(is_doubted) = connections.doubted.get(&from) {
            return *is_doubted;
        }
        let own = connections.identity.member;
        let hello = CHANNELS.into_iter().find_map(|channel| connections.accepted.get(&(from, channel)));
        let Some(is_doubted) = hello.and_then(|hello| roster(self.world, member).doubts(own, hello)) else {
            return false;
        };
        self.world.members.process_mut(member).connections.doubted.insert(from, is_doubted);
        if is_doubted {
            self.world.log(|| {
                about!([member, from], "{member} ends its connections with {from}, to check it again")
            });
            self.disconnect(member, from);
        }
        is_doubted
    }

    fn disconnect(&mut self, one: usize, other: usize) {
        for (end, host) in [(one, other), (other, one)] {
            if let Some(process) = self.world.members[end].process.as_mut() {
                process.connections.closed(host);
            }
        }
    }

    /// Records that a ping or a message from another member has arrived.
    pub fn on_message_from(&mut self, member: usize, from: usize, message: Option<&Message>) {
        if let Some(peer) =
            self.world.members.connections(from).map(|connections| connections.identity.clone())
        {
            let now = self.world.members[member].clock.now(self.world.now).monotonic;
            self.world.members.process_mut(member).connections.admission.heard(&peer, message, now);
        }
    }
}

/// The members according to one member's state and log.
pub fn roster(world: &World, member: usize) -> Roster {
    let process = world.members.process(member);
    // In some runs, removed members must not learn of their removal before all faults are healed.
    let knows_removals = !world.parameters.hides_removals || world.phase != Phase::Chaos;
    let mut roster = process.roster();
    if !knows_removals {
        roster.removed.clear();
    }
    roster
}

/// Checks a process that is not connected.
pub fn check_hello(world: &World, member: usize, peer: &Connections) -> Result<(), AdmissionError> {
    check_peer(world, member, &peer.identity, &peer.addresses.own_urls())
}

fn check_peer(
    world: &World,
    member: usize,
    peer: &PeerIdentity,
    peer_urls: &[String],
) -> Result<(), AdmissionError> {
    let Some(connections) = world.members.connections(member) else { return Ok(()) };
    let now = world.members[member].clock.now(world.now).monotonic;
    connections.admission.check(peer, peer_urls, &roster(world, member), now)
}
