//! Converts between the types of the checker and those of `core`. Key-values are decoded here and not by
//! `core`, so that an error in its encoding is noticed.

use quorate_checker::history::{self, Order, Refused, Relation, Request, Response, Target};
use quorate_core::command::{
    Command, Compact, Compare, CompareResult, CompareTarget, DeleteRange, DeleteRangeReply, LeaseGrant,
    LeaseRevoke, Op, OpReply, Put, PutReply, Range, RangeReply, Reply, RequestError, SortOrder, SortTarget,
    Txn, TxnReply,
};
use quorate_core::kv::lease::LeaseCall;
use quorate_core::kv::mvcc::{EncodedKeyValue, EventKind, KeyValue};
use quorate_core::types::{KeyRange, LeaseId, Revision};
use quorate_core::v2::NodePath;
use quorate_core::watch::{WatchEvent, WatchRequest};

/// How a member must serve a request.
#[derive(Debug)]
pub enum Route {
    Propose(Command),
    Range(Range),
    ReadTxn(Txn),
    V2Get { path: NodePath, recursive: bool },
    Lease(LeaseCall),
}

#[must_use]
pub fn route(request: &Request) -> Route {
    match request {
        Request::Range(request) => Route::Range(range(request)),
        Request::Put(request) => Route::Propose(Command::Put(put(request))),
        Request::DeleteRange(request) => Route::Propose(Command::DeleteRange(delete(request))),
        Request::Compact { revision } => {
            Route::Propose(Command::Compact(Compact { revision: Revision(*revision), physical: false }))
        }
        Request::LeaseGrant { lease, ttl_s } => {
            Route::Propose(Command::LeaseGrant(LeaseGrant { lease: LeaseId(*lease), ttl_s: *ttl_s }))
        }
        Request::LeaseRevoke { lease } => {
            Route::Propose(Command::LeaseRevoke(LeaseRevoke { lease: LeaseId(*lease) }))
        }
        Request::LeaseKeepAlive { lease } => Route::Lease(LeaseCall::KeepAlive(LeaseId(*lease))),
        Request::LeaseTimeToLive { lease } => Route::Lease(LeaseCall::TimeToLive(LeaseId(*lease))),
        Request::Txn(request) => {
            let txn = txn(request);
            if is_read_only(&txn) { Route::ReadTxn(txn) } else { Route::Propose(Command::Txn(txn)) }
        }
        Request::Watch(_) => unreachable!("watches go to the hub"),
    }
}

/// As in etcd, a txn with a nested txn goes through the log, even if it only reads.
fn is_read_only(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| matches!(op, Op::Range(_)))
}

fn keys(keys: &history::Keys) -> KeyRange {
    let end = match &keys.end {
        None => Vec::new(),
        Some(end) if end.is_empty() => vec![0],
        Some(end) => end.clone(),
    };
    KeyRange { key: keys.key.clone().into(), end: end.into() }
}

#[must_use]
pub fn range(request: &history::Range) -> Range {
    let (target, order) = request.sorting();
    let sort_target = match target {
        history::SortTarget::Key => SortTarget::Key,
        history::SortTarget::Version => SortTarget::Version,
        history::SortTarget::Create => SortTarget::Create,
        history::SortTarget::Mod => SortTarget::Mod,
        history::SortTarget::Value => SortTarget::Value,
    };
    let sort_order = match order {
        history::SortOrder::None => SortOrder::None,
        history::SortOrder::Ascend => SortOrder::Ascend,
        history::SortOrder::Descend => SortOrder::Descend,
    };
    Range {
        range: keys(&request.keys),
        limit: request.limit,
        revision: Revision(request.revision),
        serializable: request.serializable,
        keys_only: request.keys_only,
        count_only: request.count_only,
        sort_order,
        sort_target,
        min_create_revision: Revision(request.min_create_revision),
        max_create_revision: Revision(request.max_create_revision),
        min_mod_revision: Revision(request.min_mod_revision),
        max_mod_revision: Revision(request.max_mod_revision),
    }
}

fn put(request: &history::Put) -> Put {
    Put {
        key: request.key.clone().into(),
        value: request.value.clone().into(),
        prev_kv: request.prev_kv,
        ignore_value: request.ignore_value,
        lease: LeaseId(request.lease),
        ignore_lease: request.ignore_lease,
    }
}

fn delete(request: &history::DeleteRange) -> DeleteRange {
    DeleteRange { range: keys(&request.keys), prev_kv: request.prev_kv }
}

fn txn(request: &history::Txn) -> Txn {
    let ops = |requests: &[Request]| requests.iter().map(op).collect();
    Txn {
        compare: request.compare.iter().map(compare).collect(),
        success: ops(&request.success),
        failure: ops(&request.failure),
    }
}

fn op(request: &Request) -> Op {
    match request {
        Request::Range(request) => Op::Range(range(request)),
        Request::Put(request) => Op::Put(put(request)),
        Request::DeleteRange(request) => Op::DeleteRange(delete(request)),
        Request::Txn(request) => Op::Txn(txn(request)),
        other => unreachable!("not an operation of a txn: {other:?}"),
    }
}

fn compare(compare: &history::Compare) -> Compare {
    let result = match compare.relation {
        Relation::Equal => CompareResult::Equal,
        Relation::NotEqual => CompareResult::NotEqual,
        Relation::Greater => CompareResult::Greater,
        Relation::Less => CompareResult::Less,
    };
    let target = match &compare.target {
        Target::Version(version) => CompareTarget::Version(*version),
        Target::Create(revision) => CompareTarget::Create(Revision(*revision)),
        Target::Mod(revision) => CompareTarget::Mod(Revision(*revision)),
        Target::Lease(lease) => CompareTarget::Lease(LeaseId(*lease)),
        Target::Value(value) => CompareTarget::Value(value.clone().into()),
    };
    Compare { range: keys(&compare.keys), result, target }
}

/// Converts the requests of [`quorate_core::kv::lock_queue`]; others are not supported.
#[must_use]
pub fn checker_txn(txn: &Txn) -> history::Txn {
    let ops = |ops: &[Op]| ops.iter().map(checker_op).collect();
    history::Txn {
        compare: txn.compare.iter().map(checker_compare).collect(),
        success: ops(&txn.success),
        failure: ops(&txn.failure),
    }
}

fn checker_keys(range: &KeyRange) -> history::Keys {
    let end = match &range.end[..] {
        b"" => None,
        b"\0" => Some(Vec::new()),
        end => Some(end.to_vec()),
    };
    history::Keys { key: range.key.to_vec(), end }
}

fn checker_compare(compare: &Compare) -> history::Compare {
    let (CompareResult::Equal, CompareTarget::Create(created)) = (compare.result, &compare.target) else {
        unreachable!("no client compares {compare:?}")
    };
    history::Compare {
        keys: checker_keys(&compare.range),
        relation: Relation::Equal,
        target: Target::Create(created.0),
    }
}

fn checker_op(op: &Op) -> Request {
    match op {
        Op::Range(range) => Request::Range(history::Range {
            keys: checker_keys(&range.range),
            limit: range.limit,
            order: match (range.sort_target, range.sort_order) {
                (SortTarget::Create, SortOrder::Ascend) => Order::CreatedFirst,
                (SortTarget::Create, SortOrder::Descend) => Order::CreatedLast,
                _ => Order::Key,
            },
            max_create_revision: range.max_create_revision.0,
            ..history::Range::default()
        }),
        Op::Put(put) => {
            let (key, value, lease) = (put.key.to_vec(), put.value.to_vec(), put.lease.0);
            Request::Put(history::Put { key, value, lease, ..history::Put::default() })
        }
        Op::DeleteRange(delete) => Request::DeleteRange(history::DeleteRange {
            keys: checker_keys(&delete.range),
            prev_kv: delete.prev_kv,
        }),
        Op::Txn(txn) => Request::Txn(checker_txn(txn)),
    }
}

/// The response to a txn in the type of `core`.
#[must_use]
pub fn txn_reply(response: &Response) -> TxnReply {
    match op_reply(response) {
        OpReply::Txn(reply) => reply,
        other => unreachable!("a txn returned {other:?}"),
    }
}

fn op_reply(response: &Response) -> OpReply {
    let revision = Revision(response.revision());
    match response {
        Response::Range { kvs, more, count, .. } => OpReply::Range(RangeReply {
            unread: None,
            revision,
            kvs: kvs.iter().map(encoded).collect(),
            more: *more,
            count: *count,
        }),
        Response::Put { prev_kv, .. } => {
            OpReply::Put(PutReply { unread: None, revision, prev_kv: prev_kv.as_ref().map(encoded) })
        }
        Response::DeleteRange { deleted, prev_kvs, .. } => OpReply::DeleteRange(DeleteRangeReply {
            unread: None,
            revision,
            deleted: *deleted,
            prev_kvs: prev_kvs.iter().map(encoded).collect(),
        }),
        Response::Txn { succeeded, responses, .. } => OpReply::Txn(TxnReply {
            revision,
            succeeded: *succeeded,
            responses: responses.iter().map(op_reply).collect(),
        }),
        other => unreachable!("not an operation of a txn: {other:?}"),
    }
}

#[must_use]
pub fn encoded(kv: &history::KeyValue) -> EncodedKeyValue {
    let kv = KeyValue {
        key: kv.key.clone().into(),
        create_revision: Revision(kv.create_revision),
        mod_revision: Revision(kv.mod_revision),
        version: kv.version,
        value: kv.value.clone().into(),
        lease: LeaseId(kv.lease),
    };
    kv.encode()
}

#[must_use]
pub fn watch(request: &history::Watch) -> WatchRequest {
    WatchRequest {
        range: keys(&request.keys),
        start_revision: Revision(request.start_revision),
        no_put: request.no_put,
        no_delete: request.no_delete,
        prev_kv: request.prev_kv,
        ..WatchRequest::default()
    }
}

/// Decodes `mvccpb.KeyValue`. Panics on invalid input, because only a bug could produce it.
#[must_use]
pub fn key_value(encoded: &EncodedKeyValue) -> history::KeyValue {
    let mut kv = history::KeyValue::default();
    let mut rest: &[u8] = &encoded.0;
    while !rest.is_empty() {
        let tag = varint(&mut rest);
        match (tag >> 3, tag & 7) {
            (1, 2) => kv.key = string(&mut rest),
            (2, 0) => kv.create_revision = varint(&mut rest).cast_signed(),
            (3, 0) => kv.mod_revision = varint(&mut rest).cast_signed(),
            (4, 0) => kv.version = varint(&mut rest).cast_signed(),
            (5, 2) => kv.value = string(&mut rest),
            (6, 0) => kv.lease = varint(&mut rest).cast_signed(),
            field => panic!("not a key-value: field {field:?}"),
        }
    }
    kv
}

fn varint(rest: &mut &[u8]) -> u64 {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, tail) = rest.split_first().expect("a whole varint");
        *rest = tail;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            break;
        }
    }
    value
}

fn string(rest: &mut &[u8]) -> Vec<u8> {
    let length = usize::try_from(varint(rest)).expect("in memory");
    let (bytes, tail) = rest.split_at(length);
    *rest = tail;
    bytes.to_vec()
}

#[must_use]
pub fn range_response(reply: &RangeReply) -> Response {
    Response::Range {
        revision: reply.revision.0,
        kvs: reply.kvs.iter().map(key_value).collect(),
        more: reply.more,
        count: reply.count,
    }
}

/// `None` for responses that no simulated client can get.
#[must_use]
pub fn response(reply: &Reply) -> Option<Response> {
    match reply {
        Reply::Put(reply) => Some(op_response(&OpReply::Put(reply.clone()))),
        Reply::DeleteRange(reply) => Some(op_response(&OpReply::DeleteRange(reply.clone()))),
        Reply::Txn(reply) => Some(op_response(&OpReply::Txn(reply.clone()))),
        Reply::Compact { revision } => Some(Response::Compact { revision: revision.0 }),
        Reply::LeaseGranted { revision, ttl_s, .. } => {
            Some(Response::LeaseGrant { revision: revision.0, ttl_s: *ttl_s })
        }
        Reply::LeaseRevoked { revision } => Some(Response::LeaseRevoke { revision: revision.0 }),
        Reply::Alarm { .. }
        | Reply::Published
        | Reply::Members(_)
        | Reply::V2(_)
        | Reply::V2Auth(_)
        | Reply::LeaseClockApplied
        | Reply::AuthChanged { .. } => None,
    }
}

#[must_use]
pub fn op_response(reply: &OpReply) -> Response {
    match reply {
        OpReply::Range(reply) => range_response(reply),
        OpReply::Put(reply) => {
            Response::Put { revision: reply.revision.0, prev_kv: reply.prev_kv.as_ref().map(key_value) }
        }
        OpReply::DeleteRange(reply) => Response::DeleteRange {
            revision: reply.revision.0,
            deleted: reply.deleted,
            prev_kvs: reply.prev_kvs.iter().map(key_value).collect(),
        },
        OpReply::Txn(reply) => Response::Txn {
            revision: reply.revision.0,
            succeeded: reply.succeeded,
            responses: reply.responses.iter().map(op_response).collect(),
        },
    }
}

#[must_use]
pub fn event(event: &WatchEvent) -> history::Event {
    history::Event {
        deleted: event.kind == EventKind::Delete,
        kv: key_value(&event.kv),
        prev_kv: event.prev_kv.as_ref().map(key_value),
    }
}

/// A watch event in the type of `core`, without the previous key-value.
#[must_use]
pub fn watch_event(event: &history::Event) -> WatchEvent {
    let kind = if event.deleted { EventKind::Delete } else { EventKind::Put };
    WatchEvent { kind, kv: encoded(&event.kv), prev_kv: None, unread_bytes: 0 }
}

#[must_use]
pub fn refused(error: &RequestError) -> Refused {
    match error {
        RequestError::Compacted => Refused::Compacted,
        RequestError::FutureRevision => Refused::FutureRevision,
        RequestError::KeyNotFound => Refused::KeyNotFound,
        RequestError::LeaseNotFound => Refused::LeaseNotFound,
        RequestError::LeaseExists => Refused::LeaseExists,
        other => Refused::Other(format!("{other:?}")),
    }
}
