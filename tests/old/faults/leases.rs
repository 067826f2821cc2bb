//! Lease expiry in real time: leases are renewed and abandoned while leaders are killed, and very many leases
//! expire at once.

use crate::harness::process::{Cluster, Server};
use futures::StreamExt as _;
use quorate_checker::lease::LeaseOracle;
use quorate_web::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, MoveLeaderRequest, PutRequest,
    RangeRequest, RequestOp, StatusRequest, TxnRequest, WatchCreateRequest, WatchRequest,
    kv_client::KvClient, lease_client::LeaseClient, maintenance_client::MaintenanceClient, request_op,
    watch_client::WatchClient, watch_request::RequestUnion,
};
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};
use std::{
    collections::BTreeMap,
    error::Error,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{sync::Notify, time::timeout};
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

const MEMBERS: usize = 3;
/// Number of clients; each grants one lease after another.
const HOLDERS: u64 = 48;
/// Assumed clock drift between members in parts per million. All members share one clock.
const DRIFT_PPM: u64 = 1_000;
/// Maximum delay of an expiry, including the time until a watcher receives the event.
const SLACK: Duration = Duration::from_secs(2);
/// Time between two kills of the leader.
const KILL_INTERVAL: Duration = Duration::from_secs(7);
/// Time until a killed leader is restarted.
const DOWN: Duration = Duration::from_secs(2);
/// Interval of asking the members for the leader.
const POLL: Duration = Duration::from_millis(25);
/// Time limit of a request.
const RESPONSE_LIMIT: Duration = Duration::from_secs(5);
/// Time limit for the expiry of the last leases.
const AFTERMATH: Duration = Duration::from_secs(15);
/// Maximum time between two acknowledged puts while the leases expire.
const GAP_LIMIT: Duration = Duration::from_millis(200);
/// Time limit until all keys of the leases are deleted.
const GONE_LIMIT: Duration = Duration::from_secs(10);
/// Number of puts in one transaction; `--max-txn-ops` allows 128 by default.
const TXN_OPS: i64 = 100;
const POISONED: &str = "no client panics";

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of SIGKILLs sent to the leader.
    #[arg(long, default_value_t = 10)]
    kills: u32,
    /// Number of leases that expire at the same moment.
    #[arg(long, default_value_t = 100_000)]
    together: i64,
    /// Short run: two kills, 5,000 leases.
    #[arg(long)]
    smoke: bool,
    /// Run the suite against etcd, which restarts TTLs with each leader and expires 1,000 leases per second.
    /// Any other failure is an error of the suite.
    #[arg(long)]
    self_check: bool,
}

pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let server = if options.self_check { Server::Etcd } else { Server::Quorate };
    let (kills, together, ttl_s) =
        if options.smoke { (2, 5_000, 10) } else { (options.kills, options.together, 60) };
    let lives = test_during_kills(server, kills)?;
    let together = expire_together(server, together, ttl_s)?;
    Ok(lives && together)
}

fn channels(cluster: &Cluster) -> Result<Vec<Channel>, Box<dyn Error>> {
    let connect = |client: &String| {
        Endpoint::from_shared(format!("http://{client}"))
            .map(|endpoint| endpoint.timeout(RESPONSE_LIMIT).connect_lazy())
    };
    Ok(cluster.members.iter().map(|member| connect(&member.client)).collect::<Result<_, _>>()?)
}

/// The newest term and its leader, according to members that respond quickly.
async fn leader(channels: &[Channel]) -> Option<(u64, usize)> {
    let mut found = None;
    for (number, channel) in channels.iter().enumerate() {
        let asked = timeout(
            Duration::from_millis(200),
            MaintenanceClient::new(channel.clone()).status(StatusRequest {}),
        )
        .await;
        let Ok(Ok(status)) = asked.map(|response| response.map(tonic::Response::into_inner)) else {
            continue;
        };
        let own = status.header.as_ref().map_or(0, |header| header.member_id);
        if status.leader == own && own != 0 {
            found = found.max(Some((status.raft_term, number)));
        }
    }
    found
}

/// State shared by all clients of a run.
struct Run {
    channels: Vec<Channel>,
    begun: Instant,
    oracle: Mutex<LeaseOracle>,
    /// Leases that clients expect to expire.
    awaited: Mutex<BTreeMap<i64, Arc<Notify>>>,
    broken: Mutex<Vec<String>>,
    next: AtomicI64,
    stopping: AtomicBool,
    granted: AtomicU64,
    kept: AtomicU64,
    expired: AtomicU64,
}

impl Run {
    fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn oracle(&self) -> MutexGuard<'_, LeaseOracle> {
        self.oracle.lock().expect(POISONED)
    }

    fn record_result(&self, found: Result<(), String>) {
        if let Err(text) = found {
            self.broken.lock().expect(POISONED).push(text);
        }
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}

/// Renews and abandons leases while leaders are killed.
fn test_during_kills(server: Server, kills: u32) -> Result<bool, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut cluster = Cluster::start(server, MEMBERS, &[])?;
    let _inside = runtime.enter();
    let slack = u64::try_from(SLACK.as_nanos())?;
    let mut oracle = LeaseOracle::new(DRIFT_PPM, slack);
    oracle.healed(0);
    let run = Arc::new(Run {
        channels: channels(&cluster)?,
        begun: Instant::now(),
        oracle: Mutex::new(oracle),
        awaited: Mutex::default(),
        broken: Mutex::default(),
        next: AtomicI64::new(1),
        stopping: AtomicBool::new(false),
        granted: AtomicU64::new(0),
        kept: AtomicU64::new(0),
        expired: AtomicU64::new(0),
    });
    let mut tasks: Vec<_> =
        (0..MEMBERS).map(|member| tokio::spawn(observe(Arc::clone(&run), member))).collect();
    tasks.push(tokio::spawn(follow_leaders(Arc::clone(&run))));
    let holders: Vec<_> = (0..HOLDERS).map(|holder| tokio::spawn(hold(Arc::clone(&run), holder))).collect();
    for _ in 0..kills {
        std::thread::sleep(KILL_INTERVAL);
        let Some((_, member)) = runtime.block_on(leader(&run.channels)) else { continue };
        cluster.members[member].kill()?;
        std::thread::sleep(DOWN);
        cluster.members[member].start()?;
    }
    run.stopping.store(true, Ordering::Relaxed);
    runtime.block_on(async {
        for holder in holders {
            let _ = timeout(AFTERMATH, holder).await;
        }
    });
    let overdue = run.oracle().overdue(run.now());
    run.record_result(overdue);
    tasks.iter().for_each(tokio::task::JoinHandle::abort);
    let broken = std::mem::take(&mut *run.broken.lock().expect(POISONED));
    let [granted, kept, expired] =
        [&run.granted, &run.kept, &run.expired].map(|count| count.load(Ordering::Relaxed));
    for text in &broken {
        println!("FAILED: {text}");
    }
    println!(
        "{granted} leases granted, {kept} renewed, {expired} expired during {kills} kills of the leader; {} \
         violations",
        broken.len()
    );
    Ok(broken.is_empty() && expired > 0)
}

/// Grants one lease after another with a key, renews each a few times, and waits for its expiry.
async fn hold(run: Arc<Run>, holder: u64) {
    let mut random = ChaCha8Rng::seed_from_u64(holder);
    let mut below = move |most: u64| random.next_u64() % most;
    while !run.is_stopping() {
        let lease = run.next.fetch_add(1, Ordering::Relaxed);
        let ttl_s = 2 + below(4).cast_signed();
        let member = usize::try_from(below(MEMBERS as u64)).expect("small");
        let channel = run.channels[member].clone();
        let called = run.now();
        let grant = LeaseGrantRequest { id: lease, ttl: ttl_s };
        if LeaseClient::new(channel.clone()).lease_grant(grant).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        }
        run.oracle().granted(lease, ttl_s, called, run.now());
        run.granted.fetch_add(1, Ordering::Relaxed);
        let over = Arc::new(Notify::new());
        run.awaited.lock().expect(POISONED).insert(lease, Arc::clone(&over));
        let put = PutRequest { key: key_of(lease).into(), lease, ..PutRequest::default() };
        let mut attached = KvClient::new(channel).put(put.clone()).await.is_ok();
        let mut keep = below(6);
        while keep > 0 {
            tokio::time::sleep(Duration::from_millis(u64::try_from(ttl_s).unwrap_or(1) * (150 + below(350))))
                .await;
            let channel = run.channels[usize::try_from(below(MEMBERS as u64)).expect("small")].clone();
            if !attached {
                attached = KvClient::new(channel.clone()).put(put.clone()).await.is_ok();
            }
            match keep_alive(&run, channel, lease).await {
                Some(None) => break,
                Some(Some(_)) => keep -= 1,
                None => {}
            }
        }
        if !attached {
            // The lease may have no key, so its expiry may be invisible.
            run.oracle().revoked(lease, run.now());
            run.awaited.lock().expect(POISONED).remove(&lease);
            continue;
        }
        // The lease may have expired already, if its key was attached late.
        if run.awaited.lock().expect(POISONED).contains_key(&lease)
            && timeout(AFTERMATH, over.notified()).await.is_err()
        {
            let overdue = run.oracle().overdue(run.now());
            run.record_result(overdue);
        }
    }
}

fn key_of(lease: i64) -> String {
    format!("l/{lease}")
}

/// Sends one keep-alive. Returns the new TTL, `Some(None)` if the lease does not exist, or `None` if the
/// result is unknown.
async fn keep_alive(run: &Run, channel: Channel, lease: i64) -> Option<Option<i64>> {
    let called = run.now();
    run.oracle().keepalive_received(lease, called);
    let asked = async {
        let requests =
            futures::stream::iter([LeaseKeepAliveRequest { id: lease }]).chain(futures::stream::pending());
        let mut responses = LeaseClient::new(channel).lease_keep_alive(requests).await?.into_inner();
        responses.message().await?.ok_or_else(|| Status::unknown("the stream ended"))
    };
    let response = match timeout(RESPONSE_LIMIT, asked).await {
        Ok(Ok(response)) => Some((response.ttl > 0).then_some(response.ttl)),
        Ok(Err(_)) | Err(_) => None,
    };
    let found = run.oracle().keepalive_answered(lease, called, run.now(), response.filter(Option::is_some));
    run.record_result(found);
    if response.is_some_and(|response| response.is_some()) {
        run.kept.fetch_add(1, Ordering::Relaxed);
    }
    response
}

/// Watches all keys on one member, and resumes after restarts of the member. The first watcher that sees a
/// deletion reports it to the oracle.
async fn observe(run: Arc<Run>, member: usize) {
    let mut next = 1;
    loop {
        let create = WatchCreateRequest {
            key: "l/".into(),
            range_end: "l0".into(),
            start_revision: next,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = futures::stream::iter([request]).chain(futures::stream::pending());
        if let Ok(responses) = WatchClient::new(run.channels[member].clone()).watch(requests).await {
            let mut responses = responses.into_inner();
            while let Ok(Some(response)) = responses.message().await {
                for event in response.events {
                    let Some(kv) = event.kv else { continue };
                    next = kv.mod_revision + 1;
                    let lease = str::from_utf8(&kv.key)
                        .ok()
                        .and_then(|key| key.strip_prefix("l/"))
                        .and_then(|id| id.parse().ok());
                    if let Some(lease) = lease.filter(|_| event.r#type == 1) {
                        report_expiry(&run, lease);
                    }
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn report_expiry(run: &Run, lease: i64) {
    let Some(over) = run.awaited.lock().expect(POISONED).remove(&lease) else { return };
    let found = run.oracle().expired(lease, run.now());
    run.record_result(found);
    run.expired.fetch_add(1, Ordering::Relaxed);
    over.notify_one();
}

async fn follow_leaders(run: Arc<Run>) {
    let mut term = 0;
    loop {
        if let Some((newest, _)) = leader(&run.channels).await.filter(|(newest, _)| *newest > term) {
            term = newest;
            run.oracle().promoted(run.now());
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Makes many leases expire at once: a new leader renews all leases at the same moment.
fn expire_together(server: Server, leases: i64, ttl_s: i64) -> Result<bool, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let cluster = Cluster::start(server, MEMBERS, &[])?;
    let _inside = runtime.enter();
    let channels = channels(&cluster)?;
    runtime.block_on(async {
        let begun = Instant::now();
        grant_all(&channels, leases, ttl_s).await?;
        let (_, old) = leader(&channels).await.ok_or("no leader")?;
        let new = (old + 1) % MEMBERS;
        let status =
            MaintenanceClient::new(channels[new].clone()).status(StatusRequest {}).await?.into_inner();
        let target_id = status.header.map_or(0, |header| header.member_id);
        MaintenanceClient::new(channels[old].clone()).move_leader(MoveLeaderRequest { target_id }).await?;
        println!(
            "{leases} leases of {ttl_s} s granted in {:.1} s, then a leader change",
            begun.elapsed().as_secs_f64()
        );
        observe_expiry(&channels, leases).await
    })
}

/// Grants the leases and attaches one key to each.
async fn grant_all(channels: &[Channel], leases: i64, ttl_s: i64) -> Result<(), Box<dyn Error>> {
    let chunks = (1..=leases).step_by(usize::try_from(TXN_OPS)?);
    let work =
        futures::stream::iter(chunks.zip(channels.iter().cycle())).map(|(first, channel)| async move {
            let last = leases.min(first + TXN_OPS - 1);
            for lease in first..=last {
                LeaseClient::new(channel.clone())
                    .lease_grant(LeaseGrantRequest { id: lease, ttl: ttl_s })
                    .await?;
            }
            let put =
                |lease| PutRequest { key: format!("t/{lease:08}").into(), lease, ..PutRequest::default() };
            let success = (first..=last)
                .map(|lease| RequestOp { request: Some(request_op::Request::RequestPut(put(lease))) })
                .collect();
            KvClient::new(channel.clone()).txn(TxnRequest { success, ..TxnRequest::default() }).await?;
            Ok::<_, Status>(())
        });
    let mut work = std::pin::pin!(work.buffer_unordered(64));
    while let Some(done) = work.next().await {
        done?;
    }
    Ok(())
}

/// Time of the last response to a put, and the longest time between two responses over all clients.
type Gap = Mutex<(Instant, Duration)>;

fn record_response(gap: &Gap) {
    let mut gap = gap.lock().expect(POISONED);
    *gap = (Instant::now(), gap.1.max(gap.0.elapsed()));
}

/// Writes while the leases expire; checks the longest time between puts, and the time until all keys are
/// deleted.
async fn observe_expiry(channels: &[Channel], leases: i64) -> Result<bool, Box<dyn Error>> {
    let longest = Arc::new(Mutex::new((Instant::now(), Duration::ZERO)));
    let ended = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = channels
        .iter()
        .enumerate()
        .map(|(number, channel)| {
            let (mut client, longest, ended) =
                (KvClient::new(channel.clone()), Arc::clone(&longest), Arc::clone(&ended));
            tokio::spawn(async move {
                while !ended.load(Ordering::Relaxed) {
                    client
                        .put(PutRequest { key: format!("w/{number}").into(), ..PutRequest::default() })
                        .await?;
                    record_response(&longest);
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
                Ok::<_, Status>(())
            })
        })
        .collect();
    let term = leader(channels).await.map(|(term, _)| term);
    let mut first_gone = None;
    let mut client = KvClient::new(channels[0].clone());
    let count = RangeRequest {
        key: "t/".into(),
        range_end: "t0".into(),
        count_only: true,
        serializable: true,
        ..RangeRequest::default()
    };
    loop {
        let left = client.range(count.clone()).await?.into_inner().count;
        if left < leases && first_gone.is_none() {
            first_gone = Some(Instant::now());
            // The measurement starts with the first expiry.
            longest.lock().expect(POISONED).1 = Duration::ZERO;
        }
        if left == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let took = first_gone.map_or(Duration::ZERO, |first| first.elapsed());
    ended.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await??;
    }
    let gap = longest.lock().expect(POISONED).1;
    let left = LeaseClient::new(channels[0].clone())
        .lease_leases(LeaseLeasesRequest {})
        .await?
        .into_inner()
        .leases
        .len();
    let same = leader(channels).await.map(|(term, _)| term) == term;
    let passed = took <= GONE_LIMIT && gap <= GAP_LIMIT && left == 0 && same;
    println!(
        "{}{leases} leases with the same expiry time expired within {:.2} s, {left} remain; longest time \
         without a put {:.3} s; the leader {}",
        if passed { "" } else { "FAILED: " },
        took.as_secs_f64(),
        gap.as_secs_f64(),
        if same { "stayed" } else { "changed" }
    );
    Ok(passed)
}
