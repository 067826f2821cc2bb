//! Draws the requests of clients.

use crate::clients::bulk;
use crate::engine::randomness::{Purpose, Rng};
use crate::setting::mix::{Mix, WorkloadShape};
use quorate_checker::history::{
    Compare, DeleteRange, Key, KeyValue, Keys, OpId, Outcome, Put, Range, Relation, Request, Response,
    SortOrder, SortTarget, Target, Txn, Watch,
};
use std::collections::BTreeMap;

/// The number of keys that all clients share: few, so that operations collide.
pub const KEYS: u64 = 24;
/// The number of lease ids that all clients share.
const LEASES: u64 = 9;
/// Ids of long leases start here. Shared ids are lower.
pub const LONG_LEASES: i64 = 100;
/// Bounds the bytes of values near [`Mix::value_threshold`]: the larger they are, the fewer.
const PADDING_PER_1000_PUTS: usize = 400_000;

/// Facts from responses, which all clients share. Requests need them to hit boundaries.
#[derive(Debug, Default)]
pub struct Seen {
    compacted: i64,
    kvs: BTreeMap<Key, KeyValue>,
}

impl Seen {
    pub fn learn(&mut self, request: &Request, outcome: &Outcome) {
        let Outcome::Ok { response, .. } = outcome else { return };
        match (request, response) {
            (Request::Compact { revision }, _) => self.compacted = self.compacted.max(*revision),
            (Request::Range(Range { revision: 0, keys_only: false, .. }), Response::Range { kvs, .. }) => {
                self.kvs.extend(kvs.iter().map(|kv| (kv.key.clone(), kv.clone())));
            }
            _ => {}
        }
    }

    /// A revision to read or watch from, sometimes compacted or in the future. `known`: the newest revision
    /// that the client has seen.
    pub fn some_revision(&self, known: i64, rng: &mut Rng) -> i64 {
        let revision = match rng.below(10) {
            0 => known + rng.long_tail(0, 40).cast_signed(),
            1 | 2 => near(self.compacted, rng),
            _ => known - rng.long_tail(0, 200).cast_signed(),
        };
        revision.max(1)
    }
}

/// The number itself, or one of its two neighbours.
fn near(number: i64, rng: &mut Rng) -> i64 {
    number + rng.pick(&[-1, 0, 0, 1])
}

fn key_number(rng: &mut Rng) -> u64 {
    // Half of all requests go to a quarter of the keys.
    if rng.permille(500) { rng.below(KEYS / 4) } else { rng.below(KEYS) }
}

fn keys(mix: Mix, rng: &mut Rng) -> Keys {
    let number = key_number(rng);
    let end = match rng.below(6) {
        0..=2 => None,
        3 => Some(Vec::new()),
        _ => Some(mix.key_after(number, rng.below(9))),
    };
    Keys { key: mix.key(number), end }
}

/// One of a few lease ids that all clients share.
fn lease(rng: &mut Rng) -> i64 {
    rng.below(LEASES).cast_signed() - 2
}

/// A request for a lease, mostly a short one. `long`: the id of a long lease that gets no keepalives, so that
/// it expires during the run, even if the leader changes.
pub fn lease_request(long: Option<i64>, rng: &mut Rng) -> Request {
    if let Some(lease) = long.filter(|_| rng.permille(300)) {
        return Request::LeaseGrant { lease, ttl_s: rng.between(10, 40).cast_signed() };
    }
    // 0 means no lease.
    let lease = Some(lease(rng)).filter(|id| *id != 0).unwrap_or(LEASES.cast_signed());
    match rng.below(20) {
        0..=5 => Request::LeaseGrant { lease, ttl_s: rng.between(1, 6).cast_signed() },
        6 | 7 => Request::LeaseRevoke { lease },
        8..=10 => Request::LeaseTimeToLive { lease },
        _ => Request::LeaseKeepAlive { lease },
    }
}

pub fn new_watch(mix: Mix, rng: &mut Rng) -> Watch {
    Watch {
        // All keys of clients. Keys before them may be damaged in memory (`MemoryRot`), and members may
        // return anything for those.
        keys: if rng.permille(400) {
            Keys { key: b"k".to_vec(), end: Some(Vec::new()) }
        } else {
            keys(mix, rng)
        },
        start_revision: 0,
        prev_kv: rng.permille(300),
        no_put: rng.permille(100),
        no_delete: rng.permille(100),
    }
}

/// Draws one request for keys.
pub struct RequestDraw<'a> {
    op: OpId,
    /// The newest revision that the client has seen.
    known: i64,
    seen: &'a Seen,
    shape: WorkloadShape,
    rng: &'a mut Rng,
    /// Keys that the request does not write yet. etcd rejects a txn that writes a key twice.
    free: Vec<u64>,
}

impl<'a> RequestDraw<'a> {
    pub fn new(op: OpId, known: i64, seen: &'a Seen, shape: WorkloadShape, rng: &'a mut Rng) -> Self {
        Self { op, known, seen, shape, rng, free: (0..KEYS).collect() }
    }

    pub fn request(mut self) -> Request {
        if self.shape.mix.bulk_keys > 0 && self.rng.permille(60) {
            let lease = if self.rng.permille(300) { lease(self.rng) } else { 0 };
            return bulk::request(self.op, self.shape.mix.bulk_keys, lease, self.rng);
        }
        if self.shape.mix.rare_requests && self.rng.permille(30) {
            return self.rare_request();
        }
        if !self.rng.permille(self.shape.write_permille) {
            if self.rng.permille(150) {
                return Request::Txn(self.reading_txn());
            }
            return Request::Range(self.range(250));
        }
        match self.rng.below(100) {
            0..=54 => {
                let key = self.shape.mix.key(key_number(self.rng));
                Request::Put(self.put(key))
            }
            55..=64 => Request::DeleteRange(DeleteRange {
                keys: keys(self.shape.mix, self.rng),
                prev_kv: self.rng.permille(300),
            }),
            65..=97 => Request::Txn(self.txn(1)),
            _ => Request::Compact { revision: self.seen.some_revision(self.known, self.rng) },
        }
    }

    fn rare_request(&mut self) -> Request {
        let put = Put { key: self.take_key(), value: self.op.to_string().into_bytes(), ..Put::default() };
        let wrap = |success| Request::Txn(Txn { success, ..Txn::default() });
        let request = match self.rng.below(10) {
            // Members must reject these four.
            0 => Request::Put(Put { key: Key::new(), ..put }),
            1 => Request::Put(Put { ignore_value: true, ..put }),
            2 => Request::Put(Put { ignore_lease: true, lease: 1, ..put }),
            3 => wrap(vec![Request::Put(put); 2]),
            4 => return wrap(vec![Request::Range(Range { serializable: true, ..self.range(150) })]),
            _ => Request::Txn(self.txn(3)),
        };
        (0..self.rng.below(4)).fold(request, |inner, _| wrap(vec![inner]))
    }

    /// `old_permille`: how many of a thousand ranges name a revision.
    fn range(&mut self, old_permille: u64) -> Range {
        use SortOrder as Order;
        use SortTarget as By;
        let mix = self.shape.mix;
        let Self { rng, known, seen, .. } = self;
        let is_searching = rng.permille(300);
        let mut filter = || match is_searching && rng.permille(300) {
            true => (*known - rng.long_tail(0, 100).cast_signed()).max(1),
            false => 0,
        };
        Range {
            min_create_revision: filter(),
            max_create_revision: filter(),
            min_mod_revision: filter(),
            max_mod_revision: filter(),
            sort: is_searching.then(|| {
                let target = *rng.pick(&[By::Key, By::Version, By::Create, By::Mod, By::Value]);
                (target, *rng.pick(&[Order::None, Order::Ascend, Order::Descend]))
            }),
            keys: keys(mix, rng),
            revision: if rng.permille(old_permille) { seen.some_revision(*known, rng) } else { 0 },
            limit: if rng.permille(300) { rng.between(1, 4).cast_signed() } else { 0 },
            serializable: rng.permille(250),
            keys_only: rng.permille(100),
            count_only: rng.permille(100),
            ..Range::default()
        }
    }

    fn put(&mut self, key: Key) -> Put {
        let mut put = Put { key, prev_kv: self.rng.permille(300), ..Put::default() };
        put.ignore_value = self.rng.permille(60);
        if !put.ignore_value {
            // No two puts of a run have the same value.
            put.value = format!("{}.{}", self.op, self.free.len()).into_bytes();
            let threshold = self.shape.mix.value_threshold;
            if threshold > 0 && self.rng.permille((PADDING_PER_1000_PUTS / threshold).min(300) as u64) {
                let length = put.value.len().max(near(threshold as i64, self.rng) as usize);
                let alphabet = *self.rng.pick(&[1, 256]);
                put.value.resize_with(length, || self.rng.below(alphabet) as u8);
            } else if self.rng.permille(100) {
                // A long value compresses to about half of its size.
                let length = put.value.len() + self.shape.value_bytes as usize;
                let mut letters = Rng::new(length as u64, Purpose::Parameters, 0);
                put.value.extend((0..length / 2).map(|_| b'a' + letters.below(26) as u8));
                put.value.resize(length, b'.');
            }
        }
        match self.rng.below(20) {
            0..=5 => Put { lease: lease(self.rng), ..put },
            6 => Put { ignore_lease: true, ..put },
            _ => put,
        }
    }

    /// Compares with the key-value that clients have seen last, or with one of its neighbours.
    fn compare(&mut self) -> Compare {
        let (mix, rng) = (self.shape.mix, &mut *self.rng);
        let keys = if rng.permille(800) { Keys::one(mix.key(key_number(rng))) } else { keys(mix, rng) };
        let mut kv = self.seen.kvs.get(&keys.key).filter(|_| rng.permille(900)).cloned().unwrap_or_default();
        let target = match rng.below(5) {
            0 => Target::Version(near(kv.version, rng)),
            1 => Target::Create(near(kv.create_revision, rng)),
            2 => Target::Mod(near(kv.mod_revision, rng)),
            3 => Target::Lease(near(kv.lease, rng)),
            _ => {
                kv.value.resize(near(kv.value.len() as i64, rng).max(0) as usize, b'.');
                Target::Value(kv.value)
            }
        };
        let relation = *rng.pick(&[Relation::Equal, Relation::NotEqual, Relation::Greater, Relation::Less]);
        Compare { keys, relation, target }
    }

    fn txn(&mut self, depth: u32) -> Txn {
        let compare = (0..self.rng.below(3)).map(|_| self.compare()).collect();
        let mut branch = || (0..self.rng.between(0, 3)).map(|_| self.txn_op(depth)).collect();
        Txn { compare, success: branch(), failure: branch() }
    }

    /// It needs a leader unless the ranges of both branches are all serializable.
    fn reading_txn(&mut self) -> Txn {
        let compare = (0..self.rng.below(2)).map(|_| self.compare()).collect();
        let mut branch = || {
            (0..self.rng.below(3))
                .map(|_| Request::Range(Range { serializable: self.rng.permille(500), ..self.range(100) }))
                .collect()
        };
        Txn { compare, success: branch(), failure: branch() }
    }

    fn txn_op(&mut self, depth: u32) -> Request {
        match self.rng.below(10) {
            0..=4 if !self.free.is_empty() => {
                let key = self.take_key();
                Request::Put(self.put(key))
            }
            5 if !self.free.is_empty() => {
                // An interval may contain a key that the txn puts. Then the txn is invalid.
                let is_interval = self.rng.permille(300);
                let keys =
                    if is_interval { keys(self.shape.mix, self.rng) } else { Keys::one(self.take_key()) };
                Request::DeleteRange(DeleteRange { keys, prev_kv: self.rng.permille(300) })
            }
            6 if depth > 0 => Request::Txn(self.txn(depth - 1)),
            _ => Request::Range(self.range(150)),
        }
    }

    fn take_key(&mut self) -> Key {
        self.shape.mix.key(self.free.swap_remove(self.rng.below(self.free.len() as u64) as usize))
    }
}
