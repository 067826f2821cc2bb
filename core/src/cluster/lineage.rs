//! The identity of a cluster's data, after the model of PostgreSQL's system identifier and timelines.
//!
//! ```text
//! founding ── lineage A ──┬── later writes of A
//!                         └── restore or recovery: lineage B, with a fork from A
//! ```
//!
//! A [`ClusterId`] is a hash of flags, so two clusters with different data can share it. A [`LineageId`] is random.
//! The first [`LineageStep::Draw`] in the log decides it, and no member serves clients before that. Each write to
//! the log carries the commit index, so a log with an acknowledged write proves its lineage.

use super::admission::PeerIdentity;
use super::revisions::skip_to;
use crate::command::{Command, decode_command};
use crate::history::History;
use crate::types::entry::Payload;
use crate::types::{ClusterId, LineageId, LogId, Revision, WallMs};
use crate::wal::Recovered;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Maximum number of ancestors that a lineage remembers. An older one counts as unrelated.
pub const FORKS_MAX: usize = 16;

/// One history of the data, and the histories from which it descends.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Lineage {
    /// `None` until the members have agreed on it.
    pub id: Option<LineageId>,
    /// The time of the founding, restore or recovery. No comparison of lineages depends on it.
    pub began: WallMs,
    /// The newest is first. At most [`FORKS_MAX`].
    pub forks: Vec<Fork>,
    /// The first members have started from a snapshot, a backup or the data of etcd.
    pub is_from_files: bool,
}

/// The point at which a lineage has left its parent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fork {
    /// `None` if the source names no lineage, as a snapshot file or a backup of etcd.
    pub parent: Option<LineageId>,
    /// The last revision that both share.
    pub revision: Revision,
    /// `None` for a restore, which keeps no log.
    pub log: Option<KeptLog>,
}

/// The log with which a survivor has continued alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeptLog {
    /// The cluster that the survivor has left.
    pub cluster: ClusterId,
    /// The last entry from that cluster.
    pub end: LogId,
}

/// The input of a host for a new lineage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NewLineage {
    /// Must be random.
    pub id: LineageId,
    /// The current time.
    pub began: WallMs,
}

/// A change of the lineage. Append-only: the variant numbers are on disk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LineageStep {
    /// Names a cluster that has no lineage yet. It repeats the forks, because the members may have restored the
    /// same content from different sources.
    Draw(NewLineage, Vec<Fork>),
    /// A survivor continues alone.
    Recover(NewLineage, KeptLog),
    /// As [`Self::Draw`], for a restored cluster. If it wins, the cluster continues at this revision, and all earlier
    /// ones are compacted.
    DrawAt(NewLineage, Vec<Fork>, Revision),
}

impl Lineage {
    /// The command that a member must propose before it serves clients. `None` once the lineage has an id.
    /// `revision` is that of the state.
    #[must_use]
    pub fn draw(&self, new: NewLineage, revision: Revision) -> Option<Command> {
        self.id.is_none().then(|| {
            Command::Lineage(if self.awaits_skip(revision) {
                LineageStep::DrawAt(new, self.forks.clone(), skip_to(revision, new.began))
            } else {
                LineageStep::Draw(new, self.forks.clone())
            })
        })
    }

    /// Whether a restore has asked to skip revisions, and the members have not done so yet. Without an id, no client
    /// has written, so only the restore can have raised the `revision` of the state.
    #[must_use]
    pub fn awaits_skip(&self, revision: Revision) -> bool {
        self.id.is_none() && self.forks.first().is_some_and(|fork| fork.revision < revision)
    }

    /// The forks of a cluster that is restored from this lineage at `revision`.
    #[must_use]
    pub fn restored_at(&self, revision: Revision) -> Vec<Fork> {
        self.forks_after(Fork { parent: self.id, revision, log: None })
    }

    fn forks_after(&self, newest: Fork) -> Vec<Fork> {
        [newest].into_iter().chain(self.forks.iter().copied()).take(FORKS_MAX).collect()
    }

    /// The point at which this lineage, or one of its ancestors, has left `ancestor`.
    #[must_use]
    pub fn fork_from(&self, ancestor: LineageId) -> Option<&Fork> {
        self.forks.iter().find(|fork| fork.parent == Some(ancestor))
    }

    /// The restore with which this lineage has begun.
    #[must_use]
    pub fn restore(&self) -> Option<Fork> {
        self.forks.first().copied().filter(|fork| fork.log.is_none())
    }

    /// The recoveries since the last restore, the newest first. Unlike a restore, they keep all that the survivor had.
    pub fn recoveries(&self) -> impl Iterator<Item = &Fork> {
        self.forks.iter().take_while(|fork| fork.log.is_some())
    }

    /// The last entry of another cluster that this lineage certainly has. For a process without a lineage, its cluster
    /// id decides.
    pub(crate) fn kept_of(&self, peer: &PeerIdentity) -> Option<LogId> {
        let mut recoveries = self.recoveries().filter_map(|fork| Some((fork.parent, fork.log?)));
        let kept = recoveries.find(|(parent, log)| match peer.lineage {
            Some(_) => *parent == peer.lineage,
            // Imported data is of the parent only if the survivor, too, has continued from etcd's data.
            None => log.cluster == peer.cluster && (parent.is_none() || !peer.is_imported),
        });
        kept.map(|(_, log)| log.end)
    }

    /// The result of a step at `revision`. `None` if an earlier draw has won.
    pub(crate) fn after(&self, step: &LineageStep, revision: Revision) -> Option<Self> {
        let (new, forks) = match step {
            LineageStep::Draw(..) | LineageStep::DrawAt(..) if self.id.is_some() => return None,
            LineageStep::Draw(new, forks) | LineageStep::DrawAt(new, forks, _) => (new, forks.clone()),
            LineageStep::Recover(new, log) => {
                (new, self.forks_after(Fork { parent: self.id, revision, log: Some(*log) }))
            }
        };
        Some(Self { id: Some(new.id), began: new.began, forks, is_from_files: self.is_from_files })
    }
}

impl History for Lineage {
    fn lineage(&self) -> Option<LineageId> {
        self.id
    }

    fn descends_from(&self, lineage: LineageId) -> bool {
        self.fork_from(lineage).is_some()
    }
}

/// The lineage of a starting member. `stored` is that of its state, which may be behind the log.
#[must_use]
pub fn of_data(log: &Recovered, stored: Option<LineageId>) -> Option<LineageId> {
    log.planner.lineage().or(stored).or_else(|| {
        let mut committed = log.entries.iter().take_while(|entry| entry.id.index <= log.commit);
        committed.find_map(|entry| match &entry.payload {
            Payload::Command { command, .. } => match decode_command(command) {
                Ok(Command::Lineage(LineageStep::Draw(new, _) | LineageStep::DrawAt(new, ..))) => {
                    Some(new.id)
                }
                _ => None,
            },
            Payload::Empty | Payload::Begin(_) | Payload::Configuration { .. } => None,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogIndex, Term};

    const KEPT: KeptLog = KeptLog { cluster: ClusterId(7), end: LogId { term: Term(2), index: LogIndex(9) } };

    fn new(id: u64) -> NewLineage {
        NewLineage { id: LineageId(id), began: WallMs(0) }
    }

    fn peer(lineage: u64) -> PeerIdentity {
        PeerIdentity { cluster: KEPT.cluster, lineage: Some(LineageId(lineage)), ..PeerIdentity::default() }
    }

    fn drawn(id: u64, forks: Vec<Fork>) -> Lineage {
        Lineage::default().after(&LineageStep::Draw(new(id), forks), Revision(1)).unwrap()
    }

    #[test]
    fn only_the_first_draw_counts() {
        let first = drawn(1, Vec::new());
        assert_eq!(first.draw(new(2), Revision(1)), None);
        assert_eq!(first.after(&LineageStep::DrawAt(new(2), Vec::new(), Revision(9)), Revision(1)), None);
        assert_eq!(first.after(&LineageStep::Draw(new(2), Vec::new()), Revision(1)), None);
    }

    #[test]
    fn only_a_recovery_proves_that_entries_were_kept() {
        let recovered = drawn(1, Vec::new()).after(&LineageStep::Recover(new(2), KEPT), Revision(5)).unwrap();
        assert_eq!(recovered.kept_of(&peer(1)), Some(KEPT.end));
        assert_eq!(recovered.kept_of(&peer(9)), None);
        let empty = Lineage::default().after(&LineageStep::Recover(new(2), KEPT), Revision(1)).unwrap();
        assert_eq!(empty.kept_of(&peer(1)), None, "equal flags prove nothing");
        let restored = drawn(3, recovered.restored_at(Revision(4)));
        assert_eq!(restored.fork_from(LineageId(1)).map(|fork| fork.revision), Some(Revision(5)));
        assert_eq!(restored.kept_of(&peer(1)), None);
    }

    #[test]
    fn remembered_ancestors_are_limited() {
        let last = (1..99).fold(Lineage::default(), |parent, id| drawn(id, parent.restored_at(Revision(1))));
        assert_eq!((last.forks.len(), last.forks[0].parent), (FORKS_MAX, Some(LineageId(97))));
    }
}
