//! Serves gRPC on the HTTP/2 connections of one worker.

use super::{client_io::ClientIo, joined_frames::JoinedFrames, relay::Relay};
use crate::telemetry::throttle::Throttle;
use futures::FutureExt as _;
use http_body_util::Either;
use hyper::{body::Incoming, server::conn::http2::Builder, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use quorate_config::Keepalive;
use quorate_core::command::limit::Limit;
use quorate_web::{Options, Routes, STREAM_BYTES, remote_addr};
use std::{io, pin::pin, sync::Arc, time::Instant};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::watch,
};
use tonic::body::Body;

/// Maximum size of the headers of an HTTP/2 request. Above this, the connection is closed. Headers above
/// [`quorate_web::METADATA_BYTES`] are rejected, and the connection stays open.
pub(crate) const HTTP2_HEADER_BYTES: u32 = 1 << 20;
const CANCELLED_STREAMS_MIN: u32 = 1_024;

#[derive(Debug)]
pub(super) struct GrpcServer {
    http2: Builder<TokioExecutor>,
    routes: Routes,
    /// Maximum number of open RPCs of one connection.
    streams: u32,
    warnings: Arc<Throttle>,
    /// Becomes true when the member stops. `None` if the connections stay open until the process ends.
    stop: Option<watch::Receiver<bool>>,
}

impl GrpcServer {
    /// `streams`: the value of `--max-concurrent-streams`.
    pub fn new(
        routes: Routes,
        options: &Options,
        streams: u32,
        keepalive: &Keepalive,
        stop: Option<watch::Receiver<bool>>,
    ) -> Self {
        let streams = streams.min(options.connection_streams());
        let window = |bytes: usize| bytes.min(i32::MAX as usize) as u32;
        let mut http2 = Builder::new(TokioExecutor::new());
        http2
            .timer(TokioTimer::new())
            .auto_date_header(false)
            .max_concurrent_streams(streams)
            // No limit, because the library counts reset streams over the whole life of a connection, which
            // may be months.
            .max_local_error_reset_streams(None)
            // A client may cancel all its calls before a busy worker has seen them.
            .max_pending_accept_reset_streams(streams.max(CANCELLED_STREAMS_MIN) as usize)
            .keep_alive_interval(keepalive.interval)
            .keep_alive_timeout(keepalive.timeout)
            .max_header_list_size(HTTP2_HEADER_BYTES)
            .initial_stream_window_size(window(options.stream_window_bytes()))
            // More than the waiting requests of a client may fill, so that they never block its other requests.
            .initial_connection_window_size(window(options.streams * STREAM_BYTES));
        Self { http2, routes, streams, warnings: Arc::new(Throttle::of_rejections()), stop }
    }

    /// Returns when the connection is closed. Once the member stops, the connection accepts no new RPCs, and
    /// closes after the last open one. `relay` takes the requests that are no RPCs.
    pub async fn serve<T: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        &self,
        io: ClientIo<T>,
        relay: Option<Relay>,
    ) {
        let routes = self.routes.clone();
        let connection = io.connection().clone();
        let stop = self.stop.clone();
        let limit = self.streams;
        let warnings = Arc::clone(&self.warnings);
        let service = service_fn(move |request: hyper::Request<Incoming>| {
            if let Some(relay) = relay.as_ref().filter(|_| !Relay::is_grpc(&request)) {
                let relayed = relay.clone().send(request).map(|sent| Ok(sent?.map(Either::Right)));
                return relayed.boxed().right_future();
            }
            let serving = routes.clone().serve(request.map(Body::new), Some(connection.clone()));
            // The client holds further calls back itself, so the member can only report the last one.
            if connection.open_calls() >= limit as usize {
                connection.delayed(Limit::ConnectionStreams);
                if let Some(suppressed) = warnings.admit(Instant::now()) {
                    tracing::warn!(
                        target: "quorate", remote_addr = remote_addr(connection.address()), limit, suppressed,
                        "a connection uses all its streams, so its further calls wait: use more connections, \
                         or raise --max-concurrent-streams and --memory-budget-bytes"
                    );
                }
            }
            serving.map(|response| io::Result::Ok(response.map(Either::Left))).left_future()
        });
        let serving = self.http2.serve_connection(TokioIo::new(JoinedFrames::new(io)), service);
        // The connection runs in a task of its own, which waits in the same queue as the tasks of its RPCs.
        // So it runs after all RPCs that are ready, and sends their responses in one write.
        let task = tokio::spawn(async move {
            let mut serving = pin!(serving);
            if let Some(mut stop) = stop {
                tokio::select! {
                    biased;
                    _ = &mut serving => return,
                    _ = stop.wait_for(|stop| *stop) => serving.as_mut().graceful_shutdown(),
                }
            }
            // An error ends only this connection.
            let _ = serving.await;
        });
        let _ = task.await;
    }
}
