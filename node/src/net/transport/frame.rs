//! Reads and writes the bytes of a connection, within limits of time and memory.

use super::{end::End, limits::PEER_HEAD_BYTES};
use crate::limits::byte_budget::ByteBudget;
use bytes::Buf as _;
use httparse::Status;
use quorate_core::storage::codec::FrameError;
use quorate_wire::frame::{FRAME_BYTES, FrameBuffer, LARGE_FRAME_BYTES};
use serde::de::DeserializeOwned;
use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::OwnedSemaphorePermit,
    time::timeout,
};

/// Budget for large frames being received on all connections.
pub const RECEIVE_BYTES: usize = FRAME_BYTES;

/// When the last byte has arrived on a connection. Clones share the time, and are equal.
#[derive(Clone, Debug)]
pub(super) struct Heard(Arc<Mutex<Instant>>);

impl Heard {
    pub(super) fn silence(&self) -> Duration {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).elapsed()
    }
}

impl PartialEq for Heard {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// A frame with its share of the receive budget, if it is large.
pub(super) struct Received<T> {
    pub(super) body: T,
    /// Its encoded size.
    pub(super) bytes: usize,
    pub(super) _share: Option<OwnedSemaphorePermit>,
}

/// Reads frames from one connection.
pub(super) struct FrameReader {
    buffer: FrameBuffer,
    limit: usize,
    /// A connection on which no byte arrives for this time is closed.
    silence: Duration,
    receiving: Arc<ByteBudget>,
    pub(super) heard: Heard,
}

impl FrameReader {
    pub(super) fn new(limit: usize, silence: Duration, receiving: Arc<ByteBudget>) -> Self {
        Self {
            buffer: FrameBuffer::default(),
            limit,
            silence,
            receiving,
            heard: Heard(Arc::new(Mutex::new(Instant::now()))),
        }
    }

    /// Called after the hello: from then on, frames may be larger and less frequent.
    pub(super) fn relax(&mut self, limit: usize, silence: Duration) {
        self.limit = limit;
        self.silence = silence;
    }

    /// Reads the expected bytes. Returns false, and consumes nothing, if others arrive.
    pub(super) async fn expect(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        expected: &[u8],
    ) -> Result<bool, End> {
        loop {
            match self.buffer.skip(expected) {
                Ok(false) => self.fill(stream).await?,
                skipped => return Ok(skipped.is_ok()),
            }
        }
    }

    /// Reads the head of an HTTP message, and returns the facts that `parse` takes from it.
    pub(super) async fn read_head<T>(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        parse: impl Fn(&[u8]) -> Result<(Status<usize>, T), httparse::Error>,
    ) -> Result<T, End> {
        loop {
            match parse(&self.buffer.bytes) {
                Ok((Status::Complete(length), facts)) => {
                    self.buffer.bytes.advance(length);
                    return Ok(facts);
                }
                Ok((Status::Partial, _)) if self.buffer.bytes.len() < PEER_HEAD_BYTES => {}
                _ => return Err(self.unknown_data()),
            }
            self.fill(stream).await?;
        }
    }

    pub(super) fn unknown_data(&self) -> End {
        End::Foreign(match self.buffer.bytes.first() {
            Some(0x15) => "received a TLS alert, so the other endpoint uses TLS: use https://",
            Some(0x16) => "received a TLS handshake, but this endpoint does not use TLS: use http://",
            _ => "received unknown data instead of the protocol between members",
        })
    }

    pub(super) async fn read<T: DeserializeOwned>(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Result<Received<T>, End> {
        let mut share = None;
        loop {
            match self.buffer.take::<T>(self.limit) {
                Ok((body, bytes)) => return Ok(Received { body, bytes, _share: share }),
                Err(FrameError::Short { needed }) => {
                    if needed > LARGE_FRAME_BYTES && share.is_none() {
                        share = Some(self.receiving.take(needed as u64).await);
                    }
                    self.buffer.reserve(needed);
                    self.fill(stream).await?;
                }
                Err(error) => return Err(End::Frame(error)),
            }
        }
    }

    async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> Result<(), End> {
        let read = timeout(self.silence, stream.read_buf(&mut self.buffer.bytes))
            .await
            .map_err(io::Error::from)??;
        *self.heard.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        if read == 0 { Err(End::Closed) } else { Ok(()) }
    }
}

/// Writes and flushes all bytes. Fails if no byte can be written for the duration `stall`.
pub(super) async fn write_all(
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

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use quorate_core::{
        command::COMMAND_BYTES,
        consensus::{Envelope, ForwardMessage, Message, Proposal, RaftMessage},
        storage::codec,
        types::{Incarnation, LogIndex, MemberId, RequestId, Term},
    };
    use quorate_wire::{
        frame::Frame,
        hello::{HelloReply, PROTOCOL},
    };

    const SILENCE: Duration = Duration::from_secs(600);

    fn reader(receive_bytes: usize) -> FrameReader {
        FrameReader::new(FRAME_BYTES, SILENCE, Arc::new(ByteBudget::new(receive_bytes)))
    }

    fn encoded(frame: &Frame) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::encode(PROTOCOL, frame, &mut bytes);
        bytes
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn message(message: Message) -> Frame {
        Frame::Message(Envelope { from: MemberId(1), to: MemberId(2), term: Term(3), message })
    }

    fn forward(bytes: usize) -> Frame {
        let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 0 };
        message(Message::Forward(ForwardMessage::Request(vec![Proposal {
            request,
            command: vec![7; bytes].into(),
        }])))
    }

    #[test]
    fn the_encoding_of_frames_is_stable() {
        let heartbeat = Message::Raft(RaftMessage::Heartbeat {
            commit: quorate_core::history::Mark { index: LogIndex(4), ..Default::default() },
            receipts: Default::default(),
            replicated: LogIndex(5),
            round: 6,
        });
        insta::assert_snapshot!(hex(&encoded(&Frame::Ping(Duration::from_secs(1)))), @"0400000031f0a2e402000100");
        insta::assert_snapshot!(hex(&encoded(&message(heartbeat))), @"0d0000005a308e5002010102030007000400000605");
        insta::assert_snapshot!(hex(&encoded(&Frame::Leave(HelloReply::Banned("no".into())))), @"06000000576a1e47020202026e6f");
    }

    #[test]
    fn a_frame_with_the_largest_command_is_not_oversized() {
        assert!(forward(COMMAND_BYTES).check(MemberId(1)).is_ok());
        assert!(forward(COMMAND_BYTES + 1).check(MemberId(1)).is_err());
        assert!(encoded(&forward(COMMAND_BYTES)).len() < FRAME_BYTES);
    }

    #[tokio::test]
    async fn the_buffer_grows_with_received_bytes_only() {
        let mut reader = reader(RECEIVE_BYTES);
        let announced = [&u32::try_from(FRAME_BYTES).unwrap().to_le_bytes()[..], &[0; 60]].concat();
        assert!(matches!(reader.read::<Frame>(&mut &announced[..]).await, Err(End::Closed)));
        assert!(
            reader.buffer.bytes.capacity() <= 2 * LARGE_FRAME_BYTES,
            "{}",
            reader.buffer.bytes.capacity()
        );
    }

    #[tokio::test]
    async fn a_large_frame_keeps_its_budget_until_it_is_dropped() {
        let mut reader = reader(4 * LARGE_FRAME_BYTES);
        let bytes = encoded(&forward(3 * LARGE_FRAME_BYTES));
        let received = reader.read::<Frame>(&mut &bytes[..]).await.ok().unwrap();
        assert!(received.body == forward(3 * LARGE_FRAME_BYTES));
        let share = 2 * LARGE_FRAME_BYTES as u64;
        assert!(
            reader.receiving.take(share).now_or_never().is_none(),
            "the budget has no room for another large frame"
        );
        drop(received);
        assert!(reader.receiving.take(share).now_or_never().is_some());
        assert_eq!(reader.buffer.bytes.capacity(), 0);
    }
}
