//! An operator moves or replaces the directories of a member by mistake.

use crate::engine::world::World;
use crate::faults::memory_rot::MemoryRotState;
use crate::faults::schedule::Directory;
use crate::member::store::SimStore;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct DirectoryFaults {
    /// The state of each member at its last start.
    earlier: BTreeMap<usize, SimStore>,
}

impl DirectoryFaults {
    pub fn on_start(&mut self, world: &World, member: usize) {
        self.earlier.insert(member, world.members[member].store.copied());
    }

    /// An operator moves a directory of a stopped member away or replaces it.
    pub fn mislay(
        &mut self,
        world: &mut World,
        memory_rot: &MemoryRotState,
        member: usize,
        directory: Directory,
    ) {
        let other = &world.members[(member + 1) % world.schedule.members];
        let other = (!other.state_lost && !other.store.has_rot()).then(|| other.store.copied());
        let host = &mut world.members[member];
        // The copy could bring back a diverged state.
        if host.process.is_some() || host.lost || host.wiped || host.mislaid.is_any() || memory_rot.any {
            return;
        }
        let state = match directory {
            // Without a state, nothing shows that the member ever ran.
            // [`crate::faults::schedule::Fault::Wipe`] covers that case.
            Directory::Log if host.store.is_empty() => return,
            Directory::Log => {
                let garbage = host.disk.garbage;
                host.mislaid.log = Some(std::mem::take(&mut host.disk));
                host.disk.garbage = garbage;
                return;
            }
            Directory::BadLogCopy => {
                host.mislaid.log = Some(host.disk.clone());
                return host.disk.cut_or_swap(host.disk_rng.stream(), host.proven.0);
            }
            Directory::State => SimStore::default(),
            Directory::EarlierState => self.earlier.remove(&member).unwrap_or_default(),
            Directory::OtherState => other.unwrap_or_default(),
        };
        host.mislaid.state = Some(std::mem::replace(&mut host.store, state));
    }
}
