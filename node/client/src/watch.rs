//! A watch that reports each change once, also when a member fails.

use crate::{
    Client, KeyValue, Keys, Result, Revision,
    proto::{
        etcdserverpb::{WatchCreateRequest, WatchResponse},
        mvccpb::{Event, event::EventType},
    },
    transport::{Channel, Feed, WatchStream},
};
use bytes::Bytes;
use tokio::time::Instant;
use tonic::Status;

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
    feed: Feed,
    /// A member has reported a revision below [`Self::revision`].
    is_behind: bool,
    /// The feed has had a stream.
    was_connected: bool,
    resumed: Option<Instant>,
}

impl Client {
    /// Watches for all changes after a revision, such as that of [`Self::list`].
    pub fn watch(&self, keys: Keys, after: Revision) -> Watch {
        let feed = Feed::new(request(&keys, self.prefix(), after));
        Watch { client: self.clone(), keys, feed, is_behind: false, was_connected: false, resumed: None }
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
                if newest < self.revision() {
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
                self.feed.disconnect().await;
            } else if !response.events.is_empty() {
                let changes = response.events.into_iter().map(|event| change(event, self.client.prefix()));
                return Ok(Update::Changes(changes.collect()));
            } else if response.created {
                self.is_behind = newest < self.revision();
            }
        }
    }

    /// All changes up to this revision were reported.
    pub fn revision(&self) -> Revision {
        self.feed.request().start_revision - 1
    }

    /// Lets the next call watch other keys, on the same stream. Until then, the member sends no changes.
    pub(crate) fn restart(&mut self, keys: Keys, after: Revision) {
        self.feed.replace(request(&keys, self.client.prefix(), after));
        (self.keys, self.is_behind) = (keys, false);
    }

    /// Stops the changes until the next call.
    pub(crate) fn suspend(&mut self) {
        self.feed.suspend();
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
        self.was_connected && !self.feed.is_connected()
    }

    /// The time at which the watch has last recovered from a broken stream, or its mirror from a gap.
    pub(crate) fn resumed(&self) -> Option<Instant> {
        self.resumed
    }

    pub(crate) fn note_resumption(&mut self) {
        self.resumed = Some(Instant::now());
    }

    /// The next response of any member.
    pub(crate) async fn response(&mut self) -> Result<WatchResponse> {
        loop {
            if let Some(response) = self.feed.receive().await? {
                return Ok(response);
            }
            let open = |channel| open(channel, self.feed.request().clone());
            let stream = Box::pin(self.client.members.ask(self.client.answer_limit(), open)).await?;
            self.feed.connect(stream);
            if std::mem::replace(&mut self.was_connected, true) {
                self.note_resumption();
            }
        }
    }
}

fn request(keys: &Keys, prefix: &str, after: Revision) -> WatchCreateRequest {
    let (key, range_end) = keys.bounds(prefix);
    let start_revision = after.max(0).saturating_add(1);
    WatchCreateRequest {
        key,
        range_end,
        start_revision,
        progress_notify: true,
        ..WatchCreateRequest::default()
    }
}

async fn open(channel: Channel, request: WatchCreateRequest) -> Result<WatchStream, Status> {
    let stream = WatchStream::open(channel, request, usize::MAX).await?;
    match stream.rejection() {
        None => Ok(stream),
        Some(reason) if reason.ends_with("permission denied") => Err(Status::permission_denied(reason)),
        Some(reason) => Err(Status::unavailable(reason)),
    }
}

fn change(event: Event, prefix: &str) -> Change {
    let kind = event.r#type();
    let kv = KeyValue::new(event.kv.unwrap_or_default(), prefix);
    if kind == EventType::Delete { Change::Delete(kv.key) } else { Change::Put(kv) }
}
