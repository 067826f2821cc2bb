//! Checks the history of a run against the order of the committed log.
//!
//! The log is replayed through a sequential model, and each operation gets the earliest place that its response
//! allows. If this contradicts real time, every other placement does, too, so no search is needed.

use crate::checks::alarms::Alarms;
use crate::checks::invariants::Invariants;
use crate::checks::v2;
use crate::clients::v2::is_op;
use crate::engine::checker::Checker;
use crate::engine::subject::Subject;
use crate::engine::text::{Text, about};
use quorate_checker::history::{OpId, Record, Store};
use quorate_checker::{Entry, Failure, Property, Step, Violation, Witness, check, search};
use quorate_core::command::{AlarmKind, Command, decode_command};
use quorate_core::types::{LogIndex, RequestId, Revision};
use std::collections::{BTreeMap, BTreeSet};

/// The budget of the check without the log, in addition to that for each record.
const SEARCH_STEPS: u64 = 20_000;

/// The records of a run that are checked at its end.
#[derive(Debug, Default)]
pub struct Recorded {
    pub history: Vec<Record>,
    pub witness: Witness,
    /// Watches that neither side has closed.
    pub open: BTreeSet<OpId>,
    pub v2: v2::Recorded,
    /// The history begins with an empty store, so it can also be checked without the log.
    pub is_whole: bool,
    /// The clocks drift no more than the check without the log allows for leases.
    pub has_good_clocks: bool,
}

/// The order of the committed log, in the types of the checker. `proposed`: the operation of each request.
/// `denied`: entries that had no effect for lack of permission, or because of a quota.
pub fn witness(
    logs: &Invariants,
    proposed: &BTreeMap<RequestId, OpId>,
    denied: &BTreeSet<LogIndex>,
) -> Witness {
    let mut entries = Vec::new();
    let mut alarms = Alarms::default();
    // The last entry that revoked or expired each lease.
    let mut ended = BTreeMap::new();
    for (index, request, command) in logs.committed_commands() {
        let op = proposed.get(&request);
        if op.is_some_and(|op| is_op(*op)) || denied.contains(&LogIndex(index)) {
            continue;
        }
        let command = decode_command(command);
        if let Ok(Command::LeaseRevoke(revoke)) = &command {
            ended.insert(revoke.lease, LogIndex(index));
        }
        let step = match (op, command) {
            (_, Ok(Command::Alarm(change))) if change.alarm.kind.public() == AlarmKind::NoSpace => {
                alarms.apply(change);
                Step::NoSpace(alarms.is_raised(AlarmKind::NoSpace))
            }
            // The requests of operators are not in the history.
            (
                _,
                Ok(Command::Alarm(_) | Command::Auth(_) | Command::FinalizeUpgrade(_) | Command::Quota(_)),
            ) => continue,
            (Some(op), _) => Step::Operation(*op),
            (_, Ok(Command::LeaseExpire(expire))) => {
                // The lease was revoked in the meantime. If it was granted again, the entry does not concern
                // the new lease.
                if ended.get(&expire.lease).is_some_and(|ended| *ended > expire.granted) {
                    continue;
                }
                ended.insert(expire.lease, LogIndex(index));
                Step::Expired(expire.lease.0)
            }
            (_, Ok(Command::BumpRevision(bump))) => Step::Bumped(bump.revisions),
            // No client's operation, such as a member that publishes its name.
            _ => continue,
        };
        entries.push(Entry { index, step });
    }
    Witness { entries }
}

/// Returns the check that fails, and its words. Violations of the check `ignored` do not count.
pub fn check_history(recorded: &Recorded, ignored: Option<Checker>) -> Option<(Checker, Text)> {
    let checked = check(&recorded.history, &recorded.witness)
        .and_then(|stats| check_without_log(recorded).map(|()| stats));
    let (checker, text) = match checked {
        Err(violation) => {
            let delivery = violation.operations.first().zip(violation.delivery);
            let text = Text::from(violation.to_string())
                .with_all(delivery.map(|(watch, number)| Subject::Delivery(*watch, number)))
                .with_all(violation.operations)
                .with_all(violation.keys);
            (checker_for(violation.property), text.with_all(violation.revision.map(Revision)))
        }
        Ok(stats) => match stats.behind.iter().find(|(op, _)| recorded.open.contains(op)) {
            None => (Checker::V2, v2::check(&recorded.v2).err()?),
            Some((op, revision)) => (
                Checker::Watch,
                about!(
                    [op],
                    "watch {op} has not received revision {revision}, although all faults are healed and \
                     clients have stopped"
                )
                .with(Revision(*revision)),
            ),
        },
    };
    (ignored != Some(checker)).then_some((checker, text))
}

/// The check of `chaos`. It trusts nothing but the clients.
fn check_without_log(recorded: &Recorded) -> Result<(), Violation> {
    match recorded.is_whole.then(|| search(&recorded.history, Store::Exclusive, SEARCH_STEPS)) {
        Some(Err(Failure::Violation(violation)))
            if violation.property != Property::Lease || recorded.has_good_clocks =>
        {
            Err(violation)
        }
        // The log has decided already.
        _ => Ok(()),
    }
}

const fn checker_for(property: Property) -> Checker {
    match property {
        Property::WatchOrdered
        | Property::WatchUnique
        | Property::WatchReliable
        | Property::WatchAtomic
        | Property::WatchBookmarkable
        | Property::WatchPreviousValue
        | Property::WatchCancel => Checker::Watch,
        _ => Checker::Linearizability,
    }
}
