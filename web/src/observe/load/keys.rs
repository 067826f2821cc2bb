//! The keys of a request. They are noted before it runs, and its reply shows which of them were used.

use super::{prefix::Prefix, sketch::Counts};
use quorate_core::{
    command::{Command, Op, OpReply, Put, Reply, Txn, TxnReply},
    kv::mvcc::{EncodedKeyValue, Unread},
    v2,
};

/// Only a txn allocates. Its depth is at most [`quorate_core::command::TXN_DEPTH_MAX`].
pub(crate) enum Keys {
    /// For example, the grant of a lease.
    None,
    /// With the bytes of the key and the value, if the request writes them.
    One(Prefix, usize),
    /// The ops of both branches. `failure_at` is the place of the second branch.
    Txn { ops: Vec<Keys>, failure_at: usize },
}

#[derive(Clone, Copy)]
pub(crate) enum Outcome<'a> {
    /// Also if the client has left.
    Failed,
    /// The request has succeeded, and returns this many bytes of keys and values.
    Read(u64),
    Txn(&'a TxnReply),
    /// A watch has sent this many bytes of keys and values. That is no further request.
    Events(u64),
}

impl Keys {
    /// A range counts under the prefix of its beginning.
    pub fn at(key: &[u8]) -> Self {
        Self::One(Prefix::of(key), 0)
    }

    pub fn of_command(command: &Command) -> Self {
        match command {
            Command::Put(put) => Self::of_put(put),
            Command::DeleteRange(delete) => Self::at(&delete.range.key),
            Command::Txn(txn) => Self::of_txn(txn),
            Command::V2(request) => Self::of_v2(request),
            Command::V2Guarded(v2::Guarded { change: v2::GuardedChange::Key { request, .. }, .. }) => {
                Self::of_v2(request)
            }
            _ => Self::None,
        }
    }

    pub fn of_txn(txn: &Txn) -> Self {
        let ops = txn.success.iter().chain(&txn.failure).map(|op| match op {
            Op::Range(range) => Self::at(&range.range.key),
            Op::Put(put) => Self::of_put(put),
            Op::DeleteRange(delete) => Self::at(&delete.range.key),
            Op::Txn(nested) => Self::of_txn(nested),
        });
        Self::Txn { ops: ops.collect(), failure_at: txn.success.len() }
    }

    fn of_put(put: &Put) -> Self {
        Self::One(Prefix::of(&put.key), put.key.len() + put.value.len())
    }

    fn of_v2(request: &v2::Request) -> Self {
        let path = request.path.as_str();
        let written_bytes = match &request.change {
            v2::Change::Write(write) => path.len() + write.value.len(),
            v2::Change::Delete(_) | v2::Change::Expire => 0,
        };
        Self::One(Prefix::of_v2(path), written_bytes)
    }

    /// Visits each op that has run. If none has, visits the first one without bytes.
    pub(super) fn visit(&self, outcome: Outcome<'_>, visit: &mut impl FnMut(&Prefix, Counts)) {
        match (self, outcome) {
            (Self::None, _) => {}
            (Self::One(prefix, written), Outcome::Read(read_bytes)) => {
                visit(prefix, Counts { requests: 1, written_bytes: *written as u64, read_bytes });
            }
            (Self::One(prefix, _), Outcome::Events(read_bytes)) => {
                visit(prefix, Counts { read_bytes, ..Counts::default() });
            }
            (Self::One(prefix, _), _) => visit(prefix, Counts { requests: 1, ..Counts::default() }),
            (Self::Txn { ops, failure_at }, Outcome::Txn(reply)) if !reply.responses.is_empty() => {
                let branch = if reply.succeeded { &ops[..*failure_at] } else { &ops[*failure_at..] };
                for (op, reply) in branch.iter().zip(&reply.responses) {
                    op.visit(Outcome::of_op(reply), visit);
                }
            }
            (Self::Txn { ops, .. }, _) => {
                if let Some(first) = ops.first() {
                    first.visit(Outcome::Failed, visit);
                }
            }
        }
    }
}

impl Outcome<'_> {
    pub fn of_reply(reply: &Reply) -> Outcome<'_> {
        match reply {
            Reply::Put(put) => Self::read(put.prev_kv.as_slice(), put.unread.as_deref()),
            Reply::DeleteRange(delete) => Self::read(&delete.prev_kvs, delete.unread.as_deref()),
            Reply::Txn(txn) => Outcome::Txn(txn),
            Reply::V2(Err(_)) | Reply::V2Auth(Err(_)) => Outcome::Failed,
            _ => Outcome::Read(0),
        }
    }

    pub fn of_op(reply: &OpReply) -> Outcome<'_> {
        match reply {
            OpReply::Range(range) => Self::read(&range.kvs, range.unread.as_deref()),
            OpReply::Put(put) => Self::read(put.prev_kv.as_slice(), put.unread.as_deref()),
            OpReply::DeleteRange(delete) => Self::read(&delete.prev_kvs, delete.unread.as_deref()),
            OpReply::Txn(txn) => Outcome::Txn(txn),
        }
    }

    fn read(kvs: &[EncodedKeyValue], unread: Option<&Unread>) -> Outcome<'static> {
        Outcome::Read(kvs.iter().map(|kv| kv.0.len() as u64).sum::<u64>() + unread.map_or(0, Unread::bytes))
    }
}
