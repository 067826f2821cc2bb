//! The messages of this client in the terms of a history. Options that the client never sets are left out.

use crate::proto::{
    etcdserverpb::{
        Compare, RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse, WatchResponse,
        compare::TargetUnion, request_op::Request, response_op::Response,
    },
    mvccpb::{Event, KeyValue, event::EventType},
};
use bytes::Bytes;
use serde_json::{Value, json};

pub fn txn(TxnRequest { compare, success, failure }: &TxnRequest) -> Value {
    let ops =
        |ops: &[RequestOp]| Value::from_iter(ops.iter().filter_map(|op| op.request.as_ref().map(request)));
    let compare = Value::from_iter(compare.iter().map(comparison));
    json!({ "Txn": { "compare": compare, "success": ops(success), "failure": ops(failure) } })
}

pub fn txn_response(txn: &TxnResponse) -> Value {
    let responses =
        Value::from_iter(txn.responses.iter().filter_map(|op| op.response.as_ref().map(response)));
    json!({ "Txn": { "revision": revision(txn.header), "succeeded": txn.succeeded, "responses": responses } })
}

pub fn watch((key, end): (Bytes, Bytes), start: i64) -> Value {
    json!({ "Watch": { "keys": keys(&key, &end), "start_revision": start } })
}

pub fn delivery(response: &WatchResponse) -> Value {
    let event = |event: &Event| json!({ "deleted": event.r#type() == EventType::Delete, "kv": event.kv.as_ref().map(key_value) });
    let revision = revision(response.header);
    if response.compact_revision > 0 {
        json!({ "Compacted": { "compact_revision": response.compact_revision } })
    } else if response.canceled {
        json!("Closed")
    } else if response.events.is_empty() {
        json!({ "Progress": { "revision": revision } })
    } else {
        json!({ "Events": { "revision": revision, "events": Value::from_iter(response.events.iter().map(event)) } })
    }
}

fn comparison(compare: &Compare) -> Value {
    let target = compare.target_union.as_ref().map(|target| match target {
        TargetUnion::Version(version) => json!({ "Version": version }),
        TargetUnion::CreateRevision(revision) => json!({ "Create": revision }),
        TargetUnion::ModRevision(revision) => json!({ "Mod": revision }),
        TargetUnion::Value(value) => json!({ "Value": text(value) }),
        TargetUnion::Lease(lease) => json!({ "Lease": lease }),
    });
    let relation = ["Equal", "Greater", "Less", "NotEqual"][compare.result() as usize];
    json!({ "keys": keys(&compare.key, &compare.range_end), "relation": relation, "target": target })
}

fn request(request: &Request) -> Value {
    match request {
        Request::RequestRange(read) => range(read),
        Request::RequestPut(put) => {
            json!({ "Put": { "key": text(&put.key), "value": text(&put.value), "lease": put.lease } })
        }
        Request::RequestDeleteRange(delete) => {
            json!({ "DeleteRange": { "keys": keys(&delete.key, &delete.range_end) } })
        }
        Request::RequestTxn(inner) => txn(inner),
    }
}

fn range(range: &RangeRequest) -> Value {
    let target = ["Key", "Version", "Create", "Mod", "Value"][range.sort_target() as usize];
    let order = ["None", "Ascend", "Descend"][range.sort_order() as usize];
    json!({ "Range": {
        "keys": keys(&range.key, &range.range_end),
        "revision": range.revision,
        "limit": range.limit,
        "keys_only": range.keys_only,
        "count_only": range.count_only,
        "max_create_revision": range.max_create_revision,
        "sort": [target, order],
    } })
}

fn response(response: &Response) -> Value {
    match response {
        Response::ResponseRange(range) => json!({ "Range": {
            "revision": revision(range.header),
            "kvs": Value::from_iter(range.kvs.iter().map(key_value)),
            "more": range.more,
            "count": range.count,
        } }),
        Response::ResponsePut(put) => json!({ "Put": { "revision": revision(put.header) } }),
        Response::ResponseDeleteRange(delete) => json!({ "DeleteRange": {
            "revision": revision(delete.header),
            "deleted": delete.deleted,
            "prev_kvs": [],
        } }),
        Response::ResponseTxn(inner) => txn_response(inner),
    }
}

fn key_value(kv: &KeyValue) -> Value {
    json!({
        "key": text(&kv.key),
        "create_revision": kv.create_revision,
        "mod_revision": kv.mod_revision,
        "version": kv.version,
        "value": text(&kv.value),
        "lease": kv.lease,
    })
}

fn keys(key: &[u8], end: &[u8]) -> Value {
    let end = match end {
        [] => None,
        [0] => Some(String::new()),
        end => Some(text(end)),
    };
    json!({ "key": text(key), "end": end })
}

fn revision(header: Option<ResponseHeader>) -> i64 {
    header.unwrap_or_default().revision
}

/// One character for each byte.
fn text(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}
