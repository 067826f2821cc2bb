//! Plants the bugs of `sim/mutants`. Only the copy of the simulator that `sim/mutate` builds has them.

use super::{CLEAN, VIOLATION, cli::Arguments, regressions::saved, shrink::neighbour};
use crate::checks::invariants::Checker;
use crate::engine::{jobs::find_first, run::run};
use crate::explore;
use crate::faults::{nemesis, schedule::Schedule};
use anstream::println;
use std::{fs, time::Instant};

/// Builds and runs that copy.
pub const COMMAND: &str = "cargo run -p mutate -- sim";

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

/// The check that fails in a run.
fn failed_check(schedule: &Schedule, ignored: Option<Checker>) -> Option<Checker> {
    run(schedule, ignored, None).violation.map(|violation| violation.checker)
}

/// Plants each mutant, looks for the first seed that finds it, and runs that seed again without the check
/// that found it. Without `names`, all mutants are chosen.
pub fn find_all(mutants: &Mutants, names: &[String], arguments: &Arguments) -> Result<u8, String> {
    let names = names.iter().map(|name| mutants.plant(name)).collect::<Result<Vec<_>, _>>()?;
    let is_chosen = |name: &str| names.is_empty() || names.iter().any(|chosen| chosen == name);
    let begun = Instant::now();
    println!("{:<27} {:>13}  {:<24} found without that check by", "mutant", "seeds to kill", "found by");
    let mut killers = Vec::new();
    let mut code = CLEAN;
    let table = fs::read_to_string(format!("{}/sim/mutants.txt", mutants.root)).unwrap_or_default();
    for (switch, &(name, _)) in mutants.all.iter().enumerate().filter(|(_, mutant)| is_chosen(mutant.0)) {
        mutants.plant(name)?;
        let row = table.lines().find_map(|row| row.strip_prefix(name)?.strip_prefix(' '));
        let known = row.and_then(|row| row.split_whitespace().next()).unwrap_or_default();
        if known == "rare" {
            println!("{name:<27} {:>13}  its regression", "rare");
            continue;
        }
        let failure =
            |seeds| find_first(seeds, arguments.jobs, |seed| failed_check(&nemesis::schedule(seed), None));
        let known = known.parse::<u64>().ok().filter(|seeds| arguments.known && *seeds > 0);
        let again = known.and_then(|seeds| failure(seeds - 1..seeds));
        let Some((seed, checker)) = again.or_else(|| failure(0..arguments.seeds_max)) else {
            let fate = if (mutants.was_met)(switch) { "survived" } else { "never met" };
            println!("{name:<27} {:>13}  {fate}", format!("> {}", arguments.seeds_max));
            code = VIOLATION;
            continue;
        };
        let others = failed_check(&nemesis::schedule(seed), Some(checker));
        let others = others.map_or_else(|| "-".into(), |other| other.to_string());
        println!("{name:<27} {:>13}  {:<24} {others}", seed + 1, checker.to_string());
        killers.push(seed);
    }
    killers.sort_unstable();
    let median = killers.get(killers.len() / 2).map_or(0, |seed| seed + 1);
    let tried = if names.is_empty() { mutants.all.len() } else { names.len() };
    println!("found: {} of {tried} mutants, in a median of {median} seeds", killers.len());
    killers.dedup();
    code = code.max(replay_regressions(mutants, is_chosen, arguments)?);
    if names.is_empty() {
        code = code.max(explore::find_mutants(mutants)?);
    }
    mutants.remove();
    killers.retain(|seed| failed_check(&nemesis::schedule(*seed), None).is_some());
    if killers.is_empty() {
        println!("without a mutant these seeds find no violation");
    } else {
        println!("these seeds find a violation without a mutant, too, so they prove nothing: {killers:?}");
        code = VIOLATION;
    }
    println!("{:.0} s", begun.elapsed().as_secs_f64());
    Ok(code)
}

/// Seeds tried for each saved schedule, the saved one included.
const NEIGHBOURS: u64 = 200;

fn failing_neighbour(schedule: &Schedule, arguments: &Arguments) -> Option<(u64, Checker)> {
    let numbers = 0..NEIGHBOURS.min(arguments.seeds_max);
    find_first(numbers, arguments.jobs, |number| failed_check(&neighbour(schedule, number), None))
}

/// Checks that the saved schedules still find the mutants that they name.
fn replay_regressions(
    mutants: &Mutants,
    is_chosen: impl Fn(&str) -> bool,
    arguments: &Arguments,
) -> Result<u8, String> {
    let mut code = CLEAN;
    for (file, schedule) in saved(mutants.root)? {
        let Some(name) = schedule.mutant.as_deref().filter(|name| is_chosen(name)) else { continue };
        mutants.plant(name)?;
        if let Some((number, checker)) = failing_neighbour(&schedule, arguments) {
            println!("{file}: {checker} finds {name}, {number} seeds after the saved one");
        } else {
            println!("{file}: no check finds {name} any more: shrink another seed that finds it");
            code = VIOLATION;
        }
    }
    Ok(code)
}

/// Plants the mutant of a saved schedule. Returns the schedule, or its first neighbour that fails.
pub fn failing_regression(mutants: &Mutants, name: &str, arguments: &Arguments) -> Result<Schedule, String> {
    let found = saved(mutants.root)?.remove(&format!("{name}.jsonl"));
    let schedule = found.ok_or_else(|| format!("sim/regressions has no file {name}.jsonl"))?;
    schedule.mutant.as_deref().map(|name| mutants.plant(name)).transpose()?;
    let failure = failing_neighbour(&schedule, arguments);
    Ok(neighbour(&schedule, failure.map_or(0, |(number, _)| number)))
}
