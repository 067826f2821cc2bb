//! The sums over the seeds of a campaign.

use crate::engine::counters::FaultClass;
use crate::faults::Fault;
use crate::run::simulation::Outcomes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The totals keep the verdicts of at most this many seeds, and only count further ones.
const VERDICTS_MAX: usize = 1_000;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Totals {
    pub seeds: u64,
    operations: u64,
    completed: u64,
    elections: u64,
    /// A measure of cost that does not depend on the machine.
    events: u64,
    /// The most events of a run, and its seed.
    longest: (u64, u64),
    simulated_ms: u64,
    pub failed: u64,
    pub verdicts: BTreeMap<u64, String>,
    /// For each reason of an early end: the number of such runs, and the seed of the first.
    early_ends: BTreeMap<String, (u64, u64)>,
    /// For each class of faults: how often it fired, in how many seeds, and in how many of these it mattered.
    faults: BTreeMap<String, (u64, u64, u64)>,
    /// A seed that reaches each rare situation.
    situations: BTreeMap<String, u64>,
}

impl Totals {
    /// `verdict`: why the seed has failed.
    pub fn of(seed: u64, outcomes: &Outcomes, verdict: Option<String>) -> Self {
        let counters = &outcomes.fault_counters;
        let fault = |(class, times): (&FaultClass, &u64)| {
            (class.to_string(), (*times, 1, u64::from(counters.mattered.contains_key(class))))
        };
        Self {
            seeds: 1,
            operations: outcomes.operations,
            completed: outcomes.completed,
            elections: outcomes.elections,
            events: outcomes.events,
            longest: (outcomes.events, seed),
            simulated_ms: outcomes.simulated / 1_000_000,
            failed: verdict.is_some().into(),
            verdicts: verdict.map(|text| (seed, text)).into_iter().collect(),
            early_ends: outcomes.early_end.map(|reason| (reason.into(), (1, seed))).into_iter().collect(),
            faults: counters.fired.iter().map(fault).collect(),
            situations: counters.situations.iter().map(|of| (of.to_string(), seed)).collect(),
        }
    }

    pub fn add(&mut self, other: &Self) {
        self.seeds += other.seeds;
        self.operations += other.operations;
        self.completed += other.completed;
        self.elections += other.elections;
        self.events += other.events;
        self.longest = self.longest.max(other.longest);
        self.simulated_ms += other.simulated_ms;
        self.failed += other.failed;
        let room = VERDICTS_MAX.saturating_sub(self.verdicts.len());
        self.verdicts.extend(other.verdicts.iter().take(room).map(|(seed, text)| (*seed, text.clone())));
        for (class, (fired, seeds, mattered)) in &other.faults {
            let sums = self.faults.entry(class.clone()).or_default();
            *sums = (sums.0 + fired, sums.1 + seeds, sums.2 + mattered);
        }
        for (reason, &(runs, seed)) in &other.early_ends {
            let sums = self.early_ends.entry(reason.clone()).or_insert((0, seed));
            *sums = (sums.0 + runs, sums.1.min(seed));
        }
        self.situations.extend(other.situations.clone());
    }

    /// The table of faults, the rare situations, and the cost.
    pub fn statistics(&self) -> String {
        let mut text =
            "fault               fired  in seeds  mattered in   counts as mattering if\n".to_owned();
        for FaultClass { name, mattered_means: means } in
            BTreeSet::from_iter([FaultClass::SHARED, Fault::CLASSES].concat())
        {
            let (fired, seeds, mattered) = self.faults.get(name).copied().unwrap_or_default();
            text += &format!("{name:<16} {fired:>8} {seeds:>9} {mattered:>12}   {means}\n");
        }
        for (situation, seed) in &self.situations {
            text += &format!("seed {seed} reaches the rare situation {situation}\n");
        }
        let (mean, (most, seed)) = (self.events / self.seeds.max(1), self.longest);
        format!("{text}{mean} events per seed; seed {seed} has the most: {most}\n")
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operations, completed, elections, .. } = self;
        let faults: u64 = self.faults.values().map(|(fired, ..)| fired).sum();
        write!(f, "{} simulated seconds, {faults} faults, ", self.simulated_ms / 1_000)?;
        writeln!(f, "{elections} elections, {operations} operations ({completed} completed)")?;
        self.early_ends.iter().try_for_each(|(reason, (runs, seed))| {
            writeln!(
                f,
                "{runs} of {} runs ended before the final checks, first seed {seed}: {reason}",
                self.seeds
            )
        })
    }
}
