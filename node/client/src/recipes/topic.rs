//! A topic is one key, and each write to it is a message.

use crate::{
    Change, Client, Gap, KeyValue, Keys, Op, Result, Revision, Txn, Update, Watch, marks::Writer,
    proto::etcdserverpb::RangeRequest,
};
use bytes::Bytes;
use std::collections::VecDeque;

/// Messages that all subscribers receive in the same order. They stay until the cluster compacts its history.
#[derive(Clone, Debug)]
pub struct Topic {
    client: Client,
    key: String,
    writer: Writer,
}

impl Client {
    /// The topic with this name.
    pub fn topic(&self, name: &str) -> Topic {
        let key = format!("messages/{name}");
        Topic { client: self.clone(), writer: Writer::new(self, &key), key }
    }
}

impl Topic {
    /// Publishes a message exactly once, also if a member fails. Returns its position.
    pub async fn publish(&self, message: impl AsRef<[u8]>) -> Result<Revision> {
        self.writer.run(Op::put(&self.key, message)).await
    }

    /// Receives the messages that are published from now on.
    pub async fn subscribe(&self) -> Result<Subscription> {
        let mut outcome = self.client.repeat(&Txn::of([Op::names(Keys::one(&self.key), 0)])).await?;
        let [last] = outcome.take_keys();
        Ok(Subscription { last, ..self.resume(outcome.revision) })
    }

    /// Receives the messages after a [`Subscription::position`].
    pub fn resume(&self, position: Revision) -> Subscription {
        Subscription {
            client: self.client.clone(),
            key: Keys::one(&self.key),
            watch: self.client.watch(Keys::one(&self.key), position),
            position,
            last: None,
            unread: VecDeque::new(),
            is_compacted: false,
        }
    }
}

/// The result of [`Subscription::next`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Delivery {
    /// The next message.
    Message(Bytes),
    /// Messages before the next one may be missing.
    Gap(Gap),
}

/// The messages of a [`Topic`], each once and in order.
#[derive(Debug)]
pub struct Subscription {
    client: Client,
    key: Keys,
    watch: Watch,
    position: Revision,
    /// The key as it was at `position`, if it existed and is known.
    last: Option<KeyValue>,
    unread: VecDeque<KeyValue>,
    /// The watch has skipped history that was not yet examined.
    is_compacted: bool,
}

impl Subscription {
    /// Waits for the next message or gap. After an error or a dropped call, the next call continues without a loss.
    pub async fn next(&mut self) -> Result<Delivery> {
        loop {
            if let Some(message) = self.unread.pop_front() {
                self.position = message.modified;
                return Ok(Delivery::Message(self.last.insert(message).value.clone()));
            }
            if self.is_compacted {
                if self.has_missed().await? {
                    return Ok(Delivery::Gap(Gap::Compacted));
                }
                continue;
            }
            match self.watch.next().await? {
                Update::Changes(changes) => self.unread.extend(changes.into_iter().filter_map(|change| {
                    if let Change::Put(message) = change { Some(message) } else { None }
                })),
                Update::Gap(Gap::Compacted) => self.is_compacted = true,
                Update::Gap(Gap::Restored) => {
                    (self.position, self.last) = (self.watch.revision(), None);
                    return Ok(Delivery::Gap(Gap::Restored));
                }
            }
        }
    }

    /// Store this after each delivery, and pass it to [`Topic::resume`] after a restart.
    pub fn position(&self) -> Revision {
        self.position
    }

    /// A compaction keeps the newest message up to its revision. The version of that message shows whether it had
    /// unread predecessors.
    async fn has_missed(&mut self) -> Result<bool> {
        let at_compaction = RangeRequest { revision: self.watch.revision(), ..RangeRequest::default() };
        let read = self.client.repeat(&Txn::of([Op::read(self.key.clone(), at_compaction)])).await;
        let [kept] = match read {
            // The next compaction has come. The watch tells its revision if it begins before this one.
            Err(error) if error.is_compacted() => {
                self.watch.restart(self.key.clone(), self.position);
                self.is_compacted = false;
                return Ok(false);
            }
            read => read?.take_keys(),
        };
        self.is_compacted = false;
        // Without the key, it is unknown whether messages came before its deletion.
        let Some(kept) = kept else { return Ok(self.last.take().is_some()) };
        if kept.modified <= self.position {
            self.last = Some(kept);
            return Ok(false);
        }
        let is_next = match &self.last {
            Some(last) => (kept.created, kept.version) == (last.created, last.version + 1),
            None => kept.version == 1,
        };
        self.unread.push_back(kept);
        Ok(!is_next)
    }
}
