//! The figures of the speed rows, and their tables.

use crate::{
    counts::{self, Counts},
    page::{Chart, Group, bars, percentiles, plots},
    report::{Better, Figure, Outcome, Row, Spread, Table, View, members, number},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// One run of a speed row. CPU times are for one operation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Figures {
    pub operations_per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub server_cpu_us: f64,
    pub generator_cpu_us: f64,
    /// Latencies at [`crate::report::PERCENTILES`].
    pub percentiles_ms: Vec<f64>,
    /// Only for Quorate.
    pub counts: Option<Counts>,
}

const RATE: Figure<Figures> = |run| run.operations_per_second;
const CPU: Figure<Figures> = |run| run.server_cpu_us;

pub fn view(rows: &[Row<Figures>]) -> View {
    let (mut charts, mut overview) = (Vec::new(), Vec::new());
    for size in rows.iter().map(|row| row.members).collect::<BTreeSet<_>>() {
        let groups = |figure: Figure<Figures>| {
            let rows = rows.iter().filter(|row| row.members == size);
            rows.map(|row| Group::of(&row.name, row, figure)).collect::<Vec<_>>()
        };
        let members = members(size);
        let title = format!("Small values, {members}: operations per second");
        charts.extend(Chart::of(&format!("speed-{size}"), title, &groups(RATE)));
        overview.extend([
            bars(&format!("{members}: operations per second, more is better"), groups(RATE)),
            bars(&format!("{members}: µs of server CPU per operation, less is better"), groups(CPU)),
        ]);
    }
    let curves = rows.iter().map(|row| percentiles(&row.title(), row, |run| &run.percentiles_ms));
    let mut tables = vec![
        Table { above: plots("wide", overview.into_iter()), ..rates(rows) },
        Table { below: plots("", curves), ..latencies(rows) },
    ];
    tables.extend(counts::tables(rows));
    let losses = |row: &Row<Figures>| {
        [
            row.loss("operations per second", RATE, Better::More),
            row.loss("server CPU, µs", CPU, Better::Less),
            row.loss("p99, ms", |run| run.p99_ms, Better::Less),
        ]
    };
    View { tables, charts, losses: rows.iter().flat_map(losses).flatten().collect() }
}

fn head(rest: [Vec<String>; 2]) -> Vec<String> {
    [vec!["work".into(), "members".into()], rest.concat()].concat()
}

fn line(row: &Row<Figures>, rest: [Vec<String>; 2]) -> Vec<String> {
    [vec![row.name.clone(), row.members.to_string()], rest.concat()].concat()
}

fn rates(rows: &[Row<Figures>]) -> Table {
    Table::new(
        "Rate and CPU",
        "Operations per second, and CPU time of all members for one operation. Medians of the rounds; ± is half \
         the distance between the best and the worst round.",
        head([rows[0].compared_heads(" /s", "rate"), rows[0].compared_heads(" µs", "CPU")]),
        rows.iter().map(|row| line(row, [row.compare(RATE), row.compare(CPU)])).collect(),
    )
    .with_failures(rows)
}

fn latencies(rows: &[Row<Figures>]) -> Table {
    let latency = |outcome: &Outcome<Figures>| {
        let (p50, p99) = (outcome.spread(|run| run.p50_ms)?, outcome.spread(|run| run.p99_ms)?);
        Some(format!("{} / {}", number(p50.median), number(p99.median)))
    };
    let generator = |row: &Row<Figures>| {
        let times = row.outcomes.last()?.runs.iter().map(|run| run.generator_cpu_us);
        Spread::of(times.collect()).map(|time| number(time.median))
    };
    Table::new(
        "Latency",
        "Median and 99th percentile at the rates above. The last column is the CPU time of the load generator \
         for one operation on Quorate.",
        head([rows[0].heads(" p50 / p99 ms"), vec!["generator µs".into()]]),
        rows.iter()
            .map(|row| line(row, [row.cells(latency), vec![generator(row).unwrap_or_default()]]))
            .collect(),
    )
}
