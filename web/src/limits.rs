//! Shares the memory and the time of a member among its clients. docs/design/fairness.md has the rules.

pub(crate) mod client;
pub(crate) mod connection;
pub(crate) mod permit;
pub(crate) mod pool;
pub(crate) mod rejections;
mod search_turn;
#[cfg(test)]
mod tests;
mod turns;

use crate::options::{Options, SNAPSHOTS_MAX, STREAM_BYTES};
use crate::runtime;
use client::Clients;
use futures::future::BoxFuture;
use pool::{Account, POOLS, Pool, Waiters};
use rejections::Rejections;
use search_turn::SearchTurn;
use std::sync::{Arc, atomic::Ordering};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

/// A partly received request must end within [`Options::receive_timeout`], or receive at least this many
/// bytes in that time.
pub(crate) const PROGRESS_BYTES: usize = 16 << 10;
/// Messages up to this size are not counted. The limit on open calls bounds their number.
pub(crate) const UNCOUNTED_BYTES: usize = 16 << 10;
/// Nor is the decoded form of a request with up to this many fields.
pub(crate) const UNCOUNTED_FIELDS: usize = 64;
/// A list in a v3 request has at most this many elements, except in a txn. Each needs many times its size.
pub(crate) const LIST_ELEMENTS_MAX: usize = 4_096;
/// Total size of the large writes that are proposed at once.
pub(crate) const LARGE_WRITES_BYTES: usize = 4 << 20;
/// Spare memory for responses of up to this size, so that they need not wait behind stalled readers.
pub(crate) const SPARE_BYTES: usize = 2 << 20;
/// Passwords hashed at once, so that many logins leave processors to other requests.
pub(crate) const HASHED_AT_ONCE: usize = 1;
/// Passwords that may wait to be hashed; logins above this number are rejected.
pub(crate) const PASSWORDS_WAITING_MAX: usize = 4_096;

/// Bounds of the process, which all its connections share.
#[derive(Debug)]
pub(crate) struct Limits {
    pub options: Arc<Options>,
    pub rejections: Rejections,
    pub clients: Clients,
    pub search_turn: Mutex<SearchTurn>,
    accounts: [Account; POOLS],
    waiters: [Waiters; POOLS],
    /// The part of `accounts` that strangers hold together.
    strangers: [Account; POOLS],
    processors: usize,
    snapshots: Arc<Semaphore>,
}

impl Limits {
    pub fn new(options: Arc<Options>) -> Self {
        Self {
            options,
            rejections: Rejections::default(),
            clients: Clients::default(),
            search_turn: Mutex::default(),
            accounts: Default::default(),
            waiters: Default::default(),
            strangers: Default::default(),
            processors: runtime::processors(),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
        }
    }

    fn capacity(&self, pool: Pool) -> usize {
        match pool {
            Pool::Calls => self.options.streams * STREAM_BYTES,
            Pool::Requests => self.options.received_bytes,
            Pool::Txns | Pool::Results => self.options.result_bytes,
            Pool::Logins => PASSWORDS_WAITING_MAX,
            Pool::PasswordTurns => HASHED_AT_ONCE,
            Pool::LargeWrites => LARGE_WRITES_BYTES.min(self.options.proposal_bytes / 2),
            Pool::Proposals => self.options.proposal_bytes,
            Pool::Responses => self.options.response_bytes,
            Pool::Spare => SPARE_BYTES,
            // A processor needs other work while a slice waits for the disk, or a turn passes between threads.
            Pool::Turns => 2 * self.processors,
        }
    }

    /// The reserved amount of each pool, in the order of [`Pool`].
    pub fn held(&self) -> impl Iterator<Item = usize> {
        self.accounts.iter().map(|account| account.held.load(Ordering::Relaxed))
    }

    /// Admits the download of a snapshot; `None` if [`SNAPSHOTS_MAX`] are running.
    pub fn try_snapshot(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.snapshots).try_acquire_owned().ok()
    }
}

/// Runs `work` in a task of its own, until the result is dropped. A transport stops polling a response that is
/// not read, and that must not block a line in which the response waits.
pub(crate) fn spawned<T: Send + 'static>(work: BoxFuture<'static, T>) -> impl Future<Output = T> + Send {
    runtime::spawn_owned(work)
}
