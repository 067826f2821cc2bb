//! Permits for large responses, for open RPCs and for partly received requests. Each holds its share of the
//! limits of the process, of the client and of the connection until it is dropped.

use crate::limits::{Limits, budget::ByteBudget, connection::Connection};
use bytes::Bytes;
use quorate_core::{command::RequestError, limit::Limit};
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::AbortHandle,
    time::sleep,
};

const CLIENT_DOES_NOT_READ: &str = "the client does not read the response to its request";

/// The sign that a client is still reading a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Progress {
    /// Parts of this response are handed to the transport, or released by it.
    OfResponse,
    /// Bytes are written to the connection, which carries one response at a time.
    OfConnection,
}

/// The share of a large response in the memory for responses, held until the transport has released all its
/// parts. Small responses have an empty permit.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResponsePermit(Option<Arc<ResponseShare>>);

#[derive(Debug)]
struct ResponseShare {
    _of_process: OwnedSemaphorePermit,
    /// Shares of the connection and of its client.
    _of_connection: Option<[OwnedSemaphorePermit; 2]>,
    /// Number of parts handed to the transport or released by it.
    parts: AtomicU64,
    watchdog: OnceLock<AbortHandle>,
}

impl Drop for ResponseShare {
    fn drop(&mut self) {
        if let Some(watchdog) = self.watchdog.get() {
            watchdog.abort();
        }
    }
}

impl ResponsePermit {
    /// Waits for a share of `bytes`. If the client reads nothing for [`crate::Options::response_timeout`],
    /// its connection is closed, which makes the transport release the response.
    pub(crate) async fn take(
        limits: &Limits,
        connection: Option<&Connection>,
        bytes: u64,
        progress: Progress,
    ) -> Self {
        let of_connection = match connection {
            Some(connection) => {
                let of_connection = connection.responses().take(bytes).await;
                // A response larger than the connection's share must not block the client's other
                // connections.
                let counted = bytes.min(connection.responses().bytes());
                Some([of_connection, connection.client().responses.take(counted).await])
            }
            None => None,
        };
        let of_process = limits.responses.take(bytes).await;
        let share = Arc::new(ResponseShare {
            _of_process: of_process,
            _of_connection: of_connection,
            parts: AtomicU64::new(0),
            watchdog: OnceLock::new(),
        });
        if let Some(connection) = connection {
            let watchdog = watch(&share, connection.clone(), progress, limits.options.response_timeout);
            share.watchdog.set(watchdog).expect("the watchdog is set only here");
        }
        Self(Some(share))
    }

    /// Whether the response is large enough to need a share.
    pub(crate) const fn is_counted(&self) -> bool {
        self.0.is_some()
    }

    /// Keeps the share until `bytes` are dropped.
    pub(crate) fn attach(&self, bytes: Bytes) -> Bytes {
        let Some(share) = &self.0 else { return bytes };
        share.parts.fetch_add(1, Ordering::Relaxed);
        Bytes::from_owner(PermittedBytes { bytes, share: Arc::clone(share) })
    }
}

fn watch(
    share: &Arc<ResponseShare>,
    connection: Connection,
    progress: Progress,
    timeout: Duration,
) -> AbortHandle {
    let progress_of = move |share: &ResponseShare, connection: &Connection| match progress {
        Progress::OfResponse => share.parts.load(Ordering::Relaxed),
        Progress::OfConnection => connection.written_bytes(),
    };
    let mut before = progress_of(share, &connection);
    let share = Arc::downgrade(share);
    let task = tokio::spawn(async move {
        loop {
            sleep(timeout).await;
            let Some(share) = share.upgrade() else { return };
            let now = progress_of(&share, &connection);
            if now == before {
                return connection.close_for(Limit::ResponseTimeout, CLIENT_DOES_NOT_READ);
            }
            before = now;
        }
    });
    task.abort_handle()
}

struct PermittedBytes {
    bytes: Bytes,
    share: Arc<ResponseShare>,
}

impl AsRef<[u8]> for PermittedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for PermittedBytes {
    fn drop(&mut self) {
        self.share.parts.fetch_add(1, Ordering::Relaxed);
    }
}

/// A response with its permit.
#[derive(Debug)]
pub(crate) struct WithPermit<T> {
    pub response: T,
    pub permit: ResponsePermit,
}

impl<T> WithPermit<T> {
    pub(crate) fn free(response: T) -> Self {
        Self { response, permit: ResponsePermit::default() }
    }

    pub(crate) fn map<U>(self, change: impl FnOnce(T) -> U) -> WithPermit<U> {
        WithPermit { response: change(self.response), permit: self.permit }
    }
}

/// Open RPCs of each connection that need no permit, because the number of connections is limited.
pub(crate) const UNCOUNTED_STREAMS: usize = 16;

/// Permit for an open RPC.
#[derive(Debug)]
pub(crate) struct RpcPermit {
    connection: Option<Connection>,
    /// Permits of the process and of the client.
    _share: Option<[OwnedSemaphorePermit; 2]>,
}

impl RpcPermit {
    pub(crate) fn try_take(limits: &Limits, connection: Option<&Connection>) -> Result<Self, RequestError> {
        let others = connection.map_or(0, Connection::open_stream);
        let mut permit = Self { connection: connection.cloned(), _share: None };
        if let Some(connection) = connection.filter(|_| others >= UNCOUNTED_STREAMS) {
            let take = |streams: &Arc<Semaphore>, limit| {
                Arc::clone(streams).try_acquire_owned().map_err(|_| RequestError::TooManyRequests(limit))
            };
            permit._share = Some([
                take(&limits.streams, Limit::Streams)?,
                take(&connection.client().streams, Limit::ClientShare)?,
            ]);
        }
        Ok(permit)
    }
}

impl Drop for RpcPermit {
    fn drop(&mut self) {
        if let Some(connection) = &self.connection {
            connection.close_stream();
        }
    }
}

/// The share of a partly received message in the memory for requests.
#[derive(Debug)]
pub(crate) struct RequestPermit {
    _of_process: OwnedSemaphorePermit,
    /// Shares of the connection and of its client.
    _of_connection: Option<[OwnedSemaphorePermit; 2]>,
}

impl RequestPermit {
    /// Fails if too little memory is free. Waiting instead would stall the other requests of the connection
    /// by flow control.
    pub(crate) fn try_take(
        limits: &Limits,
        connection: Option<&Connection>,
        bytes: usize,
    ) -> Result<Self, RequestError> {
        let take = |budget: &ByteBudget, limit| {
            budget.try_take(bytes as u64).ok_or(RequestError::TooManyRequests(limit))
        };
        let of_connection = match connection {
            Some(connection) => Some([
                take(connection.received(), Limit::ReceivedBytes)?,
                take(&connection.client().received, Limit::ClientShare)?,
            ]),
            None => None,
        };
        let of_process = take(&limits.received, Limit::ReceivedBytes)?;
        Ok(Self { _of_process: of_process, _of_connection: of_connection })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{limits::connection::Origin, metrics::counters::Traffic, options::Options};

    #[test]
    fn open_rpcs_of_one_client_leave_room_for_others() {
        let limits = Arc::new(Limits::new(Arc::new(Options { streams: 8, ..Options::default() })));
        let connect = |address: &str| {
            let address = Some(address.parse().expect("an address"));
            Connection::new(&limits, &Traffic::default(), Origin { address, ..Origin::default() })
        };
        let open = |connection: &Connection| {
            std::iter::from_fn(|| RpcPermit::try_take(&limits, Some(connection)).ok()).collect::<Vec<_>>()
        };
        let (greedy, again, other) = (connect("127.0.0.2:1"), connect("127.0.0.2:2"), connect("127.0.0.3:1"));
        let held = open(&greedy);
        assert_eq!(
            [held.len(), open(&again).len(), open(&other).len()],
            [6, 0, 2].map(|counted| UNCOUNTED_STREAMS + counted)
        );
        drop(held);
        assert_eq!(open(&greedy).len(), UNCOUNTED_STREAMS + 6);
    }
}
