//! The check of availability: members must write, read and watch, and their leases must expire.

use super::{
    BACKOFF, Clients, Worker,
    keys::{first_kv, put},
    leases,
};
use futures::future::try_join_all;
use quorate_checker::history::{Keys, OpId, Request};
use std::{fmt, time::Duration};
use tokio::time::{Instant, sleep};

/// Time limit of each step of a probe, in election timeouts. An election takes one or two.
const PATIENCE_TIMEOUTS: u32 = 20;

/// A service that the cluster has not given in time.
#[derive(Debug)]
pub struct Outage {
    /// The first and the last failed attempt.
    pub operations: Vec<OpId>,
    pub what: String,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

impl std::error::Error for Outage {}

impl Clients {
    pub fn patience(&self) -> Duration {
        self.election_timeout * PATIENCE_TIMEOUTS
    }

    /// Waits until each member has served a write and a read of all keys, and its watcher has seen the write.
    pub async fn probe(&self, members: &[usize]) -> Result<(), Outage> {
        let probe = async |&member: &usize| {
            let mut worker = self.worker(member);
            let write = async |worker: &mut Worker<'_>| {
                worker.send(|op, _| Request::Put(put(self.key("probe"), op))).await
            };
            let revision = worker.insist("acknowledge a write", write).await?.revision();
            worker.insist("serve a read", async |worker| worker.read(self.all_keys()).await).await?;
            worker.wait_watched(revision).await
        };
        try_join_all(members.iter().map(probe)).await.map(drop)
    }

    /// Waits until a new lease has expired.
    pub async fn probe_expiry(&self, member: usize) -> Result<(), Outage> {
        let (mut worker, key) = (self.worker(member), self.key("expiring"));
        let create = async |worker: &mut Worker<'_>| {
            let lease = leases::grant(worker).await?;
            leases::attach(worker, key.clone(), lease).await.map(|()| lease)
        };
        let lease = worker.insist("grant a lease and attach a key", create).await?;
        sleep(leases::ttl(self)).await;
        let is_gone = async |worker: &mut Worker<'_>| {
            first_kv(worker.read(Keys::one(key.clone())).await?).is_none().then_some(())
        };
        worker.insist(&format!("delete the key of the expired lease {lease:x}"), is_gone).await
    }
}

impl Worker<'_> {
    /// Waits until the watcher at the member of this worker has reached a revision.
    pub async fn wait_watched(&mut self, revision: i64) -> Result<(), Outage> {
        let has_watched = async |worker: &mut Self| {
            (worker.clients.recorder.watched(worker.session.member) >= revision).then_some(())
        };
        self.insist(&format!("deliver revision {revision} to its watcher"), has_watched).await
    }

    /// Repeats an attempt until it returns a value. `task` completes the sentence "the member did not".
    pub async fn insist<T>(
        &mut self,
        task: &str,
        attempt: impl AsyncFn(&mut Self) -> Option<T>,
    ) -> Result<T, Outage> {
        let (patience, start, mut operations) = (self.clients.patience(), Instant::now(), Vec::new());
        self.session.last_failure = None;
        while start.elapsed() < patience {
            // A slow member still serves. The first attempts are short, because an election may swallow them.
            self.limit = start.elapsed().clamp(self.clients.request_limit(), patience / 2);
            if let Some(found) = Box::pin(attempt(self)).await {
                return Ok(found);
            }
            operations.truncate(1);
            operations.extend(self.session.last_failure.as_ref().map(|(op, _)| *op));
            sleep(BACKOFF).await;
        }
        operations.dedup();
        let mut what = format!(
            "m{} ({}) did not {task} within {patience:?}",
            self.session.member + 1,
            self.session.client()
        );
        what.extend(
            self.session.last_failure.as_ref().map(|(_, error)| format!("; the last error was: {error}")),
        );
        Err(Outage { operations, what })
    }
}
