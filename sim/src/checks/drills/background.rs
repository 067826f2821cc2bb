//! Eviction, checkpoints, compaction and cleaning do as much work as their limits require, and no more.

use super::store::{machine_with, run};
use crate::{checks::ensure::ensure, engine::randomness::Rng};
use quorate_core::command::{Command, Compact, Op, Put, Range};
use quorate_core::kv::mvcc::{Cleaning, CleaningLimits, Meter, Part, at_once};
use quorate_core::machine::{MachineEffect, MachineInput, MachineLimits};
use quorate_core::storage::{RowOp, Table};
use quorate_core::types::{KeyRange, Revision, RevisionId};

const PUTS: u64 = 100;
/// More than the size of any row.
const ROW_BYTES: u64 = 230;

pub(super) fn drill(rng: &mut Rng) -> Result<(), String> {
    let [least, cache, garbage_bytes, part_bytes] = [3_000, 3_000, 14_000, 3_000].map(|n| rng.below(n));
    let cleaning = CleaningLimits { garbage_bytes, garbage_percent: rng.below(60), part_bytes };
    let limits = MachineLimits { checkpoint_bytes: least, cleaning, slice_leaves: 2, ..Default::default() };
    let mut machine = machine_with(MachineLimits { cached_bytes: cache as usize, ..limits });
    let (mut store, mut needed) = (quorate_testkit::MemoryStore::default(), None);
    let (mut backlog, mut checkpoint) = (0_u64, 0_u64);
    let (mut tree, mut earlier) = (vec![Vec::<u8>::new()], machine.view());
    for step in 0..=PUTS {
        let byte = (if rng.permille(150) { 120 + step } else { rng.long_tail(0, 120) }) as u8;
        let (at, count) = (tree[1..].partition_point(|leaf| leaf[0] <= byte), tree.len());
        if let Err(place) = tree[at].binary_search(&byte) {
            tree[at].insert(place, byte);
            let keys = tree[at].len();
            if keys > if count <= 8 { 8 } else { 29 } {
                let is_greatest = (at + 1, place + 1) == (count, keys);
                let right = tree[at].split_off(if is_greatest { place } else { keys / 2 });
                tree.insert(at + 1, right);
            }
        }
        earlier = if step == PUTS / 2 { machine.view() } else { earlier };
        let key = [vec![b'.'; 200], vec![byte]].concat().into();
        let compact = Command::Compact(Compact { revision: machine.revision(), physical: false });
        let command = if step < PUTS { Command::Put(Put { key, ..Put::default() }) } else { compact };
        let (mut out, mut rows) = (run(&mut machine, &[command]), Vec::<u64>::new());
        while !out.is_empty() || machine.has_background_work() {
            for effect in std::mem::take(&mut out) {
                if let MachineEffect::Persist { number, batch, .. } = effect {
                    for row in &batch.rows {
                        let RowOp::Put { table: Table::IndexLog, value, .. } = row else { continue };
                        rows.push(value.len() as u64);
                    }
                    store.write(&batch);
                    machine.step(MachineInput::Persisted(number, store.clone()), &mut out);
                    machine.step(MachineInput::Synced(number), &mut out);
                } else if let MachineEffect::Clean(newest) = effect {
                    needed = Some(newest);
                }
            }
            let most = machine.compaction_counts().deleted_versions + 16;
            machine.step(MachineInput::BackgroundWork, &mut out);
            machine.flush(&mut out);
            ensure!(machine.compaction_counts().deleted_versions <= most, "a slice removes over 16 versions");
        }
        let (cached, keys) = (machine.view().cached_bytes(), machine.view().key_count());
        ensure!(cached <= cache && cached + ROW_BYTES > cache.min(step * 200), "{cached} of {cache} cached");
        let Some((change, leaves)) = rows.split_first().filter(|_| step < PUTS) else { break };
        backlog += change;
        let is_due = backlog > (checkpoint / 2).clamp(least, 2 * least).max(checkpoint / 8);
        ensure!(is_due != leaves.is_empty(), "{leaves:?} follow {checkpoint} + {backlog} bytes: {limits:?}");
        ensure!(!is_due || leaves.len() == tree.len(), "the rows {leaves:?} store the leaves {tree:?}");
        (backlog, checkpoint) = if is_due { (0, leaves.iter().sum::<u64>()) } else { (backlog, checkpoint) };
        // After the first split, four or more keys share each copy of the prefix.
        ensure!(checkpoint < 2_000 + keys * 60 + step * 30, "an index of {keys} keys has {checkpoint} bytes");
    }
    let all = Range { range: KeyRange { key: ".".into(), end: "/".into() }, ..Range::default() };
    let begin = || at_once(earlier.read(&Op::Range(all.clone()), Meter::new(u64::MAX, 0))).expect("intact");
    ensure!(machine.view().complete(begin()) == earlier.complete(begin()), "a compaction changes a chunk");
    let kvs = machine.view().range(&all).expect("intact").kvs;
    let kvs = Vec::from_iter(kvs.iter().map(|kv| (kv.mod_revision(), 13 + kv.0.len() as u64)));
    (0..20).try_for_each(|_| check(rng, needed.clone().ok_or("no cleaning is due")?, cleaning, &kvs))
}

/// Checks the plan for random parts. `kvs` has the revision and the stored size of each needed row.
fn check(rng: &mut Rng, of: Cleaning, at: CleaningLimits, kvs: &[(Revision, u64)]) -> Result<(), String> {
    let (mut parts, mut kept, mut next, mut live) = (Vec::<Part>::new(), Vec::<u64>::new(), 2_u64, 0_u64);
    while next < PUTS + 2 {
        let rows = rng.between(1, 8).min(PUTS + 2 - next);
        let [first, last] = [next, next + rows - 1].map(|n| RevisionId { main: Revision(n as i64), sub: 0 });
        let inside = kvs.iter().filter(|kv| (first.main..=last.main).contains(&kv.0));
        let (count, bytes) = inside.fold((0_u64, 0_u64), |sum, kv| (sum.0 + 1, sum.1 + kv.1));
        parts.push(Part { first, last, rows, bytes: rows * ROW_BYTES });
        kept.push(if count < rows { bytes } else { rows * ROW_BYTES });
        (next, live) = (next + rows, live + bytes);
    }
    let (mut all, mut chosen, mut expected) = (PUTS * ROW_BYTES, Vec::<usize>::new(), Vec::new());
    let is_due = all - live >= at.garbage_bytes.max(all * at.garbage_percent / 100);
    let mut dirty = Vec::from_iter((0..parts.len()).filter(|&n| kept[n] < parts[n].bytes));
    dirty.sort_by_key(|&n| (kept[n] << 16) / parts[n].bytes);
    for n in dirty {
        let is_over = (all - kept.iter().sum::<u64>()) * 400 > all * at.garbage_percent * 3;
        if is_over || kept[n] * 4 <= parts[n].bytes {
            chosen.push(n);
            all -= parts[n].bytes - kept[n];
        }
    }
    let size = |group: &[usize]| group.iter().map(|&n| kept[n]).sum::<u64>();
    let joined = (0..parts.len()).filter(|&n| chosen.contains(&n) || parts[n].bytes < at.part_bytes / 4);
    for group in super::pack(&Vec::from_iter(joined), |group, &n| {
        let deleted: u64 = group.iter().map(|&n| parts[n].bytes).sum();
        group[0] + group.len() == n && size(group) + kept[n] <= at.part_bytes && deleted < at.part_bytes * 4
    }) {
        let is_useful = is_due && (group.len() > 1 || chosen.contains(&group[0]));
        expected.extend(is_useful.then(|| (size(&group), group[0]..group[0] + group.len())));
    }
    expected.sort_by_key(|of: &(u64, std::ops::Range<usize>)| of.0);
    let found = Vec::from_iter(of.plan(&parts, 0).into_iter().map(|of| (of.kept_bytes, of.parts)));
    ensure!(found == expected, "a cleaning rewrites {found:?} instead of {expected:?}: {at:?}");
    Ok(())
}
