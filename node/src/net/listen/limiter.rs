//! A limit for concurrent client connections. Above it, the connections that have been idle longest are
//! closed.

use crate::telemetry::throttle::Throttle;
use quorate_web::Connection;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};
use tokio::sync::Notify;

/// The reason for which a connection is closed. The limiter logs it, once for many connections.
pub(super) const IDLE_LONGEST: &str = "too many connections: closed the connection that was idle longest";
/// 1/N of the connections, where N is this number, are closed together, because each search for idle
/// connections visits all connections.
const CLOSED_PART: usize = 64;
/// If fewer than 1/N of the connections have no open call, quiet calls count as idle, too. Otherwise a flood of
/// watches would make the member close only new and busy clients.
const IDLE_PART: usize = 16;

/// The limiter of one server.
#[derive(Debug)]
pub struct ConnectionLimiter {
    maximum: usize,
    open: Mutex<Open>,
    lines: Throttle,
}

#[derive(Debug, Default)]
struct Open {
    /// In the order in which they were accepted. Invariant: at most `maximum` entries.
    connections: BTreeMap<u64, Arc<Activity>>,
    accepted: u64,
}

/// The time of the last read or write on a connection, and the signal to close it.
#[derive(Debug)]
pub(super) struct Activity {
    active_ns: AtomicU64,
    close: Notify,
    /// Set once the protocol is known.
    pub connection: OnceLock<Connection>,
}

impl Default for Activity {
    fn default() -> Self {
        Self { active_ns: AtomicU64::new(now_ns()), close: Notify::new(), connection: OnceLock::new() }
    }
}

impl Activity {
    pub(super) fn touch(&self) {
        self.active_ns.store(now_ns(), Ordering::Relaxed);
    }
}

fn now_ns() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(START.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

/// A connection that counts until this value is dropped.
#[derive(Debug)]
pub(super) struct CountedConnection<'a> {
    limiter: &'a ConnectionLimiter,
    number: u64,
    pub activity: Arc<Activity>,
}

impl ConnectionLimiter {
    #[must_use]
    pub fn new(maximum: usize) -> Self {
        Self { maximum: maximum.max(1), open: Mutex::default(), lines: Throttle::of_rejections() }
    }

    /// Counts a new connection, and closes idle ones if there are too many.
    pub(super) fn count(&self) -> CountedConnection<'_> {
        let activity = Arc::<Activity>::default();
        let mut open = self.open();
        let closed = if open.connections.len() < self.maximum { Vec::new() } else { open.remove_idle() };
        let number = open.accepted;
        open.accepted += 1;
        open.connections.insert(number, Arc::clone(&activity));
        drop(open);
        closed.iter().for_each(|activity| activity.close.notify_one());
        if !closed.is_empty()
            && let Some(suppressed) = self.lines.admit(Instant::now())
        {
            tracing::warn!(
                target: "quorate", limit = self.maximum, closed = closed.len(), suppressed,
                "too many client connections: closed those that were idle longest; to allow more, raise \
                 the limit of open files (ulimit -n, LimitNOFILE)"
            );
        }
        CountedConnection { limiter: self, number, activity }
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Open {
    /// Removes and returns the connections that have been idle longest.
    fn remove_idle(&mut self) -> Vec<Arc<Activity>> {
        let last_activity = |(number, activity): (&u64, &Arc<Activity>)| {
            // Anybody can open a stream, so that does not protect a stranger.
            let has_calls =
                activity.connection.get().is_some_and(|open| open.open_calls() > 0 && !open.is_stranger());
            (has_calls, activity.active_ns.load(Ordering::Relaxed), *number)
        };
        let mut by_idleness: Vec<_> = self.connections.iter().map(last_activity).collect();
        by_idleness.sort_unstable();
        let idle = by_idleness.partition_point(|(has_calls, ..)| !has_calls);
        if idle < by_idleness.len().div_ceil(IDLE_PART) {
            by_idleness.sort_unstable_by_key(|(_, active_ns, _)| *active_ns);
        }
        by_idleness.truncate(by_idleness.len().div_ceil(CLOSED_PART));
        by_idleness.iter().filter_map(|(.., number)| self.connections.remove(number)).collect()
    }
}

impl CountedConnection<'_> {
    /// Completes when this connection must be closed.
    pub(super) async fn must_close(&self) {
        self.activity.close.notified().await;
    }
}

impl Drop for CountedConnection<'_> {
    fn drop(&mut self) {
        self.limiter.open().connections.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn a_new_connection_closes_the_one_must_close() {
        let limiter = ConnectionLimiter::new(2);
        let first = limiter.count();
        let second = limiter.count();
        first.activity.touch();
        let third = limiter.count();
        assert_eq!(
            [&first, &second, &third].map(|counted| counted.must_close().now_or_never()),
            [None, Some(()), None]
        );
        drop((first, third));
        assert!(limiter.open().connections.is_empty());
    }
}
