//! No member needs more memory or disk space than its machine has. A real process would end at that moment.

use crate::checks::check::{Check, ClusterView};
use crate::engine::checker::Checker;
use crate::member::event::Event;
use quorate_core::member::{StateEffect, StoreWork};

pub(crate) struct CapacityCheck;

impl Check for CapacityCheck {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        let host = &cluster.members[member];
        let (Some(hardware), Some(process)) = (host.hardware, &host.process) else { return };
        let (journal_bytes, installed_bytes) = match *event {
            // New rows are in the journal, too.
            Event::Stored { bytes } => (bytes, 0),
            // Both states are in memory at the moment when a snapshot is opened.
            Event::StateEffect(StateEffect::Store(StoreWork::SwitchState { .. })) => {
                (0, process.state.view().state_size().memory_bytes)
            }
            Event::Published { .. } | Event::Syncing => (0, 0),
            _ => return,
        };
        let disk_bytes = hardware.used_bytes(host) + journal_bytes;
        let memory_bytes = process.view.state_size().memory_bytes + installed_bytes;
        if disk_bytes > hardware.disk_bytes {
            cluster.verdict.blame(Checker::Capacity, member, format!("needs {disk_bytes} bytes of its disk"));
        } else if memory_bytes > hardware.index_bytes {
            let text = format!("needs {memory_bytes} bytes of memory for its index");
            cluster.verdict.blame(Checker::Capacity, member, text);
        }
    }
}
