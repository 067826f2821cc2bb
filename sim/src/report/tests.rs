//! Tests of reports. They hold for any schedule, so a new fault does not change them.

use super::*;
use crate::engine::clock::SECOND;
use crate::engine::text::{Text, about};
use crate::faults::nemesis;
use crate::recording::{Kind, Lane, Topic};
use crate::seeds::seeds;
use quorate_core::types::{LogIndex, Term};

/// A short run without faults.
fn quiet() -> Schedule {
    Schedule {
        seed: seeds(1).start,
        members: 3,
        chaos_end_ms: 5_000,
        horizon: Some(6 * SECOND),
        ..Schedule::default()
    }
}

#[test]
fn recording_does_not_change_a_run() {
    for seed in seeds(crate::tests::runs(1, 3)) {
        let horizon = Some(crate::tests::runs(15, 240) * SECOND);
        let schedule = Schedule { horizon, ..nemesis::schedule(seed) };
        let (recorded, recording) = record(&schedule, None);
        assert_eq!(recorded.hash, run(&schedule, None, None).hash, "seed {seed}");
        assert!(recording.notes.is_sorted_by_key(|note| note.at));
        assert!(recording.notes.iter().any(|note| note.kind == Kind::Commit));
        assert!(
            recording.notes.iter().any(|note| matches!(note.kind, Kind::Message { arrival: Some(_), .. }))
        );
    }
}

#[test]
fn the_walk_finds_both_entries_and_the_late_vote_behind_them() {
    let (index, term) = (LogIndex(7), Term(3));
    // The notes have no words, so only their types can connect them.
    let text = Text::default;
    let notes = [
        (0, Kind::Proposal, text().with(index)),
        (0, Kind::Proposal, text().with(index.next())),
        (2, Kind::LateMessage(Topic::Election), text().with(term)),
        (2, Kind::Leadership, text().with(term)),
        (2, Kind::Proposal, text().with(index).because_of([term])),
        (3, Kind::Restart, text()),
        (1, Kind::Store, text()),
    ];
    let mut recording = Recording::default();
    for (at, (member, kind, text)) in (0..).zip(notes) {
        recording.add(at, Lane::Member(member), kind, text);
    }
    let member = 1_usize;
    let text = about!([member, index], "{member} has a different entry {index}");
    assert_eq!(text.words, "n2 has a different entry 7");
    let selection = Selection::of(&recording, &Violation { checker: Checker::LogMatching, at: 9, text });
    assert_eq!(Vec::from_iter(selection.facts), [0, 4, 6], "the accused member is always in the facts");
    assert_eq!(Vec::from_iter(selection.events), [0, 2, 3, 4, 6]);
}

#[test]
fn a_page_stands_alone_and_ends_with_the_command() {
    let mut report = Report::of(&quiet(), None, &run(&quiet(), None, None), "the command".into());
    assert!(report.explanation().starts_with("NO PROPERTY WAS BROKEN\n"));
    assert!(report.explanation().ends_with("To reproduce: the command\n"));
    assert!(!report.recording.notes.iter().any(|note| note.kind == Kind::Anomaly));

    report.verdict = "</script><img src=x>".into();
    report.recording.add(0, Lane::Cluster, Kind::Milestone, report.verdict.clone());
    let page = report.page();
    assert!(page.find("\"Legend\"").expect("a legend") < page.find("<ol>").expect("events"));
    assert_eq!((page.matches("<script").count(), page.matches("</script").count()), (3, 3));
    assert!(!page.contains("<img") && !page.contains("<link") && !page.contains("<script src"));
    assert_eq!(page.matches("the command").count(), 1);
    assert!(page.contains("<pre>the command</pre></details>\n</main>"));
}

#[test]
fn a_report_finds_the_mentioned_entry_and_the_active_fault() {
    let (member, other) = (1_usize, 2_usize);
    let notes = [
        (Lane::Cluster, Kind::Fault { until: Some(9) }, Text::default().with(member)),
        (Lane::Cluster, Kind::Fault { until: Some(9) }, Text::default().with(other)),
        (Lane::Member(member), Kind::Replication, Text::default().with(LogIndex(7))),
        (Lane::Member(member), Kind::Replication, Text::default().with(LogIndex(8))),
    ];
    let mut recording = Recording::default();
    for (at, (lane, kind, text)) in (0..).zip(notes) {
        recording.add(at, lane, kind, text);
    }
    let text = about!([member], "{member} would lose entry 7, which it has synced");
    let selection = Selection::of(&recording, &Violation { checker: Checker::PowerCut, at: 0, text });
    assert_eq!(Vec::from_iter(selection.facts), [0, 2]);
    assert_eq!(Vec::from_iter(selection.faults), [0]);
}

#[test]
fn a_variant_is_spelled_without_its_fields() {
    use quorate_core::cluster::start::{Start, StartError};
    assert_eq!(words::variant(Start::Reject(StartError::LogTooShort)), "reject: log too short");
    assert_eq!(words::variant(Kind::Fault { until: None }), "fault");
}
