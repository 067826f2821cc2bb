//! A snapshot contains all data that clients can read. A member that starts from it returns the same data.

use crate::machine::member::{Member, delete, limits, put, settings};
use bytes::Bytes;
use quorate_core::command::{
    Alarm, AlarmChange, AlarmKind, Command, Compact, LeaseGrant, LeaseRevoke, MemberAttributes, Op, Put,
    Range, Txn,
};
use quorate_core::consensus::Configuration;
use quorate_core::kv::auth::{AuthChange, Permission, PermissionKind};
use quorate_core::machine::{Machine, View};
use quorate_core::types::{KeyRange, LeaseId, LogId, LogIndex, MemberId, Revision, Term};
use quorate_etcd::{
    BLOCK_BYTES, BackupWalk, Database, Destination, EtcdState, FileBytes, FileDamage, ImportedKeys, Importer,
    Versions,
};
use quorate_testkit::MemoryStore;

const MEMBER: MemberId = MemberId(1);
const RESTORED: LogId = LogId { term: Term(1), index: LogIndex(3) };

pub(crate) struct File(Vec<u8>);

impl FileBytes for &File {
    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, String> {
        let offset = usize::try_from(offset).expect("a small file");
        offset
            .checked_add(bytes)
            .and_then(|end| self.0.get(offset..end))
            .map(<[u8]>::to_vec)
            .ok_or_else(|| "the file is too short".into())
    }

    fn bytes(&self) -> u64 {
        self.0.len() as u64
    }
}

/// Writes a file without its digest, in pieces of about `piece_bytes`. `piece_bytes` is also the memory
/// budget for sorting the rows.
pub(crate) fn save(view: &View<MemoryStore>, piece_bytes: usize) -> File {
    let versions = Versions { cluster: "3.7.0".into(), storage: "3.7.0".into() };
    let mut walk = BackupWalk::begin(view, versions);
    let mut file = Vec::new();
    loop {
        let piece = walk.advance(view, piece_bytes).expect("a readable store");
        if piece.is_empty() {
            break;
        }
        file.extend(piece);
    }
    assert_eq!(
        (file.len() as u64, file.len() % BLOCK_BYTES),
        (walk.bytes(), 0),
        "the measured length must be exact"
    );
    File(file)
}

pub(crate) fn destination() -> Destination {
    Destination {
        applied: RESTORED,
        configuration: Configuration {
            voters: [MEMBER].into(),
            peer_urls: [(MEMBER, vec!["http://a:2380".into()])].into(),
            ..Default::default()
        },
        attributes: [(MEMBER, MemberAttributes { member: MEMBER, name: "a".into(), client_urls: vec![] })]
            .into(),
        removed: [].into(),
        forks: Vec::new(),
        bump_revision: 0,
        mark_compacted: false,
    }
}

pub(crate) fn import(file: &File, to: &Destination) -> Result<(MemoryStore, ImportedKeys), FileDamage> {
    let database = Database::open(file)?;
    let state = EtcdState::read(&database)?;
    let mut store = MemoryStore::default();
    let mut write = |batch| {
        store.write(&batch);
        Ok(())
    };
    let mut importer = Importer::begin(&state, to, database.newest_revision()?);
    importer.take_all(&database, &mut write)?;
    let imported = importer.finish(&state, to, &mut write).expect("a store in memory");
    Ok((store, imported))
}

fn restore(file: &File, to: &Destination) -> Result<Machine<MemoryStore>, FileDamage> {
    let (store, imported) = import(file, to)?;
    let machine = Machine::open(settings(limits(10)), store).expect("a complete state");
    machine.check();
    assert_eq!(machine.view().revision(), imported.revision);
    Ok(machine)
}

pub(crate) fn everything(revision: Revision) -> Range {
    let range = KeyRange { key: Bytes::from_static(b"\0"), end: Bytes::from_static(b"\0") };
    Range { range, revision, ..Range::default() }
}

/// Checks that a member restored from a backup of `view` returns the same data, for any size of pieces.
pub(crate) fn check_saved(view: &View<MemoryStore>, piece_bytes: usize) {
    let restored = restore(&save(view, piece_bytes), &destination()).expect("a valid file");
    let after = restored.view();
    assert_eq!(after.hash_kv(Revision(0)), view.hash_kv(Revision(0)));
    assert_eq!((after.revision(), after.compact_revision()), (view.revision(), view.compact_revision()));
    assert_eq!((after.key_count(), after.lease_count()), (view.key_count(), view.lease_count()));
    let oldest = view.compact_revision().max(Revision(1));
    for revision in [oldest, Revision((oldest.0 + view.revision().0) / 2), view.revision()] {
        assert_eq!(
            after.range(&everything(revision)),
            view.range(&everything(revision)),
            "at revision {revision}"
        );
    }
    let events = |view: &View<MemoryStore>| {
        view.events(Revision(oldest.0.max(2) - 1), usize::MAX, usize::MAX).expect("readable events")
    };
    assert_eq!(events(&after), events(view));
}

/// A member with keys and leases.
fn writable_member() -> Member {
    let mut member = Member::new(10);
    let mut apply = |command: Command| member.apply(&command).expect("applied");
    apply(Command::LeaseGrant(LeaseGrant { lease: LeaseId(-3), ttl_s: 60 }));
    apply(Command::LeaseGrant(LeaseGrant { lease: LeaseId(5), ttl_s: 60 }));
    apply(Command::Put(put("a", "1")));
    let ops = ["d", "b"].map(|key| Op::Put(Put { lease: LeaseId(-3), ..put(key, "1") }));
    apply(Command::Txn(Txn { success: ops.into(), ..Txn::default() }));
    apply(Command::Put(put("a", "2")));
    apply(Command::Put(put("c", "1")));
    apply(Command::DeleteRange(delete("c")));
    apply(Command::Put(put("a", "3")));
    apply(Command::Compact(Compact { revision: Revision(6), physical: false }));
    // History contains the lease of an expired key.
    apply(Command::LeaseGrant(LeaseGrant { lease: LeaseId(7), ttl_s: 60 }));
    apply(Command::Put(Put { lease: LeaseId(7), ..put("e", "1") }));
    apply(Command::LeaseRevoke(LeaseRevoke { lease: LeaseId(7) }));
    member
}

/// A member with data of every kind.
fn member() -> Member {
    let mut member = writable_member();
    let mut apply = |command: Command| member.apply(&command).expect("applied");
    apply(Command::Alarm(AlarmChange {
        alarm: Alarm { member: MEMBER, kind: AlarmKind::NoSpace },
        active: true,
    }));
    let range = KeyRange { key: Bytes::from_static(b"a"), end: Bytes::new() };
    for change in [
        AuthChange::AddUser { name: "root".into(), password_hash: Some("hash".into()) },
        AuthChange::AddRole { name: "r".into() },
        AuthChange::AddUser { name: "u".into(), password_hash: None },
        AuthChange::GrantRole { user: "u".into(), role: "r".into() },
        AuthChange::GrantPermission {
            role: "r".into(),
            permission: Permission { kind: PermissionKind::ReadWrite, range },
        },
        AuthChange::GrantRole { user: "root".into(), role: "root".into() },
        AuthChange::Enable { token_key: Bytes::from_static(b"old key") },
    ] {
        apply(Command::Auth(change));
    }
    member
}

#[test]
fn a_restored_member_returns_the_saved_data() {
    let mut member = member();
    check_saved(&member.machine.view(), 1 << 20);
    check_saved(&member.machine.view(), 1);
    check_saved(&Member::new(10).machine.view(), 1);
    // The positions of changes within their revisions survive a compaction and a restart.
    let before = save(&member.machine.view(), 1 << 20);
    member.persist();
    member.compact_all();
    member.persist();
    let started = Machine::open(settings(limits(10)), member.store.clone()).expect("a complete state");
    let buckets_except_meta = |file: &File| {
        let database = Database::open(file).expect("a valid file");
        let mut rows = Vec::new();
        for bucket in database.buckets().expect("buckets").iter().filter(|bucket| bucket.name != b"meta") {
            database
                .rows(bucket, &mut |key, value| {
                    rows.push((key.to_vec(), value.to_vec()));
                    Ok(())
                })
                .expect("rows");
        }
        rows
    };
    assert_eq!(buckets_except_meta(&save(&started.view(), 1 << 20)), buckets_except_meta(&before));
}

#[test]
fn users_roles_leases_and_alarms_are_restored() {
    let restored = restore(&save(&member().machine.view(), 1_000), &destination()).expect("a valid file");
    let member = member();
    let before = member.machine.view();
    let after = restored.view();
    assert_eq!(after.alarms(), before.alarms());
    assert_eq!((after.auth().is_enabled(), after.auth().revision()), (true, before.auth().revision()));
    assert!(after.auth().token_key().is_empty());
    let users = |view: &View<MemoryStore>| -> Vec<_> {
        view.auth()
            .users()
            .map(|(name, user)| (name.to_owned(), user.password_hash.clone(), user.roles.clone()))
            .collect()
    };
    assert_eq!(users(&after), users(&before));
    assert_eq!(after.auth().role("r"), before.auth().role("r"));
    let leases = |view: &View<MemoryStore>| -> Vec<_> {
        view.leases().map(|(id, lease)| (id, lease.ttl_s, view.lease_keys(id).count())).collect()
    };
    assert_eq!(leases(&after), leases(&before));
    assert_eq!((after.applied(), after.members()[0].name.as_str()), (RESTORED, "a"));
}

/// All rows of the bucket with the changes of keys.
fn change_rows(file: &File) -> Vec<(Vec<u8>, Vec<u8>)> {
    let database = Database::open(file).expect("a valid file");
    let buckets = database.buckets().expect("buckets");
    let keys = buckets.iter().find(|bucket| bucket.name == b"key").expect("a bucket for keys");
    let mut rows = Vec::new();
    let mut keep = |key: &[u8], value: &[u8]| {
        rows.push((key.to_vec(), value.to_vec()));
        Ok(())
    };
    database.rows(keys, &mut keep).expect("valid rows");
    rows
}

#[test]
fn a_snapshot_and_the_changes_after_it_give_the_final_state() {
    let mut member = writable_member();
    let base = save(&member.machine.view(), 1 << 20);
    let revision = member.machine.view().revision();
    let mut apply = |command: Command| member.apply(&command).expect("applied");
    apply(Command::LeaseGrant(LeaseGrant { lease: LeaseId(8), ttl_s: 60 }));
    apply(Command::LeaseGrant(LeaseGrant { lease: LeaseId(9), ttl_s: 60 }));
    apply(Command::Put(Put { lease: LeaseId(8), ..put("f", "1") }));
    let ops = [Op::Put(Put { lease: LeaseId(9), ..put("g", "1") }), Op::DeleteRange(delete("a"))];
    apply(Command::Txn(Txn { success: ops.into(), ..Txn::default() }));
    apply(Command::LeaseRevoke(LeaseRevoke { lease: LeaseId(-3) }));
    apply(Command::LeaseRevoke(LeaseRevoke { lease: LeaseId(9) }));
    apply(Command::Auth(AuthChange::AddRole { name: "late".into() }));
    let last = save(&member.machine.view(), 1 << 20);

    let database = Database::open(&base).expect("a valid file");
    let state = EtcdState::read(&database).expect("a valid state");
    let mut store = MemoryStore::default();
    let mut write = |batch| {
        store.write(&batch);
        Ok(())
    };
    let to = destination();
    let mut importer = Importer::begin(&state, &to, Revision(i64::MAX));
    importer.take_all(&database, &mut write).expect("valid rows");
    let first = (revision.0 + 1).to_be_bytes();
    for (key, value) in change_rows(&last).iter().filter(|(key, _)| key[..8] >= first[..]) {
        importer.take(key, value, &mut write).expect("a valid row");
    }
    let at_the_end = EtcdState::read(&Database::open(&last).expect("a valid file")).expect("a valid state");
    let imported = importer.finish(&at_the_end, &to, &mut write).expect("a store in memory");
    assert_eq!((imported.revision, imported.orphans), (member.machine.view().revision(), 0));
    let whole = restore(&last, &to).expect("a valid file");
    let stepwise = Machine::open(settings(limits(10)), store).expect("a complete state");
    assert_eq!(save(&stepwise.view(), 1_000).0, save(&whole.view(), 1_000).0);
}

#[test]
fn a_compaction_after_the_snapshot_takes_effect_at_the_end() {
    let mut member = writable_member();
    let base = save(&member.machine.view(), 1 << 20);
    let copied = member.machine.view().revision();
    for value in ["4", "5", "6"] {
        member.apply(&Command::Put(put("a", value))).expect("applied");
    }
    let changes = change_rows(&save(&member.machine.view(), 1 << 20));
    let revision = Revision(copied.0 + 2);
    member.apply(&Command::Compact(Compact { revision, physical: false })).expect("applied");
    let last = save(&member.machine.view(), 1 << 20);

    let database = Database::open(&base).expect("a valid file");
    let mut store = MemoryStore::default();
    let mut write = |batch| {
        store.write(&batch);
        Ok(())
    };
    let state = EtcdState::read(&database).expect("a valid state");
    let to = destination();
    let mut importer = Importer::begin(&state, &to, Revision(i64::MAX));
    importer.take_all(&database, &mut write).expect("valid rows");
    let first = (copied.0 + 1).to_be_bytes();
    for (key, value) in changes.iter().filter(|(key, _)| key[..8] >= first[..]) {
        importer.take(key, value, &mut write).expect("a valid row");
    }
    let mut at_the_end = state;
    at_the_end.compact_revision = revision;
    importer.finish(&at_the_end, &to, &mut write).expect("a store in memory");
    let after = Machine::open(settings(limits(10)), store).expect("a complete state").view();
    assert_eq!(after.compact_revision(), revision);
    assert!(after.range(&everything(copied)).is_err());
    assert_eq!(change_rows(&save(&after, 1_000)), change_rows(&last));
}

#[test]
fn keys_of_missing_leases_are_restored_without_lease() {
    let mut file = save(&member().machine.view(), 1 << 20);
    // Under another name, the bucket is ignored.
    let name = file.0.windows(5).rposition(|bytes| bytes == b"lease").expect("the name of the bucket");
    file.0[name + 4] = b'f';
    let restored = restore(&file, &destination()).expect("a valid file").view();
    let kvs = restored.range(&everything(Revision(0))).expect("readable").kvs;
    assert_eq!((restored.lease_count(), kvs.len()), (0, 3));
    assert!(kvs.iter().all(|kv| kv.lease() == LeaseId(0)));
    // Compacted versions are stored by key.
    let to = Destination { mark_compacted: true, ..destination() };
    let restored = restore(&file, &to).expect("a valid file").view();
    assert_eq!(restored.range(&everything(Revision(0))).expect("readable").kvs, kvs);
}

#[test]
fn a_bumped_revision_is_compacted_and_keeps_all_keys() {
    let view = member().machine.view();
    let to = Destination { bump_revision: 1_000, mark_compacted: true, ..destination() };
    let after = restore(&save(&view, 1 << 20), &to).expect("a valid file").view();
    assert_eq!((after.revision(), after.compact_revision()), (Revision(1_009), Revision(1_009)));
    assert_eq!(
        after.range(&everything(Revision(0))).expect("readable").kvs,
        view.range(&everything(Revision(0))).expect("readable").kvs
    );
    assert!(after.range(&everything(Revision(1_006))).is_err());
    // A restored state can be saved and restored again.
    check_saved(&after, 1_000);
}

/// A changed byte may go undetected here, because the digest detects it. It must not cause a panic or an
/// endless loop.
#[test]
fn a_damaged_file_causes_no_panic() {
    let whole = save(&member().machine.view(), 1 << 20);
    for length in (0..whole.0.len()).step_by(1_000) {
        assert!(restore(&File(whole.0[..length].to_vec()), &destination()).is_err(), "cut at {length}");
    }
    for at in (0..whole.0.len()).filter(|at| whole.0[*at] != 0) {
        let mut file = File(whole.0.clone());
        file.0[at] ^= 0x55;
        if let Ok((store, _)) = import(&file, &destination()) {
            let _ = Machine::open(settings(limits(10)), store);
        }
    }
}
