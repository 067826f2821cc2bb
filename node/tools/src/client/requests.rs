//! Functions that build requests for the client commands.

pub use quorate_node::client::requests::{below, only, put, when};

use quorate_web::proto::{
    etcdserverpb::{
        Compare, RangeRequest, TxnResponse,
        compare::{CompareTarget, TargetUnion},
        response_op::Response,
    },
    mvccpb::KeyValue,
};

pub fn every_key() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

pub fn is_missing(key: &str) -> Compare {
    Compare {
        target: CompareTarget::Version.into(),
        key: key.to_owned().into(),
        target_union: Some(TargetUnion::Version(0)),
        ..Compare::default()
    }
}

/// The key that was read because a comparison failed.
pub fn existing_key(answer: TxnResponse) -> Option<KeyValue> {
    answer.responses.into_iter().find_map(|response| match response.response {
        Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
        _ => None,
    })
}
