//! Lets a new member, which has no data yet, learn its id and the list of members from a running cluster.
//!
//! The process asks all other members in its flags at once and compares each answer with the flags. The first
//! answer that matches the flags gives the process its id and the list of members. Before a member answers,
//! it confirms its list with a quorum, unless this quorum may need the new member
//! ([`Roster::needs_no_quorum`]). An unconfirmed list may lack the newest change. So an answer that
//! contradicts the flags is an error only if the same member gives it twice.
//!
//! [`Roster::needs_no_quorum`]: crate::cluster::admission::Roster::needs_no_quorum

use crate::cluster::admission::{AdmissionError, ClusterMember, ClusterMembers};
use crate::cluster::auto_join::JoinReply;
use crate::consensus::Configuration;
use crate::types::{LineageId, MemberId};
use crate::wal::Identity;
use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::{fmt, time::Duration};

/// After this time without an answer the process gives up, as in etcd.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a member is asked again.
pub const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// After this time without a quorum, a member answers from its log.
pub const CONFIRM_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The *place* of a new process in a running cluster: its ids, and the list of members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Place {
    /// The ids that the running cluster has for itself and for this member.
    pub identity: Identity,
    /// The members, including this one.
    pub configuration: Configuration,
    /// The first write to the log must record it, so that no other cluster can take this member over.
    pub lineage: Option<LineageId>,
}

/// Why a process cannot join.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JoinError {
    /// The flags name no other member.
    Alone,
    /// For each member, its last answer or why it did not answer.
    Unanswered(BTreeMap<String, String>),
    /// The flags do not describe the running cluster.
    Differs {
        /// The answer of the running cluster.
        running: ClusterMembers,
        /// The number of members in `--initial-cluster`.
        flags: usize,
        /// The first mismatch that was found.
        difference: Difference,
    },
    /// The member has run before, and this process has none of its data.
    Wiped(MemberId),
}

/// The first difference between the flags and the running cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Difference {
    /// The flags name more or fewer members than the cluster has.
    Count,
    /// The flags name no member at the addresses of this one.
    Unnamed(ClusterMember),
    /// The new member's addresses do not identify it.
    Ambiguous(String),
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ADVICE: &str = "To start a new cluster, use --initial-cluster-state=new on all members. To \
             join a running cluster, list its members in --initial-cluster and check that they can be \
             reached";
        match self {
            Self::Alone => write!(
                f,
                "cannot fetch cluster info from peer urls: --initial-cluster lists no other member. {ADVICE}"
            ),
            Self::Unanswered(said) => {
                let said: Vec<String> =
                    said.iter().map(|(member, reason)| format!("{member}: {reason}")).collect();
                write!(
                    f,
                    "cannot fetch cluster info from peer urls: could not retrieve cluster information from \
                     the given URLs in {JOIN_TIMEOUT:?} ({}). {ADVICE}",
                    said.join("; ")
                )
            }
            Self::Differs { running: ClusterMembers { cluster, members, .. }, flags, difference } => {
                let members: Vec<String> = members
                    .iter()
                    .map(|member| format!("{}={}", member.member, member.peer_urls.join(",")))
                    .collect();
                write!(f, "error validating peerURLs of cluster {cluster} ({}): ", members.join(" "))?;
                match difference {
                    Difference::Count => {
                        write!(f, "member count is unequal, --initial-cluster has {flags} members")
                    }
                    Difference::Unnamed(member) => {
                        write!(
                            f,
                            "PeerURLs: no match found for existing member ({}, {:?})",
                            member.member, member.peer_urls
                        )
                    }
                    Difference::Ambiguous(name) => {
                        write!(
                            f,
                            "PeerURLs: two members have the same peer URLs, and neither is named {name:?}"
                        )
                    }
                }?;
                f.write_str(
                    ". Add this member with `quorate member add`, and start it with the value of \
                     --initial-cluster that the command prints",
                )
            }
            Self::Wiped(member) => AdmissionError::Wiped(*member).fmt(f),
        }
    }
}

/// The state of a new process while it asks the running members for its [`Place`].
#[derive(Debug)]
pub struct Joining {
    /// The members that the flags name, each with its peer URLs.
    initial_cluster: BTreeMap<String, Vec<String>>,
    name: String,
    /// See [`Self::known_as`].
    known: Option<Identity>,
    /// For each member, the last reason why its answer did not help.
    said: BTreeMap<String, Said>,
}

#[derive(Debug)]
enum Said {
    Nothing(String),
    /// The member's list does not allow this process to join, but the list may be outdated.
    Rejected(JoinError),
}

impl Joining {
    /// `name` is this process in `initial_cluster`, which has all members with their sorted peer URLs.
    #[must_use]
    pub const fn new(initial_cluster: BTreeMap<String, Vec<String>>, name: String) -> Self {
        Self { initial_cluster, name, known: None, said: BTreeMap::new() }
    }

    /// Sets the identity that an earlier start has stored. As in etcd, the flags are not compared with the
    /// cluster as long as the cluster has this member: other members may have been added or removed since.
    #[must_use]
    pub fn known_as(self, known: Option<Identity>) -> Self {
        Self { known, ..self }
    }

    /// The members to ask, all at once, and their addresses.
    pub fn others(&self) -> impl Iterator<Item = (&String, &Vec<String>)> {
        self.initial_cluster.iter().filter(|(member, _)| **member != self.name)
    }

    /// Handles a member's answer. If this returns no place, ask that member again
    /// after [`ASK_AGAIN_AFTER`].
    ///
    /// # Errors
    /// Why asking again cannot help.
    pub fn on_answer(&mut self, member: &str, answer: JoinReply) -> Result<Option<Place>, JoinError> {
        let said = match answer {
            JoinReply::Accepted(running) => match self.place(running) {
                Ok(place) => return Ok(Some(place)),
                Err(error) => {
                    if matches!(self.said.get(member), Some(Said::Rejected(before)) if *before == error) {
                        return Err(error);
                    }
                    Said::Rejected(error)
                }
            },
            JoinReply::Wait(reason) | JoinReply::Foreign(reason) => Said::Nothing(reason),
            JoinReply::Applying(..) | JoinReply::Founded(_) | JoinReply::Spent | JoinReply::Running(_) => {
                Said::Nothing("is starting itself".into())
            }
        };
        self.said.insert(member.to_string(), said);
        Ok(None)
    }

    /// Returns the error for a process that found no place within [`JOIN_TIMEOUT`], or that has no member to
    /// ask.
    #[must_use]
    pub fn give_up(self) -> JoinError {
        let mut reasons = BTreeMap::new();
        for (member, said) in self.said {
            match said {
                Said::Nothing(reason) => drop(reasons.insert(member, reason)),
                Said::Rejected(error) => return error,
            }
        }
        if self.initial_cluster.keys().all(|member| *member == self.name) {
            JoinError::Alone
        } else {
            JoinError::Unanswered(reasons)
        }
    }

    fn place(&self, running: ClusterMembers) -> Result<Place, JoinError> {
        let identity = |member: &ClusterMember| Identity { cluster: running.cluster, member: member.member };
        let known = running.members.iter().find(|member| self.known == Some(identity(member)));
        let own = known.map_or_else(|| self.find_by_flags(&running), Ok)?;
        if own.has_started {
            return Err(JoinError::Wiped(own.member));
        }
        Ok(Place {
            identity: identity(own),
            configuration: configuration(&running.members),
            lineage: running.lineage,
        })
    }

    /// The flags must describe the current cluster, including this process, as etcd demands.
    fn find_by_flags<'a>(&self, running: &'a ClusterMembers) -> Result<&'a ClusterMember, JoinError> {
        let flags = self.initial_cluster.len();
        let differs = |difference| Err(JoinError::Differs { running: running.clone(), flags, difference });
        if running.members.len() != flags {
            return differs(Difference::Count);
        }
        let named: BTreeMap<&Vec<String>, &String> =
            self.initial_cluster.iter().map(|(name, urls)| (urls, name)).collect();
        let mut own = None;
        for member in &running.members {
            match named.get(&member.peer_urls) {
                Some(name) if **name == self.name => own = Some(member),
                Some(_) => {}
                None => return differs(Difference::Unnamed(member.clone())),
            }
        }
        own.map_or_else(|| differs(Difference::Ambiguous(self.name.clone())), Ok)
    }
}

pub(super) fn configuration(members: &[ClusterMember]) -> Configuration {
    let ids = |learners: bool| {
        members.iter().filter(|member| member.is_learner == learners).map(|member| member.member).collect()
    };
    let peer_urls = members.iter().map(|member| (member.member, member.peer_urls.clone())).collect();
    Configuration { voters: ids(false), learners: ids(true), peer_urls, ..Configuration::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ClusterId;
    use alloc::borrow::ToOwned;

    fn urls(text: &str) -> Vec<String> {
        text.split(',').map(ToOwned::to_owned).collect()
    }

    /// A process named "new".
    fn joining(members: &[(&str, &str)]) -> Joining {
        Joining::new(
            members.iter().map(|(name, text)| ((*name).to_owned(), urls(text))).collect(),
            "new".to_owned(),
        )
    }

    fn running(members: &[(u64, &str, bool)]) -> JoinReply {
        let member = |&(id, text, has_started): &(u64, &str, bool)| ClusterMember {
            member: MemberId(id),
            peer_urls: urls(text),
            is_learner: !has_started,
            has_started,
        };
        JoinReply::Accepted(ClusterMembers {
            cluster: ClusterId(7),
            members: members.iter().map(member).collect(),
            lineage: None,
        })
    }

    const BOTH: [(&str, &str); 2] = [("old", "http://a:1"), ("new", "http://b:1")];

    #[test]
    fn new_member_gets_its_id_from_running_members() {
        let mut joining = joining(&[("new", "http://b:1,http://b:2"), ("old", "http://a:1")]);
        assert_eq!(joining.others().map(|(name, _)| name).collect::<Vec<_>>(), ["old"]);
        let answer = running(&[(1, "http://a:1", true), (2, "http://b:1,http://b:2", false)]);
        let place = joining.on_answer("old", answer).unwrap().expect("the flags agree");
        assert_eq!(place.identity, Identity { cluster: ClusterId(7), member: MemberId(2) });
        assert_eq!(
            (place.configuration.voters, place.configuration.learners),
            ([MemberId(1)].into(), [MemberId(2)].into())
        );
        assert_eq!(place.configuration.peer_urls[&MemberId(2)], ["http://b:1", "http://b:2"]);
    }

    #[test]
    fn differing_flags_are_rejected_when_the_answer_is_repeated() {
        let a = (1, "http://a:1", true);
        for (answer, expected) in [
            (running(&[a]), "member count is unequal"),
            (
                running(&[a, (3, "http://c:1", true)]),
                "PeerURLs: no match found for existing member (3, [\"http://c:1\"])",
            ),
            (running(&[a, a]), "neither is named \"new\""),
        ] {
            let mut joining = joining(&BOTH);
            assert_eq!(joining.on_answer("old", answer.clone()), Ok(None), "it may lag behind");
            let error = joining.on_answer("old", answer).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn known_member_joins_after_the_members_have_changed() {
        let answer = running(&[(1, "http://a:1", true), (2, "http://b:1", false), (3, "http://c:1", true)]);
        for (cluster, member, joins) in [(7, 2, true), (8, 2, false), (7, 4, false), (7, 3, false)] {
            let known = Identity { cluster: ClusterId(cluster), member: MemberId(member) };
            let place = joining(&BOTH).known_as(Some(known.clone())).on_answer("old", answer.clone());
            assert_eq!(place.unwrap().map(|place| place.identity), joins.then_some(known));
        }
    }

    #[test]
    fn lagging_member_does_not_block_a_join() {
        let mut joining = joining(&[BOTH[0], BOTH[1], ("third", "http://c:1")]);
        let a = (1, "http://a:1", true);
        let c = (3, "http://c:1", true);
        assert_eq!(joining.on_answer("old", running(&[a, c])), Ok(None));
        assert_eq!(joining.on_answer("third", running(&[a, c])), Ok(None), "each of them may");
        assert!(joining.on_answer("old", running(&[a, (2, "http://b:1", false), c])).unwrap().is_some());
    }

    #[test]
    fn wiped_member_cannot_join_again() {
        let mut joining = joining(&BOTH);
        let answer = running(&[(1, "http://a:1", true), (2, "http://b:1", true)]);
        assert_eq!(joining.on_answer("old", answer.clone()), Ok(None), "it may lag behind");
        assert_eq!(joining.on_answer("old", answer), Err(JoinError::Wiped(MemberId(2))));
    }

    /// One member does not know yet that this one was removed and added again.
    #[test]
    fn member_added_again_at_its_address_joins() {
        let mut joining = joining(&[BOTH[0], BOTH[1], ("third", "http://c:1")]);
        let others = [(1, "http://a:1", true), (3, "http://c:1", true)];
        let list = |own| running(&[others[0], own, others[1]]);
        assert_eq!(joining.on_answer("third", list((2, "http://b:1", true))), Ok(None));
        let place = joining.on_answer("old", list((4, "http://b:1", false))).unwrap().expect("a place");
        assert_eq!(place.identity.member, MemberId(4));
    }

    #[test]
    fn giving_up_reports_the_answer_of_each_member() {
        assert_eq!(joining(&BOTH[1..]).give_up(), JoinError::Alone);
        let mut unanswered = joining(&BOTH);
        assert_eq!(unanswered.on_answer("old", JoinReply::Wait("connection refused".into())), Ok(None));
        let text = unanswered.give_up().to_string();
        assert!(
            text.contains("(old: connection refused)") && text.contains("--initial-cluster-state=new"),
            "{text}"
        );
        let mut differs = joining(&BOTH);
        assert_eq!(differs.on_answer("old", running(&[])), Ok(None));
        assert!(matches!(differs.give_up(), JoinError::Differs { .. }));
    }
}
