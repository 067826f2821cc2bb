//! Flips bits in memory, where no checksum covers them. For tests and the simulator.

use super::index::{KeyRecord, Version};
use super::revision_id::after;
use super::row::Row;
use super::store::Store;
use crate::storage::StateReader;

impl<R: StateReader> Store<R> {
    /// Changes the version number of a key in the index. Returns `false` if the key does not exist.
    pub fn rot_index(&mut self, key: &[u8]) -> bool {
        let Some(version) = self.index.get(key).and_then(KeyRecord::live) else { return false };
        self.index.remove_versions(key, version.id..after(version.id));
        self.index.push(key, |_| (Version { number: version.number ^ (1 << 32), ..version }, true))
    }

    /// Flips the last bit of a key's newest row, which belongs to the value unless the key has a lease.
    /// Returns `false` if the row is not in memory.
    pub fn rot_value(&mut self, key: &[u8]) -> bool {
        let Some(id) = self.index.get(key).and_then(KeyRecord::live).map(|version| version.id) else {
            return false;
        };
        let flip = |row: &mut Row| {
            let mut stored = row.clone().into_stored().to_vec();
            if let Some(last) = stored.last_mut() {
                *last ^= 1;
            }
            if let Some(flipped) = Row::parse(stored.into()) {
                *row = flipped;
            }
        };
        self.cached.update(&id, flip).is_some()
    }
}
