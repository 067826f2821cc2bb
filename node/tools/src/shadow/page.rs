//! Serves the report of a shadow. It has a thread of its own, because a comparison blocks the command.

use super::report::{LIMITS, Report};
use actix_web::{App, HttpResponse, HttpServer, rt::System, web};
use anyhow::{Context as _, Result};
use std::{
    net::{SocketAddr, TcpListener},
    sync::{Arc, Mutex, PoisonError},
    thread,
};

const CONNECTIONS_MAX: usize = 64;
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

pub fn serve(address: SocketAddr, report: Arc<Mutex<Report>>) -> Result<()> {
    let listener = TcpListener::bind(address)
        .with_context(|| format!("cannot listen on {address}; choose another --listen"))?;
    let report = web::Data::from(report);
    let app = move || {
        App::new()
            .app_data(report.clone())
            .route("/", web::get().to(page))
            .route("/metrics", web::get().to(metrics))
    };
    let run = move || {
        let server = HttpServer::new(app).workers(1).max_connections(CONNECTIONS_MAX).disable_signals();
        if let Err(error) = System::new().block_on(async { server.listen(listener)?.run().await }) {
            crate::output::report(format_args!("cannot serve the report: {error}"));
        }
    };
    thread::Builder::new().name("report".into()).spawn(run).map(drop).context("cannot start a thread")
}

async fn metrics(report: web::Data<Mutex<Report>>) -> HttpResponse {
    match report.lock().unwrap_or_else(PoisonError::into_inner).metrics() {
        Ok(text) => HttpResponse::Ok().content_type(OPEN_METRICS).body(text),
        Err(_) => HttpResponse::InternalServerError().finish(),
    }
}

/// The texts consist of fixed words and numbers, so they need no escaping.
async fn page(report: web::Data<Mutex<Report>>) -> HttpResponse {
    let report = report.lock().unwrap_or_else(PoisonError::into_inner);
    let (class, advice) = match &report.record.run {
        _ if report.has_difference() => ("bad", "Do not switch. The output of the command has the details."),
        Some(run) if run.comparisons > 0 => ("good", ""),
        _ => ("", ""),
    };
    let figures =
        report.figures().map(|(name, text)| format!("<div><dt>{name}</dt><dd>{text}</dd></div>")).concat();
    let page = format!(
        include_str!("page.html"),
        class = class,
        verdict = report.verdict(),
        advice = advice,
        figures = figures,
        limits = LIMITS
    );
    HttpResponse::Ok().content_type("text/html; charset=utf-8").body(page)
}
