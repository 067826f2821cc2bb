//! Ranges that are sent in chunks, like `RangeStream` and long ranges, while other clients write and compact.
//! All chunks together are checked as one response at one revision. If the member dies, the client continues
//! with another one.

use crate::checks::invariants::Checker;
use crate::clients::chunked::{Chunked, MemberPart};
use crate::clients::convert;
use crate::clients::frontend::{Frontend, may_read};
use crate::engine::clock::MILLISECOND;
use crate::engine::event::Event;
use crate::engine::world::World;
use crate::faults::schedule::Fault;
use quorate_checker::history::{OpId, Outcome, Response};
use quorate_core::command::{OpReply, Range, Reply, RequestError};
use std::sync::Arc;

impl Frontend<'_> {
    pub fn begin_chunks(&mut self, member: usize, op: OpId, range: Range) {
        let process = self.world.members.process_mut(member);
        process.chunked.insert(op, Chunked { range, part: None, kvs: Vec::new(), revision: None });
        self.on_chunk(member, op);
    }

    pub fn on_chunk(&mut self, member: usize, op: OpId) {
        let process = self.world.members.process_mut(member);
        let Some(mut chunked) = process.chunked.remove(&op) else { return };
        let view = Arc::clone(&process.view);
        let bytes = self.world.rng.between(1, 500);
        let before = chunked.kvs.len();
        let may = may_read(&view, self.auth.caller_of(op), &chunked.range.range);
        let sent = may.and_then(|()| self.read_chunks(member, || chunked.send(&view, bytes)));
        let keys: Vec<_> = chunked.kvs[before..].iter().map(|kv| &kv.key).collect();
        self.auth.check_keys(&mut self.world.view(), member, op, &keys);
        match sent {
            Ok(()) => {}
            Err(error) if chunked.kvs.is_empty() => {
                return self.world.reply(op, Outcome::Refused(convert::refused(&error)));
            }
            // The client discards an incomplete range.
            Err(_) => return self.world.reply(op, Outcome::Unknown),
        }
        let MemberPart { reply, before } = chunked.part.as_ref().expect("a chunk was sent");
        if reply.unread.as_ref().is_some_and(|unread| unread.bytes() > 0) {
            self.world.members.process_mut(member).chunked.insert(op, chunked);
            return self.world.plan_chunk(member, op);
        }
        let revision = chunked.revision.expect("a chunk was sent").0;
        let count = reply.count + i64::try_from(*before).expect("few keys");
        let response = Response::Range { revision, kvs: chunked.kvs, more: reply.more, count };
        self.world.reply(op, Outcome::Ok { response, rank: None });
    }

    /// Reads the key-values that did not fit into the reply to a write.
    pub fn complete(&mut self, member: usize, reply: Reply) -> Result<Reply, RequestError> {
        let view = Arc::clone(&self.world.members.process(member).view);
        let complete = |reply| self.read_chunks(member, || view.complete(reply)).map(OpReply::into_reply);
        OpReply::try_from(reply).map_or_else(Ok, complete)
    }

    /// Runs a read of chunks, which must not fail on an intact store. It does not use up a planned read error.
    fn read_chunks<T>(
        &mut self,
        member: usize,
        read: impl FnOnce() -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let planned = self.world.members[member].store.fail_read(0);
        let result = read();
        self.world.members[member].store.fail_read(planned);
        let is_rot = |fault: &Fault| matches!(fault, Fault::RowRot { .. } | Fault::MemoryRot { .. });
        let has_rot = || self.world.schedule.faults.iter().any(|item| is_rot(&item.fault));
        if matches!(result, Err(RequestError::StorageFailed)) && !has_rot() {
            let text = format!("the chunks of member {member} differ from their announced size");
            self.world.checks.report(Checker::Chunks, text);
        }
        result
    }
}

impl World {
    fn plan_chunk(&mut self, member: usize, op: OpId) {
        let incarnation = self.members[member].incarnation;
        let delay = self.rng.long_tail(MILLISECOND, 40 * MILLISECOND);
        self.after(delay, Event::Chunk { member, incarnation, op });
    }

    /// The member that sent the range has ended, so the client continues with another one.
    pub fn continue_elsewhere(&mut self, op: OpId, chunked: &Chunked) {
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
