//! A backend with a whole member but without threads or a disk: written log entries are durable at once, rows
//! are in memory, and time passes only while a test waits for a reply.

use quorate_core::{
    command::{Command, Member, MemberAttributes, Reply, RequestError},
    consensus::{Configuration, Envelope, Message, RaftMessage},
    kv::lease::{LeaseCall, LeaseTime},
    machine::{View, check_and_prepare},
    member::{Body, LogInput, MemberLimits, MemberReply, MemberSettings, StateInput},
    types::{
        ClusterId, LogIndex, MemberId, Monotonic, Revision, StreamId, Term, WallMs, entry::MembershipChange,
        timeline::Timeline,
    },
    watch::HubInput,
};
use quorate_testkit::{
    MemoryStore, Setup,
    cluster::{self, Cluster, Delays},
};
use quorate_web::backend::{
    Backend, Consistency, Context, Peers, Status,
    watch_stream::{self, HubRequest, ResponseSender, WatchMetrics, WatchReceiver, WatchSender},
};
use std::{
    collections::BTreeMap,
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

/// Connects the handlers to a cluster in which only [`MEMBER`] runs.
#[derive(Debug)]
struct Host {
    cluster: Cluster,
    v2_index: watch::Sender<u64>,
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
        host.cluster
            .step_log(MEMBER.0, LogInput::Peer(Envelope { from: OTHER, to: MEMBER, term: Term(2), message }));
        host.settle();
        assert_eq!(host.leader(), Some(OTHER));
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
        while host.leader() != Some(MEMBER) {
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
        assert_ne!(host.leader(), Some(MEMBER), "the only voter never loses its leadership");
        while host.leader().is_some() {
            host.wait();
        }
    }

    /// Lets time pass.
    pub fn advance(&self, time: Duration) {
        let mut host = self.host();
        let until = host.cluster.now() + time;
        while host.deadline() <= until {
            host.wait();
        }
        host.cluster.pass_until(until);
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
        let setup = Setup { cluster: CLUSTER, member: settings, ..Setup::of(configuration) };
        let mut cluster = Cluster::new(setup, Delays::default());
        cluster.start(MEMBER.0);
        let mut host = Self {
            v2_index: watch::Sender::new(cluster.view(MEMBER.0).v2_index()),
            cluster,
            streams: BTreeMap::new(),
            streams_opened: 0,
            members_created: 0,
            drained: 0,
        };
        host.settle();
        assert!(host.member().log.is_open(), "its incarnation is durable");
        host
    }

    fn member(&self) -> &cluster::Member {
        self.cluster.member(MEMBER.0)
    }

    fn view(&self) -> Arc<View<MemoryStore>> {
        self.cluster.view(MEMBER.0)
    }

    fn leader(&self) -> Option<MemberId> {
        self.member().log.status().leader
    }

    fn deadline(&self) -> Monotonic {
        self.member().log.deadline().min(self.member().state.deadline())
    }

    /// Sends a request to the member, and lets time pass until there is a reply.
    fn request(&mut self, body: Body, context: Context) -> Result<MemberReply, RequestError> {
        let deadline = context
            .deadline
            .map(|deadline| self.cluster.now() + deadline.saturating_duration_since(Instant::now()));
        let request = self.cluster.request(MEMBER.0, body, deadline, context.require_leader);
        self.settle();
        loop {
            match self.cluster.take_reply(request) {
                Some(reply) => return reply,
                None => self.wait(),
            }
        }
    }

    /// Lets time pass until the next timer.
    fn wait(&mut self) {
        self.cluster.pass_until(self.deadline());
        self.cluster.step_state(MEMBER.0, StateInput::Wake);
        self.cluster.step_log(MEMBER.0, LogInput::Wake);
        self.settle();
    }

    /// Lets the member finish all its work, including background work.
    fn settle(&mut self) {
        self.cluster.settle();
        while self.member().state.has_background_work() {
            self.cluster.pass_until(self.member().state.deadline());
            self.cluster.step_state(MEMBER.0, StateInput::Wake);
            self.cluster.settle();
        }
        self.notify_watchers();
    }

    fn notify_watchers(&mut self) {
        set(&self.v2_index, self.view().v2_index());
        for effect in self.cluster.take_watch_responses() {
            if let Some(client) = self.streams.get(&effect.stream) {
                client.responses.send(effect.response);
            }
        }
        for (stream, client) in &self.streams {
            set(&client.full, self.member().hub.is_over_budget(*stream));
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
        self.cluster.step_hub(MEMBER.0, input);
        self.notify_watchers();
    }
}

/// Wakes the receivers only if the value changes.
fn set<T: Copy + PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| std::mem::replace(current, value) != value);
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
            &host.view(),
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
        Ok(host.view())
    }

    fn current(&self) -> Arc<View<MemoryStore>> {
        self.host().view()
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
            raft: host.member().log.status(),
            db_bytes: signed(host.cluster.store(MEMBER.0).bytes()),
            db_bytes_in_use: signed(host.view().live_bytes()),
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
