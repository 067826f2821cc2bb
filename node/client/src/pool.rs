//! Keeps sessions between two uses, so that a lock or a job needs no new lease.

use crate::{Client, Keys, Result, Session, Watch, marks::Mark};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Further idle seats are closed.
const IDLE_MAX: usize = 1_024;

/// A session for one use at a time. A call that fails or is dropped also drops its seat, and so removes all keys that
/// it has written.
#[derive(Debug)]
pub(crate) struct Seat {
    pub session: Session,
    pub watch: Watch,
    pub mark: Mark,
    /// The failures of the client when this use began.
    failures: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Pool {
    client: Client,
    ttl: Duration,
    idle: Arc<Mutex<Vec<Seat>>>,
}

impl Pool {
    pub fn new(client: &Client, ttl: Duration) -> Self {
        Self { client: client.clone(), ttl, idle: Arc::default() }
    }

    pub async fn take(&self) -> Result<Seat> {
        let idle = std::iter::from_fn(|| self.idle().pop()).find(|seat| !seat.session.is_in_doubt());
        let seat = match idle {
            Some(seat) => seat,
            None => {
                let session = self.client.session(self.ttl).await?;
                let (watch, mark) = (self.client.watch(Keys::prefix(""), 0), Mark::new(session.lease()));
                Seat { session, watch, mark, failures: 0 }
            }
        };
        Ok(Seat { failures: self.client.members.failures(), ..seat })
    }

    /// A request without an answer may arrive late, and put the seat into a line in which no task waits. So after any
    /// failure, the seat must be closed.
    pub fn is_reusable(&self, seat: &Seat) -> bool {
        seat.failures == self.client.members.failures()
    }

    pub fn give_back(&self, mut seat: Seat) {
        let mut idle = self.idle();
        if self.is_reusable(&seat) && idle.len() < IDLE_MAX {
            seat.watch.suspend();
            idle.push(seat);
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Seat>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
