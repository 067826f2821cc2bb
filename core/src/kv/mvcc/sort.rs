//! Sorts a range by another target than the key. It is a merge sort, which goes in slices and has only a few
//! values in memory. Keys with equal targets stay in key order.

use super::EncodedKeyValue;
use super::meter::{KEY_WORK_BYTES, Meter, ROW_WORK_BYTES};
use super::read::{Selection, limit, walked_keys_max, without_value};
use super::store::{KeyBounds, Store};
use crate::command::{Range, SortOrder, SortTarget};
use crate::storage::{ReadFailed, StateReader};
use crate::types::RevisionId;
use alloc::vec::Vec;
use core::cmp::Ordering;

/// Memory of the keys and values that are sorted at once.
const RUN_BYTES: u64 = 512 << 10;
/// Memory of a key in a run, or in the input and the output of a merge.
const KEY_BYTES: u64 = 2 * size_of::<Ranked>() as u64;
/// Runs that wait for a merge: one for each binary digit of the number of runs.
const WAITING_RUNS_MAX: u64 = 16;

/// A key in a sorted range.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ranked {
    id: RevisionId,
    /// The sort target; 0 if that is the value.
    number: i64,
    /// Its size in the reply.
    pub field_bytes: u64,
}

/// A key with its value, if that is the sort target.
type Loaded = (Ranked, Vec<u8>);

impl Ranked {
    async fn row<R: StateReader>(
        &self,
        store: &Store<R>,
        meter: &mut Meter,
    ) -> Result<EncodedKeyValue, ReadFailed> {
        let kv = store.row_of(self.id)?;
        meter.spend(ROW_WORK_BYTES + kv.0.len() as u64).await;
        Ok(kv)
    }

    /// The key-value for the reply.
    pub async fn fetch<R: StateReader>(
        &self,
        of: &Selection<'_, R>,
        meter: &mut Meter,
    ) -> Result<EncodedKeyValue, ReadFailed> {
        let kv = self.row(of.store, meter).await?;
        Ok(if of.request.keys_only { without_value(of.request, kv.fields()).encode() } else { kv })
    }

    async fn load<R: StateReader>(
        self,
        of: &Selection<'_, R>,
        meter: &mut Meter,
    ) -> Result<Loaded, ReadFailed> {
        if of.request.sort_target != SortTarget::Value {
            return Ok((self, Vec::new()));
        }
        Ok((self, self.row(of.store, meter).await?.fields().value.to_vec()))
    }
}

/// About the most memory that [`ranked`] needs. Takes logarithmic time.
pub(crate) fn memory_bytes<R: StateReader>(store: &Store<R>, request: &Range) -> u64 {
    if request.sort_target == SortTarget::Key || request.count_only {
        return 0;
    }
    let kept_bytes = (limit(request) as u64).saturating_mul(WAITING_RUNS_MAX * KEY_BYTES);
    let all_bytes = store.measure(&KeyBounds::of(&request.range)).entries * KEY_BYTES;
    let value_bytes = if request.sort_target == SortTarget::Value { 4 * RUN_BYTES } else { 0 };
    all_bytes.min(kept_bytes.saturating_add(RUN_BYTES)) + value_bytes
}

/// The keys within the limit, and one more, in the order of the request.
pub(super) async fn ranked<R: StateReader>(
    of: &Selection<'_, R>,
    meter: &mut Meter,
) -> Result<Vec<Ranked>, ReadFailed> {
    let mut keys = of.walk();
    let mut left = walked_keys_max(of.request);
    let mut waiting = Vec::<Vec<Ranked>>::new();
    let mut runs = 0_u64;
    loop {
        let mut run = Vec::new();
        let mut bytes = 0;
        while bytes < knob!(RUN_BYTES, 4 * KEY_BYTES)
            && left > 0
            && let Some(key) = keys.next()
        {
            meter.spend(KEY_WORK_BYTES).await;
            let Some(key @ (_, version)) = key else { continue };
            let number = match of.request.sort_target {
                SortTarget::Version => version.number,
                SortTarget::Create => version.create.0,
                SortTarget::Mod => version.id.main.0,
                SortTarget::Key | SortTarget::Value => 0,
            };
            let key =
                Ranked { id: version.id, number, field_bytes: of.field_bytes(&key) }.load(of, meter).await?;
            bytes += KEY_BYTES + key.1.len() as u64;
            left -= 1;
            run.push(key);
        }
        run.sort_by(|a, b| compare(of.request, a, b));
        let mut sorted: Vec<_> = run.iter().map(|(key, _)| *key).take(kept(of.request)).collect();
        drop(run);
        runs += 1;
        let is_last = bytes < knob!(RUN_BYTES, 4 * KEY_BYTES);
        for _ in 0..if is_last { waiting.len() } else { runs.trailing_zeros() as usize } {
            sorted = merge(of, [&waiting.pop().expect("a run of the same size"), &sorted], meter).await?;
        }
        if is_last {
            return Ok(sorted);
        }
        waiting.push(sorted);
    }
}

fn kept(request: &Range) -> usize {
    limit(request).saturating_add(1)
}

fn compare(request: &Range, a: &Loaded, b: &Loaded) -> Ordering {
    let order = (a.0.number, &a.1).cmp(&(b.0.number, &b.1));
    if request.sort_order == SortOrder::Descend { order.reverse() } else { order }
}

async fn merge<R: StateReader>(
    of: &Selection<'_, R>,
    mut runs: [&[Ranked]; 2],
    meter: &mut Meter,
) -> Result<Vec<Ranked>, ReadFailed> {
    let length = kept(of.request).min(runs[0].len() + runs[1].len());
    let mut merged = Vec::with_capacity(length);
    let mut heads = [None, None];
    while merged.len() < length {
        meter.spend(KEY_WORK_BYTES).await;
        for (head, run) in heads.iter_mut().zip(&mut runs) {
            if head.is_none()
                && let Some(key) = run.split_off_first()
            {
                *head = Some(key.load(of, meter).await?);
            }
        }
        let is_second = match &heads {
            [Some(first), Some(second)] => compare(of.request, first, second).is_gt(),
            [first, _] => first.is_none(),
        };
        merged.push(heads[usize::from(is_second)].take().expect("a key is left").0);
    }
    Ok(merged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::mvcc::{at_once, read::range};
    use crate::storage::compression::Value;
    use crate::testkit::MemoryStore;
    use crate::types::{KeyRange, LeaseId, Revision};
    use alloc::format;

    #[test]
    fn a_sort_of_many_runs_is_stable_and_keeps_its_limit() {
        const KEYS: u32 = 45_000;
        let mut store = Store::new(MemoryStore::default());
        for change in 0..KEYS + 9_000 {
            let id = RevisionId { main: Revision(2 + i64::from(change / 7)), sub: change % 7 };
            let key = format!("k{}", change * 389 % KEYS);
            let value = (change % 1_000).to_be_bytes();
            store.put(id, key.as_bytes(), Value::Plain(&value), LeaseId(0));
        }
        let all = Range { range: KeyRange { key: "k".into(), end: "l".into() }, ..Range::default() };
        let read =
            |request: &Range| at_once(range(&store, request, &mut Meter::new(9_000, u64::MAX))).unwrap();
        for (sort_target, sort_order, sign) in [
            (SortTarget::Version, SortOrder::Ascend, 1),
            (SortTarget::Mod, SortOrder::Descend, -1),
            (SortTarget::Value, SortOrder::Descend, -1),
        ] {
            let mut expected = read(&all).kvs;
            expected.sort_by_cached_key(|kv| {
                sign * match sort_target {
                    SortTarget::Version => kv.fields().version,
                    SortTarget::Mod => kv.fields().modified.0,
                    _ => u32::from_be_bytes(kv.fields().value.try_into().unwrap()).into(),
                }
            });
            for limit in [1, 10_000, KEYS - 1, KEYS] {
                let reply = read(&Range { limit: limit.into(), sort_target, sort_order, ..all.clone() });
                assert!(reply.kvs == expected[..limit as usize], "{sort_target:?} with limit {limit}");
                assert_eq!(reply.more, limit < KEYS);
            }
        }
    }
}
