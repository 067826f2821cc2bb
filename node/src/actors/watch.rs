//! Runs a watch hub for the watch streams of each worker. A hub has a thread of its own, because it waits for the
//! disk when it reads history and previous values.

use super::{
    messages::{Resume, Wake},
    parked_hub::ParkedHub,
    queues::batches,
    shared::Shared,
    timer::Timer,
};
use crate::{clock::Clock, storage::state::FjallReader};
use actix::{Actor, ArbiterHandle, AsyncContext, Context, Handler, StreamHandler};
use quorate_core::{
    machine::View,
    types::{Monotonic, StreamId},
    watch::{Hub, HubEffect, HubInput, HubLimits, Parking},
};
use quorate_web::backend::watch_stream::{HubRequest, ResponseSender};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};

/// Maximum number of queued requests of all streams of a worker.
pub(crate) const HUB_REQUESTS: usize = 4_096;
/// Maximum pause after a turn. A longer turn means that the process was suspended.
const REST_MAX: Duration = Duration::from_millis(20);

/// The queue of a worker's hub.
#[derive(Clone, Debug)]
pub struct HubHandle(pub(super) mpsc::Sender<HubRequest>);

/// The connection to a stream.
struct Client {
    responses: ResponseSender,
    full: watch::Sender<bool>,
}

/// The actor of a watch hub.
pub(crate) struct HubActor {
    /// `None` while there are no streams. A hub keeps a state in memory, and freeing an old state here costs
    /// several times as much as in the state half, which still has it in the cache of its processor.
    hub: Option<Hub<FjallReader>>,
    /// Has the hub instead, while it is idle.
    parked: Option<ParkedHub>,
    parking_thread: ArbiterHandle,
    parking: Parking,
    limits: HubLimits,
    shared: Arc<Shared>,
    queue: Option<mpsc::Receiver<HubRequest>>,
    streams: HashMap<StreamId, Client>,
    /// Streams that have sent or received something since the last turn.
    touched: Vec<StreamId>,
    /// Whether this thread needs the published states: there are streams, and the hub is not parked.
    is_watched: watch::Sender<bool>,
    effects: Vec<HubEffect>,
    /// Number of unsynced watches after the last turn.
    behind: usize,
    pace: Pace,
    timer: Timer,
}

/// Pauses after each turn for a quarter of the time that the turn took. So reading history leaves time for
/// synced watches, however often the hub is woken.
#[derive(Debug, Default)]
struct Pace {
    rests_until: Monotonic,
}

impl Pace {
    fn worked(&mut self, from: Monotonic, to: Monotonic) {
        self.rests_until = to + (to.since(from) / 4).min(REST_MAX);
    }

    fn rests(&self, now: Monotonic) -> bool {
        now < self.rests_until
    }
}

impl HubActor {
    /// Starts a hub on a thread. While it is idle, it runs on `parking_thread`.
    #[must_use]
    pub fn start_on(
        thread: &ArbiterHandle,
        parking_thread: ArbiterHandle,
        shared: Arc<Shared>,
        limits: HubLimits,
    ) -> HubHandle {
        let (sender, queue) = mpsc::channel(HUB_REQUESTS);
        Self::start_in_arbiter(thread, move |_| Self {
            hub: None,
            parked: None,
            parking_thread,
            parking: Parking::default(),
            limits,
            shared,
            queue: Some(queue),
            streams: HashMap::new(),
            touched: Vec::new(),
            is_watched: watch::Sender::new(false),
            effects: Vec::new(),
            behind: 0,
            pace: Pace::default(),
            timer: Timer::default(),
        });
        HubHandle(sender)
    }

    fn park_if_idle(&mut self, ctx: &Context<Self>) {
        let is_idle = |hub: &mut Hub<_>| self.parking.is_due(hub, Clock.now().monotonic);
        if let Some(hub) = self.hub.take_if(is_idle) {
            let actor = ctx.address();
            let views = self.shared.view.subscribe();
            self.parked =
                Some(ParkedHub::new(hub, &self.parking_thread, views, move || actor.do_send(Resume)));
            self.is_watched.send_replace(false);
        }
    }

    /// Each handler begins with this.
    fn resume(&mut self) {
        if let Some((hub, effects)) = self.parked.take().map(ParkedHub::resume) {
            self.hub = Some(hub);
            self.parking = Parking::default();
            self.effects.extend(effects);
        }
    }

    fn step(&mut self, input: HubInput<FjallReader>) {
        if let Some(hub) = &mut self.hub {
            hub.step(Clock.now(), input, &mut self.effects);
        }
    }

    fn take(&mut self, request: HubRequest) {
        match request {
            HubRequest::Open { stream, responses, full } => {
                self.streams.insert(stream, Client { responses, full });
                self.hub.get_or_insert_with(|| {
                    Hub::new(self.limits, self.shared.view.borrow().clone(), Clock.now())
                });
                self.step(HubInput::Open(stream));
            }
            HubRequest::Stream(stream, request) => {
                // A client may request a revision that it has just seen, so the hub must have the current
                // state.
                self.catch_up();
                self.step(request.input(stream));
            }
            HubRequest::Drained(stream, bytes) => {
                self.touched.push(stream);
                self.step(HubInput::Drained(stream, bytes));
            }
            HubRequest::Close(stream) => {
                self.streams.remove(&stream);
                self.step(HubInput::Close(stream));
            }
        }
    }

    fn catch_up(&mut self) {
        let view = self.shared.view.borrow().clone();
        self.step(HubInput::Published(view));
    }

    /// Ends a batch of inputs: reads history, except during a pause, and sends the responses to the streams.
    fn flush(&mut self, ctx: &mut Context<Self>) {
        let is_watched = !self.streams.is_empty();
        self.is_watched.send_replace(is_watched);
        let Some(hub) = self.hub.as_mut().filter(|_| is_watched) else { return self.drop_hub() };
        let now = Clock.now();
        if !self.pace.rests(now.monotonic) {
            hub.flush(now, &mut self.effects);
            self.pace.worked(now.monotonic, Clock.now().monotonic);
        }
        for HubEffect { stream, response } in self.effects.drain(..) {
            // The stream may have closed meanwhile.
            if let Some(client) = self.streams.get(&stream) {
                client.responses.send(response);
                self.touched.push(stream);
            }
        }
        self.touched.dedup();
        for stream in self.touched.drain(..) {
            if let Some(client) = self.streams.get(&stream) {
                let is_full = hub.is_over_budget(stream);
                client.full.send_if_modified(|full| std::mem::replace(full, is_full) != is_full);
            }
        }
        self.shared.watches.are_behind(hub.behind(), &mut self.behind);
        self.timer.arm(ctx, hub.deadline().max(self.pace.rests_until));
    }

    fn drop_hub(&mut self) {
        self.hub = None;
        self.effects.clear();
        self.touched.clear();
        self.shared.watches.are_behind(0, &mut self.behind);
    }
}

impl Actor for HubActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.add_stream(batches(self.queue.take().expect("started once")));
        ctx.add_stream(views(self.shared.view.subscribe(), self.is_watched.subscribe()));
    }
}

/// The published states for a hub. A worker without streams is not woken for them.
fn views(
    published: watch::Receiver<Arc<View<FjallReader>>>,
    is_watched: watch::Receiver<bool>,
) -> impl futures::Stream<Item = Arc<View<FjallReader>>> {
    futures::stream::unfold((published, is_watched), |(mut published, mut is_watched)| async move {
        // Returns at once if there are streams, or when the first one is opened.
        is_watched.wait_for(|watched| *watched).await.ok()?;
        published.changed().await.ok()?;
        let view = published.borrow_and_update().clone();
        Some((view, (published, is_watched)))
    })
}

impl StreamHandler<Vec<HubRequest>> for HubActor {
    fn handle(&mut self, requests: Vec<HubRequest>, ctx: &mut Self::Context) {
        self.resume();
        for request in requests {
            self.take(request);
        }
        self.flush(ctx);
    }
}

impl StreamHandler<Arc<View<FjallReader>>> for HubActor {
    fn handle(&mut self, view: Arc<View<FjallReader>>, ctx: &mut Self::Context) {
        self.resume();
        self.step(HubInput::Published(view));
        self.parking.on_view(&self.effects);
        self.flush(ctx);
        self.park_if_idle(ctx);
    }
}

impl Handler<Resume> for HubActor {
    type Result = ();

    fn handle(&mut self, _: Resume, ctx: &mut Self::Context) {
        self.resume();
        self.flush(ctx);
    }
}

impl Handler<Wake> for HubActor {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Self::Context) {
        self.resume();
        self.timer.fired();
        self.step(HubInput::Wake);
        self.flush(ctx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::watch::WatchRequest;
    use quorate_web::backend::watch_stream::{WatchMetrics, WatchStreamRequest, responses};

    #[test]
    fn reading_history_pauses_after_each_turn() {
        let at = |milliseconds| Monotonic(Duration::from_millis(milliseconds));
        let mut pace = Pace::default();
        assert!(!pace.rests(at(0)));
        pace.worked(at(1), at(13));
        assert!(pace.rests(at(13)) && pace.rests(at(15)));
        assert!(!pace.rests(at(16)));
        pace.worked(at(20), at(60_000));
        assert!(
            !pace.rests(at(60_020)),
            "a long turn means that the process was suspended, so the pause is short"
        );
    }

    #[actix_rt::test]
    async fn the_queue_of_a_watch_hub_is_bounded() {
        let directory = tempfile::tempdir().unwrap();
        let HubHandle(hub) = HubActor::start_on(
            &actix::Arbiter::current(),
            actix::Arbiter::current(),
            Shared::of_a_new_member(directory.path()),
            HubLimits::default(),
        );
        // The hub runs on this thread, so it takes no request before the next await.
        let accepted =
            (0..).take_while(|number| hub.try_send(HubRequest::Close(StreamId(*number))).is_ok()).count();
        assert_eq!(accepted, HUB_REQUESTS);
        hub.send(HubRequest::Close(StreamId(0))).await.unwrap();
    }

    #[actix_rt::test]
    async fn a_worker_keeps_a_state_only_while_it_has_streams() {
        let directory = tempfile::tempdir().unwrap();
        let shared = Shared::of_a_new_member(directory.path());
        let holders = || Arc::strong_count(&shared.view.borrow());
        let unwatched = holders();
        let HubHandle(hub) = HubActor::start_on(
            &actix::Arbiter::current(),
            actix::Arbiter::current(),
            Arc::clone(&shared),
            HubLimits::default(),
        );
        for stream in [StreamId(1), StreamId(2)] {
            assert_eq!(holders(), unwatched);
            let (responses, mut receiver) = responses(&WatchMetrics::default());
            hub.send(HubRequest::Open { stream, responses, full: watch::Sender::new(false) }).await.unwrap();
            let create = WatchStreamRequest::Create(WatchRequest::default());
            hub.send(HubRequest::Stream(stream, create)).await.unwrap();
            assert!(receiver.recv().await.unwrap().created);
            assert_eq!(holders(), unwatched + 1);
            hub.send(HubRequest::Close(stream)).await.unwrap();
            assert!(receiver.recv().await.is_none());
        }
    }

    #[actix_rt::test]
    async fn streams_are_informed_when_their_buffer_is_full() {
        let directory = tempfile::tempdir().unwrap();
        // The responses to two requests fill the stream.
        let HubHandle(hub) = HubActor::start_on(
            &actix::Arbiter::current(),
            actix::Arbiter::current(),
            Shared::of_a_new_member(directory.path()),
            HubLimits { stream_bytes: 100, ..HubLimits::default() },
        );
        let (responses, mut receiver) = responses(&WatchMetrics::default());
        let (full, mut is_full) = watch::channel(false);
        hub.send(HubRequest::Open { stream: StreamId(1), responses, full }).await.unwrap();
        let request = WatchRequest {
            range: quorate_core::types::KeyRange { key: "a".into(), end: "".into() },
            ..WatchRequest::default()
        };
        let create = || HubRequest::Stream(StreamId(1), WatchStreamRequest::Create(request.clone()));
        hub.send(create()).await.unwrap();
        let mut taken = receiver.recv().await.unwrap().bytes();
        assert!(!is_full.has_changed().unwrap());
        hub.send(create()).await.unwrap();
        is_full.changed().await.unwrap();
        assert!(*is_full.borrow_and_update());
        taken += receiver.recv().await.unwrap().bytes();
        hub.send(HubRequest::Drained(StreamId(1), taken)).await.unwrap();
        is_full.changed().await.unwrap();
        assert!(!*is_full.borrow_and_update());
    }
}
