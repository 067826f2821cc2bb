//! The output of `quorate status`. Its fields are a part of the console's endpoint `cluster`.

use crate::{output::table, quota};
use quorate_web::{QuotaRow, Share, size_text};
use serde::{Deserialize, Serialize};

/// The text has only the fullest quotas, so that the verdict stays on the screen.
const QUOTAS_SHOWN: usize = 10;

#[derive(Serialize, Deserialize)]
pub(super) struct Overview {
    pub verdict: Verdict,
    pub leader: Option<String>,
    pub members: Vec<Member>,
    #[serde(default)]
    pub quotas: Vec<QuotaRow>,
    /// The ID of the cluster, if the console has answered.
    #[serde(default, skip_serializing)]
    pub cluster: Option<String>,
    #[serde(default, skip_serializing)]
    pub lineage: Option<String>,
}

/// The numbers are the exit codes, as for the checks of Nagios.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Level {
    Healthy = 0,
    Warning = 1,
    Critical = 2,
    #[serde(other)]
    Unknown = 3,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Verdict {
    pub level: Level,
    pub title: String,
    pub summary: String,
    pub findings: Vec<Finding>,
    pub reminder: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Finding {
    kind: String,
    level: Level,
    title: String,
    cause: String,
    next_step: String,
    members: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Member {
    pub id: String,
    pub name: String,
    pub is_learner: bool,
    pub client_urls: Vec<String>,
    pub lag: Option<u64>,
    pub error: Option<String>,
    pub status: Option<MemberStatus>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct MemberStatus {
    pub version: String,
    pub term: u64,
    pub leader: Option<String>,
    pub applied_index: u64,
    pub db_bytes: i64,
}

impl Verdict {
    /// A verdict with one finding.
    pub fn of(
        level: Level,
        kind: &str,
        title: &str,
        cause: String,
        next_step: &str,
        members: Vec<String>,
    ) -> Self {
        let summary = cause.clone();
        let finding = Finding {
            kind: kind.into(),
            level,
            title: title.into(),
            cause,
            next_step: next_step.into(),
            members,
        };
        Self { level, title: title.into(), summary, findings: vec![finding], reminder: None }
    }

    /// Takes over a more important verdict, and keeps the own findings after its findings.
    pub fn overrule(&mut self, mut other: Self) {
        other.findings.append(&mut self.findings);
        *self = Self { reminder: self.reminder.take(), ..other };
    }
}

impl Overview {
    pub fn text(&self) -> String {
        let mut parts = Vec::new();
        if self.verdict.findings.is_empty() {
            parts.push(format!("{}. {}\n", self.verdict.title, self.verdict.summary));
        }
        for Finding { level, title, cause, next_step, .. } in &self.verdict.findings {
            parts.push(format!("{level:?}: {title}\n  {cause}\n  Next step: {next_step}\n"));
        }
        parts.extend(self.verdict.reminder.iter().map(|reminder| format!("{reminder}\n")));
        if !self.members.is_empty() {
            let titles = ["MEMBER", "ID", "ROLE", "VERSION", "LAG", "DB SIZE", "CLIENT URLS"];
            parts.push(table(&titles, self.members.iter().map(|member| self.row(member))));
        }
        let error = |member: &Member| Some(format!("{}: {}\n", member.name, member.error.as_ref()?));
        parts.push(self.members.iter().filter_map(error).collect());
        parts.push(self.fullest_quotas());
        parts.retain(|part| !part.is_empty());
        parts.join("\n")
    }

    fn fullest_quotas(&self) -> String {
        let share =
            |Share { used, limit }| limit.map_or(0.0, |limit| (used as f64 + 1.0) / (limit as f64 + 1.0));
        let fullness =
            |row: &QuotaRow| [row.bytes, row.keys, row.written].map(share).into_iter().fold(0.0, f64::max);
        let mut rows = self.quotas.clone();
        rows.sort_by(|one, other| fullness(other).total_cmp(&fullness(one)));
        match rows.len().saturating_sub(QUOTAS_SHOWN) {
            _ if rows.is_empty() => String::new(),
            0 => quota::text(&rows),
            more => format!("{}`quorate quota list` has {more} more.\n", quota::text(&rows[..QUOTAS_SHOWN])),
        }
    }

    fn row(&self, member: &Member) -> Vec<String> {
        let status = member.status.as_ref();
        let role = match status {
            None if member.client_urls.is_empty() => "not started",
            None => "no answer",
            Some(_) if self.leader.as_ref() == Some(&member.id) => "leader",
            Some(_) if member.is_learner => "learner",
            Some(MemberStatus { leader: None, .. }) => "no leader",
            Some(_) => "follower",
        };
        let known = |text: Option<String>| text.unwrap_or_else(|| "-".into());
        vec![
            member.name.clone(),
            member.id.clone(),
            role.into(),
            known(status.map(|status| status.version.clone())),
            known(member.lag.map(|lag| lag.to_string())),
            known(status.map(|status| size_text(status.db_bytes.unsigned_abs()))),
            member.client_urls.join(","),
        ]
    }
}
