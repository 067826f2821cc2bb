//! Tests users, roles and permissions in the state machine.

use crate::machine::member::{Member, delete, get, limits, put, settings, then};
use quorate_core::command::{
    Command, Compare, CompareResult, CompareTarget, DeleteRange, LeaseGrant, LeaseRevoke, Op, Put, Reply,
    RequestError, Txn,
};
use quorate_core::consensus::Payload;
use quorate_core::kv::auth::{Auth, AuthChange, AuthError, AuthRevision, Caller, Permission, PermissionKind};
use quorate_core::machine::Machine;
use quorate_core::types::{KeyRange, LeaseId, Revision};
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore as _, SeedableRng as _};

const LEASE: LeaseId = LeaseId(7);

fn range(key: &str, end: &str) -> KeyRange {
    KeyRange { key: key.to_owned().into(), end: end.to_owned().into() }
}

fn change(member: &mut Member, caller: Caller, change: AuthChange) -> Result<(), AuthError> {
    match member.apply_for(caller, &Command::Auth(change)) {
        Ok(Reply::AuthChanged { revision }) => {
            assert_eq!(revision, member.machine.view().revision());
            Ok(())
        }
        Err(RequestError::Auth(error)) => Err(error),
        other => panic!("{other:?}"),
    }
}

fn user(name: &str) -> AuthChange {
    AuthChange::AddUser { name: name.into(), password_hash: Some("hash".into()) }
}

fn grant(role: &str, kind: PermissionKind, key: &str, end: &str) -> AuthChange {
    AuthChange::GrantPermission { role: role.into(), permission: Permission { kind, range: range(key, end) } }
}

fn role_of(user: &str, role: &str) -> AuthChange {
    AuthChange::GrantRole { user: user.into(), role: role.into() }
}

fn caller(member: &Member, name: &str) -> Caller {
    Caller::User(member.machine.view().auth().user(name).expect("a user").id)
}

/// A member with authentication enabled. Alice may read and write all keys that begin with `a`, and read the
/// key `b`.
pub(crate) fn guarded() -> (Member, Caller, Caller) {
    let mut member = Member::new(10);
    let changes = [
        user("root"),
        role_of("root", "root"),
        user("alice"),
        AuthChange::AddRole { name: "app".into() },
        grant("app", PermissionKind::ReadWrite, "a", "b"),
        grant("app", PermissionKind::Read, "b", ""),
        role_of("alice", "app"),
        AuthChange::Enable { token_key: "key".into() },
    ];
    for step in changes {
        change(&mut member, Caller::Anonymous, step).expect("authentication is not enabled yet");
    }
    let root = caller(&member, "root");
    let alice = caller(&member, "alice");
    (member, root, alice)
}

fn may(member: &mut Member, caller: Caller, command: Command) -> bool {
    match member.apply_for(caller, &command) {
        Ok(_) => true,
        Err(RequestError::Auth(AuthError::PermissionDenied)) => false,
        other => panic!("{command:?}: {other:?}"),
    }
}

#[test]
fn enabling_authentication_requires_root() {
    let mut member = Member::new(10);
    let enable = || AuthChange::Enable { token_key: "key".into() };
    assert_eq!(change(&mut member, Caller::Anonymous, enable()), Err(AuthError::RootUserMissing));
    change(&mut member, Caller::Anonymous, user("root")).unwrap();
    assert_eq!(change(&mut member, Caller::Anonymous, enable()), Err(AuthError::RootRoleMissing));
    change(&mut member, Caller::Anonymous, role_of("root", "root")).unwrap();
    change(&mut member, Caller::Anonymous, enable()).unwrap();
    assert_eq!(change(&mut member, Caller::Anonymous, AuthChange::Disable), Err(AuthError::UserNameEmpty));
}

#[test]
fn root_cannot_be_deleted_while_authentication_is_enabled() {
    let (mut member, root, _) = guarded();
    for step in [
        AuthChange::DeleteUser { name: "root".into() },
        AuthChange::DeleteRole { name: "root".into() },
        AuthChange::RevokeRole { user: "root".into(), role: "root".into() },
    ] {
        assert_eq!(change(&mut member, root, step), Err(AuthError::InvalidManagement));
    }
    change(&mut member, root, AuthChange::Disable).unwrap();
    change(&mut member, Caller::Anonymous, AuthChange::DeleteUser { name: "root".into() }).unwrap();
}

#[test]
fn writes_are_checked_again_when_they_are_applied() {
    let (mut member, root, alice) = guarded();
    let write = || Command::Put(put("a1", "v"));
    assert!(may(&mut member, alice, write()));
    assert_eq!(
        member.apply_for(Caller::Anonymous, &write()),
        Err(RequestError::Auth(AuthError::UserNameEmpty))
    );
    assert!(!may(&mut member, alice, Command::Put(put("b", "v"))));
    assert!(may(&mut member, root, Command::Put(put("b", "v"))));
    assert!(!may(&mut member, alice, Command::DeleteRange(delete("b"))));
    // A command that was proposed before a revocation and applied after it is rejected.
    change(&mut member, root, AuthChange::RevokeRole { user: "alice".into(), role: "app".into() }).unwrap();
    assert!(!may(&mut member, alice, write()));
    assert_eq!(member.machine.view().revision(), Revision(3));
}

#[test]
fn a_recreated_user_does_not_inherit_old_tokens() {
    let (mut member, root, alice) = guarded();
    change(&mut member, root, AuthChange::DeleteUser { name: "alice".into() }).unwrap();
    change(&mut member, root, user("alice")).unwrap();
    change(&mut member, root, role_of("alice", "app")).unwrap();
    assert!(!may(&mut member, alice, Command::Put(put("a1", "v"))));
    let alice = caller(&member, "alice");
    assert!(may(&mut member, alice, Command::Put(put("a1", "v"))));
}

#[test]
fn both_branches_of_a_txn_need_permission() {
    let (mut member, _, alice) = guarded();
    let compare = |key: &str| Compare {
        range: range(key, ""),
        result: CompareResult::Equal,
        target: CompareTarget::Version(0),
    };
    let allowed = || Op::Put(put("a1", "v"));
    assert!(may(
        &mut member,
        alice,
        Command::Txn(Txn { compare: vec![compare("b")], ..then(vec![allowed(), Op::Range(get("b"))]) })
    ));
    for forbidden in [
        Txn { compare: vec![compare("c")], ..then(vec![allowed()]) },
        then(vec![allowed(), Op::Put(put("b", "v"))]),
        Txn { success: vec![allowed()], failure: vec![Op::Range(get("c"))], ..Txn::default() },
        then(vec![Op::Txn(Txn { failure: vec![Op::DeleteRange(delete("b"))], ..Txn::default() })]),
    ] {
        assert!(!may(&mut member, alice, Command::Txn(forbidden)));
    }
}

#[test]
fn previous_values_need_read_permission() {
    let (mut member, root, alice) = guarded();
    change(&mut member, root, grant("app", PermissionKind::Write, "w", "x")).unwrap();
    let write = |prev_kv| Put { prev_kv, ..put("w1", "v") };
    for (prev_kv, is_allowed) in [(false, true), (true, false)] {
        assert_eq!(may(&mut member, alice, Command::Put(write(prev_kv))), is_allowed);
        assert_eq!(may(&mut member, alice, Command::Txn(then(vec![Op::Put(write(prev_kv))]))), is_allowed);
        assert_eq!(
            may(&mut member, alice, Command::DeleteRange(DeleteRange { prev_kv, ..delete("w1") })),
            is_allowed
        );
    }
}

#[test]
fn using_or_revoking_a_lease_needs_write_permission_for_its_keys() {
    let (mut member, root, alice) = guarded();
    assert!(may(&mut member, alice, Command::LeaseGrant(LeaseGrant { lease: LEASE, ttl_s: 60 })));
    let attached = |key: &str| Command::Put(Put { lease: LEASE, ..put(key, "v") });
    assert!(may(&mut member, alice, attached("a1")));
    assert!(may(&mut member, root, attached("z")));
    assert!(!may(&mut member, alice, attached("a2")));
    assert!(!may(&mut member, alice, Command::LeaseRevoke(LeaseRevoke { lease: LEASE })));
    let view = member.machine.view();
    assert_eq!(view.check_may_keep(alice, LEASE), Err(RequestError::Auth(AuthError::PermissionDenied)));
    assert_eq!(view.check_may_see_keys(alice, LEASE), Err(RequestError::Auth(AuthError::PermissionDenied)));
    assert!(may(&mut member, root, Command::DeleteRange(delete("z"))));
    assert!(may(&mut member, alice, Command::LeaseRevoke(LeaseRevoke { lease: LEASE })));
}

#[test]
fn deleting_a_role_revokes_it_from_all_users() {
    let (mut member, root, alice) = guarded();
    change(&mut member, root, AuthChange::DeleteRole { name: "app".into() }).unwrap();
    assert!(!may(&mut member, alice, Command::Put(put("a1", "v"))));
    change(&mut member, root, AuthChange::AddRole { name: "app".into() }).unwrap();
    change(&mut member, root, grant("app", PermissionKind::ReadWrite, "a", "b")).unwrap();
    assert!(!may(&mut member, alice, Command::Put(put("a1", "v"))));
}

#[test]
fn users_and_roles_survive_a_restart() {
    let (mut member, root, alice) = guarded();
    change(&mut member, root, user("gone")).unwrap();
    member.persist();
    change(&mut member, root, AuthChange::DeleteUser { name: "gone".into() }).unwrap();
    change(&mut member, root, AuthChange::RevokePermission { role: "app".into(), range: range("b", "") })
        .unwrap();
    member.persist();
    let again = Machine::open(settings(limits(10)), member.store.clone()).unwrap().view();
    let before = member.machine.view();
    let after = again.auth();
    assert!(after.users().eq(before.auth().users()) && after.roles().eq(before.auth().roles()));
    assert_eq!(
        (after.is_enabled(), after.revision(), &after.token_key()[..]),
        (true, AuthRevision(11), &b"key"[..])
    );
    assert_eq!(after.check_write(alice, &range("a", "b")), Ok(()));
    assert_eq!(after.check_read(alice, &range("b", "")), Err(AuthError::PermissionDenied));
}

/// A member whose log has a hash chain, after these changes.
fn chained(changes: impl IntoIterator<Item = AuthChange>) -> Member {
    let mut member = Member::new(10);
    member.apply_payload(Payload::Begin(1));
    changes.into_iter().for_each(|step| change(&mut member, Caller::Anonymous, step).unwrap());
    member
}

/// Adds, changes and deletes users and roles, with few names, so that some changes fail.
fn drawn_change(random: &mut ChaCha8Rng) -> AuthChange {
    let [name, role, key] = [40, 4, 3].map(|count| (random.next_u32() % count).to_string());
    match random.next_u32() % 16 {
        0..4 => user(&name),
        4..9 => role_of(&name, &role),
        9 => AuthChange::DeleteUser { name },
        10 => AuthChange::ChangePassword { name, password_hash: Some(key) },
        11 => AuthChange::RevokeRole { user: name, role },
        12 => AuthChange::AddRole { name: role },
        13 => grant(&role, PermissionKind::Read, &key, ""),
        14 => AuthChange::RevokePermission { role, range: range(&key, "") },
        _ if key == "0" => AuthChange::DeleteRole { name: role },
        _ => AuthChange::AddRole { name: role },
    }
}

#[test]
fn a_member_that_restarts_after_each_change_has_the_same_users_and_digest() {
    let begin =
        || chained([user("root"), role_of("root", "root"), AuthChange::Enable { token_key: "key".into() }]);
    let (mut running, mut restarting) = (begin(), begin());
    let root = caller(&running, "root");
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..1_000 {
        let step = drawn_change(&mut random);
        assert_eq!(change(&mut running, root, step.clone()), change(&mut restarting, root, step.clone()));
        restarting.persist();
        restarting.machine = Machine::open(settings(limits(10)), restarting.store.clone()).unwrap();
        let [one, other] = [&running, &restarting].map(|member| member.machine.view());
        let access = |auth: &Auth| {
            let reads = |id| ["0", "1", "2"].map(|key| auth.check_read(Caller::User(id), &range(key, "")));
            auth.users()
                .map(|(name, user)| (name.to_owned(), user.clone(), reads(user.id)))
                .collect::<Vec<_>>()
        };
        assert_eq!(access(one.auth()), access(other.auth()), "after {step:?}");
        assert!(one.auth().roles().eq(other.auth().roles()), "after {step:?}");
        assert_eq!(
            (one.auth().bytes(), one.digest()),
            (other.auth().bytes(), other.digest()),
            "after {step:?}"
        );
    }
}

#[test]
fn the_digest_covers_the_names_of_users_and_the_permissions_of_roles() {
    let digest = |name, key| {
        let role = AuthChange::AddRole { name: "app".into() };
        chained([user(name), role, grant("app", PermissionKind::Read, key, "")]).machine.view().digest()
    };
    assert_eq!(digest("alice", "a"), digest("alice", "a"));
    assert_ne!(digest("alice", "a"), digest("bob", "a"));
    assert_ne!(digest("alice", "a"), digest("alice", "b"));
}

#[test]
fn an_outdated_token_is_valid_for_requests_without_keys() {
    let (mut member, root, alice) = guarded();
    let before = member.machine.view().auth().revision();
    assert_eq!(member.machine.view().auth().caller("alice", before), alice);
    change(&mut member, root, user("bob")).unwrap();
    member.apply_for(root, &Command::LeaseGrant(LeaseGrant { lease: LEASE, ttl_s: 60 })).unwrap();
    let view = member.machine.view();
    let [root, alice] = ["root", "alice"].map(|name| view.auth().caller(name, before));
    let old = Err(RequestError::Auth(AuthError::OldRevision));
    let revoke = Command::LeaseRevoke(LeaseRevoke { lease: LEASE });
    for caller in [root, alice] {
        assert_eq!(view.auth().check_read(caller, &range("a", "")), Err(AuthError::OldRevision));
        for command in
            [Command::Put(put("a1", "v")), Command::DeleteRange(delete("a1")), Command::Txn(then(Vec::new()))]
        {
            assert_eq!(view.check_may(caller, &command), old);
        }
        assert_eq!((view.auth().check_user(caller), view.check_may(caller, &revoke)), (Ok(()), Ok(())));
    }
    assert_eq!(
        (view.auth().check_root(root), view.auth().check_root(alice)),
        (Ok(()), Err(AuthError::PermissionDenied))
    );
    member.apply_for(root, &Command::Put(Put { lease: LEASE, ..put("a1", "v") })).unwrap();
    let view = member.machine.view();
    assert_eq!((view.check_may(root, &revoke), view.check_may(alice, &revoke)), (Ok(()), old.clone()));
    assert_eq!((view.check_may_see_keys(root, LEASE), view.check_may_see_keys(alice, LEASE)), (Ok(()), old));
}

#[test]
fn changing_a_password_invalidates_older_tokens() {
    let (mut member, root, _) = guarded();
    let before = member.machine.view().auth().revision();
    change(&mut member, root, AuthChange::ChangePassword { name: "root".into(), password_hash: None })
        .unwrap();
    change(&mut member, root, AuthChange::DeleteUser { name: "alice".into() }).unwrap();
    let view = member.machine.view();
    for name in ["root", "alice"] {
        let caller = view.auth().caller(name, before);
        assert_eq!(
            (view.auth().check_user(caller), view.auth().check_root(caller)),
            (Err(AuthError::OldRevision), Err(AuthError::OldRevision))
        );
    }
}

/// A certificate may authenticate a name that no user has.
#[test]
fn a_valid_token_without_a_user_may_do_what_needs_no_role() {
    let (member, ..) = guarded();
    let view = member.machine.view();
    let nobody = view.auth().caller("nobody", view.auth().revision());
    assert_eq!(view.auth().check_user(nobody), Ok(()));
    assert_eq!(view.auth().check_root(nobody), Err(AuthError::UserNotFound));
    assert_eq!(view.auth().check_read(nobody, &range("a", "")), Err(AuthError::PermissionDenied));
}
