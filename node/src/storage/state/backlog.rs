//! The rows that wait for the persister. Once they fill their share of the memory, the member applies nothing, and
//! reads and small writes wait, too. So the writes that cause this wait earlier, and before they enter the log.

use quorate_config::memory::{MemoryBudget, UNPERSISTED};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// These rows still need their space on the disk, which the reserve must cover.
const UNPERSISTED_BYTES_MAX: usize = 64 << 20;
/// Writes of this size wait while half of the share is used. The other half is for those in the log.
const LARGE_WRITE_BYTES: u64 = 128 << 10;
/// Writes of this size wait while seven eighths are used. Smaller ones never wait.
pub(crate) const HELD_WRITE_BYTES: u64 = 1 << 10;

/// The bytes of waiting rows above which the member applies nothing.
#[must_use]
pub fn unpersisted_bytes(memory: MemoryBudget) -> usize {
    memory.of(UNPERSISTED).min(UNPERSISTED_BYTES_MAX)
}

/// Clones share their count.
#[derive(Clone, Debug)]
pub(super) struct Backlog {
    bytes: Arc<AtomicUsize>,
    bytes_max: usize,
}

impl Backlog {
    pub fn new(memory: MemoryBudget) -> Self {
        Self { bytes: Arc::default(), bytes_max: unpersisted_bytes(memory) }
    }

    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Relaxed);
    }

    pub fn remove(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Relaxed);
    }

    /// The size from which a write should wait now.
    pub fn held_write_bytes(&self) -> u64 {
        match self.bytes.load(Relaxed) {
            bytes if bytes > self.bytes_max / 8 * 7 => HELD_WRITE_BYTES,
            bytes if bytes > self.bytes_max / 2 => LARGE_WRITE_BYTES,
            _ => u64::MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_writes_wait_first_and_small_ones_never() {
        let backlog = Backlog::new(MemoryBudget::of_process(Some(256 << 20)));
        let held = [8, 1, 6, 100].map(|mib| {
            backlog.add(mib << 20);
            backlog.held_write_bytes()
        });
        assert_eq!(held, [u64::MAX, LARGE_WRITE_BYTES, HELD_WRITE_BYTES, HELD_WRITE_BYTES]);
        backlog.remove(110 << 20);
        assert_eq!(backlog.held_write_bytes(), u64::MAX);
    }
}
