//! Selects the few notes of a run that explain its verdict.
//!
//! The verdict names subjects: entries, operations, leases. Notes that name the same subjects are the
//! *evidence* of the report. Faults, crashes and elections around this evidence are its *context*.

use super::evidence::Evidence;
use super::properties::{self, Focus};
use super::subjects::{self, Subject};
use crate::checks::invariants::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::recording::{Kind, Lane, Note, Recording, Topic};
use std::collections::BTreeSet;

/// The maximum numbers of notes in the context and in the last steps.
const CONTEXT_MAX: usize = 20;
const LAST_MAX: usize = 20;
/// The context begins this long before the first fact, or before the violation if that is earlier.
const LEAD: Nanos = 4 * SECOND;

/// Places in [`Recording::notes`].
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// The time of the violation. For a history, this is the time of the wrong response.
    pub(super) moment: Nanos,
    /// The notes that contradict each other or the property.
    pub(super) facts: BTreeSet<usize>,
    /// Facts that are no events.
    pub(super) remarks: Vec<String>,
    /// The evidence, with the facts, and its context.
    pub(super) events: BTreeSet<usize>,
    pub(super) last: BTreeSet<usize>,
}

impl Selection {
    pub(super) fn of(recording: &Recording, checker: Option<Checker>, verdict: &str) -> Self {
        let Some(checker) = checker else { return Self::of_passed(recording) };
        let focus = properties::of(checker).focus;
        // A verdict about a history ends with the neighbours of the entry in the log.
        let claim = verdict.split("\n  the log around").next().unwrap_or_default();
        let turn =
            recording.turn.as_deref().filter(|_| matches!(checker, Checker::Assertion | Checker::Health));
        let mut subjects = subjects::of_verdict(claim, focus);
        subjects
            .extend(turn.iter().flat_map(|turn| subjects::named(turn)).filter(|of| of.operation().is_some()));
        let response = wrong_response(&recording.notes, checker, &subjects);
        let notes = &recording.notes[..response.map_or(recording.notes.len(), |place| place + 1)];
        let moment = response.map_or(recording.now, |place| notes[place].at);
        let mut remarks = Vec::from_iter(turn.map(str::to_owned));

        let mut evidence =
            Evidence::new(notes, focus, [claim, turn.and_then(|turn| turn.split(' ').next()).unwrap_or("")]);
        evidence.follow_verdict(&subjects, response);
        if focus == Focus::Auth {
            remarks.extend(evidence.follow_user(recording, &subjects));
        }
        let events = &context(&evidence, recording.loss, moment) | &evidence.places;
        if focus == Focus::Request {
            let own =
                recording.samples_at(moment).into_iter().filter(|of| evidence.members.contains(&of.member));
            evidence.members.extend(own.filter_map(|sample| sample.leader).collect::<Vec<_>>());
        }
        Self { moment, last: last_steps(&evidence), facts: evidence.facts, remarks, events }
    }

    fn of_passed(recording: &Recording) -> Self {
        let is_notable = |place: &usize| {
            matches!(recording.notes[*place].kind, Kind::Fault { .. } | Kind::Leadership | Kind::Restart)
        };
        let events = (0..recording.notes.len()).filter(is_notable).collect();
        Self { moment: recording.now, events, ..Self::default() }
    }
}

/// A history is checked after the run. Returns the place of the response or delivery in its verdict.
fn wrong_response(notes: &[Note], checker: Checker, subjects: &[Subject]) -> Option<usize> {
    let op = subjects.iter().find_map(Subject::operation)?;
    match checker {
        Checker::V2 | Checker::Linearizability => notes.iter().rposition(|note| match note.kind {
            Kind::Return(returned) => returned == op,
            // A write that was rejected may take effect afterwards.
            Kind::Proposal => Subject::Operation(op).is_in(&note.text),
            _ => false,
        }),
        Checker::Watch => {
            let wrong = subjects.iter().find_map(Subject::revision);
            let reaches = |note: &Note| subjects::named(&note.text).iter().any(|of| of.revision() >= wrong);
            notes.iter().position(|note| note.kind == Kind::Delivery(op) && reaches(note))
        }
        _ => None,
    }
}

/// Faults, crashes and leaders from shortly before the facts on, and the last ones of the members involved.
fn context(evidence: &Evidence<'_>, loss: Option<Nanos>, moment: Nanos) -> BTreeSet<usize> {
    let begin = evidence.facts.first().map_or(moment, |place| evidence.notes[*place].at).saturating_sub(LEAD);
    let is_wide = matches!(evidence.focus, Focus::Log | Focus::Cluster | Focus::Request);
    let is_context = |note: &Note| match note.kind {
        Kind::Fault { until } => until.unwrap_or(note.at) >= begin && (is_wide || evidence.concerns(note)),
        _ if note.at < begin => false,
        Kind::Restart => is_wide || evidence.concerns(note),
        Kind::Milestone => evidence.concerns(note),
        Kind::Proposal => is_wide && note.text.contains(": membership change"),
        _ => false,
    };
    let mut context: BTreeSet<usize> =
        evidence.thin_out(evidence.find(is_context), 2).take(CONTEXT_MAX).collect();
    let leaders = evidence.find(|note| note.kind == Kind::Leadership && note.at >= begin).count();
    context.extend(evidence.find(|note| note.kind == Kind::Leadership).take((leaders + 1).min(CONTEXT_MAX)));
    context.extend(evidence.find(|note| note.kind == Kind::Milestone && Some(note.at) == loss));
    if evidence.focus == Focus::Cluster {
        context.extend(evidence.find(|note| note.lane == Lane::Cluster).take(3));
    }
    if evidence.focus != Focus::Log {
        for lane in evidence.members.iter().map(|member| Lane::Member(*member)) {
            // The first start is no news.
            let is_own = |note: &Note| note.lane == lane && note.at > SECOND / 10;
            context.extend(evidence.find(|note| is_own(note) && note.kind == Kind::Restart).take(2));
            context.extend(
                evidence.find(|note| is_own(note) && matches!(note.kind, Kind::Fault { .. })).take(2),
            );
        }
    }
    context
}

/// The last steps of the members involved that can matter for this kind of violation.
fn last_steps(evidence: &Evidence<'_>) -> BTreeSet<usize> {
    use Focus::{Auth, Cluster, Log, Request, Revisions, State, Storage};
    let is_step = |note: &Note| match (evidence.focus, note.kind) {
        (Revisions, _) => note.text.contains(" \"l/") || note.text.contains("compact"),
        (_, Kind::Fault { .. }) => false,
        (_, Kind::Call(_) | Kind::Return(_) | Kind::Delivery(_)) => false,
        (Cluster, Kind::Service) => note.text.contains(" error ") && evidence.concerns(note),
        (_, Kind::Service) | (Log | Request | Auth | Cluster, Kind::Store) => false,
        (Cluster, Kind::Message { .. }) => evidence.concerns(note),
        (_, Kind::Message { topic: Topic::Digest, .. }) | (State | Auth, Kind::Message { .. }) => false,
        (Storage, Kind::Message { topic, arrival, .. }) => {
            topic != Topic::Heartbeat && arrival.is_some() && evidence.concerns(note)
        }
        (Log, Kind::Message { arrival: None, .. }) => {
            evidence.concerns(note) && !note.text.contains("(no connection)")
        }
        _ => evidence.concerns(note),
    };
    let places = (0..evidence.notes.len()).rev();
    let steps = places.filter(|place| evidence.places.contains(place) || is_step(&evidence.notes[*place]));
    // A cluster without progress repeats itself, so one note of each sort shows all that it does.
    let similar_max = match evidence.focus {
        Cluster => 1,
        Request => 4,
        _ => 2,
    };
    evidence.thin_out(steps, similar_max).take(LAST_MAX).collect()
}
