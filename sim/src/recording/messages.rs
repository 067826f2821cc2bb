//! Messages between members, as the actors send and receive them. The transport between them is not observed.

use super::{Kind, Lane, Recording, Topic, words};
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::subject::Subject;
use crate::engine::text::{Text, about};
use quorate_core::consensus::{Envelope, ForwardMessage, LeaseMessage, Message, RaftMessage, ReadMessage};
use quorate_core::kv::lease::LeaseCall;
use quorate_core::member::LogInput;

/// The arrival of a message gets a note of its own after this delay.
const LATE: Nanos = 30 * MILLISECOND;
/// A message counts as a copy if it has arrived as often as it was sent, among this many equal ones.
const EQUAL_MAX: usize = 4;

impl Recording {
    pub fn add_sent(&mut self, at: Nanos, envelope: &Envelope) {
        let (from, to) = (words::index(envelope.from), words::index(envelope.to));
        let (topic, text) = self.describe(envelope);
        self.add(at, Lane::Member(from), Kind::Message { to, arrival: None, topic }, text);
        self.sent.push((envelope.clone(), self.notes.len() - 1));
    }

    /// The log half of a member is about to handle this input.
    pub fn add_input(&mut self, input: &LogInput) {
        let LogInput::Peer(envelope) = input else { return };
        let equal = || self.sent.iter().rev().filter(|(sent, _)| sent == envelope).map(|(_, place)| *place);
        let is_due = |place: &usize| matches!(self.notes[*place].kind, Kind::Message { arrival: None, .. });
        let Some(place) = equal().take(EQUAL_MAX).find(is_due).or_else(|| equal().next()) else { return };
        let (now, sent) = (self.now, &mut self.notes[place]);
        let Kind::Message { to, arrival, topic } = sent.kind else { return };
        sent.kind = Kind::Message { to, arrival: arrival.or(Some(now)), topic };
        if arrival.is_some() || now > sent.at + LATE {
            let (name, how) = (Lane::Member(to), if arrival.is_some() { "again" } else { "late" });
            let prefix = format!("{name} receives {how} a message from {}: ", words::seconds(sent.at));
            let text = sent.text.clone().after(&prefix);
            self.add(now, name, Kind::LateMessage(topic), text);
        }
    }

    fn describe(&mut self, envelope: &Envelope) -> (Topic, Text) {
        let (from, notation) = (words::index(envelope.from), Text::from(envelope.to_string()));
        let way = format!("n{} → n{} ", envelope.from, envelope.to);
        let text = match &envelope.message {
            Message::Raft(message) => {
                let (topic, text) = self.describe_raft(envelope, message);
                return (topic, text.after(&way));
            }
            Message::Receipt(_) => return (Topic::Election, notation),
            Message::Digest(_) => return (Topic::Digest, notation),
            Message::Snapshot(_) => return (Topic::Snapshot, notation.with(envelope.to)),
            Message::Read(ReadMessage::Reply { reads, index }) => {
                let (reads, sender) = (words::list(reads), self.standing(from));
                about!([index], "{way}grants read index {index} for {reads} ({sender})").with(envelope.to)
            }
            Message::Forward(ForwardMessage::Request(all)) => {
                notation.with_all(all.iter().map(|of| of.request))
            }
            Message::Forward(ForwardMessage::Rejected { requests, .. }) => {
                notation.with_all(requests.clone())
            }
            Message::Lease(LeaseMessage::Request(calls)) => {
                notation.with_all(calls.iter().filter_map(|(_, call)| match *call {
                    LeaseCall::KeepAlive(lease) => Some(Subject::Renewal(lease)),
                    LeaseCall::TimeToLive(_) => None,
                }))
            }
            Message::Lease(LeaseMessage::Reply(_)) => notation.with(envelope.to),
            _ => notation,
        };
        (Topic::Request, text)
    }

    fn describe_raft(&mut self, envelope: &Envelope, message: &RaftMessage) -> (Topic, Text) {
        let (sender, term) = (self.tracker(words::index(envelope.from)), envelope.term);
        let verb = |granted: bool| if granted { "grants" } else { "denies" };
        let topic = match message {
            RaftMessage::Append { entries, .. } if entries.is_empty() => Topic::Heartbeat,
            RaftMessage::Append { .. } => Topic::Append,
            RaftMessage::Appended { .. } | RaftMessage::AppendRejected { .. } => Topic::Acknowledgement,
            RaftMessage::Heartbeat { .. }
            | RaftMessage::HeartbeatReply { .. }
            | RaftMessage::Fitness(_)
            | RaftMessage::Ping
            | RaftMessage::Pong => Topic::Heartbeat,
            _ => Topic::Election,
        };
        let text: Text = match message {
            RaftMessage::PreVote { end } => {
                format!("requests a pre-vote for term {term}, log ends at {}", words::position(*end)).into()
            }
            RaftMessage::PreVoteReply { granted } => {
                format!("{} its pre-vote in term {term}", verb(*granted)).into()
            }
            RaftMessage::RequestVote { end, .. } => {
                about!([term], "requests a vote for term {term}, log ends at {}", words::position(*end))
            }
            RaftMessage::Vote { granted } => about!([term], "{} its vote in term {term}", verb(*granted)),
            RaftMessage::Append { previous, entries, commit, .. } => {
                let (first, last) = (previous.index.0 + 1, previous.index.0 + entries.len() as u64);
                let sent = if first > last { "no entry".into() } else { words::entries(first, last) };
                Text::from(format!(
                    "sends {sent} after {}, commit index {commit}",
                    words::position(previous.id())
                ))
                .with_all((first <= last).then_some(Subject::entries(first, last)))
            }
            RaftMessage::Appended { matched, .. } => sender.acknowledge(term.0, matched.0),
            RaftMessage::AppendRejected { previous, hint, .. } => {
                let (previous, hint) = (words::position(*previous), words::position(*hint));
                format!("rejects the append after {previous}, and suggests {hint}").into()
            }
            RaftMessage::Heartbeat { commit, round, .. } => {
                format!("heartbeat of term {term}, round {round}, commit index {}", commit.index).into()
            }
            RaftMessage::HeartbeatReply { round } => format!("answers the heartbeat of round {round}").into(),
            RaftMessage::Fitness(_) => "reports its fitness to lead".into(),
            RaftMessage::Ping => "pings".into(),
            RaftMessage::Pong => "answers a ping".into(),
            RaftMessage::TimeoutNow => about!([term], "hands over the leadership of term {term}"),
        };
        (topic, text)
    }
}
