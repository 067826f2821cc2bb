//! Violations: the guarantee, the operations, and an explanation.

use crate::history::{Key, OpId};
use std::fmt;

pub(crate) type Checked<T = ()> = Result<T, Violation>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub property: Property,
    /// The operations that contradict each other, the checked one first.
    pub operations: Vec<OpId>,
    /// The revision of the contradiction, if it has one.
    pub revision: Option<i64>,
    /// The keys that are wrong or missing, if the check can tell them from the other keys of the operation.
    pub keys: Vec<Key>,
    /// The wrong delivery of a watch, counted from 0.
    pub delivery: Option<usize>,
    pub explanation: String,
}

/// The guarantees that a history can violate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Property {
    /// The records are consistent. Otherwise the recorder has a bug.
    WellFormed,
    /// An operation takes effect between its call and its return.
    RealTime,
    /// Nothing is seen before it was requested.
    Causality,
    /// Every revision comes from an operation that may have had an effect, and only once.
    Provenance,
    /// Every response equals that of the sequential model.
    Response,
    /// An error that depends on the state of the store was true at some moment of the call.
    Error,
    /// The compact revision only grows, and applies to all later operations.
    Compaction,
    /// Every acknowledged write is in the log.
    Acknowledged,
    /// The witness is consistent. Otherwise the code that reads the log may have a bug.
    Witness,
    /// A member never returns an older state to a client than before.
    Session,
    /// Watch: events arrive in the order of revisions.
    WatchOrdered,
    /// Watch: no event arrives twice.
    WatchUnique,
    /// Watch: no event is missing, and none is invented.
    WatchReliable,
    /// Watch: the events of one revision arrive together.
    WatchAtomic,
    /// Watch: progress through a revision means that all events up to it have arrived.
    WatchBookmarkable,
    /// Watch: the previous value is correct.
    WatchPreviousValue,
    /// Watch: it is cancelled because of a compaction only if it still needed a compacted event, and delivers
    /// nothing afterwards.
    WatchCancel,
    /// A lease lasts for its time to live, ends only once, and takes its keys with it.
    Lease,
    /// A lock belongs to the oldest of its keys, so it has one holder, and fencing tokens grow.
    Lock,
    /// The accesses to a register are linearizable.
    Register,
    /// A connected majority without faults serves, and its leases expire.
    Availability,
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::WellFormed => "the consistency of the records",
            Self::RealTime => "the order in real time",
            Self::Causality => "causality",
            Self::Provenance => "the origin of each revision",
            Self::Response => "the sequential model",
            Self::Error => "the truth of errors",
            Self::Compaction => "the order of compactions",
            Self::Acknowledged => "the durability of acknowledged writes",
            Self::Witness => "the consistency of the log",
            Self::Session => "the order within a session",
            Self::WatchOrdered => "the order of watch events",
            Self::WatchUnique => "the uniqueness of watch events",
            Self::WatchReliable => "the completeness of a watch",
            Self::WatchAtomic => "the atomicity of watch events",
            Self::WatchBookmarkable => "the promise of a progress notification",
            Self::WatchPreviousValue => "the previous value of a watch event",
            Self::WatchCancel => "the rule for cancelling a watch",
            Self::Lease => "the lifetime of a lease",
            Self::Lock => "the ownership of a lock",
            Self::Register => "the linearizability of a register",
            Self::Availability => "availability",
        })
    }
}

/// The reason why a history is not known to be valid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    Violation(Violation),
    /// With the reason in words.
    Undecided(String),
}

impl From<Violation> for Failure {
    fn from(violation: Violation) -> Self {
        Self::Violation(violation)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is violated", self.property)?;
        if let Some(revision) = self.revision {
            write!(f, " at revision {revision}")?;
        }
        write!(f, ": {}", self.explanation)
    }
}

impl std::error::Error for Violation {}

impl Violation {
    pub(crate) fn new(
        property: Property,
        operations: impl Into<Vec<OpId>>,
        revision: Option<i64>,
        explanation: impl Into<String>,
    ) -> Self {
        Self {
            property,
            operations: operations.into(),
            revision,
            keys: Vec::new(),
            delivery: None,
            explanation: explanation.into(),
        }
    }
}
