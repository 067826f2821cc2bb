//! Generates random programs. They use few keys, so that requests interact, and occasionally invalid or
//! unusual values.

mod users;

pub use users::{PASSWORDS, ROOT};

use super::request::{Caller, Request, START, Step};
use bytes::Bytes;
use harness::random::Random;
use quorate_web::proto::etcdserverpb::{compare::TargetUnion, *};

/// Number of requests in a program.
pub const STEPS: usize = 50;
/// Value of `--max-txn-ops` on both servers: low, so that programs exceed it.
pub const TXN_OPS_MAX: u64 = 8;
/// Value of `--max-request-bytes` on both servers.
pub const REQUEST_BYTES_MAX: usize = 200_000;

/// At most 12 keys: etcd sorts that few in a stable order, so that a limit cuts equal elements the same way.
const KEYS: [&[u8]; 10] = [b"a", b"b", b"c", b"d", b"e", b"ab", b"a\0", b"\0", b"\xff", b"\xff\xff"];
const RANGE_ENDS: [&[u8]; 8] = [b"\0", b"b", b"d", b"f", b"\xff", b"\0\0", b"a", b"a\0\0"];
/// Lease IDs that programs use.
pub const LEASES: [i64; 6] = [7, 8, 9, -5, i64::MIN, i64::MAX];
const ODD_NUMBERS: [i64; 8] = [-1, 1, i64::MIN, i64::MAX, i64::MAX - 1, -START, 1 << 32, START];
/// Frequency of unknown enum values in compares and permissions (one in this number). The servers respond
/// differently to them, see docs/reference/differences.md.
const UNKNOWN: u64 = 5_000;
/// Maximum nesting depth of transactions.
const DEPTH: u64 = 4;
/// Number of watch streams in a program.
const STREAMS: u64 = 2;

/// Generates the same program for the same seed and number.
pub fn program(seed: u64, number: u64, has_users: bool) -> Vec<Step> {
    let mut random = Random::new(seed, number);
    let has_large_values = random.one_in(200);
    let mut draw = Draw { random, writes: 0, has_large_values, has_users };
    if !has_users {
        return (0..STEPS).map(|_| draw.step()).collect();
    }
    let mut steps = draw.create_users();
    steps.resize_with(STEPS, || draw.user_step());
    steps
}

struct Draw {
    random: Random,
    /// Number of requests so far that may have created a revision.
    writes: u64,
    /// Values large enough that a few fill one watch response.
    has_large_values: bool,
    has_users: bool,
}

impl Draw {
    fn small(&mut self, bound: u64) -> i64 {
        i64::try_from(self.random.below(bound)).expect("a small bound")
    }

    fn step(&mut self) -> Step {
        Step { request: self.request(), json: self.random.one_in(6), caller: Caller::Anonymous }
    }

    fn request(&mut self) -> Request {
        let request = match self.random.below(100) {
            0..22 => Request::Range(self.range()),
            22..25 => {
                let mut range = self.range();
                // Difference: "`RangeStream` with a sort target and no order".
                if range.sort_order == 0 {
                    range.sort_target = 0;
                }
                Request::RangeStream(range)
            }
            25..50 => Request::Put(self.put()),
            50..57 => Request::DeleteRange(self.delete_range()),
            57..80 => Request::Txn(self.txn(DEPTH)),
            80..83 => Request::Compact(CompactionRequest {
                revision: self.revision(),
                physical: self.random.one_in(3),
            }),
            83..92 => self.lease_request(),
            92..97 => Request::Watch(self.stream(), self.watch()),
            _ => Request::CancelWatch(self.stream(), self.watch_id()),
        };
        if matches!(
            request,
            Request::Put(_) | Request::DeleteRange(_) | Request::Txn(_) | Request::LeaseRevoke(_)
        ) {
            self.writes += 1;
        }
        request
    }

    fn key(&mut self) -> Bytes {
        if self.random.one_in(60) { Bytes::new() } else { Bytes::from_static(self.random.of(&KEYS)) }
    }

    fn range_end(&mut self) -> Bytes {
        if self.random.one_in(2) { Bytes::new() } else { Bytes::from_static(self.random.of(&RANGE_ENDS)) }
    }

    /// A key and a range end. Programs with users contain no inverted ranges, because etcd's response then
    /// depends on how their permissions overlap (see docs/reference/differences.md).
    fn keys(&mut self) -> (Bytes, Bytes) {
        let (key, end) = (self.key(), self.range_end());
        let is_turned = end <= key && end != b"\0"[..];
        if self.has_users && is_turned { (key, Bytes::new()) } else { (key, end) }
    }

    /// A revision near those that the program has created.
    fn revision(&mut self) -> i64 {
        match self.random.below(20) {
            0 => self.random.of(&ODD_NUMBERS),
            1 | 2 => 0,
            _ => START - 1 + self.small(self.writes * 2 / 3 + 3),
        }
    }

    fn number(&mut self) -> i64 {
        if self.random.one_in(10) { self.random.of(&ODD_NUMBERS) } else { self.small(4) }
    }

    /// A value of an enum with `names` variants, and occasionally an unknown one.
    fn name(&mut self, names: u64, odd_one_in: u64) -> i32 {
        if self.random.one_in(odd_one_in) {
            self.random.of(&[-1, 99, i32::MAX, i32::MIN])
        } else {
            i32::try_from(self.random.below(names)).expect("a few")
        }
    }

    fn range(&mut self) -> RangeRequest {
        let (key, range_end) = self.keys();
        let mut request = RangeRequest { key, range_end, ..RangeRequest::default() };
        if self.random.one_in(3) {
            request.revision = self.revision();
        }
        if self.random.one_in(3) {
            request.limit = self.number();
        }
        if self.random.one_in(3) {
            request.sort_order = self.name(3, 60);
        }
        if self.random.one_in(3) {
            request.sort_target = self.name(5, 60);
        }
        for filter in [
            &mut request.min_mod_revision,
            &mut request.max_mod_revision,
            &mut request.min_create_revision,
            &mut request.max_create_revision,
        ] {
            if self.random.one_in(12) {
                *filter = self.revision();
            }
        }
        request.serializable = self.random.one_in(5);
        request.keys_only = self.random.one_in(6);
        request.count_only = self.random.one_in(10);
        request
    }

    fn value(&mut self) -> Bytes {
        if self.has_large_values && self.random.one_in(3) {
            // The last size exceeds the limit of a server for any message.
            let most = REQUEST_BYTES_MAX;
            return vec![b'v'; self.random.of(&[most - 5_000, most - 5_000, most - 5_000, most, 4 * most])]
                .into();
        }
        if self.random.one_in(20) { Bytes::new() } else { Bytes::from(format!("v{}", self.random.below(20))) }
    }

    fn put(&mut self) -> PutRequest {
        let (ignore_value, ignore_lease) = (self.random.one_in(10), self.random.one_in(10));
        PutRequest {
            key: self.key(),
            value: if ignore_value && !self.random.one_in(8) { Bytes::new() } else { self.value() },
            lease: if self.random.one_in(4) && (!ignore_lease || self.random.one_in(4)) {
                self.lease()
            } else {
                0
            },
            prev_kv: self.random.one_in(3),
            ignore_value,
            ignore_lease,
        }
    }

    fn delete_range(&mut self) -> DeleteRangeRequest {
        let (key, range_end) = self.keys();
        DeleteRangeRequest { key, range_end, prev_kv: self.random.one_in(2) }
    }

    fn lease(&mut self) -> i64 {
        if self.random.one_in(30) { 0 } else { self.random.of(&LEASES) }
    }

    /// Short TTLs are rare, because such leases may expire within the program.
    fn lease_request(&mut self) -> Request {
        match self.random.below(10) {
            0..5 => {
                let ttl = if self.random.one_in(40) {
                    self.random.of(&[0, -1, 1, i64::MIN])
                } else {
                    self.random.of(&[600, 100_000, 9_000_000_000, 9_000_000_001, i64::MAX])
                };
                Request::LeaseGrant(LeaseGrantRequest { ttl, id: self.lease() })
            }
            5 => Request::LeaseRevoke(LeaseRevokeRequest { id: self.lease() }),
            6 => Request::LeaseKeepAlive(LeaseKeepAliveRequest { id: self.lease() }),
            7 | 8 => Request::LeaseTimeToLive(LeaseTimeToLiveRequest {
                id: self.lease(),
                keys: !self.random.one_in(4),
            }),
            _ => Request::LeaseLeases(LeaseLeasesRequest {}),
        }
    }

    fn txn(&mut self, depth: u64) -> TxnRequest {
        let most = if self.random.one_in(12) { TXN_OPS_MAX + 2 } else { 4 };
        let [compares, success, failure] = [3, most, most].map(|most| self.random.below(most));
        let mut txn = TxnRequest {
            compare: (0..compares).map(|_| self.compare()).collect(),
            success: (0..success).map(|_| self.op(depth)).collect(),
            failure: (0..failure).map(|_| self.op(depth)).collect(),
        };
        if has_put(&txn) {
            close_deletes(&mut txn);
        }
        txn
    }

    fn op(&mut self, depth: u64) -> RequestOp {
        let request = match self.random.below(20) {
            0..6 => request_op::Request::RequestRange(self.range()),
            6..13 => request_op::Request::RequestPut(self.put()),
            13..16 => request_op::Request::RequestDeleteRange(self.delete_range()),
            16..19 if depth > 1 => request_op::Request::RequestTxn(self.txn(depth - 1)),
            19 if self.random.one_in(3) => return RequestOp { request: None },
            _ => request_op::Request::RequestPut(self.put()),
        };
        RequestOp { request: Some(request) }
    }

    fn compare(&mut self) -> Compare {
        let target = self.name(5, UNKNOWN);
        // Occasionally the value does not match the compare target.
        let union = match if self.random.one_in(20) { self.small(5) } else { target.into() } {
            0 => TargetUnion::Version(self.number()),
            1 => TargetUnion::CreateRevision(self.revision()),
            2 => TargetUnion::ModRevision(self.revision()),
            3 => TargetUnion::Value(self.value()),
            _ => TargetUnion::Lease(self.lease()),
        };
        let (key, range_end) = self.keys();
        Compare {
            result: self.name(4, UNKNOWN),
            target,
            key,
            range_end: if self.random.one_in(3) { range_end } else { Bytes::new() },
            target_union: if self.random.one_in(15) { None } else { Some(union) },
        }
    }

    fn stream(&mut self) -> usize {
        usize::try_from(self.random.below(STREAMS)).expect("a few")
    }

    /// Usually an ID that a server has chosen.
    fn watch_id(&mut self) -> i64 {
        if self.random.one_in(8) { self.random.of(&ODD_NUMBERS) } else { self.small(3) }
    }

    fn watch(&mut self) -> WatchCreateRequest {
        let (key, range_end) = self.keys();
        WatchCreateRequest {
            key,
            range_end,
            start_revision: if self.random.one_in(2) { 0 } else { self.revision() },
            progress_notify: self.random.one_in(4),
            filters: if self.random.one_in(5) {
                (0..self.random.below(3)).map(|_| self.name(2, 60)).collect()
            } else {
                Vec::new()
            },
            prev_kv: self.random.one_in(2),
            watch_id: if self.random.one_in(4) { self.watch_id() } else { 0 },
            fragment: self.random.one_in(2),
        }
    }
}

fn has_put(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
        Some(request_op::Request::RequestPut(_)) => true,
        Some(request_op::Request::RequestTxn(nested)) => has_put(nested),
        _ => false,
    })
}

/// Closes open-ended deletes. etcd does not detect that such a delete overlaps a put in the same transaction,
/// and crashes sooner or later (see docs/reference/differences.md).
fn close_deletes(txn: &mut TxnRequest) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(request_op::Request::RequestDeleteRange(delete)) if delete.range_end.as_ref() == b"\0" => {
                delete.range_end = Bytes::from_static(b"\xff\xff\xff");
            }
            Some(request_op::Request::RequestTxn(nested)) => close_deletes(nested),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_determined_by_seed_and_number() {
        assert_eq!(program(3, 5, false), program(3, 5, false));
        assert_ne!(program(3, 5, false), program(3, 6, false));
        assert_ne!(program(3, 5, false), program(4, 5, false));
    }

    #[test]
    fn every_unusual_value_occurs() {
        let text = (0..300).map(|number| format!("{:?}\n", program(1, number, false))).collect::<String>();
        for part in [
            "key: b\"\"",
            "range_end: b\"\\0\"",
            "limit: -1",
            "sort_target: 99",
            "request: None",
            "ignore_value: true",
            "target_union: None",
            "RequestTxn(",
            "CancelWatch(",
            "ttl: -1",
            "revision: 9223372036854775807",
            "lease: -5",
            "fragment: true",
            "physical: true",
            "json: true",
        ] {
            assert!(text.contains(part), "{part} never occurs");
        }
    }
}
