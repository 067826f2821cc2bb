//! A model of the users and roles of the v2 tree. It decides which commands have an effect, and how far they
//! move the index. It keeps sets, so each list in a change must be present and sorted.

use super::v2_model::Model;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
};
use quorate_core::v2::{
    Access, AuthChange, Caller, Change, ErrorCode, Event, GUEST, Guarded, GuardedChange, Permissions, ROOT,
    RoleChange, UserChange,
};

/// The first change creates three directories and the switch for authentication.
const FIRST_NODES: u64 = 4;

/// Each pattern, and whether it is for writing.
type Patterns = BTreeSet<(String, bool)>;

#[derive(Clone, PartialEq, Eq, Debug)]
struct User {
    password_set: u64,
    roles: BTreeSet<String>,
}

/// The users and roles beside one [`Model`].
#[derive(Debug, Default)]
pub struct Users {
    is_enabled: bool,
    has_directories: bool,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Patterns>,
}

impl Users {
    /// Like [`Model::apply`], with a caller. A change of users or roles returns neither an event nor an error.
    ///
    /// # Errors
    /// The code and the cause that the client receives.
    pub fn apply(
        &mut self,
        tree: &mut Model,
        now: u64,
        Guarded { caller, change }: &Guarded,
    ) -> Result<Option<Event>, (ErrorCode, String)> {
        tree.now = tree.now.max(now);
        let roles = self.roles_of(caller);
        let is_root = !self.is_enabled || roles.contains(ROOT);
        match change {
            GuardedChange::Key { request, access } => {
                let access = Access { recursive: access.recursive && *caller != Caller::Guest, ..*access };
                let allows = |role: &String| self.allows(role, request.path.as_str(), access);
                if is_root || request.change == Change::Expire || roles.iter().any(allows) {
                    tree.apply(now, request)
                } else {
                    Err((ErrorCode::Unauthorized, "Insufficient credentials".into()))
                }
            }
            GuardedChange::Auth(change) => {
                if is_root && self.change(tree, change) {
                    tree.index += 1;
                }
                Ok(None)
            }
        }
    }

    fn roles_of(&self, caller: &Caller) -> BTreeSet<String> {
        let Caller::User { name, password_set } = caller else { return BTreeSet::from([GUEST.into()]) };
        let user = self.users.get(name).filter(|user| user.password_set == *password_set);
        user.map(|user| user.roles.clone()).unwrap_or_default()
    }

    fn allows(&self, role: &str, path: &str, access: Access) -> bool {
        let key = [path, if access.slash { "/" } else { "" }].concat();
        self.roles.get(role).into_iter().flatten().any(|(pattern, writes)| {
            let is_below = pattern.strip_suffix('*').is_some_and(|prefix| key.starts_with(prefix));
            *writes == access.writes && (is_below || (*pattern == key && !access.recursive))
        })
    }

    /// Returns whether the change is accepted.
    fn change(&mut self, tree: &mut Model, change: &AuthChange) -> bool {
        match change {
            AuthChange::Enable if self.is_enabled || !self.users.contains_key(ROOT) => false,
            AuthChange::Enable => {
                if !self.roles.contains_key(GUEST) {
                    let everything = [false, true].map(|writes| (String::from("/*"), writes));
                    self.roles.insert(GUEST.into(), everything.into());
                    tree.index += 1;
                }
                self.is_enabled = true;
                true
            }
            AuthChange::Disable => core::mem::take(&mut self.is_enabled),
            AuthChange::DeleteUser(name) if name == ROOT && self.is_enabled => false,
            AuthChange::DeleteRole(name) | AuthChange::Role(RoleChange { name, .. }) if name == ROOT => false,
            AuthChange::DeleteUser(name) => {
                self.make_directories(tree);
                self.users.remove(name).is_some()
            }
            AuthChange::DeleteRole(name) => {
                self.make_directories(tree);
                self.roles.remove(name).is_some()
            }
            AuthChange::User(change) => {
                let Some(mut user) = self.changed_user(tree, change) else { return false };
                if change.name == ROOT {
                    user.roles.insert(ROOT.into());
                }
                self.users.insert(change.name.clone(), user);
                true
            }
            AuthChange::Role(change) => {
                let Some(role) = self.changed_role(change) else { return false };
                self.make_directories(tree);
                self.roles.insert(change.name.clone(), role);
                true
            }
        }
    }

    fn changed_user(&mut self, tree: &mut Model, change: &UserChange) -> Option<User> {
        let UserChange { name, password, roles, grant, revoke } = change;
        let roles: BTreeSet<String> = roles.iter().flatten().cloned().collect();
        let Some(before) = self.users.get(name).cloned() else {
            if password.is_none() || !grant.is_empty() || !revoke.is_empty() {
                return None;
            }
            self.make_directories(tree);
            return Some(User { password_set: tree.index + 1, roles });
        };
        let mut user = before.clone();
        if password.is_some() {
            user.password_set = tree.index + 1;
        }
        let is_valid = roles.is_empty()
            && grant.iter().all(|role| user.roles.insert(role.clone()))
            && revoke.iter().all(|role| user.roles.remove(role));
        (is_valid && user != before).then_some(user)
    }

    fn changed_role(&self, change: &RoleChange) -> Option<Patterns> {
        let given = patterns(&change.permissions);
        let [grant, revoke] =
            [&change.grant, &change.revoke].map(|lists| lists.as_ref().map(patterns).unwrap_or_default());
        let Some(before) = self.roles.get(&change.name) else {
            return (grant.is_empty() && revoke.is_empty()).then_some(given);
        };
        let after: Patterns = before.union(&grant).filter(|one| !revoke.contains(*one)).cloned().collect();
        (given.is_empty() && before.is_disjoint(&grant) && after != *before).then_some(after)
    }

    fn make_directories(&mut self, tree: &mut Model) {
        if !core::mem::replace(&mut self.has_directories, true) {
            tree.index += FIRST_NODES;
        }
    }
}

fn patterns(Permissions { read, write }: &Permissions) -> Patterns {
    let read = read.iter().flatten().map(|pattern| (pattern.clone(), false));
    read.chain(write.iter().flatten().map(|pattern| (pattern.clone(), true))).collect()
}
