//! Functions that build requests.

use quorate_web::proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request as Op,
};

/// All keys that begin with a prefix.
pub fn below(prefix: &str) -> RangeRequest {
    RangeRequest {
        key: prefix.to_owned().into(),
        range_end: prefix_end(prefix.as_bytes()).into(),
        ..RangeRequest::default()
    }
}

/// A linearizable read of one key.
pub fn only(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() }
}

/// The first key after all keys with this prefix.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    quorate_client::Keys::prefix(prefix).bounds("").1.into()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_prefix_is_its_successor() {
        assert_eq!(prefix_end(b"a/"), b"a0");
        assert_eq!(prefix_end(b""), [0]);
    }
}
