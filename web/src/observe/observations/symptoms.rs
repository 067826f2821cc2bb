//! The figures that a member derives from its own samples for the verdict on the cluster.

use super::{
    Event, TimedEvent,
    json::HexId,
    samples::{Reading, Samples, round_trip_ms},
};
use quorate_core::consensus::{DiskShortage, Trouble};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Older steps do not count, so a symptom also ends on a member without requests.
const RECENT_STEPS: usize = 10;
/// A member lags if it has not applied the entries that were committed this many steps ago.
const LAG_STEPS: usize = 2;
/// A write to the WAL hangs after this time. A shorter stall may span just two readings in quick succession.
const STALLED_MS: u64 = 1_500;
/// Coarse steps. A periodic compaction runs at least once an hour.
const UNCOMPACTED_STEPS: usize = 120;
/// Growth is extrapolated to at most this multiple of the time for which it has lasted.
pub(crate) const FORECAST_FACTOR: f64 = 30.0;
/// An election is recent for this time.
pub(crate) const NEW_TERM_MS: u64 = 300_000;

/// A certificate of this member that has expired or expires soon.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ExpiringCertificate {
    /// Seconds until the certificate expires; negative afterwards.
    pub left_s: i64,
    /// The path of its file.
    pub file: String,
}

/// The backup that a leader runs, or that a member has run until a moment ago.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupHealth {
    /// The backup lacks the changes of at least this time.
    pub behind_ms: u64,
    /// The member knows no saved moment, so `behind_ms` counts from its election.
    pub is_unknown: bool,
    /// Objects are missing or damaged, or the last trial restore has failed.
    pub is_broken: bool,
    /// The most important error of a task that has not succeeded since.
    pub error: Option<String>,
    /// A task of the backup, such as the trial restore, has failed for this time.
    pub failing_ms: u64,
    /// The place of the backup has data that this cluster must not replace.
    pub is_refused: bool,
}

/// A term that has got a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct NewTerm {
    pub term: u64,
    pub is_handover: bool,
}

/// Durations and rates are [`sustained`] values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Symptoms {
    pub fsync_ms: f64,
    /// The current write to the WAL has lasted for at least this time.
    pub stalled_ms: u64,
    /// Only the peers that have answered a ping in the last step.
    pub round_trips_ms: Vec<(HexId, f64)>,
    /// The mean of reads or of writes, whichever is higher.
    pub request_ms: f64,
    /// The mean number of requests in progress.
    pub pending: f64,
    pub rejected_per_s: f64,
    pub bulk_waits_per_s: f64,
    /// The number and the bytes of the versions that a compaction could remove.
    pub history: (u64, u64),
    /// The data was never compacted, or not within [`UNCOMPACTED_STEPS`].
    pub is_uncompacted: bool,
    /// See [`new_terms`].
    pub new_terms: Vec<NewTerm>,
    /// The commit index of [`LAG_STEPS`] ago.
    pub earlier_commit_index: u64,
    /// Seconds until the data reaches the quota, if it grows steadily.
    pub full_in_s: Option<f64>,
    pub certificate: Option<ExpiringCertificate>,
    pub backup: Option<BackupHealth>,
    /// The state of this member has the alarm for a cluster that has gone back in time.
    pub is_superseded: bool,
    /// The reason for that alarm.
    pub loss: Option<quorate_core::history::Loss>,
    /// This member hears from a peer that has committed other entries.
    pub fork: Option<quorate_core::history::Fork>,
    /// The time since the restore or recovery of the cluster, and the last revision that it has kept.
    pub restored: Option<(u64, i64)>,
    /// The time since this member has accepted a replacement, and the name of the replaced member.
    pub replaced: Option<(u64, String)>,
    pub shortage: Option<DiskShortage>,
    pub trouble: Option<Trouble>,
    /// The peers to which this member cannot connect, with the reasons.
    pub dial_errors: Vec<(HexId, String)>,
    /// The current write to an output of the log has lasted for this time.
    pub log_blocked_ms: u64,
    /// A client with its requests per second. Only root may see it.
    pub busiest_client: Option<(String, f64)>,
    /// A client with its written bytes per second. Only root may see it.
    pub busiest_writer: Option<(String, f64)>,
    /// Only during the alarm NOSPACE. Only root may see them.
    pub writers: Vec<crate::observe::load::Writer>,
}

impl Symptoms {
    pub fn disk_hangs(&self) -> bool {
        self.stalled_ms >= STALLED_MS
    }

    pub fn of(samples: &Samples, quota_bytes: i64) -> Self {
        let Samples { fine, pings, .. } = samples;
        let Some(newest) = fine.back() else { return Self::default() };
        let recent = |value: fn(&Reading, &Reading) -> Option<f64>| {
            sustained(steps(fine).take(RECENT_STEPS).map(|(from, to)| value(from, to)))
        };
        let round_trips = pings.back().into_iter().flat_map(|last| last.keys()).filter_map(|&peer| {
            let means = || steps(pings).map(move |(from, to)| round_trip_ms(peer, from, to));
            means().next().flatten().map(|_| (peer, sustained(means())))
        });
        let stalled =
            fine.iter().find(|at| at.wal_progress == newest.wal_progress && at.wal_progress % 2 == 1);
        let earlier = samples.coarse.iter().nth_back(UNCOMPACTED_STEPS);
        let read_ms = recent(|from, to| to.reads.since(from.reads).mean_ms());
        Self {
            fsync_ms: recent(|from, to| to.syncs.since(from.syncs).mean_ms()),
            stalled_ms: stalled.map_or(0, |since| newest.at_ms - since.at_ms),
            round_trips_ms: round_trips.collect(),
            request_ms: read_ms.max(recent(|from, to| to.writes.since(from.writes).mean_ms())),
            // Little's law.
            pending: recent(|from, to| Some(to.rate(from, |at| at.reads.plus(at.writes).sum_ms / 1e3))),
            rejected_per_s: recent(|from, to| Some(to.rate(from, |at| at.rejected as f64))),
            bulk_waits_per_s: recent(|from, to| Some(to.rate(from, |at| at.bulk_waits as f64))),
            is_uncompacted: newest.compact_revision <= earlier.map_or(0, |at| at.compact_revision.max(0)),
            earlier_commit_index: fine.iter().nth_back(LAG_STEPS).map_or(0, |at| at.commit_index),
            full_in_s: full_in_s(samples, newest.db_bytes, quota_bytes),
            ..Self::default()
        }
    }
}

/// The recent terms of which this member has seen the beginning. The first leader after its start may have been
/// elected long ago, and a leader that it finds again was not elected again.
pub(super) fn new_terms(events: &VecDeque<TimedEvent>, now_ms: u64) -> Vec<NewTerm> {
    let led = events.iter().filter_map(|timed| match timed.event {
        Event::LeaderChanged { term, leader: Some(_), is_handover } => {
            Some((timed.at_ms, NewTerm { term, is_handover }))
        }
        _ => None,
    });
    let mut led: Vec<_> = led.collect();
    led.dedup_by_key(|(_, new)| new.term);
    led.into_iter()
        .skip(1)
        .filter(|(at_ms, _)| now_ms.abs_diff(*at_ms) < NEW_TERM_MS)
        .map(|(_, new)| new)
        .collect()
}

/// The beginning and the end of each step, newest first.
fn steps<T>(ring: &VecDeque<T>) -> impl Iterator<Item = (&T, &T)> {
    ring.iter().rev().skip(1).zip(ring.iter().rev())
}

/// The value that two of the last three measurements have reached, or 0. So one outlier neither raises nor
/// clears a finding.
fn sustained(newest_first: impl Iterator<Item = Option<f64>>) -> f64 {
    let mut last: Vec<f64> = newest_first.flatten().take(3).collect();
    last.sort_by(|one, other| other.total_cmp(one));
    last.get(1).copied().unwrap_or_default()
}

/// Looks at the last 12 seconds, the last minute and the last hour.
fn full_in_s(Samples { fine, coarse, .. }: &Samples, db_bytes: i64, quota_bytes: i64) -> Option<f64> {
    let free_bytes = (quota_bytes > db_bytes).then(|| (quota_bytes - db_bytes) as f64)?;
    // With periodic compaction, the data grows most of the time, but stays below its earlier peaks.
    let is_peak = fine.iter().chain(coarse).all(|at| at.db_bytes <= db_bytes);
    let slowly = || forecast(fine, 10, free_bytes).or_else(|| forecast(coarse, 20, free_bytes));
    forecast(fine, 2, free_bytes).or_else(|| slowly().filter(|_| is_peak))
}

/// The seconds left at the lowest growth of three periods of `period` steps, unless the growth has ended.
fn forecast(ring: &VecDeque<Reading>, period: usize, free_bytes: f64) -> Option<f64> {
    let ago = |steps: usize| ring.iter().nth_back(steps);
    let growth = |from: usize, to: usize| Some(ago(to)?.rate(ago(from)?, |at| at.db_bytes as f64));
    let lowest = growth(period, 0)?.min(growth(2 * period, period)?).min(growth(3 * period, 2 * period)?);
    let lasted_s = (ago(0)?.at_ms - ago(3 * period)?.at_ms) as f64 / 1e3;
    let continues = growth(2, 0)? > lowest / 4.0;
    (continues && free_bytes < lowest * lasted_s * FORECAST_FACTOR).then_some(free_bytes / lowest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::observations::samples::{FINE_STEP_MS, Pings, Timed};
    use quorate_core::types::MemberId;

    fn after<T>(steps: impl IntoIterator<Item = T>, change: impl Fn(&mut Reading, T)) -> Symptoms {
        let mut samples = Samples::default();
        let mut reading = Reading::default();
        samples.add(reading, Pings::new());
        for step in steps {
            reading.at_ms += FINE_STEP_MS;
            change(&mut reading, step);
            samples.add(reading, Pings::new());
        }
        Symptoms::of(&samples, 1_000_000)
    }

    #[test]
    fn a_symptom_begins_and_ends_after_two_steps() {
        let sync = |at: &mut Reading, ms: u32| {
            at.syncs = at.syncs.plus(Timed { count: ms.min(1).into(), sum_ms: ms.into() });
        };
        let fsync_ms = |steps: &[u32]| after(steps.iter().copied(), sync).fsync_ms;
        assert_eq!(fsync_ms(&[1, 1, 900]), 1.0);
        assert_eq!(fsync_ms(&[1, 400, 0, 0, 400, 0]), 400.0);
        assert_eq!(fsync_ms(&[400, 400, 1, 1]), 1.0);
        assert_eq!(fsync_ms(&[400, 400, 0, 0, 0, 0, 0, 0, 0, 0, 0]), 0.0);
    }

    #[test]
    fn only_a_recent_leader_of_a_later_term_counts_as_elected() {
        let led = |(at_ms, term)| TimedEvent {
            at_ms,
            event: Event::LeaderChanged { term, leader: Some(HexId(MemberId(1))), is_handover: false },
        };
        let terms = |seen: &[(u64, u64)]| {
            Vec::from_iter(
                new_terms(&seen.iter().copied().map(led).collect(), 400_000).iter().map(|new| new.term),
            )
        };
        assert!(terms(&[(390_000, 7), (391_000, 7), (392_000, 7)]).is_empty());
        assert_eq!(terms(&[(0, 7), (1_000, 8), (391_000, 8), (392_000, 9)]), [9]);
    }

    #[test]
    fn a_wal_is_stalled_only_within_one_write() {
        let stalled_ms = |steps: [u64; 3]| after(steps, |at, progress| at.wal_progress = progress).stalled_ms;
        assert_eq!([[3, 3, 3], [3, 5, 7], [4, 4, 4], [3, 3, 4]].map(stalled_ms), [4_000, 0, 0, 0]);
    }

    #[test]
    fn only_steady_growth_predicts_a_full_quota() {
        let left = |steps: i64, size: fn(i64) -> i64| {
            after(1..=steps, |at, step| at.db_bytes = size(step)).full_in_s
        };
        assert_eq!(left(6, |step| step * 10_000), Some(188.0));
        assert_eq!(left(2_000, |step| step * 100), Some(16_000.0));
        assert_eq!(left(30, |step| step * 100), None, "a minute predicts no hours");
        assert_eq!(left(700, |step| step % 150 * 2_000), None, "periodic compaction");
        for steps in 1..40 {
            assert_eq!(left(steps, |step| step.min(3) * 100_000 + step), None, "a short fill");
        }
    }
}
