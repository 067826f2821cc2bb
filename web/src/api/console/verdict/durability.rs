//! Findings about data that is not saved, or that may have been lost.

use super::{
    evidence::Evidence,
    finding::{Finding, Kind, duration},
};

pub(super) const BEHIND_MS: u64 = 30_000;
/// The time that a new leader has to read the backup, or to save its first snapshot.
pub(super) const UNKNOWN_MS: u64 = 5_000;
/// As in the alert `quorateBackupFails`.
pub(super) const FAILING_MS: u64 = 900_000;
/// A restore or a replacement is reported for this time.
pub(super) const RECENT_MS: u64 = 3_600_000;

pub(super) fn backup(evidence: &Evidence<'_>) -> Option<Finding> {
    let leader = evidence.leader()?;
    let backup = evidence.report(leader)?.symptoms.backup.as_ref();
    let names = evidence.names(&[leader]);
    let Some(backup) = backup else {
        evidence.answers().find(|(_, report)| report.symptoms.backup.is_some())?;
        let cause = "No backup runs, because the leader lacks `--backup-to`.";
        return Some(Finding::new(Kind::BackupBehind, names, cause.into(), "Set this flag on all members."));
    };
    // Until the leader has read the backup, the last state at the previous leader holds.
    let is_silent = backup.is_unknown && backup.error.is_none() && backup.behind_ms < UNKNOWN_MS;
    let others = evidence.answers().filter_map(|(_, report)| report.symptoms.backup.as_ref());
    let handed_over = others.filter(|other| is_silent && (!other.is_unknown || other.error.is_some()));
    let backup = handed_over.min_by_key(|other| other.behind_ms).unwrap_or(backup);
    if backup.is_refused {
        let cause = "The cluster has no backup: `--backup-to` has data that this cluster lacks.";
        let next_step = "Read the log of the leader. Start all members with empty data directories (and an empty \
                         `--wal-dir`), `--restore-from` and `--initial-cluster-state=new`, or choose a new \
                         `--backup-to` if the cluster has the wanted data.";
        return Some(Finding::new(Kind::BackupRefused, names, cause.into(), next_step));
    }
    let mut cause = if backup.is_unknown && (backup.error.is_some() || backup.behind_ms >= UNKNOWN_MS) {
        "The leader has neither found nor saved a complete backup yet.".into()
    } else if backup.behind_ms >= BEHIND_MS {
        format!("The backup lacks the changes of at least {}.", duration(backup.behind_ms as f64))
    } else if backup.is_broken {
        "The newest moment of the backup may not restore.".into()
    } else if backup.failing_ms >= FAILING_MS {
        format!("A part of the backup has failed for {}.", duration(backup.failing_ms as f64))
    } else {
        return None;
    };
    // The error names the place of the backup.
    if let Some(error) = backup.error.as_ref().filter(|_| evidence.is_root) {
        cause += &format!(" Its last error: {}.", error.replace(char::is_control, " "));
    }
    let next_step = "Remove the cause, which the log of the leader has, too. Until the backup works, run `quorate \
                     snapshot save`.";
    Some(Finding::new(Kind::BackupBehind, names, cause, next_step))
}

pub(super) fn restored(evidence: &Evidence<'_>) -> Option<Finding> {
    let (age_ms, revision) = evidence.answers().filter_map(|(_, report)| report.symptoms.restored).min()?;
    let age = duration(age_ms as f64);
    let cause = format!(
        "The cluster was restored or recovered {age} ago. It lacks any earlier writes after revision {revision}."
    );
    let next_step = "Check whether clients have lost writes, and keep the old members stopped. This finding ends \
                     after an hour.";
    (age_ms < RECENT_MS).then(|| Finding::new(Kind::Restored, Vec::new(), cause, next_step))
}

pub(super) fn replaced(evidence: &Evidence<'_>) -> Option<Finding> {
    let (age_ms, name) =
        evidence.answers().filter_map(|(_, report)| report.symptoms.replaced.clone()).min()?;
    let cause = format!("{name} had no usable data, and replaced itself {} ago.", duration(age_ms as f64));
    let next_step = "Read the log of this member, and check its disk. This finding ends after an hour.";
    (age_ms < RECENT_MS).then(|| Finding::new(Kind::Replaced, vec![name], cause, next_step))
}

/// A reminder while members run a release whose formats the cluster does not use yet.
pub(super) fn open_upgrade(evidence: &Evidence<'_>) -> Option<String> {
    let newest = evidence.answers().map(|(_, report)| report.feature_level).max()?;
    let earlier = evidence.those(|report| report.feature_level < newest);
    let next_step = if earlier.is_empty() {
        "Once you trust the new release, run".into()
    } else {
        format!("Upgrade {}, and then run", evidence.list(&earlier))
    };
    (newest > evidence.level).then(|| {
        format!(
            "The upgrade is not final: the cluster has only the features of an earlier release. {next_step} \
             `quorate upgrade finalize`."
        )
    })
}
