//! Responses with stored key-values, which stay encoded as they are in the store.
//!
//! On the wire, a field of bytes looks like an embedded message. So the encoded key-values of core
//! ([`quorate_core::kv::mvcc::EncodedKeyValue`]) are copied into a response without decoding them.

use crate::proto::etcdserverpb::{self as pb, ResponseHeader};
use bytes::Bytes;
use prost::{Message, Oneof};

/// Encodes as `etcdserverpb.RangeResponse`.
#[derive(Clone, PartialEq, Message)]
#[expect(missing_docs, reason = "mirrors etcd's message")]
pub struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub kvs: Vec<Bytes>,
    #[prost(bool, tag = "3")]
    pub more: bool,
    #[prost(int64, tag = "4")]
    pub count: i64,
}

/// Encodes as `etcdserverpb.RangeStreamResponse`.
#[derive(Clone, PartialEq, Message)]
#[expect(missing_docs, reason = "mirrors etcd's message")]
pub struct RangeStreamResponse {
    #[prost(bytes = "bytes", tag = "1")]
    pub range_response: Bytes,
}

/// Encodes as `etcdserverpb.PutResponse`.
#[derive(Clone, PartialEq, Message)]
#[expect(missing_docs, reason = "mirrors etcd's message")]
pub struct PutResponse {
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub prev_kv: Option<Bytes>,
}

/// Encodes as `etcdserverpb.DeleteRangeResponse`.
#[derive(Clone, PartialEq, Message)]
#[expect(missing_docs, reason = "mirrors etcd's message")]
pub struct DeleteRangeResponse {
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    #[prost(int64, tag = "2")]
    pub deleted: i64,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub prev_kvs: Vec<Bytes>,
}

/// Encodes as `etcdserverpb.TxnResponse`.
#[derive(Clone, PartialEq, Message)]
#[expect(missing_docs, reason = "mirrors etcd's message")]
pub struct TxnResponse {
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    #[prost(bool, tag = "2")]
    pub succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    pub responses: Vec<ResponseOp>,
}

/// Encodes as `etcdserverpb.ResponseOp`.
#[derive(Clone, PartialEq, Message)]
#[expect(missing_docs, reason = "mirrors etcd's message")]
pub struct ResponseOp {
    #[prost(oneof = "Response", tags = "1, 2, 3, 4")]
    pub response: Option<Response>,
}

/// Encodes as the field `response` of `etcdserverpb.ResponseOp`.
#[derive(Clone, PartialEq, Oneof)]
#[expect(missing_docs, reason = "mirrors etcd's message")]
pub enum Response {
    #[prost(message, tag = "1")]
    Range(RangeResponse),
    #[prost(message, tag = "2")]
    Put(PutResponse),
    #[prost(message, tag = "3")]
    DeleteRange(DeleteRangeResponse),
    #[prost(message, tag = "4")]
    Txn(TxnResponse),
}

impl Response {
    pub(crate) fn to_protobuf(&self) -> Vec<u8> {
        match self {
            Self::Range(response) => response.encode_to_vec(),
            Self::Put(response) => response.encode_to_vec(),
            Self::DeleteRange(response) => response.encode_to_vec(),
            Self::Txn(response) => response.encode_to_vec(),
        }
    }

    pub(crate) fn to_json(&self) -> Vec<u8> {
        let json = match self {
            Self::Range(response) => serde_json::to_vec(&decoded::<pb::RangeResponse>(response)),
            Self::Put(response) => serde_json::to_vec(&decoded::<pb::PutResponse>(response)),
            Self::DeleteRange(response) => serde_json::to_vec(&decoded::<pb::DeleteRangeResponse>(response)),
            Self::Txn(response) => serde_json::to_vec(&decoded::<pb::TxnResponse>(response)),
        };
        json.expect("these responses have no enum that could be unknown")
    }
}

/// Converts an encoded response into its message, which has a JSON form.
pub(crate) fn decoded<M: Message + Default>(response: &impl Message) -> M {
    M::decode(Bytes::from(response.encode_to_vec())).expect("the encoded response equals its message")
}

/// Encodes as `etcdserverpb.WatchResponse`.
#[derive(Clone, PartialEq, Message)]
#[expect(missing_docs, reason = "mirrors etcd's message")]
pub struct WatchResponse {
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    #[prost(int64, tag = "2")]
    pub watch_id: i64,
    #[prost(bool, tag = "3")]
    pub created: bool,
    #[prost(bool, tag = "4")]
    pub canceled: bool,
    #[prost(int64, tag = "5")]
    pub compact_revision: i64,
    #[prost(string, tag = "6")]
    pub cancel_reason: String,
    #[prost(bool, tag = "7")]
    pub fragment: bool,
    #[prost(message, repeated, tag = "11")]
    pub events: Vec<Event>,
}

/// Encodes as `mvccpb.Event`.
#[derive(Clone, PartialEq, Message)]
#[expect(missing_docs, reason = "mirrors etcd's message")]
pub struct Event {
    #[prost(enumeration = "crate::proto::mvccpb::event::EventType", tag = "1")]
    pub r#type: i32,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub kv: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub prev_kv: Option<Bytes>,
}
