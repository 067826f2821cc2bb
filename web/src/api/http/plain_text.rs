//! Read-only resources and short responses in plain text.

use crate::{backend::Backend, service::Service};
use actix_web::{
    HttpRequest, HttpResponse, Resource,
    http::{
        StatusCode,
        header::{ALLOW, ContentType, HeaderValue},
    },
    web,
};

/// A resource that accepts only GET.
pub(crate) fn get<B: Backend, Responding: Future<Output = HttpResponse> + 'static>(
    path: &str,
    service: &Service<B>,
    handler: impl Fn(Service<B>, HttpRequest) -> Responding + Clone + 'static,
) -> Resource {
    let service = service.clone();
    let route = web::get().to(move |request: HttpRequest| handler(service.clone(), request));
    web::resource(path).route(route).default_service(web::to(|| async { method_not_allowed("GET") }))
}

/// `allowed`: the methods for the header `Allow`.
pub(crate) fn method_not_allowed(allowed: &'static str) -> HttpResponse {
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    response
}

pub(crate) fn text(status: StatusCode, body: impl Into<String>) -> HttpResponse {
    HttpResponse::build(status)
        .content_type(ContentType::plaintext())
        .insert_header(("X-Content-Type-Options", "nosniff"))
        .body(body.into())
}
