//! Latency as a property. At the end of some runs, the simulator measures the idle cluster:
//!
//! 1. With a fixed delay of the network and of every sync, a write at the leader costs one round trip and one
//!    sync. The slack is smaller than a sync, so one more sync or round trip is a violation.
//! 2. A leader that is killed is replaced within half an election timeout, because its connections close.
//!
//! A single attempt may be slow for a good reason, such as a new segment or a split vote. So one of
//! [`ATTEMPTS_MAX`] attempts must be fast enough.

use crate::clients::sessions::Sessions;
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::situations::Situation;
use crate::member::world::World;
use crate::setting::phase::Phase;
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
    /// A measured write waits for its response.
    Write { op: OpId, sent: Nanos, attempt: u32 },
    /// The pause after a slow write.
    Pause { attempt: u32 },
    /// The leader was killed. `is_fast`: its successor was elected in time.
    Failover { killed: Nanos, attempt: u32, is_fast: bool },
    /// Nothing is left to measure.
    Done,
}

impl Measurement {
    /// Returns false if the run has no measurement, or has had it.
    pub fn begin(&mut self, world: &mut World, sessions: &mut Sessions) -> bool {
        let is_due = world.outline.measures_latency && matches!(*self, Self::Due);
        if is_due {
            world.phase = Phase::Measuring;
            self.measure_write(world, sessions, 1);
        }
        is_due
    }

    fn measure_write(&mut self, world: &mut World, sessions: &mut Sessions, attempt: u32) {
        let Some(leader) = world.members.leader() else { return self.end(world) };
        world.network.added_delay = ONE_WAY;
        world.added_sync_delay = SYNC;
        *self = Self::Write { op: sessions.probe(world, leader), sent: world.now, attempt };
    }

    pub fn on_write(&mut self, world: &mut World, answered: OpId, outcome: &Outcome) {
        let Self::Write { op, sent, attempt } = *self else { return };
        let took = world.now - sent;
        if answered != op {
            return;
        }
        world.network.added_delay = 0;
        world.added_sync_delay = 0;
        world.log(|| format!("measured: a write takes {} ms", took / MILLISECOND));
        // A full store rejects the write.
        if took <= WRITE_MAX || !matches!(outcome, Outcome::Ok { .. }) {
            return self.measure_failover(world, 1);
        }
        if attempt < ATTEMPTS_MAX {
            world.fault_counters.reached(Situation::SlowMeasuredWrite);
            *self = Self::Pause { attempt };
            return world.after(WRITE_PAUSE, Phase::Measuring);
        }
        let [took, round_trip, sync] = [took, 2 * ONE_WAY, SYNC].map(|time| time / MILLISECOND);
        let text = format!(
            "{ATTEMPTS_MAX} writes at an idle leader were too slow; the last took {took} ms, with round \
             trips of {round_trip} ms and syncs of {sync} ms"
        );
        world.verdict.report(Checker::Latency, text);
        self.end(world);
    }

    fn measure_failover(&mut self, world: &mut World, attempt: u32) {
        let voters = world.members.voters();
        let may_lead = |voter: &usize| world.members[*voter].is_intact();
        let can_spare_one = voters.len() >= 3 && voters.iter().all(may_lead);
        let Some(leader) = world.members.leader().filter(|_| can_spare_one) else {
            return self.end(world);
        };
        *self = Self::Failover { killed: world.now, attempt, is_fast: false };
        world.kill_after(leader, 0, DOWN);
        world.after(KILL_PAUSE, Phase::Measuring);
    }

    pub fn on_elected(&mut self, world: &World) {
        if let Self::Failover { killed, is_fast, .. } = self {
            let took = world.now - *killed;
            world.log(|| format!("measured: a new leader after {} ms", took / MILLISECOND));
            *is_fast |= took <= world.parameters.election / 2;
        }
    }

    /// The pause after a write or a kill is over.
    pub fn resume(&mut self, world: &mut World, sessions: &mut Sessions) {
        let attempt = match *self {
            Self::Pause { attempt } => {
                return self.measure_write(world, sessions, attempt + 1);
            }
            Self::Failover { attempt, is_fast: false, .. } => attempt,
            _ => return self.end(world),
        };
        if attempt < ATTEMPTS_MAX {
            return self.measure_failover(world, attempt + 1);
        }
        let text =
            format!("none of {ATTEMPTS_MAX} killed leaders was replaced within half an election timeout");
        world.verdict.report(Checker::Latency, text);
        self.end(world);
    }

    fn end(&mut self, world: &mut World) {
        *self = Self::Done;
        world.after(0, Phase::Stopping);
    }
}
