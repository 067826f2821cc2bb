//! The table of the features, and their losses against etcd.

use super::store::Cpu;
use crate::{
    manual,
    report::{Better, Report, Row, Table, number},
};
use serde::{Deserialize, Serialize};

/// One run of a feature.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Cost {
    pub usual: Cpu,
    pub tenfold: Cpu,
}

/// A run is `None` if the server lacks the feature.
pub type Feature = Row<Option<Cost>>;

fn figure(of: fn(Cost) -> f64) -> impl Fn(&Option<Cost>) -> f64 + Copy {
    move |run| run.map_or(f64::NAN, of)
}

fn line(row: &Feature) -> Vec<String> {
    let growth = row.compare(figure(|cost| cost.tenfold.ms / cost.usual.ms));
    let generator =
        row.outcomes.last().and_then(|ours| ours.spread(figure(|cost| cost.tenfold.generator_ms)));
    [
        vec![row.name.clone()],
        row.compare(figure(|cost| cost.usual.ms)),
        row.compare(figure(|cost| cost.tenfold.ms)),
        growth[..row.outcomes.len()].into(),
        vec![generator.map(|time| number(time.median)).unwrap_or_default()],
    ]
    .concat()
}

pub fn table(report: &Report) -> Table {
    let head = [
        vec!["feature".into()],
        report.compared_heads(" ms", "CPU"),
        report.compared_heads(" ×10 ms", "CPU ×10"),
        report.heads(" growth"),
        vec!["generator ×10 ms".into()],
    ];
    Table {
        title: "CPU of each feature".into(),
        explanation: "CPU time of one member, plus that of the command if there is one, at the usual size and at \
            ten times that size (×10). Rows of small calls then make ten times as many calls, so a growth of 10 \
            is linear. A cell is empty if etcd lacks the feature. For v2, etcd has the version 3.4.",
        head: head.concat(),
        rows: report.features.iter().map(line).collect(),
        is_numeric: true,
        failures: report.features.iter().flat_map(Row::failures).collect(),
    }
}

/// The lines for the table of losses.
pub fn losses(row: &Feature) -> impl Iterator<Item = Vec<String>> + use<> {
    let loss = |name, of: fn(Cost) -> f64| manual::loss(row, name, figure(of), Better::Less);
    [loss("CPU, ms", |cost| cost.usual.ms), loss("CPU at ten times the size, ms", |cost| cost.tenfold.ms)]
        .into_iter()
        .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Outcome, QUORATE};

    fn row(etcd: Option<[f64; 2]>, ours: [f64; 2]) -> Feature {
        let cpu = |ms| Cpu { ms, generator_ms: 1.0 };
        let outcome = |server: &str, times: Option<[f64; 2]>| Outcome {
            server: server.into(),
            runs: vec![times.map(|[usual, tenfold]| Cost { usual: cpu(usual), tenfold: cpu(tenfold) })],
            failure: None,
        };
        let outcomes = vec![outcome("etcd", etcd), outcome(QUORATE, Some(ours))];
        Row { id: "grpc-count".into(), name: "count".into(), members: 1, outcomes }
    }

    #[test]
    fn a_loss_at_one_size_is_listed() {
        let row = row(Some([2.0, 20.0]), [1.0, 30.0]);
        assert_eq!(line(&row)[1..9], ["2.00", "1.00", "0.50", "20.0", "30.0", "1.50", "10.0", "30.0"]);
        let lost = ["count, 1 member: CPU at ten times the size, ms", "20.0", "30.0"];
        assert_eq!(losses(&row).collect::<Vec<_>>(), [lost]);
    }

    #[test]
    fn missing_features_and_times_of_zero_leave_cells_empty() {
        let row = row(None, [0.0, 0.0]);
        assert_eq!(line(&row)[1..9], ["", "0.00", "", "", "0.00", "", "", ""]);
        assert_eq!(losses(&row).count(), 0);
    }
}
