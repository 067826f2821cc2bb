//! The client API: gRPC services, the JSON gateway, the v2 API, the web console, health checks and metrics,
//! over one [`backend::Backend`].
//!
//! The host makes one [`ServerContext`] for the process. Each of its workers then passes its own backend to
//! [`grpc_routes`] for HTTP/2 and to [`configure_http`] for HTTP/1.1.

#![warn(missing_docs, clippy::missing_errors_doc)]
// Unit tests play the part of the member, so `clippy.toml` does not apply to them.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod api;
pub mod api_error;
mod auth;
pub mod backend;
mod encode;
mod limits;
mod observe;
mod options;
pub mod pem_file;
pub mod proto;
mod runtime;
mod server_context;
mod service;

pub use api::console::{
    CONSOLE_ENDPOINTS,
    quotas::{QuotaRow, Share},
    sampler::keep_samples,
    size::size_text,
};
pub use api::grpc;
pub use api::grpc::{ResponseBody, Routes};
pub use api::http::middleware::handle_http;
pub use api::ops::metrics::prometheus_text;
pub use api::v2::direct::V2Keys;
pub use auth::tokens::{JsonTokens, TOKEN_KEY_BYTES};
pub use limits::connection::{Connection, Origin, remote_addr};
pub use observe::audit::AuditLog;
pub use observe::events::{FailedLogin, LogControl, ServerEvent};
pub use observe::metrics::{
    durations::ApplyTimer,
    request_kind::RequestKind,
    slow_request::{RequestOutcome, SlowRequest},
};
pub use observe::observations::{
    Event, Observations,
    json::HexId,
    reports::AskMember,
    symptoms::{BackupHealth, ExpiringCertificate},
};
pub use observe::spans::{FindSync, SpanSource};
pub use options::{METADATA_BYTES, Options, SNAPSHOTS_MAX, STREAM_BYTES, Versions};
pub use quorate_options::{Cors, Hosts, SignMethod, V2Access, url};
pub use runtime::Runtime;
pub use server_context::ServerContext;
pub use service::ETCD_RELEASE;

use crate::{
    api::{console, http::gateway, ops, v2},
    backend::Backend,
    service::Service,
};
use actix_web::web::ServiceConfig;

/// The gRPC services KV, Watch, Lease, Cluster, Maintenance, Auth, Lock, Election and Health. Other paths
/// return `Unimplemented`.
#[must_use]
pub fn grpc_routes<B: Backend>(backend: B, server: &ServerContext) -> Routes {
    grpc::routes(Service::new(backend, server.clone()))
}

/// Configures an `actix_web::App` that serves only metrics and health checks (`--listen-metrics-urls`).
pub fn configure_probes<B: Backend>(
    backend: B,
    server: &ServerContext,
) -> impl Fn(&mut ServiceConfig) + Clone + Send + 'static {
    let service = Service::new(backend, server.clone());
    move |config: &mut ServiceConfig| ops::configure_probes(config, &service)
}

/// Configures an `actix_web::App` for everything over HTTP/1.1. Unknown paths return 404.
pub fn configure_http<B: Backend>(
    backend: B,
    server: &ServerContext,
) -> impl Fn(&mut ServiceConfig) + Clone + Send + 'static {
    let service = Service::new(backend, server.clone());
    move |config: &mut ServiceConfig| {
        if service.server.options().v2 != V2Access::Off {
            v2::configure(config, &service);
        }
        ops::configure(config, &service);
        gateway::configure(config, &service);
        console::configure(config, &service);
    }
}

/// Answers a question that another member has sent through its [`AskMember`].
pub async fn answer_member<B: Backend>(backend: B, server: ServerContext, question: Vec<u8>) -> Vec<u8> {
    console::reports::answer(&Service::new(backend, server), &question).await
}
