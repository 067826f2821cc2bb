//! A member as a task of tokio. Its disk answers at once and never fails: `sim` covers disks.

#![allow(clippy::disallowed_types, reason = "this host only passes on the errors of the actors")]

use crate::{cluster::Cluster, world::Dice};
use quorate_core::{
    cluster::start::first_members,
    command::{Command, Member, Reply, RequestError},
    consensus::{Envelope, Limits, RaftStatus, Settings},
    kv::lease::{LeaseCall, LeaseTime},
    machine::{Machine, MachineLimits, MachineSettings, View, check_and_prepare, stored_applied},
    member::{
        self, Body, LocalRequestId, LogEffect, LogHalf, LogInput, MemberReply, MemberSettings, Request,
        StateEffect, StateHalf, StateInput, StoreDone, StoreWork, WalDone, WalWork,
    },
    types::{
        BatchNumber, ClusterId, MemberId, Monotonic, Now, Revision, StreamId, WallMs,
        entry::MembershipChange, timeline::Timeline,
    },
    wal::{Identity, Planner, Recovery, WalSettings, bootstrap_entries},
    watch::{Hub, HubInput, HubLimits},
};
use quorate_testkit::{MemoryStore, disk::SimDisk};
use quorate_web::{
    Options, Routes, ServerContext,
    backend::{
        Backend, Consistency, Context, Peers, Status,
        watch_stream::{self, HubRequest, ResponseSender, WatchMetrics, WatchReceiver, WatchSender},
    },
};
use std::{
    collections::BTreeMap,
    mem::take,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

pub const MEMBERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];
const CLUSTER: ClusterId = ClusterId(1);
const WAL: WalSettings = WalSettings { segment_bytes: 256 << 10, spare_segments: 0 };

type Answer<T> = Result<T, RequestError>;
type SharedView = Arc<View<MemoryStore>>;

#[derive(Default)]
pub struct Disk {
    log: SimDisk,
    store: MemoryStore,
}

/// The side of a member that its handlers and its peers use.
#[derive(Clone)]
pub struct Handle {
    pub killed: CancellationToken,
    inbox: mpsc::UnboundedSender<LogInput>,
    hub: mpsc::Sender<HubRequest>,
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    view: SharedView,
    raft: RaftStatus,
    /// The last number of a request or a stream.
    count: u64,
    waiting: BTreeMap<LocalRequestId, oneshot::Sender<Answer<MemberReply>>>,
}

struct Process {
    handle: Handle,
    cluster: Cluster,
    disk: Arc<Mutex<Disk>>,
    log: (LogHalf, Vec<LogInput>),
    state: (StateHalf<MemoryStore>, Vec<StateInput<MemoryStore>>),
    hub: (Hub<MemoryStore>, Vec<HubInput<MemoryStore>>),
    streams: BTreeMap<StreamId, (ResponseSender, watch::Sender<bool>)>,
    persisted: BatchNumber,
}

impl Handle {
    pub fn start(
        member: MemberId,
        disk: &Arc<Mutex<Disk>>,
        cluster: &Cluster,
        dice: &Dice,
    ) -> (Self, Routes) {
        let seed = std::array::from_fn(|_| dice.below(256) as u8);
        let Disk { log, store } = &*disk.lock().unwrap();
        let log = if log.segments().is_empty() {
            let founders = MEMBERS.map(|id| (id, vec![format!("http://member-{id}:2380")]));
            Planner::bootstrap(
                Identity { cluster: CLUSTER, member },
                bootstrap_entries(&founders).0,
                WAL,
                seed,
            )
        } else {
            let applied = stored_applied(store).unwrap().unwrap_or_default();
            log.recover(Recovery::new(applied.index, WAL, seed)).unwrap()
        };
        let (incarnation, members) = (log.incarnation, first_members(&log).cloned().unwrap_or_default());
        let settings = Settings {
            member,
            incarnation,
            heartbeat_interval: Duration::from_millis(250),
            election_timeout: Options::default().election_timeout,
            pre_vote: true,
            advance_first_election: true,
            priority: 1,
            strict_reconfig: true,
            learners_max: 1,
            seed,
            limits: Limits::default(),
        };
        let machine = MachineSettings { member, incarnation, limits: MachineLimits::default() };
        let machine = Machine::open(machine, store.clone()).unwrap();
        let (log, state) =
            member::open(settings, MemberSettings::default(), log, members, machine, Now::default());
        let ((inbox, inputs), (hub, hub_requests)) = (mpsc::unbounded_channel(), mpsc::channel(64));
        let shared = Shared { view: state.view(), raft: log.status(), count: 0, waiting: BTreeMap::new() };
        let handle =
            Self { killed: CancellationToken::new(), inbox, hub, shared: Arc::new(Mutex::new(shared)) };
        let process = Process {
            handle: handle.clone(),
            cluster: cluster.clone(),
            disk: Arc::clone(disk),
            hub: (Hub::new(HubLimits::default(), state.view(), Now::default()), Vec::new()),
            log: (log, Vec::new()),
            state: (state, Vec::new()),
            streams: BTreeMap::new(),
            persisted: BatchNumber::default(),
        };
        tokio::spawn(Box::new(process).run(inputs, hub_requests));
        let options = Options { lease_seed: dice.below(u64::MAX), ..Options::default() };
        let server = ServerContext::new(options, Default::default());
        (handle.clone(), quorate_web::grpc_routes(handle, &server))
    }

    pub fn leads(&self) -> bool {
        let raft = &self.shared().raft;
        raft.leader == Some(raft.member)
    }

    pub fn receive(&self, envelope: Envelope) {
        let _ = self.inbox.send(LogInput::Peer(envelope));
    }

    async fn ask(&self, body: Body, Context { require_leader, .. }: Context) -> Answer<MemberReply> {
        let (local_id, (sender, reply)) = (LocalRequestId(self.next_number()), oneshot::channel());
        self.shared().waiting.insert(local_id, sender);
        let _ = self.inbox.send(LogInput::Client(Request { local_id, deadline: None, require_leader, body }));
        reply.await.expect("this handle keeps the sender")
    }

    fn reply(&self, id: LocalRequestId, answer: Answer<MemberReply>) {
        let _ = self.shared().waiting.remove(&id).expect("a request has one reply").send(answer);
    }

    fn next_number(&self) -> u64 {
        let mut shared = self.shared();
        shared.count += 1;
        shared.count
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap()
    }
}

impl Process {
    async fn run(
        mut self: Box<Self>,
        mut inputs: mpsc::UnboundedReceiver<LogInput>,
        mut hub_requests: mpsc::Receiver<HubRequest>,
    ) {
        let (began, killed) = (Instant::now(), self.handle.killed.clone());
        while !killed.is_cancelled() {
            let now = Now { monotonic: Monotonic(began.elapsed()), wall: WallMs(0) };
            self.log.1.extend((self.log.0.deadline() <= now.monotonic).then_some(LogInput::Wake));
            self.state.1.extend((self.state.0.deadline() <= now.monotonic).then_some(StateInput::Wake));
            loop {
                self.run_log(now);
                self.run_state(now);
                if self.log.1.is_empty() && self.state.1.is_empty() && !self.state.0.has_committed() {
                    break;
                }
            }
            self.run_hub(now);
            let deadline = self.log.0.deadline().min(self.state.0.deadline()).min(self.hub.0.deadline());
            tokio::select! {
                biased;
                () = killed.cancelled() => {}
                Some(input) = inputs.recv() => self.log.1.push(input),
                Some(request) = hub_requests.recv() => self.pass_to_hub(request),
                () = sleep(deadline.0.saturating_sub(now.monotonic.0).max(Duration::from_millis(1))) => {}
            }
        }
    }

    fn run_log(&mut self, now: Now) {
        let ((half, inputs), mut effects) = (&mut self.log, Vec::new());
        take(inputs).into_iter().for_each(|input| half.step(now, input, &mut effects));
        half.flush(now, &mut effects);
        self.handle.shared().raft = half.status();
        let log = &mut self.disk.lock().unwrap().log;
        for effect in effects {
            match effect {
                LogEffect::Send(envelope) => self.cluster.send(envelope),
                LogEffect::Reply(id, answer, _) => self.handle.reply(id, answer),
                LogEffect::State(message) => self.state.1.push(StateInput::Log(message)),
                LogEffect::Wal(WalWork::Read { segment, offset, length }) => {
                    inputs.push(LogInput::Wal(WalDone::Read {
                        segment,
                        offset,
                        bytes: log.read(segment, offset, length),
                    }))
                }
                LogEffect::Wal(WalWork::Write { number, ops }) => {
                    ops.iter().for_each(|op| log.apply(op).unwrap());
                    inputs.push(LogInput::Wal(WalDone::Durable(number)));
                }
                LogEffect::Fatal(reason) => panic!("{reason}"),
                _ => {}
            }
        }
    }

    fn run_state(&mut self, now: Now) {
        let ((half, inputs), mut effects) = (&mut self.state, Vec::new());
        take(inputs).into_iter().for_each(|input| half.step(now, input, &mut effects));
        half.flush(now, &mut effects);
        let store = &mut self.disk.lock().unwrap().store;
        for effect in effects {
            match effect {
                StateEffect::Reply(id, answer, _) => self.handle.reply(id, answer),
                StateEffect::Log(message) => self.log.1.push(LogInput::State(message)),
                StateEffect::Publish(view) => {
                    self.handle.shared().view = Arc::clone(&view);
                    self.hub.1.push(HubInput::<MemoryStore>::Published(view));
                }
                StateEffect::Store(StoreWork::DropState { .. }) => {}
                StateEffect::Store(work) => inputs.push(StateInput::Store(match work {
                    StoreWork::Sync => StoreDone::Synced(self.persisted),
                    StoreWork::Clean(cleaning) => {
                        store.clean(cleaning);
                        StoreDone::Cleaned { reader: store.clone() }
                    }
                    StoreWork::Persist { number, batch, .. } => {
                        self.persisted = number;
                        store.write(&batch);
                        StoreDone::Persisted { number, reader: store.clone() }
                    }
                    other => unreachable!("a run is too short for a snapshot: {other:?}"),
                })),
                StateEffect::Fatal(reason) => panic!("{reason}"),
                _ => {}
            }
        }
    }

    fn run_hub(&mut self, now: Now) {
        let ((hub, inputs), mut effects) = (&mut self.hub, Vec::new());
        take(inputs).into_iter().for_each(|input| hub.step(now, input, &mut effects));
        hub.flush(now, &mut effects);
        for effect in effects {
            if let Some((responses, _)) = self.streams.get(&effect.stream) {
                responses.send(effect.response);
            }
        }
    }

    fn pass_to_hub(&mut self, request: HubRequest) {
        self.hub.1.push(match request {
            HubRequest::Stream(stream, request) => request.input(stream),
            HubRequest::Drained(stream, bytes) => HubInput::<MemoryStore>::Drained(stream, bytes),
            HubRequest::Close(stream) => {
                self.streams.remove(&stream);
                HubInput::<MemoryStore>::Close(stream)
            }
            HubRequest::Open { stream, responses, full } => {
                self.streams.insert(stream, (responses, full));
                HubInput::<MemoryStore>::Open(stream)
            }
        });
    }
}

impl Backend for Handle {
    type Reader = MemoryStore;

    async fn propose(&self, command: Command, context: Context, _: &mut Timeline) -> Answer<Reply> {
        let member = self.status().raft.member;
        let prepared = check_and_prepare(&self.current(), member, context.caller, &command, 0, usize::MAX)?;
        self.ask(Body::Propose(prepared), context).await.map(MemberReply::into_reply)
    }

    async fn view(&self, consistency: Consistency, context: Context, _: &mut Timeline) -> Answer<SharedView> {
        assert_eq!(consistency, Consistency::Linearizable, "the recipes read no stale state");
        self.ask(Body::Read, context).await.map(|_| self.current())
    }

    fn current(&self) -> SharedView {
        Arc::clone(&self.shared().view)
    }

    async fn lease(&self, call: LeaseCall, context: Context) -> Answer<Option<LeaseTime>> {
        self.ask(Body::Lease(call), context).await.map(MemberReply::into_lease_time)
    }

    fn watch(&self, _: Context) -> (WatchSender, WatchReceiver) {
        watch_stream::open(self.hub.clone(), StreamId(self.next_number()), &WatchMetrics::default())
    }

    fn status(&self) -> Status {
        let raft = self.shared().raft.clone();
        Status { cluster: CLUSTER, raft, db_bytes: 0, db_bytes_in_use: 0, quota_bytes: 0 }
    }

    fn time_of(&self, _: MemberId) -> WallMs {
        WallMs(0)
    }

    fn v2_changes(&self) -> watch::Receiver<u64> {
        watch::channel(0).1
    }

    fn peers(&self) -> Peers {
        unreachable!("no recipe calls this")
    }

    fn new_member_id(&self, _: &[String]) -> MemberId {
        unreachable!("no recipe calls this")
    }

    async fn reconfigure(&self, _: MembershipChange, _: Context) -> Answer<Vec<Member>> {
        unreachable!("no recipe calls this")
    }

    async fn transfer(&self, _: MemberId, _: Context) -> Answer<()> {
        unreachable!("no recipe calls this")
    }

    async fn compacted_physically(&self, _: Revision, _: Context) -> Answer<()> {
        unreachable!("no recipe calls this")
    }

    async fn defragment(&self, _: Context) -> Answer<()> {
        unreachable!("no recipe calls this")
    }
}
