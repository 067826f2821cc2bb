//! Watch: forwards requests to the hub, and its responses to the client.

use crate::{
    api::grpc::{convert, responses::Piece, watch_memory::WatchMemory},
    api_error::ApiError,
    backend::{
        Backend, Source,
        watch_stream::{WatchReceiver, WatchSender, WatchStreamRequest},
    },
    encode::{
        Format, Message,
        slices::{Body, Pieces},
    },
    limits::connection::Connection,
    observe::{
        call_record::CallRecord,
        load::{
            Sender,
            keys::{Keys, Outcome},
        },
        metrics::counters::GaugeShare,
    },
    proto::etcdserverpb::{self as pb, watch_request::RequestUnion},
    runtime::{Sleep, Task, sleep, spawn_owned},
    server_context::Stopping,
    service::{Call, Service},
};
use bytes::Bytes;
use futures::{
    Stream, StreamExt as _, pin_mut,
    stream::{self, BoxStream},
};
use quorate_core::knob;
use quorate_core::{
    command::RequestError,
    types::WatchId,
    watch::{Canceled, WatchLimit, WatchRequest, WatchResponse},
};
use std::{pin::Pin, sync::Arc, time::Duration};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

/// As in etcd, a stream with `hasleader` ends after this number of election timeouts without a leader.
const LEADERLESS_TIMEOUTS: u32 = 3;
/// A stream adds its events to the load in portions of this size, so that a small event takes no lock.
const PORTION_BYTES: usize = 2 << 10;

/// The encoded responses of a watch stream: messages of gRPC, or lines of JSON for the gateway.
pub(crate) type WatchResponses = BoxStream<'static, Result<Piece, Status>>;

/// Serves one stream. It continues after the end of `requests`, because clients may send one request and then
/// only listen.
pub(crate) fn watch_responses<B: Backend>(
    service: &Service<B>,
    requests: impl Stream<Item = Result<pb::WatchRequest, Status>> + Send + 'static,
    call: &Call,
) -> Result<WatchResponses, ApiError> {
    service.admit(call, false)?;
    let (sender, receiver) = service.backend.watch(call.context);
    let (failed, invalid_request) = oneshot::channel();
    // Bounded by the number of watches without a response, which the hub limits.
    let (record_sender, records) = mpsc::unbounded_channel();
    let memory = Arc::new(WatchMemory::new(service.server.limits(), call.connection.as_ref()));
    let reader = spawn_owned(read_requests(
        service.clone(),
        call.clone(),
        requests,
        sender.0.clone(),
        record_sender,
        failed,
        Arc::clone(&memory),
    ));
    let stream = WatchStream {
        service: service.clone(),
        connection: call.connection.clone(),
        source: call.context.source,
        pieces: None,
        watcher: Sender::new(call.context.caller, call.address()),
        uncounted_bytes: 0,
        _sender: sender,
        receiver,
        invalid_request: Some(invalid_request),
        failed: None,
        created: 0,
        records,
        memory,
        _reader: reader,
        leaderless: Leaderless::of(service, call),
        taken_bytes: 0,
        stopping: service.server.stopping(),
        _open_stream: GaugeShare::new(&service.server.metrics().counters.watch_streams, 1),
        open_watches: GaugeShare::new(&service.server.metrics().counters.watchers, 0),
    };
    Ok(stream::try_unfold(Box::new(stream), WatchStream::next).boxed())
}

/// Responses of a stream on their way to the transport.
struct WatchStream<B: Backend> {
    service: Service<B>,
    connection: Option<Connection>,
    source: Source,
    /// The rest of a response that is sent in slices.
    pieces: Option<Pieces>,
    watcher: Sender,
    /// Less than [`PORTION_BYTES`].
    uncounted_bytes: usize,
    /// Dropping the sender closes the stream at the hub.
    _sender: WatchSender,
    receiver: WatchReceiver,
    invalid_request: Option<oneshot::Receiver<InvalidRequest>>,
    /// An invalid request, reported after the responses to all earlier requests.
    failed: Option<InvalidRequest>,
    /// Number of requests to create a watch that have a response, including rejected ones.
    created: u64,
    /// Records of the watches without a response, in order.
    records: mpsc::UnboundedReceiver<CallRecord>,
    memory: Arc<WatchMemory>,
    _reader: Task<()>,
    leaderless: Leaderless<B>,
    /// Size of the latest response. The transport has sent it when it asks for the next one.
    taken_bytes: usize,
    stopping: Stopping,
    _open_stream: GaugeShare,
    open_watches: GaugeShare,
}

/// An invalid request, which ends the stream.
struct InvalidRequest {
    status: Status,
    /// Number of earlier requests to create a watch.
    creates_before: u64,
}

/// Counts consecutive election timeouts without a leader, for a stream with `hasleader`.
pub(super) struct Leaderless<B> {
    backend: B,
    /// `None` if the stream continues without a leader.
    tick: Option<Pin<Box<Sleep>>>,
    interval: Duration,
    count: u32,
}

impl<B: Backend> WatchStream<B> {
    /// The stream is boxed, because it moves in and out for each response.
    async fn next(mut self: Box<Self>) -> Result<Option<(Piece, Box<Self>)>, Status> {
        if let Some(mut pieces) = self.pieces.take()
            && let Some(piece) = pieces.next().await
        {
            self.pieces = Some(pieces);
            return Ok(Some((Piece::within(piece?), self)));
        }
        if self.taken_bytes > 0 {
            self.receiver.drained.add(std::mem::take(&mut self.taken_bytes));
        }
        loop {
            if let Some(invalid_request) =
                self.failed.take_if(|invalid_request| invalid_request.creates_before <= self.created)
            {
                return Err(invalid_request.status);
            }
            let is_stopping = self.stopping.has_begun();
            tokio::select! {
                biased;
                failed = invalid_request(&mut self.invalid_request) => {
                    self.invalid_request = None;
                    self.failed = failed;
                }
                error = self.leaderless.wait_too_long() => return Err(error.into()),
                response = self.receiver.responses.recv(), if !is_stopping => {
                    let response = response.ok_or(ApiError::from(RequestError::Stopped))?;
                    self.taken_bytes = response.bytes();
                    self.count_events(&response);
                    self.created += u64::from(response.created);
                    if response.created != response.canceled.is_some() {
                        self.open_watches.add(if response.created { 1 } else { -1 });
                    }
                    match response.canceled {
                        None | Some(Canceled::TooManyWatches(WatchLimit::Memory)) => {}
                        Some(_) => self.memory.remove(),
                    }
                    if let Some(Canceled::TooManyWatches(limit)) = response.canceled {
                        let client = self.connection.as_ref().map(Connection::client_id);
                        self.service.server.limits().rejections.add(limit.limit(), client);
                    }
                    let head = convert::watch_head(self.service.backend.standing(), &response);
                    if response.created && let Ok(record) = self.records.try_recv() {
                        record.set_revision(response.revision);
                        match &response.canceled {
                            Some(Canceled::Forbidden(error)) => {
                                record.finish::<()>(&Err(RequestError::Auth(*error).into()));
                            }
                            Some(_) => record.failed(&head.cancel_reason, false),
                            None => record.succeeded(),
                        }
                    }
                    let bytes = self.encode(head, response).await?;
                    return Ok(Some((Piece { bytes, is_counted: true }, self)));
                }
                error = self.stopping.wait() => return Err(error.into()),
            }
        }
    }

    /// A portion counts under the key of its last event.
    fn count_events(&mut self, WatchResponse { events, unread, .. }: &WatchResponse) {
        let kvs = events.iter().flat_map(|event| event.prev_kv.iter().chain([&event.kv]));
        self.uncounted_bytes += kvs.map(|kv| kv.0.len()).sum::<usize>();
        self.uncounted_bytes += unread.as_ref().map_or(0, |unread| unread.bytes() as usize);
        let last_key = || events.last().map(|last| last.kv.key()).or_else(|| Some(unread.as_ref()?.key()));
        if self.uncounted_bytes >= knob!(PORTION_BYTES, 50)
            && let Some(key) = last_key()
        {
            let portion = Outcome::Events(std::mem::take(&mut self.uncounted_bytes) as u64);
            self.service.server.load().add(self.watcher, &Keys::at(&key), portion);
        }
    }

    /// Returns the first piece of a response.
    async fn encode(&mut self, head: pb::WatchResponse, response: WatchResponse) -> Result<Bytes, ApiError> {
        let format = if self.source == Source::Gateway { Format::Json } else { Format::Protobuf };
        // The response is a read of its own, because the stream may have any age and deadline.
        let call = || Call::anonymous(self.source, self.connection.as_ref());
        match Message::of_watch(format, head, response)?.into_body(&self.service, call) {
            Body::Whole(bytes) => Ok(bytes),
            Body::Pieces(pieces) => self.pieces.insert(pieces).next().await.expect("a message has a piece"),
        }
    }
}

impl<B: Backend> Leaderless<B> {
    pub fn of(service: &Service<B>, call: &Call) -> Self {
        let tick = call.context.require_leader.then(|| Box::pin(sleep(Duration::ZERO)));
        let interval = service.server.options().election_timeout;
        Self { backend: service.backend.clone(), tick, interval, count: 0 }
    }

    /// Cancelling the wait keeps the count.
    pub async fn wait_too_long(&mut self) -> ApiError {
        let Some(tick) = &mut self.tick else { return std::future::pending().await };
        while self.count < LEADERLESS_TIMEOUTS {
            tick.as_mut().await;
            tick.set(sleep(self.interval));
            self.count = if self.backend.standing().leader.is_some() { 0 } else { self.count + 1 };
        }
        RequestError::NoLeader.into()
    }
}

/// Returns the invalid request, or `None` if the client has closed its sending side.
async fn invalid_request(receiver: &mut Option<oneshot::Receiver<InvalidRequest>>) -> Option<InvalidRequest> {
    match receiver {
        Some(receiver) => receiver.await.ok(),
        None => std::future::pending().await,
    }
}

async fn read_requests<B: Backend>(
    service: Service<B>,
    call: Call,
    requests: impl Stream<Item = Result<pb::WatchRequest, Status>>,
    sender: mpsc::Sender<WatchStreamRequest>,
    record_sender: mpsc::UnboundedSender<CallRecord>,
    failed: oneshot::Sender<InvalidRequest>,
    memory: Arc<WatchMemory>,
) {
    let mut creates_before = 0;
    pin_mut!(requests);
    while let Some(request) = requests.next().await {
        let request = match request {
            Ok(request) => request.request_union,
            Err(status) => {
                let status = match status.code() {
                    tonic::Code::Cancelled => ApiError::WatchCanceled.into(),
                    _ => status,
                };
                // This fails if the stream has already ended.
                let _ = failed.send(InvalidRequest { status, creates_before });
                return;
            }
        };
        let request = match request {
            Some(RequestUnion::CreateRequest(create)) => {
                creates_before += 1;
                service.count(Keys::at(&create.key), Outcome::Read(0), &call);
                if let Some(record) = call.record.of_request(&create) {
                    let _ = record_sender.send(record);
                }
                WatchStreamRequest::Create(WatchRequest {
                    login: service.login(&call),
                    caller: service.caller(&call),
                    lacks_memory: !memory.try_add(),
                    ..convert::watch_request(create)
                })
            }
            Some(RequestUnion::CancelRequest(cancel)) => WatchStreamRequest::Cancel(WatchId(cancel.watch_id)),
            Some(RequestUnion::ProgressRequest(_)) => WatchStreamRequest::Progress,
            None => continue,
        };
        if sender.send(request).await.is_err() {
            return;
        }
    }
}
