//! Metrics of the traffic between members, and the round-trip times for the statistics of the v2 API.

use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use quorate_core::{
    consensus::{Message, RaftMessage},
    types::MemberId,
};
use quorate_web::backend::RoundTrips;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

type Labels = [(&'static str, String); 1];
type Pair = [(&'static str, String); 2];

/// Metrics of all peers. Clones share their values.
#[derive(Clone, Debug)]
pub struct Traffic {
    sent_bytes: Family<Labels, Counter>,
    received_bytes: Family<Labels, Counter>,
    /// Connections to peers that failed or were lost.
    send_failures: Family<Labels, Counter>,
    /// Connections of peers that were closed because of a protocol error.
    receive_failures: Family<Labels, Counter>,
    /// 1 for each pair of connected members.
    active_peers: Family<Pair, Gauge>,
    disconnected_peers: Family<Pair, Counter>,
    round_trips: Family<Labels, Histogram, fn() -> Histogram>,
    pub(super) appends_sent: Appends,
    pub(super) appends_received: Appends,
    by_peer: Arc<Mutex<BTreeMap<MemberId, RoundTrips>>>,
}

/// Counts messages with entries, and heartbeats.
#[derive(Clone, Debug, Default)]
pub(super) struct Appends(Counter);

impl Appends {
    pub(super) fn count(&self, message: &Message) {
        if matches!(message, Message::Raft(RaftMessage::Append { .. } | RaftMessage::Heartbeat { .. })) {
            self.0.inc();
        }
    }
}

/// Records the responses of one peer to pings.
#[derive(Debug)]
pub struct Pings {
    member: MemberId,
    histogram: Histogram,
    by_peer: Arc<Mutex<BTreeMap<MemberId, RoundTrips>>>,
}

impl Pings {
    pub(super) fn answered(&self, after: Duration) {
        self.histogram.observe(after.as_secs_f64());
        self.change(|times| times.observe(after.as_secs_f64() * 1e3));
    }

    pub(super) fn broken(&self) {
        self.change(|times| times.broken += 1);
    }

    fn change(&self, change: impl FnOnce(&mut RoundTrips)) {
        change(self.by_peer.lock().unwrap_or_else(PoisonError::into_inner).entry(self.member).or_default());
    }
}

impl Default for Traffic {
    fn default() -> Self {
        // The buckets of etcd, from 0.1 ms to 3 s.
        let histogram: fn() -> Histogram = || Histogram::new(exponential_buckets(0.0001, 2.0, 16));
        Self {
            sent_bytes: Family::default(),
            received_bytes: Family::default(),
            send_failures: Family::default(),
            receive_failures: Family::default(),
            active_peers: Family::default(),
            disconnected_peers: Family::default(),
            round_trips: Family::new_with_constructor(histogram),
            appends_sent: Appends::default(),
            appends_received: Appends::default(),
            by_peer: Arc::default(),
        }
    }
}

impl Traffic {
    /// Adds the metrics under the names of etcd.
    pub fn register(&self, metrics: &mut Registry) {
        let help = "Bytes sent to other members";
        metrics.register("etcd_network_peer_sent_bytes", help, self.sent_bytes.clone());
        let help = "Bytes received from other members";
        metrics.register("etcd_network_peer_received_bytes", help, self.received_bytes.clone());
        let help = "Connections to other members that failed or were lost";
        metrics.register("etcd_network_peer_sent_failures", help, self.send_failures.clone());
        let help = "Peer connections closed because of a protocol error";
        metrics.register("etcd_network_peer_received_failures", help, self.receive_failures.clone());
        let help = "Members to which this member is connected";
        metrics.register("etcd_network_active_peers", help, self.active_peers.clone());
        let help = "Connections to other members that ended";
        metrics.register("etcd_network_disconnected_peers", help, self.disconnected_peers.clone());
        let help = "Round-trip time to other members";
        metrics.register("etcd_network_peer_round_trip_time_seconds", help, self.round_trips.clone());
    }

    /// Messages with entries and heartbeats, sent and received.
    #[must_use]
    pub fn appends(&self) -> [u64; 2] {
        [self.appends_sent.0.get(), self.appends_received.0.get()]
    }

    #[must_use]
    pub(crate) fn round_trips(&self) -> BTreeMap<MemberId, RoundTrips> {
        self.by_peer.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the round trips to a peer.
    pub fn pings_to(&self, member: MemberId) -> Pings {
        let histogram = self.round_trips.get_or_create_owned(&[("To", member.to_string())]);
        Pings { member, histogram, by_peer: Arc::clone(&self.by_peer) }
    }

    /// Counts the bytes to a peer.
    pub fn sent_to(&self, member: MemberId) -> Counter {
        self.sent_bytes.get_or_create_owned(&[("To", member.to_string())])
    }

    /// Counts the bytes from a peer.
    pub fn received_from(&self, member: MemberId) -> Counter {
        self.received_bytes.get_or_create_owned(&[("From", member.to_string())])
    }

    /// Counts a connection to a peer that failed or was lost.
    pub fn send_failed(&self, to: MemberId) {
        self.send_failures.get_or_create_owned(&[("To", to.to_string())]).inc();
    }

    /// Counts a connection of a peer that ended with a protocol error.
    pub fn receive_failed(&self, from: MemberId) {
        self.receive_failures.get_or_create_owned(&[("From", from.to_string())]).inc();
    }

    /// Counts a peer as connected until the returned value is dropped.
    pub fn connected(&self, local: MemberId, remote: MemberId) -> Connected {
        let pair = [("Local", local.to_string()), ("Remote", remote.to_string())];
        let active = self.active_peers.get_or_create_owned(&pair);
        let disconnected = self.disconnected_peers.get_or_create_owned(&pair);
        active.set(1);
        Connected { active, disconnected }
    }
}

/// Counts a peer as connected while it exists.
#[derive(Debug)]
pub struct Connected {
    active: Gauge,
    disconnected: Counter,
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.active.set(0);
        self.disconnected.inc();
    }
}
