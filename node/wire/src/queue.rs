//! Messages waiting for a connection to a peer. Raft tolerates lost messages, so a full queue drops the
//! oldest message instead of growing or blocking.

use quorate_core::consensus::{Envelope, ForwardMessage, Message, Proposal};
use quorate_core::knob;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::sync::Notify;

/// Maximum number of messages in a queue.
pub const QUEUE_MESSAGES: usize = 16_384;
/// Approximate maximum size of a queue. It is above the flow-control window of the consensus actor.
pub const QUEUE_BYTES: usize = 64 << 20;
/// Forwarded proposals are split so that no frame is much larger than this.
const FORWARD_BYTES: usize = 1 << 20;

/// The queues of the two connections to a peer.
#[derive(Debug, Default)]
pub struct Queues {
    /// Small messages, which must never wait behind bulk data.
    pub control: Arc<Queue>,
    /// See [`Message::is_bulk`].
    pub bulk: Arc<Queue>,
}

impl Queues {
    /// Adds a message to the queue of its connection.
    pub fn push(&self, envelope: Envelope) {
        match envelope.message {
            Message::Forward(ForwardMessage::Request(proposals)) => {
                for part in split(proposals) {
                    let message = Message::Forward(ForwardMessage::Request(part));
                    self.bulk.push(Envelope { message, ..envelope });
                }
            }
            _ if envelope.message.is_bulk() => self.bulk.push(envelope),
            _ => self.control.push(envelope),
        }
    }
}

fn split(proposals: Vec<Proposal>) -> Vec<Vec<Proposal>> {
    let mut parts = vec![Vec::new()];
    let mut bytes = 0;
    for proposal in proposals {
        if bytes > 0 && bytes + proposal.command.len() > knob!(FORWARD_BYTES, 100) {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += proposal.command.len();
        parts.last_mut().expect("one part at least").push(proposal);
    }
    parts
}

/// The messages for one connection.
#[derive(Debug, Default)]
pub struct Queue {
    waiting: Mutex<Waiting>,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    messages: VecDeque<(Envelope, usize)>,
    bytes: usize,
    dropped: u64,
}

impl Queue {
    fn push(&self, envelope: Envelope) {
        let bytes = envelope.bytes();
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        while waiting.messages.len() >= QUEUE_MESSAGES
            || (!waiting.messages.is_empty() && waiting.bytes + bytes > QUEUE_BYTES)
        {
            let (_, oldest) = waiting.messages.pop_front().expect("a full queue is not empty");
            waiting.bytes -= oldest;
            waiting.dropped += 1;
        }
        waiting.messages.push_back((envelope, bytes));
        waiting.bytes += bytes;
        drop(waiting);
        self.arrived.notify_one();
    }

    /// Waits for messages, and removes at least one and at most about `bytes`.
    pub async fn take(&self, bytes: usize) -> Vec<Envelope> {
        loop {
            let taken = self.take_now(bytes);
            if !taken.is_empty() {
                return taken;
            }
            self.arrived.notified().await;
        }
    }

    /// Removes at most about `limit` bytes of messages, without waiting.
    pub fn take_now(&self, limit: usize) -> Vec<Envelope> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let mut taken = Vec::new();
        let mut sum = 0;
        while sum < limit
            && let Some((envelope, bytes)) = waiting.messages.pop_front()
        {
            waiting.bytes -= bytes;
            sum += bytes;
            taken.push(envelope);
        }
        taken
    }

    /// Discards all messages, because they were addressed to a connection that has ended.
    pub fn clear(&self) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.messages.clear();
        waiting.bytes = 0;
    }

    #[cfg(test)]
    fn dropped(&self) -> u64 {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).dropped
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "the tests make up messages")]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::{
        consensus::{ForwardMessage, Message, Proposal, RaftMessage},
        types::{Incarnation, LogIndex, MemberId, RequestId, Term},
    };

    fn heartbeat(round: u64) -> Envelope {
        Envelope {
            from: MemberId(1),
            to: MemberId(2),
            term: Term(1),
            message: Message::Raft(RaftMessage::Heartbeat {
                commit: Default::default(),
                receipts: Default::default(),
                replicated: LogIndex(0),
                round,
            }),
        }
    }

    fn forward(bytes: usize) -> Envelope {
        let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 0 };
        let proposal = Proposal { request, command: Bytes::from(vec![0; bytes]) };
        Envelope {
            from: MemberId(1),
            to: MemberId(2),
            term: Term(1),
            message: Message::Forward(ForwardMessage::Request(vec![proposal])),
        }
    }

    #[test]
    fn a_queue_full_of_messages_drops_the_oldest() {
        let queue = Queue::default();
        for round in 0..QUEUE_MESSAGES as u64 + 3 {
            queue.push(heartbeat(round));
        }
        let taken = queue.take_now(usize::MAX);
        assert_eq!((taken.len(), queue.dropped()), (QUEUE_MESSAGES, 3));
        assert_eq!(taken[0], heartbeat(3));
    }

    #[test]
    fn a_queue_full_of_bytes_drops_the_oldest() {
        let queue = Queue::default();
        for _ in 0..5 {
            queue.push(forward(QUEUE_BYTES / 4));
        }
        assert_eq!(queue.dropped(), 2);
        assert_eq!(queue.take_now(usize::MAX).len(), 3);
    }

    #[test]
    fn a_single_message_above_the_limit_is_sent() {
        let queue = Queue::default();
        queue.push(forward(QUEUE_BYTES + 1));
        assert_eq!(queue.take_now(1).len(), 1);
    }
}
