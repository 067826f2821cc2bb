//! Shares the memory and the time of a member among its clients. docs/design/fairness.md has the rules.

pub(crate) mod client;
pub(crate) mod connection;
pub(crate) mod pace;
pub(crate) mod permit;
pub(crate) mod pool;
pub(crate) mod refusals;
#[cfg(test)]
mod tests;
pub(crate) mod timeout;
mod turns;

use crate::{
    auth::passwords::{HASHED_AT_ONCE, PASSWORDS_WAITING_MAX},
    options::{Options, SNAPSHOTS_MAX, STREAM_BYTES},
};
use client::Clients;
use futures::future::BoxFuture;
use pace::Pace;
use pool::{Account, POOLS, Pool, Waiters};
use refusals::Refusals;
use std::{fmt::Debug, num::NonZero, sync::Arc, thread::available_parallelism};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinError,
};
use tokio_util::task::AbortOnDropHandle;

/// A partly received request must end within [`Options::receive_timeout`], or receive at least this many
/// bytes in that time.
pub(crate) const PROGRESS_BYTES: usize = 16 << 10;
/// Messages up to this size are not counted. The limit on open calls bounds their number.
pub(crate) const UNCOUNTED_BYTES: usize = 16 << 10;
/// Total size of the large writes that are proposed at once.
pub(crate) const LARGE_WRITES_BYTES: usize = 4 << 20;

/// Bounds of the process, which all its connections share.
#[derive(Debug)]
pub(crate) struct Limits {
    pub options: Arc<Options>,
    pub refusals: Refusals,
    pub clients: Clients,
    accounts: [Account; POOLS],
    waiters: [Waiters; POOLS],
    pace: Pace,
    processors: usize,
    snapshots: Arc<Semaphore>,
}

impl Limits {
    pub fn new(options: Arc<Options>) -> Self {
        Self {
            options,
            refusals: Refusals::default(),
            clients: Clients::default(),
            accounts: Default::default(),
            waiters: Default::default(),
            pace: Pace::new(),
            processors: available_parallelism().map_or(1, NonZero::get),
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
            // With two, a slice that waits for the disk does not stop all others.
            Pool::Turns => self.processors.max(2),
        }
    }

    /// Admits the download of a snapshot; `None` if [`SNAPSHOTS_MAX`] are running.
    pub fn try_snapshot(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.snapshots).try_acquire_owned().ok()
    }
}

/// Runs `work` in a task of its own, until the result is dropped. A transport stops polling a response that is
/// not read, and that must not block a line in which the response waits.
pub(crate) fn spawned<T: Send + 'static>(work: BoxFuture<'static, T>) -> impl Future<Output = T> + Send {
    joined(AbortOnDropHandle::new(tokio::spawn(work)))
}

async fn joined<T>(task: impl Future<Output = Result<T, JoinError>>) -> T {
    match task.await.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is ending, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// The constants of this package from which docs/reference/limits.md gets its values.
pub const LIMIT_CONSTANTS: &[(&str, &dyn Debug)] = quorate_core::named_constants! {
    crate::audit => QUEUE_BYTES UNAUTHENTICATED_PER_MINUTE;
    crate::audit::subject => KEY_BYTES_MAX SPANS_MAX;
    crate::auth::passwords => HASHED_AT_ONCE PASSWORDS_WAITING_MAX PASSWORD_BYTES_MAX REMEMBERED_MAX;
    crate::auth::tokens::json => REMEMBERED_MAX;
    crate::auth::tokens::simple => REMEMBERED_MAX;
    crate::backend::watch_stream => STREAM_REQUESTS;
    crate::console::observations => EVENTS_MAX;
    crate::console::search => SEARCH_CPU_PERCENT;
    crate::grpc::lease => KEEP_ALIVES_AHEAD;
    crate::grpc::lock_queue => LEAVE_ATTEMPTS;
    crate::grpc::maintenance::snapshot => PIECE_BYTES;
    crate::grpc::running_rpc => UNCOUNTED_STREAMS;
    crate::grpc::responses => RESPONSE_BYTES_MAX;
    crate::http::gateway::stream => REQUESTS_AHEAD;
    crate::http::websocket => PARTS_AHEAD;
    crate::limits => LARGE_WRITES_BYTES PROGRESS_BYTES UNCOUNTED_BYTES;
    crate::limits::pace => PAUSE_MAX PAUSE_TURNS_MAX;
    crate::limits::permit => CONNECTION_RESPONSE_BYTES;
    crate::limits::pool => STUCK_AFTER;
    crate::limits::refusals => REFUSED_CLIENTS_MAX;
    crate::options => METADATA_BYTES RECEIVE_OVERHEAD_BYTES SNAPSHOTS_MAX;
    crate::service => INLINE_BYTES INLINE_FIELDS LARGE_WRITE_BYTES PROPOSALS_MAX SLICE_BYTES UNPACED_SLICES;
};
