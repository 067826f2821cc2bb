//! Plants the bugs of `sim/mutants`. Only the copy of the simulator that `sim/mutate` builds has them.

use super::cli::Arguments;
use super::regressions::saved;
use super::shrink::neighbour;
use super::{CLEAN, VIOLATION, schedule_of};
use crate::engine::checker::Checker;
use crate::engine::jobs::find_first;
use crate::explore;
use crate::faults::schedule::Schedule;
use crate::run::run;
use anstream::println;
use std::env;
use std::process::Command;
use std::time::Instant;

/// The simulator of a release knows no checkout, so it must be started in one.
const CHECKOUT: &str =
    if option_env!("QUORATE_PACKAGED").is_some() { "." } else { concat!(env!("CARGO_MANIFEST_DIR"), "/..") };

/// Builds and runs that copy.
pub const COMMAND: &str = "cargo run -p mutate -- sim";

/// The switches in the copy of the core. Each function takes a position in `all`.
#[derive(Debug)]
pub struct Mutants {
    /// The repository that was copied.
    pub root: &'static str,
    pub all: &'static [Mutant],
    pub plant: fn(usize),
    pub reset: fn(usize),
    /// Whether a run has reached the code of the mutant since it was planted.
    pub was_met: fn(usize) -> bool,
}

/// The fields of a file in `sim/mutants`.
#[derive(Debug)]
pub struct Mutant {
    pub name: &'static str,
    pub harm: &'static str,
    pub test: Option<&'static str>,
}

impl Mutants {
    /// Plants only this mutant for all further runs in this process. Returns its exact name.
    pub fn plant(&self, name: &str) -> Result<String, String> {
        let Some(switch) = self.all.iter().position(|known| known.name.eq_ignore_ascii_case(name)) else {
            let all: String =
                self.all.iter().map(|Mutant { name, harm, .. }| format!("\n{name:<27} {harm}")).collect();
            return Err(format!("no mutant is named {name}. These exist:{all}"));
        };
        self.remove();
        (self.plant)(switch);
        Ok(self.all[switch].name.into())
    }

    pub fn remove(&self) {
        (0..self.all.len()).for_each(self.reset);
    }
}

/// The check that fails in a run.
fn failed_check(schedule: &Schedule) -> Option<Checker> {
    run(schedule, None, None).violation.map(|violation| violation.checker)
}

/// Plants each mutant in turn, and prints how it was found. Without `names`, all mutants are chosen.
pub fn find_all(mutants: &Mutants, names: &[String], arguments: &Arguments) -> Result<u8, String> {
    let names = names.iter().map(|name| mutants.plant(name)).collect::<Result<Vec<_>, _>>()?;
    let begun = Instant::now();
    let mut failed_runs = Vec::new();
    let mut survivors = Vec::new();
    for (switch, &Mutant { name, test, .. }) in mutants.all.iter().enumerate() {
        if !names.is_empty() && !names.iter().any(|chosen| chosen == name) {
            continue;
        }
        mutants.plant(name)?;
        let mut runs = failing_regressions(mutants, name, arguments)?;
        if runs.is_empty() && test.is_none() {
            runs.extend(failing_seed(name, arguments));
        }
        let is_found = match test {
            Some(test) if let Some(test) = test.strip_prefix("recipes::") => {
                recipes_find(test, name, switch, arguments.seeds_max)?
            }
            Some("exploration") => explore::finds_mutant(name)?,
            Some(test) => test_finds(test, name, switch)?,
            None => !runs.is_empty(),
        };
        if !is_found {
            let was_met = test.is_some() || (mutants.was_met)(switch);
            println!("{name:<27} {}", if was_met { "SURVIVED" } else { "NEVER MET" });
            survivors.push(name);
        }
        runs.retain(|run| !failed_runs.contains(run));
        failed_runs.extend(runs);
    }
    let mut code = if names.is_empty() { explore::find_mutants(|name| mutants.plant(name))? } else { CLEAN };
    mutants.remove();
    for schedule in failed_runs.iter().filter(|schedule| failed_check(schedule).is_some()) {
        println!("this run fails without a mutant, too, so it proves nothing:\n{}", schedule.to_text());
        code = VIOLATION;
    }
    let tried = if names.is_empty() { mutants.all.len() } else { names.len() };
    println!("found {} of {tried} mutants in {} s", tried - survivors.len(), begun.elapsed().as_secs());
    if !survivors.is_empty() {
        println!("not found: {}", survivors.join(" "));
        code = VIOLATION;
    }
    Ok(code)
}

fn failing_seed(name: &str, arguments: &Arguments) -> Option<Schedule> {
    let (seed, checker) = find_first(0..arguments.seeds_max, arguments.jobs, |seed| {
        failed_check(&schedule_of(seed, arguments))
    })?;
    println!("{name:<27} found by {checker} in seed {seed}");
    Some(schedule_of(seed, arguments))
}

fn test_finds(test: &str, name: &str, switch: usize) -> Result<bool, String> {
    if !test_passes(test, "")? {
        return Err(format!("the test {test} fails without a mutant: run `cargo test`"));
    }
    let fails = !test_passes(test, &switch.to_string())?;
    if fails {
        println!("{name:<27} found by the test {test}");
    }
    Ok(fails)
}

/// Runs one test of `core/tests` in the copy, with these switches on.
fn test_passes(test: &str, planted: &str) -> Result<bool, String> {
    let variables = [
        ("PLANT", planted),
        ("PROPTEST_MAX_SHRINK_ITERS", "0"),
        ("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1"),
    ];
    Ok(failure_of(["quorate-core", "actors", test], &variables)?.is_none())
}

/// Searches a seed of the simulated recipes that fails with the mutant, and passes without it.
fn recipes_find(test: &str, name: &str, switch: usize, seeds_max: u64) -> Result<bool, String> {
    let place = ["quorate-client", "simulated", test];
    let (planted, seeds) = (switch.to_string(), seeds_max.to_string());
    let Some(output) = failure_of(place, &[("PLANT", &planted), ("SEEDS", &seeds)])? else {
        return Ok(false);
    };
    let found = output.lines().find_map(|line| line.strip_prefix("SEED=")?.split_once(": "));
    let (seed, violation) =
        found.ok_or_else(|| format!("the test {test} fails without a violation:\n{output}"))?;
    if failure_of(place, &[("PLANT", ""), ("SEED", seed)])?.is_some() {
        return Err(format!(
            "the test {test} fails without a mutant: run `SEED={seed} cargo test --test simulated`"
        ));
    }
    println!("{name:<27} found by the recipes in seed {seed}: {violation}");
    Ok(true)
}

/// Runs one test in the copy, and returns its output if it fails.
fn failure_of(
    [package, program, test]: [&str; 3],
    variables: &[(&str, &str)],
) -> Result<Option<String>, String> {
    let output = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["test", "--quiet", "--target-dir", "target", "-p", package, "--test", program])
        .args(["--", "--exact", test])
        .current_dir(CHECKOUT)
        .envs(variables.iter().copied())
        .output()
        .map_err(|error| format!("cannot start cargo: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    if !text.contains("running 1 test") {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("`{program}` of {package} has no test {test}, or does not compile:\n{errors}"));
    }
    Ok((!output.status.success()).then(|| text.into_owned()))
}

/// Seeds tried for each saved schedule, the saved one included.
const NEIGHBOURS: u64 = 200;

fn failing_neighbour(schedule: &Schedule, arguments: &Arguments) -> Option<(u64, Checker)> {
    let numbers = 0..NEIGHBOURS.min(arguments.seeds_max);
    find_first(numbers, arguments.jobs, |number| failed_check(&neighbour(schedule, number)))
}

/// A failing run for each saved schedule that names the planted mutant, and still finds it.
fn failing_regressions(
    mutants: &Mutants,
    name: &str,
    arguments: &Arguments,
) -> Result<Vec<Schedule>, String> {
    let mut runs = Vec::new();
    for (file, schedule) in saved(mutants.root)? {
        if schedule.mutant.as_deref() != Some(name) {
            continue;
        }
        if let Some((number, checker)) = failing_neighbour(&schedule, arguments) {
            println!("{name:<27} found by {checker} in {file}, neighbour {number}");
            runs.push(neighbour(&schedule, number));
        } else {
            println!("{name:<27} warning: {file} no longer finds this mutant");
        }
    }
    Ok(runs)
}

/// Plants the mutant of a saved schedule. Returns the schedule, or its first neighbour that fails.
pub fn failing_regression(mutants: &Mutants, name: &str, arguments: &Arguments) -> Result<Schedule, String> {
    let found = saved(mutants.root)?.remove(&format!("{name}.jsonl"));
    let schedule = found.ok_or_else(|| format!("sim/regressions has no file {name}.jsonl"))?;
    schedule.mutant.as_deref().map(|name| mutants.plant(name)).transpose()?;
    let failure = failing_neighbour(&schedule, arguments);
    Ok(neighbour(&schedule, failure.map_or(0, |(number, _)| number)))
}
