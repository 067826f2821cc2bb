//! Compares the encoder with the code that is generated from etcd's messages.

use super::{slices::Slices, *};
use crate::proto::{
    etcdserverpb::response_op::Response,
    mvccpb::{Event, KeyValue},
};
use prost::Message as _;
use quorate_core::types::Revision;

const HEADER: Option<ResponseHeader> =
    Some(ResponseHeader { cluster_id: u64::MAX, member_id: 2, revision: 3, raft_term: 4 });

fn kv(value_bytes: usize) -> KeyValue {
    let value = vec![7; value_bytes].into();
    KeyValue { key: "k".into(), create_revision: 2, mod_revision: 300, version: 4, value, lease: -6 }
}

fn stored(kv: &KeyValue) -> EncodedKeyValue {
    EncodedKeyValue(kv.encode_to_vec().into())
}

fn framed(message: &impl prost::Message) -> Vec<u8> {
    [&prefix(message.encoded_len() as u64).unwrap()[..], &message.encode_to_vec()].concat()
}

#[test]
fn a_txn_with_every_kind_of_reply_equals_its_message() {
    let revision = Revision(5);
    let inner = Some(ResponseHeader { revision: 5, ..ResponseHeader::default() });
    let txn = |succeeded, responses| OpReply::Txn(TxnReply { revision, succeeded, responses });
    let ops = |ops: Vec<Response>| ops.into_iter().map(|op| pb::ResponseOp { response: Some(op) }).collect();
    for kvs in [vec![], vec![kv(0)], vec![kv(200), kv(20_000)]] {
        let all = || kvs.iter().map(stored).collect();
        let count = kvs.len() as i64;
        let more = kvs.len() > 1;
        let range = RangeReply { revision, kvs: all(), more, count, unread: None };
        let put = PutReply { revision, prev_kv: kvs.first().map(stored), unread: None };
        let delete = DeleteRangeReply { revision, deleted: count, prev_kvs: all(), unread: None };
        let nested = txn(false, vec![OpReply::DeleteRange(delete), txn(false, vec![])]);
        let reply = txn(true, vec![OpReply::Range(range), OpReply::Put(put), nested]);

        let empty = pb::TxnResponse { header: inner, ..pb::TxnResponse::default() };
        let delete = pb::DeleteRangeResponse { header: inner, deleted: count, prev_kvs: kvs.clone() };
        let nested = ops(vec![Response::ResponseDeleteRange(delete), Response::ResponseTxn(empty.clone())]);
        let responses = ops(vec![
            Response::ResponseRange(pb::RangeResponse { header: inner, kvs: kvs.clone(), more, count }),
            Response::ResponsePut(pb::PutResponse { header: inner, prev_kv: kvs.first().cloned() }),
            Response::ResponseTxn(pb::TxnResponse { responses: nested, ..empty }),
        ]);
        let expected = pb::TxnResponse { header: HEADER, succeeded: true, responses };

        let encoded = |format| Message::of_reply(format, HEADER, reply.clone()).unwrap().tail;
        assert!(encoded(Format::Protobuf) == framed(&expected));
        assert_eq!(
            String::from_utf8(encoded(Format::Json)).unwrap(),
            serde_json::to_string(&expected).unwrap()
        );
    }
}

/// A put of each size, each followed by its delete.
fn watch(value_bytes: &[usize]) -> (pb::WatchResponse, WatchResponse) {
    let deleted = KeyValue { key: "k".into(), mod_revision: 9, ..KeyValue::default() };
    let events = value_bytes.iter().flat_map(|bytes| {
        let put = Event { r#type: 0, kv: Some(kv(*bytes)), prev_kv: None };
        [put, Event { r#type: 1, kv: Some(deleted.clone()), prev_kv: Some(kv(*bytes)) }]
    });
    let expected = pb::WatchResponse {
        header: HEADER,
        watch_id: -1,
        created: true,
        canceled: true,
        compact_revision: 5,
        cancel_reason: "a \"reason\"".into(),
        fragment: true,
        events: events.collect(),
    };
    let events = expected.events.iter().map(|event| WatchEvent {
        kind: if event.r#type == 0 { EventKind::Put } else { EventKind::Delete },
        kv: event.kv.as_ref().map(stored).unwrap(),
        prev_kv: event.prev_kv.as_ref().map(stored),
    });
    let response = WatchResponse { events: events.collect(), ..WatchResponse::default() };
    (expected, response)
}

#[test]
fn a_watch_response_equals_its_message() {
    for (expected, response) in [watch(&[]), watch(&[0, 200])] {
        let encoded = |format| Message::of_watch(format, expected.clone(), response.clone()).unwrap().tail;
        assert!(encoded(Format::Protobuf) == framed(&expected));
        let line = format!("{{\"result\":{}}}\n", serde_json::to_string(&expected).unwrap());
        assert_eq!(String::from_utf8(encoded(Format::Json)).unwrap(), line);
    }
}

#[test]
fn many_events_are_encoded_while_they_are_sent_and_large_values_are_not_copied() {
    let (expected, response) = watch(&[[1_000; 100].as_slice(), &[200_000, 1]].concat());
    let large = response.events[200].kv.0.clone();
    let mut slices = Slices::of(Message::of_watch(Format::Protobuf, expected.clone(), response).unwrap());
    let pieces = Vec::from_iter(std::iter::from_fn(|| slices.next_held()));
    assert!(pieces.concat() == framed(&expected));
    assert!(pieces.iter().all(|piece| piece.len() <= 64 << 10));
    assert!(pieces.iter().any(|piece| piece.as_ptr() == large.as_ptr()));
}
