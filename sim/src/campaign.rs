//! Runs many seeds in parallel, shows progress, and plants mutants.

pub mod cli;
mod export;
pub mod mutants;
pub mod progress;
pub mod regressions;
pub mod shrink;
mod totals;

use crate::campaign::cli::Arguments;
use crate::campaign::mutants::{COMMAND, Mutants, failing_regression, find_all};
use crate::campaign::progress::{Campaign, Merged, Progress};
use crate::campaign::shrink::shrink;
use crate::campaign::totals::Totals;
use crate::engine::jobs::run_each;
use crate::engine::verdict::{CLEAN, UNDECIDED, VIOLATION};
use crate::explore;
use crate::faults::nemesis;
use crate::faults::schedule::Schedule;
use crate::report::Report;
use crate::run::run;
use crate::run::simulation::Outcomes;
use anstream::{eprintln, print, println};
use clap::Parser;
use indicatif::{ProgressBar, ProgressStyle};
use std::{
    ops::Range,
    path::Path,
    process::ExitCode,
    time::{Duration, Instant},
};

const USAGE: u8 = 2;
/// A campaign that is killed loses the results of at most this much time.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

pub fn main(mutants: Option<&Mutants>) -> ExitCode {
    let arguments = Arguments::parse();
    ExitCode::from(match execute(&arguments, mutants) {
        Ok(code) => code,
        Err(usage) => {
            eprintln!("error: {usage}");
            USAGE
        }
    })
}

pub(crate) fn execute(arguments: &Arguments, mutants: Option<&Mutants>) -> Result<u8, String> {
    let mutants = || {
        mutants.ok_or_else(|| format!("this build has no mutants: give the same arguments to `{COMMAND}`"))
    };
    let mutant = arguments.mutant.as_deref().map(|name| mutants()?.plant(name)).transpose()?;
    if let Some(names) = &arguments.mutants {
        return find_all(mutants()?, names, arguments);
    }
    if let Some(scope) = &arguments.explore {
        return if scope == "mutants" {
            explore::find_mutants(|name| mutants()?.plant(name))
        } else {
            explore::explore(scope)
        };
    }
    if let Some(seeds) = &arguments.seeds {
        return run_many(seeds, arguments);
    }
    if !arguments.merge.is_empty() {
        let shards: Result<Vec<_>, _> = arguments.merge.iter().map(|file| Progress::load(file)).collect();
        let merged = Merged::of(&shards?)?;
        merged.totals.verdicts.iter().for_each(|(seed, text)| println!("seed {seed}: {text}"));
        print!("{}{merged}", statistics(&merged.totals, arguments));
        return Ok(merged.exit_code());
    }
    let mut schedule = match (&arguments.replay, &arguments.regression) {
        (Some(file), _) => Schedule::load(file)?,
        (None, Some(name)) => failing_regression(mutants()?, name, arguments)?,
        (None, None) => schedule_of(arguments.seed.unwrap_or(0), arguments),
    };
    if let (Some(name), None, None) = (&schedule.mutant, &mutant, &arguments.regression) {
        println!(
            "This schedule finds the mutant {name}. To plant it, use `{COMMAND} --mutant {name} --replay FILE`."
        );
    }
    schedule.mutant = mutant.or(schedule.mutant);
    let save =
        |schedule: &Schedule| arguments.save.iter().try_for_each(|file| write(file, &schedule.to_text()));
    save(&schedule)?;
    if arguments.shrink {
        schedule = shrink(&schedule, arguments.without_checker, arguments.jobs, &save)?;
    }
    run_one(&schedule, arguments)
}

/// Replaces a file in one step, so that a killed process leaves the old or the new contents. Devices and
/// links, such as /dev/stdout, are written in place.
fn write(file: &Path, text: &str) -> Result<(), String> {
    let written = if file.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        std::fs::write(file, text)
    } else {
        let mut partial = file.as_os_str().to_owned();
        partial.push(".partial");
        std::fs::write(&partial, text).and_then(|()| std::fs::rename(&partial, file))
    };
    written.map_err(|error| format!("cannot write {}: {error}", file.display()))
}

fn command(arguments: &Arguments, schedule: &Schedule) -> String {
    let start = command_without_seed(arguments);
    match (&arguments.regression, arguments.save.as_ref().or(arguments.replay.as_ref())) {
        (Some(name), _) => format!("{start} --regression {name}"),
        (None, Some(file)) => format!("{start} --replay {}", file.display()),
        (None, None) => format!("{start} --seed {}", schedule.seed),
    }
}

fn command_without_seed(arguments: &Arguments) -> String {
    let plants = arguments.mutant.is_some() || arguments.regression.is_some();
    let program = if plants { COMMAND } else { "cargo run -p sim --" };
    let mutant = arguments.mutant.as_ref().map_or(String::new(), |name| format!(" --mutant {name}"));
    let without =
        arguments.without_checker.map_or(String::new(), |checker| format!(" --without-checker {checker}"));
    let check = if arguments.check { " --check" } else { "" };
    let stories = if arguments.stories { " --stories" } else { "" };
    format!("{program}{mutant}{without}{check}{stories}")
}

fn statistics(totals: &Totals, arguments: &Arguments) -> String {
    if arguments.statistics { totals.statistics() } else { String::new() }
}

fn run_one(schedule: &Schedule, arguments: &Arguments) -> Result<u8, String> {
    let ignored = arguments.without_checker;
    let begun = Instant::now();
    let outcomes = run(schedule, ignored, None);
    let took = begun.elapsed();
    if outcomes.violation.is_none()
        && let Some(text) = verdict(schedule, &outcomes, arguments)
    {
        println!("seed {}: {text}", schedule.seed);
        return Ok(VIOLATION);
    }
    if outcomes.violation.is_none() && !arguments.explain {
        let totals = Totals::of(schedule.seed, &outcomes, None);
        print!("{}{totals}", statistics(&totals, arguments));
        println!("took {:.1} s\ntrace {}", took.as_secs_f64(), outcomes.hash);
    }
    tell(schedule, &outcomes, arguments)?;
    if let Some(file) = &arguments.export {
        export::export(&outcomes, file)?;
    }
    if outcomes.violation.is_some() {
        return Ok(VIOLATION);
    }
    if !arguments.explain {
        let until = if outcomes.early_end.is_some() { " before its early end" } else { "" };
        println!("seed {}: no violation found{until}", schedule.seed);
    }
    Ok(CLEAN)
}

/// Prints and writes as much of a run's report as the arguments request, and at least a violation.
fn tell(schedule: &Schedule, outcomes: &Outcomes, arguments: &Arguments) -> Result<(), String> {
    let has_failed = outcomes.violation.is_some();
    if !has_failed && !arguments.explain && arguments.report.is_none() && arguments.trace == 0 {
        println!("--report FILE.html writes the timeline of this run");
        return Ok(());
    }
    let ignored = arguments.without_checker;
    let report = Report::of(schedule, ignored, outcomes, command(arguments, schedule));

    report.last_notes(arguments.trace).iter().for_each(|note| println!("{note}"));
    if arguments.explain {
        print!("{}", report.explanation());
    } else if has_failed {
        print!("{}", report.summary());
    }
    if let Some(file) = &arguments.report {
        write(file, &report.page())?;
        println!("the report is in {}", file.display());
    }
    Ok(())
}

/// Why a run has failed, in one line. With `--check`, a run without a violation is repeated.
fn verdict(schedule: &Schedule, outcomes: &Outcomes, arguments: &Arguments) -> Option<String> {
    if let Some(violation) = &outcomes.violation {
        let lines = violation.text.words.lines().take_while(|line| !line.starts_with(' '));
        return Some(format!("violation of {}: {}", violation.checker, Vec::from_iter(lines).join(" ")));
    }
    let again = arguments.check.then(|| run(schedule, arguments.without_checker, None).hash)?;
    (again != outcomes.hash).then(|| format!("two runs have different traces: {} and {again}", outcomes.hash))
}

fn schedule_of(seed: u64, arguments: &Arguments) -> Schedule {
    let schedule = nemesis::schedule(seed);
    if arguments.stories { schedule.only_stories() } else { schedule }
}

fn run_many(seeds: &Range<u64>, arguments: &Arguments) -> Result<u8, String> {
    let ignored = arguments.without_checker;
    let build =
        arguments.results.as_ref().map(|_| run(&nemesis::schedule(0), ignored, None).hash.to_string());
    let campaign = Campaign {
        seeds: seeds.clone(),
        options: command_without_seed(arguments),
        build: build.unwrap_or_default(),
    };
    let mut progress = Progress::new(campaign, arguments.shard.unwrap_or_default());
    if let Some(file) = &arguments.results {
        progress = progress.resume(file)?;
    }
    let begun = Instant::now();
    let first = progress.remaining().start;
    run_remaining(&mut progress, arguments)?;
    let count = progress.remaining().start - first;
    let merged = Merged::of(&[progress])?;
    print!("{}{merged}", statistics(&merged.totals, arguments));
    println!("{count} seeds took {:.1} s with --jobs {}", begun.elapsed().as_secs_f64(), arguments.jobs);
    if let Some(seed) = merged.totals.verdicts.keys().next() {
        let schedule = schedule_of(*seed, arguments);
        println!();
        tell(&schedule, &run(&schedule, ignored, None), arguments)?;
        return Ok(VIOLATION);
    }
    println!("no violation found");
    Ok(CLEAN)
}

/// Runs the seeds of a shard until none is left or the time is over.
fn run_remaining(progress: &mut Progress, arguments: &Arguments) -> Result<(), String> {
    let save =
        |progress: &Progress| arguments.results.iter().try_for_each(|file| write(file, &progress.to_text()));
    let (positions, seed_of) = (progress.remaining(), progress.seeds());
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} seeds, {per_sec}, {eta} left {msg}")
        .expect("a valid template");
    let bar = ProgressBar::new(positions.end.saturating_sub(positions.start)).with_style(style);
    let begun = Instant::now();
    save(progress)?;
    let (mut saved_at, mut saved) = (begun, Ok(()));
    let run_seed = |position| {
        let seed = seed_of(position);
        let schedule = schedule_of(seed, arguments);
        let outcomes = run(&schedule, arguments.without_checker, None);
        let verdict = verdict(&schedule, &outcomes, arguments);
        bar.inc(1);
        if let Some(text) = &verdict {
            // With `suspend`, the line is printed even if no progress bar is shown.
            bar.suspend(|| println!("seed {seed}: {text}"));
        }
        Totals::of(seed, &outcomes, verdict)
    };
    run_each(positions, arguments.jobs, run_seed, |position, totals| {
        progress.add(position, totals);
        if saved_at.elapsed() >= SAVE_INTERVAL {
            (saved_at, saved) = (Instant::now(), save(progress));
        }
        saved.is_ok() && arguments.minutes.is_none_or(|limit| begun.elapsed() < limit)
    });
    bar.finish_and_clear();
    saved.and_then(|()| save(progress))
}
