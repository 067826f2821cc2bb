//! Runs the mutated simulator, one process for each run, and keeps a journal of the outcomes.
//!
//! Runs are deterministic, so no run in the journal is repeated. This is how a campaign resumes, and how it
//! uses the work of other shards.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::Write,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::Command,
};

/// Far more than a run without mutations needs, so that a long seed does not count as a kill.
const CPU_SECONDS_MAX: u32 = 30;
const MEMORY_KIB_MAX: u32 = 2 << 20;
const SIGABRT: i32 = 6;
const SIGXCPU: i32 = 24;

#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The check that failed, or `Hang` or `Crash`.
    pub failure: Option<String>,
    /// The hash of the trace.
    pub trace: String,
    /// The planted mutations that were met. If none was planted, all mutations that the run met.
    pub met: BTreeSet<usize>,
}

impl Outcome {
    fn parse(text: &str) -> Self {
        let mut words = text.split_whitespace();
        let failure = words.next().filter(|check| *check != "-").map(str::to_owned);
        let trace = words.next().unwrap_or_default().to_owned();
        Self { failure, trace, met: words.filter_map(|id| id.parse().ok()).collect() }
    }
}

#[derive(Debug)]
pub struct Runner {
    simulator: PathBuf,
    /// The outcomes of earlier campaigns, by seed and planted mutations.
    known: BTreeMap<String, String>,
    journal: File,
}

impl Runner {
    pub fn new(simulator: PathBuf, journal: &Path) -> Result<Self, String> {
        let text = fs::read_to_string(journal).unwrap_or_default();
        // Skip a line that a killed process has left unfinished: it lacks the final dot.
        let known = text.lines().filter_map(|line| match line.split('|').collect::<Vec<_>>()[..] {
            ["", run, outcome, "."] => Some((run.to_owned(), outcome.to_owned())),
            _ => None,
        });
        let file = File::options().create(true).append(true).open(journal);
        let journal = file.map_err(|error| format!("cannot open {}: {error}", journal.display()))?;
        Ok(Self { simulator, known: known.collect(), journal })
    }

    pub fn run(&self, seed: u64, planted: &[usize]) -> Result<Outcome, String> {
        let planted = planted.iter().map(usize::to_string).collect::<Vec<_>>().join(" ");
        let run = format!("{seed}: {planted}");
        if let Some(outcome) = self.known.get(&run) {
            return Ok(Outcome::parse(outcome));
        }
        let outcome = self.execute(seed, &planted)?;
        let written = (&self.journal).write_all(format!("|{run}|{outcome}|.\n").as_bytes());
        written.map_err(|error| format!("cannot write the journal: {error}"))?;
        Ok(Outcome::parse(&outcome))
    }

    fn execute(&self, seed: u64, planted: &str) -> Result<String, String> {
        let limited =
            format!("ulimit -c 0; ulimit -v {MEMORY_KIB_MAX}; ulimit -S -t {CPU_SECONDS_MAX}; exec \"$0\"");
        let output = Command::new("sh")
            .args(["-c", &limited])
            .arg(&self.simulator)
            .envs([("SEED", seed.to_string().as_str()), ("PLANT", planted), ("RUST_BACKTRACE", "0")])
            .output()
            .map_err(|error| format!("cannot start sh: {error}"))?;
        // A process that dies cannot report the mutations that it has met, so all of them count.
        match output.status.signal() {
            Some(SIGXCPU) => Ok(format!("Hang - {planted}")),
            // Rust aborts if memory or stack are exhausted.
            Some(SIGABRT) => Ok(format!("Crash - {planted}")),
            _ if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
            _ => Err(format!(
                "seed {seed} with the mutations [{planted}] has ended with {}: {}",
                output.status,
                String::from_utf8_lossy(&output.stderr)
            )),
        }
    }
}
