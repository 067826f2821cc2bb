//! The YAML of a file with users, before its values are checked.
//!
//! A name without a value probably comes from a template that lacked a variable. Reading it as a missing name would
//! remove a password, a role or a limit, so the types here keep the two cases apart.

use anyhow::{Result, anyhow, bail, ensure};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Document {
    pub users: BTreeMap<String, Option<User>>,
    /// For each role, the access by prefix.
    pub roles: BTreeMap<String, Option<BTreeMap<String, String>>>,
    /// By prefix.
    pub quotas: BTreeMap<String, Option<Limits>>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(super) struct User {
    pub password_file: Field<String>,
    pub roles: Field<Vec<String>>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Limits {
    pub bytes: Field<String>,
    /// Text, because templates put numbers in quotes.
    pub keys: Field<String>,
    pub written: Field<String>,
}

#[derive(Default)]
pub(super) enum Field<T> {
    #[default]
    Missing,
    Empty,
    Given(T),
}

impl Document {
    pub fn parse(text: &str) -> Result<Self> {
        // This skips empty documents, such as the one after a closing `---`.
        let mut documents: Vec<Self> =
            serde_saphyr::from_multiple(text).map_err(|error| anyhow!("{error}"))?;
        let document = documents.pop().unwrap_or_default();
        ensure!(documents.is_empty(), "the file has several YAML documents: remove the `---` between them");
        Ok(document)
    }
}

impl Field<String> {
    /// `None` if the field is missing. `next_step` ends the error for an empty field.
    pub fn text(self, name: &str, next_step: &str) -> Result<Option<String>> {
        match self {
            Self::Missing => Ok(None),
            Self::Given(text) if !text.trim().is_empty() => Ok(Some(text)),
            _ => bail!("`{name}` has no value: {next_step}"),
        }
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Field<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Option::deserialize(deserializer)?.map_or(Self::Empty, Self::Given))
    }
}
