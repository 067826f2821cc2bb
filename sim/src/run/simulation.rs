//! Runs one world to its end: passes each timer to the part of the simulator that has planned it.

use crate::checks::Checks;
use crate::checks::history::{Recorded, witness};
use crate::checks::v2::recorded;
use crate::clients::frontend::Clients;
use crate::clients::timer::ClientTimer;
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::counters::{FaultClass, FaultCounters};
use crate::engine::hash::Hash128;
use crate::engine::nodes::Timed;
use crate::engine::tasks;
use crate::engine::text::Text;
use crate::engine::verdict::{Verdict, Violation};
use crate::faults::Fault;
use crate::faults::operator::Operator;
use crate::faults::scene::{Faults, Step};
use crate::faults::schedule::{DRIFT_PPM_MIN, Schedule};
use crate::member::hosts::Hosts;
use crate::member::timer::HostTimer;
use crate::member::world::World;
use crate::recording::trace::SharedTraceLog;
use crate::run::liveness::Probe;
use crate::run::recovery::Remains;
use crate::run::rooms::Rooms;
use crate::run::{observer, phases};
use crate::setting::outline::{SCALE, Stories};
use crate::setting::phase::Phase;
use quorate_checker::history::Record;
use quorate_core::types::LogIndex;
use std::any::Any;
use std::cell::RefCell;
use std::hash::Hash;
use std::ops::ControlFlow;
use std::rc::Rc;
use tokio::sync::oneshot;

/// A run that has not ended by then is stuck. On slow machines, each of its phases takes longer.
const WORLD_END: Nanos = 240 * SECOND;
const WORLD_END_WRITES: Nanos = 80;
/// More events than this in one millisecond mean an endless loop.
const EVENTS_AT_ONCE_MAX: u64 = 200_000;

pub(crate) struct Simulation {
    pub world: World,
    pub rooms: Rooms,
    pub schedule: Schedule,
    /// The time at which the quorum is lost, and the copies of the surviving data.
    loss: Nanos,
    remains: Option<Box<Remains>>,

    events: u64,
    events_at_once: u64,
}

/// The outcome of a run.
#[derive(Debug, Default)]
pub struct Outcomes {
    pub violation: Option<Violation>,
    /// Why the run has ended without its final checks.
    pub early_end: Option<&'static str>,
    pub hash: Hash128,
    pub operations: u64,
    pub completed: u64,
    pub elections: u64,
    pub events: u64,
    pub simulated: Nanos,
    pub fault_counters: FaultCounters,
    /// The records that are checked at the end of the run.
    pub recorded: Recorded,
    /// The records from after the recovery.
    pub recorded_after: Option<Recorded>,
}

impl Outcomes {
    /// Adds the outcome of a further world, which has begun at this time.
    pub(super) fn add(&mut self, next: Self, begun: Nanos) -> Recorded {
        self.violation = self.violation.take().or(next.violation);
        self.early_end = self.early_end.or(next.early_end);
        self.hash.mix_hash(next.hash);
        self.operations += next.operations;
        self.completed += next.completed;
        self.elections += next.elections;
        self.events += next.events;
        self.simulated += next.simulated - begun;
        self.fault_counters.add(&next.fault_counters);
        next.recorded
    }

    /// If the quorum was lost, runs the recovery and the new cluster.
    pub async fn recover(
        mut self,
        remains: Option<Box<Remains>>,
        ignored: Option<Checker>,
        trace_log: Option<SharedTraceLog>,
    ) -> Self {
        if let Some(remains) = remains.filter(|_| self.violation.is_none()) {
            let loss = remains.at;
            if let Some(second) = remains.recover(ignored, trace_log) {
                self.recorded_after = Some(self.add(Box::pin(second.run()).await.0, loss));
            }
        }
        self
    }
}

impl Simulation {
    pub fn new(schedule: Schedule, ignored: Option<Checker>, trace_log: Option<SharedTraceLog>) -> Self {
        let world = World::new(schedule.outline(), Verdict::new(ignored), trace_log);
        let rooms = Rooms {
            clients: Clients::start(&world, schedule.scripted.then_some(&schedule.steps)),
            checks: Checks::new(&world),
            faults: Faults::new(schedule.seed),
            liveness: Default::default(),
            measurement: Default::default(),
            maintenance: Default::default(),
            configured: LogIndex(schedule.members as u64),
        };
        // The hosts follow the committed members in every run.
        rooms.faults.script::<Operator>();
        let loss = schedule.lost_quorum_ms.map_or(Nanos::MAX, |at| at * MILLISECOND);
        Self { world, rooms, schedule, loss, remains: None, events: 0, events_at_once: 0 }
    }

    /// Runs the world to its end, or to the first violation.
    pub async fn run(mut self) -> (Outcomes, Option<Box<Remains>>) {
        tasks::begin_at(self.world.now);
        quorate_core::knobs::make_small(self.world.parameters.small_knobs);
        let stories = self.world.outline.stories;
        quorate_core::knobs::shrink_disks(if stories == Some(Stories::SmallMachines) { SCALE } else { 1 });
        // A story starts its members by itself, and has no phases.
        if stories.is_none() {
            self.start_members();
        }
        for (item, scheduled) in
            self.schedule.faults.iter().enumerate().filter(|(_, of)| of.world() == stories)
        {
            self.rooms.play(&mut self.world, item, |scene| scheduled.fault.prepare(scene));
            self.world.at(scheduled.at_ms * MILLISECOND, Due { item, fault: scheduled.fault });
        }
        if stories.is_none() {
            self.world.at(self.world.outline.chaos_end, Phase::Calm);
            self.rooms.with_clients(&mut self.world, |clients| clients.begin());
        }
        let (end, ended) = oneshot::channel();
        let shared = Rc::new(RefCell::new(self));
        let (simulation, end) = (Rc::downgrade(&shared), RefCell::new(Some(end)));
        shared.borrow().world.nodes.handle_with(move |at, event| {
            let Some(simulation) = simulation.upgrade().filter(|_| end.borrow().is_some()) else { return };
            let flow = simulation.borrow_mut().handle(at, event);
            if let ControlFlow::Break(violation) = flow
                && let Some(end) = end.take()
            {
                let _ = end.send(violation);
            }
        });
        let violation = ended.await.expect("the nodes keep their handler");
        Rc::into_inner(shared).expect("no event is being handled").into_inner().finish(violation)
    }

    fn start_members(&mut self) {
        for member in 0..self.world.members.len() {
            let delay = self.world.members[member].rng.below(50 * MILLISECOND);
            self.world.after(delay, HostTimer::Restart { member, incarnation: 0 });
        }
        if self.world.parameters.member.quota_bytes.is_some() {
            self.world.fault_counters.fired(FaultClass::Quota);
        }
    }

    fn finish(mut self, violation: Option<(Checker, Text)>) -> (Outcomes, Option<Box<Remains>>) {
        // Otherwise the run has ended early, because only an operator could repair the cluster.
        let is_quiet = self.world.phase == Phase::Judged;
        if violation.is_none() && is_quiet {
            self.rooms.with_clients(&mut self.world, |clients| clients.check_handlers_are_idle());
            self.rooms.checks.on_end(&self.world);
        }
        let Rooms { checks: Checks { logs, auth, .. }, clients: Clients { sessions, v2, .. }, .. } =
            self.rooms;
        let violation = violation.or_else(|| self.world.verdict.found());
        let violation = violation.map(|(checker, text)| Violation { checker, at: self.world.now, text });
        self.world.trace.hash.mix(logs.committed().0);

        let open = sessions.watches.iter().filter(|(_, watch)| is_quiet && !watch.ended);
        // A member of the lost cluster never learns of later changes. Nor does a process that has joined with a
        // membership change that was never committed.
        let members = &self.world.members;
        let open =
            open.filter(|(_, watch)| !members[watch.member].left_behind && members.is_member(watch.member));
        let open = open.map(|(op, _)| *op).collect();
        let outcomes = Outcomes {
            violation,
            early_end: self.world.early_end,
            hash: self.world.trace.hash,
            operations: sessions.invoked,
            completed: sessions.completed,
            elections: logs.facts.elections,
            events: self.events,
            simulated: self.world.now,
            fault_counters: self.world.fault_counters.finish(),
            recorded: Recorded {
                witness: witness(&logs, &self.world.proposed, &auth.denied),
                open,
                v2: recorded(&logs, &self.world.proposed, v2, self.schedule.members),
                history: sessions.history,
                is_whole: self.world.release.is_none(),
                has_good_clocks: self.world.outline.drift_ppm <= DRIFT_PPM_MIN,
            },
            recorded_after: None,
        };
        (outcomes, self.remains)
    }

    /// Handles an event in the task of a node. Breaks at the end of the run, with the violation if any.
    fn handle(&mut self, at: Nanos, event: Box<dyn Timed>) -> ControlFlow<Option<(Checker, Text)>> {
        let process = event.runs_in();
        if let Some((member, Some(incarnation))) = process
            && incarnation != self.world.members[member].incarnation
        {
            return ControlFlow::Continue(());
        }
        let member = process.map(|(member, _)| member);
        let is_later = at / MILLISECOND > self.world.now / MILLISECOND;
        self.events_at_once = if is_later { 0 } else { self.events_at_once + 1 };
        if self.events_at_once > EVENTS_AT_ONCE_MAX {
            let text = format!(
                "more than {EVENTS_AT_ONCE_MAX} events happen in one millisecond, so some loop never ends"
            );
            return ControlFlow::Break(Some((Checker::Liveness, text.into())));
        }
        if at >= self.loss {
            self.remains = Remains::copy(self, self.loss);
            self.loss = Nanos::MAX;
        }
        self.world.now = at;

        self.world.rng.seek(at);
        self.world.network.seek(at);
        self.rooms.faults.rng.seek(at);
        self.world.members.iter_mut().for_each(|host| host.seek(at));
        self.events += 1;
        (at, member).hash(&mut self.world.trace.hash);
        self.world.trace.record(|recording| (recording.now, recording.turn) = (at, None));
        self.dispatch(member, event);
        self.world.apply_pauses();
        observer::follow_all(&self.world);
        let found = self.world.verdict.found();
        if found.is_some() || self.world.done || self.schedule.horizon.is_some_and(|end| at > end) {
            return ControlFlow::Break(found);
        }
        // Each wait of a story has its own deadline.
        if !self.world.has_stories() && at > WORLD_END + WORLD_END_WRITES * self.world.parameters.write_delay
        {
            return ControlFlow::Break(Some((Checker::Liveness, "the run does not end".into())));
        }
        ControlFlow::Continue(())
    }

    fn dispatch(&mut self, member: Option<usize>, event: Box<dyn Any>) {
        let Self { world, rooms, schedule, .. } = self;
        if event.is::<HostTimer>() {
            let timer: HostTimer = take(event);
            member.into_iter().for_each(|member| {
                observer::observe(world, member, |observer| observer.on_host_timer(&timer))
            });
            Hosts::new(world, rooms).on_timer(timer);
        } else if event.is::<ClientTimer>() {
            let timer: ClientTimer = take(event);
            member.into_iter().for_each(|member| {
                observer::observe(world, member, |observer| observer.on_client_timer(&timer))
            });
            rooms.with_clients(world, |clients| clients.on_timer(timer));
        } else if event.is::<Step>() {
            let Step { item, run } = take(event);
            rooms.play(world, item, run);
        } else if event.is::<Due>() {
            let Due { item, fault } = take(event);
            observer::on_fault(world, &fault);
            rooms
                .clients
                .sessions
                .history
                .push(Record::Fault { at: world.now, what: fault.describe().words });
            world.fault_counters.fired(fault.class());
            rooms.play(world, item, |scene| fault.begin(scene));
        } else if event.is::<Probe>() {
            let Probe { member } = take(event);
            rooms.liveness.on_probe(world, &mut rooms.clients.sessions, member);
        } else {
            phases::Phases { world, rooms, schedule }.begin(take(event));
        }
    }
}

/// The time of a fault has come.
#[derive(Debug)]
struct Due {
    item: usize,
    fault: Fault,
}

impl Timed for Due {}

fn take<T: Any>(event: Box<dyn Any>) -> T {
    *event.downcast().expect("the run knows every type of event")
}
