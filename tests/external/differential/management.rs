//! Requests that manage users and roles.

use super::{player::Player, response::ResponseText};
use harness::prelude::*;
use serde_json::Value;

/// Each line contains the variant, its message, its gRPC method and its JSON path.
macro_rules! managements {
    ($($name:ident, $message:ident, $method:ident, $path:literal;)*) => {
        #[derive(Clone, PartialEq, Debug)]
        pub enum Management {
            $($name($message),)*
        }

        impl Management {
            pub async fn send(self, player: &mut Player, client: &Client) -> ResponseText {
                match self {
                    $(Self::$name(request) => {
                        player.format(client.auth().$method(request).await, |r| &mut r.header)
                    })*
                }
            }

            pub fn json(&self) -> Option<(&'static str, Value)> {
                match self {
                    $(Self::$name(request) => Some(($path, serde_json::to_value(request).ok()?)),)*
                }
            }
        }
    };
}

managements! {
    Enable, AuthEnableRequest, auth_enable, "auth/enable";
    Disable, AuthDisableRequest, auth_disable, "auth/disable";
    UserAdd, AuthUserAddRequest, user_add, "auth/user/add";
    UserGet, AuthUserGetRequest, user_get, "auth/user/get";
    UserList, AuthUserListRequest, user_list, "auth/user/list";
    UserDelete, AuthUserDeleteRequest, user_delete, "auth/user/delete";
    UserChangePassword, AuthUserChangePasswordRequest, user_change_password, "auth/user/changepw";
    UserGrantRole, AuthUserGrantRoleRequest, user_grant_role, "auth/user/grant";
    UserRevokeRole, AuthUserRevokeRoleRequest, user_revoke_role, "auth/user/revoke";
    RoleAdd, AuthRoleAddRequest, role_add, "auth/role/add";
    RoleGet, AuthRoleGetRequest, role_get, "auth/role/get";
    RoleList, AuthRoleListRequest, role_list, "auth/role/list";
    RoleDelete, AuthRoleDeleteRequest, role_delete, "auth/role/delete";
    RoleGrantPermission, AuthRoleGrantPermissionRequest, role_grant_permission, "auth/role/grant";
    RoleRevokePermission, AuthRoleRevokePermissionRequest, role_revoke_permission, "auth/role/revoke";
}
