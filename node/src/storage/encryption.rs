//! Encryption at rest. Without a master key, the records of the log and the values of the state store cannot
//! be read.
//!
//! ```text
//! master keys (--encryption-key-file)
//!   └─ encrypt the data key (DATA-DIR/member/key)
//!        └─ derives a key for each process
//!             └─ encrypts records and values
//! ```
//! When the first master key changes, the data key is encrypted with the new one, without a restart. Data
//! that is encrypted with the data key stays as it is.

pub(crate) mod data_key;
mod keeper;
pub mod master_keys;
pub mod sealed_file;
#[cfg(test)]
pub(crate) mod tests;

pub use data_key::{DataKey, OVERHEAD_BYTES};
pub(crate) use keeper::SHARED_WITH_BACKUP;
pub use keeper::{Keeper, Masters, Wrapped, has_damaged_copy, read_data_key, unwrap};

/// The key of files; `None` if they are not encrypted.
pub type FileKey = Option<std::sync::Arc<DataKey>>;
