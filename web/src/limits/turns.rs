//! Runs long work on other threads than the workers, one slice in each turn.

use super::{Limits, connection::Connection, pool::Pool, spawned};
use crate::runtime::spawn_blocking;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, Wake, Waker},
};
use tokio::sync::Notify;

/// A slice of bulk work takes this many turns. A processor has two, so bulk work gets half of the processors.
const BULK_TURNS: usize = 4;

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl Limits {
    /// Whether long work uses less than half of its turns.
    pub fn has_idle_turns(&self) -> bool {
        self.accounts[Pool::Turns as usize].held.load(Relaxed) < self.capacity(Pool::Turns) / 2
    }

    /// Each poll of `work` is a slice. Those from the number `first_bulk` on are bulk work. If the
    /// caller leaves, the work is dropped after its current slice, and only then returns the memory that it owns.
    pub fn in_turns<T: Send + 'static>(
        self: Arc<Self>,
        connection: Option<Connection>,
        first_bulk: u64,
        mut work: futures::future::BoxFuture<'static, T>,
    ) -> impl Future<Output = T> + Send {
        spawned(Box::pin(async move {
            let woken = Arc::new(Woken(Notify::new()));
            let mut number = 0;
            loop {
                let turns = if number < first_bulk { 1 } else { BULK_TURNS };
                let turn = self.claim(Pool::Turns, connection.as_ref()).wait_for(turns).await;
                let waker = Waker::from(Arc::clone(&woken));
                let slice = spawn_blocking(move || {
                    let _turn = turn;
                    (work.as_mut().poll(&mut Context::from_waker(&waker)), work)
                });
                match slice.await {
                    (Poll::Ready(result), _) => return result,
                    (Poll::Pending, rest) => (work, number) = (rest, number + 1),
                }
                woken.0.notified().await;
            }
        }))
    }
}
