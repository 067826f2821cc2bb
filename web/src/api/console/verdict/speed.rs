//! Findings that explain slow requests.

use super::{
    evidence::{Evidence, SLOW_LINK_MS},
    finding::{Finding, Kind, duration, plural},
};
use crate::observe::observations::{reports::Report, symptoms::Symptoms};
use quorate_core::{consensus::Trouble, types::MemberId};

/// A disk is slow from this mean of its syncs on.
pub(super) const SLOW_SYNC_MS: f64 = 100.0;
/// Requests queue up if this many are in progress, and take this long.
pub(super) const QUEUE_REQUESTS: f64 = 16.0;
pub(super) const QUEUE_MS: f64 = 100.0;
/// This many requests in progress are a flood if they take this multiple of the time for disk and network.
pub(super) const FLOOD_REQUESTS: f64 = 128.0;
pub(super) const FLOOD_FACTOR: f64 = 3.0;
/// Bulk work is a flood if it waits for its share this often in a second.
pub(super) const FLOOD_WAITS_PER_S: f64 = 3.0;
/// A client that writes less is not named as the source of bulk work.
const BULK_BYTES_PER_S: f64 = 1e6;
/// From this mean on, requests are reported as slow even without a known cause.
pub(super) const SLOW_REQUEST_MS: f64 = 500.0;

/// An output of the log is blocked if one line takes this long.
pub(super) const BLOCKED_LOG_MS: u64 = 2_000;

fn has_slow_disk(report: &Report) -> bool {
    report.symptoms.disk_hangs() || report.symptoms.fsync_ms >= SLOW_SYNC_MS
}

pub(super) fn slow_disks(evidence: &Evidence<'_>) -> Option<Finding> {
    let slow = evidence.those(has_slow_disk);
    let hung = evidence.those(|report| report.symptoms.disk_hangs());
    let measured = match evidence.worst(&hung, |report| report.symptoms.stalled_ms as f64) {
        Some(report) => {
            format!("an fsync hangs for at least {}", duration(report.symptoms.stalled_ms as f64))
        }
        None => {
            let report = evidence.worst(&slow, |report| report.symptoms.fsync_ms)?;
            format!("an fsync takes {}", duration(report.symptoms.fsync_ms))
        }
    };
    let disks = format!("{} of {}", plural(&slow, "disk", "disks"), evidence.list(&slow));
    // Without a majority, writes fail with any disks.
    let is_cause = evidence.spare_voters(&[]).is_some() && evidence.spare_voters(&slow).is_none();
    let is_blocked = is_cause && !hung.is_empty() && evidence.spare_voters(&hung).is_none();
    let cause = if is_cause {
        format!(
            "Writes are {} because of the {disks}: {measured}.",
            if is_blocked { "blocked" } else { "slow" }
        )
    } else {
        let has_spare = evidence.is_majority(&evidence.those(|report| !has_slow_disk(report)));
        format!(
            "The {disks} {} slow: {measured}.{}",
            plural(&slow, "is", "are"),
            if has_spare { " A majority reports no slow disk." } else { "" }
        )
    };
    let next_step = "Look for other users of the disk, throttling and errors, with `iostat -x 1` and `dmesg`. \
                     Give each member a fast disk of its own.";
    Some(Finding::new(Kind::SlowDisk, evidence.names(&slow), cause, next_step).critical_if(is_blocked))
}

pub(super) fn slow_links(evidence: &Evidence<'_>) -> Option<Finding> {
    let ms = |from: MemberId, to: MemberId| evidence.round_trip_ms(from, to).unwrap_or_default();
    // Pings wait behind the entries for a member with a slow disk. Then its own pings must be slow, too.
    let links = evidence.links(|from, to| {
        ms(from, to) >= SLOW_LINK_MS
            && (ms(to, from) >= SLOW_LINK_MS || !evidence.report(to).is_some_and(has_slow_disk))
    });
    let longest = links.iter().map(|&[one, other]| ms(one, other).max(ms(other, one))).reduce(f64::max)?;
    let cause = format!(
        "The network is slow {}: a round trip takes {}.",
        evidence.between(&links),
        duration(longest)
    );
    let next_step = "Check the delay, the packet loss and the traffic between these machines, for example with \
                     `ping`. If the network is fast, check whether the members get enough processor time.";
    Some(Finding::new(Kind::SlowLink, evidence.names(&links.concat()), cause, next_step))
}

fn is_stalled(report: &Report) -> bool {
    report.symptoms.trouble == Some(Trouble::ApplyStalls) && !report.is_diverged && !has_slow_disk(report)
}

pub(super) fn stalled_apply(evidence: &Evidence<'_>) -> Option<Finding> {
    let members = evidence.those(is_stalled);
    let names = evidence.list(&members);
    let verb = plural(&members, "takes", "take");
    let cause = format!("{names} {verb} seconds or more to apply a committed entry.");
    let next_step = "A very large delete ends by itself. Otherwise check the disk of the data directory and the \
                     memory of the machine, and restart the member.";
    (!members.is_empty())
        .then(|| Finding::new(Kind::StalledApply, evidence.names(&members), cause, next_step))
}

pub(super) fn blocked_logs(evidence: &Evidence<'_>) -> Option<Finding> {
    let members = evidence.those(|report| report.symptoms.log_blocked_ms >= BLOCKED_LOG_MS);
    let cause = format!(
        "Nothing reads the log of {}. This delays no client, but log lines may be dropped.",
        evidence.list(&members)
    );
    let next_step = "Restart the program that reads the log, such as the container runtime or the journal. For a \
                     file in `--log-outputs`, check its disk.";
    (!members.is_empty()).then(|| Finding::new(Kind::BlockedLog, evidence.names(&members), cause, next_step))
}

/// `explains_waits`: another finding is the reason why requests wait, so only rejections count.
pub(super) fn overload(evidence: &Evidence<'_>, explains_waits: bool) -> Option<Finding> {
    evidence.leader()?;
    let members = evidence.those(|Report { symptoms, .. }| {
        let queues = symptoms.pending >= QUEUE_REQUESTS && symptoms.request_ms >= QUEUE_MS;
        let round_trip_ms = symptoms.round_trips_ms.iter().map(|(_, ms)| *ms).reduce(f64::min);
        let needed_ms = symptoms.fsync_ms + round_trip_ms.unwrap_or_default();
        let is_flooded = (symptoms.pending >= FLOOD_REQUESTS
            || symptoms.bulk_waits_per_s >= FLOOD_WAITS_PER_S)
            && symptoms.request_ms >= FLOOD_FACTOR * needed_ms;
        symptoms.rejected_per_s >= 1.0 || (!explains_waits && (queues || is_flooded))
    });
    let worst = &evidence
        .worst(&members, |report| report.symptoms.rejected_per_s + report.symptoms.pending)?
        .symptoms;
    let is_bulk = worst.bulk_waits_per_s >= FLOOD_WAITS_PER_S;
    let measured = if worst.rejected_per_s >= 1.0 {
        format!("{:.0} requests per second are rejected", worst.rejected_per_s)
    } else if is_bulk {
        "large writes or long reads use their whole share".to_owned()
    } else {
        format!("{:.0} requests are in progress, and take {}", worst.pending, duration(worst.request_ms))
    };
    let mut cause =
        format!("{} {} overloaded: {measured}.", evidence.list(&members), plural(&members, "is", "are"));
    // During bulk work, the client with the most requests is usually a victim.
    cause +=
        &if is_bulk { evidence.busiest_writer(BULK_BYTES_PER_S) } else { busiest_client(evidence, worst) };
    let next_step = "Find the client and its keys with `quorate top`, and slow it down. The page Requests of the \
                     console lists rejections by client and limit. If the load is intended, add processors or \
                     memory.";
    Some(Finding::new(Kind::Overload, evidence.names(&members), cause, next_step))
}

fn busiest_client(evidence: &Evidence<'_>, symptoms: &Symptoms) -> String {
    let Some((name, rate)) = &symptoms.busiest_client else { return String::new() };
    format!(" The busiest client is {}, with {rate:.0} requests per second.", evidence.client(name))
}

/// Sentences about a heavy load that does no harm yet; empty under a light load.
pub(super) fn heavy_load(evidence: &Evidence<'_>) -> String {
    let members = evidence.those(|report| report.symptoms.pending >= QUEUE_REQUESTS);
    evidence.worst(&members, |report| report.symptoms.pending).map_or_else(
        String::new,
        |Report { symptoms, .. }| {
            let names = evidence.list(&members);
            let took = duration(symptoms.request_ms);
            format!(
                " The load on {names} is high, and requests take {took}.{}",
                busiest_client(evidence, symptoms)
            )
        },
    )
}

/// Lag is measured in time, because a busy cluster commits thousands of entries between two reports.
pub(super) fn lag(evidence: &Evidence<'_>) -> Option<Finding> {
    let leader = evidence.report(evidence.leader()?)?;
    let members = evidence.those(|report| {
        report.applied_index < leader.symptoms.earlier_commit_index
            && !report.is_diverged
            && report.symptoms.fork.is_none()
            && !has_slow_disk(report)
            && !report.stays_behind()
            && !is_stalled(report)
    });
    let behind = |report: &Report| leader.commit_index.saturating_sub(report.applied_index) as f64;
    let entries = behind(evidence.worst(&members, behind)?);
    let names = evidence.list(&members);
    let verb = plural(&members, "lags", "lag");
    let cause = format!("{names} {verb} by seconds or more: {entries} committed entries are not applied.");
    let next_step = "A member that has just started catches up by itself. If the lag grows, check its \
                     processors, its disk and its network, and send its clients to other members.";
    Some(Finding::new(Kind::Lag, evidence.names(&members), cause, next_step))
}

pub(super) fn slow_requests(evidence: &Evidence<'_>) -> Option<Finding> {
    let members = evidence.those(|report| report.symptoms.request_ms >= SLOW_REQUEST_MS);
    let took = duration(evidence.worst(&members, |report| report.symptoms.request_ms)?.symptoms.request_ms);
    let cause =
        format!("Requests to {} take {took}. No slow disk or link explains this.", evidence.list(&members));
    let next_step =
        "The log and the page Requests of the console list slow requests with their keys and clients.";
    Some(Finding::new(Kind::SlowRequests, evidence.names(&members), cause, next_step))
}
