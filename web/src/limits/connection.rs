//! One client connection: its origin, its shares of the pools, and the way to close it when the client
//! stops reading.

use crate::{
    limits::{
        Limits,
        client::{Attachment, Client, ClientId},
        pool::{Account, POOLS},
    },
    observe::metrics::counters::Traffic,
};
use futures::task::AtomicWaker;
use quorate_core::{command::limit::Limit, kv::auth::UserId};
use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
};
use tokio::sync::watch;

/// A client connection, shared by its host (the code that owns the socket) and the API. The host passes it
/// with each request of the connection. Made by [`crate::ServerContext::connect`].
#[derive(Clone, Debug)]
pub struct Connection(Arc<State>);

/// The client at the other end, as far as the host knows it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Origin {
    /// `None` for a Unix socket.
    pub address: Option<SocketAddr>,
    /// Whether the client has shown a certificate.
    pub has_certificate: bool,
    /// Common name (CN) of the client's certificate.
    pub certificate_name: Option<String>,
    /// Whether requests without a token are authenticated as the user in the certificate's common name, or as
    /// the user with the empty name if the certificate has none.
    pub names_user: bool,
    /// Whether its requests skip the check of host names, see [`crate::Hosts`].
    pub skips_host_check: bool,
    /// Whether it has connected to `--listen-metrics-urls`, where host names restrict only web pages.
    pub is_for_probes: bool,
    /// Whether the member was not ready when it accepted the connection. Its state may be older than before
    /// its restart, so the connection is only for diagnosis in the console.
    pub is_early: bool,
}

/// The address of a client or member as logs show it; `None` is a Unix socket.
#[must_use]
pub fn remote_addr(address: Option<SocketAddr>) -> String {
    address.map_or_else(|| "unix".to_owned(), |address| address.to_string())
}

#[derive(Debug)]
struct State {
    origin: Origin,
    /// The client that new requests count for: first the address, then the user of the latest authenticated
    /// request.
    client: Mutex<Attachment>,
    accounts: [Account; POOLS],
    is_stranger: AtomicBool,
    written_bytes: AtomicU64,
    /// Each open call has a clone.
    calls: Arc<()>,
    limits: Arc<Limits>,
    traffic: Traffic,
    close_reason: OnceLock<&'static str>,
    host: AtomicWaker,
    disconnected: watch::Sender<bool>,
}

impl Connection {
    pub(crate) fn new(limits: &Arc<Limits>, traffic: &Traffic, origin: Origin) -> Self {
        let address = origin.address.map(|address| address.ip().to_canonical());
        let calls = Arc::new(());
        Self(Arc::new(State {
            origin,
            client: Mutex::new(limits.clients.connect(ClientId::Address(address), &calls)),
            accounts: Default::default(),
            is_stranger: AtomicBool::new(false),
            written_bytes: AtomicU64::new(0),
            calls,
            limits: Arc::clone(limits),
            traffic: traffic.clone(),
            close_reason: OnceLock::new(),
            host: AtomicWaker::new(),
            disconnected: watch::Sender::new(false),
        }))
    }

    /// For the host: counts bytes written to the client, which shows that the client reads.
    pub fn wrote(&self, bytes: usize) {
        self.0.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// For the host: counts bytes of a gRPC connection for `/metrics`.
    pub fn count_grpc(&self, received: usize, sent: usize) {
        self.0.traffic.received_bytes.inc_by(received);
        self.0.traffic.sent_bytes.inc_by(sent);
    }

    /// For the host: the client has closed its sending side and waits for no more responses. HTTP/2 reports
    /// that for each request instead.
    pub fn mark_disconnected(&self) {
        self.0.disconnected.send_replace(true);
    }

    /// For the host: whether [`Self::mark_disconnected`] was called.
    #[must_use]
    pub fn is_disconnected(&self) -> bool {
        *self.0.disconnected.borrow()
    }

    pub(crate) async fn disconnected(&self) {
        // The sender lives as long as `self`, so this never fails.
        let _ = self.0.disconnected.subscribe().wait_for(|disconnected| *disconnected).await;
    }

    /// For the host: the reason to close the connection, once there is one.
    #[must_use]
    pub fn close_reason(&self) -> Option<&'static str> {
        self.0.close_reason.get().copied()
    }

    /// For the host: waits for [`Self::close_reason`]. Only one task may wait.
    pub fn poll_close(&self, context: &mut Context<'_>) -> Poll<&'static str> {
        self.0.host.register(context.waker());
        self.close_reason().map_or(Poll::Pending, Poll::Ready)
    }

    /// Makes the host close the connection. The first reason is kept.
    pub fn close(&self, why: &'static str) {
        let _ = self.0.close_reason.set(why);
        self.0.host.wake();
    }

    /// As [`Self::close`], because of a limit.
    pub fn close_for(&self, limit: Limit, why: &'static str) {
        if self.close_reason().is_none() {
            self.rejected(limit);
        }
        self.close(why);
    }

    /// For the host: counts a connection that it closes because of a limit.
    pub fn rejected(&self, limit: Limit) {
        self.0.limits.rejections.add(limit, Some(self.client_id()));
    }

    /// For the host: counts a limit that makes the client wait.
    pub fn delayed(&self, limit: Limit) {
        self.0.limits.rejections.add_delay(limit);
    }

    /// The client at the other end.
    #[must_use]
    pub fn origin(&self) -> &Origin {
        &self.0.origin
    }

    /// `None` for a Unix socket.
    #[must_use]
    pub fn address(&self) -> Option<SocketAddr> {
        self.0.origin.address
    }

    /// The user that requests without a token are authenticated as, see [`Origin::names_user`].
    pub(crate) fn user(&self) -> Option<&str> {
        let origin = &self.0.origin;
        origin.names_user.then(|| origin.certificate_name.as_deref().unwrap_or_default())
    }

    /// Counts a call until the result is dropped.
    pub(crate) fn open_call(&self) -> Arc<()> {
        Arc::clone(&self.0.calls)
    }

    /// For the host: the number of open calls, including quiet watches.
    #[must_use]
    pub fn open_calls(&self) -> usize {
        Arc::strong_count(&self.0.calls) - 1
    }

    pub(crate) fn written_bytes(&self) -> u64 {
        self.0.written_bytes.load(Ordering::Relaxed)
    }

    /// Counts later requests of the connection against the limits of this user, after a request was
    /// authenticated as this user.
    pub(crate) fn serve(&self, user: UserId) {
        let mut attachment = self.0.client.lock().unwrap_or_else(PoisonError::into_inner);
        if attachment.client.id != ClientId::User(user) {
            *attachment = self.0.limits.clients.connect(ClientId::User(user), &self.0.calls);
            self.set_stranger(false);
        }
    }

    /// Whether a request of the connection was authenticated.
    pub(crate) fn has_user(&self) -> bool {
        matches!(self.client_id(), ClientId::User(_))
    }

    /// Whether the connection has called an API while that required a login, and has not shown one.
    #[must_use]
    pub fn is_stranger(&self) -> bool {
        self.0.is_stranger.load(Ordering::Relaxed)
    }

    pub(crate) fn set_stranger(&self, is_stranger: bool) {
        self.0.is_stranger.store(is_stranger, Ordering::Relaxed);
    }

    pub(crate) fn client(&self) -> Arc<Client> {
        Arc::clone(&self.0.client.lock().unwrap_or_else(PoisonError::into_inner).client)
    }

    pub(crate) fn client_id(&self) -> ClientId {
        self.0.client.lock().unwrap_or_else(PoisonError::into_inner).client.id
    }

    pub(super) fn accounts(&self) -> &[Account; POOLS] {
        &self.0.accounts
    }
}
