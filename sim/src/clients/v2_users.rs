//! Draws changes of v2 users and roles, and writes of these users. Their effects show in the indexes and
//! nodes that the v2 clients see. Those clients are guests, and the role of guests is never changed.

use crate::engine::randomness::Rng;
use quorate_core::v2::{
    Access, Auth, AuthChange, Caller, Change, Condition, Guarded, GuardedChange, NodePath, Permissions, ROOT,
    Request, RoleChange, UserChange, Write,
};

const USERS: [&str; 3] = [ROOT, "u0", "u1"];
const ROLES: [&str; 5] = ["r0", "r0", "r1", "r1", ROOT];
const PATTERNS: [&str; 4] = ["/*", "/a*", "/a/*", "/a-b"];

/// The caller logs in at `auth`, so its password may be out of date when the command is applied.
pub fn command(auth: Auth<'_>, rng: &mut Rng) -> Guarded {
    let writes = auth.is_enabled() && rng.permille(400);
    let name = if writes || rng.permille(200) { *rng.pick(&USERS) } else { ROOT };
    let caller = auth.user(name).map_or(Caller::Guest, |user| {
        let is_stale = rng.permille(50);
        Caller::User { name: name.into(), password_set: user.password_set - u64::from(is_stale) }
    });
    Guarded { caller, change: if writes { write(rng) } else { GuardedChange::Auth(change(rng)) } }
}

fn write(rng: &mut Rng) -> GuardedChange {
    let path = NodePath::parse(rng.pick::<&str>(&["/a", "/a/b", "/a-b"])).expect("a clean path");
    let (value, condition) = ("guarded".into(), Condition::Set);
    let change = Change::Write(Write { value, is_directory: false, ttl_s: None, refresh: false, condition });
    let access = Access { writes: true, recursive: rng.permille(300), slash: rng.permille(300) };
    GuardedChange::Key { request: Request { path, change }, access }
}

fn change(rng: &mut Rng) -> AuthChange {
    let (user, role) = ((*rng.pick(&USERS)).to_owned(), (*rng.pick(&ROLES)).to_owned());
    match rng.below(20) {
        0..=2 => AuthChange::Enable,
        3 => AuthChange::Disable,
        4 => AuthChange::DeleteUser(user),
        5 => AuthChange::DeleteRole(role),
        6..=13 => AuthChange::User(UserChange {
            name: user,
            password: rng.permille(700).then(|| "hash".to_owned()),
            roles: Some(one_or_none(&ROLES, 200, rng)),
            grant: one_or_none(&ROLES, 400, rng),
            revoke: one_or_none(&ROLES, 150, rng),
        }),
        _ => AuthChange::Role(RoleChange {
            name: role,
            permissions: permissions(200, rng),
            grant: rng.permille(500).then(|| permissions(700, rng)),
            revoke: rng.permille(200).then(|| permissions(700, rng)),
        }),
    }
}

fn permissions(permille: u64, rng: &mut Rng) -> Permissions {
    let mut patterns = || Some(one_or_none(&PATTERNS, permille, rng));
    Permissions { read: patterns(), write: patterns() }
}

fn one_or_none(names: &[&str], permille: u64, rng: &mut Rng) -> Vec<String> {
    Vec::from_iter(rng.permille(permille).then(|| (*rng.pick(names)).to_owned()))
}
