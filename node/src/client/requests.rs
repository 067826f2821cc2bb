//! Functions that build requests for the client commands.

use quorate_web::proto::{
    etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request as Op,
        response_op::Response,
    },
    mvccpb::KeyValue,
};

pub fn every_key() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

/// All keys that begin with a prefix.
pub fn below(prefix: &str) -> RangeRequest {
    RangeRequest { key: prefix.to_owned().into(), range_end: end(prefix).into(), ..RangeRequest::default() }
}

pub fn only(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() }
}

fn end(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

/// `lease`: 0 for none.
pub fn put(key: &str, value: impl Into<Vec<u8>>, lease: i64) -> Op {
    Op::RequestPut(PutRequest {
        key: key.to_owned().into(),
        value: value.into().into(),
        lease,
        ..PutRequest::default()
    })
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

/// `otherwise`: the range to read if a comparison fails.
pub fn when(
    compare: Vec<Compare>,
    then: impl IntoIterator<Item = Op>,
    otherwise: Option<RangeRequest>,
) -> TxnRequest {
    let op = |request| RequestOp { request: Some(request) };
    let failure = otherwise.map(|range| op(Op::RequestRange(range))).into_iter().collect();
    TxnRequest { compare, success: then.into_iter().map(op).collect(), failure }
}

/// The key that was read because a comparison failed.
pub fn existing_key(answer: TxnResponse) -> Option<KeyValue> {
    answer.responses.into_iter().find_map(|response| match response.response {
        Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_prefix_is_its_successor() {
        assert_eq!(end("a/"), b"a0");
        assert_eq!(end(""), [0]);
    }
}
