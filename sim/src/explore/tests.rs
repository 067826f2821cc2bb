//! Tests that the exploration is exhaustive, and that the actor passes it. `--explore mutants` shows that it
//! can fail.

use super::host::{Event, Output};
use super::properties::{Commit, Facts, History, check};
use super::scope::{NAMED, Scope};
use super::search::Search;
use super::states::{StateId, Step};
use crate::engine::checker::Checker;
use quorate_core::consensus::{Entry, Payload};
use quorate_core::types::{LogId, LogIndex, Term};

fn explored(scope: &str, has_shortcuts: bool) -> Search {
    let mut search = Search::new(scope.parse().expect("a scope"));
    search.has_shortcuts = has_shortcuts;
    search.run().expect("no violation");
    search
}

#[test]
fn every_state_of_one_membership_change_is_safe() {
    let search = explored("elected,changes=1,crashes=1", true);
    assert!(search.count() > 1_000, "{} states", search.count());
}

/// In the scopes of `--explore mutants`, other properties break before these two.
#[test]
fn different_entries_break_log_matching_and_state_machine_safety() {
    let entry = |term, index| Entry {
        id: LogId { term: Term(term), index: LogIndex(index) },
        payload: Payload::Empty,
    };
    let facts = |log: &[Entry], applied: usize| {
        let commit = |entry: &Entry| Commit { entry: entry.clone(), term: Term(3), quorums: None };
        let history = History { commits: log[..applied].iter().map(commit).collect(), ..History::default() };
        Facts { log: log.to_vec(), durable: log.to_vec(), receipts: Default::default(), history }
    };
    let broken = |a: Facts, b: Facts| check([&a, &facts(&[], 0), &b]).err().map(|(checker, _)| checker);
    let (first, second) = ([entry(1, 1), entry(3, 2)], [entry(2, 1), entry(3, 2)]);
    assert_eq!(broken(facts(&first, 0), facts(&second, 0)), Some(Checker::LogMatching));
    assert_eq!(broken(facts(&first, 1), facts(&second[..1], 1)), Some(Checker::StateMachineSafety));
    assert_eq!(broken(facts(&first, 1), facts(&second[..1], 0)), None);
}

#[test]
fn shortcuts_lose_no_state() {
    for scope in ["elected,n2=1,writes=1", "elected,n2=1,crashes=1,slow-syncs=1", "pre-vote,n1=1,batches=1"] {
        assert_eq!(explored(scope, true).count(), explored(scope, false).count(), "{scope}");
    }
}

/// The search treats two paths to one fingerprint as one state. So the actor at the end of the second path
/// must continue exactly like the one at the end of the first.
#[test]
fn equal_fingerprints_have_equal_futures() {
    let states = explored("elected,n2=1,writes=1,slow-syncs=1", true).states;
    let mut compared = 0;
    for from in 0..states.count() as StateId {
        for (first, between) in states.tried(from) {
            // Wakes draw random numbers, and the fingerprint leaves the generator out.
            for second in [Event::Wake, Event::Write].map(Step::synced) {
                let (mut host, mut output) = (states.rebuild(from), Output::default());
                states.run(&mut host, first, &mut Output::default()).expect("no violation");
                states.run(&mut host, second, &mut output).expect("no violation");
                let (mut known, mut known_output) = (states.rebuild(between), Output::default());
                states.run(&mut known, second, &mut known_output).expect("no violation");
                assert_eq!((host.fingerprint(), output.sent), (known.fingerprint(), known_output.sent));
                compared += 1;
            }
        }
    }
    assert!(compared > 1_000, "{compared} steps");
}

#[test]
fn scopes_are_parsed_or_rejected_with_a_reason() {
    assert!(NAMED.iter().all(|(name, _)| name.parse::<Scope>().is_ok()));
    for invalid in ["n4=1", "writes=256", "writes", ""] {
        assert!(invalid.parse::<Scope>().expect_err(invalid).contains(&format!("{invalid:?}")));
    }
}

#[test]
fn page_lists_the_bounds_of_every_named_scope() {
    let page = include_str!("../../../docs/testing/exploration.md");
    for (name, bounds) in NAMED {
        assert!(page.contains(&format!("| `{name}` | `{bounds}` |")), "{name}");
    }
}

/// These searches need an optimised build: see `sim/src/tests/slow.rs`.
#[cfg(feature = "slow-tests")]
mod slow {
    use super::explored;

    #[test]
    fn every_state_of_the_small_scope_is_safe() {
        let search = explored("small", true);
        assert!(search.count() > 10_000, "{} states", search.count());
    }

    #[test]
    fn every_state_with_an_old_disk_keeps_the_promises_of_receipts() {
        let search = explored("old-disks", true);
        assert!(search.count() > 1_000, "{} states", search.count());
    }
}
