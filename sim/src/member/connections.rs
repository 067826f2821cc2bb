//! Connections between members. A process connects when it has something to send. First both sides check each
//! other with the admission code of production.

use crate::checks::invariants::Checker;
use crate::checks::situations::Situation;
use crate::engine::clock::Nanos;
use crate::engine::event::Phase;
use crate::engine::world::World;
use crate::member::members::peer_urls;
use quorate_core::cluster::admission::{
    Addresses, Admission, AdmissionError, Announced, Channel, OwnLog, PeerIdentity, Roster,
};
use quorate_core::command::Command;
use quorate_core::consensus::Configuration;
use quorate_core::machine::View;
use quorate_core::member::LogInput;
use quorate_core::types::{ClusterId, LogId, LogIndex, MemberId, Monotonic};
use quorate_core::wal::Recovered;
use quorate_testkit::MemoryStore;
use std::{collections::BTreeMap, time::Duration};

/// The knowledge of a process about other members.
#[derive(Debug)]
pub struct Connections {
    identity: PeerIdentity,
    admission: Admission,
    addresses: Addresses,
    own_log: OwnLog,
    /// The announcements in the log that this process found at its start.
    announced: Announced,
    /// Processes to which this one has connected, and processes that have connected to it.
    open: BTreeMap<MemberId, PeerIdentity>,
    accepted: BTreeMap<MemberId, PeerIdentity>,
}

impl Connections {
    /// Creates the connection state for a process of `member` that starts from this log. `moves` is how often
    /// the member has changed its address.
    #[must_use]
    pub fn new(
        member: MemberId,
        process: u64,
        log: &Recovered,
        moves: u64,
        silence: Nanos,
        now: Monotonic,
    ) -> Self {
        let fresh = log.holds_only_bootstrap();
        Self {
            identity: PeerIdentity {
                cluster: log.identity.cluster,
                member,
                release: String::new(),
                incarnation: log.incarnation,
                process,
                fresh,
                log_end: log.planner.end(),
            },
            admission: Admission::new(log.identity.cluster, member, Duration::from_nanos(silence)),
            addresses: Addresses::new(member, peer_urls(member, moves)),
            own_log: OwnLog::new(member, log.planner.end(), now),
            announced: Announced::in_log(&log.entries),
            open: BTreeMap::new(),
            accepted: BTreeMap::new(),
        }
    }

    pub fn configure(&mut self, configuration: &Configuration) {
        self.addresses.configure(configuration);
    }

    #[must_use]
    pub const fn cluster(&self) -> ClusterId {
        self.identity.cluster
    }

    #[must_use]
    pub const fn is_fresh(&self) -> bool {
        self.identity.fresh
    }

    pub fn lose_freshness(&mut self) {
        self.identity.fresh = false;
    }

    /// The last entry of the log at the start of the process.
    #[must_use]
    pub const fn begun(&self) -> LogId {
        self.own_log.begun()
    }

    /// The confirmation that the member must propose now, if any.
    pub fn confirm_log(
        &mut self,
        view: &View<MemoryStore>,
        durable: LogIndex,
        now: Monotonic,
    ) -> Option<Command> {
        let due = self.own_log.confirm(view, durable, now);
        self.identity.log_end = self.own_log.proven();
        due
    }

    /// The process of another member has ended, and its connections with it.
    pub fn closed(&mut self, peer: MemberId) {
        if let Some(identity) = self.accepted.remove(&peer) {
            self.admission.closed(&identity, Channel::Control);
        }
        self.open.remove(&peer);
        self.addresses.disconnected(peer);
    }
}

impl World {
    fn connections(&self, member: usize) -> Option<&Connections> {
        self.members[member].process.as_ref().map(|process| &process.connections)
    }

    fn connections_mut(&mut self, member: usize) -> &mut Connections {
        &mut self.members.process_mut(member).connections
    }

    /// Whether a message can get from one member to another: their processes are connected, or can connect
    /// now.
    pub(crate) fn connects(&mut self, from: usize, to: usize) -> bool {
        match (self.connections(from), self.connections(to)) {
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

    pub(crate) fn knows_address(&self, member: usize, other: usize) -> bool {
        let other = &self.members[other];
        let there = peer_urls(other.id, other.moves);
        self.connections(member)
            .is_some_and(|known| known.addresses.of(other.id).any(|url| there.contains(url)))
    }

    fn connect(&mut self, from: usize, to: usize) -> bool {
        if self.network.cut(from, to).or(self.network.cut(to, from)).is_some() {
            return false;
        }
        // If the sender does not know the receiver's address, the receiver may connect first and announce
        // this address.
        let is_found = self.knows_address(from, to)
            || (self.knows_address(to, from) && self.connects(to, from) && self.knows_address(from, to));
        if !is_found {
            return false;
        }
        let (Some(sender), Some(receiver)) = (self.connections(from), self.connections(to)) else {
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
            self.checks.report(Checker::Membership, || {
                format!("members {from} and {to} are connected, but one of them belongs to the lost cluster")
            });
        }
        let now = self.members[to].clock.now(self.now).monotonic;
        let accepting = self.connections_mut(to);
        accepting.admission.opened(&ours, Channel::Control, now);
        accepting.addresses.connected(ours.member, &own_urls);
        accepting.accepted.insert(ours.member, ours);
        self.connections_mut(from).open.insert(theirs.member, theirs);
        true
    }

    /// The members according to one member's state and log.
    pub(crate) fn roster(&self, member: usize) -> Roster {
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
    pub(crate) fn check_hello(&self, member: usize, peer: &Connections) -> Result<(), AdmissionError> {
        self.check_peer(member, &peer.identity, &peer.addresses.own_urls())
    }

    /// The answer of the first reachable member that rejects this process as removed or left behind.
    pub(crate) fn dismissal(&self, member: usize) -> Option<AdmissionError> {
        let own = self.connections(member)?;
        let is_reachable = |other: &usize| {
            let is_cut = self.network.cut(member, *other).or(self.network.cut(*other, member)).is_some();
            *other != member && !is_cut && self.knows_address(member, *other)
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
        let Some(connections) = self.connections(member) else { return Ok(()) };
        let now = self.members[member].clock.now(self.now).monotonic;
        connections.admission.check(peer, peer_urls, &self.roster(member), now)
    }

    /// Tells a process why another member rejects it.
    pub(crate) fn reject(&mut self, member: usize, rejection: &AdmissionError) {
        self.trace.log(self.now, || format!("member {member} is refused: {rejection}"));
        match rejection {
            AdmissionError::Removed | AdmissionError::LeftBehind { .. } => {
                self.send_to_log_half(member, LogInput::Removed)
            }
            AdmissionError::Wiped(_) if self.members[member].wiped => {
                self.send_to_log_half(member, LogInput::Banned(rejection.to_string()))
            }
            rejection if rejection.is_final() => {
                self.checks.report(Checker::Membership, || {
                    format!(
                        "member {member} has all its data, but other members reject it permanently: \
                         {rejection}"
                    )
                });
            }
            _ => {}
        }
    }

    /// Records that a message from another member has arrived.
    pub(crate) fn on_message_from(&mut self, member: usize, from: usize) {
        if let Some(peer) = self.connections(from).map(|connections| connections.identity.clone()) {
            let now = self.members[member].clock.now(self.now).monotonic;
            self.connections_mut(member).admission.heard(&peer, now);
        }
    }
}
