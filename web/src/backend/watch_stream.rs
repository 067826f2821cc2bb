//! Channels between a watch stream of the API and the hub that serves its watches.

use crate::{
    observe::metrics::per_thread::{Counter, Gauge},
    runtime::spawn,
};
use prometheus_client::registry::Registry;
use quorate_core::knob;
use quorate_core::{
    types::{StreamId, WatchId},
    watch::{WatchInput, WatchRequest, WatchResponse},
};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use tokio::sync::{Notify, mpsc, watch};

/// Requests of a watch stream that may wait for its hub.
pub(crate) const STREAM_REQUESTS: usize = 64;

/// Sends the requests of a watch stream to its hub. Dropping it closes the stream.
#[derive(Debug)]
pub struct WatchSender(pub mpsc::Sender<WatchStreamRequest>);

/// A request of a client on its stream (etcd API, `WatchRequest`).
#[derive(Clone, PartialEq, Debug)]
pub enum WatchStreamRequest {
    /// Starts a watch on this stream.
    Create(WatchRequest),
    /// Ends a watch. An unknown id gets no response.
    Cancel(WatchId),
    /// Asks for the revision up to which all watches of the stream have their events.
    Progress,
}

impl WatchStreamRequest {
    /// The request as an input of the hub.
    pub fn input<H>(self, stream: StreamId) -> WatchInput<H> {
        match self {
            Self::Create(request) => WatchInput::Create(stream, request),
            Self::Cancel(watch) => WatchInput::Cancel(stream, watch),
            Self::Progress => WatchInput::Progress(stream),
        }
    }
}

/// A message from a watch stream to its hub.
#[derive(Debug)]
pub enum HubRequest {
    /// The hub sends `true` to `full` when the stream has too many undelivered responses, and `false` when it
    /// accepts requests again.
    Open {
        /// Unique among the streams of the hub.
        stream: StreamId,
        /// Receives the responses of all watches of the stream.
        responses: ResponseSender,
        /// Begins as `false`.
        full: watch::Sender<bool>,
    },
    /// A request of the client. None is forwarded while the stream is full.
    Stream(StreamId, WatchStreamRequest),
    /// The client has received responses of so many bytes.
    Drained(StreamId, usize),
    /// The last message of a stream. It ends all watches of the stream.
    Close(StreamId),
}

/// Counts of all watches of the process for `/metrics`. Clones count together.
#[derive(Clone, Debug, Default)]
pub struct WatchMetrics {
    events: Counter,
    /// Events that a hub has sent to a stream and the stream has not yet taken.
    pending: Gauge,
    behind: Gauge,
}

impl WatchMetrics {
    /// Exports the counts under etcd's names, `etcd_debugging_mvcc_*`.
    pub fn register(&self, metrics: &mut Registry) {
        metrics.register("etcd_debugging_mvcc_events", "Events sent to watchers", self.events.clone());
        metrics.register(
            "etcd_debugging_mvcc_pending_events_total",
            "Events that wait to be sent to watchers",
            self.pending.clone(),
        );
        metrics.register(
            "etcd_debugging_mvcc_slow_watcher_total",
            "Watchers that are behind the current revision",
            self.behind.clone(),
        );
    }

    /// A hub reports that `watches` are behind; `before` holds its previous report.
    pub fn are_behind(&self, watches: usize, before: &mut usize) {
        let before = std::mem::replace(before, watches);
        if watches != before {
            self.behind.add(watches as i64 - before as i64);
        }
    }
}

/// The hub's end of the responses.
#[derive(Clone, Debug)]
pub struct ResponseSender {
    responses: mpsc::UnboundedSender<WatchResponse>,
    metrics: WatchMetrics,
}

/// The client's end of the responses.
#[derive(Debug)]
pub struct ResponseReceiver {
    responses: mpsc::UnboundedReceiver<WatchResponse>,
    metrics: WatchMetrics,
}

/// The channel itself is unbounded: the hub stops at `stream_bytes` of undelivered responses.
#[must_use]
pub fn responses(metrics: &WatchMetrics) -> (ResponseSender, ResponseReceiver) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (
        ResponseSender { responses: sender, metrics: metrics.clone() },
        ResponseReceiver { responses: receiver, metrics: metrics.clone() },
    )
}

impl ResponseSender {
    /// Drops the response if the stream has closed.
    pub fn send(&self, response: WatchResponse) {
        let events = response.events.len() as i64;
        self.metrics.pending.add(events);
        if self.responses.send(response).is_err() {
            self.metrics.pending.add(-events);
        }
    }
}

impl ResponseReceiver {
    /// Returns `None` if the hub has stopped.
    pub async fn recv(&mut self) -> Option<WatchResponse> {
        let response = self.responses.recv().await?;
        self.metrics.pending.add(-(response.events.len() as i64));
        self.metrics.events.inc_by(response.events.len());
        Some(response)
    }
}

impl Drop for ResponseReceiver {
    fn drop(&mut self) {
        self.responses.close();
        while let Ok(response) = self.responses.try_recv() {
            self.metrics.pending.add(-(response.events.len() as i64));
        }
    }
}

/// Responses of a watch stream, in order. They have a channel of their own, because requests wait while there
/// are too many responses.
#[derive(Debug)]
pub struct WatchReceiver {
    /// Dropping this closes the stream at the hub.
    pub responses: ResponseReceiver,
    /// Counts each response that was sent to the client.
    pub drained: Arc<Drained>,
}

/// Bytes of responses that were sent to the client and not yet reported to the hub. A sum, so it needs no
/// queue.
#[derive(Debug, Default)]
pub struct Drained {
    bytes: AtomicUsize,
    told: Notify,
}

impl Drained {
    /// Reports responses as sent, measured by [`WatchResponse::bytes`].
    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::AcqRel);
        self.told.notify_one();
    }

    /// Waits until the sum is not 0, and resets it. Cancelling the wait loses nothing.
    pub async fn take(&self) -> usize {
        loop {
            match self.bytes.swap(0, Ordering::AcqRel) {
                0 => self.told.notified().await,
                bytes => return bytes,
            }
        }
    }
}

/// Opens a stream at a hub. Must be called in a runtime, because it spawns the task that connects the
/// two.
#[must_use]
pub fn open(
    hub: mpsc::Sender<HubRequest>,
    stream: StreamId,
    metrics: &WatchMetrics,
) -> (WatchSender, WatchReceiver) {
    let (sender, requests) = mpsc::channel(knob!(STREAM_REQUESTS, 1));
    let (responses, receiver) = responses(metrics);
    let drained = Arc::new(Drained::default());
    spawn(carry(hub, stream, responses, requests, Arc::clone(&drained)));
    (WatchSender(sender), WatchReceiver { responses: receiver, drained })
}

/// Forwards the requests of a stream to its hub, but none while the stream has too many undelivered
/// responses, because a client may send requests faster than it reads. Drained bytes are always forwarded.
async fn carry(
    hub: mpsc::Sender<HubRequest>,
    stream: StreamId,
    responses: ResponseSender,
    mut requests: mpsc::Receiver<WatchStreamRequest>,
    drained: Arc<Drained>,
) {
    let (full, mut is_full) = watch::channel(false);
    let client = responses.clone();
    if hub.send(HubRequest::Open { stream, responses, full }).await.is_err() {
        return;
    }
    loop {
        let has_room = !*is_full.borrow_and_update();
        let request = tokio::select! {
            biased;
            bytes = drained.take() => HubRequest::Drained(stream, bytes),
            request = requests.recv(), if has_room => match request {
                Some(request) => HubRequest::Stream(stream, request),
                None => break,
            },
            changed = is_full.changed(), if !has_room => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
            // A disconnected client is noticed even while its requests are not read.
            () = client.responses.closed() => break,
            () = hub.closed() => return,
        };
        if hub.send(request).await.is_err() {
            return;
        }
    }
    let _ = hub.send(HubRequest::Close(stream)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn drained_bytes_are_summed_and_taken_once() {
        let drained = Drained::default();
        drained.add(3);
        drained.add(4);
        assert_eq!(drained.take().await, 7);
        let (taken, ()) = tokio::join!(drained.take(), async { drained.add(5) });
        assert_eq!(taken, 5);
    }

    struct Carried {
        hub: mpsc::Receiver<HubRequest>,
        full: watch::Sender<bool>,
        requests: mpsc::Sender<WatchStreamRequest>,
        responses: ResponseReceiver,
        drained: Arc<Drained>,
    }

    async fn carried() -> Carried {
        let (hub_sender, mut hub) = mpsc::channel(1_000);
        let (requests, requests_receiver) = mpsc::channel(STREAM_REQUESTS);
        let (responses_sender, responses) = responses(&WatchMetrics::default());
        let drained = Arc::new(Drained::default());
        tokio::spawn(carry(
            hub_sender,
            StreamId(7),
            responses_sender,
            requests_receiver,
            Arc::clone(&drained),
        ));
        let Some(HubRequest::Open { full, .. }) = hub.recv().await else { panic!("a stream opens first") };
        Carried { hub, full, requests, responses, drained }
    }

    #[tokio::test]
    async fn full_streams_are_not_read_until_they_are_drained() {
        let Carried { mut hub, full, requests, responses: _responses, drained } = carried().await;
        requests.send(WatchStreamRequest::Progress).await.unwrap();
        assert!(matches!(hub.recv().await, Some(HubRequest::Stream(..))));
        full.send(true).unwrap();
        for _ in 0..STREAM_REQUESTS {
            requests.send(WatchStreamRequest::Progress).await.unwrap();
        }
        assert!(requests.try_send(WatchStreamRequest::Progress).is_err(), "the client has to wait");
        drained.add(5);
        assert!(
            matches!(hub.recv().await, Some(HubRequest::Drained(StreamId(7), 5))),
            "what is drained overtakes what waits"
        );
        full.send(false).unwrap();
        for _ in 0..STREAM_REQUESTS {
            assert!(matches!(hub.recv().await, Some(HubRequest::Stream(..))));
        }
    }

    #[tokio::test]
    async fn disconnecting_closes_a_full_stream() {
        let Carried { mut hub, full, requests, responses, .. } = carried().await;
        full.send(true).unwrap();
        drop((requests, responses));
        assert!(matches!(hub.recv().await, Some(HubRequest::Close(StreamId(7)))));
    }
}
