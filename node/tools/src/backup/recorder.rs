//! Turns changes and samples into the objects of one run, without I/O.

use super::{
    cluster::Unversioned,
    name::Segment,
    store::{Body, Tip},
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use quorate_config::bucket_limits::PIECE_BYTES;
use quorate_core::{
    cluster::backup::Trail,
    history::Outline,
    storage::codec,
    types::{Revision, WallMs},
};
use quorate_etcd::{Base, Confirmation, HistoryRecord, Sample};
use std::{
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::Arc,
};
use xxhash_rust::xxh3::Xxh3;

/// After this many confirmations without a change, a cluster counts as idle.
const IDLE_AFTER: u32 = 60;
/// The longest time that one object of an idle cluster covers. The verdict calls a backup late after twice this time.
pub const IDLE_SPAN_MS: u64 = 15_000;
/// Confirmations come once a second, so each object of an idle cluster gets one more than the previous one.
const IDLE_GROWTH_MS: u64 = 500;

#[derive(Debug, Default)]
pub(super) struct Recorder {
    pub run: u64,
    pub last: Revision,
    pub tip: Tip,
    /// It never goes back, even if the clock does, because times are names.
    time: WallMs,
    open: Option<Batch>,
    /// In the order in which they must be stored.
    closed: VecDeque<Arc<Batch>>,
    pub unsent_bytes: usize,
    /// Bytes of records since the last snapshot.
    pub bytes: u64,
    /// The last sample, and the content after it.
    sampled: Base,
    pub known: Unversioned,
    /// Whether the next sample may depend on the last one.
    pub has_chain: bool,
    /// The number of confirmations since the last change or sample.
    unchanged: u32,
    /// The time that the last closed batch covers.
    span_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Batch {
    pub segment: Segment,
    pub body: Body,
    bytes: usize,
    /// Once the batch is stored, everything up to this time is saved.
    pub current: Option<WallMs>,
}

impl Recorder {
    /// Continues after a revision and a time.
    pub fn new(last: Revision, time: WallMs, tip: Tip) -> Self {
        Self { run: super::random(), last, tip, time: WallMs(time.0 + 1), ..Self::default() }
    }

    /// A time that no other snapshot or sample of this run has.
    pub fn stamp(&mut self, now: WallMs) -> WallMs {
        self.time = now.max(WallMs(self.time.0 + 1));
        self.time
    }

    /// Notes the history that a linearizable read has found. `asked` is the [`Self::time_at`] of its start.
    pub fn note_history(&mut self, history: Option<&Outline>, asked: WallMs, now: WallMs) {
        let stamps = [asked.0, self.time_at(now).0];
        self.tip.trail = history.map(|history| Trail::extend(self.tip.trail, history, stamps));
    }

    /// The time for a comparison with other runs. It is after all that this one has found in the place.
    pub fn time_at(&self, now: WallMs) -> WallMs {
        self.time.max(now)
    }

    pub fn record(&mut self, revision: Revision, rows: Vec<(Bytes, Bytes)>, now: WallMs) -> Result<()> {
        ensure!(revision == self.last.next(), "revision {revision} follows revision {}", self.last);
        let change = (revision, digest(&rows));
        let bytes = self.push(HistoryRecord::Changes { revision, time: self.time.max(now), rows }, now).bytes;
        self.last = revision;
        self.unchanged = 0;
        self.tip.change = Some(change);
        if bytes >= PIECE_BYTES {
            self.close();
        }
        Ok(())
    }

    /// Notes that everything up to a moment is recorded.
    pub fn confirm(&mut self, moment: Confirmation, now: WallMs) {
        self.tip.confirmed = moment;
        self.unchanged = self.unchanged.saturating_add(1);
        self.push(HistoryRecord::Current(moment), now).current = Some(moment.time);
    }

    fn push(&mut self, record: HistoryRecord, now: WallMs) -> &mut Batch {
        self.time = self.time.max(now);
        let bytes = self.count(&record);
        let batch = self.open.get_or_insert_with(|| Batch {
            segment: Segment {
                run: self.run,
                from: self.time,
                after: self.last.0.unsigned_abs(),
                ..Segment::default()
            },
            body: Body { follows: self.tip.change, ..Body::default() },
            ..Batch::default()
        });
        batch.body.records.push(record);
        batch.bytes += bytes;
        batch
    }

    fn count(&mut self, record: &HistoryRecord) -> usize {
        let bytes = codec::measured(record);
        self.unsent_bytes += bytes;
        self.bytes += bytes as u64;
        bytes
    }

    /// Records the difference from the last sample. `at` was read after the content.
    pub fn sample(&mut self, found: Unversioned, at: Confirmation) {
        let has_chain = std::mem::replace(&mut self.has_chain, true);
        let known = std::mem::take(&mut self.known);
        let known = if has_chain { known } else { Unversioned::default() };
        let leases = difference(&known.leases, &found.leases);
        let mut v2_rows = Vec::new();
        let mut unversioned = self.sampled.unversioned;
        if !Rc::ptr_eq(&known.v2_rows, &found.v2_rows) {
            v2_rows = difference(&known.v2_rows, &found.v2_rows);
            unversioned = hash_rows(found.v2_rows.iter());
        }
        let status = found.status;
        let has_new_quotas = found.quota_revision != known.quota_revision;
        let users =
            (!has_chain || found.status != known.status || has_new_quotas).then(|| found.users.clone());
        self.known = found;
        if users.is_none() && leases.is_empty() && v2_rows.is_empty() {
            return;
        }
        self.unchanged = 0;
        let previous = if has_chain { self.sampled.time } else { WallMs(0) };
        let time = self.stamp(at.time);
        let revision = at.revision;
        let previous_until = self.tip.confirmed;
        self.sampled = Base { revision, time, status, unversioned, previous_until, ..Base::default() };
        let record = HistoryRecord::Sample(Sample { result: self.sampled, previous, users, leases, v2_rows });
        let run = self.run;
        let after = previous.0;
        let bytes = self.count(&record);
        let segment = Segment {
            has_samples: true,
            run,
            from: time,
            until: time,
            after,
            last: time.0,
            sampled: WallMs(0),
        };
        let body = Body { records: vec![record], ..Body::default() };
        self.closed.push_back(Arc::new(Batch { segment, body, bytes, current: None }));
    }

    /// The next sample is whole, so that older ones can be deleted with the previous snapshot.
    pub fn add_snapshot(&mut self, base: &Base) {
        self.has_chain = false;
        self.bytes = 0;
        self.tip.confirmed =
            self.tip.confirmed.max(Confirmation { time: base.time, revision: base.revision });
    }

    pub const fn is_idle(&self) -> bool {
        self.unchanged >= IDLE_AFTER
    }

    /// Whether the open batch may collect more confirmations, which saves requests. The batches grow slowly, so that a
    /// restore can tell from the last name how long a running backup may be silent.
    pub fn may_wait(&self, now: WallMs) -> bool {
        let age_ms = self.open.as_ref().and_then(|batch| now.0.checked_sub(batch.segment.from.0));
        self.is_idle()
            && self.closed.is_empty()
            && age_ms.is_some_and(|age_ms| age_ms < IDLE_SPAN_MS)
            && self
                .open
                .as_ref()
                .is_some_and(|batch| self.time.0 - batch.segment.from.0 < self.span_ms + IDLE_GROWTH_MS)
    }

    /// Ends the open batch, and returns the number of batches to store.
    pub fn close(&mut self) -> usize {
        if let Some(mut batch) = self.open.take() {
            let until = self.time;
            let last = self.last.0.unsigned_abs();
            let sampled = self.sampled.time;
            batch.segment = Segment { until, last, sampled, ..batch.segment };
            batch.body.tip = self.tip;
            self.span_ms = until.0 - batch.segment.from.0;
            self.closed.push_back(Arc::new(batch));
            self.time.0 += 1;
        }
        self.closed.len()
    }

    /// It stays until [`Self::stored`], so that a retry writes the same object.
    pub fn oldest(&self) -> Option<Arc<Batch>> {
        self.closed.front().cloned()
    }

    pub fn stored(&mut self) {
        self.unsent_bytes -= self.closed.pop_front().map_or(0, |batch| batch.bytes);
    }
}

pub fn hash_rows<'a>(rows: impl Iterator<Item = (&'a Bytes, &'a Bytes)>) -> u64 {
    let mut hash = Xxh3::new();
    for bytes in rows.flat_map(|(key, value)| [key, value]) {
        hash.update(&(bytes.len() as u64).to_le_bytes());
        hash.update(bytes);
    }
    hash.digest()
}

/// Identifies the changes of one revision.
pub fn digest(rows: &[(Bytes, Bytes)]) -> u64 {
    hash_rows(rows.iter().map(|(key, value)| (key, value)))
}

fn difference<K: Ord + Clone, V: PartialEq + Clone>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
) -> Vec<(K, Option<V>)> {
    let deleted = old.keys().filter(|key| !new.contains_key(key)).map(|key| (key.clone(), None));
    let changed = new.iter().filter(|(key, value)| old.get(key) != Some(value));
    deleted.chain(changed.map(|(key, value)| (key.clone(), Some(value.clone())))).collect()
}
