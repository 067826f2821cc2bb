//! Measures the simulator with generated mutations: see docs/testing/mutants.md.
//!
//! - `mutant`: the hand-written bugs in `sim/mutants`
//! - `areas`: the code that is mutated
//! - `finder`, `mutation`: the mutations of a file, and the edits that put each behind a switch
//! - `workspace`: the mutated copy of the sources, and its one build
//! - `batch`, `runner`: the choice of runs, and their processes
//! - `report`, `explanations`: the results, and the reasons for survivors

mod areas;
mod batch;
mod explanations;
mod finder;
mod mutant;
mod mutation;
mod report;
mod runner;
mod workspace;

use crate::batch::Fates;
use crate::mutation::Mutation;
use crate::report::Row;
use crate::runner::Runner;
use crate::workspace::{Build, Workspace};
use anstream::{eprintln, print, println};
use clap::Parser;
use std::{
    collections::BTreeMap,
    num::NonZeroUsize,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, ExitCode},
    sync::Mutex,
    thread,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Mutations share a run only within a batch of this size. So the runs do not depend on the sharding, and
/// their results in the journal can be reused with the same `--jobs`.
const BATCH: usize = 250;

/// Generate mutations of the simulated code and report which of them the simulator finds
///
/// An interrupted campaign resumes with the same command.
///
/// Exit code: 0 every survivor has a reason in sim/mutate/survivors.txt, 1 a survivor has none, 2 error.
#[derive(Debug, Parser)]
#[command(name = "mutate", args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Planted>,
    /// Try only N mutations: the first that compile, in a fixed random order
    #[arg(long, value_name = "N")]
    sample: Option<usize>,
    /// Draw a fresh sample: each number gives another random order
    #[arg(long, value_name = "N", default_value_t = 0)]
    draw: u64,
    /// Try only mutations with one of these texts in their key, such as a file or a function
    #[arg(long, value_name = "TEXT", num_args = 1..)]
    only: Vec<String>,
    /// Use the seeds from 0 to N, N not included
    #[arg(long, value_name = "N", default_value_t = 150)]
    seeds: u64,
    /// Count a mutation as a survivor after N seeds that have met it
    #[arg(long, value_name = "N", default_value_t = 40)]
    tries: usize,
    /// Try only part I of N parts, counted from 0; parts consist of batches of 250 mutations
    #[arg(long, value_name = "I/N", value_parser = shard, default_value = "0/1")]
    shard: (usize, usize),
    /// Number of simulators to run in parallel
    #[arg(long, default_value = "1")]
    jobs: NonZeroUsize,
}

#[derive(Debug, clap::Subcommand)]
enum Planted {
    /// Run a simulator that can plant the bugs in sim/mutants, as in `sim --mutant VoteTwice --seeds 0..5`
    Sim {
        /// The arguments of the simulator
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Build a real member for each bug in sim/mutants, for `chaos --server`, and print their folder
    Members,
    /// Build `quorate` with the patch tests/heavy/later-release.yaml, for the test of upgrades, and print its path
    LaterRelease,
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the package is in sim/mutate")
}

fn shard(text: &str) -> Result<(usize, usize), &'static str> {
    let numbers = text.split_once('/').and_then(|(part, parts)| part.parse().ok().zip(parts.parse().ok()));
    numbers.filter(|(part, parts)| part < parts).ok_or("expected I/N with I below N, such as 0/4")
}

fn main() -> ExitCode {
    campaign(&Arguments::parse()).unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(2)
    })
}

fn campaign(arguments: &Arguments) -> Result<ExitCode, String> {
    match &arguments.command {
        Some(Planted::Sim { arguments }) => {
            let error = Command::new(workspace::build_with_mutants(root())?).args(arguments).exec();
            return Err(format!("cannot start the simulator: {error}"));
        }
        Some(Planted::Members) => {
            println!("{}", workspace::build_members(root())?.display());
            return Ok(ExitCode::SUCCESS);
        }
        Some(Planted::LaterRelease) => {
            println!("{}", workspace::build_later_release(root())?.display());
            return Ok(ExitCode::SUCCESS);
        }
        None => {}
    }
    let survivors = workspace::read(&root().join("sim/mutate/survivors.txt"))?;
    let classes = explanations::parse(&survivors)?;
    let workspace = Workspace::read(root())?;
    let order = draw(&workspace.mutations, arguments);
    let Build { simulator, sample, results } =
        workspace.build(order, arguments.sample.unwrap_or(usize::MAX))?;
    let fates = decide(&sample, &Runner::new(simulator, &results.join("journal.txt"))?, arguments)?;
    let rows = workspace.mutations.iter().filter_map(|mutation| {
        let class = classes.get(mutation.key.as_str()).copied();
        Some(Row { mutation, fate: fates.get(&mutation.id)?.clone(), class })
    });
    let rows: Vec<Row> = rows.collect();
    let file = results.join("report.tsv");
    workspace::write(&file, &rows.iter().map(Row::line).collect::<String>())?;
    rows.iter().filter(|row| row.is_unexplained()).for_each(|row| print!("{}", row.line()));
    print_obsolete(&classes, &workspace.mutations, &fates);
    println!("{}all results: {}", report::summary(&rows, &workspace.mutations), file.display());
    Ok(ExitCode::from(u8::from(rows.iter().any(Row::is_unexplained))))
}

fn decide(sample: &[usize], runner: &Runner, arguments: &Arguments) -> Result<Fates, String> {
    eprintln!("recording the mutations that {} seeds meet", arguments.seeds);
    let unmutated = in_parallel(0..arguments.seeds, arguments.jobs, |seed| {
        let outcome = runner.run(seed, &[])?;
        let error = |check| Err(format!("seed {seed} fails without a mutation: {check}"));
        outcome.failure.clone().map_or(Ok(outcome), error)
    })?;
    let (part, parts) = arguments.shard;
    let batches = sample.chunks(BATCH).skip(part).step_by(parts);
    // Every job gets a share of each batch, so that a small sample keeps all jobs busy, too.
    let shares: Vec<&[usize]> =
        batches.flat_map(|batch| batch.chunks(batch.len().div_ceil(arguments.jobs.get()))).collect();
    let fates = in_parallel(shares.iter().enumerate(), arguments.jobs, |(number, share)| {
        eprintln!("trying share {} of {}", number + 1, shares.len());
        batch::decide(share, &unmutated, arguments.tries, &|seed, planted| runner.run(seed, planted))
    })?;
    Ok(fates.into_iter().flatten().collect())
}

/// The order depends only on the keys and the draw, so most of a sample stays the same when the code changes.
fn draw<'a>(mutations: &'a [Mutation], arguments: &Arguments) -> Vec<&'a Mutation> {
    let is_chosen =
        |key: &str| arguments.only.is_empty() || arguments.only.iter().any(|text| key.contains(text));
    let mut chosen: Vec<&Mutation> = mutations.iter().filter(|mutation| is_chosen(&mutation.key)).collect();
    chosen.sort_by_cached_key(|mutation| xxh3_64_with_seed(mutation.key.as_bytes(), arguments.draw));
    chosen
}

fn print_obsolete(classes: &BTreeMap<&str, &str>, mutations: &[Mutation], fates: &Fates) {
    for (key, class) in classes {
        match mutations.iter().find(|mutation| mutation.key == *key) {
            None => println!("survivors.txt has a mutation that no longer exists: {key}"),
            Some(mutation) if fates.get(&mutation.id).is_some_and(|fate| fate.killed.is_some()) => {
                println!("survivors.txt has a mutation as \"{class}\" that was killed: {key}");
            }
            Some(_) => {}
        }
    }
}

/// The results are in the order of the tasks.
fn in_parallel<T, R: Send>(
    tasks: impl Iterator<Item = T> + Send,
    jobs: NonZeroUsize,
    work: impl Fn(T) -> Result<R, String> + Sync,
) -> Result<Vec<R>, String> {
    let (tasks, results) = (Mutex::new(tasks.enumerate()), Mutex::new(BTreeMap::new()));
    let next = || tasks.lock().expect("no job panics").next();
    thread::scope(|scope| {
        for _ in 0..jobs.get() {
            scope.spawn(|| {
                while let Some((position, task)) = next() {
                    let result = work(task);
                    results.lock().expect("no job panics").insert(position, result);
                }
            });
        }
    });
    results.into_inner().expect("no job panics").into_values().collect()
}
