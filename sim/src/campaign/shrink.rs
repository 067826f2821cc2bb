//! Shrinks a failing schedule (delta debugging; Zeller and Hildebrandt, 2002): removes halves, quarters and
//! finally single faults and client steps, then shortens times.

use crate::clients::script::{self, ScriptStep};
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::jobs::find_first;
use crate::faults::Fault;
use crate::faults::schedule::Schedule;
use crate::recording::trace::SharedTraceLog;
use crate::run::run;
use anstream::println;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// A candidate runs only this long after the time of the violation.
const GRACE: Nanos = 5 * SECOND;
/// Each large cut is tried with this many other random delays.
const NEIGHBOURS: usize = 40;

/// Saves a schedule, so that an interrupted shrinking keeps its progress.
type Save<'a> = dyn Fn(&Schedule) -> Result<(), String> + 'a;

struct Shrinker<'a> {
    ignored: Option<Checker>,
    jobs: u16,
    /// The check that found the failure. A violation of another check is another failure.
    checker: Checker,
    /// The smallest schedule that still fails.
    schedule: Schedule,
    /// The time of its violation; [`Nanos::MAX`] for an assertion.
    fails_at: Nanos,
    bar: ProgressBar,
    save: &'a Save<'a>,
}

/// Shrinks a schedule with a violation, with `jobs` runs in parallel.
///
/// # Errors
/// The schedule has no violation, or the result cannot be saved.
pub fn shrink(
    schedule: &Schedule,
    ignored: Option<Checker>,
    jobs: u16,
    save: &Save<'_>,
) -> Result<Schedule, String> {
    let log = SharedTraceLog::default();
    let outcomes = run(schedule, ignored, Some(Arc::clone(&log)));
    let violation = outcomes.violation.ok_or("this run has no violation, so there is nothing to shrink")?;
    let style =
        ProgressStyle::with_template("{spinner} {elapsed}: {pos} runs, {msg}").expect("a valid template");
    let bar = ProgressBar::new_spinner().with_style(style);
    bar.enable_steady_tick(Duration::from_millis(200));
    let mut shrinking = Shrinker {
        ignored,
        jobs,
        checker: violation.checker,
        schedule: schedule.clone(),
        fails_at: violation.at,
        bar,
        save,
    };
    shrinking.print(&format!("violation of {}: {}", violation.checker, violation.text));
    if !schedule.scripted {
        let steps = script::recorded(&log);
        shrinking.script(steps);
    }
    shrinking.simplify();
    shrinking.cut();
    shrinking.remove();
    shrinking.shorten();
    shrinking.bar.finish_and_clear();
    save(&shrinking.schedule)?;
    Ok(shrinking.schedule)
}

impl Shrinker<'_> {
    fn print(&self, text: &str) {
        let (faults, steps, runs) =
            (self.schedule.faults.len(), self.schedule.steps.len(), self.bar.position() + 1);
        let clients =
            if self.schedule.scripted { format!("{steps} client steps") } else { "random clients".into() };
        let line = format!("{runs} runs, {faults} faults, {clients}: {text}");
        self.bar.suspend(|| println!("{line}"));
    }

    /// Continues with the first of `count` candidates that fails in the same check. Returns its number.
    fn try_each(&mut self, count: usize, candidate: impl Fn(usize) -> Schedule + Sync) -> Option<usize> {
        self.bar.set_message(format!("{} parts left", self.parts()));
        let bar = &self.bar;
        let (ignored, checker, horizon) = (self.ignored, self.checker, self.fails_at.saturating_add(GRACE));
        let (number, fails_at) = find_first(0..count as u64, self.jobs, |number| {
            bar.inc(1);
            let schedule = candidate(number as usize);
            // The second world of a lost quorum runs only if the whole first one passes.
            let horizon = schedule.lost_quorum_ms.is_none().then_some(horizon);
            let found = run(&Schedule { horizon, ..schedule }, ignored, None).violation;
            found.filter(|found| found.checker == checker).map(|found| found.at)
        })?;
        self.fails_at = fails_at;
        self.schedule = candidate(number as usize);
        if let Err(error) = (self.save)(&self.schedule) {
            self.print(&error);
        }
        Some(number as usize)
    }

    fn tries(&mut self, change: impl FnOnce(&mut Schedule)) -> bool {
        let mut candidate = self.schedule.clone();
        change(&mut candidate);
        candidate != self.schedule && self.try_each(1, |_| candidate.clone()).is_some()
    }

    /// Replaces the clients' random requests by the recorded ones.
    fn script(&mut self, steps: Vec<ScriptStep>) {
        let count = steps.len();
        let is_same = self.tries(|schedule| (schedule.scripted, schedule.steps) = (true, steps));
        self.print(&if is_same {
            format!("clients replay their {count} steps")
        } else {
            "the run does not fail if clients replay their steps, so they stay random".into()
        });
    }

    fn simplify(&mut self) {
        self.tries(|schedule| schedule.standing_cut = None);
        self.tries(|schedule| schedule.late_return = None);
        self.tries(|schedule| schedule.slow_return = None);
        self.tries(|schedule| schedule.lost_quorum_ms = None);
        self.tries(|schedule| schedule.short_log = false);
        self.tries(|schedule| schedule.authenticates = false);
    }

    /// Removes everything after the violation, and then as many early client steps as possible at once.
    ///
    /// A bug that depends on timing disappears with almost any single step, because all later events move.
    /// With other random delays, it often comes back.
    fn cut(&mut self) {
        let end = self.fails_at;
        self.tries(|schedule| {
            schedule.faults.retain(|item| item.at_ms * MILLISECOND <= end);
            schedule.steps.retain(|step| step.at_ns <= end);
        });
        let count = self.schedule.steps.len();
        for kept in [0, 20, 80, 320].into_iter().filter(|kept| *kept < count / 2) {
            let smaller =
                Schedule { steps: self.schedule.steps[count - kept..].to_vec(), ..self.schedule.clone() };
            if self.try_each(NEIGHBOURS, |number| neighbour(&smaller, number as u64)).is_some() {
                return self.print(&format!("kept only the last {kept} client steps"));
            }
        }
    }

    /// The number of faults and client steps.
    fn parts(&self) -> usize {
        self.schedule.faults.len() + self.schedule.steps.len()
    }

    fn remove(&mut self) {
        let mut size = self.parts().div_ceil(2).max(1);
        loop {
            let before = self.parts();
            let mut at = 0;
            while at < self.parts() {
                let (whole, count) = (self.schedule.clone(), (self.parts() - at).div_ceil(size));
                let removed = self.try_each(count, |number| without(&whole, at + number * size, size));
                // Everything before the removed part is needed, and the next part has moved to its place.
                at += size * removed.unwrap_or(count);
            }
            let left = self.parts();
            if left < before {
                self.print(&format!(
                    "removed {} parts that the failure does not need, {size} at a time",
                    before - left
                ));
            }
            if size == 1 && left == before {
                return;
            }
            size = (size / 2).max(1);
        }
    }

    /// Halves every duration for as long as the schedule still fails.
    fn shorten(&mut self) {
        for at in 0..self.schedule.faults.len() {
            let mut field = 0;
            while let Some(fault) = halved(&self.schedule.faults[at].fault, field) {
                if !self.tries(|schedule| schedule.faults[at].fault = fault) {
                    field += 1;
                }
            }
        }
        let end = |schedule: &Schedule| {
            let steps = schedule.steps.iter().map(|act| act.at_ns / MILLISECOND);
            schedule.faults.iter().map(|item| item.at_ms).chain(steps).max().unwrap_or(0) + 1_000
        };
        self.tries(|schedule| schedule.chaos_end_ms = schedule.chaos_end_ms.min(end(schedule)));
        for unit in [MILLISECOND, MILLISECOND / 1_000] {
            let round = |at: Nanos| at.next_multiple_of(unit);
            if self.tries(|schedule| schedule.steps.iter_mut().for_each(|act| act.at_ns = round(act.at_ns))) {
                break;
            }
        }
        self.print("shortened and rounded the times");
    }
}

/// Removes `count` parts from the position `first` on. The faults come first, then the client steps.
fn without(schedule: &Schedule, first: usize, count: usize) -> Schedule {
    let mut smaller = schedule.clone();
    let mut is_kept = (0..).map(|position: usize| !(first..first + count).contains(&position));
    smaller.faults.retain(|_| is_kept.next() == Some(true));
    smaller.steps.retain(|_| is_kept.next() == Some(true));
    smaller
}

/// The same faults, requests and parameters with other random delays. A change of the actors moves everything
/// by microseconds, so one of these variants (a *neighbour*) may find the bug when the saved schedule no
/// longer does.
pub fn neighbour(schedule: &Schedule, number: u64) -> Schedule {
    let parameters_of = schedule.parameters_of.or(Some(schedule.seed));
    Schedule { seed: schedule.seed + number, parameters_of, ..schedule.clone() }
}

/// The fault with its duration number `field` halved. `None` if there is no such duration, or if it is 0.
fn halved(fault: &Fault, mut field: usize) -> Option<Fault> {
    let mut value = serde_json::to_value(fault).expect("plain data");
    let times = value.as_object_mut()?.values_mut().next()?.as_object_mut()?;
    for (name, time) in times.iter_mut() {
        let Some(ms) = time.as_u64().filter(|ms| *ms > 0 && name.ends_with("ms")) else { continue };
        if field == 0 {
            *time = Value::from(ms / 2);
            return Some(serde_json::from_value(value).expect("it was a fault"));
        }
        field -= 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::{Reorder, Tiny};

    #[test]
    fn each_duration_of_a_fault_is_halved_down_to_zero() {
        let fault = Fault::Reorder(Reorder { permille: 8, spread_ms: 5, ms: 1 });
        assert_eq!(halved(&fault, 0), Some(Fault::Reorder(Reorder { permille: 8, spread_ms: 2, ms: 1 })));
        assert_eq!(halved(&fault, 1), Some(Fault::Reorder(Reorder { permille: 8, spread_ms: 5, ms: 0 })));
        assert_eq!(halved(&fault, 2), None);
        assert_eq!(halved(&Fault::Tiny(Tiny {}), 0), None);
    }
}
