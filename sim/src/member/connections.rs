//! The connections of one process with other members.

use crate::engine::clock::Nanos;
use crate::member::host::Member;
use crate::member::members::peer_urls;
use quorate_core::cluster::admission::{Addresses, Admission, Announced, Channel, PeerIdentity};
use quorate_core::cluster::auto_join::token_checksum;
use quorate_core::consensus::{Envelope, ForwardMessage, Message};
use quorate_core::types::{LogId, MemberId};
use quorate_core::wal::Recovered;
use quorate_wire::queue::{Queue, Queues};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const CHANNELS: [Channel; 2] = [Channel::Control, Channel::Bulk];

/// The knowledge of a process about other members.
#[derive(Debug)]
pub struct Connections {
    pub(super) identity: PeerIdentity,
    pub(super) admission: Admission,
    pub(super) addresses: Addresses,
    begun: LogId,
    /// The announcements in the log that this process found at its start.
    pub(super) announced: Announced,
    /// The host and the process to which this one has connected, for each peer and channel.
    pub(super) open: BTreeMap<(MemberId, Channel), (usize, u64)>,
    /// The process that has connected to this one, for each host and channel.
    pub(super) accepted: BTreeMap<(usize, Channel), PeerIdentity>,
    /// The answer of `Roster::doubts` for the newest accepted connection of each host.
    pub(super) doubted: BTreeMap<usize, bool>,
    /// The queues for each peer, and the number of [`parts`] in that of each channel.
    queues: BTreeMap<MemberId, (Queues, [usize; 2])>,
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

    /// Takes the address and the token from the flags of a host.
    pub(super) fn of_host(mut self, host: &Member) -> Self {
        let token = host.flags.auto_join.then(|| token_checksum(&host.flags.token.to_string()));
        self.identity.token = token;
        Self {
            admission: self.admission.with_token(token),
            addresses: Addresses::new(host.id, host.urls()),
            ..self
        }
    }

    /// The last entry of the log at the start of the process.
    pub const fn begun(&self) -> LogId {
        self.begun
    }

    pub fn push(&mut self, envelope: Envelope) {
        let (queues, waiting) = self.queues.entry(envelope.to).or_default();
        waiting[channel_of(&envelope) as usize] += parts(&envelope);
        queues.push(envelope);
    }

    fn queue(&mut self, peer: MemberId, channel: Channel) -> Option<(&Queue, &mut usize)> {
        let (queues, waiting) = self.queues.get_mut(&peer)?;
        let queue = if channel == Channel::Bulk { &queues.bulk } else { &queues.control };
        Some((queue, &mut waiting[channel as usize]))
    }

    /// Empties a queue, in batches of about `limit` bytes. Raft would hide a queue that loses messages, or keeps them
    /// after [`Self::clear_queue`].
    pub fn take_queued(&mut self, peer: MemberId, channel: Channel, limit: usize) -> Vec<Vec<Envelope>> {
        let Some((queue, waiting)) = self.queue(peer, channel) else { return Vec::new() };
        let batches = Vec::from_iter(
            std::iter::repeat_with(|| queue.take_now(limit)).take_while(|batch| !batch.is_empty()),
        );
        let taken: usize = batches.iter().flatten().map(parts).sum();
        let pushed = std::mem::take(waiting);
        assert!(
            taken == pushed,
            "a queue for n{peer} got {pushed} messages and proposals, but returns {taken}"
        );
        batches
    }

    /// An attempt to connect has failed.
    pub fn clear_queue(&mut self, peer: MemberId, channel: Channel) {
        if let Some((queue, waiting)) = self.queue(peer, channel) {
            queue.clear();
            *waiting = 0;
        }
    }

    /// All connections with the process of another host have ended.
    pub fn closed(&mut self, host: usize) {
        for ((_, channel), identity) in self.accepted.extract_if(.., |(from, _), _| *from == host) {
            if self.admission.closed(&identity, channel) {
                self.addresses.disconnected(identity.member);
            }
        }
        self.open.retain(|_, (to, _)| *to != host);
    }
}

pub(super) fn channel_of(envelope: &Envelope) -> Channel {
    if envelope.message.is_bulk() { Channel::Bulk } else { Channel::Control }
}

/// A queue may split a message of forwarded proposals.
fn parts(envelope: &Envelope) -> usize {
    match &envelope.message {
        Message::Forward(ForwardMessage::Request(proposals)) => proposals.len(),
        _ => 1,
    }
}
