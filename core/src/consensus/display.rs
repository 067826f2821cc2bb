//! Inputs, effects and messages in protocol notation, one line each, for traces and logs.

use super::{
    ConsensusEffect, ConsensusInput, DigestMessage, DigestOf, Envelope, ForwardError, ForwardMessage,
    Installable, LeaseMessage, Message, Proposal, RaftMessage, ReadMessage, Reconfiguration, Role,
    SnapshotMessage, ToStateHalf, WalWork,
};
use crate::storage::Position;
use crate::types::Term;
use core::fmt::{self, Display, Formatter};

/// Longest list that is printed in full. Of longer ones only the ends are printed.
const LISTED_MAX: usize = 8;

/// `[a b c]`, or `[a .. z (n)]` for a long list.
struct List<'a, T>(&'a [T]);

impl<T: Display> Display for List<'_, T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            [first, .., last] if self.0.len() > LISTED_MAX => {
                write!(f, "[{first} .. {last} ({})]", self.0.len())
            }
            items => {
                write!(f, "[")?;
                for (position, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if position == 0 { "" } else { " " })?;
                }
                write!(f, "]")
            }
        }
    }
}

impl Display for Role {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Follower => "follower",
            Self::PreCandidate => "pre-candidate",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        })
    }
}

impl Display for ForwardError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotLeader => "not leader",
            Self::TooMany => "too many",
            Self::Change(error) => return write!(f, "{error:?}"),
        })
    }
}

impl Display for Envelope {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { from, to, term, message } = self;
        write!(f, "n{from} → n{to} ")?;
        match message {
            Message::Raft(message) => message.fmt_at(*term, f),
            Message::Read(ReadMessage::Request(reads)) => write!(f, "ReadIndex@{term} {}", List(reads)),
            Message::Read(ReadMessage::Reply { reads, index }) => {
                write!(f, "ReadIndexReply@{term} {} index={index}", List(reads))
            }
            Message::Read(ReadMessage::Rejected { reads }) => {
                write!(f, "ReadIndexRefused@{term} {}", List(reads))
            }
            Message::Forward(ForwardMessage::Request(proposals)) => {
                write!(
                    f,
                    "Forward@{term} {}",
                    List(&proposals.iter().map(|p| p.request).collect::<alloc::vec::Vec<_>>())
                )
            }
            Message::Lease(LeaseMessage::Request(calls)) => {
                write!(f, "Lease@{term}")?;
                calls.iter().try_for_each(|(id, call)| write!(f, " [{id} {call}]"))
            }
            Message::Lease(LeaseMessage::Reply(answers)) => {
                write!(f, "LeaseReply@{term}")?;
                answers.iter().try_for_each(|(id, time)| match time {
                    Some(time) => write!(f, " [{id} {time}]"),
                    None => write!(f, " [{id} no such lease]"),
                })
            }
            Message::Lease(LeaseMessage::Rejected(ids)) => write!(f, "LeaseRefused@{term} {}", List(ids)),
            Message::Forward(ForwardMessage::Change(Reconfiguration { request, change })) => {
                write!(f, "Forward@{term} [{request}: {change}]")
            }
            Message::Forward(ForwardMessage::Rejected { requests, error }) => {
                write!(f, "ForwardRefused@{term} {} {error}", List(requests))
            }
            Message::Snapshot(SnapshotMessage::Offer(snapshot)) => {
                write!(
                    f,
                    "Offer@{term} snapshot={} through={} revision={}",
                    snapshot.id.number, snapshot.last, snapshot.revision
                )
            }
            Message::Snapshot(SnapshotMessage::Fetch { snapshot, after: None, .. }) => {
                write!(f, "Fetch@{term} snapshot={}", snapshot.number)
            }
            Message::Snapshot(SnapshotMessage::Fetch {
                snapshot,
                after: Some(Position { table, key }),
                ..
            }) => {
                write!(f, "Fetch@{term} snapshot={} after={table:?}/{}", snapshot.number, key.escape_ascii())
            }
            Message::Snapshot(SnapshotMessage::Chunk { snapshot, chunk, .. }) => {
                write!(f, "Chunk@{term} snapshot={} of {} bytes", snapshot.number, chunk.body.len())
            }
            Message::Snapshot(SnapshotMessage::Over { snapshot }) => {
                write!(f, "Over@{term} snapshot={}", snapshot.number)
            }
            Message::Snapshot(SnapshotMessage::Gone { snapshot }) => {
                write!(f, "Gone@{term} snapshot={}", snapshot.number)
            }
            Message::Snapshot(SnapshotMessage::Want { first }) => write!(f, "Want@{term} first={first}"),
            Message::Snapshot(SnapshotMessage::Lost { released }) => {
                write!(f, "Lost@{term} released={released}")
            }
            Message::Snapshot(SnapshotMessage::Damaged { snapshot }) => {
                write!(f, "Damaged@{term} snapshot={}", snapshot.number)
            }
            Message::Receipt(receipt) => write!(f, "Receipt@{term} {receipt}"),
            Message::Digest(message) => write!(f, "Digest@{term} {message}"),
        }
    }
}

impl Display for DigestMessage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Is { of, digest } => write!(f, "{of} is {digest:032x}"),
            Self::Take { revision } => write!(f, "take that of the keys at revision {revision}"),
        }
    }
}

impl Display for DigestOf {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(index) => write!(f, "log through {index}"),
            Self::Keys { revision, compacted } => write!(f, "keys from {compacted} through {revision}"),
        }
    }
}

impl RaftMessage {
    fn fmt_at(&self, term: Term, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::PreVote { end } => write!(f, "PreVote@{term} end={end}"),
            Self::PreVoteReply { granted } => write!(f, "PreVoteReply@{term} granted={granted}"),
            Self::RequestVote { end, transfer } => {
                write!(f, "RequestVote@{term} end={end}{}", if *transfer { " transfer" } else { "" })
            }
            Self::Vote { granted } => write!(f, "Vote@{term} granted={granted}"),
            Self::Append { previous, entries, commit, round } => {
                write!(f, "Append@{term} after={previous} {} commit={commit} round={round}", List(entries))
            }
            Self::Appended { matched, round } => write!(f, "Appended@{term} matched={matched} round={round}"),
            Self::AppendRejected { previous, hint, .. } => {
                write!(f, "AppendRejected@{term} after={previous} hint={hint}")
            }
            Self::Heartbeat { commit, round, .. } => {
                write!(f, "Heartbeat@{term} commit={} round={round}", commit.index)
            }
            Self::HeartbeatReply { round } => write!(f, "HeartbeatReply@{term} round={round}"),
            Self::TimeoutNow => write!(f, "TimeoutNow@{term}"),
            Self::Fitness(of) => {
                write!(f, "Fitness@{term} priority={} able={} room={:?}", of.priority, of.is_able, of.room)
            }
            Self::Ping => write!(f, "Ping@{term}"),
            Self::Pong => write!(f, "Pong@{term}"),
        }
    }
}

impl Display for ConsensusInput {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wake => write!(f, "wake"),
            Self::Receive(envelope) => write!(f, "{envelope}"),
            Self::PeerClosed(peer) => write!(f, "connection from n{peer} closed"),
            Self::Propose(Proposal { request, .. }, _) => write!(f, "propose [{request}]"),
            Self::Reconfigure(Reconfiguration { request, change }, _) => write!(f, "{change} [{request}]"),
            Self::Members(history) => write!(f, "{history}"),
            Self::Read(read) => write!(f, "read {read}"),
            Self::Durable(number) => write!(f, "durable {number}"),
            Self::LogRead { segment, bytes, .. } => {
                write!(f, "log read from segment {segment}, {} bytes", bytes.len())
            }
            Self::Applied(index) => write!(f, "applied {index}"),
            Self::StateSynced(index) => write!(f, "state synced {index}"),
            Self::SnapshotEnded(peer) => write!(f, "snapshot to n{peer} ended"),
            Self::Install(Installable { last, state, .. }) => {
                write!(f, "install state {state} through {last}")
            }
            Self::AskForState { first } => write!(f, "ask for a state for a log from {first} on"),
            Self::Purge => write!(f, "purge the log"),
            Self::DiskFailed => write!(f, "disk failed"),
            Self::Transfer(target) => write!(f, "transfer to n{target}"),
            Self::Lease { to, .. } => write!(f, "send n{to} a message about leases"),
        }
    }
}

impl Display for ConsensusEffect {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wal(WalWork::Read { segment, .. }) => write!(f, "read log in segment {segment}"),
            Self::Wal(work) => write!(f, "{work}"),
            Self::Send(envelope) => write!(f, "{envelope}"),
            Self::State(ToStateHalf::Apply { entries, .. }) => write!(f, "committed {}", List(entries)),
            Self::State(ToStateHalf::Digest { from, .. }) => write!(f, "n{from} sends a digest"),
            Self::State(message) => write!(f, "{message}"),
            Self::ReadReady(read, index) => write!(f, "read {read} ready at {index}"),
            Self::RejectRead(read, error) => write!(f, "refuse read {read}: {error:?}"),
            Self::Reject(request, _, error) => write!(f, "refuse {request}: {error:?}"),
            Self::RoleChanged { term, role, leader: Some(leader) } if *role == Role::Follower => {
                write!(f, "became follower(n{leader})@{term}")
            }
            Self::RoleChanged { term, role, .. } => write!(f, "became {role}@{term}"),
            Self::GivingUp(trouble) => write!(f, "giving up the lead: {trouble}"),
            Self::Yielding { to } => write!(f, "yielding to n{to}"),
            Self::Lease { from, .. } => write!(f, "n{from} sends a message about leases"),
            Self::LogDamaged { segment, through } => {
                write!(f, "segment {segment} is damaged: sync the state through {through}")
            }
            Self::OutdatedLeader { peer } => {
                write!(f, "n{peer} shows that the leader lacks committed entries")
            }
            Self::WentBack { peer } => write!(f, "n{peer} shows that this member has left the history"),
            Self::LostEntries(entry) => write!(f, "acknowledged entry {} is missing", entry.index),
            Self::InvalidMessage { peer, reason } => write!(f, "invalid message from n{peer}: {reason}"),
        }
    }
}
