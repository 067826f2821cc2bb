//! Coverage-guided fuzzing of every parser of external input (see `tests/fuzz`).

use crate::harness::{checks, programs};
use std::{
    error::Error,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Number of readers fuzzed in parallel.
const WORKERS: usize = 2;
/// Memory limit of a fuzzer process.
const MEMORY_MIB: usize = 512;
/// Maximum length of an input.
const INPUT_BYTES: usize = 16 << 10;
/// Time limit for one input in seconds. It is long, because the gate runs fuzzers with low priority.
const INPUT_SECONDS: usize = 60;

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Duration of fuzzing each reader, in seconds.
    #[arg(long, default_value_t = 600)]
    seconds: u64,
    /// Fuzz only readers with this text in their name.
    #[arg(long)]
    only: Option<String>,
    /// Add inputs with new coverage to the committed corpus, after minimizing them.
    #[arg(long)]
    keep: bool,
}

/// Builds the fuzzer, runs it for every reader, and prints the results.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let fuzzer = build()?;
    let folders =
        fs::read_dir(programs::workspace().join("tests/fuzz/corpus"))?.collect::<Result<Vec<_>, _>>()?;
    let mut names: Vec<_> =
        folders.iter().map(|folder| folder.file_name().to_string_lossy().into_owned()).collect();
    names.retain(|name| options.only.as_ref().is_none_or(|part| name.contains(part.as_str())));
    names.sort();
    Ok(checks::run("fuzzers", WORKERS, names.iter(), |name| {
        let text = Reader::new(&fuzzer, name).fuzz(options);
        [text.map(|text| format!("{name}: {text}")).map_err(|error| format!("{name}: {error}"))]
    }))
}

/// Instruments only the crates of this workspace. libFuzzer itself requires a C++ compiler.
fn build() -> Result<PathBuf, Box<dyn Error>> {
    let mut command = programs::cargo();
    command
        .args(["build", "--quiet", "-p", "fuzz", "--features", "libfuzzer"])
        .current_dir(programs::workspace());
    command.env("RUSTC_WORKSPACE_WRAPPER", programs::workspace().join("tests/fuzz/instrument"));
    if !command.status()?.success() {
        return Err("building the fuzzer failed".into());
    }
    Ok(programs::target().join("debug/fuzz"))
}

struct Reader<'a> {
    fuzzer: &'a Path,
    name: &'a str,
    /// The committed corpus.
    corpus: PathBuf,
    /// Inputs found on this machine, including those that caused failures.
    found: PathBuf,
}

impl<'a> Reader<'a> {
    fn new(fuzzer: &'a Path, name: &'a str) -> Self {
        let corpus = programs::workspace().join("tests/fuzz/corpus").join(name);
        Self { fuzzer, name, corpus, found: programs::target().join("fuzz").join(name) }
    }

    /// Returns the number of inputs and the coverage.
    fn fuzz(&self, options: &Options) -> Result<String, Box<dyn Error>> {
        fs::create_dir_all(&self.found)?;
        let text = self.run(
            &[&format!("-max_total_time={}", options.seconds), "-print_final_stats=1"],
            [&self.found, &self.corpus],
        )?;
        if options.keep {
            self.run(&["-merge=1"], [&self.corpus, &self.found])?;
        }
        let inputs = text
            .lines()
            .find_map(|line| line.strip_prefix("stat::number_of_executed_units:"))
            .unwrap_or(" ?");
        let coverage =
            text.lines().rev().find_map(|line| line.split_once("cov: ")?.1.split(' ').next()).unwrap_or("?");
        Ok(format!("{} inputs, coverage {coverage}", inputs.trim()))
    }

    fn run(&self, arguments: &[&str], folders: [&PathBuf; 2]) -> Result<String, Box<dyn Error>> {
        let mut command = Command::new(self.fuzzer);
        command.env("FUZZ_READER", self.name).args(arguments);
        command.args([
            format!("-rss_limit_mb={MEMORY_MIB}"),
            format!("-max_len={INPUT_BYTES}"),
            format!("-timeout={INPUT_SECONDS}"),
        ]);
        command.arg(format!("-artifact_prefix={}/broke-", self.found.display())).args(folders);
        let output = command.output()?;
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.success() {
            return Ok(text);
        }
        let end = text.char_indices().rev().nth(3_000).map_or(0, |(at, _)| at);
        Err(format!(
            "{}\nReproduce with: FUZZ_READER={} {} FILE\n{}",
            output.status,
            self.name,
            self.fuzzer.display(),
            &text[end..]
        )
        .into())
    }
}
