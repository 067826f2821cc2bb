//! `/config/local/log` reads and changes the log level of the running process, as in etcd up to 3.4.

use crate::{
    api::http::plain_text::method_not_allowed,
    api_error::http_status,
    backend::Backend,
    observe::events::LogControl,
    service::{Call, Service, token},
};
use actix_web::{
    HttpRequest, HttpResponse, Resource,
    http::StatusCode,
    web::{self, Bytes, PayloadConfig},
};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Maximum size of a request body.
const BODY_BYTES_MAX: usize = 1 << 10;

#[derive(Serialize, Deserialize)]
struct LogLevel<'a> {
    #[serde(rename = "Level")]
    level: &'a str,
}

pub(super) fn resource<B: Backend>(path: &'static str, service: &Service<B>) -> Resource {
    let reader = service.clone();
    let writer = service.clone();
    let read = move |request: HttpRequest| {
        std::future::ready(respond(&reader, &request, |control| {
            Ok(HttpResponse::Ok().json(LogLevel { level: (control.level)() }))
        }))
    };
    let write = move |request: HttpRequest, body: Bytes| {
        std::future::ready(respond(&writer, &request, |control| {
            let asked: LogLevel<'_> = serde_json::from_slice(&body)
                .map_err(|error| format!(r#"invalid body, expected {{"Level":"debug"}}: {error}"#))?;
            (control.set_level)(asked.level)?;
            Ok(HttpResponse::NoContent().finish())
        }))
    };
    web::resource(path)
        .app_data(PayloadConfig::new(BODY_BYTES_MAX))
        .route(web::get().to(read))
        .route(web::put().to(write))
        .default_service(web::to(|| async { method_not_allowed("GET,PUT") }))
}

/// Only root may use the resource if authentication is enabled. An error of `serve` is returned as a bad
/// request (status 400).
fn respond<B: Backend>(
    service: &Service<B>,
    request: &HttpRequest,
    serve: impl FnOnce(LogControl) -> Result<HttpResponse, String>,
) -> HttpResponse {
    let call =
        Call::of_http(&service.server, request, format_args!("{} {}", request.method(), request.path()));
    let call = service.authenticated(Call { token: call.token.as_deref().map(token), ..call });
    let outcome = service
        .require_root(&call)
        .map_err(|error| {
            let reply = error.reply();
            (http_status(reply.code), reply.text.into_owned())
        })
        .and_then(|()| {
            let control = service.server.log_control();
            control.ok_or((StatusCode::NOT_FOUND, "this server has no log level".to_owned()))
        })
        .and_then(|control| serve(control).map_err(|error| (StatusCode::BAD_REQUEST, error)));
    match outcome {
        Ok(response) => {
            call.record.succeeded();
            response
        }
        Err((status, text)) => {
            call.record.failed(&text, [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status));
            HttpResponse::build(status).json(json!({ "message": text }))
        }
    }
}
