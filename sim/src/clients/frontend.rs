//! Runs the clients, and passes their requests to the handlers of a member.

use crate::clients::accounts::Accounts;
use crate::clients::calls::{CallOptions, call};
use crate::clients::effect::{Effect, emit};
use crate::clients::event::ClientEvent;
use crate::clients::logins::Identity;
use crate::clients::misuse::Misuse;
use crate::clients::operators::{Order, OrderError};
use crate::clients::script::{ScriptStep, replay};
use crate::clients::sessions::{Operation, PROBES, Sessions};
use crate::clients::timer::ClientTimer;
use crate::clients::worker::Worker;
use crate::clients::workload::{Action, ActionResult, CLIENTS, Port, Signal, WATCHERS, observe, operate};
use crate::clients::{leases, sessions, v2};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::nodes::post;
use crate::engine::randomness::{Purpose, Rng};
use crate::member::event::Event;
use crate::member::world::World;
use crate::setting::outline::Outline;
use crate::setting::phase::Phase;
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_checker::history::{OpId, Outcome, Refused, Request};
use quorate_core::member::{LogEffect, MemberEvent};
use quorate_core::watch::HubInput;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Notify;

/// The longest pause of a client between two slices of a response.
const SLICE_PAUSE_MAX: Nanos = 40 * MILLISECOND;

/// How many of a thousand calls follow an invalid one.
const MISUSE_PERMILLE: u64 = 15;

/// All clients, and the workers that serve them.
pub(crate) struct Clients {
    pub all: Vec<Client>,
    pub sessions: Sessions,
    pub v2: v2::Sessions,
    /// The events that the run has not read yet.
    pub events: VecDeque<ClientEvent>,
    accounts: Accounts,
    /// The worker of each running member.
    workers: BTreeMap<usize, Worker>,
}

impl Clients {
    /// With a `script`, clients execute its steps and nothing else.
    pub fn start(world: &World, script: Option<&[ScriptStep]>) -> Self {
        let Outline { seed, mix, .. } = world.outline;
        let seen = Rc::default();
        let start = |client: u32| {
            let port = Port::new(client, Rc::clone(&world.slots_for_clients));
            let rng = Rng::new(seed, Purpose::Client, u64::from(client));
            let workload = if let Some(script) = script {
                let steps = script.iter().filter(|step| step.client == client as usize);
                replay(port.clone(), steps.cloned().collect()).boxed_local()
            } else if client < CLIENTS {
                let lock_rng = Rng::new(seed, Purpose::Turns, u64::from(client));
                operate(port.clone(), Rc::clone(&seen), rng, lock_rng, world.parameters.workload)
                    .boxed_local()
            } else if client < CLIENTS + WATCHERS {
                observe(port.clone(), Rc::clone(&seen), rng, mix).boxed_local()
            } else {
                v2::operate_v2(port.clone(), rng, mix).boxed_local()
            };
            port.mailbox.borrow_mut().ends_watches = true;
            Client::start(world, client as usize, port, workload)
        };
        Self {
            all: (0..CLIENTS + WATCHERS + v2::V2_CLIENTS).map(start).collect(),
            sessions: Sessions::default(),
            v2: v2::Sessions::default(),
            events: VecDeque::new(),
            accounts: Accounts::new(seed),
            workers: BTreeMap::new(),
        }
    }

    pub fn at<'a>(&'a mut self, world: &'a mut World) -> Frontend<'a> {
        let Self { all: clients, sessions, v2, events, accounts, workers } = self;
        Frontend { world, clients, sessions, v2, events, accounts, workers }
    }
}

/// The clients at work in a world. Each API has a file of its own in this folder.
pub(crate) struct Frontend<'a> {
    pub(super) world: &'a mut World,
    pub(super) clients: &'a mut [Client],
    pub(super) sessions: &'a mut Sessions,
    pub(super) v2: &'a mut v2::Sessions,
    pub(super) events: &'a mut VecDeque<ClientEvent>,
    pub(super) accounts: &'a mut Accounts,
    pub(super) workers: &'a mut BTreeMap<usize, Worker>,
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
                post(ClientTimer::Mail { client });
                resumed.notified().await;
            }
            post(ClientTimer::Mail { client });
        });
        Self { port, has_result, timer: 0, has_watched: false }
    }
}

impl Frontend<'_> {
    pub fn begin(&mut self) {
        self.world.after(SECOND, ClientTimer::Monitor);
        if self.world.outline.mix.quotas {
            self.world.after(SECOND, ClientTimer::Ration);
        }
        if self.world.outline.authenticates {
            self.world.after(self.accounts.first_pause(), ClientTimer::Authorize);
        }
    }

    pub fn on_timer(&mut self, timer: ClientTimer) {
        match timer {
            ClientTimer::Mail { client } => self.on_mail(client),
            ClientTimer::Timer { client, number } => self.on_client_timer(client, number),
            ClientTimer::Request { op, .. } => self.on_request(op),
            ClientTimer::Reply { op, outcome } => self.on_reply(op, *outcome),
            ClientTimer::GiveUp { op, leaves } => self.on_give_up(op, leaves),
            ClientTimer::Leave { member, op } => self.on_leave(member, op),
            ClientTimer::Release { member, hold, .. } => {
                drop(hold);
                self.run_handlers(member);
            }
            ClientTimer::HubWake { member, .. } => self.on_hub_wake(member),
            ClientTimer::LockRequest { member, op } => self.on_lock_request(member, op),
            ClientTimer::LockReply { op, reply } => self.on_lock_reply(op, reply),
            ClientTimer::V2Request { op, .. } => self.on_v2_request(op),
            ClientTimer::V2Reply { op, outcome } => self.on_v2_reply(op, *outcome),
            ClientTimer::V2GiveUp { op, leaves } => self.on_v2_give_up(op, leaves),
            ClientTimer::WatchOpen { op, .. } => self.on_watch_open(op),
            ClientTimer::WatchResponse { op, response } => self.on_stream_response(op, &response),
            ClientTimer::WatchSignal { op, close, .. } => self.on_watch_signal(op, close),
            ClientTimer::WatchBroken { op } => self.on_stream_broken(op),
            ClientTimer::Order { member, op, order, identity } => self.on_order(member, op, order, identity),
            ClientTimer::Monitor => self.on_monitor(),
            ClientTimer::Ration => self.on_ration(),
            ClientTimer::Authorize => self.on_authorize(),
            ClientTimer::Relief => self.on_relief(),
            ClientTimer::Disarm => self.on_disarm(),
        }
    }

    pub fn on_event(&mut self, member: usize, event: &Event) {
        match *event {
            Event::Started { .. } => drop(self.workers.insert(member, Worker::new(self.world, member))),
            Event::Died { .. } => self.break_connections(member),
            Event::Published { .. } => {
                let view = Arc::clone(&self.world.members.process(member).view);
                self.step_hub(member, HubInput::Published(view));
            }
            Event::StateIdle => self.answer_compactions(member),
            Event::Answered { local_id, op: Some(op), answer } => {
                self.on_answer(member, local_id, op, answer)
            }
            // The maintenance exceeds the quota on purpose.
            Event::LogEffect(LogEffect::Event(MemberEvent::QuotaExceeded { .. }))
                if !self.world.is_maintained =>
            {
                self.on_quota_exceeded()
            }
            _ => {}
        }
    }

    fn break_connections(&mut self, member: usize) {
        let orders: Vec<OpId> =
            self.sessions.orders.iter().filter(|(_, at)| **at == member).map(|(op, _)| *op).collect();
        for op in orders {
            self.end_order(op, Err(OrderError::Unknown));
        }
        for op in self.workers.remove(&member).expect("it has run").calls() {
            self.sessions.break_call(self.world, op);
        }
    }

    /// A client waits again, or has ended.
    pub fn on_mail(&mut self, client: usize) {
        let mailbox = Rc::clone(&self.clients[client].port.mailbox);
        let claims = std::mem::take(&mut mailbox.borrow_mut().claims);
        for claim in claims {
            self.events.push_back(ClientEvent::Lock(claim));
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
        self.world.after(delay, ClientTimer::Timer { client, number });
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

    fn on_client_timer(&mut self, client: usize, number: u64) {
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
            return sessions::reply(
                self.world,
                op,
                Outcome::Refused(Refused::Other("connection refused".into())),
            );
        }
        let operation = self.sessions.ops.get_mut(&op).expect("just seen");
        let request = operation.request.clone();
        let applied = self.world.members.process(member).view.applied().index;
        operation.read_at = request.is_serializable().then_some(applied);
        let credentials = self.credentials(op, Some(&request));
        let options = CallOptions {
            streams_range: op.is_multiple_of(3),
            stray_keepalives: self.world.rng.long_tail(0, 4).cast_signed(),
            // With users, the permission for this would depend on the keys.
            lists_keys: !self.world.outline.authenticates && self.world.rng.permille(500),
            // With tiny slices, this takes longer than a healed cluster may let a client wait.
            compacts_physically: self.world.phase == Phase::Chaos && !op.is_multiple_of(3),
            pause: self.world.rng.long_tail(MILLISECOND, SLICE_PAUSE_MAX),
        };
        let channel = self.worker(member).connect(op, credentials, deadline);
        let backend = self.worker(member).backend.clone();
        let lists_leases = options.lists_keys && matches!(request, Request::LeaseRevoke { .. });
        let list = lists_leases.then(|| self.worker(member).connect(op, None, None));
        // An invalid call may take time, and a serializable read must be served at the index that is recorded for it.
        let may_misuse = self.world.phase == Phase::Chaos
            && !self.world.outline.authenticates
            && !request.is_serializable();
        let misuse = (may_misuse && self.world.rng.permille(MISUSE_PERMILLE)).then(|| {
            (Misuse::draw(&mut self.world.rng), self.worker(member).connect(op, None, Some(MILLISECOND)))
        });
        self.begin_call(member, op, async move {
            if let Some((misuse, channel)) = misuse {
                misuse.send(channel).await;
            }
            if let Some(channel) = list {
                leases::check_list(channel, &backend).await;
            }
            Effect::Reply(call(channel, backend, request, options).await)
        });
    }

    /// A new member serves no clients before it has applied the founding configuration.
    pub fn serves(&self, member: usize, incarnation: u64) -> bool {
        let (host, founders) = (&self.world.members[member], self.world.outline.members as u64);
        let process = host.process.as_ref().filter(|_| host.incarnation == incarnation);
        process.is_some_and(|process| process.view.applied().index.0 >= founders)
    }

    pub fn worker(&mut self, member: usize) -> &mut Worker {
        self.workers.get_mut(&member).expect("the member runs")
    }

    /// `call` returns its last effect.
    pub fn begin_call(&mut self, member: usize, op: OpId, call: impl Future<Output = Effect> + 'static) {
        self.worker(member).begin_call(op, call.map(emit).boxed_local());
        self.run_handlers(member);
    }

    pub fn stop_serving(&mut self, member: usize) {
        self.events.push_back(ClientEvent::Stopping { member });
        self.worker(member).server.stop();
        self.run_handlers(member);
    }

    /// The member notices that the client of a call has left.
    pub fn on_leave(&mut self, member: usize, op: OpId) {
        if let Some(worker) = self.workers.get_mut(&member) {
            worker.drop_call(op);
            self.run_handlers(member);
        }
    }

    /// The quota has rejected a write: an operator makes room after a while.
    pub fn on_quota_exceeded(&mut self) {
        self.world.fault_counters.mattered(FaultClass::Quota);
        if !std::mem::replace(&mut self.sessions.relief_planned, true) {
            let delay = self.world.rng.long_tail(200 * MILLISECOND, 3 * SECOND);
            self.world.after(delay, ClientTimer::Relief);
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
        self.world.after(SECOND, ClientTimer::Disarm);
    }

    pub fn on_disarm(&mut self) {
        // The members are being compared, so nothing may change any more.
        if self.world.phase >= Phase::Stopping {
            return;
        }
        let Some(member) = self.world.members.pick_alive(&mut self.world.rng) else {
            return self.on_quota_exceeded();
        };
        self.send_order(member, Order::Disarm, Identity::Root);
        let members = &self.world.members;
        if members
            .alive()
            .any(|member| !members[member].left_behind && !members.process(member).view.alarms().is_empty())
        {
            // The request may be lost, so check again later.
            self.on_quota_exceeded();
        }
    }
}
