//! The encoder of all responses with key-values: ranges, txns, previous values and events, for gRPC and as JSON.
//!
//! Stored key-values are protobuf already, so gRPC copies them as they are. Those that are not in memory yet, and
//! the events that many watchers share, stay a [`Part`] of the [`Message`] until the transport asks for them.
//! A small response has no such part, and is one slice.

mod fields;
pub(crate) mod slices;
#[cfg(test)]
mod tests;

use crate::{
    api::grpc::{PREFIX_BYTES, responses::prefix},
    api_error::ApiError,
    proto::etcdserverpb::{self as pb, ResponseHeader},
};
use bytes::Bytes;
use fields::Field;
use quorate_core::knob;
use quorate_core::{
    command::{DeleteRangeReply, OpReply, PutReply, RangeReply, TxnReply},
    kv::mvcc::{EncodedKeyValue, EventKind, Unread},
    watch::{UnreadEvents, WatchEvent, WatchResponse},
};
use std::{collections::VecDeque, sync::Arc};

/// A watch response up to this size is one chunk of HTTP, because some clients parse each chunk as a line.
pub(crate) const WHOLE_LINE_BYTES: usize = 8 << 20;
/// Events of this size are encoded at once. Each watcher then has its own copy.
const EVENTS_BYTES: usize = 32 << 10;
/// The size of a header and the other small fields, roughly.
const HEAD_BYTES: usize = 128;

const KVS: Field = (2, "kvs");
const EVENTS: Field = (11, "events");

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    Protobuf,
    Json,
}

/// A response: its parts, then its tail.
pub(crate) struct Message {
    format: Format,
    parts: VecDeque<Part>,
    tail: Vec<u8>,
    /// The size of the parts: exact for protobuf, and estimated for JSON.
    parts_bytes: u64,
    /// The size of the largest key-value or event that is not encoded yet.
    largest_bytes: u64,
    /// In JSON: whether an object or a list has just begun, so that no comma is due.
    is_first: bool,
    /// Whether a large key-value becomes a part, instead of a copy.
    shares: bool,
    /// Whether the transport must get the response in one piece.
    is_whole: bool,
}

enum Part {
    Encoded(Vec<u8>),
    Shared(Bytes),
    /// All values of a field.
    KeyValues(Field, Box<Unread>),
    UnreadEvents(Box<UnreadEvents>),
    /// The events from this position on.
    Events(Arc<[WatchEvent]>, usize),
}

impl Message {
    fn new(format: Format, capacity: usize) -> Self {
        Self {
            format,
            parts: VecDeque::new(),
            tail: Vec::with_capacity(capacity),
            parts_bytes: 0,
            largest_bytes: 0,
            is_first: true,
            shares: false,
            is_whole: false,
        }
    }

    /// The message of gRPC or the body of JSON with a reply.
    ///
    /// # Errors
    /// It is too large for gRPC.
    pub fn of_reply(
        format: Format,
        header: Option<ResponseHeader>,
        reply: OpReply,
    ) -> Result<Self, ApiError> {
        Self::framed(format, read_bytes(&reply), |message| message.reply(header, reply))
    }

    /// The fields of a range without a frame, for the chunks of a `RangeStream`. As in etcd, only the last chunk
    /// has the header and the count.
    pub fn of_range_stream(header: Option<ResponseHeader>, mut reply: RangeReply) -> Self {
        let mut message = Self::new(Format::Protobuf, HEAD_BYTES);
        message.key_values(KVS, &std::mem::take(&mut reply.kvs), reply.unread.take());
        message.reply(header, OpReply::Range(reply));
        message
    }

    /// The message of gRPC or the line of JSON with the events of `response`. `head` has the other fields.
    ///
    /// # Errors
    /// It is too large for gRPC.
    pub fn of_watch(
        format: Format,
        head: pb::WatchResponse,
        response: WatchResponse,
    ) -> Result<Self, ApiError> {
        let is_small = response.bytes() <= knob!(EVENTS_BYTES, 250);
        let capacity = if is_small { response.bytes() } else { 0 };
        let is_whole = format == Format::Json && response.bytes() <= WHOLE_LINE_BYTES;
        let fields = |message: &mut Self| {
            message.header(head.header);
            message.number((2, "watch_id"), head.watch_id);
            message.flag((3, "created"), head.created);
            message.flag((4, "canceled"), head.canceled);
            message.number((5, "compact_revision"), head.compact_revision);
            message.text((6, "cancel_reason"), &head.cancel_reason);
            message.flag((7, "fragment"), head.fragment);
            let WatchResponse { events, unread, .. } = response;
            message.list(EVENTS, unread.is_none() && events.is_empty(), |message| match unread {
                Some(unread) => {
                    message.defer(unread.bytes(), unread.largest_bytes(), Part::UnreadEvents(unread))
                }
                None if is_small => events.iter().for_each(|event| message.event(event)),
                None => {
                    let sizes = || events.iter().map(WatchEvent::encoded_bytes);
                    message.defer(sizes().sum(), sizes().max().unwrap_or(0), Part::Events(events, 0));
                }
            });
        };
        let mut message = Self::framed(format, capacity, |message| match format {
            Format::Protobuf => fields(message),
            Format::Json => message.object((0, "result"), fields),
        })?;
        message.tail.extend((format == Format::Json).then_some(b'\n'));
        Ok(Self { is_whole, ..message })
    }

    fn framed(format: Format, capacity: usize, fields: impl FnOnce(&mut Self)) -> Result<Self, ApiError> {
        let mut message = Self::new(format, capacity + HEAD_BYTES);
        if format == Format::Json {
            message.enclosed(*b"{}", fields);
            return Ok(message);
        }
        message.tail.extend([0; PREFIX_BYTES]);
        fields(&mut message);
        let prefix = prefix(message.bytes() - PREFIX_BYTES as u64)?;
        message.buffer(0)[..PREFIX_BYTES].copy_from_slice(&prefix);
        Ok(message)
    }

    fn bytes(&self) -> u64 {
        self.parts_bytes + self.tail.len() as u64
    }

    fn reply(&mut self, header: Option<ResponseHeader>, reply: OpReply) {
        self.header(header);
        match reply {
            OpReply::Range(RangeReply { kvs, unread, more, count, .. }) => {
                self.key_values(KVS, &kvs, unread);
                self.flag((3, "more"), more);
                self.number((4, "count"), count);
            }
            OpReply::Put(PutReply { prev_kv, unread, .. }) if prev_kv.is_some() || unread.is_some() => {
                self.name((2, "prev_kv"));
                self.values((2, "prev_kv"), prev_kv.as_slice(), unread);
            }
            OpReply::Put(_) => {}
            OpReply::DeleteRange(DeleteRangeReply { deleted, prev_kvs, unread, .. }) => {
                self.number((2, "deleted"), deleted);
                self.key_values((3, "prev_kvs"), &prev_kvs, unread);
            }
            OpReply::Txn(TxnReply { succeeded, responses, .. }) => {
                const RESPONSES: Field = (3, "responses");
                self.flag((2, "succeeded"), succeeded);
                self.list(RESPONSES, responses.is_empty(), |message| {
                    responses.into_iter().for_each(|op| message.element(RESPONSES, |message| message.op(op)));
                });
            }
        }
    }

    /// The only field of a `ResponseOp`. Inside a txn, headers have only a revision.
    fn op(&mut self, op: OpReply) {
        let field = match op {
            OpReply::Range(_) => (1, "response_range"),
            OpReply::Put(_) => (2, "response_put"),
            OpReply::DeleteRange(_) => (3, "response_delete_range"),
            OpReply::Txn(_) => (4, "response_txn"),
        };
        let header = ResponseHeader { revision: op.revision().0, ..ResponseHeader::default() };
        self.object(field, |message| message.reply(Some(header), op));
    }

    fn key_values(&mut self, field: Field, kvs: &[EncodedKeyValue], unread: Option<Box<Unread>>) {
        self.list(field, kvs.is_empty() && unread.is_none(), |message| message.values(field, kvs, unread));
    }

    /// A reply has either all key-values of a field, or none.
    fn values(&mut self, field: Field, kvs: &[EncodedKeyValue], unread: Option<Box<Unread>>) {
        match unread {
            Some(unread) => {
                self.defer(unread.bytes(), unread.largest_bytes(), Part::KeyValues(field, unread))
            }
            None => kvs.iter().for_each(|kv| self.key_value(field, kv)),
        }
    }

    fn event(&mut self, WatchEvent { kind, kv, prev_kv }: &WatchEvent) {
        self.element(EVENTS, |message| {
            if *kind == EventKind::Delete {
                message.variant((1, "type"), (1, "DELETE"));
            }
            for (field, kv) in [((2, "kv"), Some(kv)), ((3, "prev_kv"), prev_kv.as_ref())] {
                if let Some(kv) = kv {
                    message.name(field);
                    message.key_value(field, kv);
                }
            }
        });
    }
}

/// The size of the key-values in a reply, with their tags.
fn read_bytes(reply: &OpReply) -> usize {
    let sum = |kvs: &[EncodedKeyValue]| kvs.iter().map(|kv| kv.0.len() + 4).sum();
    match reply {
        OpReply::Range(reply) => sum(&reply.kvs),
        OpReply::Put(reply) => sum(reply.prev_kv.as_slice()),
        OpReply::DeleteRange(reply) => sum(&reply.prev_kvs),
        OpReply::Txn(reply) => reply.responses.iter().map(|op| read_bytes(op) + HEAD_BYTES / 4).sum(),
    }
}
