//! Names and attributes of the operations that etcd traces.

use crate::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
    PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, request_op::Request,
};
use opentelemetry::{KeyValue, Value};
use std::any::Any;

/// Bytes of a key in a span; longer keys are cut.
const KEY_BYTES_MAX: usize = 256;

/// `None`: etcd has no span for this request besides that of its RPC.
pub(super) fn describe(request: &dyn Any) -> Option<(&'static str, Vec<KeyValue>)> {
    if let Some(put) = request.downcast_ref::<PutRequest>() {
        Some(("put", vec![key("key", &put.key)]))
    } else if let Some(range) = request.downcast_ref::<RangeRequest>() {
        Some(("range", of_range(range)))
    } else if let Some(txn) = request.downcast_ref::<TxnRequest>() {
        Some(("txn", of_txn(txn)))
    } else if let Some(delete) = request.downcast_ref::<DeleteRangeRequest>() {
        Some(("delete_range", vec![key("range_begin", &delete.key), key("range_end", &delete.range_end)]))
    } else if let Some(compact) = request.downcast_ref::<CompactionRequest>() {
        let attributes = [value("is_physical", compact.physical), value("rev", compact.revision)];
        Some(("compact", attributes.into()))
    } else if let Some(grant) = request.downcast_ref::<LeaseGrantRequest>() {
        Some(("lease_grant", vec![value("id", grant.id), value("ttl", grant.ttl)]))
    } else if let Some(revoke) = request.downcast_ref::<LeaseRevokeRequest>() {
        Some(("lease_revoke", vec![value("id", revoke.id)]))
    } else if let Some(keep_alive) = request.downcast_ref::<LeaseKeepAliveRequest>() {
        Some(("lease_renew", vec![value("id", keep_alive.id)]))
    } else if let Some(watch) = request.downcast_ref::<WatchCreateRequest>() {
        Some(("watch", of_watch(watch)))
    } else {
        None
    }
}

fn value(name: &'static str, value: impl Into<Value>) -> KeyValue {
    KeyValue::new(name, value)
}

fn key(name: &'static str, key: &[u8]) -> KeyValue {
    let text = String::from_utf8_lossy(&key[..key.len().min(KEY_BYTES_MAX)]);
    value(name, text.into_owned())
}

fn of_range(range: &RangeRequest) -> Vec<KeyValue> {
    vec![
        key("range_begin", &range.key),
        key("range_end", &range.range_end),
        value("rev", range.revision),
        value("limit", range.limit),
        value("count_only", range.count_only),
        value("keys_only", range.keys_only),
    ]
}

fn of_watch(watch: &WatchCreateRequest) -> Vec<KeyValue> {
    vec![
        key("key", &watch.key),
        key("range_end", &watch.range_end),
        value("start_rev", watch.start_revision),
        value("progress_notify", watch.progress_notify),
        value("prev_kv", watch.prev_kv),
        value("fragment", watch.fragment),
    ]
}

fn of_txn(txn: &TxnRequest) -> Vec<KeyValue> {
    let compared = txn.compare.iter().map(|compare| &compare.key[..]).find(|key| !key.is_empty());
    let first = txn.success.iter().filter_map(|op| op.request.as_ref());
    let first_key = first.clone().map(key_of).find(|key| !key.is_empty());
    let lease =
        first.clone().find_map(|op| if let Request::RequestPut(put) = op { Some(put.lease) } else { None });
    let count = |ops: usize| i64::try_from(ops).unwrap_or(i64::MAX);
    vec![
        key("compare_first_key", compared.unwrap_or_default()),
        key("success_first_key", first_key.unwrap_or_default()),
        value("success_first_type", first.clone().next().map_or("", name_of)),
        value("success_first_lease", lease.unwrap_or_default()),
        value("compare_len", count(txn.compare.len())),
        value("success_len", count(txn.success.len())),
        value("failure_len", count(txn.failure.len())),
        value("read_only", txn.success.iter().chain(&txn.failure).all(only_reads)),
    ]
}

fn key_of(op: &Request) -> &[u8] {
    match op {
        Request::RequestPut(put) => &put.key,
        Request::RequestRange(range) => &range.key,
        Request::RequestDeleteRange(delete) => &delete.key,
        Request::RequestTxn(_) => &[],
    }
}

const fn name_of(op: &Request) -> &'static str {
    match op {
        Request::RequestPut(_) => "put",
        Request::RequestRange(_) => "range",
        Request::RequestDeleteRange(_) => "delete_range",
        Request::RequestTxn(_) => "txn",
    }
}

fn only_reads(op: &RequestOp) -> bool {
    matches!(op.request, Some(Request::RequestRange(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_txn_is_described_by_its_first_operations() {
        let put = PutRequest { key: "a".into(), lease: 7, ..PutRequest::default() };
        let op = RequestOp { request: Some(Request::RequestPut(put)) };
        let (name, attributes) =
            describe(&TxnRequest { success: vec![op], ..TxnRequest::default() }).expect("etcd traces it");
        let attribute = |name: &str| {
            let found = attributes.iter().find(|attribute| attribute.key.as_str() == name);
            found.map(|attribute| attribute.value.to_string()).unwrap_or_default()
        };
        assert_eq!(name, "txn");
        assert_eq!([attribute("success_first_key"), attribute("success_first_type")], ["a", "put"]);
        assert_eq!([attribute("success_first_lease"), attribute("read_only")], ["7", "false"]);
    }

    #[test]
    fn long_keys_are_cut_in_spans() {
        let put = PutRequest { key: vec![b'k'; 1_000].into(), ..PutRequest::default() };
        let (_, attributes) = describe(&put).expect("etcd traces it");
        assert_eq!(attributes[0].value.as_str().len(), KEY_BYTES_MAX);
    }
}
