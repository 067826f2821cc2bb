//! Every revision can be restored from a snapshot and the changes around it.

use crate::machine::backup::{File, destination, everything, save};
use crate::machine::member::{Member, delete, limits, put, settings};
use crate::seeds::seeds;
use bytes::Bytes;
use quorate_core::command::{Command, Compact, LeaseGrant, LeaseRevoke, Op, Put, Txn};
use quorate_core::kv::mvcc::{EncodedKeyValue, EventKind};
use quorate_core::machine::Machine;
use quorate_core::types::{LeaseId, Revision, WallMs};
use quorate_etcd::{Base, Database, EtcdState, Importer, bases_for, change_row};
use quorate_testkit::MemoryStore;
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};
use std::collections::BTreeMap;

const OPERATIONS: u64 = 1_000;
const RESTORES: usize = 200;
const KEYS: u64 = 20;
const LEASES: u64 = 5;

/// A member's history, recorded while it happened.
#[derive(Default)]
struct Recorded {
    /// All keys at each revision.
    states: BTreeMap<Revision, Vec<EncodedKeyValue>>,
    changes: Vec<(Revision, (Bytes, Bytes))>,
    snapshots: Vec<File>,
    bases: Vec<Base>,
}

impl Recorded {
    fn record(&mut self, member: &Member) {
        let view = member.machine.view();
        let newest = self.states.last_key_value().map_or(Revision(1), |(revision, _)| *revision);
        for event in view.events(newest, usize::MAX, usize::MAX).expect("readable events") {
            let kv = event.kv.clone().into_plain().and_then(|kv| kv.decode()).expect("a valid key-value");
            self.changes.push((event.id.main, change_row(event.id, &kv, event.kind == EventKind::Delete)));
        }
        let kvs = view.range(&everything(Revision(0))).expect("readable").kvs;
        self.states.insert(view.revision(), kvs);
    }

    fn save(&mut self, member: &Member) {
        let view = member.machine.view();
        self.snapshots.push(save(&view, 1 << 20));
        self.bases.push(Base {
            revision: view.revision(),
            compact_revision: view.compact_revision(),
            time: WallMs(0),
            ..Base::default()
        });
    }

    fn restore(&self, target: Revision) -> Machine<MemoryStore> {
        let base = bases_for(&self.bases, target, None).pop().expect("a snapshot for every revision");
        let database = Database::open(&self.snapshots[base]).expect("a valid file");
        let mut state = EtcdState::read(&database).expect("a valid state");
        let mut store = MemoryStore::default();
        let mut write = |batch| {
            store.write(&batch);
            Ok(())
        };
        let to = destination();
        let mut importer = Importer::begin(&state, &to, target);
        importer.take_all(&database, &mut write).expect("valid rows");
        for (_, (key, value)) in
            self.changes.iter().filter(|(revision, _)| *revision > self.bases[base].revision)
        {
            importer.take(key, value, &mut write).expect("a valid row");
        }
        for lease in importer.new_leases() {
            state.grant(lease, 60);
        }
        let imported = importer.finish(&state, &to, &mut write).expect("a store in memory");
        assert_eq!((imported.revision, imported.orphans), (target, 0));
        Machine::open(settings(limits(10)), store).expect("a complete state")
    }
}

fn operation(chance: &mut ChaCha8Rng, revision: Revision) -> Command {
    let mut below = |bound: u64| chance.next_u64() % bound;
    let key = format!("k{}", below(KEYS));
    let lease = LeaseId(below(LEASES).cast_signed());
    let value = format!("{}", below(1_000));
    match below(20) {
        0..10 => Command::Put(Put { lease, ..put(&key, &value) }),
        10..13 => Command::DeleteRange(delete(&key)),
        13..16 => {
            let puts = (0..=below(4)).map(|n| Op::Put(put(&format!("t{n}"), &value)));
            let ops = puts.chain([Op::DeleteRange(delete(&key))]).collect();
            Command::Txn(Txn { success: ops, ..Txn::default() })
        }
        16 => Command::LeaseRevoke(LeaseRevoke { lease }),
        17 | 18 => Command::LeaseGrant(LeaseGrant { lease: LeaseId(lease.0 + 1), ttl_s: 60 }),
        _ => Command::Compact(Compact { revision: Revision(revision.0 - 5), physical: false }),
    }
}

#[test]
fn random_revisions_are_restored_exactly() {
    let mut chance = ChaCha8Rng::seed_from_u64(seeds(1).start);
    let mut member = Member::new(10);
    let mut recorded = Recorded::default();
    recorded.save(&member);
    for number in 0..OPERATIONS {
        // Some operations are rejected, for example because a lease does not exist.
        let _ = member.apply(&operation(&mut chance, member.machine.view().revision()));
        recorded.record(&member);
        if number % 97 == 0 {
            recorded.save(&member);
        }
    }
    let revisions: Vec<_> = recorded.states.keys().copied().collect();
    assert!(revisions.len() > RESTORES, "only {} revisions", revisions.len());
    for _ in 0..RESTORES {
        let target = revisions[chance.next_u64() as usize % revisions.len()];
        let restored = recorded.restore(target).view();
        assert_eq!(restored.revision(), target);
        let kvs = restored.range(&everything(Revision(0))).expect("readable").kvs;
        assert_eq!(kvs, recorded.states[&target], "at revision {target}");
    }
}
