//! Entries of v2 requests in the audit log.

use crate::{audit::AuditEntry, backend::Backend, limits::connection::Connection, service::Service};
use actix_web::{
    HttpMessage as _, HttpRequest, HttpResponse,
    http::{Method, StatusCode},
};

/// Begins an entry, which [`entry_of`] finds again by the request.
pub(super) fn begin<B: Backend>(service: &Service<B>, request: &HttpRequest) -> AuditEntry {
    let audit_entry = AuditEntry::begin(service.server.audit(), request.conn_data::<Connection>());
    if service.server.audit().is_some() {
        let changes = ![Method::GET, Method::HEAD].contains(request.method());
        audit_entry.set_method(format_args!("v2 {}", request.method()), changes);
        request.extensions_mut().insert(audit_entry.clone());
    }
    audit_entry
}

pub(super) fn entry_of(request: &HttpRequest) -> AuditEntry {
    request.extensions().get::<AuditEntry>().cloned().unwrap_or_default()
}

/// Completes an entry with the status of the response, or with the status and the text of the error.
pub(super) fn end(audit_entry: &AuditEntry, outcome: Result<&HttpResponse, (u16, &str)>) {
    match outcome.map(HttpResponse::status) {
        Ok(status) if status.is_success() => audit_entry.succeeded(),
        Ok(status) => audit_entry.failed(status.canonical_reason().unwrap_or_default(), false),
        Err((status, text)) => audit_entry.failed(text, status == StatusCode::UNAUTHORIZED.as_u16()),
    }
}
