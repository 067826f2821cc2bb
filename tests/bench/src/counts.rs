//! The work of Quorate for one operation of a speed row. Unlike a rate, it depends little on other load.

pub mod perf;
pub mod threads;

use crate::{
    report::{Outcome, Row, Table, number},
    speed::table::Figures,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A member has one such thread for each worker, so more processors divide their work.
const WORKER_THREADS: [&str; 2] = ["client-worker", "watch-hub"];
/// Threads with a smaller share of the CPU time in each row get no column.
const SHARE_MIN: f64 = 0.01;

/// All figures are for one operation, and of all members.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    /// By the name of the threads.
    pub threads: BTreeMap<String, Times>,
    pub context_switches: f64,
    pub system_calls: Option<f64>,
    pub instructions: Option<f64>,
}

/// CPU times of the threads with the same name.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Times {
    pub total_us: f64,
    pub busiest_us: f64,
}

/// The runs of one server in one row.
struct Line<'a> {
    row: &'a Row<Figures>,
    outcome: &'a Outcome<Figures>,
}

impl<'a> Line<'a> {
    fn all(rows: &'a [Row<Figures>]) -> impl Iterator<Item = Self> {
        let lines = rows.iter().flat_map(|row| row.outcomes.iter().map(move |outcome| Self { row, outcome }));
        lines.filter(|line| line.median(|counts| Some(counts.context_switches)).is_some())
    }

    fn title(&self) -> String {
        format!("{}: {}", self.outcome.server, self.row.title())
    }

    fn median(&self, figure: impl Fn(&Counts) -> Option<f64>) -> Option<f64> {
        Some(self.outcome.spread(|run| run.counts.as_ref().and_then(&figure).unwrap_or(f64::NAN))?.median)
    }

    fn names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let counts = self.outcome.runs.iter().filter_map(|run| run.counts.as_ref());
        counts.flat_map(|counts| counts.threads.keys()).map(String::as_str)
    }

    fn time_us(&self, name: &str, of: fn(&Times) -> f64) -> f64 {
        self.median(|counts| counts.threads.get(name).map(of)).unwrap_or(0.0)
    }

    /// The name of the busiest of these threads, its time, and the rate at which it would fill a processor.
    fn busiest(&self, names: impl Iterator<Item = &'a str>) -> Vec<String> {
        let times = names.map(|name| (name, self.time_us(name, |times| times.busiest_us)));
        match times.max_by(|one, other| one.1.total_cmp(&other.1)) {
            Some((name, us)) if us > 0.0 => vec![name.into(), number(us), number(1e6 / us)],
            _ => vec![String::new(); 3],
        }
    }
}

pub fn tables(rows: &[Row<Figures>]) -> [Table; 2] {
    [ceilings(rows), thread_times(rows)]
}

fn ceilings(rows: &[Row<Figures>]) -> Table {
    let cells = |line: Line| {
        let count =
            |figure: fn(&Counts) -> Option<f64>| line.median(figure).map_or("not measured".into(), number);
        let counts = vec![
            line.title(),
            count(|counts| Some(counts.context_switches)),
            count(|counts| counts.system_calls),
            count(|counts| counts.instructions),
        ];
        let single = line.names().filter(|name| !WORKER_THREADS.contains(name));
        [counts, line.busiest(line.names()), line.busiest(single)].concat()
    };
    let counts = ["work", "context switches", "system calls", "instructions"];
    let busiest = ["busiest thread", "µs", "ceiling /s", "without workers", "µs", "ceiling /s"];
    Table::new(
        "Counts and ceilings",
        "The counts are those of all members for one operation. The ceiling is the rate at which the \
            busiest thread would fill a processor: it is computed, not measured. More processors add workers and \
            their watch hubs, so the last ceiling omits these threads.",
        counts.into_iter().chain(busiest).map(String::from).collect(),
        Line::all(rows).map(cells).collect(),
    )
}

fn thread_times(rows: &[Row<Figures>]) -> Table {
    let total_us = |line: &Line, name: &str| line.time_us(name, |times| times.total_us);
    let mut names = BTreeSet::new();
    for line in Line::all(rows) {
        let all_us = line.median(|counts| Some(counts.threads.values().map(|times| times.total_us).sum()));
        names.extend(line.names().filter(|name| Some(total_us(&line, name) / SHARE_MIN) > all_us));
    }
    let cells = |line: Line| {
        std::iter::once(line.title()).chain(names.iter().map(|name| number(total_us(&line, name)))).collect()
    };
    Table::new(
        "CPU of each thread",
        "Microseconds for one operation. Threads of the same name are added, also those of different \
            members. Threads that stay below 1 % in each row are omitted.",
        std::iter::once("work").chain(names.iter().copied()).map(String::from).collect(),
        Line::all(rows).map(cells).collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ceiling_is_the_inverse_of_the_busiest_thread() {
        let threads = [("client-worker", 16.0, 8.0), ("log-half", 4.0, 2.0), ("quorate", 0.0, 0.0)]
            .map(|(name, total_us, busiest_us)| (name.into(), Times { total_us, busiest_us }));
        let counts = Counts { threads: threads.into(), system_calls: Some(3.0), ..Counts::default() };
        let run = Figures { counts: Some(counts), ..Figures::default() };
        let [ceilings, times] = tables(&[Row::example("put", [Figures::default()], [run])]);
        assert_eq!(ceilings.rows[0][2..4], ["3.00", "not measured"]);
        assert_eq!(
            ceilings.rows[0][4..],
            ["client-worker", "8.00", "125,000", "log-half", "2.00", "500,000"]
        );
        assert_eq!(times.head, ["work", "client-worker", "log-half"]);
        assert_eq!(times.rows[0][1..], ["16.0", "4.00"]);
    }
}
