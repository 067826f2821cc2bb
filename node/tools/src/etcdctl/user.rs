//! `user`: manages users, their passwords and their roles.

use super::{
    page::{Format, Page},
    role::{self, Role},
};
use crate::{
    client::{Client, boolean, call::rpc},
    failure::{BAD_ARGUMENTS, Failure},
    password,
};
use anyhow::{Result, ensure};
use clap::{ArgAction, Args, Subcommand};
use quorate_web::proto::{
    authpb::UserAddOptions,
    etcdserverpb::{
        AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
        AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest, auth_client::AuthClient,
    },
};

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Create a user, and ask for the password unless NAME is NAME:PASSWORD
    Add {
        #[command(flatten)]
        login: Login,
        /// The user can log in only with a certificate
        #[arg(long)]
        no_password: bool,
        /// Password of the new user. Other users of this computer can see a command line
        #[arg(long, value_name = "PASSWORD", allow_hyphen_values = true)]
        new_user_password: Option<String>,
    },
    /// Delete a user
    Delete(User),
    /// Print the roles of a user
    Get {
        #[command(flatten)]
        user: User,
        /// Also print the permissions of each role
        #[arg(long)]
        detail: bool,
    },
    /// Print the names of all users
    List,
    /// Change the password of a user
    Passwd(Login),
    /// Give a role to a user
    GrantRole(Grant),
    /// Remove a role from a user
    RevokeRole(Grant),
}

#[derive(Args, Debug)]
pub struct User {
    /// Name of the user
    name: String,
}

#[derive(Args, Debug)]
pub struct Grant {
    /// Name of the user
    name: String,
    /// Name of the role
    role: String,
}

#[derive(Args, Debug)]
pub struct Login {
    /// Name of the user
    name: String,
    /// With `false`, standard input has the password in its only line
    #[arg(long, value_name = "BOOLEAN", default_value_t = true, value_parser = boolean)]
    #[arg(action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    interactive: bool,
    #[arg(skip)]
    password: String,
}

impl Login {
    fn ask(&self, is_followed: bool) -> Result<String> {
        if !self.interactive {
            return password::read(is_followed);
        }
        let first = password::ask(&format!("Password of {}: ", self.name))?;
        let second = password::ask(&format!("Type password of {} again for confirmation: ", self.name))?;
        ensure!(first == second, Failure::new(BAD_ARGUMENTS, "the two passwords differ; try again"));
        Ok(first)
    }
}

impl Request {
    /// Must be called before [`run`]. `is_followed`: the password of the login comes next on standard input.
    pub fn read_password(&mut self, is_followed: bool) -> Result<()> {
        match self {
            Self::Add { login, no_password: false, new_user_password } => {
                let argument = login.name.clone();
                match (new_user_password.take().filter(|given| !given.is_empty()), argument.split_once(':')) {
                    (Some(given), _) => login.password = given,
                    (None, Some((name, given))) => {
                        ensure!(
                            !name.is_empty(),
                            Failure::new(BAD_ARGUMENTS, "the user name must not be empty")
                        );
                        // The password probably comes from an unset variable, and anybody could log in.
                        let empty = format!(
                            "the password after \"{name}:\" is empty: give one, or use `{name} --no-password`"
                        );
                        ensure!(!given.is_empty(), Failure::new(BAD_ARGUMENTS, empty));
                        login.name = name.to_owned();
                        login.password = given.to_owned();
                    }
                    (None, None) => login.password = login.ask(is_followed)?,
                }
            }
            Self::Passwd(login) => login.password = login.ask(is_followed)?,
            _ => {}
        }
        Ok(())
    }
}

pub async fn run(client: &Client, page: &mut Page, request: Request) -> Result<()> {
    match request {
        Request::Add { login: Login { name, password, .. }, no_password, .. } => {
            let text = format!("User {name} created");
            let options = Some(UserAddOptions { no_password });
            let request = AuthUserAddRequest { name, password, options, hashed_password: String::new() };
            page.done(rpc!(client, Write, AuthClient::user_add, request)?.header, text);
        }
        Request::Delete(User { name }) => {
            let text = format!("User {name} deleted");
            page.done(
                rpc!(client, Write, AuthClient::user_delete, AuthUserDeleteRequest { name })?.header,
                text,
            );
        }
        Request::Get { user: User { name }, detail } => {
            let title = format!("User: {name}");
            let found = rpc!(client, Read, AuthClient::user_get, AuthUserGetRequest { name })?;
            if detail {
                page.line(title);
                for role in found.roles {
                    page.line("");
                    role::run(client, page, role::Request::Get(Role { role })).await?;
                }
            } else if page.format() == Format::Simple {
                let roles: String = found.roles.iter().flat_map(|role| [" ", role.as_str()]).collect();
                page.line(format!("{title}\nRoles:{roles}"));
            } else {
                page.encoded(&found);
            }
        }
        Request::List => {
            let found = rpc!(client, Read, AuthClient::user_list, AuthUserListRequest {})?;
            match page.format() {
                Format::Simple => found.users.iter().for_each(|user| page.line(user)),
                _ => page.encoded(&found),
            }
        }
        Request::Passwd(Login { name, password, .. }) => {
            let request = AuthUserChangePasswordRequest { name, password, hashed_password: String::new() };
            page.done(
                rpc!(client, Write, AuthClient::user_change_password, request)?.header,
                "Password updated",
            );
        }
        Request::GrantRole(Grant { name, role }) => {
            let text = format!("Role {role} is granted to user {name}");
            let request = AuthUserGrantRoleRequest { user: name, role };
            page.done(rpc!(client, Write, AuthClient::user_grant_role, request)?.header, text);
        }
        Request::RevokeRole(Grant { name, role }) => {
            let text = format!("Role {role} is revoked from user {name}");
            let request = AuthUserRevokeRoleRequest { name, role };
            page.done(rpc!(client, Write, AuthClient::user_revoke_role, request)?.header, text);
        }
    }
    Ok(())
}
