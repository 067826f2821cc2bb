//! The operations of a violation, each as a bar from its call to its return.

use super::{Operation, escape, member_name, seconds};
use quorate_checker::{
    Violation,
    history::{Delivery, Nanos, OpId, Outcome, Record},
};
use std::collections::{BTreeMap, BTreeSet};

/// A delivery shows this many events before the revision of the violation, and as many from it on.
const EVENTS_SHOWN: usize = 2;
const LETTERS_MAX: usize = 400;

struct Lane {
    heading: String,
    request: String,
    response: String,
    /// The places of the first and the last record.
    span: [usize; 2],
    tone: &'static str,
}

/// Returns the drawing and the time of the violation, if the violation names operations.
pub fn draw(
    records: &[Record],
    operations: &BTreeMap<OpId, Operation<'_>>,
    violation: &Violation,
) -> Option<(String, Nanos)> {
    let lane = |op: &OpId| Some(lane(records, *op, operations.get(op)?, violation.revision));
    let mut lanes = Vec::from_iter(violation.operations.iter().filter_map(lane));
    lanes.first_mut()?.tone = "bad";
    let violated_at = records[lanes[0].span[1]].at();
    lanes.sort_by_key(|lane| lane.span);
    let moments = BTreeSet::from_iter(lanes.iter().flat_map(|lane| lane.span));
    let mut html = "<p class=setting>Each bar lasts from a request to its response. The order is exact, but the lengths \
                    are not to scale. The red operation breaks the rule.</p>".to_owned();
    for Lane { heading, request, response, span, tone } in lanes {
        let [left, right] =
            span.map(|place| 100 * moments.range(..place).count() / (moments.len() - 1).max(1));
        let [from, to] = span.map(|place| seconds(records[place].at()));
        let times =
            if to > 0.0 { format!("<time>{from:.4} s</time><time>{to:.4} s</time>") } else { String::new() };
        html += &format!(
            "<div class='lane {tone}'><p><b>{heading}</b><br><code>{}</code><br>→ <code>{}</code></p>\
             <div><div class=span style='margin-left:{left}%;width:{}%'>{times}</div></div></div>\n",
            shorten(&request),
            shorten(&response),
            right - left
        );
    }
    Some((html, violated_at))
}

fn lane(records: &[Record], op: OpId, operation: &Operation<'_>, revision: Option<i64>) -> Lane {
    let (returned, outcome) = operation.returned.unwrap_or((records.len() - 1, &Outcome::Unknown));
    let (end, response) = delivery(records, op, revision).unwrap_or_else(|| (returned, outcome.to_string()));
    let member = operation.member.map(|member| format!(" at {}", member_name(member))).unwrap_or_default();
    let heading = format!("Operation {op} of client {}{member}", operation.client);
    Lane {
        heading,
        request: operation.request.to_string(),
        response,
        span: [operation.called, end],
        tone: "accent",
    }
}

/// The place and the words of the delivery with which a watch reaches or passes a revision, or else of its last.
fn delivery(records: &[Record], op: OpId, revision: Option<i64>) -> Option<(usize, String)> {
    let revision = revision?;
    let mut deliveries = records.iter().enumerate().filter_map(|(place, record)| match record {
        Record::Delivered { watch, delivery, .. } if *watch == op => Some((place, delivery)),
        _ => None,
    });
    let passing = deliveries.clone().find(|(_, delivery)| delivery.through() >= Some(revision));
    let (place, delivery) = passing.or_else(|| deliveries.next_back())?;
    let Delivery::Events { events, .. } = delivery else { return Some((place, delivery.to_string())) };
    let middle = events.partition_point(|event| event.kv.mod_revision < revision);
    let shown = &events[middle.saturating_sub(EVENTS_SHOWN)..events.len().min(middle + EVENTS_SHOWN)];
    Some((place, Vec::from_iter(shown.iter().map(ToString::to_string)).join("\n")))
}

fn shorten(text: &str) -> String {
    escape(&format!("{text:.LETTERS_MAX$}{}", if text.chars().count() > LETTERS_MAX { "…" } else { "" }))
}
