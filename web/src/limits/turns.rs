//! Runs long work on other threads than the workers, one slice in each turn.

use super::{Limits, connection::Connection, pool::Pool, spawned};
use crate::runtime::{spawn_blocking, timer_now};
use std::{
    ops::Range,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};
use tokio::{sync::Notify, time::Instant};

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl Limits {
    /// Each poll of `work` is a slice. Those with a number in `paced` are paced until `paced_until`. If the
    /// caller leaves, the work is dropped after its current slice, and only then returns the memory that it owns.
    pub fn in_turns<T: Send + 'static>(
        self: Arc<Self>,
        connection: Option<Connection>,
        (paced, paced_until): (Range<u64>, Instant),
        mut work: futures::future::BoxFuture<'static, T>,
    ) -> impl Future<Output = T> + Send {
        spawned(Box::pin(async move {
            let (woken, mut number) = (Arc::new(Woken(Notify::new())), 0);
            loop {
                let paced_until = if paced.contains(&number) { paced_until } else { timer_now() };
                let turn = self.turn((Pool::Turns, 1), connection.as_ref(), paced_until).await;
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
