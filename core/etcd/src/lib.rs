//! Writes snapshots in etcd's format: bbolt files that `etcdutl` and etcd accept. Also converts such a file,
//! or the database of an etcd member, to a state store.
//!
//! ```text
//!  page 0, 1    2 ..                                      last       after the file
//!  meta  meta   leaves and branches of each bucket        root       SHA-256
//!               alarm auth .. key .. meta quorate         (names)
//! ```
//!
//! A file contains all data that clients can read at one revision: all changes since the compact revision,
//! older versions that exist at the compact revision, leases, users, roles, alarms and members. The bucket
//! `quorate` contains the v2 tree. The code that sends the file to a client appends its SHA-256.
//!
//! The first pages refer to the last one, so the size of a file is computed before it is written: see
//! [`BackupWalk::begin`].
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::float_arithmetic)]
#![warn(missing_docs, clippy::missing_errors_doc)]

extern crate alloc;

mod buckets;
mod difference;
mod etcd_log;
mod etcd_record;
mod etcd_snapshot;
mod etcd_state;
mod hash;
mod history;
mod import;
mod key_hash;
mod page;
mod reader;
mod summary;
mod tree;
mod walk;

pub use difference::{Difference, Part};
pub use etcd_log::EtcdLog;
pub use etcd_record::{EtcdEntry, EtcdFrame, EtcdLogFile, EtcdRecord, EtcdRecords};
pub use etcd_snapshot::{EtcdSnapshot, MemberChange, MemberChangeKind};
pub use etcd_state::{EtcdState, users_and_alarms};
pub use hash::{hash_of_empty_etcd, hash_of_etcd};
pub use history::{
    Base, Confirmation, HistoryRecord, Sample, UNCONFIRMED_MS_MAX, bases_for, change_row, first_kept,
};
pub use import::{Destination, ImportedKeys, Importer};
pub use key_hash::KeyHash;
pub use page::PAGE_BYTES;
pub use reader::{BucketFound, Database, FileBytes, FileDamage, Visit};
pub use summary::{KvSummary, Summary};
pub use walk::BackupWalk;

use alloc::string::String;

/// Length of a SHA-256 digest.
pub const DIGEST_BYTES: usize = 32;
/// The length of a file without its digest is a multiple of this. Clients use it to detect a digest.
pub const BLOCK_BYTES: usize = 512;

/// The etcd versions in a file. They decide which releases of etcd accept the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Versions {
    /// The row `clusterVersion`, such as `3.6.0`.
    pub cluster: String,
    /// Empty for releases before 3.6.
    pub storage: String,
}

impl Versions {
    /// The versions for a release of etcd such as `3.6`. `None` if it is not one of 3.4 to 3.7.
    #[must_use]
    pub fn of_release(release: &str) -> Option<Self> {
        let cluster = alloc::format!("{release}.0");
        match release {
            "3.4" | "3.5" => Some(Self { cluster, storage: String::new() }),
            "3.6" | "3.7" => Some(Self { storage: cluster.clone(), cluster }),
            _ => None,
        }
    }
}
