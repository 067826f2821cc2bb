//! Following the leader of an election: the current one, each value that it proclaims, and each of its
//! successors.

use super::waiter::{first, found};
use super::{below, prefix};
use crate::command::{Op, Txn, TxnReply};
use crate::kv::mvcc::{EncodedKeyValue, EventKind};
use crate::types::{KeyRange, Revision};
use crate::watch::{WatchEvent, WatchRequest};
use alloc::vec;
use bytes::Bytes;

/// The leader of an election. Its value is the one proclaimed last.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leader {
    /// The queue key with the lowest create revision.
    pub kv: EncodedKeyValue,
    /// Store revision at which the leader was read.
    pub revision: Revision,
}

/// Where the next input comes from.
#[derive(Clone, PartialEq, Debug)]
pub enum Source {
    /// Run [`leader_query`] and pass the reply to [`Observation::on_queried`].
    Query,
    /// Open this watch and pass its events to [`Observation::on_change`].
    Watch(WatchRequest),
    /// The watch that is open already.
    Same,
}

/// The state machine of one observer.
#[derive(Debug)]
pub struct Observation {
    prefix: Bytes,
    /// Whether the watch follows a known leader's key. If not, the next key created in the queue is the
    /// leader.
    has_leader: bool,
}

/// The txn that reads the current leader; [`leader`] extracts it from the reply.
#[must_use]
pub fn leader_query(name: &[u8]) -> Txn {
    Txn { success: vec![Op::Range(first(&prefix(name)))], ..Txn::default() }
}

/// The leader in a reply to [`leader_query`].
#[must_use]
pub fn leader(reply: &TxnReply) -> Option<Leader> {
    found(reply, 0).map(|kv| Leader { kv: kv.clone(), revision: reply.revision })
}

impl Observation {
    /// The first source is [`Source::Query`].
    #[must_use]
    pub fn new(name: &[u8]) -> Self {
        Self { prefix: prefix(name), has_leader: false }
    }

    /// Takes the reply to [`leader_query`]. Returns the leader, if there is one, and the watch to open.
    pub fn on_queried(&mut self, reply: &TxnReply) -> (Option<Leader>, Source) {
        let leader = leader(reply);
        let source = self.follow(leader.as_ref(), reply.revision.next());
        (leader, source)
    }

    /// Takes the next event of the watch, with the store's revision when the event was sent. `None`: the
    /// watch was cancelled because its revisions are compacted.
    pub fn on_change(&mut self, change: Option<(Revision, &WatchEvent)>) -> (Option<Leader>, Source) {
        let Some((revision, event)) = change.filter(|(_, event)| event.kind == EventKind::Put) else {
            return (None, Source::Query);
        };
        let kv = event.kv.clone();
        if self.has_leader {
            return (Some(Leader { kv, revision }), Source::Same);
        }
        let modified = kv.mod_revision();
        let leader = Leader { kv, revision: modified };
        let source = self.follow(Some(&leader), modified.next());
        (Some(leader), source)
    }

    fn follow(&mut self, leader: Option<&Leader>, start_revision: Revision) -> Source {
        self.has_leader = leader.is_some();
        let of_one = |leader: &Leader| KeyRange { key: leader.kv.key(), end: Bytes::new() };
        let range = leader.map_or_else(|| below(&self.prefix), of_one);
        Source::Watch(WatchRequest {
            range,
            start_revision,
            no_delete: !self.has_leader,
            ..WatchRequest::default()
        })
    }
}
