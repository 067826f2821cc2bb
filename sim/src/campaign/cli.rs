//! The command line.

use crate::campaign::progress::Shard;
use crate::engine::checker::Checker;
use clap::Parser;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

/// Simulate clusters with faults on virtual time, and check every guarantee
///
/// Runs Raft, the state machine and the watch hub with simulated clocks, disks and network. A failing seed
/// prints the broken property, the facts that contradict it, and the command that reproduces it.
///
/// Exit code: 0 no violation, 1 violation, 2 wrong usage, 3 no violation, but a shard is missing (only with
/// --merge) or a scope is too large (only with --explore).
#[derive(Debug, Parser)]
#[command(name = "sim", version)]
pub struct Arguments {
    /// Run one seed
    #[arg(long, group = "what")]
    pub seed: Option<u64>,
    /// Run the seeds from FROM to TO, TO not included
    #[arg(long, group = "what", value_parser = range, value_name = "FROM..TO")]
    pub seeds: Option<Range<u64>>,
    /// With --seed, --seeds or --mutants: run only the stories, which have several clusters, old disks, backups or small machines
    #[arg(long)]
    pub stories: bool,
    /// Run a schedule that was saved with --save or written by hand
    #[arg(long, group = "what", value_name = "FILE")]
    pub replay: Option<PathBuf>,
    /// Bring a fixed bug back: run sim/regressions/NAME.jsonl with its mutant (needs
    /// `cargo run -p mutate -- sim`)
    #[arg(long, group = "what", value_name = "NAME", conflicts_with = "mutant")]
    pub regression: Option<String>,
    /// Visit every state of three consensus actors within a scope: a name, or bounds such as
    /// elected,n2=1,writes=2. The scope `mutants` checks that the exploration finds planted bugs
    #[arg(long, group = "what", value_name = "SCOPE", num_args = 0..=1, default_missing_value = "small")]
    #[arg(conflicts_with_all = ["shrink", "save", "explain", "report",  "export"])]
    pub explore: Option<String>,
    /// Plant each mutant in turn, and fail unless its test, its regression or a seed finds it (needs
    /// `cargo run -p mutate -- sim`). With names: only these mutants. Without: also `--explore mutants`
    #[arg(long, group = "what", value_name = "NAME", num_args = 0.., value_delimiter = ',')]
    pub mutants: Option<Vec<String>>,
    /// With --mutants or --regression: give up on a mutant or a saved schedule after N seeds
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub seeds_max: u64,
    /// Number of seeds to run in parallel
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub jobs: u16,
    /// Run each seed twice and compare the hashes of the traces
    #[arg(long)]
    pub check: bool,
    /// Plant one mutant, such as VoteBeforeDurable (needs `cargo run -p mutate -- sim`)
    #[arg(long, value_name = "NAME")]
    pub mutant: Option<String>,
    /// Ignore violations that this check finds, to see whether another check finds them, too
    #[arg(long, value_name = "NAME")]
    pub without_checker: Option<Checker>,
    /// Shrink a failing run: remove the faults, client requests and time that the failure does not need
    #[arg(long, conflicts_with_all = ["seeds", "mutants"])]
    pub shrink: bool,
    /// Save the schedule of a single run to a file; with --shrink, the shrunk schedule
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seeds", "mutants"])]
    pub save: Option<PathBuf>,
    /// Print how often each class of faults fired and mattered, and the rare situations that were reached
    #[arg(long, conflicts_with_all = ["mutants", "explore"])]
    pub statistics: bool,
    /// Print the last LINES events of a single run
    #[arg(long, value_name = "LINES", default_value_t = 0)]
    pub trace: usize,
    /// Print the report of a single run, or of the first failing seed: the violation and its causes
    #[arg(long, conflicts_with_all = ["mutants", "merge"])]
    pub explain: bool,
    /// Write the report of --explain to a self-contained HTML page with a timeline
    #[arg(long, value_name = "FILE", conflicts_with_all = ["mutants", "merge"])]
    pub report: Option<PathBuf>,

    /// Write the history of a single run with the order of its log, for sim/verify.py
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seeds", "mutants", "merge"])]
    pub export: Option<PathBuf>,
    /// With --seeds: start no further seed after this many minutes
    #[arg(long, requires = "seeds", conflicts_with_all = SINGLE, value_parser = minutes)]
    pub minutes: Option<Duration>,
    /// With --seeds: run only part I of N equal parts, counted from 0
    #[arg(long, requires = "seeds", conflicts_with_all = SINGLE, value_name = "I/N")]
    pub shard: Option<Shard>,
    /// With --seeds: keep the results in this file, and resume from the file if it exists
    #[arg(long, requires = "seeds", conflicts_with_all = SINGLE, value_name = "FILE")]
    pub results: Option<PathBuf>,
    /// Print the sum of the files that shards have written with --results
    #[arg(long, group = "what", value_name = "FILE", num_args = 1..)]
    pub merge: Vec<PathBuf>,
}

/// The arguments that exclude `--seeds`.
const SINGLE: [&str; 6] = ["seed", "replay", "regression", "explore", "mutants", "merge"];

fn minutes(text: &str) -> Result<Duration, String> {
    let minutes =
        text.parse::<f64>().ok().and_then(|minutes| Duration::try_from_secs_f64(minutes * 60.0).ok());
    minutes.ok_or_else(|| "expected a number of minutes, such as 50 or 0.5".into())
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let (from, to) = text.split_once("..").ok_or("expected FROM..TO, such as 0..1000")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("\"{text}\": {error}"));
    let range = number(from)?..number(to)?;
    if range.is_empty() { Err("the range is empty".into()) } else { Ok(range) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_ranges_are_parsed_or_rejected_with_a_reason() {
        assert_eq!(range("3..9"), Ok(3..9));
        assert!(range("9..3").is_err());
        assert!(range("x..3").expect_err("not a number").contains("\"x\""));
        assert!(Arguments::try_parse_from(["sim", "--seed", "1", "--seeds", "1..2"]).is_err());
    }
}
