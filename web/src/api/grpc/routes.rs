//! Serves one RPC: checks its headers, applies the limits, calls its method, and returns the response.

use crate::{
    api::grpc::{
        requests::Requests,
        responses::{ResponseBody, Responses},
        rpc_permit::{RpcPermit, admit},
        timeout,
    },
    api_error::ApiError,
    backend::{Backend, Source},
    limits::{UNCOUNTED_BYTES, connection::Connection},
    observe::{call_record::CallRecord, metrics::rpcs::RpcId, spans::Spans},
    options::METADATA_BYTES,
    server_context::ServerContext,
    service::{Call, Service, token},
};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header::CONTENT_TYPE};
use quorate_core::command::RequestError;
use std::{fmt, sync::Arc};
use tonic::{Status, body::Body};

/// The gRPC services of one worker. Cloning is cheap.
#[derive(Clone)]
pub struct Routes(Arc<Table>);

struct Table {
    server: ServerContext,
    identify: Box<Identify>,
    /// In the order of [`RpcId::all`].
    methods: Vec<Method>,
}

/// Tells a connection who its client is, from the headers of a call.
type Identify = dyn Fn(&Connection, &HeaderMap) + Send + Sync;

/// The code of an RPC, with the types of its messages erased.
pub(super) enum Method {
    /// Takes the only message of the client. Fails at once if the message cannot be decoded.
    OneRequest(Box<dyn Fn(Bytes, Call) -> Result<Responding, ApiError> + Send + Sync>),
    ManyRequests(Box<dyn Fn(Requests, Call) -> Responding + Send + Sync>),
}

pub(super) type Responding = BoxFuture<'static, Result<Responses, ApiError>>;

type Begun = (RpcId, RpcPermit, CallRecord, Result<Call, ApiError>, Requests);

/// The response to a request that is not served.
type Rejection = Box<Response<ResponseBody>>;

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Routes").finish_non_exhaustive()
    }
}

impl Routes {
    pub(super) fn new<B: Backend>(service: &Arc<Service<B>>, method_of: impl Fn(RpcId) -> Method) -> Self {
        let server = service.server.clone();
        let service = Arc::clone(service);
        let identify = Box::new(move |connection: &Connection, headers: &HeaderMap| {
            let credentials = || headers.get("token").or_else(|| headers.get("authorization"));
            service.identify(connection, || credentials().map(|given| token(given.as_bytes())));
        });
        Self(Arc::new(Table { server, identify, methods: RpcId::all().map(method_of).collect() }))
    }

    /// Serves an HTTP/2 request. Errors are responses, too. Dropping the future or the body of the response
    /// cancels the RPC.
    pub fn serve(
        self,
        request: Request<Body>,
        connection: Option<Connection>,
    ) -> impl Future<Output = Response<ResponseBody>> {
        if let Some(connection) = connection.as_ref().filter(|connection| !connection.has_user()) {
            (self.0.identify)(connection, request.headers());
        }
        // The call is open before the first poll, so that the host sees the right number of them.
        let permit = admit(self.0.server.limits(), connection.as_ref(), request.uri().path());
        self.serve_admitted(request, connection, permit)
    }

    async fn serve_admitted(
        self,
        request: Request<Body>,
        connection: Option<Connection>,
        permit: Result<RpcPermit, RequestError>,
    ) -> Response<ResponseBody> {
        let server = &self.0.server;
        let (rpc, permit, record, call, requests) = match self.begin(request, connection.as_ref(), permit) {
            Ok(begun) => begun,
            Err(rejection) => return *rejection,
        };
        let responses = match call {
            Ok(call) => self.respond(rpc, call, requests).await,
            Err(error) => Err(error),
        };
        match responses {
            Ok(responses) => responses.into_http(record, permit),
            Err(error) => {
                let status = Status::from(server.counted(error, connection.as_ref()));
                record.end_rpc(Some(&status));
                status.into_http()
            }
        }
    }

    /// Reads the headers. An error in place of the [`Call`] counts as the result of the RPC. A [`Rejection`]
    /// does not, because the RPC has not begun.
    fn begin(
        &self,
        request: Request<Body>,
        connection: Option<&Connection>,
        permit: Result<RpcPermit, RequestError>,
    ) -> Result<Begun, Rejection> {
        let server = &self.0.server;
        let reject = |status: StatusCode, error: ApiError| {
            let mut rejection = Status::from(server.counted(error, connection)).into_http();
            *rejection.status_mut() = status;
            Box::new(rejection)
        };
        let (head, body) = request.into_parts();
        let header = |name: &'static str| head.headers.get(name).map(HeaderValue::as_bytes);
        check_metadata_size(&head.headers).map_err(|error| reject(StatusCode::OK, error))?;
        // As in etcd, HTTP/2 serves only gRPC. Browsers and curl understand the HTTP status.
        check_content_type(&head.headers)
            .map_err(|error| reject(StatusCode::UNSUPPORTED_MEDIA_TYPE, error))?;
        let timeout = header(timeout::HEADER).map(timeout::of_grpc).transpose();
        let timeout = timeout.map_err(|error| reject(StatusCode::BAD_REQUEST, error))?;
        let rpc = find(head.uri.path()).map_err(|error| reject(StatusCode::OK, error))?;
        let is_gzip = uses_gzip(header("grpc-encoding")).map_err(|error| reject(StatusCode::OK, error))?;
        let permit = permit.map_err(|error| reject(StatusCode::OK, error.into()))?;

        let client = connection.and_then(Connection::address);
        let mut record = CallRecord::begin(server.audit(), connection);
        record.trace(Spans::of_rpc(server.spans(), rpc.name(), header, client));
        record.count(&server.metrics().rpcs, rpc, header("client-api-version"));
        let requests = Requests::new(body, server.clone(), connection.cloned(), rpc, is_gzip);
        let call = Call::new(header, timeout, Source::Grpc, connection.cloned());
        let call = call.map(|call| Call { record: record.clone(), ..call });
        Ok((rpc, permit, record, call, requests))
    }

    /// Calls the method. The client's deadline applies until the response begins.
    async fn respond(&self, rpc: RpcId, call: Call, mut requests: Requests) -> Result<Responses, ApiError> {
        let deadline = call.context.deadline;
        let responding = async {
            match &self.0.methods[rpc.index()] {
                // `requests` holds the memory of the message until the method returns.
                Method::OneRequest(method) => {
                    let message = requests.only().await?;
                    if message.len() > UNCOUNTED_BYTES && rpc.service() != "etcdserverpb.KV" {
                        // A lock may wait for ever.
                        requests.count_as_call(message.len())?;
                    }
                    method(message, call)?.await
                }
                Method::ManyRequests(method) => method(requests, call).await,
            }
        };
        Call::within_deadline(deadline, responding).await
    }
}

/// Counts the metadata as HTTP/2 counts header fields.
fn check_metadata_size(headers: &HeaderMap) -> Result<(), ApiError> {
    const OVERHEAD: usize = 32;
    let bytes = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + OVERHEAD).sum();
    if bytes > METADATA_BYTES { Err(ApiError::MetadataTooLarge(bytes)) } else { Ok(()) }
}

fn check_content_type(headers: &HeaderMap) -> Result<(), ApiError> {
    let content = headers.get(CONTENT_TYPE).and_then(|content| content.to_str().ok()).unwrap_or_default();
    match content.strip_prefix("application/grpc") {
        Some(rest) if rest.is_empty() || rest.starts_with(['+', ';']) => Ok(()),
        _ => Err(ApiError::NotGrpc(content.to_owned())),
    }
}

fn find(path: &str) -> Result<RpcId, ApiError> {
    RpcId::find(path).ok_or_else(|| {
        let name = path.trim_start_matches('/');
        let service = name.split_once('/').map_or(name, |(service, _)| service);
        if service != name && RpcId::all().any(|rpc| rpc.service() == service) {
            ApiError::UnknownMethodOf(path.to_owned())
        } else {
            ApiError::UnknownService(service.to_owned())
        }
    })
}

/// Whether the client may compress its messages (gRPC over HTTP/2, "Message-Encoding").
fn uses_gzip(encoding: Option<&[u8]>) -> Result<bool, ApiError> {
    match encoding {
        None | Some(b"" | b"identity") => Ok(false),
        Some(b"gzip") => Ok(true),
        Some(other) => Err(ApiError::UnknownEncoding(String::from_utf8_lossy(other).into_owned())),
    }
}
