//! The operator who changes users and roles, and the credentials of clients.

use crate::clients::frontend::Frontend;
use crate::clients::logins::{Credentials, Identity, ROOT_PASSWORD, TokenSettings, Tokens};
use crate::clients::operators::{NO_MEMBER, Order};
use crate::clients::requests::{KEYS, LONG_LEASES};
use crate::clients::sessions::Sessions;
use crate::clients::timer::ClientTimer;
use crate::clients::v2_users;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::text::about;
use crate::member::world::World;
use crate::recording::words;
use crate::setting::mix::Mix;
use crate::setting::phase::Phase;
use quorate_checker::history::{Key, OpId, Request};
use quorate_core::command::{Command, prepare};
use quorate_core::kv::auth::{Auth, AuthChange, Caller, Permission, PermissionKind, ROOT};
use quorate_core::member::Body;
use quorate_core::types::KeyRange;
use quorate_web::proto::authpb::permission::Type;
use quorate_web::proto::authpb::{self};
use quorate_web::proto::etcdserverpb as pb;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

const USERS: [&str; 3] = ["u0", "u1", "u2"];
const ROLES: [&str; 3] = ["r0", "r1", "r2"];
/// How many of a thousand requests for shared keys are not sent by root.
const USERS_PERMILLE: u64 = 400;
const PASSWORDS: [&str; 3] = ["one", "two", "three"];
/// The latest time of the first change.
const BEGIN_MAX: Nanos = 25 * SECOND;

#[derive(Debug, Default)]
pub(crate) struct Accounts {
    rng: Rng,
    tokens: Rc<RefCell<Tokens>>,
    /// The password that the operator has last sent for each user.
    passwords: BTreeMap<String, &'static str>,
}

impl Accounts {
    pub fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed, Purpose::Auth, 1), ..Self::default() }
    }

    /// The time until the first change.
    pub fn first_pause(&mut self) -> Nanos {
        self.rng.between(SECOND, BEGIN_MAX)
    }

    /// Lock calls (`None`), requests for other than shared keys, leases and compactions, and all requests
    /// after the faults are sent by root.
    fn draw_identity(&mut self, world: &World, request: Option<&Request>) -> Identity {
        let is_shared = request.is_some_and(|request| match *request {
            Request::LeaseGrant { lease, .. } => lease < LONG_LEASES,
            // After a lost quorum, the checks must know the effect of entries that no member has applied.
            Request::LeaseRevoke { .. } => !world.outline.loses_quorum,
            Request::Compact { .. } => true,
            _ => first_key(request).is_some_and(|key| key.starts_with(b"k")),
        });
        self.rng.seek(world.now);
        let is_root = world.phase != Phase::Chaos || !is_shared || !self.rng.permille(USERS_PERMILLE);
        if is_root { Identity::Root } else { self.draw_user(world) }
    }

    /// A user logs in, or sends its newest token, an earlier one, a forged one or none.
    fn draw_user(&mut self, world: &World) -> Identity {
        let rng = &mut self.rng;
        let name = *rng.pick(&USERS);
        let tokens = self.tokens.borrow();
        let issued = tokens.issued.get(name).map_or(&[][..], Vec::as_slice);
        // Every change of a user or a role makes a JSON web token old.
        let logins_permille = if TokenSettings::of(world.outline.seed).are_json { 600 } else { 250 };
        match rng.below(20) {
            0 => Identity::Fixed(None),
            1 => Identity::Fixed(Some(
                issued.last().map_or_else(|| "forged".into(), |token| forge(token, rng)),
            )),
            2..=5 if !issued.is_empty() => {
                let age = rng.long_tail(1, 32) as usize;
                Identity::Fixed(Some(issued[issued.len().saturating_sub(age)].clone()))
            }
            _ if rng.permille(logins_permille) => {
                let known = self.passwords.get(name).filter(|_| rng.permille(850));
                Identity::User {
                    name,
                    password: Some(known.copied().unwrap_or_else(|| *rng.pick(&PASSWORDS))),
                }
            }
            _ => Identity::User { name, password: None },
        }
    }

    /// The RPC for a change. A change with any hash gets a password.
    fn order(&mut self, change: AuthChange) -> Order {
        let mut password_for = |name: &str| {
            let password = if name == ROOT { ROOT_PASSWORD } else { *self.rng.pick(&PASSWORDS) };
            self.passwords.insert(name.into(), password);
            password.to_owned()
        };
        match change {
            AuthChange::Enable { .. } => Order::rpc("Auth/AuthEnable", &()),
            AuthChange::Disable => Order::rpc("Auth/AuthDisable", &()),
            AuthChange::AddUser { name, password_hash } => {
                let options = Some(authpb::UserAddOptions { no_password: password_hash.is_none() });
                let password = password_hash.map(|_| password_for(&name)).unwrap_or_default();
                Order::rpc(
                    "Auth/UserAdd",
                    &pb::AuthUserAddRequest { name, password, options, ..Default::default() },
                )
            }
            AuthChange::DeleteUser { name } => {
                Order::rpc("Auth/UserDelete", &pb::AuthUserDeleteRequest { name })
            }
            AuthChange::ChangePassword { name, .. } => {
                let password = password_for(&name);
                let request = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
                Order::rpc("Auth/UserChangePassword", &request)
            }
            AuthChange::GrantRole { user, role } => {
                Order::rpc("Auth/UserGrantRole", &pb::AuthUserGrantRoleRequest { user, role })
            }
            AuthChange::RevokeRole { user, role } => {
                Order::rpc("Auth/UserRevokeRole", &pb::AuthUserRevokeRoleRequest { name: user, role })
            }
            AuthChange::AddRole { name } => Order::rpc("Auth/RoleAdd", &pb::AuthRoleAddRequest { name }),
            AuthChange::DeleteRole { name } => {
                Order::rpc("Auth/RoleDelete", &pb::AuthRoleDeleteRequest { role: name })
            }
            AuthChange::GrantPermission { role, permission: Permission { kind, range } } => {
                let kind = match kind {
                    PermissionKind::Read => Type::Read,
                    PermissionKind::Write => Type::Write,
                    PermissionKind::ReadWrite => Type::Readwrite,
                };
                let perm =
                    Some(authpb::Permission { perm_type: kind.into(), key: range.key, range_end: range.end });
                Order::rpc(
                    "Auth/RoleGrantPermission",
                    &pb::AuthRoleGrantPermissionRequest { name: role, perm },
                )
            }
            AuthChange::RevokePermission { role, range } => {
                let request =
                    pb::AuthRoleRevokePermissionRequest { role, key: range.key, range_end: range.end };
                Order::rpc("Auth/RoleRevokePermission", &request)
            }
        }
    }

    /// A request that changes nothing that the run depends on, whichever user sends it.
    fn draw_harmless_order(&mut self) -> Order {
        let (name, role) = ((*self.rng.pick(&USERS)).to_owned(), (*self.rng.pick(&ROLES)).to_owned());
        match self.rng.below(18) {
            0 | 1 => Order::rpc("Auth/AuthStatus", &()),
            2 => Order::rpc("Auth/UserList", &()),
            3 => Order::rpc("Auth/RoleList", &()),
            4 | 5 => Order::rpc("Auth/UserGet", &pb::AuthUserGetRequest { name }),
            6 | 7 => Order::rpc("Auth/RoleGet", &pb::AuthRoleGetRequest { role }),
            8 => self.order(AuthChange::GrantRole { user: name, role }),
            9 => self.order(AuthChange::ChangePassword { name, password_hash: None }),
            10 => Order::rpc("Cluster/MemberList", &()),
            11 => Order::rpc("Maintenance/Status", &()),
            12 => Order::rpc("Maintenance/Alarm", &()),
            13 => Order::rpc("Cluster/MemberRemove", &pb::MemberRemoveRequest { id: NO_MEMBER }),
            14 => Order::rpc("Cluster/MemberPromote", &pb::MemberPromoteRequest { id: NO_MEMBER }),
            15 => Order::rpc(
                "Cluster/MemberUpdate",
                &pb::MemberUpdateRequest { id: NO_MEMBER, peer_ur_ls: vec!["http://nowhere:1".into()] },
            ),
            16 => Order::rpc("Maintenance/MoveLeader", &pb::MoveLeaderRequest { target_id: NO_MEMBER }),
            _ => Order::rpc("Maintenance/Hash", &()),
        }
    }
}

impl Frontend<'_> {
    /// The operator makes the next change. It ignores the response: a failed change is drawn again later.
    pub(super) fn on_authorize(&mut self) {
        if self.world.phase != Phase::Chaos {
            return;
        }
        let rng = &mut self.accounts.rng;
        rng.seek(self.world.now);
        self.world.after(rng.long_tail(5 * MILLISECOND, SECOND), ClientTimer::Authorize);
        let Some(member) = self.world.members.pick_alive(rng) else { return };
        let view = Arc::clone(&self.world.members.process(member).view);
        let change = some_change(view.auth(), self.world.outline.mix, rng);
        if self.world.outline.mix.v2_users {
            let command = Command::V2Guarded(v2_users::command(view.v2_auth(), rng));
            self.world.send_internal_request(member, Body::Propose(prepare(Caller::Anonymous, &command)));
        }
        let text = || words::command(&Command::Auth(change.clone()));
        self.world.log(|| about!([member], "the operator asks {member} to {}", text()));
        let order = self.accounts.order(change);
        self.send_order(member, order, Identity::Root);
        let accounts = &mut *self.accounts;
        if let Some(member) = self.world.members.pick_alive(&mut accounts.rng) {
            let identity =
                if accounts.rng.permille(400) { Identity::Root } else { accounts.draw_user(self.world) };
            let order = accounts.draw_harmless_order();
            self.send_order(member, order, identity);
        }
    }

    /// Draws the credentials of a request.
    pub(super) fn credentials(&mut self, op: OpId, request: Option<&Request>) -> Option<Credentials> {
        let identity =
            self.world.outline.authenticates.then(|| self.accounts.draw_identity(self.world, request))?;
        Some(Credentials { is_patient: Sessions::is_probe(op), ..self.credentials_of(identity) })
    }

    pub(super) fn credentials_of(&self, identity: Identity) -> Credentials {
        Credentials { identity, tokens: Rc::clone(&self.accounts.tokens), is_patient: true }
    }
}

/// Changes one letter of a token. The last one is spared, because some of its bits have no meaning.
fn forge(token: &str, rng: &mut Rng) -> String {
    let at = rng.below(token.len() as u64 - 1) as usize;
    let letter = if token.as_bytes()[at] == b'A' { "B" } else { "A" };
    [&token[..at], letter, &token[at + 1..]].concat()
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
        return AuthChange::AddUser { name: ROOT.into(), password_hash: Some(String::new()) };
    };
    if !root.roles.contains(ROOT) {
        return AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() };
    }
    if !auth.is_enabled() && rng.permille(300) {
        return AuthChange::Enable { token_key: bytes::Bytes::new() };
    }
    let Some(account) = auth.user(&user) else {
        return AuthChange::AddUser { name: user, password_hash: rng.permille(950).then(String::new) };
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
        0 => AuthChange::Enable { token_key: bytes::Bytes::new() },
        1 => AuthChange::AddUser { name: String::new(), password_hash: None },
        2 => AuthChange::AddUser { name: user, password_hash: Some(String::new()) },
        3 => AuthChange::AddRole { name: String::new() },
        4 => AuthChange::AddRole { name: role },
        5 => AuthChange::DeleteRole { name: ROOT.into() },
        6 => AuthChange::RevokeRole { user: ROOT.into(), role: ROOT.into() },
        7 => AuthChange::GrantRole { user, role: ROOT.into() },
        8 => AuthChange::GrantRole { user, role },
        _ => AuthChange::RevokePermission { role, range: KeyRange::default() },
    }
}
