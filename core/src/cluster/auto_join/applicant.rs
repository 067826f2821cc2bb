//! Decides whether a process without usable data joins a cluster, founds one, or waits.

use super::{JoinReply, Plan};
use crate::cluster::joining::{Place, configuration};
use crate::types::{MemberId, Monotonic};
use crate::wal::Identity;
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use core::time::Duration;

/// Maximum number of remembered members that connect although the flags do not list them.
pub(crate) const CALLERS_MAX: usize = 16;
/// For this many election timeouts, a process listens for such members before it agrees to a new cluster.
const LISTEN_TIMEOUTS: u32 = 2;

/// The next step of an applicant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Start as a learner. The earlier member at this address is removed.
    Join(Place),
    /// Found the cluster that the flags describe.
    Found,
    /// Store a new id, and apply again.
    ChangeId,
    /// Ask again. The text is the reason, for the operator.
    Wait(String),
}

/// A process without usable data. It asks all its contacts in rounds.
#[derive(Debug)]
pub struct Applicant {
    member: MemberId,
    listed: Vec<Vec<String>>,
    /// Members that have connected. They prove that a cluster exists, even if the flags are outdated.
    callers: BTreeSet<Vec<String>>,
    /// Callers that belong to another cluster. At most [`CALLERS_MAX`].
    strangers: BTreeSet<Vec<String>>,
    plan: Option<Plan>,
    listens_until: Monotonic,
}

impl Applicant {
    /// `listed`: the peer URLs of the other members in the flags. `plan` is `None` if the flags or the files of
    /// this process show that a cluster has existed.
    #[must_use]
    pub fn new(
        member: MemberId,
        listed: Vec<Vec<String>>,
        plan: Option<Plan>,
        election_timeout: Duration,
        now: Monotonic,
    ) -> Self {
        let listens_until = now + election_timeout * LISTEN_TIMEOUTS;
        Self { member, listed, callers: BTreeSet::new(), strangers: BTreeSet::new(), plan, listens_until }
    }

    /// The peer URLs of each process to ask.
    #[must_use]
    pub fn contacts(&self) -> Vec<Vec<String>> {
        self.listed.iter().chain(&self.callers).cloned().collect()
    }

    /// Records that a member with these URLs has tried to connect.
    pub fn on_hello(&mut self, peer_urls: Vec<String>) {
        let is_listed = self.listed.iter().flatten().any(|url| peer_urls.contains(url));
        if !is_listed && !self.strangers.contains(&peer_urls) && self.callers.len() < CALLERS_MAX {
            self.callers.insert(peer_urls);
        }
    }

    /// The response to other applicants and to sponsors.
    #[must_use]
    pub fn reply(&self, now: Monotonic) -> JoinReply {
        JoinReply::Applying(self.member, self.ready_for(now))
    }

    fn ready_for(&self, now: Monotonic) -> Option<Plan> {
        self.plan.filter(|_| now >= self.listens_until && self.callers.is_empty())
    }

    /// Decides from the responses of one round, each with the URLs of its contact. A new cluster needs the
    /// consent of every listed member, because a silent one may have data.
    pub fn decide(&mut self, round: &[(Vec<String>, JoinReply)], now: Monotonic) -> Decision {
        let mut consents = 0;
        let mut reasons = Vec::new();
        for (urls, reply) in round {
            let reason = match reply {
                JoinReply::Accepted(running) => {
                    let identity = Identity { cluster: running.cluster, member: self.member };
                    return Decision::Join(Place {
                        identity,
                        configuration: configuration(&running.members),
                        lineage: running.lineage,
                    });
                }
                JoinReply::Spent => return Decision::ChangeId,
                JoinReply::Applying(..) if self.callers.contains(urls) => {
                    self.callers.remove(urls);
                    "has no usable data"
                }
                JoinReply::Applying(_, Some(plan)) | JoinReply::Founded(plan) if self.plan == Some(*plan) => {
                    consents += usize::from(self.listed.contains(urls));
                    "has no data"
                }
                JoinReply::Applying(_, Some(_)) | JoinReply::Founded(_) if self.plan.is_some() => {
                    "has a different --initial-cluster, --initial-cluster-token or --restore-from"
                }
                JoinReply::Applying(..) | JoinReply::Founded(_) => "has no usable data",
                JoinReply::Foreign(reason) => {
                    if self.strangers.len() < CALLERS_MAX {
                        self.strangers.extend(self.callers.take(urls));
                    }
                    reason.as_str()
                }
                JoinReply::Wait(reason) => reason.as_str(),
                JoinReply::Running(_) => "has not answered the application",
            };
            reasons.push(format!("{}: {reason}", urls.join(",")));
        }
        if consents == self.listed.len() && self.ready_for(now).is_some() {
            return Decision::Found;
        }
        reasons.sort();
        reasons.push(String::from(match self.plan {
            Some(_) => "A new cluster starts only once all members run without data",
            None => "This member starts no new cluster: it has had data, or --initial-cluster-state=existing",
        }));
        Decision::Wait(reasons.join(". "))
    }
}
