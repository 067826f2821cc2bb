//! The result of checking a history.

use quorate_checker::{
    Failure, Property, Saved, Step, Violation,
    history::{Outcome, Record},
};
use std::fmt;

/// In ascending order of precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Exit {
    Valid,
    Undecided,
    Violation,
    BadInput,
}

impl Exit {
    pub fn code(self) -> u8 {
        match self {
            Self::Valid => 0,
            Self::Violation => 1,
            Self::BadInput => 2,
            Self::Undecided => 3,
        }
    }
}

#[derive(Debug)]
pub struct Verdict {
    pub failure: Option<Failure>,
    /// The size of the history in words.
    pub summary: String,
}

impl Verdict {
    pub fn of(saved: &Saved, budget: u64) -> Self {
        let count = |is_counted: fn(&&Record) -> bool| saved.records.iter().filter(is_counted).count();
        let succeeded = count(|record| matches!(record, Record::Return { outcome: Outcome::Ok { .. }, .. }));
        let rejected = count(|record| matches!(record, Record::Return { outcome: Outcome::Refused(_), .. }));
        let unknown =
            count(|record| matches!(record, Record::Invoke { .. })).saturating_sub(succeeded + rejected);
        let mut summary = format!(
            "{succeeded} operations succeeded, {rejected} were rejected, and {unknown} have an unknown outcome"
        );
        if let delivered @ 1.. = count(|record| matches!(record, Record::Delivered { .. })) {
            summary += &format!("; watches delivered {delivered} responses");
        }
        let empty = (succeeded == 0).then(|| Failure::Undecided("no operation has succeeded".into()));
        Self { failure: check(saved, budget).err().or(empty), summary }
    }

    pub fn exit(&self) -> Exit {
        match &self.failure {
            None => Exit::Valid,
            Some(Failure::Undecided(_)) => Exit::Undecided,
            Some(Failure::Violation(Violation { property: Property::WellFormed, .. })) => Exit::BadInput,
            Some(Failure::Violation(_)) => Exit::Violation,
        }
    }

    pub fn title(&self) -> String {
        match &self.failure {
            None => "valid".into(),
            Some(Failure::Undecided(_)) => "undecided".into(),
            Some(Failure::Violation(violation)) => format!("violation: {}", meaning(violation.property)),
        }
    }

    pub fn explanation(&self) -> &str {
        match &self.failure {
            None => &self.summary,
            Some(Failure::Undecided(why) | Failure::Violation(Violation { explanation: why, .. })) => why,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if matches!(self.failure, Some(Failure::Violation(_))) { "\n  " } else { ": " };
        write!(f, "{}{separator}{}", self.title(), self.explanation())
    }
}

/// If the history comes with the order of the log, that is a second opinion.
fn check(Saved { records, store, witness }: &Saved, budget: u64) -> Result<(), Failure> {
    if witness.entries.is_empty() {
        return quorate_checker::search(records, *store, budget).map(drop);
    }
    quorate_checker::check(records, witness)?;
    // Only the log says that an operator has raised the revision.
    if witness.entries.iter().any(|entry| matches!(entry.step, Step::Bumped(_))) {
        return Ok(());
    }
    match quorate_checker::search(records, *store, 0) {
        Err(violation @ Failure::Violation(_)) => Err(violation),
        Ok(_) | Err(Failure::Undecided(_)) => Ok(()),
    }
}

fn meaning(property: Property) -> &'static str {
    match property {
        Property::WellFormed => "the history is malformed",
        Property::RealTime => "an operation saw a stale state",
        Property::Causality => "a client saw a write before its request",
        Property::Provenance => "the store has a change that no operation explains",
        Property::Response => "a response contradicts the writes before it",
        Property::Error => "an error was never true",
        Property::Compaction => "a compacted revision came back",
        Property::Acknowledged => "an acknowledged write was lost",
        Property::Witness => "the log does not fit the history",
        Property::Session => "a member went back to an older state",
        Property::WatchOrdered => "a watch delivered events out of order",
        Property::WatchUnique => "a watch repeated an event",
        Property::WatchReliable => "a watch lost or invented an event",
        Property::WatchAtomic => "a watch split a revision",
        Property::WatchBookmarkable => "a watch reported false progress",
        Property::WatchPreviousValue => "an event has a wrong previous value",
        Property::WatchCancel => "a watch was cancelled without a reason",
        Property::Lease => "a lease did not end as promised",
        Property::Lock => "a client got a lock that was not its own",
        Property::Register => "a register is not linearizable",
        Property::Availability => "healthy members did not serve",
    }
}
