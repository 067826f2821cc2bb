//! Finds the moment at which a violation became inevitable.
//!
//! The run is repeated with its faults, but with other random numbers from some time on. Before the decisive
//! moment, most of these runs escape the violation. After it, none does.

use super::Report;
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::jobs::run_each;
use crate::engine::randomness::Redraw;
use crate::faults::schedule::Schedule;
use crate::recording::{Note, words};
use crate::run::run;
use indicatif::ProgressBar;
use std::collections::BTreeMap;

/// The first times are the start of the run, and 1, 2, 4 and so on milliseconds before the violation. Then
/// the largest step is halved until there are this many.
const TIMES: usize = 20;
const DOUBLINGS_MAX: u32 = 14;
/// A smaller rise of the share of failures, in percent, is taken for noise.
const STEP_PERCENT_MIN: usize = 20;
/// A violation this long after the original one still counts. Later ones have causes of their own.
const GRACE: Nanos = 2 * SECOND;
const NOTES_OF_STEP_MAX: usize = 10;

#[derive(Debug)]
pub struct Odds {
    /// The number of runs for each time.
    pub(super) runs: usize,
    /// For each time from which the random numbers were new, the runs in which the same check failed in time.
    pub(super) failures: BTreeMap<Nanos, usize>,
}

impl Odds {
    pub(super) const METHOD: &str =
        "With the same faults, but new random numbers from this time on, so many runs fail alike:";

    /// Asks `count` for the failures of each time.
    fn search(moment: Nanos, runs: usize, mut count: impl FnMut(Nanos) -> usize) -> Self {
        let times =
            (0..DOUBLINGS_MAX).filter_map(|power| moment.checked_sub(MILLISECOND << power)).chain([0]);
        let mut odds = Self { runs, failures: times.map(|from| (from, count(from))).collect() };
        // The run itself has failed.
        odds.failures.insert(moment, runs);
        for _ in odds.failures.len()..=TIMES {
            let Some((from, to)) = odds.step().filter(|(from, to)| to - from > MILLISECOND) else { break };
            odds.failures.insert(from.midpoint(to), count(from.midpoint(to)));
        }
        odds
    }

    /// The two neighbouring times between which the failures rise most.
    pub(super) fn step(&self) -> Option<(Nanos, Nanos)> {
        let pairs = self.failures.iter().zip(self.failures.iter().skip(1));
        let rises = pairs.map(|((from, before), (to, after))| (after.saturating_sub(*before), *from, *to));
        let (rise, from, to) = rises.max()?;
        (rise * 100 >= STEP_PERCENT_MIN * self.runs).then_some((from, to))
    }

    pub(super) fn conclusion(&self) -> String {
        let percent = |at: Nanos| self.failures[&at] * 100 / self.runs;
        match self.step() {
            Some((from, to)) => format!(
                "The largest step is between {} and {}: from {} % to {} %.",
                words::seconds(from),
                words::seconds(to),
                percent(from),
                percent(to)
            ),
            None => {
                format!("No single moment decides: {} % fail with new numbers from the start.", percent(0))
            }
        }
    }
}

impl Report {
    /// Does nothing if the run has no violation.
    pub fn measure_odds(&mut self, schedule: &Schedule, ignored: Option<Checker>, runs: u16, jobs: u16) {
        let Some(checker) = self.checker else { return };
        let horizon = Some(self.moment + GRACE);
        let bar = ProgressBar::new(TIMES as u64 * u64::from(runs));
        let count = |from: Nanos| {
            let variant =
                |number| Schedule { redraw: Some(Redraw { from, number }), horizon, ..schedule.clone() };
            let mut failures = 0;
            let run_variant = |number| run(&variant(number), ignored, None);
            run_each(0..u64::from(runs), jobs, run_variant, |_, outcomes| {
                bar.inc(1);
                failures += usize::from(outcomes.violation.is_some_and(|found| found.checker == checker));
                true
            });
            failures
        };
        self.odds = Some(Odds::search(self.moment, usize::from(runs), count));
        bar.finish_and_clear();
    }

    /// The events of the report during the largest step; if there is none, the last events of that time.
    pub(super) fn notes_of_step(&self, odds: &Odds) -> impl Iterator<Item = &Note> {
        let is_during = |note: &&Note| odds.step().is_some_and(|(from, to)| (from..=to).contains(&note.at));
        let mut notes: Vec<&Note> = self.notes(&self.selection.events).filter(is_during).collect();
        if notes.is_empty() {
            notes = self.recording.notes.iter().filter(is_during).collect();
        }
        notes.split_off(notes.len().saturating_sub(NOTES_OF_STEP_MAX)).into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_narrows_the_step() {
        let decided = 9_700 * MILLISECOND;
        let odds = Odds::search(10 * SECOND, 50, |from| if from < decided { 2 } else { 50 });
        let (from, to) = odds.step().expect("a step");
        assert!(from < decided && decided <= to && to - from <= 8 * MILLISECOND, "{from} to {to}");
        assert_eq!(odds.failures.len(), TIMES + 1);
    }

    #[test]
    fn a_certain_failure_has_no_step() {
        let odds = Odds::search(SECOND, 50, |_| 50);
        assert_eq!(
            odds.conclusion(),
            "No single moment decides: 100 % fail with new numbers from the start."
        );
    }
}
