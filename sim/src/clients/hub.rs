//! Hosts the watch hub of a member, and checks its responses when it sends them.

use crate::clients::effect::{Effect, emit, sleep};
use crate::clients::event::{CallEvent, ClientEvent};
use crate::clients::frontend::Frontend;
use crate::clients::locks::Claim;
use crate::clients::timer::ClientTimer;
use crate::clients::worker::{HubStream, Worker};
use crate::engine::checker::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::text::about;
use crate::setting::phase::Phase;
use quorate_checker::history::OpId;
use quorate_core::types::{Now, StreamId};
use quorate_core::watch::{Canceled, Hub, HubEffect, HubInput, Parking, WatchResponse};
use quorate_testkit::MemoryStore;
use quorate_web::backend::watch_stream::{HubRequest, WatchStreamRequest};
use std::collections::BTreeMap;
use tokio::sync::mpsc::Receiver;

/// The longest time between the query of a lock's waiter and its watch. The queue may change meanwhile.
const WATCH_DELAY_MAX: Nanos = SECOND;

impl Frontend<'_> {
    pub fn connect_to_hub(&mut self, member: usize, op: OpId, mut requests: Receiver<HubRequest>) {
        let waiter = self.sessions.locks.get(&op).filter(|of| !of.ended && of.call.lease != 0);
        let is_delayed = waiter.is_some() && self.world.phase < Phase::Stopping;
        let delay = if is_delayed { self.world.rng.long_tail(1_000, WATCH_DELAY_MAX) } else { 0 };
        if let Some(waiter) = waiter {
            self.events.push_back(ClientEvent::Lock(Claim::Waits { member, key: waiter.call.key() }));
        }
        let forward = async move {
            sleep(delay).await;
            while let Some(request) = requests.recv().await {
                emit(Effect::Hub(request));
            }
        };
        self.worker(member).spawn(op, Box::pin(forward));
    }

    pub fn on_hub_request(&mut self, member: usize, op: OpId, request: HubRequest) {
        let streams = &mut self.worker(member).hub_streams;
        match request {
            HubRequest::Open { stream, responses, full } => {
                streams.insert(
                    stream,
                    HubStream { responses, full, watches: BTreeMap::new(), newest: op, undrained_bytes: 0 },
                );
                self.feed_hub(member, HubInput::Open(stream));
            }
            HubRequest::Stream(stream, WatchStreamRequest::Create(request)) => {
                // A watch that joins a stream has its operation as its id.
                let op = if request.watch.0 == 0 { op } else { request.watch.0.cast_unsigned() };
                streams.get_mut(&stream).expect("it was opened").newest = op;
                self.events.push_back(ClientEvent::Watches { op, caller: request.caller });
                self.feed_hub(member, HubInput::Create(stream, request));
            }
            HubRequest::Stream(stream, WatchStreamRequest::Cancel(id)) => {
                self.feed_hub(member, HubInput::Cancel(stream, id));
                if let Some(&op) = self.worker(member).hub_streams[&stream].watches.get(&id) {
                    let text = about!([member, op], "{member} does not confirm that watch {op} is cancelled");
                    self.world.verdict.report(Checker::Watch, text);
                }
            }
            HubRequest::Stream(stream, request) => self.feed_hub(member, request.input(stream)),
            HubRequest::Drained(stream, bytes) => {
                streams.entry(stream).and_modify(|stream| stream.undrained_bytes -= bytes);
                self.feed_hub(member, HubInput::Drained(stream, bytes));
            }
            HubRequest::Close(stream) => {
                streams.remove(&stream);
                self.feed_hub(member, HubInput::Close(stream));
            }
        }
    }

    pub fn step_hub(&mut self, member: usize, input: HubInput<MemoryStore>) {
        self.feed_hub(member, input);
        self.run_handlers(member);
    }

    fn feed_hub(&mut self, member: usize, input: HubInput<MemoryStore>) {
        let mut out = Vec::new();
        let host = &mut self.world.members[member];
        let now = host.clock.now(self.world.now);
        let Worker { hub, parking, .. } = self.workers.get_mut(&member).expect("the member runs");
        let errors = host.faults.hub_read_errors;
        // A slice fails at its first, second or third row.
        let planned = (errors > 0).then(|| host.store.fail_read(1 + errors % 3));
        turn(hub, parking, now, input, &mut out);
        if planned.is_some_and(|planned| host.store.fail_read(planned) == 0) {
            host.faults.hub_read_errors -= 1;
            self.world.fault_counters.mattered(FaultClass::HubReadError);
        }
        // A parked hub gets no flush, so its timer ends an expired deadline.
        if parking.is_some() && hub.deadline() < now.monotonic {
            let text = about!([member], "the watch hub of {member} keeps an expired deadline");
            self.world.verdict.report(Checker::Effort, text);
        }
        self.after_hub(member, out);
    }

    pub fn on_hub_wake(&mut self, member: usize) {
        let now = self.world.members[member].clock.now(self.world.now);
        let worker = self.worker(member);
        worker.hub_wake_planned = None;
        if worker.hub.deadline() <= now.monotonic {
            self.step_hub(member, HubInput::<MemoryStore>::Wake);
        } else {
            self.after_hub(member, Vec::new());
        }
    }

    fn after_hub(&mut self, member: usize, effects: Vec<HubEffect>) {
        let limit_bytes = self.world.parameters.hub.stream_bytes;
        for HubEffect { stream, response } in &effects {
            let HubStream { undrained_bytes, newest: op, .. } = self.worker(member).hub_streams[stream];
            if undrained_bytes >= limit_bytes && !response.events.is_empty() {
                let text = about!(
                    [member, op],
                    "{member} queues more events for the stream of watch {op}, although its client has not taken {undrained_bytes} bytes, and the limit is {limit_bytes}"
                );
                self.world.verdict.report(Checker::Effort, text);
            }
        }
        for HubEffect { stream, response } in effects {
            self.send_on_stream(member, stream, response);
        }
        let host = &mut self.world.members[member];
        let incarnation = host.incarnation;
        let worker = self.workers.get_mut(&member).expect("the member runs");
        for (id, stream) in &worker.hub_streams {
            let is_full = worker.hub.is_over_budget(*id);
            stream.full.send_if_modified(|full| std::mem::replace(full, is_full) != is_full);
        }
        let Some(at) = host.clock.when(worker.hub.deadline()) else { return };
        let at = at.max(self.world.now + 300_000);
        if worker.hub_wake_planned.is_none_or(|planned| planned > at) {
            worker.hub_wake_planned = Some(at);
            self.world.at(at, ClientTimer::HubWake { member, incarnation });
        }
    }

    fn send_on_stream(&mut self, member: usize, id: StreamId, response: WatchResponse) {
        if let Some(Canceled::TooManyWatches(_)) = response.canceled {
            self.check_watch_limits(member, id);
            let op = self.worker(member).hub_streams[&id].newest;
            self.events.push_back(ClientEvent::Call { member, op, event: CallEvent::TooManyWatches });
        }
        let stream = self.worker(member).hub_streams.get_mut(&id).expect("the hub serves only open streams");
        let (watch, keys) = (response.watch, Vec::from_iter(response.events.iter().map(|of| of.kv.key())));
        // Progress concerns the whole stream, and has a negative id.
        let op = if response.created || watch.0 < 0 {
            Some(stream.newest)
        } else {
            stream.watches.get(&watch).copied()
        };
        if response.canceled.is_some() {
            stream.watches.remove(&watch);
        } else if response.created {
            stream.watches.insert(watch, stream.newest);
        }
        stream.undrained_bytes += response.bytes();
        stream.responses.send(response);
        let Some(op) = op else {
            let text = format!("responds for watch {watch}, which is not on the stream");
            return self.world.verdict.blame(Checker::Watch, member, text);
        };
        self.events.push_back(ClientEvent::Shown { member, op, keys });
    }

    /// A watch is rejected as one too many only if it exceeds the limit of its stream or of the hub.
    fn check_watch_limits(&mut self, member: usize, stream: StreamId) {
        self.world.fault_counters.mattered(FaultClass::Tiny);
        let streams = &self.workers[&member].hub_streams;
        let on_hub: usize = streams.values().map(|stream| stream.watches.len()).sum();
        let (on_stream, limits) = (streams[&stream].watches.len(), &self.world.parameters.hub);
        if on_stream < limits.stream_watches && on_hub < limits.hub_watches {
            let text = format!(
                "rejects a watch as one too many, although its stream has only \
                 {on_stream} and its hub {on_hub}"
            );
            self.world.verdict.blame(Checker::Watch, member, text);
        }
    }
}

/// Passes one input to a hub. `parking` is `None` while the hub is parked.
fn turn(
    hub: &mut Hub<MemoryStore>,
    parking: &mut Option<Parking>,
    now: Now,
    input: HubInput<MemoryStore>,
    out: &mut Vec<HubEffect>,
) {
    match (input, parking.as_mut()) {
        (HubInput::Published(view), None) => {
            if Parking::step(hub, now, view, out) {
                *parking = Some(Parking::default());
                hub.flush(now, out);
            }
        }
        (input @ HubInput::Published(_), Some(idle)) => {
            hub.step(now, input, out);
            idle.on_view(out);
            hub.flush(now, out);
            parking.take_if(|idle| idle.is_due(hub, now.monotonic));
        }
        (input, _) => {
            parking.get_or_insert_default();
            hub.step(now, input, out);
            hub.flush(now, out);
        }
    }
}
