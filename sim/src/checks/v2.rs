//! Checks the responses of the v2 API against the committed log, which is replayed through a model of the
//! tree.

use crate::checks::alarms::Alarms;
use crate::checks::ensure::ensure;
use crate::checks::invariants::Invariants;
use crate::clients::v2::{Operation, Outcome, Sessions, V2Call, is_op};
use crate::engine::text::{Text, about};
use crate::recording::{v2_words, words};
use quorate_checker::history::OpId;
use quorate_core::command::{AlarmChange, AlarmKind, Command, decode_with_header};
use quorate_core::knob;
use quorate_core::types::{RequestId, WallMs};
use quorate_core::v2::{self, Access, Action, Caller, Change, Event, Guarded, GuardedChange, HISTORY_EVENTS};
use quorate_testkit::v2_model::Model;
use quorate_testkit::v2_users::Users;
use std::collections::{BTreeMap, BTreeSet};

/// The records of a run that are checked at its end.
#[derive(Debug, Default)]
pub struct Recorded {
    ops: BTreeMap<OpId, Operation>,
    log: Vec<Entry>,
    /// The index of the tree before its first change.
    fresh: u64,
}

/// A committed entry that changes the tree, or an alarm that forbids changes.
#[derive(Debug)]
enum Entry {
    Change { op: Option<OpId>, at: WallMs, request: Box<Guarded> },
    Alarm(AlarmChange),
    Skip(u64),
}

pub(crate) fn recorded(
    logs: &Invariants,
    proposed: &BTreeMap<RequestId, OpId>,
    sessions: Sessions,
    members: usize,
) -> Recorded {
    let entry = |(_, request, command): (u64, RequestId, &bytes::Bytes)| {
        let (command, header) = decode_with_header(command).ok()?;
        let op = proposed.get(&request).copied().filter(|op| is_op(*op));
        let request = match command {
            Command::V2(request) => {
                let access = Access { writes: true, ..Access::default() };
                Guarded { caller: Caller::Guest, change: GuardedChange::Key { request, access } }
            }
            Command::V2Guarded(guarded) => guarded,
            Command::Alarm(change) => return Some(Entry::Alarm(change)),
            Command::BumpRevision(bump) => return Some(Entry::Skip(bump.revisions.unsigned_abs())),
            _ => return None,
        };
        let at = header.time.expect("its leader gave it a time");
        Some(Entry::Change { op, at, request: Box::new(request) })
    };
    let log = logs.committed_commands().filter_map(entry).collect();
    Recorded { ops: sessions.ops, log, fresh: 2 * members as u64 + 1 }
}

/// The replay of the log through the model.
struct Replay<'a> {
    recorded: &'a Recorded,
    model: Model,
    users: Users,
    /// All events by their index.
    events: BTreeMap<u64, Event>,
    /// For each index, the latest call time of all changes up to this index.
    called: BTreeMap<u64, u64>,
    alarms: Alarms,
    /// The index after each skip, which ends the history.
    skipped_to: BTreeSet<u64>,
}

/// # Errors
/// The first response that contradicts the log.
pub fn check(recorded: &Recorded) -> Result<(), Text> {
    let mut replay = Replay {
        recorded,
        model: Model::new(recorded.fresh),
        users: Users::default(),
        events: BTreeMap::new(),
        called: BTreeMap::from([(recorded.fresh, 0)]),
        alarms: Alarms::default(),
        skipped_to: BTreeSet::new(),
    };
    // All reads, ordered by the index in their response.
    let read = |(op, operation): (&OpId, &Operation)| match &operation.ended {
        Some((_, Outcome::Got { index, .. })) => Some((*index, *op)),
        _ => None,
    };
    let mut reads: BTreeSet<_> = recorded.ops.iter().filter_map(read).collect();
    let mut logged = BTreeSet::new();
    replay.check_reads(&mut reads)?;
    for entry in &recorded.log {
        match entry {
            Entry::Alarm(change) => replay.alarms.apply(*change),
            Entry::Skip(indexes) => {
                replay.model.skip(*indexes);
                replay.skipped_to.insert(replay.model.index());
                replay.check_reads(&mut reads)?;
            }
            Entry::Change { op, at, request } => {
                let result = replay.apply_entry(*op, *at, request);
                if let Some(op) = *op {
                    judge(op, result)?;
                    ensure!(logged.insert(op), [op], "v2 operation {op} is in the log twice");
                }
                replay.check_reads(&mut reads)?;
            }
        }
    }
    if let Some((index, op)) = reads.first() {
        return Err(about!([op], "v2 operation {op} read index {index}, which the log never reaches"));
    }
    for (op, operation) in &recorded.ops {
        match &operation.ended {
            Some((_, Outcome::Changed(_))) if !logged.contains(op) => {
                return Err(about!([op], "v2 operation {op} was answered but is not in the log"));
            }
            Some((_, Outcome::Told(got))) => judge(*op, replay.check_event(&operation.call, got))?,
            Some((_, Outcome::Unknown)) => judge(*op, replay.check_silence(operation))?,
            _ => {}
        }
    }
    check_real_time(recorded)
}

/// An error is the rest of a sentence that begins with the operation.
fn judge(op: OpId, result: Result<(), String>) -> Result<(), Text> {
    result.map_err(|text| about!([op], "v2 operation {op} {text}"))
}

fn describe<T>(result: &Result<T, (v2::ErrorCode, String)>, value: impl Fn(&T) -> String) -> String {
    result.as_ref().map_or_else(|(code, cause)| format!("the error \"{}\" ({cause})", code.message()), value)
}

impl Replay<'_> {
    /// Checks the reads at the current index. The tree changes only together with its index.
    fn check_reads(&self, reads: &mut BTreeSet<(u64, OpId)>) -> Result<(), Text> {
        let mut due = reads.extract_if(..=(self.model.index(), OpId::MAX), |_| true);
        due.try_for_each(|(index, op)| judge(op, self.check_read(index, &self.recorded.ops[&op])))
    }

    fn check_read(&self, index: u64, operation: &Operation) -> Result<(), String> {
        let (V2Call::Get { path, recursive, .. }, Some((returned, Outcome::Got { listing, .. }))) =
            (&operation.call, &operation.ended)
        else {
            return Err(format!("got a listing for {}", operation.call));
        };
        let expected = self.model.get(path, *recursive);
        let got = listing.clone().map_err(|error| (error.code, error.cause));
        ensure!(
            got == expected,
            "read {} at index {index} as {}, but the log has {}",
            words::quoted(path.or_slash()),
            describe(&got, v2_words::listing),
            describe(&expected, v2_words::listing)
        );
        let called = self.called.range(..=index).next_back().map_or(0, |(_, called)| *called);
        ensure!(called <= *returned, "read index {index}, which a change reached only after its return");
        Ok(())
    }

    fn apply_entry(&mut self, op: Option<OpId>, at: WallMs, request: &Guarded) -> Result<(), String> {
        let operation = op.and_then(|op| self.recorded.ops.get(&op));
        let ended = operation.and_then(|operation| operation.ended.as_ref()).map(|(_, outcome)| outcome);
        let raised = |kind| self.alarms.is_raised(kind);
        let grows = match &request.change {
            GuardedChange::Key { request, .. } => matches!(request.change, Change::Write(_)),
            GuardedChange::Auth(change) => change.grows(),
        };
        let is_forbidden = raised(AlarmKind::Corrupt) || (raised(AlarmKind::NoSpace) && grows);
        if is_forbidden {
            return match ended {
                None | Some(Outcome::Unknown) => Ok(()),
                Some(Outcome::Refused(why)) if why == "NoSpace" || why == "Corrupt" => Ok(()),
                Some(got) => Err(format!("is forbidden by an alarm, but returned {got}")),
            };
        }
        let done = self.users.apply(&mut self.model, at.0, request);
        if let Some(operation) = operation {
            match ended {
                None | Some(Outcome::Unknown) => {}
                Some(Outcome::Changed(got)) => {
                    let got = got.clone().map(Some).map_err(|error| (error.code, error.cause));
                    let event = |event: &Option<Event>| words::or_none(event.as_ref().map(v2_words::event));
                    ensure!(
                        got == done,
                        "returned {}, but the log has {}",
                        describe(&got, event),
                        describe(&done, event)
                    );
                }
                Some(got) => return Err(format!("is in the log, but returned {got}")),
            }
            let before = self.called.last_key_value().map_or(0, |(_, called)| *called);
            self.called.insert(self.model.index(), before.max(operation.called));
        }
        self.events.extend(self.model.take_events().into_iter().map(|event| (event.index, event)));
        Ok(())
    }

    /// The event that a call waits for: the first one at or below its path, or the end of a directory above it.
    fn first_event(&self, call: &V2Call) -> Option<&Event> {
        let V2Call::Wait { point, from } = call else { return None };
        let own: Vec<&str> = point.path.as_str().split_terminator('/').skip(1).collect();
        let concerns = |event: &&Event| {
            let changed: Vec<&str> = event.node.path.as_str().split_terminator('/').skip(1).collect();
            match changed.strip_prefix(&own[..]) {
                Some(below) => {
                    below.is_empty() || (point.recursive && !below.iter().any(|name| name.starts_with('_')))
                }
                None => {
                    own.starts_with(&changed)
                        && event.node.is_directory
                        && matches!(event.action, Action::Delete | Action::Expire)
                }
            }
        };
        self.events.range(from..).map(|(_, event)| event).filter(|event| !event.is_refresh).find(concerns)
    }

    fn check_silence(&self, operation: &Operation) -> Result<(), String> {
        let missed =
            self.first_event(&operation.call).filter(|event| Some(event.index) <= operation.waited_through);
        missed.map_or(Ok(()), |event| {
            Err(format!(
                "({}) still waited when its member had applied {}",
                operation.call,
                v2_words::event(event)
            ))
        })
    }

    fn check_event(&self, call: &V2Call, got: &Result<Event, v2::Error>) -> Result<(), String> {
        let V2Call::Wait { from, .. } = call else {
            return Err("got an event without waiting for one".into());
        };
        let expected = self.first_event(call);
        match got {
            Ok(event) if Some(event) == expected => Ok(()),
            Ok(event) => Err(format!(
                "({call}) got {}, but the first such event in the log is {}",
                v2_words::event(event),
                words::or_none(expected.map(v2_words::event))
            )),
            Err(error) if error.index >= from + knob!(HISTORY_EVENTS, 8) => Ok(()),
            Err(error) if self.skipped_to.range(from..).next().is_some_and(|to| *to <= error.index) => Ok(()),
            Err(error) => Err(format!("waited from {from} and got {error}, although the history is kept")),
        }
    }
}

/// Checks real-time order: an operation that had returned before another was called comes first, for changes
/// in the log and for quorum reads. Other reads of one client at one process must not go back.
fn check_real_time(recorded: &Recorded) -> Result<(), Text> {
    // From the end of the log: the earliest return of all later entries.
    let mut earliest = u64::MAX;
    for entry in recorded.log.iter().rev() {
        let Entry::Change { op: Some(op), .. } = entry else { continue };
        let operation = &recorded.ops[op];
        if earliest < operation.called {
            return Err(about!(
                [op],
                "v2 operation {op} is in the log before an operation that had returned before it was called"
            ));
        }
        if let Some((returned, Outcome::Changed(_))) = &operation.ended {
            earliest = earliest.min(*returned);
        }
    }
    let mut seen: Vec<(u64, u64, OpId, &Operation)> = Vec::new();
    for (op, operation) in &recorded.ops {
        let index = match &operation.ended {
            Some((_, Outcome::Changed(Ok(event)))) => event.index,
            Some((_, Outcome::Changed(Err(error)))) => error.index,
            Some((_, Outcome::Got { index, .. })) => *index,
            _ => continue,
        };
        let returned = operation.ended.as_ref().map_or(u64::MAX, |(returned, _)| *returned);
        seen.push((returned, index, *op, operation));
    }
    seen.sort_unstable_by_key(|(returned, ..)| *returned);
    for (_, index, op, operation) in &seen {
        let before = seen.iter().take_while(|(returned, ..)| *returned < operation.called);
        let V2Call::Get { quorum, .. } = operation.call else { continue };
        let session = |of: &Operation| (of.client, of.member, of.incarnation);
        let binding = before.filter(|(.., other)| quorum || session(other) == session(operation));
        let newest = binding.max_by_key(|(_, index, ..)| *index);
        if let Some((_, newest, earlier, _)) = newest.filter(|(_, newest, ..)| newest > index) {
            return Err(about!(
                [op, earlier],
                "v2 operation {op} returned index {index}, but {earlier} had returned {newest} before it was \
                 called"
            ));
        }
    }
    Ok(())
}
