//! Lets a process without usable data become a member by itself (`--auto-join`).
//!
//! ```text
//! applicant ── new id ──> sponsor ── Join ──> leader: removes the old id, and adds the new one as a learner
//!           <─ members ──                                  learner, once it has caught up ── Graduate ──> voter
//! ```
//!
//! The process is the *applicant*, and each running member that it asks is a *sponsor*. The applicant stores
//! its new id before it asks, and every step can be repeated. So one lost disk causes one replacement, however
//! often a process crashes. `docs/design/consensus.md` explains why this is safe.

pub(crate) mod applicant;
mod replacements;
#[cfg(test)]
mod tests;

use crate::cluster::admission::{ClusterMembers, Roster};
use crate::cluster::start::{Presence, StartError};
use crate::command::Member;
use crate::history::{Relation, compare};
use crate::types::entry::MembershipChange;
use crate::types::{ClusterId, LineageId, MemberId, Term};
use crate::wal::{BOOTSTRAP_TERM, WalDamage};
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
pub use applicant::{Applicant, Decision};
use core::time::Duration;
pub use replacements::{REPLACEMENT_PAUSE, REPLACEMENT_PAUSE_MAX, Replacements};
use serde::{Deserialize, Serialize};

/// A member does not replace a damaged log if it has moved its files aside this often within
/// [`REPLACEMENTS_PERIOD`], because its disk is probably broken.
pub const REPLACEMENTS_MAX: usize = 3;
/// See [`REPLACEMENTS_MAX`].
pub const REPLACEMENTS_PERIOD: Duration = Duration::from_secs(3_600);

/// The request to become a member, with the new id and the flags of the applicant.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Application {
    /// The random id that the applicant has stored.
    pub member: MemberId,
    /// Its `--name`.
    pub name: String,
    /// The addresses at which other members reach it.
    pub peer_urls: Vec<String>,
    /// Its `--initial-cluster-token`, which must be that of the cluster.
    pub token: String,
    /// The cluster that the flags would found.
    pub planned: ClusterId,
    /// The other members in the flags: a [`seat`] for each of their URLs.
    pub listed: BTreeSet<u32>,
    /// The lineage of the data that the applicant wants to move aside, if it can read that data.
    pub lineage: Option<LineageId>,
}

/// A checksum of a member's name and one of its URLs. A long list of them still fits into an application.
#[must_use]
pub fn seat(name: &str, url: &str) -> u32 {
    crc32c::crc32c(format!("{name}={url}").as_bytes())
}

/// The form in which a hello carries the cluster token.
#[must_use]
pub fn token_checksum(token: &str) -> u32 {
    crc32c::crc32c(token.as_bytes())
}

impl Application {
    /// Checks that the applicant means this cluster. Its address proves nothing, because it may be the recycled
    /// address of a dead member. This check needs no quorum.
    ///
    /// # Errors
    /// The response to the applicant.
    pub fn check(&self, token: &str, cluster: ClusterId, roster: &Roster) -> Result<(), JoinReply> {
        let is_listed =
            |known: &Member| known.peer_urls.iter().any(|url| self.listed.contains(&seat(&known.name, url)));
        let is_itself =
            |known: &Member| known.id == self.member || known.name == self.name && self.is_at(known);
        let is_lone_member = self.listed.is_empty() && roster.members.iter().any(is_itself);
        let is_related = |theirs: LineageId| {
            roster.lineage.id.is_some() && compare(&roster.lineage, &theirs) != Relation::Unrelated
        };
        if self.token != token {
            Err(JoinReply::Foreign("has a different --initial-cluster-token".into()))
        } else if self.planned != cluster && !is_lone_member && !roster.members.iter().any(is_listed) {
            // A state that is new or lost has no names, and cannot tell.
            let reply = if roster.members.iter().all(|known| known.name.is_empty()) {
                JoinReply::Wait
            } else {
                JoinReply::Foreign
            };
            Err(reply("knows no member of --initial-cluster; to join, list its name and peer URLs".into()))
        } else if !self.lineage.is_none_or(is_related) {
            Err(JoinReply::Wait(
                "has another lineage than the data of this member; check --data-dir, or empty it to join"
                    .into(),
            ))
        } else {
            Ok(())
        }
    }

    fn is_at(&self, known: &Member) -> bool {
        known.peer_urls.iter().any(|url| self.peer_urls.contains(url))
    }
}

/// The cluster that a process would found. All founders must have the same plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// The hash of the members and the token in the flags.
    pub cluster: ClusterId,
    /// Whether the first state comes from a backup.
    pub restores: bool,
}

impl Plan {
    /// Whether a founder in this term still lets the others found the cluster. After the first election has
    /// begun, an empty process may have voted and lost its disk, so it must not use the id of a founder.
    /// `is_imported`: the state comes from files, and no quorum has confirmed it.
    #[must_use]
    pub fn is_open(self, term: Term, is_imported: bool) -> bool {
        term <= BOOTSTRAP_TERM || self.restores && is_imported && term == BOOTSTRAP_TERM.next()
    }
}

/// The response to a process that wants to join, with or without an [`Application`]. Append-only: the variant numbers are on the wire.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum JoinReply {
    /// The process is an applicant, too. It has this id, and is ready for this plan.
    Applying(MemberId, Option<Plan>),
    /// The process has founded a cluster, see [`Plan::is_open`].
    Founded(Plan),
    /// The members at some moment after the request. After an application, they include the applicant.
    Accepted(ClusterMembers),
    /// The id of the application cannot be used any more.
    Spent,
    /// The reason why the applicant must ask again. Hosts also report a missing response this way.
    Wait(String),
    /// The reason why the process belongs to another cluster than the applicant means.
    Foreign(String),
    /// The process runs as a member. Only a process that has asked for this report gets it.
    Running(Presence),
}

/// Whether a new member may take the place of one that cannot start. Data that may be intact needs an
/// operator: unreadable files, a newer format, or a missing key.
#[must_use]
pub fn is_beyond_repair(error: StartError, damage: Option<&WalDamage>) -> bool {
    !matches!(error, StartError::LogUnreadable | StartError::StateUnreadable)
        && !matches!(damage, Some(WalDamage::Newer { .. } | WalDamage::Locked { .. }))
}

/// The id of an earlier application, if the process must apply with it again. `lost`: the owner of the data
/// that cannot be used.
#[must_use]
pub fn id_to_keep(stored: Option<MemberId>, lost: Option<MemberId>) -> Option<MemberId> {
    stored.filter(|stored| Some(*stored) != lost)
}

/// The change that a sponsor proposes after [`Application::check`]. `occupant`: the applicant that answers at the
/// URLs of the application, if any.
///
/// # Errors
/// The response, if the application needs no change or must not have one.
pub fn sponsor(
    application: &Application,
    occupant: Option<MemberId>,
    cluster: ClusterId,
    roster: &Roster,
) -> Result<MembershipChange, JoinReply> {
    let Application { member, name, peer_urls, .. } = application;
    if occupant != Some(*member) {
        return Err(JoinReply::Wait(format!(
            "another process answers at {}; stop that process, or give this member its own peer URLs",
            peer_urls.join(",")
        )));
    }
    if roster.removed.contains(member) || roster.has_started(*member) {
        return Err(JoinReply::Spent);
    }
    let there = roster.members.iter().find(|known| application.is_at(known));
    if let Some(known) = there.filter(|known| !known.name.is_empty() && known.name != *name) {
        return Err(JoinReply::Wait(format!(
            "member {} has these peer URLs; use that --name or other URLs, or run `quorate member remove {}`",
            known.name, known.id
        )));
    }
    let replaced = there.map(|known| known.id);
    if replaced == Some(*member) {
        return Err(JoinReply::Accepted(roster.describe(cluster)));
    }
    let is_namesake = |known: &&Member| known.name == *name || known.id == *member;
    match roster.members.iter().find(is_namesake) {
        Some(known) if replaced.is_none() => Err(JoinReply::Wait(format!(
            "member {name} has the peer URLs {}; use these URLs or another --name, or run `quorate member \
             remove {}`",
            known.peer_urls.join(","),
            known.id
        ))),
        _ => Ok(MembershipChange::Join { member: *member, peer_urls: peer_urls.clone(), replaced }),
    }
}

/// The change that a learner proposes once it has published its name. `listed`: the number of members in its
/// flags. Two voters fail more often than one, so a second voter waits until the third is ready, too.
#[must_use]
pub fn graduation(own: MemberId, members: &[Member], listed: usize) -> Option<MembershipChange> {
    let ready = || members.iter().filter(|member| member.is_learner && !member.name.is_empty());
    let voters = members.iter().filter(|member| !member.is_learner).count();
    let is_due = ready().any(|member| member.id == own) && voters + ready().count() >= listed.min(3);
    is_due.then_some(MembershipChange::Graduate(own))
}
