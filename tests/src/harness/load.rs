//! Clients that put load on a cluster under faults: writers, readers, watchers and one compactor. Each
//! records all its operations.

use crate::harness::{recorder::Recorder, wire, witness};
use quorate_checker::history::{
    ClientId, Compare, DeleteRange, Delivery, Keys, OpId, Outcome, Put, Range, Relation, Request, Response,
    Target, Txn, Watch,
};
use quorate_web::proto::etcdserverpb::{
    WatchCreateRequest, WatchRequest, WatchResponse, kv_client::KvClient, watch_client::WatchClient,
    watch_request::RequestUnion,
};
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};
use tonic::{Streaming, transport::Channel};

const KEYS: u64 = 64;
/// After this time, a client abandons an operation and records its outcome as unknown.
const OPERATION_LIMIT: Duration = Duration::from_secs(5);
/// Probers time out sooner, to measure the end of an outage while other clients still wait for a dead member.
const PROBE_LIMIT: Duration = Duration::from_millis(200);
/// Timeout of one attempt while waiting for the first acknowledged write.
const FIRST_WRITE_LIMIT: Duration = Duration::from_secs(1);
/// Pause between two attempts of a client that retries until it succeeds.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// Pause of a client after a failed operation.
const BACKOFF: Duration = Duration::from_millis(100);
const COMPACTION_PERIOD: Duration = Duration::from_secs(2);
/// Number of recent revisions that compactions keep.
const COMPACTION_KEEPS: i64 = 500;

#[derive(Clone, Copy, Debug)]
pub struct LoadOptions {
    pub writers: usize,
    pub readers: usize,
    pub watchers: usize,
    /// Pause of writers and readers between two operations.
    pub pause: Duration,
    /// Minimum length of written values, reached by padding.
    pub value_bytes: usize,
}

/// Starts all clients. They stop when the recorder is stopped.
pub fn start(
    runtime: &tokio::runtime::Runtime,
    recorder: &Arc<Recorder>,
    endpoints: &[String],
    options: LoadOptions,
) -> Clients {
    let channels: Vec<_> = endpoints
        .iter()
        .map(|endpoint| Channel::from_shared(format!("http://{endpoint}")).expect("an address"))
        .map(|endpoint| endpoint.connect_timeout(Duration::from_secs(1)))
        .collect();
    let _inside = runtime.enter();
    let mut clients = Clients { operating: Vec::new(), watching: Vec::new() };
    let mut number = 0;
    // Every client has its own connection to each member, as separate programs would.
    let mut client = |limit| {
        number += 1;
        Client {
            number,
            limit,
            pause: options.pause,
            value_bytes: options.value_bytes,
            recorder: Arc::clone(recorder),
            channels: channels.iter().map(tonic::transport::Endpoint::connect_lazy).collect(),
            member: number as usize % channels.len(),
            random: ChaCha8Rng::seed_from_u64(u64::from(number)),
        }
    };
    for _ in 0..options.writers {
        clients.operating.push(runtime.spawn(client(OPERATION_LIMIT).write()));
    }
    for _ in 0..channels.len() {
        clients.operating.push(runtime.spawn(client(PROBE_LIMIT).write()));
    }
    for _ in 0..options.readers {
        clients.operating.push(runtime.spawn(client(OPERATION_LIMIT).read()));
    }
    clients.operating.push(runtime.spawn(client(OPERATION_LIMIT).compact()));
    for watcher in 0..options.watchers {
        clients.watching.push(runtime.spawn(client(OPERATION_LIMIT).watch(watcher)));
    }
    clients
}

#[derive(Debug)]
pub struct Clients {
    operating: Vec<tokio::task::JoinHandle<()>>,
    watching: Vec<tokio::task::JoinHandle<()>>,
}

impl Clients {
    /// Waits for pending operations after the recorder was stopped.
    pub async fn finish_operations(&mut self) {
        for client in self.operating.drain(..) {
            client.await.expect("no client panics");
        }
    }

    pub fn end_watches(self) {
        self.watching.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

/// Reads all keys linearizably, so that the history contains the final state.
pub async fn read_everything(recorder: &Recorder, endpoint: &str) -> bool {
    send_once(recorder, endpoint, Request::Range(Range::default())).await
}

/// Tries to compact all revisions that clients have seen.
pub async fn compact_everything(recorder: &Recorder, endpoint: &str) {
    if let Some(revision) = recorder.next_compaction(0) {
        send_once(recorder, endpoint, Request::Compact { revision }).await;
    }
}

/// Sends and records one request; returns whether it succeeded.
async fn send_once(recorder: &Recorder, endpoint: &str, request: Request) -> bool {
    let Ok(endpoint) = Channel::from_shared(format!("http://{endpoint}")) else { return false };
    let (op, request) = recorder.invoke(0, |_| request);
    let outcome = timeout(OPERATION_LIMIT, wire::send(&mut KvClient::new(endpoint.connect_lazy()), &request))
        .await
        .unwrap_or(Outcome::Unknown);
    let done = matches!(outcome, Outcome::Ok { .. });
    recorder.returned(op, outcome);
    done
}

/// A value that is unique to its operation, padded to `value_bytes`.
fn filled(op: OpId, client: ClientId, value_bytes: usize) -> Vec<u8> {
    let mut value = format!("{op}:{client}").into_bytes();
    value.resize(value.len().max(value_bytes), b'.');
    value
}

/// Writes through one member until it acknowledges a write, and returns the time that this took. Values are
/// padded to `value_bytes`.
pub async fn first_write(
    recorder: &Recorder,
    client: ClientId,
    endpoint: &str,
    value_bytes: usize,
    limit: Duration,
) -> Option<Duration> {
    let start = Instant::now();
    let key = format!("first{client}").into_bytes();
    let endpoint = Channel::from_shared(format!("http://{endpoint}"))
        .expect("an address")
        .connect_timeout(Duration::from_secs(1));
    let mut kv = KvClient::new(endpoint.connect_lazy());
    let attempt_limit = if value_bytes == 0 { FIRST_WRITE_LIMIT } else { OPERATION_LIMIT };
    while start.elapsed() < limit {
        let (op, request) = recorder.invoke(client, |op| {
            Request::Put(Put { key: key.clone(), value: filled(op, client, value_bytes), ..Put::default() })
        });
        let outcome = timeout(attempt_limit, wire::send(&mut kv, &request)).await.unwrap_or(Outcome::Unknown);
        let is_done = matches!(outcome, Outcome::Ok { .. });
        recorder.returned(op, outcome);
        if is_done {
            return Some(start.elapsed());
        }
        sleep(BACKOFF).await;
    }
    None
}

/// Results of a client that retries each write until it is acknowledged.
#[derive(Clone, Copy, Debug, Default)]
struct Persistence {
    written: u64,
    /// Writes that needed more than one attempt.
    retried: u64,
    /// Writes that were not acknowledged within the time limit.
    failed: u64,
    /// Longest time until a write was acknowledged.
    longest: Duration,
}

/// Client numbers of clients that retry start here; the clients of the load have lower numbers.
const FIRST_PERSISTENT: ClientId = 3_000;
const PERSISTENT_CLIENTS: usize = 4;

/// Clients that retry until a write is acknowledged. None of their writes may fail.
#[derive(Debug)]
pub struct PersistentClients(Vec<tokio::task::JoinHandle<Persistence>>);

impl PersistentClients {
    pub fn start(
        runtime: &tokio::runtime::Runtime,
        recorder: &Arc<Recorder>,
        endpoints: &[String],
        limit: Duration,
    ) -> Self {
        let client = |number| runtime.spawn(persist(Arc::clone(recorder), number, endpoints.to_vec(), limit));
        Self((FIRST_PERSISTENT..).take(PERSISTENT_CLIENTS).map(client).collect())
    }

    /// Waits for the last writes after the recorder was stopped, and prints the result. Returns whether all
    /// writes were acknowledged.
    pub fn finish(self, runtime: &tokio::runtime::Runtime) -> Result<bool, tokio::task::JoinError> {
        let mut all = Persistence::default();
        for client in self.0 {
            let one = runtime.block_on(client)?;
            all.written += one.written;
            all.retried += one.retried;
            all.failed += one.failed;
            all.longest = all.longest.max(one.longest);
        }
        let is_right = all.failed == 0 && all.written > 0;
        println!(
            "{}{} of {} requests of retrying clients failed; {} needed more than one attempt, the slowest \
             took {:.2} s",
            if is_right { "" } else { "FAILED: " },
            all.failed,
            all.written + all.failed,
            all.retried,
            all.longest.as_secs_f64()
        );
        Ok(is_right)
    }
}

/// Writes one value after another until the recorder is stopped. Each write is retried on one member after
/// another, for `limit` at most.
async fn persist(
    recorder: Arc<Recorder>,
    client: ClientId,
    endpoints: Vec<String>,
    limit: Duration,
) -> Persistence {
    let channels: Vec<_> = endpoints
        .iter()
        .map(|endpoint| Channel::from_shared(format!("http://{endpoint}")).expect("an address"))
        .map(|endpoint| endpoint.connect_timeout(PROBE_LIMIT).connect_lazy())
        .collect();
    let key = format!("persist{client}").into_bytes();
    let (mut member, mut done) = (0, Persistence::default());
    while !recorder.stopped() {
        let start = Instant::now();
        let mut attempts = 0;
        let is_written = loop {
            attempts += 1;
            let (op, request) = recorder.invoke(client, |op| {
                Request::Put(Put { key: key.clone(), value: filled(op, client, 0), ..Put::default() })
            });
            let outcome = timeout(
                FIRST_WRITE_LIMIT,
                wire::send(&mut KvClient::new(channels[member].clone()), &request),
            )
            .await;
            let outcome = outcome.unwrap_or(Outcome::Unknown);
            let is_written = matches!(outcome, Outcome::Ok { .. });
            recorder.returned(op, outcome);
            if is_written || start.elapsed() > limit {
                break is_written;
            }
            member = (member + 1) % channels.len();
            sleep(RETRY_PAUSE).await;
        };
        done.written += u64::from(is_written);
        done.retried += u64::from(attempts > 1);
        done.failed += u64::from(!is_written);
        done.longest = done.longest.max(start.elapsed());
    }
    done
}

struct Client {
    number: ClientId,
    limit: Duration,
    pause: Duration,
    value_bytes: usize,
    recorder: Arc<Recorder>,
    channels: Vec<Channel>,
    member: usize,
    random: ChaCha8Rng,
}

impl Client {
    fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    fn key(&mut self) -> Vec<u8> {
        format!("key{:02}", self.below(KEYS)).into_bytes()
    }

    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channels[self.member].clone())
    }

    /// Sends one operation and records it. After a failure, the client pauses and switches to the next
    /// member.
    async fn operate(&mut self, request: impl FnOnce(OpId) -> Request) -> bool {
        let (op, request) = self.recorder.invoke(self.number, request);
        let outcome =
            timeout(self.limit, wire::send(&mut self.kv(), &request)).await.unwrap_or(Outcome::Unknown);
        let served = matches!(outcome, Outcome::Ok { .. });
        self.recorder.returned(op, outcome);
        if !served {
            self.member = (self.member + 1) % self.channels.len();
            sleep(BACKOFF).await;
        } else if !self.pause.is_zero() {
            sleep(self.pause).await;
        }
        served
    }

    async fn write(mut self) {
        let value_bytes = self.value_bytes;
        while !self.recorder.stopped() {
            let (kind, key, other, client) = (self.below(20), self.key(), self.key(), self.number);
            self.operate(|op| {
                let put = |key| {
                    Request::Put(Put {
                        key,
                        value: filled(op, client, value_bytes),
                        prev_kv: kind < 2,
                        ..Put::default()
                    })
                };
                match kind {
                    0..14 => put(key),
                    14 => {
                        let end = Some(witness::mark(&key, op));
                        Request::DeleteRange(DeleteRange { keys: Keys { key, end }, prev_kv: true })
                    }
                    15 if key != other => {
                        Request::Txn(Txn { success: vec![put(key), put(other)], ..Txn::default() })
                    }
                    _ => {
                        let read = Request::Range(Range { keys: Keys::one(key.clone()), ..Range::default() });
                        let compare = Compare {
                            keys: Keys::one(key.clone()),
                            relation: Relation::Greater,
                            target: Target::Version(2),
                        };
                        Request::Txn(Txn {
                            compare: vec![compare],
                            success: vec![read.clone(), put(key)],
                            failure: vec![read],
                        })
                    }
                }
            })
            .await;
        }
    }

    /// Half of the reads are serializable: within one incarnation of a member their revisions must not go
    /// backwards.
    async fn read(mut self) {
        let mut attached = None;
        while !self.recorder.stopped() {
            let here = (self.member, self.recorder.incarnation(self.member));
            if attached != Some(here) {
                self.recorder.attached(self.number, here.0);
                attached = Some(here);
            }
            let kind = self.below(10);
            // Keys before this one are written by `first_write`, and may be large.
            let keys = if kind == 0 {
                Keys { key: b"key".to_vec(), ..Keys::default() }
            } else {
                Keys::one(self.key())
            };
            let limit = i64::try_from(self.below(3) * 10).expect("small");
            let range = Range { keys, limit, serializable: kind % 2 == 1, ..Range::default() };
            let (op, request) = self.recorder.invoke(self.number, |_| Request::Range(range));
            let mut outcome = timeout(OPERATION_LIMIT, wire::send(&mut self.kv(), &request))
                .await
                .unwrap_or(Outcome::Unknown);
            let served = matches!(outcome, Outcome::Ok { .. });
            if self.recorder.incarnation(here.0) != here.1 {
                // The member was restarted meanwhile, so the incarnation that responded is unknown.
                outcome = Outcome::Unknown;
            }
            self.recorder.returned(op, outcome);
            if !served {
                self.member = (self.member + 1) % self.channels.len();
                sleep(BACKOFF).await;
            } else if !self.pause.is_zero() {
                sleep(self.pause).await;
            }
        }
    }

    async fn compact(mut self) {
        while !self.recorder.stopped() {
            sleep(COMPACTION_PERIOD).await;
            if let Some(revision) = self.recorder.next_compaction(COMPACTION_KEEPS) {
                self.operate(|_| Request::Compact { revision }).await;
            }
        }
    }

    /// Watches all keys. When the stream breaks, the watch resumes on the next member after the last revision
    /// it received.
    async fn watch(mut self, watcher: usize) {
        let mut next = 1;
        loop {
            let watch = Watch { start_revision: next, prev_kv: true, ..Watch::default() };
            let (op, _) = self.recorder.invoke(self.number, |_| Request::Watch(watch.clone()));
            match timeout(OPERATION_LIMIT, self.open(&watch)).await {
                Ok(Ok((_requests, mut stream, revision))) => {
                    self.recorder
                        .returned(op, Outcome::Ok { response: Response::Watch { revision }, rank: None });
                    next = self.follow(watcher, op, next, &mut stream).await;
                }
                _ => self.recorder.returned(op, Outcome::Unknown),
            }
            self.member = (self.member + 1) % self.channels.len();
            sleep(BACKOFF).await;
        }
    }

    async fn open(
        &self,
        watch: &Watch,
    ) -> Result<(tokio::sync::mpsc::Sender<WatchRequest>, Streaming<WatchResponse>, i64), tonic::Status> {
        let (key, range_end) = wire::to_keys(&watch.keys);
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision: watch.start_revision,
            prev_kv: true,
            ..Default::default()
        };
        let (requests, queue) = tokio::sync::mpsc::channel(1);
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.try_send(create).expect("the queue is empty");
        let queue = futures::stream::unfold(queue, |mut queue| async move {
            queue.recv().await.map(|request| (request, queue))
        });
        let channel = self.channels[self.member].clone();
        let mut stream =
            WatchClient::new(channel).max_decoding_message_size(usize::MAX).watch(queue).await?.into_inner();
        match stream.message().await? {
            Some(created) if created.created && !created.canceled => {
                Ok((requests, stream, wire::revision_of(created.header.as_ref())))
            }
            other => Err(tonic::Status::unknown(format!("not created: {other:?}"))),
        }
    }

    /// Records every response until the stream ends, and returns the revision at which to resume.
    async fn follow(
        &self,
        watcher: usize,
        op: OpId,
        mut next: i64,
        stream: &mut Streaming<WatchResponse>,
    ) -> i64 {
        loop {
            let delivery = match stream.message().await {
                Ok(Some(response)) if response.canceled && response.compact_revision > 0 => {
                    next = response.compact_revision;
                    Delivery::Compacted { compact_revision: response.compact_revision }
                }
                Ok(Some(response)) if !response.canceled => {
                    let revision = wire::revision_of(response.header.as_ref());
                    if response.events.is_empty() {
                        next = next.max(revision + 1);
                        Delivery::Progress { revision }
                    } else {
                        let events: Vec<_> = response.events.into_iter().map(wire::from_event).collect();
                        next = events.iter().map(|event| event.kv.mod_revision + 1).max().unwrap_or(next);
                        Delivery::Events { revision, events }
                    }
                }
                _ => Delivery::Closed,
            };
            let over = matches!(delivery, Delivery::Closed | Delivery::Compacted { .. });
            self.recorder.delivered(watcher, op, delivery);
            if over {
                return next;
            }
        }
    }
}
