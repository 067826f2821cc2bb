//! An OpenTelemetry collector, which keeps the spans that members send.

use harness::prelude::*;
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::{KeyValue, any_value::Value},
};
use std::{
    collections::BTreeMap,
    fmt::Write as _,
    sync::{Arc, Mutex, PoisonError},
};
use tonic::{Request, Response, transport};

/// The span of the client in all traces.
pub const CLIENT_SPAN: &str = "00f067aa0ba902b7";

/// Ids are in hexadecimal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Span {
    pub name: String,
    pub trace: String,
    pub id: String,
    pub parent: String,
    pub attributes: BTreeMap<String, String>,
    /// Nanoseconds since 1970.
    pub begin: u64,
    pub end: u64,
    /// Attributes of the member that sent the span.
    pub resource: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default)]
pub struct Collector(Arc<Mutex<Vec<Span>>>);

/// The ID of the client's trace with this number.
fn trace(number: usize) -> String {
    format!("4bf92f3577b34da6a3ce929d0e0e{number:04x}")
}

/// A request that belongs to the client's span in the trace with this number.
pub fn traced<T>(number: usize, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let parent = format!("00-{}-{CLIENT_SPAN}-01", trace(number));
    request.metadata_mut().insert("traceparent", parent.parse().expect("digits"));
    request
}

impl Collector {
    /// Starts a collector, and a cluster that sends spans to it.
    pub async fn with_cluster(server: Server, size: usize, flags: &[&str]) -> Result<(Self, Cluster)> {
        let (collector, address) = (Self::default(), free_address()?);
        let service = TraceServiceServer::new(collector.clone());
        let incoming = transport::server::TcpIncoming::bind(address.parse()?)?;
        tokio::spawn(transport::Server::builder().serve_with_incoming(service, incoming));
        let address = format!("--distributed-tracing-address={address}");
        let tracing = ["--enable-distributed-tracing", &address, "--distributed-tracing-instance-id=first"];
        Ok((collector, Cluster::start(server, size, &[&tracing, flags].concat()).await?))
    }

    /// Waits until the trace with this number has spans of all these names. Returns all its spans, by name.
    pub async fn wait(&self, number: usize, names: &[&str]) -> Result<BTreeMap<String, Span>> {
        eventually(&format!("the spans {names:?} arrive"), async || {
            let of_trace = self.spans().into_iter().filter(|span| span.trace == trace(number));
            let found: BTreeMap<_, _> = of_trace.map(|span| (span.name.clone(), span)).collect();
            ensure!(names.iter().all(|name| found.contains_key(*name)), "received {:?}", found.keys());
            Ok(Some(found))
        })
        .await
    }

    /// All spans so far.
    pub fn spans(&self) -> Vec<Span> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let mut spans = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for of_member in request.into_inner().resource_spans {
            let resource = texts(&of_member.resource.unwrap_or_default().attributes);
            for span in of_member.scope_spans.into_iter().flat_map(|of_scope| of_scope.spans) {
                spans.push(Span {
                    name: span.name,
                    trace: hex(&span.trace_id),
                    id: hex(&span.span_id),
                    parent: hex(&span.parent_span_id),
                    attributes: texts(&span.attributes),
                    begin: span.start_time_unix_nano,
                    end: span.end_time_unix_nano,
                    resource: resource.clone(),
                });
            }
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

fn texts(attributes: &[KeyValue]) -> BTreeMap<String, String> {
    let text = |attribute: &KeyValue| match attribute.value.as_ref().and_then(|value| value.value.as_ref()) {
        Some(Value::StringValue(text)) => text.clone(),
        Some(Value::BoolValue(is_true)) => is_true.to_string(),
        Some(Value::IntValue(number)) => number.to_string(),
        other => format!("{other:?}"),
    };
    attributes.iter().map(|attribute| (attribute.key.clone(), text(attribute))).collect()
}

fn hex(id: &[u8]) -> String {
    id.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
