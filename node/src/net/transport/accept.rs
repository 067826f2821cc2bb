//! The connections that other processes open, up to their hello.

use super::{
    PeerEvent, Transport,
    end::End,
    frame::{FrameReader, write_all},
    hello::{
        Channel, Hello, HelloReply, JOIN, JoinRequest, MAGIC, PROTOCOL, PeerRejection, QUESTION, Question,
        rejection_of_version,
    },
    limits::{ANSWER_TIMEOUT, HELLO_TIMEOUT},
    link::Link,
    peer_tls::prepare,
    upgrade::{self, Purpose},
};
use crate::{
    limits::descriptors::Descriptors,
    net::{Stream, slots::Slots, tls::CertificateRejection},
};
use quorate_core::{
    cluster::auto_join::JoinReply,
    command::Member,
    storage::codec::{self, FrameError},
};
use serde_json::{Value, json};
use std::{
    fmt,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

/// Pause after a failure to accept a connection, for example without a free file descriptor.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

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
        let transport = transport.clone();
        let unidentified = Arc::clone(&unidentified);
        tokio::spawn(async move {
            if let Err(end) = serve(&transport, stream, address, is_secure, &unidentified).await {
                reject(&transport, &address, &end);
            }
        });
        Slots::settle().await;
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
    let limit = HELLO_TIMEOUT.max(2 * settings.silence);
    let accepted = timeout(limit, settings.tls.accept(stream, is_secure)).await;
    let mut stream = accepted.map_err(|_| End::Foreign("the TLS handshake timed out"))??;
    let mut reader = transport.hello_reader(limit);
    let hello = timeout(limit, read_opening(&mut stream, &mut reader)).await;
    // The certificate is checked after the hello, so that the peer waits for the reply and can log the reason
    // of a rejection.
    let peer_urls = match &hello {
        Ok(Ok(opening)) => opening.peer_urls(),
        _ => &[],
    };
    let certificate = settings.tls.check(&stream, address, peer_urls).await;
    let hello = match hello {
        Ok(Ok(Opening::Hello(hello))) => hello,
        Ok(Ok(request)) => {
            return answer(transport, &mut stream, address, request, certificate).await.map(|()| None);
        }
        Ok(Err(End::Frame(FrameError::Version { found, .. }))) => {
            let (reason, reply) = rejection_of_version(found);
            transport.close_with_bytes(&mut stream, &reply).await?;
            return Err(End::Rejection(PeerRejection::Rejected(reason)));
        }
        Ok(Err(end)) => return Err(end),
        Err(_) => return Err(End::Foreign("no data received in time")),
    };
    let admitted = match certificate {
        Ok(()) => admit(transport, &hello).await,
        Err(reason) => Err(PeerRejection::Rejected(reason.to_string())),
    };
    if let Err(rejection) = admitted {
        transport.close_with(&mut stream, rejection.clone().into_reply()).await?;
        return Err(End::Rejection(rejection));
    }
    let out = codec::encoded(PROTOCOL, &HelloReply::Accepted(transport.identity()));
    write_all(&mut stream, &out, transport.stall()).await?;
    Ok(Some((stream, reader, hello)))
}

async fn admit(transport: &Transport, hello: &Hello) -> Result<(), PeerRejection> {
    let settings = &transport.0.settings;
    let admitted = transport.admit(&hello.from, &hello.peer_urls);
    if let Err(error) = &admitted {
        let roster = (settings.roster)();
        if let Some(dismissal) = roster.dismissal_by(settings.member, &hello.from, &hello.peer_urls) {
            (settings.deliver)(PeerEvent::Dismissed(dismissal)).await;
        } else if hello.supersedes(settings.member, &roster, error) {
            (settings.deliver)(PeerEvent::Superseded(hello.from.member)).await;
        }
    }
    hello.check(settings.cluster, settings.member, admitted)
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
    let Some((stream, reader, hello)) =
        accepted.unwrap_or(Err(End::Foreign("too many connections that have not identified themselves")))?
    else {
        return Ok(());
    };
    let settings = &transport.0.settings;
    let link = Link::open(transport, &hello.from, hello.channel, &reader);
    if hello.channel == Channel::Control {
        // A peer that has connected with TLS cannot redirect this member to a URL without TLS.
        let urls: Vec<String> =
            hello.peer_urls.iter().filter(|url| !is_secure || url.starts_with("https:")).cloned().collect();
        transport.peers().connected(hello.from.member, &urls, transport);
    }
    let end = link.run(stream, reader, false).await;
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
            if transport.is_member(member) {
                settings.traffic.receive_failed(member);
            }
            reject(transport, &member, &other);
        }
    }
    Ok(())
}

/// Answers a single request. A process with a rejected certificate learns at most the reason.
async fn answer(
    transport: &Transport,
    stream: &mut Stream,
    address: SocketAddr,
    request: Opening,
    certificate: Result<(), CertificateRejection>,
) -> Result<(), End> {
    let settings = &transport.0.settings;
    match request {
        Opening::Join(request) => {
            let reply = match (&certificate, request) {
                (Err(rejection), _) => JoinReply::Wait(rejection.to_string()),
                // The sponsor calls back at these URLs. Only with TLS does that prove that the certificate covers them.
                (_, JoinRequest::Join(Some(application)))
                    if matches!(stream, Stream::Right(_))
                        && !application.peer_urls.iter().all(|url| url.starts_with("https:")) =>
                {
                    JoinReply::Wait(
                        "uses TLS, and accepts only https:// in --initial-advertise-peer-urls".into(),
                    )
                }
                (_, JoinRequest::Join(Some(application))) => (settings.sponsor)(application, address).await,
                (_, JoinRequest::Join(None)) => list_members(transport).await,
                (_, JoinRequest::Describe { token, .. }) => JoinReply::Running((settings.describe)(token)),
                (_, JoinRequest::Identify(_)) => {
                    JoinReply::Wait(format!("member {} still runs there", settings.member))
                }
            };
            transport.close_with(stream, reply).await?;
        }
        _ if certificate.is_err() => {}
        Opening::Question(question) => {
            transport.close_with(stream, (settings.answer)(question.body).await).await?
        }
        Opening::VersionPage => upgrade::respond(stream, "200 OK", &settings.version_page).await?,
        Opening::MembersPage => {
            let members: Value = (settings.roster)().members.iter().map(member_json).collect();
            upgrade::respond(stream, "200 OK", &members.to_string()).await?;
        }
        Opening::Hello(_) => unreachable!("a hello is no single request"),
    }
    Ok(certificate?)
}

/// As in etcd, empty fields are omitted.
fn member_json(member: &Member) -> Value {
    let mut fields = json!({ "id": member.id.0, "peerURLs": member.peer_urls });
    if member.is_learner {
        fields["isLearner"] = true.into();
    }
    if !member.name.is_empty() {
        fields["name"] = json!(member.name);
        fields["clientURLs"] = json!(member.client_urls);
    }
    fields
}

async fn list_members(transport: &Transport) -> JoinReply {
    let settings = &transport.0.settings;
    match timeout(ANSWER_TIMEOUT, (settings.newest_roster)()).await {
        Ok(Ok(roster)) => JoinReply::Accepted(roster.describe(settings.cluster)),
        Ok(Err(reason)) => JoinReply::Wait(reason),
        Err(_) => JoinReply::Wait("no answer from a quorum in time".into()),
    }
}

/// The first message of a connection.
pub(super) enum Opening {
    Hello(Hello),
    Question(Question),
    Join(JoinRequest),
    VersionPage,
    MembersPage,
}

impl Opening {
    /// The URLs that the sender gives for itself.
    pub(super) fn peer_urls(&self) -> &[String] {
        match self {
            Self::Hello(Hello { peer_urls, .. })
            | Self::Question(Question { peer_urls, .. })
            | Self::Join(JoinRequest::Identify(peer_urls) | JoinRequest::Describe { peer_urls, .. }) => {
                peer_urls
            }
            Self::Join(JoinRequest::Join(Some(application))) => &application.peer_urls,
            Self::Join(JoinRequest::Join(None)) | Self::VersionPage | Self::MembersPage => &[],
        }
    }
}

pub(super) async fn read_opening(stream: &mut Stream, reader: &mut FrameReader) -> Result<Opening, End> {
    match upgrade::accept(stream, reader).await? {
        Purpose::Version => return Ok(Opening::VersionPage),
        Purpose::Members => return Ok(Opening::MembersPage),
        Purpose::Peer => {}
    }
    if reader.expect(stream, QUESTION).await? {
        return Ok(Opening::Question(reader.read(stream).await?.body));
    }
    if reader.expect(stream, JOIN).await? {
        return Ok(Opening::Join(reader.read(stream).await?.body));
    }
    if !reader.expect(stream, MAGIC).await? {
        return Err(reader.unknown_data());
    }
    Ok(Opening::Hello(reader.read(stream).await?.body))
}
