//! The events that a run plans, and its phases.

use crate::clients::{effect::Hold, locks::LockReply, v2};
use crate::engine::clock::Nanos;
use crate::engine::network::Packet;
use crate::member::host::Half;
use quorate_checker::history::{OpId, Outcome};
use quorate_core::consensus::Envelope;
use quorate_core::member::ReadChunk;
use quorate_core::types::{MemberId, SegmentId};
use quorate_testkit::MemoryStore;
use quorate_web::proto::etcdserverpb::WatchResponse;

/// A step of a script that happens at a planned time.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Begin,
    /// The leader and its companions are cut off from the other members.
    Isolate,
    /// The leader is connected again, but not its companions.
    Reconnect,
    /// The old leader gets its leadership back.
    Transfer,
    /// The connections of the leader break, so the others elect a new one at once.
    Depose,
    Read,
    KillFollower,
    End,
}

/// A future event of one process (`incarnation` of `member`), of the network, or of a client.
#[derive(Debug)]
pub(crate) enum Event {
    Arrive { to: usize, envelope: Envelope, number: u64, copy: bool, late: bool },
    Packet(Packet),
    Dial { member: usize, incarnation: u64 },
    PeerClosed { member: usize, incarnation: u64, peer: MemberId },
    RequestPlace { member: usize, incarnation: u64, of: usize },
    GiveUpJoining { member: usize, incarnation: u64 },
    RunLog { member: usize, incarnation: u64 },
    LogEffects { member: usize, incarnation: u64 },
    RunState { member: usize, incarnation: u64 },
    StateEffects { member: usize, incarnation: u64 },
    Wake { member: usize, incarnation: u64, half: Half },
    HubWake { member: usize, incarnation: u64 },
    DiskDone { member: usize, incarnation: u64 },
    StoreDone { member: usize, incarnation: u64 },
    LogRead { member: usize, incarnation: u64, segment: SegmentId, offset: u64, length: u32 },
    ReadChunk { member: usize, incarnation: u64, read: Box<ReadChunk<MemoryStore>> },
    Die { member: usize, incarnation: u64, down: Nanos },
    Restart { member: usize, incarnation: u64 },
    Publish { member: usize, incarnation: u64 },
    Operate,
    Authorize,
    Rejoin,
    Intrude,
    Move { member: usize, moves: u64 },
    CheckRemoval { member: usize, incarnation: u64 },
    Request { op: OpId },
    Reply { op: OpId, outcome: Box<Outcome> },
    GiveUp { op: OpId, leaves: bool },
    Leave { member: usize, op: OpId },
    Release { member: usize, incarnation: u64, hold: Hold },
    LockRequest { member: usize, op: OpId },
    LockReply { op: OpId, reply: LockReply },
    Mail { client: usize },
    V2Request { op: OpId },
    V2Reply { op: OpId, outcome: Box<v2::Outcome> },
    V2GiveUp { op: OpId, leaves: bool },
    Relief,
    Disarm,
    Probe { member: usize },
    Timer { client: usize, number: u64 },
    WatchOpen { op: OpId },
    WatchResponse { op: OpId, response: Box<WatchResponse> },
    WatchSignal { op: OpId, close: bool },
    WatchBroken { op: OpId },
    Rot { item: usize, tries: u64 },
    Fault { item: usize },
    FaultEnd { item: usize },
    Scenario { item: usize, step: Step },
    Phase(Phase),
}

impl Event {
    /// The member whose process must run for this event, and its incarnation (`None`: any). For the events of
    /// clients, only their sessions know the member.
    pub(crate) fn runs_in(&self) -> Option<(usize, Option<u64>)> {
        match self {
            Self::Arrive { to, .. } | Self::Packet(Packet { to, .. }) => Some((*to, None)),
            Self::PeerClosed { member, incarnation, .. }
            | Self::Dial { member, incarnation }
            | Self::RequestPlace { member, incarnation, .. }
            | Self::GiveUpJoining { member, incarnation }
            | Self::RunLog { member, incarnation }
            | Self::LogEffects { member, incarnation }
            | Self::RunState { member, incarnation }
            | Self::StateEffects { member, incarnation }
            | Self::Wake { member, incarnation, .. }
            | Self::HubWake { member, incarnation }
            | Self::Release { member, incarnation, .. }
            | Self::CheckRemoval { member, incarnation }
            | Self::Publish { member, incarnation }
            | Self::DiskDone { member, incarnation }
            | Self::StoreDone { member, incarnation }
            | Self::ReadChunk { member, incarnation, .. }
            | Self::LogRead { member, incarnation, .. } => Some((*member, Some(*incarnation))),
            Self::Leave { member, .. } | Self::LockRequest { member, .. } => Some((*member, None)),
            _ => None,
        }
    }
}

/// The phases of a run: faults, in some runs a standing cut, healing, and the final checks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Phase {
    Chaos,
    /// All faults are healed before the standing cut, so that it meets a working cluster.
    Calm,
    Cut,
    CutJudged,
    Healed,
    /// There must be a leader, new requests must be answered, and each member is asked to write until it
    /// accepts.
    Alive,
    /// Every member has accepted a write.
    Accepted,
    /// The term has not changed for a while.
    Steady,
    /// A member with a slow link catches up while clients continue.
    Returning,
    /// Clients stop.
    Stopping,
    /// Repeated until all members agree.
    Converging,
    /// In some runs, latencies are measured after the members agree. Then the members must agree again.
    Measuring,
    /// After the measurement, an operator changes the members and the leader. Then they must agree again.
    Maintaining,
    /// All watch events have had time to arrive, and the final states are compared.
    Judged,
}
