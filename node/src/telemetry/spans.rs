//! Sends the spans of requests to an OpenTelemetry collector, as OTLP over gRPC
//! (`--enable-distributed-tracing`).
//!
//! No request waits for the collector. Spans that have ended wait in a queue; those that do not fit are
//! dropped and counted.

use crate::{full_text, net::resolver::tcp_connector, telemetry::TelemetryError};
use opentelemetry::{Context, KeyValue, trace::TracerProvider as _};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    trace::{Sampler, SdkTracer, SdkTracerProvider, Span, SpanData, SpanExporter as _, SpanProcessor},
};
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use quorate_config::{MILLION, SpanSettings};
use std::{mem, time::Duration};
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};
use tonic::transport::Endpoint;

/// Spans that wait to be sent.
pub(crate) const QUEUED_MAX: usize = 8_192;
/// Spans in one message to the collector.
const BATCH_MAX: usize = 512;
/// Time in which spans gather for one message.
const GATHERED: Duration = Duration::from_secs(1);
/// Time limit for a message to the collector, with its repetitions.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Time to send the last spans when the process ends.
const END_TIMEOUT: Duration = Duration::from_millis(500);

/// The connection to the collector.
#[derive(Debug)]
pub struct Spans {
    pub tracer: SdkTracer,
    /// Requests that all waiting spans be sent. When that is done, the sender in the request is dropped.
    flushes: mpsc::Sender<oneshot::Sender<()>>,
}

impl Spans {
    /// Must be called within a runtime, on whose thread the spans are sent. The connection is opened by the
    /// first span.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn start(settings: &SpanSettings, registry: &mut Registry) -> Result<Self, TelemetryError> {
        let invalid = |error: &(dyn std::error::Error + 'static)| {
            TelemetryError::Exporter(settings.address.clone(), full_text(error))
        };
        let endpoint =
            Endpoint::from_shared(format!("http://{}", settings.address)).map_err(|error| invalid(&error))?;
        let mut exporter = SpanExporter::builder()
            .with_tonic()
            .with_channel(endpoint.timeout(SEND_TIMEOUT).connect_with_connector_lazy(tcp_connector()))
            .with_timeout(SEND_TIMEOUT)
            .build()
            .map_err(|error| invalid(&error))?;
        let mut resource = Resource::builder().with_service_name(settings.service_name.clone());
        if !settings.instance_id.is_empty() {
            resource =
                resource.with_attribute(KeyValue::new("service.instance.id", settings.instance_id.clone()));
        }
        exporter.set_resource(&resource.build());
        let ended = Counter::default();
        let dropped = Counter::default();
        let help = "Spans of requests for tracing, including dropped ones";
        registry.register("quorate_spans", help, ended.clone());
        let help = "Spans that were dropped because the collector was unreachable or too slow";
        registry.register("quorate_spans_dropped", help, dropped.clone());
        let (queue, spans) = mpsc::channel(QUEUED_MAX);
        let (flushes, asked) = mpsc::channel(1);
        let sender = SpanSender { exporter, spans, asked, dropped: dropped.clone(), is_broken: false };
        tokio::spawn(sender.run());
        let rate = f64::from(settings.sampling_rate) / f64::from(MILLION);
        let provider = SdkTracerProvider::builder()
            .with_sampler(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(rate))))
            .with_span_processor(SpanQueue { queue, ended, dropped })
            .build();
        Ok(Self { tracer: provider.tracer("quorate"), flushes })
    }

    /// Sends the waiting spans, within a timeout.
    pub async fn end(&self) {
        let (asking, answered) = oneshot::channel();
        if self.flushes.send(asking).await.is_ok() {
            let _ = timeout(END_TIMEOUT, answered).await;
        }
    }
}

/// The end of the queue at the threads that serve clients.
#[derive(Debug)]
struct SpanQueue {
    queue: mpsc::Sender<SpanData>,
    ended: Counter,
    dropped: Counter,
}

impl SpanProcessor for SpanQueue {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        self.ended.inc();
        if self.queue.try_send(span).is_err() {
            self.dropped.inc();
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

struct SpanSender {
    exporter: SpanExporter,
    spans: mpsc::Receiver<SpanData>,
    asked: mpsc::Receiver<oneshot::Sender<()>>,
    dropped: Counter,
    /// The last message did not arrive.
    is_broken: bool,
}

impl SpanSender {
    async fn run(mut self) {
        let mut batch = Vec::new();
        loop {
            let gathered = sleep(GATHERED);
            tokio::pin!(gathered);
            let asking = loop {
                let room = BATCH_MAX - batch.len();
                tokio::select! {
                    received = self.spans.recv_many(&mut batch, room) => match received {
                        0 => return,
                        _ if batch.len() == BATCH_MAX => break None,
                        _ => {}
                    },
                    () = &mut gathered, if !batch.is_empty() => break None,
                    Some(asking) = self.asked.recv() => break Some(asking),
                }
            };
            if asking.is_some() {
                batch.extend(std::iter::from_fn(|| self.spans.try_recv().ok()));
            }
            if !batch.is_empty() {
                self.send(mem::take(&mut batch)).await;
            }
            drop(asking);
        }
    }

    async fn send(&mut self, batch: Vec<SpanData>) {
        let spans = batch.len();
        let sent = timeout(SEND_TIMEOUT, self.exporter.export(batch)).await;
        let failed = match sent {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some(format!("no answer within {} s", SEND_TIMEOUT.as_secs())),
        };
        match &failed {
            Some(error) => {
                self.dropped.inc_by(spans as u64);
                if !self.is_broken {
                    tracing::warn!(
                        target: "quorate", error, spans,
                        "cannot send spans to the collector (--distributed-tracing-address): dropping them \
                         until it answers"
                    );
                }
            }
            None if self.is_broken => {
                tracing::info!(target: "quorate", "the collector of spans answers again")
            }
            None => {}
        }
        self.is_broken = failed.is_some();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry::trace::Tracer as _;

    #[test]
    fn a_full_queue_drops_spans_and_counts_them() {
        let (queue, mut spans) = mpsc::channel(2);
        let ended = Counter::default();
        let dropped = Counter::default();
        let provider = SdkTracerProvider::builder()
            .with_span_processor(SpanQueue { queue, ended: ended.clone(), dropped: dropped.clone() })
            .build();
        for name in ["a", "b", "c"] {
            drop(provider.tracer("test").start(name));
        }
        assert_eq!((ended.get(), dropped.get()), (3, 1));
        assert_eq!(spans.try_recv().unwrap().name, "a");
    }
}
