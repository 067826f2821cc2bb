//! Exports the state for a snapshot, and replaces it with a received one.

use super::tables::{self, Tables};
use super::{Machine, MachineSettings};
use crate::consensus::Snapshot;
use crate::history::{Relation, compare};
use crate::kv::mvcc::allowance::Allowance;
use crate::kv::mvcc::index::Index;
use crate::storage::{Position, ReadFailed, StateReader, Table, WriteBatch, rows};
use crate::types::{Incarnation, LogId, RequestId, SnapshotId};
use alloc::sync::Arc;
use core::ops::ControlFlow;

/// The content of a state directory that a snapshot is being received into.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Receiving {
    /// The directory has no row in [`crate::storage::Table::Meta`].
    Nothing,
    /// The beginning of a snapshot. Its transfer can be resumed from here.
    Part {
        /// The snapshot that the rows belong to.
        snapshot: SnapshotId,
        /// The last row that is stored.
        after: Position,
    },
    /// Anything else, such as a complete state.
    Other,
}

/// Finds out whether an interrupted transfer can continue in this store.
///
/// # Errors
/// The store is unreadable or damaged.
pub fn receiving<R: StateReader>(reader: &R) -> Result<Receiving, ReadFailed> {
    if let Some((snapshot, after)) = tables::RECEIVING.read(reader)? {
        return Ok(Receiving::Part { snapshot, after });
    }
    Ok(if rows::is_empty(reader)? { Receiving::Nothing } else { Receiving::Other })
}

/// Adds the position in the snapshot to a batch of received rows. `None` marks the snapshot as complete.
pub(crate) fn note_receiving(reached: Option<(SnapshotId, Position)>, batch: &mut WriteBatch) {
    tables::RECEIVING.write_or_delete(reached.as_ref(), batch);
}

impl<R: StateReader> Machine<R> {
    /// See [`MachineSettings`].
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.applier.own_requests.1
    }

    /// The state store as of the last persisted batch. It lags behind the applied index.
    #[must_use]
    pub fn reader(&self) -> R {
        self.applier.store.reader.clone()
    }

    /// The index, which tells the garbage in [`Self::reader`] from the needed rows.
    pub(crate) fn index(&self) -> Index {
        self.applier.store.index.clone()
    }

    /// Describes the state in a store as a snapshot. `None` if the store is empty, as a new member's may be
    /// for a while.
    ///
    /// # Errors
    /// As [`super::stored_applied`], or the store has applied entries but lacks a configuration.
    pub fn describe(&self, reader: &R, id: SnapshotId) -> Result<Option<Snapshot>, ReadFailed> {
        let tables = Tables::load(reader)?;
        let history = tables.history();
        let Some(configuration) = tables.configuration else {
            let is_empty = tables.applied.applied == LogId::default();
            return if is_empty {
                Ok(None)
            } else {
                Err(ReadFailed::Damaged("the state store has no cluster configuration".into()))
            };
        };
        Ok(Some(Snapshot {
            id,
            last: tables.applied.applied,
            digest: tables.applied.digest.value(),
            revision: tables.applied.revision,
            compact_revision: tables.compact_revision,
            configuration,
            history,
            bytes: self.view.snapshot_bytes(),
        }))
    }

    /// Whether an offered state lacks entries of this one, although it has others.
    pub(crate) fn is_forked_from(&self, snapshot: &Snapshot) -> bool {
        compare(&self.applier.outline(), &snapshot.history) == Relation::Forked
    }

    /// Opens another store with the settings of this machine. Gives up as soon as that exceeds the allowance.
    pub(crate) fn open_another(&self, reader: R, allowance: &Allowance) -> Result<Self, ReadFailed> {
        // These rows have the leases, the users and the v2 tree, which count twice in `StateSize::memory_bytes`.
        let mut other_bytes = 0;
        reader.scan(Table::Meta, &[], &[], &mut |key, value| {
            other_bytes += (key.len() + value.len()) as u64;
            ControlFlow::Continue(())
        })?;
        allowance.take(2 * other_bytes)?;
        let (member, incarnation) = self.applier.own_requests;
        let settings = MachineSettings { member, incarnation, limits: self.limits };
        let machine = Self::open_within(settings, reader, allowance)?;
        allowance.correct(machine.view.state_size().memory_bytes)?;
        Ok(machine)
    }

    /// Whether the state has become clearly smaller than a snapshot, and no work is left that makes it smaller still.
    pub(crate) fn has_shrunk_since(&self, snapshot: &Snapshot) -> bool {
        snapshot.exceeds(self.view.snapshot_bytes()) && !self.has_background_work()
    }

    /// Takes over requests from the machine that this one replaces, if they were applied there but have no
    /// reply yet.
    pub fn inherit(&mut self, mut before: Self) {
        assert!(
            before.applied() < self.applied() || (before.is_diverged() && before.applied() == self.applied()),
            "a state through {} cannot replace one through {}",
            self.applied(),
            before.applied()
        );
        if !before.is_diverged() {
            // Responses may still need versions that the new state has lost to a compaction.
            self.earlier = core::mem::take(&mut before.earlier);
            self.earlier.add(&mut before.applier.store, self.limits.earlier_bytes);
            self.view = Arc::new(self.snapshot());
        }
        self.applier.observer = before.applier.observer;
        self.replies = before.replies;
        self.save_space(before.saves_space);
    }

    /// Requests that are applied but have no reply yet.
    pub fn unanswered(&self) -> impl Iterator<Item = RequestId> {
        self.replies.iter().map(|(request, _)| *request)
    }
}
