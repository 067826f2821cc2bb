//! Waits for changes of keys, and converts them to rows of a snapshot.

pub use quorate_node::client::watch::{changed, follow};

use super::{Client, requests::only};
use bytes::Bytes;
use quorate_core::{
    kv::mvcc::KeyValue,
    types::{LeaseId, Revision, RevisionId},
};
use quorate_etcd::change_row;
use quorate_web::proto::mvccpb::{Event, event::EventType};
use std::{ops::ControlFlow, time::Duration};
use tokio::time::sleep;
use tonic::{Code, Status};

/// Pause between two attempts of a wait without a time limit.
const PAUSE: Duration = Duration::from_secs(1);

/// Waits until a key is deleted. Also returns if the history is compacted, because the key may have been
/// deleted.
pub async fn deleted(client: &Client, key: &str, from: i64) -> Result<(), Status> {
    let is_deleted = |event: &Event| {
        if event.r#type() == EventType::Delete { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    follow(client, &only(key), from, is_deleted)
        .await
        .or_else(|status| if status.code() == Code::Aborted { Ok(()) } else { Err(status) })
}

/// Waits until a key does not exist, also while no member answers. `created`: only the key that was created
/// at this revision counts.
pub async fn gone(client: &Client, key: &str, created: Option<i64>) {
    loop {
        let waited = match client.range(&only(key)).await {
            Ok(found) => match found.kvs.first() {
                Some(kv) if created.is_none_or(|created| created == kv.create_revision) => {
                    deleted(client, key, found.header.unwrap_or_default().revision + 1).await
                }
                _ => return,
            },
            Err(status) => Err(status),
        };
        if waited.is_err() {
            sleep(PAUSE).await;
        }
    }
}

/// The changes of each revision, as rows of a snapshot's keys.
pub fn rows_by_revision(events: &[Event]) -> impl Iterator<Item = (Revision, Vec<(Bytes, Bytes)>)> {
    let revision = |event: &Event| Revision(event.kv.as_ref().map_or(0, |kv| kv.mod_revision));
    events.chunk_by(move |one, next| revision(one) == revision(next)).map(move |changes| {
        let main = revision(&changes[0]);
        (
            main,
            (0..).zip(changes).map(|(sub, event)| change_of_event(RevisionId { main, sub }, event)).collect(),
        )
    })
}

/// An event as a row of a snapshot's keys. Its position within the revision is not in the event.
fn change_of_event(id: RevisionId, event: &Event) -> (Bytes, Bytes) {
    let kv = event.kv.clone().unwrap_or_default();
    let change = KeyValue {
        key: kv.key,
        create_revision: Revision(kv.create_revision),
        mod_revision: Revision(kv.mod_revision),
        version: kv.version,
        value: kv.value,
        lease: LeaseId(kv.lease),
    };
    change_row(id, &change, event.r#type() == EventType::Delete)
}
