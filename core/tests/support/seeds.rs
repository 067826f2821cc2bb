//! The seeds of randomised tests. The tests of the simulator and of its checker include this file, too.

use std::ops::Range;

/// More than any test needs, so that two values of `QUORATE_SEED` share no seed.
const SEEDS_PER_BASE: u64 = 1_000_000;

/// Seeds that follow from the variable `QUORATE_SEED`, by default 1. The output of a failed test has its value.
pub fn seeds(count: u64) -> Range<u64> {
    let text = std::env::var_os("QUORATE_SEED").unwrap_or_else(|| "1".into());
    let base: u32 = text.to_string_lossy().parse().expect("QUORATE_SEED must be a number below 2^32");
    println!("to repeat this test, set QUORATE_SEED={base}");
    let first = u64::from(base) * SEEDS_PER_BASE;
    first..first + count
}
