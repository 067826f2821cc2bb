//! Virtual time, and the events that wait for it.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;
use quorate_core::types::{Monotonic, Now, WallMs};

/// A clock and a queue of events. Events with the same time keep their order, so each run is the same.
#[derive(Debug)]
pub struct Agenda<E> {
    elapsed: Duration,
    events: BTreeMap<(Duration, u64), E>,
    scheduled: u64,
}

impl<E> Default for Agenda<E> {
    fn default() -> Self {
        Self { elapsed: Duration::ZERO, events: BTreeMap::new(), scheduled: 0 }
    }
}

impl<E> Agenda<E> {
    /// The time since the start.
    pub fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// The time for an actor. The wall clock stands still.
    pub fn now(&self) -> Now {
        Now { monotonic: Monotonic(self.elapsed), wall: WallMs(0) }
    }

    /// Advances the clock without any event.
    pub fn pass(&mut self, time: Duration) {
        self.elapsed += time;
    }

    /// Advances the clock without any event, unless it is already later.
    pub fn pass_until(&mut self, time: Duration) {
        self.elapsed = self.elapsed.max(time);
    }

    /// Adds an event that is due after a delay.
    pub fn schedule(&mut self, delay: Duration, event: E) {
        self.scheduled += 1;
        self.events.insert((self.elapsed + delay, self.scheduled), event);
    }

    /// The time of the next event.
    pub fn next_time(&self) -> Option<Duration> {
        self.events.keys().next().map(|(time, _)| *time)
    }

    /// Removes the next event, and advances the clock to it.
    pub fn pop(&mut self) -> Option<E> {
        let ((time, _), event) = self.events.pop_first()?;
        self.pass_until(time);
        Some(event)
    }

    /// Removes the matching events, and returns them in their order.
    pub fn cancel(&mut self, matches: impl Fn(&E) -> bool) -> Vec<E> {
        self.events.extract_if(.., |_, event| matches(event)).map(|(_, event)| event).collect()
    }
}
