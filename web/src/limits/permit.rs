//! Ties the memory of a response to its bytes, until the transport has released them.

use super::{
    Limits, PROGRESS_BYTES, SPARE_BYTES, UNCOUNTED_BYTES,
    connection::Connection,
    pool::{Pool, Reservation},
};
use crate::runtime::{Task, now, spawn_owned};
use bytes::Bytes;
use quorate_core::command::limit::Limit;
use quorate_core::knob;
use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// A connection never waits for this much memory for responses, as it has its own buffers anyway.
pub(crate) const CONNECTION_RESPONSE_BYTES: usize = 128 << 10;
/// A response may stall for this many timeouts while its client reads others on the same connection, or if it is a
/// snapshot.
const BUSY_TIMEOUTS: u32 = 20;
const CLIENT_DOES_NOT_READ: &str = "the client does not read the response to its request";

/// The memory of a response, or of a slice of it. Small responses have an empty permit.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResponsePermit(Option<Arc<Held>>);

#[derive(Debug)]
struct Held {
    reserved: Reservation,
    timeout: Duration,
    /// Number of parts that the transport has released.
    sent_parts: AtomicU64,
    watchdog: OnceLock<Task<()>>,
}

impl Limits {
    /// Waits for `bytes` of memory for a response of `whole_bytes`.
    pub async fn reserve_response(
        self: &Arc<Self>,
        connection: Option<&Connection>,
        bytes: usize,
        whole_bytes: u64,
    ) -> Reservation {
        let mut reserved = self.claim(Pool::Responses, connection);
        let held = connection.map_or(0, |of| of.accounts()[Pool::Responses as usize].held.load(Relaxed));
        if held + bytes > knob!(CONNECTION_RESPONSE_BYTES, 300) {
            let spare = self.claim(Pool::Spare, connection).wait_as_newest(bytes);
            return tokio::select! {
                biased;
                granted = reserved.wait_for(bytes) => granted,
                granted = spare, if whole_bytes <= SPARE_BYTES as u64 => granted,
            };
        }
        reserved.resize(bytes);
        reserved
    }

    /// Counts a response that is in memory already.
    pub fn count_response(self: &Arc<Self>, connection: Option<&Connection>, bytes: usize) -> ResponsePermit {
        if bytes <= knob!(UNCOUNTED_BYTES, 100) {
            return ResponsePermit::default();
        }
        let mut reserved = self.claim(Pool::Responses, connection);
        reserved.resize(bytes);
        self.permit(reserved)
    }

    pub fn permit(&self, reserved: Reservation) -> ResponsePermit {
        let timeout = self.options.response_timeout;
        let watchdog = OnceLock::new();
        ResponsePermit(Some(Arc::new(Held { reserved, timeout, sent_parts: 0.into(), watchdog })))
    }
}

impl ResponsePermit {
    /// For a piece of a snapshot. A backup reads no more while it uploads the earlier pieces, which takes minutes on a
    /// slow link. The piece still loses its memory early if other responses wait for it.
    pub fn of_snapshot(mut self) -> Self {
        if let Some(held) = self.0.as_mut().and_then(Arc::get_mut) {
            held.timeout = held.timeout.saturating_mul(BUSY_TIMEOUTS);
        }
        self
    }

    /// Keeps the memory reserved until `bytes` are dropped. From now on, a client that stops reading loses its
    /// connection, which is the only way to make the transport release them.
    pub fn attach(&self, bytes: Bytes) -> Bytes {
        let Some(held) = &self.0 else { return bytes };
        held.watchdog.get_or_init(|| spawn_owned(watch(Arc::downgrade(held))));
        Bytes::from_owner(Part { bytes, held: Arc::clone(held) })
    }
}

async fn watch(watched: Weak<Held>) {
    let mut before = None;
    let mut sent_at = now();
    while let Some(held) = watched.upgrade() {
        let Some(connection) = held.reserved.connection() else { return };
        let parts = held.sent_parts.load(Relaxed);
        let written = connection.written_bytes();
        match before.replace((parts, written)).filter(|before| before.0 == parts) {
            None => sent_at = now(),
            Some(before)
                if written - before.1 >= PROGRESS_BYTES as u64
                    && now().duration_since(sent_at) < held.timeout * BUSY_TIMEOUTS => {}
            Some(_) => return connection.close_for(Limit::ResponseTimeout, CLIENT_DOES_NOT_READ),
        }
        let patience = held.reserved.patience(held.timeout);
        drop(held);
        patience.await;
    }
}

struct Part {
    bytes: Bytes,
    held: Arc<Held>,
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.held.sent_parts.fetch_add(1, Relaxed);
    }
}

/// A response with its permit.
#[derive(Debug)]
pub(crate) struct WithPermit<T> {
    pub response: T,
    pub permit: ResponsePermit,
}

impl<T> WithPermit<T> {
    pub fn free(response: T) -> Self {
        Self { response, permit: ResponsePermit::default() }
    }
}
