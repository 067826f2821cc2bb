//! Selects the random programs of a test. `QUORATE_SEED` chooses other programs, and `QUORATE_PROGRAM` replays
//! one of them.

use anyhow::Result;
use std::{fmt::Display, ops::Range};

#[derive(Debug)]
pub struct Selection {
    pub seed: u64,
    pub numbers: Range<u64>,
    /// A single program need not reach all situations that the test expects.
    pub is_replay: bool,
}

impl Selection {
    /// Selects `count` programs, unless one is replayed.
    pub fn new(count: u64) -> Result<Self> {
        let (seed, program) = (harness::seed(), harness::variable("QUORATE_PROGRAM")?);
        let numbers = program.map_or(0..count, |number| number..number + 1);
        Ok(Self { seed, numbers, is_replay: program.is_some() })
    }

    /// Describes a difference, and how to replay it.
    pub fn report(&self, number: u64, steps: &[impl Display], [etcd, quorate]: &[String; 2]) -> String {
        let steps: Vec<_> = steps.iter().map(ToString::to_string).collect();
        format!(
            "the servers differ; replay with QUORATE_SEED={} QUORATE_PROGRAM={number}\n  {}\netcd:\n{etcd}\nquorate:\n{quorate}",
            self.seed,
            steps.join("\n  ")
        )
    }
}
