//! The connections that this member opens: to its peers, and for single requests.

use super::{
    Transport,
    end::End,
    frame::{FrameReader, write_all},
    hello::{
        Channel, Hello, HelloReply, JOIN, JoinRequest, PROTOCOL, PeerIdentity, QUESTION, Question,
        check_answerer,
    },
    limits::{ANSWER_TIMEOUT, CONNECT_TIMEOUT_MAX, HELLO_TIMEOUT},
    link::Link,
    peer_tls::PeerTls,
    reach::Step,
    route::Route,
    upgrade,
};
use crate::{limits::byte_budget::ByteBudget, net::Stream, url::Url};
use quorate_core::{cluster::auto_join::JoinReply, storage::codec, types::MemberId};
use quorate_wire::frame::Frame;
use serde::de::DeserializeOwned;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::watch,
    time::{interval, timeout},
};

/// Maximum size of a list of members or of an answer to the console, which no real cluster reaches.
const REPLY_BYTES: usize = 1 << 20;
/// A question of the console fails after this time. The console may give up earlier.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Initial interval between attempts to connect. It doubles with each attempt.
const BACKOFF_FIRST: Duration = Duration::from_millis(20);
/// Maximum interval. If [`super::PeerSettings::silence`] is shorter, that applies: when a quorum comes back,
/// its members must connect before they can elect a leader.
const BACKOFF_LAST: Duration = Duration::from_millis(200);

type Connected = (Stream, FrameReader, PeerIdentity);

/// Maintains one outgoing connection to a peer.
pub(super) struct Dialler {
    pub transport: Transport,
    pub member: MemberId,
    pub channel: Channel,
    pub route: Arc<Route>,
    /// New addresses apply to the next connection, not to an existing one.
    pub addresses: watch::Receiver<Vec<Url>>,
}

impl Dialler {
    /// Runs forever, once the transport is open.
    pub async fn run(mut self) {
        self.transport.opened().await;
        let mut backoff = BACKOFF_FIRST;
        let mut limit = self.first_limit();
        let mut last_logged = String::new();
        let mut last_connected: Option<Instant> = None;
        for attempt in 0_usize.. {
            if self.addresses.wait_for(|known| !known.is_empty()).await.is_err() {
                return;
            }
            let started = Instant::now();
            let ended = match self.connect(attempt, limit).await {
                Ok(connected) => {
                    backoff = BACKOFF_FIRST;
                    limit = self.first_limit();
                    last_logged.clear();
                    let end = self.serve(connected).await;
                    self.transport.0.settings.traffic.send_failed(self.member);
                    last_connected = Some(Instant::now());
                    end
                }
                Err(end) => {
                    self.on_failed(&end);
                    // Behind a firewall, every attempt fails, which says nothing about the peer.
                    if last_connected.is_some_and(|at| at.elapsed() < self.first_limit()) {
                        self.route.dial_failed.notify_waiters();
                    }
                    end
                }
            };
            self.log(&ended, &mut last_logged);
            match ended {
                End::Reply(reply) => self.transport.report_rejection(*reply).await,
                End::Late { .. } => limit = limit.max(CONNECT_TIMEOUT_MAX.min(2 * limit)),
                _ => {}
            }
            backoff = match timeout(backoff.saturating_sub(started.elapsed()), self.addresses.changed()).await
            {
                Ok(_) => BACKOFF_FIRST,
                Err(_) => (backoff * 2).min(BACKOFF_LAST).min(self.transport.0.settings.silence),
            };
        }
    }

    fn first_limit(&self) -> Duration {
        2 * self.transport.0.settings.silence
    }

    /// An attempt with a long `limit` may still hang after the network has recovered, so short ones run beside it.
    async fn connect(&self, attempt: usize, limit: Duration) -> Result<Connected, End> {
        let short_attempts = async {
            let mut ticks = interval(self.first_limit());
            let mut attempt = attempt;
            loop {
                ticks.reset();
                attempt += 1;
                if let Ok(connected) = self.handshake(attempt, self.first_limit()).await {
                    return Ok(connected);
                }
                ticks.tick().await;
            }
        };
        let mut long = Box::pin(self.handshake(attempt, limit));
        if let Ok(ended) = timeout(self.first_limit(), &mut long).await {
            return ended;
        }
        tokio::select! {
            biased;
            ended = long => ended,
            connected = Box::pin(short_attempts) => connected,
        }
    }

    async fn handshake(&self, attempt: usize, limit: Duration) -> Result<Connected, End> {
        let transport = &self.transport;
        let mut urls = self.addresses.borrow().clone();
        // Each attempt begins with another address, because a foreign process may answer at an address that the
        // peer has left.
        let first = attempt % urls.len().max(1);
        urls.rotate_left(first);
        let hello = || {
            let peer_urls = transport.peers().addresses.own_urls();
            Hello { from: transport.identity(), to: self.member, channel: self.channel, peer_urls }.opening()
        };
        let mut reader = transport.hello_reader(Duration::MAX);
        let tls = &transport.0.settings.tls;
        let (mut stream, reply) =
            send_first(&urls, tls, &mut reader, hello, [limit, transport.stall()]).await?;
        let HelloReply::Accepted(peer) = reply else { return Err(End::Reply(Box::new(reply))) };
        if let Err(rejection) =
            check_answerer(&peer, self.member).and_then(|()| Ok(transport.admit(&peer, &[])?))
        {
            let _ = transport.close_with(&mut stream, Frame::Leave(rejection.clone().into_reply())).await;
            return Err(End::Rejection(rejection));
        }
        Ok((stream, reader, peer))
    }

    async fn serve(&self, (stream, reader, peer): Connected) -> End {
        tracing::info!(
            target: "quorate", remote_peer_id = %self.member, channel = ?self.channel,
            "established TCP streaming connection with remote peer"
        );
        let link = Link::open(&self.transport, &peer, self.channel, &reader);
        if self.channel == Channel::Control {
            self.transport.0.settings.observations.set_dial_error(self.member, None);
            self.transport.peers().show_connected(self.member, &self.transport);
        }
        link.run(stream, reader, true).await
    }

    fn on_failed(&self, end: &End) {
        let settings = &self.transport.0.settings;
        if self.channel == Channel::Control {
            settings.observations.set_dial_error(self.member, Some(end.to_string()));
        }
        if !self.route.is_open() {
            settings.traffic.pings_to(self.member).broken();
            settings.traffic.send_failed(self.member);
            self.route.queue.clear();
        }
    }

    fn log(&self, end: &End, last_logged: &mut String) {
        let text = end.to_string();
        if text != *last_logged {
            let address = self.addresses.borrow().iter().map(Url::as_str).collect::<Vec<_>>().join(",");
            // Launchers of etcd wait for exactly this error.
            let short = Some("cluster ID mismatch").filter(|short| text.contains(short));
            tracing::warn!(
                target: "quorate", remote_peer_id = %self.member, address, channel = ?self.channel,
                error = short.unwrap_or(&text), reason = short.map(|_| text.as_str()),
                "lost or could not establish the connection with remote peer"
            );
            *last_logged = text;
        }
    }
}

impl Drop for Dialler {
    fn drop(&mut self) {
        self.transport.0.settings.observations.set_dial_error(self.member, None);
    }
}

/// Sends a request of a starting process, or of its sponsor, to the process at one of these URLs.
pub(crate) async fn request_join(
    urls: &[String],
    tls: &PeerTls,
    request: &JoinRequest,
) -> Result<JoinReply, String> {
    let urls = Url::list(urls)?;
    let mut bytes = JOIN.to_vec();
    codec::encode(PROTOCOL, request, &mut bytes);
    // A sponsor must give up before its applicant does, so that the applicant learns the reason.
    let limit = if matches!(request, JoinRequest::Identify(_)) { HELLO_TIMEOUT } else { 2 * ANSWER_TIMEOUT };
    exchange(&urls, tls, bytes, limit).await
}

/// Sends a question of the console to the member at one of these URLs, and returns its answer.
///
/// # Errors
/// The reason why there is no answer.
pub(crate) async fn ask(transport: &Transport, urls: &[Url], body: Vec<u8>) -> Result<Vec<u8>, String> {
    let mut request = QUESTION.to_vec();
    let peer_urls = transport.peers().addresses.own_urls();
    codec::encode(PROTOCOL, &Question { peer_urls, body }, &mut request);
    exchange(urls, &transport.0.settings.tls, request, QUESTION_TIMEOUT).await
}

/// Sends one request on a connection of its own, and reads one frame.
async fn exchange<T: DeserializeOwned>(
    urls: &[Url],
    tls: &PeerTls,
    request: Vec<u8>,
    limit: Duration,
) -> Result<T, String> {
    let mut reader = FrameReader::new(REPLY_BYTES, Duration::MAX, Arc::new(ByteBudget::new(REPLY_BYTES)));
    let answered = send_first(urls, tls, &mut reader, || request, [limit; 2]).await;
    answered.map(|(_, reply)| reply).map_err(|end| end.to_string())
}

/// Connects, sends the first message and reads its reply, all within `limit`. `stall` as in [`PeerTls::connect`].
async fn send_first<T: DeserializeOwned>(
    urls: &[Url],
    tls: &PeerTls,
    reader: &mut FrameReader,
    message: impl FnOnce() -> Vec<u8>,
    [limit, stall]: [Duration; 2],
) -> Result<(Stream, T), End> {
    let step = Step::default();
    let steps = async {
        let (mut stream, url) = tls.connect(urls, stall, &step).await?;
        step.begin("the HTTP upgrade");
        upgrade::request(&mut stream, reader, &url).await?;
        step.begin("the wait for the first reply of the member");
        write_all(&mut stream, &message(), stall).await?;
        let reply = reader.read(&mut stream).await?.body;
        Ok((stream, reply))
    };
    timeout(limit, Box::pin(steps)).await.unwrap_or_else(|_| Err(End::Late { step: step.current(), limit }))
}
