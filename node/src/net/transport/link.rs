//! A connection after its hello. It works in both directions, whichever member has opened it. Both sides ping, and
//! close it if no byte of the peer arrives: a write can also succeed towards a proxy whose member is dead.

use super::{
    PeerEvent, Transport,
    end::End,
    frame::{FrameReader, Heard},
    hello::{Channel, PROTOCOL, PeerIdentity},
    route::Route,
};
use crate::{
    clock::Clock,
    net::{Stream, tls::REVOKED},
};
use prometheus_client::metrics::counter::Counter;
use quorate_core::{consensus::Envelope, storage::codec};
use quorate_wire::frame::{FRAME_BYTES, Frame};
use std::{convert::Infallible, future::pending, sync::Arc};
use tokio::{
    io::{AsyncWriteExt as _, ReadHalf, WriteHalf},
    runtime::Handle,
    sync::watch,
    time::{Duration, Instant, MissedTickBehavior, interval, timeout},
};

/// Messages are encoded into writes of about this size.
const WRITE_BYTES: usize = 1 << 20;

/// Counts as a connection of the peer until it is dropped.
pub(super) struct Link<'a> {
    transport: &'a Transport,
    peer: &'a PeerIdentity,
    channel: Channel,
    opened: Instant,
    heard: Heard,
    /// The newest ping of the peer.
    ping: watch::Sender<Option<Duration>>,
}

impl<'a> Link<'a> {
    pub fn open(
        transport: &'a Transport,
        peer: &'a PeerIdentity,
        channel: Channel,
        reader: &FrameReader,
    ) -> Self {
        transport.admission().opened(peer, channel, Clock.now().monotonic);
        let heard = reader.heard.clone();
        let ping = watch::Sender::new(None);
        Self { transport, peer, channel, opened: Instant::now(), heard, ping }
    }

    /// Sends and receives until the connection ends. The side that has dialled begins, because it may still reject
    /// the other.
    pub async fn run(self, stream: Stream, mut reader: FrameReader, has_dialled: bool) -> End {
        reader.relax(FRAME_BYTES, self.transport.stall());
        let revoked = self.transport.0.settings.tls.until_revoked(&stream);
        let (input, output) = tokio::io::split(stream);
        let Err(end) = tokio::select! {
            ended = self.receive(input, reader) => ended,
            ended = self.send(output, has_dialled) => ended,
            () = revoked => Err(End::Foreign(REVOKED)),
        };
        end
    }

    /// `None` while this member does not know the peer.
    fn route(&self) -> Option<Arc<Route>> {
        self.transport.peers().route(self.peer.member, self.channel)
    }

    async fn send(&self, mut output: WriteHalf<Stream>, has_dialled: bool) -> Result<Infallible, End> {
        let settings = &self.transport.0.settings;
        let mut pings = self.ping.subscribe();
        if !has_dialled {
            drop(pings.wait_for(Option::is_some).await);
            pings.mark_changed();
        }
        let mut sent_bytes = None;
        let mut ticks = interval(settings.ping_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut out = Vec::new();
        codec::encode(PROTOCOL, &Frame::Time(settings.clocks.own()), &mut out);
        loop {
            let mut add = |frame: Frame| codec::encode(PROTOCOL, &frame, &mut out);
            tokio::select! {
                biased;
                _ = ticks.tick() => add(Frame::Ping(self.opened.elapsed())),
                _ = pings.changed() => add(Frame::Pong(pings.borrow_and_update().unwrap_or_default())),
                messages = self.next_messages(has_dialled) => {
                    sent_bytes.get_or_insert_with(|| settings.traffic.sent_to(self.peer.member));
                    for envelope in messages {
                        settings.traffic.appends_sent.count(&envelope.message);
                        add(Frame::Message(envelope));
                    }
                }
            }
            // Writing has no time limit of its own. On a slow link, bytes leave all the time, but the kernel may
            // report no progress for long. If the peer does not read, `TcpUserTimeout` ends the connection.
            output.write_all(&out).await?;
            output.flush().await?;
            if let Some(sent_bytes) = &sent_bytes {
                sent_bytes.inc_by(out.len() as u64);
            }
            out.clear();
            // Release the memory of an unusually large message.
            out.shrink_to(2 * WRITE_BYTES);
        }
    }

    /// Waits until this connection is the carrier, and there are messages. Each ping calls this anew.
    async fn next_messages(&self, has_dialled: bool) -> Vec<Envelope> {
        let Some(route) = self.route() else { return pending().await };
        let mut carrier = route.carrier.subscribe();
        loop {
            let is_carrier = route.claim(&self.heard, has_dialled, self.transport.0.settings.silence);
            tokio::select! {
                biased;
                _ = carrier.changed() => {}
                messages = route.queue.take(WRITE_BYTES), if is_carrier => return messages,
            }
        }
    }

    async fn receive(&self, mut input: ReadHalf<Stream>, mut reader: FrameReader) -> Result<Infallible, End> {
        let settings = &self.transport.0.settings;
        let member = self.peer.member;
        let mut received_bytes: Option<Counter> = None;
        let mut is_doubted = None;
        loop {
            let received = reader.read::<Frame>(&mut input).await?;
            received.body.check(member).map_err(End::Foreign)?;
            is_doubted = is_doubted.or_else(|| (settings.roster)().doubts(settings.member, self.peer));
            if is_doubted == Some(true) {
                return Err(End::Closed);
            }
            let message =
                if let Frame::Message(envelope) = &received.body { Some(&envelope.message) } else { None };
            self.transport.admission().heard(self.peer, message, Clock.now().monotonic);
            match received.body {
                Frame::Message(envelope) => {
                    settings.traffic.appends_received.count(&envelope.message);
                    (settings.deliver)(PeerEvent::Received(envelope)).await;
                }
                Frame::Ping(_) if (settings.roster)().excludes(self.peer) => {
                    return Err(End::Foreign("the peer was removed, or has another lineage"));
                }
                Frame::Ping(sent) => {
                    self.ping.send_replace(Some(sent));
                    if received_bytes.is_none() && self.transport.is_member(member) {
                        received_bytes = Some(settings.traffic.received_from(member));
                        if self.channel == Channel::Control {
                            self.transport.peers().show_connected(member, self.transport);
                        }
                    }
                }
                // Only the round trips of the carrier include the time that messages wait.
                Frame::Pong(sent)
                    if received_bytes.is_some()
                        && self.route().is_some_and(|route| route.is_carrier(&self.heard)) =>
                {
                    settings.traffic.pings_to(member).answered(self.opened.elapsed().saturating_sub(sent));
                    settings.observations.heard_from(member);
                }
                Frame::Time(time) if self.transport.is_member(member) => settings.clocks.note(member, time),
                Frame::Pong(_) | Frame::Time(_) => {}
                Frame::Leave(reply) => {
                    self.transport.report_rejection(reply.clone()).await;
                    return Err(End::Reply(Box::new(reply)));
                }
            }
            if let Some(received_bytes) = &received_bytes {
                received_bytes.inc_by(received.bytes as u64);
            }
        }
    }
}

impl Drop for Link<'_> {
    fn drop(&mut self) {
        if let Some(route) = self.route() {
            route.release(&self.heard);
        }
        let was_last = self.transport.admission().closed(self.peer, self.channel);
        if was_last && let Ok(runtime) = Handle::try_current() {
            self.transport.peers().disconnected(self.peer.member, self.transport);
            runtime.spawn(report_if_gone(self.transport.clone(), self.peer.clone()));
        }
    }
}

/// A closed connection may only have been reset. The process of a peer has ended if no new connection reaches it,
/// and only then may its followers start an early election.
async fn report_if_gone(transport: Transport, peer: PeerIdentity) {
    let settings = &transport.0.settings;
    let route = transport.peers().route(peer.member, Channel::Control);
    if let Some(route) = route {
        let _ = timeout(settings.silence / 2, route.dial_failed.notified()).await;
    }
    if !transport.admission().is_connected(peer.member) {
        (settings.deliver)(PeerEvent::Closed(peer.member)).await;
    }
}
