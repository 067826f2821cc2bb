//! The file beside a snapshot with the later changes of leases and v2 keys.

use super::{ChangeReader, ChangeWriter, History, SAMPLES};
use anyhow::Result;
use bytes::Bytes;
use quorate_core::types::{LeaseId, WallMs};
use quorate_etcd::{Base, Confirmation, EtcdState, HistoryRecord, Sample};
use std::collections::BTreeMap;

/// In place of [`Base::status`], which is a hash.
const UNKNOWN_STATUS: u64 = u64::MAX;

/// The leases and the v2 tree of a cluster.
#[derive(Debug, Default)]
pub struct Unversioned {
    /// TTLs in seconds.
    pub leases: BTreeMap<LeaseId, i64>,
    /// 0 if the tree is unknown, because the cluster is etcd.
    pub v2_index: u64,
    pub v2_rows: BTreeMap<Bytes, Bytes>,
}

/// Appends samples to the file of one snapshot.
#[derive(Debug)]
pub struct SampleWriter {
    pub file: ChangeWriter,
    /// The snapshot with all samples, and its description.
    state: EtcdState,
    result: Base,
    /// The index of the v2 tree at the last comparison; `None` before the first.
    v2_index: Option<u64>,
}

impl SampleWriter {
    /// Continues after the last complete sample of a snapshot with this state.
    ///
    /// # Errors
    /// The file is damaged, or the disk fails.
    pub fn open(history: &History, base: &Base, mut state: EtcdState) -> Result<Self> {
        let mut result = *base;
        let reader = history.samples(base, |sample| {
            result = sample.result;
            state.apply(sample);
        })?;
        Ok(Self { file: reader.into_writer()?, state, result, v2_index: None })
    }

    /// Adds a sample if the cluster has changed. `status` and `previous_until` are as in [`Base`].
    pub fn compare(
        &mut self,
        found: &Unversioned,
        at: Confirmation,
        status: u64,
        previous_until: Confirmation,
    ) {
        let known_index = self.v2_index.replace(found.v2_index);
        let leases = difference(&self.state.leases(), &found.leases);
        let mut v2_rows = Vec::new();
        if found.v2_index > 0 && known_index != Some(found.v2_index) {
            v2_rows = difference(&self.state.v2_rows, &found.v2_rows);
            self.state.v2_rows.clone_from(&found.v2_rows);
            self.result.unversioned = self.state.unversioned_hash();
        }
        // The first sample is always written: the previous snapshot may have samples that are newer than this one.
        if leases.is_empty() && v2_rows.is_empty() && status == self.result.status && known_index.is_some() {
            return;
        }
        self.state.replace_leases(found.leases.clone());
        self.push(at, Sample { result: Base { status, previous_until, ..self.result }, leases, v2_rows });
    }

    /// Notes that the users are unknown from now on, because the cluster rejects the backup.
    pub fn lock_out(&mut self, at: Confirmation, previous_until: Confirmation) {
        if self.result.status != UNKNOWN_STATUS {
            let result = Base { status: UNKNOWN_STATUS, previous_until, ..self.result };
            self.push(at, Sample { result, leases: Vec::new(), v2_rows: Vec::new() });
        }
    }

    fn push(&mut self, at: Confirmation, sample: Sample) {
        // The time is the name of a restore point, so it must be unique even if the clock goes back.
        let time = at.time.max(WallMs(self.result.time.0 + 1));
        let revision = at.revision.max(self.result.revision);
        self.result = Base { time, revision, ..sample.result };
        self.file.push(&HistoryRecord::Sample(Sample { result: self.result, ..sample }));
    }
}

fn difference<K: Ord + Clone, V: PartialEq + Clone>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
) -> Vec<(K, Option<V>)> {
    let deleted = old.keys().filter(|key| !new.contains_key(key)).map(|key| (key.clone(), None));
    let changed = new.iter().filter(|(key, value)| old.get(key) != Some(value));
    deleted.chain(changed.map(|(key, value)| (key.clone(), Some(value.clone())))).collect()
}

impl History {
    /// Visits the samples of a snapshot in order, and returns the reader at their end.
    ///
    /// # Errors
    /// The file is missing or damaged. The samples before the damage were visited.
    pub fn samples(&self, base: &Base, mut visit: impl FnMut(Sample)) -> Result<ChangeReader> {
        let mut reader = self.reader(&self.snapshot(base).with_extension(SAMPLES))?;
        while let Some(HistoryRecord::Sample(sample)) = reader.read()? {
            visit(sample);
        }
        Ok(reader)
    }
}
