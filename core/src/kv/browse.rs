//! Reads for people who explore the store: folders with their sizes, a search, the history of a key, leases
//! and lock queues. The web console shows them.
//!
//! Each read returns one bounded page and, except for lock queues, the start of the next page. It sees only
//! keys that its caller may read with the API: other keys are neither returned nor counted.

mod folder;
mod history;
mod leases;
mod past;
mod scope;
pub(crate) mod search;

pub use folder::{Child, Folder, Size};
pub use history::{Change, History};
pub use leases::{LeasePage, LeaseSummary, LockQueue, LockQueues, QueuedKey};
pub use past::{Past, PastChild, PastSlice};
pub use scope::Scope;
pub use search::{Match, SearchCursor, SearchSlice};

/// Maximum number of entries of a page.
pub const PAGE_ENTRIES_MAX: usize = 200;
/// A page ends with the entry at which its keys reach this size.
pub const PAGE_KEY_BYTES: usize = 256 << 10;
