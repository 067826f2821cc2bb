//! The entry point of the simulator's mutated copy. `ROOT` and `MUTANTS` are appended.

use crate::campaign::mutants::{Mutant, Mutants};
use crate::{campaign, faults::nemesis, run::run};
use quorate_core::switches::{self, MUTATIONS_MAX};
use std::{env, process::ExitCode};

/// Plants the mutations in `PLANT`. With `SEED`, runs this seed and prints the check that failed, the
/// trace hash and the mutations that were met. Without it, this is the usual command line.
pub fn main() -> ExitCode {
    (0..MUTATIONS_MAX).for_each(switches::reset);
    let planted = env::var("PLANT").unwrap_or_default();
    planted.split_whitespace().for_each(|id| switches::plant(id.parse().expect("PLANT has numbers")));
    if !MUTANTS.is_empty() {
        let (plant, reset, was_met) = (switches::plant, switches::reset, switches::was_met);
        return campaign::main(Some(&Mutants { root: ROOT, all: MUTANTS, plant, reset, was_met }));
    }
    let Ok(seed) = env::var("SEED") else { return campaign::main(None) };
    if planted.is_empty() {
        (0..MUTATIONS_MAX).for_each(switches::watch);
    }
    let schedule = nemesis::schedule(seed.parse().expect("SEED is a number"));
    let outcomes = run(&schedule, None, None);
    match &outcomes.violation {
        Some(violation) => print!("{}", violation.checker),
        None => print!("-"),
    }
    print!(" {}", outcomes.hash);
    (0..MUTATIONS_MAX).filter(|id| switches::was_met(*id)).for_each(|id| print!(" {id}"));
    println!();
    ExitCode::SUCCESS
}
