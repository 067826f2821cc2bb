//! The report: one HTML page without scripts, in the style of the simulator's reports.

mod chart;
mod contradiction;

use crate::verdict::Verdict;
use quorate_checker::{
    Failure,
    history::{ClientId, Nanos, OpId, Outcome, Record, Request},
};
use std::collections::{BTreeMap, HashMap};

const STYLE: &str =
    concat!(include_str!("../../../sim/src/report/page.css"), include_str!("report/page.css"));

/// An operation with the places of its records.
struct Operation<'a> {
    client: ClientId,
    member: Option<u64>,
    request: &'a Request,
    called: usize,
    returned: Option<(usize, &'a Outcome)>,
}

struct Fault<'a> {
    from: Nanos,
    /// `None`: the history does not say when the fault has ended.
    to: Option<Nanos>,
    what: &'a str,
}

pub fn page(setting: &str, records: &[Record], verdict: &Verdict) -> String {
    let (operations, faults) = (operations(records), faults(records));
    let (tone, drawing) = match &verdict.failure {
        None => ("good", None),
        Some(Failure::Undecided(_)) => ("warn", None),
        Some(Failure::Violation(violation)) => ("bad", contradiction::draw(records, &operations, violation)),
    };
    let (drawing, violated_at) = drawing.unzip();
    let row = |(number, fault): (usize, &Fault<'_>)| {
        let length =
            fault.to.map(|to| format!(", for {:.1} s", seconds(to - fault.from))).unwrap_or_default();
        format!(
            "<li class=warn><b>{number}</b> <time>{:.1} s</time> {}{length}</li>\n",
            seconds(fault.from),
            escape(fault.what)
        )
    };
    let list =
        (!faults.is_empty()).then(|| format!("<ol>{}</ol>", (1..).zip(&faults).map(row).collect::<String>()));
    let explanation = if verdict.failure.is_some() {
        verdict.explanation()
    } else {
        "one order of the operations explains everything that the clients saw"
    };
    format!(
        include_str!("report/page.html"),
        style = STYLE,
        tone = tone,
        setting = escape(setting),
        title = escape(&verdict.title()),
        explanation = escape(explanation),
        summary = verdict.summary,
        contradiction = section("The operations involved", drawing),
        chart = section("Latencies and errors", chart::draw(records, &operations, &faults, violated_at)),
        faults = section("Faults", list),
    )
}

fn operations(records: &[Record]) -> BTreeMap<OpId, Operation<'_>> {
    let (mut operations, mut members) = (BTreeMap::new(), HashMap::new());
    for (place, record) in records.iter().enumerate() {
        match record {
            Record::Attached { client, member, .. } => drop(members.insert(client, *member)),
            Record::Invoke { op, client, request, .. } => {
                let member = members.get(client).copied();
                operations.insert(
                    *op,
                    Operation { client: *client, member, request, called: place, returned: None },
                );
            }
            Record::Return { op, outcome, .. } => {
                operations.entry(*op).and_modify(|operation| operation.returned = Some((place, outcome)));
            }
            _ => {}
        }
    }
    operations
}

fn faults(records: &[Record]) -> Vec<Fault<'_>> {
    let mut faults: Vec<Fault<'_>> = Vec::new();
    for record in records {
        match (record, faults.last_mut()) {
            (Record::Fault { at, what }, _) => faults.push(Fault { from: *at, to: None, what }),
            (Record::Healed { at } | Record::Unavailable { at, .. }, Some(last)) => {
                last.to = last.to.or(Some(*at))
            }
            _ => {}
        }
    }
    faults
}

fn section(heading: &str, body: Option<String>) -> String {
    body.map(|body| format!("<section><h2>{heading}</h2>\n{body}</section>")).unwrap_or_default()
}

fn member_name(member: u64) -> String {
    format!("m{}", member.saturating_add(1))
}

fn seconds(time: Nanos) -> f64 {
    time as f64 / 1e9
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
