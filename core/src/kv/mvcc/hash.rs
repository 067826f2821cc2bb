//! A small stable hash that detects divergence. It is equal on every member, build and machine.
//!
//! Not cryptographic: it detects accidents, not attacks.

use serde::{Deserialize, Serialize};

const MULTIPLIER: [u64; 2] = [0x9e37_79b9_7f4a_7c15, 0xc2b2_ae3d_27d4_eb4f];

/// A running 128-bit hash over words. Each word is multiplied into two lanes, and each lane is mixed into the
/// other.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RunningHash([u64; 2]);

impl Default for RunningHash {
    fn default() -> Self {
        Self([0x6a09_e667_f3bc_c908, 0xbb67_ae85_84ca_a73b])
    }
}

impl RunningHash {
    /// Adds a number. The order of the calls matters.
    pub fn word(&mut self, word: u64) {
        let [a, b] = self.0;
        let a = (a ^ word).wrapping_mul(MULTIPLIER[0]).rotate_left(29) ^ b;
        let b = b.wrapping_add(word).wrapping_mul(MULTIPLIER[1]).rotate_left(31).wrapping_add(a);
        self.0 = [a, b];
    }

    /// Adds the length first, so that `ab, c` and `a, bc` have different hashes.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.word(bytes.len() as u64);
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.word(u64::from_le_bytes(*word));
        }
        if !rest.is_empty() {
            let mut last = [0; 8];
            last[..rest.len()].copy_from_slice(rest);
            self.word(u64::from_le_bytes(last));
        }
    }

    /// Adds the encoding of a value.
    pub fn encoded(&mut self, value: &impl Serialize) {
        self.bytes(&postcard::to_allocvec(value).expect("serialization to memory"));
    }

    /// The hash of all input so far. More input may follow.
    #[must_use]
    pub fn value(mut self) -> u128 {
        // Two more rounds spread the last word over all bits.
        self.word(0);
        self.word(0);
        u128::from(self.0[0]) << 64 | u128::from(self.0[1])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(parts: &[&[u8]]) -> u128 {
        let mut hash = RunningHash::default();
        parts.iter().for_each(|part| hash.bytes(part));
        hash.value()
    }

    #[test]
    fn every_flipped_bit_shows_in_both_halves() {
        let base = [7_u8; 24];
        for bit in 0..192 {
            let mut flipped = base;
            flipped[bit / 8] ^= 1 << (bit % 8);
            let difference = of(&[&base]) ^ of(&[&flipped]);
            assert!(
                (difference >> 64).count_ones() > 8 && (difference & u128::from(u64::MAX)).count_ones() > 8,
                "bit {bit}: {difference:x}"
            );
        }
    }

    #[test]
    fn moving_a_boundary_between_inputs_changes_the_hash() {
        assert_ne!(of(&[b"ab", b"c"]), of(&[b"a", b"bc"]));
        assert_ne!(of(&[b"a\0"]), of(&[b"a"]));
    }

    #[test]
    fn the_hash_never_changes() {
        assert_eq!(alloc::format!("{:032x}", of(&[b"quorate", b""])), "2264e43c46eec2ece7b76c324ee82922");
    }
}
