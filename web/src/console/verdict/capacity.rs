//! Findings about space and certificates that will run out.

use super::{
    evidence::Evidence,
    finding::{Finding, Kind, duration},
};
use crate::{console::size::size_text, observations::reports::Report};
use quorate_core::command::AlarmKind;

/// Shares of the quota.
const QUOTA_WARNING: f64 = 0.8;
const QUOTA_CRITICAL: f64 = 0.95;

pub(super) fn quota(evidence: &Evidence<'_>) -> Option<Finding> {
    if evidence.alarms.iter().any(|alarm| alarm.kind != AlarmKind::Corrupt) {
        return None;
    }
    let share = |report: &Report| report.db_bytes as f64 / report.quota_bytes as f64;
    let members = evidence.those(|report| {
        report.quota_bytes > 0 && (share(report) >= QUOTA_WARNING || report.symptoms.full_in_s.is_some())
    });
    let worst = evidence.worst(&members, share)?;
    let (names, percent, quota) =
        (evidence.list(&members), share(worst) * 100.0, size_text(worst.quota_bytes.unsigned_abs()));
    let mut cause = format!("The data of {names} uses {percent:.0} % of the quota of {quota}.");
    if let Some(left_s) =
        evidence.answers().filter_map(|(_, report)| report.symptoms.full_in_s).reduce(f64::min)
    {
        cause +=
            &format!(" At this rate, the quota is full in about {}, and puts fail.", duration(left_s * 1e3));
        cause += &evidence.busiest_writer(1.0);
    }
    let next_step = "Find the writers with `quorate top`. Delete keys, and run `quorate compaction` or set \
                     `--auto-compaction-retention`. Or raise `--quota-backend-bytes`; without this flag, enlarge \
                     the disk.";
    Some(
        Finding::new(Kind::Quota, evidence.names(&members), cause, next_step)
            .critical_if(share(worst) >= QUOTA_CRITICAL),
    )
}

pub(super) fn certificates(evidence: &Evidence<'_>) -> Option<Finding> {
    let expiring =
        evidence.answers().filter_map(|(id, report)| Some((report.symptoms.certificate.as_ref()?, id)));
    let (first, owner) = expiring.min()?;
    let (has_expired, time) = (first.left_s <= 0, duration(first.left_s.unsigned_abs() as f64 * 1e3));
    let when = if has_expired { format!("expired {time} ago") } else { format!("expires in {time}") };
    let mut cause = format!("The certificate {} of {} {when}.", first.file, evidence.list(&[owner]));
    let members = evidence.those(|report| report.symptoms.certificate.is_some());
    if members.len() > 1 {
        cause += &format!(" {} need new certificates.", evidence.list(&members));
    }
    let next_step = "New connections fail with an expired certificate. Replace the files; the member needs no \
                     restart. If the member has generated the certificate, delete the file and restart the member.";
    Some(Finding::new(Kind::Certificate, evidence.names(&members), cause, next_step).critical_if(has_expired))
}
