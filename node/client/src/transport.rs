//! Connections, logins and failover. Only programs that open their own connections or send other RPCs need this.

mod backoff;
mod channel;
mod feed;
mod members;

pub use backoff::Backoff;
pub use channel::Channel;
pub use feed::{Feed, WatchStream};
pub use members::{Login, Members, Settings};

use std::{error::Error, time::Duration};
use tonic::{Code, Status};

/// The default time after which a silent member counts as lost.
pub const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Interval of HTTP/2 pings. etcd disconnects clients that ping more often than every 5 s.
pub const KEEPALIVE: Duration = Duration::from_secs(6);
/// The errors for a token that is missing, unknown or expired.
pub const TOKEN_ERRORS: [&str; 3] = [
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
    "etcdserver: user name is empty",
];
/// The error of a login at a cluster that needs none.
pub const AUTH_NOT_ENABLED: &str = "etcdserver: authentication is not enabled";
/// A learner returns this error before it executes anything.
pub const IS_LEARNER: &str = "etcdserver: rpc not supported for learner";
/// A member returns this error before it executes anything.
pub const NO_LEADER: &str = "etcdserver: no leader";

/// Whether another attempt may succeed, at this member or another.
pub fn is_temporary(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
        || matches!(status.code(), Code::Unknown | Code::Internal)
            && !status.message().starts_with("etcdserver: ")
}

/// Whether a request with this temporary error can never take effect.
pub(crate) fn is_unsent(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |&error| error.source());
    [NO_LEADER, IS_LEARNER].contains(&status.message())
        || causes.any(|error| error.is::<tonic::ConnectError>())
}

/// The innermost cause of an error. The text of the outer errors is too general.
pub fn root_cause(error: &dyn Error) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}

/// The message of a member, or the root cause of an error of the transport.
pub fn cause(status: &Status) -> String {
    status.source().map_or_else(|| status.message().to_owned(), root_cause)
}

/// Describes the last error of a call that no member has answered.
pub fn last_error(address: &str, status: &Status) -> String {
    // With TLS 1.3, a member checks the client's certificate after the client has finished its handshake. The
    // client then notices either the alert or only the end of the connection.
    const REJECTIONS: [&str; 4] =
        ["received fatal alert", "connection closed", "Connection reset", "Broken pipe"];
    let cause = cause(status);
    let may_be_rejected =
        address.starts_with("https:") && REJECTIONS.iter().any(|text| cause.starts_with(text));
    let advice = if may_be_rejected {
        "; the member may require a client certificate or reject this one, and then logs the reason"
    } else {
        ""
    };
    format!("last error from {address}: {cause}{advice}")
}

/// Fails with a temporary error if a member does not answer within `limit`.
pub async fn within<T>(
    limit: Duration,
    answer: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    tokio::time::timeout(limit, answer)
        .await
        .unwrap_or_else(|_| Err(Status::unavailable("no answer in time")))
}

/// With this header, a member without a leader returns [`NO_LEADER`] instead of letting the client wait.
pub fn requiring_leader<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("hasleader", tonic::metadata::MetadataValue::from_static("true"));
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lost_tls_connection_points_to_the_certificate() {
        let has_advice =
            |address, error| last_error(address, &Status::unavailable(error)).contains("certificate");
        assert!(has_advice("https://a:1", "connection closed"));
        assert!(has_advice("https://a:1", "received fatal alert: UnknownCA"));
        assert!(!has_advice("https://a:1", "Connection refused (os error 111)"));
        assert!(!has_advice("http://a:1", "connection closed"));
    }
}
