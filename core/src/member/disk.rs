//! Decides what a member does as its disk fills. The host only measures the free space.
//!
//! | free space | the member |
//! |---|---|
//! | below twice the reserve | keeps its WAL short |
//! | below the reserve | rejects writes that add data, and raises the NOSPACE alarm |
//! | below half of the reserve, and below 64 MiB | drops large batches of puts from its leader |
//! | below [`EXHAUSTED_BYTES`] | keeps new rows in memory, and leaves the state store as it is |

use crate::types::Monotonic;
use core::time::Duration;

/// How often a host measures the free space.
pub const DISK_INTERVAL: Duration = Duration::from_millis(100);
/// The reserve of an empty store: two segments of the WAL, the journal of the state store, the tables that a
/// compaction writes before it deletes others, and the writes that are on their way when the alarm is raised.
pub(crate) const RESERVE_BYTES: u64 = 256 << 20;
/// The reserve of the smallest disks, on which it is otherwise a third: the next segment of the WAL must fit.
pub(crate) const RESERVE_BYTES_MIN: u64 = 40 << 20;
/// The part of the reserve that a follower keeps for compactions while it catches up.
const CRITICAL_BYTES: u64 = 64 << 20;
/// With less free space, a write of the state store may fail, which ends the process.
pub(crate) const EXHAUSTED_BYTES: u64 = 4 << 20;
/// Copies of an entry that may be on the disk at once: in the WAL, in the journal, and in a table.
const COPIES: u64 = 3;
/// How long the disk must have room before the alarm is cleared.
const ROOM_TIME: Duration = Duration::from_secs(1);
/// Interval after which a change of the alarm is proposed again.
const RETRY: Duration = Duration::from_millis(200);

/// The size of a file system, and the part that this process may still use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the text above explains the fields")]
pub struct FileSystem {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

impl FileSystem {
    /// Stands for a file system that does not report its size.
    pub const UNLIMITED: Self = Self { total_bytes: u64::MAX, free_bytes: u64::MAX };

    /// The reserve of an empty store.
    #[must_use]
    pub fn least_reserve(self) -> u64 {
        (self.total_bytes / 3).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES)
    }
}

/// The file systems of the state store and of the WAL, which may be the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the text above explains the fields")]
pub struct DiskSpace {
    pub state: FileSystem,
    pub wal: FileSystem,
}

impl DiskSpace {
    /// The space before the first measurement.
    pub const UNLIMITED: Self = Self { state: FileSystem::UNLIMITED, wal: FileSystem::UNLIMITED };

    /// The size at which a store of `stored_bytes` reaches the reserve, if new values do not compress.
    /// `deletion_bytes` as in [`crate::machine::View::deletion_bytes`].
    #[must_use]
    pub fn quota_bytes(self, stored_bytes: u64, deletion_bytes: u64) -> u64 {
        let [state, wal] = self.headrooms(deletion_bytes, 0);
        // The WAL does not grow with the store, so its disk only matters once it is full.
        let room = if wal.is_low() { 0 } else { state.free_bytes.saturating_sub(state.reserve_bytes) };
        stored_bytes.saturating_add(room)
    }

    fn headrooms(self, deletion_bytes: u64, unwritten_bytes: u64) -> [Headroom; 2] {
        [(self.state, deletion_bytes), (self.wal, 0)].map(|(disk, deletion_bytes)| Headroom {
            free_bytes: disk.free_bytes.saturating_sub(unwritten_bytes),
            reserve_bytes: disk.least_reserve() + deletion_bytes,
        })
    }
}

/// The free space of one file system after the writes that are on their way, and its reserve.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the text above explains the fields")]
pub struct Headroom {
    pub free_bytes: u64,
    pub reserve_bytes: u64,
}

impl Headroom {
    pub(super) const fn is_low(self) -> bool {
        self.free_bytes < self.reserve_bytes
    }

    /// The margin above the reserve keeps the next few writes from raising the alarm again.
    fn has_room(self) -> bool {
        self.free_bytes >= self.reserve_bytes + self.reserve_bytes.min(RESERVE_BYTES) / 4
    }
}

/// The newest measurement, and the entries that it may not include.
#[derive(Debug)]
pub(super) struct DiskGuard {
    space: DiskSpace,
    /// Size of the state store, without compression.
    pub stored_bytes: u64,
    /// The part of the reserve that a delete of all keys needs.
    pub deletion_bytes: u64,
    /// Size of the entries that arrived before the newest measurement and after the one before it, and of
    /// those that arrived since.
    arrived: [u64; 2],
    /// Since when all measurements have found room.
    room_since: Option<Monotonic>,
    /// The change of the alarm that is not applied yet, and when it was last proposed.
    proposed: Option<(bool, Monotonic)>,
}

/// A change of this member's alarm that must be proposed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct DueChange {
    pub active: bool,
    pub is_retry: bool,
}

impl DiskGuard {
    pub const fn new() -> Self {
        Self {
            space: DiskSpace::UNLIMITED,
            stored_bytes: 0,
            deletion_bytes: 0,
            arrived: [0; 2],
            room_since: None,
            proposed: None,
        }
    }

    pub fn measure(&mut self, now: Monotonic, space: DiskSpace) {
        self.space = space;
        self.arrived = [self.arrived[1], 0];
        let has_room = self.headrooms(0).into_iter().all(Headroom::has_room);
        self.room_since = has_room.then(|| self.room_since.unwrap_or(now));
    }

    /// Counts bytes that are on their way to the disk, so that a burst between two measurements is noticed.
    pub const fn add(&mut self, bytes: usize) {
        self.arrived[1] += bytes as u64;
    }

    fn headrooms(&self, more_bytes: usize) -> [Headroom; 2] {
        let arrived = self.arrived[0] + self.arrived[1] + more_bytes as u64;
        self.space.headrooms(self.deletion_bytes, COPIES * arrived)
    }

    /// The headroom of the fuller file system, after a further entry of `more_bytes`.
    pub fn headroom(&self, more_bytes: usize) -> Headroom {
        let [state, wal] = self.headrooms(more_bytes);
        let room = |disk: Headroom| i128::from(disk.free_bytes) - i128::from(disk.reserve_bytes);
        if room(wal) < room(state) { wal } else { state }
    }

    /// How much log may be kept for other members. `None` while the WAL need not be short.
    pub fn log_bytes(&self) -> Option<u64> {
        let disk = self.headroom(0);
        (disk.free_bytes / 2 < disk.reserve_bytes).then_some(disk.reserve_bytes / 4)
    }

    /// Whether the remaining space is needed for deletes and compactions alone.
    pub fn is_critical(&self) -> bool {
        self.headrooms(0).iter().any(|disk| disk.free_bytes < CRITICAL_BYTES.min(disk.reserve_bytes / 2))
    }

    /// Whether the next write of the state store may fail.
    pub const fn is_exhausted(&self) -> bool {
        self.space.state.free_bytes < EXHAUSTED_BYTES
    }

    /// Decides about the alarm. `is_raised` is its applied state, and `more_bytes` the size of an entry that
    /// a client wants to add.
    pub fn take_due(&mut self, now: Monotonic, is_raised: bool, more_bytes: usize) -> Option<DueChange> {
        self.proposed.take_if(|(active, _)| *active == is_raised);
        let is_low = self.headroom(more_bytes).is_low();
        self.room_since.take_if(|_| is_low);
        let has_room = self.room_since.is_some_and(|since| now.since(since) >= ROOM_TIME);
        let is_due = if is_raised { has_room } else { is_low };
        if !is_due || self.proposed.is_some_and(|(_, at)| now.since(at) < RETRY) {
            return None;
        }
        let active = !is_raised;
        Some(DueChange { active, is_retry: self.proposed.replace((active, now)).is_some() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const LARGE: u64 = 100_000;

    fn disk(total: u64, free: u64) -> FileSystem {
        FileSystem { total_bytes: total * MIB, free_bytes: free * MIB }
    }

    fn shared(total: u64, free: u64) -> DiskSpace {
        DiskSpace { state: disk(total, free), wal: disk(total, free) }
    }

    fn at(milliseconds: u64) -> Monotonic {
        Monotonic(Duration::from_millis(milliseconds))
    }

    fn measured(space: DiskSpace) -> DiskGuard {
        let mut guard = DiskGuard::new();
        guard.measure(at(0), space);
        guard
    }

    #[test]
    fn the_reserve_fits_the_disk_and_has_room_to_delete_all_keys() {
        let reserves = [(16, 0), (600, 0), (600, 100), (LARGE, 0), (LARGE, 1_600)]
            .map(|(total, deletion)| shared(total, 0).headrooms(deletion * MIB, 0)[0].reserve_bytes / MIB);
        assert_eq!(reserves, [40, 200, 300, 256, 1_856]);
    }

    #[test]
    fn the_quota_is_the_store_and_the_space_above_the_reserve() {
        let quota = |space: DiskSpace| space.quota_bytes(160 * MIB, 10 * MIB) / MIB;
        assert_eq!([quota(shared(600, 300)), quota(shared(600, 100))], [250, 160]);
        let apart = |free| DiskSpace { state: disk(LARGE, 1_266), wal: disk(600, free) };
        assert_eq!([quota(apart(200)), quota(apart(199))], [1_160, 160]);
    }

    #[test]
    fn a_member_takes_one_step_after_the_other_as_its_disk_fills() {
        let steps = [400, 399, 199, 63, 3].map(|free| {
            let guard = measured(shared(600, free));
            [
                guard.log_bytes().is_some(),
                guard.headroom(0).is_low(),
                guard.is_critical(),
                guard.is_exhausted(),
            ]
        });
        assert_eq!(steps, core::array::from_fn(|taken| core::array::from_fn(|step| step < taken)));
    }

    #[test]
    fn either_disk_can_be_low() {
        let (roomy, full) = (disk(LARGE, LARGE), disk(600, 199));
        for space in [DiskSpace { state: roomy, wal: full }, DiskSpace { state: full, wal: roomy }] {
            assert_eq!(
                measured(space).headroom(0),
                Headroom { free_bytes: 199 * MIB, reserve_bytes: 200 * MIB }
            );
        }
    }

    #[test]
    fn entries_count_until_the_second_measurement_after_them() {
        let mut guard = measured(shared(600, 230));
        guard.add(10 << 20);
        assert!(!guard.headroom(0).is_low() && guard.headroom(1).is_low());
        guard.measure(at(100), shared(600, 230));
        assert!(guard.headroom(1).is_low());
        guard.measure(at(200), shared(600, 230));
        assert!(!guard.headroom(10 << 20).is_low());
    }

    #[test]
    fn a_change_of_the_alarm_is_repeated_until_it_is_applied() {
        let mut guard = measured(shared(600, 199));
        let due = [(0, false), (100, false), (200, false), (400, true), (400, false)]
            .map(|(time, is_raised)| guard.take_due(at(time), is_raised, 0));
        let raise = |is_retry| Some(DueChange { active: true, is_retry });
        assert_eq!(due, [raise(false), None, raise(true), None, raise(false)]);
    }

    #[test]
    fn the_alarm_is_cleared_after_a_second_with_a_margin_of_room() {
        let mut guard = DiskGuard::new();
        let mut due = |time, free| {
            guard.measure(at(time), shared(600, free));
            guard.take_due(at(time), true, 0)
        };
        for (time, free) in [(0, 249), (5_000, 249), (6_000, 250), (6_500, 249), (7_000, 250), (7_999, 250)] {
            assert_eq!(due(time, free), None, "at {time} ms");
        }
        assert_eq!(due(8_000, 250), Some(DueChange { active: false, is_retry: false }));
    }
}
