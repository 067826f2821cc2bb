//! The summary of many seeds.

use crate::checks::situations::Situation;
use crate::engine::simulation::Outcomes;
use crate::faults::schedule::FaultClass;
use std::{collections::BTreeMap, fmt::Write, time::Duration};

/// Sums over seeds.
#[derive(Debug, Default)]
pub struct Summary {
    pub seeds: u64,
    pub operations: u64,
    pub elections: u64,
    pub events: u64,
    pub simulated_s: f64,
    /// Seeds with a history that could not be decided.
    pub undecided: u64,
    completed: Vec<u64>,
    /// Number of events and seed of each run: a measure of cost that does not depend on the machine.
    longest: Vec<(u64, u64)>,
    fired: BTreeMap<FaultClass, u64>,
    fired_seeds: BTreeMap<FaultClass, u64>,
    mattered_seeds: BTreeMap<FaultClass, u64>,
    /// The lowest seed that has reached each situation.
    situations: BTreeMap<Situation, u64>,
}

impl Summary {
    pub fn add(&mut self, seed: u64, outcomes: &Outcomes) {
        self.seeds += 1;
        self.longest.push((outcomes.events, seed));
        self.operations += outcomes.operations;
        self.elections += outcomes.elections;
        self.events += outcomes.events;
        self.simulated_s += outcomes.simulated as f64 / 1e9;
        self.undecided += u64::from(outcomes.undecided.is_some());
        self.completed.push(outcomes.completed);
        for situation in &outcomes.fault_counters.situations {
            let lowest = self.situations.entry(*situation).or_insert(seed);
            *lowest = seed.min(*lowest);
        }
        for (class, times) in &outcomes.fault_counters.fired {
            *self.fired.entry(*class).or_default() += times;
            *self.fired_seeds.entry(*class).or_default() += 1;
        }
        for class in outcomes.fault_counters.mattered.keys() {
            // An effect counts only if its fault was injected. For example, a full window does not count in a
            // run without `Tiny`.
            if outcomes.fault_counters.fired.contains_key(class) {
                *self.mattered_seeds.entry(*class).or_default() += 1;
            }
        }
    }

    #[must_use]
    pub fn text(&mut self, wall: Duration, jobs: u16) -> String {
        let mut text = String::new();
        self.completed.sort_unstable();
        let median = self.completed.get(self.completed.len() / 2).copied().unwrap_or(0);
        let wall_s = wall.as_secs_f64();
        let _ = writeln!(
            text,
            "{} seeds, {} operations (median {median} completed per seed), {} elections, {:.0} simulated \
             seconds in {wall_s:.1} s",
            self.seeds, self.operations, self.elections, self.simulated_s
        );
        let _ = writeln!(
            text,
            "{:.0} simulated seconds per second on {jobs} thread(s), at {:.0} events per simulated second",
            self.simulated_s / wall_s,
            self.events as f64 / self.simulated_s.max(1.0)
        );
        let _ = writeln!(
            text,
            "{} undecided, {:.2} seeds per second",
            self.undecided,
            self.seeds as f64 / wall_s
        );
        self.longest.sort_unstable();
        if let (Some((median, _)), Some((longest, seed))) =
            (self.longest.get(self.longest.len() / 2), self.longest.last())
        {
            let _ = writeln!(
                text,
                "longest: seed {seed}, {:.1} times the events of the median",
                *longest as f64 / *median as f64
            );
        }
        let _ = writeln!(
            text,
            "{:<12} {:>8} {:>12} {:>16}   counts as mattering if",
            "fault", "fired", "in seeds", "mattered in"
        );
        for &class in FaultClass::ALL {
            let (fired, seeds, mattered) =
                (get(&self.fired, class), get(&self.fired_seeds, class), get(&self.mattered_seeds, class));
            let percent = 100.0 * mattered as f64 / self.seeds.max(1) as f64;
            let _ = writeln!(
                text,
                "{:<12} {fired:>8} {seeds:>12} {mattered:>8} {percent:>5.1} %   {}",
                class.to_string(),
                class.mattered_means()
            );
        }
        for (situation, seed) in &self.situations {
            let _ = writeln!(text, "seed {seed} reaches the rare situation {situation:?}");
        }
        text
    }
}

fn get(map: &BTreeMap<FaultClass, u64>, class: FaultClass) -> u64 {
    map.get(&class).copied().unwrap_or(0)
}
