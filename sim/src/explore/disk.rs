//! The disk of an explored member. A write reaches it as a whole, at the moment of its sync.

use bytes::Bytes;
use quorate_core::storage::WalOp;
use quorate_core::types::LogIndex;
use quorate_core::types::SegmentId;
use quorate_core::wal::{Recovered, Recovery, WalSettings};
use std::collections::BTreeMap;

/// Segments are small, because every state of a member includes their bytes.
pub const WAL: WalSettings = WalSettings { segment_bytes: 2 << 10, spare_segments: 0 };
/// The seed of all randomness of the actor and its WAL.
pub const SEED: [u8; 32] = [0; 32];

#[derive(Debug, Default, Hash)]
pub struct Disk(BTreeMap<SegmentId, Vec<u8>>);

impl Disk {
    pub fn execute(&mut self, op: WalOp) {
        let size = |bytes: u64| usize::try_from(bytes).expect("a segment is small");
        match op {
            WalOp::Create { segment, length } => drop(self.0.insert(segment, vec![0; size(length)])),
            WalOp::WriteAt { segment, offset, bytes } => {
                let content = self.0.get_mut(&segment).expect("the segment was created");
                content[size(offset)..][..bytes.len()].copy_from_slice(&bytes);
            }
            WalOp::Sync { .. } | WalOp::SyncDirectory => {}
            WalOp::Recycle { .. } | WalOp::Remove { .. } => unreachable!("no entry is ever released"),
        }
    }

    /// Reads the log with the recovery of production.
    pub fn recover(&self) -> Recovered {
        let mut recovery = Recovery::new(LogIndex(0), WAL, SEED);
        for (segment, content) in &self.0 {
            recovery.segment(*segment, &Bytes::copy_from_slice(content)).expect("the segment is intact");
        }
        recovery.finish().expect("the log is intact")
    }
}
