//! Lock queues, as etcd's package `concurrency` keeps them for locks and elections. Each waiter puts a key
//! below the queue's name; the key with the lowest create revision owns the lock.
//!
//! ```text
//!   name/694d9af1  created at 12   owns the lock; 12 is its fencing token
//!   name/694d9af7  created at 15   waits until the key created at 12 is deleted
//!   name/694d9a04  created at 19   waits until the key created at 15 is deleted
//! ```
//!
//! The last part of a queue key is the client's lease in hexadecimal. When the lease ends, the key is
//! deleted, so a client that is gone leaves the queue. Each waiter watches only its predecessor, so one
//! deletion wakes one waiter.
//!
//! [`Waiter`] acquires ownership and [`Observation`] follows the current leader. Neither does any I/O: a host
//! sends their txns and watches to a store and passes the results back.

mod observation;
mod waiter;

pub use observation::{Leader, Observation, Source, leader, leader_query};
pub use waiter::{
    Acquisition, Ownership, QueueKey, SESSION_TTL_S, Waiter, WaiterEffect, WaiterInput, remove, replace,
};

use crate::types::{KeyRange, LeaseId, Revision};
use alloc::{format, vec::Vec};
use bytes::Bytes;

/// The common prefix of a queue's keys.
#[must_use]
pub fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// All keys with a prefix that ends with `/`: the range ends at `0`, the next byte.
#[must_use]
pub fn below(prefix: &Bytes) -> KeyRange {
    let mut end = Vec::from(&prefix[..]);
    end.pop();
    end.push(b'/' + 1);
    KeyRange { key: prefix.clone(), end: end.into() }
}

/// The queue key of a lease. Negative ids have a minus sign, as in Go's `%x`.
#[must_use]
pub fn queue_key(prefix: &Bytes, lease: LeaseId) -> Bytes {
    let sign = if lease.0 < 0 { "-" } else { "" };
    [&prefix[..], format!("{sign}{:x}", lease.0.unsigned_abs()).as_bytes()].concat().into()
}

/// The position of a key in its queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum QueuePosition<K> {
    /// The key was deleted. A newer key of the same name does not count.
    Gone,
    /// The key owns the lock.
    First,
    /// The key's predecessor: of all older keys, the newest.
    Behind(K),
}

/// Finds the position of the key created at `created`. `queue` must contain that key and its predecessor if
/// they exist, and may contain any other keys of the queue.
pub(crate) fn queue_position<K>(
    created: Revision,
    queue: impl IntoIterator<Item = (K, Revision)>,
) -> QueuePosition<K> {
    let mut is_there = false;
    let mut before: Option<(K, Revision)> = None;
    for (key, at) in queue {
        is_there |= at == created;
        if at < created && before.as_ref().is_none_or(|(_, latest)| at > *latest) {
            before = Some((key, at));
        }
    }
    match before {
        _ if !is_there => QueuePosition::Gone,
        None => QueuePosition::First,
        Some((key, _)) => QueuePosition::Behind(key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_key_ends_with_the_lease_as_go_formats_it() {
        let name = prefix(b"jobs");
        for (lease, key) in [
            (0x694d, "jobs/694d"),
            (-7, "jobs/-7"),
            (i64::MIN, "jobs/-8000000000000000"),
            (i64::MAX, "jobs/7fffffffffffffff"),
        ] {
            assert_eq!(queue_key(&name, LeaseId(lease)), key);
        }
        assert_eq!(below(&name), KeyRange { key: "jobs/".into(), end: "jobs0".into() });
    }

    #[test]
    fn the_oldest_key_owns_the_lock_and_others_wait_for_their_predecessor() {
        let queue = [("c", Revision(19)), ("a", Revision(12)), ("b", Revision(15))];
        assert_eq!(queue_position(Revision(12), queue), QueuePosition::First);
        assert_eq!(queue_position(Revision(15), queue), QueuePosition::Behind("a"));
        assert_eq!(queue_position(Revision(19), queue), QueuePosition::Behind("b"));
        assert_eq!(queue_position(Revision(16), queue), QueuePosition::Gone);
    }
}
