//! A client's watch stream, and a check for missing or repeated revisions.

use crate::{client::Client, wait::PATIENCE};
use anyhow::{Result, ensure};
use futures::channel::mpsc;
use quorate_web::proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
    watch_client::WatchClient, watch_request::RequestUnion,
};
use quorate_web::proto::mvccpb::Event;
use tonic::{Status, Streaming};

/// A stream with any number of watches.
#[derive(Debug)]
pub struct Watcher {
    requests: mpsc::UnboundedSender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Watcher {
    /// Opens a stream with its first watch: etcd sends no response before the first request.
    pub async fn open(client: &Client, first: WatchCreateRequest) -> Result<Self, Status> {
        let (requests, queue) = mpsc::unbounded();
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(first)) };
        requests.unbounded_send(create).expect("the queue is here");
        let mut client = WatchClient::new(client.channel()).max_decoding_message_size(usize::MAX);
        let responses = client.watch(queue).await?.into_inner();
        Ok(Self { requests, responses })
    }

    fn send(&self, request: RequestUnion) {
        // If the stream has ended, the next read returns the error.
        let _ = self.requests.unbounded_send(WatchRequest { request_union: Some(request) });
    }

    pub fn create(&self, create: WatchCreateRequest) {
        self.send(RequestUnion::CreateRequest(create));
    }

    pub fn cancel(&self, watch_id: i64) {
        self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
    }

    pub fn ask_progress(&self) {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    /// The next response, within [`PATIENCE`].
    pub async fn next(&mut self) -> Result<WatchResponse, Status> {
        let next = tokio::time::timeout(PATIENCE, self.responses.message()).await;
        let next =
            next.map_err(|_| Status::deadline_exceeded(format!("no watch response in {PATIENCE:?}")))?;
        next?.ok_or_else(|| Status::unknown("the stream ended"))
    }

    /// Reads responses until `count` events have arrived, of any watch of the stream.
    pub async fn events(&mut self, count: usize) -> Result<Vec<Event>, Status> {
        let mut events = Vec::new();
        while events.len() < count {
            events.extend(self.next().await?.events);
        }
        Ok(events)
    }
}

/// Checks the events of a watch on all keys, where each revision has exactly one event: no revision may be
/// missing or repeated.
#[derive(Debug)]
pub struct Sequence {
    /// The next expected revision.
    pub next: i64,
}

impl Sequence {
    /// Checks the events of one response.
    pub fn take(&mut self, response: &WatchResponse) -> Result<()> {
        for event in &response.events {
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            ensure!(revision == self.next, "received revision {revision}, expected {}", self.next);
            self.next += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_web::proto::mvccpb::KeyValue;

    fn told(revisions: &[i64]) -> WatchResponse {
        let event = |&mod_revision: &i64| Event {
            kv: Some(KeyValue { mod_revision, ..KeyValue::default() }),
            ..Event::default()
        };
        WatchResponse { events: revisions.iter().map(event).collect(), ..WatchResponse::default() }
    }

    #[test]
    fn missing_and_repeated_revisions_are_detected() {
        let mut sequence = Sequence { next: 5 };
        sequence.take(&told(&[5, 6])).expect("in order");
        assert!(sequence.take(&told(&[6])).is_err());
        assert!(sequence.take(&told(&[8])).is_err());
        sequence.take(&told(&[7])).expect("the one to come");
    }
}
