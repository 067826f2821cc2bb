//! Slows bulk work down while small requests suffer from it. Bulk work is large writes and very long reads.
//!
//! Paced work runs one piece at a time. If more waits, a pause follows each piece. So a single request is not
//! slowed down, and a flood gets an eighth of the time.

use super::{
    Limits,
    connection::Connection,
    pool::{Pool, Reservation},
};
use crate::runtime::{sleep_until, timeout_at, timer_now};
use quorate_core::command::limit::Limit;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::Instant,
};

/// A small request suffers if it takes this many times as long as without bulk work.
const SUFFERING_FACTOR: u64 = 2;
/// Each request that suffers earns this much time with pacing. So pacing needs ten of them in a second.
const EARNED_US: u64 = 100_000;
/// Pacing begins with this much earned time. No more than the second number is saved.
const EARNED_US_MIN: u64 = 3 * EARNED_US;
const EARNED_US_MAX: u64 = 20 * EARNED_US;
/// A pause is the duration of the last piece times the number of waiting requests. This caps that factor.
pub(crate) const PAUSE_TURNS_MAX: usize = 7;
/// The longest pause. A piece can take long for other reasons than its work, such as an election.
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Pace {
    start: Instant,
    /// Moving averages of small reads and of small writes, without bulk work.
    usual_us: [AtomicU64; 2],
    /// Counted from `start`.
    earned_until_us: AtomicU64,
    /// The end of the pause, for reads and for writes. Each waiting request has a clone.
    gates: [Arc<Mutex<Instant>>; 2],
}

impl Pace {
    pub fn new() -> Self {
        let start = timer_now();
        let gates = [(); 2].map(|()| Arc::new(Mutex::new(start)));
        Self { start, usual_us: [1_000.into(), 1_000.into()], earned_until_us: 0.into(), gates }
    }

    fn now_us(&self) -> u64 {
        timer_now().duration_since(self.start).as_micros() as u64
    }
}

/// Held while a piece of bulk work runs.
#[derive(Debug)]
pub(crate) struct Turn {
    gate: Option<OwnedMutexGuard<Instant>>,
    begun: Instant,
    /// For a write: the end of its pacing.
    write_until: Option<Instant>,
    _reserved: Reservation,
}

impl Limits {
    /// Notes how long a small request has waited for the member.
    pub fn observe_small(&self, is_write: bool, took: Duration) {
        let (pace, took_us) = (&self.pace, took.as_micros() as u64);
        let usual = &pace.usual_us[usize::from(is_write)];
        let is_used = |pool| self.accounts[pool as usize].held.load(Relaxed) > 0;
        let is_paced = || pace.gates.iter().any(|gate| Arc::strong_count(gate) > 1);
        if !(is_used(Pool::Turns) || is_used(Pool::LargeWrites) || is_paced()) {
            usual.store((usual.load(Relaxed) * 15 + took_us) / 16, Relaxed);
        } else if took_us > SUFFERING_FACTOR * usual.load(Relaxed) {
            let (now_us, until) = (pace.now_us(), &pace.earned_until_us);
            // Without the pauses, many more would suffer.
            let earned_us = if is_paced() { EARNED_US * PAUSE_TURNS_MAX as u64 } else { EARNED_US };
            until.store((until.load(Relaxed).max(now_us) + earned_us).min(now_us + EARNED_US_MAX), Relaxed);
        }
    }

    /// Whether long work uses less than half of its turns, and none of it waits because of pacing.
    pub fn has_idle_turns(&self) -> bool {
        self.accounts[Pool::Turns as usize].held.load(Relaxed) < self.capacity(Pool::Turns) / 2
            && Arc::strong_count(&self.pace.gates[0]) == 1
    }

    /// A read is at most this many times as fast without pacing.
    pub fn unpaced_speedup(&self) -> f64 {
        ((PAUSE_TURNS_MAX + 1) * self.processors.max(2)) as f64
    }

    /// Waits for `amount` of [`Pool::Turns`] or [`Pool::LargeWrites`]. The work is paced only before
    /// `paced_until`.
    pub async fn turn(
        self: &Arc<Self>,
        (pool, amount): (Pool, usize),
        connection: Option<&Connection>,
        paced_until: Instant,
    ) -> Turn {
        let (pace, is_write, mut gate) = (&self.pace, pool == Pool::LargeWrites, None);
        let mut reserved = self.claim(pool, connection).wait_for(amount).await;
        if timer_now() < paced_until && pace.earned_until_us.load(Relaxed) > pace.now_us() + EARNED_US_MIN {
            // Work that is not paced passes meanwhile.
            reserved.resize(0);
            self.rejections.add_delay(Limit::Pacing);
            let enter = async {
                let gate = Arc::clone(&pace.gates[usize::from(is_write)]).lock_owned().await;
                if *gate > timer_now() {
                    sleep_until(*gate).await;
                }
                gate
            };
            gate = timeout_at(paced_until, enter).await.ok();
            reserved = reserved.wait_for(amount).await;
        }
        let write_until = is_write.then_some(paced_until);
        Turn { gate, begun: timer_now(), write_until, _reserved: reserved }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(gate) = &mut self.gate {
            let (waiting, now) = (Arc::strong_count(OwnedMutexGuard::mutex(gate)) - 2, timer_now());
            let mut pause = (now - self.begun) * waiting.min(PAUSE_TURNS_MAX) as u32;
            if let Some(until) = self.write_until {
                // A write counts twice, because the state store does as much work for it later. But the line
                // must move in time, or all its writes would enter the log together when their pacing ends.
                let slot = until.saturating_duration_since(self.begun) / (waiting as u32 + 1);
                pause = (2 * pause).min(slot.saturating_sub(now - self.begun));
            }
            **gate = now + pause.min(PAUSE_MAX);
        }
    }
}
