//! Lets HTTP clients look up hosts with [`dns`].

use futures::{FutureExt as _, future::BoxFuture};
use hyper_util::client::legacy::connect::{HttpConnector, dns::Name};
use quorate_config::dns;
use std::{
    io,
    net::SocketAddr,
    task::{Context, Poll},
    vec,
};

/// Opens TCP connections to the host and port of a URL with any scheme.
pub(crate) fn tcp_connector() -> HttpConnector<Resolver> {
    let mut tcp = HttpConnector::new_with_resolver(Resolver);
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Resolver;

impl tower::Service<Name> for Resolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, host: Name) -> Self::Future {
        // The connector sets the port.
        async move { Ok(dns::addresses(host.as_str(), 0).await?.into_iter()) }.boxed()
    }
}
