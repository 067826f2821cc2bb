//! Converts the responses of a watch to the types of the server, and its events to rows of a snapshot.

use bytes::Bytes;
use prost::Message as _;
use quorate_client::proto::etcdserverpb as library;
use quorate_core::{
    kv::mvcc::KeyValue,
    types::{LeaseId, Revision, RevisionId},
};
use quorate_etcd::change_row;
use quorate_web::proto::{
    etcdserverpb::WatchResponse,
    mvccpb::{Event, event::EventType},
};

/// The library builds without the server, so it has its own types for the same messages.
pub fn converted(response: &library::WatchResponse) -> WatchResponse {
    WatchResponse::decode(Bytes::from(response.encode_to_vec())).expect("both types have one definition")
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
