//! Tests the permissions of the v2 tree.

use super::*;
use crate::storage::WriteBatch;
use crate::testkit::MemoryStore;
use crate::types::WallMs;
use crate::v2::{Change, Condition, SpaceWriter, WatchPoint, Write};
use alloc::{borrow::ToOwned, format, string::ToString, vec};

const FRESH: u64 = 3;

struct World {
    store: MemoryStore,
    writer: SpaceWriter,
}

fn names(names: &[&str]) -> Names {
    Some(names.iter().map(|name| (*name).to_owned()).collect())
}

fn user(name: &str, password: &str, roles: &[&str]) -> AuthChange {
    let password = (!password.is_empty()).then(|| password.to_owned());
    AuthChange::User(UserChange { name: name.into(), password, roles: names(roles), ..UserChange::default() })
}

fn role(name: &str, read: &[&str], write: &[&str]) -> AuthChange {
    let permissions = Permissions { read: names(read), write: names(write) };
    AuthChange::Role(RoleChange { name: name.into(), permissions, ..RoleChange::default() })
}

impl World {
    /// A tree with enabled authentication, the user `root`, and one user for each role, named after it.
    fn with_roles(roles: &[(&str, &[&str], &[&str])]) -> Self {
        let mut world = Self::new();
        for (name, read, write) in roles {
            world.change(&role(name, read, write)).unwrap();
            if *name != GUEST {
                world.change(&user(name, "hash", &[name])).unwrap();
            }
        }
        world.change(&user(ROOT, "hash", &[])).unwrap();
        world.change(&AuthChange::Enable).unwrap();
        world
    }

    fn new() -> Self {
        let store = MemoryStore::default();
        Self { writer: SpaceWriter::open(&store).unwrap(), store }
    }

    fn auth(&self) -> Auth<'_> {
        self.writer.space().auth()
    }

    fn index(&self) -> u64 {
        self.writer.space().index(FRESH)
    }

    fn caller(&self, name: &str) -> Caller {
        let user = self.auth().user(name);
        user.map_or_else(Caller::default, |user| Caller::User {
            name: name.into(),
            password_set: user.password_set,
        })
    }

    fn change_as(&mut self, caller: &Caller, change: &AuthChange) -> Result<Changed, String> {
        let mut batch = WriteBatch::default();
        let done = self.writer.change_auth(caller, WallMs(1), FRESH, change, &mut batch);
        self.store.write(&batch);
        self.writer.check();
        done.map_err(|error| format!("{} {error}", error.http_status()))
    }

    fn change(&mut self, change: &AuthChange) -> Result<Changed, String> {
        self.change_as(&self.caller(ROOT), change)
    }

    fn set(&mut self, caller: &Caller, path: &str) -> Result<u64, String> {
        let write = Write {
            value: "1".into(),
            is_directory: false,
            ttl_s: None,
            refresh: false,
            condition: Condition::Set,
        };
        let request = Request { path: NodePath::parse(path).unwrap(), change: Change::Write(write) };
        let access = Access { writes: true, ..Access::default() };
        let mut batch = WriteBatch::default();
        let done = self.writer.apply_for(caller, access, WallMs(1), FRESH, &request, &mut batch);
        done.map(|event| event.unwrap().index).map_err(|error| error.to_string())
    }

    fn may(&self, name: &str, path: &str, access: Access) -> bool {
        self.auth().permits(&self.caller(name), &NodePath::parse(path).unwrap(), access)
    }
}

const READ: Access = Access { writes: false, recursive: false, slash: false };
const LIST: Access = Access { recursive: true, ..READ };
const WRITE: Access = Access { writes: true, ..READ };

#[test]
fn a_pattern_matches_a_prefix_or_a_single_key() {
    let roles: [(&str, &[&str], &[&str]); 3] =
        [("below", &["/a/*"], &["/a/b/*"]), ("exact", &["/a"], &["/a"]), ("star", &["/a*"], &["*"])];
    let world = World::with_roles(&roles);
    let slash = |access| Access { slash: true, ..access };
    for (name, path, access, allowed) in [
        ("below", "/a", READ, false),
        ("below", "/a", slash(READ), true),
        ("below", "/a", slash(LIST), true),
        ("below", "/a/x", LIST, true),
        ("below", "/a/x", WRITE, false),
        ("below", "/a/b/c", WRITE, true),
        ("below", "/ab", READ, false),
        ("exact", "/a", READ, true),
        ("exact", "/a", slash(READ), false),
        ("exact", "/a", LIST, false),
        ("exact", "/a/x", READ, false),
        ("exact", "/a", WRITE, true),
        ("star", "/ab", LIST, true),
        ("star", "/b", READ, false),
        ("star", "/", WRITE, true),
    ] {
        assert_eq!(world.may(name, path, access), allowed, "{name} {path} {access:?}");
    }
}

#[test]
fn requests_without_credentials_are_guests_and_root_may_do_everything() {
    let mut world = World::with_roles(&[(GUEST, &["/open"], &[]), ("none", &[], &[])]);
    assert!(
        world.may("nobody", "/open", LIST)
            && !world.may("nobody", "/open", WRITE)
            && !world.may("none", "/open", READ)
    );
    assert!(world.may(ROOT, "/", WRITE) && world.may(ROOT, "/any", LIST));
    assert!(world.auth().is_root(&world.caller(ROOT)) && !world.auth().is_root(&Caller::Guest));
    world.change(&AuthChange::DeleteRole(GUEST.into())).unwrap();
    assert!(!world.may("nobody", "/open", READ));
}

#[test]
fn without_authentication_every_request_is_allowed() {
    let mut world = World::new();
    assert_eq!(
        world.change(&AuthChange::Enable).unwrap_err(),
        "409 auth: No root user available, please create one"
    );
    assert_eq!(world.change(&AuthChange::Disable).unwrap_err(), "409 auth: already disabled");
    world.change(&user(ROOT, "hash", &[])).unwrap();
    assert!(world.may("nobody", "/a", WRITE) && world.auth().is_root(&Caller::Guest));
    world.change(&AuthChange::Enable).unwrap();
    assert_eq!(world.auth().role(GUEST), Some(Permissions::of_everything()));
    assert_eq!(world.change(&AuthChange::Enable).unwrap_err(), "409 auth: already enabled");
    let root = AuthChange::DeleteUser(ROOT.into());
    assert_eq!(world.change(&root).unwrap_err(), "403 auth: Cannot delete root user while auth is enabled.");
    world.change(&AuthChange::Disable).unwrap();
    assert_eq!(world.change(&root), Ok(Changed::Done));
}

#[test]
fn permissions_are_checked_when_a_change_is_applied() {
    let mut world = World::with_roles(&[("writer", &[], &["/a"]), (GUEST, &[], &[])]);
    let writer = world.caller("writer");
    assert!(world.set(&writer, "/a").is_ok());
    let root = world.caller(ROOT);
    world.change(&user("writer", "another", &[])).unwrap();
    let error = "110: The request requires user authentication (Insufficient credentials) [0]";
    assert_eq!(world.set(&writer, "/a").unwrap_err(), error, "the password was changed");
    let again = world.caller("writer");
    assert!(world.set(&again, "/a").is_ok());
    world.change(&AuthChange::DeleteUser("writer".into())).unwrap();
    assert_eq!(world.set(&again, "/a").unwrap_err(), error);
    world.change(&user(ROOT, "another", &[])).unwrap();
    assert_eq!(world.change_as(&root, &AuthChange::Disable).unwrap_err(), "401 Insufficient credentials");
}

#[test]
fn a_user_is_created_with_a_password_and_changed_by_grants() {
    let mut world = World::new();
    let expected = |is_new, roles: &[&str]| Ok(Changed::User { is_new, roles: names(roles) });
    let grant = |grant: &[&str], revoke: &[&str]| {
        let grant = names(grant).unwrap();
        let revoke = names(revoke).unwrap();
        AuthChange::User(UserChange { name: "u".into(), grant, revoke, ..UserChange::default() })
    };
    assert_eq!(
        world.change(&user("u", "", &[])).unwrap_err(),
        "400 auth: Cannot create user u with an empty password"
    );
    assert_eq!(world.change(&grant(&["a"], &[])).unwrap_err(), "404 auth: User u does not exist.");
    assert_eq!(world.change(&user("u", "hash", &[])), expected(true, &[]));
    assert!(world.change(&user("u", "", &[])).unwrap_err().starts_with("400 auth: User not updated."));
    assert_eq!(world.change(&user("u", "other", &[])), expected(false, &[]));
    assert_eq!(world.change(&user("u", "hash", &["a"])).unwrap_err(), "409 auth: User u already exists.");
    assert_eq!(world.change(&grant(&["b", "a"], &[])), expected(false, &["a", "b"]));
    assert_eq!(
        world.change(&grant(&["a"], &[])).unwrap_err(),
        "409 auth: Granting duplicate role a for user u"
    );
    assert_eq!(
        world.change(&grant(&[], &["c"])).unwrap_err(),
        "409 auth: Revoking ungranted role c for user u"
    );
    assert_eq!(world.change(&grant(&["c"], &["a", "b"])), expected(false, &["c"]));
    assert_eq!(world.change(&user("v", "hash", &["b", "a"])), expected(false, &["b", "a"]));
    let mixed = UserChange {
        name: "v".into(),
        roles: names(&["a"]),
        grant: vec!["b".into()],
        ..UserChange::default()
    };
    assert_eq!(
        world.change(&AuthChange::User(mixed)).unwrap_err(),
        "400 User JSON contains both roles and grant/revoke"
    );
    assert_eq!(world.change(&user(ROOT, "hash", &[])), expected(true, &[ROOT]));
    assert_eq!(world.auth().users(), [ROOT, "u", "v"]);
}

#[test]
fn a_role_is_created_and_then_changed_by_grants() {
    let mut world = World::new();
    let grant = |grant: &[&str], revoke: &[&str]| {
        let read = |patterns| Some(Permissions { read: names(patterns), write: None });
        AuthChange::Role(RoleChange {
            name: "r".into(),
            grant: read(grant),
            revoke: read(revoke),
            ..RoleChange::default()
        })
    };
    let expected = |is_new, read: &[&str]| {
        Ok(Changed::Role { is_new, permissions: Permissions { read: names(read), write: names(&[]) } })
    };
    assert_eq!(world.change(&grant(&["/a"], &[])).unwrap_err(), "404 auth: Role r does not exist.");
    assert_eq!(world.change(&role("r", &["/b", "/a"], &[])), expected(true, &["/b", "/a"]));
    assert_eq!(world.change(&role("r", &[], &[])).unwrap_err(), "409 auth: Role r already exists.");
    assert_eq!(
        world.change(&grant(&["/a"], &[])).unwrap_err(),
        "409 auth: Granting duplicate read permission /a"
    );
    assert_eq!(world.change(&grant(&["/c"], &["/a", "/none"])), expected(false, &["/b", "/c"]));
    assert!(world.change(&grant(&[], &["/none"])).unwrap_err().starts_with("400 auth: Role not updated."));
    for change in [role(ROOT, &[], &[]), AuthChange::DeleteRole(ROOT.into())] {
        assert_eq!(world.change(&change).unwrap_err(), "403 auth: Cannot modify role root: is root role.");
    }
    assert_eq!(world.auth().roles(), ["r", ROOT]);
    assert_eq!(world.change(&AuthChange::DeleteRole("r".into())), Ok(Changed::Done));
    assert_eq!(
        world.change(&AuthChange::DeleteRole("r".into())).unwrap_err(),
        "404 auth: Role r doesn't exist."
    );
}

/// As in etcd, the first change creates the directories.
#[test]
fn each_auth_change_increments_the_index_and_survives_a_restart() {
    let mut world = World::new();
    let missing = world.change(&AuthChange::DeleteUser("u".into())).unwrap_err();
    assert_eq!((missing.as_str(), world.index()), ("404 auth: User u does not exist", FRESH + 4));
    world.change(&user(ROOT, "hash", &[])).unwrap();
    world.change(&AuthChange::Enable).unwrap();
    assert_eq!(world.index(), FRESH + 7);
    let root = world.caller(ROOT);
    world.writer = SpaceWriter::open(&world.store).unwrap();
    assert!(world.auth().is_enabled() && world.auth().is_root(&root));
    assert_eq!(world.set(&root, "/a"), Ok(FRESH + 8));
}

#[test]
fn permissions_can_be_revoked_when_the_store_is_full() {
    let grant = |grant: &[&str]| {
        AuthChange::User(UserChange {
            name: "u".into(),
            grant: names(grant).unwrap(),
            ..UserChange::default()
        })
    };
    let revoke = |revoke| AuthChange::Role(RoleChange { name: "r".into(), revoke, ..RoleChange::default() });
    assert!(user("u", "hash", &[]).grows() && grant(&["r"]).grows() && revoke(None).grows());
    assert!(
        !grant(&[]).grows()
            && !revoke(Some(Permissions::default())).grows()
            && !AuthChange::DeleteUser("u".into()).grows()
    );
}

#[test]
fn stored_users_and_roles_keep_their_bytes() {
    let body = |bytes: Bytes| bytes[codec::FRAME_HEADER - 1..].to_vec();
    let user = User { password: "h".into(), password_set: 8, roles: names(&["r"]) };
    assert_eq!(body(encoded(&user)), [1, 1, b'h', 8, 1, 1, 1, b'r']);
    let role = Permissions { read: names(&["/*"]), write: None };
    assert_eq!(body(encoded(&role)), [1, 1, 1, 2, b'/', b'*', 0]);
}

#[test]
fn client_paths_never_reach_users_and_roles() {
    let mut world = World::with_roles(&[("r", &["/a"], &[])]);
    let space = world.writer.space();
    let listed = space.get(&NodePath::default(), true, u64::MAX, FRESH).unwrap();
    assert_eq!((listed.children, space.measure(&NodePath::default()).count), (Some(vec![]), 0));
    let everything = WatchPoint { path: NodePath::default(), recursive: true };
    assert_eq!(space.next_event(&everything, &mut 1, FRESH), Ok(None));
    for path in ["auth/users/root", "/auth/users/root", "../auth/users/root", "/../../auth", "./auth/enabled"]
    {
        assert!(space.get(&NodePath::parse(path).unwrap(), true, u64::MAX, FRESH).is_err(), "{path}");
    }
    let root = world.caller(ROOT);
    world.set(&root, "auth/enabled").unwrap();
    assert!(world.auth().is_enabled());
}
