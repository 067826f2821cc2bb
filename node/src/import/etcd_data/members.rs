//! The members of an etcd cluster, as its log changes them.

use crate::url::Url;
use anyhow::{Context as _, Result, anyhow};
use quorate_core::{
    command::{self, MemberAttributes},
    consensus::Configuration,
    machine::View,
    storage::StateReader,
    types::MemberId,
};
use quorate_etcd::{EtcdSnapshot, EtcdState, MemberChange, MemberChangeKind};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A member, or a part of it, as etcd's database, v2 store and log describe it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Member {
    #[serde(rename = "peerURLs")]
    pub peer_urls: Option<Vec<String>>,
    pub is_learner: bool,
    is_promote: bool,
    pub name: String,
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
}

impl Member {
    pub fn parse(json: &[u8]) -> Result<Self> {
        serde_json::from_slice(json).context("malformed description of a member")
    }

    pub fn attributes(&self, member: MemberId) -> MemberAttributes {
        MemberAttributes { member, name: self.name.clone(), client_urls: self.client_urls.clone() }
    }
}

/// A member in the log of an import and in the JSON of `quorate check`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MemberReport {
    /// Hexadecimal, as etcd's tools show it.
    pub id: String,
    /// Empty if the member has never started.
    pub name: String,
    /// The addresses at which other members reach it.
    pub peer_urls: Vec<String>,
    /// Empty if the member has never started.
    pub client_urls: Vec<String>,
    /// Whether it receives the log but has no vote.
    pub is_learner: bool,
}

impl MemberReport {
    /// The peer URLs, or none if one of them is malformed.
    #[must_use]
    pub fn urls(&self) -> Vec<Url> {
        Url::list(&self.peer_urls).unwrap_or_default()
    }
}

/// The members of a cluster, as etcd keeps them.
#[derive(Clone, Debug, Default)]
pub struct Members {
    pub(super) current: BTreeMap<MemberId, Member>,
    pub(super) removed: BTreeSet<MemberId>,
}

impl Members {
    /// Those in a database of etcd.
    ///
    /// # Errors
    /// A member is malformed.
    pub fn of_database(state: &EtcdState) -> Result<Self> {
        let current = state.members.iter().map(|(id, json)| Ok((*id, Member::parse(json)?)));
        Ok(Self { current: current.collect::<Result<_>>()?, removed: state.removed.clone() })
    }

    /// Those in a state of Quorate.
    pub fn of_view(view: &View<impl StateReader>) -> Self {
        let member = |command::Member { id, name, peer_urls, client_urls, is_learner }| {
            (id, Member { peer_urls: Some(peer_urls), is_learner, is_promote: false, name, client_urls })
        };
        Self { current: view.members().into_iter().map(member).collect(), removed: view.removed().clone() }
    }

    /// Applies a logged change, unless etcd rejects it at this point. Returns the number of changes that it
    /// makes in etcd's v2 store: 0 if it is rejected.
    pub(super) fn change(&mut self, change: &MemberChange, learners_max: usize) -> Result<u64> {
        let id = change.member;
        if change.kind == MemberChangeKind::Remove {
            return Ok(if self.current.remove(&id).is_some() && self.removed.insert(id) { 2 } else { 0 });
        }
        let Member { peer_urls, is_learner, is_promote, .. } = Member::parse(&change.context)?;
        let others = self.current.iter().filter(|(other, _)| **other != id);
        let mut taken = others.flat_map(|(_, other)| other.peer_urls.iter().flatten());
        let is_taken = taken.any(|url| peer_urls.iter().flatten().any(|wanted| wanted == url));
        let learners = self.current.values().filter(|member| member.is_learner).count();
        match (change.kind, self.current.get_mut(&id)) {
            (MemberChangeKind::Add, Some(known)) if is_promote && known.is_learner => {
                known.is_learner = false
            }
            // An update does not tell whether the member is a learner.
            (MemberChangeKind::Update, Some(known)) if !is_taken => known.peer_urls = peer_urls,
            (MemberChangeKind::Add, None)
                if !(is_promote
                    || is_taken
                    || self.removed.contains(&id)
                    || is_learner && learners >= learners_max) =>
            {
                self.current.insert(id, Member { peer_urls, is_learner, ..Member::default() });
            }
            _ => return Ok(0),
        }
        Ok(1)
    }

    /// Returns whether the member exists.
    pub(super) fn publish(&mut self, attributes: &MemberAttributes) -> bool {
        let Some(known) = self.current.get_mut(&attributes.member) else { return false };
        known.name = attributes.name.clone();
        known.client_urls = attributes.client_urls.clone();
        true
    }

    /// Compares the members with those that Raft counts: the ones of a snapshot, after the later `changes`.
    /// etcd may have rejected any addition among them.
    ///
    /// # Errors
    /// The first difference, and the next step.
    pub(super) fn compare_with_raft(&self, snapshot: &EtcdSnapshot, changes: &[MemberChange]) -> Result<()> {
        let mut voters = snapshot.voters.clone();
        let mut certain = &snapshot.voters | &snapshot.learners;
        let mut possible = certain.clone();
        for MemberChange { kind, member, context } in changes {
            match kind {
                MemberChangeKind::Add if Member::parse(context)?.is_promote => drop(voters.insert(*member)),
                MemberChangeKind::Add => drop(possible.insert(*member)),
                MemberChangeKind::Remove => drop((certain.remove(member), possible.remove(member))),
                MemberChangeKind::Update => {}
            }
        }
        let differs = |id: MemberId, listed: &str, counted: &str, step: &str| {
            Err(anyhow!(
                "etcd lists member {id} {listed}, but its Raft counts it {counted}; nothing was changed. Start \
                 etcd once more, {step}, stop it with SIGTERM, then start this member again"
            ))
        };
        for (id, member) in &self.current {
            if !possible.contains(id) {
                return differs(*id, "as a member", "as none", &format!("run `quorate member remove {id}`"));
            }
            if member.is_learner && voters.contains(id) {
                return differs(
                    *id,
                    "as a learner",
                    "as a voter",
                    &format!("run `quorate member promote {id}`"),
                );
            }
        }
        let missing = certain.iter().find(|id| !self.current.contains_key(id));
        missing.map_or(Ok(()), |id| {
            differs(
                *id,
                "nowhere",
                "as a member",
                "replace this member with `quorate member remove` and `add`",
            )
        })
    }

    pub(super) fn configuration(&self) -> Configuration {
        let ids = |learners: bool| {
            self.current
                .iter()
                .filter(|(_, member)| member.is_learner == learners)
                .map(|(id, _)| *id)
                .collect()
        };
        let urls =
            self.current.iter().map(|(id, member)| (*id, member.peer_urls.clone().unwrap_or_default()));
        Configuration {
            voters: ids(false),
            learners: ids(true),
            peer_urls: urls.collect(),
            ..Configuration::default()
        }
    }

    pub(super) fn attributes(&self) -> BTreeMap<MemberId, MemberAttributes> {
        let named = self.current.iter().filter(|(_, member)| !member.name.is_empty());
        named.map(|(id, member)| (*id, member.attributes(*id))).collect()
    }

    pub(super) fn report(self) -> Vec<MemberReport> {
        let report = |(id, member): (MemberId, Member)| MemberReport {
            id: id.to_string(),
            name: member.name,
            peer_urls: member.peer_urls.unwrap_or_default(),
            client_urls: member.client_urls,
            is_learner: member.is_learner,
        };
        self.current.into_iter().map(report).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use MemberChangeKind::{Add, Remove, Update};

    const LEARNER: &str = r#"{"peerURLs":["http://a:1"],"isLearner":true}"#;
    const PROMOTION: &str = r#"{"peerURLs":null,"isPromote":true}"#;

    fn change(kind: MemberChangeKind, member: u64, context: &str) -> MemberChange {
        MemberChange { kind, member: MemberId(member), context: context.into() }
    }

    #[test]
    fn changes_that_etcd_rejects_have_no_effect() {
        let mut members = Members::default();
        for (kind, member, context, is_applied) in [
            (Add, 7, LEARNER, true),
            (Add, 8, r#"{"peerURLs":["http://a:1"]}"#, false),
            (Add, 8, r#"{"peerURLs":["http://b:1"],"isLearner":true}"#, false),
            (Add, 8, PROMOTION, false),
            (Remove, 8, "", false),
            (Add, 8, r#"{"peerURLs":["http://b:1"]}"#, true),
            (Update, 7, r#"{"peerURLs":["http://b:1"]}"#, false),
            (Update, 7, r#"{"peerURLs":["http://a:2"]}"#, true),
            (Remove, 8, "", true),
            (Add, 8, r#"{"peerURLs":["http://b:1"]}"#, false),
            (Add, 7, PROMOTION, true),
            (Add, 7, PROMOTION, false),
        ] {
            let change = change(kind, member, context);
            assert_eq!(members.change(&change, 1).unwrap() > 0, is_applied, "{change:?}");
        }
        let configuration = members.configuration();
        assert_eq!((configuration.voters, configuration.learners), ([MemberId(7)].into(), [].into()));
        assert_eq!(configuration.peer_urls[&MemberId(7)], ["http://a:2"]);
    }

    #[test]
    fn a_list_that_differs_from_raft_is_rejected() {
        let mut members = Members::default();
        let added = change(Add, 7, LEARNER);
        let none = EtcdSnapshot::default();
        members.change(&added, 1).unwrap();
        let compare = |snapshot, changes: &[_]| match members.compare_with_raft(snapshot, changes) {
            Ok(()) => String::new(),
            Err(error) => error.to_string(),
        };
        assert_eq!(compare(&none, &[added.clone(), change(Add, 8, LEARNER)]), "");
        assert!(compare(&none, &[]).contains("member remove 7"));
        assert!(compare(&none, &[added.clone(), change(Add, 7, PROMOTION)]).contains("member promote 7"));
        let other = EtcdSnapshot { voters: [MemberId(9)].into(), ..EtcdSnapshot::default() };
        assert!(compare(&other, &[added]).contains("member 9 nowhere"));
    }
}
