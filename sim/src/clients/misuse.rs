//! Calls that a member must reject whatever its state is, so that the history needs no record of them.

use crate::clients::effect::{Effect, emit};
use crate::clients::event::CallEvent;
use crate::clients::rpc::{Channel, require};
use crate::engine::randomness::Rng;
use prost::Message;
use quorate_web::proto::etcdserverpb::request_op::Request;
use quorate_web::proto::etcdserverpb::{self as pb};
use quorate_web::proto::v3electionpb::ProclaimRequest;
use tonic::Code;

/// etcd's default limits.
const TXN_OPS_MAX: usize = 128;
const REQUEST_BYTES_MAX: usize = 1_536 << 10;
const TTL_MAX_S: i64 = 9_000_000_000;

const NO_KEY: (Code, &str) = (Code::InvalidArgument, "etcdserver: key is not provided");
const TOO_MANY_OPS: (Code, &str) = (Code::InvalidArgument, "etcdserver: too many operations in txn request");
const BAD_SORT: (Code, &str) = (Code::InvalidArgument, "etcdserver: invalid sort option");
const TOO_LARGE: (Code, &str) = (Code::InvalidArgument, "etcdserver: request is too large");
const NOT_STREAMED: (Code, &str) = (Code::Unimplemented, "RangeStream does not support");

#[derive(Debug)]
pub struct Misuse {
    path: String,
    message: Vec<u8>,
    error: (Code, &'static str),
}

impl Misuse {
    pub fn draw(rng: &mut Rng) -> Self {
        let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
        let reads = |count| vec![op(Request::RequestRange(range.clone())); count];
        let compare = pb::Compare { key: "k".into(), ..Default::default() };
        let comparing = |compare| Request::RequestTxn(pb::TxnRequest { compare, ..Default::default() });
        let (request, error) = match rng.below(16) {
            0 => (Request::RequestRange(pb::RangeRequest::default()), NO_KEY),
            1 => (Request::RequestDeleteRange(pb::DeleteRangeRequest::default()), NO_KEY),
            2 => (comparing(vec![pb::Compare::default()]), NO_KEY),
            3 => (comparing(vec![compare; TXN_OPS_MAX + 1]), TOO_MANY_OPS),
            4 => (txn(reads(TXN_OPS_MAX + 1), rng), TOO_MANY_OPS),
            // A nested txn has only the ops that the outer one leaves.
            5 => {
                let outer = rng.below(TXN_OPS_MAX as u64) as usize;
                let inner = op(txn(reads(TXN_OPS_MAX - outer), rng));
                (txn([reads(outer), vec![inner]].concat(), rng), TOO_MANY_OPS)
            }
            6 => (Request::RequestRange(pb::RangeRequest { sort_order: 3, ..range }), BAD_SORT),
            7 => (Request::RequestRange(pb::RangeRequest { sort_target: 5, ..range }), BAD_SORT),
            8 => {
                let value = vec![0; REQUEST_BYTES_MAX].into();
                (
                    Request::RequestPut(pb::PutRequest { key: "k".into(), value, ..Default::default() }),
                    TOO_LARGE,
                )
            }
            9 => {
                return Self::new(
                    "KV/RangeStream",
                    &pb::RangeRequest { sort_target: 1, sort_order: 1, ..range },
                    NOT_STREAMED,
                );
            }
            10 => {
                return Self::new(
                    "KV/RangeStream",
                    &pb::RangeRequest { min_mod_revision: 1, ..range },
                    NOT_STREAMED,
                );
            }
            11 => {
                let error = (Code::OutOfRange, "etcdserver: too large lease TTL");
                return Self::new(
                    "Lease/LeaseGrant",
                    &pb::LeaseGrantRequest { id: 0, ttl: TTL_MAX_S + 1 },
                    error,
                );
            }
            12 => return Self::new("KV/Get", &range, (Code::Unimplemented, "unknown method Get")),
            13 => {
                let error = (Code::Unknown, "\"leader\" field must be provided");
                let message = ProclaimRequest::default().encode_to_vec();
                return Self { path: "/v3electionpb.Election/Proclaim".into(), message, error };
            }
            // The last field of the message is incomplete.
            _ => {
                let error = (Code::Internal, "grpc: error unmarshalling request");
                let mut cut =
                    Self::new("KV/Txn", &pb::TxnRequest { success: reads(2), ..Default::default() }, error);
                cut.message.pop();
                return cut;
            }
        };
        match (0..rng.below(3)).fold(request, |inner, _| txn(vec![op(inner)], rng)) {
            Request::RequestRange(range) => Self::new("KV/Range", &range, error),
            Request::RequestPut(put) => Self::new("KV/Put", &put, error),
            Request::RequestDeleteRange(delete) => Self::new("KV/DeleteRange", &delete, error),
            Request::RequestTxn(txn) => Self::new("KV/Txn", &txn, error),
        }
    }

    fn new(method: &str, message: &impl Message, error: (Code, &'static str)) -> Self {
        Self { path: format!("/etcdserverpb.{method}"), message: message.encode_to_vec(), error }
    }

    pub async fn send(self, channel: Channel) {
        let Self { path, message, error: (code, text) } = self;
        emit(Effect::Call(CallEvent::Invalid(code, text)));
        let Ok(mut responses) = channel.send(&path, message).await else { return };
        require(responses.read().await.is_err(), || {
            format!("calls {path} with success, but must fail with \"{text}\"")
        });
    }
}

const fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// A txn with these ops in one of its branches.
fn txn(ops: Vec<pb::RequestOp>, rng: &mut Rng) -> Request {
    let (success, failure) = if rng.permille(500) { (ops, Vec::new()) } else { (Vec::new(), ops) };
    Request::RequestTxn(pb::TxnRequest { compare: Vec::new(), success, failure })
}
