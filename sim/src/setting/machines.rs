//! The speed of the machines of a run. Unlike a fault, it stays for the whole run, so deadlines count in its units.

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::randomness::{Purpose, Rng};
use serde::{Deserialize, Serialize};

const MICROSECOND: Nanos = 1_000;
/// Clients write about 30 entries a second, which the slowest machine must still manage.
const APPLY_US_MAX: u64 = 12_000;
/// A member applies about this many entries in one turn while it catches up.
const BACKLOG_ENTRIES: Nanos = 100;

/// All times are added to the usual short ones. The default adds nothing and draws no random number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Machines {
    /// The longest sync of the log or of the state store.
    pub sync_us: u64,
    /// The time to apply one entry.
    pub apply_us: u64,
    /// One bit for each member that has neither of these delays.
    pub fast: u64,
    /// Between any two members.
    pub round_trip_us: u64,
    /// Now and then, a connection is reset while it carries a forwarded write.
    pub loses_forwards: bool,
}

impl Machines {
    /// Syncs take up to two election timeouts, and round trips up to a quarter of one.
    pub fn draw(seed: u64, election: Nanos) -> Self {
        let mut rng = Rng::new(seed, Purpose::Machines, 0);
        let timeout = election / MICROSECOND;
        let (least, most) = *rng.pick(&[
            (100, 10_000),
            (10_000, timeout / 4),
            (timeout / 4, timeout),
            (timeout, 2 * timeout),
        ]);
        let sync_us = rng.between(least, most);
        let mut sometimes = |permille, most| if rng.permille(permille) { rng.below(most) } else { 0 };
        Self {
            sync_us,
            apply_us: sometimes(300, APPLY_US_MAX),
            fast: sometimes(400, 1 << 5),
            round_trip_us: sometimes(500, timeout / 4),
            loses_forwards: rng.permille(500),
        }
    }

    pub const fn is_fast(self, member: usize) -> bool {
        self.fast >> member & 1 == 1
    }

    /// Draws the delay of one sync.
    pub fn sync(self, member: usize, rng: &mut Rng) -> Nanos {
        if self.is_fast(member) { 0 } else { (self.sync_us - rng.below(self.sync_us / 4)) * MICROSECOND }
    }

    pub const fn apply(self, member: usize) -> Nanos {
        if self.is_fast(member) { 0 } else { self.apply_us * MICROSECOND }
    }

    pub const fn one_way(self) -> Nanos {
        self.round_trip_us * MICROSECOND / 2
    }

    /// How much longer a write may take on these machines. It may be lost and sent again, and then wait for a
    /// running sync, for those of a new segment, for its own, and for earlier entries.
    pub const fn write_delay(self) -> Nanos {
        let repeat = if self.loses_forwards { 1_000 * MILLISECOND } else { 0 };
        (4 * self.sync_us + 2 * self.round_trip_us + BACKLOG_ENTRIES * self.apply_us) * MICROSECOND + repeat
    }
}
