//! Limits the concurrent operations of unauthenticated clients. At the limit, a new operation cancels the
//! oldest one, so it never waits for a slow client.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};
use tokio::sync::oneshot;

/// A bounded number of concurrent operations. A new operation cancels the oldest if no slot is free: honest
/// clients need a slot for milliseconds, so the oldest is most likely a client that sends nothing.
#[derive(Debug)]
pub struct Slots {
    size: usize,
    occupied: Mutex<Occupied>,
}

#[derive(Debug, Default)]
struct Occupied {
    /// By age. An operation is cancelled when its sender is dropped. Invariant: at most `size`.
    operations: BTreeMap<u64, oneshot::Sender<()>>,
    next_number: u64,
}

/// Frees its slot when it is dropped.
struct Slot<'a> {
    slots: &'a Slots,
    number: u64,
}

impl Slots {
    #[must_use]
    pub fn new(size: usize) -> Self {
        Self { size, occupied: Mutex::default() }
    }

    /// The result of the operation, or `None` if a newer operation has cancelled it.
    pub async fn run<T>(&self, operation: impl Future<Output = T>) -> Option<T> {
        let (_slot, cancelled) = self.occupy();
        tokio::select! {
            biased;
            outcome = operation => Some(outcome),
            _ = cancelled => None,
        }
    }

    /// Call it after spawning a task that calls [`Self::run`], on a runtime with one thread. A cancelled operation
    /// closes its connection only when its task runs, so a burst of accepts would exceed the limit.
    pub async fn settle() {
        // The first turn starts the new task, and the second one ends the task that it has cancelled.
        for _ in 0..2 {
            tokio::task::yield_now().await;
        }
    }

    fn occupy(&self) -> (Slot<'_>, oneshot::Receiver<()>) {
        let (cancel, cancelled) = oneshot::channel();
        let mut occupied = self.lock();
        let number = occupied.next_number;
        occupied.next_number += 1;
        if occupied.operations.len() >= self.size {
            occupied.operations.pop_first();
        }
        occupied.operations.insert(number, cancel);
        (Slot { slots: self, number }, cancelled)
    }

    fn lock(&self) -> MutexGuard<'_, Occupied> {
        self.occupied.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.slots.lock().operations.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::poll;
    use std::future::{pending, ready};
    use std::sync::Arc;

    #[tokio::test]
    async fn a_new_operation_cancels_the_oldest_if_no_slot_is_free() {
        let slots = Slots::new(2);
        let mut first = Box::pin(slots.run(pending::<()>()));
        let mut second = Box::pin(slots.run(pending::<()>()));
        assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());
        assert_eq!(slots.run(ready(3)).await, Some(3));
        assert_eq!(first.await, None);
        // The third operation has ended, so the fourth cancels nothing.
        assert_eq!(slots.run(ready(4)).await, Some(4));
        assert!(poll!(&mut second).is_pending());
    }

    #[tokio::test]
    async fn a_burst_of_tasks_never_holds_more_connections_than_there_are_slots() {
        let (slots, connection) = (Arc::new(Slots::new(2)), Arc::new(()));
        for _ in 0..10 {
            let (slots, held) = (Arc::clone(&slots), Arc::clone(&connection));
            tokio::spawn(async move { (slots.run(pending::<()>()).await, drop(held)) });
            Slots::settle().await;
            assert!(Arc::strong_count(&connection) <= 1 + 2);
        }
    }
}
