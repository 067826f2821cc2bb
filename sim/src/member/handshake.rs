//! Connections between members. A process dials every known peer. Both sides check each other with the
//! hello and the admission of production.

use crate::checks::invariants::Checker;
use crate::checks::situations::Situation;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Job, Phase};
use crate::engine::network::{Content, Greeting, Packet};
use crate::engine::world::World;
use crate::member::connections::Connections;
use crate::recording::text::about;
use bytes::Bytes;
use quorate_core::cluster::admission::{AdmissionError, Channel, PeerIdentity, Roster};
use quorate_core::command::{Command, MemberAttributes, prepare};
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

impl World {
    pub fn on_dial(&mut self, member: usize) {
        for to in 0..self.members.len() {
            if !self.members.is_connected(member, to) {
                self.members.process(member).connections.take_queued(self.members[to].id).for_each(drop);
                self.dial(member, to);
            }
        }
        self.plan(member, self.parameters.election / DIALS_PER_TIMEOUT, Job::Dial);
    }

    /// Sends a hello if the receiver listens at an address that the sender knows.
    pub fn dial(&mut self, from: usize, to: usize) {
        let is_open =
            |member: usize| self.members[member].process.as_ref().is_some_and(|run| run.log.is_open());
        if from != to && is_open(from) && is_open(to) && self.members.knows_address(from, to) {
            let own = &self.members.process(from).connections;
            let (id, peer_urls) = (self.members[to].id, own.addresses.own_urls());
            let hello = Hello { from: own.identity.clone(), to: id, channel: Channel::Control, peer_urls };
            self.greet(from, to, Greeting::Hello, &Bytes::from(hello.opening()));
        }
    }

    fn greet(&mut self, from: usize, to: usize, greeting: Greeting, bytes: &Bytes) {
        let content = Content::Handshake(greeting, [from, to].map(|member| self.members[member].incarnation));
        let transmission = self.network.send(self.now, from, to, bytes.len(), false);
        for at in transmission.datagrams() {
            self.wire.send(Packet { from, to, content, bytes: bytes.clone() }, at, self.network.cuts());
        }
    }

    pub fn on_hello(&mut self, member: usize, from: usize, bytes: &[u8]) {
        let hello: Hello = self.wire.read(MAGIC, bytes, self.now);
        let own = self.members.process(member).connections.identity.clone();
        let admitted =
            hello.check(own.cluster, own.member, self.check_peer(member, &hello.from, &hello.peer_urls));
        if let Err(rejection) = admitted {
            return self.greet(member, from, Greeting::Reply, &encoded(PROTOCOL, &rejection.into_reply()));
        }
        let now = self.members[member].clock.now(self.now).monotonic;
        let connections = &mut self.members.process_mut(member).connections;
        // A repeated hello replaces the earlier connection.
        if let Some(earlier) = connections.accepted.insert(hello.from.member, hello.from.clone()) {
            connections.admission.closed(&earlier, hello.channel);
        }
        connections.admission.opened(&hello.from, hello.channel, now);
        connections.addresses.connected(hello.from.member, &hello.peer_urls);
        self.greet(member, from, Greeting::Reply, &encoded(PROTOCOL, &HelloReply::Accepted(own)));
        if !self.members.is_connected(member, from) {
            self.dial(member, from);
        }
    }

    pub fn on_hello_reply(&mut self, member: usize, from: usize, reply: HelloReply) {
        let HelloReply::Accepted(peer) = reply else { return self.on_rejected(member, reply) };
        let admit = |()| self.check_peer(member, &peer, &[]).map_err(PeerRejection::from);
        let admitted = check_answerer(&peer, self.members[from].id).and_then(admit);
        if let Err(rejection) = admitted {
            let leave = encoded(PROTOCOL, &Frame::Leave(rejection.into_reply()));
            return self.greet(member, from, Greeting::Leave, &leave);
        }
        if self.members[member].left_behind != self.members[from].left_behind {
            let text = about!(
                [member, from],
                "{member} and {from} are connected, but one of them belongs to the lost cluster"
            );
            self.checks.report(Checker::Membership, text);
        }
        self.members.process_mut(member).connections.open.insert(peer.member, peer);
    }

    /// The members according to one member's state and log.
    pub fn roster(&self, member: usize) -> Roster {
        let process = self.members.process(member);
        // In some runs, removed members must not learn of their removal before all faults are healed.
        let knows_removals = !self.parameters.hides_removals || self.phase != Phase::Chaos;
        let mut roster = Roster::new(&process.view, &process.connections.announced);
        if !knows_removals {
            roster.removed.clear();
        }
        roster
    }

    /// Checks a process that is not connected.
    pub fn check_hello(&self, member: usize, peer: &Connections) -> Result<(), AdmissionError> {
        self.check_peer(member, &peer.identity, &peer.addresses.own_urls())
    }

    fn check_peer(
        &self,
        member: usize,
        peer: &PeerIdentity,
        peer_urls: &[String],
    ) -> Result<(), AdmissionError> {
        let Some(connections) = self.members.connections(member) else { return Ok(()) };
        let now = self.members[member].clock.now(self.now).monotonic;
        connections.admission.check(peer, peer_urls, &self.roster(member), now)
    }

    pub fn on_rejected(&mut self, member: usize, reply: HelloReply) {
        self.log(|| about!([member], "{member} is refused: {reply:?}"));
        let host = &self.members[member];
        match reply {
            HelloReply::Removed => self.send_to_log_half(member, LogInput::Removed),
            HelloReply::Dismissed(_, dismissal) => {
                if host.left_behind && host.state_lost {
                    self.fault_counters.reached(Situation::LeftBehindWithoutState);
                }
                self.send_to_log_half(member, LogInput::Dismissed(dismissal));
            }
            // A late hello can get a ban for a process that is no longer fresh, and must ignore it.
            HelloReply::Banned(reason)
                if host.wiped || !self.members.process(member).connections.identity.fresh =>
            {
                self.send_to_log_half(member, LogInput::Banned(reason))
            }
            HelloReply::Banned(reason) => {
                let text = format!("has all its data, but other members reject it permanently: {reason}");
                self.checks.blame(Checker::Membership, member, text);
            }
            HelloReply::Accepted(_) | HelloReply::Rejected(_) => {}
        }
    }

    /// Records that a message from another member has arrived.
    pub fn on_message_from(&mut self, member: usize, from: usize) {
        if let Some(peer) = self.members.connections(from).map(|connections| connections.identity.clone()) {
            let now = self.members[member].clock.now(self.now).monotonic;
            self.members.process_mut(member).connections.admission.heard(&peer, now);
        }
    }

    /// A running member publishes its name until the cluster knows it. Then it confirms its log from time to
    /// time.
    pub fn on_publish_name(&mut self, member: usize) {
        let id = self.members[member].id;
        let process = self.members.process(member);
        if process.view.members().iter().any(|listed| listed.id == id && !listed.name.is_empty()) {
            return self.confirm_log(member);
        }
        if process.connections.identity.fresh {
            // Others reject a member that has a name but starts without data.
            return self.plan(member, REMOVAL_CHECK_PAUSE, Job::Publish);
        }
        let attributes = MemberAttributes { member: id, name: format!("m{id}"), client_urls: Vec::new() };
        let (lineage, command) = (process.view.lineage().clone(), Command::Publish(attributes));
        if let Some(draw) = lineage.draw(self.members[member].rng.lineage()) {
            self.send_internal_request(member, Body::Propose(prepare(Caller::Anonymous, &draw)));
        }
        self.send_internal_request(member, Body::Propose(prepare(Caller::Anonymous, &command)));
        self.plan(member, NAME_PAUSE, Job::Publish);
    }

    fn confirm_log(&mut self, member: usize) {
        let now = self.members[member].clock.now(self.now).monotonic;
        let process = self.members.process_mut(member);
        let durable = process.log.status().durable;
        if let Some(command) = process.connections.confirm_log(&process.view, durable, now) {
            let prepared = prepare(Caller::Anonymous, &command);
            self.send_internal_request(member, Body::Propose(prepared));
        }
        self.plan(member, NAME_PAUSE, Job::Publish);
    }
}
