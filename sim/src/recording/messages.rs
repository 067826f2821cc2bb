//! Messages between members in words.

use super::{Kind, Lane, Recording, Topic, words};
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::network::Transmission;
use quorate_core::consensus::{Envelope, Message, RaftMessage, ReadMessage};

/// The arrival of a message gets a note of its own after this delay.
const LATE: Nanos = 30 * MILLISECOND;

impl Recording {
    pub fn add_message(&mut self, at: Nanos, envelope: &Envelope, transmission: &Transmission) {
        let [Some(arrival), copy] = transmission.arrivals else {
            return self.add_lost_message(at, envelope, "lost");
        };
        let (from, to) = (words::index(envelope.from), words::index(envelope.to));
        let (topic, text) = self.describe(envelope);
        let (sender, receiver) = (Lane::Member(from), Lane::Member(to));
        let kind = Kind::Message { to, arrival: Some(arrival), topic };
        self.add(at, sender, kind, format!("{sender} → {receiver}: {text}"));
        for (arrival, adjective) in
            [(Some(arrival).filter(|late| *late > at + LATE), "late"), (copy, "again")]
        {
            let Some(arrival) = arrival else { continue };
            let sent = words::seconds(at);
            let text = format!("{receiver} receives {adjective} from {sender}, sent at {sent}: {text}");
            self.add(arrival, receiver, Kind::Message { to, arrival: Some(arrival), topic }, text);
        }
    }

    pub fn add_lost_message(&mut self, at: Nanos, envelope: &Envelope, reason: &str) {
        let (sender, to) = (Lane::Member(words::index(envelope.from)), words::index(envelope.to));
        let (topic, text) = self.describe(envelope);
        let text = format!("{sender} → {} ({reason}): {text}", Lane::Member(to));
        self.add(at, sender, Kind::Message { to, arrival: None, topic }, text);
    }

    fn describe(&mut self, envelope: &Envelope) -> (Topic, String) {
        let term = envelope.term;
        // The notation of the actors, without sender and receiver.
        let notation = || envelope.to_string().splitn(4, ' ').last().unwrap_or_default().to_owned();
        match &envelope.message {
            Message::Raft(message) => self.describe_raft(words::index(envelope.from), term.0, message),
            Message::Read(ReadMessage::Request(reads)) => {
                (Topic::Request, format!("requests a read index for {}", words::list(reads)))
            }
            Message::Read(ReadMessage::Reply { reads, index }) => {
                let (reads, sender) = (words::list(reads), self.standing(words::index(envelope.from)));
                (Topic::Request, format!("grants read index {index} for {reads} ({sender})"))
            }
            Message::Read(_) | Message::Forward(_) | Message::Lease(_) => (Topic::Request, notation()),
            Message::Digest(_) => (Topic::Digest, notation()),
            Message::Snapshot(_) => (Topic::Snapshot, notation()),
        }
    }

    fn describe_raft(&mut self, from: usize, term: u64, message: &RaftMessage) -> (Topic, String) {
        let verb = |granted: bool| if granted { "grants" } else { "denies" };
        let topic = match message {
            RaftMessage::Append { entries, .. } if entries.is_empty() => Topic::Heartbeat,
            RaftMessage::Append { .. } => Topic::Append,
            RaftMessage::Appended { .. } | RaftMessage::AppendRejected { .. } => Topic::Acknowledgement,
            RaftMessage::Heartbeat { .. } | RaftMessage::HeartbeatReply { .. } => Topic::Heartbeat,
            _ => Topic::Election,
        };
        let text = match message {
            RaftMessage::PreVote { end } => {
                format!("requests a pre-vote for term {term}, log ends at {}", words::position(*end))
            }
            RaftMessage::PreVoteReply { granted } => {
                format!("{} its pre-vote in term {term}", verb(*granted))
            }
            RaftMessage::RequestVote { end, .. } => {
                format!("requests a vote for term {term}, log ends at {}", words::position(*end))
            }
            RaftMessage::Vote { granted } => {
                let disk = self.tracker(from).unsynced(term, 0);
                format!("{} its vote in term {term}{disk}", verb(*granted))
            }
            RaftMessage::Append { previous, entries, commit, .. } => {
                let (first, last) = (previous.index.0 + 1, previous.index.0 + entries.len() as u64);
                let entries = if first > last { "nothing".into() } else { words::entries(first, last) };
                format!("append {entries} after {}, commit index {commit}", words::position(*previous))
            }
            RaftMessage::Appended { matched, .. } => self.tracker(from).acknowledge(term, matched.0),
            RaftMessage::AppendRejected { previous, hint, .. } => {
                let (previous, hint) = (words::position(*previous), words::position(*hint));
                format!("rejects the append after {previous}, and suggests {hint}")
            }
            RaftMessage::Heartbeat { commit, round, .. } => {
                format!("heartbeat of term {term}, round {round}, commit index {commit}")
            }
            RaftMessage::HeartbeatReply { round } => format!("answers the heartbeat of round {round}"),
            RaftMessage::TimeoutNow => format!("hands over the leadership of term {term}"),
        };
        (topic, text)
    }
}
