//! A file with users, roles and quotas, for `quorate auth apply` and `--users-file`. docs/guides/users.md has its format.

use crate::{client::requests::prefix_end, password, quota::Limits};
use anyhow::{Context as _, Result, anyhow, ensure};
use quorate_config::text_file::{self, TEXT_BYTES_MAX};
use quorate_web::proto::{
    authpb::{Permission, permission::Type},
    quoratepb::Quota,
};
use serde::Deserialize;
use std::{collections::BTreeMap, path::Path};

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
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
#[expect(missing_debug_implementations, reason = "holds a password")]
pub struct User {
    password_file: Option<String>,
    /// The names of its roles.
    pub roles: Vec<String>,
    /// Empty for a user that logs in with a certificate.
    #[serde(skip)]
    pub password: String,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct Text {
    users: BTreeMap<String, User>,
    /// For each role, the access by prefix.
    roles: BTreeMap<String, BTreeMap<String, String>>,
    /// By prefix.
    quotas: BTreeMap<String, Limits>,
}

impl Accounts {
    /// Reads the file, and the password files that it names.
    ///
    /// # Errors
    /// The first mistake, with the name of the user or the role.
    pub fn read(file: &Path) -> Result<Self> {
        let text = text_file::read(file, TEXT_BYTES_MAX)?;
        // This skips empty documents, such as the one after a closing `---`.
        let mut documents: Vec<Text> =
            serde_saphyr::from_multiple(&text).map_err(|error| anyhow!("{error}"))?;
        let text = documents.pop().unwrap_or_default();
        ensure!(documents.is_empty(), "the file has several YAML documents: remove the `---` between them");
        let mut users = text.users;
        let mut roles = BTreeMap::from([("root".to_owned(), Vec::new())]);
        for (role, prefixes) in text.roles {
            roles.insert(role, prefixes.into_iter().map(permission).collect::<Result<Vec<_>>>()?);
        }
        let is_root = users.get("root").is_some_and(|user| user.roles.iter().any(|role| role == "root"));
        ensure!(is_root, "`users` needs the user root with the role root");
        ensure!(!users.contains_key("") && !roles.contains_key(""), "a user or a role has an empty name");
        for (name, user) in &mut users {
            for role in &user.roles {
                ensure!(
                    roles.contains_key(role),
                    "user {name} has the unknown role {role}: add it to `roles`"
                );
            }
            let Some(file) = &user.password_file else { continue };
            let text = text_file::read(file.as_ref(), TEXT_BYTES_MAX)
                .with_context(|| format!("cannot read {file}"))?;
            user.password = password::from_text(&text)
                .with_context(|| format!("cannot use {file} as the password of {name}"))?;
            ensure!(
                user.password.len() <= PASSWORD_BYTES_MAX,
                "the password in {file} has more than {PASSWORD_BYTES_MAX} bytes: shorten it"
            );
        }
        let quota = |(prefix, limits): (&String, &Limits)| {
            limits.of_prefix(prefix.as_bytes()).with_context(|| format!("the quota of {prefix:?}"))
        };
        Ok(Self { users, roles, quotas: text.quotas.iter().map(quota).collect::<Result<_>>()? })
    }
}

fn permission((prefix, access): (String, String)) -> Result<Permission> {
    let parsed = Type::from_str_name(&access.to_uppercase());
    let parsed =
        parsed.with_context(|| format!("invalid access {access}: expected read, write or readwrite"))?;
    let range_end = prefix_end(prefix.as_bytes()).into();
    let key = if prefix.is_empty() { vec![0] } else { prefix.into_bytes() };
    Ok(Permission { perm_type: parsed.into(), key: key.into(), range_end })
}
