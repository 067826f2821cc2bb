//! The steps by which one client acquires a lock or wins an election. They begin with its request, and end
//! with the reply or with the removal of its queue key.
//!
//! ```text
//!   join ── first ───────────────────────────> done
//!    └── watch own key and predecessor         │
//!          ^      └── one is deleted: query ── first
//!          └────────────────────────────┘
//! ```

use super::{QueuePosition, below, prefix, queue_key, queue_position};
use crate::command::{
    Compare, CompareResult, CompareTarget, DeleteRange, Op, OpReply, Put, Range, SortOrder, SortTarget, Txn,
    TxnReply,
};
use crate::kv::mvcc::EncodedKeyValue;
use crate::types::{KeyRange, LeaseId, Revision};
use alloc::vec;
use bytes::Bytes;

/// TTL of the lease that is granted for a client without one. The lease is never renewed.
pub const SESSION_TTL_S: i64 = 60;

/// A client's request to own a lock queue.
#[derive(Clone, Debug)]
pub struct Acquisition {
    /// Name of the queue.
    pub name: Bytes,
    /// `None`: a lease of [`SESSION_TTL_S`] is granted.
    pub lease: Option<LeaseId>,
    /// Value of the queue key. `None`: empty, or the value from an earlier request with the same lease.
    pub value: Option<Bytes>,
}

/// A client's key in a lock queue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueKey {
    /// See [`queue_key`].
    pub key: Bytes,
    /// Create revision: the fencing token.
    pub created: Revision,
}

/// Ownership of a lock queue. It ends when the queue key is deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ownership {
    /// The oldest key of the queue.
    pub queue_key: QueueKey,
    /// The client's lease, or the one that was granted for it.
    pub lease: LeaseId,
    /// Revision of the txn that created or found the queue key.
    pub queued_at: Revision,
    /// A revision at which no older key was in the queue.
    pub owned_at: Revision,
}

/// The next step of the host. Each variant but `Done` names the input that continues the waiter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WaiterEffect {
    /// Grant a lease, then pass [`WaiterInput::Lease`].
    GrantLease {
        /// The time to live, in seconds.
        ttl_s: i64,
    },
    /// Run a txn, then pass [`WaiterInput::Txn`].
    Txn(Txn),
    /// Wait until one of the keys is deleted at `from` or later, or until compaction may hide the deletion.
    /// Then pass [`WaiterInput::Changed`].
    Watch {
        /// The key before the waiter's in the queue, and the waiter's own.
        keys: [Bytes; 2],
        /// The revision after the one at which the waiter has read the queue.
        from: Revision,
    },
    /// `None`: the queue key is gone, most likely because its lease ended.
    Done(Option<Ownership>),
}

/// The result of the last [`WaiterEffect`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WaiterInput {
    /// The id of the granted lease.
    Lease(LeaseId),
    /// The reply must contain all its key-values.
    Txn(TxnReply),
    /// A watched key may have been deleted.
    Changed,
}

#[derive(Debug)]
enum Stage {
    /// A command may be on its way into the log. The host must wait for the result even if the client has
    /// left.
    Joining,
    /// The key exists from an earlier request with the same lease, and its value is being replaced.
    Replacing {
        is_first: bool,
    },
    Waiting,
    Done,
}

/// The state machine of one [`Acquisition`].
#[derive(Debug)]
pub struct Waiter {
    acquisition: Acquisition,
    stage: Stage,
    /// The result, once the client is the owner. `None` until the queue key exists.
    ownership: Option<Ownership>,
    /// Whether this request created the queue key. Otherwise an earlier request with the same lease did.
    has_created_key: bool,
}

impl Waiter {
    /// Also returns the first effect.
    #[must_use]
    pub fn new(acquisition: Acquisition) -> (Self, WaiterEffect) {
        let lease = acquisition.lease;
        let mut waiter = Self { acquisition, stage: Stage::Joining, ownership: None, has_created_key: false };
        let effect =
            lease.map_or(WaiterEffect::GrantLease { ttl_s: SESSION_TTL_S }, |lease| waiter.on_lease(lease));
        (waiter, effect)
    }

    /// Whether the host may abandon the current effect. Until the waiter is in the queue and only waits, an
    /// effect may still create or change the queue key.
    #[must_use]
    pub const fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::Waiting)
    }

    /// Advances by the result of the last effect.
    ///
    /// # Panics
    /// If `input` does not belong to the last effect.
    pub fn step(&mut self, input: WaiterInput) -> WaiterEffect {
        match (&self.stage, input) {
            (Stage::Joining, WaiterInput::Lease(lease)) => self.on_lease(lease),
            (Stage::Joining, WaiterInput::Txn(reply)) => self.on_joined(&reply),
            (Stage::Replacing { is_first }, WaiterInput::Txn(reply)) => {
                let is_first = *is_first;
                if reply.succeeded { self.on_queued(is_first) } else { self.finish(None) }
            }
            (Stage::Waiting, WaiterInput::Txn(reply)) => self.on_queue(&reply),
            (Stage::Waiting, WaiterInput::Changed) => self.query_queue(),
            (stage, input) => unreachable!("{stage:?} does not expect {input:?}"),
        }
    }

    /// The txn that removes the queue key of a client that left or did not receive its reply. Returns `None`
    /// if there is no key, or if an earlier request created it: that request's client may be the owner.
    #[must_use]
    pub fn leave(&self) -> Option<Txn> {
        let must_remove = self.is_waiting() || self.has_created_key;
        self.ownership.as_ref().filter(|_| must_remove).map(|ownership| remove(&ownership.queue_key))
    }

    fn on_lease(&mut self, lease: LeaseId) -> WaiterEffect {
        self.acquisition.lease = Some(lease);
        let prefix = prefix(&self.acquisition.name);
        let key = queue_key(&prefix, lease);
        let value = self.acquisition.value.clone().unwrap_or_default();
        // A new key is the newest, so it needs no query for its predecessor.
        let last_two = Range { limit: 2, sort_order: SortOrder::Descend, ..first(&prefix) };
        WaiterEffect::Txn(Txn {
            compare: vec![created_at(&key, Revision(0))],
            success: vec![
                Op::Put(Put { key: key.clone(), value, lease, ..Put::default() }),
                Op::Range(last_two),
            ],
            failure: vec![Op::Range(one(&key)), Op::Range(first(&prefix))],
        })
    }

    fn on_joined(&mut self, reply: &TxnReply) -> WaiterEffect {
        let lease = self.acquisition.lease.expect("a waiter has a lease before it joins");
        let existing = found(reply, 0);
        let created = existing.map_or(reply.revision, EncodedKeyValue::create_revision);
        let queue_key = QueueKey { key: queue_key(&prefix(&self.acquisition.name), lease), created };
        self.has_created_key = reply.succeeded;
        self.ownership = Some(Ownership {
            queue_key: queue_key.clone(),
            lease,
            queued_at: reply.revision,
            owned_at: reply.revision,
        });
        if reply.succeeded {
            self.stage = Stage::Waiting;
            return self.on_queue(reply);
        }
        let is_first = found(reply, 1).is_some_and(|first| first.key() == queue_key.key);
        match (existing, &self.acquisition.value) {
            (Some(existing), Some(value)) if existing.value() != *value => {
                let replace = replace(&queue_key, lease, value.clone());
                self.stage = Stage::Replacing { is_first };
                WaiterEffect::Txn(replace)
            }
            _ => self.on_queued(is_first),
        }
    }

    fn on_queued(&mut self, is_first: bool) -> WaiterEffect {
        if is_first {
            return self.finish(self.ownership.clone());
        }
        self.stage = Stage::Waiting;
        self.query_queue()
    }

    fn queue_key(&self) -> &QueueKey {
        &self.ownership.as_ref().expect("the queue key exists").queue_key
    }

    /// Reads the waiter's own key and its predecessor.
    fn query_queue(&self) -> WaiterEffect {
        let QueueKey { key, created } = self.queue_key();
        let before = Range {
            sort_order: SortOrder::Descend,
            max_create_revision: Revision(created.0 - 1),
            ..first(&prefix(&self.acquisition.name))
        };
        WaiterEffect::Txn(Txn { success: vec![Op::Range(one(key)), Op::Range(before)], ..Txn::default() })
    }

    fn on_queue(&mut self, reply: &TxnReply) -> WaiterEffect {
        let QueueKey { key, created } = self.queue_key();
        let queue = (0..2).flat_map(|op| all_found(reply, op)).map(|kv| (kv.key(), kv.create_revision()));
        match queue_position(*created, queue) {
            QueuePosition::Gone => self.finish(None),
            QueuePosition::First => {
                let ownership = self
                    .ownership
                    .clone()
                    .map(|ownership| Ownership { owned_at: reply.revision, ..ownership });
                self.finish(ownership)
            }
            QueuePosition::Behind(before) => {
                WaiterEffect::Watch { keys: [before, key.clone()], from: reply.revision.next() }
            }
        }
    }

    fn finish(&mut self, ownership: Option<Ownership>) -> WaiterEffect {
        self.stage = Stage::Done;
        WaiterEffect::Done(ownership)
    }
}

/// Reads the key with the lowest create revision.
pub(super) fn first(prefix: &Bytes) -> Range {
    Range {
        range: below(prefix),
        limit: 1,
        sort_order: SortOrder::Ascend,
        sort_target: SortTarget::Create,
        ..Range::default()
    }
}

fn one(key: &Bytes) -> Range {
    Range { range: KeyRange { key: key.clone(), end: Bytes::new() }, ..Range::default() }
}

/// Compares a key's create revision. Revision 0 means that the key does not exist.
fn created_at(key: &Bytes, created: Revision) -> Compare {
    let range = KeyRange { key: key.clone(), end: Bytes::new() };
    Compare { range, result: CompareResult::Equal, target: CompareTarget::Create(created) }
}

/// The first key-value in the range reply at position `op` of a txn.
pub(super) fn found(reply: &TxnReply, op: usize) -> Option<&EncodedKeyValue> {
    all_found(reply, op).first()
}

fn all_found(reply: &TxnReply, op: usize) -> &[EncodedKeyValue] {
    match reply.responses.get(op) {
        Some(OpReply::Range(range)) => &range.kvs,
        _ => &[],
    }
}

/// Deletes a queue key unless it was recreated.
#[must_use]
pub fn remove(queue_key: &QueueKey) -> Txn {
    let QueueKey { key, created } = queue_key;
    let range = KeyRange { key: key.clone(), end: Bytes::new() };
    let delete = Op::DeleteRange(DeleteRange { range, prev_kv: false });
    Txn { compare: vec![created_at(key, *created)], success: vec![delete], failure: vec![] }
}

/// Replaces the value of a queue key unless the key was recreated.
#[must_use]
pub fn replace(queue_key: &QueueKey, lease: LeaseId, value: Bytes) -> Txn {
    let QueueKey { key, created } = queue_key;
    let put = Op::Put(Put { key: key.clone(), value, lease, ..Put::default() });
    Txn { compare: vec![created_at(key, *created)], success: vec![put], failure: vec![] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{PutReply, RangeReply};
    use crate::kv::mvcc::KeyValue;

    const NAME: &[u8] = b"l";

    fn acquisition(value: Option<&'static str>) -> Acquisition {
        Acquisition { name: NAME.into(), lease: Some(LeaseId(2)), value: value.map(Into::into) }
    }

    /// A txn reply with one key-value for each range, as key, create revision and value. An empty key stands
    /// for no key-value. A txn that has succeeded has a put, and one range with all of them.
    fn txn_reply(revision: i64, succeeded: bool, found: &[(&'static str, i64, &'static str)]) -> WaiterInput {
        let range = |(key, created, value): &(&'static str, i64, &'static str)| {
            let kv = KeyValue {
                key: (*key).into(),
                create_revision: Revision(*created),
                value: (*value).into(),
                ..KeyValue::default()
            };
            let kvs = if key.is_empty() { vec![] } else { vec![kv.encode()] };
            RangeReply { kvs, ..RangeReply::default() }
        };
        let ranges = found.iter().map(range);
        let responses = if succeeded {
            let kvs = ranges.flat_map(|range| range.kvs).collect();
            vec![
                OpReply::Put(PutReply::default()),
                OpReply::Range(RangeReply { kvs, ..RangeReply::default() }),
            ]
        } else {
            ranges.map(OpReply::Range).collect()
        };
        WaiterInput::Txn(TxnReply { revision: Revision(revision), succeeded, responses })
    }

    fn owns(created: i64, queued_at: i64, owned_at: i64) -> WaiterEffect {
        let queue_key = QueueKey { key: "l/2".into(), created: Revision(created) };
        let queued_at = Revision(queued_at);
        let owned_at = Revision(owned_at);
        WaiterEffect::Done(Some(Ownership { queue_key, lease: LeaseId(2), queued_at, owned_at }))
    }

    #[test]
    fn the_first_waiter_owns_at_once_and_a_retry_keeps_the_key() {
        let (mut waiter, _) = Waiter::new(acquisition(None));
        assert_eq!(waiter.step(txn_reply(7, true, &[("l/2", 7, "")])), owns(7, 7, 7));
        assert_eq!(waiter.leave(), Some(remove(&QueueKey { key: "l/2".into(), created: Revision(7) })));
        let (mut retry, _) = Waiter::new(acquisition(None));
        assert_eq!(retry.step(txn_reply(9, false, &[("l/2", 7, ""), ("l/2", 7, "")])), owns(7, 9, 9));
        assert_eq!(retry.leave(), None);
    }

    #[test]
    fn a_waiter_sees_departures_since_its_last_read_and_removes_its_key() {
        let (mut waiter, _) = Waiter::new(acquisition(None));
        assert!(!waiter.is_waiting(), "the txn that joins must not be abandoned");
        assert_eq!(waiter.leave(), None);
        let watch = waiter.step(txn_reply(7, true, &[("l/2", 7, ""), ("l/3", 5, "")]));
        assert_eq!(watch, WaiterEffect::Watch { keys: ["l/3".into(), "l/2".into()], from: Revision(8) });
        let query = waiter.step(WaiterInput::Changed);
        assert!(matches!(query, WaiterEffect::Txn(_)) && waiter.is_waiting());
        let watch = waiter.step(txn_reply(8, false, &[("l/2", 7, ""), ("l/1", 3, "")]));
        assert_eq!(watch, WaiterEffect::Watch { keys: ["l/1".into(), "l/2".into()], from: Revision(9) });
        assert_eq!(waiter.leave(), Some(remove(&QueueKey { key: "l/2".into(), created: Revision(7) })));
        assert_eq!(waiter.step(WaiterInput::Changed), query);
        assert_eq!(waiter.step(txn_reply(12, false, &[("l/2", 7, ""), ("", 0, "")])), owns(7, 7, 12));
    }

    #[test]
    fn a_waiter_that_loses_its_key_never_owns() {
        let (mut waiter, _) = Waiter::new(acquisition(None));
        waiter.step(txn_reply(7, true, &[("l/2", 7, ""), ("l/1", 3, "")]));
        assert_eq!(
            waiter.step(txn_reply(8, false, &[("", 0, ""), ("l/1", 3, "")])),
            WaiterEffect::Done(None)
        );
    }

    #[test]
    fn a_second_campaign_replaces_the_value_and_keeps_the_token() {
        let (mut waiter, _) = Waiter::new(acquisition(Some("b")));
        let queue_key = QueueKey { key: "l/2".into(), created: Revision(7) };
        let replacing = waiter.step(txn_reply(9, false, &[("l/2", 7, "a"), ("l/2", 7, "a")]));
        assert_eq!(replacing, WaiterEffect::Txn(replace(&queue_key, LeaseId(2), "b".into())));
        assert_eq!(waiter.step(txn_reply(10, true, &[])), owns(7, 9, 9));
    }
}
