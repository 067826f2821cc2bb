//! A backend with a whole member but without threads or a disk: written log entries are durable at once, rows
//! are in memory, and time passes only while a test waits for a reply.

use quorate_core::{
    command::{Command, Member, MemberAttributes, Reply, RequestError},
    consensus::{Configuration, Entry, Envelope, Limits, Message, Payload, RaftMessage, Settings},
    kv::lease::{LeaseCall, LeaseTime},
    machine::{Machine, MachineLimits, MachineSettings, View, check_and_prepare},
    member::{
        self, Body, LocalRequestId, LogEffect, LogHalf, LogInput, MemberLimits, MemberReply, MemberSettings,
        Request, StateEffect, StateHalf, StateInput, StoreDone, StoreWork, WalDone, WalWork,
    },
    types::{
        BatchNumber, ClusterId, LogId, LogIndex, MemberId, Now, Revision, StreamId, Term, WallMs,
        entry::MembershipChange, timeline::Timeline,
    },
    wal::{BOOTSTRAP_TERM, Identity, Planner, WalSettings},
    watch::{Hub, HubInput, HubLimits},
};
use quorate_testkit::MemoryStore;
use quorate_web::backend::{
    Backend, Consistency, Context, Peers, Status,
    watch_stream::{self, HubRequest, ResponseSender, WatchMetrics, WatchReceiver, WatchSender},
};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant, SystemTime},
};
use tokio::sync::{mpsc, watch};

pub const MEMBER: MemberId = MemberId(0x8e9e05c52164694d);
pub const CLUSTER: ClusterId = ClusterId(0xcdf818194e3a8c32);
/// A second voter that does not exist. Tests can send messages in its name.
const OTHER: MemberId = MemberId(0xa5);

const LOCKED: &str = "no test panics while it holds the member";
const QUOTA_BYTES: u64 = 2 << 30;
const MAX_REQUEST_BYTES: usize = 1_536 << 10;

/// Requests of all streams that may wait for the hub.
const HUB_REQUESTS: usize = 64;

#[derive(Clone, Debug)]
pub struct Local {
    host: Arc<Mutex<Host>>,
    hub: mpsc::Sender<HubRequest>,
    watches: WatchMetrics,
    is_stalled: bool,
}

#[derive(Debug)]
struct Host {
    now: Now,
    log: LogHalf,
    state: StateHalf<MemoryStore>,
    hub: Hub<MemoryStore>,
    store: MemoryStore,
    /// The latest applied state.
    view: Arc<View<MemoryStore>>,
    v2_index: watch::Sender<u64>,
    /// The latest batch in `store`.
    persisted: BatchNumber,
    /// Inputs that are not yet processed, in order.
    inputs: VecDeque<Input>,
    requests_sent: u64,
    answers: BTreeMap<LocalRequestId, Result<MemberReply, RequestError>>,
    streams: BTreeMap<StreamId, Client>,
    streams_opened: u64,
    /// Number of ids given to new members.
    members_created: u64,
    /// Bytes of watch responses that were reported as drained.
    drained: usize,
}

/// The channel for the responses of a watch stream.
#[derive(Debug)]
struct Client {
    responses: ResponseSender,
    full: watch::Sender<bool>,
}

#[derive(Debug)]
enum Input {
    Log(LogInput),
    State(StateInput<MemoryStore>),
}

impl Local {
    /// The only member, which is the leader.
    pub fn new() -> Self {
        Self::leading(MemberLimits::default())
    }

    /// As [`Self::new`], with a published name, because members without a name do not count as started.
    pub async fn started() -> Self {
        let local = Self::new();
        let attributes = MemberAttributes { member: MEMBER, name: "one".into(), client_urls: Vec::new() };
        let context = Context::internal(None);
        let published = local.propose(Command::Publish(attributes), context, &mut Timeline::default()).await;
        published.expect("this member is the leader");
        local
    }

    /// A leader with the maximum number of pending requests.
    pub fn with_full_queue() -> Self {
        Self::leading(MemberLimits { waiting_requests: 0, ..MemberLimits::default() })
    }

    /// One of two voters, without a leader because the other one does not exist.
    pub fn without_leader() -> Self {
        Self::of(Host::open(&[MEMBER, OTHER], &[], settings()))
    }

    /// A follower of [`OTHER`], which has sent one message. Requests to the leader time out long before an
    /// election begins.
    pub fn follower() -> Self {
        let settings = MemberSettings { request_timeout: Duration::from_millis(5), ..settings() };
        let mut host = Host::open(&[MEMBER, OTHER], &[], settings);
        let heartbeat = RaftMessage::Heartbeat {
            commit: Default::default(),
            receipts: Default::default(),
            round: 0,
            replicated: LogIndex(0),
        };
        let message = Message::Raft(heartbeat);
        host.process(Input::Log(LogInput::Peer(Envelope {
            from: OTHER,
            to: MEMBER,
            term: Term(2),
            message,
        })));
        assert_eq!(host.log.status().leader, Some(OTHER));
        Self::of(host)
    }

    pub fn learner() -> Self {
        Self::of(Host::open(&[OTHER], &[MEMBER], settings()))
    }

    /// A member without a leader that never responds to a write.
    pub fn stalled() -> Self {
        Self { is_stalled: true, ..Self::without_leader() }
    }

    fn leading(limits: MemberLimits) -> Self {
        let mut host = Host::open(&[MEMBER], &[], MemberSettings { limits, ..settings() });
        while host.log.status().leader != Some(MEMBER) {
            host.wait();
        }
        Self::of(host)
    }

    fn of(host: Host) -> Self {
        let (hub, mut requests) = mpsc::channel(HUB_REQUESTS);
        let local = Self {
            host: Arc::new(Mutex::new(host)),
            hub,
            watches: WatchMetrics::default(),
            is_stalled: false,
        };
        let host = Arc::clone(&local.host);
        tokio::spawn(async move {
            while let Some(request) = requests.recv().await {
                host.lock().expect(LOCKED).take(request);
            }
        });
        local
    }

    /// Lets time pass until the member no longer has a leader.
    pub fn lose_leader(&self) {
        let mut host = self.host();
        assert_ne!(host.log.status().leader, Some(MEMBER), "the only voter never loses its leadership");
        while host.log.status().leader.is_some() {
            host.wait();
        }
    }

    /// Lets time pass.
    pub fn advance(&self, time: Duration) {
        let mut host = self.host();
        let until = host.now.monotonic + time;
        while host.log.deadline().min(host.state.deadline()) <= until {
            host.wait();
        }
        host.now.monotonic = until;
    }

    pub fn drained(&self) -> usize {
        self.host().drained
    }

    fn host(&self) -> MutexGuard<'_, Host> {
        self.host.lock().expect(LOCKED)
    }
}

fn settings() -> MemberSettings {
    MemberSettings { quota_bytes: Some(QUOTA_BYTES), ..MemberSettings::default() }
}

impl Host {
    fn open(voters: &[MemberId], learners: &[MemberId], settings: MemberSettings) -> Self {
        let configuration = Configuration {
            voters: voters.iter().copied().collect(),
            learners: learners.iter().copied().collect(),
            peer_urls: voters
                .iter()
                .chain(learners)
                .map(|member| (*member, vec!["http://127.0.0.1:2380".into()]))
                .collect(),
            ..Configuration::default()
        };
        let payload = Payload::Configuration { request: None, configuration: configuration.clone() };
        let founding = Entry { id: LogId { term: BOOTSTRAP_TERM, index: LogIndex(1) }, payload };
        let identity = Identity { cluster: CLUSTER, member: MEMBER };
        let recovered = Planner::bootstrap(identity, vec![founding], WalSettings::default(), [0; 32]);
        let consensus = Settings {
            member: MEMBER,
            incarnation: recovered.incarnation,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            pre_vote: true,
            advance_first_election: false,
            priority: 1,
            strict_reconfig: true,
            learners_max: 1,
            seed: [0; 32],
            limits: Limits::default(),
        };
        let (now, store) = (Now::default(), MemoryStore::default());
        let machine = MachineSettings {
            member: MEMBER,
            incarnation: recovered.incarnation,
            limits: MachineLimits::default(),
        };
        let machine = Machine::open(machine, store.clone()).expect("an empty store opens");
        let (log, state) = member::open(consensus, settings, recovered, configuration, machine, now);
        let view = state.view();
        let hub = Hub::new(HubLimits::default(), Arc::clone(&view), now);
        let mut host = Self {
            now,
            log,
            state,
            hub,
            store,
            v2_index: watch::Sender::new(view.v2_index()),
            view,
            persisted: BatchNumber::default(),
            inputs: VecDeque::new(),
            requests_sent: 0,
            answers: BTreeMap::new(),
            streams: BTreeMap::new(),
            streams_opened: 0,
            members_created: 0,
            drained: 0,
        };
        host.flush_log(Vec::new());
        host.flush_state(Vec::new());
        host.settle();
        assert!(host.log.is_open(), "its incarnation is durable");
        host
    }

    /// Sends a request to the member, and lets time pass until there is a reply.
    fn request(&mut self, body: Body, context: Context) -> Result<MemberReply, RequestError> {
        self.requests_sent += 1;
        let local_id = LocalRequestId(self.requests_sent);
        let deadline = context
            .deadline
            .map(|deadline| self.now.monotonic + deadline.saturating_duration_since(Instant::now()));
        self.process(Input::Log(LogInput::Client(Request {
            local_id,
            deadline,
            require_leader: context.require_leader,
            body,
        })));
        loop {
            match self.answers.remove(&local_id) {
                Some(answer) => return answer,
                None => self.wait(),
            }
        }
    }

    /// Lets time pass until the next timer.
    fn wait(&mut self) {
        self.now.monotonic = self.now.monotonic.max(self.log.deadline().min(self.state.deadline()));
        self.inputs.push_back(Input::State(StateInput::Wake));
        self.process(Input::Log(LogInput::Wake));
    }

    /// Processes an input and everything that follows from it.
    fn process(&mut self, input: Input) {
        self.inputs.push_back(input);
        self.settle();
    }

    fn settle(&mut self) {
        loop {
            while let Some(input) = self.inputs.pop_front() {
                self.step(input);
            }
            if !self.state.has_background_work() {
                return;
            }
            self.now.monotonic = self.now.monotonic.max(self.state.deadline());
            self.inputs.push_back(Input::State(StateInput::Wake));
        }
    }

    fn step(&mut self, input: Input) {
        match input {
            Input::Log(input) => {
                let mut out = Vec::new();
                self.log.step(self.now, input, &mut out);
                self.flush_log(out);
            }
            Input::State(input) => {
                let mut out = Vec::new();
                self.state.step(self.now, input, &mut out);
                self.flush_state(out);
            }
        }
    }

    fn flush_log(&mut self, mut out: Vec<LogEffect>) {
        self.log.flush(self.now, &mut out);
        for effect in out {
            match effect {
                LogEffect::Wal(WalWork::Write { number, .. }) => {
                    self.inputs.push_back(Input::Log(LogInput::Wal(WalDone::Durable(number))))
                }
                LogEffect::Wal(WalWork::Read { .. }) => unreachable!("no other member needs entries"),
                LogEffect::State(order) => self.inputs.push_back(Input::State(StateInput::Log(order))),
                LogEffect::Reply(local_id, answer, _) => drop(self.answers.insert(local_id, answer)),
                LogEffect::Wal(WalWork::Prepare { .. })
                | LogEffect::Send(_)
                | LogEffect::Connect(_)
                | LogEffect::Event(_) => {}
                LogEffect::Fatal(reason) => panic!("{reason}"),
            }
        }
    }

    fn flush_state(&mut self, mut out: Vec<StateEffect<MemoryStore>>) {
        self.state.flush(self.now, &mut out);
        for effect in out {
            match effect {
                StateEffect::Store(StoreWork::Persist { number, batch, .. }) => {
                    self.store.write(&batch);
                    self.persisted = number;
                    let reader = self.store.clone();
                    self.stored(StoreDone::Persisted { number, reader });
                }
                StateEffect::Store(StoreWork::Sync) => self.stored(StoreDone::Synced(self.persisted)),
                StateEffect::Store(StoreWork::Clean(cleaning)) => {
                    self.store.clean(cleaning);
                    let reader = self.store.clone();
                    self.stored(StoreDone::Cleaned { reader });
                }
                StateEffect::Publish(view) => {
                    self.view = Arc::clone(&view);
                    self.v2_index.send_if_modified(|index| {
                        std::mem::replace(index, view.v2_index()) != view.v2_index()
                    });
                    self.step_hub(HubInput::<MemoryStore>::Published(view));
                }
                StateEffect::Reply(local_id, answer, _) => drop(self.answers.insert(local_id, answer)),
                StateEffect::Log(report) => self.inputs.push_back(Input::Log(LogInput::State(report))),
                StateEffect::Store(_)
                | StateEffect::ReadChunk(_)
                | StateEffect::Snapshot(_)
                | StateEffect::Digest(_) => {
                    unreachable!("no other member needs a snapshot")
                }
                StateEffect::Fatal(reason) => panic!("{reason}"),
            }
        }
    }

    fn stored(&mut self, done: StoreDone<MemoryStore>) {
        self.inputs.push_back(Input::State(StateInput::Store(done)));
    }

    fn step_hub(&mut self, input: HubInput<MemoryStore>) {
        let mut effects = Vec::new();
        self.hub.step(self.now, input, &mut effects);
        self.hub.flush(self.now, &mut effects);
        while self.hub.deadline() <= self.now.monotonic {
            self.hub.flush(self.now, &mut effects);
        }
        for effect in effects {
            if let Some(client) = self.streams.get(&effect.stream) {
                client.responses.send(effect.response);
            }
        }
        for (stream, client) in &self.streams {
            let is_full = self.hub.is_over_budget(*stream);
            client.full.send_if_modified(|full| std::mem::replace(full, is_full) != is_full);
        }
    }

    fn take(&mut self, request: HubRequest) {
        let input = match request {
            HubRequest::Open { stream, responses, full } => {
                self.streams.insert(stream, Client { responses, full });
                HubInput::<MemoryStore>::Open(stream)
            }
            HubRequest::Stream(stream, request) => request.input(stream),
            HubRequest::Drained(stream, bytes) => {
                self.drained += bytes;
                HubInput::<MemoryStore>::Drained(stream, bytes)
            }
            HubRequest::Close(stream) => {
                self.streams.remove(&stream);
                HubInput::<MemoryStore>::Close(stream)
            }
        };
        self.step_hub(input);
    }
}

impl Backend for Local {
    type Reader = MemoryStore;

    async fn propose(
        &self,
        command: Command,
        context: Context,
        _: &mut Timeline,
    ) -> Result<Reply, RequestError> {
        if self.is_stalled {
            return std::future::pending().await;
        }
        let mut host = self.host();
        let prepared = check_and_prepare(
            &host.view,
            MEMBER,
            context.caller,
            &command,
            context.request_bytes,
            MAX_REQUEST_BYTES,
        )?;
        host.request(Body::Propose(prepared), context).map(MemberReply::into_reply)
    }

    async fn view(
        &self,
        consistency: Consistency,
        context: Context,
        _: &mut Timeline,
    ) -> Result<Arc<View<MemoryStore>>, RequestError> {
        let mut host = self.host();
        if consistency == Consistency::Linearizable {
            host.request(Body::Read, context)?;
        }
        Ok(Arc::clone(&host.view))
    }

    fn current(&self) -> Arc<View<MemoryStore>> {
        Arc::clone(&self.host().view)
    }

    async fn lease(&self, call: LeaseCall, context: Context) -> Result<Option<LeaseTime>, RequestError> {
        self.host().request(Body::Lease(call), context).map(MemberReply::into_lease_time)
    }

    fn watch(&self, _: Context) -> (WatchSender, WatchReceiver) {
        let mut host = self.host();
        host.streams_opened += 1;
        watch_stream::open(self.hub.clone(), StreamId(host.streams_opened), &self.watches)
    }

    fn v2_changes(&self) -> watch::Receiver<u64> {
        self.host().v2_index.subscribe()
    }

    fn status(&self) -> Status {
        let host = self.host();
        let signed = |bytes: u64| i64::try_from(bytes).expect("a test's store is small");
        Status {
            cluster: CLUSTER,
            raft: host.log.status(),
            db_bytes: signed(host.store.bytes()),
            db_bytes_in_use: signed(host.view.live_bytes()),
            quota_bytes: signed(QUOTA_BYTES),
        }
    }

    /// This member has no peers.
    fn peers(&self) -> Peers {
        Peers {
            leader_since: SystemTime::UNIX_EPOCH,
            appends_sent: 2,
            appends_received: 3,
            round_trips: BTreeMap::new(),
        }
    }

    fn time_of(&self, _: MemberId) -> WallMs {
        let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        WallMs(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    }

    async fn reconfigure(
        &self,
        change: MembershipChange,
        context: Context,
    ) -> Result<Vec<Member>, RequestError> {
        match self.host().request(Body::Reconfigure(change), context)?.into_reply() {
            Reply::Members(members) => Ok(members),
            other => panic!("unexpected reply to a membership change: {other:?}"),
        }
    }

    fn new_member_id(&self, _: &[String]) -> MemberId {
        let mut host = self.host();
        host.members_created += 1;
        MemberId(0xb0 + host.members_created)
    }

    async fn transfer(&self, target: MemberId, context: Context) -> Result<(), RequestError> {
        self.host().request(Body::Transfer(target), context).map(drop)
    }

    /// Background work is already done.
    async fn compacted_physically(&self, revision: Revision, _: Context) -> Result<(), RequestError> {
        assert!(self.current().compact_revision() >= revision, "the compaction was applied before");
        Ok(())
    }

    async fn defragment(&self, _: Context) -> Result<(), RequestError> {
        Ok(())
    }
}
