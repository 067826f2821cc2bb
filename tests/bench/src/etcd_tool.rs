//! Runs etcd's own benchmark program, for the rows that need TLS or a login.

use super::{cpu, report::Figures};
use harness::prelude::*;
use std::process::Command;

/// Time limit of a run; a longer one has hung.
const RUN_LIMIT_S: &str = "300s";

/// Sends `total` requests.
pub fn measure(cluster: &Cluster, arguments: &str, flags: &[String], total: u64) -> Result<Figures> {
    let benchmark = programs::etcd_tool("benchmark")?;
    let before = cpu(cluster);
    let text = programs::output(
        Command::new("timeout")
            .args(["--signal=KILL", RUN_LIMIT_S])
            .arg(benchmark)
            .args(flags)
            .args(arguments.split(' '))
            .arg(format!("--total={total}"))
            .env_clear(),
    )?;
    let cpu = cpu(cluster).saturating_sub(before);
    let report =
        parse_report(&text).with_context(|| format!("etcd's benchmark printed no summary:\n{text}"))?;
    Ok(Figures { server_cpu_us: cpu.as_secs_f64() * 1e6 / total as f64, ..report })
}

/// Parses the last summary in the benchmark's output.
fn parse_report(text: &str) -> Option<Figures> {
    let last = |label: &str, before: &str| {
        let line = text.lines().rev().map(str::trim).find(|line| line.starts_with(label))?;
        line[label.len()..].trim().trim_end_matches(before).trim().parse::<f64>().ok()
    };
    Some(Figures {
        operations_per_second: last("Requests/sec:", "")?,
        p50_ms: last("50% in", "secs.")? * 1e3,
        // Runs with fewer than 100 requests report no 99th percentile; the slowest request is an upper bound.
        p99_ms: last("99% in", "secs.").or_else(|| last("Slowest:", "secs."))? * 1e3,
        ..Figures::default()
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
