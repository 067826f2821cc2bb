//! Runs the clients, and serves their requests as the API handlers of a member do.

use crate::checks::auth::AuthChecks;
use crate::checks::leases::LeaseChecks;
use crate::checks::locks::LockChecks;
use crate::clients::convert::{self, Route};
use crate::clients::script::ScriptStep;
use crate::clients::sessions::{PROBES, Sessions};
use crate::clients::v2;
use crate::clients::workload::{Action, ActionResult, Port, Signal};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase};
use crate::engine::world::World;
use crate::faults::schedule::FaultClass;
use crate::member::host::PendingRequest;
use quorate_checker::history::{OpId, Outcome, Refused, Request, Response};
use quorate_core::command::{
    Alarm, AlarmChange, AlarmKind, Command, OpReply, RequestError, prepare, validate,
};
use quorate_core::kv::auth::Caller;
use quorate_core::machine::View;
use quorate_core::member::{Body, LocalRequestId, LogInput, Request as MemberRequest};
use quorate_core::types::{KeyRange, Revision};
use quorate_testkit::MemoryStore;
use std::task::{Context, Waker};
use std::{future::Future, pin::Pin};

/// The maximum number of operations in a txn: etcd's default.
const TXN_OPS_MAX: usize = 128;

/// The world, its clients, and the checks of their responses.
pub(crate) struct Frontend<'a> {
    pub world: &'a mut World,
    pub clients: &'a mut [Client],
    pub sessions: &'a mut Sessions,
    pub v2: &'a mut v2::Sessions,
    pub auth: &'a mut AuthChecks,
    pub leases: &'a mut LeaseChecks,
    pub locks: &'a mut LockChecks,
}

pub(crate) struct Client {
    pub(crate) port: Port,
    pub(crate) task: Option<Pin<Box<dyn Future<Output = ()>>>>,
    pub(crate) timer: u64,
}

/// Checks the read permission, as every read does first.
pub fn may_read(view: &View<MemoryStore>, caller: Caller, range: &KeyRange) -> Result<(), RequestError> {
    Ok(view.auth().check_read(caller, range)?)
}

fn outcome_of(answer: Result<Response, RequestError>) -> Outcome {
    match answer {
        Ok(response) => Outcome::Ok { response, rank: None },
        Err(error) => Outcome::Refused(convert::refused(&error)),
    }
}

impl Frontend<'_> {
    /// Runs a client until it waits again.
    pub fn poll(&mut self, client: usize) {
        let Some(mut task) = self.clients[client].task.take() else { return };
        let mut context = Context::from_waker(Waker::noop());
        if task.as_mut().poll(&mut context).is_pending() {
            self.clients[client].task = Some(task);
        }
        let mailbox = std::rc::Rc::clone(&self.clients[client].port.mailbox);
        let claims = std::mem::take(&mut mailbox.borrow_mut().claims);
        for claim in claims {
            self.locks.on_claim(&mut self.world.view(), claim);
        }
        let at_ns = self.world.now;
        let signals: Vec<Signal> = mailbox.borrow_mut().signals.drain(..).collect();
        for signal in signals {
            self.world.trace.record_step(|| ScriptStep { at_ns, client, action: None, signal: Some(signal) });
            self.on_signal(signal);
        }
        let action = mailbox.borrow_mut().action.take();
        if let Some(action) = action {
            self.on_action(client, action);
        }
    }

    pub fn resume_client(&mut self, client: usize, result: ActionResult) {
        self.clients[client].port.mailbox.borrow_mut().result = Some(result);
        self.clients[client].timer += 1;
        self.poll(client);
    }

    fn plan_timer(&mut self, client: usize, delay: Nanos) {
        let number = self.clients[client].timer;
        self.world.after(delay, Event::Timer { client, number });
    }

    fn on_action(&mut self, client: usize, action: Action) {
        let at_ns = self.world.now;
        if !matches!(action, Action::Sleep(_) | Action::Until(_) | Action::Delivery { .. }) {
            let step = || ScriptStep { at_ns, client, action: Some(action.clone()), signal: None };
            self.world.trace.record_step(step);
        }
        match action {
            Action::Sleep(time) => self.plan_timer(client, time.max(1)),
            Action::Until(at) => self.plan_timer(client, at.saturating_sub(self.world.now)),
            Action::Call { member, op, request } => {
                self.sessions.invoke(self.world, Some(client), member, op, request);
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

    pub fn on_timer(&mut self, client: usize, number: u64) {
        if self.clients[client].timer == number {
            let mut watches = self.sessions.watches.values();
            let waits_for_delivery =
                watches.any(|stream| stream.client == client && stream.created && !stream.ended);
            let answer = if waits_for_delivery { ActionResult::Delivery(None) } else { ActionResult::Slept };
            self.resume_client(client, answer);
        }
    }

    pub fn on_request(&mut self, op: OpId) {
        let Some(operation) = self.sessions.ops.get_mut(&op) else { return };
        let (member, incarnation, deadline) = (operation.member, operation.incarnation, operation.deadline);
        let request = operation.request.take().expect("a request arrives once");
        let caller = self.auth.caller(&mut self.world.view(), &mut self.sessions.cells, member, op, &request);
        let compacts = self.count_cells(member, op, &request);
        let host = &mut self.world.members[member];
        let alive = incarnation == host.incarnation;
        // A new member serves no clients before it has applied the founding configuration.
        let founders = self.world.schedule.members as u64;
        let Some(process) =
            host.process.as_mut().filter(|process| alive && process.view.applied().index.0 >= founders)
        else {
            return self.world.reply(op, Outcome::Refused(Refused::Other("connection refused".into())));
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
                    return self.world.reply(op, Outcome::Refused(convert::refused(&error)));
                }
                // Half of the requests are checked only when they are applied.
                if op.is_multiple_of(2)
                    && let Err(error) = process.view.check_may(caller, &command)
                {
                    return self.world.reply(op, Outcome::Refused(convert::refused(&error)));
                }
                (Body::Propose(prepare(caller, &command)), None)
            }
            Route::Lease(call) => (Body::Lease(call), None),
            read => (Body::Read, Some(read)),
        };
        let call = if let Body::Lease(call) = body { Some((call, self.world.now)) } else { None };
        let local_id = process.open_ticket(Some(op), route, self.world.checks.committed());
        let pending = process.pending.get_mut(&local_id).expect("just opened");
        (pending.call, pending.compacts) = (call, compacts);
        self.sessions.ops.get_mut(&op).expect("just seen").local_id = Some(local_id);
        let now = host.clock.now(self.world.now).monotonic;
        let deadline = deadline.map(|after| now + std::time::Duration::from_nanos(after));
        let request = MemberRequest { local_id, deadline, require_leader: op.is_multiple_of(16), body };
        self.world.send_to_log_half(member, LogInput::Client(request));
        if let Some((call, _)) = call {
            self.leases.on_call(self.world.now, call);
        }
    }

    /// Records the options of a request. Returns its revision if it is a physical compaction.
    fn count_cells(&mut self, member: usize, op: OpId, request: &Request) -> Option<Revision> {
        let host = Some(&self.world.members[member]).filter(|host| host.process.is_some())?;
        let Request::Compact { revision } = *request else {
            self.sessions.cells.on_request(request, host, false);
            return None;
        };
        // With tiny slices, a physical compaction takes longer than a healed cluster may let a client wait.
        let physical = self.world.phase == Phase::Chaos && !op.is_multiple_of(3);
        self.sessions.cells.on_compaction(revision, physical, host);
        physical.then_some(Revision(revision))
    }

    /// Serves a confirmed read from the newest published view.
    pub fn serve(&mut self, member: usize, op: OpId, pending: PendingRequest) {
        let caller = self.auth.caller_of(op);
        let view = &self.world.members.process(member).view;
        self.world.checks.on_read_answered(member, op, pending.committed, view.applied().index);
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
            self.auth.check_response(&mut self.world.view(), member, op, response);
        }
        self.world.reply(op, outcome_of(answer));
    }

    /// The quota has rejected a write: an operator makes room after a while.
    pub fn on_quota_exceeded(&mut self) {
        self.world.fault_counters.mattered(FaultClass::Quota);
        if !std::mem::replace(&mut self.sessions.relief_planned, true) {
            let delay = self.world.rng.long_tail(200 * MILLISECOND, 3 * SECOND);
            self.world.after(delay, Event::Relief);
        }
    }

    /// The operator compacts, and disarms the alarms after the compaction had time to run.
    pub fn on_relief(&mut self) {
        self.sessions.relief_planned = false;
        let Some(member) = self.world.members.alive().next() else { return self.on_quota_exceeded() };
        let revision =
            self.clients.iter().map(|client| client.port.mailbox.borrow().revision).max().unwrap_or_default();
        let op = self.sessions.next_world_op(PROBES + member as u32);
        self.sessions.invoke(self.world, None, member, op, Request::Compact { revision });
        self.world.after(SECOND, Event::Disarm);
    }

    pub fn on_disarm(&mut self) {
        // The members are being compared, so nothing may change any more.
        if self.world.phase >= Phase::Stopping {
            return;
        }
        let alarmed: Vec<_> = self.world.members.iter().map(|host| host.id).collect();
        let Some(member) = self.world.members.alive().next() else { return self.on_quota_exceeded() };
        for id in alarmed {
            let alarm = Alarm { member: id, kind: AlarmKind::NoSpace };
            let command = Command::Alarm(AlarmChange { alarm, active: false });
            let prepared = prepare(Caller::Anonymous, &command);
            self.world.send_internal_request(member, Body::Propose(prepared));
        }
        let view = self.world.members[member].process.as_ref().map(|process| process.view.alarms().len());
        if view.is_some_and(|alarms| alarms > 0) {
            // The request may be lost, so check again later.
            self.on_quota_exceeded();
        }
    }

    /// The client no longer waits for the response to this request.
    pub fn cancel(&mut self, member: usize, incarnation: u64, local_id: Option<LocalRequestId>) {
        let world = &mut *self.world;
        if let Some(local_id) = local_id
            && world.members[member].incarnation == incarnation
            && let Some(pending) =
                world.members[member].process.as_mut().and_then(|process| process.pending.get_mut(&local_id))
        {
            pending.cancelled = true;
            world.send_to_log_half(member, LogInput::Cancel(local_id));
        }
    }
}
