//! Runs the benchmark at tiny sizes: `cargo test --test benchmark`.

use harness::prelude::*;

#[test]
fn every_row_of_the_benchmark_works() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut bench = std::process::Command::new(env!("CARGO_BIN_EXE_bench"));
    bench
        .env("QUORATE", programs::quorate()?)
        .args(["--smoke", "--output"])
        .arg(folder.path().join("report"));
    assert_contains(
        &programs::output(&mut bench)?,
        &[
            "100,000 nodes for 100ms, values that do not compress",
            "older / newest",
            "put 256 B, 1 client",
            "Quorate: put 256 B, 1 client, 3 members",
            "log-half",
            "command-backup-restore: and the first start",
            "kill -9 of the leader",
            "stalls of 10 s",
            "a queue with 500 consumers, 1 member: jobs per second",
        ],
    );
    Ok(())
}

#[test]
fn the_row_that_restores_a_prefix_works() -> Result<()> {
    let mut bench = std::process::Command::new(env!("CARGO_BIN_EXE_bench"));
    bench.env("QUORATE", programs::quorate()?).args(["restore-prefix", "--smoke"]);
    assert_contains(&programs::output(&mut bench)?, &["of 1,000 keys", "time of the command"]);
    Ok(())
}
