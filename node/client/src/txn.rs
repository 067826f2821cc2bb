//! Transactions: conditions, and the operations for both outcomes.

use crate::{
    KeyValue, Keys, Revision, Session,
    keys::copy,
    proto::etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest,
        TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        range_request::{SortOrder, SortTarget},
        request_op::Request,
        response_op::Response,
    },
};
use bytes::Bytes;

/// Operations that take effect together, at one revision.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Txn {
    conditions: Vec<Condition>,
    then: Vec<Op>,
    otherwise: Vec<Op>,
}

impl Txn {
    /// A transaction without conditions.
    pub fn of(ops: impl IntoIterator<Item = Op>) -> Self {
        Self::default().then(ops)
    }

    /// A transaction that checks whether all conditions hold.
    pub fn when(conditions: impl IntoIterator<Item = Condition>) -> Self {
        Self { conditions: conditions.into_iter().collect(), ..Self::default() }
    }

    /// Adds operations for the case that all conditions hold.
    pub fn then(mut self, ops: impl IntoIterator<Item = Op>) -> Self {
        self.then.extend(ops);
        self
    }

    /// Adds operations for the case that a condition does not hold.
    pub fn otherwise(mut self, ops: impl IntoIterator<Item = Op>) -> Self {
        self.otherwise.extend(ops);
        self
    }

    pub(crate) fn writes(&self) -> bool {
        self.then.iter().chain(&self.otherwise).any(|op| match &op.0 {
            Kind::Get(..) => false,
            Kind::Put { .. } | Kind::Delete(_) => true,
            Kind::Txn(inner) => inner.writes(),
        })
    }

    pub(crate) fn request(&self, prefix: &str) -> TxnRequest {
        let compare = |Condition { keys, compare }: &Condition| {
            let (key, range_end) = keys.bounds(prefix);
            Compare { key, range_end, ..compare.clone() }
        };
        let ops = |ops: &[Op]| ops.iter().map(|op| RequestOp { request: Some(op.request(prefix)) }).collect();
        TxnRequest {
            compare: self.conditions.iter().map(compare).collect(),
            success: ops(&self.then),
            failure: ops(&self.otherwise),
        }
    }
}

/// A condition of a [`Txn`].
#[derive(Clone, Debug)]
pub struct Condition {
    keys: Keys,
    compare: Compare,
}

impl Condition {
    /// The key does not exist.
    pub fn missing(key: impl AsRef<[u8]>) -> Self {
        Self::empty(Keys::one(key))
    }

    /// None of the keys exists.
    pub fn empty(keys: Keys) -> Self {
        Self::equal(keys, CompareTarget::Version, TargetUnion::Version(0))
    }

    /// The key exists.
    pub fn exists(key: impl AsRef<[u8]>) -> Self {
        let mut condition = Self::missing(key);
        condition.compare.result = CompareResult::Greater.into();
        condition
    }

    /// The key has this value.
    pub fn value(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        Self::equal(Keys::one(key), CompareTarget::Value, TargetUnion::Value(copy(value)))
    }

    /// The key was last changed at this revision. For 0, it does not exist.
    pub fn modified(key: impl AsRef<[u8]>, revision: Revision) -> Self {
        Self::equal(Keys::one(key), CompareTarget::Mod, TargetUnion::ModRevision(revision))
    }

    /// The key was created at this revision, and not deleted since.
    pub fn created(key: impl AsRef<[u8]>, revision: Revision) -> Self {
        Self::equal(Keys::one(key), CompareTarget::Create, TargetUnion::CreateRevision(revision))
    }

    fn equal(keys: Keys, target: CompareTarget, value: TargetUnion) -> Self {
        Self {
            keys,
            compare: Compare { target: target.into(), target_union: Some(value), ..Compare::default() },
        }
    }
}

/// An operation of a [`Txn`].
#[derive(Clone, Debug)]
pub struct Op(Kind);

#[derive(Clone, Debug)]
enum Kind {
    /// The request has only the options.
    Get(Keys, RangeRequest),
    Put {
        key: Keys,
        value: Bytes,
        lease: i64,
    },
    Delete(Keys),
    Txn(Txn),
}

impl Op {
    /// Reads keys, in the order of their bytes.
    pub fn get(keys: Keys) -> Self {
        Self::read(keys, RangeRequest::default())
    }

    /// Writes a key that stays until it is deleted.
    pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        Self::put_leased(key, value, 0)
    }

    /// Writes a key that ends with the session.
    pub fn put_in(session: &Session, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        Self::put_leased(key, value, session.lease())
    }

    /// Deletes keys.
    pub fn delete(keys: Keys) -> Self {
        Self(Kind::Delete(keys))
    }

    /// Runs a nested transaction.
    pub fn txn(txn: Txn) -> Self {
        Self(Kind::Txn(txn))
    }

    pub(crate) fn put_leased(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: i64) -> Self {
        Self(Kind::Put { key: Keys::one(key), value: copy(value), lease })
    }

    pub(crate) fn read(keys: Keys, options: RangeRequest) -> Self {
        Self(Kind::Get(keys, options))
    }

    /// Reads the first keys without their values. The `limit` 0 means all.
    pub(crate) fn names(keys: Keys, limit: i64) -> Self {
        Self::read(keys, RangeRequest { keys_only: true, limit, ..RangeRequest::default() })
    }

    pub(crate) fn count(keys: Keys) -> Self {
        Self::read(keys, RangeRequest { count_only: true, ..RangeRequest::default() })
    }

    /// Reads the keys that were created last, up to a revision, without their values. The revision 0 means now.
    pub(crate) fn newest_names(keys: Keys, limit: i64, max_create_revision: Revision) -> Self {
        let options = RangeRequest {
            sort_order: SortOrder::Descend.into(),
            sort_target: SortTarget::Create.into(),
            keys_only: true,
            limit,
            max_create_revision,
            ..RangeRequest::default()
        };
        Self::read(keys, options)
    }

    fn request(&self, prefix: &str) -> Request {
        match &self.0 {
            Kind::Get(keys, options) => {
                let (key, range_end) = keys.bounds(prefix);
                Request::RequestRange(RangeRequest { key, range_end, ..options.clone() })
            }
            Kind::Put { key, value, lease } => Request::RequestPut(PutRequest {
                key: key.bounds(prefix).0,
                value: value.clone(),
                lease: *lease,
                ..PutRequest::default()
            }),
            Kind::Delete(keys) => {
                let (key, range_end) = keys.bounds(prefix);
                Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
            }
            Kind::Txn(inner) => Request::RequestTxn(inner.request(prefix)),
        }
    }
}

/// The result of a [`Txn`].
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Whether all conditions of the outermost transaction have held.
    pub succeeded: bool,
    /// The revision of the store after the transaction.
    pub revision: Revision,
    /// The result of each [`Op::get`] that has run, in order, including those of nested transactions.
    pub reads: Vec<Found>,
    /// The number of deleted keys.
    pub deleted: i64,
}

/// The result of an [`Op::get`].
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// The keys with their values.
    pub kvs: Vec<KeyValue>,
    pub(crate) has_more: bool,
    pub(crate) count: i64,
}

impl Outcome {
    pub(crate) fn new(response: TxnResponse, prefix: &str) -> Self {
        let revision = response.header.unwrap_or_default().revision;
        let mut outcome = Self { succeeded: response.succeeded, revision, ..Self::default() };
        outcome.add(response.responses, prefix);
        outcome
    }

    fn add(&mut self, responses: Vec<ResponseOp>, prefix: &str) {
        for response in responses.into_iter().filter_map(|op| op.response) {
            match response {
                Response::ResponseRange(range) => self.reads.push(Found {
                    kvs: range.kvs.into_iter().map(|kv| KeyValue::new(kv, prefix)).collect(),
                    has_more: range.more,
                    count: range.count,
                }),
                Response::ResponseDeleteRange(deletion) => self.deleted += deletion.deleted,
                Response::ResponseTxn(inner) => self.add(inner.responses, prefix),
                Response::ResponsePut(_) => {}
            }
        }
    }

    /// Removes the first `N` reads. Those that have not run are empty.
    pub(crate) fn take<const N: usize>(&mut self) -> [Found; N] {
        let mut reads = self.reads.drain(..N.min(self.reads.len()));
        std::array::from_fn(|_| reads.next().unwrap_or_default())
    }

    /// Removes the first `N` reads, and returns the first key of each.
    pub(crate) fn take_keys<const N: usize>(&mut self) -> [Option<KeyValue>; N] {
        self.take().map(|found| found.kvs.into_iter().next())
    }
}
