//! Plays random request sequences ("programs") against etcd 3.7.1 and Quorate, and compares every response. A
//! program with a difference is shrunk to the fewest requests that still show it.

pub mod draw;
mod management;
mod player;
pub mod request;
mod response;
mod watches;
mod worker;

use crate::{compatibility::shrink::shrink, harness::process::Server};
use request::{Step, abbreviate};
use response::ResponseText;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    error::Error,
    ops::Range,
    rc::Rc,
};
use worker::{Difference, ProgramEnd, Templates, Worker};

/// Number of server pairs that work in parallel.
const WORKERS: usize = 4;
/// The run stops after this number of distinct differences.
const DIFFERENCES_MAX: usize = 5;
/// Printed programs use revisions from here on, because 0 has a special meaning.
const SHOWN_START: i64 = 1_000;

/// Selects random programs and the servers that play them.
#[derive(clap::Args, Debug)]
pub struct Programs {
    /// Number of requests, rounded up to whole programs.
    #[arg(long, default_value_t = 20_000)]
    requests: u64,
    /// Seed of the programs.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Play only the program with this number.
    #[arg(long)]
    program: Option<u64>,
    /// Compare etcd with itself: any difference is an error of the suite.
    #[arg(long)]
    pub self_check: bool,
}

impl Programs {
    /// Numbers of the selected programs, if each has this many requests.
    pub fn numbers(&self, requests: u64) -> Range<u64> {
        self.program.map_or_else(|| 0..self.requests.div_ceil(requests), |number| number..number + 1)
    }
}

#[derive(clap::Args, Debug)]
pub struct Options {
    #[command(flatten)]
    programs: Programs,
    /// Play only programs with users and roles (by default every fourth program).
    #[arg(long)]
    users: bool,
    /// Print the number of occurrences of every error.
    #[arg(long)]
    verbose: bool,
}

#[derive(Default, Debug)]
struct Counters {
    programs: usize,
    equal: usize,
    different: usize,
    /// One entry for each kind of difference: both responses without their numbers.
    differences: BTreeSet<String>,
    known: BTreeMap<&'static str, usize>,
    errors: BTreeMap<String, usize>,
}

/// State shared by all pairs of servers.
struct Run<'a> {
    options: &'a Options,
    other: Server,
    next: Cell<u64>,
    end: u64,
    counters: RefCell<Counters>,
}

/// Plays all programs; prints each difference and the totals.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let other = if options.programs.self_check { Server::Etcd } else { Server::Quorate };
    let templates = Templates::new([Server::Etcd, other])?;
    let Range { start, mut end } = options.programs.numbers(draw::STEPS);
    if options.users {
        end = start + (end - start) * draw::USERS_ONE_IN;
    }
    let run = Run { options, other, next: Cell::new(start), end, counters: RefCell::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let workers =
        (0..WORKERS).map(|number| run.work(Worker::new(Rc::clone(&templates), format!("worker-{number}"))));
    runtime.block_on(futures::future::try_join_all(workers))?;
    let Counters { programs, equal, different, known, errors, .. } = run.counters.into_inner();
    if options.verbose {
        errors.iter().for_each(|(error, count)| println!("{count:>8}  {error}"));
    }
    known.iter().for_each(|(row, count)| println!("known difference, {count} times: {row}"));
    let rejected: usize = errors.values().sum();
    println!(
        "{programs} programs (seed {}) against {} and etcd: {equal} requests passed ({rejected} of them \
         errors, of {} kinds), {different} programs failed",
        options.programs.seed,
        other.name(),
        errors.len()
    );
    Ok(different == 0)
}

impl Run<'_> {
    async fn work(&self, mut worker: Worker) -> Result<(), Box<dyn Error>> {
        while self.next.get() < self.end && self.counters.borrow().differences.len() < DIFFERENCES_MAX {
            let number = self.next.replace(self.next.get() + 1);
            if self.options.users && !draw::has_users(number) {
                continue;
            }
            let program = draw::program(self.options.programs.seed, number);
            let played = worker.play(&program).await?;
            {
                let mut counters = self.counters.borrow_mut();
                counters.programs += 1;
                counters.equal += played.responses.len().min(program.len());
                for response in &played.responses {
                    if let ResponseText::Failure(text) = response {
                        *counters.errors.entry(text.clone()).or_default() += 1;
                    }
                }
                match &played.end {
                    ProgramEnd::Equal => {}
                    ProgramEnd::KnownDifference(row) => *counters.known.entry(row).or_default() += 1,
                    ProgramEnd::Difference(_) => counters.different += 1,
                }
            }
            if let Some(difference) = played.difference()
                && self.counters.borrow_mut().differences.insert(difference.kind())
            {
                self.explain(&mut worker, number, program, difference).await?;
            }
        }
        Ok(())
    }

    /// Finds the shortest program that still shows the difference, and prints it.
    async fn explain(
        &self,
        worker: &mut Worker,
        number: u64,
        mut program: Vec<Step>,
        found: Difference,
    ) -> Result<(), Box<dyn Error>> {
        let steps = program.len();
        program.truncate(found.at + 1);
        let (kind, program, difference) = if let Some(again) = worker.play(&program).await?.difference() {
            let differs =
                async |tried: &[Step]| Ok::<_, Box<dyn Error>>(worker.play(tried).await?.difference());
            let (program, difference) = shrink(program, again, Step::smaller, differs).await?;
            ("", program, difference)
        } else if let Some(again) = worker.play_on_new_servers(&program).await?.difference() {
            let differs = async |tried: &[Step]| {
                Ok::<_, Box<dyn Error>>(worker.play_on_new_servers(tried).await?.difference())
            };
            let (program, difference) = shrink(program, again, Step::smaller, differs).await?;
            (", only on newly started servers", program, difference)
        } else {
            (", not reproducible", program, found)
        };
        // Printed in one call, because other pairs print concurrently.
        let mut text = format!(
            "DIFFERS  program {number}, {} of {steps} requests{kind}, starting at revision {SHOWN_START}\n",
            program.len()
        );
        for (at, step) in program.iter().enumerate() {
            text += &format!("  {at:>2}  {}\n", step.starting_at(SHOWN_START));
        }
        let [etcd, other] = difference
            .responses
            .each_ref()
            .map(|response| abbreviate(response.text()).replace('\n', "\n      "));
        println!("{text}  etcd:\n      {etcd}\n  {}:\n      {other}", self.other.name());
        Ok(())
    }
}
