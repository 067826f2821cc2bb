//! A watch that reports each change once, also when a member fails.

use crate::{
    Client, KeyValue, Keys, Result, Revision,
    proto::{
        etcdserverpb::{
            WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse, watch_client::WatchClient,
            watch_request::RequestUnion,
        },
        mvccpb::{Event, event::EventType},
    },
    transport::{Channel, TOKEN_ERRORS, is_temporary, requiring_leader},
};
use bytes::Bytes;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use std::{sync::Mutex, time::Duration};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status, Streaming};

/// Pause after the end of a stream, so that a member that ends each stream at once causes no busy loop.
const PAUSE: Duration = Duration::from_millis(50);

/// A change of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// The key was written.
    Put(KeyValue),
    /// The key was deleted, or its lease has ended.
    Delete(Bytes),
}

impl Change {
    /// The changed key.
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Put(KeyValue { key, .. }) | Self::Delete(key) => key,
        }
    }
}

/// The reason why changes may be missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Gap {
    /// The cluster has compacted the history that was not yet reported.
    Compacted,
    /// The cluster was restored from an earlier state.
    Restored,
}

/// The result of [`Watch::next`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Update {
    /// All changes of one or more revisions, in order.
    Changes(Vec<Change>),
    /// Changes up to [`Watch::revision`] may be missing. The watch continues after that revision.
    Gap(Gap),
}

/// The changes of some keys, each once and in order. See [`Client::watch`].
#[derive(Debug)]
pub struct Watch {
    client: Client,
    keys: Keys,
    revision: Revision,
    stream: Option<Box<Stream>>,
    /// A member has reported a revision below `revision`.
    is_behind: bool,
    is_broken: bool,
    resumed: Option<Instant>,
}

#[derive(Debug)]
struct Stream {
    requests: UnboundedSender<WatchRequest>,
    /// The mutex is never locked. It only makes the watch `Sync`.
    responses: Mutex<Streaming<WatchResponse>>,
    /// The ID of the newest watch on this stream.
    id: i64,
    is_cancelled: bool,
}

impl Client {
    /// Watches for all changes after a revision, such as that of [`Self::list`].
    pub fn watch(&self, keys: Keys, after: Revision) -> Watch {
        let client = self.clone();
        Watch {
            client,
            keys,
            revision: after,
            stream: None,
            is_behind: false,
            is_broken: false,
            resumed: None,
        }
    }
}

impl Watch {
    /// Waits for the next update. After an error or a dropped call, the next call continues without a loss.
    pub async fn next(&mut self) -> Result<Update> {
        loop {
            // A member that lags behind will catch up. A cluster that was restored may never reach the revision.
            if self.is_behind {
                let newest = self.client.revision(self.keys.clone()).await?;
                self.is_behind = false;
                if newest < self.revision {
                    self.restart(self.keys.clone(), newest);
                    return Ok(Update::Gap(Gap::Restored));
                }
            }
            let response = self.response().await?;
            let newest = response.header.unwrap_or_default().revision;
            if response.compact_revision > 0 {
                self.restart(self.keys.clone(), response.compact_revision);
                return Ok(Update::Gap(Gap::Compacted));
            } else if response.canceled {
                // A new stream has a new login, and reports a lasting reason as an error.
                self.stream = None;
                sleep(PAUSE).await;
            } else if let Some(last) = response.events.last() {
                self.revision = last.kv.as_ref().map_or(self.revision, |kv| kv.mod_revision);
                let changes = response.events.into_iter().map(|event| change(event, self.client.prefix()));
                return Ok(Update::Changes(changes.collect()));
            } else if response.created {
                self.is_behind = newest < self.revision;
            } else {
                self.revision = self.revision.max(newest);
            }
        }
    }

    /// All changes up to this revision were reported.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Lets the next call watch other keys, on the same stream. Until then, the member sends no changes.
    pub(crate) fn restart(&mut self, keys: Keys, after: Revision) {
        (self.keys, self.revision, self.is_behind) = (keys, after, false);
        self.suspend();
    }

    /// Stops the changes until the next call.
    pub(crate) fn suspend(&mut self) {
        if let Some(stream) = self.stream.as_mut().filter(|stream| !stream.is_cancelled) {
            stream.is_cancelled = true;
            stream.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: stream.id }));
        }
    }

    /// Completes when the key that existed at a revision is deleted, or after a gap.
    pub(crate) async fn deletion(&mut self, key: &[u8], after: Revision) -> Result<()> {
        self.restart(Keys::one(key), after);
        while let Update::Changes(changes) = self.next().await? {
            if changes.iter().any(|change| matches!(change, Change::Delete(_))) {
                break;
            }
        }
        self.suspend();
        Ok(())
    }

    /// Whether the stream has ended, and no new one is open yet.
    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// The time at which the watch has last recovered from a broken stream.
    pub(crate) fn resumed(&self) -> Option<Instant> {
        self.resumed
    }

    async fn response(&mut self) -> Result<WatchResponse> {
        let (key, range_end) = self.keys.bounds(self.client.prefix());
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision: self.revision.saturating_add(1),
            progress_notify: true,
            watch_id: 1,
            ..WatchCreateRequest::default()
        };
        while let Some(stream) = &mut self.stream {
            if std::mem::take(&mut stream.is_cancelled) {
                stream.id += 1;
                let create = WatchCreateRequest { watch_id: stream.id, ..create.clone() };
                stream.send(RequestUnion::CreateRequest(create));
            }
            match stream.receive().await {
                // The rejection of a watch has no ID.
                Ok(response) if response.watch_id == stream.id || response.created && response.canceled => {
                    return Ok(response);
                }
                Ok(_) => {}
                Err(status) => {
                    (self.stream, self.is_broken) = (None, true);
                    if !is_temporary(&status) && !TOKEN_ERRORS.contains(&status.message()) {
                        return Err(status.into());
                    }
                    sleep(PAUSE).await;
                }
            }
        }
        let open = |channel| Stream::open(channel, create.clone());
        let (stream, first) = Box::pin(self.client.members.ask(self.client.answer_limit(), open)).await?;
        self.stream = Some(stream);
        if std::mem::take(&mut self.is_broken) {
            self.resumed = Some(Instant::now());
        }
        Ok(first)
    }
}

impl Stream {
    async fn open(
        channel: Channel,
        create: WatchCreateRequest,
    ) -> Result<(Box<Self>, WatchResponse), Status> {
        let (id, (requests, sent)) = (create.watch_id, unbounded());
        // etcd sends the headers only with the first response.
        let _ = requests
            .unbounded_send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
        let mut service = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
        let responses = Mutex::new(service.watch(requiring_leader(sent)).await?.into_inner());
        let mut stream = Box::new(Self { requests, responses, id, is_cancelled: false });
        let first = stream.receive().await?;
        if !first.canceled || first.compact_revision > 0 {
            return Ok((stream, first));
        }
        let reason = first.cancel_reason.rsplit("desc = ").next().unwrap_or_default();
        let is_lasting = reason.ends_with("permission denied") || TOKEN_ERRORS.contains(&reason);
        Err(Status::new(if is_lasting { Code::PermissionDenied } else { Code::Unavailable }, reason))
    }

    /// If the stream has ended, [`Self::receive`] fails.
    fn send(&self, request: RequestUnion) {
        let _ = self.requests.unbounded_send(WatchRequest { request_union: Some(request) });
    }

    async fn receive(&mut self) -> Result<WatchResponse, Status> {
        let responses = self.responses.get_mut().expect("never locked");
        responses.message().await?.ok_or_else(|| Status::unavailable("the stream ended"))
    }
}

fn change(event: Event, prefix: &str) -> Change {
    let kind = event.r#type();
    let kv = KeyValue::new(event.kv.unwrap_or_default(), prefix);
    if kind == EventType::Delete { Change::Delete(kv.key) } else { Change::Put(kv) }
}
