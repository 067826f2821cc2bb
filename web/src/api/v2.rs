//! The v2 API of etcd 3.4 over HTTP/1.1. `/v2/keys/...` is here; users and roles are in `auth`, the
//! membership in `members`.

mod auth;
mod calls;
pub(crate) mod direct;
mod error_message;
mod form;
mod members;
mod response;
mod stats;
mod watch;

use crate::{
    api::{
        http::plain_text::method_not_allowed,
        http::request_body::{Body, may_be_counted},
        http::response_body::ResponseBody,
    },
    api_error::ApiError,
    backend::{Backend, Consistency},
    limits::permit::{ResponsePermit, WithPermit},
    observe::{
        call_record::Step,
        load::{
            keys::{Keys, Outcome},
            prefix::Prefix,
        },
        metrics::{request_kind::RequestKind, slow_request::KeyPrefix},
    },
    service::{Call, Service},
};
use actix_web::{
    HttpRequest, HttpResponse,
    http::{Method, StatusCode, header::CONTENT_TYPE},
    web::{self, Payload, ServiceConfig},
};
use bytes::Bytes;
use form::{Form, Operation, Read};
use quorate_core::{
    command::V2Change,
    machine::View,
    types::Revision,
    v2::{Access, Caller, Error, ErrorCode, Event, Listing, NodePath, Request},
};
use response::{EventJson, Headers, from_api_error, wall_ms};
use std::{sync::Arc, time::SystemTime};

const KEYS: &str = "/v2/keys";
const METHODS: &str = "HEAD,GET,PUT,POST,DELETE";

pub(crate) fn configure<B: Backend>(config: &mut ServiceConfig, service: &Service<B>) {
    let keys = service.clone();
    let serve = move |request: HttpRequest, payload: Payload| {
        let service = keys.clone();
        async move { handle(&service, &request, payload).await }
    };
    // Routes are tried in the order of registration. The keys are a scope, which is matched by its prefix; a
    // resource would need a regular expression.
    config.service(web::scope(KEYS).default_service(web::to(serve)));
    auth::configure(config, service);
    members::configure(config, service);
    stats::configure(config, service);
}

async fn handle<B: Backend>(service: &Service<B>, request: &HttpRequest, payload: Payload) -> HttpResponse {
    if ![Method::HEAD, Method::GET, Method::PUT, Method::POST, Method::DELETE].contains(request.method()) {
        return method_not_allowed(METHODS);
    }
    let call = calls::begin(service, request);
    let served = serve(service, request, payload, &call).await;
    // The audit log omits the cause of an error, which may contain values.
    calls::end(&call, served.as_ref().map_err(|error| (error.code.http_status(), error.code.message())));
    served.unwrap_or_else(|error| response::error(&service.backend.status(), &error))
}

async fn serve<B: Backend>(
    service: &Service<B>,
    request: &HttpRequest,
    payload: Payload,
    call: &Call,
) -> Result<HttpResponse, Error> {
    admit(service, call)?;
    let node = path(request.uri().path());
    // As in etcd, only PUT and POST have a body, and only a form counts.
    let has_form = [Method::PUT, Method::POST].contains(request.method())
        && form::is_form(request.headers().get(CONTENT_TYPE))?;
    let admitted = match has_form && may_be_counted(request) {
        true => identify_writer(service, node.as_ref().ok(), call).await,
        false => Ok(()),
    };
    let body = if has_form { body(service, request, payload).await? } else { Bytes::new() };
    let form = Form::read(request.query_string(), &body)?;
    let (path, slash) = node?;
    let operation = form.parse(request.method(), path.clone())?;
    let writes = ![Method::GET, Method::HEAD].contains(request.method());
    let access = Access { writes, recursive: form.recursive()?, slash };
    call.record.describe(|subject| subject.node(path.or_slash(), access.recursive));
    admitted?;
    match operation {
        Operation::Read(read) => {
            let key = KeyPrefix::new(path.as_str().as_bytes());
            let keys = Keys::One(Prefix::of_v2(path.or_slash()), 0);
            let mut step = service.step(RequestKind::V2Read, key, call).with_keys(keys);
            let read = get(service, &path, &read, access, &mut step).await;
            let read = step.end(read, |_| Outcome::Read(0));
            let counters = &service.server.metrics().counters;
            if read.is_ok() { &counters.v2_reads } else { &counters.v2_reads_rejected }.add(access.recursive);
            read
        }
        Operation::Watch { point, from, stream } => {
            watch::respond(service, call.clone(), (point, from, stream), access).await
        }
        Operation::Change { request, without_node } => {
            change(service, request, access, without_node, call).await
        }
    }
}

fn admit<B: Backend>(service: &Service<B>, call: &Call) -> Result<(), Error> {
    let failed = |error: ApiError| from_api_error(service.server.counted(error, call.connection.as_ref()));
    service.admit(call, false).map_err(failed)
}

/// Returns the path of a node, and whether the URL ends with a slash. The prefix may be percent-encoded, too.
fn path(encoded: &str) -> Result<(NodePath, bool), Error> {
    let decoded = form::percent_decoded(encoded)?;
    Ok((NodePath::parse(decoded.strip_prefix(KEYS).unwrap_or(&decoded))?, decoded.ends_with('/')))
}

/// Decides whose share a large form takes, before it is read. An error is returned to the client only after those of
/// the form, as in etcd.
async fn identify_writer<B: Backend>(
    service: &Service<B>,
    node: Option<&(NodePath, bool)>,
    call: &Call,
) -> Result<(), Error> {
    let view = service.backend.current();
    let needs_login = view.auth().is_enabled() || view.v2_auth().is_enabled();
    let Some(connection) = call.connection.as_ref().filter(|connection| !connection.has_user()) else {
        return Ok(());
    };
    connection.set_stranger(needs_login);
    let Some((path, slash)) = node.filter(|_| needs_login) else { return Ok(()) };
    let access = Access { writes: true, recursive: false, slash: *slash };
    let caller = auth::permitted(service, &view, call, path, access).await?;
    connection.set_stranger(matches!(caller, Caller::Guest) && !auth::is_guarded(service, &view));
    Ok(())
}

async fn body<B: Backend>(
    service: &Service<B>,
    request: &HttpRequest,
    payload: Payload,
) -> Result<Bytes, Error> {
    Body::read_all(request, payload, service.server.limits())
        .await
        .map_err(|error| service.server.counted(error, request.conn_data()))
        .map_err(|error| Error::of_request(ErrorCode::InvalidForm, error.reply().text.into_owned()))
}

async fn get<B: Backend>(
    service: &Service<B>,
    path: &NodePath,
    read: &Read,
    access: Access,
    step: &mut Step<'_>,
) -> Result<HttpResponse, Error> {
    // The remaining time to live is computed with this member's clock.
    let show = |listing: Listing| response::listing(&listing, wall_ms(SystemTime::now()));
    let (index, WithPermit { response, permit }) =
        read_node::<B, Bytes>(service, path, read, access, step, show).await?;
    step.count(Outcome::Read(response.len() as u64));
    let head = Headers::new(&service.backend.status(), index);
    Ok(head.response(StatusCode::OK).body(ResponseBody::new(response, permit)))
}

/// Also returns the index of the tree. `show` is a part of the read, which may be long work.
async fn read_node<B: Backend, T: Send + 'static>(
    service: &Service<B>,
    path: &NodePath,
    read: &Read,
    access: Access,
    step: &mut Step<'_>,
    show: fn(Listing) -> T,
) -> Result<(u64, WithPermit<T>), Error> {
    let call = step.call;
    let consistency = if read.quorum { Consistency::Linearizable } else { Consistency::Serializable };
    let failed = |error: ApiError| from_api_error(service.server.counted(error, call.connection.as_ref()));
    let view = service.view_of_keys(consistency, step).await.map_err(failed)?;
    // The revision of the v3 keys says nothing about the tree.
    step.revision = None;
    auth::permitted(service, &view, call, path, access).await?;
    let bytes = view.v2_listing_bytes(path, read.recursive);
    let index = view.v2_index();
    let path = path.clone();
    let recursive = read.recursive;
    let bytes_max = service.server.options().response_bytes;
    let list = move |view: &View<B::Reader>| Ok(view.v2_get(&path, recursive, bytes_max as u64).map(show));
    let WithPermit { response, permit } =
        service.read_whole(view, bytes, call, list).await.map_err(failed)?;
    Ok((index, WithPermit { response: response?, permit }))
}

async fn write_node<B: Backend>(
    service: &Service<B>,
    request: Request,
    access: Access,
    call: &Call,
) -> Result<Arc<Event>, Error> {
    let view = service.backend.current();
    let caller = auth::permitted(service, &view, call, &request.path, access).await?;
    let guard = view.v2_auth().is_enabled().then_some((caller, access));
    let failed = |error| from_api_error(service.server.counted(error, call.connection.as_ref()));
    let bytes = form::request_bytes(&request);
    let event = service.propose(V2Change(request, guard), bytes, call).await.map_err(failed)??;
    Ok(event.expect("every change by a client has an event"))
}

async fn change<B: Backend>(
    service: &Service<B>,
    request: Request,
    access: Access,
    without_node: bool,
    call: &Call,
) -> Result<HttpResponse, Error> {
    let event = write_node(service, request, access, call).await?;
    let head = Headers::new(&service.backend.status(), event.index);
    call.record.set_revision(Revision(event.index.cast_signed()));
    let status = if event.is_created() { StatusCode::CREATED } else { StatusCode::OK };
    let (permit, shown) = if without_node {
        (ResponsePermit::default(), EventJson::action(event.action))
    } else {
        // The change is applied, so the response is sent even if there is no memory for it.
        (service.permit(event.bytes(), call).await.unwrap_or_default(), EventJson::event(&event))
    };
    Ok(head.response(status).body(ResponseBody::new(shown.line(), permit)))
}
