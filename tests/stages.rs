//! Presents stages of `.ci/run` as tests, so that cargo-nextest can run them beside the tests with real members, and
//! report all results together. `.ci/run` names the stages in the variable `QUORATE_STAGES`.

use harness::programs;
use libtest_mimic::{Arguments, Failed, Trial};
use std::env;

fn main() {
    let names = env::var("QUORATE_STAGES").expect("QUORATE_STAGES names the stages: run .ci/run instead");
    let trials =
        names.split_whitespace().map(str::to_owned).map(|name| Trial::test(name.clone(), move || run(&name)));
    libtest_mimic::run(&Arguments::from_args(), trials.collect()).exit()
}

fn run(stage: &str) -> Result<(), Failed> {
    let status = programs::outside_of_cargo(programs::workspace().join(".ci/run")).arg(stage).status()?;
    if status.success() { Ok(()) } else { Err(format!("to repeat the stage, run: .ci/run {stage}").into()) }
}
