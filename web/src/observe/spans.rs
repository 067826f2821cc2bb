//! OpenTelemetry spans of requests (`--enable-distributed-tracing`), with the names and attributes of etcd:
//!
//! ```text
//! etcdserverpb.KV/Put     the RPC. Its parent is the span of the client, if the metadata has one
//! └─ put                  the operation and its keys
//!    ├─ queue             until the log half takes the request
//!    ├─ replicate         until the write is committed, or a quorum has confirmed the read
//!    │  └─ fsync          the sync of this member's own log
//!    └─ apply             until the response
//! ```
//!
//! A request that is not sampled has no span and no further cost.

mod operation;

use opentelemetry::{
    Context, KeyValue,
    propagation::{Extractor, TextMapPropagator as _},
    trace::{Span as _, SpanBuilder, SpanKind, Status, TraceContextExt as _, Tracer as _},
};
use opentelemetry_sdk::{propagation::TraceContextPropagator, trace::SdkTracer};
use quorate_core::types::{Monotonic, timeline::Timeline};
use std::{
    any::Any,
    fmt,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};
use tonic::Code;

/// Makes the spans of a process. The host decides which requests are sampled, and sends the spans to a
/// collector.
#[derive(Clone)]
pub struct SpanSource {
    /// Its sampler decides which requests get spans.
    pub tracer: SdkTracer,
    /// The clock of a [`Timeline`].
    pub now: fn() -> Monotonic,
    /// The source of the span `fsync`.
    pub syncs: Arc<dyn FindSync>,
}

/// The syncs of the member's log.
pub trait FindSync: Send + Sync {
    /// Begin and end of the first sync that began at `from` or later. `None`: there was none before `to`.
    fn first_between(&self, from: Monotonic, to: Monotonic) -> Option<(Monotonic, Monotonic)>;
}

impl fmt::Debug for SpanSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpanSource").finish_non_exhaustive()
    }
}

/// The open spans of a sampled call. Each context contains a span.
#[derive(Debug)]
pub(crate) struct Spans {
    source: SpanSource,
    rpc: Context,
    /// `false` for one request on a stream.
    ends_rpc: bool,
    operation: Option<Context>,
}

/// The metadata in which a client names its span (W3C Trace Context).
struct TraceHeaders<'a>([(&'static str, Option<&'a [u8]>); 2]);

impl Extractor for TraceHeaders<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        let (_, value) = *self.0.iter().find(|(name, _)| *name == key)?;
        str::from_utf8(value?).ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.iter().map(|(name, _)| *name).collect()
    }
}

impl Spans {
    /// Begins the span of an RPC. `method`: such as `etcdserverpb.KV/Put`. `header` returns a value by its
    /// lower-case name. `client`: the address of the client, unless it uses a Unix socket.
    pub fn of_rpc<'a>(
        source: Option<&SpanSource>,
        method: &'static str,
        header: impl Fn(&'static str) -> Option<&'a [u8]>,
        client: Option<SocketAddr>,
    ) -> Option<Self> {
        let source = source?;
        let headers = TraceHeaders(["traceparent", "tracestate"].map(|name| (name, header(name))));
        let parent = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
        let builder = SpanBuilder::from_name(method).with_kind(SpanKind::Server);
        let mut span = source.tracer.build_with_context(builder, &parent);
        if !span.is_recording() {
            return None;
        }
        span.set_attribute(KeyValue::new("rpc.system.name", "grpc"));
        span.set_attribute(KeyValue::new("rpc.method", method));
        if let Some(client) = client {
            span.set_attribute(KeyValue::new("client.address", client.ip().to_string()));
            span.set_attribute(KeyValue::new("client.port", i64::from(client.port())));
        }
        Some(Self { source: source.clone(), rpc: parent.with_span(span), ends_rpc: true, operation: None })
    }

    /// The spans of one request on the stream of this RPC.
    pub fn of_request(&self) -> Self {
        Self { source: self.source.clone(), rpc: self.rpc.clone(), ends_rpc: false, operation: None }
    }

    /// Begins the span of an operation, if etcd traces it, too.
    pub fn begin_operation(&mut self, request: &dyn Any) {
        let Some((name, attributes)) = operation::describe(request) else { return };
        let builder = SpanBuilder::from_name(name).with_attributes(attributes);
        self.operation = Some(self.rpc.with_span(self.source.tracer.build_with_context(builder, &self.rpc)));
    }

    /// Ends the span of the operation, so that a slow reader does not look like a slow operation.
    pub fn end_operation(&mut self) {
        self.operation = None;
    }

    /// Adds a span for each phase of a request that ends now.
    pub fn add_phases(&self, took: Duration, timeline: Timeline, is_read: bool) {
        let source = &self.source;
        let context = self.operation.as_ref().unwrap_or(&self.rpc);
        let ended = (source.now)();
        let end = SystemTime::now();
        let begun = Monotonic(ended.0.saturating_sub(took));
        let phases = timeline.phases(begun, ended);
        let accepted = begun + phases.queue;
        let decided = begun + phases.queue + phases.log;
        let at = |time: Monotonic| end.checked_sub(ended.since(time)).unwrap_or(end);
        let begin = |parent: &Context, name: &'static str, from| {
            let builder = SpanBuilder::from_name(name).with_start_time(at(from));
            source.tracer.build_with_context(builder, parent)
        };
        let [log, state] = if is_read { ["read_index", "read"] } else { ["replicate", "apply"] };
        begin(context, "queue", begun).end_with_timestamp(at(accepted));
        let log = context.with_span(begin(context, log, accepted));
        if !is_read && let Some((from, to)) = source.syncs.first_between(accepted, ended) {
            begin(&log, "fsync", from).end_with_timestamp(at(to));
        }
        log.span().end_with_timestamp(at(decided));
        begin(context, state, decided).end_with_timestamp(at(ended));
    }

    /// As in other gRPC servers, only errors of the server mark the span of the RPC as failed.
    pub fn end(self, code: Code, text: String) {
        drop(self.operation);
        if !self.ends_rpc {
            return;
        }
        let span = self.rpc.span();
        if matches!(
            code,
            Code::Unknown
                | Code::DeadlineExceeded
                | Code::Unimplemented
                | Code::Internal
                | Code::Unavailable
                | Code::DataLoss
        ) {
            span.set_status(Status::error(text));
        }
        span.set_attribute(KeyValue::new("rpc.response.status_code", status_name(code)));
        span.end();
    }
}

const fn status_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}
