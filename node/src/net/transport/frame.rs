//! Reads frames from a connection, within limits of time and memory.

use crate::limits::byte_budget::ByteBudget;
use quorate_core::storage::codec::FrameError;
use quorate_wire::frame::{FRAME_BYTES, FrameBuffer, LARGE_FRAME_BYTES};
use serde::de::DeserializeOwned;
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    sync::OwnedSemaphorePermit,
    time::timeout,
};

/// Budget for large frames being received on all connections.
pub const RECEIVE_BYTES: usize = FRAME_BYTES;

/// The reason why no frame could be read.
#[derive(Debug)]
pub(super) enum ReadError {
    Io(io::Error),
    Closed,
    Frame(FrameError),
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Closed } else { Self::Io(error) }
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
}

impl FrameReader {
    pub(super) fn new(limit: usize, silence: Duration, receiving: Arc<ByteBudget>) -> Self {
        Self { buffer: FrameBuffer::default(), limit, silence, receiving }
    }

    /// Called after the hello: from then on, frames may be larger and less frequent.
    pub(super) fn relax(&mut self, limit: usize, silence: Duration) {
        (self.limit, self.silence) = (limit, silence);
    }

    /// Reads the expected bytes. If others arrive, returns the first byte.
    pub(super) async fn expect(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        expected: &[u8],
    ) -> Result<Result<(), u8>, ReadError> {
        loop {
            match self.buffer.skip(expected) {
                Ok(true) => return Ok(Ok(())),
                Ok(false) => self.fill(stream).await?,
                Err(first) => return Ok(Err(first)),
            }
        }
    }

    pub(super) async fn read<T: DeserializeOwned>(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Result<Received<T>, ReadError> {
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
                Err(error) => return Err(ReadError::Frame(error)),
            }
        }
    }

    async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> Result<(), ReadError> {
        let read = timeout(self.silence, stream.read_buf(&mut self.buffer.bytes))
            .await
            .map_err(io::Error::from)??;
        if read == 0 { Err(ReadError::Closed) } else { Ok(()) }
    }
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
        let heartbeat =
            Message::Raft(RaftMessage::Heartbeat { commit: LogIndex(4), replicated: LogIndex(5), round: 6 });
        insta::assert_snapshot!(hex(&encoded(&Frame::Ping)), @"02000000a5efc3e20100");
        insta::assert_snapshot!(hex(&encoded(&message(heartbeat))), @"0a00000015ebd3aa01010102030007040605");
        insta::assert_snapshot!(hex(&encoded(&Frame::Leave(HelloReply::Banned("no".into())))), @"060000008da1a273010202026e6f");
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
        assert!(matches!(reader.read::<Frame>(&mut &announced[..]).await, Err(ReadError::Closed)));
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
