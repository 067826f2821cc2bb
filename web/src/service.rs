//! The RPCs as methods that gRPC and the JSON gateway share. A method takes a generated request and returns
//! an encoded response.
//!
//! The methods are in `grpc/`, one file for each gRPC service. This file has the steps that they share:
//! authenticating the caller, reading, proposing a command, and reserving memory.

use crate::{
    api_error::ApiError,
    backend::{Backend, Consistency, Context, Source, Standing},
    limits::{
        UNCOUNTED_BYTES,
        connection::Connection,
        permit::{ResponsePermit, WithPermit},
        pool::{Pool, Reservation},
    },
    observe::{
        audit::Audit,
        call_record::{CallRecord, Step},
        events::WRONG_TOKEN,
        load::keys::{Keys, Outcome},
        metrics::{request_kind::RequestKind, slow_request::KeyPrefix},
    },
    proto::etcdserverpb::{ResponseHeader, TxnRequest},
    runtime::{now, sleep, timeout_at},
    server_context::ServerContext,
};
use actix_web::{
    HttpRequest,
    http::{Method, header::AUTHORIZATION},
};
use bytes::Bytes;
use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use quorate_core::knob;
use quorate_core::{
    command::{Command, Proposable, Reply, RequestError, growth_bytes, validate},
    kv::auth::{Auth, AuthRevision, Caller},
    machine::View,
    types::{Revision, timeline::Timeline},
};
use std::{
    fmt::Display,
    net::SocketAddr,
    str,
    sync::Arc,
    time::{Duration, Instant},
};

/// The key in the metadata of a request for a snapshot that names the release of etcd that will restore it,
/// such as `3.6`.
pub const ETCD_RELEASE: &str = "quorate-etcd-release";

/// A backend with the shared state of the client API.
#[derive(Clone, Debug)]
pub(crate) struct Service<B> {
    pub backend: B,
    pub server: ServerContext,
}

/// Everything about a request except its message. It has no `Debug`, because it holds tokens and passwords.
#[derive(Clone)]
pub(crate) struct Call {
    pub context: Context,
    /// The connection of the request, if the host has set it.
    pub connection: Option<Connection>,
    /// The token in the request's metadata or, for v2, the header `Authorization`.
    pub token: Option<Bytes>,
    /// The value of [`ETCD_RELEASE`] in the request's metadata.
    pub etcd_release: Option<Bytes>,
    pub record: CallRecord,
    pub begun: Instant,
    /// The memory of a request with very many parts. Its response needs about as much.
    pub decoded: Option<Arc<Reservation>>,
}

/// A worker does the work of reading this many bytes itself. Longer work takes turns on other threads.
pub(crate) const INLINE_BYTES: u64 = 256 << 10;
/// A txn with more fields is long work, too.
pub(crate) const INLINE_FIELDS: usize = 4_096;
/// The memory that such a request needs for each field, once it is decoded.
const FIELD_BYTES: usize = 300;
/// Without it, a client that repeats such a txn at once would keep a worker busy receiving it.
const REJECTION_PAUSE: Duration = Duration::from_millis(10);
/// The work of one turn.
pub(crate) const SLICE_BYTES: u64 = 512 << 10;
/// A read with more slices is bulk work.
pub(crate) const USUAL_SLICES_MAX: u64 = 16;
/// A larger write is bulk work.
pub(crate) const LARGE_WRITE_BYTES: usize = 128 << 10;
/// Writes that are proposed at once. The leader accepts a few more.
pub(crate) const PROPOSALS_MAX: usize = 4_096;

/// The number of a read's first slice that is bulk work. `reply_bytes` is 0 if the size of the reply is unknown.
pub(crate) const fn first_bulk_slice(reply_bytes: u64) -> u64 {
    if reply_bytes > USUAL_SLICES_MAX * SLICE_BYTES { 0 } else { USUAL_SLICES_MAX }
}

/// Peak memory of a response that is built as a whole, as a multiple of its data.
const COPIES: u64 = 4;
/// A response that needs more memory counts as a result that cannot be sliced.
pub(crate) const WHOLE_RESPONSE_BYTES: usize = 2 << 20;
/// A linearizable read that takes longer counts as slow. etcd asks the leader again after this time.
const SLOW_READ: Duration = Duration::from_millis(500);
/// The time of a write without a deadline: etcd's default timeout.
const WRITE_TIME: Duration = Duration::from_secs(7);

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
        let begun = now();
        let deadline = timeout.and_then(|timeout| begun.checked_add(timeout));
        if deadline.is_some_and(|deadline| deadline <= now()) {
            return Err(ApiError::DeadlineExceeded);
        }
        let require_leader = metadata("hasleader") == Some(b"true");
        let token = metadata("token").or_else(|| metadata("authorization")).map(token);
        let context =
            Context { deadline, require_leader, source, request_bytes: 0, caller: Caller::Anonymous };
        let record = CallRecord::default();
        let etcd_release = metadata(ETCD_RELEASE).map(Bytes::copy_from_slice);
        Ok(Self { context, connection, token, etcd_release, record, begun, decoded: None })
    }

    /// A call without metadata and without a deadline.
    pub(crate) fn anonymous(source: Source, connection: Option<&Connection>) -> Self {
        Self::new(|_| None, None, source, connection.cloned()).expect("only metadata and timeouts can fail")
    }

    /// An HTTP call that is no RPC. `method`: its name in the audit log.
    pub(crate) fn of_http(server: &ServerContext, request: &HttpRequest, method: impl Display) -> Self {
        let record = CallRecord::begin(server.audit(), request.conn_data());
        record.set_method(method, ![Method::GET, Method::HEAD].contains(request.method()));
        let token =
            request.headers().get(AUTHORIZATION).map(|given| Bytes::copy_from_slice(given.as_bytes()));
        Self { record, token, ..Self::anonymous(Source::Gateway, request.conn_data()) }
    }

    /// `None` for a Unix socket.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.connection.as_ref().and_then(Connection::address)
    }

    /// `DeadlineExceeded` if the caller's own deadline has passed, otherwise `error`.
    fn timeout_error(&self, error: RequestError) -> ApiError {
        if self.context.deadline.is_some_and(|deadline| deadline <= now()) {
            ApiError::DeadlineExceeded
        } else {
            error.into()
        }
    }

    /// Ends `work` at the deadline of the call.
    pub(crate) fn within_deadline<T, F: Future<Output = Result<T, ApiError>>>(
        deadline: Option<Instant>,
        work: F,
    ) -> impl Future<Output = F::Output> {
        match deadline {
            Some(deadline) => timeout_at(deadline.into(), work)
                .map(|done| done.unwrap_or(Err(ApiError::DeadlineExceeded)))
                .left_future(),
            None => work.right_future(),
        }
    }

    /// Ends `work` if it has to wait after the client has left.
    async fn unless_left<T>(&self, work: impl Future<Output = T>) -> Result<T, ApiError> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = self.disconnected() => Err(ApiError::ClientDisconnected),
        }
    }

    /// Runs long work in turns, until the client leaves. See [`crate::limits::Limits::in_turns`].
    pub(crate) async fn in_turns<T: Send + 'static>(
        &self,
        server: &ServerContext,
        first_bulk: u64,
        work: BoxFuture<'static, T>,
    ) -> Result<T, ApiError> {
        self.unless_left(Arc::clone(server.limits()).in_turns(self.connection.clone(), first_bulk, work))
            .await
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

    /// Adds the caller to a call, and to its record.
    pub(crate) fn authenticated(&self, mut call: Call) -> Call {
        call.context.caller = self.caller(&call);
        match (call.context.caller, &call.connection) {
            (Caller::User(user), Some(connection)) => connection.serve(user),
            // gRPC has identified the connection already.
            (_, Some(connection)) if call.context.source == Source::Gateway && !connection.has_user() => {
                connection.set_stranger(self.backend.current().auth().is_enabled());
            }
            _ => {}
        }
        call.record.set_user(|| self.user_name(call.context.caller));
        call
    }

    /// Decides whose share a gRPC connection without a user takes, before its call is admitted.
    pub(crate) fn identify(&self, connection: &Connection, token: impl FnOnce() -> Option<Bytes>) {
        let view = self.backend.current();
        let auth = view.auth();
        match auth.is_enabled().then(|| self.caller_with(auth, token().as_ref(), connection.user())) {
            Some(Caller::User(user)) => connection.serve(user),
            caller => connection.set_stranger(caller.is_some()),
        }
    }

    fn caller_with(&self, auth: &Auth, token: Option<&Bytes>, certificate_user: Option<&str>) -> Caller {
        match (token, certificate_user) {
            // Credentials are ignored while authentication is disabled.
            _ if !auth.is_enabled() => Caller::Anonymous,
            (Some(token), _) => {
                self.server.tokens().caller(auth, token, |member| self.backend.time_of(member))
            }
            (None, Some(name)) => auth.caller(name, auth.revision()),
            (None, None) => Caller::Anonymous,
        }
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
        let certificate_user = certificate_user.filter(|_| call.context.source == Source::Grpc);
        let caller = self.caller_with(self.backend.current().auth(), call.token.as_ref(), certificate_user);
        if caller == Caller::InvalidToken && call.token.is_some() {
            self.server.events().failed_login(call.address(), None, WRONG_TOKEN);
        }
        caller
    }

    /// For a stream that must end when its user gets a new password: see [`Auth::check_login`].
    pub(crate) fn login(&self, call: &Call) -> Option<AuthRevision> {
        call.token.is_some().then(|| self.backend.current().auth().revision())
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
    pub(crate) fn admit(&self, call: &Call, learner_serves: bool) -> Result<(), ApiError> {
        let standing = self.backend.standing();
        if standing.is_learner && !learner_serves {
            return Err(ApiError::NotSupportedForLearner);
        }
        if call.context.require_leader && standing.leader.is_none() {
            return Err(RequestError::NoLeader.into());
        }
        Ok(())
    }

    /// [`Self::admit`] for a request that only voters serve, and then [`Self::require_root`].
    pub(crate) fn admit_root(&self, call: &Call) -> Result<(), ApiError> {
        self.admit(call, false)?;
        self.require_root(call)
    }

    #[expect(clippy::unnecessary_wraps, reason = "the field it goes into is optional on the wire")]
    pub(crate) fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        Some(header(self.backend.standing(), revision))
    }

    /// Reserves memory for the `fields` of a txn of `bytes`, and then decodes and serves it. Above [`INLINE_FIELDS`],
    /// decoding is real work, so it takes turns and the caller is checked first.
    pub(crate) async fn serve_counted<T: Send + 'static>(
        &self,
        mut call: Call,
        (bytes, fields): (usize, usize),
        serve: impl FnOnce(Call) -> BoxFuture<'static, Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let is_long = fields > knob!(INLINE_FIELDS, 20);
        let is_dense = fields > self.server.options().fields_max();
        let checked = if is_dense { Err(RequestError::TooManyOps.into()) } else { self.require_user(&call) };
        if is_long && let Err(error) = checked {
            call.record.reject_unparsed(TxnRequest::METHOD, &error);
            sleep(REJECTION_PAUSE).await;
            return Err(error);
        }
        let decoded = self.server.limits().claim(Pool::Txns, call.connection.as_ref());
        call.decoded =
            Some(Arc::new(call.unless_left(decoded.wait_for(bytes + fields * FIELD_BYTES)).await?));
        let serving = serve(call.clone());
        if is_long { call.in_turns(&self.server, 0, serving).await? } else { serving.await }
    }

    /// Waits for memory for a response with `bytes` of data, which is built as a whole.
    pub(crate) async fn permit(&self, bytes: u64, call: &Call) -> Result<ResponsePermit, ApiError> {
        let limits = self.server.limits();
        let connection = call.connection.as_ref();
        let reserved = match usize::try_from(bytes.saturating_mul(COPIES)).unwrap_or(usize::MAX) {
            _ if bytes <= knob!(UNCOUNTED_BYTES, 100) as u64 => return Ok(ResponsePermit::default()),
            bytes if bytes <= knob!(WHOLE_RESPONSE_BYTES, 1000) => {
                call.unless_left(limits.reserve_response(connection, bytes, bytes as u64)).await?
            }
            bytes => call.unless_left(limits.claim(Pool::Results, connection).wait_for(bytes)).await?,
        };
        Ok(limits.permit(reserved))
    }

    /// Replicates a valid change and waits for its reply. `bytes`: size of the request, or 0 if it does not
    /// count.
    pub(crate) fn propose<P: Proposable + Into<Command>>(
        &self,
        change: P,
        bytes: usize,
        call: &Call,
    ) -> impl Future<Output = Result<P::Reply, RequestError>> {
        self.replicate(change.into(), bytes, call).map_ok(P::unpack)
    }

    pub(crate) async fn validate_and_propose<P: Proposable + Into<Command>>(
        &self,
        change: P,
        bytes: usize,
        call: &Call,
    ) -> Result<P::Reply, RequestError> {
        let command = change.into();
        validate(&command, self.server.options().max_txn_ops)?;
        self.replicate(command, bytes, call).await.map(P::unpack)
    }

    pub(crate) async fn replicate(
        &self,
        command: Command,
        bytes: usize,
        call: &Call,
    ) -> Result<Reply, RequestError> {
        let limits = self.server.limits();
        let step = self.step(RequestKind::of(&command), KeyPrefix::of_command(&command), call);
        let mut step = step.with_keys(Keys::of_command(&command));
        // The backend rejects a forbidden write at once, so that needs no work and no place.
        let is_allowed = || self.backend.current().check_may(call.context.caller, &command).is_ok();
        let is_over_quota = self.backend.current().check_quotas(&command).is_err() && is_allowed();
        if is_over_quota && let Err(error) = Box::pin(self.confirm_quota(&command, call)).await {
            return step.end(Err(error), Outcome::of_reply);
        }
        let sizes =
            (command.reads_values() && is_allowed()).then(|| self.backend.current().check_sizes(&command));
        let [kept_bytes, compared_bytes] = sizes.and_then(Result::ok).unwrap_or_default();
        let written = bytes.max(usize::try_from(growth_bytes(&command) + kept_bytes).unwrap_or(usize::MAX));
        let mut pending = limits.claim(Pool::Proposals, call.connection.as_ref());
        let counted = written.max(limits.options.proposal_bytes / PROPOSALS_MAX);
        // Small writes wait as long for the values that all members read as for those that they write.
        let large_bytes =
            Some(written.max(compared_bytes as usize)).filter(|bytes| *bytes > knob!(LARGE_WRITE_BYTES, 500));
        let must_wait = (large_bytes.is_some() || !pending.try_resize(counted)) && is_allowed();
        let _place = match must_wait {
            true => match Box::pin(self.wait_to_propose(large_bytes, pending, counted, call)).await {
                Ok(place) => place,
                // The client has abandoned the write.
                Err(error) if call.connection.as_ref().is_some_and(Connection::is_disconnected) => {
                    return Err(error);
                }
                Err(error) => return step.end(Err(error), Outcome::of_reply),
            },
            false => (None, pending),
        };
        let context = Context { request_bytes: bytes, ..call.context };
        let mut timeline = Timeline::default();
        let result = self.backend.propose(command, context, &mut timeline).await;
        step.timeline = Some(timeline);
        step.revision = result.as_ref().ok().and_then(Reply::revision);
        step.end(result, Outcome::of_reply)
    }

    /// This member may lack a delete or a higher quota that another one has acknowledged, so it asks the leader first.
    async fn confirm_quota(&self, command: &Command, call: &Call) -> Result<(), RequestError> {
        let view =
            self.backend.view(Consistency::Linearizable, call.context, &mut Timeline::default()).await?;
        view.check_may(call.context.caller, command)?;
        view.check_quotas(command)
    }

    /// Without a leader, the line hardly moves. Then a write times out as in etcd, and is never proposed.
    #[expect(clippy::disallowed_methods, reason = "the member never receives a write that times out here")]
    async fn wait_to_propose(
        &self,
        large_bytes: Option<usize>,
        pending: Reservation,
        bytes: usize,
        call: &Call,
    ) -> Result<(Option<Reservation>, Reservation), RequestError> {
        let large = self.server.limits().claim(Pool::LargeWrites, call.connection.as_ref());
        let mut place = std::pin::pin!(async {
            let large = large.wait_for(large_bytes.unwrap_or(0)).await;
            (Some(large), pending.wait_for(bytes).await)
        });
        let mut check_at = call.begun + WRITE_TIME;
        loop {
            match call.unless_left(timeout_at(check_at.into(), &mut place)).await {
                Ok(Ok(place)) => return Ok(place),
                Ok(Err(_)) if self.backend.standing().leader.is_some() => check_at = now() + WRITE_TIME,
                _ => return Err(RequestError::timed_out()),
            }
        }
    }

    /// Begins a read or write that is timed.
    pub(crate) fn step<'a>(&'a self, kind: RequestKind, key: KeyPrefix, call: &'a Call) -> Step<'a> {
        Step::begin(&self.server, call, Some((kind, key)))
    }

    /// Adds the beginning or an event of a watch to the load. Neither is timed.
    pub(crate) fn count(&self, keys: Keys, outcome: Outcome<'_>, call: &Call) {
        Step::begin(&self.server, call, None).with_keys(keys).count(outcome);
    }

    /// Returns a state to read from.
    pub(crate) async fn view(
        &self,
        consistency: Consistency,
        call: &Call,
    ) -> Result<Arc<View<B::Reader>>, ApiError> {
        self.recorded_view(consistency, &mut Step::begin(&self.server, call, None)).await
    }

    /// As [`Self::view`]. `step` receives the timeline and the revision.
    pub(crate) async fn recorded_view(
        &self,
        consistency: Consistency,
        step: &mut Step<'_>,
    ) -> Result<Arc<View<B::Reader>>, ApiError> {
        let call = step.call;
        let mut timeline = Timeline::default();
        let view = self.backend.view(consistency, call.context, &mut timeline).await;
        step.revision = view.as_ref().ok().map(|view| view.revision());
        if consistency == Consistency::Linearizable {
            step.timeline = Some(timeline);
            let counters = &self.server.metrics().counters;
            match &view {
                Ok(_) if now().duration_since(step.begun) > SLOW_READ => {
                    counters.reads_slow.inc();
                }
                Err(RequestError::TimedOut { .. } | RequestError::NoLeader | RequestError::LeaderChanged) => {
                    counters.reads_failed.inc();
                }
                _ => {}
            }
        }
        view.map_err(|error| match error {
            RequestError::TimedOut { .. } => call.timeout_error(error),
            error => error.into(),
        })
    }

    /// As [`Self::recorded_view`], for a read of keys. A cluster that has gone back in time lacks acknowledged writes,
    /// so none of its answers is linearizable. Its operator still needs the members, the alarms and a snapshot.
    pub(crate) async fn view_of_keys(
        &self,
        consistency: Consistency,
        step: &mut Step<'_>,
    ) -> Result<Arc<View<B::Reader>>, ApiError> {
        let view = self.recorded_view(consistency, step).await?;
        if consistency == Consistency::Linearizable && view.is_superseded() {
            return Err(RequestError::Corrupt.into());
        }
        Ok(view)
    }

    /// Runs a read that has no slices, and does the work of reading `bytes`: directly, or in one turn.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        view: Arc<View<B::Reader>>,
        bytes: u64,
        call: &Call,
        read: impl FnOnce(&View<B::Reader>) -> Result<T, RequestError> + Send + 'static,
    ) -> Result<T, ApiError> {
        if bytes <= knob!(INLINE_BYTES, 300) {
            return Ok(read(&view)?);
        }
        Ok(call.in_turns(&self.server, u64::MAX, Box::pin(async move { read(&view) })).await??)
    }

    /// As [`Self::read`], for a response with `bytes` of data. The work owns the memory, because it may outlive
    /// the call.
    pub(crate) async fn read_whole<T: Send + 'static>(
        &self,
        view: Arc<View<B::Reader>>,
        bytes: u64,
        call: &Call,
        read: impl FnOnce(&View<B::Reader>) -> Result<T, RequestError> + Send + 'static,
    ) -> Result<WithPermit<T>, ApiError> {
        let permit = self.permit(bytes, call).await?;
        let work_bytes = bytes.saturating_mul(COPIES);
        self.read(view, work_bytes, call, move |view| Ok(WithPermit { response: read(view)?, permit })).await
    }
}

/// The token in the credentials of a request, which may name their scheme (RFC 6750).
pub(crate) fn token(credentials: &[u8]) -> Bytes {
    Bytes::copy_from_slice(credentials.strip_prefix(b"Bearer ").unwrap_or(credentials))
}

/// The header of a response from this member (etcd API, `ResponseHeader`).
pub(crate) fn header(standing: Standing, revision: Revision) -> ResponseHeader {
    ResponseHeader {
        cluster_id: standing.cluster.0,
        member_id: standing.member.0,
        revision: revision.0,
        raft_term: standing.term.0,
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
        assert_eq!(result.err(), Some(ApiError::InvalidClientApiVersion));
    }
}
