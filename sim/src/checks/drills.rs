//! Each run also drives single parts of a member with dense random inputs, which a cluster rarely produces.

mod store;
mod wal;
mod watchers;

use crate::checks::invariants::{Checker, Checks};
use crate::engine::randomness::{Purpose, Rng};

/// The number of random inputs of each drill.
const STEPS: u64 = 150;

pub(crate) fn run(seed: u64, checks: &mut Checks) {
    let (rng, mut views) = (&mut Rng::new(seed, Purpose::Drill, 0), Vec::new());
    for (checker, result) in [
        (Checker::DurableLogSurvives, wal::drill(rng)),
        (Checker::Quota, store::drill(rng, &mut views)),
        (Checker::Watch, watchers::drill_hub(rng, &views)),
        (Checker::Locks, watchers::drill_observer(&views)),
    ] {
        if let Err(text) = result {
            checks.report(checker, format!("in a drill, {text}"));
        }
    }
}
