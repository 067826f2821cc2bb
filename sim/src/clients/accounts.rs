//! The operator who changes users and roles, and the tokens of clients.

use crate::clients::event::ClientEvent;
use crate::clients::frontend::Frontend;
use crate::clients::requests::{KEYS, LONG_LEASES};
use crate::clients::timer::ClientTimer;
use crate::clients::{tokens, v2_users};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::text::about;
use crate::member::world::World;
use crate::setting::mix::Mix;
use crate::setting::phase::Phase;
use quorate_checker::history::{Key, OpId, Request};
use quorate_core::command::{Command, prepare};
use quorate_core::kv::auth::{Auth, AuthChange, Caller, Permission, PermissionKind, ROOT, UserId};
use quorate_core::member::Body;
use quorate_core::types::KeyRange;
use std::collections::BTreeMap;
use std::sync::Arc;

const USERS: [&str; 3] = ["u0", "u1", "u2"];
const ROLES: [&str; 3] = ["r0", "r1", "r2"];
/// How many of a thousand requests for shared keys are not sent by root.
const USERS_PERMILLE: u64 = 400;
/// The auth revision in the token of root, which so never gets old.
const ROOT_REVISION: u64 = 1 << 40;
/// The latest time of the first change.
const BEGIN_MAX: Nanos = 25 * SECOND;
/// The id in the token of a user that does not exist.
pub const NOBODY: UserId = UserId(0);

/// The token of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Token {
    None,
    Forged,
    Root(UserId),
    /// From a login at the auth revision `issued`.
    User {
        name: &'static str,
        id: UserId,
        issued: u64,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Accounts {
    rng: Rng,
    /// The id of root, once a member has shown it. Root is never deleted.
    root: Option<UserId>,
    /// The id of each user at its last login, and the auth revision.
    logins: BTreeMap<&'static str, (UserId, u64)>,
}

impl Accounts {
    pub fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed, Purpose::Auth, 1), ..Self::default() }
    }

    /// The time until the first change.
    pub fn first_pause(&mut self) -> Nanos {
        self.rng.between(SECOND, BEGIN_MAX)
    }

    fn root(&mut self, world: &World) -> Option<UserId> {
        let mut processes =
            world.members.iter().filter(|host| !host.left_behind).flat_map(|host| &host.process);
        self.root =
            self.root.or_else(|| processes.find_map(|process| Some(process.view.auth().user(ROOT)?.id)));
        self.root
    }

    /// Lock calls (`None`), requests for other than shared keys and leases, and all requests after the faults are
    /// sent by root.
    fn draw_token(&mut self, world: &World, member: usize, request: Option<&Request>) -> Token {
        let is_shared = request.is_some_and(|request| match *request {
            Request::LeaseGrant { lease, .. } => lease < LONG_LEASES,
            // After a lost quorum, the checks must know the effect of entries that no member has applied.
            Request::LeaseRevoke { .. } => !world.outline.loses_quorum,
            _ => first_key(request).is_some_and(|key| key.starts_with(b"k")),
        });
        self.rng.seek(world.now);
        let is_root = world.phase != Phase::Chaos || !is_shared || !self.rng.permille(USERS_PERMILLE);
        match (self.rng.below(20), self.root(world)) {
            (_, Some(root)) if is_root => Token::Root(root),
            (0, _) | (_, None) => Token::None,
            (1, _) => Token::Forged,
            _ => self.user_token(world.members.process(member).view.auth()),
        }
    }

    /// A user logs in or uses an earlier token.
    fn user_token(&mut self, auth: &Auth) -> Token {
        let name = *self.rng.pick(&USERS);
        let fresh = (auth.user(name).map_or(NOBODY, |user| user.id), auth.revision().0);
        let earlier = *self.logins.entry(name).or_insert(fresh);
        let (id, issued) = if self.rng.permille(300) { earlier } else { fresh };
        if id != NOBODY && self.rng.permille(100) {
            self.logins.insert(name, (id, issued));
        }
        Token::User { name, id, issued }
    }
}

impl Frontend<'_> {
    /// The operator makes the next change. It ignores the response: a failed change is drawn again later.
    pub(super) fn on_authorize(&mut self) {
        let world = &mut *self.world;
        if world.phase != Phase::Chaos {
            return;
        }
        let root = self.accounts.root(world).map_or(Caller::Anonymous, Caller::User);
        let rng = &mut self.accounts.rng;
        rng.seek(world.now);
        if let Some(member) = world.members.pick_alive(rng) {
            let view = Arc::clone(&world.members.process(member).view);
            let command = Command::Auth(some_change(view.auth(), world.outline.mix, rng));
            world.log(|| about!([member], "the operator asks {member} for {command:?}"));
            world.send_internal_request(member, Body::Propose(prepare(root, &command)));
            if world.outline.mix.v2_users {
                let command = Command::V2Guarded(v2_users::command(view.v2_auth(), rng));
                world.send_internal_request(member, Body::Propose(prepare(Caller::Anonymous, &command)));
            }
        }
        world.after(rng.long_tail(5 * MILLISECOND, SECOND), ClientTimer::Authorize);
    }

    /// Draws the token of a request.
    pub(super) fn token(&mut self, member: usize, op: OpId, request: Option<&Request>) -> Option<String> {
        if !self.world.outline.authenticates {
            return None;
        }
        let token = self.accounts.draw_token(self.world, member, request);
        self.events.push_back(ClientEvent::Presented { member, op, token });
        let seed = self.world.outline.seed;
        match token {
            Token::None => None,
            Token::Forged => Some("forged".into()),
            Token::Root(id) => Some(tokens::sign(seed, ROOT, id, ROOT_REVISION)),
            Token::User { name, id, issued } => Some(tokens::sign(seed, name, id, issued)),
        }
    }
}

/// The first key in a request.
fn first_key(request: &Request) -> Option<&Key> {
    match request {
        Request::Range(range) => Some(&range.keys.key),
        Request::Put(put) => Some(&put.key),
        Request::DeleteRange(delete) => Some(&delete.keys.key),
        Request::Watch(watch) => Some(&watch.keys.key),
        Request::Txn(txn) => {
            let compared = txn.compare.first().map(|compare| &compare.keys.key);
            compared.or_else(|| txn.success.iter().chain(&txn.failure).find_map(first_key))
        }
        _ => None,
    }
}

fn some_range(mix: Mix, rng: &mut Rng) -> KeyRange {
    let key = |number: u64| bytes::Bytes::from(mix.key(number));
    let first = rng.below(KEYS);
    let (key, end) = match rng.below(8) {
        0 => (key(first), bytes::Bytes::new()),
        1 => (key(first), b"\0"[..].into()),
        2 => (key(0), b"\0"[..].into()),
        _ => (key(first), key(first + rng.between(1, 8))),
    };
    KeyRange { key, end }
}

/// Draws the next change that an operator makes to this configuration. The operator first adds anything that
/// is missing, and after that makes random changes.
fn some_change(auth: &Auth, mix: Mix, rng: &mut Rng) -> AuthChange {
    let (user, role) = ((*rng.pick(&USERS)).to_owned(), (*rng.pick(&ROLES)).to_owned());
    if mix.rare_requests && rng.permille(150) {
        return blind_change(user, role, rng);
    }
    let Some(root) = auth.user(ROOT) else {
        return AuthChange::AddUser { name: ROOT.into(), password_hash: None };
    };
    if !root.roles.contains(ROOT) {
        return AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() };
    }
    if !auth.is_enabled() && rng.permille(300) {
        return AuthChange::Enable { token_key: tokens::KEY.into() };
    }
    let Some(account) = auth.user(&user) else {
        return AuthChange::AddUser { name: user, password_hash: None };
    };
    let Some(permissions) = auth.role(&role) else { return AuthChange::AddRole { name: role } };
    match rng.below(24) {
        0 => AuthChange::Disable,
        1 | 2 => AuthChange::DeleteUser { name: user },
        3 | 4 => AuthChange::DeleteRole { name: role },
        5 => AuthChange::ChangePassword { name: user, password_hash: None },
        6 => AuthChange::RevokeRole { user, role },
        7..=12 if !account.roles.contains(&role) => AuthChange::GrantRole { user, role },
        13..=16 if !permissions.is_empty() => {
            AuthChange::RevokePermission { role, range: rng.pick(permissions).range.clone() }
        }
        _ => {
            use PermissionKind::{Read, ReadWrite, Write};
            let kind = *rng.pick(&[Read, Write, ReadWrite, ReadWrite]);
            AuthChange::GrantPermission { role, permission: Permission { kind, range: some_range(mix, rng) } }
        }
    }
}

/// A change that ignores the configuration, so that members must often reject it.
fn blind_change(user: String, role: String, rng: &mut Rng) -> AuthChange {
    match rng.below(10) {
        0 => AuthChange::Enable { token_key: tokens::KEY.into() },
        1 => AuthChange::AddUser { name: String::new(), password_hash: None },
        2 => AuthChange::AddUser { name: user, password_hash: Some("hash".into()) },
        3 => AuthChange::AddRole { name: String::new() },
        4 => AuthChange::AddRole { name: role },
        5 => AuthChange::DeleteRole { name: ROOT.into() },
        6 => AuthChange::RevokeRole { user: ROOT.into(), role: ROOT.into() },
        7 => AuthChange::GrantRole { user, role: ROOT.into() },
        8 => AuthChange::GrantRole { user, role },
        _ => AuthChange::RevokePermission { role, range: KeyRange::default() },
    }
}
