//! Connections between members: frames over TCP or TLS. Each member has two connections to each peer, so that
//! small control messages never wait behind bulk data.
//!
//! Each member opens its two connections, and every connection works in both directions. So it is enough if one of
//! two members can reach the other. Messages may be lost: the consensus actor sends important ones again.
//!
//! A member connects to the peers in its configuration and to any peer that has connected to it. The log,
//! which contains the configuration, may lag behind when a peer is new or has moved. So each hello contains
//! the URLs of its sender, from its flags and from its log.

pub(crate) mod accept;
mod clocks;
mod dial;
mod end;
pub(crate) mod frame;
pub(crate) mod limits;
mod link;
pub(crate) mod lobby;
mod peer_tls;
mod peers;
mod reach;
mod route;
#[cfg(test)]
mod tests;
mod traffic;
mod upgrade;

use crate::{clock::Clock, limits::byte_budget::ByteBudget, net::Stream, telemetry::throttle::Throttle};
pub(crate) use clocks::MemberClocks;
pub(crate) use dial::{ask, request_join};
use frame::{FrameReader, RECEIVE_BYTES};
use hello::{HelloReply, PROTOCOL, PeerIdentity};
use limits::{HELLO_BYTES, SILENCES_MAX};
pub use peer_tls::PeerTls;
use peers::Peers;
use quorate_core::{
    cluster::admission::{Addresses, Admission, AdmissionError, Dismissal, Roster},
    cluster::auto_join::{Application, JoinReply},
    cluster::start::Presence,
    consensus::{Configuration, Envelope},
    storage::codec,
    types::{ClusterId, Incarnation, MemberId},
};
use quorate_web::Observations;
pub(crate) use quorate_wire::hello;
use serde::Serialize;
use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{io::AsyncWriteExt as _, net::TcpListener, sync::watch};
pub use traffic::Traffic;
pub(crate) use upgrade::PEER_REQUEST;

/// An event from a connection of a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerEvent {
    /// Its sender is the member at the other end.
    Received(Envelope),
    /// The last control connection with this member closed, and no new one has reached it.
    Closed(MemberId),
    /// Peers report that this process must not run, and why.
    Banned(String),
    /// Peers report that this member was removed from the cluster.
    Removed,
    /// A peer has evidence that this process must stop.
    Dismissed(Dismissal),
    /// The cluster that this one has replaced still runs.
    Superseded(MemberId),
}

/// Receives events. While the future is pending, nothing more is read from that peer.
pub type Deliver = Arc<dyn Fn(PeerEvent) -> futures::future::BoxFuture<'static, ()> + Send + Sync>;
/// Returns the members as this member currently knows them.
pub type CurrentRoster = Arc<dyn Fn() -> Roster + Send + Sync>;
/// Returns the members as a quorum knows them after the call, or the reason why that is unknown.
pub type NewestRoster =
    Arc<dyn Fn() -> futures::future::BoxFuture<'static, Result<Roster, String>> + Send + Sync>;

/// Answers a question of another member's console.
pub type Answer = Arc<dyn Fn(Vec<u8>) -> futures::future::BoxFuture<'static, Vec<u8>> + Send + Sync>;

/// Answers a process that wants to become a member.
pub type AnswerApplication =
    Arc<dyn Fn(Application, SocketAddr) -> futures::future::BoxFuture<'static, JoinReply> + Send + Sync>;

/// Settings and callbacks of the transport.
#[derive(Clone)]
pub(crate) struct PeerSettings {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub incarnation: Incarnation,
    /// See [`PeerIdentity::token`].
    pub token: Option<u32>,
    /// A random number that identifies this process.
    pub process: u64,
    /// Whether this data directory has no entries from a leader yet.
    pub fresh: Arc<AtomicBool>,
    /// Time between two pings on a connection.
    pub ping_interval: Duration,
    /// The unit of timeouts on connections: the election timeout.
    pub silence: Duration,
    /// The configured URLs of this member. The logs of its peers may not contain them yet.
    pub peer_urls: Vec<String>,
    /// The body of `/version`.
    pub version_page: String,
    pub deliver: Deliver,
    pub roster: CurrentRoster,
    pub has_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    pub newest_roster: NewestRoster,
    /// The report to a starting process with this checksum of its token.
    pub describe: Arc<dyn Fn(u32) -> Presence + Send + Sync>,
    pub answer: Answer,
    pub sponsor: AnswerApplication,
    pub observations: Observations,
    pub traffic: Traffic,
    pub clocks: MemberClocks,
    pub tls: PeerTls,
}

/// Connections to all other members.
#[derive(Clone)]
pub(crate) struct Transport(Arc<Inner>);

struct Inner {
    settings: PeerSettings,
    admission: Mutex<Admission>,
    peers: Mutex<Peers>,
    rejections: Throttle,
    /// See [`Transport::open`].
    is_open: watch::Sender<bool>,
    /// Remaining budget for large frames that are being received.
    receiving: Arc<ByteBudget>,
}

impl Transport {
    #[must_use]
    pub(crate) fn new(settings: PeerSettings) -> Self {
        let admission = Mutex::new(
            Admission::new(settings.cluster, settings.member, settings.silence).with_token(settings.token),
        );
        let peers = Mutex::new(Peers::new(Addresses::new(settings.member, settings.peer_urls.clone())));
        Self(Arc::new(Inner {
            settings,
            admission,
            peers,
            rejections: Throttle::of_rejections(),
            is_open: watch::Sender::new(false),
            receiving: Arc::new(ByteBudget::new(RECEIVE_BYTES)),
        }))
    }

    /// Starts to connect to peers and to accept their connections. To be called once this incarnation is
    /// durable in the log. A process that ends before that starts again with the same incarnation, and peers
    /// that know the earlier process would reject it, as a member that has lost its data or runs on an old
    /// copy.
    pub fn open(&self) {
        self.0.is_open.send_replace(true);
    }

    async fn opened(&self) {
        // This fails only if the transport is gone.
        let _ = self.0.is_open.subscribe().wait_for(|is_open| *is_open).await;
    }

    /// Connects to new members and new addresses, and disconnects from members that were removed. Must be
    /// called within a Tokio runtime.
    pub fn configure(&self, configuration: &Configuration) {
        self.peers().configure(configuration, self);
    }

    fn peers(&self) -> MutexGuard<'_, Peers> {
        self.0.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a message. A message to an unknown member is dropped.
    pub fn send(&self, envelope: Envelope) {
        if let Some(peer) = self.peers().get(envelope.to) {
            peer.queues.push(envelope);
        }
    }

    /// Accepts connections of peers forever.
    pub async fn serve(self, listener: TcpListener, is_secure: bool) {
        accept::accept(self, listener, is_secure).await;
    }

    fn admission(&self) -> MutexGuard<'_, Admission> {
        self.0.admission.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks whether a process that has identified itself may connect.
    fn admit(&self, peer: &PeerIdentity, peer_urls: &[String]) -> Result<(), AdmissionError> {
        let roster = (self.0.settings.roster)();
        self.admission().check(peer, peer_urls, &roster, Clock.now().monotonic)
    }

    /// A connection without progress for this time is closed.
    fn stall(&self) -> Duration {
        self.0.settings.silence * SILENCES_MAX
    }

    fn hello_reader(&self, silence: Duration) -> FrameReader {
        FrameReader::new(HELLO_BYTES, silence, Arc::clone(&self.0.receiving))
    }

    /// Writes the last frame of a connection.
    async fn close_with(&self, stream: &mut Stream, frame: impl Serialize) -> io::Result<()> {
        self.close_with_bytes(stream, &codec::encoded(PROTOCOL, &frame)).await
    }

    async fn close_with_bytes(&self, stream: &mut Stream, frame: &[u8]) -> io::Result<()> {
        frame::write_all(stream, frame, self.stall()).await?;
        // The other side may have read the frame and closed the connection already.
        let _ = stream.shutdown().await;
        Ok(())
    }

    /// Passes on that this member must not run, if the reply says so.
    async fn report_rejection(&self, reply: HelloReply) {
        let event = match reply {
            HelloReply::Banned(reason) => PeerEvent::Banned(reason),
            HelloReply::Removed => PeerEvent::Removed,
            HelloReply::Dismissed(_, dismissal) => PeerEvent::Dismissed(dismissal),
            HelloReply::Accepted(_) | HelloReply::Rejected(_) => return,
        };
        (self.0.settings.deliver)(event).await;
    }

    /// Whether the roster has this id. The id in a hello is not authenticated, so metrics and clocks are kept
    /// only for the ids of members. This limits the number of metrics and clocks.
    fn is_member(&self, id: MemberId) -> bool {
        (self.0.settings.roster)().lists(id)
    }

    fn identity(&self) -> PeerIdentity {
        let settings = &self.0.settings;
        let roster = (settings.roster)();
        PeerIdentity {
            cluster: settings.cluster,
            member: settings.member,
            release: env!("CARGO_PKG_VERSION").into(),
            incarnation: settings.incarnation,
            process: settings.process,
            token: settings.token,
            fresh: settings.fresh.load(Ordering::Relaxed),
            restored: roster.lineage.restore(),
            lineage: roster.lineage.id,
            is_imported: roster.is_imported,
            has_leader: (settings.has_leader)(),
        }
    }
}
