//! Proves that the exploration can fail: it must find these planted bugs, each with the expected property.

use super::search::Search;
use super::states::Stop;
use crate::engine::checker::Checker::{self, CommittedIsDurable, ElectionSafety, LeaderCompleteness};
use crate::engine::verdict::{CLEAN, VIOLATION};
use crate::recording::words;
use anstream::println;

const EXPECTED: &[(&str, &str, Checker)] = &[
    ("VoteTwice", "n1=1,n2=1", ElectionSafety),
    ("VoteBeforeDurable", "n1=1,n2=1,crashes=1,slow-syncs=1", ElectionSafety),
    ("CompareIndexBeforeTerm", "elected,n1=2,n2=1,writes=2", LeaderCompleteness),
    ("OverlapMemberChanges", "elected,n2=1,changes=2", LeaderCompleteness),
    ("HalfIsMajority", "learner,n1=1", CommittedIsDurable),
    ("JointMajorityOfUnion", "elected,writes=1,changes=1", CommittedIsDurable),
    ("AckBeforeDurable", "n1=1,slow-syncs=1", CommittedIsDurable),
    ("CountOwnBeforeDurable", "n1=1,slow-syncs=2", CommittedIsDurable),
    ("SkipPreviousTerm", "elected,n2=1,writes=1,heartbeats=1", CommittedIsDurable),
    ("ElectDespiteReceipt", "elected,witnessed,n2=2,n3=1,rollbacks=1", LeaderCompleteness),
    ("LeadDespiteReceipt", "old-disks", LeaderCompleteness),
    ("ReceiptBeforeCommit", "elected,n2=1,writes=1,heartbeats=1", CommittedIsDurable),
    ("TruncateMatchingEntries", "elected,writes=2", CommittedIsDurable),
];

/// Prints one line for each mutant, and returns the exit code.
///
/// # Errors
/// A scope above is invalid.
pub fn find_mutants(plant: impl Fn(&str) -> Result<String, String>) -> Result<u8, String> {
    let mut code = CLEAN;
    for (mutant, ..) in EXPECTED {
        plant(mutant)?;
        if !finds_mutant(mutant)? {
            code = VIOLATION;
        }
    }
    Ok(code)
}

/// Searches the scope of a mutant that is planted, and prints the result.
///
/// # Errors
/// It has no valid scope above.
pub fn finds_mutant(mutant: &str) -> Result<bool, String> {
    let row = EXPECTED.iter().find(|(name, ..)| *name == mutant);
    let (_, scope, expected) = row.ok_or_else(|| format!("{mutant} has no scope to explore"))?;
    let mut search = Search::new(scope.parse()?);
    let instead = match search.run() {
        Err(Stop::Broken((checker, _))) if checker == *expected => {
            let (steps, states) = (search.path().len(), search.count());
            println!("--explore {scope}: {checker} finds {mutant}, {steps} steps, {states} states");
            return Ok(true);
        }
        Err(Stop::Broken((checker, text))) => format!("{checker} finds: {text}"),
        Err(stop) => format!("the search stops: {}", words::variant(stop)),
        Ok(_) => "no check fails".into(),
    };
    println!("--explore {scope}: {expected} does not find {mutant}; {instead}");
    Ok(false)
}
