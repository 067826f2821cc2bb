//! Encodes the rows of a snapshot as etcd does, except the rows that hold key-values.

use crate::Versions;
use alloc::{boxed::Box, format, string::String, vec, vec::Vec};
use quorate_core::command::{AlarmKind, Member};
use quorate_core::kv::auth::{Permission, PermissionKind, User};
use quorate_core::kv::lease::Lease;
use quorate_core::machine::View;
use quorate_core::storage::StateReader;
use quorate_core::storage::protobuf::{bytes_tag, number_tag, put_bytes, put_message, put_number};
use quorate_core::types::{LeaseId, MemberId, Revision, RevisionId};

/// The tables of a file. They are written in this order, which is that of their names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Bucket {
    Alarm,
    Auth,
    AuthRoles,
    AuthUsers,
    Cluster,
    Key,
    Lease,
    Members,
    MembersRemoved,
    Meta,
    /// The v2 tree, for which etcd has no bucket. etcd's tools preserve and ignore this bucket.
    Quorate,
}

impl Bucket {
    pub const ALL: [Self; 11] = [
        Self::Alarm,
        Self::Auth,
        Self::AuthRoles,
        Self::AuthUsers,
        Self::Cluster,
        Self::Key,
        Self::Lease,
        Self::Members,
        Self::MembersRemoved,
        Self::Meta,
        Self::Quorate,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Alarm => "alarm",
            Self::Auth => "auth",
            Self::AuthRoles => "authRoles",
            Self::AuthUsers => "authUsers",
            Self::Cluster => "cluster",
            Self::Key => "key",
            Self::Lease => "lease",
            Self::Members => "members",
            Self::MembersRemoved => "members_removed",
            Self::Meta => "meta",
            Self::Quorate => "quorate",
        }
    }

    pub fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|bucket| bucket.name().as_bytes() == name)
    }
}

/// The row of [`Bucket::Meta`] with the quotas of prefixes. etcd and earlier releases ignore it.
pub(super) const QUOTAS: &[u8] = b"quorateQuotas";

pub(super) type Row = (Vec<u8>, Vec<u8>);

/// The rows of a bucket after the key `after`, in key order. There are none for [`Bucket::Key`], which is
/// written by [`crate::BackupWalk`].
pub(super) fn rows<'a, R: StateReader>(
    view: &'a View<R>,
    bucket: Bucket,
    after: Option<&'a [u8]>,
    versions: &'a Versions,
) -> Box<dyn Iterator<Item = Row> + 'a> {
    let is_new = move |key: &[u8]| after.is_none_or(|after| key > after);
    let few = |mut rows: Vec<Row>| {
        rows.sort_unstable();
        Box::new(rows.into_iter().filter(move |(key, _)| is_new(key)))
    };
    match bucket {
        Bucket::Key => few(Vec::new()),
        Bucket::Alarm => few(alarms(view)),
        Bucket::Auth => few(auth(view)),
        Bucket::AuthRoles => {
            let roles = view.auth().roles().skip_while(move |(name, _)| !is_new(name.as_bytes()));
            Box::new(roles.map(|(name, permissions)| (name.into(), role(name, permissions))))
        }
        Bucket::AuthUsers => {
            let users = view.auth().users().skip_while(move |(name, _)| !is_new(name.as_bytes()));
            Box::new(users.map(|(name, known)| (name.into(), user(name, known))))
        }
        Bucket::Cluster => few(vec![("clusterVersion".into(), versions.cluster.clone().into_bytes())]),
        Bucket::Lease => Box::new(
            leases(view, after).map(|(id, granted)| (id.0.to_be_bytes().to_vec(), lease(id, granted))),
        ),
        Bucket::Members => few(view
            .members()
            .iter()
            .map(|known| (member_key(known.id), member(known).into_bytes()))
            .collect()),
        Bucket::MembersRemoved => {
            few(view.removed().iter().map(|id| (member_key(*id), b"removed".to_vec())).collect())
        }
        Bucket::Meta => few(meta(view, versions)),
        Bucket::Quorate => Box::new(view.v2_rows(after).map(|(key, row)| (key.to_vec(), row.to_vec()))),
    }
}

/// The key of a change in [`Bucket::Key`].
pub(super) fn change_key(id: RevisionId, is_tombstone: bool) -> Vec<u8> {
    let mut key = Vec::with_capacity(18);
    key.extend(id.main.0.to_be_bytes());
    key.push(b'_');
    key.extend(u64::from(id.sub).to_be_bytes());
    key.extend(is_tombstone.then_some(b't'));
    key
}

fn alarms<R: StateReader>(view: &View<R>) -> Vec<Row> {
    let row = |alarm: &quorate_core::command::Alarm| {
        let mut key = Vec::new();
        put_number(number_tag(1), alarm.member.0.cast_signed(), &mut key);
        put_number(number_tag(2), alarm_number(alarm.kind), &mut key);
        (key, Vec::new())
    };
    // A restored cluster has other disks, and no member that would clear the alarm for this one. It also has
    // a lineage of its own, which nothing supersedes.
    let lasting = view.alarms().iter().filter(|alarm| alarm.kind == alarm.kind.public());
    lasting.map(row).collect()
}

pub(super) const fn alarm_number(kind: AlarmKind) -> i64 {
    match kind {
        AlarmKind::NoSpace | AlarmKind::DiskFull => 1,
        AlarmKind::Corrupt | AlarmKind::Superseded => 2,
    }
}

fn auth<R: StateReader>(view: &View<R>) -> Vec<Row> {
    let auth = view.auth();
    let enabled = auth.is_enabled().then(|| ("authEnabled".into(), vec![1]));
    enabled.into_iter().chain([("authRevision".into(), auth.revision().0.to_be_bytes().to_vec())]).collect()
}

fn role(name: &str, permissions: &[Permission]) -> Vec<u8> {
    let mut row = Vec::new();
    put_bytes(bytes_tag(1), name.as_bytes(), &mut row);
    for Permission { kind, range } in permissions {
        let mut permission = Vec::new();
        put_number(number_tag(1), permission_number(*kind), &mut permission);
        put_bytes(bytes_tag(2), &range.key, &mut permission);
        put_bytes(bytes_tag(3), &range.end, &mut permission);
        put_message(bytes_tag(2), &permission, &mut row);
    }
    row
}

pub(super) const fn permission_number(kind: PermissionKind) -> i64 {
    match kind {
        PermissionKind::Read => 0,
        PermissionKind::Write => 1,
        PermissionKind::ReadWrite => 2,
    }
}

fn user(name: &str, user: &User) -> Vec<u8> {
    let mut row = Vec::new();
    put_bytes(bytes_tag(1), name.as_bytes(), &mut row);
    put_bytes(bytes_tag(2), user.password_hash.as_deref().unwrap_or_default().as_bytes(), &mut row);
    for role in &user.roles {
        put_message(bytes_tag(3), role.as_bytes(), &mut row);
    }
    let mut options = Vec::new();
    put_number(number_tag(1), i64::from(user.password_hash.is_none()), &mut options);
    put_message(bytes_tag(4), &options, &mut row);
    row
}

/// Leases after the key `after`, in the order of their encoded keys. Negative ids are last.
fn leases<'a, R: StateReader>(
    view: &'a View<R>,
    after: Option<&[u8]>,
) -> impl Iterator<Item = (LeaseId, Lease)> + 'a {
    let after = after.and_then(|key| key.try_into().ok()).map(i64::from_be_bytes);
    let from = after.map_or(Some(0), |after| after.checked_add(1));
    let negative_from = after.filter(|after| *after < 0).map_or(i64::MIN, |after| after + 1);
    let positive = from
        .filter(|from| *from >= 0 && after != Some(-1))
        .into_iter()
        .flat_map(|from| view.leases_from(LeaseId(from)));
    positive.chain(view.leases_from(LeaseId(negative_from)).take_while(|(id, _)| id.0 < 0))
}

/// Without the checkpoint. etcd would read it as `RemainingTTL`, which a renewal clears only if etcd runs with
/// checkpoints itself. So each renewal would last only for the remaining time, although it promises the whole TTL.
fn lease(id: LeaseId, Lease { ttl_s, .. }: Lease) -> Vec<u8> {
    let mut row = Vec::new();
    put_number(number_tag(1), id.0, &mut row);
    put_number(number_tag(2), ttl_s, &mut row);
    row
}

/// With leading zeros, etcd would not find the row when it removes the member.
fn member_key(id: MemberId) -> Vec<u8> {
    format!("{:x}", id.0).into_bytes()
}

fn member(Member { id, name, peer_urls, client_urls, is_learner }: &Member) -> String {
    let mut json = format!("{{\"id\":{},\"peerURLs\":{}", id.0, json_list(peer_urls));
    if *is_learner {
        json.push_str(",\"isLearner\":true");
    }
    if !name.is_empty() {
        json.push_str(&format!(",\"name\":{}", json_text(name)));
    }
    if !client_urls.is_empty() {
        json.push_str(&format!(",\"clientURLs\":{}", json_list(client_urls)));
    }
    json.push('}');
    json
}

fn json_list(texts: &[String]) -> String {
    let texts: Vec<String> = texts.iter().map(|text| json_text(text)).collect();
    format!("[{}]", texts.join(","))
}

fn json_text(text: &str) -> String {
    let mut json = String::from("\"");
    for letter in text.chars() {
        match letter {
            '"' | '\\' => json.extend(['\\', letter]),
            letter if u32::from(letter) < 0x20 => json.push_str(&format!("\\u{:04x}", u32::from(letter))),
            letter => json.push(letter),
        }
    }
    json.push('"');
    json
}

fn meta<R: StateReader>(view: &View<R>, versions: &Versions) -> Vec<Row> {
    let applied = view.applied();
    let ids = |ids: &alloc::collections::BTreeSet<MemberId>| {
        let ids: Vec<String> = ids.iter().map(|id| format!("{}", id.0)).collect();
        ids.join(",")
    };
    let configuration = view.configuration();
    let voters = format!(
        "{{\"voters\":[{}],\"learners\":[{}],\"auto_leave\":false}}",
        ids(&configuration.voters),
        ids(&configuration.learners)
    );
    let mut rows: Vec<Row> = vec![
        ("confState".into(), voters.into_bytes()),
        ("consistent_index".into(), applied.index.0.to_be_bytes().to_vec()),
        ("term".into(), applied.term.0.to_be_bytes().to_vec()),
    ];
    if !versions.storage.is_empty() {
        rows.push(("storageVersion".into(), versions.storage.clone().into_bytes()));
    }
    if view.compact_revision() > Revision(0) {
        let compacted = change_key(RevisionId { main: view.compact_revision(), sub: 0 }, false);
        rows.extend([
            ("finishedCompactRev".into(), compacted.clone()),
            ("scheduledCompactRev".into(), compacted),
        ]);
    }
    rows.extend(quotas(view).map(|quotas| (QUOTAS.into(), quotas)));
    rows
}

/// All quotas, if there are any.
pub(super) fn quotas<R: StateReader>(view: &View<R>) -> Option<Vec<u8>> {
    let quotas = Vec::from_iter(view.quotas().iter());
    (!quotas.is_empty()).then(|| postcard::to_allocvec(&quotas).expect("numbers can always be encoded"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::LogIndex;

    #[test]
    fn the_row_of_a_lease_has_only_its_id_and_its_whole_ttl() {
        let checkpointed = Lease { ttl_s: 100, granted: LogIndex(1), remaining_s: Some(20) };
        assert_eq!(lease(LeaseId(7), checkpointed), [8, 7, 16, 100]);
    }
}
