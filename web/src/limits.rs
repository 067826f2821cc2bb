//! Bounds on memory and open RPCs: of the process, of each client and of each connection.

pub(crate) mod budget;
pub(crate) mod bulk;
pub(crate) mod client;
pub(crate) mod connection;
pub(crate) mod permit;
pub(crate) mod refusals;
pub(crate) mod timeout;

use crate::options::{Options, SNAPSHOTS_MAX};
use budget::ByteBudget;
use bulk::Bulk;
use client::{Client, ClientId, Clients, ConnectedClient};
use refusals::Refusals;
use std::{fmt::Debug, sync::Arc};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// A partly received request must end within [`Options::receive_timeout`], or receive at least this many
/// bytes in that time.
pub(crate) const PROGRESS_BYTES: usize = 16 << 10;
/// Reads that search many keys and run at once. The other processors stay free for small requests.
const LONG_READS_AT_ONCE: usize = 1;

/// Bounds of the process, which all its connections share.
#[derive(Debug)]
pub(crate) struct Limits {
    pub options: Arc<Options>,
    /// Memory for large responses.
    pub responses: ByteBudget,
    /// Memory for partly received requests.
    pub received: ByteBudget,
    /// One permit for each RPC that may still be opened.
    pub streams: Arc<Semaphore>,
    pub bulk: Bulk,
    pub refusals: Refusals,
    clients: Clients,
    snapshots: Arc<Semaphore>,
    long_reads: Semaphore,
}

impl Limits {
    pub fn new(options: Arc<Options>) -> Self {
        Self {
            responses: ByteBudget::new(options.response_bytes),
            received: ByteBudget::new(options.received_bytes),
            streams: Arc::new(Semaphore::new(options.streams)),
            bulk: Bulk::new(),
            refusals: Refusals::default(),
            clients: Clients::default(),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            long_reads: Semaphore::new(LONG_READS_AT_ONCE),
            options,
        }
    }

    pub fn client(&self, id: ClientId) -> Arc<Client> {
        self.clients.get(id, &self.options)
    }

    pub fn connected_clients(&self) -> Vec<ConnectedClient> {
        self.clients.connected(&self.options)
    }

    /// Admits the download of a snapshot; `None` if [`SNAPSHOTS_MAX`] are running.
    pub fn try_snapshot(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.snapshots).try_acquire_owned().ok()
    }

    /// Waits until a long read may start; held until it ends.
    pub async fn long_read(&self) -> SemaphorePermit<'_> {
        self.long_reads.acquire().await.expect("the semaphore is never closed")
    }
}

/// The constants of this package from which docs/reference/limits.md gets its values.
pub const LIMIT_CONSTANTS: &[(&str, &dyn Debug)] = quorate_core::named_constants! {
    crate::audit => QUEUE_BYTES UNAUTHENTICATED_PER_MINUTE;
    crate::audit::subject => KEY_BYTES_MAX SPANS_MAX;
    crate::auth::passwords => HASHED_AT_ONCE PASSWORD_BYTES_MAX REMEMBERED_MAX;
    crate::auth::tokens::json => REMEMBERED_MAX;
    crate::auth::tokens::simple => REMEMBERED_MAX;
    crate::backend::watch_stream => STREAM_REQUESTS;
    crate::console::observations => EVENTS_MAX;
    crate::console::search => SEARCH_CPU_PERCENT;
    crate::grpc::kv::long_range => LONG_RANGE_BYTES STATE_KEPT;
    crate::grpc::lease => KEEP_ALIVES_AHEAD;
    crate::grpc::lock_queue => LEAVE_ATTEMPTS;
    crate::grpc::maintenance::snapshot => PIECE_BYTES;
    crate::grpc::requests => SMALL_BYTES;
    crate::grpc::responses => RESPONSE_BYTES_MAX;
    crate::http::gateway::stream => REQUESTS_AHEAD;
    crate::http::websocket => PARTS_AHEAD;
    crate::limits => LONG_READS_AT_ONCE PROGRESS_BYTES;
    crate::limits::bulk => LARGE_WRITES_BYTES LARGE_WRITE_BYTES PAUSE_MAX PAUSE_TURNS_MAX;
    crate::limits::client => CLIENT_RESERVE PASSWORDS_WAITING_MAX;
    crate::limits::permit => UNCOUNTED_STREAMS;
    crate::limits::refusals => REFUSED_CLIENTS_MAX;
    crate::options => METADATA_BYTES RECEIVE_OVERHEAD_BYTES SNAPSHOTS_MAX;
    crate::service => BUDGET_WAIT INLINE_SEARCHED_KEYS SMALL_RESPONSE_BYTES;
};
