//! The permissions of a role: key patterns for reading and writing.

use super::{Access, AuthError};
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// `None` means that the client never set the field; JSON replies distinguish this from an empty list.
pub type Names = Option<Vec<String>>;

/// Key patterns. A pattern that ends with `*` matches all keys with that prefix; any other matches one key.
///
/// Stored as the value of a role's node. Fields are append-only, with a new format version.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Permissions {
    /// The patterns of the keys that may be read.
    pub read: Names,
    /// The patterns of the keys that may be changed.
    pub write: Names,
}

impl Permissions {
    pub(crate) fn of_everything() -> Self {
        let all = || Some(alloc::vec!["/*".into()]);
        Self { read: all(), write: all() }
    }

    pub(super) fn is_empty(&self) -> bool {
        [&self.read, &self.write].into_iter().flatten().all(Vec::is_empty)
    }

    pub(super) fn allow(&self, key: &str, access: Access) -> bool {
        let patterns = if access.writes { &self.write } else { &self.read };
        patterns.iter().flatten().any(|pattern| match pattern.strip_suffix('*') {
            Some(beginning) => key.starts_with(beginning),
            None => !access.recursive && key == pattern,
        })
    }

    /// Adds permissions, which must not exist yet, and then removes others, which need not exist.
    pub(super) fn merged(&self, grant: Option<&Self>, revoke: Option<&Self>) -> Result<Self, AuthError> {
        let mut merged = self.clone();
        if let Some(grant) = grant {
            merged.read = granted("read", &merged.read, &grant.read)?;
            merged.write = granted("write", &merged.write, &grant.write)?;
        }
        if let Some(revoke) = revoke {
            merged.read = revoked(&merged.read, &revoke.read);
            merged.write = revoked(&merged.write, &revoke.write);
        }
        Ok(merged)
    }
}

/// Appends a name unless the list has it.
pub(super) fn add(names: &mut Names, name: &str) {
    let names = names.get_or_insert_default();
    if !names.iter().any(|there| there == name) {
        names.push(name.into());
    }
}

/// The distinct names.
pub(super) fn set(names: &Names) -> BTreeSet<String> {
    names.iter().flatten().cloned().collect()
}

fn granted(kind: &str, names: &Names, more: &Names) -> Result<Names, AuthError> {
    let mut set = set(names);
    match more.iter().flatten().find(|pattern| !set.insert((*pattern).clone())) {
        Some(pattern) => {
            Err(AuthError::Conflict(format!("auth: Granting duplicate {kind} permission {pattern}")))
        }
        None => Ok(Some(set.into_iter().collect())),
    }
}

fn revoked(names: &Names, less: &Names) -> Names {
    let less = set(less);
    Some(set(names).difference(&less).cloned().collect())
}
