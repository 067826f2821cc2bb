//! The members of the cluster, as one member knows them.

use super::{Dismissal, PeerIdentity};
use crate::cluster::lineage::Lineage;
use crate::command::{Command, Member, decode_command};
use crate::history::{Relation, compare};
use crate::machine::View;
use crate::storage::StateReader;
use crate::types::entry::{Configuration, Payload};
use crate::types::{ClusterId, LineageId, MemberId};
use crate::wal::Recovered;
use alloc::{collections::BTreeSet, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// The facts that members have announced about themselves through the log. Unapplied entries count too,
/// because a restarted member applies its log only once there is a leader.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Announced {
    /// Members that have published their name, so they have run.
    pub started: BTreeSet<MemberId>,
    /// The lineage of the log. The state may still have none, or that of an ancestor.
    pub lineage: Option<LineageId>,
}

/// All members with their announcements, and the removed ones.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    /// Voters and learners.
    pub members: Vec<Member>,
    /// The facts that the members have recorded about themselves in the log.
    pub announced: Announced,
    /// Ids that must never be used again.
    pub removed: BTreeSet<MemberId>,
    /// Tells this cluster apart from others with the same cluster id.
    pub lineage: Lineage,
    /// No member was added or removed since the founding.
    pub has_only_founders: bool,
    /// The cluster was founded without data, so no member of it has imported any.
    pub began_empty: bool,
    /// The state comes from files, and the members have not yet compared it and drawn a lineage.
    pub is_imported: bool,
    /// See [`View::is_superseded`].
    pub is_superseded: bool,
    /// The state is lost or has diverged, so the members may lack their announcements.
    pub awaits_state: bool,
}

/// The members of a cluster, as reported to a process that asks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterMembers {
    /// The cluster id, which a new member adopts.
    pub cluster: ClusterId,
    /// Voters and learners.
    pub members: Vec<ClusterMember>,
    /// `None` if the answering member does not know it yet.
    pub lineage: Option<LineageId>,
}

/// One member, as reported to a process that asks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterMember {
    /// Its id, which a new member with these peer URLs adopts.
    pub member: MemberId,
    /// The addresses at which other members reach it.
    pub peer_urls: Vec<String>,
    /// Whether it receives the log but has no vote.
    pub is_learner: bool,
    /// Whether the member has run before.
    pub has_started: bool,
}

impl Announced {
    /// The announcements in the unapplied entries, committed or not.
    #[must_use]
    pub fn in_log(log: &Recovered) -> Self {
        let mut announced = Self { lineage: log.planner.lineage(), ..Self::default() };
        for entry in &log.entries {
            let Payload::Command { command, .. } = &entry.payload else { continue };
            if let Ok(Command::Publish(attributes)) = decode_command(command) {
                announced.started.insert(attributes.member);
            }
        }
        announced
    }
}

impl Roster {
    /// The members according to the state and to the log that this process found at its start.
    #[must_use]
    pub fn new<R: StateReader>(view: &View<R>, logged: &Announced) -> Self {
        Self {
            members: view.members(),
            announced: logged.clone(),
            removed: view.removed().clone(),
            lineage: Lineage { id: logged.lineage.or(view.lineage().id), ..view.lineage().clone() },
            has_only_founders: view.has_only_founders(),
            began_empty: view.lineage().id.is_some() && !view.lineage().is_from_files,
            is_imported: view.import_check().is_some()
                || view.lineage().is_from_files && view.lineage().id.is_none(),
            is_superseded: view.is_superseded(),
            awaits_state: view.check_not_diverged().is_err(),
        }
    }

    /// Whether a member has run before.
    #[must_use]
    pub fn has_started(&self, member: MemberId) -> bool {
        self.announced.started.contains(&member)
            || self.members.iter().any(|known| known.id == member && !known.name.is_empty())
    }

    /// Whether a connection to this process must end, because this member has since learned of its removal, or has
    /// learned its own lineage. The process gets the reason when it connects again.
    #[must_use]
    pub fn excludes(&self, peer: &PeerIdentity) -> bool {
        self.removed.contains(&peer.member) || peer.lineage.is_some() && self.has_other_lineage(peer)
    }

    /// Whether a connection must end, because the process may have lost data. Only a new hello can tell.
    ///
    /// A member that awaits its state or has just joined accepts such a process, because it lacks the evidence.
    /// So the result is `None` until a valid state lists the member `own`. Each connection asks until it gets an answer.
    #[must_use]
    pub fn doubts(&self, own: MemberId, peer: &PeerIdentity) -> Option<bool> {
        let may_be_wiped = peer.fresh && self.has_started(peer.member);
        let is_informed = !self.awaits_state && self.lists(own);
        is_informed.then_some(may_be_wiped)
    }

    /// The reason for the member `own` to stop, if the hello of a rejected caller has one.
    #[must_use]
    pub fn dismissal_by(
        &self,
        own: MemberId,
        caller: &PeerIdentity,
        peer_urls: &[String],
    ) -> Option<Dismissal> {
        if self.yields_to(own, caller, peer_urls) {
            return Some(Dismissal::FoundedBeside(caller.member));
        }
        self.is_replaced_by(caller, peer_urls).then_some(Dismissal::BeforeRestore(caller.member))
    }

    /// Whether a restored cluster with a leader has taken over the addresses of this one: it calls this member, from the
    /// address of another one. A snapshot file does not name its lineage.
    fn is_replaced_by(&self, caller: &PeerIdentity, peer_urls: &[String]) -> bool {
        let has_address = |member: &Member| member.peer_urls.iter().any(|url| peer_urls.contains(url));
        caller.has_leader
            && caller
                .restored
                .is_some_and(|fork| fork.parent.is_none_or(|parent| self.lineage.id == Some(parent)))
            && caller.lineage.is_some_and(|theirs| compare(&self.lineage, &theirs) == Relation::Unrelated)
            && self.members.iter().any(has_address)
    }

    /// Whether the member `own` must stop, because its cluster was founded by mistake. The caller has the data of
    /// another cluster that lists this member's address, and runs at the address of a founder that never started here.
    /// An added member proves nothing, because it often still has an old disk.
    fn yields_to(&self, own: MemberId, caller: &PeerIdentity, peer_urls: &[String]) -> bool {
        let is_absent = |founder: &Member| {
            !self.has_started(founder.id) && founder.peer_urls.iter().any(|url| peer_urls.contains(url))
        };
        self.began_empty
            && self.has_only_founders
            && self.lists(own)
            && !caller.fresh
            && self.has_other_lineage(caller)
            && self.members.iter().any(|founder| founder.id != own && is_absent(founder))
    }

    /// Whether this is the id of a voter or a learner.
    #[must_use]
    pub fn lists(&self, member: MemberId) -> bool {
        self.members.iter().any(|known| known.id == member)
    }

    pub(super) fn has_other_lineage(&self, peer: &PeerIdentity) -> bool {
        let member = &peer.member;
        match (self.lineage.id, peer.lineage) {
            (Some(_), Some(theirs)) => compare(&self.lineage, &theirs) != Relation::Same,
            // A restore may repeat the ids of members that have long since run in this cluster.
            (Some(_), None) => peer.is_imported && (self.began_empty || self.removed.contains(member)),
            (None, Some(_)) => self.is_imported && self.removed.contains(member),
            (None, None) => false,
        }
    }

    /// Whether a joining process gets this list of members at once, without confirmation by a quorum. A
    /// quorum may need a member that has never run, and that member needs the list to start. `has_leader`:
    /// this member knows a leader, which can confirm the list.
    #[must_use]
    pub fn needs_no_quorum(&self, has_leader: bool) -> bool {
        // If the voters that have started are no majority, no change can be committed, so no newer list
        // exists. An example is a cluster of two whose second voter has never run.
        let voters = || self.members.iter().filter(|member| !member.is_learner);
        let waits = voters().filter(|voter| self.has_started(voter.id)).count() * 2 <= voters().count();
        waits || !has_leader && self.has_newcomers()
    }

    /// The members according to this member's log, if the log has members that the applied state lacks. This
    /// is for a joining process while no quorum is available: its addition may be committed without this
    /// member knowing, the leader may be gone, and the next quorum may need the new member. Removals count
    /// only once they are applied.
    ///
    /// The list has the outgoing voters of a joint configuration, too. They may be the only running members
    /// that have this configuration, so the new voters must be able to ask them.
    #[must_use]
    pub fn as_logged(&self, newest: &Configuration) -> Self {
        if newest.peer_urls.keys().all(|id| self.lists(*id)) {
            return self.clone();
        }
        let member = |(id, peer_urls): (&MemberId, &Vec<String>)| Member {
            id: *id,
            name: self
                .members
                .iter()
                .find(|known| known.id == *id)
                .map(|known| known.name.clone())
                .unwrap_or_default(),
            peer_urls: peer_urls.clone(),
            client_urls: Vec::new(),
            is_learner: newest.learners.contains(id),
        };
        Self { members: newest.peer_urls.iter().map(member).collect(), ..self.clone() }
    }

    /// Whether some member has never run. A quorum may need that member, so the member gets the list of
    /// members even if no quorum confirms the list.
    #[must_use]
    pub fn has_newcomers(&self) -> bool {
        self.members.iter().any(|member| !self.has_started(member.id))
    }

    /// The member at these addresses, if it has never run.
    pub(super) fn awaited_at(&self, peer_urls: &[String]) -> Option<MemberId> {
        self.members
            .iter()
            .find(|member| member.peer_urls == peer_urls && !self.has_started(member.id))
            .map(|member| member.id)
    }

    /// The answer to a process that asks for the members.
    #[must_use]
    pub fn describe(&self, cluster: ClusterId) -> ClusterMembers {
        let describe = |member: &Member| ClusterMember {
            member: member.id,
            peer_urls: member.peer_urls.clone(),
            is_learner: member.is_learner,
            has_started: self.has_started(member.id),
        };
        ClusterMembers {
            cluster,
            members: self.members.iter().map(describe).collect(),
            lineage: self.lineage.id,
        }
    }
}
