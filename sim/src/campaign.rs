//! Runs many seeds in parallel, shows progress, and plants mutants.

pub mod cli;
#[cfg(any(test, feature = "mutants"))]
pub mod regressions;
pub mod report;
pub mod shrink;

use crate::campaign::cli::Arguments;
use crate::campaign::report::{Summary, explain};
use crate::campaign::shrink::shrink;
use crate::checks::history::CheckOptions;
#[cfg(feature = "mutants")]
use crate::checks::invariants::Checker;
use crate::clients::coverage::SEEDS_FOR_ALL_CELLS;
use crate::engine::run::run;
use crate::engine::world::Outcomes;
use crate::faults::nemesis;
use crate::faults::schedule::Schedule;
use clap::Parser;
use indicatif::{ProgressBar, ProgressStyle};
#[cfg(feature = "mutants")]
use std::collections::BTreeMap;
use std::{
    ops::Range,
    process::ExitCode,
    sync::{
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::Instant,
};

const CLEAN: u8 = 0;
const VIOLATION: u8 = 1;
const USAGE: u8 = 2;
/// No violation was found, but a history could not be decided.
const UNDECIDED: u8 = 3;

pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    ExitCode::from(match execute(&arguments) {
        Ok(code) => code,
        Err(usage) => {
            eprintln!("error: {usage}");
            USAGE
        }
    })
}

fn execute(arguments: &Arguments) -> Result<u8, String> {
    let mutant = arguments.mutant.as_deref().map(plant).transpose()?;
    if arguments.mutants {
        return mutants(arguments.jobs, arguments.known);
    }
    if let Some(seeds) = &arguments.seeds {
        return Ok(run_many(seeds, arguments));
    }
    let mut schedule = match &arguments.replay {
        Some(file) => Schedule::load(file)?,
        None => nemesis::schedule(arguments.seed.unwrap_or(0)),
    };
    if let (Some(name), None) = (&schedule.mutant, &mutant) {
        println!(
            "This schedule finds the mutant {name}. To plant it, add `--features mutants -- --mutant {name}`."
        );
    }
    schedule.mutant = mutant.or(schedule.mutant);
    if arguments.shrink {
        schedule = shrink(&schedule, check_options(arguments), arguments.jobs)?;
    }
    if let Some(file) = &arguments.save {
        std::fs::write(file, schedule.to_text()).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    Ok(run_one(&schedule, arguments))
}

fn command(arguments: &Arguments, schedule: &Schedule) -> String {
    let what = match arguments.save.as_ref().or(arguments.replay.as_ref()) {
        Some(file) => format!("--replay {}", file.display()),
        None => format!("--seed {}", schedule.seed),
    };
    let features = if cfg!(feature = "mutants") { " --features mutants" } else { "" };
    let mutant = arguments.mutant.as_ref().map_or(String::new(), |name| format!(" --mutant {name}"));
    let without =
        arguments.without_checker.map_or(String::new(), |checker| format!(" --without-checker {checker}"));
    let search = if arguments.search { " --search" } else { "" };
    format!("cargo run -p sim{features} -- {what}{mutant}{without}{search}")
}

fn check_options(arguments: &Arguments) -> CheckOptions {
    CheckOptions { ignored: arguments.without_checker, by_search: arguments.search }
}

fn run_one(schedule: &Schedule, arguments: &Arguments) -> u8 {
    let options = check_options(arguments);
    let begun = Instant::now();
    let outcomes = run(schedule, options, None);
    if outcomes.violation.is_some() {
        print!("{}", explain(schedule, options, &command(arguments, schedule), arguments.trace));
        return VIOLATION;
    }
    if arguments.check && !is_deterministic(schedule, options, &outcomes) {
        return VIOLATION;
    }
    let mut summary = Summary::default();
    summary.add(schedule.seed, &outcomes);
    print!("{}", summary.text(begun.elapsed(), 1));
    println!("trace {}", outcomes.hash);
    if arguments.trace > 0 {
        let log = crate::engine::trace::SharedTraceLog::default();
        drop(run(schedule, options, Some(std::sync::Arc::clone(&log))));
        let lines = &log.lock().expect("the run is over").lines;
        lines.iter().skip(lines.len().saturating_sub(arguments.trace)).for_each(|line| println!("{line}"));
    }
    match outcomes.undecided {
        Some(text) => {
            println!("seed {}: {text}", schedule.seed);
            UNDECIDED
        }
        None => CLEAN,
    }
}

fn is_deterministic(schedule: &Schedule, options: CheckOptions, outcomes: &Outcomes) -> bool {
    let again = run(schedule, options, None);
    if again.hash == outcomes.hash {
        return true;
    }
    println!("seed {} is not deterministic: trace {} and then {}", schedule.seed, outcomes.hash, again.hash);
    false
}

/// The result of one of many seeds.
struct Done {
    seed: u64,
    outcomes: Outcomes,
    /// With `--check`: whether a second run gave the same trace.
    is_deterministic: bool,
}

fn run_many(seeds: &Range<u64>, arguments: &Arguments) -> u8 {
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} seeds, {per_sec}, {eta} left {msg}")
        .expect("a valid template");
    let bar = ProgressBar::new(seeds.end - seeds.start).with_style(style);
    // With `suspend`, the line is printed even if no progress bar is shown, for example when the output goes
    // to a file.
    let print_line = |line: String| bar.suspend(|| println!("{line}"));
    let begun = Instant::now();
    let options = check_options(arguments);
    let mut summary = Summary::default();
    let mut failed = Vec::new();
    run_each(seeds, nemesis::schedule, arguments.jobs, options, arguments.check, |done| {
        bar.inc(1);
        summary.add(done.seed, &done.outcomes);
        if let Some(violation) = &done.outcomes.violation {
            print_line(format!("seed {}: violation of {}: {}", done.seed, violation.checker, violation.text));
            failed.push(done.seed);
        } else if !done.is_deterministic {
            print_line(format!("seed {} is not deterministic", done.seed));
            failed.push(done.seed);
        } else if let Some(text) = &done.outcomes.undecided {
            print_line(format!("seed {}: {text}", done.seed));
        }
        true
    });
    bar.finish_and_clear();
    print!("{}", summary.text(begun.elapsed(), arguments.jobs));
    failed.sort_unstable();
    let Some(first) = failed.first() else {
        let empty = summary.coverage.empty();
        if summary.seeds >= SEEDS_FOR_ALL_CELLS && !empty.is_empty() {
            println!("the workload never draws these cells of the API:\n  {}", empty.join("\n  "));
            return VIOLATION;
        }
        if summary.undecided > 0 {
            println!("no violation found, but {} seeds are undecided", summary.undecided);
            return UNDECIDED;
        }
        println!("no violation found");
        return CLEAN;
    };
    println!("{} seeds failed: {failed:?}\n", failed.len());
    let schedule = nemesis::schedule(*first);
    print!("{}", explain(&schedule, options, &command(arguments, &schedule), arguments.trace));
    VIOLATION
}

/// Runs seeds on `jobs` threads until `on_done` returns false.
fn run_each(
    seeds: &Range<u64>,
    schedule_of: impl Fn(u64) -> Schedule + Sync,
    jobs: u16,
    options: CheckOptions,
    check: bool,
    mut on_done: impl FnMut(Done) -> bool,
) {
    let next = AtomicU64::new(seeds.start);
    let (sender, receiver) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..jobs {
            let (sender, next, schedule_of) = (sender.clone(), &next, &schedule_of);
            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let schedule = schedule_of(seed);
                    let outcomes = run(&schedule, options, None);
                    let is_deterministic = !check || run(&schedule, options, None).hash == outcomes.hash;
                    if sender.send(Done { seed, outcomes, is_deterministic }).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        while let Ok(done) = receiver.recv() {
            if !on_done(done) {
                next.store(seeds.end, Ordering::Relaxed);
            }
        }
    });
}

#[cfg(not(feature = "mutants"))]
fn plant(name: &str) -> Result<String, String> {
    Err(format!("mutant {name} can only be planted in a build with `--features mutants`"))
}

#[cfg(not(feature = "mutants"))]
fn mutants(_jobs: u16, _known: bool) -> Result<u8, String> {
    Err("mutants can only be planted in a build with `--features mutants`".into())
}

/// Plants a mutant for all further runs in this process. Returns its exact name.
#[cfg(feature = "mutants")]
fn plant(name: &str) -> Result<String, String> {
    use quorate_core::mutant::{Mutant, plant};
    let found = Mutant::ALL.iter().copied().find(|mutant| format!("{mutant:?}").eq_ignore_ascii_case(name));
    let mutant = found.ok_or_else(|| format!("no mutant is named {name}; there are {:?}", Mutant::ALL))?;
    plant(Some(mutant));
    Ok(format!("{mutant:?}"))
}

/// A mutant must be found within this many seeds.
#[cfg(feature = "mutants")]
const SEEDS_TO_KILL_MAX: u64 = 1_000;

/// The first of these seeds with a violation, and the check that found it.
#[cfg(feature = "mutants")]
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
#[cfg(feature = "mutants")]
fn known_seeds() -> BTreeMap<String, u64> {
    let row = |line: &str| {
        let mut words = line.split_whitespace();
        let (name, seeds) = (words.next()?, words.next()?);
        Some((name.to_owned(), seeds.parse::<u64>().ok()?.checked_sub(1)?))
    };
    include_str!("../mutants.txt").lines().filter_map(row).collect()
}

/// Plants each mutant, looks for the first seed that finds it, and runs that seed again without the check
/// that found it.
#[cfg(feature = "mutants")]
fn mutants(jobs: u16, known: bool) -> Result<u8, String> {
    use quorate_core::mutant::Mutant;
    let begun = Instant::now();
    println!("{:<27} {:>13}  {:<24} found without that check by", "mutant", "seeds to kill", "found by");
    let mut killers = Vec::new();
    let mut code = CLEAN;
    let seeds = if known { known_seeds() } else { BTreeMap::new() };
    for mutant in Mutant::ALL {
        let name = plant(&format!("{mutant:?}"))?;
        let failure = |seeds| first_failure(&seeds, nemesis::schedule, jobs);
        let again = seeds.get(&name).and_then(|seed| failure(*seed..seed + 1));
        let Some((seed, checker)) = again.or_else(|| failure(0..SEEDS_TO_KILL_MAX)) else {
            let fate = if quorate_core::mutant::was_met() { "survived" } else { "never met" };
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
    println!("found: {} of {} mutants, in a median of {median} seeds", killers.len(), Mutant::ALL.len());
    killers.dedup();
    code = code.max(replay_regressions(jobs)?);
    quorate_core::mutant::plant(None);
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
#[cfg(feature = "mutants")]
const NEIGHBOURS: u64 = 200;

/// Checks that the saved schedules still find the mutants that they name.
#[cfg(feature = "mutants")]
fn replay_regressions(jobs: u16) -> Result<u8, String> {
    use crate::campaign::regressions::{neighbour, saved};
    let mut code = CLEAN;
    for (file, schedule) in saved()? {
        let Some(name) = &schedule.mutant else { continue };
        plant(name)?;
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
