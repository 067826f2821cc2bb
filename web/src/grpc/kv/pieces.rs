//! Large range responses, which are encoded in pieces while the transport sends them, and never as one
//! buffer.

use crate::{
    api_error::ApiError, grpc::responses::Responses, limits::permit::WithPermit,
    proto::encoded::RangeResponse,
};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use prost::Message as _;
use std::vec;

/// A piece that has reached this size receives no further key-value.
const PIECE_BYTES: usize = 64 << 10;
/// Approximate size of the tag and length of a key-value.
const KEY_VALUE_OVERHEAD_BYTES: usize = 4;

/// Encodes a small response at once, and a large one in pieces.
pub(super) fn range_responses(
    WithPermit { response, permit }: WithPermit<RangeResponse>,
) -> Result<Responses, ApiError> {
    if !permit.is_counted() {
        return Responses::one(&response, permit);
    }
    let bytes = response.encoded_len() as u64;
    let (head, pieces) = Pieces::of(response);
    Responses::in_pieces(bytes, &head, stream::iter(pieces).map(Ok).boxed(), permit)
}

/// The encoded fields of a response after its header.
#[derive(Debug)]
struct Pieces {
    kvs: vec::IntoIter<Bytes>,
    /// The fields after the key-values.
    tail: Option<RangeResponse>,
}

impl Pieces {
    /// Also returns the fields before the key-values.
    fn of(RangeResponse { header, kvs, more, count }: RangeResponse) -> (RangeResponse, Self) {
        let tail = Some(RangeResponse { more, count, ..RangeResponse::default() });
        (RangeResponse { header, ..RangeResponse::default() }, Self { kvs: kvs.into_iter(), tail })
    }
}

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let (mut kvs, mut size) = (Vec::new(), 0);
        while size < PIECE_BYTES
            && let Some(kv) = self.kvs.next()
        {
            // Empty key-values take some bytes, too; otherwise a million of them would be one piece.
            size += kv.len() + KEY_VALUE_OVERHEAD_BYTES;
            kvs.push(kv);
        }
        let part = if kvs.is_empty() {
            self.tail.take()?
        } else {
            RangeResponse { kvs, ..RangeResponse::default() }
        };
        Some(part.encode_to_vec().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::etcdserverpb::ResponseHeader;

    #[test]
    fn pieces_add_up_to_the_message() {
        let header = Some(ResponseHeader { cluster_id: 1, member_id: 2, revision: 3, raft_term: 4 });
        for (keys, value) in [
            (0, 0),
            (1, 0),
            (1, 3 * PIECE_BYTES),
            (300, 1_000),
            (20_000, 7),
            (5, PIECE_BYTES),
            (4, PIECE_BYTES - 1),
        ] {
            let kvs = (0..keys).map(|n: usize| Bytes::from(vec![n.to_le_bytes()[0]; value])).collect();
            let response =
                RangeResponse { header, kvs, more: keys == 1, count: i64::try_from(keys).expect("small") };
            let (head, pieces) = Pieces::of(response.clone());
            let pieces: Vec<Bytes> = pieces.collect();
            let joined = [head.encode_to_vec(), pieces.concat()].concat();
            assert!(joined == response.encode_to_vec(), "{keys} keys of {value} bytes");
            assert!(
                pieces.iter().all(|piece| piece.len() <= 2 * PIECE_BYTES + value),
                "{keys} keys of {value} bytes"
            );
        }
    }
}
