//! Decides which cluster may write to the place of a backup, and which data a restore takes from it.
//!
//! A place has one [`Branch`] for each lineage. A cluster writes and prunes only its own branch.
//!
//! *Stamps* order the writes to a place. Each write to a branch has a stamp above [`Branch::began`] and
//! [`Branch::written`]. A running backup also writes while its cluster is idle.

use super::lineage::{Fork, Lineage};
use crate::history::{History as _, Outline, Point, compare};
use crate::types::{ClusterId, LineageId, Revision};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The id that the flags of a member describe: a hash of the token and the peer URLs. A restored cluster with the
/// same owner replaces its parent. One with a different owner may be a drill.
pub type Owner = ClusterId;

/// The saved data of one lineage.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Branch {
    /// Has an id.
    pub lineage: Lineage,
    /// Those of the members that have written the branch.
    pub owners: Vec<Owner>,
    /// The newest saved revision.
    pub last: Revision,
    /// The highest stamp in the place before the first write to this branch.
    pub began: u64,
    /// The stamp of the last write.
    pub written: u64,
    /// A cluster got [`Refusal::WentBack`] after the last write.
    pub is_disputed: bool,
}

/// The place of one run of a backup in the history of a Quorate cluster. Each write to a branch has one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Trail {
    /// [`Outline::changed`], after its beginning. Later entries do not count, because a cluster that lacks only an
    /// election has lost nothing.
    content: [Point; 2],
    /// The last beginning that the run has seen.
    begin: Point,
    /// The stamps at which the run has seen this beginning first, and last.
    seen: [u64; 2],
}

impl Trail {
    /// The trail after a linearizable read has found this history, between two stamps.
    #[must_use]
    pub fn extend(earlier: Option<Self>, history: &Outline, [asked, answered]: [u64; 2]) -> Self {
        let begin_of = |point: Point| history.begin_before(point.mark.index).unwrap_or_default();
        let begin = begin_of(history.end);
        let first =
            earlier.filter(|earlier| earlier.begin == begin).map_or(answered, |earlier| earlier.seen[0]);
        Self { content: [begin_of(history.changed), history.changed], begin, seen: [first, asked] }
    }

    /// Whether the cluster has the content that was saved with this trail, through revision `last`. `None` if that cannot
    /// be proved: the changes since the last read may be of any leader.
    #[must_use]
    pub fn is_part_of(&self, cluster: &Outline, last: Revision) -> Option<bool> {
        let [begin, end] = self.content;
        if !compare(cluster, &Outline::between(begin, end)).covers() {
            return Some(false);
        }
        let saved = Outline::between(begin, Point { revision: last, ..end });
        cluster.shared_revision(&saved).filter(|shared| *shared >= last).map(|_| true)
    }

    /// Whether a member knows the last leader that the run has seen. If not, the member is behind the backup, even if it
    /// has the same keys and users.
    #[must_use]
    pub fn has_leader_of(&self, member: &Outline) -> bool {
        member.has_begin(self.begin.mark)
    }

    /// Whether a run of this cluster, with the trail `own`, has outlived the start of the history of this trail. Then a copy
    /// of the cluster's disks has written this one, and the cluster has not gone back.
    #[must_use]
    pub fn is_of_copy(&self, own: &Self, cluster: &Outline) -> bool {
        !cluster.has_begin(self.begin.mark) && cluster.has_begin(own.begin.mark) && self.seen[0] < own.seen[1]
    }
}

/// Joins the results of two comparisons for [`Writer::has_last_change`]. Each difference is a proof.
#[must_use]
pub fn weigh(one: Option<bool>, other: Option<bool>) -> Option<bool> {
    one.into_iter().chain(other).min()
}

/// A cluster that wants to write.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    /// Has an id.
    pub lineage: &'a Lineage,
    /// `None` for a backup that no member runs.
    pub owner: Option<Owner>,
    /// From a linearizable read that began after the branches were listed.
    pub revision: Revision,
    /// Whether the cluster has the saved content of its branch, or of its parent's if it was recovered and has no
    /// branch yet. `None` if they cannot be compared.
    pub has_last_change: Option<bool>,
}

/// The reason why a cluster must neither write nor prune.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The place has only the data of unrelated clusters.
    Foreign,
    /// The cluster lacks commits of its own lineage. The host must record [`Branch::is_disputed`].
    WentBack,
    /// A cluster of this lineage went back, and this one cannot prove that it has the saved data.
    Disputed,
    /// A survivor has continued alone, although the backup has later commits, up to this revision.
    StaleSurvivor(Revision),
    /// This lineage has replaced the cluster.
    Succeeded(LineageId),
}

impl Refusal {
    /// Whether the cluster must raise [`crate::command::AlarmKind::Superseded`].
    #[must_use]
    pub fn proves_newer_data(self) -> bool {
        matches!(self, Self::WentBack | Self::StaleSurvivor(_) | Self::Succeeded(_))
    }
}

fn descends(lineage: &Lineage, ancestor: &Lineage) -> bool {
    ancestor.id.is_some_and(|id| lineage.descends_from(id))
}

impl Branch {
    /// Whether a member with this owner has written the branch.
    #[must_use]
    pub fn belongs_to(&self, owner: Option<Owner>) -> bool {
        owner.is_some_and(|owner| self.owners.contains(&owner))
    }

    fn fork_from(&self, earlier: &Self) -> Option<&Fork> {
        self.lineage.fork_from(earlier.lineage.id?)
    }

    /// A drill beside a stopped cluster looks like a move to other machines.
    fn may_be_drill_of(&self, earlier: &Self) -> bool {
        !self.owners.is_empty()
            && !earlier.owners.iter().any(|owner| self.owners.contains(owner))
            && self.fork_from(earlier).is_none_or(|fork| fork.log.is_none())
    }

    /// Whether this branch is of a survivor that has continued alone, although `parent` still had a quorum.
    fn has_left_living(&self, parent: &Self) -> bool {
        parent.written > self.began && self.lineage.recoveries().any(|fork| fork.parent == parent.lineage.id)
    }

    /// Whether `earlier` has stopped before this branch began, or was replaced without a loss.
    fn ends(&self, earlier: &Self) -> bool {
        let fork = self.fork_from(earlier);
        let is_heir = earlier.owners.iter().any(|owner| self.owners.contains(owner));
        self.lineage.id != earlier.lineage.id
            && (earlier.written <= self.began
                || is_heir && fork.is_some_and(|fork| earlier.last <= fork.revision))
    }
}

/// Decides whether a cluster may write and prune the branch of its lineage.
///
/// # Errors
/// [`Refusal`]
pub fn admit(branches: &[Branch], writer: &Writer<'_>) -> Result<(), Refusal> {
    let own = branches.iter().find(|branch| branch.lineage.id == writer.lineage.id);
    // A restore of an ancestor's moment replaces a cluster, too, although it does not descend from it.
    let is_heir = |branch: &&Branch| {
        branch.belongs_to(writer.owner)
            && !own.is_some_and(|own| branch.has_left_living(own))
            && (descends(&branch.lineage, writer.lineage) || own.is_some_and(|own| branch.ends(own)))
    };
    if let Some(heir) = branches.iter().find(is_heir).and_then(|heir| heir.lineage.id) {
        return Err(Refusal::Succeeded(heir));
    }
    let is_ahead =
        |branch: &&Branch| {
            writer.lineage.recoveries().filter(|fork| fork.parent == branch.lineage.id).any(|fork| {
                fork.revision < branch.last || own.is_none() && writer.has_last_change == Some(false)
            })
        };
    // Only a later ancestor shows that an operator has given up the commits of an earlier one. A drill does not.
    let ancestors = living(branches.iter().filter(|branch| descends(writer.lineage, &branch.lineage)));
    // Of a survivor and a parent that both accept writes, the one without the old quorum must stop.
    let counts = |parent: &&Branch| own.is_none_or(|own| own.has_left_living(parent));
    if let Some(parent) = ancestors.into_iter().filter(counts).find(is_ahead) {
        return Err(Refusal::StaleSurvivor(parent.last));
    }
    match own {
        Some(own) if writer.revision < own.last || writer.has_last_change == Some(false) => {
            Err(Refusal::WentBack)
        }
        Some(own) if own.is_disputed && writer.has_last_change.is_none() => Err(Refusal::Disputed),
        Some(_) => Ok(()),
        None if branches.is_empty()
            || branches.iter().any(|branch| descends(writer.lineage, &branch.lineage)) =>
        {
            Ok(())
        }
        None => Err(Refusal::Foreign),
    }
}

fn living<'a>(branches: impl Iterator<Item = &'a Branch> + Clone) -> Vec<&'a Branch> {
    branches.clone().filter(|branch| !branches.clone().any(|later| later.ends(branch))).collect()
}

/// The branches that may have the newest data for a restore by `owner`. If there are several, a person must choose.
#[must_use]
pub fn newest(branches: &[Branch], owner: Option<Owner>) -> Vec<&Branch> {
    let mut found = living(branches.iter().filter(|branch| branch.belongs_to(owner)));
    if found.is_empty() {
        let has_ended = |branch: &Branch| {
            branches.iter().any(|later| later.ends(branch) && !later.may_be_drill_of(branch))
        };
        return branches.iter().filter(|branch| !has_ended(branch)).collect();
    }
    // A branch of another owner is only a drill if the own cluster has continued beside it.
    let is_drill =
        |other: &Branch| found.iter().any(|own| !other.ends(own) && !descends(&own.lineage, &other.lineage));
    let mut others = living(branches.iter());
    others.retain(|other| !other.belongs_to(owner) && !is_drill(other));
    found.extend(others);
    found
}

/// Whether a restore from `source` would hide the data in `target`, the place of the own backup. A snapshot file is
/// the default branch.
#[must_use]
pub fn is_stale(source: &Branch, target: &[Branch], owner: Option<Owner>) -> bool {
    let is_covered = |branch: &&Branch| {
        // Users and v2 keys change without a revision.
        let is_copy = branch.lineage.id == source.lineage.id
            && branch.last <= source.last
            && branch.written <= source.written;
        is_copy || source.fork_from(branch).is_some_and(|fork| branch.last <= fork.revision)
    };
    !target.is_empty() && !newest(target, owner).iter().any(is_covered)
}

/// Whether the cluster of `owner` may have continued from this revision of `source` before. A backup that no member
/// runs records no owner.
#[must_use]
pub fn was_restored(source: &Branch, revision: Revision, branches: &[Branch], owner: Option<Owner>) -> bool {
    branches
        .iter()
        .filter(|branch| branch.owners.is_empty() || branch.belongs_to(owner))
        .filter_map(|branch| branch.fork_from(source))
        .any(|fork| fork.log.is_none() && fork.revision == revision)
}

/// The multiple of `bump` that a restore of `revision` adds, so that it also skips the revisions of earlier restores.
#[must_use]
pub fn bump_beyond(branches: &[Branch], revision: Revision, bump: i64) -> i64 {
    let ahead = branches.iter().map(|branch| branch.last.0.saturating_sub(revision.0)).fold(0, i64::max);
    // Rounding lets all members agree while a branch still grows.
    ahead.saturating_add(bump / 2).checked_div(bump).map_or(0, |earlier| bump.saturating_mul(earlier + 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster::lineage::KeptLog, types::LogId};
    use alloc::vec;

    const OWN: Owner = ClusterId(1);
    const OTHER: Owner = ClusterId(2);

    fn first(written: u64) -> Branch {
        let lineage = Lineage { id: Some(LineageId(1)), ..Lineage::default() };
        Branch { lineage, owners: vec![OWN], last: Revision(5), written, ..Branch::default() }
    }

    fn restored(owner: Owner) -> Branch {
        let forks = first(0).lineage.restored_at(Revision(5));
        let lineage = Lineage { id: Some(LineageId(2)), forks, ..Lineage::default() };
        Branch { lineage, owners: vec![owner], last: Revision(1_007), began: 10, ..first(20) }
    }

    fn writer(lineage: &Lineage) -> Writer<'_> {
        Writer { lineage, owner: Some(OWN), revision: Revision(5), has_last_change: None }
    }

    #[test]
    fn only_a_successor_of_the_same_owner_stops_a_cluster() {
        let beside = |owner| admit(&[first(10), restored(owner)], &writer(&first(0).lineage));
        assert_eq!([OTHER, OWN].map(beside), [Ok(()), Err(Refusal::Succeeded(LineageId(2)))]);
        assert_eq!(admit(&[first(10)], &writer(&restored(OWN).lineage)), Ok(()));
        let empty = Lineage { id: Some(LineageId(9)), ..Lineage::default() };
        assert_eq!(admit(&[first(10)], &writer(&empty)), Err(Refusal::Foreign));
    }

    #[test]
    fn a_later_restore_of_an_ancestor_stops_a_cluster() {
        let mut sibling = Branch { began: 20, written: 30, ..restored(OWN) };
        sibling.lineage.id = Some(LineageId(3));
        let place = [first(10), restored(OWN), sibling];
        let of =
            |branch: &Branch| admit(&place, &Writer { revision: branch.last, ..writer(&branch.lineage) });
        assert_eq!([of(&place[1]), of(&place[2])], [Err(Refusal::Succeeded(LineageId(3))), Ok(())]);
    }

    #[test]
    fn a_cluster_that_went_back_stays_refused() {
        let place = [Branch { is_disputed: true, ..first(10) }];
        let at = |revision, has_last_change| {
            admit(
                &place,
                &Writer { revision: Revision(revision), has_last_change, ..writer(&place[0].lineage) },
            )
        };
        assert_eq!([at(4, None), at(9, Some(false))], [Err(Refusal::WentBack); 2]);
        assert_eq!([at(9, None), at(9, Some(true))], [Err(Refusal::Disputed), Ok(())]);
    }

    #[test]
    fn a_restore_asks_unless_one_branch_is_the_newest() {
        let drill = [first(30), restored(OTHER)];
        let moved = [first(10), restored(OTHER)];
        assert_eq!(newest(&drill, Some(OWN)), [&drill[0]]);
        assert_eq!(newest(&moved, Some(OTHER)), [&moved[1]]);
        assert_eq!(newest(&moved, None).len(), 2);
        assert_eq!(newest(&[first(10), restored(OWN)], None), [&restored(OWN)]);
        assert_eq!([newest(&drill, None).len(), newest(&moved, Some(OWN)).len()], [2, 2]);
        assert_eq!(newest(&[first(30), restored(OWN)], Some(OWN)), [&restored(OWN)]);
    }

    #[test]
    fn a_drill_does_not_replace_a_backup_that_no_member_runs() {
        let place = [Branch { owners: Vec::new(), ..first(10) }, restored(OTHER)];
        assert_eq!([newest(&place, None).len(), newest(&place, Some(OWN)).len()], [2, 2]);
        assert_eq!(newest(&place, Some(OTHER)), [&place[1]]);
    }

    #[test]
    fn a_stale_survivor_is_refused_also_after_a_drill() {
        let decide = |revision, has_last_change| {
            let log = Some(KeptLog { cluster: OWN, end: LogId::default() });
            let forks = vec![Fork { parent: Some(LineageId(1)), revision: Revision(revision), log }];
            let lineage = Lineage { id: Some(LineageId(3)), forks, ..Lineage::default() };
            admit(&[first(10), restored(OTHER)], &Writer { has_last_change, ..writer(&lineage) })
        };
        assert_eq!([decide(4, None), decide(5, Some(false))], [Err(Refusal::StaleSurvivor(Revision(5))); 2]);
        assert_eq!(decide(5, None), Ok(()));
    }

    #[test]
    fn a_descendant_is_stale_if_it_has_forked_early() {
        let hides =
            |last| is_stale(&restored(OTHER), &[Branch { last: Revision(last), ..first(10) }], Some(OWN));
        assert_eq!([5, 6].map(hides), [false, true]);
    }

    #[test]
    fn only_the_own_restore_of_a_moment_counts_as_repeated() {
        let again =
            |revision, owner| was_restored(&first(10), Revision(revision), &[restored(owner)], Some(OWN));
        assert_eq!([again(5, OWN), again(4, OWN), again(5, OTHER)], [true, false, false]);
    }

    #[test]
    fn a_restore_neither_hides_data_nor_repeats_revisions() {
        assert!(is_stale(&first(10), &[restored(OWN)], Some(OWN)));
        assert!(is_stale(&first(10), &[first(30)], Some(OWN)));
        assert!(is_stale(&Branch::default(), &[first(10)], Some(OWN)));
        assert!(!is_stale(&first(30), &[first(30), restored(OTHER)], Some(OWN)));
        assert_eq!([0, 1_000].map(|bump| bump_beyond(&[restored(OWN)], Revision(5), bump)), [0, 2_000]);
    }
}
