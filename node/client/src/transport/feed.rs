//! The stream of a watch at one member, and the position from which a watch continues at the next.

use super::{Channel, TOKEN_ERRORS, is_temporary, requiring_leader};
use crate::proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
    watch_client::WatchClient, watch_request::RequestUnion,
};
use futures::channel::mpsc::{UnboundedSender, unbounded};
use std::{sync::Mutex, time::Duration};
use tokio::time::sleep;
use tonic::{Status, Streaming};

/// Pause after the end of a stream, so that a member that ends each stream at once causes no busy loop.
const PAUSE: Duration = Duration::from_millis(50);
/// The ID in the rejection of a watch, and in the response to a request for progress.
const NO_WATCH: i64 = -1;

/// The responses of a watch, over one stream after the other. Each change is in exactly one of them.
#[derive(Debug)]
pub struct Feed {
    /// Its start revision follows the last response.
    request: WatchCreateRequest,
    stream: Option<Box<WatchStream>>,
    /// The stream has no watch until the next [`Self::receive`].
    is_suspended: bool,
}

impl Feed {
    /// A feed without a stream.
    pub fn new(request: WatchCreateRequest) -> Self {
        Self { request, stream: None, is_suspended: false }
    }

    /// The request that opens the next stream.
    pub fn request(&self) -> &WatchCreateRequest {
        &self.request
    }

    /// Continues with a stream that was opened with [`Self::request`].
    pub fn connect(&mut self, stream: WatchStream) {
        (self.stream, self.is_suspended) = (Some(Box::new(stream)), false);
    }

    /// Whether the feed has a stream.
    pub fn is_connected(&self) -> bool {
        self.stream.is_some()
    }

    /// Waits for the next response. `None` and an error mean that the feed needs a new stream.
    pub async fn receive(&mut self) -> Result<Option<WatchResponse>, Status> {
        let Some(stream) = &mut self.stream else { return Ok(None) };
        if std::mem::take(&mut self.is_suspended) {
            stream.id += 1;
            let request = WatchCreateRequest { watch_id: stream.id, ..self.request.clone() };
            stream.send(RequestUnion::CreateRequest(request));
        }
        match stream.receive().await {
            Ok(response) => {
                self.advance(&response);
                Ok(Some(response))
            }
            Err(status) if is_temporary(&status) || TOKEN_ERRORS.contains(&status.message()) => {
                self.disconnect().await;
                Ok(None)
            }
            Err(status) => {
                self.stream = None;
                Err(status)
            }
        }
    }

    /// Asks the member for a response with its current revision.
    pub fn request_progress(&self) {
        if let Some(stream) = &self.stream {
            stream.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        }
    }

    pub(crate) async fn disconnect(&mut self) {
        self.stream = None;
        sleep(PAUSE).await;
    }

    /// Continues with another watch on the same stream.
    pub(crate) fn replace(&mut self, request: WatchCreateRequest) {
        self.request = request;
        self.suspend();
    }

    /// Stops the responses until the next [`Self::receive`].
    pub(crate) fn suspend(&mut self) {
        if let (Some(stream), false) = (&mut self.stream, std::mem::replace(&mut self.is_suspended, true)) {
            stream.first = None;
            stream.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: stream.id }));
        }
    }

    fn advance(&mut self, response: &WatchResponse) {
        let start = &mut self.request.start_revision;
        // A new watch with a start revision still has older changes to report than the revision in its header.
        if response.canceled || response.compact_revision > 0 || response.created && *start != 0 {
            return;
        }
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        let reported = last.map_or(response.header.unwrap_or_default().revision, |kv| kv.mod_revision);
        *start = reported.saturating_add(1).max(*start);
    }
}

/// A watch at one member. It ends with its connection, or when the member loses its leader.
#[derive(Debug)]
pub struct WatchStream {
    requests: UnboundedSender<WatchRequest>,
    /// The mutex is never locked. It only makes the stream `Sync`.
    responses: Mutex<Streaming<WatchResponse>>,
    /// The response that [`Self::open`] has waited for, until it is received.
    first: Option<WatchResponse>,
    /// The ID of the newest watch on this stream.
    id: i64,
}

impl WatchStream {
    /// Waits until the member has created or rejected the watch. No response may have more than `bytes_max`.
    pub async fn open(
        channel: Channel,
        create: WatchCreateRequest,
        bytes_max: usize,
    ) -> Result<Self, Status> {
        let (requests, sent) = unbounded();
        // etcd sends the headers only with the first response.
        let _ = requests
            .unbounded_send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
        let mut service = WatchClient::new(channel).max_decoding_message_size(bytes_max);
        let mut responses = service.watch(requiring_leader(sent)).await?.into_inner();
        let first = next(&mut responses).await?;
        // With this error, the client logs in again.
        if let Some(error) = TOKEN_ERRORS.into_iter().find(|error| first.cancel_reason.ends_with(error)) {
            return Err(Status::unauthenticated(error));
        }
        Ok(Self { requests, responses: Mutex::new(responses), id: first.watch_id, first: Some(first) })
    }

    /// Waits for the next response, beginning with that to the creation.
    pub async fn receive(&mut self) -> Result<WatchResponse, Status> {
        if let Some(first) = self.first.take() {
            return Ok(first);
        }
        loop {
            let response = next(self.responses.get_mut().expect("never locked")).await?;
            let is_rejection = response.created && response.canceled;
            if is_rejection || [self.id, NO_WATCH].contains(&response.watch_id) {
                return Ok(response);
            }
        }
    }

    /// The reason if the member has not created the watch. A compaction is no rejection.
    pub(crate) fn rejection(&self) -> Option<&str> {
        let first = self.first.as_ref().filter(|first| first.canceled && first.compact_revision == 0)?;
        first.cancel_reason.rsplit("desc = ").next()
    }

    /// If the stream has ended, [`Self::receive`] fails.
    fn send(&self, request: RequestUnion) {
        let _ = self.requests.unbounded_send(WatchRequest { request_union: Some(request) });
    }
}

async fn next(responses: &mut Streaming<WatchResponse>) -> Result<WatchResponse, Status> {
    responses.message().await?.ok_or_else(|| Status::unavailable("the stream ended"))
}
