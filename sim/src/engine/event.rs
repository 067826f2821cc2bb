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

/// Work that a process has planned. It is dropped if the process ends first.
#[derive(Debug)]
pub(crate) enum Job {
    Dial,
    PeerClosed { peer: MemberId },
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
    Publish,
    CheckRemoval,
}

/// A future event of one process (`incarnation` of `member`), of the network, or of a client.
#[derive(Debug)]
pub(crate) enum Event {
    Arrive { to: usize, envelope: Envelope },
    Packet(Packet),
    Job { member: usize, incarnation: u64, job: Job },
    HubWake { member: usize, incarnation: u64 },
    Die { member: usize, incarnation: u64, down: Nanos },
    Restart { member: usize, incarnation: u64 },
    Operate,
    Authorize,
    Rejoin,
    Intrude,
    Move { member: usize, moves: u64 },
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
    Apply,
}

impl Event {
    /// The member whose process must run for this event, and its incarnation (`None`: any). For the events of
    /// clients, only their sessions know the member.
    pub(crate) fn runs_in(&self) -> Option<(usize, Option<u64>)> {
        match self {
            Self::Arrive { to, .. } | Self::Packet(Packet { to, .. }) => Some((*to, None)),
            Self::Job { member, incarnation, .. }
            | Self::HubWake { member, incarnation }
            | Self::Release { member, incarnation, .. } => Some((*member, Some(*incarnation))),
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
