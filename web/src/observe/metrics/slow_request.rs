//! Slow requests, which the host writes to its log.

use crate::observe::metrics::request_kind::RequestKind;
use quorate_core::{
    command::{Command, Op, Txn},
    types::{Revision, timeline::Timeline},
    v2,
};
use std::{borrow::Cow, net::SocketAddr, time::Duration};

/// Bytes of a key in the log; longer keys are cut.
const PREFIX_BYTES_MAX: usize = 64;

/// A request that took longer than [`crate::Options::slow_request`], or had a last phase longer than
/// [`crate::Options::slow_apply`]. The host computes the last phase from `timeline`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlowRequest {
    /// A call for a lock or an election is reported as its single reads and writes.
    pub kind: RequestKind,
    /// Empty if the request has no key.
    pub key: KeyPrefix,
    /// `None` for a Unix socket.
    pub address: Option<SocketAddr>,
    /// Without the time to receive the request and to send the response.
    pub took: Duration,
    /// `None`: the request did not wait for the log, or its client has left before there was a response.
    pub timeline: Option<Timeline>,
    /// The revision of the state that was read, or the revision after the write.
    pub revision: Option<Revision>,
    /// Failed and abandoned requests are reported, too.
    pub outcome: RequestOutcome,
}

/// How a request has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestOutcome {
    /// This includes a txn with a comparison that does not hold.
    Succeeded,
    /// The client receives an error.
    Failed,
    /// The client has cancelled the request, or has disconnected.
    Abandoned,
}

/// The beginning of a request's first key. It is copied for each request, although few are logged, because a
/// reference would keep the whole request in memory until its response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyPrefix {
    prefix: [u8; PREFIX_BYTES_MAX],
    /// Size of the whole key.
    pub key_bytes: usize,
}

impl KeyPrefix {
    pub(crate) fn new(key: &[u8]) -> Self {
        let mut prefix = [0; PREFIX_BYTES_MAX];
        let copied = key.len().min(PREFIX_BYTES_MAX);
        prefix[..copied].copy_from_slice(&key[..copied]);
        Self { prefix, key_bytes: key.len() }
    }

    pub(crate) fn of_command(command: &Command) -> Self {
        Self::new(match command {
            Command::Put(put) => &put.key,
            Command::DeleteRange(delete) => &delete.range.key,
            Command::Txn(txn) => first_key(txn),
            Command::V2(request) => request.path.as_str().as_bytes(),
            Command::V2Guarded(v2::Guarded { change: v2::GuardedChange::Key { request, .. }, .. }) => {
                request.path.as_str().as_bytes()
            }
            _ => &[],
        })
    }

    pub(crate) fn of_txn(txn: &Txn) -> Self {
        Self::new(first_key(txn))
    }

    /// The text for the log. Bytes that are not UTF-8 are replaced.
    #[must_use]
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.prefix[..self.key_bytes.min(PREFIX_BYTES_MAX)])
    }
}

/// The key of the first operation or, without operations, of the first comparison.
fn first_key(mut txn: &Txn) -> &[u8] {
    loop {
        match txn.success.first().or_else(|| txn.failure.first()) {
            Some(Op::Range(range)) => return &range.range.key,
            Some(Op::Put(put)) => return &put.key,
            Some(Op::DeleteRange(delete)) => return &delete.range.key,
            Some(Op::Txn(nested)) => txn = nested,
            None => return txn.compare.first().map_or(&[], |compare| &compare.range.key),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::command::Put;

    #[test]
    fn long_keys_are_cut_and_their_size_is_kept() {
        let key = KeyPrefix::new(&[b'k'; 1_000]);
        assert_eq!((&*key.text(), key.key_bytes), (&*"k".repeat(PREFIX_BYTES_MAX), 1_000));
        assert_eq!(KeyPrefix::new(b"a\xff").text(), "a\u{fffd}");
    }

    #[test]
    fn the_key_of_a_txn_is_that_of_its_first_operation() {
        let put = Op::Put(Put { key: "a".into(), ..Put::default() });
        let inner = Txn { failure: vec![put], ..Txn::default() };
        let command = Command::Txn(Txn { success: vec![Op::Txn(inner)], ..Txn::default() });
        assert_eq!(KeyPrefix::of_command(&command).text(), "a");
        assert_eq!(KeyPrefix::of_command(&Command::Txn(Txn::default())).text(), "");
    }
}
