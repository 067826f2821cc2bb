//! Decides the fate of a batch of mutations with few runs.
//!
//! Most mutations fail in their first runs, so these have one mutation each. The longer a mutation survives,
//! the more others share its run. A group that fails is split until one mutation fails alone. So is a group
//! that changes the trace, unless each of its mutations has already done that alone.

use crate::runner::Outcome;
use std::collections::BTreeMap;

const TRIES_ALONE: usize = 2;
const GROUP_MAX: usize = 32;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Fate {
    /// The seeds in which the mutation was planted and met.
    pub tries: usize,
    /// The seed and the check that have killed it.
    pub killed: Option<(u64, String)>,
    /// Whether it alone has changed the trace of a seed.
    pub changes_trace: bool,
}

pub type Fates = BTreeMap<usize, Fate>;
type Run<'a> = &'a dyn Fn(u64, &[usize]) -> Result<Outcome, String>;

/// `unmutated` has the outcome of each seed without planted mutations.
pub fn decide(batch: &[usize], unmutated: &[Outcome], tries_max: usize, run: Run) -> Result<Fates, String> {
    let mut fates: Fates = batch.iter().map(|id| (*id, Fate::default())).collect();
    for (seed, Outcome { met, trace, .. }) in (0..).zip(unmutated) {
        let mut due = batch.to_vec();
        due.retain(|id| met.contains(id) && fates[id].killed.is_none() && fates[id].tries < tries_max);
        due.sort_by_key(|id| (fates[id].changes_trace, fates[id].tries));
        let mut rest = due.as_slice();
        while let Some(first) = rest.first() {
            let tries = fates[first].tries;
            let size = if tries < TRIES_ALONE { 1 } else { GROUP_MAX.min(2 * tries) };
            let alike = rest.partition_point(|id| fates[id].changes_trace == fates[first].changes_trace);
            let (group, later) = rest.split_at(size.min(alike));
            try_group(seed, trace, group, &mut fates, run)?;
            rest = later;
        }
    }
    Ok(fates)
}

fn try_group(
    seed: u64,
    usual_trace: &str,
    group: &[usize],
    fates: &mut Fates,
    run: Run,
) -> Result<(), String> {
    let Outcome { failure, trace, met } = run(seed, group)?;
    // One mutation can change the run so that the run never meets another. Ignore those that were not met.
    let met: Vec<usize> = group.iter().copied().filter(|id| met.contains(id)).collect();
    let differs = trace != usual_trace;
    let is_new_change = differs && met.iter().any(|id| !fates[id].changes_trace);
    if (failure.is_some() || is_new_change) && met.len() > 1 {
        return met
            .chunks(met.len().div_ceil(2))
            .try_for_each(|half| try_group(seed, usual_trace, half, fates, run));
    }
    for id in met {
        let fate = fates.entry(id).or_default();
        fate.tries += 1;
        fate.changes_trace |= differs;
        fate.killed = failure.clone().map(|check| (seed, check));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn meeting(ids: &[usize]) -> Outcome {
        Outcome { met: ids.iter().copied().collect(), ..Outcome::default() }
    }

    /// Mutation 3 fails in seed 7, mutations 4 and 5 fail only together, and no seed meets mutation 0.
    #[test]
    fn only_a_mutation_that_fails_alone_is_killed() {
        let runs = Cell::new(0);
        let run = |seed, planted: &[usize]| {
            runs.set(runs.get() + 1);
            let has = |id| planted.contains(&id);
            let fails = (seed == 7 && has(3)) || (seed == 9 && has(4) && has(5));
            Ok(Outcome { failure: fails.then(|| "Watch".into()), ..meeting(planted) })
        };
        let batch: Vec<usize> = (0..20).collect();
        let fates = decide(&batch, &vec![meeting(&batch[1..]); 50], 30, &run).expect("no run has an error");
        assert_eq!(fates[&0], Fate::default());
        assert_eq!(fates[&3], Fate { tries: 8, killed: Some((7, "Watch".into())), ..Fate::default() });
        assert_eq!(fates.values().filter(|fate| **fate == Fate { tries: 30, ..Fate::default() }).count(), 18);
        assert!(runs.get() < 120, "{} runs, and one for each try would be 548", runs.get());
    }

    #[test]
    fn a_changed_trace_counts_only_for_the_mutation_that_causes_it() {
        let run = |seed: u64, planted: &[usize]| {
            let trace = if seed > 4 && planted.contains(&2) { "other" } else { "" };
            Ok(Outcome { trace: trace.into(), ..meeting(planted) })
        };
        let fates = decide(&[1, 2, 3], &vec![meeting(&[1, 2, 3]); 9], 30, &run).expect("no run has an error");
        assert_eq!([1, 2, 3].map(|id| fates[&id].changes_trace), [false, true, false]);
    }

    #[test]
    fn a_run_that_misses_a_mutation_is_no_try() {
        let run = |_, planted: &[usize]| Ok(meeting(&planted[..1]));
        let fates = decide(&[1, 2], &vec![meeting(&[1, 2]); 3], 30, &run).expect("no run has an error");
        assert_eq!((fates[&1].tries, fates[&2].tries), (3, 2));
    }
}
