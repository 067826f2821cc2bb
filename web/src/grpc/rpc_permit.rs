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
) -> Result<RpcPermit, RequestError> {
    let Some(open) = connection else { return Ok(None) };
    let reserve = || limits.claim(Pool::Calls, connection).or_reject(STREAM_BYTES);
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
