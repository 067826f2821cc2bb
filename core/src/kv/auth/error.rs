//! Errors of authentication, and of changes to users and roles.

#![expect(missing_docs, reason = "a variant without a description means the same as etcd's error")]

/// `web` maps each variant to etcd's code and text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuthError {
    RootUserMissing,
    RootRoleMissing,
    /// Also returned if authentication is enabled and the caller has not authenticated.
    UserNameEmpty,
    UserExists,
    UserNotFound,
    RoleNameEmpty,
    RoleExists,
    RoleNotFound,
    RoleNotGranted,
    PermissionNotGiven,
    PermissionNotGranted,
    PermissionDenied,
    InvalidToken,
    /// The token's auth revision is older than the current one.
    OldRevision,
    /// The change would leave no user with the role root, or the range of a permission is empty.
    InvalidManagement,
}
