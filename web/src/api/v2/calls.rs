//! The beginning and the end of a v2 call.

use crate::{
    backend::Backend,
    service::{Call, Service},
};
use actix_web::{HttpRequest, HttpResponse, http::StatusCode};

pub(super) fn begin<B: Backend>(service: &Service<B>, request: &HttpRequest) -> Call {
    Call::of_http(&service.server, request, format_args!("v2 {}", request.method()))
}

/// Notes the status of the response, or the status and the text of the error.
pub(super) fn end(call: &Call, outcome: Result<&HttpResponse, (u16, &str)>) {
    match outcome.map(HttpResponse::status) {
        Ok(status) if status.is_success() => call.record.clone().responded(),
        Ok(status) => call.record.failed(status.canonical_reason().unwrap_or_default(), false),
        Err((status, text)) => call.record.failed(text, status == StatusCode::UNAUTHORIZED.as_u16()),
    }
}
