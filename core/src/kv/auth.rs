//! Users, roles and permissions (etcd API, Auth). Users have roles, and roles may read and write ranges of
//! keys.
//!
//! They are part of the replicated state. A read is checked on the state that it is served from, and a write
//! on the state that it is applied to. So a revoked permission never works again, and changes to other users
//! never fail a request.

mod caller;
mod change;
mod error;
mod grants;
mod interval;
mod rows;
mod rules;

pub use caller::{Caller, UserId};
pub use change::AuthChange;
pub use error::AuthError;
pub use interval::Interval;
pub(crate) use rows::{Subjects, read, write_changed};

use crate::command::Command;
use crate::kv::mvcc::hash::RunningHash;
use crate::kv::mvcc::tree::{Measure, Tree};
use crate::types::KeyRange;
use alloc::{collections::BTreeSet, string::String, sync::Arc, vec::Vec};
use bytes::Bytes;
use grants::Grants;
use serde::{Deserialize, Serialize};

/// The name of the user that must exist before authentication can be enabled, and of the role that may do
/// everything.
pub const ROOT: &str = "root";

/// Counts the changes to users and roles; 1 before the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct AuthRevision(pub u64);

impl UserId {
    /// The id of a user of a snapshot or of etcd, which know only names. It is above all auth revisions.
    fn imported(name: &str) -> Self {
        let mut hash = RunningHash::default();
        hash.bytes(name.as_bytes());
        Self((hash.value() >> 65) as u64 | 1 << 63)
    }
}

/// etcd's `Permission.Type`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum PermissionKind {
    /// Allows ranges and watches.
    Read,
    /// Allows puts and deletes.
    Write,
    /// Allows both.
    ReadWrite,
}

impl PermissionKind {
    /// Whether it allows ranges, compares, watches and `prev_kv`.
    #[must_use]
    pub const fn reads(self) -> bool {
        matches!(self, Self::Read | Self::ReadWrite)
    }

    /// Whether it allows puts and deletes.
    #[must_use]
    pub const fn writes(self) -> bool {
        matches!(self, Self::Write | Self::ReadWrite)
    }
}

/// A permission to access the keys in a range.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Permission {
    /// The operations that are allowed.
    pub kind: PermissionKind,
    /// The keys for which they are allowed.
    pub range: KeyRange,
}

impl Permission {
    /// Whether the key is in the range of this permission.
    #[must_use]
    pub fn covers(&self, key: &[u8]) -> bool {
        Interval::of(&self.range).contains(key)
    }
}

/// Stored. Fields are append-only, with a new version of the row's frame.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct User {
    /// Commands in the log name their caller by this id.
    pub id: UserId,
    /// A bcrypt hash. `None`: the user cannot log in with a password.
    pub password_hash: Option<String>,
    /// When the password was last changed. Older tokens are invalid.
    pub password_since: AuthRevision,
    /// Names of roles. [`ROOT`] need not exist as a role.
    pub roles: BTreeSet<String>,
}

/// Bytes that a user, a role, or a role of a user counts against the quota, in addition to its texts.
const ENTRY_BYTES: usize = 128;

/// The name of a user or a role. It is shared, because a change copies the neighbours in a [`Tree`].
type Name = Arc<str>;

/// A user with its permissions merged over all roles.
#[derive(Clone, Debug)]
struct Account {
    name: Name,
    user: User,
    grants: Grants,
}

impl Account {
    fn bytes(&self) -> usize {
        let hash = self.user.password_hash.as_ref().map_or(0, String::len);
        let roles = self.user.roles.iter().map(|role| ENTRY_BYTES + role.len());
        ENTRY_BYTES + self.name.len() + hash + roles.sum::<usize>()
    }
}

#[derive(Debug)]
struct Role {
    permissions: Vec<Permission>,
    grants: Grants,
}

impl Measure<Name> for UserId {}
impl Measure<UserId> for Arc<Account> {}
impl Measure<Name> for Arc<Role> {}
impl Measure<(Name, UserId)> for () {}

/// Everything about a user but its secret. Each member of etcd 3.4 has hashed the passwords with its own salt.
fn comparable<'a>(name: &'a str, user: &'a User) -> impl Serialize + use<'a> {
    (name, user.id, user.password_since, user.password_hash.is_some(), &user.roles)
}

/// The part of a user or a role in [`Auth::sum`].
fn summand(fields: &impl Serialize) -> u128 {
    let mut hash = RunningHash::default();
    hash.encoded(fields);
    hash.value()
}

fn role_bytes(name: &str, permissions: &[Permission]) -> usize {
    let permissions =
        permissions.iter().map(|Permission { range, .. }| ENTRY_BYTES + range.key.len() + range.end.len());
    ENTRY_BYTES + name.len() + permissions.sum::<usize>()
}

/// Immutable once cloned, so readers can keep it. A clone takes constant time.
#[derive(Clone, Debug)]
pub struct Auth {
    is_enabled: bool,
    revision: AuthRevision,
    /// The secret that signs tokens, known only to the members. Enabling authentication replaces it.
    /// It is empty after an import, until [`crate::command::ImportStep::Begin`].
    token_key: Bytes,
    names: Tree<Name, UserId>,
    accounts: Tree<UserId, Arc<Account>>,
    /// Invariant: the permissions of a role are sorted by range, with one per range.
    roles: Tree<Name, Arc<Role>>,
    /// Each role of each user, by the name of the role.
    holders: Tree<(Name, UserId), ()>,
    /// Quota bytes of all users and roles.
    bytes: usize,
    /// The sum over the hashes of all users and roles.
    sum: u128,
}

/// The state of a store without users.
pub(crate) static NO_AUTH: Auth = Auth {
    is_enabled: false,
    revision: AuthRevision(1),
    token_key: Bytes::new(),
    names: Tree::EMPTY,
    accounts: Tree::EMPTY,
    roles: Tree::EMPTY,
    holders: Tree::EMPTY,
    bytes: 0,
    sum: 0,
};

impl Default for Auth {
    fn default() -> Self {
        NO_AUTH.clone()
    }
}

impl Auth {
    /// Whether permissions are checked. Otherwise every request is allowed.
    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Rises with each change, except with the one that enables authentication.
    #[must_use]
    pub const fn revision(&self) -> AuthRevision {
        self.revision
    }

    /// The secret that signs tokens. Enabling authentication replaces it.
    #[must_use]
    pub const fn token_key(&self) -> &Bytes {
        &self.token_key
    }

    /// `None` if no user has this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.user_of(*self.names.get(name)?)
    }

    /// `None` if the user was deleted, even if a new one has the same name.
    #[must_use]
    pub fn user_of(&self, id: UserId) -> Option<&User> {
        self.accounts.get(&id).map(|account| &account.user)
    }

    /// `None` if the user was deleted.
    #[must_use]
    pub fn name_of(&self, id: UserId) -> Option<&str> {
        self.accounts.get(&id).map(|account| &*account.name)
    }

    /// Ordered by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.names.range::<str>(None, None).filter_map(|(name, id)| Some((&**name, self.user_of(*id)?)))
    }

    /// Sorted by range.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&[Permission]> {
        self.roles.get(name).map(|role| role.permissions.as_slice())
    }

    /// Ordered by name.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &[Permission])> {
        self.roles.range::<str>(None, None).map(|(name, role)| (&**name, role.permissions.as_slice()))
    }

    /// Creates users and roles from a snapshot or from etcd's database.
    pub fn imported(
        is_enabled: bool,
        revision: AuthRevision,
        roles: impl IntoIterator<Item = (String, Vec<Permission>)>,
        users: impl IntoIterator<Item = (String, User)>,
    ) -> Self {
        let mut auth = Self { is_enabled, revision, ..Self::default() };
        // Roles come first, because the permissions of users depend on them.
        for (name, mut permissions) in roles {
            permissions.sort_by(|a, b| change::order(&a.range, &b.range));
            auth.set_role(&name, permissions);
        }
        for (name, user) in users {
            let id = UserId::imported(&name);
            auth.insert(&name, User { id, password_since: revision, ..user });
        }
        auth
    }

    /// The same users and roles, as they would be after an import.
    pub(crate) fn as_imported(&self) -> Self {
        let roles = self.roles().map(|(name, permissions)| (name.into(), permissions.to_vec()));
        let users = self.users().map(|(name, user)| (name.into(), user.clone()));
        Self {
            token_key: self.token_key.clone(),
            ..Self::imported(self.is_enabled, self.revision, roles, users)
        }
    }

    /// The caller of the next command in etcd's log. `name` and `revision` are from its header.
    /// If the command changes users or roles, this applies it.
    pub fn replay_etcd(&mut self, name: &str, revision: AuthRevision, command: &Command) -> Caller {
        let is_old = revision < self.revision;
        let caller = match command {
            // With --client-cert-auth, etcd logs the name in the certificate even then.
            _ if !self.is_enabled => Caller::Anonymous,
            // etcd applies every grant that reaches its log.
            Command::LeaseGrant(_) => Caller::User(UserId::imported(ROOT)),
            Command::Put(_) | Command::DeleteRange(_) | Command::Txn(_) if is_old => Caller::Anonymous,
            _ => Caller::User(UserId::imported(name)),
        };
        if let Command::Auth(change) = command
            && self.check_root(caller).and_then(|()| self.change(change)).is_ok()
        {
            *self = self.as_imported();
        }
        caller
    }

    pub(crate) fn set_token_key(&mut self, token_key: &Bytes) {
        self.token_key = token_key.clone();
    }

    /// Adds everything but the secrets. Visits all users and roles.
    pub fn hash_into(&self, hash: &mut RunningHash) {
        hash.encoded(&(self.is_enabled, self.revision, self.roles().collect::<Vec<_>>()));
        self.users().for_each(|(name, user)| hash.encoded(&comparable(name, user)));
    }

    /// Covers the same as [`Self::hash_into`], in constant time, but gives another hash.
    pub(crate) fn hash_sum_into(&self, hash: &mut RunningHash) {
        hash.encoded(&(self.is_enabled, self.revision, self.sum));
    }

    /// Bytes that users and roles count against the quota.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    /// Whether permissions may have changed between the two states.
    pub(crate) fn differs(&self, other: &Self) -> bool {
        (self.is_enabled, self.revision) != (other.is_enabled, other.revision)
    }

    fn grants_of(&self, user: &User) -> Grants {
        let roles: Vec<_> =
            user.roles.iter().filter_map(|name| Some(&self.roles.get(name.as_str())?.grants)).collect();
        Grants::of_user(user.roles.contains(ROOT), &roles)
    }
}
