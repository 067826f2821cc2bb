//! The data of a page's timeline, as `page.js` reads it.

use super::{LETTERS_MAX, Report};
use crate::engine::clock::Nanos;
use crate::recording::{Kind, Lane, Note, Sample, Topic, words};
use quorate_core::consensus::Role;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The page has only this many messages and routine steps of members: those just before the violation.
const ROUTINE_MAX: usize = 12_000;

impl Report {
    /// The data of the timeline, and the states of the members.
    pub(super) fn timeline(&self) -> Value {
        let (notes, end) = (&self.recording.notes, self.recording.now);
        let routine =
            (0..notes.len()).filter(|place| notes[*place].at <= self.moment && is_routine(&notes[*place]));
        let first_routine = routine.rev().take(ROUTINE_MAX).last().unwrap_or(0);
        let returns: BTreeMap<u64, usize> = (0..notes.len())
            .filter_map(|place| {
                if let Kind::Return { op, .. } = notes[place].kind { Some((op, place)) } else { None }
            })
            .collect();
        let (mut spans, mut marks, mut arrows) = (self.roles(), Vec::new(), Vec::new());
        for (place, note) in notes.iter().enumerate() {
            let is_cause = self.selection.events.contains(&place);
            if is_routine(note) && !is_cause && (place < first_routine || note.at > self.moment) {
                continue;
            }
            let mut item = self.item(place);
            item["routine"] = (is_routine(note) && !is_cause).into();
            match note.kind {
                Kind::Return { .. } => {}
                Kind::Call { op, .. } => spans.push(self.operation(op, place, returns.get(&op).copied())),
                Kind::Fault { until: Some(until) } => {
                    (item["from"], item["to"]) = (ms(note.at).into(), ms(until.min(end)).into());
                    spans.push(item);
                }
                Kind::Message { to, arrival: Some(arrival), .. } => {
                    (item["fromLane"], item["from"]) = (note.lane.to_string().into(), ms(note.at).into());
                    (item["toLane"], item["to"]) = (Lane::Member(to).to_string().into(), ms(arrival).into());
                    arrows.push(item);
                }
                _ => {
                    item["at"] = ms(note.at).into();
                    marks.push(item);
                }
            }
        }
        let lanes: BTreeSet<Lane> = notes.iter().map(|note| note.lane).collect();
        let lanes: Vec<String> = lanes.iter().map(Lane::to_string).collect();
        let states: Vec<Value> =
            self.recording.samples.iter().map(|of| json!([ms(of.at), of.cells().join("|")])).collect();
        let begin = self.notes(&self.selection.facts).next().map_or(0, |note| note.at);
        json!({"end": ms(end), "begin": ms(begin), "moment": ms(self.moment), "lanes": lanes, "spans": spans,
            "marks": marks, "arrows": arrows, "states": states})
    }

    fn item(&self, place: usize) -> Value {
        let note = &self.recording.notes[place];
        let lane = note.lane.to_string();
        let label = words::shorten(&note.words(), LETTERS_MAX);
        if self.selection.facts.contains(&place) {
            json!({"lane": lane, "tone": "bad", "label": label, "highlight": true})
        } else {
            json!({"lane": lane, "tone": tone(note), "label": label})
        }
    }

    /// An operation from its call to its return.
    fn operation(&self, op: u64, call: usize, returned: Option<usize>) -> Value {
        let (called, response) =
            (&self.recording.notes[call], returned.map(|place| &self.recording.notes[place]));
        let is_fact =
            [Some(call), returned].iter().flatten().any(|place| self.selection.facts.contains(place));
        let request = &self.recording.calls.get(&op).unwrap_or(&called.text).words;
        let head = words::shorten(&called.text.words, LETTERS_MAX);
        let outcome = response.map_or("no response", |note| &note.text.words);
        let tone = match response.map(|note| note.kind) {
            _ if is_fact => "bad",
            Some(Kind::Return { is_ok: true, .. }) => "accent",
            _ => "muted",
        };
        let end = response.map_or(self.recording.now, |note| note.at);
        json!({"lane": called.lane.to_string(), "from": ms(called.at), "to": ms(end),
            "tone": tone, "label": words::shorten(request, LETTERS_MAX), "highlight": is_fact,
            "detail": format!("{head}; {}", words::shorten(outcome, LETTERS_MAX))})
    }

    /// A span for each role and term of each member.
    fn roles(&self) -> Vec<Value> {
        let mut spans = Vec::new();
        let mut open: BTreeMap<usize, &Sample> = BTreeMap::new();
        let span = |sample: &Sample, to: Nanos| {
            let (tone, label) = match sample.role {
                None => ("bad", "down".into()),
                Some(role) => {
                    let tone = if role == Role::Leader { "good" } else { "muted" };
                    (tone, format!("{}, term {}", sample.role_text(), sample.term))
                }
            };
            let lane = Lane::Member(sample.member).to_string();
            json!({"lane": lane, "from": ms(sample.at), "to": ms(to), "tone": tone, "label": label})
        };
        for sample in &self.recording.samples {
            let first = open.entry(sample.member).or_insert(sample);
            if (first.role, first.term, first.leader) != (sample.role, sample.term, sample.leader) {
                spans.push(span(std::mem::replace(first, sample), sample.at));
            }
        }
        spans.extend(open.values().map(|sample| span(sample, self.recording.now)));
        spans
    }
}

const fn is_routine(note: &Note) -> bool {
    use Kind::{Apply, Commit, LateMessage, Message, Proposal, Replication, Role, Service, Store};
    matches!(
        note.kind,
        Message { .. } | LateMessage(_) | Role | Proposal | Commit | Replication | Apply | Store | Service
    )
}

pub(super) const fn tone(note: &Note) -> &'static str {
    match note.kind {
        Kind::Anomaly => "bad",
        Kind::Fault { .. } | Kind::LateMessage(_) | Kind::Message { arrival: None, .. } => "warn",
        Kind::Leadership => "good",
        Kind::Milestone
        | Kind::Restart
        | Kind::Delivery { .. }
        | Kind::Message { topic: Topic::Election | Topic::Request, .. } => "accent",
        _ => "muted",
    }
}

/// Milliseconds, rounded up to a microsecond, so that the state at this time includes the event.
pub(super) fn ms(at: Nanos) -> f64 {
    at.div_ceil(1_000) as f64 / 1e3
}
