//! The worker of a process: the handlers of `web`, and their tasks.
//!
//! The tasks run within the events of their member, ordered by their operation. With madsim's random order,
//! the removal of one request would change the whole rest of a run.

use crate::clients::backend::SimBackend;
use crate::clients::effect::{self, Hold, ReplySender};
use crate::clients::logins::{BCRYPT_COST, Credentials, TokenSettings};
use crate::clients::rpc::Channel;
use crate::clients::workload::is_watch;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::randomness::{Purpose, Rng};
use crate::member::world::World;
use futures::channel::mpsc::UnboundedSender;
use futures::future::LocalBoxFuture;
use quorate_checker::history::OpId;
use quorate_core::member::LocalRequestId;
use quorate_core::types::{Revision, StreamId, WatchId};
use quorate_core::watch::{Hub, Parking};
use quorate_testkit::MemoryStore;
use quorate_web::backend::requests::RequestSettings;
use quorate_web::backend::watch_stream::ResponseSender;
use quorate_web::{Options, Origin, Routes, ServerContext, V2Access, grpc_routes};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;
use tokio::sync::watch;

/// Tasks take no time here, so reads would seldom meet in a group. In some runs, a group waits this long for more.
const GATHER_TIME: Nanos = 3 * MILLISECOND;

/// An operation, and a number: 0 for the call itself, or that of a task that the call has started.
type TaskId = (OpId, u64);
type Ready = Arc<Mutex<BTreeSet<TaskId>>>;

struct TaskWaker(TaskId, Ready);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.1.lock().expect("no holder panics").insert(self.0);
    }
}

pub struct Worker {
    pub backend: SimBackend,
    pub server: ServerContext,
    routes: Routes,
    seed: u64,
    tasks: BTreeMap<TaskId, (LocalBoxFuture<'static, ()>, Waker)>,
    ready: Ready,
    spawned: u64,
    pub replies: BTreeMap<LocalRequestId, ReplySender>,
    /// The sending side of each client's watch stream, by its first watch.
    pub client_streams: BTreeMap<OpId, UnboundedSender<Vec<u8>>>,
    pub hub_streams: BTreeMap<StreamId, HubStream>,

    pub hub: Hub<MemoryStore>,
    /// `None` while the hub is parked.
    pub parking: Option<Parking>,
    pub hub_wake_planned: Option<Nanos>,
    /// The revision of each applied compaction whose handler waits for its end.
    pub compacting: Vec<(Revision, Hold)>,
}

/// The hub's end of a watch stream.
#[derive(Debug)]
pub struct HubStream {
    pub responses: ResponseSender,
    pub full: watch::Sender<bool>,
    /// The operation of each open watch, and of the newest request to create one.
    pub watches: BTreeMap<WatchId, OpId>,
    pub newest: OpId,
    /// The bytes that the hub has sent, and the handler has not reported as taken.
    pub undrained_bytes: usize,
}

impl Worker {
    pub fn new(world: &World, member: usize) -> Self {
        effect::enter(world.now, world.members[member].clock.now(world.now).wall);
        let parameters = &world.parameters;
        let seed = world.outline.seed;
        let process = world.members.process(member);
        let tokens = TokenSettings::of(seed);
        let roomy = Options::default();
        let options = Options {
            election_timeout: Duration::from_nanos(parameters.election),
            lease_ttl_min_s: 0,
            slice_bytes_max: [100, 500, 4 << 10, usize::MAX][(seed / 4 % 4) as usize],
            proposal_bytes: if parameters.tiny && !parameters.workload.mix.is_large() {
                4 << 10
            } else {
                roomy.proposal_bytes
            },
            response_bytes: if parameters.tiny { 256 << 10 } else { roomy.response_bytes },
            received_bytes: if parameters.tiny { 1 << 10 } else { roomy.received_bytes },
            result_bytes: if parameters.tiny { 256 << 10 } else { roomy.result_bytes },
            v2: V2Access::Open,
            bcrypt_cost: BCRYPT_COST,
            auth_token_ttl: tokens.lifetime,
            ..roomy
        };
        let settings = RequestSettings {
            member: world.members[member].id,
            max_request_bytes: options.max_request_bytes,
            request_timeout: parameters.member.request_timeout,
            election_timeout: options.election_timeout,
        };
        let gather_time = if seed % 5 == 4 { GATHER_TIME } else { 0 };
        let backend = SimBackend::new(settings, Arc::clone(&process.view), process.log.status(), gather_time);
        let server = ServerContext::new(options, Default::default());
        tokens.configure(&server);
        Self {
            routes: grpc_routes(backend.clone(), &server),
            backend,
            server,
            seed,
            tasks: BTreeMap::new(),
            ready: Ready::default(),
            spawned: 0,
            replies: BTreeMap::new(),
            client_streams: BTreeMap::new(),
            hub_streams: BTreeMap::new(),

            hub: Hub::new(
                parameters.hub,
                Arc::clone(&process.view),
                world.members[member].clock.now(world.now),
            ),
            parking: Some(Parking::default()),
            hub_wake_planned: None,
            compacting: Vec::new(),
        }
    }

    /// A connection for one call. Each client has an address of its own.
    pub fn connect(&self, op: OpId, credentials: Option<Credentials>, timeout: Option<Nanos>) -> Channel {
        let address = Some(([10, 0, 0, (op / 1_000_000) as u8], 1_u16).into());
        let connection = self.server.connect(Origin { address, ..Origin::default() });
        let mut rng = Rng::new(self.seed, Purpose::Network, op);
        let require_leader = rng.permille(if is_watch(op) { 300 } else { 60 });
        Channel {
            routes: self.routes.clone(),
            connection,
            credentials,
            timeout,
            require_leader,
            rng,
            patience: self.server.options().election_timeout.as_nanos() as Nanos,
        }
    }

    pub fn begin_call(&mut self, op: OpId, call: LocalBoxFuture<'static, ()>) {
        self.insert((op, 0), call);
    }

    /// Drops the call, as the transport does when a client leaves.
    pub fn drop_call(&mut self, op: OpId) {
        self.tasks.remove(&(op, 0));
        self.client_streams.remove(&op);
    }

    pub fn calls(&self) -> Vec<OpId> {
        self.tasks.keys().filter(|(_, number)| *number == 0).map(|(op, _)| *op).collect()
    }

    pub fn has_tasks(&self, op: OpId) -> bool {
        self.tasks.range((op, 0)..=(op, u64::MAX)).next().is_some()
    }

    pub fn spawn(&mut self, op: OpId, task: LocalBoxFuture<'static, ()>) {
        self.spawned += 1;
        self.insert((op, self.spawned), task);
    }

    fn insert(&mut self, id: TaskId, task: LocalBoxFuture<'static, ()>) {
        let waker = Waker::from(Arc::new(TaskWaker(id, Arc::clone(&self.ready))));
        waker.wake_by_ref();
        self.tasks.insert(id, (task, waker));
    }

    /// Polls the first task that is ready, and returns its operation.
    pub fn poll_next(&mut self) -> Option<OpId> {
        let id = self.ready.lock().expect("no holder panics").pop_first()?;
        if let Some((task, waker)) = self.tasks.get_mut(&id)
            && task.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
        {
            self.tasks.remove(&id);
        }
        Some(id.0)
    }

    /// Everything that must be gone once all clients have left.
    pub fn in_use(&self) -> Vec<String> {
        let tasks = self.tasks.keys().map(|(op, _)| format!("a task of operation {op}"));
        let streams = self.hub_streams.values().map(|of| format!("the stream of watch {}", of.newest));
        tasks.chain(streams).chain(self.server.in_use()).collect()
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.tasks.keys()).finish()
    }
}
