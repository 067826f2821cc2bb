//! Selects the few notes of a run that explain its violation.

use super::causes::{self, Cause};
use super::mentions;
use super::trail::{self, Trail};
use crate::engine::checker::Checker;
use crate::engine::clock::Nanos;
use crate::engine::subject::Subject;
use crate::engine::verdict::Violation;
use crate::recording::{Kind, Lane, Note, Recording};
use std::collections::{BTreeSet, HashMap};

/// The facts are the nearest direct causes. Each accused member may add one.
const FACTS_MAX: usize = 7;
const FACT_DISTANCE_MAX: u64 = 3;
/// The walk visits the causes of the trail after the nearest causes of the violation itself.
const TRAIL_DISTANCE: u64 = 2;
/// If more members are accused, the violation is that of the whole cluster.
const EVIDENCE_MEMBERS_MAX: usize = 2;
/// The number of faults that are listed although they are not active: of the cluster, and of the accused members.
const EARLIER_FAULTS_MAX: usize = 2;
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
    pub(super) accused: BTreeSet<Lane>,
    /// The faults of the accused members: all that are active, the latest others, and the last crash.
    pub(super) faults: BTreeSet<usize>,
    /// The facts and their causes.
    pub(super) events: BTreeSet<usize>,
    pub(super) last: BTreeSet<usize>,
}

impl Selection {
    pub(super) fn of(recording: &Recording, violation: &Violation) -> Self {
        let response = wrong_response(&recording.notes, violation);
        let notes = &recording.notes[..response.map_or(recording.notes.len(), |place| place + 1)];
        let moment = response.map_or(recording.now, |place| notes[place].at);
        let named = named(violation);
        let trail = Trail::of(recording, notes, violation, &named);
        let subjects = subjects(recording, &named);
        let accused: BTreeSet<Lane> = subjects.iter().filter_map(Subject::member).map(Lane::Member).collect();
        // The trail has chosen among the many notes about the keys and leases that it follows.
        let is_open = |subject: &&Subject| !(trail::is_followed(subject) && named.contains(subject));
        let direct: BTreeSet<Cause> = subjects
            .iter()
            .filter(is_open)
            .flat_map(|subject| causes::direct(notes, subject, &accused))
            .collect();

        // If a check blames only a key or a lease, the members are a guess, and their routine is no fact.
        let is_guess = !trail.facts.is_empty() && named.iter().all(trail::is_followed);
        let is_telling = |(_, place): &&Cause| !is_guess || notes[*place].kind == Kind::Anomaly;
        let telling: Vec<Cause> = direct.iter().filter(is_telling).copied().collect();
        // A slow network delays many messages, but only one of them for each member is a fact.
        let mut has_late = BTreeSet::new();
        let is_new = |(_, place): &&Cause| {
            !matches!(notes[*place].kind, Kind::LateMessage(_)) || has_late.insert(notes[*place].lane)
        };
        let near = telling
            .iter()
            .filter(|(distance, _)| *distance <= FACT_DISTANCE_MAX)
            .filter(is_new)
            .take(FACTS_MAX);
        let own =
            accused.iter().filter_map(|lane| telling.iter().find(|(_, place)| notes[*place].lane == *lane));
        let evidence = named
            .iter()
            .filter(is_open)
            .flat_map(|subject| evidence(notes, subject, &accused))
            .chain(response);
        let facts: BTreeSet<usize> = near
            .chain(own)
            .map(|(_, place)| *place)
            .chain(evidence)
            .chain(trail.facts.iter().copied())
            .collect();
        let starts = direct.into_iter().chain(trail.facts.iter().map(|place| (TRAIL_DISTANCE, *place)));
        let mut events = causes::walk(notes, starts.collect(), &accused);
        events.extend(facts.iter().chain(&trail.events));
        let (faults, last) = (faults(notes, moment, &accused), last_steps(notes, &accused));
        Self { moment, facts, accused, faults, events, last }
    }

    pub(super) fn of_passed(recording: &Recording) -> Self {
        let is_notable = |place: &usize| {
            matches!(recording.notes[*place].kind, Kind::Fault { .. } | Kind::Leadership | Kind::Restart)
        };
        let events = (0..recording.notes.len()).filter(is_notable).collect();
        Self { moment: recording.now, events, ..Self::default() }
    }
}

/// The subjects that a check has listed or mentioned.
fn named(violation: &Violation) -> BTreeSet<Subject> {
    // The checks of histories list their subjects, and the indexes of the v2 API are not those of entries.
    let is_complete = matches!(violation.checker, Checker::V2 | Checker::Linearizability | Checker::Watch);
    let mut named = if is_complete { BTreeSet::new() } else { mentions::of(&violation.text.words) };
    named.extend(violation.text.subjects.iter().cloned());
    named
}

/// The first and the last thing that each accused member did with a subject, such as two votes in a term.
fn evidence(notes: &[Note], subject: &Subject, accused: &BTreeSet<Lane>) -> Vec<usize> {
    if subject.member().is_some() || accused.len() > EVIDENCE_MEMBERS_MAX {
        return Vec::new();
    }
    let ends = |lane: &Lane| {
        let is_deed = |note: &Note| {
            note.lane == *lane
                && !matches!(note.kind, Kind::LateMessage(_) | Kind::Role)
                && note.text.is_about(subject)
        };
        [notes.iter().position(is_deed), notes.iter().rposition(is_deed)]
    };
    accused.iter().flat_map(ends).flatten().collect()
}

fn faults(notes: &[Note], moment: Nanos, accused: &BTreeSet<Lane>) -> BTreeSet<usize> {
    // Counted apart, so that faults of the whole cluster do not hide the damage of a member.
    let mut earlier = HashMap::new();
    let is_shown = |place: &usize| {
        let note = &notes[*place];
        let Kind::Fault { until } = note.kind else { return false };
        if !accused.iter().any(|lane| matches!(*lane, Lane::Member(member) if causes::concerns(note, member)))
        {
            return false;
        }
        let is_active = until >= Some(moment);
        let count: &mut usize = earlier.entry(note.lane == Lane::Cluster).or_default();
        *count += usize::from(!is_active);
        is_active || *count <= EARLIER_FAULTS_MAX
    };
    let crashes = accused.iter().flat_map(|lane| last_crash(notes, *lane));
    (0..notes.len()).rev().filter(is_shown).chain(crashes).collect()
}

/// The last death of a member, and its last start.
fn last_crash(notes: &[Note], lane: Lane) -> Vec<usize> {
    let is_own = |place: &usize| notes[*place].lane == lane && notes[*place].kind == Kind::Restart;
    // The first start follows no crash.
    let restarts: Vec<usize> = (0..notes.len()).filter(is_own).skip(1).collect();
    restarts.into_iter().rev().take(2).collect()
}

/// The subjects of a violation. The step in which it was found supplies those that its check does not name.
fn subjects(recording: &Recording, named: &BTreeSet<Subject>) -> BTreeSet<Subject> {
    let mut subjects = named.clone();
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
        Checker::Watch => {
            let delivery = subjects.iter().find(|of| matches!(of, Subject::Delivery(..)))?;
            notes.iter().rposition(|note| note.text.is_about(delivery))
        }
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
