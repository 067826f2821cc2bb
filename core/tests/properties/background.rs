//! Eviction, compaction and cleaning keep their limits, and lose no row that a client can still read.

use crate::properties::parts::{all_keys, effects, machine_on, machine_with, put};
use proptest::{collection::vec, prelude::*};
use quorate_core::command::{Command, Compact, Op, Range};
use quorate_core::kv::mvcc::{Cleaning, CleaningLimits, Meter, Part, at_once};
use quorate_core::machine::{Machine, MachineEffect, MachineInput, MachineLimits};
use quorate_core::types::{Revision, RevisionId};
use quorate_testkit::MemoryStore;

const VALUE_BYTES: usize = 200;
/// More than the size of any row.
const ROW_BYTES: u64 = 240;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_cache_of_stored_rows_keeps_its_limit(limits in limits(), keys in keys()) {
        let mut host = Host::new(limits);
        for key in keys {
            host.put(&[key]);
            prop_assert!(host.machine.view().cached_bytes() <= limits.cached_bytes as u64);
        }
    }

    #[test]
    fn a_compaction_does_not_change_a_begun_range(limits in limits(), early in keys(), late in keys()) {
        let mut host = Host::new(limits);
        host.put(&early);
        let state = host.machine.view();
        let range = Range { range: all_keys(), ..Range::default() };
        let begin = || at_once(state.read(&Op::Range(range.clone()), Meter::new(u64::MAX, 0))).unwrap();
        let expected = state.complete(begin()).unwrap();
        let begun = begin();
        host.put(&late);
        host.compact();
        prop_assert_eq!(host.machine.view().complete(begun), Ok(expected));
    }

    /// Otherwise, the index would list versions whose rows are gone, until the background work has caught up.
    #[test]
    fn a_start_repeats_the_last_compaction(limits in limits(), keys in keys()) {
        let mut host = Host::new(MachineLimits { checkpoint_bytes: 1 << 20, ..limits });
        host.put(&keys);
        host.compact();
        prop_assert_eq!(machine_on(&host.store, limits).compaction_finished(), host.machine.revision());
    }

    #[test]
    fn a_cleaning_keeps_live_rows_and_limits_garbage(
        limits in limits(),
        keys in keys(),
        rows_per_part in 1..8_usize,
    ) {
        let mut host = Host::new(limits);
        host.put(&keys);
        let row = |main| RevisionId { main, sub: 0 };
        let rows: Vec<_> = (2..=host.machine.revision().0).map(Revision).map(row).collect();
        let parts: Vec<_> = rows.chunks(rows_per_part).map(part).collect();
        host.compact();
        let kvs = host.machine.view().range(&Range { range: all_keys(), ..Range::default() }).unwrap().kvs;

        let mut remaining = rows;
        for rewrite in host.cleaning.expect("a cleaning follows a compaction").plan(&parts, 0) {
            let replaced = parts[rewrite.parts.start].first..=parts[rewrite.parts.end - 1].last;
            remaining.retain(|row| !replaced.contains(row) || rewrite.kept.contains(row));
        }
        prop_assert!(kvs.iter().all(|kv| remaining.contains(&row(kv.mod_revision()))));
        let all_bytes = remaining.len() as u64 * ROW_BYTES;
        let garbage = all_bytes - kvs.len() as u64 * ROW_BYTES;
        let CleaningLimits { garbage_bytes, garbage_percent, .. } = limits.cleaning;
        prop_assert!(garbage <= garbage_bytes.max(all_bytes * garbage_percent / 100));
    }
}

/// More puts than keys, so that there is garbage.
fn keys() -> impl Strategy<Value = Vec<u8>> {
    vec(0..40_u8, 41..100)
}

prop_compose! {
    fn limits()(
        checkpoint_bytes in 0..3_000_u64,
        cached_bytes in 0..3_000_usize,
        garbage_bytes in 0..14_000_u64,
        garbage_percent in 0..60_u64,
        part_bytes in 0..3_000_u64,
    ) -> MachineLimits {
        let cleaning = CleaningLimits { garbage_bytes, garbage_percent, part_bytes };
        MachineLimits { checkpoint_bytes, cached_bytes, cleaning, slice_leaves: 2, ..Default::default() }
    }
}

fn part(ids: &[RevisionId]) -> Part {
    let rows = ids.len() as u64;
    Part { first: ids[0], last: ids[ids.len() - 1], rows, bytes: rows * ROW_BYTES }
}

/// Stores and syncs each batch at once, and finishes all background work after each command.
struct Host {
    machine: Machine<MemoryStore>,
    store: MemoryStore,
    cleaning: Option<Cleaning>,
}

impl Host {
    fn new(limits: MachineLimits) -> Self {
        Self { machine: machine_with(limits), store: MemoryStore::default(), cleaning: None }
    }

    fn put(&mut self, keys: &[u8]) {
        keys.iter().for_each(|key| self.run(&put(*key, vec![b'.'; VALUE_BYTES])));
    }

    fn compact(&mut self) {
        self.run(&Command::Compact(Compact { revision: self.machine.revision(), physical: false }));
    }

    fn run(&mut self, command: &Command) {
        let mut out = effects(&mut self.machine, command);
        while !out.is_empty() || self.machine.has_background_work() {
            for effect in std::mem::take(&mut out) {
                match effect {
                    MachineEffect::Persist { number, batch, .. } => {
                        self.store.write(&batch);
                        self.machine.step(MachineInput::Persisted(number, self.store.clone()), &mut out);
                        self.machine.step(MachineInput::Synced(number), &mut out);
                    }
                    MachineEffect::Clean(cleaning) => self.cleaning = Some(cleaning),
                    _ => {}
                }
            }
            self.machine.step(MachineInput::BackgroundWork, &mut out);
            self.machine.flush(&mut out);
        }
    }
}
