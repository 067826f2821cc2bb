//! Serves gRPC on the HTTP/2 connections of one worker.

use super::client_io::ClientIo;
use crate::config::Keepalive;
use futures::FutureExt as _;
use hyper::{body::Incoming, server::conn::http2::Builder, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use quorate_web::Routes;
use std::{convert::Infallible, pin::pin};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::watch,
};
use tonic::body::Body;

/// Maximum size of the headers of an HTTP/2 request. Above this, the connection is closed. Headers above
/// [`quorate_web::METADATA_BYTES`] are rejected, and the connection stays open.
pub(crate) const HTTP2_HEADER_BYTES: u32 = 1 << 20;
const HTTP2_STREAM_WINDOW: u32 = 1 << 20;
const HTTP2_CONNECTION_WINDOW: u32 = 8 << 20;

#[derive(Debug)]
pub(super) struct GrpcServer {
    http2: Builder<TokioExecutor>,
    routes: Routes,
    /// Becomes true when the member stops.
    stop: watch::Receiver<bool>,
}

impl GrpcServer {
    /// `streams`: maximum number of open RPCs of one connection.
    pub fn new(routes: Routes, streams: u32, keepalive: &Keepalive, stop: watch::Receiver<bool>) -> Self {
        let mut http2 = Builder::new(TokioExecutor::new());
        http2
            .timer(TokioTimer::new())
            .auto_date_header(false)
            .max_concurrent_streams(streams)
            // No limit, because the library counts reset streams over the whole life of a connection, which
            // may be months.
            .max_local_error_reset_streams(None)
            .keep_alive_interval(keepalive.interval)
            .keep_alive_timeout(keepalive.timeout)
            .max_header_list_size(HTTP2_HEADER_BYTES)
            .initial_stream_window_size(HTTP2_STREAM_WINDOW)
            .initial_connection_window_size(HTTP2_CONNECTION_WINDOW);
        Self { http2, routes, stop }
    }

    /// Returns when the connection is closed. Once the member stops, the connection accepts no new RPCs, and
    /// closes after the last open one.
    pub async fn serve<T: AsyncRead + AsyncWrite + Unpin + Send + 'static>(&self, io: ClientIo<T>) {
        let (routes, connection, mut stop) =
            (self.routes.clone(), io.connection().clone(), self.stop.clone());
        let service = service_fn(move |request: hyper::Request<Incoming>| {
            routes.clone().serve(request.map(Body::new), Some(connection.clone())).map(Ok::<_, Infallible>)
        });
        let serving = self.http2.serve_connection(TokioIo::new(io), service);
        // The connection runs in a task of its own, which waits in the same queue as the tasks of its RPCs.
        // So it runs after all RPCs that are ready, and sends their responses in one write.
        let task = tokio::spawn(async move {
            let mut serving = pin!(serving);
            tokio::select! {
                biased;
                _ = &mut serving => return,
                _ = stop.wait_for(|stop| *stop) => serving.as_mut().graceful_shutdown(),
            }
            // An error ends only this connection.
            let _ = serving.await;
        });
        let _ = task.await;
    }
}
