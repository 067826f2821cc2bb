//! A piece of history that a hub holds in memory.

use super::History;
use crate::command::RequestError;
use crate::kv::mvcc::Event;
use crate::kv::mvcc::revision_id::first_of;
use crate::types::Revision;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// The memory of an event in a slice and in a response, besides its key-value.
const EVENT_OVERHEAD_BYTES: usize = 200;

/// An amount of history, either as a budget for a read or as the amount that was read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Slice {
    pub events: usize,
    pub bytes: usize,
}

impl Slice {
    pub fn of(events: &[Event]) -> Self {
        Self { events: events.len(), bytes: events.iter().map(|event| event.kv.plain_bytes()).sum() }
    }

    /// Reads the changes after a revision until this budget is used up, and then to the end of a revision.
    /// A revision that takes more memory than `large_bytes` ends the slice, which then has only its first event.
    /// Also returns whether that has happened.
    pub fn read(
        self,
        history: &impl History,
        after: Revision,
        large_bytes: usize,
    ) -> Result<(Vec<Event>, bool), RequestError> {
        let mut events = Vec::<Event>::new();
        let mut bytes = 0;
        let mut revision_at = 0;
        let mut revision_bytes = 0;
        history.scan(first_of(after.next()), &mut |event| {
            if events.last().is_some_and(|last| last.id.main != event.id.main) {
                if events.len() >= self.events || bytes >= self.bytes {
                    return ControlFlow::Break(());
                }
                revision_at = events.len();
                revision_bytes = 0;
            }
            bytes += event.kv.plain_bytes();
            revision_bytes += event.kv.plain_bytes() + EVENT_OVERHEAD_BYTES;
            events.push(event);
            if revision_bytes > large_bytes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        let is_large = revision_bytes > large_bytes;
        if is_large {
            events.truncate(revision_at + 1);
        }
        Ok((events, is_large))
    }
}
