//! Divides the time of the disk between the log and all background work: cleaning, checking tables, and
//! deleting segments. Each task works in short steps, and asks here for the pause after each.

use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// All calm work together pauses this many times as long as it works.
const CALM_PAUSE_FACTOR: u32 = 4;
/// The longest pauses. A step can take long for other reasons than its work.
const CALM_PAUSE_MAX: Duration = Duration::from_secs(2);
const URGENT_PAUSE_MAX: Duration = Duration::from_millis(100);

/// The budget of this process.
pub(crate) static DISK_BUDGET: DiskBudget = DiskBudget(Mutex::new(None));

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Urgency {
    /// The work also waits for the pauses that other work has earned.
    Calm,
    /// Space is needed, so the work takes half of the time. Calm work makes up for that.
    Urgent,
}

/// The time at which calm work may continue.
#[derive(Debug)]
pub(crate) struct DiskBudget(Mutex<Option<Instant>>);

impl DiskBudget {
    /// The pause after a step that has just ended.
    pub fn pause_after(&self, begun: Instant, urgency: Urgency) -> Duration {
        let now = Instant::now();
        self.pause_at(now, now - begun, urgency)
    }

    fn pause_at(&self, now: Instant, step: Duration, urgency: Urgency) -> Duration {
        let mut free_at = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let owed = free_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        let calm = (owed + step * CALM_PAUSE_FACTOR).min(CALM_PAUSE_MAX);
        *free_at = Some(now + calm);
        match urgency {
            Urgency::Calm => calm,
            Urgency::Urgent => step.min(URGENT_PAUSE_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Urgency::*, *};

    #[test]
    fn calm_work_shares_one_fifth_of_the_time_and_yields_to_urgent_work() {
        let budget = DiskBudget(Mutex::new(None));
        let begun = Instant::now();
        let ms = Duration::from_millis;
        let steps = [(10, 10, Calm), (10, 10, Calm), (10, 10, Urgent), (100, 10, Calm), (900, 700, Urgent)];
        let pauses = steps.map(|(at, step, urgency)| budget.pause_at(begun + ms(at), ms(step), urgency));
        assert_eq!(pauses, [40, 80, 10, 70, 100].map(ms));
        assert_eq!(budget.pause_at(begun + ms(900), ms(1), Calm), CALM_PAUSE_MAX);
    }
}
