//! Ranges that are sent in chunks, like `RangeStream` and long ranges, while other clients write and compact.
//! All chunks together are checked as one response at one revision. If the member dies, the client continues
//! with another one.

use crate::checks::invariants::Checker;
use crate::clients::convert;
use crate::clients::sessions::may_read;
use crate::engine::clock::MILLISECOND;
use crate::engine::event::Event;
use crate::engine::world::World;
use crate::faults::schedule::Fault;
use quorate_checker::history::{KeyValue, OpId, Outcome, Response};
use quorate_core::command::{Op, OpReply, Range, RangeReply, Reply, RequestError, SortTarget};
use quorate_core::kv::mvcc::{Meter, at_once};
use quorate_core::machine::View;
use quorate_core::types::{KeyRange, Revision};
use quorate_testkit::MemoryStore;
use std::sync::Arc;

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
    reply: RangeReply,
    /// The number of key-values from earlier members.
    before: usize,
}

impl Chunked {
    /// The rest of the range, as the client requests it from another member.
    fn rest(&self) -> Option<Self> {
        if self.range.sort_target != SortTarget::Key
            || !self.range.is_in_key_order()
            || self.range.is_filtered()
        {
            return None;
        }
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

impl World {
    pub(crate) fn begin_chunks(&mut self, member: usize, op: OpId, range: Range) {
        let process = self.members.process_mut(member);
        process.chunked.insert(op, Chunked { range, part: None, kvs: Vec::new(), revision: None });
        self.on_chunk(member, op);
    }

    pub(crate) fn on_chunk(&mut self, member: usize, op: OpId) {
        let process = self.members.process_mut(member);
        let Some(mut chunked) = process.chunked.remove(&op) else { return };
        let view = Arc::clone(&process.view);
        let bytes = self.rng.between(1, 500);
        let before = chunked.kvs.len();
        let may = may_read(&view, self.caller_of(op), &chunked.range.range);
        let sent = may.and_then(|()| self.read_chunks(member, || chunked.send(&view, bytes)));
        let keys: Vec<_> = chunked.kvs[before..].iter().map(|kv| &kv.key).collect();
        self.check_shown_keys(member, op, &keys);
        match sent {
            Ok(()) => {}
            Err(error) if chunked.kvs.is_empty() => {
                return self.reply(op, Outcome::Refused(convert::refused(&error)));
            }
            // The client discards an incomplete range.
            Err(_) => return self.reply(op, Outcome::Unknown),
        }
        let MemberPart { reply, before } = chunked.part.as_ref().expect("a chunk was sent");
        if reply.unread.as_ref().is_some_and(|unread| unread.bytes() > 0) {
            self.members.process_mut(member).chunked.insert(op, chunked);
            return self.plan_chunk(member, op);
        }
        let revision = chunked.revision.expect("a chunk was sent").0;
        let count = reply.count + i64::try_from(*before).expect("few keys");
        let response = Response::Range { revision, kvs: chunked.kvs, more: reply.more, count };
        self.reply(op, Outcome::Ok { response, rank: None });
    }

    /// Reads the key-values that did not fit into the reply to a write.
    pub(crate) fn complete(&mut self, member: usize, reply: Reply) -> Result<Reply, RequestError> {
        let view = Arc::clone(&self.members.process(member).view);
        let complete = |reply| self.read_chunks(member, || view.complete(reply)).map(OpReply::into_reply);
        OpReply::try_from(reply).map_or_else(Ok, complete)
    }

    /// Runs a read of chunks, which must not fail on an intact store. It does not use up a planned read error.
    fn read_chunks<T>(
        &mut self,
        member: usize,
        read: impl FnOnce() -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let planned = self.members[member].store.fail_read(0);
        let result = read();
        self.members[member].store.fail_read(planned);
        let has_rot = || {
            self.schedule
                .faults
                .iter()
                .any(|item| matches!(item.fault, Fault::RowRot { .. } | Fault::MemoryRot { .. }))
        };
        if matches!(result, Err(RequestError::StorageFailed)) && !has_rot() {
            self.checks.report(Checker::Chunks, || {
                format!("the chunks of member {member} differ from their announced size")
            });
        }
        result
    }

    fn plan_chunk(&mut self, member: usize, op: OpId) {
        let incarnation = self.members[member].incarnation;
        let delay = self.rng.long_tail(MILLISECOND, 40 * MILLISECOND);
        self.after(delay, Event::Chunk { member, incarnation, op });
    }

    /// The member that sent the range has ended, so the client continues with another one.
    pub(crate) fn continue_elsewhere(&mut self, op: OpId, chunked: &Chunked) {
        let others: Vec<usize> = self.members.alive().collect();
        let other = others.get(self.rng.below(others.len() as u64) as usize).copied();
        let (Some(other), Some(rest)) = (other, chunked.rest()) else {
            return self.reply(op, Outcome::Unknown);
        };
        self.trace.log(self.now, || {
            format!("operation {op} goes on at member {other} from {:?}", rest.range.range.key)
        });
        self.members.process_mut(other).chunked.insert(op, rest);
        self.plan_chunk(other, op);
    }
}

impl Chunked {
    /// Sends the next chunk.
    fn send(&mut self, view: &View<MemoryStore>, bytes: u64) -> Result<(), RequestError> {
        if self.part.is_none() {
            let reply = at_once(view.read(&Op::Range(self.range.clone()), Meter::new(bytes, 0)))?;
            let OpReply::Range(reply) = reply else { unreachable!("the reply to a range") };
            self.revision.get_or_insert(reply.revision);
            self.part = Some(MemberPart { reply, before: self.kvs.len() });
        }
        if let Some(unread) = &mut self.part.as_mut().expect("just begun").reply.unread {
            let kvs = at_once(view.read_chunk(unread, bytes, &mut Meter::new(bytes, 0)))?;
            self.kvs.extend(kvs.iter().map(convert::key_value));
        }
        Ok(())
    }
}
