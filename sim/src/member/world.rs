//! The simulated world: the time, the nodes, the members and the network.

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::counters::Counting;
use crate::engine::network::Network;
use crate::engine::nodes::{Nodes, Timed, post};
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::text::{Text, about};
use crate::engine::verdict::Verdict;
use crate::engine::wire::Wire;
use crate::member::applying::APPLICANTS;
use crate::member::bucket::Buckets;
use crate::member::host::{Half, Member};
use crate::member::members::{CLUSTER, Members, peer_urls};
use crate::member::timer::{HostTimer, Job};
use crate::recording::trace::{SharedTraceLog, Trace};
use crate::setting::outline::Outline;
use crate::setting::parameters::Parameters;
use crate::setting::phase::Phase;
use quorate_checker::history::OpId;
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::consensus::Envelope;
use quorate_core::member::{Body, LocalRequestId, LogInput, Request, StateInput};
use quorate_core::types::{ClusterId, MemberId, Monotonic, Revision, Term};
use quorate_testkit::MemoryStore;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// For this many election timeouts, an event explains a change of the leader.
const RECENT_TIMEOUTS: Nanos = 8;

pub(crate) struct World {
    /// The time of madsim's clock during the current event.
    pub now: Nanos,
    pub nodes: Nodes,
    pub outline: Outline,
    pub parameters: Parameters,
    pub members: Members,
    pub network: Network,
    pub wire: Wire,
    pub buckets: Buckets,
    /// The id of the newest application.
    pub newest_applicant: MemberId,
    pub rng: Rng,
    pub verdict: Verdict,
    /// The number of members that clients know.
    pub slots_for_clients: Rc<Cell<usize>>,
    pub fault_counters: Counting,
    pub trace: Trace,
    pub phase: Phase,
    /// Requests sent after this moment must be answered.
    pub alive_since: Option<Nanos>,
    /// The id of the cluster whose members [`Members::alive`] lists.
    pub cluster: ClusterId,
    /// After a lost quorum, the feature level of the release that all members run.
    pub release: Option<FeatureLevel>,
    /// The operator has asked to finalize an upgrade, and so starts only the later release.
    pub is_finalizing: bool,
    /// The operation of every proposed request.
    #[expect(clippy::disallowed_types, reason = "only remembers the ids that the log half has assigned")]
    pub proposed: BTreeMap<quorate_core::types::RequestId, OpId>,
    /// The newest term with a leader, and when it was elected.
    pub newest_leader: (Term, Nanos),
    /// The newest revision that any member has published.
    pub newest_revision: Revision,
    /// When a fault last acted.
    pub disturbed_at: Nanos,
    /// The end of the newest stall of all disks.
    pub stalled_until: Nanos,
    /// When a forwarded write was last lost, see [`crate::setting::machines::Machines::loses_forwards`].
    pub lost_forward: Option<Nanos>,
    /// When a leader last began to yield to a member with a higher priority or a faster machine.
    pub yielded: Option<Nanos>,
    /// An operator has begun to change the healed cluster on purpose.
    pub is_maintained: bool,
    /// The time that every sync takes in addition, while latencies are measured.
    pub added_sync_delay: Nanos,
    /// A fault has replaced the message that is leaving a member, or has dropped it.
    pub intercepted: Option<Option<Envelope>>,
    pub done: bool,
    /// Why the run is done before its final checks.
    pub early_end: Option<&'static str>,
}

impl World {
    pub fn new(outline: Outline, verdict: Verdict, trace_log: Option<SharedTraceLog>) -> Self {
        let (seed, count) = (outline.seed, outline.members);
        let mut network = Network::new(seed);
        network.one_way = outline.machines.one_way();
        Self {
            now: 0,
            nodes: Nodes::new(count),
            parameters: Parameters::draw(&outline),
            members: Members::new(seed, count),
            network,
            buckets: Buckets::default(),
            newest_applicant: APPLICANTS,
            wire: Wire::new(|packet| post(HostTimer::Packet(packet))),
            rng: Rng::new(seed, Purpose::Latency, 0),
            verdict,
            slots_for_clients: Rc::new(Cell::new(count)),
            fault_counters: Counting::default(),
            trace: Trace::new(trace_log),
            phase: Phase::Chaos,
            alive_since: None,
            cluster: CLUSTER,
            release: None,
            is_finalizing: false,
            proposed: BTreeMap::new(),
            newest_leader: (Term(0), 0),
            newest_revision: Revision(0),
            disturbed_at: 0,
            stalled_until: 0,
            lost_forward: None,
            yielded: None,
            is_maintained: false,
            added_sync_delay: 0,
            intercepted: None,
            done: false,
            early_end: None,
            outline,
        }
    }

    /// Whether several clusters may run in this world. Then the story is the operator of all hosts.
    pub const fn has_stories(&self) -> bool {
        self.outline.stories.is_some()
    }

    /// Adds a line if the trace is recorded.
    pub fn log<T: Into<Text>>(&self, line: impl FnOnce() -> T) {
        self.trace.log(self.now, line);
    }

    pub fn after(&mut self, delay: Nanos, event: impl Timed) {
        self.at(self.now + delay, event);
    }

    pub fn at(&mut self, at: Nanos, event: impl Timed) {
        self.nodes.plan(at.max(self.now), event);
    }

    /// Plans a job for the current process of the member.
    pub fn plan(&mut self, member: usize, delay: Nanos, job: Job) {
        self.after(delay, HostTimer::Job { member, incarnation: self.members[member].incarnation, job });
    }

    /// Kills the current process of the member after `delay`. The next one starts `down` later.
    pub fn kill_after(&mut self, member: usize, delay: Nanos, down: Nanos) {
        self.after(delay, HostTimer::Die { member, incarnation: self.members[member].incarnation, down });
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
        self.after(delay, HostTimer::Restart { member, incarnation: self.members[member].incarnation });
    }

    /// Sends a request of the simulator itself, if the member runs. Without `op`, no client gets the response.
    pub fn submit(
        &mut self,
        member: usize,
        op: Option<OpId>,
        deadline: Option<Monotonic>,
        body: Body,
    ) -> Option<LocalRequestId> {
        let local_id = self.members[member].process.as_mut()?.open_ticket(op);
        let request = Request { local_id, deadline, require_leader: false, body };
        self.send_to_log_half(member, LogInput::Client(request));
        Some(local_id)
    }

    /// The host that answers a single request of `member` at these URLs. TCP hides all faults of a link but a cut.
    pub fn reach(&self, member: usize, urls: &[String]) -> Option<usize> {
        let other = self.members.listening_at(urls.iter())?;
        let is_cut = self.network.cut(member, other).or(self.network.cut(other, member)).is_some();
        (other != member && !is_cut && self.members[other].paused == 0).then_some(other)
    }

    /// The member stays down: it is beyond repair, or waits for the operator of a story.
    pub fn lose(&mut self, member: usize, why: &str) {
        let verb = if self.has_stories() { "stays down" } else { "is lost" };
        self.members[member].lost = true;
        self.trace.log(self.now, || about!([member], "{member} {verb}: {why}"));
    }

    /// The members that are not cut off from this one notice that its connections are closed.
    pub fn close_connections(&mut self, member: usize) {
        for other in (0..self.members.len()).filter(|other| *other != member) {
            if self.network.cut(member, other).is_none() {
                let delay = self.rng.long_tail(150_000, 5 * MILLISECOND);
                let peer = self.members[member].id;
                self.plan(other, delay, Job::PeerClosed { host: member, peer });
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
        let host = Member::new(self.outline.seed, self.members.len());
        let slot = (host.id, peer_urls(host.id, 0));
        self.members.push(host);
        self.nodes.add_member();

        self.slots_for_clients.set(self.members.len());
        slot
    }

    /// Changes the rate of a member's clock, and plans its next wake-up again.
    pub fn set_drift(&mut self, member: usize, ppm: i64) {
        self.members[member].clock.set_drift(self.now, ppm);
        if let Some(process) = self.members[member].process.as_mut() {
            process.wake_planned[Half::Log as usize] = None;
            self.plan(member, 0, Job::Wake { half: Half::Log });
        }
    }

    /// Whether a leader had a reason to step down recently: it has yielded, or a state has diverged.
    pub fn may_change_leader(&self) -> bool {
        self.is_recent(self.yielded) || self.is_recent(self.members.damage.last_divergence)
    }

    /// Whether a member waits for a correct state, or the cluster for the successor of such a leader.
    pub fn is_replacing_state(&self) -> bool {
        let waits = |member: usize| self.members.process(member).view.check_not_diverged().is_err();
        self.is_recent(self.members.damage.last_divergence) || self.members.alive().any(waits)
    }

    fn is_recent(&self, at: Option<Nanos>) -> bool {
        at.is_some_and(|at| at + self.parameters.patience(RECENT_TIMEOUTS) > self.now)
    }

    /// Draws how much longer than usual a sync takes that begins now.
    pub fn sync_delay(&mut self, member: usize) -> Nanos {
        let stall = self.stalled_until.saturating_sub(self.now);
        stall + self.outline.machines.sync(member, &mut self.members[member].disk_rng)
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
