//! `auth apply`: users, roles and quotas from a file. Only differences are written, because changes expire tokens.

mod change;
mod plan;

use super::{notation::quoted, page::Page};
use crate::{client::Client, output::report};
use anyhow::{Context as _, Result};
use plan::Plan;
use quorate_node::accounts::Accounts;
use std::path::Path;

/// Checks the whole file against the cluster before the first change, and prints each change once it is made.
pub async fn apply(client: &Client, page: &mut Page, file: &Path, is_dry_run: bool) -> Result<()> {
    let accounts = Accounts::read(file)?;
    let Plan { changes, unlisted_users } = Box::pin(Plan::new(client, &accounts)).await?;
    if !unlisted_users.is_empty() {
        let names = Vec::from_iter(unlisted_users.iter().map(quoted)).join(", ");
        report(format_args!(
            "These users are not in the file, and stay as they are: {names}. `quorate user delete` removes a user."
        ));
    }
    for change in &changes {
        if !is_dry_run {
            Box::pin(change.make(client)).await.with_context(|| format!("cannot {change}"))?;
        }
        page.line(change.to_string());
    }
    let count = if changes.len() == 1 { "1 change".into() } else { format!("{} changes", changes.len()) };
    page.line(match (changes.is_empty(), is_dry_run) {
        (true, _) => "Users, roles and quotas are up to date, and authentication is enabled".into(),
        (false, true) => format!("Nothing has changed (--dry-run). The file needs {count}"),
        (false, false) => format!("Made {count}. Authentication is enabled"),
    });
    Ok(())
}
