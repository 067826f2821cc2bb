//! Divides a read into slices of bounded work.
//!
//! A read is a future that waits for nothing: each poll does one slice. So the host decides when and on which
//! thread a read goes on, and ends it by dropping it.

use core::future::poll_fn;
use core::pin::pin;
use core::task::{Context, Poll, Waker};

/// To visit a key in the index takes about as long as to read this many bytes.
pub(super) const KEY_WORK_BYTES: u64 = 64;
/// The work to fetch a row, besides its bytes.
pub(super) const ROW_WORK_BYTES: u64 = 1 << 10;

/// Counts the work of a read, and the bytes in its reply.
#[derive(Debug)]
pub struct Meter {
    slice_bytes: u64,
    spent_bytes: u64,
    /// The room that is left in the reply.
    pub(super) reply_bytes: u64,
}

impl Meter {
    /// A slice does the work of reading `slice_bytes`, or of one larger value. The reply contains at most
    /// `reply_bytes` of key-values; the others stay [`super::Unread`].
    #[must_use]
    pub const fn new(slice_bytes: u64, reply_bytes: u64) -> Self {
        Self { slice_bytes, spent_bytes: 0, reply_bytes }
    }

    /// For a read in one slice, with a complete reply.
    #[must_use]
    pub const fn unlimited() -> Self {
        Self::new(u64::MAX, u64::MAX)
    }

    /// Counts work that is about to begin. Ends the slice if the work does not fit.
    #[inline]
    pub(crate) fn spend(&mut self, bytes: u64) -> impl Future<Output = ()> + use<> {
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        let mut is_over = self.spent_bytes > self.slice_bytes;
        if is_over {
            self.spent_bytes = bytes;
        }
        poll_fn(move |context| {
            if !core::mem::take(&mut is_over) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
    }
}

/// Runs a read, unless it needs a second slice.
pub(super) fn in_one_slice<T>(read: impl Future<Output = T>) -> Poll<T> {
    pin!(read).poll(&mut Context::from_waker(Waker::noop()))
}

/// Runs all slices of a read.
pub fn at_once<T>(read: impl Future<Output = T>) -> T {
    let mut read = pin!(read);
    loop {
        if let Poll::Ready(result) = in_one_slice(read.as_mut()) {
            return result;
        }
    }
}
