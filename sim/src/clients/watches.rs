//! Watches of clients: their streams, deliveries, and the hub of the member that serves them.

use crate::checks::invariants::Checker;
use crate::clients::convert;
use crate::clients::workload::{ActionResult, Signal};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::world::{Event, Phase, World};
use crate::faults::schedule::FaultClass;
use crate::member::host::Process;
use quorate_checker::history::{
    Delivery, Event as Change, OpId, Outcome, Record, Refused, Request, Response, Watch,
};
use quorate_core::storage::MemoryStore;
use quorate_core::types::{Monotonic, StreamId, WatchId};
use quorate_core::watch::{Canceled, HubEffect, HubInput, WatchResponse};
use std::collections::VecDeque;

/// A watch and its stream.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) client: usize,
    pub(crate) member: usize,
    incarnation: u64,
    stream: StreamId,
    request: Option<Watch>,
    pub(crate) created: bool,
    /// The stream is broken or cancelled, so later responses are ignored.
    pub(crate) ended: bool,
    /// Events of a fragmented response that is not complete yet.
    fragments: Vec<Change>,
    pub(crate) deliveries: VecDeque<Delivery>,
    /// The newest arrival on this stream. Later responses arrive after it.
    in_order: Nanos,
    pub(crate) drain_delay: Nanos,
}

impl World {
    pub(crate) fn open_watch(&mut self, client: usize, member: usize, op: OpId, request: Watch) {
        self.attach(client as u32, member);
        self.trace.record(|recording| recording.add_call(self.now, member, op, &request));
        self.sessions.history.push(Record::Invoke {
            op,
            client: client as u32,
            at: self.now,
            request: Request::Watch(request.clone()),
        });
        self.sessions.next_stream += 1;
        let stream = Stream {
            client,
            member,
            incarnation: self.members[member].incarnation,
            stream: StreamId(self.sessions.next_stream),
            request: Some(request),
            created: false,
            ended: false,
            fragments: Vec::new(),
            deliveries: VecDeque::new(),
            in_order: 0,
            drain_delay: if self.rng.permille(300) {
                self.rng.long_tail(MILLISECOND, 2 * SECOND)
            } else {
                MILLISECOND
            },
        };
        self.sessions.watches.insert(op, stream);
        let latency = self.client_latency();
        self.after(latency, Event::WatchOpen { op });
    }

    fn live(&mut self, op: OpId) -> Option<(usize, StreamId)> {
        let stream = self.sessions.watches.get(&op).filter(|stream| !stream.ended)?;
        let host = &self.members[stream.member];
        let founders = self.schedule.members as u64;
        let serves = |process: &Process| process.log.is_open() && process.view.applied().index.0 >= founders;
        host.process.as_ref().filter(|process| host.incarnation == stream.incarnation && serves(process))?;
        Some((stream.member, stream.stream))
    }

    pub(crate) fn on_watch_open(&mut self, op: OpId) {
        let Some((member, stream)) = self.live(op) else {
            let latency = self.client_latency();
            return self.after(latency, Event::WatchBroken { op });
        };
        let watch = self.sessions.watches.get_mut(&op).expect("just seen");
        let request = watch.request.take().expect("a watch is opened once");
        let caller = self.caller(member, op, &Request::Watch(request.clone()));
        self.members[member].process.as_mut().expect("runs").streams.insert(stream, op);
        self.step_hub(member, HubInput::<MemoryStore>::Open(stream));
        let progress_notify = op.is_multiple_of(2);
        let fragment = op.is_multiple_of(3);
        let request = quorate_core::watch::WatchRequest {
            progress_notify,
            fragment,
            caller,
            ..convert::watch(&request)
        };
        self.step_hub(member, HubInput::<MemoryStore>::Create(stream, request.clone()));
        if self.parameters.hub.stream_watches == 1 {
            self.step_hub(member, HubInput::<MemoryStore>::Create(stream, request));
        }
    }

    pub(crate) fn on_watch_drained(&mut self, op: OpId, bytes: usize) {
        if let Some((member, stream)) = self.live(op) {
            self.step_hub(member, HubInput::<MemoryStore>::Drained(stream, bytes));
        }
    }

    pub(crate) fn on_watch_signal(&mut self, op: OpId, close: bool) {
        let served =
            self.sessions.watches.get(&op).map(|stream| (stream.member, stream.incarnation, stream.stream));
        let Some((member, incarnation, stream)) = served else { return };
        if self.members[member].incarnation != incarnation {
            return;
        }
        let Some(process) = self.members[member].process.as_mut() else { return };
        if close {
            process.streams.remove(&stream);
            self.step_hub(member, HubInput::<MemoryStore>::Close(stream));
        } else {
            self.step_hub(member, HubInput::<MemoryStore>::Progress(stream));
        }
    }

    pub(crate) fn on_signal(&mut self, signal: Signal) {
        let latency = self.client_latency();
        match signal {
            Signal::Progress { watch } => self.after(latency, Event::WatchSignal { op: watch, close: false }),
            Signal::Close { watch } => {
                self.end_watch(watch, None);
                self.after(latency, Event::WatchSignal { op: watch, close: true });
            }
        }
    }

    pub(crate) fn step_hub(&mut self, member: usize, input: HubInput<MemoryStore>) {
        let mut out = Vec::new();
        let host = &mut self.members[member];
        let now = host.clock.now(self.now);
        let hub = &mut host.process.as_mut().expect("runs").hub;
        hub.step(now, input, &mut out);
        hub.flush(now, &mut out);
        self.after_hub(member, out);
    }

    pub(crate) fn on_hub_wake(&mut self, member: usize) {
        let host = &mut self.members[member];
        host.process.as_mut().expect("runs").hub_wake_planned = None;
        let now = host.clock.now(self.now);
        let process = host.process.as_mut().expect("runs");
        if process.hub.deadline() <= now.monotonic {
            self.step_hub(member, HubInput::<MemoryStore>::Wake);
        } else {
            self.after_hub(member, Vec::new());
        }
    }

    fn after_hub(&mut self, member: usize, effects: Vec<HubEffect>) {
        for HubEffect { stream, response } in effects {
            let Some(op) = self.members[member].process.as_ref().expect("runs").streams.get(&stream).copied()
            else {
                continue;
            };
            let keys: Vec<_> = response.events.iter().map(|event| event.kv.key()).collect();
            self.check_shown_keys(member, op, &keys);
            let latency = self.client_latency();
            let watch = self.sessions.watches.get_mut(&op).expect("streams are of watches");
            watch.in_order = (watch.in_order + 1).max(self.now + latency);
            let at = watch.in_order;
            self.at(at, Event::WatchResponse { op, response: Box::new(response) });
        }
        let host = &mut self.members[member];
        let incarnation = host.incarnation;
        let process = host.process.as_mut().expect("runs");
        let deadline = process.hub.deadline();
        if deadline == Monotonic::NEVER {
            return;
        }
        let Some(at) = host.clock.when(deadline) else { return };
        let at = at.max(self.now + 300_000);
        if process.hub_wake_planned.is_none_or(|planned| planned > at) {
            process.hub_wake_planned = Some(at);
            self.at(at, Event::HubWake { member, incarnation });
        }
    }

    pub(crate) fn on_watch_response(&mut self, op: OpId, response: &WatchResponse) {
        let quick = self.phase >= Phase::Stopping;
        let Some(stream) = self.sessions.watches.get_mut(&op).filter(|stream| !stream.ended) else { return };
        let delay = if quick { MILLISECOND } else { stream.drain_delay };
        let client = stream.client;
        let revision = response.revision.0;
        let mut delivery = None;
        if response.created && stream.created {
            if !matches!(response.canceled, Some(Canceled::TooManyWatches(_))) {
                let text = || {
                    format!(
                        "the stream of watch {op} may have one watch, but the second one got {:?}",
                        response.canceled
                    )
                };
                return self.checks.report(Checker::Watch, text);
            }
            self.fault_counters.mattered(FaultClass::Tiny);
            return self.after(delay, Event::WatchDrained { op, bytes: response.bytes() });
        }
        if response.created {
            stream.created = true;
        } else if response.watch != WatchId(0) && response.watch != WatchId(-1) {
            return self.checks.report(Checker::Watch, || {
                format!("watch {op} got a response for watch {}, which is not on its stream", response.watch)
            });
        } else if let Some(Canceled::Forbidden(_)) = &response.canceled {
            delivery = Some(Delivery::Closed);
        } else if let Some(canceled) = &response.canceled {
            let Canceled::Compacted(compacted) = canceled else {
                return self.checks.report(Checker::Watch, || {
                    format!("watch {op} was cancelled without a reason: {canceled:?}")
                });
            };
            if self.now < self.compaction_until {
                self.fault_counters.mattered(FaultClass::Compaction);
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
        let bytes = response.bytes();
        self.after(delay, Event::WatchDrained { op, bytes });
        if response.created {
            let outcome = if response.canceled.is_some() {
                Outcome::Refused(Refused::Other(format!("{:?}", response.canceled)))
            } else {
                Outcome::Ok { response: Response::Watch { revision }, rank: None }
            };
            self.trace.record(|recording| recording.add_return(self.now, op, &outcome));
            self.sessions.history.push(Record::Return { op, at: self.now, outcome: outcome.clone() });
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
        self.trace.record(|recording| recording.add_delivery(self.now, op, &delivery));
        self.sessions.history.push(Record::Delivered { watch: op, at: self.now, delivery: delivery.clone() });
        let stream = self.sessions.watches.get_mut(&op).expect("a watch");
        let client = stream.client;
        stream.deliveries.push_back(delivery);
        self.offer(op, client);
    }

    /// Passes the oldest delivery of this watch to its client.
    fn offer(&mut self, op: OpId, client: usize) {
        // A watching client waits for nothing else once its watch is open.
        if let Some(delivery) =
            self.sessions.watches.get_mut(&op).and_then(|stream| stream.deliveries.pop_front())
        {
            self.resume_client(client, ActionResult::Delivery(Some(delivery)));
        }
    }

    /// Ends the watch for its client: with `last` as the final delivery, or because the client has closed it.
    fn end_watch(&mut self, op: OpId, last: Option<Delivery>) {
        let Some(stream) = self.sessions.watches.get_mut(&op).filter(|stream| !stream.ended) else { return };
        stream.ended = true;
        match last {
            Some(delivery) => self.deliver(op, delivery),
            None => self.sessions.history.push(Record::Delivered {
                watch: op,
                at: self.now,
                delivery: Delivery::Closed,
            }),
        }
    }

    pub(crate) fn on_watch_broken(&mut self, op: OpId) {
        let Some(stream) = self.sessions.watches.get_mut(&op).filter(|stream| !stream.ended) else { return };
        if stream.created {
            self.end_watch(op, Some(Delivery::Closed));
        } else {
            stream.ended = true;
            let client = stream.client;
            let outcome = Outcome::Refused(Refused::Other("connection refused".into()));
            self.trace.record(|recording| recording.add_return(self.now, op, &outcome));
            self.sessions.history.push(Record::Return { op, at: self.now, outcome: outcome.clone() });
            self.resume_client(client, ActionResult::Outcome(outcome));
        }
    }
}
