//! Lets the contestants take turns, shows the progress, and saves the rows.

use crate::{
    Options,
    report::{Outcome, Report, Row},
    servers::Contestant,
};
use harness::prelude::*;
use indicatif::ProgressBar;
use serde::Serialize;

/// The measurement of one section.
pub struct Session<'a> {
    pub options: &'a Options,
    pub section: &'static str,
    pub contestants: &'a [Contestant],
    pub progress: &'a ProgressBar,
    pub report: &'a mut Report,
}

impl Session<'_> {
    /// Sets the number of runs of each contestant, for the progress bar.
    pub fn expect(&self, runs: usize) {
        self.progress.set_position(0);
        self.progress.set_length((runs * self.contestants.len()) as u64);
    }

    pub fn row<T>(&self, id: &str, name: &str, members: usize) -> Row<T> {
        let outcome = |contestant: &Contestant| Outcome {
            server: contestant.name.into(),
            runs: Vec::new(),
            failure: None,
        };
        Row {
            id: id.into(),
            name: name.into(),
            members,
            outcomes: self.contestants.iter().map(outcome).collect(),
        }
    }

    /// The order of the contestants rotates, so that none always runs after the same other one.
    pub fn turns(&self, round: usize) -> impl Iterator<Item = usize> + use<> {
        let count = self.contestants.len();
        (0..count).map(move |turn| (turn + round) % count)
    }

    /// Adds runs to a row. A contestant that has failed skips the rest of the row.
    pub async fn alternate<T>(
        &self,
        row: &mut Row<T>,
        rounds: usize,
        mut measure: impl AsyncFnMut(&Contestant) -> Result<T>,
    ) {
        for _ in 0..rounds {
            let round = row.outcomes.iter().map(|outcome| outcome.runs.len()).max().unwrap_or(0);
            for contestant in self.turns(round) {
                self.progress.inc(1);
                if row.outcomes[contestant].failure.is_none() {
                    self.show(&row.describe_run(contestant));
                    self.record(row, contestant, Box::pin(measure(&self.contestants[contestant])).await);
                }
            }
        }
    }

    pub fn record<T>(&self, row: &mut Row<T>, contestant: usize, result: Result<T>) {
        match result {
            Ok(run) => row.outcomes[contestant].runs.push(run),
            Err(error) => {
                self.progress.suspend(|| eprintln!("{} failed: {error:#}", row.describe_run(contestant)));
                row.outcomes[contestant].failure = Some(format!("{error:#}"));
            }
        }
    }

    /// Without a terminal there is no progress bar, so each message becomes a line.
    pub fn show(&self, message: &str) {
        let bar = &self.progress;
        bar.set_message(message.to_owned());
        if bar.is_hidden() {
            eprintln!(
                "[{:3} s] {} {}/{} {message}",
                bar.elapsed().as_secs(),
                self.section,
                bar.position(),
                bar.length().unwrap_or(0)
            );
        }
    }

    /// Adds rows to the report, or replaces them, and saves it. So an interrupted benchmark keeps its results.
    pub fn save<T: Serialize>(&mut self, rows: &[Row<T>]) -> Result<()> {
        self.report.add(self.section, rows)?;
        self.report.save(&self.options.output())
    }

    /// Measures a section that has only one row, whose id is the name of the section.
    pub async fn single_row<T: Serialize>(
        &mut self,
        name: &str,
        members: usize,
        default_rounds: usize,
        measure: impl AsyncFnMut(&Contestant) -> Result<T>,
    ) -> Result<()> {
        let (mut row, rounds) = (self.row(self.section, name, members), self.options.rounds(default_rounds));
        self.expect(rounds);
        self.alternate(&mut row, rounds, measure).await;
        self.save(&[row])
    }
}
