//! A bound on the memory that opening a state may take.

use crate::storage::ReadFailed;
use alloc::format;
use core::sync::atomic::{AtomicU64, Ordering};

/// The threads that read the parts of an index share it.
#[derive(Debug)]
pub(crate) struct Allowance {
    bytes_max: u64,
    used_bytes: AtomicU64,
}

impl Allowance {
    pub const fn new(bytes_max: u64) -> Self {
        Self { bytes_max, used_bytes: AtomicU64::new(0) }
    }

    /// For the state that a process has stored itself: without it, the process could not even delete keys.
    pub const fn unlimited() -> Self {
        Self::new(u64::MAX)
    }

    /// Counts memory that was just allocated.
    pub fn take(&self, bytes: u64) -> Result<(), ReadFailed> {
        self.used_bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.is_exceeded() {
            let bytes_max = self.bytes_max;
            return Err(ReadFailed::Rejected(format!(
                "the index needs more than {bytes_max} bytes of memory"
            )));
        }
        Ok(())
    }

    /// Replaces the sum so far by a more exact number.
    pub fn correct(&self, bytes: u64) -> Result<(), ReadFailed> {
        self.used_bytes.store(0, Ordering::Relaxed);
        self.take(bytes)
    }

    pub fn is_exceeded(&self) -> bool {
        self.used_bytes.load(Ordering::Relaxed) > self.bytes_max
    }
}
