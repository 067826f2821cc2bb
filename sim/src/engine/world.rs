//! The simulated world: the queue of events, the clock, the members, the clients and the network.
//!
//! The virtual clock is the simulator's own. The madsim runtime around a run only intercepts the clocks,
//! threads and randomness of the standard library, so that an accidental use cannot make two runs differ.

use crate::checks::history::Recorded;
use crate::checks::invariants::{Checker, Checks, Violation};
use crate::clients::coverage::Cells;
use crate::clients::script::replay;
use crate::clients::v2::{self, V2_CLIENTS, operate_v2};
use crate::clients::workload::{CLIENTS, Port, WATCHERS, observe, operate};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase};
use crate::engine::network::Network;
use crate::engine::parameters::Parameters;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::trace::{Hash128, SharedTraceLog, Trace};
use crate::faults::aims::Aiming;
use crate::faults::left_behind::Continued;
use crate::faults::lost_quorum::Remains;
use crate::faults::schedule::{FaultClass, Schedule};
use crate::member::host::FaultCounters;
use crate::member::members::{CLUSTER, Members};
use quorate_checker::history::OpId;
use quorate_core::member::{Body, LogEffect, LogInput, Request, StateInput};
use quorate_core::types::{ClusterId, LogIndex, Monotonic};
use quorate_core::watch::HubInput;
use std::{
    cell::Cell,
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, VecDeque},
    future::Future,
    pin::Pin,
    rc::Rc,
};

/// A run that has not ended by then is stuck.
const WORLD_END: Nanos = 240 * SECOND;
/// More events than this at one moment mean an endless loop.
const EVENTS_AT_ONCE_MAX: u64 = 200_000;
/// The maximum number of messages held for a paused process. Further messages are dropped, as full sockets
/// would block their senders.
const PARKED_MAX: usize = 20_000;

pub(crate) struct Client {
    pub(crate) port: Port,
    pub(crate) task: Option<Pin<Box<dyn Future<Output = ()>>>>,
    pub(crate) timer: u64,
}

pub struct World {
    pub(crate) now: Nanos,
    heap: BinaryHeap<Reverse<(Nanos, u64, usize)>>,
    slots: Vec<Option<Event>>,
    free: Vec<usize>,
    sequence: u64,
    pub(crate) parked: Vec<VecDeque<Event>>,
    pub(crate) schedule: Schedule,
    pub(crate) parameters: Parameters,
    pub(crate) members: Members,
    pub(crate) network: Network,
    pub(crate) rng: Rng,
    pub(crate) clients: Vec<Client>,
    pub(crate) sessions: crate::clients::sessions::Sessions,
    pub(crate) v2: v2::Sessions,
    pub(crate) checks: Checks,
    /// The committed log has been processed through this index.
    pub(crate) followed: LogIndex,
    pub(crate) leases: crate::checks::leases::LeaseChecks,
    pub(crate) retention: crate::checks::retention::RetentionChecks,
    pub(crate) measurement: crate::checks::latency::Measurement,
    pub(crate) maintenance: crate::checks::maintenance::Maintenance,
    pub(crate) lock_checks: crate::clients::locks::LockChecks,
    pub(crate) auth: crate::checks::auth::AuthChecks,
    pub(crate) operator: crate::faults::operator::Operator,
    /// The number of members that clients know.
    pub(crate) slots_for_clients: Rc<Cell<usize>>,
    pub(crate) digests: BTreeMap<u64, (usize, u128)>,
    pub(crate) memory_rot: crate::faults::memory_rot::MemoryRotState,
    pub(crate) fault_counters: FaultCounters,
    pub(crate) trace: Trace,
    pub(crate) phase: Phase,
    pub(crate) recovery: crate::engine::phases::RecoveryState,
    /// Until this time, reads and watches that fail as compacted count as effects of the fault `Compaction`.
    pub(crate) compaction_until: Nanos,
    pub(crate) transfer_to: Option<(usize, Nanos)>,
    /// How many more new leaders will be killed, and the maximum delay after each election.
    pub(crate) storm: (u64, Nanos),
    pub(crate) storm_victims: u64,
    pub(crate) aiming: Option<Aiming>,
    /// Faults that wait for the next snapshot transfer.
    pub(crate) snapshot_faults: crate::faults::snapshots::SnapshotFaults,
    /// The id of the cluster whose members [`Members::alive`] lists.
    pub(crate) cluster: ClusterId,
    /// Set if an operator has recovered the cluster from a lost quorum.
    pub(crate) continued: Option<Continued>,
    /// The time at which the quorum is lost, and the copies of the surviving data.
    loss: Nanos,
    remains: Option<Box<Remains>>,
    pub(crate) ignored: Option<Checker>,
    pub(crate) log_effects: Vec<LogEffect>,
    pub(crate) done: bool,
    events: u64,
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
    pub cells: Cells,
    /// The records that are checked at the end of the run, and the reason if that check was undecided.
    pub recorded: Recorded,
    pub undecided: Option<String>,
    /// The surviving data after the loss of the quorum.
    pub remains: Option<Box<Remains>>,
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
        self.cells.merge(second.cells);
        self.recorded_after = Some(second.recorded);
    }

    /// If the quorum was lost, runs the recovery and the new cluster.
    #[must_use]
    pub fn recover(mut self, ignored: Option<Checker>, trace_log: Option<SharedTraceLog>) -> Self {
        if let Some(remains) = self.remains.take().filter(|_| self.violation.is_none()) {
            let loss = remains.at();
            if let Some(world) = remains.recover(ignored, trace_log) {
                self.add(world.run(), loss);
            }
        }
        self
    }
}

impl World {
    #[must_use]
    pub fn new(schedule: Schedule, ignored: Option<Checker>, trace_log: Option<SharedTraceLog>) -> Self {
        let seed = schedule.seed;
        let parameters = Parameters::draw(&schedule);
        let leases = crate::checks::leases::LeaseChecks::new(&schedule, &parameters);
        let count = schedule.members;
        let mut world = Self {
            now: 0,
            heap: BinaryHeap::new(),
            slots: Vec::new(),
            free: Vec::new(),
            sequence: 0,
            parked: (0..count).map(|_| VecDeque::new()).collect(),
            parameters,
            members: Members::new(seed, count),
            network: Network::new(seed),
            rng: Rng::new(seed, Purpose::Latency, 0),
            clients: Vec::new(),
            sessions: crate::clients::sessions::Sessions::default(),
            v2: v2::Sessions::default(),
            checks: Checks::new(count, ignored),
            followed: LogIndex(0),
            leases,
            retention: crate::checks::retention::RetentionChecks::new(&schedule),
            measurement: crate::checks::latency::Measurement::default(),
            maintenance: crate::checks::maintenance::Maintenance::default(),
            lock_checks: crate::clients::locks::LockChecks::default(),
            auth: crate::checks::auth::AuthChecks::new(seed),
            operator: crate::faults::operator::Operator::new(LogIndex(count as u64), 0),
            slots_for_clients: Rc::new(Cell::new(count)),
            digests: BTreeMap::new(),
            memory_rot: crate::faults::memory_rot::MemoryRotState::default(),
            fault_counters: FaultCounters::default(),
            trace: Trace::new(trace_log),
            phase: Phase::Chaos,
            recovery: crate::engine::phases::RecoveryState::default(),
            compaction_until: 0,
            transfer_to: None,
            storm: (0, 0),
            storm_victims: 0,
            aiming: None,
            snapshot_faults: crate::faults::snapshots::SnapshotFaults::default(),
            cluster: CLUSTER,
            continued: None,
            loss: schedule.lost_quorum_ms.map_or(Nanos::MAX, |at| at * MILLISECOND),
            remains: None,
            ignored,
            log_effects: Vec::new(),
            done: false,
            events: 0,
            schedule,
        };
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
                Box::pin(observe(port.clone(), Rc::clone(&seen), rng))
            } else {
                Box::pin(operate_v2(port.clone(), rng))
            };
            port.mailbox.borrow_mut().ends_watches = true;
            world.clients.push(Client { port, task: Some(task), timer: 0 });
        }
        world
    }

    pub(crate) fn after(&mut self, delay: Nanos, event: Event) {
        self.at(self.now + delay, event);
    }

    pub(crate) fn at(&mut self, at: Nanos, event: Event) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(event);
        self.sequence += 1;
        self.heap.push(Reverse((at.max(self.now), self.sequence, slot)));
    }

    /// Runs the world to its end, or to the first violation.
    pub fn run(mut self) -> Outcomes {
        for member in 0..self.members.len() {
            let delay = self.members[member].rng.below(50 * MILLISECOND);
            self.after(delay, Event::Restart { member, incarnation: 0 });
        }
        if self.parameters.member.quota_bytes.is_some() {
            self.fault_counters.fired(FaultClass::Quota);
        }
        for (item, fault) in self.schedule.faults.clone().iter().enumerate() {
            self.at(fault.at_ms * MILLISECOND, Event::Fault { item });
        }
        self.at(self.schedule.chaos_end_ms * MILLISECOND, Event::Phase(Phase::Calm));
        self.begin_authentication();
        for client in 0..self.clients.len() {
            self.poll(client);
        }
        let violation = self.run_events();
        let violation = match violation {
            Some(found) => Some(found),
            None => self.check_final_states(),
        };
        let violation = violation.map(|(checker, text)| Violation { checker, at: self.now, text });
        self.trace.hash.mix(self.checks.committed().0);
        let is_quiet = self.phase == Phase::Judged;
        Outcomes {
            violation,
            hash: self.trace.hash,
            operations: self.sessions.invoked,
            completed: self.sessions.completed,
            elections: self.checks.facts.elections,
            events: self.events,
            simulated: self.now,
            fault_counters: self.fault_counters,
            cells: self.sessions.cells,
            recorded: Recorded {
                witness: crate::checks::history::witness(
                    &self.checks,
                    &self.sessions.proposed,
                    &self.auth.denied,
                ),
                open: self
                    .sessions
                    .watches
                    .iter()
                    .filter(|(_, watch)| is_quiet && !watch.ended)
                    // A member of the lost cluster never learns of later changes.
                    .filter(|(_, watch)| !self.members[watch.member].left_behind)
                    .map(|(op, _)| *op)
                    .collect(),
                v2: crate::checks::v2::recorded(
                    &self.checks,
                    &self.sessions.proposed,
                    self.v2,
                    self.schedule.members,
                ),
                history: self.sessions.history,
            },
            undecided: None,
            remains: self.remains,
            recorded_after: None,
        }
    }

    fn run_events(&mut self) -> Option<(Checker, String)> {
        let mut at_once = 0;
        while let Some(Reverse((at, _, slot))) = self.heap.pop() {
            let event = self.slots[slot].take().expect("each slot is planned once");
            self.free.push(slot);
            at_once = if at > self.now { 0 } else { at_once + 1 };
            if at_once > EVENTS_AT_ONCE_MAX {
                return Some((Checker::Liveness, format!("endless loop at {event:?}")));
            }
            if at >= self.loss {
                self.remains = self.copy_remains(self.loss);
                self.loss = Nanos::MAX;
            }
            self.now = at;
            let place = self.schedule.redraw.map_or(at, |redraw| redraw.shift(at));
            self.rng.seek(place);
            self.network.seek(place);
            self.members.iter_mut().for_each(|host| host.seek(place));
            self.events += 1;
            self.trace.hash.mix(at);
            self.trace.hash.mix(event.kind());
            if let Some((member, incarnation)) = self.process_of(&event) {
                self.trace.hash.mix(member as u64);
                let host = &self.members[member];
                if incarnation.is_some_and(|incarnation| incarnation != host.incarnation) {
                    continue;
                }
                if host.paused > 0 && host.process.is_some() {
                    self.park(member, event);
                    continue;
                }
            }
            self.record_event(&event);
            self.dispatch(event);
            self.record_members();
            if let Some(found) = self.checks.found() {
                return Some(found);
            }
            if self.done || self.schedule.horizon.is_some_and(|horizon| self.now > horizon) {
                return None;
            }
            if self.now > WORLD_END {
                return Some((Checker::Liveness, "the run does not end".into()));
            }
        }
        Some((Checker::Liveness, "no events are left".into()))
    }

    /// See [`Event::runs_in`].
    pub(crate) fn process_of(&self, event: &Event) -> Option<(usize, Option<u64>)> {
        let member = match event {
            Event::Request { op } => self.sessions.ops.get(op)?.member,
            Event::V2Request { op } => self.v2.ops.get(op)?.member,
            Event::WatchOpen { op } | Event::WatchSignal { op, .. } => self.sessions.watches.get(op)?.member,
            _ => return event.runs_in(),
        };
        Some((member, None))
    }

    fn park(&mut self, member: usize, event: Event) {
        if let Event::Arrive { envelope, .. } = &event
            && crate::engine::network::is_significant(&envelope.message)
        {
            self.fault_counters.mattered(FaultClass::Pause);
        }
        let is_own = !matches!(event, Event::Arrive { .. });
        if is_own || self.parked[member].len() < PARKED_MAX {
            self.parked[member].push_back(event);
        }
    }

    /// Delivers the events that were held for a paused process, if it still runs.
    pub(crate) fn unpark(&mut self, member: usize) {
        self.members[member].running_since = Some(self.now);
        for event in std::mem::take(&mut self.parked[member]) {
            self.after(0, event);
        }
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Arrive { to, envelope, number, copy, late } => {
                self.on_arrive(to, envelope, number, copy, late)
            }
            Event::PeerClosed { member, peer, .. } => self.on_peer_closed(member, peer),
            Event::RequestPlace { member, of, .. } => self.on_place_request(member, of),
            Event::GiveUpJoining { member, .. } => self.on_give_up_joining(member),
            Event::RunLog { member, .. } => self.take_log_turn(member),
            Event::LogEffects { member, .. } => self.on_log_effects(member),
            Event::RunState { member, .. } => self.take_state_turn(member),
            Event::StateEffects { member, .. } => self.on_state_effects(member),
            Event::Wake { member, half, .. } => self.on_wake(member, half),
            Event::HubWake { member, .. } => self.on_hub_wake(member),
            Event::DiskDone { member, .. } => self.on_disk_done(member),
            Event::StoreDone { member, .. } => self.on_store_done(member),
            Event::LogRead { member, segment, offset, length, .. } => {
                self.on_log_read(member, segment, offset, length)
            }
            Event::ReadChunk { member, read, .. } => {
                self.send_to_state_half(member, StateInput::ChunkRead(read.run()))
            }
            Event::Die { member, incarnation, down } => {
                if self.members[member].incarnation == incarnation {
                    self.kill(member, Some(down));
                }
            }
            Event::Restart { member, incarnation } => {
                if self.members[member].incarnation == incarnation {
                    self.start(member, None);
                }
            }
            Event::Operate => self.on_operate(),
            Event::Authorize => self.on_authorize(),
            Event::Rejoin => self.network.remove_disturbance(crate::faults::operator::OPERATOR_CUT),
            Event::Intrude => self.on_intrusion(),
            Event::Move { member, moves } => self.on_move(member, moves),
            Event::CheckRemoval { member, .. } => self.on_removal_check(member),
            Event::Publish { member, .. } => self.on_publish_name(member),
            Event::Request { op } => self.on_request(op),
            Event::Reply { op, outcome } => self.on_reply(op, *outcome),
            Event::GiveUp { op, leaves } => self.on_give_up(op, leaves),
            Event::Chunk { member, op, .. } => self.on_chunk(member, op),
            Event::V2Request { op } => self.on_v2_request(op),
            Event::V2Reply { op, outcome } => self.on_v2_reply(op, *outcome),
            Event::V2GiveUp { op, leaves } => self.on_v2_give_up(op, leaves),
            Event::Relief => self.on_relief(),
            Event::Disarm => self.on_disarm(),
            Event::Probe { member } => self.on_probe(member),
            Event::Timer { client, number } => self.on_timer(client, number),
            Event::WatchOpen { op } => self.on_watch_open(op),
            Event::WatchResponse { op, response } => self.on_watch_response(op, &response),
            Event::WatchDrained { member, stream, bytes, .. } => {
                self.step_hub(member, HubInput::Drained(stream, bytes))
            }
            Event::WatchSignal { op, close } => self.on_watch_signal(op, close),
            Event::WatchBroken { op } => self.on_watch_broken(op),
            Event::Rot { item, tries } => self.on_rot(item, tries),
            Event::Fault { item } => self.on_fault(item),
            Event::FaultEnd { item } => self.on_fault_end(item),
            Event::Aim { item, step } => self.on_aim_step(item, step),
            Event::Phase(phase) => self.on_phase(phase),
        }
    }

    /// Starts the member after `delay`, unless another of its processes has ended by then.
    pub(crate) fn restart_after(&mut self, member: usize, delay: Nanos) {
        self.after(delay, Event::Restart { member, incarnation: self.members[member].incarnation });
    }

    /// Sends a request of the simulator itself to a running member. Without `op`, the response is ignored.
    pub(crate) fn submit(
        &mut self,
        member: usize,
        op: Option<OpId>,
        deadline: Option<Monotonic>,
        body: Body,
    ) {
        let Some(process) = self.members[member].process.as_mut() else { return };
        let local_id = process.open_ticket(op, None, self.checks.committed());
        let request = Request { local_id, deadline, require_leader: false, body };
        self.send_to_log_half(member, LogInput::Client(request));
    }
}
