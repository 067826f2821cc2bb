//! Checks that the cluster serves during a standing cut and after the faults, and that members catch up.

use crate::clients::sessions::Sessions;
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::network::SlowLink;
use crate::engine::nodes::Timed;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::text::about;
use crate::faults::schedule::SlowReturn;
use crate::member::members::Members;
use crate::member::timer::HostTimer;
use crate::member::world::World;
use crate::recording::words;
use crate::setting::phase::Phase;
use quorate_checker::history::{OpId, Outcome, Refused};
use quorate_core::types::{LogIndex, Term};
use std::collections::{BTreeMap, BTreeSet};

/// A write must succeed, or a leader be elected, within this many election timeouts. Slow machines get more time, see
/// [`crate::setting::parameters::Parameters::patience`].
pub(crate) const TIMEOUTS_MAX: Nanos = 10;
/// The maximum number of new terms during a standing cut in which at least one member still reaches a quorum.
const TERMS_MAX: u64 = 5;
/// No cut lasts for this many elections. A restarted member has skipped these terms.
const SKIPPED_TERMS_MIN: u64 = 100;
/// Pause before a write is repeated that was rejected for lack of room.
const PROBE_PAUSE: Nanos = 100 * MILLISECOND;
/// A member with a slow link must catch up within this time, although clients continue to write.
const RETURN_MAX: Nanos = 60 * SECOND;
/// Longer than any run: the member stays down until the simulator starts it.
const FOREVER: Nanos = 1_000 * SECOND;
/// The minimum simulated duration of a run.
pub(crate) const RUN_MIN: Nanos = 60 * SECOND;
/// After every member has accepted a write, the term must stay the same for this many election timeouts.
pub(crate) const STEADY_TIMEOUTS: Nanos = 4;

/// State of the phases after the faults.
#[derive(Debug, Default)]
pub(crate) struct LivenessChecks {
    pub(crate) since: Option<Nanos>,
    pub(crate) term: Term,
    /// When a write that was sent during the standing cut succeeded for the first time.
    first_write: Option<Nanos>,
    /// Writes in flight, one for each member that has not accepted one since `alive_since`.
    probes: BTreeSet<OpId>,
    /// Members to which the write must be sent again.
    waiting: BTreeSet<usize>,
    pub(crate) converge_until: Nanos,
    /// The member that restarts once clients have stopped.
    pub(crate) late: Option<usize>,
    returning: Option<Returning>,
    patient: Option<Patient>,
}

/// The time has come to send a write to this member.
#[derive(Debug)]
pub(super) struct Probe {
    pub member: usize,
}

impl Timed for Probe {}

/// An ill member and the others. While the illness lasts, each healthy member must accept a write, and the ill member
/// must not keep the lead.
#[derive(Debug)]
struct Patient {
    member: usize,
    /// The healthy members, and whether each has accepted a write.
    healthy: BTreeMap<usize, bool>,
}

impl Patient {
    fn check(&self, world: &World) {
        let ill = self.member;
        if let Some((&member, _)) = self.healthy.iter().find(|(_, has_served)| !**has_served) {
            let text = about!([member, ill], "{member} accepts no write, although only {ill} is ill");
            world.verdict.report(Checker::Liveness, text);
        } else if world.members[ill].leads() {
            world.verdict.report(Checker::Liveness, about!([ill], "{ill} is ill, but keeps the lead"));
        }
    }
}

/// A member that catches up over a slow link.
#[derive(Debug)]
struct Returning {
    member: usize,
    until: Nanos,
    /// The commit index at the last check.
    committed: LogIndex,
}

impl LivenessChecks {
    /// Whether this member catches up over a slow link. Its clients may time out.
    fn is_returning(&self, member: usize) -> bool {
        self.returning.as_ref().is_some_and(|returning| returning.member == member)
    }

    pub fn on_write(&mut self, invoked: Nanos, now: Nanos) {
        if self.since.is_some_and(|since| invoked >= since) {
            self.first_write.get_or_insert(now);
        }
    }

    /// Begins the standing cut. Every running member gets a write, because any of them may reach a quorum.
    pub fn begin_cut(&mut self, world: &mut World, sessions: &mut Sessions) {
        let patience = world.parameters.patience(TIMEOUTS_MAX);

        self.since = Some(world.now);
        self.term = world.members.max_term();
        let ill = world.members.iter().position(|host| host.faults.illness.is_some());
        self.patient = ill.map(|member| Patient {
            member,
            healthy: world.members.healthy_besides(member).map(|other| (other, false)).collect(),
        });
        if let Some(patient) = &self.patient {
            // An earlier write could succeed before the illness has had its effect.
            patient.healthy.keys().for_each(|&member| world.after(patience, Probe { member }));
            return world.after(2 * patience, Phase::CutJudged);
        }
        for member in 0..world.members.len() {
            if world.members[member].process.is_some() {
                sessions.probe(world, member);
            }
        }
        world.after(patience, Phase::CutJudged);
    }

    /// From now on there must be a leader, and every running member must accept a write in time.
    pub fn require_service(&mut self, world: &mut World, sessions: &mut Sessions) {
        let led = world.members.alive().filter(|member| world.members[*member].leads()).count();
        if led == 0 && !is_handing_over(world) {
            let text =
                format!("no leader within {TIMEOUTS_MAX} election timeouts after all faults were healed");
            world.verdict.report(Checker::Liveness, text);
        }
        world.alive_since = Some(world.now);
        self.waiting = world.members.alive().collect();
        for member in self.waiting.clone() {
            self.on_probe(world, sessions, member);
        }
    }

    pub fn plan_stop(&mut self, world: &mut World, late_return: Option<usize>) {
        let stop = (world.now + SECOND).max(RUN_MIN.saturating_sub(3 * SECOND));
        let stop = self.plan_late_return(world, late_return, stop);
        world.at(stop, Phase::Stopping);
    }

    /// See [`crate::faults::schedule::Schedule::slow_return`].
    pub fn begin_slow_return(
        &mut self,
        world: &mut World,
        slow_return: Option<SlowReturn>,
        committed: LogIndex,
    ) -> bool {
        let Some(SlowReturn { member, state_ms, delay_ms }) = slow_return else {
            return false;
        };
        if !can_spare(&world.members, member) {
            return false;
        }
        world.fault_counters.fired(FaultClass::SlowReturn);
        // Clients write about twenty entries a second, half of them with a value. No member could catch up
        // over a slower link.
        let slowest = 10_000 + 25 * world.parameters.workload.value_bytes;
        let bytes_per_second = (world.members[member].store.bytes() * 1_000 / state_ms).max(slowest);
        let link = SlowLink { to: member, bytes_per_second, delay: delay_ms * MILLISECOND };
        world.network.slow = Some(link);
        let away = world.parameters.limits.absent_after.as_nanos() as Nanos + SECOND;
        let until = world.now + away + RETURN_MAX;
        self.returning = Some(Returning { member, until, committed });
        world.kill_after(member, 0, away);
        true
    }

    /// Whether the member has applied what was committed at the last check.
    pub fn has_returned(&mut self, world: &World, committed: LogIndex) -> bool {
        let returning = self.returning.as_mut().expect("only then");
        let goal = std::mem::replace(&mut returning.committed, committed);
        let (member, until) = (returning.member, returning.until);
        let applied = world.members[member].process.as_ref().map(|process| process.view.applied().index);
        if applied < Some(goal) && world.now > until {
            let applied = words::or_none(applied);
            let text = format!(
                "does not catch up over its slow link: it has applied {applied} of the entries through {goal}"
            );
            world.verdict.blame(Checker::Liveness, member, text);
        }
        applied >= Some(goal)
    }

    /// See [`crate::faults::schedule::Schedule::late_return`]. Returns the time at which clients stop.
    fn plan_late_return(&mut self, world: &mut World, member: Option<usize>, stop: Nanos) -> Nanos {
        let Some(member) = member.filter(|member| can_spare(&world.members, *member)) else {
            return stop;
        };
        world.fault_counters.fired(FaultClass::LateReturn);
        self.late = Some(member);
        let absent_after = world.parameters.limits.absent_after.as_nanos() as Nanos;
        let away =
            absent_after + Rng::new(world.outline.seed, Purpose::Snapshot, 0).between(SECOND / 2, 3 * SECOND);
        let (stop, incarnation) = (stop.max(world.now + away), world.members[member].incarnation);
        world.at(stop - away, HostTimer::Die { member, incarnation, down: FOREVER });
        stop
    }

    pub fn check_cut(&self, world: &World) {
        let (since, before) = (self.since.expect("it was cut"), self.term);
        if let Some(patient) = &self.patient {
            patient.check(world);
        }
        let reach = Self::best_reach(world);
        if reach * 2 <= world.members.current().len() {
            // Nothing is guaranteed if the live members have no quorum.
            return;
        }
        if self.first_write.is_none() {
            let text = format!(
                "cut since {:.3} s: one member reaches {reach}, but no write succeeded within \
                 {TIMEOUTS_MAX} election timeouts",
                since as f64 / 1e9
            );
            world.verdict.report(Checker::Liveness, text);
        }
        let grown = world.members.max_term().0.saturating_sub(before.0);
        if grown > TERMS_MAX && grown < SKIPPED_TERMS_MIN {
            let text = format!("the term grew by {grown} under a cut that leaves one member a quorum");
            world.verdict.report(Checker::Liveness, text);
        }
    }

    /// The number of live members that the best connected one reaches, itself included.
    fn best_reach(world: &World) -> usize {
        let alive: Vec<usize> = world.members.alive().collect();
        let reaches = |a: usize, b: usize| {
            a == b || (world.network.cut(a, b).is_none() && world.network.cut(b, a).is_none())
        };
        alive.iter().map(|a| alive.iter().filter(|b| reaches(*a, **b)).count()).max().unwrap_or(0)
    }

    pub fn on_probed(
        &mut self,
        world: &mut World,
        sessions: &mut Sessions,
        member: usize,
        op: OpId,
        outcome: &Outcome,
    ) {
        // As in etcd, a learner accepts no writes.
        let is_learner = matches!(outcome, Outcome::Refused(Refused::Other(why)) if why == "Learner");
        if world.phase == Phase::Cut && !is_learner && !matches!(outcome, Outcome::Ok { .. }) {
            // The write may have been rejected because there is no leader, so send it again.
            sessions.probe(world, member);
        }
        if let Some(has_served) = self.patient.as_mut().and_then(|patient| patient.healthy.get_mut(&member)) {
            *has_served |= matches!(outcome, Outcome::Ok { .. });
        }
        if !self.probes.remove(&op) {
            return;
        }
        match outcome {
            Outcome::Ok { .. } => {}
            // A full store stays full until an operator makes room, so this rejection is correct.
            Outcome::Refused(Refused::Other(why)) if why == "NoSpace" || is_learner => {}
            Outcome::Refused(Refused::Other(why))
                if why.starts_with("TooManyRequests")
                    || why == "Diverged"
                    // Some calls require a leader, and so do not wait for the successor.
                    || (why == "etcdserver: no leader" && is_handing_over(world)) =>
            {
                self.waiting.insert(member);
                world.after(PROBE_PAUSE, Probe { member });
            }
            // A member with a diverged state drops its pending requests.
            Outcome::Unknown if world.members.damage.last_divergence.is_some() => {
                self.waiting.insert(member);
                world.after(PROBE_PAUSE, Probe { member });
            }
            Outcome::Refused(_) | Outcome::Unknown => {
                let text = format!("rejects a write, although all faults are healed: {outcome}");
                world.verdict.blame(Checker::Liveness, member, text);
            }
        }
        if self.probes.is_empty() && self.waiting.is_empty() {
            world.after(0, Phase::Accepted);
        }
    }

    /// Sends a write to a member. Reports a violation if the member has not accepted one in time.
    pub fn on_probe(&mut self, world: &mut World, sessions: &mut Sessions, member: usize) {
        let Some(since) = world.alive_since else {
            // The end of the illness judges this write.
            sessions.probe(world, member);
            return;
        };
        if world.now > since + world.parameters.patience(TIMEOUTS_MAX) {
            let text = format!(
                "has rejected every write for {TIMEOUTS_MAX} election timeouts, although \
                 all faults are healed"
            );
            return world.verdict.blame(Checker::Liveness, member, text);
        }
        self.waiting.remove(&member);
        let op = sessions.probe(world, member);
        self.probes.insert(op);
    }

    /// A request without a response is a violation if it was sent after all faults were healed.
    pub fn check_silence(&self, world: &World, op: OpId, member: usize, invoked: Nanos) {
        if world.members.is_member(member)
            && !self.is_returning(member)
            && world.alive_since.is_some_and(|alive_since| invoked >= alive_since)
        {
            let text = about!(
                [member, op],
                "operation {op}, sent to {member} at {:.3} s, was not answered, although all \
                 faults are healed",
                invoked as f64 / 1e9
            );
            world.verdict.report(Checker::Liveness, text);
        }
    }
}

/// A hand-over to a member with a higher priority leaves the cluster without a leader for a moment.
fn is_handing_over(world: &World) -> bool {
    world.yielded.is_some_and(|at| world.now < at + world.parameters.patience(1))
}

/// Needs three voters: if one of two voters is down, the other has no quorum.
fn can_spare(members: &Members, member: usize) -> bool {
    let all_run = members.alive().count() >= members.current().len();
    all_run && members.voters().len() >= 3 && members.is_member(member)
}
