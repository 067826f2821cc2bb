//! A budget of bytes for the messages of other members.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A bound in bytes, counted in KiB so that it fits a semaphore. A share larger than the budget takes all of
/// it.
#[derive(Debug)]
pub struct ByteBudget {
    free: Arc<Semaphore>,
    total: u32,
}

impl ByteBudget {
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let total = u32::try_from(bytes >> 10).unwrap_or(u32::MAX).clamp(1, u32::MAX >> 3);
        Self { free: Arc::new(Semaphore::new(total as usize)), total }
    }

    fn share(&self, bytes: u64) -> u32 {
        u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).min(self.total)
    }

    /// Waits for a share and takes it until it is dropped. A share larger than the budget waits until nobody
    /// else holds any.
    pub async fn take(&self, bytes: u64) -> OwnedSemaphorePermit {
        Arc::clone(&self.free)
            .acquire_many_owned(self.share(bytes))
            .await
            .expect("the budget is never closed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn a_share_larger_than_the_budget_waits_until_it_is_alone() {
        let budget = ByteBudget::new(8 << 10);
        let small = budget.take(1 << 10).now_or_never().expect("fits");
        assert!(budget.take(8 << 10).now_or_never().is_none(), "would hold more than the budget");
        drop(small);
        let huge = budget.take(1 << 40).now_or_never().expect("alone");
        assert!(budget.take(1).now_or_never().is_none());
        drop(huge);
        assert!(budget.take(1).now_or_never().is_some());
    }
}
