//! Decides what a member does as its disk fills. The host only measures the free space.
//!
//! | free space | the member |
//! |---|---|
//! | below twice the reserve | keeps its WAL short |
//! | too little for a snapshot of its state | has reached its default quota |
//! | below the reserve | gives up the lead to a member with room |
//! | critical | accepts a last few puts, and then stays behind |
//! | too little for the next rows and [`EXHAUSTED_BYTES`] | keeps them in memory, and leaves the state store as it is |
//!
//! The memory of the index follows the same steps, see [`super::index_memory`].
//!
//! The cluster rejects puts only if no quorum has room, see [`crate::consensus::Consensus::voter_without_room`].

use super::index_memory::IndexMemory;
use crate::consensus::{DiskShortage, Room, ShortageKind, Snapshot};
use crate::machine::StateSize;
use crate::types::{Monotonic, SnapshotId};
use core::time::Duration;

/// How often a host measures the free space.
pub const DISK_INTERVAL: Duration = Duration::from_millis(100);
/// The reserve of an empty store: two segments of the WAL, the journal of the state store, the tables that a
/// compaction writes before it deletes others, and the writes that are on their way when the alarm is raised.
pub(crate) const RESERVE_BYTES: u64 = 256 << 20;
/// The reserve of the smallest disks, on which it is otherwise a third: the next segment of the WAL must fit.
pub(crate) const RESERVE_BYTES_MIN: u64 = 40 << 20;
/// The part of the reserve that a follower keeps for compactions, even if it must stay behind.
const CRITICAL_BYTES: u64 = 64 << 20;
/// With less free space, a write of the state store may fail, which ends the process.
pub(crate) const EXHAUSTED_BYTES: u64 = 4 << 20;
/// More than the rows that a member can write between two measurements, with their copies. Small entries can write
/// large values again, so the size of the entries sets no bound.
const BURST_BYTES: u64 = 2 << 30;
/// Copies of an entry that may be on the disk at once: in the WAL, in the journal, and in a table.
const COPIES: u64 = 3;
/// A follower accepts at least this size of puts on a critical disk. If all disks are full, the last puts before
/// the alarm must pass, because the deletes come after them.
const LAST_PUTS_BYTES: u64 = 64 << 10;
/// No ordinary put writes more, so the reserve does not expect more from each request.
const USUAL_WRITE_BYTES: u64 = 2 << 20;
/// The excess of a failed snapshot fades to a third within this many measurements. Another program may have caused it.
const EXCESS_MEASUREMENTS: u64 = 600;
/// A rejected snapshot is no longer needed if it is not offered again within this time.
const OFFER_TIME: Duration = Duration::from_secs(3);

// The simulator shrinks the constants of this module together with its disks.
#[cfg(feature = "test-hooks")]
use crate::knobs::on_small_disk as scaled;
#[cfg(not(feature = "test-hooks"))]
use core::convert::identity as scaled;

/// The space of one file system.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileSystem {
    /// Its whole size, used or not.
    pub total_bytes: u64,
    /// The part that this process may still use.
    pub free_bytes: u64,
}

impl FileSystem {
    /// Stands for a file system that does not report its size.
    pub const UNLIMITED: Self = Self { total_bytes: u64::MAX, free_bytes: u64::MAX };

    /// The reserve of an empty store.
    #[must_use]
    pub fn least_reserve(self) -> u64 {
        (self.total_bytes / 3).clamp(scaled(RESERVE_BYTES_MIN), scaled(RESERVE_BYTES))
    }

    fn critical_bytes(self) -> u64 {
        scaled(CRITICAL_BYTES).min(self.least_reserve() / 2)
    }

    /// The space that a snapshot must leave. It may use half of the critical space, because it frees the space of the
    /// current state. Puts with `ignore_value` can pass that mark at once, so only the remaining part counts.
    fn snapshot_floor_bytes(self) -> u64 {
        (self.critical_bytes().min(self.free_bytes) / 2).max(scaled(EXHAUSTED_BYTES))
    }
}

/// The file systems of a member, which may be the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskSpace {
    /// The one with the state store.
    pub state: FileSystem,
    /// The one with the segments of the WAL.
    pub wal: FileSystem,
}

impl DiskSpace {
    /// The space before the first measurement.
    pub const UNLIMITED: Self = Self { state: FileSystem::UNLIMITED, wal: FileSystem::UNLIMITED };

    /// The size at which the store reaches its default quota, if new values do not compress.
    #[must_use]
    pub fn quota_bytes(self, size: StateSize) -> u64 {
        let above =
            |kept_bytes| self.state.free_bytes.saturating_sub(self.state.least_reserve() + kept_bytes);
        // Each new byte also makes a snapshot larger.
        let repairable = size.snapshot_bytes.map_or(u64::MAX, |bytes| above(bytes) / 2);
        // The WAL does not grow with the store, so its disk only matters once it is full.
        let is_wal_low = self.wal.free_bytes < self.wal.least_reserve();
        let room = if is_wal_low { 0 } else { above(size.deletion_bytes).min(repairable) };
        size.stored_bytes.saturating_add(room)
    }

    /// The space that other files can take before the member is short of room.
    #[must_use]
    pub fn spare_bytes(self, size: StateSize) -> u64 {
        self.state.free_bytes.saturating_sub(self.state.least_reserve() + size.repair_bytes())
    }

    /// The headroom of the fuller file system. `kept_bytes` is part of the reserve of the state store.
    fn headroom(self, kept_bytes: u64, unwritten_bytes: u64) -> Headroom {
        let [state, wal] = [(self.state, kept_bytes), (self.wal, 0)].map(|(disk, kept_bytes)| Headroom {
            free_bytes: disk.free_bytes.saturating_sub(unwritten_bytes),
            reserve_bytes: disk.least_reserve() + kept_bytes,
        });
        let room = |disk: Headroom| i128::from(disk.free_bytes) - i128::from(disk.reserve_bytes);
        if room(wal) < room(state) { wal } else { state }
    }
}

/// The free space of one file system after the writes that are on their way, and its reserve.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Headroom {
    free_bytes: u64,
    reserve_bytes: u64,
}

impl Headroom {
    /// The free space that ends a shortage. With the margin, the next few writes do not begin another.
    fn ample_bytes(self) -> u64 {
        self.reserve_bytes + self.reserve_bytes.min(scaled(RESERVE_BYTES)) / 4
    }

    fn is_short(self, was_short: bool) -> bool {
        self.free_bytes < if was_short { self.ample_bytes() } else { self.reserve_bytes }
    }
}

/// The newest measurement, and the entries that it may not include.
#[derive(Debug)]
pub(super) struct DiskGuard {
    space: DiskSpace,
    pub size: StateSize,
    has_default_quota: bool,
    pub memory: IndexMemory,
    /// Size of the entries that arrived before the newest measurement and after the one before it, and of
    /// those that arrived since.
    arrived: [u64; 2],
    room: Room,
    /// On a critical disk: the size of the puts that are still accepted.
    last_puts_bytes: Option<u64>,
    /// Whether the next entry of the current leader does not fit.
    pub stays_behind: bool,
    /// The snapshot that was admitted last, with its size.
    admitted: Option<(SnapshotId, u64)>,
    /// The free space at which that snapshot is given up.
    floor_bytes: u64,
    /// Why the last snapshot was rejected, and the time of its offer.
    rejected: Option<(DiskShortage, Monotonic)>,
    /// The space that earlier snapshots needed beyond their announced size.
    excess_bytes: u64,
}

impl DiskGuard {
    pub fn new(has_default_quota: bool, index_bytes: u64) -> Self {
        Self {
            space: DiskSpace::UNLIMITED,
            size: StateSize::default(),
            has_default_quota,
            memory: IndexMemory::new(index_bytes),
            arrived: [0; 2],
            room: Room::Enough,
            last_puts_bytes: None,
            stays_behind: false,
            admitted: None,
            floor_bytes: 0,
            rejected: None,
            excess_bytes: 0,
        }
    }

    pub fn measure(&mut self, now: Monotonic, space: DiskSpace) {
        self.space = space;
        self.arrived = [self.arrived[1], 0];
        self.excess_bytes -= self.excess_bytes.div_ceil(EXCESS_MEASUREMENTS);
        self.rejected.take_if(|(_, offered)| now.since(*offered) >= OFFER_TIME);
        if self.size.is_stalled {
            self.stays_behind = true;
        } else if !self.is_critical() {
            self.last_puts_bytes = None;
            self.stays_behind = false;
        }
    }

    /// Counts bytes that are on their way to the disk, so that a burst between two measurements is noticed.
    pub const fn add(&mut self, bytes: usize) {
        self.arrived[1] += bytes as u64;
    }

    /// Takes the size from a report of the state half.
    pub const fn resize(&mut self, size: StateSize) {
        let kept_bytes = size.kept_bytes.saturating_sub(self.size.kept_bytes);
        self.arrived[1] += kept_bytes;
        // The entries that wrote these values again were small, so they have not used up the last puts.
        if let Some(left) = &mut self.last_puts_bytes {
            *left = left.saturating_sub(kept_bytes);
        }
        self.size = size;
    }

    fn was_low(&self) -> bool {
        self.room <= Room::Low
    }

    const fn unwritten_bytes(&self, more_bytes: usize) -> u64 {
        COPIES * (self.arrived[0] + self.arrived[1] + more_bytes as u64)
    }

    /// Decides about the room after a further entry of `more_bytes`.
    pub fn judge(&mut self, more_bytes: usize) -> Room {
        let lacks = |kept_bytes, room| {
            self.space.headroom(kept_bytes, self.unwritten_bytes(more_bytes)).is_short(self.room <= room)
        };
        self.room = if self.stays_behind {
            Room::Full
        } else if lacks(self.size.deletion_bytes, Room::Low) || self.memory.is_low(self.size, self.was_low())
        {
            Room::Low
        } else if self.has_default_quota && lacks(self.size.repair_bytes(), Room::AtQuota) {
            Room::AtQuota
        } else {
            Room::Enough
        };
        self.room
    }

    /// The shortage at the last [`Self::judge`].
    pub fn shortage(&self) -> Option<DiskShortage> {
        let of_memory = self.memory.shortage(self.size, self.was_low(), self.stays_behind);
        // With room for the log, a member that stays behind may need no snapshot.
        let of_snapshot = self.rejected.map(|(shortage, _)| shortage).filter(|_| !self.stays_behind);
        // Of equally severe ones, this returns the last.
        [of_memory, self.disk_shortage(), of_snapshot]
            .into_iter()
            .flatten()
            .max_by_key(|shortage| shortage.kind)
    }

    fn disk_shortage(&self) -> Option<DiskShortage> {
        let [plain, repair] =
            [self.size.deletion_bytes, self.size.repair_bytes()].map(|kept| self.space.headroom(kept, 0));
        let is_only_memory = !plain.is_short(true) && self.memory.is_low(self.size, self.was_low());
        let room = if is_only_memory { Room::Enough } else { self.room };
        let (kind, free_bytes, needed_bytes) = match room {
            Room::Full => (ShortageKind::StaysBehind, plain.free_bytes, plain.ample_bytes()),
            Room::Low => (ShortageKind::BelowReserve, plain.free_bytes, plain.ample_bytes()),
            _ if repair.is_short(self.room == Room::AtQuota) => {
                (ShortageKind::NoRoomForRepair, repair.free_bytes, repair.ample_bytes())
            }
            _ if plain.free_bytes / 2 < plain.reserve_bytes => {
                (ShortageKind::NearReserve, plain.free_bytes, 2 * plain.reserve_bytes)
            }
            _ => return None,
        };
        Some(DiskShortage { is_memory: false, kind, free_bytes, needed_bytes })
    }

    /// How much log may be kept for other members. `None` while the WAL need not be short.
    pub fn log_bytes(&self) -> Option<u64> {
        let repair = self.space.headroom(self.size.repair_bytes(), self.unwritten_bytes(0));
        let reserve_bytes = self.space.headroom(self.size.deletion_bytes, 0).reserve_bytes;
        (repair.free_bytes < repair.reserve_bytes + reserve_bytes).then_some(reserve_bytes / 4)
    }

    /// Whether the remaining space is needed for deletes and compactions alone.
    fn is_critical(&self) -> bool {
        self.memory.is_critical(self.size)
            || self.size.is_stalled
            || [(self.space.state, self.size.deletion_bytes), (self.space.wal, 0)].iter().any(
                |(disk, kept_bytes)| {
                    disk.free_bytes < disk.critical_bytes() + kept_bytes + self.unwritten_bytes(0)
                },
            )
    }

    /// Whether the next write of the state store may fail.
    pub fn is_exhausted(&self) -> bool {
        self.space.state.free_bytes < scaled(EXHAUSTED_BYTES)
    }

    /// The space for new rows. `None` while no burst can fill the disk before the next measurement.
    pub fn row_room_bytes(&self) -> Option<u64> {
        let free_bytes = self.space.state.free_bytes;
        (free_bytes < scaled(BURST_BYTES) || self.log_bytes().is_some())
            .then(|| free_bytes.saturating_sub(scaled(EXHAUSTED_BYTES)))
    }

    /// Whether a request may write this many bytes of values again.
    ///
    /// Its entry is small, so no other member can tell its cost, and no alarm can precede it. Each member proposes
    /// large writes one at a time. So the disk must have room for such a request from each of the `members`.
    pub fn admits_kept(&self, bytes: u64, members: usize) -> bool {
        let needed_bytes = COPIES * bytes * members as u64 + self.space.state.critical_bytes();
        bytes <= scaled(USUAL_WRITE_BYTES) || needed_bytes < self.space.state.free_bytes
    }

    /// Whether the puts of an append fit. `bytes` returns their size.
    ///
    /// A member that stays behind receives uncommitted entries only if the quorum needs it. Deletes come after them,
    /// so they may use the last space.
    pub fn admits_puts(&mut self, is_committed: bool, bytes: impl FnOnce() -> usize) -> bool {
        if !self.is_critical() {
            return true;
        }
        let free_bytes =
            self.space.headroom(0, self.unwritten_bytes(0)).free_bytes.min(scaled(CRITICAL_BYTES));
        let bytes = bytes() as u64;
        if self.stays_behind && !is_committed && free_bytes > scaled(EXHAUSTED_BYTES) + COPIES * bytes {
            return true;
        }
        let of_memory =
            if self.memory.is_critical(self.size) { self.memory.last_puts_bytes() } else { u64::MAX };
        let share_bytes = of_memory.min(free_bytes / 4 / COPIES);
        let left = self.last_puts_bytes.get_or_insert(scaled(LAST_PUTS_BYTES).max(share_bytes));
        let Some(rest) = left.checked_sub(bytes) else {
            self.stays_behind = true;
            return false;
        };
        *left = rest;
        true
    }

    fn snapshot_room_bytes(&self) -> u64 {
        self.space.state.free_bytes.saturating_sub(self.space.state.snapshot_floor_bytes())
    }

    /// Whether a member that stays behind should ask for a snapshot, because its own data is the cause. The log
    /// cannot help then: the deletes come after the puts. A snapshot that fits is smaller than the current state.
    pub fn wants_snapshot(&self) -> bool {
        let room_bytes = self.snapshot_room_bytes();
        let fills_disk = self.size.snapshot_bytes > Some(room_bytes);
        self.stays_behind && room_bytes > 0 && (fills_disk || self.memory.is_critical(self.size))
    }

    /// Whether a snapshot fits next to the current state. Its offer is repeated during the transfer.
    pub fn admits_snapshot(&mut self, now: Monotonic, offer: &Snapshot) -> bool {
        let needed_bytes = offer.bytes.saturating_add(self.excess_bytes);
        let is_repeated = self.admitted == Some((offer.id, offer.bytes));
        let has_room = is_repeated || needed_bytes < self.snapshot_room_bytes();
        let of_disk = DiskShortage {
            is_memory: false,
            kind: ShortageKind::SnapshotTooLarge,
            free_bytes: self.space.state.free_bytes,
            needed_bytes: needed_bytes.saturating_add(self.space.state.least_reserve()),
        };
        let shortage = if has_room { self.memory.declines(now, offer, self.size) } else { Some(of_disk) };
        self.rejected = shortage.map(|shortage| (shortage, now));
        if shortage.is_none() && !is_repeated {
            self.admitted = Some((offer.id, offer.bytes));
            self.floor_bytes = self.space.state.snapshot_floor_bytes();
        }
        shortage.is_none()
    }

    /// Whether a snapshot was offered just now that does not fit into the memory.
    pub fn declines_for_memory(&self) -> bool {
        self.rejected.is_some_and(|(shortage, _)| shortage.is_memory)
    }

    /// Whether a snapshot can continue. If not, the next attempt waits for more room.
    pub fn admits_chunk(&mut self) -> bool {
        let fits = self.space.state.free_bytes > self.floor_bytes;
        if let Some((_, bytes)) = self.admitted.take_if(|_| !fits) {
            self.excess_bytes += (bytes / 4).max(self.space.state.critical_bytes());
        }
        fits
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
        let mut guard = DiskGuard::new(true, u64::MAX);
        guard.measure(at(0), space);
        guard
    }

    #[test]
    fn the_reserve_fits_the_disk_and_has_room_to_delete_all_keys() {
        let reserves = [(16, 0), (600, 0), (600, 100), (LARGE, 0), (LARGE, 1_600)]
            .map(|(total, deletion)| shared(total, 0).headroom(deletion * MIB, 0).reserve_bytes / MIB);
        assert_eq!(reserves, [40, 200, 300, 256, 1_856]);
    }

    #[test]
    fn the_quota_is_the_store_and_the_space_above_the_reserve() {
        let size = StateSize { stored_bytes: 160 * MIB, deletion_bytes: 10 * MIB, ..StateSize::default() };
        let quota = |space: DiskSpace| space.quota_bytes(size) / MIB;
        assert_eq!([quota(shared(600, 300)), quota(shared(600, 100))], [250, 160]);
        let apart = |free| DiskSpace { state: disk(LARGE, 1_266), wal: disk(600, free) };
        assert_eq!([quota(apart(200)), quota(apart(199))], [1_160, 160]);
    }

    #[test]
    fn a_member_takes_one_step_after_the_other_as_its_disk_fills() {
        let steps = [400, 399, 199, 63, 3].map(|free| {
            let mut guard = measured(shared(600, free));
            [
                guard.log_bytes().is_some(),
                guard.judge(0) == Room::Low,
                guard.is_critical(),
                guard.is_exhausted(),
            ]
        });
        assert_eq!(steps, core::array::from_fn(|taken| core::array::from_fn(|step| step < taken)));
    }

    #[test]
    fn a_member_takes_the_same_steps_as_its_index_grows() {
        use ShortageKind::{BelowReserve, NearReserve, StaysBehind};
        let mut guard = DiskGuard::new(true, 200 * MIB);
        let steps = [60, 61, 81, 71, 69, 121].map(|mebibytes| {
            guard.resize(StateSize { memory_bytes: mebibytes * MIB, ..StateSize::default() });
            guard.admits_puts(true, || 100 << 20);
            (guard.judge(0), guard.shortage().filter(|of| of.is_memory).map(|of| of.kind))
        });
        let near = (Room::Enough, Some(NearReserve));
        let low = (Room::Low, Some(BelowReserve));
        assert_eq!(steps, [(Room::Enough, None), near, low, low, near, (Room::Full, Some(StaysBehind))]);
    }

    #[test]
    fn values_that_a_small_entry_writes_again_count_like_entries() {
        let mut guard = measured(shared(600, 230));
        guard.resize(StateSize { kept_bytes: 11 * MIB, ..StateSize::default() });
        assert_eq!(guard.judge(0), Room::Low);
    }

    #[test]
    fn values_that_are_written_again_use_up_the_last_puts() {
        let mut guard = measured(shared(600, 60));
        assert!(guard.admits_puts(true, || 100));
        guard.resize(StateSize { kept_bytes: 9 * MIB, ..StateSize::default() });
        assert!(!guard.admits_puts(true, || 100));
    }

    #[test]
    fn a_request_that_writes_many_values_again_needs_room_for_one_from_each_member() {
        let admits = |(free, kept, members)| measured(shared(512, free)).admits_kept(kept * MIB, members);
        assert_eq!(
            [(400, 63, 1), (400, 63, 3), (400, 30, 3), (1, 2, 3)].map(admits),
            [true, false, true, true]
        );
    }

    #[test]
    fn a_member_asks_for_a_snapshot_only_if_its_own_data_keeps_it_behind() {
        let wants = [(50, 10), (50, 300), (20, 300), (4, 300), (200, 300)].map(|(free, own)| {
            let mut guard = measured(shared(600, free));
            guard.resize(StateSize { snapshot_bytes: Some(own * MIB), ..StateSize::default() });
            guard.admits_puts(true, || 100 << 20);
            guard.wants_snapshot()
        });
        assert_eq!(wants, [false, true, true, false, false]);
    }

    #[test]
    fn rows_are_limited_on_any_disk_that_a_burst_can_fill() {
        let limits = [1_000, 3_000].map(|free| measured(shared(LARGE, free)).row_room_bytes());
        assert_eq!(limits, [Some(996 * MIB), None]);
    }

    #[test]
    fn either_disk_can_be_low() {
        let roomy = disk(LARGE, LARGE);
        let full = disk(600, 199);
        for space in [DiskSpace { state: roomy, wal: full }, DiskSpace { state: full, wal: roomy }] {
            assert_eq!(space.headroom(0, 0), Headroom { free_bytes: 199 * MIB, reserve_bytes: 200 * MIB });
        }
    }

    #[test]
    fn entries_count_until_the_second_measurement_after_them() {
        let room = |measurements, more_bytes| {
            let mut guard = measured(shared(600, 230));
            guard.add(10 << 20);
            (0..measurements).for_each(|_| guard.measure(at(0), shared(600, 230)));
            guard.judge(more_bytes)
        };
        assert_eq!([room(0, 0), room(2, 10 << 20)], [Room::Enough; 2]);
        assert_eq!([room(0, 1), room(1, 1)], [Room::Low; 2]);
    }

    #[test]
    fn the_default_quota_leaves_room_for_a_snapshot() {
        let size = |mebibytes| StateSize {
            stored_bytes: mebibytes * MIB,
            snapshot_bytes: Some(mebibytes * MIB),
            ..StateSize::default()
        };
        assert_eq!(shared(600, 550).quota_bytes(size(50)), 200 * MIB);
        let judge = |has_default_quota, stored| {
            let mut guard =
                DiskGuard { size: size(stored), has_default_quota, ..measured(shared(600, 600 - stored)) };
            (guard.judge(0), guard.shortage().map(|shortage| shortage.kind))
        };
        assert_eq!(judge(true, 200), (Room::Enough, None));
        assert_eq!(judge(true, 201), (Room::AtQuota, Some(ShortageKind::NoRoomForRepair)));
        assert_eq!(judge(false, 201), (Room::Enough, Some(ShortageKind::NoRoomForRepair)));
    }

    #[test]
    fn a_snapshot_that_has_filled_the_disk_waits_for_more_room() {
        let mut guard = DiskGuard::new(true, u64::MAX);
        let mut admits = |free| {
            guard.measure(at(0), shared(600, free));
            guard.admits_snapshot(at(0), &Snapshot::of_size(100 * MIB)) && guard.admits_chunk()
        };
        assert_eq!([132, 140, 33].map(&mut admits), [false, true, true]);
        assert_eq!([32, 140, 200].map(&mut admits), [false, false, true]);
        assert!(!admits(32) && (0..2_000).any(|_| admits(140)), "the excess never fades");
    }

    #[test]
    fn a_member_that_stays_behind_still_helps_a_quorum() {
        let mut guard = measured(shared(600, 30));
        let admits =
            |(is_committed, mebibytes): (bool, usize)| guard.admits_puts(is_committed, || mebibytes << 20);
        assert_eq!([(false, 4), (true, 4), (false, 4), (false, 9)].map(admits), [false, false, true, false]);
    }
}
