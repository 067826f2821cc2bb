//! The progress of a range that is sent in chunks.

use crate::clients::convert;
use quorate_checker::history::KeyValue;
use quorate_core::command::{Op, OpReply, Range, RangeReply, RequestError, SortTarget};
use quorate_core::kv::mvcc::{Meter, at_once};
use quorate_core::machine::View;
use quorate_core::types::{KeyRange, Revision};
use quorate_testkit::MemoryStore;

/// A range between two chunks.
#[derive(Clone, Debug)]
pub struct Chunked {
    /// The range that was requested from this member.
    pub(super) range: Range,
    /// `None` before this member's first chunk.
    pub(super) part: Option<MemberPart>,
    /// Key-values from all members so far.
    pub(super) kvs: Vec<KeyValue>,
    /// The revision of the response, from the first chunk.
    pub(super) revision: Option<Revision>,
}

/// The part of the range that one member sends.
#[derive(Clone, Debug)]
pub(crate) struct MemberPart {
    pub(super) reply: RangeReply,
    /// The number of key-values from earlier members.
    pub(super) before: usize,
}

impl Chunked {
    /// The rest of the range, as the client requests it from another member.
    pub(super) fn rest(&self) -> Option<Self> {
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

    /// Sends the next chunk.
    pub(super) fn send(&mut self, view: &View<MemoryStore>, bytes: u64) -> Result<(), RequestError> {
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
