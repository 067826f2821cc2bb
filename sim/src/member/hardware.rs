//! The memory and the disk of a small machine, see [`crate::setting::outline::SCALE`].

use crate::member::host::Member;
use crate::recording::words;
use quorate_core::kv::mvcc::CleaningLimits;
use quorate_core::machine::MachineLimits;
use quorate_core::member::{FileSystem, MemberSettings, SnapshotLimits, SyncLimits};

#[derive(Clone, Copy, Debug, derive_more::Display)]
#[display("{index_bytes} bytes for its index, {disk_bytes} of disk, quota {}", words::or_none(*quota_bytes))]
pub struct Hardware {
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

    pub fn used_bytes(self, host: &Member) -> u64 {
        let received_bytes = host.receiving.as_ref().map_or(0, |(_, store)| store.bytes());
        self.foreign_bytes + host.disk.bytes() + host.store.bytes() + received_bytes
    }
}

impl Member {
    /// `None` unless the machine is small.
    pub fn space(&self) -> Option<FileSystem> {
        let hardware = self.hardware?;
        let free_bytes = hardware.disk_bytes.saturating_sub(hardware.used_bytes(self));
        Some(FileSystem { total_bytes: hardware.disk_bytes, free_bytes })
    }
}
