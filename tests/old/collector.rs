//! An OpenTelemetry collector, which keeps the spans that members send.

use crate::harness::process::free_port;
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::{KeyValue, any_value::Value},
};
use std::{
    collections::BTreeMap,
    error::Error,
    fmt::Write as _,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::time::sleep;
use tonic::{Request, Response, Status, transport::Server};

/// Time limit for expected spans. etcd sends them every five seconds.
const LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(20);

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
pub struct Collector {
    pub address: String,
    spans: Arc<Mutex<Vec<Span>>>,
}

impl Collector {
    /// Must be called within a runtime, which then runs the collector.
    pub fn start() -> Result<Self, Box<dyn Error>> {
        let collector = Self { address: format!("127.0.0.1:{}", free_port()?), ..Self::default() };
        let service = TraceServiceServer::new(collector.clone());
        tokio::spawn(Server::builder().serve(collector.address.parse()?, service));
        Ok(collector)
    }

    /// Waits until a trace has spans of all these names, and returns all its spans, by name.
    pub async fn wait(&self, trace: &str, names: &[&str]) -> Result<BTreeMap<String, Span>, Box<dyn Error>> {
        let begun = Instant::now();
        loop {
            let found: BTreeMap<_, _> =
                self.spans(trace).into_iter().map(|span| (span.name.clone(), span)).collect();
            if names.iter().all(|name| found.contains_key(*name)) {
                return Ok(found);
            }
            if begun.elapsed() > LIMIT {
                return Err(format!("expected the spans {names:?}, received {:?}", found.keys()).into());
            }
            sleep(POLL).await;
        }
    }

    /// All spans of a trace so far.
    pub fn spans(&self, trace: &str) -> Vec<Span> {
        let spans = self.spans.lock().unwrap_or_else(PoisonError::into_inner);
        spans.iter().filter(|span| span.trace == trace).cloned().collect()
    }

    /// Number of spans of all traces so far.
    pub fn count(&self) -> usize {
        self.spans.lock().unwrap_or_else(PoisonError::into_inner).len()
    }
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let mut spans = self.spans.lock().unwrap_or_else(PoisonError::into_inner);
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
