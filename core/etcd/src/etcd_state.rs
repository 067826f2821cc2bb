//! Reads the contents of an etcd database, except its keys.

use crate::Versions;
use crate::buckets::{self, Bucket, alarm_number, permission_number};
use crate::history::Sample;
use crate::import::parse_change_key;
use crate::reader::{Database, FileBytes, FileDamage};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use bytes::Bytes;
use quorate_core::command::{Alarm, AlarmKind, SizeLimit};
use quorate_core::kv::auth::{Auth, AuthRevision, Permission, PermissionKind, User, UserId};
use quorate_core::kv::lease::Lease;
use quorate_core::kv::quota::Quota;
use quorate_core::machine::View;
use quorate_core::storage::StateReader;
use quorate_core::storage::protobuf::{Field, fields};
use quorate_core::types::{KeyRange, LeaseId, LogId, LogIndex, MemberId, Revision, Term};
use quorate_core::v2::{EtcdStore, NodeChanges};

const USERS_AND_ALARMS: [Bucket; 4] = [Bucket::Alarm, Bucket::Auth, Bucket::AuthRoles, Bucket::AuthUsers];

/// Encodes the rows that a snapshot has for users, roles and alarms. The quotas follow, if there are any.
#[must_use]
pub fn users_and_alarms<R: StateReader>(view: &View<R>) -> Vec<u8> {
    let versions = Versions { cluster: String::new(), storage: String::new() };
    let tables = USERS_AND_ALARMS.map(|bucket| Vec::from_iter(buckets::rows(view, bucket, None, &versions)));
    let mut encoded = postcard::to_allocvec(&tables).expect("bytes can always be encoded");
    encoded.extend(buckets::quotas(view).unwrap_or_default());
    encoded
}

/// The contents of a database, except its keys.
#[derive(Clone, Debug)]
pub struct EtcdState {
    /// The last log entry applied to the database.
    pub applied: LogId,
    /// The compact revision; -1 before the first compaction.
    pub compact_revision: Revision,
    /// The storage version of etcd. Empty for databases of etcd 3.5.
    pub storage_version: String,
    /// The oldest release of etcd in the cluster, such as `3.5.0`. Empty in a young or restored database.
    pub cluster_version: String,
    /// The members as JSON, by id.
    pub members: BTreeMap<MemberId, Vec<u8>>,
    /// The ids in the bucket `members_removed`.
    pub removed: BTreeSet<MemberId>,
    /// Alarms of unknown kinds are left out.
    pub alarms: BTreeSet<Alarm>,
    pub(super) is_auth_enabled: bool,
    pub(super) auth_revision: AuthRevision,
    pub(super) roles: Vec<(String, Vec<Permission>)>,
    pub(super) users: Vec<(String, User)>,
    pub(super) leases: BTreeMap<LeaseId, Lease>,
    /// The limits for prefixes, which only snapshots of Quorate have.
    pub quotas: Vec<Quota>,
    /// The rows of the bucket `quorate`, which only snapshots of Quorate have.
    pub v2_rows: BTreeMap<Bytes, Bytes>,
}

impl EtcdState {
    /// Reads everything except the keys.
    ///
    /// # Errors
    /// [`FileDamage`]
    pub fn read<F: FileBytes>(database: &Database<F>) -> Result<Self, FileDamage> {
        let mut state = Self {
            applied: LogId::default(),
            compact_revision: Revision(-1),
            storage_version: String::new(),
            cluster_version: String::new(),
            members: BTreeMap::new(),
            removed: BTreeSet::new(),
            alarms: BTreeSet::new(),
            is_auth_enabled: false,
            auth_revision: AuthRevision(1),
            roles: Vec::new(),
            users: Vec::new(),
            leases: BTreeMap::new(),
            quotas: Vec::new(),
            v2_rows: BTreeMap::new(),
        };
        for found in database.buckets()? {
            let Some(bucket) = Bucket::named(&found.name).filter(|bucket| *bucket != Bucket::Key) else {
                continue;
            };
            database.rows(&found, &mut |key, value| {
                let malformed =
                    || format!("row {} of bucket {} is malformed", key.escape_ascii(), bucket.name());
                state.take(bucket, key, value).ok_or_else(malformed)
            })?;
        }
        Ok(state)
    }

    /// A later release of etcd may have rows that an import would ignore.
    ///
    /// # Errors
    /// The data is from such a release. The text has the next step.
    pub fn require_known_release(&self) -> Result<(), String> {
        let release = self.storage_version.rsplit_once('.').map_or("", |(release, _)| release);
        if self.storage_version.is_empty() || Versions::of_release(release).is_some() {
            return Ok(());
        }
        Err(format!(
            "the data has the storage version {} of etcd, but Quorate reads only 3.4 to 3.7; nothing was changed. \
             Use a later release of Quorate, or downgrade etcd to 3.7 first",
            self.storage_version.escape_debug()
        ))
    }

    /// Whether authentication is enabled, and the number of changes of users and roles. Enabling it does not
    /// count as a change.
    #[must_use]
    pub const fn auth_status(&self) -> (bool, AuthRevision) {
        (self.is_auth_enabled, self.auth_revision)
    }

    /// The users and roles as they are imported.
    #[must_use]
    pub fn auth(&self) -> Auth {
        Auth::imported(self.is_auth_enabled, self.auth_revision, self.roles.clone(), self.users.clone())
    }

    /// Replaces users, roles, alarms and quotas by the result of [`users_and_alarms`]. `None` if it is malformed.
    pub fn replace_users_and_alarms(&mut self, encoded: &[u8]) -> Option<()> {
        let (tables, quotas) = postcard::take_from_bytes::<[Vec<(&[u8], &[u8])>; 4]>(encoded).ok()?;
        self.quotas = if quotas.is_empty() { Vec::new() } else { parse_quotas(quotas)? };
        (self.is_auth_enabled, self.users, self.roles, self.alarms) = Default::default();
        for (bucket, rows) in USERS_AND_ALARMS.into_iter().zip(tables) {
            rows.into_iter().try_for_each(|(key, value)| self.take(bucket, key, value))?;
        }
        Some(())
    }

    /// Whether the v2 store has the true members, as in etcd 3.4 and 3.5. Their bucket `members` can be wrong.
    #[must_use]
    pub fn has_members_in_v2_store(&self) -> bool {
        let Some(minor) = self.cluster_version.split('.').nth(1) else {
            return self.storage_version.is_empty();
        };
        minor.parse().is_ok_and(|minor: u32| minor < 6)
    }

    /// Replaces the v2 tree. `index` is that of its last change.
    pub fn replace_v2_tree(&mut self, index: u64, nodes: &NodeChanges) {
        self.v2_rows = EtcdStore::new(index, nodes).rows().collect();
    }

    /// Lets each lease begin with its whole time to live.
    pub fn forget_lease_checkpoints(&mut self) {
        self.leases.values_mut().for_each(|lease| lease.remaining_s = None);
    }

    /// The TTL of each lease, in seconds.
    #[must_use]
    pub fn leases(&self) -> BTreeMap<LeaseId, i64> {
        self.leases.iter().map(|(id, lease)| (*id, lease.ttl_s)).collect()
    }

    /// Applies the leases and v2 keys of the next sample.
    pub fn apply(&mut self, sample: Sample) {
        if sample.previous.0 == 0 {
            (self.leases, self.v2_rows) = Default::default();
        }
        for (lease, ttl_s) in sample.leases {
            match ttl_s {
                Some(ttl_s) => self.grant(lease, ttl_s),
                None => drop(self.leases.remove(&lease)),
            }
        }
        for (key, row) in sample.v2_rows {
            match row {
                Some(row) => self.v2_rows.insert(key, row),
                None => self.v2_rows.remove(&key),
            };
        }
    }

    /// Adds a lease that was granted after the snapshot.
    pub fn grant(&mut self, lease: LeaseId, ttl_s: i64) {
        self.leases.insert(lease, Lease { ttl_s, granted: LogIndex(0), remaining_s: None });
    }

    /// Takes users, roles and their revision from another state.
    pub fn replace_users(&mut self, from: Self) {
        self.is_auth_enabled = from.is_auth_enabled;
        self.auth_revision = from.auth_revision;
        self.roles = from.roles;
        self.users = from.users;
    }

    /// Replaces all leases by these ids with their times to live in seconds.
    pub fn replace_leases(&mut self, leases: BTreeMap<LeaseId, i64>) {
        self.leases.clear();
        leases.into_iter().for_each(|(id, ttl_s)| self.grant(id, ttl_s));
    }

    fn take(&mut self, bucket: Bucket, key: &[u8], value: &[u8]) -> Option<()> {
        let long = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
        match (bucket, key) {
            (Bucket::Meta, b"consistent_index") => self.applied.index = LogIndex(long(value)?),
            (Bucket::Meta, b"term") => self.applied.term = Term(long(value)?),
            (Bucket::Meta, b"storageVersion") => self.storage_version = text(value)?,
            (Bucket::Meta, buckets::QUOTAS) => self.quotas = parse_quotas(value)?,
            (Bucket::Cluster, b"clusterVersion") => self.cluster_version = text(value)?,
            // If the two rows differ, a compaction was interrupted. The import completes it.
            (Bucket::Meta, b"scheduledCompactRev" | b"finishedCompactRev") => {
                self.compact_revision = self.compact_revision.max(parse_change_key(value)?.0.main);
            }
            (Bucket::Auth, b"authEnabled") => self.is_auth_enabled = value == [1],
            (Bucket::Auth, b"authRevision") => self.auth_revision = AuthRevision(long(value)?.max(1)),
            (Bucket::AuthRoles, _) => self.roles.push(role(value)?),
            (Bucket::AuthUsers, _) => self.users.push(user(value)?),
            (Bucket::Lease, _) => {
                let (id, lease) = lease(value)?;
                self.leases.insert(id, lease);
            }
            (Bucket::Alarm, _) => self.alarms.extend(alarm(key)?),
            (Bucket::Members, _) => {
                self.members.insert(member_id(key)?, value.to_vec());
            }
            (Bucket::MembersRemoved, _) => {
                self.removed.insert(member_id(key)?);
            }
            (Bucket::Quorate, _) => {
                self.v2_rows.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            }
            _ => {}
        }
        Some(())
    }
}

fn text(bytes: &[u8]) -> Option<String> {
    String::from_utf8(bytes.to_vec()).ok()
}

fn parse_quotas(row: &[u8]) -> Option<Vec<Quota>> {
    let quotas: Vec<Quota> = postcard::from_bytes(row).ok()?;
    let fits = |quota: &Quota| SizeLimit::QUOTA_PREFIX.check(quota.prefix.len() as u64).is_ok();
    quotas.iter().all(fits).then_some(quotas)
}

/// Parses hexadecimal digits.
fn member_id(key: &[u8]) -> Option<MemberId> {
    u64::from_str_radix(core::str::from_utf8(key).ok()?, 16).ok().map(MemberId)
}

fn alarm(key: &[u8]) -> Option<Option<Alarm>> {
    let mut member = MemberId(0);
    let mut number = 0;
    for (field, value) in fields(key)? {
        match field {
            1 => member = MemberId(value.number()?.cast_unsigned()),
            2 => number = value.number()?,
            _ => {}
        }
    }
    let kind =
        [AlarmKind::NoSpace, AlarmKind::Corrupt].into_iter().find(|kind| alarm_number(*kind) == number);
    Some(kind.map(|kind| Alarm { member, kind }))
}

fn lease(row: &[u8]) -> Option<(LeaseId, Lease)> {
    let mut id = LeaseId(0);
    let mut lease = Lease { ttl_s: 0, granted: LogIndex(0), remaining_s: None };
    for (field, value) in fields(row)? {
        match field {
            1 => id = LeaseId(value.number()?),
            2 => lease.ttl_s = value.number()?,
            3 => lease.remaining_s = value.number().filter(|remaining| *remaining > 0),
            _ => {}
        }
    }
    Some((id, lease))
}

fn user(row: &[u8]) -> Option<(String, User)> {
    let mut name = String::new();
    let mut user =
        User { id: UserId(0), password_hash: None, password_since: AuthRevision(0), roles: BTreeSet::new() };
    for (field, value) in fields(row)? {
        match field {
            1 => name = text(value.bytes()?)?,
            2 => user.password_hash = Some(text(value.bytes()?)?),
            3 => {
                user.roles.insert(text(value.bytes()?)?);
            }
            4 if fields(value.bytes()?)?.contains(&(1, Field::Number(1))) => user.password_hash = None,
            _ => {}
        }
    }
    Some((name, user))
}

fn role(row: &[u8]) -> Option<(String, Vec<Permission>)> {
    let mut name = String::new();
    let mut permissions = Vec::new();
    for (field, value) in fields(row)? {
        match field {
            1 => name = text(value.bytes()?)?,
            2 => permissions.push(permission(value.bytes()?)?),
            _ => {}
        }
    }
    Some((name, permissions))
}

fn permission(row: &[u8]) -> Option<Permission> {
    let mut number = 0;
    let mut range = KeyRange { key: Bytes::new(), end: Bytes::new() };
    for (field, value) in fields(row)? {
        match field {
            1 => number = value.number()?,
            2 => range.key = Bytes::copy_from_slice(value.bytes()?),
            3 => range.end = Bytes::copy_from_slice(value.bytes()?),
            _ => {}
        }
    }
    let kinds = [PermissionKind::Read, PermissionKind::Write, PermissionKind::ReadWrite];
    let kind = kinds.into_iter().find(|kind| permission_number(*kind) == number)?;
    Some(Permission { kind, range })
}
