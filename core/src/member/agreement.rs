//! Compares this member's state with the others'. Members exchange digests (hashes) of their states, and each
//! member decides only about itself:
//!
//! | digests at one entry, or of the keys at one revision | result |
//! |---|---|
//! | a quorum has this member's digest | this member's state is right |
//! | a quorum has another digest | this member has diverged: it needs another member's state |
//! | no quorum agrees, though all voters have answered or are silent | the CORRUPT alarm is raised |
//! | anything else | wait for more digests, and ask for them |
//!
//! So a diverged member can never stop a correct one, and no member has to send its decision to the others.
//!
//! Once a member has differed from a quorum, its digests are ignored until its state is right again, because
//! it is about to receive a snapshot. This still holds if members of that quorum leave the cluster meanwhile.
//!
//! Once a quorum has had this member's digest, no digest of that subject or of an older one starts a dispute.
//! The wrong digest of an absent member may be kept longer than the digests of that quorum.

use crate::consensus::{DigestOf, reached};
use crate::types::entry::Configuration;
use crate::types::{LogIndex, MemberId, Monotonic, Revision};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use core::time::Duration;

/// Maximum number of digests kept per member, the newest ones. A member that is further behind is compared
/// once it has caught up.
pub(crate) const KEPT_MAX: usize = 16;

/// A voter is silent if it has sent no digest during this many repetitions of this member's.
const SILENT_REPEATS: u64 = 3;
/// A dispute ends with the alarm after this many repetitions, even if a voter that has not answered is alive. That voter
/// may be stuck, and meanwhile two members serve different data.
const DISPUTED_REPEATS_MAX: u64 = 30;

/// When members compare their states.
#[derive(Clone, Copy, Debug)]
pub struct AgreementLimits {
    /// Interval after which digests are repeated. An idle member sends its digest after the same time.
    pub repeat: Duration,
    /// Interval between two digests of all keys.
    pub scrub: Duration,
    /// Approximate number of versions per slice.
    pub scrub_versions: usize,
    /// Pause between two slices.
    pub scrub_pause: Duration,
}

impl Default for AgreementLimits {
    fn default() -> Self {
        Self {
            repeat: Duration::from_secs(10),
            scrub: Duration::from_secs(3_600),
            scrub_versions: 1_000,
            scrub_pause: Duration::from_millis(20),
        }
    }
}

/// Results of comparing states, for the host to log and count.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DigestEvent {
    /// A quorum has a different state. This member rejects requests until it has that state.
    Diverged(DigestOf),
    /// No quorum has the same state.
    Undecided(DigestOf),
    /// This member cannot read its stored keys. It tries again. If that fails too, it asks for another state,
    /// provided that another voter can read them.
    Unreadable(String),
}

/// The next step in a dispute that no quorum has decided.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Dispute {
    AskAgain,
    GiveUp(DigestOf),
}

#[derive(Debug)]
pub(super) struct Agreement {
    member: MemberId,
    pub limits: AgreementLimits,
    /// The digests of all members, including this one. Bounded by the number of members and `KEPT_MAX`.
    digests: BTreeMap<MemberId, BTreeMap<DigestOf, u128>>,
    /// Members whose digest differed when a quorum had this member's. Bounded by the number of members.
    diverged: BTreeSet<MemberId>,
    /// The newest digests of this state that a quorum had, too: one of the keys, and one of the log.
    confirmed: [Option<(DigestOf, u128)>; 2],
    /// The newest entry at which a quorum had this member's digest.
    pub agreed: LogIndex,
    /// When to repeat digests.
    pub repeat_at: Monotonic,
    /// The applied index at the last repetition.
    pub rested_at: LogIndex,
    /// The earliest time to ask for the alarm again.
    pub alarm_at: Monotonic,
    /// The number of repetitions so far, and its value at the last digest of each member.
    repeats: u64,
    heard: BTreeMap<MemberId, u64>,
    /// The repetitions in a row at which another voter's digest differed, while no quorum had this member's.
    disputed_repeats: u64,
    /// The revision at which this member twice failed to read its keys.
    pub unreadable: Option<Revision>,
}

impl Agreement {
    pub fn new(member: MemberId, limits: AgreementLimits, now: Monotonic) -> Self {
        Self {
            member,
            limits,
            digests: BTreeMap::new(),
            diverged: BTreeSet::new(),
            confirmed: [None; 2],
            agreed: LogIndex::default(),
            repeat_at: now + limits.repeat,
            rested_at: LogIndex::default(),
            alarm_at: Monotonic::default(),
            repeats: 0,
            heard: BTreeMap::new(),
            disputed_repeats: 0,
            unreadable: None,
        }
    }

    /// Handles a digest of another member or of this one. Returns the result for this member, if there is
    /// one.
    pub fn add(
        &mut self,
        from: MemberId,
        of: DigestOf,
        digest: u128,
        configuration: &Configuration,
    ) -> Option<DigestEvent> {
        let own = self.member;
        self.digests.retain(|member, _| *member == own || configuration.contains(*member));
        self.diverged.retain(|member| configuration.contains(*member));
        self.heard.retain(|member, _| configuration.contains(*member));
        self.heard.insert(from, self.repeats);
        let digests = self.digests.entry(from).or_default();
        digests.insert(of, digest);
        let same = || digests.keys().filter(|other| other.is_of_log() == of.is_of_log());
        if same().count() > KEPT_MAX
            && let Some(oldest) = same().next().copied()
        {
            digests.remove(&oldest);
        }
        self.update_diverged(of, configuration);
        if self.is_read_by_another(of, configuration) {
            Some(DigestEvent::Diverged(of))
        } else {
            self.decide(of, configuration)
        }
    }

    /// Updates `confirmed` and `diverged` from the newest digests.
    fn update_diverged(&mut self, of: DigestOf, configuration: &Configuration) {
        let digest_of = |member: MemberId| self.digests.get(&member)?.get(&of).copied();
        let Some(own) = digest_of(self.member) else { return };
        let is_right = reached(configuration, |member| digest_of(member) == Some(own));
        let confirmed = &mut self.confirmed[usize::from(of.is_of_log())];
        if is_right && confirmed.is_none_or(|(newest, _)| newest <= of) {
            *confirmed = Some((of, own));
        }
        if let (true, DigestOf::Log(index)) = (is_right, of) {
            self.agreed = self.agreed.max(index);
        }
        for (member, digests) in &self.digests {
            let newest = digests.iter().rev().find(|(other, _)| other.is_of_log() == of.is_of_log());
            let Some((_, digest)) = newest.filter(|(newest, _)| **newest == of) else { continue };
            if *digest == own {
                self.diverged.remove(member);
            } else if is_right {
                self.diverged.insert(*member);
            }
        }
    }

    /// Whether another voter could read the keys that this member could not. If so, the cause is this
    /// member's disk, and not a lack of resources that affects all members. A member that is behind does not
    /// count, because it may need this member's state itself.
    fn is_read_by_another(&self, of: DigestOf, configuration: &Configuration) -> bool {
        let DigestOf::Keys { revision, .. } = of else { return false };
        let applied = |member: MemberId| self.digests.get(&member)?.keys().rev().find(|of| of.is_of_log());
        let has_digest = |(member, digests): (&MemberId, &BTreeMap<DigestOf, u128>)| {
            *member != self.member
                && configuration.is_voter(*member)
                && digests.contains_key(&of)
                && applied(*member) >= applied(self.member)
        };
        self.unreadable == Some(revision) && self.digests.iter().any(has_digest)
    }

    /// The subject of a digest on which another voter's newest comparable digest differs from this member's,
    /// while no quorum agrees with this member. During such a dispute, this member must not send its state to
    /// others, because each copy would count as one more member that agrees with it.
    pub fn disputed(&self, configuration: &Configuration) -> Option<DigestOf> {
        let own = self.digests.get(&self.member)?;
        let may_dispute = |member: MemberId| {
            member != self.member && configuration.is_voter(member) && !self.diverged.contains(&member)
        };
        let others = self.digests.iter().filter(|(member, _)| may_dispute(**member));
        let differing = others.flat_map(|(_, digests)| {
            let last_common = |of_log| {
                digests.iter().rev().find(|(of, _)| of.is_of_log() == of_log && own.contains_key(of))
            };
            [last_common(true), last_common(false)]
                .into_iter()
                .flatten()
                .filter(|(of, digest)| own[of] != **digest)
        });
        let is_quorum = |of: DigestOf| {
            reached(configuration, |member| {
                self.digests.get(&member).and_then(|digests| digests.get(&of)) == Some(&own[&of])
            })
        };
        let is_settled = |of: DigestOf| {
            let confirmed = self.confirmed[usize::from(of.is_of_log())];
            confirmed.is_some_and(|(newest, digest)| of < newest || (of == newest && own[&of] == digest))
        };
        differing.map(|(of, _)| *of).filter(|of| !is_settled(*of)).find(|of| !is_quorum(*of))
    }

    /// Counts a repetition of this member's digests. The alarm stops all writes, so a lost or late digest must not
    /// raise it.
    pub fn on_repeat(&mut self, configuration: &Configuration) -> Option<Dispute> {
        self.repeats += 1;
        let disputed = self.disputed(configuration);
        self.disputed_repeats = disputed.map_or(0, |_| self.disputed_repeats + 1);
        let of = disputed?;
        let may_answer = |voter: &MemberId| {
            let has_answered = self.digests.get(voter).is_some_and(|digests| digests.contains_key(&of));
            !has_answered && self.repeats - self.heard.get(voter).copied().unwrap_or(0) <= SILENT_REPEATS
        };
        let waits = configuration.voters.union(&configuration.outgoing).any(may_answer);
        let repeats_max = if waits { DISPUTED_REPEATS_MAX } else { 1 };
        Some(if self.disputed_repeats > repeats_max { Dispute::GiveUp(of) } else { Dispute::AskAgain })
    }

    fn decide(&self, of: DigestOf, configuration: &Configuration) -> Option<DigestEvent> {
        let digest_of = |member: MemberId| self.digests.get(&member)?.get(&of).copied();
        let own = digest_of(self.member)?;
        let is_quorum = |digest: u128| reached(configuration, |member| digest_of(member) == Some(digest));
        let others: BTreeSet<u128> = self
            .digests
            .keys()
            .filter_map(|member| digest_of(*member))
            .filter(|digest| *digest != own)
            .collect();
        if others.iter().copied().any(is_quorum) {
            return Some(DigestEvent::Diverged(of));
        }
        let mut voters = configuration.voters.iter().chain(&configuration.outgoing);
        let all = voters.clone().all(|voter| digest_of(*voter).is_some());
        let is_disputed =
            voters.any(|voter| digest_of(*voter) != Some(own) && !self.diverged.contains(voter));
        (all && is_disputed && !is_quorum(own)).then_some(DigestEvent::Undecided(of))
    }

    /// This member's newest digest of each kind.
    pub fn newest(&self) -> impl Iterator<Item = (DigestOf, u128)> {
        let own = self.digests.get(&self.member);
        let newest = |of_log| {
            own?.iter().rev().find(|(of, _)| of.is_of_log() == of_log).map(|(of, digest)| (*of, *digest))
        };
        [newest(true), newest(false)].into_iter().flatten()
    }

    /// Forgets the digests of the previous state.
    pub fn restart(&mut self, now: Monotonic) {
        self.digests.remove(&self.member);
        self.diverged.clear();
        self.confirmed = [None; 2];
        self.disputed_repeats = 0;
        self.unreadable = None;
        self.repeat_at = now + self.limits.repeat;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    const OWN: MemberId = MemberId(1);

    fn configuration(voters: &[u64], learners: &[u64]) -> Configuration {
        let set = |ids: &[u64]| ids.iter().copied().map(MemberId).collect();
        Configuration { voters: set(voters), learners: set(learners), ..Configuration::default() }
    }

    /// The result for member 1 after these digests, its own first.
    fn result_of(configuration: &Configuration, digests: &[(u64, u128)]) -> Option<&'static str> {
        let mut agreement = Agreement::new(OWN, AgreementLimits::default(), Monotonic::default());
        let of = DigestOf::Log(LogIndex(7));
        let last = digests
            .iter()
            .map(|(member, digest)| agreement.add(MemberId(*member), of, *digest, configuration))
            .last()
            .flatten();
        last.map(|notice| match notice {
            DigestEvent::Diverged(_) => "diverged",
            DigestEvent::Undecided(_) => "undecided",
            DigestEvent::Unreadable(_) => "unreadable",
        })
    }

    #[test]
    fn only_members_that_differ_from_a_quorum_diverge() {
        let three = configuration(&[1, 2, 3], &[]);
        assert_eq!(result_of(&three, &[(1, 5), (2, 5), (3, 5)]), None);
        assert_eq!(result_of(&three, &[(1, 5), (2, 5), (3, 6)]), None, "the other one is wrong");
        assert_eq!(result_of(&three, &[(1, 5), (2, 6)]), None, "the third decides");
        assert_eq!(result_of(&three, &[(1, 5), (2, 6), (3, 6)]), Some("diverged"));
        assert_eq!(result_of(&three, &[(1, 5), (2, 6), (3, 7)]), Some("undecided"));
        let five = configuration(&[1, 2, 3, 4, 5], &[]);
        assert_eq!(result_of(&five, &[(1, 5), (2, 6), (3, 6)]), None);
        assert_eq!(result_of(&five, &[(1, 5), (2, 6), (3, 6), (4, 6)]), Some("diverged"));
        assert_eq!(result_of(&five, &[(1, 5), (2, 5), (3, 6), (4, 6), (5, 7)]), Some("undecided"));
    }

    #[test]
    fn two_differing_members_are_undecided() {
        assert_eq!(result_of(&configuration(&[1, 2], &[]), &[(1, 5), (2, 6)]), Some("undecided"));
        assert_eq!(result_of(&configuration(&[1], &[]), &[(1, 5)]), None);
    }

    #[test]
    fn learners_never_outvote_voters() {
        assert_eq!(result_of(&configuration(&[2, 3], &[1]), &[(1, 5), (2, 6), (3, 6)]), Some("diverged"));
        assert_eq!(result_of(&configuration(&[1, 2], &[3]), &[(3, 6), (1, 5), (2, 5)]), None);
        assert_eq!(result_of(&configuration(&[1, 2, 3], &[4, 5]), &[(1, 5), (4, 6), (5, 6), (2, 6)]), None);
    }

    #[test]
    fn one_half_of_a_joint_configuration_decides_nothing() {
        let outgoing = [1, 4, 5].map(MemberId).into();
        let joint = Configuration { outgoing, ..configuration(&[1, 2, 3], &[]) };
        assert_eq!(result_of(&joint, &[(1, 5), (2, 6), (3, 6)]), None);
        assert_eq!(result_of(&joint, &[(1, 5), (2, 6), (3, 6), (4, 6), (5, 6)]), Some("diverged"));
    }

    #[test]
    fn disputed_state_is_not_sent_without_a_quorum() {
        let three = configuration(&[1, 2, 3], &[4]);
        let mut agreement = Agreement::new(OWN, AgreementLimits::default(), Monotonic::default());
        let old = DigestOf::Log(LogIndex(7));
        let new = DigestOf::Log(LogIndex(8));
        let mut hear = |member, of, digest| {
            agreement.add(MemberId(member), of, digest, &three);
            agreement.disputed(&three)
        };
        assert_eq!(hear(1, old, 5), None);
        assert_eq!(hear(4, old, 6), None, "a learner decides nothing");
        assert_eq!(hear(2, old, 6), Some(old));
        assert_eq!(hear(3, old, 5), None, "two of three have it");
        assert_eq!(hear(1, new, 5), None);
        assert_eq!(hear(2, new, 6), None, "its state is known to be wrong");
        assert_eq!(hear(3, new, 6), Some(new));
        assert_eq!(hear(3, new, 5), None, "it was given the right one");
    }

    #[test]
    fn diverged_member_disputes_nothing() {
        let mut agreement = Agreement::new(OWN, AgreementLimits::default(), Monotonic::default());
        let [old, new] = [7, 8].map(|index| DigestOf::Log(LogIndex(index)));
        let mut hear = |member, of, digest, voters: &[u64]| {
            let configuration = configuration(voters, &[]);
            (agreement.add(MemberId(member), of, digest, &configuration), agreement.disputed(&configuration))
        };
        for (member, digest) in [(1, 5), (2, 6), (3, 5)] {
            hear(member, old, digest, &[1, 2, 3]);
        }
        // Member 3 leaves, and member 4 has sent no digest yet.
        assert_eq!(hear(1, new, 5, &[1, 2, 4]), (None, None));
        assert_eq!(hear(2, new, 6, &[1, 2, 4]), (None, None));
        assert_eq!(hear(2, new, 6, &[1, 2]), (None, None));
        // A member counts again once its state was right.
        assert_eq!(hear(2, new, 5, &[1, 2]), (None, None));
        assert_eq!(hear(2, old, 6, &[1, 2]).0, Some(DigestEvent::Undecided(old)));
    }

    fn keys(revision: i64) -> DigestOf {
        DigestOf::Keys { revision: Revision(revision), compacted: Revision(-1) }
    }

    /// Member 1 after member 2 had wrong keys at revision 1, and then got a right state.
    fn after_a_repair(agreeing: &[u64]) -> Agreement {
        let three = configuration(&[1, 2, 3], &[]);
        let mut agreement = Agreement::new(OWN, AgreementLimits::default(), Monotonic::default());
        agreement.add(MemberId(2), keys(1), 6, &three);
        for member in agreeing {
            agreement.add(MemberId(*member), keys(1), 5, &three);
        }
        for member in [1, 2, 3] {
            agreement.add(MemberId(member), DigestOf::Log(LogIndex(9)), 9, &three);
        }
        agreement
    }

    #[test]
    fn a_wrong_digest_stays_refuted_when_the_digests_of_the_quorum_are_gone() {
        let (two, three) = (configuration(&[1, 2], &[]), configuration(&[1, 2, 3], &[]));
        let mut agreement = after_a_repair(&[1, 3]);
        assert_eq!(agreement.disputed(&two), None, "member 3 has left");
        for revision in (2..).take(KEPT_MAX) {
            agreement.add(MemberId(3), keys(revision), 5, &three);
        }
        assert_eq!(agreement.disputed(&three), None, "newer digests have replaced that of member 3");
        agreement.add(OWN, keys(1), 7, &three);
        assert_eq!(agreement.disputed(&three), Some(keys(1)), "no quorum had the new digest");
    }

    #[test]
    fn a_quorum_for_a_newer_digest_ends_a_dispute() {
        let three = configuration(&[1, 2, 3], &[]);
        let mut agreement = after_a_repair(&[1]);
        assert_eq!(agreement.disputed(&three), Some(keys(1)), "the log says nothing about stored keys");
        for member in [1, 3] {
            agreement.add(MemberId(member), keys(2), 8, &three);
        }
        assert_eq!(agreement.disputed(&three), None);
        agreement.restart(Monotonic::default());
        agreement.add(OWN, keys(1), 5, &three);
        assert_eq!(agreement.disputed(&three), Some(keys(1)), "no quorum has confirmed the new state");
    }

    #[test]
    fn unreadable_state_is_replaced_once_another_voter_can_read() {
        let three = configuration(&[1, 2, 3], &[4]);
        let mut agreement = Agreement::new(OWN, AgreementLimits::default(), Monotonic::default());
        agreement.unreadable = Some(Revision(7));
        assert_eq!(agreement.add(MemberId(4), keys(7), 1, &three), None, "nobody is given a learner's state");
        assert_eq!(agreement.add(MemberId(2), keys(6), 1, &three), None);
        assert_eq!(agreement.add(OWN, DigestOf::Log(LogIndex(8)), 1, &three), None);
        assert_eq!(agreement.add(MemberId(2), keys(7), 1, &three), None, "it is behind");
        assert_eq!(agreement.add(MemberId(2), DigestOf::Log(LogIndex(8)), 1, &three), None);
        assert_eq!(agreement.add(MemberId(2), keys(7), 1, &three), Some(DigestEvent::Diverged(keys(7))));
    }

    #[test]
    fn a_dispute_waits_for_a_living_voter_but_not_for_ever() {
        let three = configuration(&[1, 2, 3], &[]);
        let repeats_until_alarm = |is_alive: bool| {
            let mut agreement = after_a_repair(&[1]);
            (1..).find(|_| {
                if is_alive {
                    agreement.add(MemberId(3), DigestOf::Log(LogIndex(9)), 9, &three);
                }
                agreement.on_repeat(&three) == Some(Dispute::GiveUp(keys(1)))
            })
        };
        assert_eq!(repeats_until_alarm(false), Some(SILENT_REPEATS + 1));
        assert_eq!(repeats_until_alarm(true), Some(DISPUTED_REPEATS_MAX + 1));
    }

    #[test]
    fn only_the_newest_digests_are_kept() {
        let three = configuration(&[1, 2, 3], &[]);
        let mut agreement = Agreement::new(OWN, AgreementLimits::default(), Monotonic::default());
        let of_keys = DigestOf::Keys { revision: Revision(3), compacted: Revision(-1) };
        assert_eq!(agreement.add(OWN, of_keys, 1, &three), None);
        for index in 0..100 {
            assert_eq!(agreement.add(OWN, DigestOf::Log(LogIndex(index)), 1, &three), None);
        }
        assert_eq!(agreement.digests[&OWN].len(), KEPT_MAX + 1, "those of the log do not push out the other");
        let newest: Vec<DigestOf> = agreement.newest().map(|(of, _)| of).collect();
        assert_eq!(newest, [DigestOf::Log(LogIndex(99)), of_keys]);
    }
}
