//! Latency as a property. At the end of some runs, the simulator measures the idle cluster:
//!
//! 1. With a fixed delay of the network and of every sync, a write at the leader costs one round trip and one
//!    sync. The slack is smaller than a sync, so one more sync or round trip is a violation.
//! 2. A leader that is killed is replaced within half an election timeout, because its connections close.
//!
//! A single attempt may be slow for a good reason, such as a new segment or a split vote. So one of
//! [`ATTEMPTS_MAX`] attempts must be fast enough.

use crate::checks::invariants::Checker;
use crate::checks::situations::Situation;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase};
use crate::engine::world::World;
use quorate_checker::history::{OpId, Outcome};

const ONE_WAY: Nanos = 25 * MILLISECOND;
const SYNC: Nanos = 25 * MILLISECOND;
/// For the usual random delays of clients, network, disk and threads.
const SLACK: Nanos = 22 * MILLISECOND;
const WRITE_MAX: Nanos = 2 * ONE_WAY + SYNC + SLACK;
const ATTEMPTS_MAX: u32 = 8;
/// The pause between two writes. At its next heartbeat, a member records the sync of the first write, and the
/// second write must not wait for this record.
const WRITE_PAUSE: Nanos = 500 * MILLISECOND;
/// How long a killed leader is down.
const DOWN: Nanos = SECOND;
/// The pause between two kills, in which a new leader is elected and the old one returns.
const KILL_PAUSE: Nanos = 4 * SECOND;

/// The progress of the measurement.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Measurement {
    #[default]
    Due,
    Write {
        op: OpId,
        sent: Nanos,
        attempt: u32,
    },
    /// The pause after a slow write.
    Pause {
        attempt: u32,
    },
    Failover {
        killed: Nanos,
        attempt: u32,
        is_fast: bool,
    },
    Done,
}

impl Measurement {
    /// The time that the network adds to every message.
    pub(crate) const fn network_delay(self) -> Nanos {
        if matches!(self, Self::Write { .. }) { ONE_WAY } else { 0 }
    }

    /// The time that the disk adds to every sync.
    pub(crate) const fn sync_delay(self) -> Nanos {
        if matches!(self, Self::Write { .. }) { SYNC } else { 0 }
    }
}

impl World {
    /// Returns false if the run has no measurement, or has had it.
    pub(crate) fn begin_measurement(&mut self) -> bool {
        let is_due = self.schedule.measures_latency && matches!(self.measurement, Measurement::Due);
        if is_due {
            self.phase = Phase::Measuring;
            self.measure_write(1);
        }
        is_due
    }

    fn measure_write(&mut self, attempt: u32) {
        let Some(leader) = self.members.leader() else { return self.end_measurement() };
        self.measurement = Measurement::Write { op: self.probe(leader), sent: self.now, attempt };
    }

    pub(crate) fn on_measured_write(&mut self, answered: OpId, outcome: &Outcome) {
        let Measurement::Write { op, sent, attempt } = self.measurement else { return };
        let took = self.now - sent;
        if answered != op {
            return;
        }
        self.trace.log(self.now, || format!("measured: a write takes {} ms", took / MILLISECOND));
        // A full store rejects the write.
        if took <= WRITE_MAX || !matches!(outcome, Outcome::Ok { .. }) {
            return self.measure_failover(1);
        }
        if attempt < ATTEMPTS_MAX {
            self.fault_counters.reached(Situation::SlowMeasuredWrite);
            self.measurement = Measurement::Pause { attempt };
            return self.after(WRITE_PAUSE, Event::Phase(Phase::Measuring));
        }
        self.checks.report(Checker::Latency, || {
            let [took, round_trip, sync] = [took, 2 * ONE_WAY, SYNC].map(|time| time / MILLISECOND);
            format!(
                "{ATTEMPTS_MAX} writes at an idle leader were too slow; the last took {took} ms, with round \
                 trips of {round_trip} ms and syncs of {sync} ms"
            )
        });
        self.end_measurement();
    }

    fn measure_failover(&mut self, attempt: u32) {
        let voters = self.members.voters();
        let may_lead = |voter: &usize| self.members[*voter].is_intact();
        let can_spare_one = voters.len() >= 3 && voters.iter().all(may_lead);
        let Some(leader) = self.members.leader().filter(|_| can_spare_one) else {
            return self.end_measurement();
        };
        self.measurement = Measurement::Failover { killed: self.now, attempt, is_fast: false };
        self.kill(leader, Some(DOWN));
        self.after(KILL_PAUSE, Event::Phase(Phase::Measuring));
    }

    pub(crate) fn on_measured_election(&mut self) {
        if let Measurement::Failover { killed, is_fast, .. } = &mut self.measurement {
            let took = self.now - *killed;
            self.trace.log(self.now, || format!("measured: a new leader after {} ms", took / MILLISECOND));
            *is_fast |= took <= self.parameters.election / 2;
        }
    }

    /// The pause after a write or a kill is over.
    pub(crate) fn continue_measurement(&mut self) {
        let attempt = match self.measurement {
            Measurement::Pause { attempt } => return self.measure_write(attempt + 1),
            Measurement::Failover { attempt, is_fast: false, .. } => attempt,
            _ => return self.end_measurement(),
        };
        if attempt < ATTEMPTS_MAX {
            return self.measure_failover(attempt + 1);
        }
        self.checks.report(Checker::Latency, || {
            format!("none of {ATTEMPTS_MAX} killed leaders was replaced within half an election timeout")
        });
        self.end_measurement();
    }

    fn end_measurement(&mut self) {
        self.measurement = Measurement::Done;
        self.after(0, Event::Phase(Phase::Stopping));
    }
}
