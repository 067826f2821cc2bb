//! `role`: manages roles and their permissions.

use super::{
    keys::Keys,
    notation::quoted,
    page::{Format, Page},
};
use crate::{
    client::{Client, call::rpc},
    failure::{BAD_ARGUMENTS, Failure},
};
use anyhow::Result;
use bytes::Bytes;
use clap::{Args, Subcommand};
use quorate_node::client::requests::prefix_end;
use quorate_web::proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{
        AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGetResponse,
        AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthRoleRevokePermissionRequest,
        auth_client::AuthClient,
    },
};

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Create a role
    Add(Role),
    /// Delete a role
    Delete(Role),
    /// Print the permissions of a role
    Get(Role),
    /// Print the names of all roles
    List,
    /// Allow a role to read or write keys
    GrantPermission {
        /// Name of the role
        role: String,
        /// read, write or readwrite
        #[arg(value_parser = parse_access)]
        access: Type,
        #[command(flatten)]
        keys: Keys,
    },
    /// Remove a permission from a role
    RevokePermission {
        /// Name of the role
        role: String,
        #[command(flatten)]
        keys: Keys,
    },
}

#[derive(Args, Debug)]
pub struct Role {
    /// Name of the role
    pub role: String,
}

fn parse_access(text: &str) -> Result<Type, Failure> {
    Type::from_str_name(&text.to_uppercase())
        .ok_or_else(|| Failure::new(BAD_ARGUMENTS, "expected read, write or readwrite"))
}

pub async fn run(client: &Client, page: &mut Page, request: Request) -> Result<()> {
    match request {
        Request::Add(Role { role }) => {
            let text = format!("Role {role} created");
            page.done(
                rpc!(client, Write, AuthClient::role_add, AuthRoleAddRequest { name: role })?.header,
                text,
            );
        }
        Request::Delete(Role { role }) => {
            let text = format!("Role {role} deleted");
            page.done(
                rpc!(client, Write, AuthClient::role_delete, AuthRoleDeleteRequest { role })?.header,
                text,
            );
        }
        Request::Get(Role { role }) => {
            show(
                page,
                &role,
                &rpc!(client, Read, AuthClient::role_get, AuthRoleGetRequest { role: role.clone() })?,
            );
        }
        Request::List => {
            let found = rpc!(client, Read, AuthClient::role_list, AuthRoleListRequest {})?;
            match page.format() {
                Format::Simple => found.roles.iter().for_each(|role| page.line(role)),
                Format::Fields => {
                    page.header(found.header);
                    let roles: String = found.roles.iter().map(|role| format!(" {}", quoted(role))).collect();
                    page.write("\"Roles\" :").line(roles);
                }
                _ => page.encoded(&found),
            }
        }
        Request::GrantPermission { role, access, keys } => {
            let text = format!("Role {role} updated");
            let (key, range_end) = bounds(&keys);
            let perm = Some(Permission { perm_type: access.into(), key, range_end });
            let request = AuthRoleGrantPermissionRequest { name: role, perm };
            page.done(rpc!(client, Write, AuthClient::role_grant_permission, request)?.header, text);
        }
        Request::RevokePermission { role, keys } => {
            let (key, range_end) = bounds(&keys);
            let mut text =
                Vec::from(if range_end.is_empty() { "Permission of key " } else { "Permission of range " });
            text.extend(interval(keys.key.as_encoded_bytes(), &range_end));
            text.extend(format!(" is revoked from role {role}").into_bytes());
            let request = AuthRoleRevokePermissionRequest { role, key, range_end };
            page.done(rpc!(client, Write, AuthClient::role_revoke_permission, request)?.header, text);
        }
    }
    Ok(())
}

/// As in etcdctl, the empty key without a flag stands for the smallest key alone.
fn bounds(keys: &Keys) -> (Bytes, Bytes) {
    let (key, range_end) = keys.bounds();
    if key.is_empty() { (Bytes::from_static(b"\0"), Bytes::new()) } else { (key, range_end) }
}

fn interval(key: &[u8], end: &[u8]) -> Vec<u8> {
    match end {
        [] => key.to_vec(),
        [0] => ["[".as_bytes(), key, ", <open ended>".as_bytes()].concat(),
        _ => ["[".as_bytes(), key, ", ".as_bytes(), end, ")".as_bytes()].concat(),
    }
}

fn show(page: &mut Page, role: &str, found: &AuthRoleGetResponse) {
    match page.format() {
        Format::Simple => {
            page.line(format!("Role {role}"));
            for (title, excluded) in [("KV Read:", Type::Write), ("KV Write:", Type::Read)] {
                page.line(title);
                if role == "root" && found.perm.is_empty() {
                    page.write("\t").line(interval(b"", b"\0"));
                }
                for Permission { key, range_end, .. } in
                    found.perm.iter().filter(|one| one.perm_type() != excluded)
                {
                    page.write("\t").write(interval(key, range_end));
                    if !key.is_empty() && *range_end == prefix_end(key) {
                        page.write(" (prefix ").write(key).write(")");
                    }
                    page.line("");
                }
            }
        }
        Format::Fields => {
            page.header(found.header);
            for permission in &found.perm {
                page.field("PermType", format!(" {}", permission.perm_type().as_str_name()));
                page.field("Key", quoted(&permission.key));
                page.field("RangeEnd", quoted(&permission.range_end));
            }
        }
        _ => page.encoded(found),
    }
}
