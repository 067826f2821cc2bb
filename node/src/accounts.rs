//! A file with users, roles and quotas, for `quorate auth apply` and `--users-file`. docs/guides/users.md has its format.

mod document;

use crate::{client::requests::prefix_end, password, quota::Limits};
use anyhow::{Context as _, Result, bail, ensure};
use document::{Document, Field};
use quorate_config::text_file::{self, TEXT_BYTES_MAX};
use quorate_core::kv::auth::ROOT;
use quorate_web::proto::{
    authpb::{Permission, permission::Type},
    quoratepb::Quota,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// bcrypt would ignore further bytes.
const PASSWORD_BYTES_MAX: usize = 72;

/// The checked content of the file, by names. It has the user root with the role root.
#[expect(missing_debug_implementations, reason = "holds passwords")]
pub struct Accounts {
    /// Each has only roles of [`Self::roles`].
    pub users: BTreeMap<String, User>,
    /// Includes the role root, without permissions.
    pub roles: BTreeMap<String, Vec<Permission>>,
    /// A quota without limits is to be removed.
    pub quotas: Vec<Quota>,
}

/// A user in the file.
#[expect(missing_debug_implementations, reason = "holds a password")]
pub struct User {
    /// The names of its roles.
    pub roles: BTreeSet<String>,
    /// `None` for a user that logs in with a certificate.
    pub password: Option<String>,
}

impl Accounts {
    /// Reads the file, and the password files that it names.
    ///
    /// # Errors
    /// The first mistake, with the name of the user or the role.
    pub fn read(file: &Path) -> Result<Self> {
        let document = Document::parse(&text_file::read(file, TEXT_BYTES_MAX)?)?;
        let mut roles = BTreeMap::from([(ROOT.to_owned(), Vec::new())]);
        for (name, prefixes) in document.roles {
            let permissions = role(&name, prefixes).with_context(|| format!("role {name}"))?;
            roles.insert(name, permissions);
        }
        let mut users = BTreeMap::new();
        for (name, written) in document.users {
            let user = user(written).with_context(|| format!("user {name}"))?;
            if let Some(role) = user.roles.iter().find(|role| !roles.contains_key(*role)) {
                bail!("user {name} has the unknown role {role}: add it to `roles`");
            }
            users.insert(name, user);
        }
        let is_root = users.get(ROOT).is_some_and(|user| user.roles.contains(ROOT));
        ensure!(is_root, "`users` needs the user root with the role root");
        ensure!(!users.contains_key("") && !roles.contains_key(""), "a user or a role has an empty name");
        let quotas = document.quotas.into_iter().map(|(prefix, limits)| {
            quota(&prefix, limits).with_context(|| format!("the quota of {prefix:?}"))
        });
        Ok(Self { users, roles, quotas: quotas.collect::<Result<_>>()? })
    }

    /// Whether the users with the role root can log in only with a client certificate.
    #[must_use]
    pub fn roots_need_certificates(&self) -> bool {
        self.users.values().all(|user| user.password.is_none() || !user.roles.contains(ROOT))
    }
}

fn user(written: Option<document::User>) -> Result<User> {
    let written =
        written.context("it has no value: give it `roles`, and a `password-file` if it needs one")?;
    let roles = match written.roles {
        Field::Missing => BTreeSet::new(),
        Field::Empty => bail!("`roles` has no value: list the roles, or write `roles: []` to revoke all"),
        Field::Given(roles) => roles.into_iter().collect(),
    };
    let next_step = "give the path, or leave it out for a user that logs in with a certificate";
    let file = written.password_file.text("password-file", next_step)?;
    Ok(User { roles, password: file.as_deref().map(read_password).transpose()? })
}

fn read_password(file: &str) -> Result<String> {
    let text =
        text_file::read(file.as_ref(), TEXT_BYTES_MAX).with_context(|| format!("cannot read {file}"))?;
    let password =
        password::from_text(&text).with_context(|| format!("cannot use the password file {file}"))?;
    ensure!(
        password.len() <= PASSWORD_BYTES_MAX,
        "the password in {file} has more than {PASSWORD_BYTES_MAX} bytes: shorten it"
    );
    Ok(password)
}

fn role(name: &str, prefixes: Option<BTreeMap<String, String>>) -> Result<Vec<Permission>> {
    let prefixes = prefixes.context("it has no value: list its prefixes, or write `{}` for no permission")?;
    let permissions = prefixes.into_iter().map(permission).collect::<Result<Vec<_>>>()?;
    if name != ROOT {
        return Ok(permissions);
    }
    let everything = permission((String::new(), "readwrite".into()))?;
    ensure!(
        permissions.is_empty() || permissions.contains(&everything),
        "it may always read and write all keys: give these permissions to a role of another name"
    );
    Ok(Vec::new())
}

fn permission((prefix, access): (String, String)) -> Result<Permission> {
    let parsed = Type::from_str_name(&access.to_uppercase());
    let parsed =
        parsed.with_context(|| format!("invalid access {access}: expected read, write or readwrite"))?;
    let range_end = prefix_end(prefix.as_bytes()).into();
    let key = if prefix.is_empty() { vec![0] } else { prefix.into_bytes() };
    Ok(Permission { perm_type: parsed.into(), key: key.into(), range_end })
}

fn quota(prefix: &str, written: Option<document::Limits>) -> Result<Quota> {
    const NEXT_STEP: &str = "give the limit, or leave it out for no such limit";
    let document::Limits { bytes, keys, written } =
        written.context("it has no value: give its limits, or write `{}` to remove the quota")?;
    // YAML allows underscores in a number.
    let count = |text: String| {
        let number = text.replace('_', "").trim().parse::<u64>().ok();
        number.with_context(|| {
            format!("invalid number of keys {text:?}: expected a whole number such as 10000")
        })
    };
    let limits = Limits {
        bytes: bytes.text("bytes", NEXT_STEP)?,
        keys: keys.text("keys", NEXT_STEP)?.map(count).transpose()?,
        written: written.text("written", NEXT_STEP)?,
    };
    limits.of_prefix(prefix.as_bytes())
}
