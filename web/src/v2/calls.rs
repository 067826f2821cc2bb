//! The beginning and the end of a v2 call.

use crate::{
    backend::{Backend, Source},
    call_record::CallRecord,
    service::{Call, Service},
};
use actix_web::{
    HttpRequest, HttpResponse,
    http::{Method, StatusCode, header::AUTHORIZATION},
};
use bytes::Bytes;

pub(super) fn begin<B: Backend>(service: &Service<B>, request: &HttpRequest) -> Call {
    let record = CallRecord::begin(service.server.audit(), request.conn_data());
    let changes = ![Method::GET, Method::HEAD].contains(request.method());
    record.set_method(format_args!("v2 {}", request.method()), changes);
    let token = request.headers().get(AUTHORIZATION).map(|given| Bytes::copy_from_slice(given.as_bytes()));
    Call { record, token, ..Call::anonymous(Source::Gateway, request.conn_data()) }
}

/// Notes the status of the response, or the status and the text of the error.
pub(super) fn end(call: &Call, outcome: Result<&HttpResponse, (u16, &str)>) {
    match outcome.map(HttpResponse::status) {
        Ok(status) if status.is_success() => call.record.succeeded(),
        Ok(status) => call.record.failed(status.canonical_reason().unwrap_or_default(), false),
        Err((status, text)) => call.record.failed(text, status == StatusCode::UNAUTHORIZED.as_u16()),
    }
}
