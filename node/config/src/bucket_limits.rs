//! The limits of a backup to a bucket or a directory.

use std::time::Duration;

/// With more bytes of changes than this waiting for the bucket, the backup stops reading from the cluster.
pub const UNSENT_BYTES_MAX: usize = 64 << 20;
/// The size of an object. Only a single revision or sample can be larger.
pub const PIECE_BYTES: usize = 4 << 20;
/// Pieces that are sent at the same time, or that a reader keeps in memory.
pub const PIECES_AT_ONCE: usize = 4;
/// Requests that read or delete small objects at the same time.
pub const REQUESTS_AT_ONCE: usize = 16;
/// Retries of one request, before its error is reported.
pub const RETRIES: usize = 3;
/// A request fails if it neither sends nor receives data for this time.
pub const BUCKET_STALL: Duration = Duration::from_secs(30);
/// Time that a stopping leader has to save the last writes. Docker kills a process 10 seconds after SIGTERM.
pub const FINISH_LIMIT: Duration = Duration::from_secs(8);
/// A larger object is an error.
pub const BODY_BYTES_MAX: usize = 1 << 30;
/// The small objects of a minute or an hour are merged this long after its end.
pub const MERGE_DELAY: Duration = Duration::from_secs(30);
/// A member stops its trial restores if the disk has less than this above the member's reserve.
pub const MARGIN_BYTES: u64 = 256 << 20;
