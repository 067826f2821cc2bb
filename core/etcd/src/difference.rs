//! Compares a state of Quorate with a database of etcd, row by row. The v2 store is not in the database.

use crate::buckets::Bucket;
use crate::etcd_state::EtcdState;
use crate::import::{change_id, key_value};
use crate::reader::{Database, FileBytes, FileDamage};
use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::ops::ControlFlow;
use quorate_core::kv::mvcc::{KeyValueRef, RunningHash};
use quorate_core::machine::View;
use quorate_core::storage::StateReader;
use quorate_core::types::{LeaseId, Revision, RevisionId};
use serde::{Deserialize, Serialize};

/// Bytes of Quorate's changes that are in memory at a time.
const READ_AHEAD_BYTES: usize = 4 << 20;

/// A part of the content, in the order of comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Part {
    /// The keys with their values and revisions.
    Keys,
    /// The newest revision of the store.
    Revision,
    /// The oldest readable revision.
    CompactRevision,
    /// Users, roles and their permissions.
    Users,
    /// The raised alarms.
    Alarms,
    /// The granted leases.
    Leases,
}

/// The first difference. It never contains a value or a password.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Difference {
    /// The part that differs.
    pub part: Part,
    /// The revision of the differing change. For other parts than keys, the newest revision.
    pub revision: Revision,
    /// A sentence that names the key or the lease. Not every user of etcd may read it.
    pub text: String,
}

impl Difference {
    /// Compares the changes through the newest one in the database.
    ///
    /// # Errors
    /// The database or the state cannot be read.
    pub fn in_keys<R: StateReader>(
        view: &View<R>,
        database: &Database<impl FileBytes>,
        state: &EtcdState,
    ) -> Result<Option<Self>, FileDamage> {
        let mut walk = KeyWalk {
            view,
            state,
            compacted: view.compact_revision().max(state.compact_revision),
            next: Some(RevisionId { main: Revision(0), sub: 0 }),
            own: VecDeque::new(),
            only_in_etcd: BTreeMap::new(),
            first: None,
        };
        if let Some(keys) = database.bucket(Bucket::Key)? {
            database.rows(&keys, &mut |key, row| {
                let (id, is_tombstone) = change_id(key)?;
                // `etcdutl snapshot restore --bump-revision` writes an empty row.
                if row.is_empty() { Ok(()) } else { walk.take(id, is_tombstone, row) }
            })?;
        }
        let end = RevisionId { main: database.newest_revision()?.next(), sub: 0 };
        walk.pass(end).map_err(|what| FileDamage { offset: 0, what })?;
        for (key, id) in core::mem::take(&mut walk.only_in_etcd) {
            walk.note(id, &key, "exists only in etcd");
        }
        Ok(walk.first.map(|(_, difference)| difference))
    }

    /// Compares everything but the keys. `newest` is [`Database::newest_revision`].
    #[must_use]
    pub fn beside_keys<R: StateReader>(view: &View<R>, state: &EtcdState, newest: Revision) -> Vec<Self> {
        let revision = newest.max(state.compact_revision).max(Revision(1));
        let numbers = |what, etcd: Revision, own: Revision| {
            (etcd != own).then(|| format!("the {what} is {etcd} in etcd, and {own} in Quorate"))
        };
        let [etcd_compacted, own_compacted] =
            [state.compact_revision, view.compact_revision()].map(|compacted| compacted.max(Revision(0)));
        let [etcd_users, own_users] = [&state.auth(), view.auth()].map(|auth| {
            let mut hash = RunningHash::default();
            auth.hash_into(&mut hash);
            hash.value()
        });
        let etcd_leases = BTreeSet::from_iter(state.leases());
        let own_leases = BTreeSet::from_iter(view.leases().map(|(id, lease)| (id, lease.ttl_s)));
        let lease = etcd_leases.symmetric_difference(&own_leases).next().map(|(id, _)| {
            let show =
                |ttl_s: Option<i64>| ttl_s.map_or_else(|| "missing".into(), |ttl_s| format!("{ttl_s} s"));
            let [etcd, own] = [state.leases.get(id).copied(), view.lease(*id)]
                .map(|lease| show(lease.map(|lease| lease.ttl_s)));
            format!("the time to live of lease {:x} is {etcd} in etcd, and {own} in Quorate", id.0)
        });
        let parts = [
            (Part::Revision, numbers("revision", revision, view.revision())),
            (Part::CompactRevision, numbers("compact revision", etcd_compacted, own_compacted)),
            (Part::Users, (etcd_users != own_users).then(|| "the users or roles differ".into())),
            (Part::Alarms, (!state.alarms.iter().eq(view.alarms())).then(|| "the alarms differ".into())),
            (Part::Leases, lease),
        ];
        let difference = |(part, text): (Part, Option<String>)| {
            Some(Self { part, revision, text: format!("at revision {revision}, {}", text?) })
        };
        parts.into_iter().filter_map(difference).collect()
    }
}

/// A change of Quorate: its id, whether it is a tombstone, and its encoded key-value.
type Change = (RevisionId, bool, Vec<u8>);

/// Merges the changes of both sides in the order of revisions.
struct KeyWalk<'a, R: StateReader> {
    view: &'a View<R>,
    state: &'a EtcdState,
    compacted: Revision,
    /// The place from which [`Self::own`] is filled; `None` at the end.
    next: Option<RevisionId>,
    own: VecDeque<Change>,
    /// Versions up to the compact revision that Quorate lacks. etcd deletes in the background, so each is a
    /// difference only if no later row up to that revision replaces it.
    only_in_etcd: BTreeMap<Vec<u8>, RevisionId>,
    first: Option<(RevisionId, Difference)>,
}

impl<R: StateReader> KeyWalk<'_, R> {
    /// Takes the next row of etcd.
    fn take(&mut self, id: RevisionId, is_tombstone: bool, row: &[u8]) -> Result<(), String> {
        let etcd = key_value(id, row)?;
        self.pass(id)?;
        if id.main <= self.compacted {
            self.only_in_etcd.remove(etcd.key);
        }
        match self.next_if(|own| own == id)? {
            Some((_, is_own_tombstone, own)) => {
                if let Some(what) =
                    self.compare((is_tombstone, etcd), (is_own_tombstone, key_value(id, &own)?))
                {
                    self.note(id, etcd.key, what);
                }
            }
            None if id.main > self.compacted => self.note(id, etcd.key, "has changed only in etcd"),
            None if is_tombstone => {}
            None => drop(self.only_in_etcd.insert(etcd.key.to_vec(), id)),
        }
        Ok(())
    }

    /// Takes the changes of Quorate before `end`, which etcd lacks.
    fn pass(&mut self, end: RevisionId) -> Result<(), String> {
        while let Some((id, is_tombstone, own)) = self.next_if(|own| own < end)? {
            // Only some releases of etcd keep the tombstones of the compact revision.
            if !is_tombstone || id.main > self.compacted {
                self.note(id, key_value(id, &own)?.key, "has changed only in Quorate");
            }
        }
        Ok(())
    }

    fn compare(&self, etcd: (bool, KeyValueRef<'_>), own: (bool, KeyValueRef<'_>)) -> Option<&'static str> {
        let (is_tombstone, etcd) = etcd;
        let (is_own_tombstone, own) = own;
        // An import takes a key off a lease that does not exist.
        let is_orphan = own.lease == LeaseId(0) && !self.state.leases.contains_key(&etcd.lease);
        if etcd.key != own.key {
            Some("has changed in etcd, but Quorate has changed another key")
        } else if is_tombstone || is_own_tombstone {
            (is_tombstone != is_own_tombstone).then_some("was deleted on only one side")
        } else if etcd.value != own.value {
            Some("has another value in Quorate")
        } else if (etcd.create, etcd.version) != (own.create, own.version) {
            Some("has another version or create revision in Quorate")
        } else {
            (etcd.lease != own.lease && !is_orphan).then_some("has another lease in Quorate")
        }
    }

    fn next_if(&mut self, is_wanted: impl Fn(RevisionId) -> bool) -> Result<Option<Change>, String> {
        if let Some(from) = self.next.filter(|_| self.own.is_empty()) {
            let mut bytes = 0;
            let next = self.view.export(from, |id, is_tombstone, row| {
                self.own.push_back((id, is_tombstone, row.to_vec()));
                bytes += row.len() + size_of::<Change>();
                if bytes < READ_AHEAD_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            self.next = next.map_err(|_| "the state of Quorate cannot be read".to_string())?;
        }
        Ok(if self.own.front().is_some_and(|(id, ..)| is_wanted(*id)) { self.own.pop_front() } else { None })
    }

    fn note(&mut self, id: RevisionId, key: &[u8], what: &str) {
        if self.first.as_ref().is_none_or(|(first, _)| id < *first) {
            let text = format!("at revision {}, the key \"{}\" {what}", id.main, key.escape_ascii());
            self.first = Some((id, Difference { part: Part::Keys, revision: id.main, text }));
        }
    }
}
