//! Endpoints for operators. Only `/config/local/log` needs authentication: the others change nothing.

pub(crate) mod health;
pub(crate) mod log_level;
pub(crate) mod metrics;

use crate::{
    api::http::plain_text::{get, text},
    backend::Backend,
    service::Service,
};
use actix_web::{
    HttpRequest, HttpResponse,
    http::{StatusCode, header::ContentType},
    web::{self, ServiceConfig},
};
use health::{LIVE, READY, health, run_checks};
use serde_json::json;
use std::future::ready;

pub(crate) fn configure<B: Backend>(config: &mut ServiceConfig, service: &Service<B>) {
    config.service(get("/version", service, |service, _| ready(version(&service))));
    config.service(get("/debug/vars", service, |service, _| ready(variables(&service))));
    config.service(log_level::resource("/config/local/log", service));
    configure_probes(config, service);
}

/// Metrics and health checks, which can also have a port of their own.
pub(crate) fn configure_probes<B: Backend>(config: &mut ServiceConfig, service: &Service<B>) {
    config.service(get("/health", service, health));
    for (path, checks) in [("/livez", LIVE), ("/readyz", READY)] {
        config.service(get(path, service, move |service, request| {
            run_checks(service, request, &path[1..], checks)
        }));
        for check in checks {
            config.service(get(&format!("{path}/{}", check.name()), service, move |service, request| {
                run_checks(service, request, &path[1..], std::slice::from_ref(check))
            }));
        }
    }
    let scraped = service.clone();
    let head = web::head().to(move |request: HttpRequest| metrics::response(scraped.clone(), request));
    let metrics = get("/metrics", service, metrics::response);
    config.service(metrics.route(head));
    config.default_service(web::to(|| async { text(StatusCode::NOT_FOUND, "404 page not found\n") }));
}

fn version<B: Backend>(service: &Service<B>) -> HttpResponse {
    let body = service.server.options().versions.page();
    HttpResponse::Ok().content_type(ContentType::json()).body(body)
}

fn variables<B: Backend>(service: &Service<B>) -> HttpResponse {
    let raft = service.backend.status().raft;
    let view = service.backend.current();
    let leader = raft.leader.map_or_else(|| "0".into(), |leader| leader.to_string());
    let arguments = service.server.options().arguments.iter().cloned();
    HttpResponse::Ok().json(json!({
        "cmdline": Vec::from_iter(std::env::args().take(1).chain(arguments)),
        "raft.status": {
            "id": raft.member.to_string(),
            "term": raft.term.0,
            "lead": leader,
            "commit": raft.committed.0,
            "applied": view.applied().index.0,
        },
    }))
}
