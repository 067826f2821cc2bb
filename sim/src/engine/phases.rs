//! The phases after the faults. Some runs first keep a network partition in place: the *standing cut*. Then
//! all faults are healed, and the simulator checks that the cluster is available and that its members agree.

use crate::checks::invariants::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase};
use crate::engine::network::SlowLink;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::world::World;
use crate::faults::schedule::{FaultClass, SlowReturn};
use quorate_checker::history::{OpId, Outcome, Refused};
use quorate_core::types::{LogIndex, Revision, Term};
use std::collections::BTreeSet;

/// A write must succeed, or a leader be elected, within this many election timeouts.
const TIMEOUTS_MAX: Nanos = 10;
/// The maximum number of new terms during a standing cut in which at least one member still reaches a quorum.
const TERMS_MAX: u64 = 5;
/// After every member has accepted a write, the term must stay the same for this many election timeouts.
const STEADY_TIMEOUTS: Nanos = 4;
/// Pause before a write is repeated that was rejected for lack of room.
const PROBE_PAUSE: Nanos = 100 * MILLISECOND;
/// Wait after the last lease has expired: by then the last v2 node with a time to live has expired, too.
const QUIET: Nanos = 5 * SECOND;
/// A member with a slow link must catch up within this time, although clients continue to write.
const RETURN_MAX: Nanos = 60 * SECOND;
const RETURN_CHECK_PAUSE: Nanos = SECOND;
/// Longer than any run: the member stays down until the simulator starts it.
const FOREVER: Nanos = 1_000 * SECOND;
/// The id of the standing cut among the disturbances.
const CUT: u64 = u64::MAX;
/// The minimum simulated duration of a run.
const RUN_MIN: Nanos = 60 * SECOND;

/// State of the phases after the faults.
#[derive(Debug, Default)]
pub(crate) struct RecoveryState {
    since: Option<Nanos>,
    term: Term,
    /// When a write that was sent during the standing cut succeeded for the first time.
    first_write: Option<Nanos>,
    /// Requests sent after this moment must be answered.
    pub(crate) alive_since: Option<Nanos>,
    /// Writes in flight, one for each member that has not accepted one since `alive_since`.
    probes: BTreeSet<OpId>,
    /// Members to which the write must be sent again.
    waiting: BTreeSet<usize>,
    converge_until: Nanos,
    /// The member that restarts once clients have stopped.
    late: Option<usize>,
    returning: Option<Returning>,
}

/// A member that catches up over a slow link.
#[derive(Debug)]
struct Returning {
    member: usize,
    until: Nanos,
    /// The commit index at the last check.
    committed: LogIndex,
}

impl RecoveryState {
    /// Whether this member catches up over a slow link. Its clients may time out.
    pub(crate) fn is_returning(&self, member: usize) -> bool {
        self.returning.as_ref().is_some_and(|returning| returning.member == member)
    }

    pub(crate) fn on_write(&mut self, invoked: Nanos, now: Nanos) {
        if self.since.is_some_and(|since| invoked >= since) {
            self.first_write.get_or_insert(now);
        }
    }
}

impl World {
    pub(crate) fn on_phase(&mut self, phase: Phase) {
        self.phase = phase;
        self.trace.record(|recording| recording.add_phase(self.now, phase, &self.schedule));
        let timeout = self.parameters.election;
        match phase {
            Phase::Chaos => {}
            Phase::Calm => {
                self.heal();
                for client in &self.clients {
                    client.port.mailbox.borrow_mut().ends_watches = false;
                }
                let next = if self.schedule.standing_cut.is_some() { Phase::Cut } else { Phase::Healed };
                let delay = if next == Phase::Cut { 4 * timeout + SECOND } else { 0 };
                self.after(delay, Event::Phase(next));
            }
            Phase::Cut => self.begin_cut(),
            Phase::CutJudged => {
                self.check_cut();
                self.after(timeout, Event::Phase(Phase::Healed));
            }
            Phase::Healed => {
                if self.recovery.since.take().is_some() {
                    self.heal();
                }
                self.after(TIMEOUTS_MAX * timeout, Event::Phase(Phase::Alive));
            }
            Phase::Alive => self.require_service(),
            Phase::Accepted => {
                self.recovery.term = self.members.max_term();
                self.after(STEADY_TIMEOUTS * timeout, Event::Phase(Phase::Steady));
            }
            Phase::Steady => self.check_steady(),
            Phase::Returning => {
                if self.has_returned() {
                    self.network.slow_down(None);
                    self.plan_stop();
                } else {
                    self.after(RETURN_CHECK_PAUSE, Event::Phase(Phase::Returning));
                }
            }
            Phase::Stopping => {
                for client in &self.clients {
                    client.port.mailbox.borrow_mut().stopping = true;
                }
                self.recovery.converge_until = self.now + TIMEOUTS_MAX * timeout + self.parameters.max_wait;
                self.after(SECOND, Event::Phase(Phase::Converging));
            }
            Phase::Converging => self.converge(),
            Phase::Measuring => self.continue_measurement(),
            Phase::Maintaining => self.maintain(),
            Phase::Judged if self.difference().is_some() => {
                // Auto-compaction has changed the leader's state in the meantime.
                self.recovery.converge_until = self.now + TIMEOUTS_MAX * timeout;
                self.after(0, Event::Phase(Phase::Converging));
            }
            Phase::Judged => self.done = true,
        }
    }

    /// Begins the standing cut. Every running member gets a write, because any of them may reach a quorum.
    fn begin_cut(&mut self) {
        let timeout = self.parameters.election;
        let fault = self.schedule.standing_cut.clone().expect("only then is there such a phase");
        self.fault_counters.fired(fault.class());
        self.disturb(CUT, &fault);
        self.recovery.since = Some(self.now);
        self.recovery.term = self.members.max_term();
        for member in 0..self.members.len() {
            if self.members[member].process.is_some() {
                self.probe(member);
            }
        }
        self.after(TIMEOUTS_MAX * timeout, Event::Phase(Phase::CutJudged));
    }

    /// From now on there must be a leader, and every running member must accept a write in time.
    fn require_service(&mut self) {
        let led = self.members.alive().filter(|member| self.members[*member].leads()).count();
        if led == 0 {
            self.checks.report(Checker::Liveness, || {
                format!("no leader within {TIMEOUTS_MAX} election timeouts after all faults were healed")
            });
        }
        self.recovery.alive_since = Some(self.now);
        self.leases.oracle.healed(self.now);
        self.recovery.waiting = self.members.alive().collect();
        for member in self.recovery.waiting.clone() {
            self.on_probe(member);
        }
    }

    /// The term must not have changed. Then a member catches up over a slow link, or clients stop.
    fn check_steady(&mut self) {
        for member in self.members.alive().collect::<Vec<_>>() {
            self.check_could_start(member);
        }
        let (before, after) = (self.recovery.term, self.members.max_term());
        if before != after && !self.has_diverged_recently() {
            self.checks.report(Checker::Liveness, || {
                format!(
                    "all members serve, but within {STEADY_TIMEOUTS} election timeouts term {before} \
                     became {after}"
                )
            });
        }
        if self.begin_slow_return() {
            self.after(RETURN_CHECK_PAUSE, Event::Phase(Phase::Returning));
        } else {
            self.move_without_announcement();
            self.plan_stop();
        }
    }

    /// A leader with a diverged state steps down, which changes the term.
    pub(crate) fn has_diverged_recently(&self) -> bool {
        let recently = 2 * STEADY_TIMEOUTS * self.parameters.election;
        self.memory_rot.last_divergence.is_some_and(|at| at + recently > self.now)
    }

    /// Waits until all leases have expired and all members agree.
    fn converge(&mut self) {
        let timeout = self.parameters.election;
        self.check_retention();
        // Leases still expire by themselves, so the members keep changing.
        if self.leases.oracle.count() > 0 {
            self.check_leases();
            self.recovery.converge_until = self.now + TIMEOUTS_MAX * timeout + self.parameters.max_wait;
            return self.after(200 * MILLISECOND, Event::Phase(Phase::Converging));
        }
        if let Some(member) = self.recovery.late.take() {
            self.restart_after(member, QUIET);
            self.recovery.converge_until =
                self.now + QUIET + TIMEOUTS_MAX * timeout + self.parameters.max_wait;
            return self.after(QUIET + SECOND, Event::Phase(Phase::Converging));
        }
        let Some(difference) = self.difference() else {
            if self.begin_measurement() || self.begin_maintenance() {
                return;
            }
            let at = (self.now + 2 * SECOND).max(RUN_MIN);
            return self.at(at, Event::Phase(Phase::Judged));
        };
        if self.now < self.recovery.converge_until {
            self.after(200 * MILLISECOND, Event::Phase(Phase::Converging));
        } else {
            self.checks.report(Checker::Liveness, || {
                format!("all faults are healed and clients have stopped, but {difference}")
            });
        }
    }

    fn plan_stop(&mut self) {
        let stop = (self.now + SECOND).max(RUN_MIN.saturating_sub(3 * SECOND));
        let stop = self.plan_late_return(stop);
        self.at(stop, Event::Phase(Phase::Stopping));
    }

    /// See [`crate::faults::schedule::Schedule::slow_return`].
    fn begin_slow_return(&mut self) -> bool {
        let Some(SlowReturn { member, state_ms, delay_ms }) = self.schedule.slow_return else { return false };
        let all_run =
            self.members.alive().count() >= self.members.current().len() && self.members.voters().len() >= 3;
        if !all_run || !self.members.is_member(member) {
            return false;
        }
        self.fault_counters.fired(FaultClass::SlowReturn);
        // Clients write about twenty entries a second, half of them with a value. No member could catch up
        // over a slower link.
        let slowest = 10_000 + 25 * self.parameters.workload.value_bytes;
        let bytes_per_second = (self.members[member].store.bytes() * 1_000 / state_ms).max(slowest);
        self.network.slow_down(Some(SlowLink {
            to: member,
            bytes_per_second,
            delay: delay_ms * MILLISECOND,
        }));
        let away = self.parameters.limits.absent_after.as_nanos() as Nanos + SECOND;
        self.recovery.returning = Some(Returning {
            member,
            until: self.now + away + RETURN_MAX,
            committed: self.checks.committed(),
        });
        self.kill(member, Some(away));
        true
    }

    /// Whether the member has applied what was committed at the last check.
    fn has_returned(&mut self) -> bool {
        let committed = self.checks.committed();
        let returning = self.recovery.returning.as_mut().expect("only then");
        let goal = std::mem::replace(&mut returning.committed, committed);
        let (member, until) = (returning.member, returning.until);
        let applied = self.members[member].process.as_ref().map(|process| process.view.applied().index);
        if applied < Some(goal) && self.now > until {
            self.checks.report(Checker::Liveness, || {
                format!(
                    "member {member} with its slow link does not catch up: it has applied {applied:?} of \
                     {goal}"
                )
            });
        }
        applied >= Some(goal)
    }

    /// See [`crate::faults::schedule::Schedule::late_return`]. Returns the time at which clients stop.
    fn plan_late_return(&mut self, stop: Nanos) -> Nanos {
        // Needs three voters: if one of two voters is down, the other has no quorum.
        let all_run =
            self.members.alive().count() >= self.members.current().len() && self.members.voters().len() >= 3;
        let Some(member) =
            self.schedule.late_return.filter(|member| all_run && self.members.is_member(*member))
        else {
            return stop;
        };
        self.fault_counters.fired(FaultClass::LateReturn);
        self.recovery.late = Some(member);
        let absent_after = self.parameters.limits.absent_after.as_nanos() as Nanos;
        let away =
            absent_after + Rng::new(self.schedule.seed, Purpose::Snapshot, 0).between(SECOND / 2, 3 * SECOND);
        let (stop, incarnation) = (stop.max(self.now + away), self.members[member].incarnation);
        self.at(stop - away, Event::Die { member, incarnation, down: FOREVER });
        stop
    }

    fn check_cut(&mut self) {
        let (since, before) = (self.recovery.since.expect("it was cut"), self.recovery.term);
        let reach = self.best_reach();
        if reach * 2 <= self.members.current().len() {
            // Nothing is guaranteed if the live members have no quorum.
            return;
        }
        if self.recovery.first_write.is_none() {
            self.checks.report(Checker::Liveness, || {
                format!(
                    "cut since {:.3} s: one member reaches {reach}, but no write succeeded within \
                     {TIMEOUTS_MAX} election timeouts",
                    since as f64 / 1e9
                )
            });
        }
        let grown = self.members.max_term().0.saturating_sub(before.0);
        if grown > TERMS_MAX {
            self.checks.report(Checker::Liveness, || {
                format!("the term grew by {grown} under a cut that leaves one member a quorum")
            });
        }
    }

    /// The number of live members that the best connected one reaches, itself included.
    fn best_reach(&self) -> usize {
        let alive: Vec<usize> = self.members.alive().collect();
        let reaches = |a: usize, b: usize| {
            a == b || (self.network.cut(a, b).is_none() && self.network.cut(b, a).is_none())
        };
        alive.iter().map(|a| alive.iter().filter(|b| reaches(*a, **b)).count()).max().unwrap_or(0)
    }

    pub(crate) fn on_probed(&mut self, op: OpId, outcome: &Outcome) {
        self.on_measured_write(op, outcome);
        let member =
            usize::try_from(op / 1_000_000).expect("small") - crate::clients::sessions::PROBES as usize;
        if self.phase == Phase::Cut && !matches!(outcome, Outcome::Ok { .. }) {
            // The write may have been rejected because there is no leader, so send it again.
            self.probe(member);
        }
        if !self.recovery.probes.remove(&op) {
            return;
        }
        match outcome {
            Outcome::Ok { .. } => {}
            // A full store stays full until an operator makes room, so this rejection is correct.
            Outcome::Refused(Refused::Other(why)) if why == "NoSpace" => {}
            Outcome::Refused(Refused::Other(why))
                if why.starts_with("TooManyRequests") || why == "Diverged" =>
            {
                self.recovery.waiting.insert(member);
                self.after(PROBE_PAUSE, Event::Probe { member });
            }
            // A member with a diverged state drops its pending requests.
            Outcome::Unknown if self.memory_rot.last_divergence.is_some() => {
                self.recovery.waiting.insert(member);
                self.after(PROBE_PAUSE, Event::Probe { member });
            }
            Outcome::Refused(_) | Outcome::Unknown => {
                self.checks.report(Checker::Liveness, || {
                    format!("member {member} rejects a write, although all faults are healed: {outcome:?}")
                });
            }
        }
        if self.recovery.probes.is_empty() && self.recovery.waiting.is_empty() {
            self.after(0, Event::Phase(Phase::Accepted));
        }
    }

    /// Sends a write to a member. Reports a violation if the member has not accepted one in time.
    pub(crate) fn on_probe(&mut self, member: usize) {
        let since = self.recovery.alive_since.expect("only then");
        if self.now > since + TIMEOUTS_MAX * self.parameters.election {
            let text = || {
                format!(
                    "member {member} has rejected every write for {TIMEOUTS_MAX} election timeouts, although \
                     all faults are healed"
                )
            };
            return self.checks.report(Checker::Liveness, text);
        }
        self.recovery.waiting.remove(&member);
        let op = self.probe(member);
        self.recovery.probes.insert(op);
    }

    /// Why the members do not agree yet; `None` if they do.
    fn difference(&self) -> Option<String> {
        if let Some((op, operation)) = self.sessions.ops.first_key_value() {
            return Some(format!("operation {op} at member {} is not answered", operation.member));
        }
        if let Some((key, member)) = self.waiting_client() {
            return Some(format!(
                "the client with queue key {key:?} still waits for its lock at member {member}"
            ));
        }
        let committed = self.checks.committed();
        for member in self.members.alive() {
            let process = self.members.process(member);
            let (status, applied) = (process.log.status(), process.view.applied().index);
            if applied != committed || status.committed != committed {
                return Some(format!(
                    "member {member} has committed {} and applied {applied} of {committed}",
                    status.committed
                ));
            }
            if let Some((local_id, _)) = process.pending.iter().find(|(_, pending)| !pending.cancelled) {
                return Some(format!("member {member} has not answered its request {local_id}"));
            }
        }
        let is_down = |member: &usize| self.members[*member].process.is_none() && !self.members[*member].lost;
        if let Some(member) =
            self.members.current().into_iter().find(is_down).filter(|_| self.schedule.reconfigures())
        {
            return Some(format!("member {member} does not run"));
        }
        if self.members.alive().count() * 2 <= self.members.current().len() {
            return Some("most members are down".into());
        }
        self.unfinished_upgrade()
            .or_else(|| self.stuck_compaction())
            .or_else(|| self.diverged_member())
            .or_else(|| self.overdue_sync())
            .or_else(|| self.missing_alarm())
    }

    /// Once all members run the same release, the cluster must use everything that this release supports.
    fn unfinished_upgrade(&self) -> Option<String> {
        let members = self.members.current();
        let supported = members.iter().map(|member| self.feature_level(*member)).min()?;
        let lags = |member: usize| {
            let process = self.members[member].process.as_ref();
            process.is_some_and(|process| process.view.feature_levels().cluster() < supported)
        };
        let all_run = members.iter().all(|member| self.members[*member].process.is_some());
        let member = members.iter().copied().find(|member| lags(*member)).filter(|_| all_run)?;
        Some(format!("all members support feature level {supported}, but member {member} does not use it"))
    }

    /// At the end of a run, all members must have equal states.
    pub(crate) fn check_final_states(&mut self) -> Option<(Checker, String)> {
        if self.phase != Phase::Judged {
            // The run ended because only an operator could repair the cluster.
            return None;
        }
        if let Err(text) = self.check_membership_changes()
            && let Some(found) = self.unless_ignored(Checker::Membership, text)
        {
            return Some(found);
        }
        if let Some(text) = self.running_left_behind()
            && let Some(found) = self.unless_ignored(Checker::Membership, text)
        {
            return Some(found);
        }
        let mut first: Option<(usize, u128, u32)> = None;
        for member in self.members.alive() {
            let process = self.members.process(member);
            if self.is_comparable(member) {
                process.state.check();
            }
            let view = &process.view;
            let hash = match view.hash_kv(Revision(0)) {
                Ok(hash) => hash.hash,
                Err(error) => {
                    return self.unless_ignored(
                        Checker::Digests,
                        format!("member {member} cannot hash its state: {error:?}"),
                    );
                }
            };
            let seen = (member, view.digest(), hash);
            let (other, digest, known) = *first.get_or_insert(seen);
            if (digest, known) != (seen.1, seen.2)
                && let Some(found) = self.unless_ignored(
                    Checker::Digests,
                    format!(
                        "members {other} and {member} end in different states: digests {digest:032x} and \
                     {:032x}, hashes {known:08x} and {:08x}",
                        seen.1, seen.2
                    ),
                )
            {
                return Some(found);
            }
        }
        None
    }

    fn unless_ignored(&self, checker: Checker, text: String) -> Option<(Checker, String)> {
        (self.ignored != Some(checker)).then_some((checker, text))
    }
}
