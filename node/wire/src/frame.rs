//! The frames between members. A frame is read without trusting its announced length.

use crate::hello::{HelloReply, PROTOCOL};
use bytes::{Buf, BytesMut};
use quorate_core::knob;
use quorate_core::{
    command::COMMAND_BYTES,
    consensus::{Envelope, ForwardMessage, Message},
    storage::codec::{self, FrameError},
    types::{MemberId, WallMs},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::time::Duration;

/// Maximum size of a frame. It does not depend on flags, so that all members can receive every entry that one
/// member appends. It is the maximum size of a command plus room for the fields around it.
pub const FRAME_BYTES: usize = COMMAND_BYTES + (16 << 20);
/// Frames above this size share a budget, and their buffer is released after use.
pub const LARGE_FRAME_BYTES: usize = 2 << 20;
/// Minimum buffer for a read.
const READ_BYTES: usize = 16 << 10;

/// A message after the hello. New variants are appended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Frame {
    /// A sign of life, with the age of the connection at its sender.
    Ping(Duration),
    /// A message for the log half.
    Message(Envelope),
    /// The connecting member rejects the process that has answered its hello.
    Leave(HelloReply),
    /// The answer to the newest `Ping`, with its value.
    Pong(Duration),
    /// The sender's time, because the clocks of the members may differ.
    Time(WallMs),
}

impl Frame {
    /// Checks a frame from a connection with `sender`.
    ///
    /// # Errors
    /// The reason why no correct member sends this frame.
    #[inline]
    pub fn check(&self, sender: MemberId) -> Result<(), &'static str> {
        let Self::Message(envelope) = self else { return Ok(()) };
        // Not all members could receive such a command in an entry.
        if let Message::Forward(ForwardMessage::Request(proposals)) = &envelope.message
            && proposals.iter().any(|proposal| proposal.command.len() > COMMAND_BYTES)
        {
            return Err("received a command that exceeds the size limit");
        }
        if envelope.from == sender { Ok(()) } else { Err("received a message with the ID of another member") }
    }
}

/// Collects the bytes of a connection, and splits them into frames.
#[derive(Debug, Default)]
pub struct FrameBuffer {
    /// The host appends the bytes that it receives.
    pub bytes: BytesMut,
}

impl FrameBuffer {
    /// Removes the expected bytes. Returns false if some of them have not arrived yet.
    ///
    /// # Errors
    /// The first byte, if other bytes have arrived.
    pub fn skip(&mut self, expected: &[u8]) -> Result<bool, u8> {
        let seen = self.bytes.len().min(expected.len());
        if self.bytes[..seen] != expected[..seen] {
            return Err(self.bytes[0]);
        }
        if seen == expected.len() {
            self.bytes.advance(seen);
        }
        Ok(seen == expected.len())
    }

    /// Removes the first frame. Returns its body and its encoded size.
    ///
    /// # Errors
    /// The frame is incomplete, longer than `limit`, or invalid.
    pub fn take<T: DeserializeOwned>(&mut self, limit: usize) -> Result<(T, usize), FrameError> {
        let (body, taken) = codec::decode(PROTOCOL, &self.bytes, limit)?;
        self.bytes.advance(taken);
        if self.bytes.is_empty() && taken > knob!(LARGE_FRAME_BYTES, 200) {
            self.bytes = BytesMut::new();
        }
        Ok((body, taken))
    }

    /// Makes room for the next read of an incomplete frame. The buffer grows with received bytes, not with
    /// the announced length, so that a client cannot reserve memory without sending data.
    #[inline]
    pub fn reserve(&mut self, needed: usize) {
        let missing = (needed - self.bytes.len()).max(READ_BYTES);
        self.bytes.reserve(missing.min(self.bytes.len().max(knob!(LARGE_FRAME_BYTES, 200))));
    }
}
