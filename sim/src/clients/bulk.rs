//! Requests for thousands of keys, which make the index deep and then shrink it. The keys sort before the
//! shared ones, so other ranges and watches stay small, and the history stays cheap to check.

use crate::engine::randomness::Rng;
use quorate_checker::history::{DeleteRange, Key, Keys, OpId, Put, Range, Request, Txn};

/// Below etcd's limit for the operations of a txn.
const PUTS_MAX: u64 = 120;
const RETURNED_KEYS_MAX: u64 = 60;

/// A request for some of `count` keys. Puts attach their keys to `lease`.
pub fn request(op: OpId, count: u64, lease: i64, rng: &mut Rng) -> Request {
    let first = rng.below(count);
    let keys = Keys { key: key(first), end: Some(key(first + rng.long_tail(1, count))) };
    match rng.below(10) {
        0 => Request::DeleteRange(DeleteRange { keys, prev_kv: rng.permille(300) }),
        1..=4 => {
            let limit = rng.between(1, RETURNED_KEYS_MAX).cast_signed();
            Request::Range(Range { keys, limit, count_only: rng.permille(200), ..Range::default() })
        }
        _ => {
            let stride = *rng.pick(&[1, 1, 2, 7]);
            let put = |at: u64| {
                let (key, value) = (key(first + at * stride), format!("{op}.{at}").into_bytes());
                Request::Put(Put { key, value, lease, ..Put::default() })
            };
            Request::Txn(Txn { success: (0..rng.between(30, PUTS_MAX)).map(put).collect(), ..Txn::default() })
        }
    }
}

fn key(number: u64) -> Key {
    format!("b/{:04}/{:02}", number / 100, number % 100).into_bytes()
}
