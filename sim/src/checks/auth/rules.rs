//! A model of the permissions, derived from the log. It uses plain maps and linear search, so that it is
//! independent of the production code.

use crate::checks::auth::needs::{Need, Query};
use crate::clients::logins::{INVALID_TOKEN, NO_USER, NOT_ENABLED, OLD_TOKEN};
use quorate_core::command::{Command, DeleteRange, Op, Put, Txn};
use quorate_core::kv::auth::{AuthChange, Caller, Permission, PermissionKind, ROOT, UserId};
use quorate_core::types::{KeyRange, LeaseId};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Code;

/// The id in the token of a user that does not exist.
const NOBODY: UserId = UserId(0);

pub const LOGIN_FAILED: &str = "etcdserver: authentication failed, invalid user ID or password";
const NO_PASSWORD: &str = "auth: authentication failed, password was given for no password user";
const DENIED: &str = "etcdserver: permission denied";
const NO_ROOT: &str = "etcdserver: root user does not exist";
const NO_ROOT_ROLE: &str = "etcdserver: root user does not have root role";
const USER_EXISTS: &str = "etcdserver: user name already exists";
const USER_NOT_FOUND: &str = "etcdserver: user name not found";
const NO_ROLE: &str = "etcdserver: role name is empty";
const ROLE_EXISTS: &str = "etcdserver: role name already exists";
const ROLE_NOT_FOUND: &str = "etcdserver: role name not found";
const ROLE_NOT_GRANTED: &str = "etcdserver: role is not granted to the user";
const NOT_GRANTED: &str = "etcdserver: permission is not granted to the role";
const INVALID_CHANGE: &str = "etcdserver: invalid auth management";

/// The errors about users and roles, with the codes that etcd has for them.
pub const ERRORS: [(&str, Code); 17] = [
    (NOT_ENABLED, Code::FailedPrecondition),
    (NO_USER, Code::InvalidArgument),
    (INVALID_TOKEN, Code::Unauthenticated),
    (OLD_TOKEN, Code::InvalidArgument),
    (LOGIN_FAILED, Code::InvalidArgument),
    (NO_PASSWORD, Code::Unknown),
    (DENIED, Code::PermissionDenied),
    (NO_ROOT, Code::FailedPrecondition),
    (NO_ROOT_ROLE, Code::FailedPrecondition),
    (USER_EXISTS, Code::FailedPrecondition),
    (USER_NOT_FOUND, Code::FailedPrecondition),
    (NO_ROLE, Code::InvalidArgument),
    (ROLE_EXISTS, Code::FailedPrecondition),
    (ROLE_NOT_FOUND, Code::FailedPrecondition),
    (ROLE_NOT_GRANTED, Code::FailedPrecondition),
    (NOT_GRANTED, Code::FailedPrecondition),
    (INVALID_CHANGE, Code::InvalidArgument),
];

/// Success, or one of the [`ERRORS`].
pub type Answer = Result<(), &'static str>;

const fn require(holds: bool, error: &'static str) -> Answer {
    if holds { Ok(()) } else { Err(error) }
}

/// The verdict of the rules on a command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Verdict {
    Allowed,
    /// The answer depends on the keys of a lease, which the rules do not know.
    UpToLease,
    Forbidden,
}

impl Verdict {
    pub const fn of(is_allowed: bool) -> Self {
        if is_allowed { Self::Allowed } else { Self::Forbidden }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct User {
    id: UserId,
    /// Tokens from before this revision are invalid.
    password_since: u64,
    password_hash: Option<String>,
    roles: BTreeSet<String>,
}

/// Users, roles and permissions after some entry of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rules {
    pub is_enabled: bool,
    /// The number of changes plus one. Users get it as their id.
    pub revision: u64,
    /// How often authentication was enabled. Each time, simple tokens get a new key.
    pub token_keys: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Vec<Permission>>,
}

impl Default for Rules {
    fn default() -> Self {
        Self { is_enabled: false, revision: 1, token_keys: 0, users: BTreeMap::new(), roles: BTreeMap::new() }
    }
}

/// Whether a range contains a key. A range without an end is a single key.
fn has(range: &KeyRange, key: &[u8]) -> bool {
    match &range.end[..] {
        b"" => key == &range.key[..],
        b"\0" => key >= &range.key[..],
        end => key >= &range.key[..] && key < end,
    }
}

fn after(key: &[u8]) -> Vec<u8> {
    [key, b"\0"].concat()
}

impl Rules {
    /// The caller with a token that was issued to this user at this revision.
    pub fn caller(&self, name: &str, issued: u64) -> Caller {
        let user = self.users.get(name).filter(|user| user.password_since <= issued);
        let id = user.map_or(NOBODY, |user| user.id);
        if issued < self.revision { Caller::OldToken(id) } else { Caller::User(id) }
    }

    /// `None`: the user does not exist, or the token is old.
    fn account(&self, caller: Caller) -> Option<&User> {
        self.users.values().find(|user| Caller::User(user.id) == caller)
    }

    pub fn has_newer_password(&self, caller: Caller, revision: u64) -> bool {
        let (Caller::User(id) | Caller::OldToken(id)) = caller else { return false };
        self.account(Caller::User(id)).is_some_and(|user| user.password_since > revision)
    }

    fn is_root(&self, caller: Caller) -> Option<bool> {
        self.account(caller).map(|user| user.roles.contains(ROOT))
    }

    /// Whether the caller may read this key, or write it.
    pub fn allows(&self, caller: Caller, key: &[u8], writes: bool) -> bool {
        let useless = if writes { PermissionKind::Read } else { PermissionKind::Write };
        let is_permitted = |user: &User| {
            let mut permissions = user.roles.iter().filter_map(|role| self.roles.get(role)).flatten();
            user.roles.contains(ROOT) || permissions.any(|of| of.kind != useless && has(&of.range, key))
        };
        !self.is_enabled || self.account(caller).is_some_and(is_permitted)
    }

    /// Between two neighbouring ends of permissions, either all keys are allowed or none. So it is enough to
    /// test the first key of the range and every end of a permission inside it.
    fn allows_all(&self, caller: Caller, range: &KeyRange, writes: bool) -> bool {
        let mut tried = vec![range.key.to_vec()];
        for permission in self.roles.values().flatten() {
            let KeyRange { key, end } = &permission.range;
            tried.extend([key.to_vec(), after(key), end.to_vec()]);
        }
        let is_asked = |key: &Vec<u8>| *key == range.key[..] || has(range, key);
        tried.iter().filter(|key| is_asked(key)).all(|key| self.allows(caller, key, writes))
    }

    fn check_put(&self, caller: Caller, put: &Put) -> Verdict {
        let may_see = !put.prev_kv || self.allows(caller, &put.key, false);
        if !self.allows(caller, &put.key, true) || !may_see {
            Verdict::Forbidden
        } else if put.lease == LeaseId(0) || !self.is_enabled || self.is_root(caller) == Some(true) {
            Verdict::Allowed
        } else {
            Verdict::UpToLease
        }
    }

    fn check_delete(&self, caller: Caller, DeleteRange { range, prev_kv }: &DeleteRange) -> Verdict {
        Verdict::of(
            self.allows_all(caller, range, true) && (!prev_kv || self.allows_all(caller, range, false)),
        )
    }

    /// Both branches need permission, whichever is executed.
    fn check_txn(&self, caller: Caller, txn: &Txn) -> Verdict {
        let known = Verdict::of(!self.is_enabled || self.is_root(caller).is_some());
        let compares =
            txn.compare.iter().map(|compare| Verdict::of(self.allows_all(caller, &compare.range, false)));
        let ops = txn.success.iter().chain(&txn.failure).map(|op| match op {
            Op::Range(range) => Verdict::of(self.allows_all(caller, &range.range, false)),
            Op::Put(put) => self.check_put(caller, put),
            Op::DeleteRange(delete) => self.check_delete(caller, delete),
            Op::Txn(txn) => self.check_txn(caller, txn),
        });
        compares.chain(ops).fold(known, Verdict::max)
    }

    pub fn check(&self, caller: Caller, command: &Command) -> Verdict {
        // An old token is good for requests that name no keys.
        let renewed = if let Caller::OldToken(id) = caller { Caller::User(id) } else { caller };
        let is_root = if self.is_enabled { self.is_root(renewed) } else { Some(true) };
        match command {
            Command::Put(put) => self.check_put(caller, put),
            Command::DeleteRange(delete) => self.check_delete(caller, delete),
            Command::Txn(txn) => self.check_txn(caller, txn),
            Command::LeaseGrant(_) => Verdict::of(is_root.is_some() || caller == Caller::User(NOBODY)),
            Command::LeaseRevoke(_) if is_root == Some(false) => Verdict::UpToLease,
            Command::LeaseRevoke(_) => Verdict::of(is_root.is_some()),
            Command::Auth(change) => {
                Verdict::of(is_root == Some(true) && self.clone().change(change).is_ok())
            }
            Command::FinalizeUpgrade(_) => Verdict::of(is_root == Some(true)),
            _ => Verdict::Allowed,
        }
    }

    /// The correct answers to a request. There are several if the answer depends on the keys of a lease.
    pub fn answers(&self, caller: Caller, need: &Need) -> Vec<Answer> {
        let (user, is_old) = match caller {
            Caller::User(id) => (self.account(Caller::User(id)).ok_or(DENIED), false),
            Caller::OldToken(id) => (self.account(Caller::User(id)).ok_or(OLD_TOKEN), true),
            Caller::Anonymous => (Err(NO_USER), false),
            Caller::InvalidToken => (Err(INVALID_TOKEN), false),
        };
        let permit = |may: &dyn Fn(&User) -> bool| match self.is_enabled {
            true => user.and_then(|user| require(user.roles.contains(ROOT) || may(user), DENIED)),
            false => Ok(()),
        };
        let known = permit(&|_| true);
        // As in etcd, a valid token is enough, even if its name is not that of a user.
        let any_user = if caller == Caller::User(NOBODY) { Ok(()) } else { known };
        let root = if known == Err(DENIED) { Err(USER_NOT_FOUND) } else { permit(&|_| false) };
        let fresh = known.and(require(!is_old || !self.is_enabled, OLD_TOKEN));
        // The answer for a lease with a key that the caller has no permission for.
        let foreign_lease = permit(&|_| false).or_else(|error| fresh.and(Err(error)));
        vec![match need {
            Need::User => any_user,
            Need::Root => root,
            Need::Keys(txn) => match self.check_txn(caller, txn) {
                Verdict::UpToLease => return vec![fresh, fresh.and(Err(DENIED))],
                verdict => fresh.and(require(verdict == Verdict::Allowed, DENIED)),
            },
            Need::Lease(Some(keys)) if keys.iter().all(|key| self.allows(caller, key, true)) => known,
            Need::Lease(Some(_)) => foreign_lease,
            Need::Lease(None) => return vec![known, foreign_lease],
            Need::LeaseKeys => return vec![any_user, foreign_lease],
            Need::Change(change) => root.and_then(|()| self.clone().change(change)),
            Need::Query(Query::Status) => require(caller != Caller::InvalidToken, INVALID_TOKEN),
            Need::Query(Query::Users | Query::Roles) => root,
            Need::Query(Query::User(name)) => permit(&|user| self.id_of(name) == Some(user.id))
                .and(require(self.users.contains_key(name), USER_NOT_FOUND)),
            Need::Query(Query::Role(name)) => permit(&|user| user.roles.contains(name))
                .and(require(self.roles.contains_key(name), ROLE_NOT_FOUND)),
            Need::Login { .. } => unreachable!("a login has no caller"),
        }]
    }

    pub fn id_of(&self, name: &str) -> Option<UserId> {
        self.users.get(name).map(|user| user.id)
    }

    /// Fails with the error of a login.
    pub fn password_hash(&self, name: &str) -> Result<&str, &'static str> {
        self.users.get(name).ok_or(LOGIN_FAILED)?.password_hash.as_deref().ok_or(NO_PASSWORD)
    }

    pub fn user_names(&self) -> impl Iterator<Item = &String> {
        self.users.keys()
    }

    pub fn role_names(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    pub fn roles_of(&self, name: &str) -> impl Iterator<Item = &String> {
        self.users.get(name).into_iter().flat_map(|user| &user.roles)
    }

    /// Sorted by range.
    pub fn permissions_of(&self, role: &str) -> Vec<Permission> {
        let mut permissions = self.roles.get(role).cloned().unwrap_or_default();
        permissions.sort_by_key(|of| (of.range.key.clone(), of.range.end.clone()));
        permissions
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, &'static str> {
        self.users.get_mut(name).ok_or(USER_NOT_FOUND)
    }

    /// After an error, this copy of the rules must not be used any more.
    pub fn change(&mut self, change: &AuthChange) -> Answer {
        let next = self.revision + 1;
        let mut has_changed = true;
        match change {
            AuthChange::Enable { .. } => {
                require(self.users.get(ROOT).ok_or(NO_ROOT)?.roles.contains(ROOT), NO_ROOT_ROLE)?;
                self.token_keys += u64::from(!self.is_enabled);
                (self.is_enabled, has_changed) = (true, false);
            }
            AuthChange::Disable => has_changed = std::mem::take(&mut self.is_enabled),
            AuthChange::AddUser { name, password_hash } => {
                require(!name.is_empty(), NO_USER)?;
                let password_hash = password_hash.clone();
                let user =
                    User { id: UserId(next), password_since: next, password_hash, roles: BTreeSet::new() };
                require(self.users.insert(name.clone(), user).is_none(), USER_EXISTS)?;
            }
            AuthChange::DeleteUser { name } => {
                require(!self.is_enabled || name != ROOT, INVALID_CHANGE)?;
                self.users.remove(name).ok_or(USER_NOT_FOUND)?;
            }
            AuthChange::ChangePassword { name, password_hash } => {
                let user = self.user_mut(name)?;
                user.password_since = next;
                // A user that was added without a password never gets one.
                user.password_hash = user.password_hash.take().and(password_hash.clone());
            }
            AuthChange::GrantRole { user, role } => {
                self.user_mut(user)?;
                require(role == ROOT || self.roles.contains_key(role), ROLE_NOT_FOUND)?;
                has_changed = self.user_mut(user)?.roles.insert(role.clone());
            }
            AuthChange::RevokeRole { user, role } => {
                require(!self.is_enabled || user != ROOT || role != ROOT, INVALID_CHANGE)?;
                require(self.user_mut(user)?.roles.remove(role), ROLE_NOT_GRANTED)?;
            }
            AuthChange::AddRole { name } => {
                require(!name.is_empty(), NO_ROLE)?;
                require(self.roles.insert(name.clone(), Vec::new()).is_none(), ROLE_EXISTS)?;
            }
            AuthChange::DeleteRole { name } => {
                require(!self.is_enabled || name != ROOT, INVALID_CHANGE)?;
                self.roles.remove(name).ok_or(ROLE_NOT_FOUND)?;
                self.users.values_mut().for_each(|user| user.roles.retain(|role| role != name));
            }
            AuthChange::GrantPermission { role, permission } => {
                require(has(&permission.range, &permission.range.key), INVALID_CHANGE)?;
                let permissions = self.roles.get_mut(role).ok_or(ROLE_NOT_FOUND)?;
                permissions.retain(|known| known.range != permission.range);
                permissions.push(permission.clone());
            }
            AuthChange::RevokePermission { role, range } => {
                let permissions = self.roles.get_mut(role).ok_or(ROLE_NOT_FOUND)?;
                let place = permissions.iter().position(|known| known.range == *range).ok_or(NOT_GRANTED)?;
                permissions.remove(place);
            }
        }
        self.revision += u64::from(has_changed);
        Ok(())
    }
}
