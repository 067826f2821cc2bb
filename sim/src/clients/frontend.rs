//! Runs the clients, and passes their requests to the handlers of a member.

use crate::checks::auth::AuthChecks;
use crate::checks::leases::LeaseChecks;
use crate::checks::locks::LockChecks;
use crate::clients::calls::{CallOptions, call};
use crate::clients::effect::{Effect, emit};
use crate::clients::script::ScriptStep;
use crate::clients::sessions::{Operation, PROBES, Sessions};
use crate::clients::v2;
use crate::clients::worker::Worker;
use crate::clients::workload::{Action, ActionResult, Port, Signal};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase};
use crate::engine::nodes::post;
use crate::engine::world::World;
use crate::faults::schedule::FaultClass;
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_checker::history::{OpId, Outcome, Refused, Request};
use quorate_core::command::{Alarm, AlarmChange, AlarmKind, Command, prepare};
use quorate_core::kv::auth::Caller;
use quorate_core::member::Body;
use std::rc::Rc;
use tokio::sync::Notify;

/// The longest pause of a client between two slices of a response.
const SLICE_PAUSE_MAX: Nanos = 40 * MILLISECOND;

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
    has_result: Rc<Notify>,
    timer: u64,
    has_watched: bool,
}

impl Client {
    /// Runs the workload on a node of its own.
    pub fn start(
        world: &World,
        client: usize,
        port: Port,
        mut workload: LocalBoxFuture<'static, ()>,
    ) -> Self {
        let has_result = Rc::new(Notify::new());
        let resumed = Rc::clone(&has_result);
        world.nodes.spawn_client(async move {
            while (&mut workload).now_or_never().is_none() {
                post(Event::Mail { client });
                resumed.notified().await;
            }
            post(Event::Mail { client });
        });
        Self { port, has_result, timer: 0, has_watched: false }
    }
}

impl Frontend<'_> {
    /// A client waits again, or has ended.
    pub fn on_mail(&mut self, client: usize) {
        let mailbox = Rc::clone(&self.clients[client].port.mailbox);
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
        self.clients[client].has_result.notify_one();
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
            Action::Watch { member, op, request } => {
                self.clients[client].has_watched = true;
                self.open_watch(client, member, op, request);
            }
            Action::V2 { member, op, call } => self.invoke_v2(client, member, op, call),
            Action::Lock { member, op, call } => self.invoke_lock(client, member, op, call),
            Action::Delivery { max_wait, .. } => self.plan_timer(client, max_wait),
        }
    }

    pub fn on_timer(&mut self, client: usize, number: u64) {
        if self.clients[client].timer == number {
            let mut watches = self.sessions.watches.values().rev();
            let waits_for_delivery = self.clients[client].has_watched
                && watches.any(|stream| stream.client == client && stream.created && !stream.ended);
            let answer = if waits_for_delivery { ActionResult::Delivery(None) } else { ActionResult::Slept };
            self.resume_client(client, answer);
        }
    }

    pub fn on_request(&mut self, op: OpId) {
        let Some(&Operation { member, incarnation, deadline, .. }) = self.sessions.ops.get(&op) else {
            return;
        };
        if !self.serves(member, incarnation) {
            return self.world.reply(op, Outcome::Refused(Refused::Other("connection refused".into())));
        }
        let operation = self.sessions.ops.get_mut(&op).expect("just seen");
        let request = operation.request.take().expect("a request arrives once");
        let applied = self.world.members.process(member).view.applied().index;
        operation.read_at = request.is_serializable().then_some(applied);
        let token = self.auth.token(&mut self.world.view(), member, op, Some(&request));
        let options = CallOptions {
            streams_range: op.is_multiple_of(3),
            // With tiny slices, this takes longer than a healed cluster may let a client wait.
            compacts_physically: self.world.phase == Phase::Chaos && !op.is_multiple_of(3),
            pause: self.world.rng.long_tail(MILLISECOND, SLICE_PAUSE_MAX),
        };
        let channel = self.worker(member).connect(op, token, deadline);
        self.begin_call(member, op, call(channel, request, options).map(Effect::Reply));
    }

    /// A new member serves no clients before it has applied the founding configuration.
    pub fn serves(&self, member: usize, incarnation: u64) -> bool {
        let (host, founders) = (&self.world.members[member], self.world.schedule.members as u64);
        let process = host.process.as_ref().filter(|_| host.incarnation == incarnation);
        process.is_some_and(|process| process.view.applied().index.0 >= founders)
    }

    pub fn worker(&mut self, member: usize) -> &mut Worker {
        &mut self.world.members.process_mut(member).worker
    }

    /// `call` returns its last effect.
    pub fn begin_call(&mut self, member: usize, op: OpId, call: impl Future<Output = Effect> + 'static) {
        self.worker(member).begin_call(op, call.map(emit).boxed_local());
        self.run_handlers(member);
    }

    /// The member notices that the client of a call has left.
    pub fn on_leave(&mut self, member: usize, op: OpId) {
        if let Some(process) = &mut self.world.members[member].process {
            process.worker.drop_call(op);
            self.run_handlers(member);
        }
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
}
