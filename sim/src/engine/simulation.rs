//! A run: owns the [`World`], the clients, the checks and the faults, and passes events between them.

use crate::checks::auth::AuthChecks;
use crate::checks::cluster_time::ClusterTimeCheck;
use crate::checks::digests::DigestChecks;
use crate::checks::effort::EffortChecks;
use crate::checks::history::{Recorded, witness};
use crate::checks::invariants::{Checker, Violation};
use crate::checks::latency::Measurement;
use crate::checks::leases::LeaseChecks;
use crate::checks::liveness::LivenessChecks;
use crate::checks::locks::LockChecks;
use crate::checks::maintenance::Maintenance;
use crate::checks::rebuild::RebuildChecks;
use crate::checks::repair::RepairChecks;
use crate::checks::retention::RetentionChecks;
use crate::checks::steps::StepChecks;
use crate::checks::v2::recorded;
use crate::clients::frontend::{Client, Frontend};
use crate::clients::script::replay;
use crate::clients::sessions::Sessions;
use crate::clients::v2::{self, V2_CLIENTS, operate_v2};
use crate::clients::workload::{CLIENTS, Port, WATCHERS, observe, operate};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Job, Phase};
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::tasks;
use crate::engine::trace::{Hash128, SharedTraceLog};
use crate::engine::world::World;
use crate::faults::auto_join::Arrivals;
use crate::faults::clocks::ClockFaults;
use crate::faults::control::control;
use crate::faults::directories::DirectoryFaults;
use crate::faults::leaders::LeaderFaults;
use crate::faults::left_behind::Continued;
use crate::faults::lost_quorum::Remains;
use crate::faults::memory_rot::MemoryRotState;
use crate::faults::old_copy::OldCopies;
use crate::faults::operator::{OPERATOR_CUT, Operator};
use crate::faults::scenarios::Scenarios;
use crate::faults::schedule::{FaultClass, Schedule};
use crate::faults::snapshots::SnapshotFaults;
use crate::faults::stutters::Stutters;
use crate::member::host::FaultCounters;
use crate::recording::Observer;
use crate::recording::text::Text;
use quorate_core::member::{LogEffect, StateInput};
use quorate_core::types::LogIndex;
use std::{cell::RefCell, future::Future, hash::Hash, ops::ControlFlow, pin::Pin, rc::Rc};
use tokio::sync::oneshot;

/// A run that has not ended by then is stuck.
const WORLD_END: Nanos = 240 * SECOND;
/// More events than this in one millisecond mean an endless loop.
const EVENTS_AT_ONCE_MAX: u64 = 200_000;

pub(crate) struct Simulation {
    pub world: World,
    pub clients: Vec<Client>,
    pub sessions: Sessions,
    pub v2: v2::Sessions,
    pub auth: AuthChecks,
    pub cluster_time: ClusterTimeCheck,
    pub digests: DigestChecks,
    pub effort: EffortChecks,
    pub leases: LeaseChecks,
    pub liveness: LivenessChecks,
    pub locks: LockChecks,
    pub maintenance: Maintenance,
    pub measurement: Measurement,
    pub rebuilds: RebuildChecks,
    pub repairs: RepairChecks,
    pub retention: RetentionChecks,
    /// The checks of each member's newest process.
    pub steps: std::collections::BTreeMap<usize, StepChecks>,
    pub scenarios: Scenarios,
    pub clock_faults: ClockFaults,
    pub directory_faults: DirectoryFaults,
    pub stutters: Stutters,
    pub continued: Continued,
    pub leader_faults: LeaderFaults,
    pub memory_rot: MemoryRotState,
    pub old_copies: OldCopies,
    pub operator: Operator,
    pub arrivals: Arrivals,
    pub snapshot_faults: SnapshotFaults,
    /// The committed log has been processed through this index.
    pub followed: LogIndex,
    /// The time at which the quorum is lost, and the copies of the surviving data.
    loss: Nanos,
    remains: Option<Box<Remains>>,
    pub log_effects: Vec<LogEffect>,
    events: u64,
    events_at_once: u64,
}

/// The outcome of a run.
#[derive(Debug, Default)]
pub struct Outcomes {
    pub violation: Option<Violation>,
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
    /// Adds the outcome of the world that continues after a quorum was lost at this time.
    fn add(&mut self, second: Self, loss: Nanos) {
        self.violation = self.violation.take().or(second.violation);
        self.hash.mix_hash(second.hash);
        self.operations += second.operations;
        self.completed += second.completed;
        self.elections += second.elections;
        self.events += second.events;
        self.simulated += second.simulated - loss;
        self.fault_counters.add(&second.fault_counters);
        self.recorded_after = Some(second.recorded);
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
                self.add(Box::pin(second.run()).await.0, loss);
            }
        }
        self
    }
}

impl Simulation {
    pub fn new(schedule: Schedule, ignored: Option<Checker>, trace_log: Option<SharedTraceLog>) -> Self {
        let world = World::new(schedule, ignored, trace_log);
        let (seed, mut clients) = (world.schedule.seed, Vec::new());
        let seen = Rc::default();
        for client in 0..CLIENTS + WATCHERS + V2_CLIENTS {
            let port = Port::new(client, Rc::clone(&world.slots_for_clients));
            let rng = Rng::new(seed, Purpose::Client, u64::from(client));
            let task: Pin<Box<dyn Future<Output = ()>>> = if world.schedule.scripted {
                let steps = world.schedule.steps.iter().filter(|act| act.client == client as usize);
                Box::pin(replay(port.clone(), steps.cloned().collect()))
            } else if client < CLIENTS {
                let lock_rng = Rng::new(seed, Purpose::Turns, u64::from(client));
                Box::pin(operate(port.clone(), Rc::clone(&seen), rng, lock_rng, world.parameters.workload))
            } else if client < CLIENTS + WATCHERS {
                Box::pin(observe(port.clone(), Rc::clone(&seen), rng, world.schedule.mix))
            } else {
                Box::pin(operate_v2(port.clone(), rng, world.schedule.mix))
            };
            port.mailbox.borrow_mut().ends_watches = true;
            clients.push(Client::start(&world, client as usize, port, task));
        }
        Self {
            clients,
            sessions: Sessions::default(),
            v2: v2::Sessions::default(),
            auth: AuthChecks::new(seed),
            cluster_time: ClusterTimeCheck::default(),
            digests: DigestChecks::default(),
            effort: EffortChecks::default(),
            leases: LeaseChecks::new(&world.schedule, &world.parameters),
            liveness: LivenessChecks::default(),
            locks: LockChecks::default(),
            maintenance: Maintenance::default(),
            measurement: Measurement::default(),
            rebuilds: RebuildChecks::default(),
            repairs: RepairChecks::default(),
            retention: RetentionChecks::new(&world.schedule),
            steps: Default::default(),
            scenarios: Scenarios::default(),
            clock_faults: ClockFaults::default(),
            directory_faults: DirectoryFaults::default(),
            stutters: Stutters::default(),
            continued: Continued::default(),
            leader_faults: LeaderFaults::default(),
            memory_rot: MemoryRotState::default(),
            old_copies: OldCopies::default(),
            arrivals: Arrivals::default(),
            operator: Operator::new(LogIndex(world.schedule.members as u64), 0),
            snapshot_faults: SnapshotFaults::default(),
            followed: LogIndex(0),
            loss: world.schedule.lost_quorum_ms.map_or(Nanos::MAX, |at| at * MILLISECOND),
            remains: None,
            log_effects: Vec::new(),
            events: 0,
            events_at_once: 0,
            world,
        }
    }

    pub fn frontend(&mut self) -> Frontend<'_> {
        let Self { world, clients, sessions, v2, auth, leases, locks, .. } = self;
        Frontend { world, clients, sessions, v2, auth, leases, locks }
    }

    /// Runs the world to its end, or to the first violation.
    pub async fn run(mut self) -> (Outcomes, Option<Box<Remains>>) {
        tasks::begin_at(self.world.now);
        for member in 0..self.world.members.len() {
            let delay = self.world.members[member].rng.below(50 * MILLISECOND);
            self.world.after(delay, Event::Restart { member, incarnation: 0 });
        }
        if self.world.parameters.member.quota_bytes.is_some() {
            self.world.fault_counters.fired(FaultClass::Quota);
        }
        for (item, fault) in self.world.schedule.faults.clone().iter().enumerate() {
            self.world.at(fault.at_ms * MILLISECOND, Event::Fault { item });
        }
        self.world.at(self.world.schedule.chaos_end_ms * MILLISECOND, Event::Phase(Phase::Calm));
        self.auth.begin(&mut self.world);
        let (end, ended) = oneshot::channel();
        let shared = Rc::new(RefCell::new(self));
        let (simulation, end) = (Rc::downgrade(&shared), RefCell::new(Some(end)));
        shared.borrow().world.nodes.handle_with(move |at, node, event| {
            let Some(simulation) = simulation.upgrade().filter(|_| end.borrow().is_some()) else { return };
            let flow = simulation.borrow_mut().handle(at, node, event);
            if let ControlFlow::Break(violation) = flow
                && let Some(end) = end.take()
            {
                let _ = end.send(violation);
            }
        });
        let violation = ended.await.expect("the nodes keep their handler");
        Rc::into_inner(shared).expect("no event is being handled").into_inner().finish(violation)
    }

    fn finish(mut self, violation: Option<(Checker, Text)>) -> (Outcomes, Option<Box<Remains>>) {
        let violation = violation.or_else(|| self.check_final_states());
        let violation = violation.map(|(checker, text)| Violation { checker, at: self.world.now, text });
        self.world.trace.hash.mix(self.world.checks.committed().0);
        let (is_quiet, founders) = (self.world.phase == Phase::Judged, self.world.schedule.members);
        let open = self.sessions.watches.iter().filter(|(_, watch)| is_quiet && !watch.ended);
        // A member of the lost cluster never learns of later changes.
        let open = open.filter(|(_, watch)| !self.world.members[watch.member].left_behind);
        let open = open.map(|(op, _)| *op).collect();
        let outcomes = Outcomes {
            violation,
            hash: self.world.trace.hash,
            operations: self.sessions.invoked,
            completed: self.sessions.completed,
            elections: self.world.checks.facts.elections,
            events: self.events,
            simulated: self.world.now,
            fault_counters: self.world.fault_counters,
            recorded: Recorded {
                witness: witness(&self.world.checks, &self.sessions.proposed, &self.auth.denied),
                open,
                v2: recorded(&self.world.checks, &self.sessions.proposed, self.v2, founders),
                history: self.sessions.history,
            },
            recorded_after: None,
        };
        (outcomes, self.remains)
    }

    /// Handles an event in the task of a node. Breaks at the end of the run, with the violation if any.
    fn handle(
        &mut self,
        at: Nanos,
        node: Option<usize>,
        event: Event,
    ) -> ControlFlow<Option<(Checker, Text)>> {
        let process = self.process_of(&event);
        if let Some((member, incarnation)) = process {
            if incarnation.is_some_and(|incarnation| incarnation != self.world.members[member].incarnation) {
                return ControlFlow::Continue(());
            }
            if node != Some(member) {
                self.world.nodes.plan(at, Some(member), event);
                return ControlFlow::Continue(());
            }
        }
        let is_later = at / MILLISECOND > self.world.now / MILLISECOND;
        self.events_at_once = if is_later { 0 } else { self.events_at_once + 1 };
        if self.events_at_once > EVENTS_AT_ONCE_MAX {
            let text = format!("endless loop at {event:?}");
            return ControlFlow::Break(Some((Checker::Liveness, text.into())));
        }
        if at >= self.loss {
            self.remains = self.copy_remains(self.loss);
            self.loss = Nanos::MAX;
        }
        self.world.now = at;
        let place = self.world.schedule.redraw.map_or(at, |redraw| redraw.shift(at));
        self.world.rng.seek(place);
        self.world.network.seek(place);
        self.world.members.iter_mut().for_each(|host| host.seek(place));
        self.events += 1;
        (at, node, std::mem::discriminant(&event)).hash(&mut self.world.trace.hash);
        self.world.trace.record(|recording| (recording.now, recording.turn) = (at, None));
        if let Some((member, _)) = process {
            self.record_at(member, |observer| observer.on_event(&event));
        }
        self.dispatch(event);
        self.world.apply_pauses();
        self.record_members();
        let found = self.world.checks.found();
        if found.is_some() || self.world.done || self.world.schedule.horizon.is_some_and(|end| at > end) {
            return ControlFlow::Break(found);
        }
        if at > WORLD_END {
            return ControlFlow::Break(Some((Checker::Liveness, "the run does not end".into())));
        }
        ControlFlow::Continue(())
    }

    /// See [`Event::runs_in`].
    fn process_of(&self, event: &Event) -> Option<(usize, Option<u64>)> {
        let member = match event {
            Event::Request { op } => self.sessions.ops.get(op)?.member,
            Event::V2Request { op } => self.v2.ops.get(op)?.member,
            Event::WatchOpen { op } | Event::WatchSignal { op, .. } => self.sessions.watches.get(op)?.member,
            _ => return event.runs_in(),
        };
        Some((member, None))
    }

    fn dispatch(&mut self, event: Event) {
        let world = &mut self.world;
        match event {
            Event::Arrive { to, envelope } => world.on_arrive(to, envelope),
            Event::Job { member, job, .. } => self.on_job(member, job),
            Event::Packet(packet) => self.on_packet(&packet),
            Event::HubWake { member, .. } => self.frontend().on_hub_wake(member),
            Event::Die { member, incarnation, down } => {
                if world.members[member].incarnation == incarnation {
                    control!(self).kill(member, Some(down));
                }
            }
            Event::Restart { member, incarnation } => {
                if world.members[member].incarnation == incarnation {
                    self.start(member, None);
                }
            }
            Event::Operate => control!(self).on_operate(),
            Event::Apply => {
                for (member, place) in self.arrivals.on_round(world) {
                    self.start(member, Some(place));
                }
            }
            Event::Authorize => self.auth.on_authorize(world),
            Event::Rejoin => world.network.remove_disturbance(OPERATOR_CUT),
            Event::Intrude => self.continued.on_intrusion(world),
            Event::Move { member, moves } => control!(self).on_move(member, moves),
            Event::Request { op } => self.frontend().on_request(op),
            Event::Reply { op, outcome } => self.on_reply(op, *outcome),
            Event::GiveUp { op, leaves } => self.on_give_up(op, leaves),
            Event::Leave { member, op } => self.frontend().on_leave(member, op),
            Event::Release { member, hold, .. } => {
                drop(hold);
                self.frontend().run_handlers(member);
            }
            Event::LockRequest { member, op } => self.frontend().on_lock_request(member, op),
            Event::LockReply { op, reply } => self.frontend().on_lock_reply(op, reply),
            Event::Mail { client } => self.frontend().on_mail(client),
            Event::V2Request { op } => self.frontend().on_v2_request(op),
            Event::V2Reply { op, outcome } => self.frontend().on_v2_reply(op, *outcome),
            Event::V2GiveUp { op, leaves } => self.on_v2_give_up(op, leaves),
            Event::Relief => self.frontend().on_relief(),
            Event::Disarm => self.frontend().on_disarm(),
            Event::Probe { member } => self.liveness.on_probe(world, &mut self.sessions, member),
            Event::Timer { client, number } => self.frontend().on_timer(client, number),
            Event::WatchOpen { op } => self.frontend().on_watch_open(op),
            Event::WatchResponse { op, response } => self.frontend().on_stream_response(op, &response),
            Event::WatchSignal { op, close } => self.frontend().on_watch_signal(op, close),
            Event::WatchBroken { op } => self.frontend().on_stream_broken(op),
            Event::Rot { item, tries } => self.memory_rot.on_rot(world, &mut self.sessions, item, tries),
            Event::Fault { item } => self.on_fault(item),
            Event::FaultEnd { item } => self.on_fault_end(item),
            Event::Scenario { item, step } => self.scenarios.on_step(control!(self), item, step),
            Event::Phase(phase) => self.on_phase(phase),
        }
    }

    fn on_job(&mut self, member: usize, job: Job) {
        let world = &mut self.world;
        match job {
            Job::Dial => {
                world.measure_disk(member);
                world.on_dial(member);
            }
            Job::PeerClosed { peer } => world.on_peer_closed(member, peer),
            Job::RequestPlace { of } => self.on_place_request(member, of),
            Job::GiveUpJoining => world.on_give_up_joining(member),
            Job::RunLog => self.take_log_turn(member),
            Job::LogEffects => self.on_log_effects(member),
            Job::RunState => self.take_state_turn(member),
            Job::StateEffects => self.on_state_effects(member),
            Job::Wake { half } => world.on_wake(member, half),
            Job::DiskDone => self.on_disk_done(member),
            Job::StoreDone => world.on_store_done(member),
            Job::LogRead { segment, offset, length } => world.on_log_read(member, segment, offset, length),
            Job::ReadChunk { read } => world.send_to_state_half(member, StateInput::ChunkRead(read.run())),
            Job::CheckRemoval => control!(self).on_removal_check(member),
            Job::Publish => world.on_publish_name(member),
        }
    }

    /// Notes the changes of all members since the last call.
    pub fn record_members(&self) {
        (0..self.world.members.len()).for_each(|member| self.record_at(member, |observer| observer.follow()));
    }

    /// Calls `record` if the run is recorded and the member runs.
    #[inline]
    pub fn record_at(&self, member: usize, record: impl FnOnce(&mut Observer<'_>)) {
        self.world.trace.record(|recording| {
            let Some(process) = self.world.members[member].process.as_deref() else { return };
            let (now, quota_bytes) = (self.world.now, self.world.parameters.member.quota_bytes);
            let proposed = &self.sessions.proposed;
            record(&mut Observer { now, quota_bytes, proposed, recording, member, process });
        });
    }
}
