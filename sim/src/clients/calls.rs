//! The RPCs for keys and leases, and the outcome that a client concludes from their status.

use crate::clients::backend::SimBackend;
use crate::clients::effect::sleep;
use crate::clients::leases;
use crate::clients::rpc::{Channel, check_header, decode, require};
use crate::engine::clock::Nanos;
use bytes::Bytes;
use prost::Message as _;
use quorate_checker::history::{Outcome, Refused, Request, Response, SortOrder, SortTarget};
use quorate_messages::{self as wire, revision_of};
use quorate_web::proto::etcdserverpb as pb;

/// A client pauses only after this many frames of a response, so that a long one does not time out.
const PAUSES_MAX: usize = 8;
/// No lease has an id from here on.
const STRAY_LEASES: i64 = 1 << 60;
const RANGE_STREAM: &str = "KV/RangeStream";
const STOPPED: &str = "etcdserver: server stopped";

/// The options of a call that do not concern the checker.
#[derive(Clone, Copy, Debug)]
pub struct CallOptions {
    pub streams_range: bool,
    pub compacts_physically: bool,
    pub stray_keepalives: i64,
    /// A request for the time to live of a lease also asks for its keys.
    pub lists_keys: bool,
    /// Between two slices of the response. Other clients write and compact meanwhile.
    pub pause: Nanos,
}

pub async fn call(channel: Channel, backend: SimBackend, request: Request, options: CallOptions) -> Outcome {
    let (method, message) = encode(&request, options);
    // A stream of keepalives first asks for some leases that never exist.
    let strays = if matches!(request, Request::LeaseKeepAlive { .. }) { options.stray_keepalives } else { 0 };
    let stray_ids = (0..strays).map(|number| STRAY_LEASES + number);
    let requests: Vec<Vec<u8>> = stray_ids
        .clone()
        .map(|id| pb::LeaseKeepAliveRequest { id }.encode_to_vec())
        .chain([message])
        .collect();
    let mut responses = match channel.send_all(&format!("/etcdserverpb.{method}"), requests).await {
        Ok(responses) => responses,
        Err(status) => return refusal(status.message()).map_or(Outcome::Unknown, Outcome::Refused),
    };
    let mut messages: Vec<Bytes> = Vec::new();
    for frames in 0_usize.. {
        match responses.read().await {
            Ok(Some(more)) => messages.extend(more),
            Ok(None) => break,
            // The client discards an incomplete response.
            Err(_) => return Outcome::Unknown,
        }
        if frames < PAUSES_MAX && (messages.is_empty() || method == RANGE_STREAM) {
            sleep(options.pause).await;
        }
    }
    if method == RANGE_STREAM {
        let chunk = |of| decode::<pb::RangeStreamResponse>(of).range_response.unwrap_or_default();
        messages = messages.into_iter().map(|of| chunk(of).encode_to_vec().into()).collect();
    }
    for id in stray_ids {
        let answer = (!messages.is_empty()).then(|| decode::<pb::LeaseKeepAliveResponse>(messages.remove(0)));
        require(answer.is_some_and(|answer| answer.id == id && answer.ttl == 0), || {
            format!("does not answer in its place that lease {id:x} is unknown")
        });
    }
    require(messages.len() == 1 || method == RANGE_STREAM, || {
        format!("gets {} responses instead of one", messages.len())
    });
    // Protobuf merges concatenated messages.
    let message: Bytes = messages.concat::<u8>().into();
    check_header(&message);
    leases::check_response(&backend, &request, &message, options.lists_keys);
    Outcome::Ok { response: response(&request, message) }
}

/// `None` if a request with this error may have had an effect. Every other error promises that it had none.
pub fn refusal(text: &str) -> Option<Refused> {
    let name = match text {
        "context deadline exceeded" | "context canceled" => return None,
        STOPPED | "etcdserver: request timed out, possibly due to previous leader failure" => return None,
        "etcdserver: mvcc: database space exceeded" => "NoSpace",
        "etcdserver: corrupt cluster" => "Corrupt",
        "etcdserver: too many requests" => "TooManyRequests",
        "etcdserver: permission denied" => "PermissionDenied",
        "etcdserver: rpc not supported for learner" => "Learner",
        "etcdserver: this member's state differs from the others' and is being replaced" => "Diverged",
        text => text,
    };
    wire::state_error(name).or_else(|| Some(Refused::Other(name.into())))
}

fn encode(request: &Request, options: CallOptions) -> (&'static str, Vec<u8>) {
    match *request {
        Request::Range(ref range) => {
            let is_plain = range.sorting() == (SortTarget::Key, SortOrder::None) && !range.is_filtered();
            let method = if is_plain && options.streams_range { RANGE_STREAM } else { "KV/Range" };
            (method, wire::to_range(range).encode_to_vec())
        }
        Request::Put(ref put) => ("KV/Put", wire::to_put(put).encode_to_vec()),
        Request::DeleteRange(ref delete) => ("KV/DeleteRange", wire::to_delete(delete).encode_to_vec()),
        Request::Txn(ref txn) => ("KV/Txn", wire::to_txn(txn).encode_to_vec()),
        Request::Compact { revision } => {
            let physical = options.compacts_physically;
            ("KV/Compact", pb::CompactionRequest { revision, physical }.encode_to_vec())
        }
        Request::LeaseGrant { lease: id, ttl_s: ttl } => {
            ("Lease/LeaseGrant", pb::LeaseGrantRequest { id, ttl }.encode_to_vec())
        }
        Request::LeaseRevoke { lease: id } => {
            ("Lease/LeaseRevoke", pb::LeaseRevokeRequest { id }.encode_to_vec())
        }
        Request::LeaseKeepAlive { lease: id } => {
            ("Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id }.encode_to_vec())
        }
        Request::LeaseTimeToLive { lease: id } => (
            "Lease/LeaseTimeToLive",
            pb::LeaseTimeToLiveRequest { id, keys: options.lists_keys }.encode_to_vec(),
        ),
        Request::Watch(_) => unreachable!("a watch has a stream"),
        Request::Lock { .. } | Request::Register { .. } => unreachable!("these have their own checks here"),
    }
}

fn response(request: &Request, message: Bytes) -> Response {
    // Each response begins with its header.
    let revision = || revision_of(decode::<pb::CompactionResponse>(message.clone()).header.as_ref());
    match request {
        Request::Range(_) => wire::from_range(decode(message)),
        Request::Put(_) => wire::from_put(decode(message)),
        Request::DeleteRange(_) => wire::from_delete(decode(message)),
        Request::Txn(_) => wire::from_txn(decode(message)),
        Request::Compact { .. } => Response::Compact { revision: revision() },
        Request::LeaseRevoke { .. } => Response::LeaseRevoke { revision: revision() },
        Request::LeaseGrant { .. } => Response::LeaseGrant {
            revision: revision(),
            ttl_s: decode::<pb::LeaseGrantResponse>(message).ttl,
        },
        Request::LeaseKeepAlive { .. } => {
            let pb::LeaseKeepAliveResponse { ttl, .. } = decode(message);
            Response::LeaseTime { seconds: (ttl > 0).then_some((ttl, ttl)) }
        }
        Request::LeaseTimeToLive { .. } => {
            let pb::LeaseTimeToLiveResponse { ttl, granted_ttl, .. } = decode(message);
            Response::LeaseTime { seconds: (granted_ttl > 0).then_some((granted_ttl, ttl)) }
        }
        Request::Watch(_) => unreachable!("a watch has a stream"),
        Request::Lock { .. } | Request::Register { .. } => unreachable!("these have their own checks here"),
    }
}
