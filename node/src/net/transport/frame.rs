//! The frames between members. A frame is read without trusting its announced length.

use super::hello::{HelloReply, PROTOCOL};
use crate::limits::byte_budget::ByteBudget;
use bytes::{Buf, BytesMut};
use quorate_core::{
    command::COMMAND_BYTES,
    consensus::{Envelope, ForwardMessage, Message},
    storage::codec::{self, FrameError},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    sync::OwnedSemaphorePermit,
    time::timeout,
};

/// Maximum size of a frame. It does not depend on flags, so that all members can receive every entry that one
/// member appends. It is the maximum size of a command plus room for the fields around it.
pub const FRAME_BYTES: usize = COMMAND_BYTES + (16 << 20);
/// Frames above this size share [`RECEIVE_BYTES`], and their buffer is released after use.
pub const LARGE_FRAME_BYTES: usize = 2 << 20;
/// Minimum buffer for a read.
const READ_BYTES: usize = 16 << 10;
/// Budget for large frames being received on all connections.
pub const RECEIVE_BYTES: usize = FRAME_BYTES;

/// A message after the hello. New variants are appended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Frame {
    Ping,
    Message(Envelope),
    Leave(HelloReply),
}

impl Frame {
    /// Whether the frame contains a command above the maximum size. Members of this release never send one,
    /// because not all members could receive it in an entry.
    pub(super) fn is_oversized(&self) -> bool {
        let Self::Message(Envelope { message: Message::Forward(ForwardMessage::Request(proposals)), .. }) =
            self
        else {
            return false;
        };
        proposals.iter().any(|proposal| proposal.command.len() > COMMAND_BYTES)
    }
}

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
    buffer: BytesMut,
    limit: usize,
    /// A connection on which no byte arrives for this time is closed.
    silence: Duration,
    receiving: Arc<ByteBudget>,
}

impl FrameReader {
    pub(super) fn new(limit: usize, silence: Duration, receiving: Arc<ByteBudget>) -> Self {
        Self { buffer: BytesMut::new(), limit, silence, receiving }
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
            let seen = self.buffer.len().min(expected.len());
            if self.buffer[..seen] != expected[..seen] {
                return Ok(Err(self.buffer[0]));
            }
            if seen == expected.len() {
                self.buffer.advance(seen);
                return Ok(Ok(()));
            }
            self.fill(stream).await?;
        }
    }

    pub(super) async fn read<T: DeserializeOwned>(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Result<Received<T>, ReadError> {
        let mut share = None;
        loop {
            match codec::decode::<T>(PROTOCOL, &self.buffer, self.limit) {
                Ok((body, taken)) => {
                    self.buffer.advance(taken);
                    if self.buffer.is_empty() && taken > LARGE_FRAME_BYTES {
                        self.buffer = BytesMut::new();
                    }
                    return Ok(Received { body, bytes: taken, _share: share });
                }
                Err(FrameError::Short { needed }) => {
                    if needed > LARGE_FRAME_BYTES && share.is_none() {
                        share = Some(self.receiving.take(needed as u64).await);
                    }
                    // The buffer grows with the received bytes, not with the announced length, so that a
                    // client cannot reserve memory without sending data.
                    let missing = (needed - self.buffer.len()).max(READ_BYTES);
                    self.buffer.reserve(missing.min(self.buffer.len().max(LARGE_FRAME_BYTES)));
                    self.fill(stream).await?;
                }
                Err(error) => return Err(ReadError::Frame(error)),
            }
        }
    }

    async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> Result<(), ReadError> {
        let read =
            timeout(self.silence, stream.read_buf(&mut self.buffer)).await.map_err(io::Error::from)??;
        if read == 0 { Err(ReadError::Closed) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use quorate_core::{
        consensus::{Proposal, RaftMessage},
        types::{Incarnation, LogIndex, MemberId, RequestId, Term},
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
        assert!(!forward(COMMAND_BYTES).is_oversized());
        assert!(forward(COMMAND_BYTES + 1).is_oversized());
        assert!(encoded(&forward(COMMAND_BYTES)).len() < FRAME_BYTES);
    }

    #[tokio::test]
    async fn the_buffer_grows_with_received_bytes_only() {
        let mut reader = reader(RECEIVE_BYTES);
        let announced = [&u32::try_from(FRAME_BYTES).unwrap().to_le_bytes()[..], &[0; 60]].concat();
        assert!(matches!(reader.read::<Frame>(&mut &announced[..]).await, Err(ReadError::Closed)));
        assert!(reader.buffer.capacity() <= 2 * LARGE_FRAME_BYTES, "{}", reader.buffer.capacity());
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
        assert_eq!(reader.buffer.capacity(), 0);
    }
}
