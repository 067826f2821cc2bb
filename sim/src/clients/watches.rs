//! Watches of clients: their streams, deliveries, and the hub of the member that serves them.

use crate::checks::invariants::Checker;
use crate::clients::convert;
use crate::clients::frontend::Frontend;
use crate::clients::sessions::Stream;
use crate::clients::workload::{ActionResult, Signal};
use crate::engine::clock::{MILLISECOND, SECOND};
use crate::engine::event::{Event, Phase};
use crate::faults::schedule::FaultClass;
use crate::member::host::Process;
use quorate_checker::history::{Delivery, OpId, Outcome, Record, Refused, Request, Response, Watch};
use quorate_core::types::{Monotonic, StreamId, WatchId};
use quorate_core::watch::{Canceled, HubEffect, HubInput, WatchRequest, WatchResponse};
use quorate_testkit::MemoryStore;

/// How many of a thousand watches join a stream that has other watches, if the member has one.
const SHARED_PERMILLE: u64 = 500;
/// The watch id of responses that concern the whole stream or no watch.
const NO_WATCH: WatchId = WatchId(-1);

impl Frontend<'_> {
    pub fn open_watch(&mut self, client: usize, member: usize, op: OpId, request: Watch) {
        self.world.trace.record(|recording| recording.add_call(self.world.now, member, op, &request));
        self.sessions.record_call(self.world, client as u32, member, op, Request::Watch(request.clone()));
        self.sessions.next_stream += 1;
        let stream = Stream {
            client,
            member,
            incarnation: self.world.members[member].incarnation,
            stream: StreamId(self.sessions.next_stream),
            request: Some(request),
            drain_delay: if self.world.rng.permille(300) {
                self.world.rng.long_tail(MILLISECOND, 2 * SECOND)
            } else {
                MILLISECOND
            },
            ..Stream::default()
        };
        self.sessions.watches.insert(op, stream);
        let latency = self.world.client_latency();
        self.world.after(latency, Event::WatchOpen { op });
    }

    /// The member of a watch, if the watch has not ended and the member serves clients.
    fn live(&self, op: OpId) -> Option<usize> {
        let stream = self.sessions.watches.get(&op).filter(|stream| !stream.ended)?;
        let host = &self.world.members[stream.member];
        let founders = self.world.schedule.members as u64;
        let serves = |process: &Process| process.log.is_open() && process.view.applied().index.0 >= founders;
        host.process.as_ref().filter(|process| host.incarnation == stream.incarnation && serves(process))?;
        Some(stream.member)
    }

    pub fn on_watch_open(&mut self, op: OpId) {
        let Some(member) = self.live(op) else {
            let latency = self.world.client_latency();
            return self.world.after(latency, Event::WatchBroken { op });
        };
        let is_shared = self.share_stream(member, op);
        let Stream { stream, id, request, .. } = &self.sessions.watches[&op];
        let (stream, id, request) = (*stream, *id, request.clone().expect("a watch is opened once"));
        let asked = Request::Watch(request.clone());
        let caller = self.auth.caller(&mut self.world.view(), &mut self.sessions.cells, member, op, &asked);
        let sent = WatchRequest {
            progress_notify: op.is_multiple_of(2),
            fragment: op.is_multiple_of(3),
            caller,
            watch: id,
            ..convert::watch(&request)
        };
        self.sessions.cells.on_watch(&request, &sent, is_shared, &self.world.members[member]);
        if !is_shared {
            self.step_hub(member, HubInput::<MemoryStore>::Open(stream));
        }
        self.world.members.process_mut(member).watches.insert((stream, id), op);
        self.step_hub(member, HubInput::<MemoryStore>::Create(stream, sent));
        self.sessions.watches.get_mut(&op).expect("just seen").request = None;
    }

    /// Sometimes moves a new watch to the stream of another one, as etcd's client does for the watches of one
    /// process. Such a watch chooses its id; the first watch of a stream gets 0 from the hub.
    fn share_stream(&mut self, member: usize, op: OpId) -> bool {
        let open = &self.world.members.process(member).watches;
        let other = open.values().nth(self.world.rng.below(open.len() as u64) as usize);
        let Some(other) = other.filter(|_| self.world.rng.permille(SHARED_PERMILLE)) else { return false };
        let Stream { stream, drain_delay, .. } = self.sessions.watches[other];
        let watch = self.sessions.watches.get_mut(&op).expect("it is being opened");
        (watch.stream, watch.id, watch.drain_delay) = (stream, WatchId(op.cast_signed()), drain_delay);
        true
    }

    /// The watches that the hub of a member has on a stream.
    fn watches_on(&self, member: usize, stream: StreamId) -> impl Iterator<Item = (WatchId, OpId)> {
        let watches = &self.world.members.process(member).watches;
        watches.range((stream, NO_WATCH)..=(stream, WatchId(i64::MAX))).map(|((_, id), op)| (*id, *op))
    }

    pub fn on_watch_signal(&mut self, op: OpId, close: bool) {
        let Some(&Stream { member, incarnation, stream, id, .. }) = self.sessions.watches.get(&op) else {
            return;
        };
        if self.world.members[member].incarnation != incarnation
            || self.world.members[member].process.is_none()
        {
            return;
        }
        let input = if !close {
            HubInput::Progress(stream)
        } else if self.watches_on(member, stream).any(|(other, _)| other != id) {
            HubInput::Cancel(stream, id)
        } else {
            self.world.members.process_mut(member).watches.remove(&(stream, id));
            HubInput::Close(stream)
        };
        self.step_hub(member, input);
        if close && self.watches_on(member, stream).any(|(open, _)| open == id) {
            let text = format!("member {member} does not confirm that watch {op} is cancelled");
            self.world.checks.report(Checker::Watch, text);
        }
    }

    pub fn on_signal(&mut self, signal: Signal) {
        let latency = self.world.client_latency();
        match signal {
            Signal::Progress { watch } => {
                self.world.after(latency, Event::WatchSignal { op: watch, close: false })
            }
            Signal::Close { watch } => {
                self.end_watch(watch, None);
                self.world.after(latency, Event::WatchSignal { op: watch, close: true });
            }
        }
    }

    pub fn step_hub(&mut self, member: usize, input: HubInput<MemoryStore>) {
        let mut out = Vec::new();
        let host = &mut self.world.members[member];
        let now = host.clock.now(self.world.now);
        let hub = &mut host.process.as_mut().expect("runs").hub;
        hub.step(now, input, &mut out);
        hub.flush(now, &mut out);
        if hub.deadline() < now.monotonic {
            let text = format!("the watch hub of member {member} keeps an expired deadline");
            self.world.checks.report(Checker::Effort, text);
        }
        self.after_hub(member, out);
    }

    pub fn on_hub_wake(&mut self, member: usize) {
        let now = self.world.members[member].clock.now(self.world.now);
        let process = self.world.members.process_mut(member);
        process.hub_wake_planned = None;
        if process.hub.deadline() <= now.monotonic {
            self.step_hub(member, HubInput::<MemoryStore>::Wake);
        } else {
            self.after_hub(member, Vec::new());
        }
    }

    fn after_hub(&mut self, member: usize, effects: Vec<HubEffect>) {
        for HubEffect { stream, response } in effects {
            self.send_on_stream(member, stream, &response);
        }
        let host = &mut self.world.members[member];
        let incarnation = host.incarnation;
        let process = host.process.as_mut().expect("runs");
        let deadline = process.hub.deadline();
        if deadline == Monotonic::NEVER {
            return;
        }
        let Some(at) = host.clock.when(deadline) else { return };
        let at = at.max(self.world.now + 300_000);
        if process.hub_wake_planned.is_none_or(|planned| planned > at) {
            process.hub_wake_planned = Some(at);
            self.world.at(at, Event::HubWake { member, incarnation });
        }
    }

    /// Sends a response to the watches that it concerns. Progress concerns all watches of the stream.
    fn send_on_stream(&mut self, member: usize, stream: StreamId, response: &WatchResponse) {
        let concerns = |(id, op): &(WatchId, OpId)| match response.watch {
            NO_WATCH if response.created => self.sessions.watches[op].request.is_some(),
            NO_WATCH => true,
            watch => watch == *id,
        };
        let receivers: Vec<(WatchId, OpId)> = self.watches_on(member, stream).filter(concerns).collect();
        let Some((_, first)) = receivers.first() else {
            let text =
                format!("member {member} responds for watch {}, which is not on the stream", response.watch);
            return self.world.checks.report(Checker::Watch, text);
        };
        if let Some(Canceled::TooManyWatches(_)) = response.canceled {
            self.check_watch_limits(member, stream);
        }
        let latency = self.world.client_latency();
        let is_quick = self.world.phase >= Phase::Stopping;
        let delay = if is_quick { MILLISECOND } else { self.sessions.watches[first].drain_delay };
        let (incarnation, bytes) = (self.world.members[member].incarnation, response.bytes());
        self.world.after(latency + delay, Event::WatchDrained { member, incarnation, stream, bytes });
        let keys: Vec<_> = response.events.iter().map(|event| event.kv.key()).collect();
        for (id, op) in receivers {
            self.auth.check_keys(&mut self.world.view(), member, op, &keys);
            if response.canceled.is_some() {
                self.world.members.process_mut(member).watches.remove(&(stream, id));
            }
            let watch = self.sessions.watches.get_mut(&op).expect("streams are of watches");
            watch.in_order = (watch.in_order + 1).max(self.world.now + latency);
            let at = watch.in_order;
            self.world.at(at, Event::WatchResponse { op, response: Box::new(response.clone()) });
        }
    }

    /// A watch is rejected as one too many only if it exceeds the limit of its stream or of the hub.
    fn check_watch_limits(&mut self, member: usize, stream: StreamId) {
        let on_hub = self.world.members.process(member).watches.len();
        let (on_stream, limits) = (self.watches_on(member, stream).count(), &self.world.parameters.hub);
        if on_stream <= limits.stream_watches && on_hub <= limits.hub_watches {
            let text = format!(
                "member {member} rejects a watch as one too many, although its stream has only \
                 {on_stream} and its hub {on_hub}"
            );
            self.world.checks.report(Checker::Watch, text);
        }
    }

    pub fn on_watch_response(&mut self, op: OpId, response: &WatchResponse) {
        let Some(stream) = self.sessions.watches.get_mut(&op).filter(|stream| !stream.ended) else { return };
        let client = stream.client;
        let revision = response.revision.0;
        let mut delivery = None;
        if response.created {
            stream.created = true;
            if let Some(Canceled::TooManyWatches(_)) = response.canceled {
                self.world.fault_counters.mattered(FaultClass::Tiny);
            }
        } else if let Some(Canceled::Forbidden(_)) = &response.canceled {
            delivery = Some(Delivery::Closed);
        } else if let Some(canceled) = &response.canceled {
            let Canceled::Compacted(compacted) = canceled else {
                let text = format!("watch {op} was cancelled without a reason: {canceled:?}");
                return self.world.checks.report(Checker::Watch, text);
            };
            if self.world.now < self.sessions.compaction_until {
                self.world.fault_counters.mattered(FaultClass::Compaction);
            }
            delivery = Some(Delivery::Compacted { compact_revision: compacted.0 });
        } else if response.events.is_empty() && !response.fragment && stream.fragments.is_empty() {
            delivery = Some(Delivery::Progress { revision });
        } else {
            stream.fragments.extend(response.events.iter().map(convert::event));
            if !response.fragment {
                delivery = Some(Delivery::Events { revision, events: std::mem::take(&mut stream.fragments) });
            }
        }
        if response.created {
            let outcome = if response.canceled.is_some() {
                Outcome::Refused(Refused::Other(format!("{:?}", response.canceled)))
            } else {
                Outcome::Ok { response: Response::Watch { revision }, rank: None }
            };
            self.sessions.record_return(self.world, op, &outcome);
            if matches!(outcome, Outcome::Refused(_)) {
                self.sessions.watches.get_mut(&op).expect("just seen").ended = true;
            }
            return self.resume_client(client, ActionResult::Outcome(outcome));
        }
        if let Some(delivery) = delivery {
            if let Delivery::Compacted { .. } | Delivery::Closed = delivery {
                self.end_watch(op, Some(delivery));
            } else {
                self.deliver(op, delivery);
            }
        }
    }

    fn deliver(&mut self, op: OpId, delivery: Delivery) {
        self.world.trace.record(|recording| recording.add_delivery(self.world.now, op, &delivery));
        let record = Record::Delivered { watch: op, at: self.world.now, delivery: delivery.clone() };
        self.sessions.history.push(record);
        let stream = self.sessions.watches.get_mut(&op).expect("a watch");
        let client = stream.client;
        stream.deliveries.push_back(delivery);
        // A watching client waits for nothing else once its watch is open.
        if let Some(delivery) = stream.deliveries.pop_front() {
            self.resume_client(client, ActionResult::Delivery(Some(delivery)));
        }
    }

    /// Ends the watch for its client: with `last` as the final delivery, or because the client has closed it.
    fn end_watch(&mut self, op: OpId, last: Option<Delivery>) {
        let Some(stream) = self.sessions.watches.get_mut(&op).filter(|stream| !stream.ended) else { return };
        stream.ended = true;
        match last {
            Some(delivery) => self.deliver(op, delivery),
            None => {
                let closed = Record::Delivered { watch: op, at: self.world.now, delivery: Delivery::Closed };
                self.sessions.history.push(closed);
            }
        }
    }

    pub fn on_watch_broken(&mut self, op: OpId) {
        let Some(stream) = self.sessions.watches.get_mut(&op).filter(|stream| !stream.ended) else { return };
        if stream.created {
            self.end_watch(op, Some(Delivery::Closed));
        } else {
            stream.ended = true;
            let client = stream.client;
            let outcome = Outcome::Refused(Refused::Other("connection refused".into()));
            self.sessions.record_return(self.world, op, &outcome);
            self.resume_client(client, ActionResult::Outcome(outcome));
        }
    }
}
