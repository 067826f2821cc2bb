//! The seam between the client and the network.

use futures::{FutureExt as _, future::BoxFuture};
use http::{HeaderValue, Request, Response};
use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
};
use tonic::{Status, body::Body};
use tower::{Service, ServiceExt as _};

type Responding = BoxFuture<'static, Result<Response<Body>, Status>>;

/// The way to one member, for any gRPC client of tonic. It adds the auth token to each request.
#[derive(Clone)]
pub struct Channel {
    send: Arc<dyn Fn(Request<Body>) -> Responding + Send + Sync>,
    pub(super) token: Token,
}

impl Channel {
    /// `send` makes one call. If it cannot connect, its error must have a [`tonic::ConnectError`] as a source.
    /// After any other error, the client assumes that the member may have received the request.
    pub fn new<F>(send: impl Fn(Request<Body>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Response<Body>, Status>> + Send + 'static,
    {
        Self { send: Arc::new(move |request| send(request).boxed()), token: Token::default() }
    }
}

impl From<tonic::transport::Channel> for Channel {
    fn from(connection: tonic::transport::Channel) -> Self {
        Self::new(move |request| {
            let responding = connection.clone().oneshot(request);
            responding.map(|response| response.map_err(|error| Status::from_error(Box::new(error))))
        })
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Responding;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Responding {
        if let Some(token) = self.token.get() {
            request.headers_mut().insert("token", token);
        }
        (self.send)(request)
    }
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel").finish_non_exhaustive()
    }
}

/// The channels of a client share one token, because all members accept it.
#[derive(Clone, Debug, Default)]
pub(super) struct Token(Arc<Mutex<Option<HeaderValue>>>);

impl Token {
    fn get(&self) -> Option<HeaderValue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn set(&self, mut token: HeaderValue) {
        token.set_sensitive(true);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(token);
    }
}
