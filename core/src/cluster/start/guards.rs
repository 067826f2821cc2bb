//! The checks before a start founds a cluster, leaves the other members, or replaces data by a backup.
//!
//! A silent peer stops no start: founders start one after another, and a recovery is for members that are gone. If a
//! silent peer returns with data, [`crate::cluster::admission`] stops the wrong side.

use crate::cluster::admission::{AdmissionError, ClusterMembers};
use crate::cluster::auto_join::{REPLACEMENTS_MAX, REPLACEMENTS_PERIOD};
use crate::consensus::{Configuration, reached};
use crate::types::{ClusterId, MemberId, Revision};
use crate::wal::Identity;
use alloc::{collections::BTreeSet, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// The report of a running member to a starting process. It needs no quorum.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Presence {
    /// The member that answers.
    pub member: MemberId,
    /// The members according to its state and its log.
    pub running: ClusterMembers,
    /// Whether it knows a leader.
    pub has_leader: bool,
    /// Whether its `--initial-cluster-token` is that of the asking process.
    pub has_same_token: bool,
    /// See [`super::Readiness::awaits_backup`].
    pub awaits_backup: bool,
}

/// The answer of a process that runs as a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    /// The URLs at which it was asked, for the operator.
    pub address: String,
    /// `false` if it has called this process, although the flags do not list it.
    pub is_listed: bool,
    /// The report, or the reason why the peer gives none to this process.
    pub presence: Result<Presence, String>,
}

/// Why a start ends before it has moved any data.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// The text of the host, about the files or about a failed join.
    #[error("{0}")]
    Data(String),
    /// The disk is probably broken.
    #[error(
        "{0}. This member has replaced itself {REPLACEMENTS_MAX} times within {REPLACEMENTS_PERIOD:?}, which is \
         the limit of --auto-join: replace the disk, or delete member/aside/*-replaced in the data directory"
    )]
    ReplacedTooOften(String),
    /// The cluster has given this process other ids than those in its log.
    #[error(
        "the data directory belongs to member {} of cluster {}, but the running cluster knows this member as {} \
         of cluster {}. The directory has no data yet: delete it and start again",
        known.member, known.cluster, place.member, place.cluster
    )]
    OtherPlace {
        /// The ids in the log.
        known: Identity,
        /// The ids from the cluster.
        place: Identity,
    },
    /// A running cluster has a member at the address of the founder, and this member has run.
    #[error(
        "this member has already been bootstrapped, and cluster {cluster} still runs at {address}, so no new \
         cluster starts, and --restore-from never replaces it. Check that all volumes are mounted: {}. If a \
         majority has lost its data, run `quorate recover` on a member with data. For a new cluster, stop all old \
         members and move their data away",
        AdmissionError::Wiped(*member)
    )]
    Started {
        /// The member that reports this.
        address: String,
        /// Its cluster.
        cluster: ClusterId,
        /// The id that this cluster has for the address of the founder.
        member: MemberId,
    },
    /// A running cluster has added a member at the address of the founder.
    #[error("{0}")]
    Added(AdmissionError),
    /// A listed founder has the data of a cluster without this member.
    #[error(
        "cluster ID mismatch: cluster {1} still runs at {0}, and has no member with the peer URLs of this one. No \
         new cluster starts, and --restore-from never replaces it. To join, run `quorate member add`. For a new \
         cluster, correct --initial-cluster, or stop that member and move its data away"
    )]
    Occupied(String, ClusterId),
    /// A peer runs, but does not tell its cluster.
    #[error(
        "a member still runs at {0}, but rejects this one ({1}): correct the certificates, or stop that member"
    )]
    Rejected(String, String),
    /// The cluster needs no recovery.
    #[error(
        "--force-new-cluster would end a cluster that works: the member at {0} has a leader. Nothing was changed. \
         Remove the flag, and start this member as usual. To give up the writes of the other members, stop them first"
    )]
    HasLeader(String),
    /// The cluster needs no recovery, because this member completes a majority.
    #[error(
        "--force-new-cluster is not needed: this member and those at {0} are a majority. Nothing was changed. Remove \
         the flag, and start this member as usual. To give up the writes of the other members, stop them first"
    )]
    MajorityAlive(String),
    /// The text describes the missing part.
    #[error(
        "{0}. --restore-from does not replace data that may be intact: check that all volumes are mounted. To restore \
         the backup instead, empty --data-dir and --wal-dir"
    )]
    MayReturn(String),
    /// A restore would lose writes that an operator can save.
    #[error(
        "the log is damaged, but the state store has revision {kept}, and the backup only revision {restored}. \
         Nothing was changed. Run `quorate snapshot save FILE --data-dir DIRECTORY`, and restore that file. To \
         restore the backup instead, empty --data-dir and --wal-dir"
    )]
    OlderBackup {
        /// The revision of the present data.
        kept: Revision,
        /// The revision of the backup.
        restored: Revision,
    },
}

/// A process that wants to found the cluster of its flags.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Founder {
    /// The ids that follow from the flags.
    pub identity: Identity,
    /// Its addresses. Unlike its id, they outlast a replacement of the member.
    pub peer_urls: Vec<String>,
}

impl Founder {
    /// Returns the cluster of the founders that run already, and wait for the first start of this one. `restores`:
    /// the new cluster gets an id that depends on the backup.
    ///
    /// # Errors
    /// The founding would begin a second cluster.
    pub fn check(&self, answers: &[Answer], restores: bool) -> Result<Option<ClusterId>, Refusal> {
        let mut waiting = None;
        for Answer { address, is_listed, presence } in answers {
            let Ok(presence) = presence else { continue };
            let ClusterMembers { cluster, members, lineage } = &presence.running;
            let has_our_id = *cluster == self.identity.cluster;
            let own = members.iter().find(|known| {
                known.member == self.identity.member
                    || known.peer_urls.iter().any(|url| self.peer_urls.contains(url))
            });
            let is_founder = own.is_some_and(|own| own.member == self.identity.member);
            // A cluster also calls the address of its dead member after an unrelated one has taken it.
            if !(*is_listed || has_our_id || is_founder || presence.has_same_token) {
                continue;
            }
            match own {
                Some(own) if own.has_started => {
                    let (address, cluster) = (address.clone(), *cluster);
                    return Err(Refusal::Started { address, cluster, member: own.member });
                }
                Some(_) if is_founder && (has_our_id || restores) => waiting = Some(*cluster),
                // The peer has no data either. Both log that their flags differ.
                _ if lineage.is_none() && !restores => {}
                Some(own) => {
                    return Err(Refusal::Added(AdmissionError::Founder {
                        member: own.member,
                        ours: *cluster,
                        theirs: self.identity.cluster,
                        peer_urls: self.peer_urls.clone(),
                    }));
                }
                None => return Err(Refusal::Occupied(address.clone(), *cluster)),
            }
        }
        // An empty founder with a wrong certificate gets no connection either, so it may run and log the reason.
        if restores && waiting.is_none() {
            check_none_rejects(answers)?;
        }
        Ok(waiting)
    }
}

fn check_none_rejects(answers: &[Answer]) -> Result<(), Refusal> {
    answers.iter().try_for_each(|answer| match &answer.presence {
        Ok(_) => Ok(()),
        Err(reason) => Err(Refusal::Rejected(answer.address.clone(), reason.clone())),
    })
}

/// Checks that the member `own` leaves no working cluster behind.
///
/// # Errors
/// One of `members` has a leader, also in a cluster that has continued alone, or a majority is alive.
pub fn check_alone(own: &Identity, members: &Configuration, answers: &[Answer]) -> Result<(), Refusal> {
    check_none_rejects(answers)?;
    let mut alive = BTreeSet::new();
    let mut addresses = Vec::new();
    for Answer { address, presence, .. } in answers {
        let Ok(presence) = presence else { continue };
        let has_our_id = presence.running.cluster == own.cluster;
        if presence.has_leader && (has_our_id || members.contains(presence.member)) {
            return Err(Refusal::HasLeader(address.clone()));
        }
        if has_our_id && members.is_voter(presence.member) {
            alive.insert(presence.member);
            addresses.push(address.as_str());
        }
    }
    if !alive.is_empty() && reached(members, |member| member == own.member || alive.contains(&member)) {
        return Err(Refusal::MajorityAlive(addresses.join(" and ")));
    }
    Ok(())
}

/// Checks that a backup at the revision `restored` may replace a state at the revision `kept`.
///
/// # Errors
/// The backup is older.
pub fn check_restored(kept: Revision, restored: Revision) -> Result<(), Refusal> {
    if restored < kept { Err(Refusal::OlderBackup { kept, restored }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::admission::ClusterMember;
    use crate::types::LineageId;
    use alloc::vec;

    const OWN: Identity = Identity { cluster: ClusterId(1), member: MemberId(1) };

    /// Member 2 of `cluster`, which has a member with `id` at `url`.
    fn presence(cluster: u64, id: u64, url: &str, has_started: bool) -> Presence {
        let members = vec![ClusterMember {
            member: MemberId(id),
            peer_urls: vec![url.into()],
            is_learner: false,
            has_started,
        }];
        Presence {
            member: MemberId(2),
            running: ClusterMembers { cluster: ClusterId(cluster), members, lineage: Some(LineageId(1)) },
            has_leader: false,
            has_same_token: false,
            awaits_backup: false,
        }
    }

    fn answer(is_listed: bool, presence: Presence) -> Answer {
        Answer { address: "peer".into(), is_listed, presence: Ok(presence) }
    }

    fn found(answer: Answer, restores: bool) -> Result<Option<ClusterId>, Refusal> {
        Founder { identity: OWN, peer_urls: vec!["own".into()] }.check(&[answer], restores)
    }

    #[test]
    fn a_founder_joins_only_founders_that_wait_for_it() {
        let listed = |presence, restores| found(answer(true, presence), restores);
        for restores in [false, true] {
            assert_eq!(listed(presence(1, 1, "own", false), restores), Ok(Some(ClusterId(1))));
            for started in [presence(1, 1, "moved", true), presence(9, 9, "own", true)] {
                assert!(matches!(listed(started, restores), Err(Refusal::Started { .. })));
            }
            assert!(matches!(listed(presence(9, 9, "own", false), restores), Err(Refusal::Added(_))));
            assert!(matches!(listed(presence(1, 9, "other", true), restores), Err(Refusal::Occupied(..))));
        }
        assert_eq!(listed(presence(9, 1, "own", false), true), Ok(Some(ClusterId(9))));
        assert!(listed(presence(9, 1, "own", false), false).is_err());
    }

    #[test]
    fn a_caller_stops_a_founder_unless_it_belongs_to_an_unrelated_cluster() {
        let unrelated = presence(9, 9, "own", true);
        assert_eq!(found(answer(false, unrelated.clone()), false), Ok(None));
        let same_token = Presence { has_same_token: true, ..unrelated };
        for related in [same_token, presence(1, 9, "own", true), presence(9, 1, "own", true)] {
            assert!(found(answer(false, related), false).is_err());
        }
    }

    #[test]
    fn a_member_continues_alone_only_if_its_cluster_cannot_work() {
        let alone = |voters: u64, answer: Answer| {
            let members =
                Configuration { voters: (1..=voters).map(MemberId).collect(), ..Default::default() };
            check_alone(&OWN, &members, &[answer])
        };
        let peer = |cluster, member, has_leader| {
            answer(
                true,
                Presence { member: MemberId(member), has_leader, ..presence(cluster, 1, "own", true) },
            )
        };
        assert_eq!(alone(5, peer(1, 2, false)), Ok(()));
        assert_eq!(alone(3, peer(1, 2, false)), Err(Refusal::MajorityAlive("peer".into())));
        for leads in [peer(1, 2, true), peer(1, 9, true), peer(9, 2, true)] {
            assert_eq!(alone(5, leads), Err(Refusal::HasLeader("peer".into())));
        }
        assert_eq!(alone(3, peer(9, 9, true)), Ok(()), "a stranger has the address");
        let rejects = Answer { presence: Err("no certificate".into()), ..peer(1, 2, false) };
        assert!(matches!(alone(5, rejects), Err(Refusal::Rejected(..))));
    }
}
