//! Errors, and the warnings of background tasks.

use crate::transport::{cause, is_temporary};
use tonic::{Code, Status};

/// The result of a call of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a call has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An argument, a setting or a stored value cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// No member has answered within [`Builder::patience`](crate::Builder::patience). Call again later.
    #[error("{0}")]
    Unavailable(String),
    /// A write got no answer. It may have taken effect, or may still do so.
    #[error("{0}; the change may have been applied, so check before you repeat it")]
    UnknownOutcome(String),
    /// A member has rejected the request, for example for lack of a permission.
    #[error("{message}")]
    Rejected {
        /// The status code of gRPC.
        code: Code,
        /// The text of the member.
        message: String,
    },
    /// This client no longer has the lock, the leadership or the job.
    #[error("ownership lost: the session could not be renewed in time, or another client deleted the key")]
    Lost,
}

impl Error {
    /// Whether the same call may succeed later, because the cluster was only unreachable or overloaded.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unavailable(_))
            || matches!(self, Self::Rejected { message, .. } if message.contains("too many requests"))
    }

    /// Whether a write has not run because the lease of its session has ended.
    pub(crate) fn is_session_gone(&self) -> bool {
        *self == Self::Lost
            || matches!(self, Self::Rejected { message, .. } if message.ends_with("requested lease not found"))
    }

    /// For a write that needs no check by the user, because the end of its session undoes it.
    pub(crate) fn without_doubt(self) -> Self {
        if let Self::UnknownOutcome(cause) = self { Self::Unavailable(cause) } else { self }
    }

    pub(crate) fn is_compacted(&self) -> bool {
        matches!(self, Self::Rejected { message, .. } if message.ends_with("revision has been compacted"))
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        if is_temporary(&status) {
            Self::Unavailable(cause(&status))
        } else {
            Self::Rejected { code: status.code(), message: cause(&status) }
        }
    }
}

/// A trouble that the client handles by itself. See [`Builder::on_warning`](crate::Builder::on_warning).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Warning {
    /// A member has failed. Reported once, until any member answers again.
    #[error("{address}: {error}; {next_step}")]
    MemberLost {
        /// The endpoint of the member.
        address: String,
        /// The last error.
        error: String,
        /// The next step of the client.
        next_step: String,
    },
    /// A session has expired while it waited for a lock or an election.
    #[error(
        "the session expired before this process reached the front of the queue: queueing again at the end"
    )]
    Requeued,
    /// A [`Presence`](crate::Presence) cannot write its key.
    #[error("cannot register {key}, trying again: {error}")]
    NotRegistered {
        /// The key.
        key: String,
        /// The last error.
        error: Error,
    },
    /// The instances of a service cannot be read.
    #[error("{0}; the last list of instances stays in use")]
    StaleInstances(Error),
    /// A key of another client does not have the layout of its recipe.
    #[error("ignoring the key {key:?}: {reason}")]
    IgnoredKey {
        /// The key.
        key: String,
        /// The defect of its value.
        reason: String,
    },
    /// A job was moved to the dead letters of its queue.
    #[error("the job {id:?} has failed for good, and is now a dead letter")]
    DeadLetter {
        /// The ID of the job.
        id: String,
    },
    /// An attempt of [`Queue::work`](crate::Queue::work) has failed.
    #[error("the job {id:?} has failed: {error}")]
    JobFailed {
        /// The ID of the job.
        id: String,
        /// The error of the handler or of the client.
        error: String,
    },
}
