//! Errors of applied commands.

use super::{RequestError, SizeLimit};
use crate::kv::auth::AuthError;

/// Errors that apply may return. Each follows from state and command alone, so it is equal on every member. A
/// failed read from disk is not an error of this kind, because it is local: the other members may have
/// applied the command successfully.
/// Each variant becomes the [`RequestError`] of the same name, if there is one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::From)]
#[expect(missing_docs, reason = "the description of the type explains its variants")]
pub enum ApplyError {
    EmptyKey,
    KeyNotFound,
    TooManyKeys,
    KeepsTooMuch,
    Compacted,
    FutureRevision,
    LeaseNotFound,
    LeaseExists,
    MemberNotFound,
    NoSpace,
    Corrupt,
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
            ApplyError::Corrupt => Self::Corrupt,
            ApplyError::Auth(error) => Self::Auth(error),
        }
    }
}
