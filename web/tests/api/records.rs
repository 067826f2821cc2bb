//! Failed calls in spans, in metrics and in the log of slow requests.

use crate::local::Local;
use actix_web::{
    App,
    test::{self, TestRequest},
};
use opentelemetry::trace::{Status, TracerProvider as _};
use opentelemetry_sdk::{
    error::OTelSdkResult,
    trace::{SdkTracerProvider, SpanData, SpanExporter},
};
use prometheus_client::registry::Registry;
use quorate_core::types::Monotonic;
use quorate_web::{
    FindSync, Options, RequestOutcome, ServerContext, ServerEvent, SpanSource, configure_http,
};
use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

pub async fn send(local: &Local, server: &ServerContext, request: TestRequest) -> String {
    let app = test::init_service(App::new().configure(configure_http(local.clone(), server))).await;
    String::from_utf8(test::call_and_read_body(&app, request.to_request()).await.to_vec()).unwrap()
}

fn put() -> TestRequest {
    TestRequest::post().uri("/v3/kv/put").set_payload(r#"{"key":"YQ=="}"#)
}

#[derive(Debug)]
struct Exporter(mpsc::Sender<Vec<SpanData>>);

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.send(batch).unwrap();
        Ok(())
    }
}

struct NoSyncs;

impl FindSync for NoSyncs {
    fn first_between(&self, _: Monotonic, _: Monotonic) -> Option<(Monotonic, Monotonic)> {
        None
    }
}

#[actix_rt::test]
async fn spans_of_the_gateway_have_the_error_status() {
    let (sender, spans) = mpsc::channel();
    let provider = SdkTracerProvider::builder().with_simple_exporter(Exporter(sender)).build();
    let server = ServerContext::new(Options::default(), Registry::default());
    server.trace(SpanSource {
        tracer: provider.tracer("test"),
        now: || Monotonic(Duration::ZERO),
        syncs: Arc::new(NoSyncs),
    });
    send(&Local::without_leader(), &server, put().insert_header(("grpc-metadata-hasleader", "true"))).await;
    let rpc = spans.try_iter().flatten().find(|span| span.name == "etcdserverpb.KV/Put").unwrap();
    assert_eq!(rpc.status, Status::error("etcdserver: no leader"));
}

#[actix_rt::test]
async fn failed_quorum_reads_of_v2_are_counted() {
    let (local, server) = (Local::follower(), ServerContext::new(Options::default(), Registry::default()));
    send(&local, &server, TestRequest::get().uri("/v2/keys/a?quorum=true")).await;
    let metrics = send(&local, &server, TestRequest::get().uri("/metrics")).await;
    assert!(metrics.contains("\netcd_server_read_indexes_failed_total 1\n"));
}

#[actix_rt::test]
async fn a_write_that_times_out_in_line_is_logged_as_failed() {
    tokio::time::pause();
    let options = Options { proposal_bytes: 1, slow_request: Duration::ZERO, ..Options::default() };
    let (local, server) = (Local::stalled(), ServerContext::new(options, Registry::default()));
    let (sender, outcomes) = mpsc::channel();
    server.on_event(move |event| {
        if let ServerEvent::SlowRequest(slow) = event {
            sender.send(slow.outcome).unwrap();
        }
    });
    // One write takes the only place, and is cancelled when the other one has timed out.
    drop(futures::future::select_all([put(), put()].map(|put| Box::pin(send(&local, &server, put)))).await);
    assert_eq!(outcomes.try_iter().collect::<Vec<_>>(), [RequestOutcome::Failed, RequestOutcome::Abandoned]);
}
