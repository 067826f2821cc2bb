//! The verdict on the health of the cluster: a pure function of the members' reports. The console, the metrics
//! and `quorate status` only show it. docs/guides/alerts.md lists the findings with their thresholds.

#[cfg(test)]
mod alerts_page;
mod availability;
mod capacity;
mod durability;
mod evidence;
mod filler;
mod finding;
mod speed;
#[cfg(test)]
mod tests;

use crate::observe::observations::reports::{FindingLabels, VerdictFigures};
pub(super) use availability::explain_alarm;
pub(super) use evidence::Evidence;
use finding::{Finding, Kind, Level};
use serde::Serialize;
use serde_json::{Value, json};
use std::cmp::Reverse;

#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    level: Level,
    title: String,
    summary: String,
    /// The most important is first.
    findings: Vec<Finding>,
    /// A step that the operator has left open. It is no fault, so it does not change the level.
    reminder: Option<String>,
}

impl Verdict {
    /// The parts without free text.
    pub fn figures(&self) -> VerdictFigures {
        let name = |value: Value| value.as_str().unwrap_or_default().to_owned();
        let findings = self.findings.iter().flat_map(|found| {
            let whole_cluster = found.members.is_empty().then(String::new);
            found.members.iter().cloned().chain(whole_cluster).map(move |member| FindingLabels {
                kind: name(json!(found.kind)),
                level: name(json!(found.level)),
                member,
            })
        });
        VerdictFigures {
            level: self.level as u8,
            findings: findings.collect(),
            is_upgrade_open: self.reminder.is_some(),
        }
    }
}

pub(super) fn judge(evidence: &Evidence<'_>) -> Verdict {
    // Within a level, causes come before their effects.
    let checks = [
        availability::no_leader(evidence),
        availability::members_down(evidence),
        availability::members_unstarted(evidence),
        capacity::disks(evidence, true),
        capacity::memory(evidence),
        availability::diverged(evidence),
        availability::forked(evidence),
        speed::slow_disks(evidence),
        availability::disconnected(evidence),
        availability::one_way(evidence),
        availability::new_connections(evidence),
        availability::lost_entries(evidence),
        speed::slow_links(evidence),
        speed::stalled_apply(evidence),
    ];
    let mut findings: Vec<Finding> = checks.into_iter().flatten().collect();
    let explains_waits =
        findings.iter().any(|found| matches!(found.kind, Kind::NoLeader | Kind::SlowDisk | Kind::SlowLink));
    findings.extend(availability::alarms(evidence));
    findings.extend(speed::overload(evidence, explains_waits));
    findings.extend(speed::lag(evidence));
    findings.extend(availability::elections(evidence));
    if findings.is_empty() {
        findings.extend(speed::slow_requests(evidence));
    }
    findings.extend(capacity::quota(evidence));
    findings.extend(capacity::disks(evidence, false));
    findings.extend(capacity::history(evidence));
    findings.extend(speed::blocked_logs(evidence));
    findings.extend(capacity::certificates(evidence));
    findings.extend(durability::backup(evidence));
    findings.extend(durability::restored(evidence));
    findings.extend(durability::replaced(evidence));
    findings.sort_by_key(|found| Reverse(found.level));

    let leader = evidence.list(evidence.leader().as_slice());
    let load = speed::heavy_load(evidence);
    let (level, title, summary) = match (findings.first(), evidence.health.reports.len()) {
        (Some(first), _) => (first.level, first.title.clone(), first.cause.clone()),
        (None, 1) => {
            (Level::Healthy, "Healthy".into(), format!("{leader} is the only member, and the leader.{load}"))
        }
        (None, all) => (
            Level::Healthy,
            "Healthy".into(),
            format!("All {all} members answer, and {leader} is the leader.{load}"),
        ),
    };
    Verdict { level, title, summary, findings, reminder: durability::open_upgrade(evidence) }
}
