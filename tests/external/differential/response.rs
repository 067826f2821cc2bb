//! Brings responses into a form that must be equal on both servers. Everything hidden here is random or
//! listed in docs/reference/differences.md.

use super::{
    draw::LEASES,
    request::{Request, Step},
};
use harness::prelude::*;
use regex::Regex;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Maximum time that may have passed since a lease was granted, in seconds.
const LEASE_SLACK_S: i64 = 300;
/// Replaces every lease ID that a server has chosen.
const CHOSEN: i64 = 1;
/// Replaces every response about a watch that ended because its owner lost the permission to read its keys.
/// etcd continues such a watch.
pub const LOST: &str = "a watch without a right";
/// Starts the heading above the events of a watch.
pub const WATCH: &str = "watch ";

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ResponseText {
    Success(String),
    /// Error code and message.
    Failure(String),
}

impl ResponseText {
    pub fn text(&self) -> &str {
        match self {
            Self::Success(text) | Self::Failure(text) => text,
        }
    }
}

impl From<Status> for ResponseText {
    fn from(status: Status) -> Self {
        Self::Failure(format!("{:?}: {}", status.code(), status.message()))
    }
}

/// Returns the row of docs/reference/differences.md that explains two different responses, if any. Later
/// responses cannot be compared. `sent` has the steps so far: they must give the cause for the difference.
pub fn known_difference(sent: &[Step], etcd: &ResponseText, other: &ResponseText) -> Option<&'static str> {
    // prost prints the known values of an enumeration by name, and the unknown ones as numbers.
    let unknown = Regex::new(r"\b(result|target|perm_type): -?[0-9]").expect("a pattern");
    let has_unknown_value = unknown.is_match(&format!("{:?}", sent.last()));
    if has_unknown_value && other.text().contains("unknown result or target in compare") {
        return Some("a compare with an unknown result or target");
    }
    if has_unknown_value && other.text().contains("etcdserver: permission not given") {
        return Some("a permission of an unknown type");
    }
    let mut since_watch = sent.iter().skip_while(|step| !matches!(step.request, Request::Watch(..)));
    let is_lost = since_watch.any(Step::manages_users) && only_lost_permissions(etcd.text(), other.text());
    is_lost.then_some("a watch whose user loses the permission")
}

/// Whether the events of all watches are equal, apart from watches that ended because their owner lost the
/// permission.
fn only_lost_permissions(etcd: &str, other: &str) -> bool {
    if other == LOST {
        return true;
    }
    let (mut etcd, other) = (watches(etcd), watches(other));
    let mut lost = 0;
    let is_excused = other.into_iter().all(|(watch, received)| {
        let all = etcd.remove(watch).unwrap_or_default();
        match received.split_last() {
            Some((&LOST, before)) => {
                lost += 1;
                all.starts_with(before)
            }
            _ => all == received,
        }
    });
    is_excused && lost > 0 && etcd.is_empty()
}

/// The events of each watch, line by line.
fn watches(text: &str) -> BTreeMap<&str, Vec<&str>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    let mut watch = "";
    for line in text.lines() {
        if line.starts_with(WATCH) {
            watch = line;
        } else {
            all.entry(watch).or_default().push(line);
        }
    }
    all
}

/// Hides IDs and term, which differ between servers. The revision must be equal.
pub fn normalise_header(header: &mut ResponseHeader) {
    (header.cluster_id, header.member_id, header.raft_term) = (0, 0, 0);
}

/// Difference: "keys of a lease".
pub fn normalise_time_to_live(response: &mut LeaseTimeToLiveResponse) {
    response.ttl = normalise_ttl(response.ttl, response.granted_ttl);
    response.keys.sort();
}

fn normalise_ttl(left: i64, granted: i64) -> i64 {
    if left >= 0 && granted.abs_diff(left) <= LEASE_SLACK_S.unsigned_abs() { granted } else { left }
}

/// Difference: "`LeaseLeases`".
pub fn normalise_leases(response: &mut LeaseLeasesResponse) {
    response.leases.iter_mut().for_each(|lease| lease.id = normalise_lease(lease.id));
    response.leases.sort_by_key(|LeaseStatus { id }| *id);
}

pub fn normalise_lease(id: i64) -> i64 {
    if id == 0 || LEASES.contains(&id) { id } else { CHOSEN }
}

/// Hides the same differences in JSON responses; returns the revision of the header, if present.
pub fn normalise_json(response: &mut Value) -> Option<i64> {
    let number = |value: &Value| value.as_str().and_then(|text| text.parse::<i64>().ok());
    // Responses of a stream are wrapped in `result`.
    let response = if response.get("result").is_some() { &mut response["result"] } else { response };
    let fields = response.as_object_mut()?;
    if let Some(Value::Object(error)) = fields.get_mut("error") {
        // Difference: "an error within a JSON stream".
        error.retain(|name, _| ["code", "message"].contains(&&name[..]));
    }
    let granted = fields.get("grantedTTL").and_then(number);
    if let (Some(granted), Some(left)) = (granted, fields.get_mut("TTL")) {
        *left = json!(number(left).map(|left| normalise_ttl(left, granted)).map(|left| left.to_string()));
    }
    if let Some(id) = fields.get_mut("ID") {
        *id = json!(number(id).map(|id| normalise_lease(id).to_string()));
    }
    for list in ["keys", "leases"] {
        if let Some(Value::Array(items)) = fields.get_mut(list) {
            for id in items.iter_mut().filter_map(|item| item.get_mut("ID")) {
                *id = json!(number(id).map(|id| normalise_lease(id).to_string()));
            }
            items.sort_by_key(Value::to_string);
        }
    }
    let header = fields.get_mut("header")?;
    for own in ["cluster_id", "member_id", "raft_term"] {
        if let Some(id) = header.get_mut(own) {
            *id = json!("<own>");
        }
    }
    header.get("revision").and_then(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_server_ids_and_remaining_ttls_are_hidden() {
        let mut response = json!({
            "header": { "cluster_id": "5", "revision": "7", "raft_term": "2" },
            "ID": "7", "TTL": "599", "grantedTTL": "600", "keys": ["Yg==", "YQ=="],
        });
        assert_eq!(normalise_json(&mut response), Some(7));
        let normalised = json!({
            "header": { "cluster_id": "<own>", "revision": "7", "raft_term": "<own>" },
            "ID": "7", "TTL": "600", "grantedTTL": "600", "keys": ["YQ==", "Yg=="],
        });
        assert_eq!(response, normalised);
    }

    #[test]
    fn watches_may_end_with_a_lost_permission_but_miss_nothing() {
        let etcd = "watch 1:\na\nb\nwatch 2:\nc";
        let is_excused = |other: &str| only_lost_permissions(etcd, &other.replace('!', LOST));
        for other in ["watch 1:\na\n!\nwatch 2:\nc", "watch 1:\n!\nwatch 2:\nc\n!", "!"] {
            assert!(is_excused(other), "{other}");
        }
        for other in [
            "watch 1:\nb\n!\nwatch 2:\nc",
            "watch 1:\na\n!",
            "watch 1:\na\nwatch 2:\nc",
            "watch 1:\na\n!\nwatch 2:\nd",
        ] {
            assert!(!is_excused(other), "{other}");
        }
    }

    #[test]
    fn a_difference_without_its_cause_is_not_excused() {
        let etcd = ResponseText::Success(String::new());
        for other in ["unknown result or target in compare", "etcdserver: permission not given", LOST] {
            assert_eq!(known_difference(&[], &etcd, &ResponseText::Failure(other.into())), None);
        }
    }

    #[test]
    fn missing_and_shortened_leases_stay_visible() {
        assert_eq!([normalise_ttl(-1, 0), normalise_ttl(5, 600), normalise_ttl(598, 600)], [-1, 5, 600]);
    }
}
