//! The figures of the events, and their tables.

use crate::{
    page::{Chart, Group, dots, percentiles, plots, timeline},
    report::{Better, Figure, Outcome, Row, Spread, Table, View, number},
};
use serde::{Deserialize, Serialize};

/// The writes during one event.
#[derive(Debug, Serialize, Deserialize)]
pub struct Pause {
    /// The longest time between two acknowledgements.
    pub gap_ms: f64,
    pub p99_ms: f64,
    pub longest_ms: f64,
    /// Latencies at [`crate::report::PERCENTILES`].
    pub percentiles_ms: Vec<f64>,
    pub writes: u64,
    pub retried: usize,
    pub failed: usize,
    /// By how much the term has risen.
    pub elections: u64,
    pub event_s: f64,
    pub note: String,
    /// Seconds since the event began, each with the longest wait of a write that was due then, in ms.
    pub timeline: Vec<(f32, f32)>,
}

const GAP: Figure<Pause> = |run| run.gap_ms;
const SLOWEST: Figure<Pause> = |run| run.longest_ms;

pub fn view(rows: &[Row<Pause>]) -> View {
    let groups =
        |figure: Figure<Pause>| rows.iter().map(|row| Group::of(&row.name, row, figure)).collect::<Vec<_>>();
    let overview = [
        dots("Longest gap between acknowledgements, ms: median and extremes", groups(GAP)),
        dots("Slowest write, ms: median and extremes", groups(SLOWEST)),
    ];
    let below = format!(
        "<h2>Latency over time</h2><p>The longest wait of the writes that were due at each moment, in the \
         run with the longest gap. The event begins at 0 s and lasts as long as the bar below the plot.\
         </p>{}\
         <h2>Percentiles during the events</h2><p>Medians of the runs.</p>{}",
        plots("", rows.iter().map(timeline)),
        plots("", rows.iter().map(|row| percentiles(&row.name, row, |run| &run.percentiles_ms))),
    );
    let chart = Chart::of("gaps", "Longest time without an acknowledged write, ms".into(), &groups(GAP));
    let losses = |row: &Row<Pause>| {
        [
            row.loss("longest gap, ms", GAP, Better::Less),
            row.loss("slowest write, ms", SLOWEST, Better::Less),
            row.loss("failed writes", |run| run.failed as f64, Better::Less),
        ]
    };
    View {
        tables: vec![
            Table { above: plots("wide", overview.into_iter()), below, ..pauses(rows) },
            events(rows),
        ],
        charts: chart.into_iter().collect(),
        losses: rows.iter().flat_map(losses).flatten().collect(),
    }
}

fn pauses(rows: &[Row<Pause>]) -> Table {
    let line = |row: &Row<Pause>| {
        let gaps = row.cells(|outcome| outcome.spread(GAP).map(Spread::with_extremes));
        let slowest = row.cells(|outcome| outcome.spread(SLOWEST).map(|all| number(all.most)));
        let failed =
            row.cells(|outcome| Some(outcome.runs.iter().map(|run| run.failed).sum::<usize>().to_string()));
        let p99 = row.cells(|outcome| outcome.spread(|run| run.p99_ms).map(|all| number(all.median)));
        let elections =
            row.cells(|outcome| Some(outcome.runs.iter().map(|run| run.elections).max()?.to_string()));
        [vec![row.name.clone()], gaps, p99, slowest, failed, elections].concat()
    };
    let heads =
        [" gap ms", " p99 ms", " slowest ms", " failed", " elections"].map(|unit| rows[0].heads(unit));
    Table::new(
        "Never stops",
        "Three members receive 2,000 writes per second. The gap is the longest time between two \
         acknowledgements: the median of the runs, with the extremes. The slowest write and the number of failed \
         writes are of all runs. A write fails if it has no success within 5 s, including retries.",
        [vec!["during".into()], heads.concat()].concat(),
        rows.iter().map(line).collect(),
    )
    .with_failures(rows)
}

fn events(rows: &[Row<Pause>]) -> Table {
    let note = |outcome: &Outcome<Pause>| Some(outcome.runs.last()?.note.clone());
    let lines = rows.iter().map(|row| [vec![row.name.clone()], row.cells(note)].concat());
    let table = Table::new(
        "The events themselves",
        "A server can avoid pauses by working slowly, so this is its progress in the last run.",
        [vec!["event".into()], rows[0].heads("")].concat(),
        lines.filter(|cells| cells[1..].iter().any(|cell| !cell.is_empty())).collect(),
    );
    Table { is_numeric: false, ..table }
}
