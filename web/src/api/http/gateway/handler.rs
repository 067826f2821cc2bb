//! Handlers for RPCs with one request: from a JSON body to a JSON response.

use crate::{
    api::{
        grpc::timeout,
        http::{plain_text::text, request_body::Body, response_body::ResponseBody, websocket},
    },
    api_error::{ApiError, http_status},
    backend::{Backend, Source},
    encode::{Format, Message, slices},
    limits::{UNCOUNTED_FIELDS, connection::Connection, permit::WithPermit},
    observe::{audit::Audit, call_record::CallRecord, spans::Spans},
    proto::{etcdserverpb::TxnRequest, json::Json},
    server_context::ServerContext,
    service::{Call, Service},
};
use actix_web::{
    HttpRequest, HttpResponse, guard,
    http::{
        Method,
        header::{AUTHORIZATION, ContentType, HeaderValue},
    },
    web::{self, Payload},
};
use bytes::Bytes;
use futures::{
    FutureExt as _, TryStreamExt as _,
    future::{BoxFuture, LocalBoxFuture},
};
use prost::Name;
use quorate_core::command::{OpReply, RequestError};
use serde::{Deserialize as _, Serialize};
use serde_json::{Deserializer, json};
use std::{future::Future, rc::Rc, time::Instant};

/// A resource for an RPC with one request. `show` converts its result into a response.
pub(super) fn rpc<B, Q, A, Serving>(
    path: &str,
    service: &Service<B>,
    serve: impl Fn(Service<B>, Q, Call) -> Serving + Clone + Send + 'static,
    show: fn(A) -> HttpResponse,
) -> actix_web::Resource
where
    B: Backend,
    Q: Name + Audit + Default + 'static,
    A: Send + 'static,
    Serving: Future<Output = Result<A, ApiError>> + Send + 'static,
{
    let begin = move |service: Service<B>, body: Bytes, call: Call| {
        let serve = serve.clone();
        async move {
            let message: Q = parse(&body, service.server.options().receive_bytes())?;
            call.record.set_request(&message);
            let result = serve(service, message, call).await?;
            Ok(Box::new(move || show(result)) as Show)
        }
        .boxed()
    };
    rpc_of(path, Q::METHOD, service.clone(), Rc::new(begin))
}

/// Builds the response on the worker, because a response cannot move between threads.
type Show = Box<dyn FnOnce() -> HttpResponse + Send>;
/// Parses a body, and serves the request in it.
type Begin<B> = Rc<dyn Fn(Service<B>, Bytes, Call) -> BoxFuture<'static, Result<Show, ApiError>>>;

/// Knows no type of a message, so that it is compiled once instead of for each RPC.
fn rpc_of<B: Backend>(
    path: &str,
    method: &'static str,
    service: Service<B>,
    begin: Begin<B>,
) -> actix_web::Resource {
    resource(path, &service.server.clone(), true, move |request: HttpRequest, payload: Payload| {
        let service = service.clone();
        let begin = Rc::clone(&begin);
        async move {
            match respond(&service, method, &begin, &request, payload).await {
                Ok(show) => show(),
                Err(error) => error_response(&service.server.counted(error, request.conn_data())),
            }
        }
    })
}

async fn respond<B: Backend>(
    service: &Service<B>,
    method: &'static str,
    begin: &Begin<B>,
    request: &HttpRequest,
    payload: Payload,
) -> Result<Show, ApiError> {
    let mut call = call(service, request)?;
    let server = &service.server;
    let deadline = call.context.deadline;
    let body = Call::within_deadline(deadline, Body::read_all(request, payload, server.limits())).await?;
    let header = |name: &'static str| request.headers().get(name).map(HeaderValue::as_bytes);
    call.record.trace(Spans::of_rpc(server.spans(), method, header, call.address()));
    let mut record = call.record.clone();
    let serve = |call| begin(service.clone(), body.clone(), call);
    // As in protobuf, an op has two fields.
    let serving = match (method == TxnRequest::METHOD).then(|| memchr::memchr_iter(b'{', &body).count()) {
        Some(fields) if fields > UNCOUNTED_FIELDS => {
            service.serve_counted(call, (body.len(), fields), serve).boxed_local()
        }
        _ => serve(call),
    };
    let response = Call::within_deadline(deadline, serving).await.map_err(|error| match error {
        // The request timed out at the client's own deadline.
        ApiError::Request(RequestError::TimedOut { .. } | RequestError::OutcomeUnknown { .. })
            if deadline.is_some_and(|at| at <= Instant::now()) =>
        {
            ApiError::DeadlineExceeded
        }
        other => other,
    });
    match response {
        Ok(_) => record.responded(),
        Err(_) => record.finish(&response),
    }
    response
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
    let server = server.clone();
    let over_websocket = Rc::clone(&handler);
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

/// The body of a response that may have any number of key-values.
pub(super) enum KeysJson {
    Whole(ResponseBody),
    Sliced(slices::Pieces),
}

impl KeysJson {
    pub fn of<B: Backend>(service: &Service<B>, reply: OpReply, call: &Call) -> Result<Self, ApiError> {
        let message = Message::of_reply(Format::Json, service.header(reply.revision()), reply)?;
        Ok(match message.into_body(service, || call.clone()) {
            slices::Body::Whole(json) => {
                let permit = service.server.limits().count_response(call.connection.as_ref(), json.len());
                Self::Whole(ResponseBody::new(json, permit))
            }
            slices::Body::Pieces(pieces) => Self::Sliced(pieces),
        })
    }

    /// An error after the first slice closes the connection, so the client knows that the body is incomplete.
    pub fn into_response(self) -> HttpResponse {
        let mut response = HttpResponse::Ok();
        response.content_type(ContentType::json());
        match self {
            Self::Whole(body) => response.body(body),
            Self::Sliced(frames) => response.streaming(frames.map_err(|error| error.reply().text)),
        }
    }
}

async fn method_not_allowed() -> HttpResponse {
    error_response(&ApiError::MethodNotAllowed)
}

pub(crate) fn error_response(error: &ApiError) -> HttpResponse {
    let reply = error.reply();
    let status = http_status(reply.code);
    if *error == ApiError::CertificateAtGateway {
        return text(status, format!("{}\n", reply.text));
    }
    HttpResponse::build(status).json(json!({ "code": i32::from(reply.code), "message": reply.text }))
}

/// Metadata and authenticated caller of a request. The header `Grpc-Metadata-X` contains the metadata `x`.
pub(crate) fn call<B: Backend>(service: &Service<B>, request: &HttpRequest) -> Result<Call, ApiError> {
    authenticate(service, request, anonymous_call(service, request)?)
}

/// As [`call`], without the caller.
pub(crate) fn anonymous_call<B: Backend>(
    service: &Service<B>,
    request: &HttpRequest,
) -> Result<Call, ApiError> {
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
    let record = CallRecord::begin(service.server.audit(), connection.as_ref());
    Ok(Call { record, ..Call::new(metadata, timeout, Source::Gateway, connection)? })
}

/// Adds the caller to the result of [`anonymous_call`].
pub(crate) fn authenticate<B: Backend>(
    service: &Service<B>,
    request: &HttpRequest,
    call: Call,
) -> Result<Call, ApiError> {
    let is_named = call.connection.as_ref().and_then(Connection::user).is_some_and(|name| !name.is_empty());
    if is_named && service.backend.current().auth().is_enabled() {
        call.record.reject_unparsed(request.path(), &ApiError::CertificateAtGateway);
        return Err(ApiError::CertificateAtGateway);
    }
    Ok(service.authenticated(call))
}

/// Parses the first JSON value of the body. An empty body means a message with default values.
fn parse<Q: Name + Default>(body: &[u8], limit: usize) -> Result<Q, ApiError> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(Q::default());
    }
    let Json::<Q>(message) = Json::deserialize(&mut Deserializer::from_slice(body))
        .map_err(|error| ApiError::BadJson(error.to_string()))?;
    match message.encoded_len() {
        bytes if bytes > limit => Err(ApiError::ReceivedTooLarge { bytes: bytes as u64, limit }),
        _ => Ok(message),
    }
}
