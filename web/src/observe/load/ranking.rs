//! The busiest prefixes and clients of one member, or of several.

use super::sketch::Counts;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Prefixes in a ranking, and as many clients.
pub(crate) const RANKED_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Measure {
    #[default]
    Requests,
    Written,
    Read,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ranking {
    /// Exact, and includes the load that has no row.
    pub total: Row,
    pub prefixes: Vec<Row>,
    pub clients: Vec<Row>,
}

/// Each member computes its own rates, because the spans of members differ if their clocks do.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Row {
    pub name: String,
    /// Whether the name is a prefix in the v2 tree.
    pub is_v2: bool,
    pub requests: u64,
    pub written_bytes: u64,
    pub read_bytes: u64,
    pub requests_per_s: f64,
    pub written_bytes_per_s: f64,
    pub read_bytes_per_s: f64,
}

impl Ranking {
    pub fn sum(parts: &[&Self], by: Measure) -> Self {
        let mut total = Row::default();
        parts.iter().for_each(|part| total.include(&part.total));
        Self {
            total,
            prefixes: busiest(parts.iter().flat_map(|part| &part.prefixes).cloned().collect(), by),
            clients: busiest(parts.iter().flat_map(|part| &part.clients).cloned().collect(), by),
        }
    }
}

impl Row {
    pub fn new(Counts { requests, written_bytes, read_bytes }: Counts, span: Duration) -> Self {
        let rate = |count: u64| count as f64 / span.as_secs_f64();
        Self {
            requests,
            written_bytes,
            read_bytes,
            requests_per_s: rate(requests),
            written_bytes_per_s: rate(written_bytes),
            read_bytes_per_s: rate(read_bytes),
            ..Self::default()
        }
    }

    pub fn rate(&self, by: Measure) -> f64 {
        match by {
            Measure::Requests => self.requests_per_s,
            Measure::Written => self.written_bytes_per_s,
            Measure::Read => self.read_bytes_per_s,
        }
    }

    fn include(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.written_bytes = self.written_bytes.saturating_add(other.written_bytes);
        self.read_bytes = self.read_bytes.saturating_add(other.read_bytes);
        self.requests_per_s += other.requests_per_s;
        self.written_bytes_per_s += other.written_bytes_per_s;
        self.read_bytes_per_s += other.read_bytes_per_s;
    }
}

/// Adds up rows with the same name, and returns the busiest first.
pub(super) fn busiest(mut rows: Vec<Row>, by: Measure) -> Vec<Row> {
    rows.sort_by(|a, b| (&a.name, a.is_v2).cmp(&(&b.name, b.is_v2)));
    rows.dedup_by(|next, kept| {
        let is_same = next.name == kept.name && next.is_v2 == kept.is_v2;
        if is_same {
            kept.include(next);
        }
        is_same
    });
    rows.retain(|row| row.rate(by) > 0.0);
    rows.sort_by(|a, b| b.rate(by).total_cmp(&a.rate(by)));
    rows.truncate(RANKED_MAX);
    rows
}
