//! Counts changes to the tree, for metrics.

use super::event::Action;
use super::request::{Change, Condition};

const ACTIONS: usize = Action::Expire as usize + 1;

/// Changes since this process started, by requested action.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    done: [u64; ACTIONS],
    failed: [u64; ACTIONS],
}

impl Counts {
    /// Successful changes. Each expired node counts as one.
    #[must_use]
    pub const fn done(&self, action: Action) -> u64 {
        self.done[action as usize]
    }

    /// Rejected requests, except those that lacked permission.
    #[must_use]
    pub const fn failed(&self, action: Action) -> u64 {
        self.failed[action as usize]
    }

    /// Adds a request that changed that many nodes, or `None` for a rejected one.
    pub(super) fn add(&mut self, change: &Change, changes: Option<u64>) {
        let action = match change {
            Change::Write(write) => match write.condition {
                Condition::Set => Action::Set,
                Condition::Create | Condition::CreateInOrder => Action::Create,
                Condition::Update => Action::Update,
                Condition::CompareAndSwap(_) => Action::CompareAndSwap,
            },
            Change::Delete(delete) if delete.compare.is_some() => Action::CompareAndDelete,
            Change::Delete(_) => Action::Delete,
            Change::Expire => Action::Expire,
        };
        match changes {
            Some(changes) => self.done[action as usize] += changes,
            None => self.failed[action as usize] += 1,
        }
    }
}
