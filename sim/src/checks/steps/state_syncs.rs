//! The state half releases the log only through the sync before the newest one. Damage in the newest sync of a
//! state store looks like an unfinished write, and the member then needs these entries again.

use super::event::StateStep;
use crate::checks::ensure::ensure;
use quorate_core::member::{StateEffect, StoreDone, StoreWork, ToLogHalf};
use quorate_core::types::{BatchNumber, LogIndex};
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(super) struct StateSyncs {
    /// The last entry of each batch that no sync covers yet.
    unsynced: VecDeque<(BatchNumber, LogIndex)>,
    newest: LogIndex,
    previous: LogIndex,
    /// Until the store has switched to a snapshot, its syncs are those of the old state.
    is_switching: bool,
}

impl StateSyncs {
    pub fn on_step(&mut self, step: &StateStep) -> Result<(), String> {
        match step.stored {
            Some(StoreDone::Switched) => self.is_switching = false,
            Some(&StoreDone::Synced(synced)) if !self.is_switching => {
                self.previous = self.newest;
                while let Some((_, index)) = self.unsynced.pop_front_if(|(batch, _)| *batch <= synced) {
                    self.newest = index;
                }
            }
            _ => {}
        }
        for effect in step.effects {
            match *effect {
                StateEffect::Store(StoreWork::Persist { number, applied, .. }) => {
                    self.unsynced.push_back((number, applied.index));
                }
                StateEffect::Store(StoreWork::SwitchState { .. }) => {
                    self.unsynced.clear();
                    self.newest = step.state.applied();
                    self.previous = self.newest;
                    self.is_switching = true;
                }
                StateEffect::Log(ToLogHalf::Synced(index)) => {
                    let safe = self.previous;
                    ensure!(index <= safe, "releases entry {index}, but two syncs cover only entry {safe}");
                }
                _ => {}
            }
        }
        Ok(())
    }
}
