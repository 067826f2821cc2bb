//! Reads the data directory of a stopped member with the same code as a starting member, and changes nothing.
//! Memory use does not grow with the data.

use super::{
    Progress, Source, etcd_data,
    report::{LogReport, Report, StateReport},
};
use anyhow::{Context as _, Result};
use quorate_config::memory::MemoryBudget;
use quorate_core::{
    cluster::{
        lineage,
        start::{self, LogFound, Place, Severity, StateFound, outlook},
        survivors,
    },
    machine::{StoreSummary, verify},
    storage::ReadFailed,
    types::{LogIndex, MemberId, SegmentId},
    wal::{Recovered, segment_file_name},
};
use quorate_node::{
    import::etcd_data::MemberReport,
    startup::{
        outdated,
        recover::{Found, LogError, Phases},
    },
    storage::{
        aside::Reason,
        data_dir::{DataDir, KEY},
        disk_bytes, encryption, owner,
        state::{check_files, has_damaged_mark},
        unfinished::require_finished_restore,
        wal,
    },
};
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use time::{UtcDateTime, format_description::well_known::Rfc3339};

/// If the state store is lost, the log may still list all members of the cluster. A log up to this size is
/// kept in memory to find them.
const SMALL_LOG_BYTES: u64 = 256 << 20;

/// Reads and checks everything in a data directory.
///
/// # Errors
/// The directory cannot be checked: it is in use, missing or unreadable, or its key is. The text contains
/// the next step.
pub fn inspect(source: &Source<'_>, progress: Progress<'_>) -> Result<Report> {
    // A relative path means nothing on another machine.
    let directory = std::path::absolute(source.root).unwrap_or_else(|_| source.root.to_path_buf());
    let mut report = Report { directory, ..Report::default() };
    if etcd_data::inspect(source, progress, &mut report)? {
        return Ok(report);
    }
    report.format = "quorate".into();
    if let Err(unfinished) = require_finished_restore(source.root) {
        report.find(Severity::Fatal, unfinished.to_string());
        return Ok(report);
    }
    let directory = DataDir::open_copy(source.root, source.wal, source.encryption_key_file)?;
    report.is_encrypted = directory.data_key().is_some();
    read(source, &directory, progress, &mut report)?;
    find_small_damage(source, &mut report)?;
    // The findings name files in the temporary directory. The operator needs the paths in the data directory.
    let copy = directory.root().display().to_string();
    let root = source.root.display().to_string();
    for finding in &mut report.findings {
        finding.text = finding.text.replace(&copy, &root);
    }
    Ok(report)
}

fn read(source: &Source<'_>, directory: &DataDir, progress: Progress<'_>, report: &mut Report) -> Result<()> {
    let files = match wal::list(directory.wal()) {
        Err(error) if error.kind == io::ErrorKind::NotFound => wal::Listing::default(),
        Err(error) if error.kind == io::ErrorKind::InvalidData => {
            report.find(Severity::Fatal, error.to_string());
            return Ok(());
        }
        listed => listed?,
    };
    report.log = describe_segments(&files.segments);
    let unapplied = if report.log.disk_bytes <= SMALL_LOG_BYTES { LogIndex(0) } else { LogIndex(u64::MAX) };
    let memory = MemoryBudget::of_process(None);
    let mut phases = Phases::default();
    let read = |bytes| progress("log", bytes);
    let mut found = Found::read(directory, &files.segments, memory, unapplied, &read, &mut phases)?;

    let original = directory.states().path(found.state_number);
    let original = source.root.join(original.strip_prefix(directory.root()).unwrap_or(&original));
    report.state.disk_bytes = disk_bytes(&original);
    let damaged_files = check_files(&original, &|bytes| progress("tables of the state store", bytes))
        .with_context(|| format!("cannot read {}", original.display()))?;
    let summary = check_rows(&mut found, progress);
    let is_mended = found.state.as_ref().is_ok_and(|state| state.store.is_mended);
    let is_hidden = !damaged_files.is_empty() && found.state.is_ok() && !is_mended;
    if is_hidden {
        found.state = Err(ReadFailed::Damaged(damaged_files.join(", ")));
    }
    let log = found.log.as_ref().ok();
    if let Some(log) = log {
        describe_log(log, summary.as_ref(), report);
    }
    let own = log.map(|log| log.identity.member);
    let others = report.members.iter().any(|member| own.is_some_and(|own| member.id != own.to_string()));
    let has_others = others || log.and_then(start::has_others) == Some(true);
    judge(&found, has_others, source, &original, report);
    if let Some(finding) = report.findings.first_mut().filter(|_| is_hidden) {
        finding.text += &format!(
            ". A start may not notice this damage: move {} out of the data directory first",
            original.display()
        );
    }
    if is_mended {
        let text = "no needed value is affected, and the member replaces the file when it finds the damage";
        report.find(Severity::Repairable, format!("{}: {text}", damaged_files.join(", ")));
    }
    // An old copy may have reached a later term than the newest data, so `recover` must not take it for a survivor.
    if let Some(Recovered { identity, .. }) = log
        && let Some(refusal) =
            owner::conflict(source.root, identity.member)?.or(outdated::reason(source.root, identity)?)
    {
        report.find(Severity::Fatal, refusal);
        report.is_usable = false;
        report.needs_state = false;
    }
    if let Some(summary) = &summary {
        describe_state(summary, report);
    }
    Ok(())
}

/// Reads every row if log and state fit each other. Notes damage in `found`.
fn check_rows(found: &mut Found, progress: Progress<'_>) -> Option<StoreSummary> {
    let state = found.state.as_ref().ok().filter(|state| state.applied.is_some())?;
    if found.state_found() != StateFound::Fitting {
        return None;
    }
    match verify(&state.store.reader(), &mut |bytes| progress("rows of the state store", bytes)) {
        Ok(summary) => Some(summary),
        Err(failed) => {
            found.state = Err(failed);
            None
        }
    }
}

/// Adds what a start will do with log and state.
fn judge(found: &Found, has_others: bool, source: &Source<'_>, state: &Path, report: &mut Report) {
    let wal = source.wal.map_or_else(|| source.root.join("member/wal"), Path::to_path_buf);
    let wal = wal.display().to_string();
    let state = state.display().to_string();
    let in_log = found.describe_log();
    let in_state = found.describe_state();
    let log_found = found.log.as_ref().map_or_else(LogError::found, LogFound::of);
    let log_place = Place { directory: &wal, found: &in_log };
    let state_place = Place { directory: &state, found: &in_state };
    let state_found = found.state_found();
    if let Some(finding) = outlook((log_found, log_place), (state_found, state_place), has_others) {
        report.find(finding.severity, finding.text);
    }
    report.is_usable = survivors::is_usable(log_found, state_found);
    report.needs_state = survivors::needs_state(log_found, state_found);
    if let Some(torn_tail) = found.log.as_ref().ok().and_then(|log| log.torn_tail.as_ref()) {
        report.find(
            Severity::Note,
            format!(
                "the log ends with an incomplete write, as after a crash: {torn_tail}. \
                 No acknowledged data is missing"
            ),
        );
    }
    if let Some(repaired) = found.state.as_ref().ok().and_then(|state| state.store.repaired.as_ref()) {
        report.find(
            Severity::Note,
            format!(
                "the state store ends with an incomplete write, as after a crash: {repaired}. \
                 The log has this data"
            ),
        );
    }
    for segment in found.log.iter().flat_map(|log| &log.mended) {
        let text = format!(
            "the header of {} in {wal} is damaged. The next start repairs it from its copy; check the disk",
            segment_file_name(*segment)
        );
        report.find(Severity::Repairable, text);
    }
}

/// Reports damage to one copy of data that is stored twice, and files that an earlier start has moved aside.
fn find_small_damage(source: &Source<'_>, report: &mut Report) -> Result<()> {
    let member = source.root.join("member");
    if encryption::has_damaged_copy(&source.root.join(KEY)) {
        let text = format!(
            "one of the two copies of the data key in {} is damaged. The next start repairs it; check the \
             disk",
            source.root.join(KEY).display()
        );
        report.find(Severity::Repairable, text);
    }
    for folder in Reason::Damaged.folders(&member) {
        let text = format!(
            "{} has {} bytes of a damaged state store that an earlier start has replaced; delete it to free the space",
            folder.display(),
            disk_bytes(&folder)
        );
        report.find(Severity::Note, text);
    }
    let unreadable = || format!("cannot read {}", member.display());
    let entries = match fs::read_dir(&member) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.with_context(unreadable)?,
    };
    for entry in entries {
        let path = entry.with_context(unreadable)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if name.starts_with("state") && has_damaged_mark(&path).with_context(unreadable)? {
            let text = format!(
                "one of the two sync marks in {} is damaged. The next start replaces it; check the disk",
                path.display()
            );
            report.find(Severity::Repairable, text);
        }
    }
    Ok(())
}

fn describe_segments(segments: &[(SegmentId, PathBuf)]) -> LogReport {
    let last_write = segments.iter().filter_map(|(_, path)| fs::metadata(path).ok()?.modified().ok()).max();
    LogReport {
        segments: segments.len(),
        disk_bytes: segments.iter().map(|(_, path)| disk_bytes(path)).sum(),
        last_write: last_write
            .and_then(|at| UtcDateTime::from(at).truncate_to_second().format(&Rfc3339).ok()),
        ..LogReport::default()
    }
}

fn describe_log(log: &Recovered, stored: Option<&StoreSummary>, report: &mut Report) {
    let end = log.planner.end();
    report.cluster_id = log.identity.cluster.to_string();
    report.lineage = lineage::of_data(log, None).map(|id| id.to_string()).unwrap_or_default();
    report.member_id = log.identity.member.to_string();
    report.log = LogReport {
        first_index: log.base.index.next().0,
        last_index: end.index.0,
        last_term: end.term.0,
        committed_index: log.commit.0,
        ..std::mem::take(&mut report.log)
    };
    let Some(members) = start::newest_members(log, stored.and_then(|stored| stored.configuration.as_ref()))
    else {
        return;
    };
    let attributes = stored.map(|stored| &stored.attributes);
    let describe = |id: MemberId| {
        let published = attributes.and_then(|attributes| attributes.get(&id));
        MemberReport {
            id: id.to_string(),
            name: published.map(|published| published.name.clone()).unwrap_or_default(),
            peer_urls: members.peer_urls.get(&id).cloned().unwrap_or_default(),
            client_urls: published.map(|published| published.client_urls.clone()).unwrap_or_default(),
            is_learner: !members.is_voter(id),
        }
    };
    report.set_members(members.members().into_iter().map(describe).collect());
}

fn describe_state(stored: &StoreSummary, report: &mut Report) {
    report.state = StateReport {
        applied_index: stored.applied.index.0,
        revision: stored.revision.0,
        compact_revision: stored.compact_revision.0,
        rows: stored.rows,
        leases: stored.leases,
        history: stored.history.clone(),
        ..std::mem::take(&mut report.state)
    };
    if stored.is_diverged {
        report.is_usable = false;
        report.find(
            Severity::Repairable,
            "the state of this member differed from that of the others, or was lost. Start the member while \
             a majority of the others runs: they send it their state",
        );
    }
}
