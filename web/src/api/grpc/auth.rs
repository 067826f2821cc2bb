//! Auth: users, roles and logins. Changes are checked against users and roles when they are applied.

use crate::{
    api_error::ApiError,
    auth::passwords::PASSWORD_BYTES_MAX,
    backend::{Backend, Consistency},
    observe::events::WRONG_LOGIN,
    proto::{
        authpb::{self, permission::Type},
        etcdserverpb as pb,
    },
    service::{Call, Service},
};
use quorate_core::{
    command::encode_command,
    kv::auth::{Auth, AuthChange, AuthError, Caller, Permission, PermissionKind, ROOT, User},
    machine::View,
    types::KeyRange,
};
use std::sync::Arc;

impl<B: Backend> Service<B> {
    pub(crate) async fn auth_disable(&self, call: &Call) -> Result<pb::AuthDisableResponse, ApiError> {
        Ok(pb::AuthDisableResponse { header: self.change_auth(AuthChange::Disable, call).await? })
    }

    /// Open to callers without a token: clients call this before a login to find out whether they need one.
    pub(crate) async fn auth_status(&self, call: &Call) -> Result<pb::AuthStatusResponse, ApiError> {
        self.admit(call, false)?;
        if call.context.caller == Caller::InvalidToken {
            return Err(AuthError::InvalidToken.into());
        }
        let view = self.view(Consistency::Linearizable, call).await?;
        let auth = view.auth();
        Ok(pb::AuthStatusResponse {
            header: self.header(view.revision()),
            enabled: auth.is_enabled(),
            auth_revision: auth.revision().0,
        })
    }

    pub(crate) async fn authenticate(
        &self,
        request: pb::AuthenticateRequest,
        call: &Call,
    ) -> Result<pb::AuthenticateResponse, ApiError> {
        self.admit(call, false)?;
        let view = self.view(Consistency::Linearizable, call).await?;
        let auth = view.auth();
        let user = self.check_password(auth, &request.name, request.password, call).await?;
        let member = self.backend.status().raft.member;
        let backend = self.backend.clone();
        let issuer = (member, move || backend.time_of(member));
        let token =
            self.server.tokens().issue(&self.server, auth, (&request.name, user), issuer, call).await?;
        Ok(pb::AuthenticateResponse { header: self.header(view.revision()), token })
    }

    /// Returns the user with this name and password. All kinds of login share its queue and its log.
    pub(crate) async fn check_password<'a>(
        &self,
        auth: &'a Auth,
        name: &str,
        password: String,
        call: &Call,
    ) -> Result<&'a User, ApiError> {
        if !auth.is_enabled() {
            return Err(ApiError::AuthNotEnabled);
        }
        let user = auth.user(name);
        if user.is_some_and(|user| user.password_hash.is_none()) {
            return Err(ApiError::PasswordForNoPasswordUser);
        }
        let hash = user.and_then(|user| user.password_hash.clone());
        let passwords = self.server.passwords();
        let connection = call.connection.as_ref();
        let is_right = passwords.verify(password.into_bytes(), hash, connection).await?;
        let Some(user) = user.filter(|_| is_right) else {
            self.server.events().failed_login(call.address(), Some(name), WRONG_LOGIN);
            return Err(ApiError::LoginFailed);
        };
        Ok(user)
    }

    pub(crate) async fn user_add(
        &self,
        request: pb::AuthUserAddRequest,
        call: &Call,
    ) -> Result<pb::AuthUserAddResponse, ApiError> {
        let has_password = !request.options.is_some_and(|options| options.no_password);
        let password_hash = match has_password {
            true => Some(self.hash_password(request.password, call).await?),
            false => None,
        };
        let change = AuthChange::AddUser { name: request.name, password_hash };
        Ok(pb::AuthUserAddResponse { header: self.change_auth(change, call).await? })
    }

    pub(crate) async fn user_delete(
        &self,
        request: pb::AuthUserDeleteRequest,
        call: &Call,
    ) -> Result<pb::AuthUserDeleteResponse, ApiError> {
        let change = AuthChange::DeleteUser { name: request.name };
        Ok(pb::AuthUserDeleteResponse { header: self.change_auth(change, call).await? })
    }

    pub(crate) async fn user_change_password(
        &self,
        request: pb::AuthUserChangePasswordRequest,
        call: &Call,
    ) -> Result<pb::AuthUserChangePasswordResponse, ApiError> {
        let password_hash = Some(self.hash_password(request.password, call).await?);
        let change = AuthChange::ChangePassword { name: request.name, password_hash };
        Ok(pb::AuthUserChangePasswordResponse { header: self.change_auth(change, call).await? })
    }

    pub(crate) async fn user_grant_role(
        &self,
        request: pb::AuthUserGrantRoleRequest,
        call: &Call,
    ) -> Result<pb::AuthUserGrantRoleResponse, ApiError> {
        let change = AuthChange::GrantRole { user: request.user, role: request.role };
        Ok(pb::AuthUserGrantRoleResponse { header: self.change_auth(change, call).await? })
    }

    pub(crate) async fn user_revoke_role(
        &self,
        request: pb::AuthUserRevokeRoleRequest,
        call: &Call,
    ) -> Result<pb::AuthUserRevokeRoleResponse, ApiError> {
        let change = AuthChange::RevokeRole { user: request.name, role: request.role };
        Ok(pb::AuthUserRevokeRoleResponse { header: self.change_auth(change, call).await? })
    }

    pub(crate) async fn user_get(
        &self,
        request: pb::AuthUserGetRequest,
        call: &Call,
    ) -> Result<pb::AuthUserGetResponse, ApiError> {
        let view = self.view_of_auth(call).await?;
        view.auth().check_view_user(call.context.caller, &request.name)?;
        let user = view.auth().user(&request.name).ok_or(AuthError::UserNotFound)?;
        Ok(pb::AuthUserGetResponse {
            header: self.header(view.revision()),
            roles: user.roles.iter().cloned().collect(),
        })
    }

    pub(crate) async fn user_list(&self, call: &Call) -> Result<pb::AuthUserListResponse, ApiError> {
        let view = self.view_of_auth(call).await?;
        view.auth().check_root(call.context.caller)?;
        Ok(pb::AuthUserListResponse {
            header: self.header(view.revision()),
            users: view.auth().users().map(|(name, _)| name.to_owned()).collect(),
        })
    }

    pub(crate) async fn role_add(
        &self,
        request: pb::AuthRoleAddRequest,
        call: &Call,
    ) -> Result<pb::AuthRoleAddResponse, ApiError> {
        let change = AuthChange::AddRole { name: request.name };
        Ok(pb::AuthRoleAddResponse { header: self.change_auth(change, call).await? })
    }

    pub(crate) async fn role_delete(
        &self,
        request: pb::AuthRoleDeleteRequest,
        call: &Call,
    ) -> Result<pb::AuthRoleDeleteResponse, ApiError> {
        let change = AuthChange::DeleteRole { name: request.role };
        Ok(pb::AuthRoleDeleteResponse { header: self.change_auth(change, call).await? })
    }

    pub(crate) async fn role_get(
        &self,
        request: pb::AuthRoleGetRequest,
        call: &Call,
    ) -> Result<pb::AuthRoleGetResponse, ApiError> {
        let view = self.view_of_auth(call).await?;
        view.auth().check_view_role(call.context.caller, &request.role)?;
        let perm = match view.auth().role(&request.role) {
            // Root has every permission, even those that were never granted.
            Some(_) if request.role == ROOT => vec![everything()],
            Some(permissions) => permissions.iter().map(shown).collect(),
            None => return Err(AuthError::RoleNotFound.into()),
        };
        Ok(pb::AuthRoleGetResponse { header: self.header(view.revision()), perm })
    }

    pub(crate) async fn role_list(&self, call: &Call) -> Result<pb::AuthRoleListResponse, ApiError> {
        let view = self.view_of_auth(call).await?;
        view.auth().check_root(call.context.caller)?;
        Ok(pb::AuthRoleListResponse {
            header: self.header(view.revision()),
            roles: view.auth().roles().map(|(name, _)| name.to_owned()).collect(),
        })
    }

    pub(crate) async fn role_grant_permission(
        &self,
        request: pb::AuthRoleGrantPermissionRequest,
        call: &Call,
    ) -> Result<pb::AuthRoleGrantPermissionResponse, ApiError> {
        let Some(permission) = request.perm.and_then(permission) else {
            // etcd checks the caller first.
            self.admit_root(call)?;
            return Err(AuthError::PermissionNotGiven.into());
        };
        let change = AuthChange::GrantPermission { role: request.name, permission };
        Ok(pb::AuthRoleGrantPermissionResponse { header: self.change_auth(change, call).await? })
    }

    pub(crate) async fn role_revoke_permission(
        &self,
        request: pb::AuthRoleRevokePermissionRequest,
        call: &Call,
    ) -> Result<pb::AuthRoleRevokePermissionResponse, ApiError> {
        let range = KeyRange { key: request.key, end: request.range_end };
        let change = AuthChange::RevokePermission { role: request.role, range };
        Ok(pb::AuthRoleRevokePermissionResponse { header: self.change_auth(change, call).await? })
    }

    pub(crate) async fn change_auth(
        &self,
        change: AuthChange,
        call: &Call,
    ) -> Result<Option<pb::ResponseHeader>, ApiError> {
        self.admit(call, false)?;
        let bytes = encode_command(&change.clone().into()).len();
        Ok(self.header(self.propose(change, bytes, call).await?))
    }

    /// Checks permissions first, because hashing is expensive.
    async fn hash_password(&self, password: String, call: &Call) -> Result<String, ApiError> {
        self.admit(call, false)?;
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(ApiError::PasswordTooLong);
        }
        self.require_root(call)?;
        Ok(self.server.passwords().hash(password.into_bytes(), call.connection.as_ref()).await?)
    }

    async fn view_of_auth(&self, call: &Call) -> Result<Arc<View<B::Reader>>, ApiError> {
        self.admit(call, false)?;
        self.view(Consistency::Linearizable, call).await
    }
}

fn everything() -> authpb::Permission {
    authpb::Permission { perm_type: Type::Readwrite.into(), key: "".into(), range_end: "\0".into() }
}

fn shown(permission: &Permission) -> authpb::Permission {
    let kind = match permission.kind {
        PermissionKind::Read => Type::Read,
        PermissionKind::Write => Type::Write,
        PermissionKind::ReadWrite => Type::Readwrite,
    };
    let KeyRange { key, end } = permission.range.clone();
    authpb::Permission { perm_type: kind.into(), key, range_end: end }
}

/// `None` for an unknown type of permission.
pub fn permission(permission: authpb::Permission) -> Option<Permission> {
    let kind = match Type::try_from(permission.perm_type).ok()? {
        Type::Read => PermissionKind::Read,
        Type::Write => PermissionKind::Write,
        Type::Readwrite => PermissionKind::ReadWrite,
    };
    Some(Permission { kind, range: KeyRange { key: permission.key, end: permission.range_end } })
}
