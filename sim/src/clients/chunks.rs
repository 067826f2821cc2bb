//! Ranges that are sent in chunks, like `RangeStream` and long ranges, while other clients write and compact.
//! All chunks together are checked as one response at one revision. If the member dies, the client continues
//! with another one.

use crate::checks::invariants::Checker;
use crate::clients::convert;
use crate::clients::sessions::may_read;
use crate::engine::clock::MILLISECOND;
use crate::engine::world::{Event, World};
use quorate_checker::history::{KeyValue, OpId, Outcome, Response};
use quorate_core::command::{KeyRange, Range, RequestError};
use quorate_core::mvcc::{EncodedKeyValue, RangeChunks, RangeSize, View};
use quorate_core::storage::MemoryStore;
use quorate_core::types::Revision;
use std::sync::Arc;

/// After this many key-values, the initial state is released and later chunks are read from newer states.
const HELD_KEYS: usize = 5;

/// A range between two chunks.
#[derive(Clone, Debug)]
pub struct Chunked {
    /// The range that was requested from this member.
    range: Range,
    /// `None` before this member's first chunk.
    part: Option<MemberPart>,
    /// Key-values from all members so far.
    kvs: Vec<KeyValue>,
    /// The revision of the response, from the first chunk.
    revision: Option<Revision>,
}

/// The part of the range that one member sends.
#[derive(Clone, Debug)]
struct MemberPart {
    chunks: RangeChunks,
    /// The size that was announced before the first chunk.
    announced: RangeSize,
    sent_bytes: u64,
    /// The number of key-values from earlier members.
    before: usize,
    held: Arc<View<MemoryStore>>,
}

impl Chunked {
    /// The rest of the range, as the client requests it from another member.
    fn rest(&self) -> Option<Self> {
        let (last, revision) = (self.kvs.last()?, self.revision?);
        let sent = self.kvs.len() - self.part.as_ref().map_or(0, |part| part.before);
        let limit =
            if self.range.limit > 0 { self.range.limit - i64::try_from(sent).expect("few keys") } else { 0 };
        let range =
            KeyRange { key: [&last.key[..], b"\0"].concat().into(), end: self.range.range.end.clone() };
        let of = if self.range.revision.0 > 0 { self.range.revision } else { revision };
        Some(Self {
            range: Range { range, limit, revision: of, ..self.range.clone() },
            part: None,
            ..self.clone()
        })
    }
}

/// The size of a key-value as a field of a message: tag, length and content.
fn field_bytes(kv: &EncodedKeyValue) -> u64 {
    let length = kv.0.len() as u64;
    let length_bits = u64::BITS - (length | 1).leading_zeros();
    1 + u64::from(length_bits.div_ceil(7)) + length
}

impl World {
    pub(crate) fn begin_chunks(&mut self, member: usize, op: OpId, range: Range) {
        let process = self.members[member].process.as_mut().expect("runs");
        process.chunked.insert(op, Chunked { range, part: None, kvs: Vec::new(), revision: None });
        self.on_chunk(member, op);
    }

    pub(crate) fn on_chunk(&mut self, member: usize, op: OpId) {
        let process = self.members[member].process.as_mut().expect("runs");
        let Some(mut chunked) = process.chunked.remove(&op) else { return };
        let view = Arc::clone(&process.view);
        let bytes = self.rng.between(1, 500) as usize;
        let before = chunked.kvs.len();
        let may = may_read(&view, self.caller_of(op), &chunked.range.range);
        let sent = may.and_then(|()| chunked.send(&view, bytes));
        let keys: Vec<_> = chunked.kvs[before..].iter().map(|kv| &kv.key).collect();
        self.check_shown_keys(member, op, &keys);
        let sent = match sent {
            Ok(sent) => sent,
            Err(error) if chunked.kvs.is_empty() => {
                return self.reply(op, Outcome::Refused(convert::refused(&error)));
            }
            // The client discards an incomplete range.
            Err(_) => return self.reply(op, Outcome::Unknown),
        };
        let Some(Sent { size, announced, before }) = sent else {
            self.members[member].process.as_mut().expect("runs").chunked.insert(op, chunked);
            return self.plan_chunk(member, op);
        };
        if size != announced {
            let text = || {
                format!(
                    "member {member} announced {announced:?} for operation {op}, but its chunks have {size:?}"
                )
            };
            return self.checks.report(Checker::Chunks, text);
        }
        let revision = chunked.revision.expect("a chunk was sent").0;
        let count = size.count + i64::try_from(before).expect("few keys");
        let response = Response::Range { revision, kvs: chunked.kvs, more: size.more, count };
        self.reply(op, Outcome::Ok { response, rank: None });
    }

    fn plan_chunk(&mut self, member: usize, op: OpId) {
        let incarnation = self.members[member].incarnation;
        let delay = self.rng.long_tail(MILLISECOND, 40 * MILLISECOND);
        self.after(delay, Event::Chunk { member, incarnation, op });
    }

    /// The member that sent the range has ended, so the client continues with another one.
    pub(crate) fn continue_elsewhere(&mut self, op: OpId, chunked: &Chunked) {
        let others: Vec<usize> = self.alive().collect();
        let other = others.get(self.rng.below(others.len() as u64) as usize).copied();
        let (Some(other), Some(rest)) = (other, chunked.rest()) else {
            return self.reply(op, Outcome::Unknown);
        };
        self.trace.log(self.now, || {
            format!("operation {op} goes on at member {other} from {:?}", rest.range.range.key)
        });
        self.members[other].process.as_mut().expect("alive").chunked.insert(op, rest);
        self.plan_chunk(other, op);
    }
}

/// The size of all chunks of one member.
struct Sent {
    size: RangeSize,
    announced: RangeSize,
    before: usize,
}

impl Chunked {
    /// Sends the next chunk. After the last one, returns the size of all chunks.
    fn send(&mut self, view: &Arc<View<MemoryStore>>, bytes: usize) -> Result<Option<Sent>, RequestError> {
        if self.part.is_none() {
            let chunks = RangeChunks::new(self.range.clone(), view.revision());
            let announced = view.measure_chunks(&chunks)?;
            self.revision.get_or_insert(chunks.revision());
            self.part = Some(MemberPart {
                chunks,
                announced,
                sent_bytes: 0,
                before: self.kvs.len(),
                held: Arc::clone(view),
            });
        }
        let part = self.part.as_mut().expect("just begun");
        let is_held = self.kvs.len() - part.before < HELD_KEYS;
        let view = if is_held { &part.held } else { view };
        let reply = view.read_chunk(&mut part.chunks, bytes)?.expect("there is a chunk more");
        part.sent_bytes += reply.kvs.iter().map(field_bytes).sum::<u64>();
        self.kvs.extend(reply.kvs.iter().map(convert::key_value));
        if !part.chunks.is_done() {
            return Ok(None);
        }
        let size = RangeSize { count: reply.count, more: reply.more, field_bytes: part.sent_bytes };
        Ok(Some(Sent { size, announced: part.announced, before: part.before }))
    }
}
