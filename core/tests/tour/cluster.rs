//! Three complete members in virtual time, with a trace of every step. This host of the two halves and the
//! watch hub works like the production host, but flushes after each input, so that each effect follows its
//! cause in the trace.

use bytes::Bytes;
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::command::{Command, Put, Range, RequestError, prepare};
use quorate_core::consensus::{Limits, Settings};
use quorate_core::kv::auth::Caller;
use quorate_core::machine::{Machine, MachineLimits, MachineSettings, MemoryRot, View, stored_applied};
use quorate_core::member::{
    self, BatchLimits, Body, LocalRequestId, LogEffect, LogHalf, LogInput, MemberReply, MemberSettings,
    Request, StateEffect, StateHalf, StateInput, StoreDone, StoreWork, SyncLimits, WalDone, WalWork,
};
use quorate_core::storage::WalOp;
use quorate_core::types::{
    BatchNumber, ClusterId, Incarnation, KeyRange, MemberId, Monotonic, Now, SegmentId, StreamId, WallMs,
    WriteNumber,
};
use quorate_core::wal::{Identity, Planner, Recovery, WalSettings, bootstrap_entries};
use quorate_core::watch::{Hub, HubInput, HubLimits};
use quorate_testkit::MemoryStore;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write};
use std::sync::Arc;
use std::time::Duration;

pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(100);
const LATENCY: Duration = Duration::from_millis(1);
const FSYNC: Duration = Duration::from_millis(3);
const STORE: Duration = Duration::from_millis(1);
const SEGMENT_BYTES: u64 = 64 << 10;

enum Event {
    Log(LogInput),
    State(StateInput<MemoryStore>),
    Write(WriteNumber, Vec<WalOp>),
    Store(StoreWork),
}

struct Running {
    log: LogHalf,
    state: StateHalf<MemoryStore>,
    hub: Hub<MemoryStore>,
    view: Arc<View<MemoryStore>>,
}

#[derive(Default)]
struct Process {
    running: Option<Running>,
    restarts: u64,
    segments: BTreeMap<SegmentId, Vec<u8>>,
    /// A write that was in progress when the disk stalled.
    stalled: Option<Vec<WalOp>>,
    is_stalled: bool,
    store: MemoryStore,
    /// The newest batch in `store`.
    persisted: BatchNumber,
    /// A snapshot that is being received.
    received: MemoryStore,
}

pub struct Cluster {
    now: Duration,
    processes: BTreeMap<u64, Process>,
    queue: BTreeMap<(Duration, u64), (u64, u64, Event)>,
    queued: u64,
    cut: BTreeSet<u64>,
    next_local_id: u64,
    reads: BTreeMap<LocalRequestId, Bytes>,
    trace: String,
    /// The trace only has steps of these members.
    shown: BTreeSet<u64>,
    machine: MachineLimits,
    hub: HubLimits,
    limits: Limits,
    sync: SyncLimits,
}

impl Cluster {
    /// Three idle members, of which the first is the leader.
    pub fn new() -> Self {
        Self::with(MachineLimits::default(), HubLimits::default())
    }

    pub fn with(machine: MachineLimits, hub: HubLimits) -> Self {
        Self::with_log(machine, hub, Limits::default(), SyncLimits::default())
    }

    /// Like [`Self::new`], but the members keep as little of their log as possible.
    pub fn with_short_log() -> Self {
        let limits = Limits { retained_entries: 0, absent_after: ELECTION_TIMEOUT, ..Limits::default() };
        let sync = SyncLimits { entries: 1, ..SyncLimits::default() };
        Self::with_log(MachineLimits::default(), HubLimits::default(), limits, sync)
    }

    fn with_log(machine: MachineLimits, hub: HubLimits, limits: Limits, sync: SyncLimits) -> Self {
        // Members of the first level announce nothing, which keeps the traces short.
        let machine = MachineLimits { feature_level: FeatureLevel::FIRST, ..machine };
        let mut cluster = Self {
            now: Duration::ZERO,
            processes: (1..=3).map(|id| (id, Process::default())).collect(),
            queue: BTreeMap::new(),
            queued: 0,
            cut: BTreeSet::new(),
            next_local_id: 0,
            reads: BTreeMap::new(),
            trace: String::new(),
            shown: BTreeSet::from([1, 2, 3]),
            machine,
            hub,
            limits,
            sync,
        };
        for id in 1..=3 {
            cluster.start(id);
        }
        cluster.settle();
        cluster.elect(1);
        cluster.trace.clear();
        cluster
    }

    pub fn trace(&self) -> &str {
        &self.trace
    }

    /// Limits the trace to these members from now on.
    pub fn show_only(&mut self, ids: &[u64]) {
        self.shown = ids.iter().copied().collect();
        self.trace.clear();
    }

    pub fn note(&mut self, text: &str) {
        writeln!(self.trace, "-- {text}").unwrap();
    }

    /// Delivers all pending events, without firing any timer.
    pub fn settle(&mut self) {
        while let Some(((at, _), (id, restarts, event))) = self.queue.pop_first() {
            self.now = self.now.max(at);
            if self.processes[&id].restarts == restarts {
                self.happen(id, event);
            }
        }
    }

    /// Lets an election timeout pass for one member, which then wins the election.
    pub fn elect(&mut self, id: u64) {
        self.now += ELECTION_TIMEOUT * 2;
        self.happen(id, Event::Log(LogInput::Wake));
        self.settle();
        assert!(
            self.processes[&id].running.as_ref().unwrap().log.status().leader == Some(MemberId(id)),
            "{}",
            self.trace
        );
    }

    /// Lets time pass while the leader sends heartbeats.
    pub fn pass(&mut self, id: u64, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.beat(id);
        }
    }

    /// Advances the clock to a leader's next heartbeat.
    pub fn beat(&mut self, id: u64) {
        self.now += Duration::from_millis(10);
        self.happen(id, Event::Log(LogInput::Wake));
        self.settle();
    }

    pub fn put(&mut self, id: u64, key: &'static str, value: &'static str) {
        let put = Put { key: key.into(), value: value.into(), ..Put::default() };
        let prepared = prepare(Caller::Anonymous, &Command::Put(put));
        self.request(id, Body::Propose(prepared));
    }

    pub fn read(&mut self, id: u64, key: &'static str) {
        self.reads.insert(LocalRequestId(self.next_local_id + 1), key.into());
        self.request(id, Body::Read);
    }

    fn request(&mut self, id: u64, body: Body) {
        self.next_local_id += 1;
        let request = Request {
            local_id: LocalRequestId(self.next_local_id),
            deadline: None,
            require_leader: false,
            body,
        };
        self.happen(id, Event::Log(LogInput::Client(request)));
    }

    pub fn watch(&mut self, id: u64, input: HubInput<MemoryStore>) {
        self.step_hub(id, input);
    }

    /// Drops all messages from and to a member from now on.
    pub fn isolate(&mut self, id: u64) {
        self.note(&format!("n{id} is disconnected"));
        self.cut.insert(id);
    }

    pub fn heal(&mut self) {
        self.note("all members are connected again");
        self.cut.clear();
    }

    /// Keeps this member's log writes pending.
    pub fn stall_disk(&mut self, id: u64) {
        self.processes.get_mut(&id).unwrap().is_stalled = true;
    }

    /// Flips a bit in the member's memory of a key.
    pub fn rot(&mut self, id: u64, key: &str, rot: MemoryRot) {
        self.note(&format!("a bit flips in the memory of n{id}"));
        let running = self.processes.get_mut(&id).unwrap().running.as_mut().unwrap();
        assert!(running.state.rot(key.as_bytes(), rot), "{key} is in memory");
    }

    /// Makes the next read of a row fail, but no later one.
    pub fn fail_read(&self, id: u64) {
        self.processes[&id].store.fail_read(1);
    }

    /// The published state of a member.
    pub fn view(&self, id: u64) -> Arc<View<MemoryStore>> {
        Arc::clone(&self.processes[&id].running.as_ref().unwrap().view)
    }

    /// Runs all timers of the state halves, and their effects, for a period of time.
    pub fn wake_states(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let running =
                |process: &Process| process.running.as_ref().map(|running| running.state.deadline());
            let due = self.processes.iter().filter_map(|(id, process)| Some((running(process)?, *id))).min();
            let Some((Monotonic(at), id)) = due.filter(|(at, _)| at.0 <= end) else { break };
            self.now = self.now.max(at);
            self.happen(id, Event::State(StateInput::Wake));
            self.settle();
        }
        self.now = end;
    }

    /// Crashes the member. Only the first half of each part of its pending write is on the disk.
    pub fn crash_torn(&mut self, id: u64) {
        self.note(&format!("n{id} crashes during a write"));
        let process = self.processes.get_mut(&id).unwrap();
        process.running = None;
        process.restarts += 1;
        process.is_stalled = false;
        for op in process.stalled.take().unwrap() {
            let op = match op {
                WalOp::WriteAt { segment, offset, bytes } => {
                    WalOp::WriteAt { segment, offset, bytes: bytes.slice(..bytes.len() / 2) }
                }
                other => other,
            };
            execute(&mut process.segments, op);
        }
    }

    pub fn start(&mut self, id: u64) {
        let founders: Vec<_> = (1..=3).map(|id| (MemberId(id), vec![format!("http://n{id}")])).collect();
        let (entries, configuration) = bootstrap_entries(&founders);
        let wal = WalSettings { segment_bytes: SEGMENT_BYTES, spare_segments: 0 };
        let process = self.processes.get_mut(&id).unwrap();
        let applied = stored_applied(&process.store).unwrap().unwrap_or_default().index;
        let mut recovery = Recovery::new(applied, wal, [id as u8; 32]);
        for (segment, content) in &process.segments {
            recovery.segment(*segment, &Bytes::copy_from_slice(content)).unwrap();
        }
        let identity = Identity { cluster: ClusterId(1), member: MemberId(id) };
        let recovered = match recovery.finish() {
            Ok(recovered) => recovered,
            Err(_) => Planner::bootstrap(identity, entries, wal, [id as u8; 32]),
        };
        let incarnation: Incarnation = recovered.incarnation;
        if let Some(torn_tail) = &recovered.torn_tail {
            writeln!(self.trace, "-- n{id} starts: {torn_tail}").unwrap();
        }
        let machine_settings = MachineSettings { member: MemberId(id), incarnation, limits: self.machine };
        let process = self.processes.get_mut(&id).unwrap();
        let machine = Machine::open(machine_settings, process.store.clone()).unwrap();
        let settings = Settings {
            member: MemberId(id),
            incarnation,
            heartbeat_interval: Duration::from_millis(10),
            election_timeout: ELECTION_TIMEOUT,
            pre_vote: true,
            advance_first_election: false,
            priority: 1,
            strict_reconfig: true,
            learners_max: 1,
            seed: [id as u8; 32],
            limits: self.limits,
        };
        let now = Now { monotonic: Monotonic(self.now), wall: WallMs(0) };
        let (log, state) =
            member::open(settings, member_settings(self.sync), recovered, configuration, machine, now);
        let view = state.view();
        let hub = Hub::new(self.hub, Arc::clone(&view), now);
        process.running = Some(Running { log, state, hub, view });
        self.flush_log(id);
        self.flush_state(id);
    }

    fn now(&self) -> Now {
        Now { monotonic: Monotonic(self.now), wall: WallMs(0) }
    }

    fn enqueue(&mut self, after: Duration, id: u64, event: Event) {
        self.queued += 1;
        let restarts = self.processes[&id].restarts;
        self.queue.insert((self.now + after, self.queued), (id, restarts, event));
    }

    fn show(&mut self, id: u64, actor: &str, input: &dyn Display) {
        if self.shown.contains(&id) {
            writeln!(self.trace, "{:>4}ms n{id} {actor:<5} {input}", self.now.as_millis()).unwrap();
        }
    }

    fn effect(&mut self, id: u64, effect: &dyn Display) {
        if self.shown.contains(&id) {
            writeln!(self.trace, "                {effect}").unwrap();
        }
    }

    /// An input from the member itself was already shown as an effect. It is shown again only if it has
    /// effects.
    fn unless_followed(&mut self, quiet: bool, before: usize, shown: usize) {
        if quiet && self.trace.len() == shown {
            self.trace.truncate(before);
        }
    }

    fn happen(&mut self, id: u64, event: Event) {
        let now = self.now();
        match event {
            Event::Log(input) => {
                let quiet = matches!(input, LogInput::State(_) | LogInput::Wal(_));
                let before = self.trace.len();
                self.show(id, "log", &input);
                let shown = self.trace.len();
                let Some(running) = &mut self.processes.get_mut(&id).unwrap().running else { return };
                let mut out = Vec::new();
                running.log.step(now, input, &mut out);
                self.carry_out_log(id, out);
                self.flush_log(id);
                self.unless_followed(quiet, before, shown);
            }
            Event::State(input) => {
                let before = self.trace.len();
                self.show(id, "state", &input);
                let shown = self.trace.len();
                let Some(running) = &mut self.processes.get_mut(&id).unwrap().running else { return };
                let mut out = Vec::new();
                running.state.step(now, input, &mut out);
                self.carry_out_state(id, out);
                self.flush_state(id);
                self.unless_followed(true, before, shown);
            }
            Event::Write(number, ops) => {
                let process = self.processes.get_mut(&id).unwrap();
                if process.is_stalled {
                    process.stalled.get_or_insert(ops);
                    return;
                }
                for op in ops {
                    execute(&mut process.segments, op);
                }
                self.happen(id, Event::Log(LogInput::Wal(WalDone::Durable(number))));
            }
            Event::Store(work) => {
                let process = self.processes.get_mut(&id).unwrap();
                match work {
                    StoreWork::Persist { number, batch, .. } => {
                        process.store.write(&batch);
                        process.persisted = number;
                        let reader = process.store.clone();
                        self.happen(
                            id,
                            Event::State(StateInput::Store(StoreDone::Persisted { number, reader })),
                        );
                    }
                    StoreWork::Sync => {
                        let number = process.persisted;
                        self.happen(id, Event::State(StateInput::Store(StoreDone::Synced(number))));
                    }
                    StoreWork::BeginState { anew, .. } => {
                        if anew {
                            process.received = MemoryStore::default();
                        }
                        let reader = process.received.clone();
                        self.happen(id, Event::State(StateInput::Store(StoreDone::StateBegun { reader })));
                    }
                    StoreWork::StoreRows { batch, .. } => {
                        process.received.write(&batch);
                        self.state_stored(id);
                    }
                    StoreWork::SyncState { .. } => self.state_stored(id),
                    StoreWork::SwitchState { .. } => {
                        process.store = std::mem::take(&mut process.received);
                        process.persisted = BatchNumber::default();
                        self.happen(id, Event::State(StateInput::Store(StoreDone::Switched)));
                    }
                    StoreWork::DropState { .. } => process.received = MemoryStore::default(),
                    StoreWork::Clean(cleaning) => {
                        process.store.clean(cleaning);
                        let reader = process.store.clone();
                        self.happen(id, Event::State(StateInput::Store(StoreDone::Cleaned { reader })));
                    }
                }
            }
        }
    }

    fn state_stored(&mut self, id: u64) {
        let reader = self.processes[&id].received.clone();
        self.happen(id, Event::State(StateInput::Store(StoreDone::StateStored { reader })));
    }

    fn flush_log(&mut self, id: u64) {
        let now = self.now();
        let Some(running) = &mut self.processes.get_mut(&id).unwrap().running else { return };
        let mut out = Vec::new();
        running.log.flush(now, &mut out);
        self.carry_out_log(id, out);
    }

    fn flush_state(&mut self, id: u64) {
        let now = self.now();
        let Some(running) = &mut self.processes.get_mut(&id).unwrap().running else { return };
        let mut out = Vec::new();
        running.state.flush(now, &mut out);
        self.carry_out_state(id, out);
    }

    fn carry_out_log(&mut self, id: u64, effects: Vec<LogEffect>) {
        for effect in effects {
            if !matches!(effect, LogEffect::Wal(WalWork::Prepare { .. })) {
                self.effect(id, &effect);
            }
            match effect {
                LogEffect::Wal(WalWork::Write { number, ops }) => {
                    self.enqueue(FSYNC, id, Event::Write(number, ops))
                }
                LogEffect::Wal(WalWork::Read { segment, offset, length }) => {
                    let content = &self.processes[&id].segments[&segment];
                    let bytes = Bytes::copy_from_slice(&content[offset as usize..][..length as usize]);
                    self.enqueue(
                        STORE,
                        id,
                        Event::Log(LogInput::Wal(WalDone::Read { segment, offset, bytes })),
                    );
                }
                LogEffect::Wal(WalWork::Prepare { .. }) | LogEffect::Connect(_) | LogEffect::Event(_) => {}
                LogEffect::Send(envelope) => {
                    let to = envelope.to.0;
                    if !self.cut.contains(&id) && !self.cut.contains(&to) {
                        self.enqueue(LATENCY, to, Event::Log(LogInput::Peer(envelope)));
                    }
                }
                LogEffect::State(order) => {
                    self.enqueue(Duration::ZERO, id, Event::State(StateInput::Log(order)))
                }
                LogEffect::Reply(local_id, answer, _) => self.answer(id, local_id, answer),
                LogEffect::Fatal(reason) => panic!("{reason}"),
            }
        }
    }

    fn carry_out_state(&mut self, id: u64, effects: Vec<StateEffect<MemoryStore>>) {
        for effect in effects {
            self.effect(id, &effect);
            match effect {
                StateEffect::Store(work) => self.enqueue(STORE, id, Event::Store(work)),
                StateEffect::Publish(view) => {
                    self.processes.get_mut(&id).unwrap().running.as_mut().unwrap().view = Arc::clone(&view);
                    self.step_hub(id, HubInput::<MemoryStore>::Published(view));
                }
                StateEffect::Reply(local_id, answer, _) => self.answer(id, local_id, answer),
                StateEffect::ReadChunk(read) => {
                    self.enqueue(STORE, id, Event::State(StateInput::ChunkRead(read.run())))
                }
                StateEffect::Snapshot(_) | StateEffect::Digest(_) => {}
                StateEffect::Log(report) => {
                    self.enqueue(Duration::ZERO, id, Event::Log(LogInput::State(report)))
                }
                StateEffect::Fatal(reason) => panic!("{reason}"),
            }
        }
    }

    /// The hub is only shown if it has effects.
    fn step_hub(&mut self, id: u64, input: HubInput<MemoryStore>) {
        let now = self.now();
        let shown = (!matches!(input, HubInput::<MemoryStore>::Published(_))).then(|| input.to_string());
        let hub = &mut self.processes.get_mut(&id).unwrap().running.as_mut().unwrap().hub;
        let mut out = Vec::new();
        hub.step(now, input, &mut out);
        hub.flush(now, &mut out);
        while hub.deadline() <= now.monotonic {
            hub.flush(now, &mut out);
        }
        if let Some(input) = shown.or_else(|| (!out.is_empty()).then(|| "published".to_owned())) {
            self.show(id, "hub", &input);
        }
        for effect in out {
            self.effect(id, &effect);
        }
    }

    fn answer(&mut self, id: u64, local_id: LocalRequestId, answer: Result<MemberReply, RequestError>) {
        let Some(key) = self.reads.remove(&local_id).filter(|_| answer == Ok(MemberReply::Ready)) else {
            return;
        };
        let view = &self.processes[&id].running.as_ref().unwrap().view;
        let range = Range { range: KeyRange { key: key.clone(), end: Bytes::new() }, ..Range::default() };
        let reply = view.range(&range).unwrap();
        let value = reply.kvs.first().map(|kv| kv.value());
        let line = format!(
            "{local_id} reads {key:?} = {:?} at revision {}",
            value.unwrap_or_default(),
            reply.revision
        );
        self.effect(id, &line);
    }
}

pub fn stream(id: u64) -> StreamId {
    StreamId(id)
}

fn execute(segments: &mut BTreeMap<SegmentId, Vec<u8>>, op: WalOp) {
    match op {
        WalOp::Create { segment, length } => drop(segments.insert(segment, vec![0; length as usize])),
        WalOp::Recycle { from, to } => {
            let content = segments.remove(&from).expect("recycled segment exists");
            segments.insert(to, content);
        }
        WalOp::WriteAt { segment, offset, bytes } => {
            segments.get_mut(&segment).expect("written segment exists")[offset as usize..][..bytes.len()]
                .copy_from_slice(&bytes);
        }
        WalOp::Remove { segment } => drop(segments.remove(&segment)),
        WalOp::Sync { .. } | WalOp::SyncDirectory => {}
    }
}

/// Without any batching delays, so that each event is reported at once.
fn member_settings(sync: SyncLimits) -> MemberSettings {
    let batch =
        BatchLimits { persist_delay: Duration::ZERO, report_delay: Duration::ZERO, ..BatchLimits::default() };
    MemberSettings { batch, sync, ..MemberSettings::default() }
}
