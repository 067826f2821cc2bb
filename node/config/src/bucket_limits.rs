//! The limits of a backup to a bucket.

use std::time::Duration;

/// With more bytes of changes than this waiting for the bucket, the backup stops reading from the cluster.
pub const UNSENT_BYTES_MAX: u64 = 128 << 20;
/// Files are stored in objects of at most this size.
pub const PIECE_BYTES: u64 = 4 << 20;
/// Pieces that are sent or received at the same time.
pub const PIECES_AT_ONCE: usize = 4;
/// Retries of one request, before its error is reported.
pub const RETRIES: usize = 3;
/// Time limit for a request with its whole response.
pub const REQUEST_LIMIT: Duration = Duration::from_secs(30);
/// A larger response is an error.
pub const BODY_BYTES_MAX: usize = 256 << 20;
/// Time for which an unused piece stays, because a restore may still read it.
pub const SWEEP_DELAY: Duration = Duration::from_secs(300);
/// A member stops its backup if the disk has less than this above the member's reserve.
pub const MARGIN_BYTES: u64 = 256 << 20;
