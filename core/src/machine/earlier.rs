//! The states from before compactions, for responses that are still being read.
//!
//! A response that is read in slices holds no state, only a [`Claim`]. It reads from the newest state while that
//! has its revision. So however many clients stall, a member keeps at most one old state for each compaction, and
//! it alone decides when to give one up.

use crate::kv::mvcc::Claim;
use crate::kv::mvcc::store::Store;
use crate::storage::StateReader;
use alloc::{sync::Arc, vec::Vec};
use core::time::Duration;

/// Interval of [`Earlier::sweep`] while a state is kept.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_millis(200);
/// A member that is short of disk space or memory keeps a state for this many sweeps.
pub(crate) const SHORT_SWEEPS_MAX: u32 = 10;
/// The memory of a state besides its index: cached rows, and the state store's rows that are not in files.
const STATE_BYTES: u64 = 16 << 20;

/// Oldest first. Views share the list.
#[derive(Clone, Debug)]
pub(super) struct Earlier<R: StateReader>(Arc<[(Arc<Store<R>>, u32)]>);

impl<R: StateReader> Default for Earlier<R> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<R: StateReader> Earlier<R> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Newest first.
    pub fn states(&self) -> impl Iterator<Item = &Store<R>> {
        self.0.iter().rev().map(|(store, _)| &**store)
    }

    /// Keeps a state that is about to lose versions. Older ones stay while all fit into `bytes_max`.
    pub fn add(&mut self, store: &mut Store<R>, bytes_max: u64) {
        let claimed = self.0.iter().filter(|(store, _)| store.claim.is_shared());
        let mut kept: Vec<_> = claimed.cloned().chain([(Arc::new(store.clone()), 0)]).collect();
        store.claim = Claim::default();
        let bytes = |(store, _): &(Arc<Store<R>>, u32)| store.index_bytes() + STATE_BYTES;
        while kept.len() > 1 && kept.iter().map(bytes).sum::<u64>() > bytes_max {
            kept.remove(0);
        }
        self.0 = kept.into();
    }

    /// Gives up the states that nobody claims, and during a shortage also the others. Returns whether there was one.
    pub fn sweep(&mut self, is_short: bool) -> bool {
        let kept = self.0.iter().filter_map(|(store, sweeps)| {
            let stays = store.claim.is_shared() && (!is_short || *sweeps < SHORT_SWEEPS_MAX);
            stays.then(|| (Arc::clone(store), sweeps.saturating_add(1)))
        });
        let before = self.0.len();
        self.0 = kept.collect();
        self.0.len() < before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::MemoryStore;

    #[test]
    fn a_state_stays_while_it_is_claimed_unless_room_is_short() {
        let mut store = Store::new(MemoryStore::default());
        let mut earlier = Earlier::default();
        let mut claims = Vec::new();
        for _ in 0..4 {
            claims.push(store.claim.clone());
            earlier.add(&mut store, 3 * STATE_BYTES);
        }
        assert!(!claims[0].is_shared() && earlier.states().count() == 3, "the oldest does not fit");
        claims.truncate(2);
        assert!(earlier.sweep(false) && earlier.states().count() == 1, "two have no claim");
        assert!((1..SHORT_SWEEPS_MAX).all(|_| !earlier.sweep(true)) && !earlier.sweep(false));
        assert!(earlier.sweep(true) && earlier.is_empty());
    }
}
