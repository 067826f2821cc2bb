//! The identity that a command carries in the log.

use serde::{Deserialize, Serialize};

/// The authenticated identity of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Caller {
    /// The request has no credentials.
    #[default]
    Anonymous,
    /// The credentials are valid. The user may have been deleted since.
    User(UserId),
    /// A user whose token has an old auth revision. Such a token is still valid for requests that concern no
    /// keys.
    OldToken(UserId),
    /// The token is invalid or has expired.
    InvalidToken,
}

/// Identifies a user by the auth revision that added it. A user that is deleted and added again gets a new
/// id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct UserId(pub u64);
