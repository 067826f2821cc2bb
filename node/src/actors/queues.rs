//! The queues of the two halves. The log half has one for clients and peers, and one for threads of this
//! member.

use crate::{limits::byte_budget::ByteBudget, net::transport::PeerEvent, storage::state::FjallReader};
use quorate_core::{
    history::Holder,
    member::{INPUTS_PER_FLUSH, LogInput, StateInput},
};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

/// Maximum number of queued inputs from clients and peers. Above this, senders wait.
pub const INBOX_INPUTS: usize = 65_536;

/// Queues messages of peers. While a message does not fit, nothing more is read from its connection.
#[derive(Debug)]
pub struct PeerInbox {
    inbox: mpsc::Sender<Inbound>,
    bytes: ByteBudget,
}

impl PeerInbox {
    /// `bytes`: maximum size of the queued messages.
    #[must_use]
    pub fn new(inbox: mpsc::Sender<Inbound>, bytes: usize) -> Self {
        Self { inbox, bytes: ByteBudget::new(bytes) }
    }

    /// Waits until the event fits into the queue.
    pub async fn deliver(&self, event: PeerEvent) {
        let bytes = if let PeerEvent::Received(envelope) = &event { envelope.bytes() } else { 0 };
        let share = self.bytes.take(bytes as u64).await;
        let input = match event {
            PeerEvent::Received(envelope) => LogInput::Peer(envelope),
            PeerEvent::Closed(peer) => LogInput::PeerClosed(peer),
            PeerEvent::Banned(reason) => LogInput::Banned(reason),
            PeerEvent::Removed => LogInput::Removed,
            PeerEvent::Dismissed(dismissal) => LogInput::Dismissed(dismissal),
            PeerEvent::Superseded(member) => LogInput::Superseded(Holder::Member(member)),
        };
        // If the log half has ended, the process is ending.
        let _ = self.inbox.send(Inbound { input, _share: Some(share) }).await;
    }
}

/// An input from a client or a peer, queued for the log half.
#[derive(Debug)]
pub struct Inbound {
    pub input: LogInput,
    /// The message's share of the byte limit.
    pub _share: Option<OwnedSemaphorePermit>,
}

impl Inbound {
    /// A queue for [`INBOX_INPUTS`] inputs.
    #[must_use]
    pub fn queue() -> (mpsc::Sender<Self>, mpsc::Receiver<Self>) {
        mpsc::channel(INBOX_INPUTS)
    }
}

impl From<LogInput> for Inbound {
    fn from(input: LogInput) -> Self {
        Self { input, _share: None }
    }
}

/// The log half's second queue, for inputs from this member's own threads: the WAL and the state half. It is
/// unbounded so that these threads never wait for the log half, which may be waiting for them. Each input
/// completes one effect.
pub type LogQueue = mpsc::UnboundedSender<LogInput>;

/// The queue of the state half. The channel has no limit of its own: the limits of the consensus actor bound
/// the entries in it, and each other input completes one effect.
pub type StateQueue = mpsc::UnboundedSender<StateInput<FjallReader>>;

/// The inputs of a queue, in batches of at most [`INPUTS_PER_FLUSH`].
pub(super) fn batches<T>(queue: mpsc::Receiver<T>) -> impl futures::Stream<Item = Vec<T>> {
    futures::stream::unfold(queue, |mut queue| async move {
        let mut batch = Vec::new();
        (queue.recv_many(&mut batch, INPUTS_PER_FLUSH).await > 0).then_some((batch, queue))
    })
}

pub(super) fn unbounded_batches<T>(queue: mpsc::UnboundedReceiver<T>) -> impl futures::Stream<Item = Vec<T>> {
    futures::stream::unfold(queue, |mut queue| async move {
        let mut batch = Vec::new();
        (queue.recv_many(&mut batch, INPUTS_PER_FLUSH).await > 0).then_some((batch, queue))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::{
        consensus::Proposal,
        consensus::{Envelope, ForwardMessage, Message},
        types::{Incarnation, MemberId, RequestId, Term},
    };

    #[tokio::test]
    async fn a_full_inbox_stops_reading_from_peers() {
        const BYTES: usize = 4 << 20;
        let (sender, mut receiver) = Inbound::queue();
        let inbox = PeerInbox::new(sender, BYTES);
        let request = RequestId { member: MemberId(2), incarnation: Incarnation(1), sequence: 0 };
        let proposal = Proposal { request, command: Bytes::from(vec![0; BYTES / 4]) };
        let envelope = Envelope {
            from: MemberId(2),
            to: MemberId(1),
            term: Term(1),
            message: Message::Forward(ForwardMessage::Request(vec![proposal])),
        };
        let mut delivering = (0..4)
            .map(|_| Box::pin(inbox.deliver(PeerEvent::Received(envelope.clone()))))
            .collect::<Vec<_>>();
        let mut fourth = delivering.pop().expect("four");
        futures::future::join_all(delivering).await;
        assert!(
            futures::poll!(&mut fourth).is_pending(),
            "an envelope is larger than its command, so four do not fit"
        );
        drop(receiver.recv().await);
        fourth.await;
        assert_eq!(receiver.len(), 3);
    }

    #[tokio::test]
    async fn a_full_inbox_accepts_one_input_for_each_removed() {
        let (sender, mut receiver) = Inbound::queue();
        let peers = PeerInbox::new(sender.clone(), 4 << 20);
        let closed = || PeerEvent::Closed(MemberId(2));
        for _ in 1..INBOX_INPUTS {
            peers.deliver(closed()).await;
        }
        sender.send(LogInput::Stop.into()).await.unwrap();
        assert!(sender.try_send(LogInput::Stop.into()).is_err(), "the inbox is full for clients");
        let mut waiting = Box::pin(peers.deliver(closed()));
        assert!(futures::poll!(&mut waiting).is_pending(), "the inbox is full for peers");
        receiver.recv().await;
        waiting.await;
        assert_eq!(receiver.len(), INBOX_INPUTS);
    }
}
