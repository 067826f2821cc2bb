//! The use of quotas, for the console, `quorate status` and the metrics.

use super::scraped::label;
use crate::{observe::load::prefix::key_text, proto::quoratepb::QuotaUsage};
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use quorate_core::{machine::View, storage::StateReader};
use serde::{Deserialize, Serialize};

const USED: &str = "quorate_prefix_quota_used";
const LIMIT: &str = "quorate_prefix_quota_limit";

/// Whether a line of `/metrics` is about a quota. The labels of such a line are parts of keys.
pub(super) fn is_metric(line: &str) -> bool {
    line.starts_with(USED) || line.starts_with(LIMIT)
}

/// A quota with its use.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QuotaRow {
    /// Safe for a terminal: a byte that is not text becomes `\xff`.
    pub prefix: String,
    /// Bytes of the existing keys.
    pub bytes: Share,
    /// The number of existing keys.
    pub keys: Share,
    /// Bytes that were written in the current period.
    pub written: Share,
    /// 0 without a limit for written bytes.
    pub period_s: u32,
}

/// The use of one limit.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Share {
    /// May exceed a limit that was lowered.
    pub used: u64,
    /// `None`: there is no limit.
    pub limit: Option<u64>,
}

impl From<QuotaUsage> for QuotaRow {
    fn from(usage: QuotaUsage) -> Self {
        let quota = usage.quota.unwrap_or_default();
        Self {
            prefix: key_text(&quota.prefix),
            bytes: Share { used: usage.bytes, limit: quota.max_bytes },
            keys: Share { used: usage.keys, limit: quota.max_keys },
            written: Share { used: usage.written_bytes, limit: quota.max_written_bytes },
            period_s: quota.period_seconds,
        }
    }
}

/// Adds a pair of samples for each limit that is set.
pub(crate) fn register<R: StateReader>(view: &View<R>, registry: &mut Registry) {
    let [used, limits] = [(); 2].map(|()| Family::<[(&str, String); 2], Gauge>::default());
    let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    for usage in view.quota_usage() {
        let prefix = label(&key_text(&usage.quota.prefix));
        for (resource, value, limit) in [
            ("bytes", usage.size.bytes, usage.quota.bytes),
            ("keys", usage.size.keys, usage.quota.keys),
            ("written_bytes", usage.written, usage.quota.written.map(|rate| rate.bytes)),
        ] {
            let Some(limit) = limit else { continue };
            let labels = [("prefix", prefix.clone()), ("resource", resource.to_owned())];
            used.get_or_create(&labels).set(number(value));
            limits.get_or_create(&labels).set(number(limit));
        }
    }
    registry.register(USED, "Use of each limit of the quota of a prefix", used);
    registry.register(LIMIT, "Each limit of the quota of a prefix", limits);
}
