//! The entry point of the simulator's mutated copy.

use crate::checks::history::CheckOptions;
use crate::{campaign, engine::run::run, faults::nemesis};
use quorate_core::switches::{self, MUTATIONS_MAX};
use std::{env, process::ExitCode};

/// Plants the mutations in `PLANT`. With `SEED`, runs this seed and prints the check that failed and the
/// mutations that were met. Without it, this is the usual command line.
pub fn main() -> ExitCode {
    let planted = env::var("PLANT").unwrap_or_default();
    planted.split_whitespace().for_each(|id| switches::plant(id.parse().expect("PLANT has numbers")));
    let Ok(seed) = env::var("SEED") else { return campaign::main() };
    if planted.is_empty() {
        (0..MUTATIONS_MAX).for_each(switches::watch);
    }
    let schedule = nemesis::schedule(seed.parse().expect("SEED is a number"));
    match run(&schedule, CheckOptions::default(), None).violation {
        Some(violation) => print!("{}", violation.checker),
        None => print!("-"),
    }
    (0..MUTATIONS_MAX).filter(|id| switches::was_met(*id)).for_each(|id| print!(" {id}"));
    println!();
    ExitCode::SUCCESS
}
