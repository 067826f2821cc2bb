//! Walks from the subjects of a violation backwards to their causes.
//!
//! The causes of a note are the earlier notes about the subjects that it depends on, and the rare events of
//! its member. Almost everything is such a cause in the end. So each step has a distance, which is short
//! for a rare or decisive event, and the walk visits the nearest notes first.

use crate::engine::clock::SECOND;
use crate::engine::subject::Subject;
use crate::recording::{Kind, Lane, Note, Topic};
use std::collections::{BTreeSet, HashMap};

const VISITED_MAX: usize = 40;
/// An event of a member is one step further for each second of its age, up to this many.
const AGE_MAX: u64 = 3;

/// A distance, and the place of a note.
pub(super) type Cause = (u64, usize);

/// The places of the nearest notes.
pub(super) fn walk(notes: &[Note], mut open: BTreeSet<Cause>, accused: &BTreeSet<Lane>) -> BTreeSet<usize> {
    let mut visited = BTreeSet::new();
    while let Some((distance, place)) = open.pop_first().filter(|_| visited.len() < VISITED_MAX) {
        let note = &notes[place];
        // A fault has no cause.
        if !visited.insert(place) || matches!(note.kind, Kind::Fault { .. }) {
            continue;
        }
        let member = if let Lane::Member(member) = note.lane { Some(Subject::Member(member)) } else { None };
        for subject in note.text.causes.iter().chain(&member) {
            let causes = direct(&notes[..place], subject, accused);
            open.extend(causes.into_iter().map(|(further, cause)| (distance + further, cause)));
        }
    }
    visited
}

/// The notes about a subject, with their distances from the end of `notes`.
pub(super) fn direct(notes: &[Note], subject: &Subject, accused: &BTreeSet<Lane>) -> Vec<Cause> {
    let now = notes.last().map_or(0, |note| note.at);
    let (mut causes, mut counts) = (Vec::new(), HashMap::new());
    for (place, note) in notes.iter().enumerate().rev().filter(|(_, note)| is_about(note, subject)) {
        let is_accused = accused.contains(&note.lane);
        let weight = match note.kind {
            Kind::Anomaly => 0,
            Kind::LateMessage(Topic::Heartbeat | Topic::Digest) => 2,
            Kind::Proposal | Kind::Commit | Kind::Leadership | Kind::LateMessage(_) | Kind::Restart => 1,
            Kind::Call { .. } | Kind::Return { .. } | Kind::Delivery { .. } => 1,
            Kind::Fault { .. } | Kind::Milestone | Kind::Service | Kind::Apply => 2,
            Kind::Message { topic: Topic::Election | Topic::Request, .. } => 2,
            _ if is_accused => 3,
            _ => 4,
        };
        // A common member is a weaker link than a common entry or key, and it fades. A wrong state does not.
        let age = match (subject, note.kind) {
            (_, Kind::Anomaly) => 0,
            (Subject::Member(_), Kind::Fault { until: Some(until) }) => {
                1 + now.saturating_sub(until) / SECOND
            }
            (Subject::Member(_), _) => 1 + now.saturating_sub(note.at) / SECOND,
            _ => 0,
        };
        // Each newer note of the same sort adds a step, so that repetitions do not fill the report.
        let newer: &mut u64 = counts.entry((note.kind.sort(), is_accused)).or_default();
        causes.push((weight + age.min(AGE_MAX) + *newer, place));
        *newer += 1;
    }
    causes
}

fn is_about(note: &Note, subject: &Subject) -> bool {
    use Kind::{Anomaly, Fault, LateMessage, Leadership, Milestone, Restart, Store};
    let is_rare = matches!(
        note.kind,
        Anomaly | Fault { .. } | LateMessage(_) | Leadership | Milestone | Restart | Store
    );
    (is_rare && subject.member().is_some_and(|member| concerns(note, member))) || note.text.is_about(subject)
}

/// An event of the cluster concerns the members that it names, or else all members.
pub(super) fn concerns(note: &Note, member: usize) -> bool {
    let mut named = note.text.subjects.iter().filter_map(Subject::member).peekable();
    let is_general = note.lane == Lane::Cluster && named.peek().is_none();
    is_general || note.lane == Lane::Member(member) || named.any(|named| named == member)
}
