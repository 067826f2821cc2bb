//! Tests of whole runs: they are repeatable, and no check fails.

#[cfg(feature = "slow-tests")]
mod slow;

use crate::campaign::shrink::neighbour;
use crate::faults::{nemesis, schedule::Schedule};
use crate::run::{run, simulation::Outcomes};
use crate::seeds::seeds;
use std::collections::BTreeSet;

/// The number of runs of a test: `long` if the variable `QUORATE_LONG` is set.
pub(crate) fn runs(short: u64, long: u64) -> u64 {
    std::env::var_os("QUORATE_LONG").map_or(short, |_| long)
}

/// Runs a schedule that must have no violation.
#[track_caller]
fn pass(schedule: &Schedule) -> Outcomes {
    let outcomes = run(schedule, None, None);
    assert_eq!(outcomes.violation, None, "the schedule for --replay:\n{}", schedule.to_text());
    outcomes
}

#[test]
fn a_seed_and_its_saved_schedule_give_equal_traces_and_histories() {
    for seed in seeds(runs(1, 4)) {
        let schedule = nemesis::schedule(seed);
        let saved = Schedule::from_text(&schedule.to_text()).expect("our own text");
        let (first, second) = (pass(&schedule), pass(&saved));
        assert_eq!(first.hash, second.hash, "seed {seed}");
        assert_eq!(first.recorded.history, second.recorded.history, "seed {seed}");
    }
}

#[test]
fn random_faults_cause_no_violation() {
    let mut traces = BTreeSet::new();
    for seed in seeds(runs(2, 8)) {
        let outcomes = run(&nemesis::schedule(seed), None, None);
        assert_eq!(outcomes.violation, None, "cargo run -p sim -- --seed {seed}");
        assert!(traces.insert(outcomes.hash.to_string()), "seed {seed} has the trace of another seed");
    }
}

#[test]
fn a_regression_of_stories_runs_no_first_world() {
    let whole = Schedule { mutant: Some("VoteTwice".into()), ..nemesis::schedule(1) };
    let stories = Schedule { mutant: whole.mutant.clone(), ..whole.clone().only_stories() };
    assert!(neighbour(&stories, 1).has_only_stories());
    assert!(!neighbour(&whole, 1).has_only_stories());
}
