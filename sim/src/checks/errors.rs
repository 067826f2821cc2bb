//! Every error that a client of keys, leases, watches or locks receives is a claim, and must be true.
//!
//! The texts and codes here are etcd's. They share nothing with the table of `web`.

use crate::checks::check::{Check, ClusterView};
use crate::checks::ensure::ensure;
use crate::clients::event::{CallEvent, ClientEvent};
use crate::engine::checker::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::text::about;
use crate::member::event::Event;
use crate::member::host::Half;
use quorate_checker::history::{Keys, OpId, Outcome, Refused, Request};
use quorate_core::command::RequestError;
use quorate_core::member::{SnapshotEvent, StateEffect};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Code;

/// A stream that requires a leader ends after three election timeouts without one. The fourth is for the timer.
const LEADERLESS_TIMEOUTS_MAX: Nanos = 4;
/// A write that waits for room in a handler times out after this time, as in etcd.
const WRITE_TIME: Nanos = 7 * SECOND;
const SERVICES: [&str; 5] =
    ["/etcdserverpb.KV/", "/etcdserverpb.Lease/", "/etcdserverpb.Watch/", "/v3lockpb.", "/v3electionpb."];

const NO_KEY: &str = "etcdserver: key is not provided";
const VALUE_PROVIDED: &str = "etcdserver: value is provided";
const LEASE_PROVIDED: &str = "etcdserver: lease is provided";
const DUPLICATE_KEY: &str = "etcdserver: duplicate key given in txn request";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";

#[derive(Debug, Default)]
pub(crate) struct ErrorChecks {
    calls: BTreeMap<OpId, Call>,
    /// The error that the next call of an operation deserves.
    invalid: BTreeMap<OpId, (Code, &'static str)>,
    members: BTreeMap<usize, Past>,
}

#[derive(Debug)]
struct Call {
    began: Nanos,
    deadline: Option<Nanos>,
    require_leader: bool,
    /// As in etcd, locks and elections keep the text of an error, but not always its code.
    is_relayed: bool,
    is_watch: bool,
    deserves: Option<(Code, &'static str)>,
    /// The errors that the member has given to the handler.
    rejections: Vec<RequestError>,
    /// A lock or an election could not watch its predecessor.
    lacks_watch: bool,
}

/// The last times at which something was true of a member.
#[derive(Clone, Copy, Debug, Default)]
struct Past {
    had_leader: Nanos,
    had_no_leader: Option<Nanos>,
    was_learner: Option<Nanos>,
    was_diverged: Option<Nanos>,
    was_rotten: Option<Nanos>,
    /// It was short of disk space or memory.
    was_short: Option<Nanos>,
    /// Its newest compaction, and the one before.
    compacted: [Option<Nanos>; 2],
    /// A snapshot has replaced its state.
    installed: Option<Nanos>,
    /// A read error was planned for its state store.
    could_fail: Option<Nanos>,
    /// The planned read errors that the check has noticed.
    read_errors: u64,
    stopping_since: Option<Nanos>,
}

impl Check for ErrorChecks {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        match event {
            Event::Started { .. } => {
                self.members.insert(member, Past { had_leader: cluster.now, ..Past::default() });
            }
            Event::Published { before } => {
                if cluster.members.process(member).view.compact_revision() > before.compact_revision() {
                    let compacted = &mut self.members.entry(member).or_default().compacted;
                    *compacted = [Some(cluster.now), compacted[0]];
                }
            }
            Event::StateEffect(StateEffect::Snapshot(SnapshotEvent::Installed { .. })) => {
                self.members.entry(member).or_default().installed = Some(cluster.now);
            }
            Event::Turn { half: Half::Log, .. } => {}
            _ => return,
        }
        self.follow(cluster, member);
    }

    fn on_client(&mut self, cluster: &ClusterView, event: &ClientEvent) {
        let (checker, member, op, result) = match *event {
            ClientEvent::Call { member, op, ref event } => {
                self.follow(cluster, member);
                let checker = if matches!(event, CallEvent::Wrong(_) | CallEvent::Late(_)) {
                    Checker::Responses
                } else {
                    Checker::Errors
                };
                (checker, member, op, self.on_call(cluster, member, op, event))
            }
            ClientEvent::Returned { member, op, ref request, ref outcome, .. } => {
                (Checker::Errors, member, op, check_validity(request, outcome))
            }
            ClientEvent::Stopping { member } => {
                self.members.entry(member).or_default().stopping_since.get_or_insert(cluster.now);
                return;
            }
            _ => return,
        };
        if let Err(text) = result {
            cluster.verdict.report(checker, about!([op, member], "operation {op} at {member} {text}"));
        }
    }
}

impl ErrorChecks {
    /// `u64::MAX` stands for "still true", so that the time of the change is not missed.
    fn follow(&mut self, cluster: &ClusterView, member: usize) {
        let host = &cluster.members[member];
        let process = cluster.members.process(member);
        let status = process.log.status();
        let past = self.members.entry(member).or_default();
        let planned = host.store.fail_read(0);
        host.store.fail_read(planned);
        let note = |last: &mut Option<Nanos>, is_true: bool| {
            *last = if is_true { Some(Nanos::MAX) } else { last.map(|last| last.min(cluster.now)) }
        };
        if past.had_no_leader != Some(Nanos::MAX) {
            past.had_leader = cluster.now;
        }
        note(&mut past.had_no_leader, status.leader.is_none());
        note(&mut past.was_learner, status.is_learner);
        note(&mut past.was_diverged, process.view.check_not_diverged().is_err());
        note(&mut past.was_rotten, cluster.members.may_be_rotten(member));
        note(&mut past.was_short, status.shortage.is_some());
        // A handler can meet a new read error before the member has its next turn.
        if std::mem::replace(&mut past.read_errors, host.faults.read_errors) < host.faults.read_errors {
            past.could_fail = Some(Nanos::MAX);
        }
        note(&mut past.could_fail, planned > 0);
    }

    fn on_call(
        &mut self,
        cluster: &ClusterView,
        member: usize,
        op: OpId,
        event: &CallEvent,
    ) -> Result<(), String> {
        let past = self.members[&member];
        match (event, self.calls.get_mut(&op)) {
            (&CallEvent::Began { ref path, timeout, require_leader, .. }, _) => {
                self.calls.remove(&op);
                if SERVICES.iter().any(|service| path.starts_with(service)) {
                    let deadline = timeout.map(|timeout| cluster.now + timeout);
                    self.calls.insert(
                        op,
                        Call {
                            began: cluster.now,
                            deadline,
                            require_leader,
                            is_relayed: path.starts_with("/v3"),
                            is_watch: path.ends_with("/Watch"),
                            deserves: self.invalid.remove(&op),
                            rejections: Vec::new(),
                            lacks_watch: false,
                        },
                    );
                }
            }
            (&CallEvent::Invalid(code, text), _) => {
                self.invalid.insert(op, (code, text));
            }
            (CallEvent::Wrong(text), _) => return Err(text.clone()),
            (CallEvent::Late(text), Some(call)) => {
                let is_healed = cluster.alive_since.is_some_and(|since| since <= call.began);
                ensure!(!is_healed, "{text}, although all faults are healed");
            }
            (CallEvent::Header(_), _) => {}
            (CallEvent::Rejected(error), Some(call)) => call.rejections.push(error.clone()),
            (CallEvent::TooManyWatches, Some(call)) => call.lacks_watch = call.is_relayed,
            (CallEvent::Failed { code, text }, Some(call)) => {
                return call.check_error(cluster, past, *code, text);
            }
            (&CallEvent::Waiting(waited), Some(call)) => {
                let is_stopping = past.stopping_since.is_some_and(|since| since < cluster.now);
                ensure!(
                    !(call.is_watch && is_stopping),
                    "is a watch that stays open, although its member stops"
                );
                let running_since = cluster.members[member].running_since.unwrap_or_default();
                let leaderless = waited.min(cluster.now - past.had_leader.max(running_since));
                let timeouts = leaderless / cluster.parameters.election;
                ensure!(
                    timeouts <= LEADERLESS_TIMEOUTS_MAX,
                    "requires a leader, but still waits after {timeouts} election timeouts without one"
                );
            }
            (CallEvent::Sent(_) | CallEvent::Received(_), _) | (_, None) => {}
        }
        Ok(())
    }
}

impl Call {
    fn check_error(&self, cluster: &ClusterView, past: Past, code: Code, text: &str) -> Result<(), String> {
        use RequestError as Member;
        let was = |last: Option<Nanos>| last.is_some_and(|last| last >= self.began);
        let was_told = |is_meant: fn(&Member) -> bool| self.rejections.iter().any(is_meant);
        let deserved = self.deserves.filter(|(_, start)| text.starts_with(start));
        let (expected, is_true) = match text.strip_prefix("etcdserver: ").unwrap_or(text) {
            _ if deserved.is_some() => (deserved.map_or(code, |(code, _)| code), true),
            "context deadline exceeded" => {
                (Code::DeadlineExceeded, self.deadline.is_some_and(|deadline| deadline <= cluster.now))
            }
            "request timed out" => (
                Code::Unavailable,
                was_told(|error| matches!(error, Member::TimedOut { .. }))
                    || (was(past.had_no_leader) && self.began + WRITE_TIME <= cluster.now),
            ),
            "request timed out, possibly due to previous leader failure" => {
                (Code::Unavailable, was_told(|error| matches!(error, Member::OutcomeUnknown { .. })))
            }
            "no leader" => (
                Code::Unavailable,
                was_told(|error| matches!(error, Member::NoLeader))
                    || (self.require_leader && was(past.had_no_leader)),
            ),
            "leader changed" => (Code::Unavailable, was_told(|error| matches!(error, Member::LeaderChanged))),
            "server stopped" => (
                Code::Unavailable,
                was_told(|error| matches!(error, Member::Stopped | Member::StorageFailed))
                    || past.stopping_since.is_some()
                    || was(past.could_fail)
                    || was(past.was_rotten),
            ),
            "rpc not supported for learner" => (Code::FailedPrecondition, was(past.was_learner)),
            "this member's state differs from the others' and is being replaced" => (
                Code::Unavailable,
                was_told(|error| matches!(error, Member::Diverged)) || was(past.was_diverged),
            ),
            "too many requests" => (
                Code::Unknown,
                was_told(|error| matches!(error, Member::TooManyRequests(_))) || self.lacks_watch,
            ),
            "mvcc: database space exceeded" => {
                (Code::ResourceExhausted, was_told(|error| matches!(error, Member::NoSpace)))
            }
            // The check of quotas judges the decisions in the log.
            text if text.starts_with("mvcc: database space exceeded: the quota of the prefix") => {
                (Code::ResourceExhausted, cluster.outline.mix.quotas)
            }
            "corrupt cluster" => (Code::DataLoss, was_told(|error| matches!(error, Member::Corrupt))),
            "the response was read too slowly, and its revision has been compacted; ask again" => {
                // A member keeps the state from before its newest compaction, unless it is short of room.
                let [newest, before] = past.compacted;
                (
                    Code::Unavailable,
                    was(before) || (was(newest) && was(past.was_short)) || was(past.installed),
                )
            }
            // The history of the clients shows whether these are true. For locks, their own check does.
            "mvcc: required revision has been compacted" | "mvcc: required revision is a future revision" => {
                (Code::OutOfRange, !self.is_relayed)
            }
            "key not found" => (Code::InvalidArgument, !self.is_relayed),
            "lease already exists" => (Code::FailedPrecondition, !self.is_relayed),
            "requested lease not found" => (Code::NotFound, true),
            "mutex: session is expired" | "election: not leader" | "election: no leader" => {
                (Code::Unknown, self.is_relayed)
            }
            // The check of users and roles judges these.
            "permission denied" => (Code::PermissionDenied, cluster.outline.authenticates),
            "user name not found" => (Code::FailedPrecondition, cluster.outline.authenticates),
            "invalid auth token" => (Code::Unauthenticated, cluster.outline.authenticates),
            "user name is empty" | "revision of auth store is old" => {
                (Code::InvalidArgument, cluster.outline.authenticates)
            }
            _ => (
                Code::InvalidArgument,
                !self.is_relayed && [NO_KEY, VALUE_PROVIDED, LEASE_PROVIDED, DUPLICATE_KEY].contains(&text),
            ),
        };
        ensure!(is_true, "fails with \"{text}\", but nothing during the call was a reason for that");
        let has_code = code == expected || (self.is_relayed && code == Code::Unknown);
        ensure!(
            has_code,
            "fails with \"{text}\" and the gRPC code {} instead of {}",
            code as i32,
            expected as i32
        );
        Ok(())
    }
}

/// An invalid request is rejected, and a request is rejected as invalid only if it is.
fn check_validity(request: &Request, outcome: &Outcome) -> Result<(), String> {
    let mut parts = Vec::new();
    flatten(request, &mut parts);
    let puts = || parts.iter().filter_map(|part| if let Request::Put(put) = part { Some(put) } else { None });
    let is_empty = |keys: &Keys| keys.end.as_ref().is_some_and(|end| !end.is_empty() && *end <= keys.key);
    let faults = [
        (NO_KEY, puts().any(|put| put.key.is_empty())),
        (VALUE_PROVIDED, puts().any(|put| put.ignore_value && !put.value.is_empty())),
        (LEASE_PROVIDED, puts().any(|put| put.ignore_lease && put.lease != 0)),
        (DUPLICATE_KEY, writes_of(std::slice::from_ref(request)).is_none()),
        (EMPTY_RANGE, matches!(request, Request::Watch(watch) if is_empty(&watch.keys))),
    ];
    match outcome {
        Outcome::Ok { .. } => {
            let fault = faults.into_iter().find(|(_, is_true)| *is_true);
            fault.map_or(Ok(()), |(text, _)| Err(format!("succeeds, but must fail with \"{text}\"")))
        }
        Outcome::Refused(Refused::Other(text)) => {
            let is_false = faults.contains(&(text, false));
            ensure!(!is_false, "fails with \"{text}\", but its request does not have this fault");
            let is_known = [EMPTY_RANGE, "connection refused"].contains(&text.as_str())
                || text.starts_with("etcdserver: too many watches")
                || text.starts_with("rpc error");
            ensure!(
                is_known || !matches!(request, Request::Watch(_)),
                "is a valid watch, but fails with \"{text}\""
            );
            Ok(())
        }
        _ => Ok(()),
    }
}

/// The request, and all operations of all its branches.
fn flatten<'a>(request: &'a Request, parts: &mut Vec<&'a Request>) {
    parts.push(request);
    if let Request::Txn(txn) = request {
        txn.success.iter().chain(&txn.failure).for_each(|part| flatten(part, parts));
    }
}

/// The keys that a branch may put, and the ranges that it may delete. `None` if etcd finds a key that is written twice.
fn writes_of(branch: &[Request]) -> Option<(BTreeSet<&[u8]>, Vec<&Keys>)> {
    let (mut puts, mut deletes) = (BTreeSet::new(), Vec::new());
    // etcd compares the puts of a nested txn only with the deletions of this branch and of earlier nested txns.
    let rank = |op: &&Request| match op {
        Request::DeleteRange(_) => 0,
        Request::Txn(_) => 1,
        _ => 2,
    };
    let mut ops = Vec::from_iter(branch);
    ops.sort_by_key(rank);
    for op in ops {
        let (keys, ranges) = match op {
            Request::Put(put) => (BTreeSet::from([&put.key[..]]), Vec::new()),
            // A deletion without an upper bound counts as empty.
            Request::DeleteRange(delete) if delete.keys.end != Some(Vec::new()) => {
                (BTreeSet::new(), vec![&delete.keys])
            }
            Request::Txn(txn) => {
                let (success, failure) = (writes_of(&txn.success)?, writes_of(&txn.failure)?);
                (&success.0 | &failure.0, [success.1, failure.1].concat())
            }
            _ => continue,
        };
        for key in keys {
            if !puts.insert(key) || deletes.iter().any(|range: &&Keys| range.contains(key)) {
                return None;
            }
        }
        deletes.extend(ranges);
    }
    Some((puts, deletes))
}
