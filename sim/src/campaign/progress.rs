//! The progress of a campaign in a file, so that it can stop, resume, and be merged with other shards.

use super::totals::Totals;
use super::{CLEAN, UNDECIDED, VIOLATION};
use crate::checks::ensure::ensure;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Range,
    path::Path,
    str::FromStr,
};

/// One of `count` equal parts of a campaign, counted from 0. It has every seed with this remainder.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shard {
    number: u64,
    count: u64,
}

impl Default for Shard {
    fn default() -> Self {
        Self { number: 0, count: 1 }
    }
}

impl FromStr for Shard {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |(number, count): (&str, &str)| {
            Some(Self { number: number.parse().ok()?, count: count.parse().ok()? })
        };
        let shard = text.split_once('/').and_then(parse).filter(|shard| shard.number < shard.count);
        shard.ok_or_else(|| "expected I/N with I from 0 to N - 1, such as 0/4".into())
    }
}

/// The settings that all shards of a campaign share.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Campaign {
    pub seeds: Range<u64>,
    /// The command without a seed.
    pub options: String,
    /// The trace hash of seed 0. It changes with almost any change of the actors or of the simulator.
    pub build: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Progress {
    campaign: Campaign,
    shard: Shard,
    /// The totals of the first seeds of the shard, without a gap.
    totals: Totals,
    /// Seeds that have ended before an earlier one. After a stop, they run again.
    #[serde(skip)]
    ahead: BTreeMap<u64, Totals>,
}

impl Progress {
    pub fn new(campaign: Campaign, shard: Shard) -> Self {
        Self { campaign, shard, totals: Totals::default(), ahead: BTreeMap::new() }
    }

    /// Continues from the file if it exists.
    ///
    /// # Errors
    /// The file is invalid, or belongs to a different campaign or shard.
    pub fn resume(self, file: &Path) -> Result<Self, String> {
        if !file.exists() {
            return Ok(self);
        }
        let saved = Self::load(file)?;
        if (&saved.campaign, saved.shard) == (&self.campaign, self.shard) {
            return Ok(saved);
        }
        Err(format!(
            "{} has the results of {saved}, but this is {self}; choose a different file",
            file.display()
        ))
    }

    /// # Errors
    /// The file cannot be read or is invalid.
    pub fn load(file: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
        serde_json::from_str(&text)
            .map_err(|error| format!("{} is no file of --results: {error}", file.display()))
    }

    pub fn to_text(&self) -> String {
        serde_json::to_string_pretty(self).expect("plain data") + "\n"
    }

    /// The positions in this shard that have not run yet.
    pub fn remaining(&self) -> Range<u64> {
        let (seeds, Shard { number, count }) = (&self.campaign.seeds, self.shard);
        self.totals.seeds..seeds.end.saturating_sub(seeds.start).saturating_sub(number).div_ceil(count)
    }

    /// Maps a position in this shard to its seed.
    pub fn seeds(&self) -> impl Fn(u64) -> u64 + Copy + use<> {
        let (first, count) = (self.campaign.seeds.start.saturating_add(self.shard.number), self.shard.count);
        move |position| first + position * count
    }

    pub fn add(&mut self, position: u64, totals: Totals) {
        self.ahead.insert(position, totals);
        while let Some(next) = self.ahead.remove(&self.totals.seeds) {
            self.totals.add(&next);
        }
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Campaign { seeds, options, build }, Shard { number, count }) = (&self.campaign, self.shard);
        write!(
            f,
            "shard {number}/{count} of the seeds {}..{} (build {build}; {options})",
            seeds.start, seeds.end
        )
    }
}

/// The results of several shards of one campaign.
#[derive(Debug)]
pub struct Merged {
    campaign: Campaign,
    pub totals: Totals,
    shards: BTreeSet<u64>,
    count: u64,
}

impl Merged {
    /// # Errors
    /// There is no shard, one is given twice, or the shards belong to different campaigns.
    pub fn of(shards: &[Progress]) -> Result<Self, String> {
        let first = shards.first().ok_or("there are no results to merge")?;
        let (campaign, count) = (first.campaign.clone(), first.shard.count);
        let mut merged = Self { campaign, totals: Totals::default(), shards: BTreeSet::new(), count };
        for shard in shards {
            let is_same = (&shard.campaign, shard.shard.count) == (&merged.campaign, count);
            ensure!(is_same, "{first} and {shard} belong to different campaigns");
            ensure!(merged.shards.insert(shard.shard.number), "{shard} is given twice");
            merged.totals.add(&shard.totals);
        }
        Ok(merged)
    }

    /// A missing shard leaves the result open, because its seeds may have a violation.
    pub fn exit_code(&self) -> u8 {
        let is_partial = (self.shards.len() as u64) < self.count;
        match self.totals.failed {
            0 if is_partial => UNDECIDED,
            0 => CLEAN,
            _ => VIOLATION,
        }
    }
}

impl fmt::Display for Merged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Totals { seeds, failed, verdicts, .. } = &self.totals;
        if self.count > 1 {
            write!(f, "{} of {} shards, ", self.shards.len(), self.count)?;
        }
        writeln!(
            f,
            "{seeds} of the seeds {}..{}: {failed} failed",
            self.campaign.seeds.start, self.campaign.seeds.end
        )?;
        write!(f, "{}", self.totals)?;
        let Some(seed) = verdicts.keys().next() else { return Ok(()) };
        writeln!(f, "To see the first: {} --seed {seed} --explain", self.campaign.options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(text: &str) -> Progress {
        let campaign = Campaign { seeds: 10..21, options: "sim".into(), build: "b".into() };
        Progress::new(campaign, text.parse().expect("a shard"))
    }

    fn one_seed(failed: u64) -> Totals {
        Totals::of(0, &Default::default(), (failed > 0).then(String::new))
    }

    #[test]
    fn shards_have_every_seed_exactly_once() {
        for count in [1, 3, 20] {
            let shards = (0..count).map(|number| shard(&format!("{number}/{count}")));
            let mut seeds: Vec<u64> = shards.flat_map(|of| of.remaining().map(of.seeds())).collect();
            seeds.sort_unstable();
            assert_eq!(seeds, Vec::from_iter(10..21));
        }
        assert!(["3/3", "0/0", "1", "a/2"].iter().all(|text| text.parse::<Shard>().is_err()));
    }

    #[test]
    fn a_resumed_shard_continues_at_the_first_gap() {
        let mut progress = shard("1/2");
        [1, 3, 0].into_iter().for_each(|position| progress.add(position, one_seed(0)));
        let saved: Progress = serde_json::from_str(&progress.to_text()).expect("our own text");
        assert_eq!(saved.remaining().map(saved.seeds()).collect::<Vec<_>>(), [15, 17, 19]);
    }

    #[test]
    fn a_merge_passes_only_with_all_shards_and_no_failure() {
        let code = |shards: &[Progress]| Merged::of(shards).map(|merged| merged.exit_code());
        let mut failed = shard("1/2");
        failed.add(0, one_seed(1));
        let mut rebuilt = shard("1/2");
        rebuilt.campaign.build = "c".into();
        assert_eq!(code(&[shard("0/2"), shard("1/2")]), Ok(CLEAN));
        assert_eq!(code(&[shard("0/2")]), Ok(UNDECIDED));
        assert_eq!(code(&[shard("0/2"), failed]), Ok(VIOLATION));
        for other in [shard("0/2"), shard("1/3"), rebuilt] {
            assert!(code(&[shard("0/2"), other]).is_err());
        }
    }
}
