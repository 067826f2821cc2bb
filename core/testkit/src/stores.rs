//! Executes the work that a state half has for its state store.

use crate::MemoryStore;
use quorate_core::member::{StoreDone, StoreWork};
use quorate_core::types::BatchNumber;

/// The state stores of one member. Their work never fails.
#[derive(Debug, Default)]
pub struct Stores {
    /// The store in use.
    pub current: MemoryStore,
    /// A snapshot that is being received.
    pub received: MemoryStore,
    /// The newest batch in `current`.
    persisted: BatchNumber,
}

impl Stores {
    /// The stores that an earlier incarnation has left.
    pub fn new(current: MemoryStore, received: MemoryStore) -> Self {
        Self { current, received, persisted: BatchNumber::default() }
    }

    /// Returns the report for the state half, if the work needs one.
    pub fn execute(&mut self, work: StoreWork) -> Option<StoreDone<MemoryStore>> {
        Some(match work {
            StoreWork::Persist { number, batch, .. } => {
                self.current.write(&batch);
                self.persisted = number;
                StoreDone::Persisted { number, reader: self.current.clone() }
            }
            StoreWork::Sync => StoreDone::Synced(self.persisted),
            StoreWork::Clean(cleaning) => {
                self.current.clean(cleaning);
                StoreDone::Cleaned { reader: self.current.clone() }
            }
            StoreWork::BeginState { anew, .. } => {
                if anew {
                    self.received = MemoryStore::default();
                }
                StoreDone::StateBegun { reader: self.received.clone() }
            }
            StoreWork::StoreRows { batch, .. } => {
                self.received.write(&batch);
                StoreDone::StateStored { reader: self.received.clone() }
            }
            StoreWork::SyncState { .. } => StoreDone::StateStored { reader: self.received.clone() },
            StoreWork::SwitchState { .. } => {
                self.current = core::mem::take(&mut self.received);
                self.persisted = BatchNumber::default();
                StoreDone::Switched
            }
            StoreWork::DropState { .. } => {
                self.received = MemoryStore::default();
                return None;
            }
        })
    }
}
