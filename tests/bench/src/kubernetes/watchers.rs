//! The watches of API servers, and the check that they miss no event.
//!
//! The watches of one client cover all keys, and each revision changes keys of only one kind. So a client has
//! missed no revision if each watch receives rising revisions, and their number is that of all new revisions.

use super::{members::Members, objects::prefix_end};
use futures::future::try_join_all;
use harness::{
    load::connection::{Connection, WATCH},
    prelude::*,
};
use prost::Message as _;
use quorate_web::proto::{etcdserverpb::watch_request::RequestUnion, mvccpb::event::EventType};
use std::cell::Cell;

/// The watches of all clients.
pub struct Watchers<'a> {
    prefixes: &'a [Vec<String>],
    /// The watches begin after this revision.
    start: i64,
    /// The number of revisions that each client has received.
    received: Vec<Cell<i64>>,
}

impl<'a> Watchers<'a> {
    /// `prefixes` has a list for each client.
    pub fn new(prefixes: &'a [Vec<String>], start: i64) -> Self {
        Self { prefixes, start, received: vec![Cell::new(0); prefixes.len()] }
    }

    /// Receives events, on a connection for each watch. Returns only with an error.
    pub async fn follow(&self, members: &Members) -> Result<()> {
        let clients = self.prefixes.iter().zip(&self.received);
        let watches = clients.flat_map(|(all, received)| all.iter().map(move |prefix| (prefix, received)));
        let watches = watches.enumerate().map(async |(number, (prefix, received))| {
            self.watch(members.connect(number).await?, prefix, received).await
        });
        try_join_all(watches).await?;
        Ok(())
    }

    async fn watch(&self, connection: Connection, prefix: &str, received: &Cell<i64>) -> Result<()> {
        let stream = connection.stream(WATCH)?;
        let create = WatchCreateRequest {
            start_revision: self.start + 1,
            prev_kv: true,
            ..message::watch(prefix, &prefix_end(prefix))
        };
        stream.send(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
        let mut last = self.start;
        loop {
            let next = async { check(&WatchResponse::decode(stream.next().await?)?, &mut last) };
            let revisions = next.await.with_context(|| format!("the watch of {prefix} failed"))?;
            received.set(received.get() + revisions);
        }
    }

    /// Waits until each client has received every revision. Writes must have ended.
    pub async fn catch_up(&self, cluster: &Cluster) -> Result<()> {
        eventually("the watchers have received every revision", async || {
            let expected = cluster.revision().await? - self.start;
            for received in self.received.iter().map(Cell::get) {
                ensure!(received == expected, "a client has received {received} of {expected} revisions");
            }
            Ok(())
        })
        .await
    }
}

/// Returns the number of revisions in a response. `last` is the newest revision of the watch so far.
fn check(response: &WatchResponse, last: &mut i64) -> Result<i64> {
    let WatchResponse { canceled, compact_revision, cancel_reason, events, .. } = response;
    ensure!(!canceled, "cancelled after revision {last} (compacted: {compact_revision}) {cancel_reason}");
    let mut revisions = 0;
    for event in events {
        let kv = event.kv.as_ref().context("an event has no key")?;
        let revision = kv.mod_revision;
        // Only the end of a lease changes several keys in one revision.
        let continues = revisions > 0 && revision == *last && event.r#type() == EventType::Delete;
        ensure!(revision > *last || continues, "received revision {revision} after {last}");
        let has_previous = event.prev_kv.as_ref().is_some_and(|previous| !previous.value.is_empty());
        ensure!(has_previous || kv.version == 1, "an event of revision {revision} has no previous value");
        revisions += i64::from(!continues);
        *last = revision;
    }
    Ok(revisions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_web::proto::mvccpb::{Event, KeyValue};

    #[test]
    fn repeated_events_and_missing_previous_values_are_detected() {
        let event = |kind: EventType, mod_revision, previous: &'static str| Event {
            r#type: kind.into(),
            kv: Some(KeyValue { mod_revision, version: 2, ..KeyValue::default() }),
            prev_kv: Some(KeyValue { value: previous.into(), ..KeyValue::default() }),
        };
        let (put, delete) = (event(EventType::Put, 6, "old"), event(EventType::Delete, 9, "old"));
        let count = |events| check(&WatchResponse { events, ..WatchResponse::default() }, &mut 5).ok();
        assert_eq!(count(vec![put.clone(), delete.clone(), delete.clone()]), Some(2));
        assert_eq!(count(vec![put.clone(), put.clone()]), None);
        assert_eq!(count(vec![delete, put]), None);
        assert_eq!(count(vec![event(EventType::Put, 6, "")]), None);
    }
}
