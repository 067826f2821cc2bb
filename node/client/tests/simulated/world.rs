//! One run: its randomness, its faults, and its verdict.

use crate::{cluster::Cluster, link::Link};
use futures::FutureExt as _;
use quorate_client::{
    Client,
    proto::etcdserverpb::{CompactionRequest, RangeRequest, kv_client::KvClient},
};
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore as _, SeedableRng as _};
use std::{
    cell::RefCell,
    fmt::Display,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, SystemTime},
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

const FAULTS: usize = 5;
/// A run that takes longer is stuck.
const RUN_LIMIT: Duration = Duration::from_secs(900);
/// Time after the last fault in which the leases of dead clients end.
pub const SETTLING: Duration = Duration::from_secs(30);

thread_local! {
    static HANDLER_RNG: RefCell<ChaCha8Rng> = RefCell::new(ChaCha8Rng::seed_from_u64(0));
}

#[derive(Default)]
pub struct Run {
    pub violations: Vec<String>,
    pub diary: Vec<String>,
}

#[derive(Clone)]
pub struct World {
    pub cluster: Cluster,
    pub dice: Dice,
    began: Instant,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    run: Run,
    links: Vec<Link>,
    is_calm: bool,
    /// No compaction has gone beyond this revision.
    compacted: i64,
}

#[derive(Clone)]
pub struct Dice(Arc<Mutex<ChaCha8Rng>>);

impl Dice {
    pub fn below(&self, end: u64) -> u64 {
        self.0.lock().unwrap().next_u64() % end
    }

    pub fn ms(&self, below: u64) -> Duration {
        Duration::from_millis(self.below(below))
    }
}

impl World {
    pub fn run<F: Future<Output = ()>>(seed: u64, workload: impl FnOnce(Self) -> F) -> Run {
        let handlers = quorate_web::Runtime {
            now: || Instant::now().into_std(),
            wall_time: || SystemTime::UNIX_EPOCH,
            fill_random: |bytes| HANDLER_RNG.with_borrow_mut(|rng| rng.fill_bytes(bytes)),
            spawn: |task| drop(tokio::spawn(task)),
            sleep: |time| sleep(time).boxed(),
        };
        handlers.replace_tokio();
        HANDLER_RNG.set(ChaCha8Rng::seed_from_u64(!seed));
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let dice = Dice(Arc::new(Mutex::new(ChaCha8Rng::seed_from_u64(seed))));
            let world =
                Self { cluster: Cluster::start(&dice), dice, began: Instant::now(), state: Arc::default() };
            let has_ended = timeout(RUN_LIMIT, Box::pin(workload(world.clone()))).await.is_ok();
            world.require(has_ended, "the workload is stuck");
            // The links refer to the world, so they must be dropped here.
            std::mem::take(&mut *world.state()).run
        })
    }

    pub fn note(&self, text: impl Display) {
        self.state().run.diary.push(format!("{:>7} ms  {text}", self.began.elapsed().as_millis()));
    }

    pub fn require(&self, holds: bool, violation: impl Display) {
        if !holds {
            self.note(format_args!("VIOLATION: {violation}"));
            self.state().run.violations.push(violation.to_string());
        }
    }

    /// Whether the faults are over.
    pub fn is_calm(&self) -> bool {
        self.state().is_calm
    }

    pub fn compacted(&self) -> i64 {
        self.state().compacted
    }

    /// A link that only fails together with the cluster or with all other links.
    pub fn link(&self) -> Link {
        let link = Link::new(self);
        let mut state = self.state();
        state.links.retain(|link| !link.is_dead());
        state.links.push(link.clone());
        link
    }

    /// A client with a link that also loses and delays single messages, and is cut on its own.
    pub fn unlucky_client(&self) -> Client {
        self.link().unlucky().client()
    }

    /// Runs a process with an unlucky link. During the faults, it is killed at random times and started again.
    pub fn supervise<F>(&self, process: impl Fn(Client) -> F + Send + 'static) -> AbortOnDropHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let world = self.clone();
        AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                let link = world.link().unlucky();
                let mut running = Box::pin(process(link.client()));
                if timeout(world.dice.ms(40_000), &mut running).await.is_ok() {
                    return;
                } else if world.is_calm() {
                    return running.await;
                }
                world.note("a client is killed");
                link.kill();
            }
        }))
    }

    /// Injects one fault after the other, and compacts in between.
    pub async fn inject_faults(&self) {
        let compactions = async {
            loop {
                sleep(self.dice.ms(6_000)).await;
                let _ = timeout(Duration::from_secs(1), Box::pin(self.compact())).await;
            }
        };
        let faults = async {
            for _ in 0..FAULTS {
                sleep(self.dice.ms(4_000)).await;
                self.inject_fault().await;
            }
        };
        tokio::select! { biased; () = faults => {}, () = compactions => {} }
        self.note("the faults are over");
        self.state().is_calm = true;
    }

    async fn inject_fault(&self) {
        let (cluster, links) = (&self.cluster, self.state().links.clone());
        let unlucky = Vec::from_iter(links.iter().filter(|link| link.is_unlucky() && !link.is_dead()));
        let leader = cluster.leader().unwrap_or_default();
        let member = if self.dice.below(2) == 0 { leader } else { self.dice.below(3) as usize };
        let kind = self.dice.below(7);
        self.note(match kind {
            0 => format!("member {member} is killed"),
            1 => format!("member {member} is cut off from its peers"),
            2 => format!("all members but {member} are killed"),
            3 => "all members are killed".into(),
            4 => "all clients are cut off".into(),
            _ => "some clients are cut off".into(),
        });
        match kind {
            0 => cluster.kill(member),
            1 => cluster.isolate(Some(member)),
            2 | 3 => (0..3).filter(|at| kind == 3 || *at != member).for_each(|at| cluster.kill(at)),
            4 => links.iter().for_each(Link::cut),
            _ => unlucky.into_iter().filter(|_| self.dice.below(2) == 0).for_each(Link::cut),
        }
        sleep(self.dice.ms(16_000)).await;
        self.note("the fault ends");
        cluster.heal();
        links.iter().for_each(Link::heal);
    }

    async fn compact(&self) -> Result<(), tonic::Status> {
        let mut kv = KvClient::new(Link::new(self).channel(self.dice.below(3) as usize));
        // Other keys advance the revision, so that a compaction can pass the position of a quiet watch.
        let put =
            quorate_client::proto::etcdserverpb::PutRequest { key: "other".into(), ..Default::default() };
        kv.put(put.clone()).await?;
        kv.put(put).await?;
        let read = kv.range(RangeRequest { key: "other".into(), ..RangeRequest::default() }).await?;
        let revision = read.into_inner().header.unwrap_or_default().revision;
        self.state().compacted = revision;
        self.note(format_args!("compaction at {revision}"));
        kv.compact(CompactionRequest { revision, physical: false }).await.map(drop)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}
