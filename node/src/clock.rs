//! The clock for the state machines of `quorate-core`, which never read the time themselves.

use nix::time::{ClockId, clock_gettime};
use quorate_core::types::{Monotonic, Now, WallMs};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use time::OffsetDateTime;

/// Reads the boot-time clock, which also counts the time during which the machine was suspended.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock;

impl Clock {
    /// # Panics
    /// If the kernel has no boot-time clock. All supported kernels have one.
    #[must_use]
    pub fn now(self) -> Now {
        let boot_time = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("the kernel counts time since boot");
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        Now {
            monotonic: Monotonic(boot_time.into()),
            wall: WallMs(u64::try_from(wall.as_millis()).unwrap_or(u64::MAX)),
        }
    }
}

/// The current time in the time zone of the process, or in UTC if the zone is unknown.
pub(crate) fn local_time() -> OffsetDateTime {
    OffsetDateTime::now_local().unwrap_or_else(|_| OffsetDateTime::now_utc())
}
