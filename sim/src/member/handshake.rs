//! Connections between members. A process dials every known peer. Both sides check each other with the
//! hello and the admission of production.

use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::network::{Content, Greeting, Packet};
use crate::engine::situations::Situation;
use crate::engine::text::about;
use crate::member::connections::Connections;
use crate::member::hosts::Hosts;
use crate::member::timer::Job;
use crate::member::world::World;
use crate::recording::words;
use crate::setting::phase::Phase;
use bytes::Bytes;
use quorate_core::cluster::admission::{AdmissionError, Channel, PeerIdentity, Roster};
use quorate_core::cluster::start::announcements;
use quorate_core::command::{MemberAttributes, prepare};
use quorate_core::kv::auth::Caller;
use quorate_core::member::{Body, LogInput};
use quorate_core::storage::codec::encoded;
use quorate_wire::frame::Frame;
use quorate_wire::hello::{Hello, HelloReply, MAGIC, PROTOCOL, PeerRejection, check_answerer};

/// How often a removed member tries to reach others that know of its removal.
pub(crate) const REMOVAL_CHECK_PAUSE: Nanos = 200 * MILLISECOND;
/// Pause before a member publishes its name again.
const NAME_PAUSE: Nanos = SECOND;
/// How often per election timeout a process dials the peers to which it has no connection.
const DIALS_PER_TIMEOUT: u64 = 5;

impl Hosts<'_> {
    pub fn on_dial(&mut self, member: usize) {
        for to in 0..self.world.members.len() {
            self.check_again(member, to);
            if !self.world.members.is_connected(member, to) {
                let peer = self.world.members[to].id;
                self.world.members.process_mut(member).connections.take_queued(peer, usize::MAX);
                self.dial(member, to);
            }
        }
        self.world.plan(member, self.world.parameters.election / DIALS_PER_TIMEOUT, Job::Dial);
    }

    /// Sends a hello if the receiver listens at an address that the sender knows.
    pub fn dial(&mut self, from: usize, to: usize) {
        let is_open =
            |member: usize| self.world.members[member].process.as_ref().is_some_and(|run| run.log.is_open());
        if from != to && is_open(from) && is_open(to) && self.world.members.knows_address(from, to) {
            let own = &self.world.members.process(from).connections;
            let (id, peer_urls) = (self.world.members[to].id, own.addresses.own_urls());
            let hello = Hello { from: own.identity.clone(), to: id, channel: Channel::Control, peer_urls };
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
        let own = self.world.members.process(member).connections.identity.clone();
        let admitted = hello.check(
            own.cluster,
            own.member,
            check_peer(self.world, member, &hello.from, &hello.peer_urls),
        );
        if let Err(rejection) = admitted {
            return self.greet(member, from, Greeting::Reply, &encoded(PROTOCOL, &rejection.into_reply()));
        }
        let now = self.world.members[member].clock.now(self.world.now).monotonic;
        let connections = &mut self.world.members.process_mut(member).connections;
        // A repeated hello replaces the earlier connection.
        if let Some(earlier) = connections.accepted.insert(hello.from.member, hello.from.clone()) {
            connections.admission.closed(&earlier, hello.channel);
        }
        connections.admission.opened(&hello.from, hello.channel, now);
        connections.doubted.remove(&hello.from.member);
        connections.addresses.connected(hello.from.member, &hello.peer_urls);
        self.greet(member, from, Greeting::Reply, &encoded(PROTOCOL, &HelloReply::Accepted(own)));
        self.check_again(member, from);
        if !self.world.members.is_connected(member, from) {
            self.dial(member, from);
        }
    }

    pub fn on_hello_reply(&mut self, member: usize, from: usize, reply: HelloReply) {
        let HelloReply::Accepted(peer) = reply else { return self.on_rejected(member, reply) };
        let admit = |()| check_peer(self.world, member, &peer, &[]).map_err(PeerRejection::from);
        let admitted = check_answerer(&peer, self.world.members[from].id).and_then(admit);
        if let Err(rejection) = admitted {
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
        self.world.members.process_mut(member).connections.open.insert(peer.member, peer);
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
                if host.wiped || !self.world.members.process(member).connections.identity.fresh =>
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
        let [own, peer] = [member, from].map(|member| self.world.members[member].id);
        let connections = &self.world.members.process(member).connections;
        if let Some(is_doubted) = connections.doubted.get(&peer) {
            return *is_doubted;
        }
        let hello = connections.accepted.get(&peer);
        let Some(is_doubted) = hello.and_then(|hello| roster(self.world, member).doubts(own, hello)) else {
            return false;
        };
        self.world.members.process_mut(member).connections.doubted.insert(peer, is_doubted);
        if is_doubted {
            self.world.log(|| {
                about!([member, from], "{member} ends its connections with {from}, to check it again")
            });
            for (end, other) in [(member, peer), (from, own)] {
                if let Some(process) = self.world.members[end].process.as_mut() {
                    process.connections.closed(other);
                }
            }
        }
        is_doubted
    }

    /// Records that a message from another member has arrived.
    pub fn on_message_from(&mut self, member: usize, from: usize) {
        if let Some(peer) =
            self.world.members.connections(from).map(|connections| connections.identity.clone())
        {
            let now = self.world.members[member].clock.now(self.world.now).monotonic;
            self.world.members.process_mut(member).connections.admission.heard(&peer, now);
        }
    }

    /// A running member publishes its name until the cluster knows it.
    pub fn on_publish_name(&mut self, member: usize) {
        let id = self.world.members[member].id;
        let process = self.world.members.process(member);
        if process.view.members().iter().any(|listed| listed.id == id && !listed.name.is_empty()) {
            return;
        }
        if process.connections.identity.fresh {
            // Others reject a member that has a name but starts without data.
            return self.world.plan(member, REMOVAL_CHECK_PAUSE, Job::Publish);
        }
        let attributes = MemberAttributes { member: id, name: format!("m{id}"), client_urls: Vec::new() };
        let view = process.view.clone();
        for command in announcements(&view, &attributes, self.world.members[member].rng.lineage()) {
            self.world.send_internal_request(member, Body::Propose(prepare(Caller::Anonymous, &command)));
        }
        self.world.plan(member, NAME_PAUSE, Job::Publish);
    }
}

/// The members according to one member's state and log.
pub fn roster(world: &World, member: usize) -> Roster {
    let process = world.members.process(member);
    // In some runs, removed members must not learn of their removal before all faults are healed.
    let knows_removals = !world.parameters.hides_removals || world.phase != Phase::Chaos;
    let mut roster = Roster::new(&process.view, &process.connections.announced);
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
