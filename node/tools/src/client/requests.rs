//! Functions that build requests for the client commands.

pub use quorate_node::client::requests::{below, only, put, when};

use quorate_web::proto::{
    etcdserverpb::{
        Compare, DeleteRangeRequest, RangeRequest, TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request as Op,
        response_op::Response,
    },
    mvccpb::KeyValue,
};

pub fn every_key() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

pub fn delete(key: &str) -> Op {
    Op::RequestDeleteRange(DeleteRangeRequest { key: key.to_owned().into(), ..DeleteRangeRequest::default() })
}

pub fn is_missing(key: &str) -> Compare {
    compare(key, CompareTarget::Version, TargetUnion::Version(0))
}

pub fn exists(key: &str) -> Compare {
    Compare { result: CompareResult::Greater.into(), ..is_missing(key) }
}

pub fn has_lease(key: &str, lease: i64) -> Compare {
    compare(key, CompareTarget::Lease, TargetUnion::Lease(lease))
}

pub fn is_of_revision(key: &str, revision: i64) -> Compare {
    compare(key, CompareTarget::Mod, TargetUnion::ModRevision(revision))
}

fn compare(key: &str, target: CompareTarget, value: TargetUnion) -> Compare {
    Compare {
        target: target.into(),
        key: key.to_owned().into(),
        target_union: Some(value),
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
