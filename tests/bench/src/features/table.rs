//! The table of the features, and their losses against etcd.

use super::store::Cpu;
use crate::report::{Better, Row, Table, View, number};
use serde::{Deserialize, Serialize};

/// One run of a feature.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Cost {
    pub usual: Cpu,
    pub tenfold: Cpu,
}

/// A run is `None` if the server lacks the feature.
type Feature = Row<Option<Cost>>;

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

pub fn view(rows: &[Feature]) -> View {
    // The rows have run in the order of their stores.
    let (mut sorted, ids) = (Vec::from_iter(rows), super::ids());
    sorted.sort_by_key(|row| ids.iter().position(|id| *id == row.id));
    let head = [
        vec!["feature".into()],
        rows[0].compared_heads(" ms", "CPU"),
        rows[0].compared_heads(" ×10 ms", "CPU ×10"),
        rows[0].heads(" growth"),
        vec!["generator ×10 ms".into()],
    ];
    let table = Table::new(
        "CPU of each feature",
        "CPU time of one member, plus that of the command if there is one, at the usual size and at ten times that \
         size (×10). Rows of small calls then make ten times as many calls, so a growth of 10 is linear. A cell is \
         empty if etcd lacks the feature. For v2, etcd has the version 3.4.",
        head.concat(),
        sorted.iter().map(|row| line(row)).collect(),
    );
    View { losses: sorted.into_iter().flat_map(losses).collect(), ..View::of(table.with_failures(rows)) }
}

fn losses(row: &Feature) -> impl Iterator<Item = Vec<String>> + use<> {
    let loss = |name, of: fn(Cost) -> f64| row.loss(name, figure(of), Better::Less);
    [loss("CPU, ms", |cost| cost.usual.ms), loss("CPU at ten times the size, ms", |cost| cost.tenfold.ms)]
        .into_iter()
        .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(etcd: Option<[f64; 2]>, ours: [f64; 2]) -> Feature {
        let cpu = |ms| Cpu { ms, generator_ms: 1.0 };
        let cost = |[usual, tenfold]: [f64; 2]| Cost { usual: cpu(usual), tenfold: cpu(tenfold) };
        Row::example("count", [etcd.map(cost)], [Some(cost(ours))])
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
