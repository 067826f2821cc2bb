//! The faults that a test can inject into a cluster.

use super::Cluster;
use alloc::{format, vec::Vec};
use quorate_core::machine::MemoryRot;
use quorate_core::storage::WalOp;

impl Cluster {
    /// Drops all messages from and to a member from now on.
    pub fn isolate(&mut self, id: u64) {
        self.trace.note(&format!("n{id} is disconnected"));
        self.isolated.insert(id);
    }

    /// Ends [`Self::isolate`] for all members.
    pub fn heal(&mut self) {
        self.trace.note("all members are connected again");
        self.isolated.clear();
    }

    /// Keeps a member's writes to its WAL pending.
    pub fn stall_disk(&mut self, id: u64) {
        self.disk_mut(id).stalled = Some(Vec::new());
    }

    /// Crashes a member with a stalled disk. Only the first half of each part of its oldest pending write is on
    /// the disk.
    pub fn crash_torn(&mut self, id: u64) {
        self.trace.note(&format!("n{id} crashes during a write"));
        self.members.remove(&id);
        self.agenda.cancel(|(member, _)| *member == id);
        let disk = self.disk_mut(id);
        for mut op in disk.stalled.take().expect("the disk is stalled").remove(0) {
            if let WalOp::WriteAt { bytes, .. } = &mut op {
                bytes.truncate(bytes.len() / 2);
            }
            disk.wal.apply(&op).expect("a valid write");
        }
    }

    /// Flips a bit in a member's memory of a key.
    pub fn rot(&mut self, id: u64, key: &str, rot: MemoryRot) {
        self.trace.note(&format!("a bit flips in the memory of n{id}"));
        assert!(self.member_mut(id).state.rot(key.as_bytes(), rot), "{key} is in memory");
    }
}
