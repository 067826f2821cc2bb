//! Checks the lifetime of leases in true time, for clocks whose drift is bounded.
//!
//! The oracle is called for each event as it happens, so it reports a violation in a simulated or real
//! cluster immediately.

use crate::history::Nanos;
use std::collections::BTreeMap;

const SECOND: u128 = 1_000_000_000;
const MILLION: u128 = 1_000_000;

/// Follows the leases of one cluster.
#[derive(Debug)]
pub struct LeaseOracle {
    /// The maximum drift of a clock from true time in millionths; below a million.
    drift_ppm: u64,
    /// The maximum additional delay of an expiry.
    slack: Nanos,
    leases: BTreeMap<i64, LeaseRecord>,
    /// When the last lease with each id ended.
    ended: BTreeMap<i64, Nanos>,
    /// Late expiry counts as a violation only after this time. Before it, the cluster may be unavailable.
    healed: Option<Nanos>,
}

/// A lease from its grant to its end.
#[derive(Debug, Default)]
struct LeaseRecord {
    ttl_s: u64,
    /// When the grant was committed.
    granted: Nanos,
    /// The latest time at which the lease was certainly renewed.
    renewed: Nanos,
    /// The latest time at which the lease expires without further keepalives.
    due: Nanos,
    /// The remaining time from the last checkpoint, with which a new leader begins; `None`: the full time to
    /// live.
    remaining_s: Option<u64>,
    /// The number of keepalives without a response.
    open: u64,
    /// When the last keepalive arrived.
    last_keepalive: Option<Nanos>,
}

/// A description of a violation.
pub type LeaseViolation = String;
type Verdict = Result<(), LeaseViolation>;

/// Keepalives up to this age may still renew a lease after healing, because a paused member may have held
/// them.
const LINGERING: Nanos = 20_000_000_000;

impl LeaseOracle {
    #[must_use]
    pub fn new(drift_ppm: u64, slack: Nanos) -> Self {
        assert!(drift_ppm < 1_000_000, "a clock must not stand still");
        Self { drift_ppm, slack, leases: BTreeMap::new(), ended: BTreeMap::new(), healed: None }
    }

    /// A grant was committed. `begun`: the earliest time from which a leader may count the time to live.
    pub fn granted(&mut self, lease: i64, ttl_s: i64, begun: Nanos, at: Nanos) {
        let ttl_s = u64::try_from(ttl_s).unwrap_or(0);
        let due = at.saturating_add(longest(self.drift_ppm, ttl_s));
        let record = LeaseRecord { ttl_s, granted: at, renewed: begun, due, ..LeaseRecord::default() };
        self.leases.insert(lease, record);
    }

    /// A checkpoint with the remaining time of a lease was committed.
    pub fn checkpointed(&mut self, lease: i64, remaining_s: Option<i64>) {
        if let Some(record) = self.leases.get_mut(&lease) {
            record.remaining_s = remaining_s.map(|left| u64::try_from(left).unwrap_or(0));
        }
    }

    /// A revocation was committed.
    pub fn revoked(&mut self, lease: i64, at: Nanos) {
        if self.leases.remove(&lease).is_some() {
            self.ended.insert(lease, at);
        }
    }

    /// An expiry was committed.
    pub fn expired(&mut self, lease: i64, at: Nanos) -> Verdict {
        let Some(record) = self.leases.remove(&lease) else { return Ok(()) };
        self.ended.insert(lease, at);
        let least = shortest(self.drift_ppm, record.ttl_s);
        if at < record.renewed.saturating_add(least) {
            return Err(format!(
                "lease {lease:x} of {} s was renewed at {} and expired at {}: after {} instead of at least \
                 {}",
                record.ttl_s,
                show(record.renewed),
                show(at),
                show(at - record.renewed),
                show(least)
            ));
        }
        self.check_late(lease, &record, at)
    }

    fn check_late(&self, lease: i64, record: &LeaseRecord, at: Nanos) -> Verdict {
        let Some(healed) = self.healed else { return Ok(()) };
        let latest = record.due.max(healed).saturating_add(self.slack);
        if at > latest && record.open == 0 {
            let (ttl_s, due) = (record.ttl_s, show(record.due));
            return Err(format!(
                "lease {lease:x} of {ttl_s} s must have expired by {due}, but still exists at {}",
                show(at)
            ));
        }
        Ok(())
    }

    /// A new leader starts to count the time to live of all leases.
    pub fn promoted(&mut self, at: Nanos) {
        for record in self.leases.values_mut() {
            let left = record.remaining_s.unwrap_or(record.ttl_s);
            let due = at.saturating_add(longest(self.drift_ppm, left));
            record.due = record.due.max(due);
        }
    }

    /// The cluster continues from a log without its later entries. Every lease in the log still exists. Under
    /// the new leader, each lease lasts at least for its remaining time according to the log.
    pub fn restarted(&mut self, at: Nanos) {
        for record in self.leases.values_mut() {
            let ttl_s = record.ttl_s;
            let passed_s = ttl_s - record.remaining_s.unwrap_or(ttl_s).min(ttl_s);
            let (passed, due) =
                (shortest(self.drift_ppm, passed_s), at.saturating_add(longest(self.drift_ppm, ttl_s)));
            (record.granted, record.renewed, record.due) = (at, at.saturating_sub(passed), due);
        }
    }

    /// All faults are healed.
    pub fn healed(&mut self, at: Nanos) {
        self.healed = Some(at);
        for record in self.leases.values_mut() {
            let whole = longest(self.drift_ppm, record.ttl_s);
            if record.last_keepalive.is_some_and(|last| last.saturating_add(LINGERING) > at) {
                record.due = record.due.max(at.saturating_add(whole));
            }
        }
    }

    /// A keepalive has arrived at a member.
    pub fn keepalive_received(&mut self, lease: i64, at: Nanos) {
        if let Some(record) = self.leases.get_mut(&lease) {
            record.open += 1;
            record.last_keepalive = Some(at);
        }
    }

    /// A keepalive that arrived at `called` returned at `at`. `answer`: the time to live, `Some(None)` if the
    /// lease does not exist, `None` if the outcome is unknown.
    pub fn keepalive_answered(
        &mut self,
        lease: i64,
        called: Nanos,
        at: Nanos,
        answer: Option<Option<i64>>,
    ) -> Verdict {
        let whole = self.leases.get(&lease).map_or(0, |record| longest(self.drift_ppm, record.ttl_s));
        if let Some(record) = self.leases.get_mut(&lease) {
            record.open = record.open.saturating_sub(1);
            record.due = record.due.max(at.saturating_add(whole));
            if let (Some(Some(_)), true) = (answer, record.granted <= called) {
                record.renewed = record.renewed.max(called);
            }
        }
        answer.map_or(Ok(()), |answer| self.check_answer(lease, called, at, answer))
    }

    /// A time-to-live request that arrived at `called` returned at `at`.
    pub fn time_to_live_answered(
        &self,
        lease: i64,
        called: Nanos,
        at: Nanos,
        answer: Option<(i64, i64)>,
    ) -> Verdict {
        self.check_answer(lease, called, at, answer.map(|(ttl_s, _)| ttl_s))?;
        match answer {
            Some((ttl_s, remaining_s)) if !(0..=ttl_s).contains(&remaining_s) => {
                Err(format!("lease {lease:x} has {remaining_s} s left of {ttl_s}, according to a response"))
            }
            _ => Ok(()),
        }
    }

    /// A lease in a response must have existed at some moment of the call. If the response says that it does
    /// not exist, it must have been absent at some moment.
    fn check_answer(&self, lease: i64, called: Nanos, at: Nanos, answer: Option<i64>) -> Verdict {
        let record = self.leases.get(&lease);
        match (answer, record) {
            (Some(_), None) if self.ended.get(&lease).is_none_or(|ended| *ended < called) => Err(format!(
                "according to a response at {}, lease {lease:x} exists, but the request arrived at {}, and \
                 the lease ended at {}",
                show(at),
                show(called),
                self.ended.get(&lease).map_or_else(|| "no time".into(), |ended| show(*ended))
            )),
            (Some(ttl_s), Some(record))
                if record.granted < called && u64::try_from(ttl_s) != Ok(record.ttl_s) =>
            {
                Err(format!(
                    "lease {lease:x} of {} s has a time to live of {ttl_s} s, according to a response",
                    record.ttl_s
                ))
            }
            (None, Some(record)) if record.granted < called => Err(format!(
                "according to a response at {}, lease {lease:x} does not exist, but the request arrived at \
                 {}, and the lease has existed since {}",
                show(at),
                show(called),
                show(record.granted)
            )),
            _ => Ok(()),
        }
    }

    /// Reports a lease that should have expired, with its id.
    pub fn overdue(&self, at: Nanos) -> Result<(), (i64, LeaseViolation)> {
        self.leases
            .iter()
            .try_for_each(|(id, record)| self.check_late(*id, record, at).map_err(|why| (*id, why)))
    }

    /// The number of existing leases.
    #[must_use]
    pub fn count(&self) -> usize {
        self.leases.len()
    }
}

/// The shortest true time in which some clock advances by the given number of seconds.
fn shortest(drift_ppm: u64, seconds: u64) -> Nanos {
    nanos(u128::from(seconds) * SECOND * MILLION / (MILLION + u128::from(drift_ppm)))
}

/// The longest true time in which some clock advances by the given number of seconds.
fn longest(drift_ppm: u64, seconds: u64) -> Nanos {
    nanos(u128::from(seconds) * SECOND * MILLION / (MILLION - u128::from(drift_ppm)))
}

fn nanos(value: u128) -> Nanos {
    Nanos::try_from(value).unwrap_or(Nanos::MAX)
}

fn show(at: Nanos) -> String {
    format!("{:.3} s", at as f64 / 1e9)
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Nanos = 1_000_000_000;

    fn oracle() -> LeaseOracle {
        LeaseOracle::new(100_000, 2 * S)
    }

    #[test]
    fn a_lease_expires_no_earlier_than_on_the_fastest_clock() {
        let mut early = oracle();
        early.granted(1, 11, S, S);
        assert!(early.expired(1, 11 * S - 1).is_err());
        let mut right = oracle();
        right.granted(1, 11, S, S);
        assert_eq!(right.expired(1, 11 * S), Ok(()));
    }

    #[test]
    fn only_an_acknowledged_keepalive_renews_a_lease() {
        let mut renewed = oracle();
        renewed.granted(1, 11, 0, 0);
        renewed.keepalive_received(1, 5 * S);
        assert_eq!(renewed.keepalive_answered(1, 5 * S, 6 * S, Some(Some(11))), Ok(()));
        assert!(renewed.expired(1, 15 * S - 1).is_err());
        let mut lost = oracle();
        lost.granted(1, 11, 0, 0);
        lost.keepalive_received(1, 5 * S);
        assert_eq!(lost.keepalive_answered(1, 5 * S, 6 * S, None), Ok(()));
        assert_eq!(lost.expired(1, 11 * S), Ok(()));
    }

    #[test]
    fn after_healing_a_lease_without_keepalives_expires_in_time() {
        let mut oracle = oracle();
        oracle.granted(1, 9, 0, 0);
        assert_eq!(oracle.overdue(100 * S), Ok(()), "late expiry does not count before healing");
        oracle.healed(S);
        assert_eq!(oracle.overdue(12 * S), Ok(()));
        assert!(oracle.overdue(12 * S + 1).is_err());
        oracle.promoted(8 * S);
        assert_eq!(oracle.overdue(20 * S), Ok(()), "a new leader starts with the full time to live");
        oracle.keepalive_received(1, 18 * S);
        assert_eq!(oracle.overdue(30 * S), Ok(()), "a keepalive has no response yet");
    }

    #[test]
    fn a_checkpoint_limits_a_lease_under_a_new_leader() {
        let mut oracle = oracle();
        oracle.granted(1, 900, 0, 0);
        oracle.leases.get_mut(&1).expect("granted").due = 0;
        oracle.checkpointed(1, Some(9));
        oracle.healed(0);
        oracle.promoted(10 * S);
        assert_eq!(oracle.overdue(22 * S), Ok(()));
        assert!(oracle.overdue(23 * S).is_err());
    }

    #[test]
    fn a_restarted_cluster_grants_at_least_the_time_of_the_last_checkpoint() {
        let restarted = |remaining_s| {
            let mut oracle = oracle();
            oracle.granted(1, 22, 0, 0);
            oracle.checkpointed(1, remaining_s);
            oracle.restarted(50 * S);
            oracle
        };
        assert!(restarted(None).expired(1, 70 * S - 1).is_err());
        assert_eq!(restarted(None).expired(1, 70 * S), Ok(()));
        assert!(restarted(Some(11)).expired(1, 60 * S - 1).is_err());
        assert_eq!(restarted(Some(11)).expired(1, 60 * S), Ok(()));
    }

    #[test]
    fn a_response_about_a_lease_must_be_true_during_its_call() {
        let mut oracle = oracle();
        assert!(oracle.keepalive_answered(1, S, 2 * S, Some(Some(9))).is_err(), "never granted");
        assert_eq!(oracle.keepalive_answered(1, S, 2 * S, Some(None)), Ok(()));
        oracle.granted(1, 9, 3 * S, 3 * S);
        assert!(
            oracle.keepalive_answered(1, 4 * S, 5 * S, Some(None)).is_err(),
            "the lease exists during the whole call"
        );
        assert!(oracle.time_to_live_answered(1, 4 * S, 5 * S, Some((9, 10))).is_err());
        assert!(oracle.time_to_live_answered(1, 4 * S, 5 * S, Some((8, 8))).is_err());
        assert_eq!(oracle.time_to_live_answered(1, 4 * S, 5 * S, Some((9, 9))), Ok(()));
        oracle.revoked(1, 6 * S);
        assert_eq!(
            oracle.keepalive_answered(1, 5 * S, 7 * S, Some(Some(9))),
            Ok(()),
            "the lease existed when the request arrived"
        );
        assert!(oracle.keepalive_answered(1, 6 * S + 1, 7 * S, Some(Some(9))).is_err());
        assert_eq!(oracle.keepalive_answered(1, 5 * S, 7 * S, Some(None)), Ok(()));
    }
}
