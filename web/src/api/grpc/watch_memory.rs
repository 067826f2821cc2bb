//! Counts the watches of a stream in the memory of open calls.

use crate::{
    limits::{
        Limits,
        connection::Connection,
        pool::{Pool, Reservation},
    },
    options::STREAM_BYTES,
};
use std::sync::{Arc, Mutex, PoisonError};

/// This many watches take the memory of one call.
pub(crate) const WATCHES_PER_CALL: usize = 12;
/// Watches leave 1/N of the pool to calls, where N is this number.
const KEPT_PART: usize = 8;

/// A watch counts from its request until the response that cancels or rejects it.
pub(super) struct WatchMemory {
    watches: Mutex<(usize, Reservation)>,
    watch_bytes: usize,
    kept_bytes: usize,
}

impl WatchMemory {
    pub fn new(limits: &Arc<Limits>, connection: Option<&Connection>) -> Self {
        Self {
            watches: Mutex::new((0, limits.claim(Pool::Calls, connection))),
            watch_bytes: limits.options.call_bytes() / WATCHES_PER_CALL,
            kept_bytes: limits.options.streams * STREAM_BYTES / KEPT_PART,
        }
    }

    /// Counts a watch if it fits. The first one is a part of its stream, and always fits.
    pub fn try_add(&self) -> bool {
        let mut watches = self.watches.lock().unwrap_or_else(PoisonError::into_inner);
        let (count, reserved) = &mut *watches;
        let fits = *count == 0 || reserved.client_has_room(self.kept_bytes);
        if fits {
            reserved.resize(*count * self.watch_bytes);
            *count += 1;
        }
        fits
    }

    pub fn remove(&self) {
        let mut watches = self.watches.lock().unwrap_or_else(PoisonError::into_inner);
        let (count, reserved) = &mut *watches;
        *count = count.saturating_sub(1);
        reserved.resize(count.saturating_sub(1) * self.watch_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    #[test]
    fn watches_take_memory_and_leave_room_for_calls() {
        let limits = Arc::new(Limits::new(Arc::new(Options { streams: 1_536, ..Options::default() })));
        let memory = WatchMemory::new(&limits, None);
        assert_eq!((0..50_000).filter(|_| memory.try_add()).count(), 1 + 43_008);
        assert!(limits.claim(Pool::Calls, None).or_reject(STREAM_BYTES).is_ok());
        memory.remove();
        assert!(memory.try_add());
    }
}
