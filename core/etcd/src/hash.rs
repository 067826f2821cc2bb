//! Compares a restored state with the result of `HashKV` that its cluster returned.

use crate::buckets::{Bucket, change_key};
use alloc::collections::BTreeMap;
use core::ops::ControlFlow;
use crc32c::{crc32c, crc32c_append};
use quorate_core::command::RequestError;
use quorate_core::kv::mvcc::KeyValueRef;
use quorate_core::machine::View;
use quorate_core::storage::StateReader;
use quorate_core::types::{Revision, RevisionId};

/// The hash that etcd returns for this state at its newest revision, if etcd was compacted at
/// `compacted`.
///
/// It is the CRC-32C of the rows of the bucket `key`, in order. Rows up to the compact revision count
/// only if they are the newest version of an existing key. `placeholder` is the row that `etcdutl
/// snapshot restore --bump-revision` has added: see [`crate::ImportedKeys::placeholder`].
///
/// Reads every value, and needs about 40 bytes for each version.
///
/// # Errors
/// The state store cannot be read.
pub fn hash_of_etcd<R: StateReader>(
    view: &View<R>,
    compacted: Revision,
    mut placeholder: Option<RevisionId>,
) -> Result<u32, RequestError> {
    let mut hash = crc32c(Bucket::Key.name().as_bytes());
    view.export_newest(compacted, |id, is_tombstone, kv| {
        if let Some(earlier) = placeholder.take_if(|placeholder| *placeholder < id) {
            hash = crc32c_append(hash, &change_key(earlier, false));
        }
        hash = crc32c_append(crc32c_append(hash, &change_key(id, is_tombstone)), kv);
    })?;
    Ok(placeholder.map_or(hash, |last| crc32c_append(hash, &change_key(last, false))))
}

/// As [`hash_of_etcd`], if no key exists. etcd then also counts the versions that its compaction has kept.
///
/// # Errors
/// The state store cannot be read.
pub fn hash_of_empty_etcd<R: StateReader>(view: &View<R>, compacted: Revision) -> Result<u32, RequestError> {
    let key = |kv: &[u8]| KeyValueRef::decode(kv).map(|found| found.key.to_vec());
    let mut kept = BTreeMap::new();
    let mut hash = crc32c(Bucket::Key.name().as_bytes());
    view.export(RevisionId::default(), |id, _, kv| {
        kept.extend((id.main <= compacted).then(|| (key(kv), id)));
        ControlFlow::Continue(())
    })?;
    view.export(RevisionId::default(), |id, is_tombstone, kv| {
        if id.main > compacted || !is_tombstone && kept.get(&key(kv)) == Some(&id) {
            hash = crc32c_append(crc32c_append(hash, &change_key(id, is_tombstone)), kv);
        }
        ControlFlow::Continue(())
    })?;
    Ok(hash)
}
