//! The phases of a run.

use crate::engine::nodes::Timed;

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

impl Timed for Phase {}
