//! Converts requests and responses between the checker's history types and gRPC messages.

use crate::client::Channel;
use bytes::Bytes;
use quorate_checker::history::{
    self, Event, KeyValue, Keys, Order, Outcome, Refused, Relation, Request, Response, Target,
};
use quorate_web::proto::{
    etcdserverpb::{
        CompactionRequest, Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
        RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse, compare,
        kv_client::KvClient,
        range_request::{SortOrder, SortTarget},
        request_op, response_op,
    },
    mvccpb,
};
use tonic::Status;

/// Sends one operation and returns its outcome.
pub async fn send(client: &mut KvClient<Channel>, request: &Request) -> Outcome {
    let response = match request {
        Request::Range(range) => client.range(to_range(range)).await.map(|r| from_range(r.into_inner())),
        Request::Put(put) => client.put(to_put(put)).await.map(|r| from_put(r.into_inner())),
        Request::DeleteRange(delete) => {
            client.delete_range(to_delete(delete)).await.map(|r| from_delete(r.into_inner()))
        }
        Request::Txn(txn) => client.txn(to_txn(txn)).await.map(|r| from_txn(r.into_inner())),
        Request::Compact { revision } => client
            .compact(CompactionRequest { revision: *revision, physical: false })
            .await
            .map(|r| Response::Compact { revision: revision_of(r.into_inner().header.as_ref()) }),
        Request::LeaseGrant { .. }
        | Request::LeaseRevoke { .. }
        | Request::LeaseKeepAlive { .. }
        | Request::LeaseTimeToLive { .. } => {
            unreachable!("no client of these asks for leases")
        }
        Request::Watch(_) => unreachable!("watches have streams of their own"),
    };
    match response {
        Ok(response) => Outcome::Ok { response, rank: None },
        Err(status) => from_status(&status),
    }
}

/// Only errors that prove that nothing was done count as rejections.
fn from_status(status: &Status) -> Outcome {
    match status.message() {
        "etcdserver: mvcc: required revision has been compacted" => Outcome::Refused(Refused::Compacted),
        "etcdserver: mvcc: required revision is a future revision" => {
            Outcome::Refused(Refused::FutureRevision)
        }
        "etcdserver: key not found" => Outcome::Refused(Refused::KeyNotFound),
        "etcdserver: requested lease not found" => Outcome::Refused(Refused::LeaseNotFound),
        "etcdserver: lease already exists" => Outcome::Refused(Refused::LeaseExists),
        // The connection was refused, so the request was never sent.
        _ if format!("{status:?}").contains("ConnectError") => {
            Outcome::Refused(Refused::Other("not connected".into()))
        }
        _ => Outcome::Unknown,
    }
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

fn to_range(range: &history::Range) -> RangeRequest {
    let (key, range_end) = to_keys(&range.keys);
    let (sort_order, sort_target) = match range.order {
        Order::Key => (SortOrder::None, SortTarget::Key),
        Order::CreatedFirst => (SortOrder::Ascend, SortTarget::Create),
        Order::CreatedLast => (SortOrder::Descend, SortTarget::Create),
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
        ..RangeRequest::default()
    }
}

fn to_put(put: &history::Put) -> PutRequest {
    PutRequest {
        key: put.key.clone().into(),
        value: put.value.clone().into(),
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        lease: put.lease,
        ignore_lease: put.ignore_lease,
    }
}

fn to_delete(delete: &history::DeleteRange) -> DeleteRangeRequest {
    let (key, range_end) = to_keys(&delete.keys);
    DeleteRangeRequest { key, range_end, prev_kv: delete.prev_kv }
}

fn to_txn(txn: &history::Txn) -> TxnRequest {
    let ops = |ops: &[Request]| ops.iter().map(|op| RequestOp { request: Some(to_op(op)) }).collect();
    TxnRequest {
        compare: txn.compare.iter().map(to_compare).collect(),
        success: ops(&txn.success),
        failure: ops(&txn.failure),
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

fn from_kv(kv: mvccpb::KeyValue) -> KeyValue {
    KeyValue {
        key: kv.key.into(),
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        value: kv.value.into(),
        lease: kv.lease,
    }
}

fn from_range(response: RangeResponse) -> Response {
    Response::Range {
        revision: revision_of(response.header.as_ref()),
        kvs: response.kvs.into_iter().map(from_kv).collect(),
        more: response.more,
        count: response.count,
    }
}

fn from_put(response: PutResponse) -> Response {
    Response::Put { revision: revision_of(response.header.as_ref()), prev_kv: response.prev_kv.map(from_kv) }
}

fn from_delete(response: DeleteRangeResponse) -> Response {
    Response::DeleteRange {
        revision: revision_of(response.header.as_ref()),
        deleted: response.deleted,
        prev_kvs: response.prev_kvs.into_iter().map(from_kv).collect(),
    }
}

fn from_txn(response: TxnResponse) -> Response {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_ranges_use_etcds_encoding() {
        for (keys, wire) in [
            (Keys::one("a"), ("a", "")),
            (Keys { key: b"a".to_vec(), end: Some(b"c".to_vec()) }, ("a", "c")),
            (Keys::default(), ("\0", "\0")),
        ] {
            assert_eq!(to_keys(&keys), (Bytes::from(wire.0), Bytes::from(wire.1)));
        }
    }

    #[test]
    fn only_errors_that_prove_inaction_are_rejections() {
        let compacted = Status::out_of_range("etcdserver: mvcc: required revision has been compacted");
        assert_eq!(from_status(&compacted), Outcome::Refused(Refused::Compacted));
        for unclear in [
            Status::unavailable("etcdserver: leader changed"),
            Status::unavailable("etcdserver: request timed out"),
        ] {
            assert_eq!(from_status(&unclear), Outcome::Unknown);
        }
    }

    #[tokio::test]
    async fn refused_connections_count_as_rejected() {
        let client = crate::client::Client::new(&crate::ports::free_address().expect("a port"));
        let outcome = send(&mut client.kv(), &Request::Range(history::Range::default())).await;
        assert_eq!(outcome, Outcome::Refused(Refused::Other("not connected".into())));
    }
}
