//! The reasons why a connection between members ends, or does not begin.

use super::hello::{HelloReply, MIXED_WITH_FIRST_CANDIDATE, PeerRejection};
use crate::net::tls::CertificateRejection;
use quorate_core::{cluster::admission::REMOVED, storage::codec::FrameError};
use std::{io, time::Duration};

#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    #[error(transparent)]
    Io(io::Error),
    #[error(transparent)]
    Certificate(#[from] CertificateRejection),
    #[error("connection closed")]
    Closed,
    #[error("{}", match .0 {
        FrameError::Version { found: 1, .. } => MIXED_WITH_FIRST_CANDIDATE.into(),
        error => error.to_string(),
    })]
    Frame(FrameError),
    #[error("{0}")]
    Rejection(PeerRejection),
    /// The peer has rejected this member.
    #[error("{}", match .0.as_ref() {
        HelloReply::Rejected(reason) | HelloReply::Banned(reason) => format!("rejected by the peer: {reason}"),
        HelloReply::Removed => REMOVED.into(),
        HelloReply::Dismissed(member, dismissal) => format!("rejected by the peer: {}", dismissal.explain(*member)),
        HelloReply::Accepted(_) => "unexpected reply: the peer accepted the connection twice".into(),
    })]
    Reply(Box<HelloReply>),
    /// The other side does not follow the protocol between members.
    #[error("{0}")]
    Foreign(&'static str),
    #[error("the HTTP upgrade got the status {0}: {advice}", advice = match .0 {
        404 => "the peer URL leads to another server; a cluster cannot mix members of Quorate and etcd",
        500.. => "a proxy does not reach the member",
        _ => "a proxy must pass on the headers Upgrade and Connection, or forward plain TCP",
    })]
    Status(u16),
    #[error("timed out after {limit:?} during {step}")]
    Late { step: &'static str, limit: Duration },
}

impl From<io::Error> for End {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Closed } else { Self::Io(error) }
    }
}
