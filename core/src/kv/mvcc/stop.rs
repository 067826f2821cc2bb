//! Why a read or a command stopped early.

use crate::command::ApplyError;
use crate::storage::ReadFailed;

/// An error that is equal on every member, or a failure of this member's state store.
///
/// The two must not be confused: after an [`ApplyError`], apply replies with the error and continues; after a
/// [`ReadFailed`], it must stop. A client that reads gets an error in both cases.
#[derive(Clone, PartialEq, Eq, Debug, derive_more::From)]
pub(crate) enum Stop {
    Rejected(ApplyError),
    Failed(ReadFailed),
}
