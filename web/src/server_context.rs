//! State of the client API that all workers of a process share.

use crate::{
    api_error::ApiError,
    auth::{
        passwords::Passwords,
        tokens::{JsonTokens, Tokens},
    },
    limits::{
        Limits,
        connection::{Connection, Origin},
    },
    observe::{
        audit::AuditLog,
        events::{Events, LogControl, ServerEvent},
        load::Load,
        metrics::{Metrics, durations::ApplyTimer},
        observations::{
            Observations,
            reports::{AskMember, Reports},
        },
        spans::SpanSource,
    },
    options::Options,
};
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use prometheus_client::registry::Registry;
use quorate_core::types::entry::MembershipChange;
use quorate_core::{
    command::{RequestError, limit::Limit},
    types::LeaseId,
};
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::SystemTime,
};
use tokio::sync::watch;

/// The shared state. Its parts are independent, so a helper function takes only the part that it needs.
/// Cloning is cheap.
#[derive(Clone, Debug)]
pub struct ServerContext(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    options: Arc<Options>,
    limits: Arc<Limits>,
    load: Load,
    metrics: Metrics,
    events: Events,
    audit: Option<AuditLog>,
    observations: Observations,
    reports: Reports,
    passwords: Passwords,
    tokens: Tokens,
    spans: OnceLock<SpanSource>,
    leases_generated: AtomicU64,
    log_control: OnceLock<LogControl>,
    /// Whether the process is stopping.
    stopping: watch::Sender<bool>,
    started: SystemTime,
}

impl ServerContext {
    /// `registry` may contain metrics of the host under their full names. `/metrics` returns them with those
    /// of the client API.
    #[must_use]
    pub fn new(options: Options, registry: Registry) -> Self {
        Self::with_logs(options, registry, None, Observations::default())
    }

    /// As [`Self::new`], with an audit log, and with the host's observations for the console.
    #[must_use]
    pub fn with_logs(
        options: Options,
        mut registry: Registry,
        audit: Option<AuditLog>,
        observations: Observations,
    ) -> Self {
        let options = Arc::new(options);
        let limits = Arc::new(Limits::new(Arc::clone(&options)));
        limits.rejections.register(&mut registry);
        Self(Arc::new(Parts {
            passwords: Passwords::new(Arc::clone(&limits)),
            limits,
            load: Load::default(),
            metrics: Metrics::register(registry, &options),
            events: Events::default(),
            audit,
            observations,
            reports: Reports::default(),
            tokens: Tokens::new(options.auth_token_ttl),
            spans: OnceLock::new(),
            leases_generated: AtomicU64::new(0),
            log_control: OnceLock::new(),
            stopping: watch::Sender::new(false),
            started: SystemTime::now(),
            options,
        }))
    }

    /// For the host: a new client connection.
    #[must_use]
    pub fn connect(&self, origin: Origin) -> Connection {
        Connection::new(&self.0.limits, &self.0.metrics.counters.traffic, origin)
    }

    /// For the host: counts a connection that is rejected or closed because of a limit.
    pub fn rejected(&self, limit: Limit) {
        self.0.limits.rejections.add(limit, None);
    }

    /// For the host: measures the commands that its state machine applies.
    #[must_use]
    pub fn apply_timer(&self) -> ApplyTimer {
        ApplyTimer::new(Arc::clone(&self.0.metrics.durations))
    }

    /// For the host: calls `listener` for each failed login and each slow request. Only the first listener is
    /// kept.
    pub fn on_event(&self, listener: impl Fn(ServerEvent<'_>) + Send + Sync + 'static) {
        self.0.events.listen(Box::new(listener));
    }

    /// From now on, logins return JSON web tokens made with these keys (`--auth-token=jwt`), and all other
    /// tokens are invalid.
    pub fn use_json_tokens(&self, tokens: JsonTokens) {
        self.0.tokens.replace(tokens);
    }

    /// For the host: lets clients read and change the log level. Only the first call has an effect.
    pub fn control_log(&self, control: LogControl) {
        let _ = self.0.log_control.set(control);
    }

    /// For the host: the recent past of the member, which the console shows.
    #[must_use]
    pub fn observations(&self) -> &Observations {
        &self.0.observations
    }

    /// For the host: records a change that the member `name` has asked for by itself (`--auto-join`). `from` is the
    /// address of its request.
    pub fn note_join(&self, change: &MembershipChange, name: &str, from: Option<std::net::SocketAddr>) {
        if let Some(audit) = self.audit() {
            audit.write_join(change, name, from);
        }
    }

    /// For the host: lets the console reach the other members. Only the first call has an effect.
    pub fn reach_members(&self, ask: AskMember) {
        let _ = self.0.reports.ask.set(ask);
    }

    /// For the host: traces requests from now on. Only the first source is kept.
    pub fn trace(&self, spans: SpanSource) {
        let _ = self.0.spans.set(spans);
    }

    /// Ends all endless streams with an error, because the process is stopping.
    pub fn stop(&self) {
        self.0.stopping.send_replace(true);
    }

    /// The options that this context was made with. They never change.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.0.options
    }

    /// Describes each reservation and gauge that is not zero. There is none once all clients have left.
    #[must_use]
    pub fn in_use(&self) -> Vec<String> {
        let limits = &self.0.limits;
        let counters = &self.0.metrics.counters;
        let gauges = [
            ("connected clients", limits.clients.connected().len() as i64),
            ("watch streams", counters.watch_streams.get()),
            ("watchers", counters.watchers.get()),
            ("v2 watchers", counters.v2_watchers.get()),
        ];
        let gauges = gauges.into_iter().filter(|(_, count)| *count != 0);
        let pools = limits.held().enumerate().filter(|(_, held)| *held != 0);
        let pools = pools.map(|(pool, held)| format!("{held} reserved in pool {pool}"));
        gauges.map(|(name, count)| format!("{count} {name}")).chain(pools).collect()
    }

    /// Counts an error that a client receives, if a limit has caused it.
    pub(crate) fn counted(&self, error: impl Into<ApiError>, connection: Option<&Connection>) -> ApiError {
        let error = error.into();
        self.0.limits.rejections.add_error(&error, connection.map(Connection::client_id));
        error
    }

    pub(crate) fn reports(&self) -> &Reports {
        &self.0.reports
    }

    pub(crate) fn limits(&self) -> &Arc<Limits> {
        &self.0.limits
    }

    pub(crate) fn load(&self) -> &Load {
        &self.0.load
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    pub(crate) fn events(&self) -> &Events {
        &self.0.events
    }

    pub(crate) fn audit(&self) -> Option<&AuditLog> {
        self.0.audit.as_ref()
    }

    pub(crate) fn log_control(&self) -> Option<LogControl> {
        self.0.log_control.get().copied()
    }

    pub(crate) fn passwords(&self) -> &Passwords {
        &self.0.passwords
    }

    pub(crate) fn tokens(&self) -> &Tokens {
        &self.0.tokens
    }

    pub(crate) fn spans(&self) -> Option<&SpanSource> {
        self.0.spans.get()
    }

    pub(crate) fn stopping(&self) -> Stopping {
        let stopping = self.0.stopping.subscribe();
        let had_begun = *stopping.borrow();
        Stopping { stopping, had_begun, signal: None }
    }

    pub(crate) fn started(&self) -> SystemTime {
        self.0.started
    }

    /// An id for a lease if the client chose none: positive, and different from all others of this process.
    /// Two processes choose the same id with a probability of 2⁻⁶³.
    pub(crate) fn new_lease_id(&self) -> LeaseId {
        let generated = self.0.leases_generated.fetch_add(1, Ordering::Relaxed);
        // SplitMix64 returns each number once in its period.
        let mut id = self
            .0
            .options
            .lease_seed
            .wrapping_add(generated.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        id = (id ^ id >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        id = (id ^ id >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        LeaseId(((id ^ id >> 31) >> 1).max(1).cast_signed())
    }
}

/// Tells an endless stream that the process is stopping. Its owner must also hold the [`ServerContext`].
///
/// A stream asks before each response, so only its first wait takes a lock that the workers share.
pub(crate) struct Stopping {
    /// Changes only to `true`.
    stopping: watch::Receiver<bool>,
    had_begun: bool,
    /// This set polls its only future again only after a wake-up.
    signal: Option<FuturesUnordered<BoxFuture<'static, ()>>>,
}

impl Stopping {
    pub fn has_begun(&self) -> bool {
        self.had_begun || self.stopping.has_changed().unwrap_or(true)
    }

    /// Waits for [`ServerContext::stop`], and returns the error for the client.
    pub async fn wait(&mut self) -> ApiError {
        let signal = || {
            let mut stopping = self.stopping.clone();
            // The sender lives as long as the server context.
            let signal = async move { drop(stopping.wait_for(|stopping| *stopping).await) };
            FuturesUnordered::from_iter([signal.boxed()])
        };
        self.signal.get_or_insert_with(signal).next().await;
        RequestError::Stopped.into()
    }
}
