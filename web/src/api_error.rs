//! Errors that clients receive: one table with the gRPC code, the v2 code and the text of each. Clients
//! compare the texts with etcd's, so they must be equal to the letter.

use crate::{options::METADATA_BYTES, url::NO_UNIX_PEERS};
use quorate_core::{
    command::{RequestError, SizeLimit},
    kv::auth::AuthError,
};
use std::{borrow::Cow, time::Duration};
use tonic::{Code, Status};

/// An error of core, or one of the client API itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ApiError {
    Request(RequestError),
    NotSupportedForLearner,
    InvalidClientApiVersion,
    UnknownCompare,
    UnknownAlarm,
    /// The action of a downgrade request is unknown.
    UnknownMethod,
    WrongDowngradeVersion,
    /// The target of a downgrade is not the minor release before the cluster's.
    InvalidDowngradeTarget,
    /// The peer URLs of a member are invalid.
    BadMemberUrls,
    /// A peer URL of a member names a Unix socket. etcd accepts such URLs.
    UnixPeerUrl,
    StreamSorted,
    StreamFiltered,
    WatchCanceled,
    /// A response of `bytes` exceeds `limit`, the most that gRPC clients read.
    ResponseTooLarge {
        bytes: u64,
        limit: u64,
    },
    /// A received message of `bytes` exceeds `limit`.
    ReceivedTooLarge {
        bytes: u64,
        limit: usize,
    },
    /// A compressed message has more than `limit` bytes when decompressed.
    DecompressedTooLarge {
        limit: usize,
    },
    /// Decompressing a message failed.
    DecompressionFailed(String),
    /// The header `grpc-encoding` names another compression than gzip.
    UnknownEncoding(String),
    /// A message is compressed, but the headers name no compression.
    UnexpectedCompression,
    /// The first byte of a message's prefix is neither 0 nor 1.
    UnknownMessageFlag(u8),
    /// The body of a request ends within a message.
    MessageCut,
    /// The body of an RPC with one request is empty.
    MessageMissing,
    /// A message cannot be decoded.
    BadProtobuf(String),
    /// The body of a request made no progress for this long.
    BodyStalled(Duration),
    /// The metadata of a request has more than [`METADATA_BYTES`].
    MetadataTooLarge(usize),
    /// A login while authentication is disabled.
    AuthNotEnabled,
    /// The user does not exist, or the password is wrong.
    LoginFailed,
    /// A login with a password for a user that has none.
    PasswordForNoPasswordUser,
    /// A request to the gateway with a client certificate. Its common name authenticates a user only over
    /// gRPC.
    CertificateAtGateway,
    /// This member has no private key to sign tokens with.
    VerifyOnly,
    /// The password has more than [`crate::auth::passwords::PASSWORD_BYTES_MAX`].
    PasswordTooLong,
    /// Invalid JSON, or JSON that does not fit the request; the text says where.
    BadJson(String),
    /// A part of etcd's API that this release does not implement.
    NotServed(&'static str),
    /// The path names a known service, but an unknown method.
    UnknownMethodOf(String),
    UnknownService(String),
    /// An HTTP/2 request with a content type other than gRPC's.
    NotGrpc(String),
    /// Invalid `grpc-timeout` over gRPC.
    MalformedTimeout(String),
    /// Invalid `grpc-timeout` over the gateway.
    InvalidTimeout(String),
    UnknownHealthService,
    /// A page of another site has made a browser send the request.
    CrossOrigin,
    /// The leader has not handed over for the console; the text says why.
    NotTransferred(String),
    NotFound,
    MethodNotAllowed,
    /// An error of a request that a lock or election has made for the client, see [`Self::relayed`].
    Relayed(RequestError),
    /// The lease of a client that waited for a lock has expired.
    SessionExpired,
    /// The key of the election was deleted or replaced.
    NotElected,
    NoLeaderElected,
    LeaderMissing,
    ClientDisconnected,
    DeadlineExceeded,
}

impl ApiError {
    /// The error as locks and elections return it. In etcd they are clients inside the server, which keep the
    /// text of an error but not its code. A stopping member keeps its code, so that clients try another
    /// member.
    #[must_use]
    pub fn relayed(self) -> Self {
        match self {
            Self::Request(error) if !matches!(error, RequestError::Stopped | RequestError::StorageFailed) => {
                Self::Relayed(error)
            }
            other => other,
        }
    }
}

impl From<RequestError> for ApiError {
    fn from(error: RequestError) -> Self {
        Self::Request(error)
    }
}

impl From<AuthError> for ApiError {
    fn from(error: AuthError) -> Self {
        Self::Request(error.into())
    }
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        let reply = error.reply();
        Self::new(reply.code, reply.text)
    }
}

/// An error as clients receive it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ErrorReply {
    pub code: Code,
    pub text: Cow<'static, str>,
    /// `errorCode` of the v2 API.
    pub v2: u16,
}

impl ErrorReply {
    /// HTTP status at the JSON gateway.
    #[must_use]
    pub const fn http(&self) -> u16 {
        http_status(self.code)
    }
}

/// HTTP status for a gRPC code.
pub(crate) const fn http_status(code: Code) -> u16 {
    match code {
        Code::Ok => 200,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Cancelled => 499,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
    }
}

/// v2: the request is invalid.
const FORM: u16 = 210;
/// v2: the cluster cannot serve the request.
const RAFT: u16 = 300;
/// v2: the requested history is no longer available.
const CLEARED: u16 = 401;

impl ApiError {
    /// The table of errors. As in etcd's servers, `TooManyRequests` and `NotEnoughStarted` have the code
    /// `Unknown`, although etcd's API defines others.
    #[must_use]
    pub fn reply(&self) -> ErrorReply {
        use Code::{
            Cancelled, DataLoss, DeadlineExceeded, FailedPrecondition, Internal, InvalidArgument, NotFound,
            OutOfRange, PermissionDenied, ResourceExhausted, Unauthenticated, Unavailable, Unimplemented,
            Unknown,
        };
        let (code, v2, text) = match self {
            Self::Request(error) => match error {
                RequestError::EmptyKey => (InvalidArgument, FORM, "etcdserver: key is not provided"),
                RequestError::KeyNotFound => (InvalidArgument, FORM, "etcdserver: key not found"),
                RequestError::ValueProvided => (InvalidArgument, FORM, "etcdserver: value is provided"),
                RequestError::LeaseProvided => (InvalidArgument, FORM, "etcdserver: lease is provided"),
                RequestError::TooManyOps => {
                    (InvalidArgument, FORM, "etcdserver: too many operations in txn request")
                }
                RequestError::TooManyKeys => {
                    (InvalidArgument, FORM, "etcdserver: txn request visits too many keys")
                }
                RequestError::DuplicateKey => {
                    (InvalidArgument, FORM, "etcdserver: duplicate key given in txn request")
                }
                RequestError::InvalidSortOption => (InvalidArgument, FORM, "etcdserver: invalid sort option"),
                RequestError::Compacted => {
                    (OutOfRange, CLEARED, "etcdserver: mvcc: required revision has been compacted")
                }
                RequestError::FutureRevision => {
                    (OutOfRange, FORM, "etcdserver: mvcc: required revision is a future revision")
                }
                RequestError::LeaseNotFound => (NotFound, FORM, "etcdserver: requested lease not found"),
                RequestError::LeaseExists => (FailedPrecondition, FORM, "etcdserver: lease already exists"),
                RequestError::LeaseTtlTooLarge => (OutOfRange, FORM, "etcdserver: too large lease TTL"),
                RequestError::RequestTooLarge => (InvalidArgument, FORM, "etcdserver: request is too large"),
                RequestError::TooLarge(SizeLimit { what, bytes, advice }) => {
                    let text = format!("too large: {what} may have at most {bytes} bytes; {advice}");
                    return ErrorReply { code: InvalidArgument, v2: FORM, text: text.into() };
                }
                RequestError::MemberNotFound => (NotFound, RAFT, "etcdserver: member not found"),
                RequestError::MemberExists => {
                    (FailedPrecondition, RAFT, "etcdserver: member ID already exist")
                }
                RequestError::PeerUrlExists => {
                    (FailedPrecondition, RAFT, "etcdserver: Peer URLs already exists")
                }
                RequestError::NotLearner => {
                    (FailedPrecondition, RAFT, "etcdserver: can only promote a learner member")
                }
                RequestError::LearnerNotReady => (
                    FailedPrecondition,
                    RAFT,
                    "etcdserver: can only promote a learner member which is in sync with leader",
                ),
                RequestError::TooManyLearners => {
                    (FailedPrecondition, RAFT, "etcdserver: too many learner members in cluster")
                }
                RequestError::BadLeaderTransferee => {
                    (FailedPrecondition, RAFT, "etcdserver: bad leader transferee")
                }
                RequestError::NoSpace => {
                    (ResourceExhausted, RAFT, "etcdserver: mvcc: database space exceeded")
                }
                RequestError::Corrupt => (DataLoss, RAFT, "etcdserver: corrupt cluster"),
                RequestError::NoLeader => (Unavailable, RAFT, "etcdserver: no leader"),
                RequestError::NotLeader => (FailedPrecondition, RAFT, "etcdserver: not leader"),
                RequestError::LeaderChanged => (Unavailable, RAFT, "etcdserver: leader changed"),
                RequestError::TooManyRequests(_) => (Unknown, RAFT, "etcdserver: too many requests"),
                RequestError::NotEnoughStarted => {
                    (Unknown, RAFT, "etcdserver: re-configuration failed due to not enough started members")
                }
                RequestError::Unhealthy => (Unavailable, RAFT, "etcdserver: unhealthy cluster"),
                // A member with a failed disk stops, so clients should try another one.
                RequestError::Stopped | RequestError::StorageFailed => {
                    (Unavailable, RAFT, "etcdserver: server stopped")
                }
                RequestError::Diverged => (
                    Unavailable,
                    RAFT,
                    "etcdserver: this member's state differs from the others' and is being replaced",
                ),
                RequestError::TimedOut { .. } => (Unavailable, RAFT, "etcdserver: request timed out"),
                RequestError::OutcomeUnknown { .. } => (
                    Unavailable,
                    RAFT,
                    "etcdserver: request timed out, possibly due to previous leader failure",
                ),
                RequestError::Auth(error) => match error {
                    AuthError::RootUserMissing => {
                        (FailedPrecondition, FORM, "etcdserver: root user does not exist")
                    }
                    AuthError::RootRoleMissing => {
                        (FailedPrecondition, FORM, "etcdserver: root user does not have root role")
                    }
                    AuthError::UserNameEmpty => (InvalidArgument, FORM, "etcdserver: user name is empty"),
                    AuthError::UserExists => {
                        (FailedPrecondition, FORM, "etcdserver: user name already exists")
                    }
                    AuthError::UserNotFound => (FailedPrecondition, FORM, "etcdserver: user name not found"),
                    AuthError::RoleNameEmpty => (InvalidArgument, FORM, "etcdserver: role name is empty"),
                    AuthError::RoleExists => {
                        (FailedPrecondition, FORM, "etcdserver: role name already exists")
                    }
                    AuthError::RoleNotFound => (FailedPrecondition, FORM, "etcdserver: role name not found"),
                    AuthError::RoleNotGranted => {
                        (FailedPrecondition, FORM, "etcdserver: role is not granted to the user")
                    }
                    AuthError::PermissionNotGiven => {
                        (InvalidArgument, FORM, "etcdserver: permission not given")
                    }
                    AuthError::PermissionNotGranted => {
                        (FailedPrecondition, FORM, "etcdserver: permission is not granted to the role")
                    }
                    AuthError::PermissionDenied => (PermissionDenied, FORM, "etcdserver: permission denied"),
                    AuthError::InvalidToken => (Unauthenticated, FORM, "etcdserver: invalid auth token"),
                    AuthError::OldRevision => {
                        (InvalidArgument, FORM, "etcdserver: revision of auth store is old")
                    }
                    AuthError::InvalidManagement => {
                        (InvalidArgument, FORM, "etcdserver: invalid auth management")
                    }
                },
            },
            Self::NotSupportedForLearner => {
                (FailedPrecondition, RAFT, "etcdserver: rpc not supported for learner")
            }
            Self::InvalidClientApiVersion => {
                (InvalidArgument, FORM, "etcdserver: invalid client api version")
            }
            Self::UnknownCompare => {
                (InvalidArgument, FORM, "etcdserver: unknown result or target in compare")
            }
            Self::UnknownAlarm => (InvalidArgument, FORM, "etcdserver: unknown alarm type or action"),
            Self::UnknownMethod => (Unknown, FORM, "etcdserver: unknown method"),
            Self::WrongDowngradeVersion => {
                (InvalidArgument, FORM, "etcdserver: wrong downgrade target version format")
            }
            Self::InvalidDowngradeTarget => {
                (InvalidArgument, FORM, "etcdserver: invalid downgrade target version")
            }
            Self::BadMemberUrls => (InvalidArgument, FORM, "etcdserver: given member URLs are invalid"),
            Self::UnixPeerUrl => (InvalidArgument, FORM, NO_UNIX_PEERS),
            Self::StreamSorted => (Unimplemented, FORM, "RangeStream does not support custom sort orders"),
            Self::StreamFiltered => (Unimplemented, FORM, "RangeStream does not support revision filters"),
            Self::WatchCanceled => (Cancelled, RAFT, "etcdserver: watch canceled"),
            Self::AuthNotEnabled => (FailedPrecondition, FORM, "etcdserver: authentication is not enabled"),
            Self::LoginFailed => {
                (InvalidArgument, FORM, "etcdserver: authentication failed, invalid user ID or password")
            }
            Self::PasswordForNoPasswordUser => {
                (Unknown, FORM, "auth: authentication failed, password was given for no password user")
            }
            Self::CertificateAtGateway => (
                InvalidArgument,
                FORM,
                "CommonName of client sending a request against gateway will be \
                 ignored and not used as expected",
            ),
            Self::VerifyOnly => (Unknown, FORM, "auth: token signing attempted with verify-only key"),
            Self::PasswordTooLong => (Unknown, FORM, "bcrypt: password length exceeds 72 bytes"),
            Self::UnknownHealthService => (NotFound, FORM, "unknown service"),
            Self::CrossOrigin => {
                (PermissionDenied, FORM, "requests from this origin are not allowed: add it to --cors")
            }
            Self::NotFound => (NotFound, FORM, "Not Found"),
            Self::MethodNotAllowed => (Unimplemented, FORM, "Method Not Allowed"),
            Self::SessionExpired => (Unknown, RAFT, "mutex: session is expired"),
            Self::NotElected => (Unknown, RAFT, "election: not leader"),
            Self::NoLeaderElected => (Unknown, RAFT, "election: no leader"),
            Self::LeaderMissing => (Unknown, FORM, "\"leader\" field must be provided"),
            Self::ClientDisconnected => (Cancelled, RAFT, "context canceled"),
            Self::DeadlineExceeded => (DeadlineExceeded, RAFT, "context deadline exceeded"),
            Self::UnexpectedCompression => {
                (Internal, FORM, "grpc: compressed flag set with identity or empty encoding")
            }
            Self::MessageCut => (Unknown, FORM, "unexpected EOF"),
            Self::MessageMissing => (Unknown, FORM, "EOF"),
            Self::NotTransferred(reason) => {
                let text = format!("the leader has not handed over: {reason}");
                return ErrorReply { code: FailedPrecondition, v2: FORM, text: text.into() };
            }
            Self::UnknownEncoding(name) => {
                let text = format!("grpc: Decompressor is not installed for grpc-encoding {name:?}");
                return ErrorReply { code: Unimplemented, v2: FORM, text: text.into() };
            }
            Self::UnknownMessageFlag(flag) => {
                let text = format!("grpc: received unexpected payload format {flag}");
                return ErrorReply { code: Internal, v2: FORM, text: text.into() };
            }
            Self::BadProtobuf(error) => {
                let text = format!("grpc: error unmarshalling request: {error}");
                return ErrorReply { code: Internal, v2: FORM, text: text.into() };
            }
            Self::Relayed(error) => {
                return ErrorReply { code: Unknown, ..Self::Request(error.clone()).reply() };
            }
            Self::ResponseTooLarge { bytes, limit } => {
                let text = format!("grpc: trying to send message larger than max ({bytes} vs. {limit})");
                return ErrorReply { code: ResourceExhausted, v2: FORM, text: text.into() };
            }
            Self::ReceivedTooLarge { bytes, limit } => {
                let text = format!("grpc: received message larger than max ({bytes} vs. {limit})");
                return ErrorReply { code: ResourceExhausted, v2: FORM, text: text.into() };
            }
            Self::DecompressedTooLarge { limit } => {
                let text = format!("grpc: received message after decompression larger than max {limit}");
                return ErrorReply { code: ResourceExhausted, v2: FORM, text: text.into() };
            }
            Self::DecompressionFailed(error) => {
                let text = format!("grpc: failed to decompress the received message: {error}");
                return ErrorReply { code: Internal, v2: FORM, text: text.into() };
            }
            Self::BodyStalled(timeout) => {
                let text = format!("no data of the request body was received for {timeout:?}");
                return ErrorReply { code: DeadlineExceeded, v2: FORM, text: text.into() };
            }
            Self::MetadataTooLarge(bytes) => {
                let text = format!("the request metadata is too large ({bytes} vs. {METADATA_BYTES} bytes)");
                return ErrorReply { code: ResourceExhausted, v2: FORM, text: text.into() };
            }
            Self::UnknownMethodOf(path) => {
                let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or((path, ""));
                return ErrorReply {
                    code: Unimplemented,
                    v2: FORM,
                    text: format!("unknown method {method} for service {service}").into(),
                };
            }
            Self::UnknownService(name) => {
                return ErrorReply {
                    code: Unimplemented,
                    v2: FORM,
                    text: format!("unknown service {name}").into(),
                };
            }
            Self::NotGrpc(content) => {
                let text = format!(
                    "invalid gRPC request content-type {content:?}: JSON and plain HTTP are \
                     served over HTTP/1.1"
                );
                return ErrorReply { code: InvalidArgument, v2: FORM, text: text.into() };
            }
            Self::MalformedTimeout(why) => {
                return ErrorReply {
                    code: Internal,
                    v2: FORM,
                    text: format!("malformed grpc-timeout: {why}").into(),
                };
            }
            Self::InvalidTimeout(value) => {
                return ErrorReply {
                    code: InvalidArgument,
                    v2: FORM,
                    text: format!("invalid grpc-timeout: {value}").into(),
                };
            }
            Self::BadJson(text) => {
                return ErrorReply { code: InvalidArgument, v2: FORM, text: text.clone().into() };
            }
            Self::NotServed(name) => {
                return ErrorReply {
                    code: Unimplemented,
                    v2: FORM,
                    text: format!("{name} is not supported by this release").into(),
                };
            }
        };
        ErrorReply { code, text: text.into(), v2 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::command::limit::Limit;
    use std::{collections::BTreeSet, fmt::Write as _};

    /// Returns the error after this one in a chain of all errors, so that a new variant does not compile
    /// until it is tested.
    fn next(error: &RequestError) -> Option<RequestError> {
        Some(match error {
            RequestError::EmptyKey => RequestError::KeyNotFound,
            RequestError::KeyNotFound => RequestError::ValueProvided,
            RequestError::ValueProvided => RequestError::LeaseProvided,
            RequestError::LeaseProvided => RequestError::TooManyOps,
            RequestError::TooManyOps => RequestError::TooManyKeys,
            RequestError::TooManyKeys => RequestError::DuplicateKey,
            RequestError::DuplicateKey => RequestError::InvalidSortOption,
            RequestError::InvalidSortOption => RequestError::Compacted,
            RequestError::Compacted => RequestError::FutureRevision,
            RequestError::FutureRevision => RequestError::LeaseNotFound,
            RequestError::LeaseNotFound => RequestError::LeaseExists,
            RequestError::LeaseExists => RequestError::LeaseTtlTooLarge,
            RequestError::LeaseTtlTooLarge => RequestError::RequestTooLarge,
            RequestError::RequestTooLarge => RequestError::TooLarge(&SizeLimit::NAME),
            RequestError::TooLarge(_) => RequestError::MemberNotFound,
            RequestError::MemberNotFound => RequestError::MemberExists,
            RequestError::MemberExists => RequestError::PeerUrlExists,
            RequestError::PeerUrlExists => RequestError::NotLearner,
            RequestError::NotLearner => RequestError::LearnerNotReady,
            RequestError::LearnerNotReady => RequestError::TooManyLearners,
            RequestError::TooManyLearners => RequestError::BadLeaderTransferee,
            RequestError::BadLeaderTransferee => RequestError::NoSpace,
            RequestError::NoSpace => RequestError::Corrupt,
            RequestError::Corrupt => RequestError::NoLeader,
            RequestError::NoLeader => RequestError::NotLeader,
            RequestError::NotLeader => RequestError::LeaderChanged,
            RequestError::LeaderChanged => RequestError::TooManyRequests(Limit::Snapshots),
            RequestError::TooManyRequests(_) => RequestError::NotEnoughStarted,
            RequestError::NotEnoughStarted => RequestError::Unhealthy,
            RequestError::Unhealthy => RequestError::Stopped,
            RequestError::Stopped => RequestError::timed_out(),
            RequestError::TimedOut { .. } => RequestError::outcome_unknown(),
            RequestError::OutcomeUnknown { .. } => RequestError::StorageFailed,
            RequestError::StorageFailed => RequestError::Diverged,
            RequestError::Diverged => RequestError::Auth(AuthError::RootUserMissing),
            RequestError::Auth(error) => RequestError::Auth(match error {
                AuthError::RootUserMissing => AuthError::RootRoleMissing,
                AuthError::RootRoleMissing => AuthError::UserNameEmpty,
                AuthError::UserNameEmpty => AuthError::UserExists,
                AuthError::UserExists => AuthError::UserNotFound,
                AuthError::UserNotFound => AuthError::RoleNameEmpty,
                AuthError::RoleNameEmpty => AuthError::RoleExists,
                AuthError::RoleExists => AuthError::RoleNotFound,
                AuthError::RoleNotFound => AuthError::RoleNotGranted,
                AuthError::RoleNotGranted => AuthError::PermissionNotGiven,
                AuthError::PermissionNotGiven => AuthError::PermissionNotGranted,
                AuthError::PermissionNotGranted => AuthError::PermissionDenied,
                AuthError::PermissionDenied => AuthError::InvalidToken,
                AuthError::InvalidToken => AuthError::OldRevision,
                AuthError::OldRevision => AuthError::InvalidManagement,
                AuthError::InvalidManagement => return None,
            }),
        })
    }

    fn all() -> impl Iterator<Item = RequestError> {
        std::iter::successors(Some(RequestError::EmptyKey), next)
    }

    #[test]
    fn every_request_error_has_its_code_and_text() {
        let mut table = String::new();
        for error in all() {
            let reply = ApiError::from(error).reply();
            writeln!(table, "{:?} {} {} {}", reply.code, reply.http(), reply.v2, reply.text)
                .expect("written");
        }
        insta::assert_snapshot!(table);
    }

    #[test]
    fn every_api_error_has_its_code_and_text() {
        let mut table = String::new();
        for error in [
            ApiError::NotSupportedForLearner,
            ApiError::InvalidClientApiVersion,
            ApiError::UnknownCompare,
            ApiError::UnknownAlarm,
            ApiError::UnknownMethod,
            ApiError::WrongDowngradeVersion,
            ApiError::InvalidDowngradeTarget,
            ApiError::BadMemberUrls,
            ApiError::UnixPeerUrl,
            ApiError::StreamSorted,
            ApiError::StreamFiltered,
            ApiError::WatchCanceled,
            ApiError::AuthNotEnabled,
            ApiError::LoginFailed,
            ApiError::PasswordForNoPasswordUser,
            ApiError::CertificateAtGateway,
            ApiError::VerifyOnly,
            ApiError::PasswordTooLong,
            ApiError::SessionExpired,
            ApiError::NotElected,
            ApiError::NoLeaderElected,
            ApiError::LeaderMissing,
            ApiError::ClientDisconnected,
            ApiError::DeadlineExceeded,
        ] {
            let reply = error.reply();
            writeln!(table, "{:?} {}", reply.code, reply.text).expect("written");
        }
        insta::assert_snapshot!(table, @r#"
        FailedPrecondition etcdserver: rpc not supported for learner
        InvalidArgument etcdserver: invalid client api version
        InvalidArgument etcdserver: unknown result or target in compare
        InvalidArgument etcdserver: unknown alarm type or action
        Unknown etcdserver: unknown method
        InvalidArgument etcdserver: wrong downgrade target version format
        InvalidArgument etcdserver: invalid downgrade target version
        InvalidArgument etcdserver: given member URLs are invalid
        InvalidArgument Quorate does not support unix:// and unixs:// between members: use an http:// or https:// peer URL
        Unimplemented RangeStream does not support custom sort orders
        Unimplemented RangeStream does not support revision filters
        Cancelled etcdserver: watch canceled
        FailedPrecondition etcdserver: authentication is not enabled
        InvalidArgument etcdserver: authentication failed, invalid user ID or password
        Unknown auth: authentication failed, password was given for no password user
        InvalidArgument CommonName of client sending a request against gateway will be ignored and not used as expected
        Unknown auth: token signing attempted with verify-only key
        Unknown bcrypt: password length exceeds 72 bytes
        Unknown mutex: session is expired
        Unknown election: not leader
        Unknown election: no leader
        Unknown "leader" field must be provided
        Cancelled context canceled
        DeadlineExceeded context deadline exceeded
        "#);
    }

    #[test]
    fn request_errors_have_different_texts() {
        let texts: BTreeSet<_> = all().map(|error| ApiError::from(error).reply().text).collect();
        assert_eq!(texts.len(), all().count() - 1, "stopped and a failed store say the same, no others");
    }

    #[test]
    fn grpc_statuses_contain_code_and_text() {
        let status = Status::from(ApiError::ReceivedTooLarge { bytes: 5, limit: 4 });
        assert_eq!(
            (status.code(), status.message()),
            (Code::ResourceExhausted, "grpc: received message larger than max (5 vs. 4)")
        );
        let status = Status::from(ApiError::ResponseTooLarge { bytes: 5, limit: 4 });
        assert_eq!(
            (status.code(), status.message()),
            (Code::ResourceExhausted, "grpc: trying to send message larger than max (5 vs. 4)")
        );
    }
}
