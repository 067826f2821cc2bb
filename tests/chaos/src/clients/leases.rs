//! Leases, and the locks that depend on them.

use super::{
    Clients, Worker,
    keys::{first_kv, guarded, put},
};
use quorate_checker::history::{DeleteRange, Key, Keys, Outcome, Put, Refused, Request, Target, lock_key};
use std::time::Duration;

/// The leases of all clients compete for this number of keys.
const KEYS: u64 = 8;
/// A lease lasts at least while each member gets this number of requests: four of each client.
const REQUESTS_PER_TTL: u32 = 40;
const RENEWALS_MAX: u64 = 8;
/// The clients change to another lock after this time, because the checker visits all keys that a lock ever had.
const LOCK_PERIOD_S: u64 = 60;
/// One of this many holders stalls until its lease has expired.
const STALL_ODDS: u64 = 30;

/// etcd grants at least one and a half election timeouts, in whole seconds. At a low rate, a lease needs longer.
pub fn ttl(clients: &Clients) -> Duration {
    let turns = clients.interval * REQUESTS_PER_TTL * clients.members.len() as u32;
    Duration::from_secs_f64(turns.max(clients.election_timeout * 3 / 2).as_secs_f64().ceil())
}

pub async fn grant(worker: &mut Worker<'_>) -> Option<i64> {
    let clients = worker.clients;
    let lease = clients.next_lease.replace(clients.next_lease.get() + 1);
    let outcome = worker
        .operate(|_, _| Request::LeaseGrant { lease, ttl_s: ttl(clients).as_secs().cast_signed() })
        .await;
    if !matches!(outcome, Outcome::Refused(_)) {
        clients.leases.borrow_mut().insert(lease);
    }
    matches!(outcome, Outcome::Ok { .. }).then_some(lease)
}

pub async fn attach(worker: &mut Worker<'_>, key: Key, lease: i64) -> Option<()> {
    worker.send(|op, _| Request::Put(Put { lease, ..put(key, op) })).await.map(drop)
}

impl Worker<'_> {
    /// Returns a value if the lease is gone afterwards.
    async fn revoke(&mut self, lease: i64) -> Option<()> {
        let outcome = self.operate(|_, _| Request::LeaseRevoke { lease }).await;
        let is_gone = matches!(outcome, Outcome::Ok { .. } | Outcome::Refused(Refused::LeaseNotFound));
        is_gone.then(|| self.clients.leases.borrow_mut().remove(&lease)).map(drop)
    }
}

/// Takes one lease through its life. Returns a value if it had a key.
pub async fn use_lease(worker: &mut Worker<'_>) -> Option<()> {
    let (clients, lease) = (worker.clients, grant(worker).await?);
    let keys = [(); 3].map(|()| clients.key(&format!("leased/{}", worker.random.below(KEYS))));
    let [first, second, deleted] = keys;
    let attached = attach(worker, first, lease).await.or(attach(worker, second, lease).await);
    worker.send(|_, _| Request::DeleteRange(DeleteRange { keys: Keys::one(deleted), prev_kv: true })).await;
    for _ in 0..worker.random.below(RENEWALS_MAX) {
        clients.pause(ttl(clients) / 4).await;
        if !clients.stop.is_cancelled() {
            worker.send(|_, _| Request::LeaseKeepAlive { lease }).await;
        }
    }
    if worker.random.one_in(2) {
        // The last keepalive races with the expiry.
        clients.pause(ttl(clients) + Duration::from_millis(worker.random.below(700))).await;
        worker.send(|_, _| Request::LeaseKeepAlive { lease }).await;
    }
    worker.revoke(lease).await;
    worker.read(Keys::below(&clients.key("leased"))).await.and(attached)
}

/// Takes a lock, and writes under its protection. Returns a value if the store has judged the fencing token.
pub async fn use_lock(worker: &mut Worker<'_>) -> Option<()> {
    let lease = grant(worker).await?;
    let written = write_under_lock(worker, lease).await;
    worker.revoke(lease).await;
    written
}

async fn write_under_lock(worker: &mut Worker<'_>, lease: i64) -> Option<()> {
    let clients = worker.clients;
    let name = clients.key(&format!("lock{}", clients.start.elapsed().as_secs() / LOCK_PERIOD_S));
    let key = lock_key(&name, lease);
    worker.send(|_, _| Request::Lock { name, lease }).await?;
    let token = first_kv(worker.read(Keys::one(key.clone())).await?)?.create_revision;
    if worker.random.one_in(STALL_ODDS) {
        clients.pause(ttl(clients) + clients.election_timeout).await;
    }
    let write = |op| Request::Put(put(clients.key("fenced"), op));
    worker.send(|op, _| guarded(key, Target::Create(token), write(op))).await.map(drop)
}
