//! Saves what is intact in a state store whose values are damaged. The index knows each needed row with its
//! length and checksum.

use super::opening::open_store;
use super::tables::Tables;
use super::{Machine, MachineInput, MachineSettings, View};
use crate::command::{BumpRevision, DeleteRange};
use crate::kv::mvcc::allowance::Allowance;
use crate::kv::mvcc::row::Row;
use crate::kv::mvcc::store::Store;
use crate::storage::{ReadFailed, StateReader};
use crate::types::entry::Entry;
use crate::types::{KeyRange, RevisionId};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use core::ops::RangeInclusive;

/// Tells the needed rows of a damaged file from garbage and from damaged rows.
#[derive(Debug)]
pub struct Rescue<R: StateReader>(Store<R>);

impl<R: StateReader> Rescue<R> {
    /// Reads the index, but no value.
    ///
    /// # Errors
    /// The index is damaged, or cannot be read.
    pub fn open(reader: R) -> Result<Self, ReadFailed> {
        let tables = Tables::load(&reader)?;
        Ok(Self(open_store(reader, &tables, &Allowance::unlimited())?.0))
    }

    /// The needed rows with these ids, in order, each with its usual length. Visits the whole index.
    #[must_use]
    pub fn needed(&self, ids: &RangeInclusive<RevisionId>) -> Vec<(RevisionId, usize)> {
        let versions = self.0.index.records().flat_map(|record| record.versions());
        let mut needed: Vec<_> = versions
            .filter(|version| version.has_row() && ids.contains(&version.id))
            .map(|version| (version.id, Row::len_of(&version)))
            .collect();
        needed.sort_unstable();
        needed
    }

    /// Whether these bytes are the needed row `id`.
    #[must_use]
    pub fn is_intact(&self, id: RevisionId, row: Bytes) -> bool {
        Row::parse(row).is_some_and(|row| self.0.is_intact(id, row))
    }
}

impl<R: StateReader> Machine<R> {
    /// The state of a store that lacks rows, after as many of `entries` as can be applied. Keys without a readable
    /// value are deleted, and returned in order. The history is compacted, so that no watcher misses a delete.
    ///
    /// # Errors
    /// The index is damaged, or a read fails for another reason than damage.
    pub fn salvage(
        settings: MachineSettings,
        reader: R,
        entries: &[Entry],
    ) -> Result<(Arc<View<R>>, Vec<Bytes>), ReadFailed> {
        let mut machine = Self::open_unchecked(settings.clone(), reader.clone(), &Allowance::unlimited())?;
        machine.step(MachineInput::Apply(entries.into()), &mut Vec::new());
        if machine.failed {
            // The entry that needs a lost value has left the state half changed.
            let applied = entries.partition_point(|entry| entry.id.index <= machine.applied().index);
            drop(machine);
            machine = Self::open_unchecked(settings, reader, &Allowance::unlimited())?;
            machine.step(MachineInput::Apply(entries[..applied].into()), &mut Vec::new());
        }
        let store = &machine.applier.store;
        let mut lost = Vec::new();
        for (record, version) in store.index.records().filter_map(|record| Some((record, record.live()?))) {
            match store.row(record, &version) {
                Ok(_) => {}
                Err(ReadFailed::Damaged(_)) => lost.push(Bytes::copy_from_slice(&record.key())),
                Err(failed) => return Err(failed),
            }
        }
        let delete = |key: &Bytes| DeleteRange {
            range: KeyRange { key: key.clone(), end: Bytes::new() },
            prev_kv: false,
        };
        let applier = &mut machine.applier;
        applier
            .write(false, |writer| {
                lost.iter().try_for_each(|key| writer.delete_range(&delete(key)).map(drop))
            })
            .expect("a delete without previous values reads no row");
        applier.bump_revision(BumpRevision { revisions: 1 }).expect("the new revision is not compacted");
        Ok((Arc::new(machine.snapshot()), lost))
    }
}
