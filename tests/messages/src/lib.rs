//! Converts requests and responses between the checker's history types and gRPC messages.

use bytes::Bytes;
use quorate_checker::history::{self, Event, KeyValue, Keys, Refused, Relation, Request, Response, Target};
use quorate_web::proto::{
    etcdserverpb::{
        Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest,
        RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest, compare,
        range_request::{SortOrder, SortTarget},
        request_op, response_op,
        watch_create_request::FilterType,
    },
    mvccpb,
};

/// The error with this text, if it depends on the state of the store.
pub fn state_error(text: &str) -> Option<Refused> {
    Some(match text.strip_prefix("etcdserver: ")? {
        "mvcc: required revision has been compacted" => Refused::Compacted,
        "mvcc: required revision is a future revision" => Refused::FutureRevision,
        "key not found" => Refused::KeyNotFound,
        "requested lease not found" => Refused::LeaseNotFound,
        "lease already exists" => Refused::LeaseExists,
        _ => return None,
    })
}

pub fn revision_of(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// Key and range end in etcd's encoding.
pub fn to_keys(keys: &Keys) -> (Bytes, Bytes) {
    let end = match &keys.end {
        None => Bytes::new(),
        Some(end) if end.is_empty() => Bytes::from_static(b"\0"),
        Some(end) => end.clone().into(),
    };
    (keys.key.clone().into(), end)
}

pub fn to_range(range: &history::Range) -> RangeRequest {
    let (key, range_end) = to_keys(&range.keys);
    let (target, order) = range.sorting();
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
    RangeRequest {
        key,
        range_end,
        revision: range.revision,
        limit: range.limit,
        serializable: range.serializable,
        keys_only: range.keys_only,
        count_only: range.count_only,
        sort_order: sort_order.into(),
        sort_target: sort_target.into(),
        max_create_revision: range.max_create_revision,
        min_create_revision: range.min_create_revision,
        min_mod_revision: range.min_mod_revision,
        max_mod_revision: range.max_mod_revision,
    }
}

pub fn to_put(put: &history::Put) -> PutRequest {
    PutRequest {
        key: put.key.clone().into(),
        value: put.value.clone().into(),
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        lease: put.lease,
        ignore_lease: put.ignore_lease,
    }
}

pub fn to_delete(delete: &history::DeleteRange) -> DeleteRangeRequest {
    let (key, range_end) = to_keys(&delete.keys);
    DeleteRangeRequest { key, range_end, prev_kv: delete.prev_kv }
}

pub fn to_txn(txn: &history::Txn) -> TxnRequest {
    let ops = |ops: &[Request]| ops.iter().map(|op| RequestOp { request: Some(to_op(op)) }).collect();
    TxnRequest {
        compare: txn.compare.iter().map(to_compare).collect(),
        success: ops(&txn.success),
        failure: ops(&txn.failure),
    }
}

pub fn to_watch(watch: &history::Watch) -> WatchCreateRequest {
    let (key, range_end) = to_keys(&watch.keys);
    let filters = [(watch.no_put, FilterType::Noput), (watch.no_delete, FilterType::Nodelete)];
    WatchCreateRequest {
        key,
        range_end,
        start_revision: watch.start_revision,
        prev_kv: watch.prev_kv,
        filters: filters.into_iter().filter(|(is_set, _)| *is_set).map(|(_, kind)| kind as i32).collect(),
        ..WatchCreateRequest::default()
    }
}

fn to_op(op: &Request) -> request_op::Request {
    match op {
        Request::Range(range) => request_op::Request::RequestRange(to_range(range)),
        Request::Put(put) => request_op::Request::RequestPut(to_put(put)),
        Request::DeleteRange(delete) => request_op::Request::RequestDeleteRange(to_delete(delete)),
        Request::Txn(txn) => request_op::Request::RequestTxn(to_txn(txn)),
        other => unreachable!("not an operation of a txn: {other:?}"),
    }
}

fn to_compare(given: &history::Compare) -> Compare {
    use compare::{CompareResult, CompareTarget, TargetUnion};
    let (key, range_end) = to_keys(&given.keys);
    let (target, union) = match &given.target {
        Target::Version(number) => (CompareTarget::Version, TargetUnion::Version(*number)),
        Target::Create(revision) => (CompareTarget::Create, TargetUnion::CreateRevision(*revision)),
        Target::Mod(revision) => (CompareTarget::Mod, TargetUnion::ModRevision(*revision)),
        Target::Lease(lease) => (CompareTarget::Lease, TargetUnion::Lease(*lease)),
        Target::Value(value) => (CompareTarget::Value, TargetUnion::Value(value.clone().into())),
    };
    let result = match given.relation {
        Relation::Equal => CompareResult::Equal,
        Relation::NotEqual => CompareResult::NotEqual,
        Relation::Greater => CompareResult::Greater,
        Relation::Less => CompareResult::Less,
    };
    Compare { result: result.into(), target: target.into(), key, range_end, target_union: Some(union) }
}

pub fn from_kv(kv: mvccpb::KeyValue) -> KeyValue {
    KeyValue {
        key: kv.key.into(),
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        value: kv.value.into(),
        lease: kv.lease,
    }
}

pub fn from_range(response: RangeResponse) -> Response {
    Response::Range {
        revision: revision_of(response.header.as_ref()),
        kvs: response.kvs.into_iter().map(from_kv).collect(),
        more: response.more,
        count: response.count,
    }
}

pub fn from_put(response: PutResponse) -> Response {
    Response::Put { revision: revision_of(response.header.as_ref()), prev_kv: response.prev_kv.map(from_kv) }
}

pub fn from_delete(response: DeleteRangeResponse) -> Response {
    Response::DeleteRange {
        revision: revision_of(response.header.as_ref()),
        deleted: response.deleted,
        prev_kvs: response.prev_kvs.into_iter().map(from_kv).collect(),
    }
}

pub fn from_txn(response: TxnResponse) -> Response {
    let responses = response.responses.into_iter().filter_map(|op| op.response).map(|op| match op {
        response_op::Response::ResponseRange(range) => from_range(range),
        response_op::Response::ResponsePut(put) => from_put(put),
        response_op::Response::ResponseDeleteRange(delete) => from_delete(delete),
        response_op::Response::ResponseTxn(txn) => from_txn(txn),
    });
    let responses = responses.collect();
    Response::Txn {
        revision: revision_of(response.header.as_ref()),
        succeeded: response.succeeded,
        responses,
    }
}

pub fn from_event(event: mvccpb::Event) -> Event {
    Event {
        deleted: event.r#type == mvccpb::event::EventType::Delete as i32,
        kv: event.kv.map(from_kv).unwrap_or_default(),
        prev_kv: event.prev_kv.map(from_kv),
    }
}
