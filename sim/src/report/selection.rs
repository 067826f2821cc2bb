//! Selects the few notes of a run that explain its violation.

use super::causes::{self, Cause};
use crate::engine::checker::Checker;
use crate::engine::clock::Nanos;
use crate::engine::subject::Subject;
use crate::engine::verdict::Violation;
use crate::recording::{Kind, Lane, Note, Recording};
use std::collections::{BTreeSet, HashMap};

/// The facts are the nearest direct causes. Each accused member may add one.
const FACTS_MAX: usize = 7;
const FACT_DISTANCE_MAX: u64 = 3;
/// The number of last steps, and of those among them that have the same member and sort.
const LAST_MAX: usize = 20;
const LAST_ALIKE_MAX: usize = 2;

/// Places in [`Recording::notes`].
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// The time of the violation. For a history, this is the time of the wrong response.
    pub(super) moment: Nanos,
    /// The notes that contradict each other or the property.
    pub(super) facts: BTreeSet<usize>,
    /// The facts and their causes.
    pub(super) events: BTreeSet<usize>,
    pub(super) last: BTreeSet<usize>,
}

impl Selection {
    pub(super) fn of(recording: &Recording, violation: &Violation) -> Self {
        let response = wrong_response(&recording.notes, violation);
        let notes = &recording.notes[..response.map_or(recording.notes.len(), |place| place + 1)];
        let moment = response.map_or(recording.now, |place| notes[place].at);
        let subjects = subjects(recording, violation);
        let accused: BTreeSet<Lane> = subjects.iter().filter_map(Subject::member).map(Lane::Member).collect();
        let direct: BTreeSet<Cause> =
            subjects.iter().flat_map(|subject| causes::direct(notes, subject, &accused)).collect();

        let near = direct.iter().filter(|(distance, _)| *distance <= FACT_DISTANCE_MAX).take(FACTS_MAX);
        let own =
            accused.iter().filter_map(|lane| direct.iter().find(|(_, place)| notes[*place].lane == *lane));
        let facts: BTreeSet<usize> = near.chain(own).map(|(_, place)| *place).chain(response).collect();
        let events = &causes::walk(notes, direct, &accused) | &facts;
        Self { moment, facts, events, last: last_steps(notes, &accused) }
    }

    pub(super) fn of_passed(recording: &Recording) -> Self {
        let is_notable = |place: &usize| {
            matches!(recording.notes[*place].kind, Kind::Fault { .. } | Kind::Leadership | Kind::Restart)
        };
        let events = (0..recording.notes.len()).filter(is_notable).collect();
        Self { moment: recording.now, events, ..Self::default() }
    }
}

/// The subjects of a violation. The step in which it was found supplies those that its check does not name.
fn subjects(recording: &Recording, violation: &Violation) -> BTreeSet<Subject> {
    let mut subjects: BTreeSet<Subject> = violation.text.subjects.iter().cloned().collect();
    if subjects.iter().all(|subject| subject.member().is_some()) {
        let step = recording.notes.iter().rev().take_while(|note| note.at == recording.now);
        subjects.extend(step.flat_map(|note| note.text.subjects.clone()));
    }
    for note in &recording.notes {
        if let Kind::Call { op, member } = note.kind
            && subjects.contains(&Subject::Operation(op))
        {
            subjects.insert(Subject::Member(member));
        }
    }
    if subjects.iter().all(|subject| subject.member().is_none()) {
        match &recording.turn {
            Some(turn) => subjects.extend(turn.subjects.clone()),
            None => subjects.extend(recording.samples.iter().map(|sample| Subject::Member(sample.member))),
        }
    }
    subjects
}

/// A history is checked after the run. Returns the place of the response or delivery in its violation.
fn wrong_response(notes: &[Note], violation: &Violation) -> Option<usize> {
    let subjects = &violation.text.subjects;
    let wrong = subjects.iter().find_map(Subject::operation)?;
    match violation.checker {
        // A write that was rejected may take effect afterwards.
        Checker::V2 | Checker::Linearizability => notes.iter().rposition(|note| {
            matches!(note.kind, Kind::Return { .. } | Kind::Proposal)
                && note.text.subjects.contains(&Subject::Operation(wrong))
        }),
        Checker::Watch => notes.iter().position(|note| {
            let Kind::Delivery { op, through } = note.kind else { return false };
            op == wrong
                && subjects.iter().any(|of| matches!(of, Subject::Revisions(first, _) if *first <= through))
        }),
        _ => None,
    }
}

fn last_steps(notes: &[Note], accused: &BTreeSet<Lane>) -> BTreeSet<usize> {
    let mut counts = HashMap::new();
    let is_shown = |place: &usize| {
        let note = &notes[*place];
        let count: &mut usize = counts.entry((note.lane, note.kind.sort())).or_default();
        *count += 1;
        let is_received =
            matches!(note.kind, Kind::Message { to, .. } if accused.contains(&Lane::Member(to)));
        *count <= LAST_ALIKE_MAX && (is_received || accused.contains(&note.lane))
    };
    (0..notes.len()).rev().filter(is_shown).take(LAST_MAX).collect()
}
