//! The existing keys, as the commands of the log change them.

use bytes::Bytes;
use prost::Message as _;
use quorate_core::command::{Command, Compare, CompareResult, CompareTarget, Op, Put, Txn};
use quorate_core::types::{KeyRange, LeaseId, LogIndex, Term};
use quorate_web::proto::mvccpb::KeyValue;
use std::collections::BTreeMap;

/// The documented bytes that a put counts besides its key and its encoded value.
const PUT_BYTES: usize = 64;

#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    all: BTreeMap<Bytes, KeyValue>,
    /// The entry that has granted each lease.
    leases: BTreeMap<LeaseId, LogIndex>,
    /// The commands that have changed a key.
    changes: i64,
    /// Whether the current command has.
    has_changed: bool,
}

/// The key of each put, with the bytes that it counts as written.
type Puts = Vec<(Bytes, u64)>;

impl Keys {
    /// The number and the encoded bytes of the keys with a prefix.
    pub fn size(&self, prefix: &Bytes) -> [u64; 2] {
        let found = self.all.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(prefix));
        found.fold([0, 0], |[keys, bytes], (_, kv)| [keys + 1, bytes + kv.encoded_len() as u64])
    }

    /// The command must be valid in this state.
    pub fn apply(&mut self, command: &Command, (term, index): (Term, LogIndex)) -> Puts {
        let mut puts = Puts::new();
        match command {
            Command::Put(put) => puts.push(self.put(put)),
            Command::DeleteRange(delete) => self.delete(|kv| contains(&delete.range, &kv.key)),
            Command::Txn(txn) => {
                for op in self.taken(txn) {
                    match op {
                        Op::Put(put) => puts.push(self.put(put)),
                        Op::DeleteRange(delete) => self.delete(|kv| contains(&delete.range, &kv.key)),
                        Op::Range(_) | Op::Txn(_) => {}
                    }
                }
            }
            Command::LeaseGrant(grant) => drop(self.leases.insert(grant.lease, index)),
            Command::LeaseRevoke(revoke) => self.end(revoke.lease),
            Command::LeaseExpire(expire)
                if expire.term == term && self.leases.get(&expire.lease) == Some(&expire.granted) =>
            {
                self.end(expire.lease);
            }
            _ => {}
        }
        self.changes += i64::from(std::mem::take(&mut self.has_changed));
        puts
    }

    fn put(&mut self, put: &Put) -> (Bytes, u64) {
        // An empty store has the revision 1.
        let revision = self.changes + 2;
        let new = KeyValue { key: put.key.clone(), create_revision: revision, ..KeyValue::default() };
        let kv = self.all.entry(put.key.clone()).or_insert(new);
        kv.mod_revision = revision;
        kv.version += 1;
        if !put.ignore_lease {
            kv.lease = put.lease.0;
        }
        if !put.ignore_value {
            kv.value = put.value.clone();
        }
        let value_bytes = KeyValue { value: kv.value.clone(), ..KeyValue::default() }.encoded_len();
        self.has_changed = true;
        (put.key.clone(), (PUT_BYTES + put.key.len() + value_bytes) as u64)
    }

    fn delete(&mut self, is_deleted: impl Fn(&KeyValue) -> bool) {
        let before = self.all.len();
        self.all.retain(|_, kv| !is_deleted(kv));
        self.has_changed |= self.all.len() < before;
    }

    fn end(&mut self, lease: LeaseId) {
        self.leases.remove(&lease);
        self.delete(|kv| kv.lease == lease.0);
    }

    /// All compares see the state before the txn.
    fn taken<'a>(&self, txn: &'a Txn) -> Vec<&'a Op> {
        let holds = txn.compare.iter().all(|compare| self.holds(compare));
        let ops = if holds { &txn.success } else { &txn.failure };
        ops.iter()
            .flat_map(|op| if let Op::Txn(nested) = op { self.taken(nested) } else { vec![op] })
            .collect()
    }

    fn holds(&self, compare: &Compare) -> bool {
        let holds_for = |kv: &KeyValue| {
            let order = match &compare.target {
                CompareTarget::Version(version) => kv.version.cmp(version),
                CompareTarget::Create(revision) => kv.create_revision.cmp(&revision.0),
                CompareTarget::Mod(revision) => kv.mod_revision.cmp(&revision.0),
                CompareTarget::Lease(lease) => kv.lease.cmp(&lease.0),
                CompareTarget::Value(value) => kv.value.cmp(value),
            };
            match compare.result {
                CompareResult::Equal => order.is_eq(),
                CompareResult::NotEqual => order.is_ne(),
                CompareResult::Greater => order.is_gt(),
                CompareResult::Less => order.is_lt(),
            }
        };
        let mut found = self.all.values().filter(|kv| contains(&compare.range, &kv.key)).peekable();
        match (found.peek(), &compare.target) {
            (None, CompareTarget::Value(_)) => false,
            (None, _) => holds_for(&KeyValue::default()),
            (Some(_), _) => found.all(holds_for),
        }
    }
}

fn contains(range: &KeyRange, key: &Bytes) -> bool {
    match &range.end[..] {
        b"" => *key == range.key,
        b"\0" => *key >= range.key,
        _ => (&range.key..&range.end).contains(&key),
    }
}
