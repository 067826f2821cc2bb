//! Decides which processes may act as members.
//!
//! A member's votes and acknowledgements are promises, and its data directory keeps them. A process that has
//! lost that data, or that runs on a copy of the data while the member also runs, must not act under the
//! member's id. Each member checks every peer process it connects to or accepts a connection from. The check
//! uses the identity that the process claims, the replicated list of members, and earlier connections.

pub(crate) mod addresses;
mod own_log;
mod roster;

use crate::types::{ClusterId, Incarnation, LogId, MemberId, Monotonic};
pub use addresses::Addresses;
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;
pub use own_log::OwnLog;
pub use roster::{Announced, ClusterMember, ClusterMembers, Roster};
use serde::{Deserialize, Serialize};

/// Maximum number of members whose last process is remembered. No cluster has nearly as many.
pub const MEMBERS_SEEN_MAX: usize = 64;
/// Maximum number of connections per member: four, plus those whose end has not been noticed yet.
pub const MEMBER_CONNECTIONS_MAX: usize = 16;

/// The error of a removed member, with etcd's text.
pub const REMOVED: &str = "the member has been permanently removed from the cluster";

/// The traffic of a connection. Control messages never wait behind bulk messages.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the description of the type explains its variants")]
pub enum Channel {
    Control,
    Bulk,
}

/// The cluster, member, release of Quorate and incarnation that a process claims.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the description of the type explains its fields")]
pub struct PeerIdentity {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub release: String,
    pub incarnation: Incarnation,
    /// A random number that tells apart two processes that were started from copies of one directory.
    pub process: u64,
    /// The data directory holds no entry from a leader. A wiped member stays fresh, however often it is
    /// restarted.
    pub fresh: bool,
    /// See [`OwnLog::proven`].
    pub log_end: LogId,
}

/// Why a process may not act as a member.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the texts explain the variants")]
pub enum AdmissionError {
    /// The member was removed from the cluster.
    #[error("{REMOVED}")]
    Removed,
    /// The process founds its own cluster, at the address of a member that was added to this one.
    #[error(
        "cluster ID mismatch: {} is member {member} of the running cluster {ours}, but was started \
         with --initial-cluster-state=new, which creates the new cluster {theirs}. Delete its \
         data directory, which has no data yet, and start it with \
         --initial-cluster-state=existing",
        peer_urls.join(",")
    )]
    Founder { member: MemberId, ours: ClusterId, theirs: ClusterId, peer_urls: Vec<String> },
    #[error(
        "cluster ID mismatch: member {member} belongs to cluster {theirs}, but this member belongs \
         to cluster {ours}; --initial-cluster-token and --initial-cluster must be equal on all \
         members. In a restored cluster, restore all members from the same snapshot, and replace a \
         member that has lost its data"
    )]
    OtherCluster { member: MemberId, ours: ClusterId, theirs: ClusterId },
    /// A surviving member has founded this cluster with the data of an earlier cluster, to which the checked
    /// process still belongs. The process gets the error for a removed member.
    #[error(
        "member {member} of cluster {theirs} was left behind: another member has continued alone as \
         cluster {ours}"
    )]
    LeftBehind { member: MemberId, ours: ClusterId, theirs: ClusterId },
    /// The process uses the id of the member that checks it.
    #[error(
        "member {0} received a connection from a process with the same member ID; give every \
         member its own --name and --initial-advertise-peer-urls"
    )]
    OwnId(MemberId),
    /// The member has run before, and this process has none of its data.
    #[error(
        "member {0} has run before, but its data directory is empty now, so its votes and \
         acknowledged log entries are lost. Restore the data directory, or run `quorate member \
         remove {0}` and `quorate member add`, and start the member with the flags that this \
         prints"
    )]
    Wiped(MemberId),
    /// Another process of the member is connected and answers.
    #[error("another process is already connected as member {0}; stop one of them")]
    Cloned(MemberId),
    /// The log of the process lacks entries that the member has confirmed.
    #[error(
        "member {member} runs on an old copy of its data directory: its log ends at entry {}, and \
         entries that it has acknowledged are missing. Restore the newest data directory, or run \
         `quorate member remove {member}` and `quorate member add`, and start the member with an \
         empty data directory (and an empty --wal-dir)",
        log_end.index
    )]
    OldCopy { member: MemberId, log_end: LogId },
    /// The member was already seen in a later incarnation.
    #[error(
        "member {member} runs on an old copy of its data directory (incarnation {incarnation}, but \
         incarnation {seen} was already seen); restore the newest copy, or replace the member"
    )]
    OldIncarnation { member: MemberId, seen: Incarnation, incarnation: Incarnation },
    #[error("too many members: {MEMBERS_SEEN_MAX} are already connected")]
    TooManyMembers,
    #[error("too many connections of member {0}: {MEMBER_CONNECTIONS_MAX} are already open")]
    TooManyConnections(MemberId),
}

impl AdmissionError {
    /// Whether the process must end, because it can never be accepted with its current data.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        matches!(self, Self::Removed | Self::Founder { .. } | Self::LeftBehind { .. } | Self::Wiped(_))
    }
}

/// The cluster that a process claims.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cluster {
    Ours,
    Other,
    /// A different cluster. The process runs at the address of a member that was added to this cluster and
    /// has never run.
    OtherAtOurAddress,
}

/// The process that was last connected as the same member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Earlier {
    None,
    /// The earlier process is the one being checked.
    Same,
    Answers,
    /// The earlier process is gone and had an earlier incarnation.
    Before,
    /// The earlier process is gone and had the same or a later incarnation.
    After,
}

/// Everything that a verdict depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Facts {
    cluster: Cluster,
    is_removed: bool,
    has_own_id: bool,
    has_started: bool,
    is_fresh: bool,
    lacks_confirmed: bool,
    earlier: Earlier,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Accepted,
    Founder,
    OtherCluster,
    LeftBehind,
    Removed,
    OwnId,
    Wiped,
    Cloned,
    OldCopy,
    OldIncarnation,
}

impl Facts {
    /// The decision table: the first matching line counts.
    fn verdict(self) -> Verdict {
        match self {
            // A process with data may be left over from an earlier cluster at the same address.
            Self { cluster: Cluster::OtherAtOurAddress, is_fresh: true, .. } => Verdict::Founder,
            // Member ids are never reused. So if this cluster lists the id as removed, this cluster was
            // founded with the data of the process's cluster.
            Self { cluster: Cluster::Other | Cluster::OtherAtOurAddress, is_removed: true, .. } => {
                Verdict::LeftBehind
            }
            Self { cluster: Cluster::Other | Cluster::OtherAtOurAddress, .. } => Verdict::OtherCluster,
            Self { is_removed: true, .. } => Verdict::Removed,
            Self { has_own_id: true, .. } => Verdict::OwnId,
            // A new member stays accepted while the cluster learns that it has started.
            Self { earlier: Earlier::Same, lacks_confirmed: false, .. } => Verdict::Accepted,
            Self { is_fresh: true, has_started: true, .. } => Verdict::Wiped,
            Self { earlier: Earlier::Answers, .. } => Verdict::Cloned,
            // The earlier process had a log, at least the bootstrap entries. This process has no entry from a
            // leader and no later incarnation, so the data was wiped.
            Self { is_fresh: true, earlier: Earlier::After, .. } => Verdict::Wiped,
            Self { lacks_confirmed: true, .. } => Verdict::OldCopy,
            Self { earlier: Earlier::After, .. } => Verdict::OldIncarnation,
            Self { earlier: Earlier::None | Earlier::Before, .. } => Verdict::Accepted,
        }
    }
}

/// Remembers the processes that have acted as other members, and decides about the next one.
#[derive(Debug)]
pub struct Admission {
    cluster: ClusterId,
    member: MemberId,
    /// A process that was silent for longer counts as gone.
    silence: Duration,
    /// Bounded by [`MEMBERS_SEEN_MAX`].
    seen: BTreeMap<MemberId, Seen>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    incarnation: Incarnation,
    process: u64,
    connections: usize,
    /// How many of them carry control messages.
    control_connections: usize,
    heard: Monotonic,
}

impl Seen {
    fn new(peer: &PeerIdentity, now: Monotonic) -> Self {
        Self { incarnation: peer.incarnation, process: peer.process, heard: now, ..Self::default() }
    }
}

impl Admission {
    /// A process that was silent for longer than `silence` may be replaced by another.
    #[must_use]
    pub const fn new(cluster: ClusterId, member: MemberId, silence: Duration) -> Self {
        Self { cluster, member, silence, seen: BTreeMap::new() }
    }

    /// Checks a process by the identity and the addresses that it claims.
    ///
    /// # Errors
    /// Why the process may not act as that member.
    pub fn check(
        &self,
        peer: &PeerIdentity,
        peer_urls: &[String],
        roster: &Roster,
        now: Monotonic,
    ) -> Result<(), AdmissionError> {
        let (member, ours, theirs) = (peer.member, self.cluster, peer.cluster);
        let seen = self.seen.get(&member);
        let awaited = roster.awaited_at(peer_urls);
        let facts = Facts {
            cluster: match awaited {
                _ if ours == theirs => Cluster::Ours,
                None => Cluster::Other,
                Some(_) => Cluster::OtherAtOurAddress,
            },
            is_removed: roster.removed.contains(&member),
            has_own_id: member == self.member,
            has_started: roster.has_started(member),
            is_fresh: peer.fresh,
            lacks_confirmed: roster.lacks_confirmed(member, peer.log_end),
            earlier: match seen {
                None => Earlier::None,
                Some(seen) if seen.process == peer.process => Earlier::Same,
                Some(seen) if seen.connections > 0 && now.since(seen.heard) < self.silence => {
                    Earlier::Answers
                }
                Some(seen) if seen.incarnation < peer.incarnation => Earlier::Before,
                Some(_) => Earlier::After,
            },
        };
        Err(match facts.verdict() {
            Verdict::Accepted => return self.find_room(member),
            Verdict::Founder => AdmissionError::Founder {
                member: awaited.unwrap_or(member),
                ours,
                theirs,
                peer_urls: peer_urls.to_vec(),
            },
            Verdict::OtherCluster => AdmissionError::OtherCluster { member, ours, theirs },
            Verdict::LeftBehind => AdmissionError::LeftBehind { member, ours, theirs },
            Verdict::Removed => AdmissionError::Removed,
            Verdict::OwnId => AdmissionError::OwnId(member),
            Verdict::Wiped => AdmissionError::Wiped(member),
            Verdict::Cloned => AdmissionError::Cloned(member),
            Verdict::OldCopy => AdmissionError::OldCopy { member, log_end: peer.log_end },
            Verdict::OldIncarnation => AdmissionError::OldIncarnation {
                member,
                seen: seen.map_or(peer.incarnation, |seen| seen.incarnation),
                incarnation: peer.incarnation,
            },
        })
    }

    fn find_room(&self, member: MemberId) -> Result<(), AdmissionError> {
        match self.seen.get(&member) {
            Some(seen) if seen.connections >= MEMBER_CONNECTIONS_MAX => {
                Err(AdmissionError::TooManyConnections(member))
            }
            None if self.seen.len() >= MEMBERS_SEEN_MAX
                && self.seen.values().all(|seen| seen.connections > 0) =>
            {
                Err(AdmissionError::TooManyMembers)
            }
            _ => Ok(()),
        }
    }

    /// Records a new connection of an accepted process. If the table is full, forgets the disconnected member
    /// that has been silent for longest.
    pub fn opened(&mut self, peer: &PeerIdentity, channel: Channel, now: Monotonic) {
        if self.seen.len() >= MEMBERS_SEEN_MAX && !self.seen.contains_key(&peer.member) {
            let longest_gone =
                self.seen.iter().filter(|(_, seen)| seen.connections == 0).min_by_key(|(_, seen)| seen.heard);
            if let Some(member) = longest_gone.map(|(member, _)| *member) {
                self.seen.remove(&member);
            }
        }
        let seen = self.seen.entry(peer.member).or_insert_with(|| Seen::new(peer, now));
        if seen.process != peer.process {
            *seen = Seen::new(peer, now);
        }
        seen.connections += 1;
        seen.control_connections += usize::from(channel == Channel::Control);
        seen.heard = now;
    }

    /// Records a sign of life.
    pub fn heard(&mut self, peer: &PeerIdentity, now: Monotonic) {
        if let Some(seen) = self.seen.get_mut(&peer.member).filter(|seen| seen.process == peer.process) {
            seen.heard = now;
        }
    }

    /// Whether the newest process of a member has a control connection.
    #[must_use]
    pub fn is_connected(&self, member: MemberId) -> bool {
        self.seen.get(&member).is_some_and(|seen| seen.control_connections > 0)
    }

    /// Records the end of a connection. Returns whether the member is gone: whether this was the last control
    /// connection of its newest process.
    pub fn closed(&mut self, peer: &PeerIdentity, channel: Channel) -> bool {
        let Some(seen) = self.seen.get_mut(&peer.member).filter(|seen| seen.process == peer.process) else {
            return false;
        };
        seen.connections = seen.connections.saturating_sub(1);
        if channel == Channel::Bulk {
            return false;
        }
        seen.control_connections = seen.control_connections.saturating_sub(1);
        seen.control_connections == 0
    }
}

#[cfg(test)]
mod tests;
