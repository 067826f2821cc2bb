//! `auth`: enables and disables authentication.

use super::page::{Format, Page};
use crate::{
    client::{Client, call::rpc},
    failure::Failure,
};
use anyhow::{Context as _, Result};
use clap::Subcommand;
use quorate_web::proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest, AuthUserGrantRoleRequest,
    auth_client::AuthClient,
};
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Require a login from all clients. The user root must exist, and gets the role root
    Enable,
    /// Give all permissions to every client
    Disable,
    /// Print whether authentication is enabled
    Status,
    /// Create or update the users, roles and quotas of a file, and enable authentication. Prints each change,
    /// and may be repeated
    Apply {
        /// YAML file with `users`, `roles` and `quotas`: see docs/guides/users.md
        file: PathBuf,
        /// Print the changes, but make none
        #[arg(long)]
        dry_run: bool,
    },
}

pub async fn run(client: &Client, page: &mut Page, request: Request) -> Result<()> {
    match request {
        Request::Enable => {
            match enable(client).await {
                Err(failure) if failure.message == "etcdserver: root user does not have root role" => {
                    rpc!(client, Write, AuthClient::role_add, AuthRoleAddRequest { name: "root".into() })?;
                    let grant = AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
                    rpc!(client, Write, AuthClient::user_grant_role, grant)?;
                    enable(client).await?;
                }
                result => result?,
            }
            page.line("Authentication Enabled");
        }
        Request::Apply { file, dry_run } => {
            let applied = Box::pin(super::accounts::apply(client, page, &file, dry_run)).await;
            applied.with_context(|| format!("cannot apply {}", file.display()))?;
        }
        Request::Disable => {
            rpc!(client, Write, AuthClient::auth_disable, AuthDisableRequest {})?;
            page.line("Authentication Disabled");
        }
        Request::Status => {
            let status = rpc!(client, Read, AuthClient::auth_status, AuthStatusRequest {})?;
            let enabled = status.enabled;
            let revision = status.auth_revision;
            match page.format() {
                Format::Simple => {
                    page.line(format!("Authentication Status: {enabled}\nAuthRevision: {revision}"))
                }
                _ => page.encoded(&status),
            }
        }
    }
    Ok(())
}

async fn enable(client: &Client) -> Result<(), Failure> {
    rpc!(client, Write, AuthClient::auth_enable, AuthEnableRequest {}).map(drop)
}
