//! The clients of a run. They share one thread, one history and one limit of their rate.

mod keys;
mod leases;
pub mod probe;
mod registers;
mod watches;

use crate::options::{Options, name};
use anstream::eprintln;
use anyhow::{Result, ensure};
use clap::ValueEnum as _;
use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use harness::{
    client::Client,
    history::{
        recorder::Recorder,
        session::{Login, Session},
    },
    random::Random,
};
use quorate_checker::{
    Saved,
    history::{ClientId, Key, Keys, OpId, Outcome, Range, Record, Refused, Request, Response, Store},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

/// A run with fewer successful requests is undecided.
const SUCCESSES_MIN: u64 = 100;
/// Requests start in bursts with this period, so that they overlap even at a low rate.
const BURST_MS: u64 = 50;
/// Pause of a client after a failed request.
const BACKOFF: Duration = Duration::from_millis(100);
/// Time limit of a request, in election timeouts.
const REQUEST_TIMEOUTS: u32 = 2;
const PROGRESS_PERIOD: Duration = Duration::from_secs(10);

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Workload {
    /// Puts, ranges, deletes and transactions
    Keys,
    /// Short watches with filters, from past and future revisions
    Watches,
    /// Short watches that request progress notifications
    Progress,
    /// Leases that are renewed, and then revoked or left to expire
    Leases,
    /// The lock service, and writes with fencing tokens
    Locks,
    /// Reads, writes and compare-and-swap of the v2 API, without TLS and a login
    V2,
}

pub struct Clients {
    pub recorder: Arc<Recorder>,
    pub members: Vec<Client>,
    pub login: Option<Login>,
    pub election_timeout: Duration,
    /// All keys lie below this folder and a slash.
    pub folder: String,
    /// Leases of this run that may still exist.
    pub leases: RefCell<BTreeSet<i64>>,
    /// The revision of the last acknowledged compaction, or 0.
    pub compacted: Cell<i64>,
    /// Each workload of this run, and whether it has done its job at least once.
    workloads: RefCell<BTreeMap<Workload, bool>>,
    store: Store,
    seed: u64,
    start: Instant,
    /// The time between two requests, and the time of the next one since `start`.
    interval: Duration,
    next_request: Cell<Duration>,
    next_client: Cell<ClientId>,
    next_lease: Cell<i64>,
    register_accesses: Cell<u64>,
    /// The newest revision with a deletion that a watcher has seen.
    deletion: Cell<i64>,
    succeeded: Cell<u64>,
    failed: Cell<u64>,
    last_error: RefCell<String>,
    stop: CancellationToken,
}

impl Clients {
    pub fn new(options: &Options, members: Vec<Client>, login: Option<Login>, store: Store) -> Self {
        // Two runs with the same seed may share a cluster.
        let run = RandomState::new().hash_one(()) >> 2;
        Self {
            recorder: Arc::new(Recorder::new(members.len(), members.len())),
            members,
            login,
            election_timeout: Duration::from_millis(options.election_timeout_ms),
            folder: if store == Store::Shared { format!("{}{run:x}", options.prefix) } else { String::new() },
            leases: RefCell::default(),
            compacted: Cell::new(0),
            workloads: RefCell::default(),
            store,
            seed: options.seed,
            start: Instant::now(),
            interval: Duration::from_secs(1) / options.rate(),
            next_request: Cell::default(),
            next_client: Cell::new(1),
            next_lease: Cell::new(if store == Store::Shared { run.cast_signed() + 1 } else { 1 }),
            register_accesses: Cell::new(0),
            deletion: Cell::new(0),
            succeeded: Cell::new(0),
            failed: Cell::new(0),
            last_error: RefCell::default(),
            stop: CancellationToken::new(),
        }
    }

    /// Chooses the workloads, by default all that the cluster supports. `member` must serve.
    pub async fn choose(&self, wanted: &[Workload], member: usize, is_plain: bool) -> Result<()> {
        let mut chosen = if wanted.is_empty() { Workload::value_variants() } else { wanted }.to_vec();
        if chosen.contains(&Workload::V2) && !(is_plain && registers::are_served(self.worker(member)).await) {
            let why =
                "the workload v2 needs the v2 API without TLS and a login, and a prefix that is a plain path";
            ensure!(wanted.is_empty(), "{why}; remove it from --workloads");
            self.say(&format!("{why}, so it does not run"));
            chosen.retain(|workload| *workload != Workload::V2);
        }
        self.workloads.replace(chosen.into_iter().map(|workload| (workload, false)).collect());
        Ok(())
    }

    pub fn has(&self, workload: Workload) -> bool {
        self.workloads.borrow().contains_key(&workload)
    }

    /// Runs the workloads until `script` ends, and then `finish`. The watchers of all keys run throughout.
    pub async fn run_during<T>(&self, script: impl Future<Output = T>, finish: impl AsyncFnOnce(T)) {
        let (workers, background) = (FuturesUnordered::new(), FuturesUnordered::new());
        background.push(self.show_progress().boxed_local());
        for member in 0..self.members.len() {
            background.push(
                watches::follow(self.worker(member), self.recorder.newest_revision() + 1).boxed_local(),
            );
            for &workload in self.workloads.borrow().keys() {
                let count = if workload == Workload::Keys { keys::CLIENTS } else { 1 };
                (0..count).for_each(|number| {
                    workers.push(self.worker(member).work(workload, number).boxed_local())
                });
            }
        }
        let foreground = async {
            let (result, ()) =
                tokio::join!(Box::pin(script).inspect(|_| self.stop.cancel()), workers.collect());
            finish(result).await;
        };
        tokio::select! {
            () = Box::pin(foreground) => {}
            () = background.collect() => unreachable!("the watchers do not end"),
        }
    }

    /// Compacts again and again.
    pub async fn compact(&self) {
        watches::compact(self.worker(0)).await;
    }

    async fn show_progress(&self) {
        loop {
            sleep(PROGRESS_PERIOD).await;
            self.say(&format!(
                "{} requests have succeeded, {} have failed",
                self.succeeded.get(),
                self.failed.get()
            ));
        }
    }

    pub fn say(&self, text: &str) {
        eprintln!("{:6.1} s  {text}", self.start.elapsed().as_secs_f64());
    }

    /// Records a reason why the history must not count as valid.
    pub fn note_incomplete(&self, what: String) {
        self.recorder.note(|at| Record::Incomplete { at, what });
    }

    pub fn take_history(&self) -> Saved {
        let (succeeded, error) = (self.succeeded.get(), self.last_error.borrow());
        let advice = if error.is_empty() {
            "raise --seconds or --rate".into()
        } else {
            format!("the last error was: {error}")
        };
        if succeeded < SUCCESSES_MIN {
            self.note_incomplete(format!(
                "only {succeeded} requests have succeeded, but a run needs {SUCCESSES_MIN}; {advice}"
            ));
        }
        for (workload, _) in self.workloads.borrow().iter().filter(|(_, has_worked)| !**has_worked) {
            self.note_incomplete(format!("the workload {} has never succeeded; {advice}", name(*workload)));
        }
        Saved { records: self.recorder.take_records(), store: self.store, ..Saved::default() }
    }

    pub fn worker(&self, member: usize) -> Worker<'_> {
        let number = self.next_client.replace(self.next_client.get() + 1);
        let mut session = Session::new(number, &self.recorder, &self.members);
        (session.member, session.login) = (member, self.login.clone());
        Worker {
            clients: self,
            session,
            random: Random::new(self.seed, number.into()),
            limit: self.request_limit(),
        }
    }

    pub fn all_keys(&self) -> Keys {
        Keys::below(self.folder.as_bytes())
    }

    fn key(&self, name: &str) -> Key {
        format!("{}/{name}", self.folder).into_bytes()
    }

    fn request_limit(&self) -> Duration {
        self.election_timeout * REQUEST_TIMEOUTS
    }

    /// Waits until the rate allows another request.
    pub async fn pace(&self) {
        let burst = |time: Duration| Duration::from_millis(time.as_millis() as u64 / BURST_MS * BURST_MS);
        let due = self.next_request.get().max(burst(self.start.elapsed()));
        self.next_request.set(due + self.interval);
        sleep_until(self.start + burst(due)).await;
    }

    /// Sleeps, but not beyond the end of the run.
    async fn pause(&self, length: Duration) {
        self.stop.run_until_cancelled(sleep(length)).await;
    }
}

/// One client. It stays with its member, so a faulty member does not attract all clients.
pub struct Worker<'a> {
    clients: &'a Clients,
    pub session: Session,
    random: Random,
    /// Time limit of each request.
    limit: Duration,
}

impl Worker<'_> {
    async fn work(mut self, workload: Workload, number: usize) {
        while !self.clients.stop.is_cancelled() {
            let done = match workload {
                Workload::Keys => keys::step(&mut self, number).boxed_local(),
                Workload::Watches | Workload::Progress => {
                    watches::step(&mut self, workload == Workload::Progress).boxed_local()
                }
                Workload::Leases => leases::use_lease(&mut self).boxed_local(),
                Workload::Locks => leases::use_lock(&mut self).boxed_local(),
                Workload::V2 => registers::step(&mut self).boxed_local(),
            };
            if done.await.is_some() {
                self.clients.workloads.borrow_mut().insert(workload, true);
            }
        }
    }

    pub async fn operate(&mut self, request: impl FnOnce(OpId, &mut Random) -> Request) -> Outcome {
        self.clients.pace().await;
        if self.clients.store == Store::Shared {
            self.session.detach();
        }
        let outcome = Box::pin(self.session.operate(self.limit, |op| request(op, &mut self.random))).await;
        match outcome {
            Outcome::Ok { .. } => self.clients.succeeded.update(|count| count + 1),
            Outcome::Unknown | Outcome::Refused(Refused::Other(_)) => self.back_off().await,
            Outcome::Refused(_) => {}
        }
        outcome
    }

    /// Like [`Self::operate`], for callers that need only the response.
    pub async fn send(&mut self, request: impl FnOnce(OpId, &mut Random) -> Request) -> Option<Response> {
        if let Outcome::Ok { response } = self.operate(request).await { Some(response) } else { None }
    }

    pub async fn read(&mut self, keys: Keys) -> Option<Response> {
        self.send(|_, _| Request::Range(Range { keys, ..Range::default() })).await
    }

    pub fn last_error(&self) -> &str {
        self.session.last_failure.as_ref().map_or("none", |(_, error)| error)
    }

    async fn back_off(&mut self) {
        self.clients.failed.update(|count| count + 1);
        self.clients.last_error.replace(self.last_error().into());
        // The faults of a user may leave dead connections.
        if self.clients.store == Store::Shared {
            self.session.reconnect();
        }
        sleep(BACKOFF).await;
    }
}
