//! The replicated log's entries and configurations.

mod change;

pub use change::{ChangeError, MemberHistory, MembershipChange};

use crate::types::{LogId, MemberId, RequestId};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use bytes::Bytes;
use core::fmt::{self, Display, Formatter};
use serde::{Deserialize, Serialize};

/// One position of the replicated log (Raft §5.3).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// Two entries with the same id are equal on all members, unless disks went back in time: see [`crate::history`].
    pub id: LogId,
    /// Applied once the entry is committed.
    pub payload: Payload,
}

/// The content of an entry. Append-only: the variant numbers are on disk and on the wire.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Payload {
    /// Changes nothing. Imported logs have such entries, and those of 0.1.0-rc.1 begin each term with one.
    Empty,
    /// A change of the state machine.
    Command {
        /// Lets the member that received the request find its waiting client.
        request: RequestId,
        /// The encoded [`crate::command::Command`].
        command: Bytes,
    },
    /// A new list of members. It applies as soon as it is in the log, committed or not.
    Configuration {
        /// The request for the change. `None` for the first members of a cluster and for the end of a joint
        /// configuration.
        request: Option<RequestId>,
        /// All members after the change, not only the difference.
        configuration: Configuration,
    },
    /// A leader's first entry in its term. Committing it commits all earlier entries (Raft §5.4.2, §8). The number is
    /// random for each process, so that a term that is led twice has different [chains](crate::history::Chain).
    Begin(u64),
}

/// The assumed size of an entry without its command.
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 64;

impl Entry {
    /// The size that counts for every limit.
    #[must_use]
    pub fn bytes(&self) -> usize {
        ENTRY_OVERHEAD_BYTES
            + match &self.payload {
                Payload::Empty | Payload::Begin(_) => 0,
                Payload::Command { command, .. } => command.len(),
                Payload::Configuration { configuration, .. } => configuration
                    .peer_urls
                    .values()
                    .flatten()
                    .map(|url| ENTRY_OVERHEAD_BYTES + url.len())
                    .sum(),
            }
    }
}

impl Payload {
    /// The request that this entry carries out. The member that received the request responds after applying
    /// the entry.
    #[must_use]
    pub const fn request(&self) -> Option<RequestId> {
        match self {
            Self::Empty | Self::Begin(_) => None,
            Self::Command { request, .. } => Some(*request),
            Self::Configuration { request, .. } => *request,
        }
    }
}

/// The members of the cluster. If `outgoing` is not empty, this is a joint configuration (Raft §6), which
/// needs a quorum of `voters` and one of `outgoing`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Configuration {
    /// In a joint configuration, the voters after the change.
    pub voters: BTreeSet<MemberId>,
    /// In a joint configuration, all voters before the change.
    pub outgoing: BTreeSet<MemberId>,
    /// Members that receive the log, but count for no quorum.
    pub learners: BTreeSet<MemberId>,
    /// The peer URLs of each voter and learner.
    pub peer_urls: BTreeMap<MemberId, Vec<String>>,
}

impl Configuration {
    /// Whether the member votes, in either half of a joint configuration.
    #[must_use]
    pub fn is_voter(&self, member: MemberId) -> bool {
        self.voters.contains(&member) || self.outgoing.contains(&member)
    }

    /// Whether the member is a voter or a learner.
    #[must_use]
    pub fn contains(&self, member: MemberId) -> bool {
        self.is_voter(member) || self.learners.contains(&member)
    }

    /// Voters of both halves and learners, each once, in the order of their ids.
    #[must_use]
    pub fn members(&self) -> Vec<MemberId> {
        let mut members: Vec<_> =
            self.voters.iter().chain(&self.outgoing).chain(&self.learners).copied().collect();
        members.sort_unstable();
        members.dedup();
        members
    }
}

impl Display for Entry {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.id)?;
        if matches!(self.payload, Payload::Configuration { .. }) {
            write!(f, ":configuration")?;
        }
        match self.payload.request() {
            Some(RequestId { member, sequence, .. }) => write!(f, ":n{member}#{sequence}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_listed_once() {
        let ids = |ids: &[u64]| ids.iter().copied().map(MemberId).collect();
        let joint = Configuration {
            voters: ids(&[1, 2]),
            outgoing: ids(&[2, 3]),
            learners: ids(&[9]),
            ..Configuration::default()
        };
        assert_eq!(joint.members(), [1, 2, 3, 9].map(MemberId));
        assert!(joint.is_voter(MemberId(3)) && !joint.is_voter(MemberId(9)) && joint.contains(MemberId(9)));
    }
}
