//! Chooses the member that continues a cluster alone, after a majority of its members is lost for good.
//!
//! Logs are compared as in an election (Raft §5.4.1): the highest term of the last entry wins, then the
//! longest log. A write that was acknowledged is on a majority of the members. The best survivor has every
//! such write that any survivor has.

mod alone;

use crate::cluster::start::{LogFound, Start, StateFound, decide};
use crate::consensus::reached;
use crate::history::{Outline, Relation, compare};
use crate::types::entry::Configuration;
use crate::types::{ClusterId, LineageId, LogId, LogIndex, MemberId};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
pub use alone::{AloneError, continue_alone};
use core::{cmp::Reverse, fmt};

/// The ids and the data of a stopped member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Survivor {
    /// The cluster that its log belongs to.
    pub cluster: ClusterId,
    /// `None` if the member has not learned it.
    pub lineage: Option<LineageId>,
    /// The owner of its log.
    pub member: MemberId,
    /// The last entry in its log.
    pub log_end: LogId,
    /// Entries up to here are known to be committed.
    pub committed: LogIndex,
    /// That of its state. Empty if the state is lost.
    pub history: Outline,
    /// The newest list of members in its log.
    pub members: Configuration,
    /// The member does not start with this data, or only after it has received the state of others.
    pub is_damaged: bool,
    /// Set if only the state is lost. The member can use any state that has applied this entry.
    pub needs_state: Option<LogIndex>,
}

impl Survivor {
    fn check_unforked(&self, other: &Self) -> Result<(), ChoiceError> {
        if compare(&self.history, &other.history) != Relation::Forked {
            return Ok(());
        }
        let (own, theirs) = (self.history.end.revision, other.history.end.revision);
        let shared = self
            .history
            .shared_revision(&other.history)
            .map(|last| format!(", and share those up to {last}"));
        let revisions = format!("they have revisions {own} and {theirs}{}", shared.unwrap_or_default());
        Err(ChoiceError::Forked(self.member, other.member, revisions))
    }

    /// Whether this member certainly has the entry that the other's state must have applied. Two logs that end
    /// in the same term agree as far as the shorter one goes.
    fn can_repair(&self, other: &Self) -> bool {
        let agreed =
            if self.log_end.term == other.log_end.term { self.log_end.index } else { self.committed };
        !self.is_damaged && other.needs_state.is_some_and(|needed| needed <= agreed)
    }
}

/// Whether a member with this data can start and serve without any other member.
#[must_use]
pub fn is_usable(log: LogFound, state: StateFound) -> bool {
    matches!(decide(log, state, false), Start::GoOn | Start::Replay)
}

/// Whether a member with this data starts, and serves once another member has sent it a state.
#[must_use]
pub fn needs_state(log: LogFound, state: StateFound) -> bool {
    decide(log, state, true) == Start::AwaitState
}

/// The survivor that continues, and the reasons against it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Choice {
    /// Its position in the list of survivors.
    pub position: usize,
    /// Empty if the survivor may continue without the operator's consent.
    pub objections: Vec<Objection>,
    /// Members whose data was not inspected. It may be newer.
    pub unseen: Vec<MemberId>,
    /// Survivors on the other side of a fork. Their writes since then will be missing.
    pub given_up: Vec<MemberId>,
    /// How many committed entries the chosen survivor certainly lacks.
    pub missing_entries: u64,
}

/// Why a survivor must not continue alone, unless the operator accepts it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Objection {
    /// These members are a majority, and they run or can be started. The cluster continues without any loss.
    #[error(
        "a majority of the members is alive ({}): start or connect these members as usual, and the \
         cluster continues without any loss",
        list(.0)
    )]
    MajorityAlive(Vec<MemberId>),
    /// As [`Self::MajorityAlive`], but the second members have other writes, which this majority lacks.
    #[error(
        "a majority of the members is alive ({}) and needs no recovery, but lacks writes of {}. To give those up, start \
         only the majority, run `quorate alarm disarm` if it has the alarm CORRUPT, and replace the other members",
        list(.0),
        list(.1)
    )]
    ForkedMajorityAlive(Vec<MemberId>, Vec<MemberId>),
    /// This member of the lost cluster answers as a member of another one: it has continued alone already.
    #[error(
        "member {member} runs in cluster {cluster}: it has continued alone already. Add this member \
         to that cluster instead, with an empty data directory"
    )]
    Continued {
        /// The member that has continued.
        member: MemberId,
        /// The new cluster that it reports.
        cluster: ClusterId,
    },
    /// Another survivor has newer writes.
    #[error("member {better} has newer writes: its log ends at entry {} of term {}", end.index, end.term)]
    Older {
        /// The survivor that should continue instead.
        better: MemberId,
        /// The last entry in the log of `better`.
        end: LogId,
    },
    /// Another survivor has newer writes. It has lost its state, but can receive one.
    #[error(
        "member {0} has newer writes, but has lost its state store. Start all surviving members \
         as usual. Once this member logs that it has installed a snapshot, stop them, and compare \
         them again"
    )]
    Repairable(MemberId),
    /// See [`Survivor::is_damaged`].
    #[error("the data of this member is damaged")]
    Damaged,
    /// No commit has waited for a learner, so it may lack acknowledged writes.
    #[error("this member is a learner, and never had a vote in the cluster")]
    Learner,
}

/// Why there is nothing to choose.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChoiceError {
    /// The list of survivors is empty.
    #[error("no data directory of a stopped member was given, so no member can continue")]
    Nobody,
    /// The data belongs to different clusters.
    #[error("the data belongs to different clusters ({}); give members of one cluster", list(.0))]
    Clusters(BTreeSet<ClusterId>),
    /// The data belongs to different clusters with equal flags.
    #[error("the data has different lineages ({}), so one cluster has started anew; give members of one lineage", list(.0))]
    Lineages(BTreeSet<LineageId>),
    /// Two survivors have committed different entries, so the ends of their logs say nothing.
    #[error(
        "members {0} and {1} have different writes, because one of them ran on an old disk ({2}). Choose with \
         --member, and keep the data of the other one"
    )]
    Forked(MemberId, MemberId, String),
    /// The operator's choice is not among the survivors.
    #[error("member {0} is not among the given data directories")]
    Unknown(MemberId),
    /// Two survivors are the same member.
    #[error("two of the data directories belong to member {0}; give only the newest copy")]
    Copies(MemberId),
}

/// Chooses the best survivor, or judges the operator's choice `wanted`. `running` members answer requests,
/// each for its cluster.
///
/// # Errors
/// [`ChoiceError`]
pub fn choose(
    survivors: &[Survivor],
    running: &BTreeMap<MemberId, ClusterId>,
    wanted: Option<MemberId>,
) -> Result<Choice, ChoiceError> {
    let clusters: BTreeSet<ClusterId> = survivors.iter().map(|survivor| survivor.cluster).collect();
    if clusters.len() > 1 {
        return Err(ChoiceError::Clusters(clusters));
    }
    let lineages: BTreeSet<LineageId> = survivors.iter().filter_map(|survivor| survivor.lineage).collect();
    if lineages.len() > 1 {
        return Err(ChoiceError::Lineages(lineages));
    }
    let mut seen = BTreeSet::new();
    if let Some(copy) = survivors.iter().find(|survivor| !seen.insert(survivor.member)) {
        return Err(ChoiceError::Copies(copy.member));
    }
    if wanted.is_none() {
        survivors
            .iter()
            .try_for_each(|one| survivors.iter().try_for_each(|other| one.check_unforked(other)))?;
    }
    let position = |member| survivors.iter().position(|survivor| survivor.member == member);
    // The operator has given up the other side of a fork, so it neither has better writes, nor counts for a majority.
    let side = wanted.and_then(position).map(|at| &survivors[at]);
    let is_on_side = |survivor: &&Survivor| side.is_none_or(|side| side.check_unforked(survivor).is_ok());
    let (survivors, other_side): (Vec<&Survivor>, Vec<&Survivor>) = survivors.iter().partition(is_on_side);
    let given_up: Vec<MemberId> = other_side.iter().map(|survivor| survivor.member).collect();
    let rank = |survivor: &Survivor| {
        let votes = survivor.members.is_voter(survivor.member);
        (!survivor.is_damaged, survivor.log_end, votes, Reverse(survivor.member))
    };
    let best = survivors.iter().copied().max_by_key(|survivor| rank(survivor)).ok_or(ChoiceError::Nobody)?;
    let chosen = wanted.unwrap_or(best.member);
    let position = position(chosen).ok_or(ChoiceError::Unknown(chosen))?;
    let chosen = side.unwrap_or(best);

    let newest = survivors.iter().copied().max_by_key(|survivor| survivor.log_end).unwrap_or(chosen);
    let intact = survivors.iter().filter(|survivor| !survivor.is_damaged).map(|survivor| survivor.member);
    let answering =
        running.iter().filter(|(_, cluster)| **cluster == chosen.cluster).map(|(member, _)| *member);
    let mut usable: BTreeSet<MemberId> = intact.chain(answering).collect();
    let repairable = || survivors.iter().filter(|survivor| best.can_repair(survivor));
    usable.extend(repairable().map(|survivor| survivor.member));
    let continued = running.iter().filter(|(_, cluster)| **cluster != chosen.cluster);
    let mut objections: Vec<Objection> = continued
        .map(|(member, cluster)| Objection::Continued { member: *member, cluster: *cluster })
        .collect();
    if reached(&newest.members, |member| usable.contains(&member)) {
        let voters = usable.iter().copied().filter(|member| newest.members.is_voter(*member));
        objections.push(if given_up.is_empty() {
            Objection::MajorityAlive(voters.collect())
        } else {
            Objection::ForkedMajorityAlive(voters.collect(), given_up.clone())
        });
    }
    if !best.is_damaged && best.log_end > chosen.log_end {
        objections.push(Objection::Older { better: best.member, end: best.log_end });
    }
    let newer = repairable().filter(|survivor| survivor.log_end > best.log_end.max(chosen.log_end));
    objections.extend(
        newer.max_by_key(|survivor| survivor.log_end).map(|newer| Objection::Repairable(newer.member)),
    );
    if chosen.is_damaged {
        objections.push(Objection::Damaged);
    }
    if !chosen.members.is_voter(chosen.member) {
        objections.push(Objection::Learner);
    }
    let is_unseen = |member: &MemberId| !seen.contains(member);
    let committed = survivors.iter().map(|survivor| survivor.committed).max().unwrap_or_default();
    Ok(Choice {
        position,
        objections,
        unseen: newest.members.members().into_iter().filter(is_unseen).collect(),
        given_up,
        missing_entries: committed.0.saturating_sub(chosen.log_end.index.0),
    })
}

fn list(members: impl IntoIterator<Item = impl fmt::Display>) -> String {
    let names: Vec<String> = members.into_iter().map(|member| format!("{member}")).collect();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Term;
    use alloc::vec;

    fn members(voters: &[u64], learners: &[u64]) -> Configuration {
        let ids = |ids: &[u64]| ids.iter().copied().map(MemberId).collect();
        Configuration { voters: ids(voters), learners: ids(learners), ..Configuration::default() }
    }

    fn survivor(member: u64, term: u64, index: u64) -> Survivor {
        Survivor {
            cluster: ClusterId(7),
            lineage: None,
            member: MemberId(member),
            log_end: LogId { term: Term(term), index: LogIndex(index) },
            committed: LogIndex(index.saturating_sub(1)),
            history: Outline::default(),
            members: members(&[1, 2, 3, 4, 5], &[9]),
            is_damaged: false,
            needs_state: None,
        }
    }

    fn chosen(survivors: &[Survivor], wanted: Option<u64>) -> (u64, Vec<Objection>) {
        let choice = choose(survivors, &BTreeMap::new(), wanted.map(MemberId)).unwrap();
        (survivors[choice.position].member.0, choice.objections)
    }

    #[test]
    fn newest_last_term_wins_before_the_longest_log() {
        assert_eq!(chosen(&[survivor(1, 3, 900), survivor(2, 4, 100)], None), (2, vec![]));
        assert_eq!(chosen(&[survivor(1, 4, 101), survivor(2, 4, 100)], None), (1, vec![]));
        let older = Objection::Older { better: MemberId(2), end: survivor(2, 4, 100).log_end };
        assert_eq!(chosen(&[survivor(1, 3, 900), survivor(2, 4, 100)], Some(1)), (1, vec![older]));
    }

    #[test]
    fn damaged_survivor_and_learner_need_consent() {
        let damaged = Survivor { is_damaged: true, ..survivor(1, 9, 900) };
        assert_eq!(chosen(&[damaged.clone(), survivor(2, 4, 100)], None), (2, vec![]));
        assert_eq!(chosen(&[damaged], None), (1, vec![Objection::Damaged]));
        assert_eq!(chosen(&[survivor(9, 4, 100), survivor(2, 4, 100)], None), (2, vec![]), "equal logs");
        assert_eq!(chosen(&[survivor(9, 4, 101), survivor(2, 4, 100)], None), (9, vec![Objection::Learner]));
    }

    #[test]
    fn living_majority_is_never_left_behind_silently() {
        let two = [survivor(1, 3, 10), survivor(2, 3, 10)];
        let running = |ids: &[u64]| ids.iter().copied().map(MemberId).collect::<BTreeSet<_>>();
        let objections = |survivors: &[Survivor], ids: &[u64]| {
            let running = running(ids).into_iter().map(|member| (member, ClusterId(7))).collect();
            choose(survivors, &running, None).unwrap().objections
        };
        assert!(objections(&two, &[]).is_empty());
        assert!(objections(&two, &[9]).is_empty(), "a learner has no vote");
        let alive = |ids: &[u64]| [Objection::MajorityAlive(running(ids).into_iter().collect())];
        assert_eq!(objections(&two, &[4]), alive(&[1, 2, 4]));
        assert_eq!(objections(&two[..1], &[3, 4, 5]), alive(&[1, 3, 4, 5]));
        let damaged = Survivor { is_damaged: true, ..survivor(3, 3, 10) };
        assert!(objections(&[two[0].clone(), two[1].clone(), damaged], &[]).is_empty());
    }

    #[test]
    fn survivor_that_needs_only_a_state_is_not_given_up() {
        let without_state = |member, needed| Survivor {
            is_damaged: true,
            needs_state: Some(LogIndex(needed)),
            ..survivor(member, 3, 120)
        };
        let intact = survivor(1, 3, 100);
        let newer = Objection::Repairable(MemberId(2));
        assert_eq!(chosen(&[intact.clone(), without_state(2, 100)], None), (1, vec![newer.clone()]));
        assert_eq!(chosen(&[intact.clone(), without_state(2, 101)], None), (1, vec![]), "no state fits");
        assert_eq!(chosen(&[survivor(1, 2, 100), without_state(2, 100)], None), (1, vec![]), "overruled");
        let alive = Objection::MajorityAlive([1, 2, 3].map(MemberId).into());
        assert_eq!(
            chosen(&[intact, without_state(3, 90), without_state(2, 90)], None),
            (1, vec![alive, newer])
        );
    }

    #[test]
    fn second_recovery_of_a_cluster_needs_consent() {
        let running = [(MemberId(2), ClusterId(8))].into();
        let choice = choose(&[survivor(1, 3, 100)], &running, None).unwrap();
        assert_eq!(choice.objections, [Objection::Continued { member: MemberId(2), cluster: ClusterId(8) }]);
    }

    #[test]
    fn choice_states_the_known_loss_and_uninspected_members() {
        let ahead = Survivor { is_damaged: true, committed: LogIndex(130), ..survivor(3, 3, 130) };
        let choice = choose(&[survivor(1, 3, 100), ahead], &BTreeMap::new(), None).unwrap();
        assert_eq!((choice.position, choice.missing_entries), (0, 30));
        assert_eq!(choice.unseen, [2, 4, 5, 9].map(MemberId));
    }

    #[test]
    fn data_of_different_clusters_is_rejected() {
        let other = Survivor { cluster: ClusterId(8), ..survivor(2, 3, 10) };
        let error = |survivors: &[Survivor], wanted: Option<u64>| {
            choose(survivors, &BTreeMap::new(), wanted.map(MemberId)).unwrap_err()
        };
        assert!(matches!(error(&[survivor(1, 3, 10), other], None), ChoiceError::Clusters(_)));
        assert_eq!(error(&[survivor(1, 3, 10), survivor(1, 3, 9)], None), ChoiceError::Copies(MemberId(1)));
        assert_eq!(error(&[survivor(1, 3, 10)], Some(4)), ChoiceError::Unknown(MemberId(4)));
        assert_eq!(error(&[], None), ChoiceError::Nobody);
    }
}
