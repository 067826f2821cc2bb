//! Encodes a watch response whose previous key-values are read only while it is sent.

use crate::{
    api::{
        grpc::{convert, kv::slices::Slices, responses::EVENTS_FIELD},
        http::gateway::stream::WHOLE_LINE_BYTES,
    },
    proto::{
        encoded::{WatchResponse, decoded},
        etcdserverpb as pb, mvccpb,
    },
};
use prost::{Message as _, encoding};
use quorate_core::{command::RequestError, machine::View, storage::StateReader, watch::WatchEvent};
use std::sync::Arc;

struct Encoder<R: StateReader> {
    view: Arc<View<R>>,
    /// The unsent bytes before the events.
    head: Vec<u8>,
    events: Arc<[WatchEvent]>,
    sent_events: usize,
    is_json: bool,
}

/// The message or the line of JSON that consists of `head` and at least one event.
pub(super) fn watch_slices<R: StateReader>(
    view: Arc<View<R>>,
    head: &WatchResponse,
    events: Arc<[WatchEvent]>,
    is_json: bool,
) -> Slices {
    let field_bytes = |bytes: u64| 1 + encoding::encoded_len_varint(bytes) as u64 + bytes;
    let (mut bytes, mut largest_bytes) = (head.encoded_len() as u64, 0_u64);
    for event in events.iter() {
        let unread_bytes = if is_readable(&view, event) { field_bytes(event.unread_bytes.into()) } else { 0 };
        let event_bytes = field_bytes(convert::event(event).encoded_len() as u64 + unread_bytes);
        (bytes, largest_bytes) = (bytes + event_bytes, largest_bytes.max(event_bytes));
    }
    let is_whole = is_json && bytes <= WHOLE_LINE_BYTES as u64;
    let head = if is_json {
        // Base64 adds a third.
        (bytes, largest_bytes) = (bytes * 4 / 3, largest_bytes * 4 / 3);
        let object = serde_json::to_string(&decoded::<pb::WatchResponse>(head)).expect("it has no enum");
        [r#"{"result":"#, &object[..object.len() - 1], r#","events":["#].concat().into_bytes()
    } else {
        head.encode_to_vec()
    };
    let mut encoder = Encoder { view, head, events, sent_events: 0, is_json };
    let append = move |bytes: usize, slice: &mut Vec<u8>| encoder.append(bytes, slice);
    Slices::of_encoder(Box::new(append), bytes, largest_bytes, is_whole)
}

/// As in etcd, a previous key-value is missing if it is compacted before its response begins.
fn is_readable<R: StateReader>(view: &View<R>, event: &WatchEvent) -> bool {
    event.unread_bytes > 0 && event.kv.mod_revision() > view.compact_revision()
}

impl<R: StateReader> Encoder<R> {
    fn append(&mut self, bytes: usize, slice: &mut Vec<u8>) -> Result<bool, RequestError> {
        slice.append(&mut self.head);
        // The JSON of a small event is several times as long as its protobuf.
        let wanted = if self.is_json { bytes / 4 } else { bytes };
        let (view, rest, mut sum) = (&*self.view, &self.events[self.sent_events..], 0);
        let last = rest.iter().position(|event| {
            sum += event.bytes();
            sum >= wanted
        });
        let events = last.map_or(rest, |last| &rest[..=last]);
        let unread = events.iter().filter(|event| is_readable(view, event));
        let mut previous = view.read_before(unread.map(|event| (&event.kv, event.unread_bytes)))?.into_iter();
        for event in events {
            let mut message = convert::event(event);
            if is_readable(view, event) {
                message.prev_kv = previous.next().map(|kv| kv.0);
            }
            self.sent_events += 1;
            if self.is_json {
                serde_json::to_writer(&mut *slice, &decoded::<mvccpb::Event>(&message))
                    .expect("its type is known");
                let after = if self.sent_events < self.events.len() { "," } else { "]}}\n" };
                slice.extend_from_slice(after.as_bytes());
            } else {
                encoding::message::encode(EVENTS_FIELD, &message, slice);
            }
        }
        Ok(self.sent_events == self.events.len())
    }
}
