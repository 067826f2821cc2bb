//! Limits the memory of open RPCs.

use crate::{
    limits::{
        Limits,
        connection::Connection,
        pool::{Pool, Reservation},
    },
    options::STREAM_BYTES,
};
use quorate_core::command::RequestError;
use std::sync::Arc;

/// Open RPCs of each connection that are not counted, because the number of connections is limited.
pub(crate) const UNCOUNTED_STREAMS: usize = 16;

/// The place of an RPC among those of its connection, and its memory.
pub(super) type RpcPermit = Option<(Arc<()>, Option<Reservation>)>;

/// An RPC cannot wait for its memory, because it takes as much while it waits.
pub(super) fn admit(
    limits: &Arc<Limits>,
    connection: Option<&Connection>,
    path: &str,
) -> Result<RpcPermit, RequestError> {
    let Some(open) = connection else { return Ok(None) };
    let bytes = if path.ends_with("/Watch") { STREAM_BYTES } else { limits.options.call_bytes() };
    let reserve = || limits.claim(Pool::Calls, connection).or_reject(bytes);
    let reserved = (open.open_calls() >= UNCOUNTED_STREAMS).then(reserve).transpose()?;
    Ok(Some((open.open_call(), reserved)))
}

/// Counts the bytes that a client can send to a stream that nobody reads for now.
pub(super) fn reserve_window(
    limits: &Arc<Limits>,
    connection: Option<&Connection>,
) -> Result<Option<Reservation>, RequestError> {
    let reserve = |_| limits.claim(Pool::Calls, connection).or_reject(limits.options.stream_window_bytes());
    connection.filter(|open| open.open_calls() > UNCOUNTED_STREAMS).map(reserve).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Origin, observe::metrics::counters::Traffic};

    #[test]
    fn the_smallest_budget_admits_3000_calls_of_one_client() {
        let limits = Arc::new(Limits::new(Arc::new(Options { streams: 1_536, ..Options::default() })));
        let connection = Connection::new(&limits, &Traffic::default(), Origin::default());
        for (path, most) in [("/etcdserverpb.KV/Put", 3_072), ("/etcdserverpb.Watch/Watch", 1_152)] {
            let open: Vec<_> = std::iter::from_fn(|| admit(&limits, Some(&connection), path).ok()).collect();
            assert_eq!(open.len(), UNCOUNTED_STREAMS + most);
        }
    }
}
