//! Runs etcd's own benchmark program. It needs more CPU time than our load generator, but most people compare the
//! servers with it.

use crate::{
    SPEED_ROUNDS,
    report::{Better, Label, Measure, Row, View},
    servers::{Contestant, Kept, cpu},
    session::Session,
};
use harness::prelude::*;
use std::process::Command;

/// Time limit of a run; a longer one has hung.
const RUN_LIMIT_S: &str = "300s";

/// The value for `--only`, the name, and the arguments of the program.
const ROWS: [(&str, &str, &str); 2] = [
    (
        "tool-put",
        "put 256 B, 100 clients",
        "put --clients=100 --conns=10 --val-size=256 --key-space-size=100000 --sequential-keys",
    ),
    ("tool-get", "linearizable get, 100 clients", "range KEY --consistency=l --clients=100 --conns=10"),
];

pub fn ids() -> Vec<&'static str> {
    ROWS.iter().map(|(id, ..)| *id).collect()
}

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let (options, rounds) = (session.options, session.options.rounds(SPEED_ROUNDS));
    let total = if options.smoke { 200 } else { 100_000 };
    let rows: Vec<_> = ROWS.into_iter().filter(|(id, ..)| options.selects(id)).collect();
    session.expect(options.few_sizes().len() * rows.len() * rounds);
    for &size in options.few_sizes() {
        let mut clusters = Kept::new();
        for (id, name, arguments) in &rows {
            let turn = async |contestant: &Contestant| {
                let run = async |cluster: &mut Cluster| measure(cluster, arguments, total);
                clusters.run(contestant, async || start(contestant, size).await, run).await
            };
            let mut row = session.row(id, name, size);
            session.alternate(&mut row, rounds, turn).await;
            session.save(&[row])?;
        }
    }
    Ok(())
}

pub fn view(rows: &[Row<Vec<Measure>>]) -> View {
    let explanation = "Each run sends 100,000 requests. The CPU time is that of all members.";
    View::of_measures("With etcd's benchmark program", explanation, rows, Label::RowAndMeasure)
}

async fn start(contestant: &Contestant, size: usize) -> Result<Cluster> {
    let cluster = contestant.start(size, &[]).await?;
    cluster.set("KEY", &"v".repeat(256)).await?;
    Ok(cluster)
}

/// Sends `total` requests.
fn measure(cluster: &Cluster, arguments: &str, total: u32) -> Result<Vec<Measure>> {
    let benchmark = programs::etcd_tool("benchmark")?;
    let before = cpu(cluster);
    let text = programs::output(
        Command::new("timeout")
            .args(["--signal=KILL", RUN_LIMIT_S])
            .arg(benchmark)
            .arg(format!("--endpoints={}", cluster.endpoints()))
            .args(arguments.split(' '))
            .arg(format!("--total={total}"))
            .env_clear(),
    )?;
    let cpu = cpu(cluster).saturating_sub(before);
    let summary =
        parse_report(&text).with_context(|| format!("etcd's benchmark printed no summary:\n{text}"))?;
    Ok(vec![
        Measure::new("requests per second", summary.operations_per_second).with(Better::More),
        Measure::new("server CPU for a request, µs", cpu.as_secs_f64() * 1e6 / f64::from(total)),
        Measure::new("p50, ms", summary.p50_ms),
        Measure::new("p99, ms", summary.p99_ms),
    ])
}

struct Summary {
    operations_per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
}

/// Parses the last summary in the benchmark's output.
fn parse_report(text: &str) -> Option<Summary> {
    let last = |label: &str, before: &str| {
        let line = text.lines().rev().map(str::trim).find(|line| line.starts_with(label))?;
        line[label.len()..].trim().trim_end_matches(before).trim().parse::<f64>().ok()
    };
    Some(Summary {
        operations_per_second: last("Requests/sec:", "")?,
        p50_ms: last("50% in", "secs.")? * 1e3,
        // Runs with fewer than 100 requests report no 99th percentile; the slowest request is an upper bound.
        p99_ms: last("99% in", "secs.").or_else(|| last("Slowest:", "secs."))? * 1e3,
    })
}

#[cfg(test)]
mod tests {
    use super::parse_report;

    #[test]
    fn reports_are_parsed_from_the_last_summary() {
        let report = "Summary:\n  Requests/sec:\t68.5\n  50% in 0.0120 secs.\n  99% in 0.0501 secs.\n\
            Watch events summary:\n  Requests/sec:\t67431.6662\n  50% in 0.0041 secs.\n  \
            99% in 0.0642 secs.\n  99.9% in 0.0926 secs.\n";
        let figures = parse_report(report).expect("a summary");
        assert!((figures.operations_per_second - 67_431.666_2).abs() < 1e-6);
        assert!((figures.p50_ms - 4.1).abs() < 1e-9 && (figures.p99_ms - 64.2).abs() < 1e-9);
    }

    #[test]
    fn short_runs_use_the_slowest_request_as_99th_percentile() {
        let figures = parse_report(
            "  Slowest:\t0.5651 secs.\n  Requests/sec:\t27.4\n  50% in 0.2434 secs.\n  95% in 0.5047 secs.\n",
        )
        .expect("a summary");
        assert!((figures.p99_ms - 565.1).abs() < 1e-9);
    }

    #[test]
    fn output_without_a_summary_is_rejected() {
        assert!(parse_report("panic: no endpoints").is_none());
    }
}
