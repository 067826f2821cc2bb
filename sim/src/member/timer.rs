//! The future events of members and of the network.

use crate::engine::clock::Nanos;
use crate::engine::network::Packet;
use crate::engine::nodes::Timed;
use crate::member::host::Half;
use quorate_core::consensus::Envelope;
use quorate_core::member::ReadChunk;
use quorate_core::types::{MemberId, SegmentId};
use quorate_testkit::MemoryStore;

#[derive(Debug)]
pub(crate) enum HostTimer {
    /// A message that a fault has kept arrives.
    Arrive {
        to: usize,
        envelope: Envelope,
    },
    Packet(Packet),
    Job {
        member: usize,
        incarnation: u64,
        job: Job,
    },
    Die {
        member: usize,
        incarnation: u64,
        down: Nanos,
    },
    Restart {
        member: usize,
        incarnation: u64,
    },
}

/// Work that a process has planned. It is dropped if the process ends first.
#[derive(Debug)]
pub(crate) enum Job {
    Dial,
    PeerClosed { host: usize, peer: MemberId },
    EndInquiry,
    RequestPlace { of: usize },
    GiveUpJoining,
    RunLog,
    LogEffects,
    RunState,
    StateEffects,
    Wake { half: Half },
    DiskDone,
    StoreDone,
    LogRead { segment: SegmentId, offset: u64, length: u32 },
    ReadChunk { read: Box<ReadChunk<MemoryStore>> },
    GetReady,
    Apply,
    BackUp,
    MeasureDisk,
    CheckRemoval,
}

impl Timed for HostTimer {
    fn runs_in(&self) -> Option<(usize, Option<u64>)> {
        match self {
            Self::Arrive { to, .. } | Self::Packet(Packet { to, .. }) => Some((*to, None)),
            Self::Job { member, incarnation, .. } => Some((*member, Some(*incarnation))),
            Self::Die { .. } | Self::Restart { .. } => None,
        }
    }
}
