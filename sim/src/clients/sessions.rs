//! Sessions of clients with members: requests, responses, watch streams, and the recorded history.

use crate::checks::invariants::Checker;
use crate::clients::convert::{self, Route};
use crate::clients::coverage::Cells;
use crate::clients::script::ScriptStep;
use crate::clients::watches::Stream;
use crate::clients::workload::{Action, ActionResult, Signal};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase};
use crate::engine::world::World;
use crate::faults::schedule::FaultClass;
use crate::member::host::{Compacting, PendingRequest, Process};
use quorate_checker::history::{Keys, OpId, Outcome, Record, Refused, Request, Response};
use quorate_core::command::{
    Alarm, AlarmChange, AlarmKind, Command, OpReply, RequestError, prepare, validate,
};
use quorate_core::kv::auth::Caller;
use quorate_core::machine::View;
use quorate_core::member::{Body, LocalRequestId, LogInput, MemberReply, Request as MemberRequest};
use quorate_core::types::{KeyRange, RequestId, Revision};
use quorate_testkit::MemoryStore;
use std::{
    collections::BTreeMap,
    task::{Context, Waker},
};

/// The maximum number of operations in a txn: etcd's default.
const TXN_OPS_MAX: usize = 128;
/// Client numbers from here on belong to the simulator itself, which tests whether members serve.
pub(crate) const PROBES: u32 = 1_000;

/// An operation in progress.
#[derive(Debug)]
pub(crate) struct Operation {
    /// `None` for the simulator's own operations.
    pub(crate) client: Option<usize>,
    pub(crate) member: usize,
    incarnation: u64,
    request: Option<Request>,
    pub(crate) invoked: Nanos,
    /// The deadline that the client has set, relative to the arrival; `None`: none.
    deadline: Option<Nanos>,
    local_id: Option<LocalRequestId>,
}

#[derive(Debug, Default)]
pub(crate) struct Sessions {
    pub(crate) ops: BTreeMap<OpId, Operation>,
    pub(crate) watches: BTreeMap<OpId, Stream>,
    pub(crate) history: Vec<Record>,
    /// The operation of every proposed request.
    pub(crate) proposed: BTreeMap<RequestId, OpId>,
    /// The member and incarnation to which each client was last connected.
    attached: BTreeMap<u32, (usize, u64)>,
    pub(crate) invoked: u64,
    pub(crate) completed: u64,
    pub(crate) cells: Cells,
    pub(crate) next_stream: u64,
    probes: u64,
    relief_planned: bool,
}

impl Sessions {
    /// Continues the history of a lost cluster. Whether its requests have taken effect is unknown.
    pub(crate) fn continue_from(
        &mut self,
        proposed: BTreeMap<RequestId, OpId>,
        calls: Vec<Record>,
        ops: u64,
    ) {
        (self.proposed, self.history, self.probes) = (proposed, calls, ops);
    }
}

impl World {
    /// Runs a client until it waits again.
    pub(crate) fn poll(&mut self, client: usize) {
        let Some(mut task) = self.clients[client].task.take() else { return };
        let mut context = Context::from_waker(Waker::noop());
        if task.as_mut().poll(&mut context).is_pending() {
            self.clients[client].task = Some(task);
        }
        let mailbox = std::rc::Rc::clone(&self.clients[client].port.mailbox);
        let claims = std::mem::take(&mut mailbox.borrow_mut().claims);
        for claim in claims {
            self.check_claim(claim);
        }
        let at_ns = self.now;
        let signals: Vec<Signal> = mailbox.borrow_mut().signals.drain(..).collect();
        for signal in signals {
            self.trace.record_step(|| ScriptStep { at_ns, client, action: None, signal: Some(signal) });
            self.on_signal(signal);
        }
        let action = mailbox.borrow_mut().action.take();
        if let Some(action) = action {
            self.on_action(client, action);
        }
    }

    pub(crate) fn resume_client(&mut self, client: usize, result: ActionResult) {
        self.clients[client].port.mailbox.borrow_mut().result = Some(result);
        self.clients[client].timer += 1;
        self.poll(client);
    }

    fn plan_timer(&mut self, client: usize, delay: Nanos) {
        let number = self.clients[client].timer;
        self.after(delay, Event::Timer { client, number });
    }

    /// Draws the latency between a client and a member.
    pub(crate) fn client_latency(&mut self) -> Nanos {
        self.rng.long_tail(100_000, 4 * MILLISECOND)
    }

    fn on_action(&mut self, client: usize, action: Action) {
        let at_ns = self.now;
        if !matches!(action, Action::Sleep(_) | Action::Until(_) | Action::Delivery { .. }) {
            self.trace.record_step(|| ScriptStep {
                at_ns,
                client,
                action: Some(action.clone()),
                signal: None,
            });
        }
        match action {
            Action::Sleep(time) => self.plan_timer(client, time.max(1)),
            Action::Until(at) => self.plan_timer(client, at.saturating_sub(self.now)),
            Action::Call { member, op, request } => {
                let name = client as u32;
                self.invoke(Some(client), name, member, op, request);
            }
            Action::Watch { member, op, request } => self.open_watch(client, member, op, request),
            Action::V2 { member, op, call } => self.invoke_v2(client, member, op, call),
            Action::Delivery { watch, max_wait } => {
                let ready =
                    self.sessions.watches.get_mut(&watch).and_then(|stream| stream.deliveries.pop_front());
                match ready {
                    Some(delivery) => self.resume_client(client, ActionResult::Delivery(Some(delivery))),
                    None => self.plan_timer(client, max_wait),
                }
            }
        }
    }

    pub(crate) fn on_timer(&mut self, client: usize, number: u64) {
        if self.clients[client].timer == number {
            let waits_for_delivery = self
                .sessions
                .watches
                .values()
                .any(|stream| stream.client == client && stream.created && !stream.ended);
            let answer = if waits_for_delivery { ActionResult::Delivery(None) } else { ActionResult::Slept };
            self.resume_client(client, answer);
        }
    }

    pub(crate) fn record_call(&mut self, client: u32, member: usize, op: OpId, request: Request) {
        let (at, process) = (self.now, (member, self.members[member].incarnation));
        if self.sessions.attached.insert(client, process) != Some(process) {
            self.sessions.history.push(Record::Attached { client, at, member: member as u64 });
        }
        self.sessions.history.push(Record::Invoke { op, client, at, request });
    }

    pub(crate) fn record_return(&mut self, op: OpId, outcome: &Outcome) {
        self.trace.record(|recording| recording.add_return(self.now, op, outcome));
        self.sessions.history.push(Record::Return { op, at: self.now, outcome: outcome.clone() });
    }

    fn invoke(&mut self, client: Option<usize>, name: u32, member: usize, op: OpId, request: Request) {
        self.trace.record(|recording| recording.add_call(self.now, member, op, &request));
        self.record_call(name, member, op, request.clone());
        self.sessions.invoked += 1;
        let incarnation = self.members[member].incarnation;
        // The simulator's own requests have no deadline: they test whether a member serves at all.
        let has_deadline = client.is_some() && self.rng.permille(self.parameters.deadline_permille);
        let deadline = has_deadline.then(|| self.rng.long_tail(5 * MILLISECOND, 3 * SECOND));
        let leaves = client.is_some() && self.rng.permille(self.parameters.cancel_permille);
        let max_wait =
            if leaves { self.rng.long_tail(MILLISECOND, 2 * SECOND) } else { self.parameters.max_wait };
        let (request, invoked) = (Some(request), self.now);
        let operation = Operation { client, member, incarnation, request, invoked, deadline, local_id: None };
        self.sessions.ops.insert(op, operation);
        let latency = self.client_latency();
        self.after(latency, Event::Request { op });
        self.after(max_wait, Event::GiveUp { op, leaves });
    }

    /// The next operation id for one of the simulator's own clients.
    pub(crate) fn next_world_op(&mut self, client: u32) -> OpId {
        self.sessions.probes += 1;
        u64::from(client) * 1_000_000 + self.sessions.probes
    }

    /// A put by the simulator itself. The history contains it like any other.
    pub(crate) fn probe(&mut self, member: usize) -> OpId {
        self.put_as_world(member, b"probe".to_vec())
    }

    pub(crate) fn put_as_world(&mut self, member: usize, key: Vec<u8>) -> OpId {
        let name = PROBES + member as u32;
        let op = self.next_world_op(name);
        let put =
            quorate_checker::history::Put { key, value: op.to_string().into_bytes(), ..Default::default() };
        self.invoke(None, name, member, op, Request::Put(put));
        op
    }

    /// A linearizable read by the simulator itself.
    pub(crate) fn read_as_world(&mut self, member: usize) {
        let name = PROBES + member as u32;
        let op = self.next_world_op(name);
        let range = quorate_checker::history::Range { keys: Keys::one(*b"probe"), ..Default::default() };
        self.invoke(None, name, member, op, Request::Range(range));
    }

    pub(crate) fn on_request(&mut self, op: OpId) {
        let Some(operation) = self.sessions.ops.get_mut(&op) else { return };
        let (member, incarnation, deadline) = (operation.member, operation.incarnation, operation.deadline);
        let request = operation.request.take().expect("a request arrives once");
        let caller = self.caller(member, op, &request);
        let compacts = self.count_cells(member, op, &request);
        let host = &mut self.members[member];
        let alive = incarnation == host.incarnation;
        // A new member serves no clients before it has applied the founding configuration.
        let founders = self.schedule.members as u64;
        let Some(process) =
            host.process.as_mut().filter(|process| alive && process.view.applied().index.0 >= founders)
        else {
            return self.reply(op, Outcome::Refused(Refused::Other("connection refused".into())));
        };
        let (body, route) = match convert::route(&request) {
            Route::Range(range) if range.serializable => {
                let answer =
                    may_read(&process.view, caller, &range.range).and_then(|()| process.view.range(&range));
                return self.reply_read(member, op, answer.map(|reply| convert::range_response(&reply)));
            }
            Route::Propose(command) => {
                if let Err(error) =
                    validate(&command, TXN_OPS_MAX).and_then(|()| process.view.check_cost(&command))
                {
                    return self.reply(op, Outcome::Refused(convert::refused(&error)));
                }
                // Half of the requests are checked only when they are applied.
                if op.is_multiple_of(2)
                    && let Err(error) = process.view.check_may(caller, &command)
                {
                    return self.reply(op, Outcome::Refused(convert::refused(&error)));
                }
                (Body::Propose(prepare(caller, &command)), None)
            }
            Route::Lease(call) => (Body::Lease(call), None),
            read => (Body::Read, Some(read)),
        };
        let call = if let Body::Lease(call) = body { Some((call, self.now)) } else { None };
        let local_id = process.open_ticket(Some(op), route, self.checks.committed());
        let pending = process.pending.get_mut(&local_id).expect("just opened");
        (pending.call, pending.compacts) = (call, compacts);
        self.sessions.ops.get_mut(&op).expect("just seen").local_id = Some(local_id);
        let now = host.clock.now(self.now).monotonic;
        let deadline = deadline.map(|after| now + std::time::Duration::from_nanos(after));
        let request = MemberRequest { local_id, deadline, require_leader: op.is_multiple_of(16), body };
        self.send_to_log_half(member, LogInput::Client(request));
        if let Some((call, _)) = call {
            self.on_lease_call(call);
        }
    }

    /// Records the options of a request. Returns its revision if it is a physical compaction.
    fn count_cells(&mut self, member: usize, op: OpId, request: &Request) -> Option<Revision> {
        let host = Some(&self.members[member]).filter(|host| host.process.is_some())?;
        let Request::Compact { revision } = *request else {
            self.sessions.cells.on_request(request, host, false);
            return None;
        };
        // With tiny slices, a physical compaction takes longer than a healed cluster may let a client wait.
        let physical = self.phase == Phase::Chaos && !op.is_multiple_of(3);
        self.sessions.cells.on_compaction(revision, physical, host);
        physical.then_some(Revision(revision))
    }

    /// Sends a request of the simulator itself and ignores the response.
    pub(crate) fn send_internal_request(&mut self, member: usize, body: Body) {
        self.submit(member, None, None, body);
    }

    /// Every request gets exactly one response.
    pub(crate) fn on_answer(
        &mut self,
        member: usize,
        local_id: LocalRequestId,
        answer: Result<MemberReply, RequestError>,
    ) {
        let process = self.members.process_mut(member);
        let Some(pending) = process.pending.remove(&local_id) else {
            return self.checks.report(Checker::Health, || {
                format!("member {member} answers {local_id}, which is unknown or already answered")
            });
        };
        if let Err(RequestError::TooManyRequests(_)) = answer
            && self.parameters.tiny
        {
            self.fault_counters.mattered(FaultClass::Tiny);
        }
        if pending.exceeds_quota && answer.is_ok() {
            return self.checks.report(Checker::Quota, || {
                format!("member {member} accepted {local_id}, which exceeds the quota of its state store")
            });
        }
        if let Some((call, called)) = pending.call {
            self.on_lease_answer(call, called, &answer);
        }
        let Some(op) = pending.op.filter(|_| !pending.cancelled) else { return };
        if crate::clients::v2::is_op(op) {
            return self.on_v2_answer(member, op, pending, answer);
        }
        if crate::faults::operator::is_op(op) {
            return self.on_reconfigured(op, answer);
        }
        if crate::checks::maintenance::is_op(op) {
            return self.on_maintenance_answer(answer);
        }
        if crate::member::joining::is_op(op) {
            return self.on_roster_read(op, answer);
        }
        let answer = match answer {
            Ok(MemberReply::Applied(reply)) => match self.complete(member, reply) {
                Ok(reply) => Ok(MemberReply::Applied(reply)),
                // The client discards an incomplete response.
                Err(_) => return self.reply(op, Outcome::Unknown),
            },
            other => other,
        };
        let outcome = match answer {
            Ok(MemberReply::Applied(reply)) => match convert::response(&reply) {
                Some(response) => Outcome::Ok { response, rank: pending.rank.map(|rank| rank.0) },
                None => {
                    return self
                        .checks
                        .report(Checker::Health, || format!("{local_id} got the response {reply:?}"));
                }
            },
            Ok(MemberReply::Ready) => return self.serve(member, op, pending),
            Ok(MemberReply::Lease(time)) => {
                let seconds = time.map(|time| (time.ttl_s, time.remaining_s));
                Outcome::Ok { response: Response::LeaseTime { seconds }, rank: None }
            }
            Ok(MemberReply::Transferred) => unreachable!("only the simulator itself transfers leadership"),
            Err(RequestError::OutcomeUnknown { .. }) => Outcome::Unknown,
            Err(error) => Outcome::Refused(convert::refused(&error)),
        };
        match pending.compacts.filter(|_| matches!(outcome, Outcome::Ok { .. })) {
            Some(revision) => {
                let process = self.members.process_mut(member);
                process.compacting.push(Compacting { op, revision, outcome });
            }
            None => self.reply(op, outcome),
        }
    }

    /// Serves a confirmed read from the newest published view.
    fn serve(&mut self, member: usize, op: OpId, pending: PendingRequest) {
        let caller = self.caller_of(op);
        let view = &self.members.process(member).view;
        self.checks.on_read_answered(member, op, pending.committed, view.applied().index);
        let answer = match pending.route {
            Some(Route::Range(range)) if op.is_multiple_of(3) => {
                return self.begin_chunks(member, op, range);
            }
            Some(Route::Range(range)) => {
                let answer = may_read(view, caller, &range.range).and_then(|()| view.range(&range));
                answer.map(|reply| convert::range_response(&reply))
            }
            Some(Route::ReadTxn(txn)) => {
                let answer = view.check_may_read(caller, &txn).and_then(|()| view.read_txn(&txn));
                answer.map(|reply| convert::op_response(&OpReply::Txn(reply)))
            }
            Some(Route::Propose(_) | Route::Lease(_) | Route::V2Get { .. }) | None => {
                unreachable!("not a read of this kind")
            }
        };
        self.reply_read(member, op, answer);
    }

    fn reply_read(&mut self, member: usize, op: OpId, answer: Result<Response, RequestError>) {
        if let Ok(response) = &answer {
            self.check_response(member, op, response);
        }
        self.reply(op, outcome_of(answer));
    }

    /// The quota has rejected a write: an operator makes room after a while.
    pub(crate) fn on_quota_exceeded(&mut self) {
        self.fault_counters.mattered(FaultClass::Quota);
        if !std::mem::replace(&mut self.sessions.relief_planned, true) {
            let delay = self.rng.long_tail(200 * MILLISECOND, 3 * SECOND);
            self.after(delay, Event::Relief);
        }
    }

    /// The operator compacts, and disarms the alarms after the compaction had time to run.
    pub(crate) fn on_relief(&mut self) {
        self.sessions.relief_planned = false;
        let Some(member) = self.members.alive().next() else { return self.on_quota_exceeded() };
        let revision =
            self.clients.iter().map(|client| client.port.mailbox.borrow().revision).max().unwrap_or_default();
        let name = PROBES + member as u32;
        let op = self.next_world_op(name);
        self.invoke(None, name, member, op, Request::Compact { revision });
        self.after(SECOND, Event::Disarm);
    }

    pub(crate) fn on_disarm(&mut self) {
        // The members are being compared, so nothing may change any more.
        if self.phase >= Phase::Stopping {
            return;
        }
        let alarmed: Vec<_> = self.members.iter().map(|host| host.id).collect();
        let Some(member) = self.members.alive().next() else { return self.on_quota_exceeded() };
        for id in alarmed {
            let alarm = Alarm { member: id, kind: AlarmKind::NoSpace };
            let command = Command::Alarm(AlarmChange { alarm, active: false });
            let prepared = prepare(Caller::Anonymous, &command);
            self.send_internal_request(member, Body::Propose(prepared));
        }
        let view = self.members[member].process.as_ref().map(|process| process.view.alarms().len());
        if view.is_some_and(|alarms| alarms > 0) {
            // The request may be lost, so check again later.
            self.on_quota_exceeded();
        }
    }

    pub(crate) fn reply(&mut self, op: OpId, outcome: Outcome) {
        let latency = self.client_latency();
        self.after(latency, Event::Reply { op, outcome: Box::new(outcome) });
    }

    pub(crate) fn on_reply(&mut self, op: OpId, outcome: Outcome) {
        let Some(operation) = self.sessions.ops.remove(&op) else { return };
        self.record_return(op, &outcome);
        match &outcome {
            Outcome::Ok { response, .. } => {
                self.sessions.completed += 1;
                if matches!(response, Response::Put { .. }) {
                    self.recovery.on_write(operation.invoked, self.now);
                }
            }
            Outcome::Refused(Refused::Compacted) if self.now < self.compaction_until => {
                self.fault_counters.mattered(FaultClass::Compaction)
            }
            Outcome::Refused(_) | Outcome::Unknown => {}
        }
        match operation.client {
            Some(client) => self.resume_client(client, ActionResult::Outcome(outcome)),
            None => self.on_probed(op, &outcome),
        }
    }

    pub(crate) fn on_give_up(&mut self, op: OpId, leaves: bool) {
        let Some(operation) = self.sessions.ops.get(&op) else { return };
        let (member, incarnation, local_id, invoked) =
            (operation.member, operation.incarnation, operation.local_id, operation.invoked);
        self.cancel(member, incarnation, local_id);
        if !leaves {
            self.check_silence(op, member, invoked);
        }
        self.on_reply(op, Outcome::Unknown);
    }

    /// The client no longer waits for the response to this request.
    pub(crate) fn cancel(&mut self, member: usize, incarnation: u64, local_id: Option<LocalRequestId>) {
        if let Some(local_id) = local_id
            && self.members[member].incarnation == incarnation
            && let Some(pending) =
                self.members[member].process.as_mut().and_then(|process| process.pending.get_mut(&local_id))
        {
            pending.cancelled = true;
            self.send_to_log_half(member, LogInput::Cancel(local_id));
        }
    }

    /// A request without a response is a violation if it was sent after all faults were healed.
    pub(crate) fn check_silence(&mut self, op: OpId, member: usize, invoked: Nanos) {
        if self.members.is_member(member)
            && !self.recovery.is_returning(member)
            && self.recovery.alive_since.is_some_and(|alive_since| invoked >= alive_since)
        {
            self.checks.report(Checker::Liveness, || {
                format!(
                    "operation {op}, sent to member {member} at {:.3} s, was not answered, although all \
                     faults are healed",
                    invoked as f64 / 1e9
                )
            });
        }
    }

    /// The process has ended, and the connections of its clients with it.
    pub(crate) fn break_connections(&mut self, process: &Process) {
        for (call, called) in process.pending.values().filter_map(|pending| pending.call) {
            self.on_lease_call_lost(call, called);
        }
        let ops: Vec<OpId> = process
            .pending
            .values()
            .filter(|pending| !pending.cancelled)
            .filter_map(|pending| pending.op)
            .chain(process.compacting.iter().map(|compacting| compacting.op))
            .collect();
        for op in ops {
            if crate::clients::v2::is_op(op) {
                self.reply_v2(op, crate::clients::v2::Outcome::Unknown);
            } else if crate::faults::operator::is_op(op) {
                self.on_reconfigured(op, Err(RequestError::outcome_unknown()));
            } else if crate::checks::maintenance::is_op(op) {
                self.on_maintenance_answer(Err(RequestError::Stopped));
            } else {
                self.reply(op, Outcome::Unknown);
            }
        }
        for (op, chunked) in &process.chunked {
            self.continue_elsewhere(*op, chunked);
        }
        for waiting in &process.v2_waiting {
            self.reply_v2(waiting.op, crate::clients::v2::Outcome::Unknown);
        }
        let watches: Vec<OpId> = process.watches.values().copied().collect();
        for op in watches {
            self.after(5 * MILLISECOND, Event::WatchBroken { op });
        }
    }
}

/// Checks the read permission, as every read does first.
pub(crate) fn may_read(
    view: &View<MemoryStore>,
    caller: Caller,
    range: &KeyRange,
) -> Result<(), RequestError> {
    Ok(view.auth().check_read(caller, range)?)
}

fn outcome_of(answer: Result<Response, RequestError>) -> Outcome {
    match answer {
        Ok(response) => Outcome::Ok { response, rank: None },
        Err(error) => Outcome::Refused(convert::refused(&error)),
    }
}
