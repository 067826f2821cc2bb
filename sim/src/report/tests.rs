//! Tests of reports. They hold for any schedule, so a new fault does not change them.

use super::*;
use crate::engine::clock::SECOND;
use crate::engine::randomness::Redraw;
use crate::faults::nemesis;
use crate::recording::{Kind, Lane};

/// A short run without faults.
fn quiet() -> Schedule {
    Schedule { seed: 1, members: 3, chaos_end_ms: 5_000, ..Schedule::default() }
}

fn report_of(schedule: &Schedule) -> Report {
    let options = CheckOptions::default();
    Report::of(schedule, options, &run(schedule, options, None), "the command".into())
}

#[test]
fn recording_does_not_change_a_run() {
    for seed in 0..crate::tests::runs(1, 3) {
        let schedule = nemesis::schedule(seed);
        let (recorded, recording) = record(&schedule, CheckOptions::default());
        assert_eq!(recorded.hash, run(&schedule, CheckOptions::default(), None).hash, "seed {seed}");
        assert!(recording.notes.is_sorted_by_key(|note| note.at));
        assert!(recording.notes.iter().any(|note| note.kind == Kind::Commit));
    }
}

#[test]
fn every_check_has_its_property_in_words() {
    let silent =
        Checker::ALL.iter().copied().filter(|checker| properties::of(*checker) == properties::GENERAL);
    assert_eq!(silent.collect::<Vec<_>>(), [], "add rows to PROPERTIES in sim/src/report/properties.rs");
}

#[test]
fn the_facts_are_both_entries_and_their_leaders() {
    let mut recording = Recording::default();
    let notes = [
        (0, Kind::Proposal, "n1 appends entry 7 in term 2: put \"a\""),
        (0, Kind::Commit, "n1 commits entries 6 to 7 as leader of term 2"),
        (0, Kind::Proposal, "n1 appends entry 8 in term 2: put \"b\""),
        (1, Kind::Leadership, "n2 becomes leader in term 3"),
        (1, Kind::Proposal, "n2 appends entry 7 in term 3: put \"c\""),
        (1, Kind::Commit, "n2 commits entry 7 as leader of term 3"),
    ];
    for (at, (member, kind, text)) in (0..).zip(notes) {
        recording.add(at, Lane::Member(member), kind, text.into());
    }
    let verdict = words::plain("member 1 has committed a different entry at 7 than other members");
    let selection = Selection::of(&recording, Some(Checker::StateMachineSafety), &verdict);
    assert_eq!(Vec::from_iter(selection.facts), [0, 1, 4, 5]);
    assert_eq!(Vec::from_iter(selection.events), [0, 1, 3, 4, 5]);
}

#[test]
fn a_page_stands_alone_and_ends_with_the_command() {
    let mut report = report_of(&quiet());
    assert!(report.explanation().starts_with("NO PROPERTY WAS BROKEN\n"));
    assert!(report.explanation().ends_with("To reproduce: the command\n"));
    assert!(!report.recording.notes.iter().any(|note| note.kind == Kind::Anomaly));

    report.verdict = "</script><img src=x>".into();
    report.recording.add(0, Lane::Cluster, Kind::Milestone, report.verdict.clone());
    let page = report.page();
    assert_eq!((page.matches("<script").count(), page.matches("</script").count()), (3, 3));
    assert!(!page.contains("<img") && !page.contains("<link") && !page.contains("<script src"));
    assert_eq!(page.matches("the command").count(), 1);
    assert!(page.contains("<pre>the command</pre></details>\n</main>"));
}

#[test]
fn new_random_numbers_change_only_later_events() {
    let from = 3 * SECOND;
    let history = |redraw| {
        let (outcomes, recording) = record(&Schedule { redraw, ..quiet() }, CheckOptions::default());
        let earlier = recording.notes.iter().filter(|note| note.at < from).map(Note::to_string);
        (earlier.collect::<Vec<_>>(), outcomes.hash)
    };
    let (original, redrawn) = (history(None), history(Some(Redraw { from, number: 0 })));
    assert_eq!(original.0, redrawn.0);
    assert_ne!(original.1, redrawn.1);
}
