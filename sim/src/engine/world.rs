//! The simulated world: the time, the nodes, the members and the network.

use crate::checks::invariants::{Checker, Checks};
use crate::checks::view::ClusterView;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::event::{Event, Job, Phase};
use crate::engine::network::Network;
use crate::engine::nodes::{Nodes, post};
use crate::engine::parameters::Parameters;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::trace::{SharedTraceLog, Trace};
use crate::engine::wire::Wire;
use crate::faults::schedule::Schedule;
use crate::member::host::{FaultCounters, Member};
use crate::member::members::{CLUSTER, Members, peer_urls};
use crate::recording::text::{Text, about};
use quorate_checker::history::OpId;
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::member::{Body, LogInput, Request, StateInput};
use quorate_core::types::{ClusterId, MemberId, Monotonic};
use quorate_testkit::MemoryStore;
use std::{cell::Cell, rc::Rc};

pub(crate) struct World {
    /// The time of madsim's clock during the current event.
    pub now: Nanos,
    pub nodes: Nodes,
    pub schedule: Schedule,
    pub parameters: Parameters,
    pub members: Members,
    pub network: Network,
    pub wire: Wire,
    pub rng: Rng,
    pub checks: Checks,
    /// The number of members that clients know.
    pub slots_for_clients: Rc<Cell<usize>>,
    pub fault_counters: FaultCounters,
    pub trace: Trace,
    pub phase: Phase,
    /// Requests sent after this moment must be answered.
    pub alive_since: Option<Nanos>,
    /// The id of the cluster whose members [`Members::alive`] lists.
    pub cluster: ClusterId,
    /// After a lost quorum, the feature level of the release that all members run.
    pub release: Option<FeatureLevel>,
    pub done: bool,
}

impl World {
    pub fn new(schedule: Schedule, ignored: Option<Checker>, trace_log: Option<SharedTraceLog>) -> Self {
        let (seed, count) = (schedule.seed, schedule.members);
        Self {
            now: 0,
            nodes: Nodes::new(count),
            parameters: Parameters::draw(&schedule),
            members: Members::new(seed, count),
            network: Network::new(seed),
            wire: Wire::new(|packet| post(Event::Packet(packet))),
            rng: Rng::new(seed, Purpose::Latency, 0),
            checks: Checks::new(count, ignored),
            slots_for_clients: Rc::new(Cell::new(count)),
            fault_counters: FaultCounters::default(),
            trace: Trace::new(trace_log),
            phase: Phase::Chaos,
            alive_since: None,
            cluster: CLUSTER,
            release: None,
            done: false,
            schedule,
        }
    }

    pub fn view(&mut self) -> ClusterView<'_> {
        let (now, phase, alive_since) = (self.now, self.phase, self.alive_since);
        let Self { members, schedule, parameters, trace, checks, fault_counters, .. } = self;
        ClusterView { now, phase, alive_since, members, schedule, parameters, trace, checks, fault_counters }
    }

    /// Adds a line if the trace is recorded.
    pub fn log<T: Into<Text>>(&self, line: impl FnOnce() -> T) {
        self.trace.log(self.now, line);
    }

    pub fn after(&mut self, delay: Nanos, event: Event) {
        self.at(self.now + delay, event);
    }

    pub fn at(&mut self, at: Nanos, event: Event) {
        self.nodes.plan(at.max(self.now), event.runs_in().map(|(member, _)| member), event);
    }

    /// Plans a job for the current process of the member.
    pub fn plan(&mut self, member: usize, delay: Nanos, job: Job) {
        self.after(delay, Event::Job { member, incarnation: self.members[member].incarnation, job });
    }

    /// Kills the current process of the member after `delay`. The next one starts `down` later.
    pub fn kill_after(&mut self, member: usize, delay: Nanos, down: Nanos) {
        self.after(delay, Event::Die { member, incarnation: self.members[member].incarnation, down });
    }

    /// Pauses and resumes nodes. A pause begins only once the member has a process.
    pub fn apply_pauses(&mut self) {
        for (member, host) in self.members.iter_mut().enumerate() {
            let is_paused = host.paused > 0 && host.process.is_some();
            if self.nodes.set_paused(member, is_paused) && !is_paused {
                host.running_since = Some(self.now);
            }
        }
    }

    /// Starts the member after `delay`, unless another of its processes has ended by then.
    pub fn restart_after(&mut self, member: usize, delay: Nanos) {
        self.after(delay, Event::Restart { member, incarnation: self.members[member].incarnation });
    }

    /// Sends a request of the simulator itself to a running member. Without `op`, the response is ignored.
    pub fn submit(&mut self, member: usize, op: Option<OpId>, deadline: Option<Monotonic>, body: Body) {
        let Some(process) = self.members[member].process.as_mut() else { return };
        let local_id = process.open_ticket(op, self.checks.committed());
        let request = Request { local_id, deadline, require_leader: false, body };
        self.send_to_log_half(member, LogInput::Client(request));
    }

    /// The member is beyond repair and stays down.
    pub fn lose(&mut self, member: usize, why: &str) {
        self.members[member].lost = true;
        self.trace.log(self.now, || about!([member], "{member} is lost: {why}"));
    }

    /// The members that are not cut off from this one notice that its connections are closed.
    pub fn close_connections(&mut self, member: usize) {
        for other in (0..self.members.len()).filter(|other| *other != member) {
            if self.network.cut(member, other).is_none() {
                let delay = self.rng.long_tail(150_000, 5 * MILLISECOND);
                let peer = self.members[member].id;
                self.plan(other, delay, Job::PeerClosed { peer });
            }
        }
    }

    pub fn plan_log_turn(&mut self, member: usize, delay: Nanos) {
        let host = &mut self.members[member];
        let Some(process) = host.process.as_mut() else { return };
        if !process.run_planned {
            process.run_planned = true;
            let delay = delay + host.rng.long_tail(2_000, 200_000) + host.turn_delay();
            self.plan(member, delay, Job::RunLog);
        }
    }

    /// Adds an input to the queue of the log half.
    pub fn send_to_log_half(&mut self, member: usize, input: LogInput) {
        if let Some(process) = self.members[member].process.as_mut() {
            process.inbox.push_back(input);
            self.plan_log_turn(member, 0);
        }
    }

    /// Adds an input to the queue of the state half.
    pub fn send_to_state_half(&mut self, member: usize, input: StateInput<MemoryStore>) {
        if let Some(process) = self.members[member].process.as_mut() {
            process.state_inbox.push_back(input);
            self.plan_state_turn(member);
        }
    }

    pub fn plan_state_turn(&mut self, member: usize) {
        let host = &mut self.members[member];
        let Some(process) = host.process.as_mut() else { return };
        if !process.state_busy {
            process.state_busy = true;
            let delay = host.rng.long_tail(1_000, self.parameters.apply_delay);
            self.plan(member, delay, Job::RunState);
        }
    }

    pub fn add_host(&mut self) -> (MemberId, Vec<String>) {
        let host = Member::new(self.schedule.seed, self.members.len());
        let slot = (host.id, peer_urls(host.id, 0));
        self.members.push(host);
        self.nodes.add_member();
        self.checks.add_member();
        self.slots_for_clients.set(self.members.len());
        slot
    }

    /// Draws the latency between a client and a member.
    pub fn client_latency(&mut self) -> Nanos {
        self.rng.long_tail(100_000, 4 * MILLISECOND)
    }

    /// Sends a request of the simulator itself and ignores the response.
    pub fn send_internal_request(&mut self, member: usize, body: Body) {
        self.submit(member, None, None, body);
    }
}
