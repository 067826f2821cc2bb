//! The status that members report to each other, and the reports that this member has gathered last.

use super::{TimedEvent, json::HexId, samples::Sample, symptoms::Symptoms};
use crate::observe::load::{ranking::Ranking, stored::Fullest};
use futures::future::BoxFuture;
use quorate_core::{
    cluster::feature_level::FeatureLevel, consensus::DiskShortage, kv::auth::Auth, types::MemberId,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, MutexGuard, OnceLock, PoisonError},
    time::Instant,
};
use tokio::sync::Mutex;

/// Sends a question to the member at these peer URLs. Returns its answer, or the reason why there is none.
pub type AskMember =
    Box<dyn Fn(&[String], Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> + Send + Sync>;

/// The status of one member, as it sees itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub version: String,
    /// The newest level that the release of the member supports.
    pub feature_level: FeatureLevel,
    /// The member's own clock, in milliseconds since 1970.
    pub now_ms: u64,
    pub uptime_ms: u64,
    pub term: u64,
    pub leader: Option<HexId>,
    pub leader_priority: u8,
    pub commit_index: u64,
    pub applied_index: u64,
    pub db_bytes: i64,
    pub db_bytes_in_use: i64,
    pub quota_bytes: i64,
    pub fsync_median_us: Option<u64>,
    pub fsync_longest_us: Option<u64>,
    pub connected_peers: Vec<HexId>,
    /// The newest entry at which a quorum had this member's digest; 0 if none was compared yet.
    pub agreed_index: u64,
    pub is_diverged: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<TimedEvent>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub samples: Vec<Sample>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ranking: Option<Ranking>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub support: Option<Support>,
    pub symptoms: Symptoms,
    pub auth_version: AuthVersion,
}

/// The part of a report for `quorate status --bundle`. It has no key, value or secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Support {
    pub commit: String,
    pub flags: BTreeMap<String, String>,
    /// The samples of `/metrics`, one line each.
    pub metrics: Vec<String>,
}

/// Orders the states of users and roles.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AuthVersion {
    revision: u64,
    /// Enabling authentication does not raise the revision.
    is_enabled: bool,
}

impl AuthVersion {
    pub fn of(auth: &Auth) -> Self {
        Self { revision: auth.revision().0, is_enabled: auth.is_enabled() }
    }
}

impl Report {
    /// The part that another member may show. If that member has older users, it cannot know whether its caller
    /// is still root, or needs a login by now.
    pub fn visible_at(mut self, other: AuthVersion) -> Self {
        if other < self.auth_version {
            self.ranking = None;
            self.support = None;
            self.symptoms.busiest_client = None;
            self.symptoms.busiest_writer = None;
            self.symptoms.writers.clear();
            if self.auth_version.is_enabled && !other.is_enabled {
                self.events.clear();
            }
        }
        self
    }

    /// Whether the member cannot follow its leader for lack of disk space.
    pub fn stays_behind(&self) -> bool {
        self.symptoms.shortage.is_some_and(DiskShortage::stops_member)
    }

    /// The fields that every user may see: the symptoms name clients.
    pub fn public(&self) -> Value {
        let mut report = json!(self);
        if let Some(fields) = report.as_object_mut() {
            fields.remove("symptoms");
            fields.remove("auth_version");
        }
        report
    }
}

/// The report of each member, or the reason why it is missing.
pub(crate) type Gathered = BTreeMap<MemberId, Result<Report, String>>;

/// Reports with the time at which the last of them arrived.
type Dated = (Instant, Arc<Gathered>);

#[derive(Default)]
pub(crate) struct Reports {
    pub ask: OnceLock<AskMember>,
    /// The last reports with each kind of detail. The lock is held while they are gathered.
    pub last: [Mutex<Option<Dated>>; 8],
    /// The lock is held while the index is read.
    pub fullest: Mutex<Option<(Instant, Fullest)>>,
    scraped: std::sync::Mutex<Scraped>,
}

impl Reports {
    pub fn scraped(&self) -> MutexGuard<'_, Scraped> {
        self.scraped.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The verdict for the metrics.
#[derive(Default)]
pub(crate) struct Scraped {
    /// The time at which a scrape has last asked for a new verdict.
    pub asked: Option<Instant>,
    pub last: Option<(Instant, VerdictFigures)>,
}

#[derive(Clone)]
pub(crate) struct VerdictFigures {
    /// As the exit code of `quorate status`.
    pub level: u8,
    pub findings: Vec<FindingLabels>,
    pub is_upgrade_open: bool,
}

#[derive(Clone)]
pub(crate) struct FindingLabels {
    pub kind: String,
    pub level: String,
    /// Empty for a finding about the whole cluster.
    pub member: String,
}

impl fmt::Debug for Reports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reports").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::observations::Event;

    #[test]
    fn a_member_with_older_users_shows_no_clients_of_others() {
        let client = Some(("user bob".to_owned(), 1.0));
        let report = Report {
            auth_version: AuthVersion { revision: 5, is_enabled: true },
            events: vec![TimedEvent { at_ms: 0, event: Event::Started }],
            ranking: Some(Ranking::default()),
            symptoms: Symptoms {
                busiest_client: client.clone(),
                busiest_writer: client,
                ..Symptoms::default()
            },
            ..Report::default()
        };
        let shown = |revision, is_enabled| {
            let text = json!(report.clone().visible_at(AuthVersion { revision, is_enabled })).to_string();
            ["bob", "ranking", "events"].map(|part| text.contains(part))
        };
        assert_eq!(shown(5, true), [true; 3]);
        assert_eq!(shown(4, true), [false, false, true]);
        assert_eq!(shown(5, false), [false; 3]);
    }
}
