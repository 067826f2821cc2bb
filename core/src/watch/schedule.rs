//! Decides which watcher group reads history next.

use super::stream::GroupId;
use alloc::collections::{BTreeMap, btree_map::Entry};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Group {
    Synced,
    Unsynced(GroupId),
}

/// Rotates between three choices. The first is the synced group. The second is the group furthest behind. It
/// absorbs all groups that it passes, so every group is served within a few reads of the whole history,
/// however many groups there are. The third is the group that has waited longest, so that a group that lacks
/// only a few events need not wait for a read of the whole history. If the first or second choice has no
/// group, the third is used instead.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    queue: BTreeMap<u64, Group>,
    positions: BTreeMap<Group, u64>,
    next_position: u64,
    choice: Choice,
}

#[derive(Clone, Copy, Debug, Default)]
enum Choice {
    #[default]
    Synced,
    Hindmost,
    Oldest,
}

impl Schedule {
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub fn contains(&self, group: Group) -> bool {
        self.positions.contains_key(&group)
    }

    /// Adds a group at the end unless it is scheduled.
    pub fn add(&mut self, group: Group) {
        if let Entry::Vacant(position) = self.positions.entry(group) {
            position.insert(self.next_position);
            self.queue.insert(self.next_position, group);
            self.next_position += 1;
        }
    }

    pub fn remove(&mut self, group: Group) {
        if let Some(position) = self.positions.remove(&group) {
            self.queue.remove(&position);
        }
    }

    /// Removes and returns the next group. `hindmost` is the group furthest behind, which must be scheduled.
    pub fn next(&mut self, hindmost: Option<GroupId>) -> Option<Group> {
        let first = *self.queue.first_key_value()?.1;
        let (next, chosen) = match self.choice {
            Choice::Synced => (Choice::Hindmost, Some(Group::Synced).filter(|group| self.contains(*group))),
            Choice::Hindmost => (Choice::Oldest, hindmost.map(Group::Unsynced)),
            Choice::Oldest => (Choice::Synced, None),
        };
        self.choice = next;
        let group = chosen.unwrap_or(first);
        self.remove(group);
        Some(group)
    }
}
