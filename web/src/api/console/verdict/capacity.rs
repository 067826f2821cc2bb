//! Findings about space and certificates that will run out.

use super::{
    evidence::Evidence,
    finding::{Finding, Kind, duration},
};
use crate::{api::console::size::size_text, observe::observations::reports::Report};
use quorate_core::{command::AlarmKind, consensus::ShortageKind};

/// Shares of the quota.
pub(super) const QUOTA_WARNING: f64 = 0.8;
pub(super) const QUOTA_CRITICAL: f64 = 0.95;
/// History of either size needs a compaction.
pub(super) const HISTORY_VERSIONS: u64 = 500_000;
pub(super) const HISTORY_BYTES: u64 = 1 << 30;

pub(super) fn quota(evidence: &Evidence<'_>) -> Option<Finding> {
    if evidence.alarms.iter().any(|alarm| alarm.kind.public() != AlarmKind::Corrupt) {
        return None;
    }
    let share = |report: &Report| report.db_bytes as f64 / report.quota_bytes as f64;
    let members = evidence.those(|report| {
        // The finding about its disk describes a member at its reserve or at its default quota.
        let is_short = report.symptoms.shortage.is_some() && report.db_bytes == report.quota_bytes;
        report.quota_bytes > 0
            && !is_short
            && (share(report) >= QUOTA_WARNING || report.symptoms.full_in_s.is_some())
    });
    let worst = evidence.worst(&members, share)?;
    let names = evidence.list(&members);
    let percent = share(worst) * 100.0;
    let quota = size_text(worst.quota_bytes.unsigned_abs());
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
    Some(Finding::new(Kind::Quota, evidence.names(&members), cause, next_step).critical_if(
        share(worst) >= QUOTA_CRITICAL
            && (worst.symptoms.shortage.is_none() || evidence.spare_voters(&members).is_none()),
    ))
}

/// `is_severe`: the members that have reached their reserve, or else those that come near it.
pub(super) fn disks(evidence: &Evidence<'_>, is_severe: bool) -> Option<Finding> {
    let short = evidence.answers().filter_map(|(id, report)| Some((id, report.symptoms.shortage?)));
    let (members, mut sentences): (Vec<_>, Vec<_>) = short
        .filter(|(_, shortage)| {
            !shortage.is_memory && (shortage.kind >= ShortageKind::BelowReserve) == is_severe
        })
        .map(|(id, shortage)| {
            let [free, needed] = [shortage.free_bytes, shortage.needed_bytes].map(size_text);
            (
                id,
                format!(
                    "{} {}: its disk has {free} free, and needs {needed}.",
                    evidence.list(&[id]),
                    shortage.kind
                ),
            )
        })
        .unzip();
    sentences.sort();
    let next_step = "Enlarge the disk, or delete other files on it, such as the folders in `member/aside` \
                     of earlier repairs in the data directory. Or delete keys, and run `quorate compaction`. \
                     The member then catches up by itself. If its snapshot still does not fit, replace the member.";
    (!members.is_empty())
        .then(|| Finding::new(Kind::DiskSpace, evidence.names(&members), sentences.join(" "), next_step))
}

pub(super) fn memory(evidence: &Evidence<'_>) -> Option<Finding> {
    let shortage = |report: &Report| report.symptoms.shortage.filter(|shortage| shortage.is_memory);
    let members = evidence.those(|report| shortage(report).is_some());
    let worst = evidence.answers().filter_map(|(id, report)| Some((shortage(report)?, id)));
    let (worst, id) = worst.max_by_key(|(shortage, _)| shortage.kind)?;
    let [free, needed] = [worst.free_bytes, worst.needed_bytes].map(size_text);
    // The member has stopped reading the snapshot at its limit.
    let needed = if worst.kind == ShortageKind::SnapshotTooLarge { "more".into() } else { needed };
    let cause = format!(
        "{} {}: the memory for its index of keys has {free} free, and needs {needed}.",
        evidence.list(&[id]),
        worst.kind
    );
    let next_step = "Delete keys, and run `quorate compaction`. Or give the members more memory, and raise \
                     `--memory-budget-bytes` if that is set.";
    Some(Finding::new(Kind::Memory, evidence.names(&members), cause, next_step))
}

pub(super) fn history(evidence: &Evidence<'_>) -> Option<Finding> {
    let members = evidence.those(|Report { symptoms, .. }| {
        symptoms.is_uncompacted
            && (symptoms.history.0 >= HISTORY_VERSIONS || symptoms.history.1 >= HISTORY_BYTES)
    });
    let (versions, bytes) =
        evidence.worst(&members, |report| report.symptoms.history.1 as f64)?.symptoms.history;
    let cause = format!(
        "There was no compaction in the last two hours: {versions} old versions of keys take {}.",
        size_text(bytes)
    );
    let next_step = "Set `--auto-compaction-retention`, or run `quorate compaction` at intervals. Otherwise the \
                     history fills the memory or the disk, and puts fail.";
    Some(Finding::new(Kind::History, evidence.names(&members), cause, next_step))
}

pub(super) fn certificates(evidence: &Evidence<'_>) -> Option<Finding> {
    let expiring =
        evidence.answers().filter_map(|(id, report)| Some((report.symptoms.certificate.as_ref()?, id)));
    let (first, owner) = expiring.min()?;
    let has_expired = first.left_s <= 0;
    let time = duration(first.left_s.unsigned_abs() as f64 * 1e3);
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
