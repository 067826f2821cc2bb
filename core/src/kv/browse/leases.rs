//! Leases with their keys, and the lock queues that these keys form.

use super::{PAGE_ENTRIES_MAX, PAGE_KEY_BYTES, Scope};
use crate::command::RequestError;
use crate::kv::auth::Caller;
use crate::kv::mvcc::index::{KeyRecord, Version};
use crate::kv::mvcc::row::KeyValueRef;
use crate::machine::View;
use crate::storage::StateReader;
use crate::types::{LeaseId, Revision};
use alloc::{collections::BTreeMap, format, vec::Vec};
use bytes::Bytes;

/// Keys that are returned for each lease or queue. The others are only counted.
const KEYS_SHOWN_MAX: usize = 10;

/// A lease, as the console lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseSummary {
    /// The id from its grant.
    pub id: LeaseId,
    /// The granted time to live in seconds, not the remaining time.
    pub ttl_s: i64,
    /// The number of all its keys, also those beyond `keys`.
    pub key_count: u64,
    /// The first keys.
    pub keys: Vec<Bytes>,
}

/// The result of [`View::lease_page`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeasePage {
    /// Ordered by id.
    pub leases: Vec<LeaseSummary>,
    /// The first id of the next page; `None` on the last page.
    pub next: Option<LeaseId>,
}

/// A key in a lock queue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueuedKey {
    /// The whole key, with the name of the lock as its prefix.
    pub key: Bytes,
    /// The waiter leaves the queue when this lease ends.
    pub lease: LeaseId,
    /// The create revision, which orders the queue.
    pub created: Revision,
    /// The candidates of an election have values; etcd's clients of a lock have none.
    pub has_value: bool,
}

/// A lock or an election, see [`crate::kv::lock_queue`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockQueue {
    /// The prefix of its keys, without the last slash.
    pub name: Bytes,
    /// The owner and all waiters in the scope.
    pub key_count: usize,
    /// The first keys in the order of their arrival, so the first one owns the lock.
    pub keys: Vec<QueuedKey>,
}

/// The result of [`View::lock_queues`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockQueues {
    /// Ordered by name.
    pub queues: Vec<LockQueue>,
    /// Whether there are more queues than one page holds.
    pub is_cut: bool,
}

impl<R: StateReader> View<R> {
    /// The leases from the id `from` on. Root sees all of them. Other users see a lease only if it has keys
    /// and they may read all of them, because the id of a lease without keys is enough to revoke it. For
    /// these users, a page may take time in proportion to all leases.
    ///
    /// # Errors
    /// The caller has no valid credentials, or this state has diverged.
    pub fn lease_page(&self, caller: Caller, from: LeaseId) -> Result<LeasePage, RequestError> {
        self.check_not_diverged()?;
        self.auth().check_user(caller)?;
        let attached = self.store.lease_keys();
        let is_root = self.auth().check_root(caller).is_ok();
        let mut leases = Vec::new();
        let mut key_bytes = 0;
        for (id, lease) in self.store.leases.iter_from(from) {
            let key_count = attached.count(id, b"", None);
            if !is_root && (key_count == 0 || self.check_may_see_keys(caller, id).is_err()) {
                continue;
            }
            if leases.len() == PAGE_ENTRIES_MAX || key_bytes >= PAGE_KEY_BYTES {
                return Ok(LeasePage { leases, next: Some(id) });
            }
            let keys = first_keys(attached.of(id), &mut key_bytes).map(|(key, _)| key).collect();
            leases.push(LeaseSummary { id, ttl_s: lease.ttl_s, key_count, keys });
        }
        Ok(LeasePage { leases, next: None })
    }

    /// The queues in a scope: keys that end with a slash and the id of their own lease. Takes time in
    /// proportion to the keys with a lease.
    #[must_use]
    pub fn lock_queues(&self, scope: &Scope) -> LockQueues {
        let mut by_name: BTreeMap<Vec<u8>, Vec<KeyRecord<'_>>> = BTreeMap::new();
        let mut buffer = Vec::new();
        for (lease, record) in self.store.lease_keys().all() {
            let key = record.key_in(&mut buffer);
            if scope.contains(key)
                && let Some(name) = queue_name(key, lease)
            {
                by_name.entry(name.to_vec()).or_default().push(record);
            }
            // Keep one extra name to detect that the page is truncated.
            if by_name.len() > PAGE_ENTRIES_MAX + 1 {
                by_name.pop_last();
            }
        }
        let mut queues = Vec::new();
        let mut key_bytes = 0;
        for (name, mut keys) in by_name {
            if queues.len() == PAGE_ENTRIES_MAX || key_bytes >= PAGE_KEY_BYTES {
                return LockQueues { queues, is_cut: true };
            }
            keys.sort_by_cached_key(|record| (record.newest().create, record.newest().lease));
            let key_count = keys.len();
            let keys = first_keys(keys.into_iter(), &mut key_bytes)
                .map(|(key, record)| queued(key, &record.newest()));
            queues.push(LockQueue { name: name.into(), key_count, keys: keys.collect() });
        }
        LockQueues { queues, is_cut: false }
    }
}

/// Copies the first keys that fit into a page, which already has `key_bytes`.
fn first_keys<'a>(
    keys: impl Iterator<Item = KeyRecord<'a>>,
    key_bytes: &mut usize,
) -> impl Iterator<Item = (Bytes, KeyRecord<'a>)> {
    keys.take(KEYS_SHOWN_MAX).map_while(|record| {
        let fits = *key_bytes < PAGE_KEY_BYTES;
        *key_bytes += record.key_len();
        fits.then(|| (Bytes::copy_from_slice(&record.key()), record))
    })
}

fn queued(key: Bytes, version: &Version) -> QueuedKey {
    let Version { id, create, number, lease, length, .. } = *version;
    let bare = KeyValueRef { key: &key, create, modified: id.main, version: number, value: &[], lease };
    QueuedKey { has_value: length as usize > bare.encoded_len(), key, lease, created: create }
}

fn queue_name(key: &[u8], lease: LeaseId) -> Option<&[u8]> {
    key.strip_suffix(format!("/{lease}").as_bytes())
}
