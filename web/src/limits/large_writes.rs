//! Keeps large writes from delaying small ones.
//!
//! All writes pass through one log, in order. So a small write waits until the disks have all large writes
//! that were proposed before it. While clients send small writes, large ones therefore wait here, and only a
//! few are proposed at once. Without small writes, large ones pass without waiting.

use super::budget::ByteBudget;
use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

/// A write above this size is large.
const LARGE_WRITE_BYTES: usize = 128 << 10;
/// Total size of the large writes that are proposed at once. A write that is even larger is proposed alone.
const LARGE_WRITES_BYTES: usize = 1 << 20;
/// Large writes wait for their turn for this long after a small write was noticed.
const SMALL_WRITE_MATTERS: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct LargeWrites {
    proposed: ByteBudget,
    /// Whether a small write has arrived since the last large one.
    has_small: AtomicBool,
    waits_until: Mutex<Option<Instant>>,
}

impl LargeWrites {
    pub fn new() -> Self {
        Self {
            proposed: ByteBudget::new(LARGE_WRITES_BYTES),
            has_small: false.into(),
            waits_until: None.into(),
        }
    }

    /// Notes a write, and returns whether it must wait for [`Self::turn`].
    pub fn must_wait(&self, bytes: usize) -> bool {
        if bytes <= LARGE_WRITE_BYTES {
            // Reading first keeps the flag in the caches of all workers.
            if !self.has_small.load(Ordering::Relaxed) {
                self.has_small.store(true, Ordering::Relaxed);
            }
            return false;
        }
        let (now, mut until) =
            (Instant::now(), self.waits_until.lock().unwrap_or_else(PoisonError::into_inner));
        if self.has_small.swap(false, Ordering::Relaxed) {
            *until = Some(now + SMALL_WRITE_MATTERS);
        }
        until.is_some_and(|until| now < until)
    }

    /// Waits until a large write may be proposed. The turn is held until the reply.
    pub async fn turn(&self, bytes: usize) -> OwnedSemaphorePermit {
        self.proposed.take(bytes as u64).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test(start_paused = true)]
    async fn large_writes_take_turns_only_beside_small_ones() {
        let (writes, large) = (LargeWrites::new(), LARGE_WRITES_BYTES / 2 + 1);
        assert!(!writes.must_wait(large));
        assert!(!writes.must_wait(LARGE_WRITE_BYTES));
        assert!(writes.must_wait(large) && writes.must_wait(large));
        let first = writes.turn(large).await;
        assert!(writes.turn(large).now_or_never().is_none());
        drop(first);
        assert!(writes.turn(large).now_or_never().is_some());
        tokio::time::advance(SMALL_WRITE_MATTERS).await;
        assert!(!writes.must_wait(large));
    }
}
