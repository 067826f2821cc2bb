//! Connects generated gRPC clients to the routes, without a socket.

use futures::{FutureExt as _, future::BoxFuture};
use http::{Request, Response};
use quorate_web::{Connection, ResponseBody, ServerContext, backend::Backend};
use std::{
    convert::Infallible,
    task::{Context, Poll},
};
use tonic::body::Body;

/// A request may have its [`Connection`] in its extensions.
#[derive(Clone, Debug)]
pub(crate) struct Routes(quorate_web::Routes);

pub(crate) fn grpc_routes(backend: impl Backend, server: &ServerContext) -> Routes {
    Routes(quorate_web::grpc_routes(backend, server))
}

impl tower::Service<Request<Body>> for Routes {
    type Response = Response<ResponseBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let connection = request.extensions().get::<Connection>().cloned();
        self.0.clone().serve(request, connection).map(Ok).boxed()
    }
}
