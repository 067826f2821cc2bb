//! The watches of clients: their streams and deliveries.

use crate::clients::effect::{Effect, Hold, wait_for};
use crate::clients::event::ClientEvent;
use crate::clients::frontend::Frontend;
use crate::clients::logins::Identity;
use crate::clients::rpc::{check_header, decode, require};
use crate::clients::sessions::Stream;
use crate::clients::timer::ClientTimer;
use crate::clients::workload::{ActionResult, Signal};
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::setting::phase::Phase;
use prost::Message as _;
use quorate_checker::history::{Delivery, OpId, Outcome, Record, Refused, Request, Response, Watch};
use quorate_messages::{from_event, revision_of, to_watch};
use quorate_web::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_web::proto::etcdserverpb::{self as pb, WatchResponse};

/// How many of a thousand watches join a stream that has other watches, if the member has one.
const SHARED_PERMILLE: u64 = 500;
/// The watch id of responses that concern the whole stream or no watch.
const NO_WATCH: i64 = -1;

impl Frontend<'_> {
    pub fn open_watch(&mut self, client: usize, member: usize, op: OpId, request: Watch) {
        self.world.trace.record(|recording| recording.add_call(member, op, &Request::Watch(request.clone())));
        self.sessions.record_call(self.world, client as u32, member, op, Request::Watch(request.clone()));
        let (incarnation, rng) = (self.world.members[member].incarnation, &mut self.world.rng);
        let drain_delay =
            if rng.permille(300) { rng.long_tail(MILLISECOND, 2 * SECOND) } else { MILLISECOND };
        let stream = Stream {
            client,
            member,
            incarnation,
            first: op,
            invoked: self.world.now,
            request,
            drain_delay,
            ..Stream::default()
        };
        self.sessions.watches.insert(op, stream);
        let latency = self.world.client_latency();
        self.world.after(latency, ClientTimer::WatchOpen { member, op });
    }

    /// Sometimes a watch joins the stream of another one, as in etcd's client. Such a watch chooses its id; the
    /// first watch of a stream gets 0 from the hub.
    pub fn on_watch_open(&mut self, op: OpId) {
        let Stream { member, incarnation, .. } = self.sessions.watches[&op];
        if !self.serves(member, incarnation) || !self.world.members.process(member).log.is_open() {
            self.sessions.watch(op).watches.push(op);
            return self.sessions.break_call(self.world, op);
        }
        let open = &self.workers[&member].client_streams;
        let other = open.keys().nth(self.world.rng.below(open.len() as u64) as usize).copied();
        let other = other.filter(|_| self.world.rng.permille(SHARED_PERMILLE));
        self.sessions.watch(other.unwrap_or(op)).watches.push(op);
        self.world.trace.record(|recording| recording.add_to_stream(member, op, other.unwrap_or(op)));
        let watch = self.sessions.watch(op);
        (watch.first, watch.id) = other.map_or((op, 0), |first| (first, op.cast_signed()));
        let create = pb::WatchCreateRequest {
            progress_notify: op.is_multiple_of(2),
            fragment: op.is_multiple_of(3),
            watch_id: watch.id,
            ..to_watch(&watch.request)
        };
        if other.is_none() {
            self.open_stream(member, op);
        }
        self.send_watch_request(op, RequestUnion::CreateRequest(create));
    }

    fn open_stream(&mut self, member: usize, op: OpId) {
        let request = Request::Watch(self.sessions.watch(op).request.clone());
        let credentials = self.credentials(op, Some(&request));
        let (sender, requests) = futures::channel::mpsc::unbounded();
        self.worker(member).client_streams.insert(op, sender);
        let channel = self.worker(member).connect(op, credentials, None);
        self.begin_call(member, op, async move {
            if let Ok(mut responses) = channel.open("/etcdserverpb.Watch/Watch", Box::pin(requests)).await {
                while let Ok(messages) = responses.read().await {
                    require(messages.is_some(), || "ends without an error".into());
                    let Some(messages) = messages else { break };
                    messages.iter().for_each(check_header);
                    wait_for(|hold| Effect::Watched(messages.into_iter().map(decode).collect(), hold)).await;
                }
            }
            Effect::StreamEnded
        });
    }

    /// Does nothing if the stream of the watch has ended.
    fn send_watch_request(&mut self, op: OpId, request: RequestUnion) {
        let Stream { member, first, .. } = self.sessions.watches[&op];
        if let Some(stream) = self.workers.get(&member).and_then(|worker| worker.client_streams.get(&first)) {
            let _ = stream.unbounded_send(pb::WatchRequest { request_union: Some(request) }.encode_to_vec());
            self.run_handlers(member);
        }
    }

    pub fn on_watch_signal(&mut self, op: OpId, close: bool) {
        let watches = &self.sessions.watches;
        let Some(&Stream { member, first, id: watch_id, .. }) = watches.get(&op) else { return };
        if !close {
            self.send_watch_request(op, RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        } else if watches[&first].watches.iter().all(|other| watches[other].ended) {
            self.on_leave(member, first);
        } else {
            self.send_watch_request(op, RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
        }
    }

    pub fn on_signal(&mut self, signal: Signal) {
        let (Signal::Progress { watch } | Signal::Close { watch }) = signal;
        if self.sessions.watches.get(&watch).is_none_or(|watch| watch.ended) {
            return;
        }
        let close = matches!(signal, Signal::Close { .. });
        if close {
            let record = Record::Delivered { watch, at: self.world.now, delivery: Delivery::Closed };
            self.sessions.history.push(record);
        }
        self.signal(watch, close);
    }

    fn signal(&mut self, op: OpId, close: bool) {
        self.sessions.watch(op).ended |= close;
        let latency = self.world.client_latency();
        let member = self.sessions.watches[&op].member;
        self.world.after(latency, ClientTimer::WatchSignal { member, op, close });
    }

    /// Passes the responses of a stream to its client, which reads the next ones after a delay.
    pub fn on_watched(&mut self, op: OpId, responses: Vec<WatchResponse>, hold: Hold) {
        let (latency, stream) = (self.world.client_latency(), self.sessions.watch(op));
        let is_quick = self.world.phase >= Phase::Stopping || responses.is_empty();
        let delay = if is_quick { MILLISECOND } else { stream.drain_delay };
        for response in responses {
            let at = stream.next_arrival(self.world.now + latency);
            self.world.at(at, ClientTimer::WatchResponse { op, response: Box::new(response) });
        }
        let Stream { member, incarnation, .. } = *stream;
        self.world.after(delay, ClientTimer::Release { member, incarnation, hold });
    }

    /// Watches are created in the order of their requests. Progress concerns all watches of the stream.
    pub fn on_stream_response(&mut self, first: OpId, response: &WatchResponse) {
        let revision = revision_of(response.header.as_ref());
        self.world.trace.hash.mix(revision.cast_unsigned());
        for op in self.sessions.watch(first).watches.clone() {
            let Stream { id, created, ended, .. } = self.sessions.watches[&op];
            if response.created && !created {
                let outcome = match response.canceled {
                    true => Outcome::Refused(Refused::Other(response.cancel_reason.clone())),
                    false => Outcome::Ok { response: Response::Watch { revision } },
                };
                return self.on_created(op, outcome);
            }
            if !response.created && created && !ended && [id, NO_WATCH].contains(&response.watch_id) {
                self.on_watch_response(op, revision, response);
            }
        }
    }

    fn on_created(&mut self, op: OpId, outcome: Outcome) {
        self.sessions.watch(op).created = true;
        self.sessions.record_return(self.world, op, &outcome);
        if let Outcome::Refused(Refused::Other(text)) = &outcome {
            self.credentials_of(Identity::Root).on_error(text);
        }
        let Stream { member, invoked, ref request, .. } = self.sessions.watches[&op];
        self.events.push_back(ClientEvent::Returned {
            member,
            op,
            invoked,
            request: Request::Watch(request.clone()),
            outcome: outcome.clone(),
        });
        if matches!(outcome, Outcome::Refused(_)) {
            self.signal(op, true);
        }
        self.resume_client(self.sessions.watches[&op].client, ActionResult::Outcome(outcome));
    }

    fn on_watch_response(&mut self, op: OpId, revision: i64, response: &WatchResponse) {
        let fragments = &mut self.sessions.watch(op).fragments;
        fragments.extend(response.events.iter().cloned().map(from_event));
        let delivery = match response.canceled {
            false if response.fragment => return,
            false if fragments.is_empty() => {
                self.sessions.watch(op).progress = revision;
                Delivery::Progress { revision }
            }
            false => Delivery::Events { revision, events: std::mem::take(fragments) },
            true if response.compact_revision > 0 => {
                let is_recent = self.world.now < self.sessions.compaction_until;
                self.world.fault_counters.mattered_if(FaultClass::Compaction, is_recent);
                Delivery::Compacted { compact_revision: response.compact_revision }
            }
            // The caller has lost its permission.
            true if response.cancel_reason.starts_with("rpc error") => Delivery::Closed,
            true => {
                let text = about!(
                    [op],
                    "watch {op} was cancelled without a valid reason: \"{}\"",
                    response.cancel_reason
                );
                return self.world.verdict.report(Checker::Watch, text);
            }
        };
        self.deliver(op, delivery);
    }

    /// A watching client waits for nothing else once its watch is open.
    fn deliver(&mut self, op: OpId, delivery: Delivery) {
        if let Delivery::Compacted { .. } | Delivery::Closed = delivery {
            self.signal(op, true);
        }
        self.world.trace.record(|recording| recording.add_delivery(op, &delivery));
        let record = Record::Delivered { watch: op, at: self.world.now, delivery: delivery.clone() };
        self.sessions.history.push(record);
        self.resume_client(self.sessions.watches[&op].client, ActionResult::Delivery(Some(delivery)));
    }

    /// Requests progress for each watch that has not been told the revision of its member, and describes the first.
    /// The cache of Kubernetes waits for this response before it serves a consistent list.
    pub fn request_missing_progress(&mut self) -> Option<Text> {
        let watches = &self.sessions.watches;
        let lacks_progress = |watch: &Stream| {
            let host = &self.world.members[watch.member];
            let Some(process) = host.process.as_ref().filter(|_| !host.left_behind) else { return false };
            let revision = process.view.revision().0;
            // A watch from a future revision holds back the progress of its whole stream.
            let has_begun = |op| watches[op].ended || watches[op].request.start_revision <= revision;
            watch.created
                && !watch.ended
                && watch.progress < revision
                && watches[&watch.first].watches.iter().all(has_begun)
        };
        let waiting: Vec<OpId> =
            watches.iter().filter(|(_, watch)| lacks_progress(watch)).map(|(op, _)| *op).collect();
        waiting.iter().for_each(|op| self.signal(*op, false));
        waiting.first().map(|op| about!([op], "watch {op} gets no response to its requests for progress"))
    }

    pub fn on_stream_broken(&mut self, first: OpId) {
        for op in self.sessions.watch(first).watches.clone() {
            match self.sessions.watches[&op] {
                Stream { ended: true, .. } => {}
                Stream { created: true, .. } => self.deliver(op, Delivery::Closed),
                _ => self.on_created(op, Outcome::Refused(Refused::Other("connection refused".into()))),
            }
        }
    }
}
