//! A limit for HTTP/2 pings, with the rules of gRPC servers in Go: frequent pings are allowed only while a
//! stream is open. A client that pings too often receives GOAWAY with the reason, and is disconnected.

use super::authority::FRAME_HEAD_BYTES;
use std::{
    collections::HashSet,
    io::IoSlice,
    time::{Duration, Instant},
};

/// Pings that may come too early in succession.
pub(crate) const STRIKES_MAX: u8 = 2;
/// Minimum interval between pings on a connection without an open stream.
pub(crate) const IDLE_INTERVAL: Duration = Duration::from_hours(2);

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
/// A flag of DATA and HEADERS.
const END_STREAM: u8 = 1;
/// A flag of PING.
const ACK: u8 = 1;

const ENHANCE_YOUR_CALM: u32 = 11;
/// gRPC clients ping less often after a GOAWAY with this text.
const REASON: &[u8] = b"too_many_pings";

type Head = [u8; FRAME_HEAD_BYTES];

/// The state of one connection.
#[derive(Debug, Default)]
pub(super) struct PingLimit {
    /// Minimum interval between pings while a stream is open.
    interval: Duration,
    open_streams: HashSet<u32>,
    newest_stream: u32,
    last_ping: Option<Instant>,
    /// The server has sent data or headers since the last ping.
    has_answered: bool,
    strikes: u8,
    sent: Sent,
}

/// The position in the stream of sent frames.
#[derive(Debug, Default)]
struct Sent {
    head: Head,
    head_bytes: usize,
    /// Remaining bytes of the current payload.
    payload_bytes: usize,
}

fn stream(head: &Head) -> u32 {
    u32::from_be_bytes([head[5] & 0x7f, head[6], head[7], head[8]])
}

impl PingLimit {
    pub fn new(interval: Duration) -> Self {
        Self { interval, ..Self::default() }
    }

    /// Processes the head of a frame from the client.
    pub fn received(&mut self, head: &Head, now: impl FnOnce() -> Instant) {
        let stream = stream(head);
        match head[3] {
            HEADERS if stream > self.newest_stream => {
                self.newest_stream = stream;
                self.open_streams.insert(stream);
            }
            RST_STREAM => drop(self.open_streams.remove(&stream)),
            PING if head[4] & ACK == 0 => self.on_ping(now()),
            _ => {}
        }
    }

    fn on_ping(&mut self, now: Instant) {
        let last = self.last_ping.replace(now);
        if std::mem::take(&mut self.has_answered) {
            self.strikes = 0;
            return;
        }
        let interval = if self.open_streams.is_empty() { IDLE_INTERVAL } else { self.interval };
        if last.is_some_and(|last| now.duration_since(last) < interval) {
            self.strikes = self.strikes.saturating_add(1);
        }
    }

    pub const fn is_exceeded(&self) -> bool {
        self.strikes > STRIKES_MAX
    }

    /// Processes the first `bytes` of these parts, which were sent to the client.
    pub fn sent(&mut self, parts: &[IoSlice<'_>], mut bytes: usize) {
        for part in parts {
            let sent = bytes.min(part.len());
            self.track(&part[..sent]);
            bytes -= sent;
        }
    }

    fn track(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.sent.payload_bytes > 0 {
                let passed = self.sent.payload_bytes.min(bytes.len());
                self.sent.payload_bytes -= passed;
                bytes = &bytes[passed..];
                continue;
            }
            let missing = FRAME_HEAD_BYTES - self.sent.head_bytes;
            let (more, rest) = bytes.split_at(missing.min(bytes.len()));
            self.sent.head[self.sent.head_bytes..][..more.len()].copy_from_slice(more);
            self.sent.head_bytes += more.len();
            bytes = rest;
            if self.sent.head_bytes == FRAME_HEAD_BYTES {
                self.sent.head_bytes = 0;
                self.on_sent_head();
            }
        }
    }

    /// Processes the head of a sent frame.
    fn on_sent_head(&mut self) {
        let head = &self.sent.head;
        self.sent.payload_bytes = super::authority::length(head);
        let kind = head[3];
        let has_ended = head[4] & END_STREAM != 0;
        self.has_answered |= matches!(kind, DATA | HEADERS);
        if kind == RST_STREAM || matches!(kind, DATA | HEADERS) && has_ended {
            self.open_streams.remove(&stream(head));
        }
    }

    /// The GOAWAY frame. `None` in the middle of another frame, which a client causes by not reading.
    pub fn goaway(&self) -> Option<Vec<u8>> {
        if self.sent.head_bytes + self.sent.payload_bytes > 0 {
            return None;
        }
        let length = 8 + REASON.len() as u8;
        let head = [0, 0, length, GOAWAY, 0, 0, 0, 0, 0];
        Some(
            [&head[..], &self.newest_stream.to_be_bytes(), &ENHANCE_YOUR_CALM.to_be_bytes(), REASON].concat(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN: Duration = Duration::from_secs(5);

    fn head(kind: u8, flags: u8, stream: u8, length: u8) -> Head {
        [0, 0, length, kind, flags, 0, 0, 0, stream]
    }

    struct Client {
        limit: PingLimit,
        now: Instant,
    }

    impl Client {
        fn connect() -> Self {
            Self { limit: PingLimit::new(MIN), now: Instant::now() }
        }

        fn sends(&mut self, kind: u8, stream: u8) {
            self.limit.received(&head(kind, 0, stream, 0), || self.now);
        }

        /// Pings at this interval until the limit is exceeded, at most 20 times. Returns the number of
        /// allowed pings.
        fn pings(&mut self, every: Duration) -> usize {
            let pings = (0..20).take_while(|_| {
                self.now += every;
                self.sends(PING, 0);
                !self.limit.is_exceeded()
            });
            pings.count()
        }
    }

    #[test]
    fn with_an_open_stream_two_early_pings_are_allowed() {
        let mut client = Client::connect();
        client.sends(HEADERS, 1);
        assert_eq!(client.pings(MIN), 20);
        assert_eq!(client.pings(MIN - Duration::from_millis(1)), 2);
    }

    #[test]
    fn without_a_stream_pings_are_allowed_every_two_hours() {
        assert_eq!(Client::connect().pings(MIN), 3, "the first ping is never too early");
        assert_eq!(Client::connect().pings(IDLE_INTERVAL), 20);
        for ended in [RST_STREAM, DATA, HEADERS] {
            let mut client = Client::connect();
            client.sends(HEADERS, 1);
            client.limit.track(&head(ended, END_STREAM, 1, 0));
            client.sends(PING, 0);
            assert_eq!(client.pings(MIN), 2, "{ended}");
        }
        let mut client = Client::connect();
        client.sends(HEADERS, 1);
        client.sends(RST_STREAM, 1);
        assert_eq!(client.pings(MIN), 3);
    }

    #[test]
    fn a_response_resets_the_count_of_early_pings() {
        let mut client = Client::connect();
        client.sends(HEADERS, 1);
        // Two frames. The payload of the second looks like the head of a frame.
        let answers =
            [&head(HEADERS, 0, 1, 1)[..], &[0], &head(DATA, 0, 1, 9), &head(DATA, END_STREAM, 1, 0)].concat();
        for step in 1..answers.len() {
            assert_eq!(client.pings(Duration::ZERO), if step == 1 { 3 } else { 2 }, "{step}");
            answers.chunks(step).for_each(|part| client.limit.track(part));
            client.sends(PING, 0);
            assert!(!client.limit.is_exceeded(), "{step}");
        }
        client.limit.track(&head(PING, ACK, 0, 0));
        assert_eq!(client.pings(Duration::ZERO), 2, "a pong is no response to a request");
    }

    #[test]
    fn goaway_is_never_sent_within_another_frame() {
        let mut limit = PingLimit::new(MIN);
        assert!(limit.goaway().is_some());
        let frame = [&head(DATA, 0, 1, 2)[..], &[0; 2]].concat();
        for part in frame[..frame.len() - 1].chunks(1) {
            limit.track(part);
            assert!(limit.goaway().is_none());
        }
        limit.track(&[0]);
        assert!(limit.goaway().is_some());
    }
}
