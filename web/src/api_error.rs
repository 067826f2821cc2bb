//! Errors that clients receive: one table with the gRPC code and the text of each. Clients
//! compare the texts with etcd's, so they must be equal to the letter.

use crate::{options::METADATA_BYTES, url::NO_UNIX_PEERS};
use actix_web::http::StatusCode;
use quorate_core::{
    command::{RequestError, SizeLimit},
    kv::{auth::AuthError, quota::PERIOD_MAX_S},
};
use std::{borrow::Cow, time::Duration};
use tonic::{
    Code::{
        self, Aborted, AlreadyExists, Cancelled, DataLoss, DeadlineExceeded, FailedPrecondition, Internal,
        InvalidArgument, NotFound, OutOfRange, PermissionDenied, ResourceExhausted, Unauthenticated,
        Unavailable, Unimplemented, Unknown,
    },
    Status,
};

/// An error of core, or one of the client API itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ApiError {
    /// An error of core.
    Request(RequestError),
    /// This member is a learner, and learners do not serve this request.
    NotSupportedForLearner,
    /// The metadata `client-api-version` is not UTF-8.
    InvalidClientApiVersion,
    /// The result or target of a compare is not one of etcd's API.
    UnknownCompare,
    /// The type or action of an alarm request is not one of etcd's API.
    UnknownAlarm,
    /// The action of a downgrade request is unknown.
    UnknownMethod,
    /// The target of a downgrade is not a version number.
    WrongDowngradeVersion,
    /// The target of a downgrade is not the minor release before the cluster's.
    InvalidDowngradeTarget,
    /// The peer URLs of a member are invalid.
    BadMemberUrls,
    /// A peer URL of a member names a Unix socket. etcd accepts such URLs.
    UnixPeerUrl,
    /// A quota has written bytes without a valid period, or a period without them.
    BadQuotaPeriod,
    /// A `RangeStream` asks for another order than that of the keys.
    StreamSorted,
    /// A `RangeStream` filters by revision.
    StreamFiltered,
    /// The client has cancelled the request stream of its watches.
    WatchCanceled,
    /// A response is too large to send.
    ResponseTooLarge {
        /// The size of the response.
        bytes: u64,
        /// The most bytes that gRPC clients read.
        limit: u64,
    },
    /// A received message is too large.
    ReceivedTooLarge {
        /// The size of the message.
        bytes: u64,
        /// The most bytes that this member accepts.
        limit: usize,
    },
    /// A compressed message is too large when decompressed.
    DecompressedTooLarge {
        /// The most bytes that this member accepts.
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
    /// The path names this gRPC service, which does not exist.
    UnknownService(String),
    /// An HTTP/2 request with a content type other than gRPC's.
    NotGrpc(String),
    /// Invalid `grpc-timeout` over gRPC.
    MalformedTimeout(String),
    /// Invalid `grpc-timeout` over the gateway.
    InvalidTimeout(String),
    /// A health check names a service. Only the empty name is known.
    UnknownHealthService,
    /// A page of another site has made a browser send the request.
    CrossOrigin,
    /// The leader has not handed over for the console; the text says why.
    NotTransferred(String),
    /// An upgrade cannot be finalized yet; the text says why.
    NotFinalized(String),
    /// A member would miss, or has missed, that authentication is enabled; the text says which.
    MemberStaysOpen(String),
    /// No member may be removed while the cluster has the alarm for newer data.
    MayHaveNewerData,
    /// The gateway has no endpoint at this path.
    NotFound,
    /// The endpoint exists, but not for this HTTP method.
    MethodNotAllowed,
    /// An error of a request that a lock or election has made for the client, see [`Self::relayed`].
    Relayed(RequestError),
    /// The lease of a client that waited for a lock has expired.
    SessionExpired,
    /// The key of the election was deleted or replaced.
    NotElected,
    /// The election has no candidate.
    NoLeaderElected,
    /// A request to proclaim or resign lacks the leader's key.
    LeaderMissing,
    /// The client has left before the response.
    ClientDisconnected,
    /// The client's own timeout has passed.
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
    /// The gRPC code, which also determines the HTTP status at the gateway.
    pub code: Code,
    /// Equal to etcd's text wherever etcd has the error.
    pub text: Cow<'static, str>,
}

fn reply(code: Code, text: impl Into<Cow<'static, str>>) -> ErrorReply {
    ErrorReply { code, text: text.into() }
}

/// HTTP status at the JSON gateway for a gRPC code.
pub(crate) fn http_status(code: Code) -> StatusCode {
    let status = match code {
        Code::Ok => 200,
        InvalidArgument | FailedPrecondition | OutOfRange => 400,
        Unauthenticated => 401,
        PermissionDenied => 403,
        NotFound => 404,
        AlreadyExists | Aborted => 409,
        ResourceExhausted => 429,
        Cancelled => 499,
        Unknown | Internal | DataLoss => 500,
        Unimplemented => 501,
        Unavailable => 503,
        DeadlineExceeded => 504,
    };
    StatusCode::from_u16(status).expect("each status has three digits")
}

impl ApiError {
    /// The table of errors. As in etcd's servers, `TooManyRequests` and `NotEnoughStarted` have the code
    /// `Unknown`, although etcd's API defines others.
    #[must_use]
    pub fn reply(&self) -> ErrorReply {
        match self {
            Self::Request(error) => of_request(error),
            Self::NotSupportedForLearner => {
                reply(FailedPrecondition, "etcdserver: rpc not supported for learner")
            }
            Self::InvalidClientApiVersion => reply(InvalidArgument, "etcdserver: invalid client api version"),
            Self::UnknownCompare => reply(InvalidArgument, "etcdserver: unknown result or target in compare"),
            Self::UnknownAlarm => reply(InvalidArgument, "etcdserver: unknown alarm type or action"),
            Self::UnknownMethod => reply(Unknown, "etcdserver: unknown method"),
            Self::WrongDowngradeVersion => {
                reply(InvalidArgument, "etcdserver: wrong downgrade target version format")
            }
            Self::InvalidDowngradeTarget => {
                reply(InvalidArgument, "etcdserver: invalid downgrade target version")
            }
            Self::BadMemberUrls => reply(InvalidArgument, "etcdserver: given member URLs are invalid"),
            Self::UnixPeerUrl => reply(InvalidArgument, NO_UNIX_PEERS),
            Self::BadQuotaPeriod => reply(
                InvalidArgument,
                format!(
                    "a limit for written bytes needs a period of 1 to {PERIOD_MAX_S} s, and a period needs a limit"
                ),
            ),
            Self::StreamSorted => reply(Unimplemented, "RangeStream does not support custom sort orders"),
            Self::StreamFiltered => reply(Unimplemented, "RangeStream does not support revision filters"),
            Self::WatchCanceled => reply(Cancelled, "etcdserver: watch canceled"),
            Self::AuthNotEnabled => reply(FailedPrecondition, "etcdserver: authentication is not enabled"),
            Self::LoginFailed => {
                reply(InvalidArgument, "etcdserver: authentication failed, invalid user ID or password")
            }
            Self::PasswordForNoPasswordUser => {
                reply(Unknown, "auth: authentication failed, password was given for no password user")
            }
            Self::CertificateAtGateway => reply(
                InvalidArgument,
                "CommonName of client sending a request against gateway will be \
                 ignored and not used as expected",
            ),
            Self::VerifyOnly => reply(Unknown, "auth: token signing attempted with verify-only key"),
            Self::PasswordTooLong => reply(Unknown, "bcrypt: password length exceeds 72 bytes"),
            Self::UnknownHealthService => reply(NotFound, "unknown service"),
            Self::CrossOrigin => {
                reply(PermissionDenied, "requests from this origin are not allowed: add it to --cors")
            }
            Self::NotFound => reply(NotFound, "Not Found"),
            Self::MethodNotAllowed => reply(Unimplemented, "Method Not Allowed"),
            Self::SessionExpired => reply(Unknown, "mutex: session is expired"),
            Self::NotElected => reply(Unknown, "election: not leader"),
            Self::NoLeaderElected => reply(Unknown, "election: no leader"),
            Self::LeaderMissing => reply(Unknown, "\"leader\" field must be provided"),
            Self::ClientDisconnected => reply(Cancelled, "context canceled"),
            Self::DeadlineExceeded => reply(DeadlineExceeded, "context deadline exceeded"),
            Self::UnexpectedCompression => {
                reply(Internal, "grpc: compressed flag set with identity or empty encoding")
            }
            Self::MessageCut => reply(Unknown, "unexpected EOF"),
            Self::MessageMissing => reply(Unknown, "EOF"),
            Self::NotFinalized(reason) => {
                reply(FailedPrecondition, format!("cannot finalize the upgrade: {reason}"))
            }
            Self::MayHaveNewerData => reply(
                FailedPrecondition,
                "cannot remove a member: this cluster has gone back in time, and that member may have the only copy \
                 of the newer data; run `quorate status`",
            ),
            Self::MemberStaysOpen(reason) => {
                reply(FailedPrecondition, format!("cannot enable authentication on all members: {reason}"))
            }
            Self::NotTransferred(reason) => {
                reply(FailedPrecondition, format!("the leader has not handed over: {reason}"))
            }
            Self::UnknownEncoding(name) => reply(
                Unimplemented,
                format!("grpc: Decompressor is not installed for grpc-encoding {name:?}"),
            ),
            Self::UnknownMessageFlag(flag) => {
                reply(Internal, format!("grpc: received unexpected payload format {flag}"))
            }
            Self::BadProtobuf(error) => {
                reply(Internal, format!("grpc: error unmarshalling request: {error}"))
            }
            Self::Relayed(error) => reply(Unknown, of_request(error).text),
            Self::ResponseTooLarge { bytes, limit } => reply(
                ResourceExhausted,
                format!("grpc: trying to send message larger than max ({bytes} vs. {limit})"),
            ),
            Self::ReceivedTooLarge { bytes, limit } => reply(
                ResourceExhausted,
                format!("grpc: received message larger than max ({bytes} vs. {limit})"),
            ),
            Self::DecompressedTooLarge { limit } => reply(
                ResourceExhausted,
                format!("grpc: received message after decompression larger than max {limit}"),
            ),
            Self::DecompressionFailed(error) => {
                reply(Internal, format!("grpc: failed to decompress the received message: {error}"))
            }
            Self::BodyStalled(timeout) => {
                reply(DeadlineExceeded, format!("no data of the request body was received for {timeout:?}"))
            }
            Self::MetadataTooLarge(bytes) => reply(
                ResourceExhausted,
                format!("the request metadata is too large ({bytes} vs. {METADATA_BYTES} bytes)"),
            ),
            Self::UnknownMethodOf(path) => {
                let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or((path, ""));
                reply(Unimplemented, format!("unknown method {method} for service {service}"))
            }
            Self::UnknownService(name) => reply(Unimplemented, format!("unknown service {name}")),
            Self::NotGrpc(content) => reply(
                InvalidArgument,
                format!(
                    "invalid gRPC request content-type {content:?}: JSON and plain HTTP are \
                     served over HTTP/1.1"
                ),
            ),
            Self::MalformedTimeout(why) => reply(Internal, format!("malformed grpc-timeout: {why}")),
            Self::InvalidTimeout(value) => reply(InvalidArgument, format!("invalid grpc-timeout: {value}")),
            Self::BadJson(text) => reply(InvalidArgument, text.clone()),
            Self::NotServed(name) => reply(Unimplemented, format!("{name} is not supported by this release")),
        }
    }
}

fn of_request(error: &RequestError) -> ErrorReply {
    match error {
        RequestError::EmptyKey => reply(InvalidArgument, "etcdserver: key is not provided"),
        RequestError::KeyNotFound => reply(InvalidArgument, "etcdserver: key not found"),
        RequestError::ValueProvided => reply(InvalidArgument, "etcdserver: value is provided"),
        RequestError::LeaseProvided => reply(InvalidArgument, "etcdserver: lease is provided"),
        RequestError::TooManyOps => reply(InvalidArgument, "etcdserver: too many operations in txn request"),
        RequestError::TooManyKeys => reply(InvalidArgument, "etcdserver: txn request visits too many keys"),
        RequestError::DuplicateKey => {
            reply(InvalidArgument, "etcdserver: duplicate key given in txn request")
        }
        RequestError::InvalidSortOption => reply(InvalidArgument, "etcdserver: invalid sort option"),
        RequestError::Compacted => {
            reply(OutOfRange, "etcdserver: mvcc: required revision has been compacted")
        }
        RequestError::FutureRevision => {
            reply(OutOfRange, "etcdserver: mvcc: required revision is a future revision")
        }
        RequestError::LeaseNotFound => reply(NotFound, "etcdserver: requested lease not found"),
        RequestError::LeaseExists => reply(FailedPrecondition, "etcdserver: lease already exists"),
        RequestError::LeaseTtlTooLarge => reply(OutOfRange, "etcdserver: too large lease TTL"),
        RequestError::RequestTooLarge => reply(InvalidArgument, "etcdserver: request is too large"),
        RequestError::TooLarge(SizeLimit { what, bytes, advice }) => {
            reply(InvalidArgument, format!("too large: {what} may have at most {bytes} bytes; {advice}"))
        }
        RequestError::MemberNotFound => reply(NotFound, "etcdserver: member not found"),
        RequestError::MemberExists => reply(FailedPrecondition, "etcdserver: member ID already exist"),
        RequestError::PeerUrlExists => reply(FailedPrecondition, "etcdserver: Peer URLs already exists"),
        RequestError::NotLearner => {
            reply(FailedPrecondition, "etcdserver: can only promote a learner member")
        }
        RequestError::LearnerNotReady => reply(
            FailedPrecondition,
            "etcdserver: can only promote a learner member which is in sync with leader",
        ),
        RequestError::TooManyLearners => {
            reply(FailedPrecondition, "etcdserver: too many learner members in cluster")
        }
        RequestError::BadLeaderTransferee => reply(FailedPrecondition, "etcdserver: bad leader transferee"),
        RequestError::UpgradeNotFinalized => reply(
            FailedPrecondition,
            "the request needs a feature of the new release: upgrade all members, then run `quorate upgrade finalize`",
        ),
        RequestError::NoSpace => reply(ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        RequestError::QuotaExceeded(exceeded) => {
            reply(ResourceExhausted, format!("{}: {exceeded}", of_request(&RequestError::NoSpace).text))
        }
        RequestError::Corrupt => reply(DataLoss, "etcdserver: corrupt cluster"),
        RequestError::NoLeader => reply(Unavailable, "etcdserver: no leader"),
        RequestError::NotLeader => reply(FailedPrecondition, "etcdserver: not leader"),
        RequestError::LeaderChanged => reply(Unavailable, "etcdserver: leader changed"),
        RequestError::TooManyRequests(_) => reply(Unknown, "etcdserver: too many requests"),
        RequestError::NotEnoughStarted => {
            reply(Unknown, "etcdserver: re-configuration failed due to not enough started members")
        }
        RequestError::Unhealthy => reply(Unavailable, "etcdserver: unhealthy cluster"),
        // A member with a failed disk stops, so clients should try another one.
        RequestError::Stopped | RequestError::StorageFailed => {
            reply(Unavailable, "etcdserver: server stopped")
        }
        RequestError::ReadTooSlowly => reply(
            Unavailable,
            "etcdserver: the response was read too slowly, and its revision has been compacted; ask again",
        ),
        RequestError::Diverged => reply(
            Unavailable,
            "etcdserver: this member's state differs from the others' and is being replaced",
        ),
        RequestError::TimedOut { .. } | RequestError::OutcomeUnknown { leader_failed: false, .. } => {
            reply(Unavailable, "etcdserver: request timed out")
        }
        RequestError::OutcomeUnknown { leader_failed: true, .. } => {
            reply(Unavailable, "etcdserver: request timed out, possibly due to previous leader failure")
        }
        RequestError::Auth(error) => of_auth(*error),
    }
}

fn of_auth(error: AuthError) -> ErrorReply {
    match error {
        AuthError::RootUserMissing => reply(FailedPrecondition, "etcdserver: root user does not exist"),
        AuthError::RootRoleMissing => {
            reply(FailedPrecondition, "etcdserver: root user does not have root role")
        }
        AuthError::UserNameEmpty => reply(InvalidArgument, "etcdserver: user name is empty"),
        AuthError::UserExists => reply(FailedPrecondition, "etcdserver: user name already exists"),
        AuthError::UserNotFound => reply(FailedPrecondition, "etcdserver: user name not found"),
        AuthError::RoleNameEmpty => reply(InvalidArgument, "etcdserver: role name is empty"),
        AuthError::RoleExists => reply(FailedPrecondition, "etcdserver: role name already exists"),
        AuthError::RoleNotFound => reply(FailedPrecondition, "etcdserver: role name not found"),
        AuthError::RoleNotGranted => reply(FailedPrecondition, "etcdserver: role is not granted to the user"),
        AuthError::PermissionNotGiven => reply(InvalidArgument, "etcdserver: permission not given"),
        AuthError::PermissionNotGranted => {
            reply(FailedPrecondition, "etcdserver: permission is not granted to the role")
        }
        AuthError::PermissionDenied => reply(PermissionDenied, "etcdserver: permission denied"),
        AuthError::InvalidToken => reply(Unauthenticated, "etcdserver: invalid auth token"),
        AuthError::OldRevision => reply(InvalidArgument, "etcdserver: revision of auth store is old"),
        AuthError::InvalidManagement => reply(InvalidArgument, "etcdserver: invalid auth management"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::command::limit::Limit;
    use quorate_core::kv::quota::{Exceeded, ExceededLimit};
    use std::{collections::BTreeSet, fmt::Write as _, sync::Arc};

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
            RequestError::BadLeaderTransferee => RequestError::UpgradeNotFinalized,
            RequestError::UpgradeNotFinalized => RequestError::NoSpace,
            RequestError::NoSpace => {
                Arc::new(Exceeded { prefix: "team/".into(), limit: ExceededLimit::Keys(100) }).into()
            }
            RequestError::QuotaExceeded(_) => RequestError::Corrupt,
            RequestError::Corrupt => RequestError::NoLeader,
            RequestError::NoLeader => RequestError::NotLeader,
            RequestError::NotLeader => RequestError::LeaderChanged,
            RequestError::LeaderChanged => RequestError::TooManyRequests(Limit::Snapshots),
            RequestError::TooManyRequests(_) => RequestError::NotEnoughStarted,
            RequestError::NotEnoughStarted => RequestError::Unhealthy,
            RequestError::Unhealthy => RequestError::Stopped,
            RequestError::Stopped => RequestError::timed_out(),
            RequestError::TimedOut { .. } => RequestError::outcome_unknown(true),
            RequestError::OutcomeUnknown { .. } => RequestError::StorageFailed,
            RequestError::StorageFailed => RequestError::ReadTooSlowly,
            RequestError::ReadTooSlowly => RequestError::Diverged,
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
            writeln!(table, "{:?} {} {}", reply.code, http_status(reply.code).as_u16(), reply.text)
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
