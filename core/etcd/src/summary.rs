//! Reads and checks a whole file, and summarises it like `etcdutl snapshot status`.

use crate::buckets::Bucket;
use crate::etcd_state::EtcdState;
use crate::import::{change_id, key_value};
use crate::key_hash::KeyHash;
use crate::reader::{Database, FileBytes, FileDamage};
use alloc::{
    collections::BTreeSet,
    format,
    string::{String, ToString as _},
};
use quorate_core::kv::mvcc::RunningHash;
use quorate_core::types::{Revision, RevisionId};

/// The result of [`Database::summarise`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// CRC-32C of all bucket names, keys and values. It does not depend on the layout of pages.
    pub hash: u32,
    /// The revision of the last change; 0 if there is none.
    pub revision: Revision,
    /// Number of keys that exist at the newest revision.
    pub keys: u64,
    /// Length of the database in bytes, without the digest.
    pub bytes: u64,
    /// The storage version of etcd. Empty for files of etcd 3.5.
    pub version: String,
}

/// The result of [`Database::hash_kv`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KvSummary {
    /// etcd's own `HashKV`, which differs from that of a member of Quorate.
    pub hash: u32,
    /// The last revision that the hash covers.
    pub revision: Revision,
    /// -1 before the first compaction.
    pub compact_revision: Revision,
}

impl<F: FileBytes> Database<F> {
    /// Computes the hash that etcd returns for these keys at `asked`, or at the newest revision if that is 0.
    ///
    /// # Errors
    /// The file is damaged, or lacks the revision.
    pub fn hash_kv(&self, asked: Revision) -> Result<KvSummary, String> {
        let damage = |damage: FileDamage| damage.to_string();
        let compact_revision = EtcdState::read(self).map_err(damage)?.compact_revision;
        let mut hash = KeyHash::default();
        let mut newest = compact_revision.max(Revision(1));
        let visited = self.changes(&mut |key, value| {
            newest = newest.max(check_change(key, value)?.0.main);
            hash.take(key, value)
        });
        visited.map_err(damage)?;
        let revision = if asked.0 > 0 { asked } else { newest };
        if revision > newest {
            return Err(format!("revision {revision} is in the future: the newest one is {newest}"));
        }
        if revision < compact_revision {
            return Err(format!("revision {revision} was compacted: the oldest one is {compact_revision}"));
        }
        Ok(KvSummary { hash: hash.at(revision, compact_revision), revision, compact_revision })
    }

    /// Visits and checks every row.
    ///
    /// # Errors
    /// [`FileDamage`]
    pub fn summarise(&self) -> Result<Summary, FileDamage> {
        let mut summary = Summary { bytes: self.used_bytes(), ..Summary::default() };
        let mut keys = BTreeSet::new();
        for found in self.buckets()? {
            let bucket = Bucket::named(&found.name);
            summary.hash = crc32c::crc32c_append(summary.hash, &found.name);
            self.rows(&found, &mut |key, value| {
                summary.hash = crc32c::crc32c_append(crc32c::crc32c_append(summary.hash, key), value);
                match (bucket, key) {
                    (Some(Bucket::Key), _) => {
                        let (id, is_tombstone, name) = check_change(key, value)?;
                        summary.revision = id.main;
                        if is_tombstone {
                            keys.remove(&name)
                        } else {
                            keys.insert(name)
                        };
                    }
                    (Some(Bucket::Meta), b"storageVersion") => {
                        summary.version = String::from_utf8_lossy(value).into_owned()
                    }
                    _ => {}
                }
                Ok(())
            })?;
        }
        summary.keys = keys.len() as u64;
        Ok(summary)
    }
}

/// Checks that the row key and the key-value of a change match. Returns its revision, whether it is a
/// deletion, and a hash of the changed key, which takes less memory than the key.
fn check_change(key: &[u8], value: &[u8]) -> Result<(RevisionId, bool, u128), String> {
    let (id, is_tombstone) = change_id(key)?;
    let found = key_value(id, value)?;
    // `etcdutl snapshot restore --bump-revision` writes rows with an empty value.
    if !is_tombstone && !value.is_empty() && found.modified != id.main {
        return Err(format!("the key-value of revision {id} has revision {}", found.modified));
    }
    let mut name = RunningHash::default();
    name.bytes(found.key);
    Ok((id, is_tombstone, name.value()))
}
