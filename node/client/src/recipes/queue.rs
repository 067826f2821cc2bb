//! Jobs in order of priority and arrival. This file has the side of producers and operators.

mod consumer;
mod job;
mod layout;

pub use job::Job;

use crate::{
    Client, Condition, Error, Found, Keys, Op, Result, Txn, marks::Writer, pool::Pool, session::DEFAULT_TTL,
};
use bytes::Bytes;
use layout::{Folder, Layout};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

/// A queue in which each job has at most one consumer at a time, and stays until it is done. A job can run more than
/// once, for example if its consumer dies, so it must be safe to repeat.
#[derive(Clone, Debug)]
pub struct Queue {
    client: Client,
    layout: Layout,
    writer: Writer,
    pool: Pool,
    attempts_max: u32,
    retry_delay: Duration,
    hints: Arc<Hints>,
}

/// Observations of earlier calls. They save requests, and no result depends on them.
#[derive(Debug, Default)]
struct Hints {
    revision: AtomicI64,
    /// The numbers of claimed and of free jobs that a consumer has seen last.
    claimed: AtomicI64,
    free: AtomicI64,
}

/// The options of [`Queue::push_with`].
#[derive(Clone, Copy, Debug)]
pub struct Push {
    /// Jobs with a lower number are taken first. The default is 500.
    pub priority: u16,
    /// No consumer gets the job before this time has passed. It is the TTL of a lease, so it has whole seconds, and an
    /// election in the cluster can prolong it.
    pub delay: Duration,
}

impl Default for Push {
    fn default() -> Self {
        Self { priority: 500, delay: Duration::ZERO }
    }
}

/// The end of a pause of all consumers. See [`Queue::pause`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Pause {
    /// The queue has this number of jobs. The pause is then over for good.
    UntilJobs(i64),
    /// This key exists.
    UntilKey(String),
    /// [`Queue::resume`] is called.
    UntilResumed,
}

/// A job in [`Queue::list`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobInfo {
    /// The result of [`Queue::push`].
    pub id: String,
    /// The argument of [`Queue::push`].
    pub body: Bytes,
    /// Whether a consumer can take it.
    pub state: JobState,
    /// The number of attempts that have failed or still run.
    pub attempts: u32,
}

/// The state of a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobState {
    /// A consumer can take it.
    Waiting,
    /// It waits for the end of a delay.
    Delayed,
    /// A consumer has it.
    Taken,
    /// It has used up its attempts, and stays until [`Queue::retry`] or [`Queue::delete`].
    Dead,
}

impl Client {
    /// The queue with this name. This fails for a name whose keys would lie among the jobs of another queue.
    pub fn queue(&self, name: &str) -> Result<Queue> {
        let layout = Layout::new(name)?;
        Ok(Queue {
            client: self.clone(),
            writer: Writer::new(self, layout.root()),
            layout,
            pool: Pool::new(self, DEFAULT_TTL),
            attempts_max: Queue::DEFAULT_ATTEMPTS,
            retry_delay: Queue::DEFAULT_RETRY_DELAY,
            hints: Arc::default(),
        })
    }
}

impl Queue {
    /// The default of [`Self::max_attempts`].
    pub const DEFAULT_ATTEMPTS: u32 = 5;
    /// The default of [`Self::retry_delay`].
    pub const DEFAULT_RETRY_DELAY: Duration = Duration::from_secs(5);

    /// The time after which a job is handed out again if its consumer dies or cannot reach the cluster. The default is
    /// 10 s.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { pool: Pool::new(&self.client, ttl), ..self }
    }

    /// This consumer turns a job into a dead letter after this number of attempts. The death of a consumer counts as an
    /// attempt, too. 0 means no limit.
    #[must_use]
    pub fn max_attempts(self, attempts: u32) -> Self {
        Self { attempts_max: if attempts == 0 { u32::MAX } else { attempts }, ..self }
    }

    /// The [delay](Push::delay) of a job after [`Job::fail`]. Later jobs run in the meantime.
    #[must_use]
    pub fn retry_delay(self, retry_delay: Duration) -> Self {
        Self { retry_delay, ..self }
    }

    /// Adds a job exactly once, also if a member fails. Returns its ID.
    pub async fn push(&self, body: impl AsRef<[u8]>) -> Result<String> {
        self.push_with(body, Push::default()).await
    }

    /// As [`Self::push`], with a priority or a delay.
    pub async fn push_with(&self, body: impl AsRef<[u8]>, Push { priority, delay }: Push) -> Result<String> {
        let (layout, body) = (&self.layout, body.as_ref());
        let timer = self.timer(delay).await?;
        // An ID begins with a revision, which puts the job behind those of all earlier calls. An old revision will do
        // if no job is behind it. Else the response has a new one.
        let (mut arrival, mut is_fresh) = match self.hints.revision.load(Relaxed) {
            0 => (self.client.revision(Keys::one(layout.condition())).await?, true),
            known => (known, false),
        };
        loop {
            let write = self.writer.write(|mark| {
                let id = format!("{priority:05}/{arrival:020}-{}", mark.unique());
                let key = layout.key(Folder::Jobs, &id);
                let later = Keys::range(&key, layout.key(Folder::Jobs, &format!("{priority:05}0")));
                Txn::when((!is_fresh).then(|| Condition::empty(later)))
                    .then([Op::put(key, body), mark.note(layout.root(), &id)])
                    .then(timer.map(|lease| layout.delay(&id, lease)))
                    .otherwise([mark.note(layout.root(), "")])
            });
            let (id, revision) = write.await?;
            self.hints.revision.store(revision, Relaxed);
            if !id.is_empty() {
                return Ok(id);
            }
            (arrival, is_fresh) = (revision, true);
        }
    }

    /// All jobs in the order in which consumers get them, and then the dead letters.
    pub async fn list(&self) -> Result<Vec<JobInfo>> {
        let folders = [Folder::Jobs, Folder::Dead, Folder::Claims, Folder::Starts, Folder::Returns];
        let mut outcome =
            self.client.repeat(&Txn::of(folders.map(|of| Op::get(self.layout.all(of))))).await?;
        let mut found = outcome.take::<5>().into_iter();
        let [jobs, dead, claims, starts, returns] = folders.map(|folder| {
            let Found { kvs, .. } = found.next().unwrap_or_default();
            BTreeMap::from_iter(kvs.into_iter().filter_map(|kv| Some((self.layout.id(folder, &kv.key)?, kv))))
        });
        let state = |id: &String| match claims.get(id) {
            Some(claim) if claim.value == layout::DELAYED => JobState::Delayed,
            Some(_) => JobState::Taken,
            None => JobState::Waiting,
        };
        let living = jobs.into_iter().map(|(id, job)| (state(&id), id, job));
        let all = living.chain(dead.into_iter().map(|(id, job)| (JobState::Dead, id, job)));
        let attempts = |id: &String| layout::attempts(starts.get(id), returns.get(id));
        Ok(all
            .map(|(state, id, job)| JobInfo { attempts: attempts(&id), id, body: job.value, state })
            .collect())
    }

    /// Deletes a job or a dead letter, and returns whether it existed. A consumer that has the job is not stopped.
    pub async fn delete(&self, id: &str) -> Result<bool> {
        let keys = Folder::OF_JOB.map(|folder| self.layout.one(folder, id));
        Ok(layout::is_id(id) && self.client.txn(Txn::of(keys.map(Op::delete))).await?.deleted > 0)
    }

    /// Deletes all jobs and dead letters, and ends a pause.
    pub async fn clear(&self) -> Result<()> {
        let keys = Folder::OF_JOB.map(|folder| self.layout.all(folder)).into_iter();
        let all = keys.chain([Keys::one(self.layout.condition())]);
        self.writer.run(Op::txn(Txn::of(all.map(Op::delete)))).await.map(drop)
    }

    /// Returns a dead letter to its place in the queue, with new attempts. Returns whether it existed.
    pub async fn retry(&self, id: &str) -> Result<bool> {
        let layout = &self.layout;
        let dead = self.client.get(layout.key(Folder::Dead, id)).await?;
        let Some(dead) = dead.filter(|_| layout::is_id(id)) else { return Ok(false) };
        let revive = Txn::when([Condition::modified(&dead.key, dead.modified)])
            .then([Op::put(layout.key(Folder::Jobs, id), &dead.value)])
            .then([Folder::Dead, Folder::Starts, Folder::Returns].map(|of| Op::delete(layout.one(of, id))));
        self.client.repeat(&revive).await.map(|_| true)
    }

    /// Makes all consumers wait. Jobs that are already taken continue.
    pub async fn pause(&self, pause: Pause) -> Result<()> {
        if pause == Pause::UntilKey(String::new()) {
            return Err(Error::Invalid("the key of a condition must not be empty".into()));
        }
        self.writer.run(Op::put(self.layout.condition(), layout::write_pause(pause))).await.map(drop)
    }

    /// Ends a pause.
    pub async fn resume(&self) -> Result<()> {
        self.writer.run(Op::delete(Keys::one(self.layout.condition()))).await.map(drop)
    }

    /// A lease that nobody renews. The cluster measures the delay, so the clocks of clients do not matter.
    async fn timer(&self, delay: Duration) -> Result<Option<i64>> {
        Ok(if delay.is_zero() { None } else { Some(self.client.grant(delay).await?.0) })
    }
}
