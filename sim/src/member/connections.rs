//! The connections of one process with other members.

use crate::engine::clock::Nanos;
use crate::member::members::peer_urls;
use quorate_core::cluster::admission::{Addresses, Admission, Announced, Channel, PeerIdentity};
use quorate_core::consensus::{Envelope, ForwardMessage, Message};
use quorate_core::types::{LogId, MemberId};
use quorate_core::wal::Recovered;
use quorate_wire::queue::Queues;
use std::collections::BTreeMap;
use std::time::Duration;

/// The knowledge of a process about other members.
#[derive(Debug)]
pub struct Connections {
    pub(super) identity: PeerIdentity,
    pub(super) admission: Admission,
    pub(super) addresses: Addresses,
    begun: LogId,
    /// The announcements in the log that this process found at its start.
    pub(super) announced: Announced,
    /// Processes to which this one has connected, and processes that have connected to it.
    pub(super) open: BTreeMap<MemberId, PeerIdentity>,
    pub(super) accepted: BTreeMap<MemberId, PeerIdentity>,
    /// The answer of `Roster::doubts` for the newest accepted connection of each peer.
    pub(super) doubted: BTreeMap<MemberId, bool>,
    /// The queues for each peer, and the number of [`parts`] in them.
    queues: BTreeMap<MemberId, (Queues, usize)>,
}

impl Connections {
    /// Creates the connection state for a process of `member` that starts from this log. `moves` is how often
    /// the member has changed its address.
    pub fn new(member: MemberId, process: u64, log: &Recovered, moves: u64, silence: Nanos) -> Self {
        Self {
            identity: PeerIdentity {
                cluster: log.identity.cluster,
                member,
                incarnation: log.incarnation,
                process,
                fresh: log.holds_only_bootstrap(),
                lineage: log.planner.lineage(),
                ..PeerIdentity::default()
            },
            admission: Admission::new(log.identity.cluster, member, Duration::from_nanos(silence)),
            addresses: Addresses::new(member, peer_urls(member, moves)),
            begun: log.planner.end(),
            announced: Announced::in_log(log),
            open: BTreeMap::new(),
            accepted: BTreeMap::new(),
            doubted: BTreeMap::new(),
            queues: BTreeMap::new(),
        }
    }

    /// The last entry of the log at the start of the process.
    pub const fn begun(&self) -> LogId {
        self.begun
    }

    pub fn push(&mut self, envelope: Envelope) {
        let (queues, waiting) = self.queues.entry(envelope.to).or_default();
        *waiting += parts(&envelope);
        queues.push(envelope);
    }

    /// Empties the queues for a peer, in batches of about `limit` bytes. Raft would hide a queue that loses messages.
    pub fn take_queued(&mut self, peer: MemberId, limit: usize) -> Vec<Vec<Envelope>> {
        let Some((queues, waiting)) = self.queues.get_mut(&peer) else { return Vec::new() };
        let mut batches = Vec::new();
        for queue in [&queues.control, &queues.bulk] {
            batches.extend(
                std::iter::repeat_with(|| queue.take_now(limit)).take_while(|batch| !batch.is_empty()),
            );
        }
        let taken: usize = batches.iter().flatten().map(parts).sum();
        let pushed = std::mem::take(waiting);
        assert!(
            taken == pushed,
            "the queues for n{peer} got {pushed} messages and proposals, but return {taken}"
        );
        batches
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

/// A queue may split a message of forwarded proposals.
fn parts(envelope: &Envelope) -> usize {
    match &envelope.message {
        Message::Forward(ForwardMessage::Request(proposals)) => proposals.len(),
        _ => 1,
    }
}
