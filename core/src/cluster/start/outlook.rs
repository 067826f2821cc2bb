//! Predicts for an operator how a stopped member will start.

use super::{LogFound, Place, Start, StateFound, decide};
use alloc::{format, string::String};

/// The consequence of an observation about a data directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Severity {
    /// Normal, for example after a crash. No acknowledged data is missing.
    Note,
    /// Damage that the member repairs by itself, alone or with the help of other members.
    Repairable,
    /// Damage after which the member does not start, or loses data.
    Fatal,
}

/// An observation about a data directory, with the next step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// Whether the operator must act.
    pub severity: Severity,
    /// For the operator.
    pub text: String,
}

/// Describes how a start will use the log and the state store. `None` if it continues with both.
#[must_use]
pub fn outlook(
    (log, log_place): (LogFound, Place<'_>),
    (state, state_place): (StateFound, Place<'_>),
    has_others: bool,
) -> Option<Finding> {
    let (severity, text) = match decide(log, state, has_others) {
        // The state store is written some time after the log.
        Start::GoOn => return None,
        Start::Replay if state == StateFound::Empty => return None,
        Start::BeginAsNew => (
            Severity::Note,
            format!("{} has no data: a member that starts here is new", state_place.directory),
        ),
        Start::Replay => (
            Severity::Repairable,
            format!(
                "the state store in {} cannot be used ({}). The next start moves it aside and rebuilds it \
                 from the log, which has every entry: start this member as usual",
                state_place.directory, state_place.found
            ),
        ),
        Start::AwaitState => (
            Severity::Repairable,
            format!(
                "the state store in {} cannot be used ({}), and the log in {} {}, which is not enough to \
                 rebuild it. Start this member and the others as usual: a member with an intact state \
                 sends it that state",
                state_place.directory, state_place.found, log_place.directory, log_place.found
            ),
        ),
        Start::Reject(rejected) => (Severity::Fatal, rejected.explain(log_place, state_place)),
    };
    Some(Finding { severity, text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outlook_names_damage_that_a_start_repairs() {
        use {LogFound as Log, StateFound as State};
        let place = Place { directory: "DIR", found: "is so" };
        let of = |log, state, others| {
            outlook((log, place), (state, place), others).map(|finding| finding.severity)
        };
        for log in [Log::Complete, Log::Released] {
            assert_eq!(of(log, State::Fitting, false), None);
        }
        assert_eq!(of(Log::Complete, State::Empty, false), None, "a member that has just started");
        assert_eq!(of(Log::Missing, State::Empty, false), Some(Severity::Note));
        for state in [State::Damaged, State::Behind, State::Foreign] {
            assert_eq!(of(Log::Complete, state, false), Some(Severity::Repairable));
            assert_eq!(of(Log::Released, state, true), Some(Severity::Repairable));
            assert_eq!(of(Log::Released, state, false), Some(Severity::Fatal));
            assert_eq!(of(Log::Damaged, state, true), Some(Severity::Fatal));
        }
    }
}
