//! Decides which processes may act as members.
//!
//! A member's votes and acknowledgements are promises, and its data directory keeps them. A process that has
//! lost that data, or that runs on a copy of the data while the member also runs, must not act under the
//! member's id. Each member checks every peer process it connects to or accepts a connection from. The check
//! uses the identity that the process claims, the replicated list of members, and earlier connections. An old
//! copy of the data is admitted, and then stops at its receipt: see [`crate::history::Receipts`].

pub(crate) mod addresses;
mod dismissal;
mod roster;

use super::lineage::Fork;
use crate::consensus::Message;
use crate::history::{Relation, compare};
use crate::types::{ClusterId, Incarnation, LineageId, LogId, MemberId, Monotonic};
pub use addresses::Addresses;
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;
pub use dismissal::Dismissal;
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
pub enum Channel {
    /// Small messages, such as heartbeats and votes.
    Control,
    /// Messages that may be large, see [`Message::is_bulk`].
    Bulk,
}

/// The claims of a process about itself.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PeerIdentity {
    /// The cluster that its data directory belongs to.
    pub cluster: ClusterId,
    /// The member that it wants to act as.
    pub member: MemberId,
    /// Its version of Quorate.
    pub release: String,
    /// Grows with each start on the same data directory.
    pub incarnation: Incarnation,
    /// A random number that tells apart two processes that were started from copies of one directory.
    pub process: u64,
    /// The data directory holds no entry from a leader. A wiped member stays fresh, however often it is
    /// restarted.
    pub fresh: bool,
    /// Set if its lineage has begun with a restore.
    pub restored: Option<Fork>,
    /// `None` until the process has learned it.
    pub lineage: Option<LineageId>,
    /// See [`Roster::is_imported`].
    pub is_imported: bool,
    /// The process knows a leader, so a majority of its cluster is alive.
    pub has_leader: bool,
    /// A checksum of the cluster token. Only with `--auto-join`, which needs a token of its own.
    pub token: Option<u32>,
}

/// Why a process may not act as a member.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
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
    Founder {
        /// The id that the running cluster has for this address.
        member: MemberId,
        /// The running cluster.
        ours: ClusterId,
        /// The cluster that the flags of the process found.
        theirs: ClusterId,
        /// The address of the added member.
        peer_urls: Vec<String>,
    },
    /// The process has the data or the flags of a different cluster.
    #[error(
        "cluster ID mismatch: member {member} belongs to cluster {theirs}, but this member belongs \
         to cluster {ours}; --initial-cluster-token and --initial-cluster must be equal on all \
         members. In a restored cluster, restore all members from the same snapshot, and replace a \
         member that has lost its data"
    )]
    OtherCluster {
        /// The id that the process claims.
        member: MemberId,
        /// The cluster of the member that checks.
        ours: ClusterId,
        /// The cluster of the process.
        theirs: ClusterId,
    },
    /// The flags of both clusters are equal, but their data is not.
    #[error(
        "lineage mismatch: members {0} and {1} have the same cluster ID, but the data of different clusters. One of \
         these clusters has started on empty disks, or was restored. Check that all volumes are mounted. Then stop \
         the members with the unwanted data, and replace them"
    )]
    OtherLineage(MemberId, MemberId),
    /// The member that checks must pass [`crate::member::LogInput::Superseded`] to its own log half.
    #[error(
        "lineage mismatch: member {1} has started a new cluster, although the cluster of member {0} still runs. \
         Save a snapshot of both. Then stop the unwanted one, and add its members to the other without data"
    )]
    Superseded(MemberId, MemberId),
    /// The process must check this evidence, and then stop.
    #[error("{}", .1.explain(*.0))]
    Dismissed(MemberId, Dismissal),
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
    /// A later process of the member is connected and answers. That one is the clone, so this one need not stop.
    #[error("another process is already connected as member {0}; stop one of them")]
    Displaced(MemberId),
    /// The member that checks has no room to track one more peer.
    #[error("too many members: {MEMBERS_SEEN_MAX} are already connected")]
    TooManyMembers,
    /// This peer has reached its limit of open connections.
    #[error("too many connections of member {0}: {MEMBER_CONNECTIONS_MAX} are already open")]
    TooManyConnections(MemberId),
}

impl AdmissionError {
    /// Whether the rejection of a caller proves that the cluster of `roster` has gone back in time. `is_expected`: the
    /// caller has a leader, and has asked for the id of this member.
    #[must_use]
    pub fn proves_newer_cluster(&self, roster: &Roster, is_expected: bool) -> bool {
        let is_lone_survivor =
            roster.members.len() == 1 && roster.lineage.forks.first().is_some_and(|fork| fork.log.is_some());
        let is_lone_founder = roster.members.len() == 1 && roster.began_empty && roster.has_only_founders;
        // An old disk that continues alone once more gets another cluster id than the first time. So does an empty
        // founder, if the real cluster was restored.
        matches!(self, Self::Superseded(..))
            || matches!(self, Self::OtherCluster { .. })
                && (is_lone_survivor || is_lone_founder)
                && is_expected
    }

    /// Whether the process must end, because it can never be accepted with its current data.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        matches!(self, Self::Removed | Self::Founder { .. } | Self::Wiped(_))
    }
}

/// The cluster that a process claims.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cluster {
    Ours,
    Other,
    /// A different cluster. The process has no data, and runs at the address of a member that was added to this
    /// cluster and has never run.
    OtherAtOurAddress,
    /// The same cluster id, but a different lineage.
    Twin,
    /// A running cluster that this one was founded or restored to replace.
    Original,
    /// A survivor of that cluster has founded this one, with a log that ended at this entry.
    Recovered(LogId),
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
    earlier: Earlier,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Accepted,
    Founder,
    OtherCluster,
    OtherLineage,
    Superseded,
    LeftBehind(LogId),
    Removed,
    OwnId,
    Wiped,
    Cloned,
    OldIncarnation,
}

impl Facts {
    /// The decision table: the first matching line counts.
    fn verdict(self) -> Verdict {
        match self {
            Self { cluster: Cluster::OtherAtOurAddress, .. } => Verdict::Founder,
            Self { cluster: Cluster::Recovered(end), .. } => Verdict::LeftBehind(end),
            Self { cluster: Cluster::Original, .. } => Verdict::Superseded,
            Self { cluster: Cluster::Twin, .. } => Verdict::OtherLineage,
            Self { cluster: Cluster::Other, .. } => Verdict::OtherCluster,
            Self { is_removed: true, .. } => Verdict::Removed,
            Self { has_own_id: true, .. } => Verdict::OwnId,
            // This member may have accepted the same process while it knew nothing. A new member gets this verdict only
            // for a late hello, and ignores it.
            Self { is_fresh: true, has_started: true, .. } => Verdict::Wiped,
            Self { earlier: Earlier::Same, .. } => Verdict::Accepted,
            Self { earlier: Earlier::Answers, .. } => Verdict::Cloned,
            // The earlier process had a log, at least the bootstrap entries. This process has no entry from a
            // leader and no later incarnation, so the data was wiped.
            Self { is_fresh: true, earlier: Earlier::After, .. } => Verdict::Wiped,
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
    token: Option<u32>,
    /// A process that was silent for longer counts as gone.
    silence: Duration,
    /// Bounded by [`MEMBERS_SEEN_MAX`].
    seen: BTreeMap<MemberId, Seen>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    incarnation: Incarnation,
    /// The incarnation of the last process that [took part](Message::takes_part).
    took_part: Incarnation,
    process: u64,
    lineage: Option<LineageId>,
    connections: usize,
    /// How many of them carry control messages.
    control_connections: usize,
    heard: Monotonic,
}

impl Seen {
    fn new(peer: &PeerIdentity, now: Monotonic) -> Self {
        Self {
            incarnation: peer.incarnation,
            process: peer.process,
            lineage: peer.lineage,
            heard: now,
            ..Self::default()
        }
    }
}

impl Admission {
    /// A process that was silent for longer than `silence` may be replaced by another.
    #[must_use]
    pub const fn new(cluster: ClusterId, member: MemberId, silence: Duration) -> Self {
        Self { cluster, member, token: None, silence, seen: BTreeMap::new() }
    }

    /// Sets this member's [`PeerIdentity::token`].
    #[must_use]
    pub fn with_token(self, token: Option<u32>) -> Self {
        Self { token, ..self }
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
        let member = peer.member;
        let ours = self.cluster;
        let theirs = peer.cluster;
        // Before this member had a lineage, it may have accepted a process of an earlier cluster with equal ids.
        let seen = self
            .seen
            .get(&member)
            .filter(|seen| [None, roster.lineage.id, peer.lineage].contains(&seen.lineage));
        let awaited = roster.awaited_at(peer_urls);
        let facts = Facts {
            cluster: self.cluster_of(peer, awaited.is_some(), roster),
            is_removed: roster.removed.contains(&member),
            has_own_id: member == self.member,
            has_started: roster.has_started(member),
            is_fresh: peer.fresh,
            earlier: match seen {
                None => Earlier::None,
                Some(seen) if seen.process == peer.process => Earlier::Same,
                Some(seen) if seen.connections > 0 && now.since(seen.heard) < self.silence => {
                    Earlier::Answers
                }
                // A leader has checked the log of its follower. A clone that has come and gone must not lock it out.
                Some(seen) if seen.incarnation < peer.incarnation || peer.has_leader => Earlier::Before,
                // Nor must an old copy, which stops at its receipt before it takes part.
                Some(seen) if !peer.fresh && seen.took_part < peer.incarnation => Earlier::Before,
                Some(_) => Earlier::After,
            },
        };
        let dismiss = |dismissal| AdmissionError::Dismissed(member, dismissal);
        Err(match facts.verdict() {
            Verdict::Accepted => return self.find_room(member),
            Verdict::Founder => AdmissionError::Founder {
                member: awaited.unwrap_or(member),
                ours,
                theirs,
                peer_urls: peer_urls.to_vec(),
            },
            Verdict::OtherCluster => AdmissionError::OtherCluster { member, ours, theirs },
            Verdict::OtherLineage => AdmissionError::OtherLineage(member, self.member),
            Verdict::Superseded => AdmissionError::Superseded(member, self.member),
            Verdict::LeftBehind(end) => dismiss(Dismissal::LeftBehind(end)),
            Verdict::Removed => AdmissionError::Removed,
            Verdict::OwnId => AdmissionError::OwnId(member),
            Verdict::Wiped => AdmissionError::Wiped(member),
            Verdict::Cloned if seen.is_some_and(|seen| seen.incarnation > peer.incarnation) => {
                AdmissionError::Displaced(member)
            }
            Verdict::Cloned => dismiss(Dismissal::Cloned),
            Verdict::OldIncarnation => dismiss(Dismissal::OldIncarnation),
        })
    }

    fn cluster_of(&self, peer: &PeerIdentity, is_awaited: bool, roster: &Roster) -> Cluster {
        let has_our_id = peer.cluster == self.cluster;
        if has_our_id && !roster.has_other_lineage(peer) {
            return Cluster::Ours;
        }
        let is_ancestor =
            peer.lineage.is_some_and(|theirs| compare(&roster.lineage, &theirs) == Relation::Forked);
        // A sole founder needs no consent, and may have the flags of a cluster that has since changed its id.
        let has_our_token = self.token.is_some() && self.token == peer.token && roster.members.len() == 1;
        // Of two clusters with the same founders, the one that has grown is probably the real one.
        let has_grown = (has_our_id || has_our_token)
            && (roster.has_only_founders || roster.members.len() == 1)
            && roster.has_started(self.member)
            && !roster.lists(peer.member);
        match roster.lineage.kept_of(peer) {
            _ if is_awaited && peer.fresh && !has_our_id => Cluster::OtherAtOurAddress,
            Some(end) => Cluster::Recovered(end),
            _ if peer.has_leader && (is_ancestor || has_grown) => Cluster::Original,
            // The other member of a pair has no leader without this one.
            _ if has_our_id && has_grown && roster.has_only_founders && roster.members.len() == 1 => {
                Cluster::Original
            }
            _ if has_our_id => Cluster::Twin,
            _ => Cluster::Other,
        }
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
            let is_related = [None, peer.lineage].contains(&seen.lineage);
            let took_part = if is_related { seen.took_part } else { Incarnation::default() };
            *seen = Seen { took_part, ..Seen::new(peer, now) };
        }
        seen.connections += 1;
        seen.control_connections += usize::from(channel == Channel::Control);
        seen.heard = now;
    }

    /// Records a sign of life, with its message if it has one.
    pub fn heard(&mut self, peer: &PeerIdentity, message: Option<&Message>, now: Monotonic) {
        if let Some(seen) = self.seen.get_mut(&peer.member).filter(|seen| seen.process == peer.process) {
            seen.heard = now;
            if message.is_some_and(Message::takes_part) {
                seen.took_part = peer.incarnation;
            }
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
