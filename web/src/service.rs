//! The RPCs as methods that gRPC and the JSON gateway share. A method takes a generated request and returns
//! an encoded response.
//!
//! The methods are in `grpc/`, one file for each gRPC service. This file has the steps that they share:
//! authenticating the caller, reading, proposing a command, and reserving memory.

use crate::{
    api_error::ApiError,
    audit::AuditEntry,
    backend::{Backend, Consistency, Context, Source, Status},
    events::WRONG_TOKEN,
    limits::{
        bulk::Turn,
        client::Client,
        connection::Connection,
        permit::{Progress, ResponsePermit},
    },
    metrics::{request_kind::RequestKind, slow_request::KeyPrefix, timing::RequestTiming},
    proto::etcdserverpb::ResponseHeader,
    server_context::ServerContext,
    spans::RequestSpan,
};
use bytes::Bytes;
use quorate_core::{
    auth::Caller,
    command::{Command, Reply, RequestError, growth_bytes},
    limit::Limit,
    mvcc::View,
    timeline::Timeline,
    types::Revision,
};
use std::{
    net::SocketAddr,
    str,
    sync::Arc,
    time::{Duration, Instant},
};

/// A backend with the shared state of the client API.
#[derive(Clone, Debug)]
pub(crate) struct Service<B> {
    pub backend: B,
    pub server: ServerContext,
}

/// Everything about a request except its message.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub context: Context,
    /// The connection of the request, if the host has set it.
    pub connection: Option<Connection>,
    /// The token in the request's metadata.
    pub token: Option<Bytes>,
    /// The value of [`crate::ETCD_RELEASE`] in the request's metadata.
    pub etcd_release: Option<Bytes>,
    pub audit_entry: AuditEntry,
    /// The span of the operation, which ends with the call.
    pub span: RequestSpan,
}

/// Responses up to this size need no permit, so clients that read a large response slowly never block small
/// ones.
pub(crate) const SMALL_RESPONSE_BYTES: u64 = 64 << 10;
/// Larger responses are read from the store on a blocking thread, while the worker serves other requests.
const INLINE_RESPONSE_BYTES: u64 = 1 << 20;
/// A read that searches more keys than this runs on a blocking thread. Such reads run one at a time, because
/// they are limited only by processor time, not by a memory budget.
pub(crate) const INLINE_SEARCHED_KEYS: u64 = 4_096;
/// Peak memory of a response over gRPC as a multiple of its key-values: the key-values and the message.
const COPIES: u64 = 2;
/// Peak memory over the gateway: the key-values, the message, and its JSON, which contains bytes in base64.
const JSON_COPIES: u64 = 4;
/// A linearizable read that takes longer counts as slow. etcd asks the leader again after this time.
const SLOW_READ: Duration = Duration::from_millis(500);
/// Maximum time that a response waits for memory, or a large write for its turn: etcd's default timeout of a
/// request.
pub(crate) const BUDGET_WAIT: Duration = Duration::from_secs(7);

/// The cost of a read, which decides whether it runs on the worker or on a blocking thread.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadCost {
    /// Size of the response.
    pub bytes: u64,
    /// Keys that the read looks at without necessarily returning them.
    pub searched_keys: u64,
}

impl From<u64> for ReadCost {
    fn from(bytes: u64) -> Self {
        Self { bytes, searched_keys: 0 }
    }
}

impl Call {
    /// `metadata` returns a value by its lower-case name. `timeout` is the one that the client has set.
    pub(crate) fn new<'a>(
        metadata: impl Fn(&'static str) -> Option<&'a [u8]>,
        timeout: Option<Duration>,
        source: Source,
        connection: Option<Connection>,
    ) -> Result<Self, ApiError> {
        if metadata("client-api-version").is_some_and(|version| str::from_utf8(version).is_err()) {
            return Err(ApiError::InvalidClientApiVersion);
        }
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Err(ApiError::DeadlineExceeded);
        }
        let require_leader = metadata("hasleader") == Some(b"true");
        let credentials = metadata("token").or_else(|| metadata("authorization"));
        let token =
            credentials.map(|token| Bytes::copy_from_slice(token.strip_prefix(b"Bearer ").unwrap_or(token)));
        let context =
            Context { deadline, require_leader, source, request_bytes: 0, caller: Caller::Anonymous };
        let (audit_entry, span) = (AuditEntry::default(), RequestSpan::default());
        let etcd_release = metadata(crate::ETCD_RELEASE).map(Bytes::copy_from_slice);
        Ok(Self { context, connection, token, etcd_release, audit_entry, span })
    }

    /// `None` for a Unix socket.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.connection.as_ref().and_then(Connection::address)
    }

    /// `DeadlineExceeded` if the caller's own deadline has passed, otherwise `error`.
    fn timeout_error(&self, error: RequestError) -> ApiError {
        if self.context.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            ApiError::DeadlineExceeded
        } else {
            error.into()
        }
    }

    /// How long the call may wait for a budget.
    fn wait_limit(&self) -> Duration {
        let left = |deadline: Instant| deadline.saturating_duration_since(Instant::now()).min(BUDGET_WAIT);
        self.context.deadline.map_or(BUDGET_WAIT, left)
    }

    /// Waits until the client closes its connection. HTTP/1.1 has no other sign that a client no longer
    /// waits.
    pub(crate) fn disconnected(&self) -> impl Future<Output = ()> + Send + use<> {
        let connection = self.connection.clone();
        async move {
            match connection {
                Some(connection) => connection.disconnected().await,
                None => std::future::pending().await,
            }
        }
    }
}

impl<B: Backend> Service<B> {
    pub(crate) const fn new(backend: B, server: ServerContext) -> Self {
        Self { backend, server }
    }

    /// Adds the caller to a call, and to its entry in the audit log.
    pub(crate) fn authenticated(&self, mut call: Call) -> Call {
        call.context.caller = self.caller(&call);
        if let (Caller::User(user), Some(connection)) = (call.context.caller, &call.connection) {
            connection.serve(user);
        }
        call.audit_entry.set_user(|| self.user_name(call.context.caller));
        call
    }

    fn user_name(&self, caller: Caller) -> Option<String> {
        let Caller::User(id) = caller else { return None };
        let view = self.backend.current();
        view.auth().name_of(id).map(str::to_owned)
    }

    /// Authenticates a caller by its token or, without one, by its certificate, against the users that this
    /// member knows.
    pub(crate) fn caller(&self, call: &Call) -> Caller {
        let certificate_user = call.connection.as_ref().and_then(Connection::user);
        if call.token.is_none() && certificate_user.is_none() {
            return Caller::Anonymous;
        }
        let view = self.backend.current();
        let auth = view.auth();
        match (&call.token, certificate_user) {
            // Credentials are ignored while authentication is disabled.
            _ if !auth.is_enabled() => Caller::Anonymous,
            (Some(token), _) => {
                let caller = self.server.tokens().caller(auth, token, |member| self.backend.time_of(member));
                if caller == Caller::InvalidToken {
                    self.server.events().failed_login(call.address(), None, WRONG_TOKEN);
                }
                caller
            }
            (None, Some(name)) if call.context.source == Source::Grpc => auth.caller(name, auth.revision()),
            (None, _) => Caller::Anonymous,
        }
    }

    /// Rejects callers other than root if authentication is enabled.
    pub(crate) fn require_root(&self, call: &Call) -> Result<(), ApiError> {
        Ok(self.backend.current().auth().check_root(call.context.caller)?)
    }

    /// Rejects unauthenticated callers if authentication is enabled.
    pub(crate) fn require_user(&self, call: &Call) -> Result<(), ApiError> {
        Ok(self.backend.current().auth().check_user(call.context.caller)?)
    }

    /// Rejects the request if this member is a learner that cannot serve it, or if the request requires a
    /// leader and there is none. etcd checks in this order.
    pub(crate) fn admit(&self, call: &Call, learner_serves: bool) -> Result<Status, ApiError> {
        let status = self.backend.status();
        if status.raft.is_learner && !learner_serves {
            return Err(ApiError::NotSupportedForLearner);
        }
        if call.context.require_leader && status.raft.leader.is_none() {
            return Err(RequestError::NoLeader.into());
        }
        Ok(status)
    }

    #[expect(clippy::unnecessary_wraps, reason = "the field it goes into is optional on the wire")]
    pub(crate) fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        Some(header(&self.backend.status(), revision))
    }

    /// Waits for memory for a response with `bytes` of key-values.
    pub(crate) async fn permit(&self, bytes: u64, call: &Call) -> Result<ResponsePermit, ApiError> {
        let (copies, progress) = match call.context.source {
            Source::Gateway => (JSON_COPIES, Progress::OfConnection),
            Source::Grpc | Source::Internal => (COPIES, Progress::OfResponse),
        };
        let bytes = bytes.saturating_mul(copies);
        if bytes <= SMALL_RESPONSE_BYTES {
            return Ok(ResponsePermit::default());
        }
        let taking = ResponsePermit::take(self.server.limits(), call.connection.as_ref(), bytes, progress);
        tokio::time::timeout(call.wait_limit(), taking)
            .await
            .map_err(|_| call.timeout_error(RequestError::TooManyRequests(Limit::ResponseBytes)))
    }

    /// Replicates a command and waits for its reply. `bytes`: size of the request, or 0 if it does not count.
    pub(crate) async fn propose(
        &self,
        command: Command,
        bytes: usize,
        call: &Call,
    ) -> Result<Reply, RequestError> {
        let client = call.connection.as_ref().map(Connection::client);
        let pending = bytes.max(usize::try_from(growth_bytes(&command)).unwrap_or(usize::MAX));
        // Counts against the limit of the client until the reply arrives.
        let share = |client: Arc<Client>| {
            client.propose(pending).ok_or(RequestError::TooManyRequests(Limit::ClientShare))
        };
        let _share = client.map(share).transpose()?;
        let mut timing = self.time(RequestKind::of(&command), KeyPrefix::of_command(&command), call);
        let _turn = match self.server.limits().bulk.must_wait(bytes) {
            true => Some(Box::pin(self.large_write_turn(bytes, call)).await?),
            false => None,
        };
        let (context, mut timeline) = (Context { request_bytes: bytes, ..call.context }, Timeline::default());
        let result = self.backend.propose(command, context, &mut timeline).await;
        timing.timeline = Some(timeline);
        if let Ok(reply) = &result {
            timing.revision = reply.revision();
            call.audit_entry.set_reply(reply);
        }
        timing.end(result)
    }

    /// A write that does not get its turn in time is never proposed.
    #[expect(clippy::disallowed_methods, reason = "the member never receives a write that times out here")]
    async fn large_write_turn(&self, bytes: usize, call: &Call) -> Result<Turn<'_>, RequestError> {
        let limit = call.wait_limit();
        let turn = self.server.limits().bulk.write_turn(bytes, limit);
        let error = if limit < BUDGET_WAIT {
            RequestError::timed_out()
        } else {
            RequestError::TooManyRequests(Limit::LargeWrites)
        };
        tokio::time::timeout(limit, turn).await.map_err(|_| error)
    }

    /// Starts to measure a request.
    pub(crate) fn time(&self, kind: RequestKind, key: KeyPrefix, call: &Call) -> RequestTiming<'_> {
        RequestTiming::new(&self.server.metrics().durations, kind, key, call.address(), call.span.clone())
    }

    /// Returns a state to read from.
    pub(crate) async fn view(
        &self,
        consistency: Consistency,
        call: &Call,
    ) -> Result<Arc<View<B::Reader>>, ApiError> {
        self.timed_view(consistency, call, None).await
    }

    /// As [`Self::view`]. `timing` receives the timeline and the revision.
    pub(crate) async fn timed_view(
        &self,
        consistency: Consistency,
        call: &Call,
        timing: Option<&mut RequestTiming<'_>>,
    ) -> Result<Arc<View<B::Reader>>, ApiError> {
        let (begun, mut timeline) = (Instant::now(), Timeline::default());
        let view = self.backend.view(consistency, call.context, &mut timeline).await;
        if let Some(timing) = timing {
            timing.timeline = (consistency == Consistency::Linearizable).then_some(timeline);
            timing.revision = view.as_ref().ok().map(|view| view.revision());
        }
        if consistency == Consistency::Linearizable {
            let counters = &self.server.metrics().counters;
            match &view {
                Ok(_) => drop(counters.reads_slow.inc_by((begun.elapsed() > SLOW_READ).into())),
                Err(RequestError::TimedOut { .. } | RequestError::NoLeader | RequestError::LeaderChanged) => {
                    counters.reads_failed.inc();
                }
                Err(_) => {}
            }
        }
        if let Ok(view) = &view {
            call.audit_entry.set_revision(view.revision());
        }
        view.map_err(|error| match error {
            RequestError::TimedOut { .. } => call.timeout_error(error),
            error => error.into(),
        })
    }

    /// Reads from a view: directly, or on a blocking thread if that takes long.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        view: Arc<View<B::Reader>>,
        cost: impl Into<ReadCost>,
        read: impl FnOnce(&View<B::Reader>) -> Result<T, RequestError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let ReadCost { bytes, searched_keys } = cost.into();
        let is_search = searched_keys > INLINE_SEARCHED_KEYS;
        if bytes <= INLINE_RESPONSE_BYTES && !is_search {
            return Ok(read(&view)?);
        }
        let _turn = if is_search { Some(self.server.limits().long_read().await) } else { None };
        match tokio::task::spawn_blocking(move || read(&view)).await {
            Ok(result) => Ok(result?),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Err(RequestError::Stopped.into()),
        }
    }
}

/// The header of a response from this member (etcd API, `ResponseHeader`).
pub(crate) fn header(status: &Status, revision: Revision) -> ResponseHeader {
    ResponseHeader {
        cluster_id: status.cluster.0,
        member_id: status.raft.member.0,
        revision: revision.0,
        raft_term: status.raft.term.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_value_true_requires_a_leader() {
        let call = |value: &'static [u8]| {
            Call::new(|name| (name == "hasleader").then_some(value), None, Source::Grpc, None).expect("valid")
        };
        assert!(call(b"true").context.require_leader);
        assert!(!call(b"1").context.require_leader);
    }

    #[test]
    fn client_versions_must_be_utf8() {
        let result = Call::new(
            |name| (name == "client-api-version").then_some(b"\xff".as_slice()),
            None,
            Source::Grpc,
            None,
        );
        assert_eq!(result.expect_err("refused"), ApiError::InvalidClientApiVersion);
    }
}
