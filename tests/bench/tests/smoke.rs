//! Runs the benchmark at tiny sizes: `cargo test --test benchmark`. The slower sections have tests of their own, so
//! that the test runner can overlap them.

use harness::prelude::*;
use serde_json::Value;
use std::process::Command;

fn bench() -> Result<Command> {
    let mut bench = Command::new(env!("CARGO_BIN_EXE_bench"));
    bench.env("QUORATE", programs::quorate()?).arg("--smoke");
    Ok(bench)
}

/// Fails unless each section has rows, all of them work, and the report contains the `expected` texts.
fn smoke(sections: &[&str], expected: &[&str]) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let printed =
        programs::output(bench()?.args(sections).arg("--output").arg(folder.path().join("report")))?;
    assert_contains(&printed, expected);
    let report: Value = serde_json::from_slice(&std::fs::read(folder.path().join("report.json"))?)?;
    for section in sections {
        assert!(report["sections"][section][0].is_object(), "{section} has no row in: {printed}");
    }
    Ok(())
}

/// Defines one test for each section, and `SEPARATE` with their names.
macro_rules! separate_tests {
    ($($test:ident: $section:literal shows $expected:expr;)*) => {
        const SEPARATE: &[&str] = &[$($section),*];
        $(
            #[test]
            fn $test() -> Result<()> {
                smoke(&[$section], &$expected)
            }
        )*
    };
}

separate_tests! {
    the_kubernetes_cases_work: "kubernetes" shows
        ["100,000 nodes for 100ms, values that do not compress", "older / newest"];
    the_speed_rows_work: "speed" shows ["Quorate: put 256 B, 1 client, 3 members", "log-half"];
    the_events_work: "never-stops" shows ["kill -9 of the leader"];
    the_features_work: "features" shows ["command-backup-restore: and the first start"];
    the_bad_machines_work: "bad-machines" shows ["stalls of 10 s"];
    the_recipes_work: "recipes" shows ["a queue with 500 consumers, 1 member: jobs per second"];
}

/// The benchmark lists its sections itself, so a new section is tested without a change here.
#[test]
fn all_other_sections_work() -> Result<()> {
    let all = programs::output(bench()?.arg("--list"))?;
    let others: Vec<_> = all.lines().filter(|section| !SEPARATE.contains(section)).collect();
    smoke(&others, &["of 1,000 keys", "time of the command"])
}
