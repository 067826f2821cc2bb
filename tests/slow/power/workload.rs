//! A seeded sequence of writes, and a model of the keys that they leave.

use bytes::Bytes;
use harness::{prelude::*, random::Random};
use quorate_core::{kv::mvcc::KeyValue, types::Revision};
use quorate_web::proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};
use std::collections::BTreeMap;

/// The revision of the first write to a store.
pub const FIRST_REVISION: i64 = 2;
/// Each write also changes this key, so its version counts the writes.
const COUNTER: &str = "counter";
const KEYS: u64 = 16;
/// Large values fill tables, journals and segments with few syncs.
const VALUE_BYTES_MAX: u64 = 768 << 10;
/// A small value shares its sectors with other records.
const SMALL_BYTES_MAX: u64 = 1 << 10;

/// From this revision on, writes come one by one, and are just too small for a file of their own. So they fill the
/// journal of fjall, which most earlier ones bypass.
pub const JOURNALED_REVISION: i64 = 60;
const JOURNALED_BYTES: usize = 450 << 10;

/// Has one write for each revision.
#[derive(Debug)]
pub struct Workload {
    seed: u64,
    /// All values are parts of these bytes, which cannot be compressed.
    noise: Bytes,
}

impl Workload {
    pub fn new(seed: u64) -> Self {
        let mut noise = vec![0; 2 * VALUE_BYTES_MAX as usize];
        ChaCha8Rng::seed_from_u64(seed).fill_bytes(&mut noise);
        Self { seed, noise: noise.into() }
    }

    /// The request that creates this revision. A repetition has no effect.
    pub fn request(&self, revision: i64) -> TxnRequest {
        let ops = self.changes(revision).map(|(key, value)| match value {
            Some(value) => message::op(PutRequest { value, ..message::put(&key, "") }),
            None => message::op(message::delete(&key, "")),
        });
        let earlier = TargetUnion::Version(revision - FIRST_REVISION);
        TxnRequest {
            compare: vec![message::compare(COUNTER, CompareResult::Equal, earlier)],
            ..message::all(ops)
        }
    }

    /// All keys at a revision, in their order.
    pub fn keys_at(&self, newest: Revision) -> Vec<KeyValue> {
        let mut keys: BTreeMap<String, KeyValue> = BTreeMap::new();
        for revision in (FIRST_REVISION..=newest.0).map(Revision) {
            for (key, value) in self.changes(revision.0) {
                let new =
                    KeyValue { key: message::bytes(&key), create_revision: revision, ..KeyValue::default() };
                let old = keys.remove(&key).unwrap_or(new);
                if let Some(value) = value {
                    keys.insert(
                        key,
                        KeyValue { value, mod_revision: revision, version: old.version + 1, ..old },
                    );
                }
            }
        }
        keys.into_values().collect()
    }

    /// Keys with their new values. `None` deletes the key.
    fn changes(&self, revision: i64) -> [(String, Option<Bytes>); 2] {
        let mut random = Random::new(self.seed, revision.cast_unsigned());
        let bytes_max = if random.one_in(6) { SMALL_BYTES_MAX } else { VALUE_BYTES_MAX };
        let [start, length] = [VALUE_BYTES_MAX, bytes_max].map(|bound| random.below(bound) as usize);
        let is_journaled = revision >= JOURNALED_REVISION && bytes_max == VALUE_BYTES_MAX;
        let length = if is_journaled { JOURNALED_BYTES } else { length };
        let value = (!random.one_in(8)).then(|| self.noise.slice(start..start + length));
        [(format!("key{}", random.below(KEYS)), value), (COUNTER.to_owned(), Some(Bytes::new()))]
    }
}
