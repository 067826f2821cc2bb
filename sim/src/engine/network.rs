//! Draws the fate of each packet between members. Each direction of each link has its own latency and
//! disturbances.

use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::randomness::{Purpose, Rng};
use bytes::Bytes;
use quorate_core::cluster::admission::Channel;
use quorate_core::consensus::{Message, RaftMessage};
use quorate_core::types::MemberId;

/// The maximum number of members in a run, including removed ones. Each directed link is a bit of a `u128`.
pub const MEMBERS_MAX: usize = 11;

/// A set of directed links.
pub type Links = u128;

pub const fn link(from: usize, to: usize) -> Links {
    1 << (from * MEMBERS_MAX + to)
}

const fn connection(from: usize, to: usize, is_bulk: bool) -> usize {
    (from * MEMBERS_MAX + to) * CONNECTIONS + is_bulk as usize
}

/// Both directions of every pair for which `apart` holds.
pub fn links(members: usize, apart: impl Fn(usize, usize) -> bool) -> Links {
    let pairs = (0..members).flat_map(|a| (0..members).map(move |b| (a, b)));
    pairs.filter(|&(a, b)| a != b && (apart(a, b) || apart(b, a))).fold(0, |set, (a, b)| set | link(a, b))
}

/// One write to a connection.
#[derive(Debug)]
pub struct Packet {
    pub from: usize,
    pub to: usize,
    pub content: Content,
    pub bytes: Bytes,
}

/// The facts that a real process knows from the connection on which the bytes arrive.
#[derive(Clone, Copy, Debug)]
pub enum Content {
    /// A step of a handshake between these incarnations of sender and receiver.
    Handshake(Greeting, [u64; 2]),
    /// This many frames between these incarnations.
    Messages(usize, [u64; 2]),
}

#[derive(Clone, Copy, Debug)]
pub enum Greeting {
    Hello,
    /// To the hello for this member and channel.
    Reply(MemberId, Channel),
    Leave,
}

/// A temporary fault of some links.
#[derive(Clone, Copy, Debug)]
pub struct Disturbance {
    pub id: u64,
    pub class: FaultClass,
    pub links: Links,
    /// How many of a thousand messages are affected; a cut affects all.
    pub permille: u64,
    /// The maximum extra delay of a message.
    pub delay: Nanos,
}

/// A link with limited bandwidth: messages on one connection queue behind each other.
#[derive(Clone, Copy, Debug)]
pub struct SlowLink {
    pub to: usize,
    pub bytes_per_second: u64,
    /// Latency in one direction, in addition to the time that the bytes take.
    pub delay: Nanos,
}

/// Members have two connections with each other, see [`Message::is_bulk`].
const CONNECTIONS: usize = 2;

/// The arrivals of a sent message: none, one or two.
#[derive(Clone, Copy, Debug, Default)]
pub struct Transmission {
    pub arrivals: [Option<Nanos>; 2],
    /// The message arrives before one that was sent earlier on its connection.
    pub overtakes: bool,
    /// The fault that lost or delayed the message.
    pub cause: Option<FaultClass>,
}

impl Transmission {
    /// The arrival times to pass to madsim. It also gets a packet on a cut link, which its partition drops.
    pub fn datagrams(self) -> impl Iterator<Item = Nanos> {
        let is_cut = self.cause.is_some_and(|class| class.is_cut());
        self.arrivals.into_iter().flatten().chain(is_cut.then_some(0))
    }
}

#[derive(Debug)]
pub struct Network {
    rng: Rng,
    disturbances: Vec<Disturbance>,
    /// `None`: no link has a bandwidth limit.
    pub slow: Option<SlowLink>,
    /// The time that every message takes in addition, while latencies are measured.
    pub added_delay: Nanos,
    /// The time that every message of the run takes in addition.
    pub one_way: Nanos,
    /// When each connection of the slow link is free again.
    busy_until: Vec<Nanos>,
    /// The newest arrival on each connection: unless reordered, messages arrive in the order in which they
    /// were sent.
    in_order: Vec<Nanos>,
    /// As `in_order`, but with the reordered messages.
    latest: Vec<Nanos>,
}

/// Whether losing or delaying this message can change what happens next: it carries entries, a response about
/// entries, a vote, or a client's request.
pub fn is_significant(message: &Message) -> bool {
    match message {
        Message::Raft(RaftMessage::Append { entries, .. }) => !entries.is_empty(),
        Message::Raft(
            RaftMessage::Heartbeat { .. }
            | RaftMessage::HeartbeatReply { .. }
            | RaftMessage::Fitness(_)
            | RaftMessage::Ping
            | RaftMessage::Pong
            | RaftMessage::PreVoteReply { .. },
        ) => false,
        _ => true,
    }
}

impl Network {
    pub fn new(seed: u64) -> Self {
        let all = MEMBERS_MAX * MEMBERS_MAX * CONNECTIONS;
        Self {
            rng: Rng::new(seed, Purpose::Network, 0),
            disturbances: Vec::new(),
            slow: None,
            added_delay: 0,
            one_way: 0,
            busy_until: vec![0; all],
            in_order: vec![0; all],
            latest: vec![0; all],
        }
    }

    /// See [`Rng::seek`].
    pub fn seek(&mut self, now: Nanos) {
        self.rng.seek(now);
    }

    pub fn disturb(&mut self, disturbance: Disturbance) {
        self.disturbances.push(disturbance);
    }

    pub fn remove_disturbance(&mut self, id: u64) {
        self.disturbances.retain(|disturbance| disturbance.id != id);
    }

    /// Drops the queues towards a member whose process has ended.
    pub fn close_connections(&mut self, member: usize) {
        for from in 0..MEMBERS_MAX {
            let at = connection(from, member, false);
            self.busy_until[at..at + CONNECTIONS].fill(0);
        }
    }

    pub fn remove_disturbances(&mut self) {
        self.disturbances.clear();
    }

    pub fn is_disturbed(&self) -> bool {
        !self.disturbances.is_empty() || self.slow.is_some()
    }

    /// The fault that blocks all messages from one member to another, if any.
    pub fn cut(&self, from: usize, to: usize) -> Option<FaultClass> {
        self.disturbances.iter().find(|d| d.class.is_cut() && d.links & link(from, to) != 0).map(|d| d.class)
    }

    pub fn cuts(&self) -> Links {
        self.disturbances.iter().filter(|d| d.class.is_cut()).fold(0, |set, d| set | d.links)
    }

    pub fn send(&mut self, now: Nanos, from: usize, to: usize, bytes: usize, is_bulk: bool) -> Transmission {
        let at = connection(from, to, is_bulk);
        let mut transmission = Transmission::default();
        let mut latency = self.rng.long_tail(150_000, 3 * MILLISECOND) + self.one_way;
        if let Some(slow) = self.slow.filter(|slow| slow.to == to) {
            let busy_until = now.max(self.busy_until[at]) + bytes as u64 * SECOND / slow.bytes_per_second;
            self.busy_until[at] = busy_until;
            latency += busy_until - now + slow.delay;
        }
        let mut ordered = true;
        let mut copy = None;
        for disturbance in self.disturbances.iter().filter(|of| of.links & link(from, to) != 0) {
            let class = disturbance.class;
            let lost = Transmission { cause: Some(class), ..Transmission::default() };
            if class.is_cut() {
                return lost;
            }
            if !self.rng.permille(disturbance.permille) {
                continue;
            }
            let delay = self.rng.below(disturbance.delay);
            match class {
                FaultClass::Loss => return lost,
                FaultClass::Duplicate => copy = Some(delay),
                FaultClass::Reorder => {
                    ordered = false;
                    latency += delay;
                }
                FaultClass::DelayTail => {
                    latency += delay;
                    transmission.cause = Some(class);
                }
                _ => {}
            }
        }
        let mut arrival = now + latency;
        if ordered {
            arrival = arrival.max(self.in_order[at] + 1);
            self.in_order[at] = arrival;
        }
        transmission.overtakes = arrival < self.latest[at];
        self.latest[at] = arrival.max(self.latest[at]);
        transmission.arrivals = [Some(arrival), copy.map(|delay| arrival + 1 + delay)];
        transmission
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_reordering_a_link_delivers_in_order() {
        let mut network = Network::new(1);
        let mut last = 0;
        for at in 0..1_000 {
            let arrival = network.send(at * 1_000, 0, 1, 100, false).arrivals[0].expect("nothing is lost");
            assert!(arrival > last);
            last = arrival;
        }
    }

    #[test]
    fn bulk_queues_on_a_slow_link_and_heartbeats_do_not() {
        let mut network = Network::new(1);
        network.slow = Some(SlowLink { to: 1, bytes_per_second: 1_000, delay: 0 });
        let mut send = |to, is_bulk| {
            network.send(0, 0, to, 1_000, is_bulk).arrivals[0].expect("nothing is lost") / SECOND
        };
        assert_eq!([send(1, true), send(1, true), send(1, false), send(2, true)], [1, 2, 1, 0]);
        network.close_connections(1);
        assert_eq!(network.send(0, 0, 1, 1_000, false).arrivals[0].expect("nothing is lost") / SECOND, 1);
    }

    #[test]
    fn a_one_way_cut_stops_one_direction_only() {
        let mut network = Network::new(1);
        network.disturb(Disturbance {
            id: 1,
            class: FaultClass::OneWay,
            links: link(0, 1),
            permille: 1_000,
            delay: 0,
        });
        assert_eq!(network.send(0, 0, 1, 100, false).cause, Some(FaultClass::OneWay));
        assert!(network.send(0, 1, 0, 100, false).arrivals[0].is_some());
        network.remove_disturbance(1);
        assert!(network.send(0, 0, 1, 100, false).arrivals[0].is_some());
    }
}
