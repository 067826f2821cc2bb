//! Handlers for RPCs with one request: from a JSON body to a JSON response.

use crate::{
    api_error::ApiError,
    audit::{Audit, AuditEntry},
    backend::{Backend, Source},
    http::{plain_text::text, request_body::Body, response_body::ResponseBody, websocket},
    limits::{Limits, connection::Connection, permit::WithPermit, timeout},
    proto::json::Json,
    server_context::ServerContext,
    service::{Call, Service},
    spans::RequestSpan,
};
use actix_web::{
    HttpRequest, HttpResponse, Scope, guard,
    http::{
        Method, StatusCode,
        header::{AUTHORIZATION, ContentType, HeaderValue},
    },
    web::{self, Payload},
};
use bytes::Bytes;
use futures::{FutureExt as _, future::LocalBoxFuture};
use prost::{Message, Name};
use quorate_core::command::RequestError;
use serde::{Deserialize as _, Serialize};
use serde_json::{Deserializer, json};
use std::{future::Future, rc::Rc, time::Instant};
use tonic::Code;

/// Registers an RPC with one request and one response.
pub(super) fn unary<B, Q, A, Serving>(
    scope: Scope,
    path: &str,
    service: &Service<B>,
    serve: impl Fn(Service<B>, Q, Call) -> Serving + Clone + 'static,
) -> Scope
where
    B: Backend,
    Q: Name + Audit + Default + 'static,
    A: Serialize + 'static,
    Serving: Future<Output = Result<WithPermit<A>, ApiError>> + 'static,
{
    scope.service(rpc(path, service, serve, json_response))
}

/// A resource for an RPC with one request. `show` converts its result into a response.
pub(super) fn rpc<B, Q, A, Serving>(
    path: &str,
    service: &Service<B>,
    serve: impl Fn(Service<B>, Q, Call) -> Serving + Clone + 'static,
    show: fn(A) -> HttpResponse,
) -> actix_web::Resource
where
    B: Backend,
    Q: Name + Audit + Default + 'static,
    A: 'static,
    Serving: Future<Output = Result<A, ApiError>> + 'static,
{
    let service = service.clone();
    let server = service.server.clone();
    resource(path, &server, true, move |request: HttpRequest, payload: Payload| {
        let (service, server, serve) = (service.clone(), service.server.clone(), serve.clone());
        async move {
            let responding = async {
                let call = call(&service, &request)?;
                let message =
                    read_message(payload, service.server.limits(), call.connection.as_ref()).await?;
                let (deadline, audit_entry) = (call.context.deadline, call.audit_entry.clone());
                audit_entry.set_request(&message);
                let header = |name: &'static str| request.headers().get(name).map(HeaderValue::as_bytes);
                let span = RequestSpan::of_rpc(service.server.spans(), Q::METHOD, header, call.address());
                let call = Call { span: span.operation(&message), ..call };
                let response = serve(service, message, call).await.map_err(|error| match error {
                    // The request timed out at the client's own deadline.
                    ApiError::Request(
                        RequestError::TimedOut { .. } | RequestError::OutcomeUnknown { .. },
                    ) if deadline.is_some_and(|at| at <= Instant::now()) => ApiError::DeadlineExceeded,
                    other => other,
                });
                audit_entry.finish(&response);
                span.end_rpc(response.as_ref().map_or_else(|error| error.reply().code, |_| Code::Ok));
                response
            };
            responding
                .await
                .map_or_else(|error| error_response(&server.counted(error, request.conn_data())), show)
        }
    })
}

/// A resource for POST and WebSocket. `has_one_request`: whether the RPC has one request.
pub(super) fn resource<Responding: Future<Output = HttpResponse> + 'static>(
    path: &str,
    server: &ServerContext,
    has_one_request: bool,
    handler: impl Fn(HttpRequest, Payload) -> Responding + 'static,
) -> actix_web::Resource {
    let handler = Rc::new(move |request, payload| handler(request, payload).boxed_local());
    resource_of(path, server, has_one_request, handler)
}

type Handler = Rc<dyn Fn(HttpRequest, Payload) -> LocalBoxFuture<'static, HttpResponse>>;

/// Not generic, so that the code of actix-web and of WebSocket is compiled once instead of for each RPC.
fn resource_of(
    path: &str,
    server: &ServerContext,
    has_one_request: bool,
    handler: Handler,
) -> actix_web::Resource {
    let (server, over_websocket) = (server.clone(), Rc::clone(&handler));
    let upgrade = web::get().guard(guard::fn_guard(websocket::is_upgrade)).to(
        move |request: HttpRequest, payload: Payload| {
            std::future::ready(websocket::serve(
                server.options(),
                request,
                payload,
                has_one_request,
                &*over_websocket,
            ))
        },
    );
    web::resource(path)
        .route(web::post().to(move |request, payload| handler(request, payload)))
        .route(upgrade)
        .default_service(web::to(method_not_allowed))
}

pub(crate) fn json_response<A: Serialize>(WithPermit { response, permit }: WithPermit<A>) -> HttpResponse {
    match serde_json::to_vec(&response) {
        Ok(json) => {
            HttpResponse::Ok().content_type(ContentType::json()).body(ResponseBody::new(json.into(), permit))
        }
        Err(error) => error_response(&ApiError::BadJson(error.to_string())),
    }
}

async fn method_not_allowed() -> HttpResponse {
    error_response(&ApiError::MethodNotAllowed)
}

pub(crate) fn error_response(error: &ApiError) -> HttpResponse {
    let reply = error.reply();
    let status = StatusCode::from_u16(reply.http()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    if *error == ApiError::CertificateAtGateway {
        return text(status, format!("{}\n", reply.text));
    }
    HttpResponse::build(status).json(json!({ "code": i32::from(reply.code), "message": reply.text }))
}

/// Metadata and authenticated caller of a request. The header `Grpc-Metadata-X` contains the metadata `x`.
pub(crate) fn call<B: Backend>(service: &Service<B>, request: &HttpRequest) -> Result<Call, ApiError> {
    let header = |name: &str| request.headers().get(name).map(|value| value.as_bytes());
    let connection = request.conn_data::<Connection>().cloned();
    let timeout = header(timeout::HEADER)
        .filter(|value| !value.is_empty())
        .map(timeout::of_gateway)
        .transpose()?
        .flatten();
    // Only WebSocket uses GET. Cookies are accepted only for WebSocket, because browsers also add them to
    // requests that other sites make.
    let cors = &service.server.options().cors;
    let from_browser =
        if request.method() == Method::GET { websocket::token(request.headers(), cors) } else { None };
    let metadata = |name: &'static str| {
        let own =
            || if name == AUTHORIZATION.as_str() { from_browser.or_else(|| header(name)) } else { None };
        header(&format!("grpc-metadata-{name}")).or_else(own)
    };
    let is_named = connection.as_ref().and_then(Connection::user).is_some_and(|name| !name.is_empty());
    let audit_entry = AuditEntry::begin(service.server.audit(), connection.as_ref());
    if is_named && service.backend.current().auth().is_enabled() {
        audit_entry.reject_unparsed(request.path(), &ApiError::CertificateAtGateway);
        return Err(ApiError::CertificateAtGateway);
    }
    Ok(service
        .authenticated(Call { audit_entry, ..Call::new(metadata, timeout, Source::Gateway, connection)? }))
}

/// Converts an encoded response into its message, which has a JSON form.
pub(super) fn as_message<R: Message, P: Message + Default>(response: &R) -> P {
    P::decode(Bytes::from(response.encode_to_vec())).expect("the encoded response equals its message")
}

/// Parses the first JSON value of the body. An empty body means a message with default values.
async fn read_message<Q: Name + Default>(
    payload: Payload,
    limits: &Limits,
    connection: Option<&Connection>,
) -> Result<Q, ApiError> {
    let mut body = Body::new(payload, limits, connection);
    while body.read_more().await? {}
    if body.bytes.iter().all(u8::is_ascii_whitespace) {
        return Ok(Q::default());
    }
    let Json(message) = Json::deserialize(&mut Deserializer::from_slice(&body.bytes))
        .map_err(|error| ApiError::BadJson(error.to_string()))?;
    within(message, limits.options.receive_bytes())
}

fn within<Q: Message>(message: Q, limit: usize) -> Result<Q, ApiError> {
    match message.encoded_len() {
        bytes if bytes > limit => Err(ApiError::ReceivedTooLarge { bytes: bytes as u64, limit }),
        _ => Ok(message),
    }
}
