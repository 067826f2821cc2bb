//! Errors of applied commands.

use super::{RequestError, SizeLimit};
use crate::kv::{auth::AuthError, quota::Exceeded};
use alloc::sync::Arc;

/// Errors that apply may return. Each follows from state and command alone, so it is equal on every member. A
/// failed read from disk is not an error of this kind, because it is local: the other members may have
/// applied the command successfully.
#[derive(Clone, PartialEq, Eq, Debug, derive_more::From)]
pub enum ApplyError {
    /// Becomes [`RequestError::EmptyKey`].
    EmptyKey,
    /// Becomes [`RequestError::KeyNotFound`].
    KeyNotFound,
    /// Becomes [`RequestError::TooManyKeys`].
    TooManyKeys,
    /// The values that a txn keeps with `ignore_value` exceed their limit. Becomes
    /// [`RequestError::TooLarge`].
    KeepsTooMuch,
    /// Becomes [`RequestError::Compacted`].
    Compacted,
    /// Becomes [`RequestError::FutureRevision`].
    FutureRevision,
    /// Becomes [`RequestError::LeaseNotFound`].
    LeaseNotFound,
    /// Becomes [`RequestError::LeaseExists`].
    LeaseExists,
    /// Becomes [`RequestError::MemberNotFound`].
    MemberNotFound,
    /// Becomes [`RequestError::NoSpace`].
    NoSpace,
    /// Becomes [`RequestError::QuotaExceeded`].
    #[from]
    QuotaExceeded(Arc<Exceeded>),
    /// Becomes [`RequestError::Corrupt`].
    Corrupt,
    /// Becomes [`RequestError::Auth`].
    #[from]
    Auth(AuthError),
}

impl From<ApplyError> for RequestError {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::EmptyKey => Self::EmptyKey,
            ApplyError::KeyNotFound => Self::KeyNotFound,
            ApplyError::TooManyKeys => Self::TooManyKeys,
            ApplyError::KeepsTooMuch => Self::TooLarge(&SizeLimit::KEPT_VALUES),
            ApplyError::Compacted => Self::Compacted,
            ApplyError::FutureRevision => Self::FutureRevision,
            ApplyError::LeaseNotFound => Self::LeaseNotFound,
            ApplyError::LeaseExists => Self::LeaseExists,
            ApplyError::MemberNotFound => Self::MemberNotFound,
            ApplyError::NoSpace => Self::NoSpace,
            ApplyError::QuotaExceeded(exceeded) => Self::QuotaExceeded(exceeded),
            ApplyError::Corrupt => Self::Corrupt,
            ApplyError::Auth(error) => Self::Auth(error),
        }
    }
}
