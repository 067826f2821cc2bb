//! A connection between members, from the hello to the end.

use super::{
    PeerEvent, Transport,
    frame::{FrameReader, ReadError},
    hello::{
        Channel, ClusterReply, Hello, HelloReply, JOIN, JoinRequest, MAGIC, MEMBERS_REQUEST, PROTOCOL,
        PeerIdentity, PeerRejection, QUESTION, Question, check_answerer,
    },
    peer_tls::PeerTls,
};
use crate::{
    clock::Clock,
    limits::byte_budget::ByteBudget,
    limits::descriptors::Descriptors,
    net::{
        Stream,
        slots::Slots,
        tls::{CertificateRejection, REVOKED},
    },
    url::Url,
};
use prometheus_client::metrics::counter::Counter;
use quorate_core::{
    cluster::{admission::REMOVED, auto_join::JoinReply},
    storage::codec::{self, FrameError},
    types::MemberId,
};
use quorate_web::{Event, HexId, Observations};
use quorate_wire::{
    frame::{FRAME_BYTES, Frame},
    queue::Queue,
};
use serde::{Serialize, de::DeserializeOwned};
use socket2::SockRef;
use std::{
    collections::VecDeque,
    fmt, io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    time::{sleep, timeout},
};

/// Time from connecting to the reply to the hello. If twice [`super::PeerSettings::silence`] is shorter, that
/// applies.
pub(crate) const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a hello or its reply.
pub(crate) const HELLO_BYTES: usize = 4 << 10;
/// Maximum size of a list of members or of an answer to the console, which no real cluster reaches.
const REPLY_BYTES: usize = 1 << 20;
/// Time to answer a request for the members. A quorum may have to be asked, and a leader to be elected before
/// that.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// A question of the console fails after this time without progress. The console may give up earlier.
const QUESTION_STALL: Duration = Duration::from_secs(10);
/// Initial interval between attempts to connect. It doubles with each attempt.
const BACKOFF_FIRST: Duration = Duration::from_millis(20);
/// Maximum interval. If [`super::PeerSettings::silence`] is shorter, that applies: when a quorum comes back,
/// its members must connect before they can elect a leader.
const BACKOFF_LAST: Duration = Duration::from_millis(200);
/// Messages are encoded into writes of about this size.
const WRITE_BYTES: usize = 1 << 20;
/// A connection is closed after [`super::PeerSettings::silence`] times this number without progress: nothing
/// arrives, sent data is not acknowledged, or no more data can be sent. The peer is dialled again from then
/// on. So a new connection is ready when the network recovers, while TCP would retransmit on the old
/// connection only after minutes.
pub(crate) const SILENCES_MAX: u32 = 5;
/// The response to a ping. Nothing else is sent in this direction after the hello.
const PONG: u8 = b'!';
/// Unanswered pings after which a connection is closed.
pub(crate) const PINGS_MAX: usize = 4_096;
/// The first bytes of an HTTP response, read as the length of a frame.
const HTTP: usize = u32::from_le_bytes(*b"HTTP") as usize;
/// Pause after a failure to accept a connection, for example without a free file descriptor.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The reason why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Certificate(#[from] CertificateRejection),
    #[error("connection closed")]
    Closed,
    #[error("{0}")]
    Frame(FrameError),
    #[error("{0}")]
    Rejection(PeerRejection),
    /// The peer has rejected this member.
    #[error("{}", match .0 {
        HelloReply::Rejected(reason) | HelloReply::Banned(reason) => format!("rejected by the peer: {reason}"),
        HelloReply::Removed => REMOVED.into(),
        HelloReply::Accepted(_) => "unexpected reply: the peer accepted the connection twice".into(),
    })]
    Reply(HelloReply),
    /// The other side does not follow the protocol between members.
    #[error("{0}")]
    Foreign(&'static str),
}

impl From<ReadError> for End {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Io(error) => Self::Io(error),
            ReadError::Closed => Self::Closed,
            ReadError::Frame(FrameError::TooLong { length: HTTP, .. }) => {
                Self::Foreign("the other side speaks HTTP; a cluster cannot mix members of Quorate and etcd")
            }
            ReadError::Frame(error) => Self::Frame(error),
        }
    }
}

/// Limits the time for which sent data may stay unacknowledged. The default of the kernel is about 15
/// minutes.
pub(super) fn prepare(stream: &TcpStream, stall: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_user_timeout(Some(stall.max(Duration::from_millis(1))))
}

/// Writes and flushes all bytes. Fails if no byte can be written for the duration `stall`.
async fn write_all(
    writer: &mut (impl AsyncWrite + Unpin),
    mut bytes: &[u8],
    stall: Duration,
) -> io::Result<()> {
    while !bytes.is_empty() {
        match timeout(stall, writer.write(bytes)).await?? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => bytes = &bytes[written..],
        }
    }
    timeout(stall, writer.flush()).await?
}

/// Writes the last frame of a connection.
async fn close_with(transport: &Transport, stream: &mut Stream, frame: impl Serialize) -> io::Result<()> {
    write_all(stream, &codec::encoded(PROTOCOL, &frame), transport.stall()).await?;
    // The other side may have read the frame and closed the connection already.
    let _ = stream.shutdown().await;
    Ok(())
}

/// Maintains an outgoing connection to a peer forever, once the transport is open. New addresses apply to the
/// next connection, not to an existing one.
pub(super) async fn dial(
    transport: Transport,
    member: MemberId,
    mut addresses: watch::Receiver<Vec<Url>>,
    channel: Channel,
    queue: Arc<Queue>,
) {
    transport.opened().await;
    let silence = transport.0.settings.silence;
    let (hello_timeout, backoff_last) = (HELLO_TIMEOUT.min(2 * silence), BACKOFF_LAST.min(silence));
    let mut backoff = BACKOFF_FIRST;
    let mut last_logged = String::new();
    for attempt in 0_usize.. {
        let mut known = addresses.borrow_and_update().clone();
        if known.is_empty() {
            match addresses.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        let address = known.iter().map(Url::as_str).collect::<Vec<_>>().join(",");
        // Each attempt begins with another address, because a foreign process may answer at an address that
        // the peer has left.
        let first = attempt % known.len();
        known.rotate_left(first);
        let started = Instant::now();
        let connected = timeout(hello_timeout, handshake(&transport, member, &known, channel)).await;
        let (ended, pause) = match connected.unwrap_or_else(|_| Err(End::Io(io::ErrorKind::TimedOut.into())))
        {
            Ok((stream, peer)) => {
                tracing::info!(
                    target: "quorate", remote_peer_id = %member, ?channel,
                    "established TCP streaming connection with remote peer"
                );
                backoff = BACKOFF_FIRST;
                last_logged.clear();
                queue.clear();
                let settings = &transport.0.settings;
                // Counted once, although there are two connections to each peer.
                let _connected = (channel == Channel::Control).then(|| {
                    let counted = settings.traffic.connected(settings.member, member);
                    (counted, Observed::new(&settings.observations, member))
                });
                let revoked = settings.tls.until_revoked(&stream);
                let ended = tokio::select! {
                    ended = send(&transport, stream, &peer, &queue) => ended,
                    () = revoked => End::Foreign(REVOKED),
                };
                (ended, backoff)
            }
            Err(end) => (end, backoff.saturating_sub(started.elapsed())),
        };
        transport.0.settings.traffic.pings_to(member).broken();
        transport.0.settings.traffic.send_failed(member);
        let text = ended.to_string();
        if text != last_logged {
            // Launchers of etcd wait for exactly this error.
            let short = Some("cluster ID mismatch").filter(|short| text.contains(short));
            tracing::warn!(
                target: "quorate", remote_peer_id = %member, address, ?channel,
                error = short.unwrap_or(&text), reason = short.map(|_| text.as_str()),
                "lost or could not establish the connection with remote peer"
            );
            last_logged = text;
        }
        if let End::Reply(reply) = ended {
            report_rejection(&transport, reply).await;
        }
        queue.clear();
        backoff = match timeout(pause, addresses.changed()).await {
            // The peer has new addresses.
            Ok(_) => BACKOFF_FIRST,
            Err(_) => (backoff * 2).min(backoff_last),
        };
    }
}

/// Shows a peer as connected in the console, until this is dropped.
struct Observed<'a>(&'a Observations, HexId);

impl<'a> Observed<'a> {
    fn new(observations: &'a Observations, member: MemberId) -> Self {
        observations.add(Event::PeerConnected { member: HexId(member) });
        Self(observations, HexId(member))
    }
}

impl Drop for Observed<'_> {
    fn drop(&mut self) {
        self.0.add(Event::PeerLost { member: self.1 });
    }
}

/// Passes on that this member must not run, if the reply says so.
async fn report_rejection(transport: &Transport, reply: HelloReply) {
    let event = match reply {
        HelloReply::Banned(reason) => PeerEvent::Banned(reason),
        HelloReply::Removed => PeerEvent::Removed,
        HelloReply::Accepted(_) | HelloReply::Rejected(_) => return,
    };
    (transport.0.settings.deliver)(event).await;
}

/// Asks the member at one of these URLs for the members of its cluster. The caller is not a member yet.
///
/// # Errors
/// The reason why there is no response.
pub async fn request_members(urls: &[Url], tls: &PeerTls) -> Result<ClusterReply, String> {
    let reply = timeout(2 * ANSWER_TIMEOUT, exchange(urls, tls, MEMBERS_REQUEST, 2 * ANSWER_TIMEOUT)).await;
    reply.map_err(|_| "no answer in time")?.map_err(|end| end.to_string())
}

/// Sends a request of `--auto-join` to the process at one of these URLs.
pub(crate) async fn request_join(
    urls: &[String],
    tls: &PeerTls,
    request: &JoinRequest,
) -> Result<JoinReply, String> {
    let (urls, mut bytes) = (Url::list(urls)?, JOIN.to_vec());
    codec::encode(PROTOCOL, request, &mut bytes);
    // A sponsor must give up before its applicant does, so that the applicant learns the reason.
    let limit = if matches!(request, JoinRequest::Apply(_)) { 2 * ANSWER_TIMEOUT } else { HELLO_TIMEOUT };
    let reply = timeout(limit, Box::pin(exchange(&urls, tls, &bytes, limit))).await;
    reply.map_err(|_| "no answer in time")?.map_err(|end| end.to_string())
}

/// Sends a question of the console to the member at one of these URLs, and returns its answer.
///
/// # Errors
/// The reason why there is no answer.
pub(crate) async fn ask(transport: &Transport, urls: &[Url], body: Vec<u8>) -> Result<Vec<u8>, String> {
    let (mut request, peer_urls) = (QUESTION.to_vec(), transport.peers().addresses.own_urls());
    codec::encode(PROTOCOL, &Question { peer_urls, body }, &mut request);
    exchange(urls, &transport.0.settings.tls, &request, QUESTION_STALL).await.map_err(|end| end.to_string())
}

/// Sends one request on a connection of its own, and reads one frame.
async fn exchange<T: DeserializeOwned>(
    urls: &[Url],
    tls: &PeerTls,
    request: &[u8],
    stall: Duration,
) -> Result<T, End> {
    let mut stream = tls.connect(urls, stall).await?;
    write_all(&mut stream, request, stall).await?;
    let mut reader = FrameReader::new(REPLY_BYTES, stall, Arc::new(ByteBudget::new(REPLY_BYTES)));
    Ok(reader.read(&mut stream).await?.body)
}

async fn handshake(
    transport: &Transport,
    member: MemberId,
    urls: &[Url],
    channel: Channel,
) -> Result<(Stream, PeerIdentity), End> {
    let mut stream = transport.0.settings.tls.connect(urls, transport.stall()).await?;
    let peer_urls = transport.peers().addresses.own_urls();
    let time = Some(transport.0.settings.clocks.own());
    let hello = Hello { from: transport.identity(), to: member, channel, peer_urls, time };
    write_all(&mut stream, &hello.opening(), transport.stall()).await?;
    let reply: HelloReply = transport.hello_reader().read(&mut stream).await?.body;
    let HelloReply::Accepted(peer) = reply else { return Err(End::Reply(reply)) };
    let admitted = check_answerer(&peer, member).and_then(|()| transport.admit(&peer, &[]));
    if let Err(rejection) = admitted {
        let _ = close_with(transport, &mut stream, Frame::Leave(rejection.clone().into_reply())).await;
        return Err(End::Rejection(rejection));
    }
    Ok((stream, peer))
}

/// Sends the queued messages until the connection ends.
async fn send(transport: &Transport, mut stream: Stream, peer: &PeerIdentity, queue: &Queue) -> End {
    let settings = &transport.0.settings;
    let sent_bytes = settings.traffic.sent_to(peer.member);
    let answers = settings.traffic.pings_to(peer.member);
    let mut out = Vec::new();
    let mut byte = [0; 1];
    // The times of the unanswered pings.
    let mut pings: VecDeque<Instant> = VecDeque::new();
    let mut pinged: Option<Instant> = None;
    loop {
        out.clear();
        tokio::select! {
            biased;
            read = stream.read(&mut byte) => match (read, byte, pings.pop_front()) {
                (Ok(1), [PONG], Some(sent)) => {
                    answers.answered(sent.elapsed());
                    continue;
                }
                (Ok(0), ..) => return End::Closed,
                (Ok(_), ..) => return End::Foreign("the peer sent unexpected data"),
                (Err(error), ..) => return End::Io(error),
            },
            taken = timeout(settings.ping_interval, queue.take(WRITE_BYTES)) => {
                for envelope in taken.unwrap_or_default() {
                    debug_assert_eq!(envelope.to, peer.member);
                    settings.traffic.appends_sent.count(&envelope.message);
                    codec::encode(PROTOCOL, &Frame::Message(envelope), &mut out);
                }
            }
        }
        let now = Instant::now();
        if pinged.is_none_or(|pinged| now - pinged >= settings.ping_interval) {
            if pings.len() == PINGS_MAX {
                return End::Foreign("the peer does not answer pings");
            }
            codec::encode(PROTOCOL, &Frame::Ping, &mut out);
            pings.push_back(now);
            pinged = Some(now);
        }
        // Writing has no time limit of its own. On a slow link, bytes leave all the time, but the kernel may
        // report no progress for longer than `stall`. If the peer acknowledges nothing or does not read,
        // `TcpUserTimeout` ends the connection.
        let written = stream.write_all(&out).await;
        if let Err(error) = written.and(stream.flush().await) {
            return End::Io(error);
        }
        sent_bytes.inc_by(out.len() as u64);
        // Release the memory of an unusually large message.
        out.shrink_to(2 * WRITE_BYTES);
    }
}

/// Accepts connections forever, once the transport is open: peers also learn the incarnation from the answer
/// to their hello. If there is no free file descriptor, it waits.
pub(super) async fn accept(transport: Transport, listener: TcpListener, is_secure: bool) {
    transport.opened().await;
    let unidentified = Arc::new(Slots::new(Descriptors::of_process().for_unidentified_peers()));
    let mut is_logged = false;
    loop {
        let (stream, address) = match listener.accept().await {
            Ok((stream, address)) => (stream, crate::net::canonical(address)),
            Err(error) => {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(
                        target: "quorate", error = %error,
                        "cannot accept a connection on peer endpoint"
                    );
                }
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        is_logged = false;
        let (transport, unidentified) = (transport.clone(), Arc::clone(&unidentified));
        tokio::spawn(async move {
            if let Err(end) = serve(&transport, stream, address, is_secure, &unidentified).await {
                reject(&transport, &address, &end);
            }
        });
    }
}

/// Logs a rejected connection, at a limited rate.
fn reject(transport: &Transport, from: &dyn fmt::Display, why: &dyn fmt::Display) {
    if let Some(suppressed) = transport.0.rejections.admit(Instant::now()) {
        tracing::warn!(
            target: "quorate", remote_addr = %from, error = %why, suppressed,
            "rejected connection on peer endpoint"
        );
    }
}

/// Accepts the hello of a peer. `None`: the process has only asked a question, and was answered.
async fn accept_hello(
    transport: &Transport,
    stream: TcpStream,
    address: SocketAddr,
    is_secure: bool,
) -> Result<Option<(Stream, FrameReader, Hello)>, End> {
    prepare(&stream, transport.stall())?;
    let settings = &transport.0.settings;
    let accepted = timeout(HELLO_TIMEOUT, settings.tls.accept(stream, is_secure)).await;
    let mut stream = accepted.map_err(|_| End::Foreign("the TLS handshake timed out"))??;
    let mut reader = transport.hello_reader();
    let hello = timeout(HELLO_TIMEOUT, read_opening(&mut stream, &mut reader)).await;
    // The certificate is checked after the hello, so that the peer waits for the reply and can log the reason
    // of a rejection.
    let peer_urls = match &hello {
        Ok(Ok(opening)) => opening.peer_urls(),
        _ => &[],
    };
    let certificate = settings.tls.check(&stream, address, peer_urls).await;
    let hello = match hello {
        Ok(Ok(Opening::Hello(hello))) => hello,
        Ok(Ok(Opening::Question(question))) => {
            certificate?;
            close_with(transport, &mut stream, (settings.answer)(question.body).await).await?;
            return Ok(None);
        }
        Ok(Ok(Opening::Join(request))) => {
            let reply = match (&certificate, request, &settings.sponsor) {
                (Err(rejection), ..) => JoinReply::Wait(rejection.to_string()),
                (_, JoinRequest::Apply(application), Some(sponsor)) => sponsor(application).await,
                (_, JoinRequest::Apply(_), None) => {
                    JoinReply::Wait("runs without --auto-join; set this flag on all members".into())
                }
                (_, JoinRequest::Identify(_), _) => {
                    JoinReply::Wait(format!("member {} still runs there", settings.member))
                }
            };
            close_with(transport, &mut stream, reply).await?;
            return certificate.map(|()| None).map_err(End::Certificate);
        }
        Ok(Ok(Opening::MembersRequest)) => {
            answer(transport, &mut stream, certificate.clone()).await?;
            return certificate.map(|()| None).map_err(End::Certificate);
        }
        Ok(Err(End::Frame(error @ FrameError::Version { .. }))) => {
            // A newer release needs a reply that it can read.
            let reason = format!(
                "release {} cannot read the first message of this connection: {error}",
                env!("CARGO_PKG_VERSION")
            );
            close_with(transport, &mut stream, HelloReply::Rejected(reason)).await?;
            return Err(End::Frame(error));
        }
        Ok(Err(end)) => return Err(end),
        Err(_) => return Err(End::Foreign("no data received in time")),
    };
    let admitted = certificate
        .map_err(|reason| PeerRejection::Rejected(reason.to_string()))
        .and_then(|()| match hello.check_receiver(settings.cluster, settings.member) {
            // A removed member must learn of its removal even if all members that it knows were replaced.
            Err(_) if (settings.roster)().removed.contains(&hello.from.member) => Err(PeerRejection::Removed),
            checked => checked,
        })
        .and_then(|()| transport.admit(&hello.from, &hello.peer_urls));
    if let Err(rejection) = admitted {
        close_with(transport, &mut stream, rejection.clone().into_reply()).await?;
        return Err(End::Rejection(rejection));
    }
    let out = codec::encoded(PROTOCOL, &HelloReply::Accepted(transport.identity()));
    write_all(&mut stream, &out, transport.stall()).await?;
    Ok(Some((stream, reader, hello)))
}

/// Serves an accepted connection. Errors are those from before the hello was accepted.
async fn serve(
    transport: &Transport,
    stream: TcpStream,
    address: SocketAddr,
    is_secure: bool,
    unidentified: &Slots,
) -> Result<(), End> {
    let accepted = unidentified.run(accept_hello(transport, stream, address, is_secure)).await;
    let Some((mut stream, mut reader, hello)) =
        accepted.unwrap_or(Err(End::Foreign("too many connections that have not identified themselves")))?
    else {
        return Ok(());
    };
    let settings = &transport.0.settings;
    transport.admission().opened(&hello.from, hello.channel, Clock.now().monotonic);
    if let Some(time) = hello.time.filter(|_| is_member(transport, hello.from.member)) {
        settings.clocks.note(hello.from.member, time);
    }
    if hello.channel == Channel::Control {
        // A peer that has connected with TLS cannot redirect this member to a URL without TLS.
        let urls: Vec<String> =
            hello.peer_urls.iter().filter(|url| !is_secure || url.starts_with("https:")).cloned().collect();
        transport.peers().connected(hello.from.member, &urls, transport);
    }
    reader.relax(FRAME_BYTES, transport.stall());
    let revoked = settings.tls.until_revoked(&stream);
    let end = tokio::select! {
        end = receive(transport, &mut stream, &mut reader, &hello.from) => end,
        () = revoked => End::Foreign(REVOKED),
    };
    let is_gone = transport.admission().closed(&hello.from, hello.channel);
    let member = hello.from.member;
    match end {
        End::Closed | End::Io(_) => {
            if let Some(suppressed) = transport.0.rejections.admit(Instant::now()) {
                tracing::info!(
                    target: "quorate", remote_peer_id = %member, channel = ?hello.channel, suppressed,
                    "peer connection ended"
                );
            }
        }
        other => {
            if is_member(transport, member) {
                settings.traffic.receive_failed(member);
            }
            reject(transport, &member, &other);
        }
    }
    if is_gone {
        transport.peers().disconnected(member, transport);
        (settings.deliver)(PeerEvent::Closed(member)).await;
    }
    Ok(())
}

/// Whether the roster has this id. The id in a hello is not authenticated, so metrics and clocks are kept
/// only for the ids of members. This limits the number of metrics and clocks.
fn is_member(transport: &Transport, id: MemberId) -> bool {
    (transport.0.settings.roster)().members.iter().any(|member| member.id == id)
}

/// Sends the members of the cluster if the certificate of the process is accepted.
async fn answer(
    transport: &Transport,
    stream: &mut Stream,
    certificate: Result<(), CertificateRejection>,
) -> io::Result<()> {
    let settings = &transport.0.settings;
    let roster = async {
        certificate.map_err(|rejection| rejection.to_string())?;
        (settings.newest_roster)().await
    };
    let reply = match timeout(ANSWER_TIMEOUT, roster).await {
        Ok(Ok(roster)) => ClusterReply::Members(roster.describe(settings.cluster)),
        Ok(Err(reason)) => ClusterReply::Unknown(reason),
        Err(_) => ClusterReply::Unknown("no answer from a quorum in time".into()),
    };
    close_with(transport, stream, reply).await
}

/// The first message of a connection.
pub(super) enum Opening {
    Hello(Hello),
    MembersRequest,
    Question(Question),
    Join(JoinRequest),
}

impl Opening {
    /// The URLs that the sender gives for itself.
    pub(super) fn peer_urls(&self) -> &[String] {
        match self {
            Self::Hello(Hello { peer_urls, .. })
            | Self::Question(Question { peer_urls, .. })
            | Self::Join(JoinRequest::Identify(peer_urls)) => peer_urls,
            Self::Join(JoinRequest::Apply(application)) => &application.peer_urls,
            Self::MembersRequest => &[],
        }
    }
}

pub(super) async fn read_opening(stream: &mut Stream, reader: &mut FrameReader) -> Result<Opening, End> {
    if reader.expect(stream, MEMBERS_REQUEST).await?.is_ok() {
        return Ok(Opening::MembersRequest);
    }
    if reader.expect(stream, QUESTION).await?.is_ok() {
        return Ok(Opening::Question(reader.read(stream).await?.body));
    }
    if reader.expect(stream, JOIN).await?.is_ok() {
        return Ok(Opening::Join(reader.read(stream).await?.body));
    }
    if let Err(first) = reader.expect(stream, MAGIC).await? {
        return Err(End::Foreign(match first {
            0x16 => "received a TLS handshake, but this endpoint does not use TLS: use http://",
            b'A'..=b'Z' if first != MAGIC[0] => {
                "received an HTTP request, but this endpoint is for members only; clients must use \
                 --listen-client-urls, and a member of etcd cannot be in this cluster"
            }
            _ => "received unknown data instead of the protocol between members",
        }));
    }
    Ok(Opening::Hello(reader.read(stream).await?.body))
}

async fn receive(
    transport: &Transport,
    stream: &mut Stream,
    reader: &mut FrameReader,
    peer: &PeerIdentity,
) -> End {
    let settings = &transport.0.settings;
    let received_bytes = if is_member(transport, peer.member) {
        settings.traffic.received_from(peer.member)
    } else {
        Counter::default()
    };
    loop {
        // A peer pings four times per election timeout, so a silent peer has failed or is disconnected.
        let received = match reader.read::<Frame>(stream).await {
            Ok(received) => received,
            Err(error) => return error.into(),
        };
        received_bytes.inc_by(received.bytes as u64);
        if let Err(reason) = received.body.check(peer.member) {
            return End::Foreign(reason);
        }
        let frame = received.body;
        transport.admission().heard(peer, Clock.now().monotonic);
        match frame {
            // A removed member that missed its removal is informed when it reconnects.
            Frame::Ping if (settings.roster)().removed.contains(&peer.member) => {
                return End::Rejection(PeerRejection::Removed);
            }
            Frame::Ping => {
                if let Err(error) = write_all(stream, &[PONG], transport.stall()).await {
                    return End::Io(error);
                }
            }
            Frame::Message(envelope) => {
                settings.traffic.appends_received.count(&envelope.message);
                (settings.deliver)(PeerEvent::Received(envelope)).await;
            }
            Frame::Leave(answer) => {
                report_rejection(transport, answer.clone()).await;
                return End::Reply(answer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_of_etcd_are_named_as_the_reason() {
        let response = b"HTTP/1.1 400 Bad Request\r\n";
        let error = codec::split(response, usize::from(u16::MAX)).unwrap_err();
        let end = End::from(ReadError::Frame(error));
        assert!(end.to_string().contains("cannot mix members of Quorate and etcd"), "{end}");
    }
}
