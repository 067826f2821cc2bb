//! Explores every state of three production consensus actors within a small scope.
//! `docs/testing/exploration.md` says which behaviours a scope includes, and which it does not.
//!
//! Two members count as equal if a 128-bit fingerprint of their disks and fields is. Any message may be lost, so the
//! search skips a state that it has seen with more messages. A test checks that its shortcuts miss no state.

mod host;
mod mutants;
mod network;
mod old_disks;
mod properties;
mod scope;
mod search;
mod states;
#[cfg(test)]
mod tests;

pub use self::mutants::{find_mutants, finds_mutant};

use self::host::Output;
use self::scope::{Scope, bounds_of};
use self::search::{Move, Search};
use self::states::Stop;
use crate::engine::verdict::{CLEAN, UNDECIDED, VIOLATION};
use anstream::println;
use std::time::Instant;

/// Explores a scope, prints the result, and returns the exit code.
///
/// # Errors
/// The text is not a scope.
pub fn explore(text: &str) -> Result<u8, String> {
    let scope: Scope = text.parse()?;
    let (mut search, begun) = (Search::new(scope), Instant::now());
    let result = search.run();
    println!(
        "{}: {} distinct states of the cluster, {} of single members, in {:.1} s",
        bounds_of(text),
        search.count(),
        search.states.count(),
        begun.elapsed().as_secs_f64()
    );
    Ok(match result {
        Ok(()) => {
            println!("the scope is exhausted: no violation found");
            CLEAN
        }
        Err(Stop::TooMany(things)) => {
            println!("no violation found so far, but the scope has too many {things}: choose a smaller one");
            UNDECIDED
        }
        Err(Stop::Broken((checker, text))) => {
            trace(&mut search).iter().for_each(|line| println!("{line}"));
            println!("violation of {checker}: {text}");
            VIOLATION
        }
    })
}

/// Runs the shortest path to the violation on new actors, and returns their inputs and effects.
fn trace(search: &mut Search) -> Vec<String> {
    let Ok(start) = search.start() else { return vec!["the first election fails".into()] };
    let mut hosts = start.map(|id| search.states.rebuild(id));
    let mut lines = Vec::new();
    for (number, Move { member, step }) in (1..).zip(search.path()) {
        let mut output = Output { trace: Some(Vec::new()), ..Output::default() };
        // Only the last step may fail, and the search has already reported this failure.
        let _ = search.states.run(&mut hosts[member], step, &mut output);
        for (position, line) in output.trace.into_iter().flatten().enumerate() {
            lines.push(if position == 0 { format!("{number:>3}. {line}") } else { format!("     {line}") });
        }
    }
    lines
}
