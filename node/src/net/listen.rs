//! The client port: gRPC and HTTP/1.1 on one socket, with or without TLS, distinguished by the first bytes.
//! The worker that accepts a connection also serves it, including the TLS handshake.

mod acceptor;
pub mod authority;
pub(crate) mod client_io;
pub(crate) mod early_probes;
pub(crate) mod grpc_server;
mod joined_frames;
mod limiter;
pub(crate) mod ping_limit;
pub(crate) mod readiness;
mod relay;

use self::{
    client_io::{ClientIo, Rewound, Stream},
    grpc_server::GrpcServer,
    limiter::{Activity, ConnectionLimiter, IDLE_LONGEST},
    ping_limit::PingLimit,
    readiness::Readiness,
    relay::Relay,
};
use crate::{
    actors::{HubActor, Inbound, MemberHandle, Shared},
    net::{
        tls::{Acceptor, HTTP1_FIRST, HTTP2_FIRST, REVOKED, common_name},
        transport::PEER_REQUEST,
    },
    telemetry::{threads, throttle::Throttle},
    url::{Address, Url},
};
use actix_http::{HttpService, KeepAlive, Protocol};
use actix_server::{Server, ServerBuilder};
use actix_service::{IntoServiceFactory, Service, ServiceFactory, fn_factory, fn_service, map_config};
use actix_web::{App, dev::AppConfig, web::ServiceConfig};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryFutureExt as _};
use quorate_config::{Keepalive, dns};
use quorate_core::{command::limit::Limit, watch::HubLimits};
use quorate_web::{
    Connection, Origin, ServerContext, configure_http, configure_probes, grpc_routes, handle_http,
    remote_addr,
};
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
use std::{
    cell::OnceCell,
    fs, io,
    net::SocketAddr,
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, DuplexStream},
    net::{TcpStream, UnixStream},
    sync::mpsc,
    time::timeout,
};
use tokio_util::either::Either;

/// Time to receive the first bytes of a connection.
pub(crate) const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(30);
/// Every HTTP/2 connection begins with this (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Maximum number of connections of one worker, even if there are file descriptors for more.
pub(crate) const WORKER_CONNECTIONS: usize = 25_000;
/// 1/N of the connection limit, where N is this number, is reserved for new connections while idle ones are
/// being closed. Once this reserve is used up, new connections wait in the backlog of the kernel.
const CLOSING_PART: usize = 8;
/// Interval between TCP keepalive probes on an idle connection.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// Unsent bytes that the kernel accepts for one socket. With megabytes, a slow reader would seem to be stalled.
const UNSENT_BYTES: u32 = 512 << 10;
/// Seconds that open requests may take during a shutdown.
const SHUTDOWN_SECONDS: u64 = 1;
/// Connections waiting to be accepted, as in the standard library.
const BACKLOG: i32 = 4_096;

/// Sends responses without delay, and detects clients that disappeared without closing the connection.
/// Accepted sockets inherit the options of the listener.
fn set_options(listener: &std::net::TcpListener) -> io::Result<()> {
    let socket = SockRef::from(listener);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_notsent_lowat(UNSENT_BYTES)?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))
}

/// A socket that is bound and not served yet.
#[derive(Debug)]
pub(crate) enum Bound {
    Tcp(std::net::TcpListener),
    Unix(std::os::unix::net::UnixListener),
}

impl Bound {
    /// The URL for clients, with the actual port.
    #[must_use]
    pub fn describe(&self, is_secure: bool) -> String {
        let s = if is_secure { "s" } else { "" };
        match self {
            Self::Tcp(listener) => listener
                .local_addr()
                .map_or_else(|error| error.to_string(), |address| format!("http{s}://{address}")),
            Self::Unix(listener) => {
                let address = listener.local_addr().ok();
                let path = address.as_ref().and_then(|address| address.as_pathname());
                format!("unix{s}://{}", path.map_or("?".into(), |path| path.display().to_string()))
            }
        }
    }
}

/// A bound socket, and the URL schemes that it serves.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub bound: Bound,
    pub is_plain: bool,
    pub is_secure: bool,
}

impl Endpoint {
    /// The URLs for clients.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        let schemes = [self.is_plain.then_some(false), self.is_secure.then_some(true)];
        schemes.into_iter().flatten().map(|is_secure| self.bound.describe(is_secure)).collect()
    }

    /// Keeps the port, but refuses connections, so that clients choose another member instead of waiting.
    pub(crate) fn refuse_connections(&self) {
        if let Bound::Tcp(listener) = &self.bound {
            // After a failure, clients wait as they do for any starting member.
            let _ = SockRef::from(listener).shutdown(std::net::Shutdown::Read);
        }
    }

    /// Undoes [`Self::refuse_connections`].
    pub(crate) fn accept_connections(&self) -> io::Result<()> {
        let Bound::Tcp(listener) = &self.bound else { return Ok(()) };
        SockRef::from(listener).listen(BACKLOG)
    }

    /// Applies options, with TLS only if a URL of this endpoint has a secure scheme.
    #[must_use]
    pub fn with_options(self, options: &ListenerOptions) -> (Bound, ListenerOptions) {
        let tls = options.tls.clone().filter(|_| self.is_secure);
        (self.bound, ListenerOptions { is_plain: self.is_plain, tls, ..options.clone() })
    }
}

/// The URL of a flag cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {url} (--{flag})")]
pub(crate) struct ListenError {
    url: Url,
    flag: String,
    source: io::Error,
}

/// Binds the URLs of a flag. Two URLs that differ only in their scheme share a socket.
///
/// # Errors
/// As [`bind`].
pub(crate) fn bind_all(urls: &[Url], flag: &str, reuse_port: bool) -> Result<Vec<Endpoint>, ListenError> {
    let mut endpoints: Vec<(Address, Endpoint)> = Vec::new();
    for url in urls {
        let address = url.address();
        let is_secure = url.is_secure();
        if let Some((_, endpoint)) = endpoints.iter_mut().find(|(bound, _)| *bound == address) {
            endpoint.is_plain = true;
            endpoint.is_secure = true;
        } else {
            let bound = bind(url, flag, reuse_port)?;
            endpoints.push((address, Endpoint { bound, is_plain: !is_secure, is_secure }));
        }
    }
    Ok(endpoints.into_iter().map(|(_, endpoint)| endpoint).collect())
}

/// Binds a URL. `flag` is named in errors. `reuse_port`: other processes may listen on the port, too.
///
/// # Errors
/// Text with the flag and, if it can be found, the process that uses the port.
pub(crate) fn bind(url: &Url, flag: &str, reuse_port: bool) -> Result<Bound, ListenError> {
    let bound = match url.address() {
        Address::Unix(path) => {
            // Remove the socket file of a process that is gone.
            if std::os::unix::net::UnixStream::connect(&path)
                .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
            {
                let _ = fs::remove_file(&path);
            }
            std::os::unix::net::UnixListener::bind(path).map(Bound::Unix)
        }
        Address::Tcp { host, port } => {
            let on = |host: &str| bind_tcp(host, port, reuse_port);
            let listener = match host.as_str() {
                "localhost" => on("127.0.0.1"),
                // As in etcd, each wildcard accepts both IPv4 and IPv6, if the system has IPv6.
                "" | "0.0.0.0" | "::" => on("::").or_else(|_| on("0.0.0.0")),
                host => on(host),
            };
            listener.map(Bound::Tcp)
        }
    };
    let explain = |error: io::Error| match (error.kind(), url.address()) {
        (io::ErrorKind::AddrInUse, Address::Tcp { port, .. }) => {
            let (by, remedy) = match holder_of(port) {
                Some(pid) if pid == std::process::id() => {
                    (" by this member".to_owned(), "use a different port for every URL".to_owned())
                }
                Some(pid) => {
                    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
                    let name = name.trim();
                    (format!(" by {name} (pid {pid})"), format!("stop that process, or use another --{flag}"))
                }
                None => (String::new(), format!("stop the process that uses it, or use another --{flag}")),
            };
            io::Error::new(error.kind(), format!("the address is already in use{by}; {remedy}"))
        }
        _ => error,
    };
    bound.map_err(|error| ListenError { url: url.clone(), flag: flag.to_owned(), source: explain(error) })
}

/// Binds like the standard library, which lacks these options.
fn bind_tcp(host: &str, port: u16, reuse_port: bool) -> io::Result<std::net::TcpListener> {
    let address = dns::wait_for_addresses(host, port)?[0];
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(reuse_port)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// The id of the process that listens on a TCP port, if this user has the permission to see it.
fn holder_of(port: u16) -> Option<u32> {
    let inode = ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .find_map(|table| listener_inode(&fs::read_to_string(table).ok()?, port))?;
    let socket = format!("socket:[{inode}]");
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        let descriptors = fs::read_dir(process.path().join("fd")).ok()?.flatten();
        let mut targets = descriptors.flat_map(|descriptor| fs::read_link(descriptor.path()));
        targets.any(|target| target.as_os_str() == socket.as_str()).then_some(pid)
    })
}

/// Lines have the fields `sl local remote state .. inode`; the state 0A is LISTEN.
fn listener_inode(table: &str, port: u16) -> Option<u64> {
    table.lines().skip(1).find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (_, local_port) = fields.get(1)?.rsplit_once(':')?;
        let listens = *fields.get(3)? == "0A" && u16::from_str_radix(local_port, 16) == Ok(port);
        listens.then(|| fields.get(9)?.parse().ok())?
    })
}

/// The parts of a member that each worker needs to serve clients.
#[derive(Clone, Debug)]
pub(crate) struct WorkerContext {
    pub shared: Arc<Shared>,
    pub inbox: mpsc::Sender<Inbound>,
    pub server_context: ServerContext,
    pub hub_limits: HubLimits,
    /// Runs the idle watch hubs of all workers.
    pub parking_thread: actix::ArbiterHandle,
    pub max_concurrent_streams: u32,
    pub keepalive: Keepalive,
    pub stop: tokio::sync::watch::Receiver<bool>,
}

impl WorkerContext {
    /// The backend of the calling worker, with its own watch hub and queues.
    #[must_use]
    pub fn backend(&self) -> MemberHandle {
        thread_local! {
            static OWN: OnceCell<MemberHandle> = const { OnceCell::new() };
        }
        let start = || {
            let thread = threads::arbiter_without_sockets("watch-hub").handle();
            let hub = HubActor::start_on(
                &thread,
                self.parking_thread.clone(),
                Arc::clone(&self.shared),
                self.hub_limits,
            );
            MemberHandle::start_here(Arc::clone(&self.shared), hub, self.inbox.clone())
        };
        OWN.with(|own| own.get_or_init(start).clone())
    }
}

/// Options of a listening socket.
#[derive(Clone, Debug)]
pub(crate) struct ListenerOptions {
    /// Accept connections without TLS.
    pub is_plain: bool,
    pub tls: Option<Acceptor>,
    /// Accept only this protocol.
    pub only: Option<HttpVersion>,
    /// Serve only metrics and health checks, from this backend, even before the member is ready.
    pub probes: Option<MemberHandle>,
    pub readiness: Readiness,
    /// The socket of the member's own backup, which no other system user can reach. Every client is the user root, and
    /// is still served while the member stops.
    pub is_for_backup: bool,
    /// All sockets of a server share one limiter.
    pub limiter: Arc<ConnectionLimiter>,
}

impl ListenerOptions {
    /// Detects the protocol, after the TLS handshake if there is one.
    async fn open<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        mut io: T,
    ) -> Result<(HttpVersion, Bytes, Stream<T>), Rejected> {
        let (first, seen) = sniff(&mut io).await?;
        match (first, &self.tls) {
            (FirstBytes::Request(speaks), _) if self.is_plain => Ok((speaks, seen, Stream::Left(io))),
            (FirstBytes::Request(_), _) => Err(Rejected::Plain),
            (FirstBytes::Handshake, None) => Err(Rejected::Tls),
            // Boxed: otherwise every connection's future would reserve memory for the large state of a
            // handshake.
            (FirstBytes::Handshake, Some(tls)) => {
                // A client that offers both protocols may need gRPC. But until the member is ready, only the
                // first bytes of HTTP/1.1 can show that a request is for the console.
                let prefers_http2 =
                    self.only.map_or(self.readiness.is_ready(), |only| only == HttpVersion::Http2);
                Box::pin(handshake(tls, prefers_http2, Rewound::new(seen, io))).await
            }
        }
    }
}

impl Default for ListenerOptions {
    fn default() -> Self {
        Self {
            is_plain: true,
            tls: None,
            only: None,
            probes: None,
            readiness: Readiness::default(),
            is_for_backup: false,
            limiter: Arc::new(ConnectionLimiter::new(WORKER_CONNECTIONS)),
        }
    }
}

/// Runs a server until it is stopped.
///
/// # Errors
/// Threads that cannot be started.
pub(crate) async fn run(mut server: Server) -> io::Result<()> {
    // The first poll starts the threads.
    let begun = futures::poll!(&mut server);
    actix_rt::spawn(acceptor::lower_priority());
    match begun {
        Poll::Ready(ended) => ended,
        Poll::Pending => server.await,
    }
}

/// Creates a server for clients on all sockets, to be passed to [`run`]. `connections` is the maximum number
/// of open connections.
///
/// # Errors
/// A socket that cannot be registered.
pub(crate) fn serve(
    sockets: Vec<(Bound, ListenerOptions)>,
    workers: usize,
    connections: usize,
    context: &WorkerContext,
) -> io::Result<Server> {
    let limiter = Arc::new(ConnectionLimiter::new(connections - connections.div_ceil(CLOSING_PART)));
    let mut builder: ServerBuilder = Server::build()
        .workers(workers)
        .max_concurrent_connections(connections.div_ceil(workers))
        .shutdown_timeout(SHUTDOWN_SECONDS)
        .disable_signals();
    for (socket, options) in sockets {
        let context = context.clone();
        let options = ListenerOptions { limiter: Arc::clone(&limiter), ..options };
        if let Bound::Tcp(listener) = &socket {
            set_options(listener)?;
        }
        builder = match socket {
            Bound::Tcp(listener) => builder.listen("clients", listener, move || {
                let accept = |tcp: TcpStream| {
                    (tcp.peer_addr().ok().map(super::canonical), Accepted::Left(Either::Left(tcp)))
                };
                Worker::<Accepted>::factory::<TcpStream>(context.clone(), options.clone(), accept)
            })?,
            Bound::Unix(listener) => builder.listen_uds("clients", listener, move || {
                let accept = |unix: UnixStream| (None, Accepted::Left(Either::Right(unix)));
                Worker::<Accepted>::factory::<UnixStream>(context.clone(), options.clone(), accept)
            })?,
        };
    }
    Ok(builder.run())
}

/// One type for all kinds of connections, so that the servers for HTTP/1.1, HTTP/2 and TLS are compiled only once.
type Accepted = Either<Either<TcpStream, UnixStream>, DuplexStream>;

/// A connection that may also be the pipe of a [`Relay`].
trait Io: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    fn of_pipe(pipe: DuplexStream) -> Self;
}

impl Io for Accepted {
    fn of_pipe(pipe: DuplexStream) -> Self {
        Self::Right(pipe)
    }
}

#[cfg(test)]
impl Io for DuplexStream {
    fn of_pipe(pipe: DuplexStream) -> Self {
        pipe
    }
}

/// Serves an HTTP/1.1 connection.
type Http1<T> = Rc<dyn Fn(ClientIo<T>) -> futures::future::LocalBoxFuture<'static, ()>>;

/// The HTTP/1.1 and gRPC servers of a worker, for one listening socket.
struct Worker<T> {
    http1: Http1<T>,
    grpc: GrpcServer,
    server_context: ServerContext,
    ping_interval: Duration,
    rejections: Throttle,
    options: ListenerOptions,
}

impl<T: Io> Worker<T> {
    /// Lets actix-server start a worker, and pass connections to it.
    fn factory<S: 'static>(
        context: WorkerContext,
        options: ListenerOptions,
        accept: fn(S) -> (Option<SocketAddr>, T),
    ) -> impl ServiceFactory<S, Config = (), Response = (), Error = (), InitError = ()> {
        fn_factory(move || {
            Self::start(context.clone(), options.clone()).map_ok(Rc::new).map_ok(move |worker| {
                fn_service(move |socket: S| {
                    let worker = Rc::clone(&worker);
                    let (address, stream) = accept(socket);
                    async move {
                        worker.connection(stream, address).await;
                        Ok(())
                    }
                })
            })
        })
    }

    /// Runs on the worker's thread.
    async fn start(context: WorkerContext, options: ListenerOptions) -> Result<Self, ()> {
        threads::name_current(if options.probes.is_some() { "metrics-worker" } else { "client-worker" });
        let backend = options.probes.clone().unwrap_or_else(|| context.backend());
        let backend = if options.is_for_backup { backend.for_backup() } else { backend };
        let server_context = context.server_context.clone();
        let all = configure_http(backend.clone(), &server_context);
        let probes = configure_probes(backend.clone(), &server_context);
        let only_probes = options.probes.is_some();
        let app = App::new()
            .configure(
                move |config: &mut ServiceConfig| if only_probes { probes(config) } else { all(config) },
            )
            .wrap_fn(move |request, service| handle_http(server_context.options(), request, service));
        let app = map_config(app.into_factory(), |()| AppConfig::default());
        let factory = HttpService::build()
            // Idle connections stay open, because a request sent during the close would be lost. TCP
            // keepalive detects clients that are gone.
            .keep_alive(KeepAlive::Os)
            .on_connect_ext(|io: &ClientIo<T>, extensions| drop(extensions.insert(io.connection().clone())))
            .finish(app);
        let failed = |()| tracing::error!(target: "quorate", "cannot start the HTTP service");
        let service = Rc::new(factory.new_service(()).await.map_err(failed)?);
        let http1: Http1<T> = Rc::new(move |io| {
            let service = Rc::clone(&service);
            let address = io.connection().address();
            Box::pin(async move {
                // An error ends only this connection.
                let _ = service.call((io, Protocol::Http1, address)).await;
            })
        });
        let routes = grpc_routes(backend, &context.server_context);
        let api = context.server_context.options();
        let streams = context.max_concurrent_streams;
        let stop = (!options.is_for_backup).then_some(context.stop);
        let grpc = GrpcServer::new(routes, api, streams, &context.keepalive, stop);
        let server_context = context.server_context;
        let ping_interval = context.keepalive.ping_interval;
        Ok(Self {
            http1,
            grpc,
            server_context,
            ping_interval,
            rejections: Throttle::of_rejections(),
            options,
        })
    }

    async fn connection(&self, stream: T, address: Option<SocketAddr>) {
        let counted = self.options.limiter.count();
        let opened = tokio::select! {
            opened = self.options.open(stream) => opened,
            () = counted.must_close() => return,
        };
        match opened {
            Ok((speaks, ..)) if self.options.only.is_some_and(|only| only != speaks) => {
                self.reject(address, &Rejected::WrongEndpoint(speaks))
            }
            Ok((speaks, mut seen, mut io)) => {
                let readiness = &self.options.readiness;
                if !readiness.is_ready() {
                    let admitted = tokio::select! {
                        admitted = Box::pin(readiness.admit(seen, &mut io)) => admitted,
                        () = counted.must_close() => None,
                    };
                    let Some(admitted) = admitted else { return };
                    seen = admitted;
                }
                // The Host header is not checked with TLS, where DNS rebinding fails.
                let is_safe = matches!(io, Stream::Right(_));
                let shown = match &io {
                    Stream::Left(_) => None,
                    Stream::Right(io) => io.get_ref().1.peer_certificates(),
                };
                let certificate_name = shown.and_then(|shown| common_name(shown.first()?));
                let revocations =
                    self.options.tls.as_ref().map(Acceptor::revocations).cloned().unwrap_or_default();
                let revoked = revocations.until_revoked(shown);
                let names_user =
                    shown.is_some() && self.options.tls.as_ref().is_some_and(Acceptor::names_users);
                let connection = self.server_context.connect(Origin {
                    address,
                    has_certificate: shown.is_some(),
                    certificate_name: if self.options.is_for_backup {
                        Some("root".into())
                    } else {
                        certificate_name
                    },
                    names_user: names_user || self.options.is_for_backup,
                    skips_host_check: is_safe || self.options.is_for_backup,
                    is_for_probes: self.options.probes.is_some(),
                    is_early: !readiness.is_ready(),
                });
                let activity = Arc::clone(&counted.activity);
                let _ = activity.connection.set(connection.clone());
                let mut serving = pin!(self.serve(speaks, seen, io, connection.clone(), activity));
                tokio::select! {
                    () = &mut serving => return,
                    () = revoked => connection.close(REVOKED),
                    () = counted.must_close() => connection.close_for(Limit::Connections, IDLE_LONGEST),
                }
                serving.await;
            }
            Err(Rejected::Closed) => {}
            Err(rejected @ Rejected::Timeout) => {
                self.server_context.rejected(Limit::FirstBytesTimeout);
                self.reject(address, &rejected);
            }
            Err(rejected) => self.reject(address, &rejected),
        }
    }

    /// Returns when the connection is closed.
    async fn serve(
        &self,
        speaks: HttpVersion,
        seen: Bytes,
        io: Stream<T>,
        connection: Connection,
        activity: Arc<Activity>,
    ) {
        if speaks == HttpVersion::Http1 {
            return (self.http1)(ClientIo::http1(io, seen, connection, activity)).await;
        }
        // As in etcd, HTTP/2 serves other requests only with TLS, and its pings are then not limited.
        let is_only_grpc = matches!(io, Stream::Left(_)) || self.options.only == Some(HttpVersion::Http2);
        let pings = is_only_grpc.then(|| PingLimit::new(self.ping_interval));
        let io = ClientIo::http2(io, &seen, pings, connection.clone(), activity);
        if is_only_grpc {
            return self.grpc.serve(io, None).await;
        }
        let (relay, pipes) = Relay::new();
        let relaying = pipes.for_each_concurrent(None, |pipe| Box::pin(self.serve_pipe(pipe, &connection)));
        tokio::join!(self.grpc.serve(io, Some(relay)), relaying);
    }

    /// Serves one request of an HTTP/2 connection. It counts as a connection, because it needs as much memory.
    async fn serve_pipe(&self, pipe: DuplexStream, outer: &Connection) {
        let counted = self.options.limiter.count();
        let connection = self.server_context.connect(outer.origin().clone());
        let _ = counted.activity.connection.set(connection.clone());
        let io = Stream::Left(T::of_pipe(pipe));
        let serving = (self.http1)(ClientIo::http1(
            io,
            Bytes::new(),
            connection.clone(),
            Arc::clone(&counted.activity),
        ));
        tokio::select! {
            () = serving => {}
            () = counted.must_close() => connection.close_for(Limit::Connections, IDLE_LONGEST),
        }
        // If the client does not read, only the end of its connection frees the response.
        if let Some(why) = connection.close_reason() {
            outer.close(why);
        }
    }

    fn reject(&self, address: Option<SocketAddr>, why: &Rejected) {
        let Some(suppressed) = self.rejections.admit(Instant::now()) else { return };
        let address = remote_addr(address);
        tracing::warn!(
            target: "quorate", remote_addr = address, error = %why, suppressed,
            "rejected connection on client endpoint"
        );
    }
}

/// The protocol of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HttpVersion {
    Http1,
    Http2,
}

#[derive(Debug, thiserror::Error)]
enum Rejected {
    /// The client closed the connection before it sent a byte.
    #[error("closed")]
    Closed,
    #[error("no data received within {} s", FIRST_BYTES_TIMEOUT.as_secs())]
    Timeout,
    #[error("received a TLS handshake, but this endpoint does not use TLS: use http://")]
    Tls,
    #[error("received a request without TLS, but this endpoint requires TLS: use https://")]
    Plain,
    #[error("received neither HTTP/1.1 nor HTTP/2")]
    UnknownProtocol,
    #[error("received a connection of a member, but this endpoint is for clients: check the peer URLs")]
    Peer,
    /// Other URLs serve this protocol.
    #[error("received {}", match .0 {
        HttpVersion::Http1 => "HTTP/1.1, which is served at --listen-client-http-urls",
        HttpVersion::Http2 => "HTTP/2, which is served at --listen-client-urls",
    })]
    WrongEndpoint(HttpVersion),
    #[error("the client closed the connection after a few bytes")]
    Incomplete,
    #[error("{0}")]
    Io(io::Error),
}

/// The meaning of the first bytes of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FirstBytes {
    Request(HttpVersion),
    /// A TLS handshake.
    Handshake,
}

async fn handshake<T: AsyncRead + AsyncWrite + Unpin>(
    tls: &Acceptor,
    prefers_http2: bool,
    io: Rewound<T>,
) -> Result<(HttpVersion, Bytes, Stream<T>), Rejected> {
    let protocols = if prefers_http2 { HTTP2_FIRST } else { HTTP1_FIRST };
    let mut io = Box::new(tls.accept_for(protocols, io).await.map_err(Rejected::Io)?);
    match sniff(&mut io).await? {
        (FirstBytes::Request(speaks), seen) => Ok((speaks, seen, Stream::Right(io))),
        (FirstBytes::Handshake, _) => Err(Rejected::UnknownProtocol),
    }
}

/// Reads until the protocol is clear, and returns the bytes for a later reader. Peeking would busy-wait on an
/// incomplete preface.
async fn sniff(io: &mut (impl AsyncRead + Unpin)) -> Result<(FirstBytes, Bytes), Rejected> {
    let mut seen = BytesMut::with_capacity(1 << 10);
    let reading = async {
        loop {
            if io.read_buf(&mut seen).await.map_err(Rejected::Io)? == 0 {
                return Err(if seen.is_empty() { Rejected::Closed } else { Rejected::Incomplete });
            }
            if seen.starts_with(PREFACE) {
                return Ok(FirstBytes::Request(HttpVersion::Http2));
            }
            if seen.starts_with(PEER_REQUEST.as_bytes()) {
                return Err(Rejected::Peer);
            }
            // Keeps reading as long as more bytes could complete one of these prefixes.
            if !PREFACE.starts_with(&seen) && !PEER_REQUEST.as_bytes().starts_with(&seen) {
                return match seen[0] {
                    0x16 => Ok(FirstBytes::Handshake),
                    b'A'..=b'Z' | b'a'..=b'z' => Ok(FirstBytes::Request(HttpVersion::Http1)),
                    _ => Err(Rejected::UnknownProtocol),
                };
            }
        }
    };
    let first = timeout(FIRST_BYTES_TIMEOUT, reading).await.unwrap_or(Err(Rejected::Timeout))?;
    Ok((first, seen.freeze()))
}

#[cfg(test)]
mod tests;
