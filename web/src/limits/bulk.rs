//! Keeps bulk work from delaying small writes. Large writes and the slices of long ranges are bulk work.
//!
//! All writes pass through one log, in order, so a small write waits until the disks have all large writes
//! before it. A long range competes with it for the disk and the processors. While clients send small writes,
//! bulk work therefore takes turns. If more bulk work waits at the end of a turn, a pause follows. So a bulk
//! request never pauses if it is the only one, but many of them get only a share of the time. After half of
//! its time limit, a request no longer pauses, so that a burst of bulk requests is slower but does not fail.

use super::budget::ByteBudget;
use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep_until},
};

/// A write above this size is large.
pub(crate) const LARGE_WRITE_BYTES: usize = 128 << 10;
/// Total size of the large writes that are proposed at once. A write that is even larger is proposed alone.
pub(crate) const LARGE_WRITES_BYTES: usize = 1 << 20;
/// Bulk work is throttled for this long after a small write was noticed.
const SMALL_WRITE_MATTERS: Duration = Duration::from_secs(1);
/// A pause is the duration of the last turn times the number of waiting requests. This caps that factor.
pub(crate) const PAUSE_TURNS_MAX: u32 = 7;
/// The longest pause. A turn can take long for other reasons than its work, such as an election.
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Bulk {
    writes: Lane,
    /// Only one slice of a range is read at a time, so the other processors stay free for small requests.
    slices: Lane,
    /// Whether a small write has arrived since the last bulk work.
    has_small: AtomicBool,
    gives_way_until: Mutex<Option<Instant>>,
}

/// One kind of bulk work.
#[derive(Debug)]
struct Lane {
    running: ByteBudget,
    /// Each waiting request holds a clone.
    waiting: Arc<()>,
    paused_until: Mutex<Option<Instant>>,
}

/// Held while bulk work runs.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    bulk: &'a Bulk,
    lane: &'a Lane,
    begun: Instant,
    _share: OwnedSemaphorePermit,
}

impl Bulk {
    pub fn new() -> Self {
        let lane = |bytes| Lane {
            running: ByteBudget::new(bytes),
            waiting: Arc::default(),
            paused_until: None.into(),
        };
        Self {
            writes: lane(LARGE_WRITES_BYTES),
            slices: lane(1),
            has_small: false.into(),
            gives_way_until: None.into(),
        }
    }

    /// Notes a write, and returns whether it must wait for [`Self::write_turn`].
    pub fn must_wait(&self, bytes: usize) -> bool {
        if bytes > LARGE_WRITE_BYTES {
            return self.gives_way();
        }
        // Store only if the flag changes: each store invalidates the cache line for all other workers.
        if !self.has_small.load(Ordering::Relaxed) {
            self.has_small.store(true, Ordering::Relaxed);
        }
        false
    }

    /// Waits until a large write may be proposed. The turn is held until the reply.
    pub async fn write_turn(&self, bytes: usize, limit: Duration) -> Turn<'_> {
        self.turn(&self.writes, bytes, Some(Instant::now() + limit / 2)).await
    }

    /// Waits until the next slice of a long range may be read. The range has begun at `begun`.
    pub async fn slice_turn(&self, begun: Instant, deadline: Option<Instant>) -> Turn<'_> {
        self.turn(&self.slices, 1, deadline.map(|deadline| begun + (deadline - begun) / 2)).await
    }

    async fn turn<'a>(&'a self, lane: &'a Lane, bytes: usize, hurries_from: Option<Instant>) -> Turn<'a> {
        let _waiting = Arc::clone(&lane.waiting);
        let share = lane.running.take(bytes as u64).await;
        let paused_until = lock(&lane.paused_until).map(|until| until.min(hurries_from.unwrap_or(until)));
        if let Some(until) = paused_until.filter(|until| *until > Instant::now()) {
            sleep_until(until).await;
        }
        Turn { bulk: self, lane, begun: Instant::now(), _share: share }
    }

    /// Whether clients have sent small writes lately.
    fn gives_way(&self) -> bool {
        let (now, mut until) = (Instant::now(), lock(&self.gives_way_until));
        if self.has_small.swap(false, Ordering::Relaxed) {
            *until = Some(now + SMALL_WRITE_MATTERS);
        }
        until.is_some_and(|until| now < until)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if self.bulk.gives_way() {
            let waiting = u32::try_from(Arc::strong_count(&self.lane.waiting) - 1).unwrap_or(u32::MAX);
            let pause = (self.begun.elapsed() * waiting.min(PAUSE_TURNS_MAX)).min(PAUSE_MAX);
            *lock(&self.lane.paused_until) = Some(Instant::now() + pause);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt as _, future::join_all};

    const LIMIT: Duration = Duration::from_secs(7);

    #[tokio::test(start_paused = true)]
    async fn large_writes_take_turns_only_beside_small_ones() {
        let (bulk, large) = (Bulk::new(), LARGE_WRITES_BYTES / 2 + 1);
        assert!(!bulk.must_wait(large));
        assert!(!bulk.must_wait(LARGE_WRITE_BYTES));
        assert!(bulk.must_wait(large) && bulk.must_wait(large));
        let first = bulk.write_turn(large, LIMIT).await;
        assert!(bulk.write_turn(large, LIMIT).now_or_never().is_none());
        drop(first);
        assert!(bulk.write_turn(large, LIMIT).now_or_never().is_some());
        tokio::time::advance(SMALL_WRITE_MATTERS).await;
        assert!(!bulk.must_wait(large));
    }

    /// The pause after the first turn, in milliseconds, if each reader reads two slices.
    async fn first_pause_ms(readers: usize, slice_ms: u64, has_small_writes: bool) -> u128 {
        let (bulk, slice, begins) = (Bulk::new(), Duration::from_millis(slice_ms), Mutex::new(Vec::new()));
        if has_small_writes {
            bulk.must_wait(1);
        }
        let read = async |_| {
            for _ in 0..2 {
                let _turn = bulk.slice_turn(Instant::now(), None).await;
                lock(&begins).push(Instant::now());
                tokio::time::sleep(slice).await;
            }
        };
        join_all((0..readers).map(read)).await;
        let begins = lock(&begins);
        (begins[1] - begins[0] - slice).as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn bulk_work_pauses_only_if_more_waits_beside_small_writes() {
        assert_eq!(first_pause_ms(1, 10, true).await, 0);
        assert_eq!(first_pause_ms(50, 10, false).await, 0);
        assert_eq!(first_pause_ms(3, 10, true).await, 20);
        assert_eq!(first_pause_ms(50, 10, true).await, 10 * u128::from(PAUSE_TURNS_MAX));
        assert_eq!(first_pause_ms(3, 900, true).await, PAUSE_MAX.as_millis());
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_pauses_for_at_most_half_of_its_time_limit() {
        let (bulk, begun, work) = (Bulk::new(), Instant::now(), Duration::from_millis(40));
        let write = async |_| {
            let _turn = bulk.write_turn(LARGE_WRITES_BYTES, LIMIT).await;
            bulk.must_wait(1);
            tokio::time::sleep(work).await;
        };
        join_all((0..80).map(write)).await;
        assert!((work * 80 + LIMIT / 4..LIMIT).contains(&begun.elapsed()), "{:?}", begun.elapsed());
    }
}
