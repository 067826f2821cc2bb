//! The result of `quorate check`. `quorate recover` reads its JSON on another machine.

use quorate_core::{
    cluster::{start::Severity, survivors::Survivor},
    consensus::Configuration,
    history::Outline,
    types::{ClusterId, LineageId, LogId, LogIndex, MemberId, Term},
};
use quorate_node::import::etcd_data::MemberReport;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The content of a data directory. Ids are hexadecimal, as `etcdctl` prints them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub directory: PathBuf,
    /// "quorate" or "etcd".
    pub format: String,
    pub cluster_id: String,
    /// In hexadecimal. Empty for data of etcd, and until the cluster has drawn its lineage.
    pub lineage: String,
    pub member_id: String,
    pub name: String,
    pub is_encrypted: bool,
    pub log: LogReport,
    pub state: StateReport,
    pub members: Vec<MemberReport>,
    /// The member can start and serve with this data alone.
    pub is_usable: bool,
    /// The log is intact, and the member serves once another member has sent it a state.
    pub needs_state: bool,
    pub findings: Vec<FindingReport>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LogReport {
    pub segments: usize,
    pub disk_bytes: u64,
    /// The first entry; entries before it were deleted.
    pub first_index: u64,
    pub last_index: u64,
    pub last_term: u64,
    pub committed_index: u64,
    /// Writes that were acknowledged later may be missing.
    pub last_write: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StateReport {
    pub disk_bytes: u64,
    pub applied_index: u64,
    pub revision: i64,
    pub compact_revision: i64,
    /// Changes since the last compaction, and older versions that still exist.
    pub rows: u64,
    pub leases: u64,
    /// Lets `quorate recover` tell a fork from a shorter log.
    #[serde(default)]
    pub history: Outline,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FindingReport {
    /// "note", "repairable" or "fatal".
    pub severity: String,
    pub text: String,
}

impl Report {
    pub(super) fn find(&mut self, severity: Severity, text: impl Into<String>) {
        let severity = match severity {
            Severity::Note => "note",
            Severity::Repairable => "repairable",
            Severity::Fatal => "fatal",
        };
        self.findings.push(FindingReport { severity: severity.into(), text: text.into() });
    }

    /// Also takes the name of this member from the list, so `member_id` must be set.
    pub(super) fn set_members(&mut self, members: Vec<MemberReport>) {
        let own = members.iter().find(|member| member.id == self.member_id);
        self.name = own.map(|own| own.name.clone()).unwrap_or_default();
        self.members = members;
    }

    /// Whether there is any damage. Notes are not.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity != "note")
    }

    /// The facts for the choice of the member that continues. `None` if the log cannot be read.
    #[must_use]
    pub fn survivor(&self) -> Option<Survivor> {
        let id = |text: &str| u64::from_str_radix(text, 16).ok();
        let members: Vec<(MemberId, &MemberReport)> =
            self.members.iter().filter_map(|known| Some((MemberId(id(&known.id)?), known))).collect();
        let ids = |learners: bool| {
            members.iter().filter(|(_, known)| known.is_learner == learners).map(|(id, _)| *id).collect()
        };
        Some(Survivor {
            cluster: ClusterId(id(&self.cluster_id)?),
            lineage: u64::from_str_radix(&self.lineage, 16).ok().map(LineageId),
            member: MemberId(id(&self.member_id)?),
            log_end: LogId { term: Term(self.log.last_term), index: LogIndex(self.log.last_index) },
            committed: LogIndex(self.log.committed_index),
            history: self.state.history.clone(),
            members: Configuration {
                voters: ids(false),
                learners: ids(true),
                peer_urls: members.iter().map(|(id, known)| (*id, known.peer_urls.clone())).collect(),
                ..Configuration::default()
            },
            is_damaged: !self.is_usable,
            needs_state: self.needs_state.then(|| LogIndex(self.log.first_index.saturating_sub(1))),
        })
    }
}
