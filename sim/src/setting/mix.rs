//! The shape of a run's data, and the optional parts of its workload.

use crate::engine::clock::Nanos;
use crate::engine::randomness::{Purpose, Rng};
use serde::{Deserialize, Serialize};

/// Lengths at which the form of a key changes: in the bounds of the index, in protobuf, and in leaves.
const KEY_THRESHOLDS: [u64; 4] = [56, 127, 255, 255];
/// The same for values: protobuf, compression, the gaps of a scan, and the window of the compression.
const VALUE_THRESHOLDS: [usize; 5] = [127, 384, 4 << 10, 16 << 10, 64 << 10];

/// The default is the plain workload, with the keys `k00` to `k23`. A part that is off draws no random number,
/// so a new part changes no saved schedule.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Mix {
    /// Keys have the bytes 0 and 255, and some are prefixes of others.
    pub binary_keys: bool,
    /// Bytes that all shared keys have in common.
    pub prefix_bytes: usize,
    /// Bytes at the end of every second shared key, unless keys are binary.
    pub suffix_bytes: usize,
    /// Some values have about this length; 0: none.
    pub value_threshold: usize,
    /// The number of further keys, see [`crate::clients::bulk`].
    pub bulk_keys: u64,
    /// Clients and operators also send invalid and unusual requests.
    pub rare_requests: bool,
    /// If the run authenticates, its operator also has v2 users, see [`crate::clients::v2_users`].
    pub v2_users: bool,
    /// Some lock owners have long leases and keep them alive.
    pub lock_sessions: bool,
    /// The run has additional empty appends and failing leadership transfers.
    pub rare_messages: bool,
    /// An operator sets quotas for prefixes of the shared keys.
    pub quotas: bool,
}

impl Mix {
    /// A run has at most one kind of large data, and none unless it `has_room`.
    pub fn draw(seed: u64, has_room: bool) -> Self {
        let mut rng = Rng::new(seed, Purpose::Client, u64::MAX);
        let mut mix = Self { binary_keys: rng.permille(400), ..Self::default() };
        // Without the padding, a key has two to four bytes.
        let padding = (*rng.pick(&KEY_THRESHOLDS) - rng.between(1, 4)) as usize;
        match rng.below(10) {
            _ if !has_room => {}
            0 | 1 => mix.prefix_bytes = padding,
            2 => (mix.suffix_bytes, mix.binary_keys) = (padding, false),
            3 | 4 => mix.value_threshold = *rng.pick(&VALUE_THRESHOLDS),
            5 => mix.bulk_keys = rng.between(300, 3_000),
            _ => {}
        }
        mix.rare_requests = rng.permille(600);
        mix.v2_users = rng.permille(500);
        mix.lock_sessions = rng.permille(400);
        mix.rare_messages = rng.permille(700);
        mix
    }

    /// Whether the state becomes several times as large as with the plain workload.
    pub const fn is_large(self) -> bool {
        self.prefix_bytes + self.suffix_bytes + self.value_threshold > 0 || self.bulk_keys > 0
    }

    /// The shared key with a number below 40. Keys have the order of their numbers, and begin with `k`.
    pub fn key(self, number: u64) -> Vec<u8> {
        self.key_after(number, 0)
    }

    /// Adds `distance` to the last digit of the number, without a carry. The result may lie between two keys.
    pub fn key_after(self, number: u64, distance: u64) -> Vec<u8> {
        const TENS: [&[u8]; 4] = [b"\0", b"/", b"\xff", b"\xff\xff\xff\xff"];
        const ONES: [&[u8]; 11] = [
            b"",
            b"\0",
            b"\0\0",
            b"\0\xff",
            b"\x01",
            b"/",
            b"/\xff",
            b"\x80",
            b"\xff",
            b"\xff\0",
            b"\xff\xff",
        ];
        let (tens, ones) = ((number / 10) as usize, (number % 10 + distance) as usize);
        let mut key = vec![b'k'; 1 + self.prefix_bytes];
        if self.binary_keys {
            key.extend_from_slice(TENS[tens]);
            key.extend_from_slice(ONES[ones.min(10)]);
        } else {
            key.extend([b'0' + tens as u8, b'0' + ones as u8]);
            key.resize(key.len() + ones % 2 * self.suffix_bytes, b'.');
        }
        key
    }
}

/// The parameters of a run's workload.
#[derive(Clone, Copy, Debug)]
pub struct WorkloadShape {
    /// The maximum pause between two operations of a client.
    pub pause: Nanos,
    pub write_permille: u64,
    pub value_bytes: u64,
    pub mix: Mix,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_every_shape_have_the_order_of_their_numbers() {
        assert_eq!(Mix::default().key(7), b"k07");
        for mix in (0..100).map(|seed| Mix::draw(seed, true)) {
            assert!((0..39).all(|number| mix.key(number) < mix.key(number + 1)), "{mix:?}");
        }
    }
}
