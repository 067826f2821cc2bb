//! Chooses the way into the cluster. All ways are in one table, [`Starter::begin`].
//!
//! | data | flags | questions | way |
//! |---|---|---|---|
//! | of a member | | | [`Way::GoOn`] |
//! | of a member | `--force-new-cluster` | the members in the log | [`Way::ContinueAlone`] |
//! | none | | the founders, and each process that calls | [`Way::Found`], or [`Way::Restore`] with `--restore-from` |
//! | no entry of a leader | `--initial-cluster-state=existing` | the place | [`Way::Join`] |
//! | none, dismissed or damaged | `--auto-join` | an application | [`Way::Join`], or else as without data |
//!
//! A guard belongs to an effect, so that every way with this effect passes it:
//!
//! | effect | is refused if | see |
//! |---|---|---|
//! | founding, with or without a backup | a peer has data that the new cluster would lack | [`Founder::check`] |
//! | continuing alone | the cluster may still work | [`check_alone`] |
//! | replacing data by a backup | the data may return, or is newer | [`Starter::on_founders`], [`check_restored`] |
//!
//! The host answers each [`Step`] with the method that the step names. It moves no data before [`Step::Take`].

use super::StartError;
use super::guards::{Answer, Founder, Refusal, check_alone};
use crate::cluster::auto_join::REPLACEMENTS_MAX;
use crate::cluster::joining::Place;
use crate::consensus::Configuration;
use crate::types::{ClusterId, Revision};
use crate::wal::Identity;
use alloc::string::String;

#[cfg(doc)]
use super::guards::check_restored;

/// The flags that take part in the decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StartFlags {
    /// `--auto-join`.
    pub auto_join: bool,
    /// `--initial-cluster-state=existing`.
    pub is_existing: bool,
    /// `--restore-from`.
    pub restores: bool,
    /// `--force-new-cluster`, unless an earlier start has used it.
    pub is_forced: bool,
    /// `--initial-cluster` lists only this member.
    pub is_sole: bool,
}

/// The content of the data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Data {
    /// No log and no state.
    Empty,
    /// A log without entries: an earlier start has joined, but has received nothing.
    Joining(Identity),
    /// A log with only the founders, which an earlier start has copied from its flags.
    Founding(Identity),
    /// Entries of a leader, or an imported state.
    Member(MemberData),
    /// The member knows that it was removed.
    Removed,
    /// The member does not start with these files.
    Broken(Breakage),
}

/// Data with which a member can run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberData {
    /// The ids in the log.
    pub identity: Identity,
    /// The newest list of members. Empty if only a lost state had it.
    pub members: Configuration,
    /// The reason, if an earlier process has learned that this data must not act as the member.
    pub outdated: Option<String>,
}

/// Files with which a member does not start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Breakage {
    /// The verdict of [`super::decide`].
    pub error: StartError,
    /// See [`crate::cluster::auto_join::is_beyond_repair`].
    pub is_beyond_repair: bool,
    /// The revision of the state store. `None` if the store is damaged, and 0 if it is empty.
    pub revision: Option<Revision>,
    /// For the operator, from [`StartError::explain`].
    pub text: String,
}

impl Breakage {
    /// A directory that is absent or old looks like a volume that is not mounted yet. Only damage is final.
    fn may_return(&self) -> bool {
        match self.error {
            StartError::LogDamaged => false,
            StartError::StateLost => self.revision.is_some(),
            StartError::LogUnreadable
            | StartError::StateUnreadable
            | StartError::LogMissing
            | StartError::LogUnfinished
            | StartError::LogTooShort => true,
        }
    }
}

/// How often `--auto-join` has moved the data of this directory aside.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Replaced {
    /// Since the directory was created.
    pub ever: usize,
    /// Within [`crate::cluster::auto_join::REPLACEMENTS_PERIOD`].
    pub recently: usize,
}

/// The next task of the host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Ask the other founders about themselves, and call [`Starter::on_founders`].
    AskFounders {
        /// Also listen for members that the flags do not list, and ask them, too.
        listens: bool,
    },
    /// Ask these members about themselves, and call [`Starter::on_members`].
    AskMembers(Configuration),
    /// Run a [`crate::cluster::joining::Joining`] that is known under this identity, and call [`Starter::on_place`].
    AskForPlace(Option<Identity>),
    /// Run a [`crate::cluster::auto_join::Applicant`], and call [`Starter::on_application`].
    Apply {
        /// Whether the applicant has a plan for a new cluster.
        may_found: bool,
    },
    /// The decision.
    Take(Way),
    /// The process ends with this error.
    Refuse(Refusal),
}

/// A way into the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Way {
    /// Run with the data.
    GoOn,
    /// Run with the data, as a new cluster of one.
    ContinueAlone,
    /// Write the founders to a new log.
    Found,
    /// Found a cluster with the data of the backup.
    Restore {
        /// The cluster of the founders that have restored it already.
        running: Option<ClusterId>,
        /// If set, the present data goes aside once [`check_restored`] has compared the backup with this revision.
        replaces: Option<Revision>,
    },
    /// Receive all data from the leader.
    Join {
        /// The answer of the cluster.
        place: Place,
        /// The present data goes aside first.
        replaces: bool,
    },
    /// End without an error, because the member was removed.
    Leave,
}

/// The decision of one start.
#[derive(Clone, Debug)]
pub struct Starter {
    flags: StartFlags,
    data: Data,
}

impl Starter {
    /// The table of the ways in: the first matching line counts.
    #[must_use]
    pub fn begin(flags: StartFlags, data: Data, replaced: Replaced) -> (Self, Step) {
        let StartFlags { auto_join, is_existing, restores, is_forced, is_sole } = flags;
        // No other member can repair a single one, so its backup must.
        let restores_alone = restores && is_sole;
        let apply = |may_found: bool| Step::Apply { may_found: may_found && !is_existing };
        let step = match &data {
            Data::Member(own) if is_forced => Step::AskMembers(own.members.clone()),
            Data::Member(MemberData { outdated: None, .. }) => Step::Take(Way::GoOn),
            Data::Member(_) | Data::Removed if auto_join && !is_forced => apply(false),
            Data::Member(MemberData { outdated: Some(reason), .. }) => {
                Step::Refuse(Refusal::Data(reason.clone()))
            }
            Data::Removed => Step::Take(Way::Leave),

            Data::Broken(broken) if !auto_join || is_forced || !broken.is_beyond_repair => {
                Step::Refuse(Refusal::Data(broken.text.clone()))
            }
            Data::Broken(broken) if replaced.recently >= REPLACEMENTS_MAX => {
                Step::Refuse(Refusal::ReplacedTooOften(broken.text.clone()))
            }
            Data::Broken(_) => apply(restores_alone),

            Data::Empty if auto_join => apply(replaced.ever == 0 || restores_alone),
            Data::Empty if is_existing => Step::AskForPlace(None),
            Data::Empty => Step::AskFounders { listens: true },

            Data::Joining(_) if auto_join => apply(false),
            Data::Joining(known) | Data::Founding(known) if is_existing && !auto_join => {
                Step::AskForPlace(Some(known.clone()))
            }
            Data::Joining(_) | Data::Founding(_) => Step::Take(Way::GoOn),
        };
        (Self { flags, data }, step)
    }

    /// The facts with which this start began.
    #[must_use]
    pub const fn data(&self) -> &Data {
        &self.data
    }

    /// Every founding ends here.
    #[must_use]
    pub fn on_founders(&self, founder: &Founder, answers: &[Answer]) -> Step {
        let replaces = match &self.data {
            Data::Broken(broken) if broken.may_return() => {
                return Step::Refuse(Refusal::MayReturn(broken.text.clone()));
            }
            Data::Broken(broken) => Some(broken.revision.unwrap_or_default()),
            _ => None,
        };
        match founder.check(answers, self.flags.restores) {
            Err(refusal) => Step::Refuse(refusal),
            // Founders that have started without the backup have the id from the flags.
            Ok(running) if self.flags.restores && running != Some(founder.identity.cluster) => {
                Step::Take(Way::Restore { running, replaces })
            }
            Ok(_) => Step::Take(Way::Found),
        }
    }

    /// Every forced start ends here.
    ///
    /// # Panics
    /// The last step was not [`Step::AskMembers`].
    #[must_use]
    pub fn on_members(&self, answers: &[Answer]) -> Step {
        let Data::Member(own) = &self.data else { panic!("only a member with data asks the others") };
        check_alone(&own.identity, &own.members, answers)
            .map_or_else(Step::Refuse, |()| Step::Take(Way::ContinueAlone))
    }

    /// `place`: the answer of the running cluster, or the reason why there is none.
    #[must_use]
    pub fn on_place(&self, place: Result<Place, String>) -> Step {
        match (&self.data, place) {
            // A start with the state `new` writes such a log before the cluster can reject it.
            (Data::Founding(known), Ok(place)) if place.identity != *known => {
                Step::Take(Way::Join { place, replaces: true })
            }
            (Data::Founding(_), _) => Step::Take(Way::GoOn),
            (Data::Joining(known), Ok(place)) if place.identity != *known => {
                Step::Refuse(Refusal::OtherPlace { known: known.clone(), place: place.identity })
            }
            (_, Ok(place)) => Step::Take(Way::Join { place, replaces: false }),
            (_, Err(reason)) => Step::Refuse(Refusal::Data(reason)),
        }
    }

    /// `place` is `None` if all listed members have agreed to a new cluster.
    #[must_use]
    pub fn on_application(&self, place: Option<Place>) -> Step {
        // The applicant has listened already.
        let Some(place) = place else { return Step::AskFounders { listens: false } };
        let replaces = self.data != Data::Empty && self.data != Data::Joining(place.identity.clone());
        Step::Take(Way::Join { place, replaces })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::MemberId;

    const OWN: Identity = Identity { cluster: ClusterId(1), member: MemberId(1) };
    const ALONE: StartFlags =
        StartFlags { auto_join: true, is_existing: false, restores: true, is_forced: false, is_sole: true };

    fn member(outdated: Option<&str>) -> Data {
        let members = Configuration::default();
        Data::Member(MemberData { identity: OWN, members, outdated: outdated.map(Into::into) })
    }

    fn broken(error: StartError, revision: Option<i64>) -> Data {
        let revision = revision.map(Revision);
        Data::Broken(Breakage { error, is_beyond_repair: true, revision, text: "broken".into() })
    }

    /// The decision if no peer answers, and an applicant founds whenever it may. `None`: it waits for a cluster.
    fn in_silence(flags: StartFlags, data: Data) -> Option<Step> {
        let (starter, mut step) = Starter::begin(flags, data, Replaced::default());
        loop {
            step = match step {
                Step::AskFounders { .. } => {
                    starter.on_founders(&Founder { identity: OWN, peer_urls: ["a".into()].into() }, &[])
                }
                Step::AskMembers(_) => starter.on_members(&[]),
                Step::AskForPlace(_) => starter.on_place(Err("no answer".into())),
                Step::Apply { may_found: true } => starter.on_application(None),
                Step::Apply { may_found: false } => return None,
                Step::Take(_) | Step::Refuse(_) => return Some(step),
            };
        }
    }

    #[test]
    fn no_flags_found_a_cluster_over_data_that_may_be_intact() {
        let late = [StartError::LogMissing, StartError::LogUnfinished, StartError::LogTooShort];
        let kept = late.map(|error| broken(error, Some(7))).into_iter().chain([
            broken(StartError::StateLost, Some(0)),
            member(None),
            member(Some("an old copy")),
            Data::Removed,
            Data::Joining(OWN),
            Data::Founding(OWN),
        ]);
        for data in kept {
            for bits in 0..32 {
                let [auto_join, is_existing, restores, is_forced, is_sole] =
                    [1, 2, 4, 8, 16].map(|bit| bits & bit != 0);
                let flags = StartFlags { auto_join, is_existing, restores, is_forced, is_sole };
                let step = in_silence(flags, data.clone());
                let founds = matches!(step, Some(Step::Take(Way::Found | Way::Restore { .. })));
                assert!(!founds, "{flags:?} {data:?}");
            }
        }
    }

    #[test]
    fn only_a_single_member_replaces_damaged_data_by_its_backup() {
        let restore =
            |revision| Some(Step::Take(Way::Restore { running: None, replaces: Some(Revision(revision)) }));
        assert_eq!(in_silence(ALONE, broken(StartError::LogDamaged, Some(7))), restore(7));
        assert_eq!(in_silence(ALONE, broken(StartError::StateLost, None)), restore(0));
        for flags in [StartFlags { is_sole: false, ..ALONE }, StartFlags { restores: false, ..ALONE }] {
            assert_eq!(in_silence(flags, broken(StartError::LogDamaged, Some(7))), None);
        }
    }

    #[test]
    fn only_data_of_a_member_continues_alone() {
        let forced = StartFlags { is_forced: true, ..StartFlags::default() };
        assert_eq!(in_silence(forced, member(None)), Some(Step::Take(Way::ContinueAlone)));
        assert_eq!(in_silence(forced, Data::Founding(OWN)), Some(Step::Take(Way::GoOn)));
        assert_eq!(in_silence(forced, Data::Removed), Some(Step::Take(Way::Leave)));
    }
}
