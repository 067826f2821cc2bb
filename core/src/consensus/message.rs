//! Messages between members, one enum per concern. All enums are append-only: variant numbers are on the
//! wire.

use super::{DigestMessage, Fitness, Proposal, Reconfiguration};
use crate::history::{Mark, Outline, Receipts};
use crate::kv::lease::{LeaseCall, LeaseTime};
use crate::storage::Position;
use crate::types::entry::{ChangeError, Configuration, ENTRY_OVERHEAD_BYTES, Entry};
use crate::types::{LogId, LogIndex, MemberId, ReadId, RequestId, Revision, SnapshotId, Term};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// An addressed message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// The sender.
    pub from: MemberId,
    /// The receiver. Any other member drops the message as invalid.
    pub to: MemberId,
    /// The sender's term. A pre-vote, and a reply that grants it, have the term asked about.
    pub term: Term,
    /// The content.
    pub message: Message,
}

/// All concerns. A new concern gets a new variant.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::From)]
pub enum Message {
    /// Elections and replication.
    Raft(RaftMessage),
    /// Linearizable reads at a follower.
    Read(ReadMessage),
    /// Proposals at a follower.
    Forward(ForwardMessage),
    /// Keepalives and queries for the leader's lease clock.
    Lease(LeaseMessage),
    /// The transfer of a whole state.
    Snapshot(SnapshotMessage),
    /// The comparison of states.
    Digest(DigestMessage),
    /// The receiver's [receipt](Receipts), around a campaign, or for a leader that may lack it. Valid in any term.
    Receipt(Mark),
}

/// Elections and replication.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RaftMessage {
    /// Asks whether the receiver would vote for the sender in this term. Changes no state (Raft thesis §9.6).
    PreVote {
        /// The last entry in the sender's log.
        end: LogId,
    },
    /// The reply to `PreVote`. It promises nothing.
    PreVoteReply {
        /// Whether the sender would vote.
        granted: bool,
    },
    /// A candidate asks for the receiver's vote in this term (Raft §5.2).
    RequestVote {
        /// The last entry in the sender's log.
        end: LogId,
        /// The leader itself asked for this campaign, so the receiver votes although the leader is live.
        transfer: bool,
    },
    /// The reply to `RequestVote`. It leaves only once the vote is durable (Raft §5.2).
    Vote {
        /// Whether the sender's one vote in this term goes to the receiver.
        granted: bool,
    },
    /// The leader sends entries (Raft §5.3).
    Append {
        /// The entry before `entries`. The receiver's log must have it.
        previous: Mark,
        /// Empty to announce a commit, or to find out where the logs agree.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: LogIndex,
        /// The newest read round at the time of sending.
        round: u64,
    },
    /// The acknowledgement of one or more appends.
    Appended {
        /// The sender's log durably agrees with the leader's through this entry.
        matched: LogIndex,
        /// The newest read round in these appends.
        round: u64,
    },
    /// The sender's log lacks the entry before an append.
    AppendRejected {
        /// The missing entry, as the append named it.
        previous: LogId,
        /// The sender's guess at the last entry that agrees.
        hint: LogId,
        /// The read round in the append.
        round: u64,
    },
    /// The leader's sign of life.
    Heartbeat {
        /// The last committed entry that the receiver has acknowledged in this term.
        commit: Mark,
        /// Those of all members, once in each heartbeat interval. Empty in a heartbeat for a read round.
        receipts: Receipts,
        /// The newest read round at the time of sending.
        round: u64,
        /// All members that the sender hears agree durably through this entry, so none of them needs the log
        /// up to there from another member.
        replicated: LogIndex,
    },
    /// The follower's sign of life.
    HeartbeatReply {
        /// Confirms the leader for the reads of this round and of earlier ones.
        round: u64,
    },
    /// Start a campaign now (leadership transfer, Raft thesis §3.10).
    TimeoutNow,
    /// A follower's report, after a heartbeat.
    Fitness(Fitness),
    /// From the leader, a request for `Fitness`. From a follower, a request for `Pong`.
    Ping,
    /// Shows that two followers reach each other.
    Pong,
}

/// Linearizable reads that a follower received (ReadIndex, Raft thesis §6.4).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ReadMessage {
    /// Each read has a new id.
    Request(Vec<ReadId>),
    /// A quorum has confirmed the leader for some reads.
    Reply {
        /// Ids from the receiver's requests.
        reads: Vec<ReadId>,
        /// Any state that is applied through this entry may serve the reads.
        index: LogIndex,
    },
    /// The sender cannot confirm these reads. They may be sent again under new ids.
    Rejected {
        /// Ids from the receiver's requests.
        reads: Vec<ReadId>,
    },
}

/// Proposals that a follower received.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ForwardMessage {
    /// Only the leader of the envelope's term appends these, each once.
    Request(Vec<Proposal>),
    /// The leader did not append these.
    Rejected {
        /// Ids of the receiver's proposals or membership changes.
        requests: Vec<RequestId>,
        /// The reason, which is the same for all of them.
        error: ForwardError,
    },
    /// A membership change, handled like a proposal.
    Change(Reconfiguration),
}

/// Calls from other members to the leader's lease clock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LeaseMessage {
    /// Each call has a new id, which no read has either.
    Request(Vec<(ReadId, LeaseCall)>),
    /// `None`: the lease does not exist.
    Reply(Vec<(ReadId, Option<LeaseTime>)>),
    /// The sender cannot serve these calls. They may be sent again under new ids.
    Rejected(Vec<ReadId>),
}

/// Why a leader rejected a forwarded proposal. Nothing was appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ForwardError {
    /// The receiver of the proposal does not lead in its term.
    NotLeader,
    /// The leader has reached a limit, such as that of unapplied entries.
    TooMany,
    /// The membership change is not allowed.
    Change(ChangeError),
}

/// Messages about a snapshot. Each names its snapshot and is ignored for any other.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SnapshotMessage {
    /// The state that the receiver needs. Repeated until the transfer ends, as a sign of life.
    Offer(Box<Snapshot>),
    /// The receiver of a snapshot reports its progress, and asks for more rows.
    Fetch {
        /// The id from the offer.
        snapshot: SnapshotId,
        /// With a new number, all rows after `after` are sent. With the current one, sending continues.
        run: u64,
        /// All rows through this one are stored; `None`: no rows.
        after: Option<Position>,
    },
    /// The chunks of a run arrive in order on one connection, so a gap shows that some were lost. Nothing is
    /// sent again before that. A chunk without rows tells a waiting receiver how far the sender is.
    Chunk {
        /// The id from the offer.
        snapshot: SnapshotId,
        /// The number from the `Fetch` that began this run.
        run: u64,
        /// The next rows of the run.
        chunk: Chunk,
    },
    /// The snapshot is installed or not needed. Ends the transfer.
    Over {
        /// The id from the offer.
        snapshot: SnapshotId,
    },
    /// The sender no longer has the snapshot.
    Gone {
        /// The id from the offer.
        snapshot: SnapshotId,
    },
    /// The sender's own state has diverged, and it asks for the receiver's.
    Want {
        /// A log from this entry on must be applicable to that state.
        first: LogIndex,
    },
    /// The sender has lost its state and knows no leader. It asks for a state that has applied `released`.
    Lost {
        /// The entry after which the sender's log continues. It is committed.
        released: LogId,
    },
    /// All chunks were intact, but the state in them is not. Its owner drops the snapshot and checks its keys.
    Damaged {
        /// The id from the offer.
        snapshot: SnapshotId,
    },
}

/// Describes a snapshot. The receiver compares this with the received state before installing it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Snapshot {
    /// Named by every later message of the transfer.
    pub id: SnapshotId,
    /// The last entry applied to the state.
    pub last: LogId,
    /// The divergence chain at that entry.
    pub digest: u128,
    /// The revision of the keys at `last`.
    pub revision: Revision,
    /// The oldest readable revision at `last`.
    pub compact_revision: Revision,
    /// The configuration at `last`, with both halves if it is joint.
    pub configuration: Configuration,
    /// Ends with `last`.
    pub history: Outline,
    /// The approximate disk space that the state needs.
    pub bytes: u64,
}

/// Consecutive rows, see [`crate::member::Rows`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Chunk {
    /// The encoded rows.
    pub body: Bytes,
    /// CRC-32C of the body, made when it was read from the sender's store. It is checked before the rows
    /// enter the receiver's.
    pub checksum: u32,
}

/// A member's role in its term.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Role {
    /// Accepts entries from a leader. Learners have this role, too.
    Follower,
    /// Asks for pre-votes, without a new term (Raft thesis §9.6).
    PreCandidate,
    /// Has voted for itself, and asks for votes (Raft §5.2).
    Candidate,
    /// Has the votes of a quorum.
    Leader,
}

impl Envelope {
    /// Approximate size in memory.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let body: usize = match &self.message {
            Message::Raft(RaftMessage::Append { entries, .. }) => entries.iter().map(Entry::bytes).sum(),
            Message::Forward(ForwardMessage::Request(proposals)) => {
                proposals.iter().map(|proposal| proposal.command.len() + ENTRY_OVERHEAD_BYTES).sum()
            }
            Message::Snapshot(SnapshotMessage::Chunk { chunk, .. }) => chunk.body.len(),
            _ => 0,
        };
        ENTRY_OVERHEAD_BYTES + body
    }
}

impl Message {
    /// Whether the message may be large. Large messages have their own connection, so that heartbeats and
    /// votes never wait for them.
    #[must_use]
    pub const fn is_bulk(&self) -> bool {
        matches!(
            self,
            Self::Raft(RaftMessage::Append { .. })
                | Self::Forward(ForwardMessage::Request(_))
                | Self::Snapshot(SnapshotMessage::Chunk { .. })
        )
    }

    /// Whether the sender has voted, acknowledged or led. A process serves no client before it has done so.
    #[must_use]
    pub const fn takes_part(&self) -> bool {
        matches!(
            self,
            Self::Raft(
                RaftMessage::RequestVote { .. }
                    | RaftMessage::Vote { granted: true }
                    | RaftMessage::Append { .. }
                    | RaftMessage::Appended { .. }
            )
        )
    }

    /// Whether the receiver may legitimately not know the sender: the message answers one from before a
    /// truncation removed the sender, or goes to all members of a configuration that the receiver may not
    /// have.
    pub(super) const fn may_come_from_unknown(&self) -> bool {
        match self {
            Self::Raft(message) => matches!(
                message,
                RaftMessage::PreVoteReply { .. }
                    | RaftMessage::Vote { .. }
                    | RaftMessage::Appended { .. }
                    | RaftMessage::AppendRejected { .. }
                    | RaftMessage::HeartbeatReply { .. }
                    | RaftMessage::Fitness(_)
                    | RaftMessage::Ping
                    | RaftMessage::Pong
                    | RaftMessage::PreVote { .. }
                    | RaftMessage::RequestVote { .. }
            ),
            Self::Read(message) => !matches!(message, ReadMessage::Request(_)),
            Self::Forward(message) => matches!(message, ForwardMessage::Rejected { .. }),
            Self::Lease(message) => !matches!(message, LeaseMessage::Request(_)),
            Self::Snapshot(message) => {
                matches!(
                    message,
                    SnapshotMessage::Fetch { .. }
                        | SnapshotMessage::Over { .. }
                        | SnapshotMessage::Lost { .. }
                        | SnapshotMessage::Damaged { .. }
                )
            }
            Self::Digest(_) | Self::Receipt(_) => true,
        }
    }

    /// Whether the message is one that members send without a leader, and only if they have a state.
    pub(super) const fn proves_a_state(&self) -> bool {
        matches!(
            self,
            Self::Raft(RaftMessage::PreVote { .. } | RaftMessage::RequestVote { .. }) | Self::Digest(_)
        )
    }

    /// The highest log index in the message; 0 if it has none.
    pub(super) fn highest_index(&self) -> LogIndex {
        match self {
            Self::Raft(message) => message.highest_index(),
            Self::Read(ReadMessage::Reply { index, .. }) => *index,
            Self::Snapshot(message) => message.highest_index(),
            Self::Digest(message) => message.highest_index(),
            Self::Receipt(receipt) => receipt.index,
            Self::Read(ReadMessage::Request(_) | ReadMessage::Rejected { .. })
            | Self::Forward(_)
            | Self::Lease(_) => LogIndex(0),
        }
    }
}

impl RaftMessage {
    fn highest_index(&self) -> LogIndex {
        match self {
            Self::PreVote { end } | Self::RequestVote { end, .. } => end.index,
            Self::Append { previous, entries, commit, .. } => {
                LogIndex(previous.index.0.saturating_add(entries.len() as u64)).max(*commit)
            }
            Self::Appended { matched, .. } => *matched,
            Self::AppendRejected { previous, hint, .. } => previous.index.max(hint.index),
            Self::Heartbeat { commit, receipts, replicated, .. } => receipts
                .iter()
                .map(|(_, receipt)| receipt.index)
                .fold(commit.index.max(*replicated), LogIndex::max),
            Self::PreVoteReply { .. }
            | Self::Vote { .. }
            | Self::HeartbeatReply { .. }
            | Self::Fitness(_)
            | Self::Ping
            | Self::Pong
            | Self::TimeoutNow => LogIndex(0),
        }
    }
}

impl SnapshotMessage {
    /// The last entry that the message refers to.
    fn highest_index(&self) -> LogIndex {
        match self {
            Self::Offer(snapshot) => snapshot.last.index,
            Self::Want { first } => *first,
            Self::Lost { released } => released.index,
            Self::Fetch { .. }
            | Self::Chunk { .. }
            | Self::Over { .. }
            | Self::Gone { .. }
            | Self::Damaged { .. } => LogIndex(0),
        }
    }
}
