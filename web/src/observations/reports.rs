//! The status that members report to each other, and the reports that this member has gathered last.

use super::{TimedEvent, json::HexId, samples::Sample, symptoms::Symptoms};
use crate::load::ranking::Ranking;
use futures::future::BoxFuture;
use quorate_core::types::MemberId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, OnceLock},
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
    /// The member's own clock, in milliseconds since 1970.
    pub now_ms: u64,
    pub uptime_ms: u64,
    pub term: u64,
    pub leader: Option<HexId>,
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
    pub symptoms: Symptoms,
}

impl Report {
    /// The fields that every user may see: the symptoms name clients.
    pub fn public(&self) -> Value {
        let mut report = json!(self);
        if let Some(fields) = report.as_object_mut() {
            fields.remove("symptoms");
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
    pub last: [Mutex<Option<Dated>>; 7],
}

impl fmt::Debug for Reports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reports").finish_non_exhaustive()
    }
}
