//! The memory and the disk of a small machine. A KiB here stands for a MiB of a real machine.

use super::TICK;
use super::machine::{Disk, Machine, Run};
use super::process::{Process, Turn};
use crate::recording::words;
use quorate_core::kv::mvcc::CleaningLimits;
use quorate_core::machine::MachineLimits;
use quorate_core::member::{
    DISK_INTERVAL, DiskSpace, FileSystem, LogInput, MemberSettings, SnapshotLimits, SyncLimits,
};
use quorate_core::types::Now;

pub(super) const SCALE: u64 = 1 << 10;

#[derive(Clone, Copy, Debug, derive_more::Display)]
#[display("{index_bytes} bytes for its index, {disk_bytes} of disk, quota {}", words::or_none(*quota_bytes))]
pub(super) struct Hardware {
    pub index_bytes: u64,
    pub disk_bytes: u64,
    /// The files of other programs.
    pub foreign_bytes: u64,
    pub quota_bytes: Option<u64>,
}

impl Hardware {
    pub fn settings(usual: MemberSettings, hardware: Self) -> MemberSettings {
        MemberSettings {
            index_bytes: hardware.index_bytes,
            quota_bytes: hardware.quota_bytes,
            sync: SyncLimits { entries: 20, bytes: 32 << 10 },
            snapshot: SnapshotLimits { chunk_bytes: 2 << 10, window_bytes: 8 << 10, ..usual.snapshot },
            ..usual
        }
    }

    pub fn machine_limits(self) -> MachineLimits {
        MachineLimits {
            unpersisted_bytes: (self.index_bytes / 32).min(64 << 10) as usize,
            checkpoint_bytes: 2 << 10,
            tombstone_bytes: 1 << 10,
            cleaning: CleaningLimits { garbage_bytes: 2 << 10, garbage_percent: 40, part_bytes: 8 << 10 },
            ..MachineLimits::default()
        }
    }

    fn used_bytes(self, process: &Process, disk: &Disk) -> u64 {
        self.foreign_bytes + disk.log.bytes() + disk.store.bytes() + process.received.bytes()
    }

    /// A real process would have ended in this turn.
    pub fn check(self, process: &Process, disk: &Disk, turn: &Turn) -> Result<(), String> {
        // New rows are in the journal, too.
        let disk_bytes = self.used_bytes(process, disk) + turn.written_bytes;
        let memory_bytes = process.view.state_size().memory_bytes.max(turn.installing_bytes);
        if disk_bytes > self.disk_bytes {
            Err(format!("needs {disk_bytes} bytes of its disk"))
        } else if memory_bytes > self.index_bytes {
            Err(format!("needs {memory_bytes} bytes of memory for its index"))
        } else {
            Ok(())
        }
    }
}

impl Machine {
    /// `None` unless a member runs on a small machine.
    pub fn space(&self) -> Option<FileSystem> {
        let (Some(hardware), Run::Member(process)) = (self.flags.hardware, &self.run) else { return None };
        let free_bytes = hardware.disk_bytes.saturating_sub(hardware.used_bytes(process, &self.disk));
        Some(FileSystem { total_bytes: hardware.disk_bytes, free_bytes })
    }

    pub fn measure_disk(&mut self, now: Now) {
        let is_due = now.monotonic.0.as_nanos() % DISK_INTERVAL.as_nanos() < TICK.as_nanos();
        if let Some((disk, process)) = self.space().zip(self.process())
            && (is_due || !process.log.is_open())
        {
            process.inbox.push(LogInput::Disk(DiskSpace { state: disk, wal: disk }));
        }
    }
}
