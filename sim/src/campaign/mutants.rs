//! Plants the bugs of `sim/mutants`. Only the copy of the simulator that `sim/mutate` builds has them.

use super::{CLEAN, VIOLATION, regressions::saved, run_each, shrink::neighbour};
use crate::checks::{history::CheckOptions, invariants::Checker};
use crate::faults::{nemesis, schedule::Schedule};
use crate::{engine::run::run, explore};
use anstream::println;
use std::{collections::BTreeMap, ops::Range, time::Instant};

/// Builds and runs that copy.
pub const COMMAND: &str = "cargo run -p mutate -- sim";

/// Mutants that too few seeds find. The campaign runs only their saved schedules.
const RARE: [&str; 4] =
    ["KeepVoidSegments", "ForgetRepairAtReplacement", "FinishInsideRevision", "ContinueWithoutAddress"];

/// The switches in the copy of the core. Each function takes a position in `all`.
#[derive(Debug)]
pub struct Mutants {
    /// The repository that was copied.
    pub root: &'static str,
    /// The name and the harm of each mutant.
    pub all: &'static [(&'static str, &'static str)],
    pub plant: fn(usize),
    pub reset: fn(usize),
    /// Whether a run has reached the code of the mutant since it was planted.
    pub was_met: fn(usize) -> bool,
}

impl Mutants {
    /// Plants only this mutant for all further runs in this process. Returns its exact name.
    pub fn plant(&self, name: &str) -> Result<String, String> {
        let Some(switch) = self.all.iter().position(|(known, _)| known.eq_ignore_ascii_case(name)) else {
            let all: String = self.all.iter().map(|(name, harm)| format!("\n{name:<27} {harm}")).collect();
            return Err(format!("no mutant is named {name}. These exist:{all}"));
        };
        self.remove();
        (self.plant)(switch);
        Ok(self.all[switch].0.into())
    }

    pub fn remove(&self) {
        (0..self.all.len()).for_each(self.reset);
    }
}

/// A mutant must be found within this many seeds.
const SEEDS_TO_KILL_MAX: u64 = 1_000;

/// The first of these seeds with a violation, and the check that found it.
fn first_failure(
    seeds: &Range<u64>,
    schedule_of: impl Fn(u64) -> Schedule + Sync,
    jobs: u16,
) -> Option<(u64, Checker)> {
    let mut first: Option<(u64, Checker)> = None;
    run_each(seeds, schedule_of, jobs, CheckOptions::default(), false, |done| {
        if let Some(violation) = done.outcomes.violation
            && first.is_none_or(|(seed, _)| done.seed < seed)
        {
            first = Some((done.seed, violation.checker));
        }
        first.is_none()
    });
    first
}

/// The seed that found each mutant when `mutants.txt` was made.
fn known_seeds() -> BTreeMap<String, u64> {
    let row = |line: &str| {
        let mut words = line.split_whitespace();
        let (name, seeds) = (words.next()?, words.next()?);
        Some((name.to_owned(), seeds.parse::<u64>().ok()?.checked_sub(1)?))
    };
    include_str!("../../mutants.txt").lines().filter_map(row).collect()
}

/// Plants each mutant, looks for the first seed that finds it, and runs that seed again without the check
/// that found it.
pub fn find_all(mutants: &Mutants, jobs: u16, known: bool) -> Result<u8, String> {
    let begun = Instant::now();
    println!("{:<27} {:>13}  {:<24} found without that check by", "mutant", "seeds to kill", "found by");
    let mut killers = Vec::new();
    let mut code = CLEAN;
    let seeds = if known { known_seeds() } else { BTreeMap::new() };
    for (switch, &(name, _)) in mutants.all.iter().enumerate() {
        mutants.plant(name)?;
        if RARE.contains(&name) {
            println!("{name:<27} {:>13}  its regression", "rare");
            continue;
        }
        let failure = |seeds| first_failure(&seeds, nemesis::schedule, jobs);
        let again = seeds.get(name).and_then(|seed| failure(*seed..seed + 1));
        let Some((seed, checker)) = again.or_else(|| failure(0..SEEDS_TO_KILL_MAX)) else {
            let fate = if (mutants.was_met)(switch) { "survived" } else { "never met" };
            println!("{name:<27} {:>13}  {fate}", format!("> {SEEDS_TO_KILL_MAX}"));
            code = VIOLATION;
            continue;
        };
        let others = run(
            &nemesis::schedule(seed),
            CheckOptions { ignored: Some(checker), ..CheckOptions::default() },
            None,
        )
        .violation;
        let others = others.map_or_else(|| "-".into(), |violation| violation.checker.to_string());
        println!("{name:<27} {:>13}  {:<24} {others}", seed + 1, checker.to_string());
        killers.push(seed);
    }
    killers.sort_unstable();
    let median = killers.get(killers.len() / 2).map_or(0, |seed| seed + 1);
    println!("found: {} of {} mutants, in a median of {median} seeds", killers.len(), mutants.all.len());
    killers.dedup();
    code = code.max(replay_regressions(mutants, jobs)?).max(explore::find_mutants(mutants)?);
    mutants.remove();
    let falsely: Vec<u64> = killers
        .into_iter()
        .filter(|seed| run(&nemesis::schedule(*seed), CheckOptions::default(), None).violation.is_some())
        .collect();
    if falsely.is_empty() {
        println!("without a mutant these seeds find no violation");
    } else {
        println!("these seeds find a violation without a mutant, too, so they prove nothing: {falsely:?}");
        code = VIOLATION;
    }
    println!("{:.0} s", begun.elapsed().as_secs_f64());
    Ok(code)
}

/// Seeds tried for each saved schedule, the saved one included.
const NEIGHBOURS: u64 = 200;

/// Checks that the saved schedules still find the mutants that they name.
fn replay_regressions(mutants: &Mutants, jobs: u16) -> Result<u8, String> {
    let mut code = CLEAN;
    for (file, schedule) in saved(mutants.root)? {
        let Some(name) = &schedule.mutant else { continue };
        mutants.plant(name)?;
        match first_failure(&(0..NEIGHBOURS), |number| neighbour(&schedule, number), jobs) {
            Some((number, checker)) => {
                println!("{file}: {checker} finds {name}, {number} seeds after the saved one")
            }
            None => {
                println!(
                    "{file}: no check finds {name} any more, nor do neighbouring seeds: shrink another seed \
                     that finds it"
                );
                code = VIOLATION;
            }
        }
    }
    Ok(code)
}

/// Plants the mutant of a saved schedule. Returns the schedule, or its first neighbour that fails.
pub fn failing_regression(mutants: &Mutants, name: &str, jobs: u16) -> Result<Schedule, String> {
    let found = saved(mutants.root)?.into_iter().find(|(file, _)| file.strip_suffix(".jsonl") == Some(name));
    let (_, schedule) = found.ok_or_else(|| format!("sim/regressions has no file {name}.jsonl"))?;
    schedule.mutant.as_deref().map(|name| mutants.plant(name)).transpose()?;
    let failure = first_failure(&(0..NEIGHBOURS), |number| neighbour(&schedule, number), jobs);
    Ok(neighbour(&schedule, failure.map_or(0, |(number, _)| number)))
}
