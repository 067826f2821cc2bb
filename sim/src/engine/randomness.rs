//! Seeded randomness. Each purpose has its own stream of random numbers, and the position in this stream
//! depends on the simulated time. So removing one fault from a schedule does not change the random numbers of
//! everything else.

use crate::engine::clock::Nanos;
use quorate_core::cluster::lineage::NewLineage;
use quorate_core::types::LineageId;
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};

/// The purpose of a stream. The discriminant is part of the seed: only append.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub enum Purpose {
    Schedule = 1,
    Parameters = 2,
    Network = 3,
    Host = 4,
    Disk = 5,
    Store = 6,
    Client = 7,
    Core = 8,
    Wal = 9,
    Latency = 10,
    Snapshot = 11,
    Turns = 12,
    Auth = 13,
    Start = 14,
    OldCopy = 15,
    LostQuorum = 16,
    LostStates = 17,
    Scenario = 18,
    Stories = 19,
    Faults = 20,
    Machines = 31,
}

/// A moment lasts 2 to this power of nanoseconds, about a millisecond.
const MOMENT_BITS: u32 = 20;
/// Distance in the stream between two moments: more words than are ever drawn in one.
const MOMENT_WORDS: u128 = 1 << 24;

#[derive(Clone, Debug)]
pub struct Rng {
    stream: ChaCha8Rng,
    moment: u64,
    /// Nothing was drawn in this moment yet.
    is_new: bool,
}

/// A placeholder, which each constructor replaces by a stream of the run's seed.
impl Default for Rng {
    fn default() -> Self {
        Self::new(0, Purpose::Host, 0)
    }
}

impl Rng {
    /// The stream for one purpose of one member or client (`part`).
    pub fn new(seed: u64, purpose: Purpose, part: u64) -> Self {
        Self { stream: ChaCha8Rng::from_seed(bytes(seed, purpose, part)), moment: 0, is_new: false }
    }

    /// Moves the stream to the place of this moment, so that the next numbers depend on the time and not on
    /// how many were drawn before.
    #[inline]
    pub fn seek(&mut self, now: Nanos) {
        let moment = now >> MOMENT_BITS;
        self.is_new |= moment != self.moment;
        self.moment = moment;
    }

    /// Uniform below `bound`, 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { ((u128::from(self.stream().next_u64()) * u128::from(bound)) >> 64) as u64 }
    }

    /// Uniform in `[low, high]`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// True in `permille` of a thousand cases.
    pub fn permille(&mut self, permille: u64) -> bool {
        self.below(1_000) < permille
    }

    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len() as u64) as usize]
    }

    /// Mostly near `low`, rarely near `high`: the cube of a uniform number.
    pub fn long_tail(&mut self, low: u64, high: u64) -> u64 {
        let unit = self.below(1 << 20);
        let cubed = (u128::from(unit) * u128::from(unit) * u128::from(unit)) >> 40;
        low + (((u128::from(high - low)) * cubed) >> 20) as u64
    }

    pub fn lineage(&mut self) -> NewLineage {
        NewLineage { id: LineageId(self.stream().next_u64()), ..NewLineage::default() }
    }

    pub fn stream(&mut self) -> &mut ChaCha8Rng {
        if std::mem::take(&mut self.is_new) {
            self.stream.set_word_pos(u128::from(self.moment) * MOMENT_WORDS);
        }
        &mut self.stream
    }
}

/// The seed for the random numbers of one actor.
pub fn bytes(seed: u64, purpose: Purpose, part: u64) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    bytes[8..16].copy_from_slice(&(purpose as u64).to_le_bytes());
    bytes[16..24].copy_from_slice(&part.to_le_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_numbers_of_a_moment_ignore_earlier_draws() {
        let mut rngs = [Rng::new(7, Purpose::Host, 1), Rng::new(7, Purpose::Host, 1)];
        rngs[0].below(9);
        let [first, second] = rngs.each_mut().map(|rng| {
            rng.seek(5_000_000);
            (rng.below(1 << 40), rng.below(1 << 40))
        });
        assert_eq!(first, second);
        assert_ne!(first.0, first.1);
        rngs[0].seek(7_000_000);
        assert_ne!(rngs[0].below(1 << 40), first.0);
    }
}
