//! Connections between members. A process connects when it has something to send. First both sides check each
//! other with the admission code of production.

use crate::checks::invariants::Checker;
use crate::checks::situations::Situation;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase};
use crate::engine::world::World;
use crate::member::connections::Connections;
use quorate_core::cluster::admission::{AdmissionError, Channel, PeerIdentity, Roster};
use quorate_core::command::{Command, MemberAttributes, prepare};
use quorate_core::kv::auth::Caller;
use quorate_core::member::{Body, LogInput};

/// How often a removed member tries to reach others that know of its removal.
pub(crate) const REMOVAL_CHECK_PAUSE: Nanos = 200 * MILLISECOND;
/// Pause before a member publishes its name again.
const NAME_PAUSE: Nanos = SECOND;

impl World {
    /// Whether a message can get from one member to another: their processes are connected, or can connect
    /// now.
    pub fn connects(&mut self, from: usize, to: usize) -> bool {
        match (self.members.connections(from), self.members.connections(to)) {
            (_, None) => false,
            // Messages that a process sent before it ended still arrive, even at a later process of the
            // receiver. But they must not get around the admission that keeps a wiped member out.
            (None, _) if self.members[to].wiped => {
                self.fault_counters.reached(Situation::LateMessageAtWipedMember);
                false
            }
            (None, _) => true,
            (Some(sender), Some(receiver)) => {
                let connected = sender.open.get(&receiver.identity.member);
                connected.is_some_and(|peer| peer.process == receiver.identity.process)
                    || self.connect(from, to)
            }
        }
    }

    fn connect(&mut self, from: usize, to: usize) -> bool {
        if self.network.cut(from, to).or(self.network.cut(to, from)).is_some() {
            return false;
        }
        // If the sender does not know the receiver's address, the receiver may connect first and announce
        // this address.
        let is_found = self.members.knows_address(from, to)
            || (self.members.knows_address(to, from)
                && self.connects(to, from)
                && self.members.knows_address(from, to));
        if !is_found {
            return false;
        }
        let (Some(sender), Some(receiver)) = (self.members.connections(from), self.members.connections(to))
        else {
            return false;
        };
        let (ours, theirs, own_urls) =
            (sender.identity.clone(), receiver.identity.clone(), sender.addresses.own_urls());
        let admitted = self.check_peer(to, &ours, &own_urls).map_err(|rejection| (from, rejection));
        let admitted =
            admitted.and_then(|()| self.check_peer(from, &theirs, &[]).map_err(|rejection| (to, rejection)));
        if let Err((rejected, rejection)) = admitted {
            self.reject(rejected, &rejection);
            return false;
        }
        if self.members[from].left_behind != self.members[to].left_behind {
            let text =
                format!("members {from} and {to} are connected, but one of them belongs to the lost cluster");
            self.checks.report(Checker::Membership, text);
        }
        let now = self.members[to].clock.now(self.now).monotonic;
        let accepting = &mut self.members.process_mut(to).connections;
        accepting.admission.opened(&ours, Channel::Control, now);
        accepting.addresses.connected(ours.member, &own_urls);
        accepting.accepted.insert(ours.member, ours);
        self.members.process_mut(from).connections.open.insert(theirs.member, theirs);
        true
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

    /// The answer of the first reachable member that rejects this process as removed or left behind.
    pub fn dismissal(&self, member: usize) -> Option<AdmissionError> {
        let own = self.members.connections(member)?;
        let is_reachable = |other: &usize| {
            let is_cut = self.network.cut(member, *other).or(self.network.cut(*other, member)).is_some();
            *other != member && !is_cut && self.members.knows_address(member, *other)
        };
        let mut rejections = (0..self.members.len())
            .filter(is_reachable)
            .filter_map(|other| self.check_hello(other, own).err());
        rejections.find(|error| matches!(error, AdmissionError::Removed | AdmissionError::LeftBehind { .. }))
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

    /// Tells a process why another member rejects it.
    pub fn reject(&mut self, member: usize, rejection: &AdmissionError) {
        self.trace.log(self.now, || format!("member {member} is refused: {rejection}"));
        match rejection {
            AdmissionError::Removed | AdmissionError::LeftBehind { .. } => {
                self.send_to_log_half(member, LogInput::Removed)
            }
            AdmissionError::Wiped(_) if self.members[member].wiped => {
                self.send_to_log_half(member, LogInput::Banned(rejection.to_string()))
            }
            rejection if rejection.is_final() => {
                let text = format!(
                    "member {member} has all its data, but other members reject it permanently: {rejection}"
                );
                self.checks.report(Checker::Membership, text);
            }
            _ => {}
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
        let (id, incarnation) = (self.members[member].id, self.members[member].incarnation);
        let process = self.members.process(member);
        if process.view.members().iter().any(|listed| listed.id == id && !listed.name.is_empty()) {
            return self.confirm_log(member);
        }
        if process.connections.is_fresh() {
            // Others reject a member that has a name but starts without data.
            return self.after(REMOVAL_CHECK_PAUSE, Event::Publish { member, incarnation });
        }
        let attributes = MemberAttributes { member: id, name: format!("m{id}"), client_urls: Vec::new() };
        let command = Command::Publish(attributes);
        self.send_internal_request(member, Body::Propose(prepare(Caller::Anonymous, &command)));
        self.after(NAME_PAUSE, Event::Publish { member, incarnation });
    }

    fn confirm_log(&mut self, member: usize) {
        let incarnation = self.members[member].incarnation;
        let now = self.members[member].clock.now(self.now).monotonic;
        let process = self.members.process_mut(member);
        let durable = process.log.status().durable;
        if let Some(command) = process.connections.confirm_log(&process.view, durable, now) {
            let prepared = prepare(Caller::Anonymous, &command);
            self.send_internal_request(member, Body::Propose(prepared));
        }
        self.after(NAME_PAUSE, Event::Publish { member, incarnation });
    }
}
