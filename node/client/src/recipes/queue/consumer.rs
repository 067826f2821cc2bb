//! Finds and claims the next job.
//!
//! Idle consumers form a line, and only the first one watches the queue. So a job wakes one consumer, and the successor
//! of that one. The line only saves requests: any consumer that sees a free job may claim it.

use super::{
    Job, Pause, Queue,
    layout::{self, Folder},
};
use crate::{
    Change, Condition, Error, KeyValue, Keys, Op, Outcome, Result, Revision, Session, Txn, Update, Warning,
    pool::Seat,
    recipes::{
        PAUSE,
        line::{Place, Standing},
    },
};
use std::{collections::BTreeSet, fmt::Display, sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::{sleep, timeout};

/// One request tries this many jobs in order, and claims the first that is still free.
const CANDIDATES: usize = 8;
/// The shortest result of [`patrol`].
const PATROL: Duration = Duration::from_secs(5);
/// Interval at which a condition is checked, because it may depend on a key that is not watched.
const CONDITION_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the queue at one revision.
struct Look {
    /// The first free jobs. There are none during a pause.
    free: Vec<String>,
    has_condition: bool,
    /// `None`: this consumer is not in the line.
    standing: Option<Standing>,
    revision: Revision,
}

/// A consumer that looks for its next job.
struct Search {
    seat: Seat,
    place: Place,
    /// Whether the next look joins the line.
    joins: bool,
    /// The reads of the first look, if they were part of an earlier request.
    looked: Option<Outcome>,
}

/// A job that the session of a seat has claimed.
struct Claim {
    id: String,
    job: KeyValue,
    attempt: u32,
}

impl Queue {
    /// Waits for the next job. To limit the wait, use `tokio::time::timeout`.
    pub async fn take(&self) -> Result<Job> {
        self.await_job(None).await
    }

    /// Returns `None` if no job is free, or during a pause.
    pub async fn try_take(&self) -> Result<Option<Job>> {
        self.next_job(false, None).await
    }

    /// Passes one job after the other to `handle`, and calls [`Job::done`] or [`Job::fail`] with its result. If the claim
    /// is in doubt, the future of `handle` is dropped. For parallel work, run several of these loops.
    ///
    /// The loop outlasts outages. It returns only a lasting error, such as a missing permission.
    pub async fn work<F, E>(&self, mut handle: impl FnMut(super::JobInfo) -> F) -> Error
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let mut search = None;
        loop {
            let job = match self.await_job(search.take()).await {
                Ok(job) => job,
                Err(error) if error.is_temporary() => {
                    sleep(PAUSE).await;
                    continue;
                }
                Err(error) => return error,
            };
            let id = job.id().to_owned();
            let warn = |error: String| self.client.warn(&Warning::JobFailed { id: id.clone(), error });
            let failure = tokio::select! {
                biased;
                () = job.session().in_doubt() => None,
                handled = handle(job.info()) => Some(handled.err().map(|error| error.to_string())),
            };
            let ended = match failure {
                None => job.give_back().await.and(Err(Error::Lost)),
                Some(None) => Box::pin(self.finish_and_look(job)).await.map(|next| search = next),
                Some(Some(error)) => {
                    warn(error);
                    job.fail().await
                }
            };
            if let Err(error) = ended {
                warn(error.to_string());
            }
        }
    }

    /// Ends the job and takes the first look for the next one in a single request.
    async fn finish_and_look(&self, job: Job) -> Result<Option<Box<Search>>> {
        let (place, joins) = (self.place(job.session()), self.expects_to_wait());
        let look = self.look_ops(job.session(), joins.then_some(&place), self.look_limit());
        let finished = job.done_with(look).await?;
        Ok(finished.map(|(seat, outcome)| Box::new(Search { seat, place, joins, looked: Some(outcome) })))
    }

    async fn await_job(&self, mut begun: Option<Box<Search>>) -> Result<Job> {
        loop {
            if let Some(job) = self.next_job(true, begun.take()).await? {
                return Ok(job);
            }
        }
    }

    async fn next_job(&self, waits: bool, mut begun: Option<Box<Search>>) -> Result<Option<Job>> {
        loop {
            let mut search = match begun.take() {
                Some(search) => search,
                None => {
                    let seat = self.pool.take().await?;
                    let (place, joins) = (self.place(&seat.session), waits && self.expects_to_wait());
                    Box::new(Search { seat, place, joins, looked: None })
                }
            };
            let found = Box::pin(self.find(&mut search, waits)).await;
            let mut seat = search.seat;
            let Claim { id, job, attempt } = match found {
                Ok(Some(claim)) => claim,
                Ok(None) => {
                    self.pool.give_back(seat);
                    return Ok(None);
                }
                Err(error) if error.is_session_gone() => continue,
                Err(error) => return Err(error.without_doubt()),
            };
            seat.watch.suspend();
            let job = Job::new(self.clone(), seat, id, job.value, attempt);
            let ended = if attempt > self.attempts_max {
                // The consumer of the last attempt has died.
                job.bury_unstarted().await
            } else if job.session().is_alive().await? {
                return Ok(Some(job));
            } else {
                Ok(())
            };
            ended.or_else(|error| if error == Error::Lost { Ok(()) } else { Err(error) })?;
        }
    }

    fn place(&self, session: &Session) -> Place {
        let key = self.layout.key(Folder::Consumers, &format!("{:020}", session.lease().unsigned_abs()));
        Place::new(self.layout.all(Folder::Consumers), key)
    }

    /// If the last job was the only one, the first look can already join the line.
    fn expects_to_wait(&self) -> bool {
        self.hints.free.load(Relaxed) <= 1
    }

    async fn find(
        &self,
        Search { seat, place, joins, looked }: &mut Search,
        waits: bool,
    ) -> Result<Option<Claim>> {
        let mut has_lost = false;
        loop {
            let mut look = self.look(seat, joins.then_some(&mut *place), looked.take()).await?;
            // If the losers of a race tried again at once, a steady flow of jobs would keep all consumers racing.
            if std::mem::take(&mut has_lost) && matches!(look.standing, Some(Standing::Behind(_))) {
                look.free.clear();
            }
            if look.free.is_empty() {
                if !waits {
                    return Ok(None);
                }
                *joins = true;
                let Seat { session, watch, .. } = seat;
                let patrol = patrol(place, look.revision);
                match look.standing {
                    None | Some(Standing::Unclear) => {}
                    Some(Standing::Behind(before)) => tokio::select! {
                        biased;
                        () = session.expired() => return Err(Error::Lost),
                        left = timeout(patrol, watch.deletion(&before, look.revision)) => left.unwrap_or(Ok(()))?,
                    },
                    Some(Standing::First) => look.free = self.await_jobs(seat, &look).await?,
                }
            }
            if !look.free.is_empty() {
                if let Some(claim) = self.claim(seat, place, &look.free).await? {
                    return Ok(Some(claim));
                }
                (has_lost, *joins) = (true, waits);
            }
        }
    }

    /// A look reads only the names of jobs, and only a few more than are claimed.
    fn look_limit(&self) -> i64 {
        2 * (self.hints.claimed.load(Relaxed) + CANDIDATES as i64)
    }

    fn look_ops(&self, session: &Session, place: Option<&Place>, limit: i64) -> Vec<Op> {
        let reads = [
            Op::get(Keys::one(self.layout.condition())),
            Op::names(self.layout.all(Folder::Claims), 0),
            Op::names(self.layout.all(Folder::Jobs), limit),
        ];
        reads.into_iter().chain(place.into_iter().flat_map(|place| place.look(session, b""))).collect()
    }

    async fn look(
        &self,
        seat: &Seat,
        mut place: Option<&mut Place>,
        mut looked: Option<Outcome>,
    ) -> Result<Look> {
        let layout = &self.layout;
        let mut limit = 0;
        loop {
            limit = (2 * limit).max(self.look_limit());
            let mut outcome = match looked.take() {
                Some(outcome) => outcome,
                None => {
                    let look = Txn::of(self.look_ops(&seat.session, place.as_deref(), limit));
                    self.client.repeat(&look).await?
                }
            };
            let [condition, claims, jobs] = outcome.take();
            let standing = place.as_mut().map(|place| place.standing(&mut outcome, |_| true));
            let claimed =
                BTreeSet::from_iter(claims.kvs.iter().filter_map(|kv| layout.id(Folder::Claims, &kv.key)));
            let ids = jobs.kvs.iter().filter_map(|kv| layout.id(Folder::Jobs, &kv.key));
            let mut free = Vec::from_iter(ids.filter(|id| !claimed.contains(id)));
            self.hints.claimed.store(claimed.len() as i64, Relaxed);
            self.hints.free.store(free.len() as i64, Relaxed);
            if free.is_empty() && jobs.has_more {
                continue;
            }
            let condition = condition.kvs.first();
            if let Some(condition) = condition
                && self.is_paused(condition, jobs.count).await?
            {
                free.clear();
            }
            return Ok(Look {
                free,
                has_condition: condition.is_some(),
                standing,
                revision: outcome.revision,
            });
        }
    }

    async fn is_paused(&self, condition: &KeyValue, jobs: i64) -> Result<bool> {
        Ok(match layout::read_pause(condition)? {
            Some(Pause::UntilJobs(wanted)) if jobs >= wanted => {
                let is_same = Condition::modified(&condition.key, condition.modified);
                self.client
                    .repeat(&Txn::when([is_same]).then([Op::delete(Keys::one(&condition.key))]))
                    .await?;
                false
            }
            Some(Pause::UntilKey(key)) => self.client.get(key).await?.is_none(),
            pause => pause.is_some(),
        })
    }

    /// Watches the queue, in which no job was free. Returns the jobs that have become free, or none if another look is
    /// needed.
    async fn await_jobs(&self, Seat { session, watch, .. }: &mut Seat, look: &Look) -> Result<Vec<String>> {
        let layout = &self.layout;
        // The marks, starts and returns sort after the jobs.
        let keys = Keys::range(layout.key(Folder::Claims, ""), layout.key(Folder::Jobs, ":"));
        watch.restart(keys, look.revision);
        loop {
            let update = tokio::select! {
                biased;
                () = session.expired() => return Err(Error::Lost),
                update = watch.next() => update?,
                () = sleep(CONDITION_INTERVAL), if look.has_condition => return Ok(Vec::new()),
            };
            let Update::Changes(changes) = update else { return Ok(Vec::new()) };
            if look.has_condition || changes.iter().any(|change| *change.key() == layout.condition()) {
                return Ok(Vec::new());
            }
            // Within a revision, a job is written before its claim, and deleted after it.
            let mut free = BTreeSet::new();
            for change in &changes {
                let id = |folder| layout.id(folder, change.key());
                match (change, id(Folder::Jobs), id(Folder::Claims)) {
                    (Change::Put(_), Some(id), _) | (Change::Delete(_), _, Some(id)) => free.insert(id),
                    (Change::Delete(_), Some(id), _) | (Change::Put(_), _, Some(id)) => free.remove(&id),
                    _ => false,
                };
            }
            if !free.is_empty() {
                return Ok(free.into_iter().collect());
            }
        }
    }

    /// Claims one of the jobs, and then leaves the line. Returns `None` if other consumers were faster.
    async fn claim(&self, seat: &mut Seat, place: &Place, free: &[String]) -> Result<Option<Claim>> {
        let (layout, root) = (&self.layout, self.layout.root());
        let details =
            |id: &str| [Folder::Jobs, Folder::Starts, Folder::Returns].map(|of| Op::get(layout.one(of, id)));
        let none = Txn::of([seat.mark.note(root, "")]);
        let chain = candidates(free, seat.session.lease()).rev().fold(none, |others, id| {
            let [job, claim, starts] =
                [Folder::Jobs, Folder::Claims, Folder::Starts].map(|of| layout.key(of, id));
            Txn::when([Condition::exists(job), Condition::missing(&claim)])
                .then([Op::put_in(&seat.session, claim, ""), Op::put(starts, ""), seat.mark.note(root, id)])
                .then((place.ticket > 0).then(|| place.leave()))
                .then(details(id))
                .otherwise([Op::txn(others)])
        });
        let (id, outcome) = seat.mark.write(&self.client, root, chain).await?;
        let mut outcome = match outcome {
            _ if id.is_empty() => return Ok(None),
            Some(outcome) => outcome,
            None => self.client.repeat(&Txn::of(details(&id))).await?,
        };
        let [job, starts, returns] = outcome.take_keys();
        let attempt = layout::attempts(starts.as_ref(), returns.as_ref());
        Ok(job.map(|job| Claim { id, job, attempt }))
    }
}

/// The first free jobs, and some later ones that depend on the consumer. Those are tried only if the first were claimed
/// in the meantime. Without them, most of many busy consumers would lose each race.
fn candidates(free: &[String], lease: i64) -> impl DoubleEndedIterator<Item = &String> {
    let (first, later) = free.split_at(free.len().min(CANDIDATES / 2));
    let offset = scatter(lease) as usize;
    let stride = later.len().div_ceil(CANDIDATES / 2).max(1);
    first.iter().chain(later.iter().skip(offset % stride).step_by(stride))
}

/// The time after which a consumer in the line looks for jobs, because those before it may be dead or paused. A line of
/// any length makes at most about one such look in a second.
fn patrol(place: &Place, revision: Revision) -> Duration {
    let spread_ms = 2_000 * place.length.saturating_sub(2);
    PATROL + Duration::from_millis(scatter(place.ticket ^ revision.rotate_left(32)) % (spread_ms + 1))
}

/// Maps neighbouring numbers to distant ones, by a multiplication with 2^64 / φ.
fn scatter(number: i64) -> u64 {
    number.unsigned_abs().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32
}
