//! The frame of everything that is stored or sent between members: `[length u32][crc32c u32][version
//! u8][body]`, little-endian.
//!
//! `length` and the checksum cover version and body. The body is a struct in postcard encoding. Each version
//! has its own struct, and this struct never changes.

use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use serde::{Serialize, de::DeserializeOwned};

/// Bytes before the body.
pub const FRAME_HEADER: usize = 9;

/// Why bytes are not a usable frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameError {
    /// More bytes are needed. If there are none, the frame was truncated.
    Short {
        /// The least number of bytes, counted from the start of the frame.
        needed: usize,
    },
    /// The length exceeds the reader's limit.
    TooLong {
        /// In bytes, as the header states it.
        length: usize,
        /// The most bytes that the reader accepts.
        limit: usize,
    },
    /// The CRC-32C does not match version and body.
    Checksum,
    /// This release does not know the version of the frame.
    Version {
        /// The version in the frame.
        found: u8,
        /// The newest version that this release reads.
        newest: u8,
    },
    /// The checksum is correct, but the body does not have the format of its version.
    Body,
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Short { needed } => write!(f, "cut short: {needed} bytes needed"),
            Self::TooLong { length, limit } => {
                write!(f, "frame of {length} bytes is over the limit of {limit}")
            }
            Self::Checksum => write!(f, "checksum mismatch"),
            Self::Version { found, newest } if found < newest => {
                write!(f, "format version {found} is unknown, expected version {newest}")
            }
            Self::Version { found, newest } => {
                write!(f, "format version {found} is newer than {newest}, the newest known here")
            }
            Self::Body => write!(f, "malformed body"),
        }
    }
}

impl core::error::Error for FrameError {}

/// Length of a number as a varint in postcard and protobuf: seven bits per byte.
pub(crate) const fn varint_bytes(number: u64) -> usize {
    (64 - (number | 1).leading_zeros() as usize).div_ceil(7)
}

/// Length of the frame of a body.
#[must_use]
pub fn measured<T: Serialize>(body: &T) -> usize {
    let length = postcard::ser_flavors::Size::default();
    FRAME_HEADER + postcard::serialize_with_flavor(body, length).expect("measuring cannot fail")
}

/// Encodes a frame in an allocation of exactly its size, because it may be kept for long.
#[must_use]
pub fn encoded<T: Serialize>(version: u8, body: &T) -> Bytes {
    let mut out = Vec::with_capacity(measured(body));
    encode(version, body, &mut out);
    out.into()
}

/// Appends a frame to `out`.
pub fn encode<T: Serialize>(version: u8, body: &T, out: &mut Vec<u8>) {
    let start = out.len();
    begin(version, out);
    append_body(body, out);
    seal(start, out);
}

/// Appends a body without a frame to `out`.
pub(crate) fn append_body<T: Serialize>(body: &T, out: &mut Vec<u8>) {
    postcard::serialize_with_flavor(body, Append(out)).expect("serialization to memory");
}

/// Copies whole slices. `postcard::to_extend` copies byte by byte.
struct Append<'a>(&'a mut Vec<u8>);

impl postcard::ser_flavors::Flavor for Append<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// A frame with an encoded body, given in two parts.
pub(crate) fn framed(version: u8, body: [&[u8]; 2]) -> Bytes {
    let mut out = Vec::with_capacity(FRAME_HEADER + body[0].len() + body[1].len());
    begin(version, &mut out);
    body.into_iter().for_each(|part| out.extend_from_slice(part));
    seal(0, &mut out);
    out.into()
}

fn begin(version: u8, out: &mut Vec<u8>) {
    out.extend_from_slice(&[0; FRAME_HEADER - 1]);
    out.push(version);
}

/// Fills in length and checksum of the frame that begins at `start`.
fn seal(start: usize, out: &mut [u8]) {
    let length = u32::try_from(out.len() - start - 8).expect("a frame has less than 4 GiB");
    let checksum = crc32c::crc32c(&out[start + 8..]);
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    out[start + 4..start + 8].copy_from_slice(&checksum.to_le_bytes());
}

/// Splits the first frame off `bytes`. Returns its version, its body and its length.
///
/// # Errors
/// The frame is incomplete, empty, longer than `limit`, or has a wrong checksum.
pub fn split(bytes: &[u8], limit: usize) -> Result<(u8, &[u8], usize), FrameError> {
    if bytes.len() < FRAME_HEADER {
        return Err(FrameError::Short { needed: FRAME_HEADER });
    }
    let word = |at: usize| u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
    let length = word(0) as usize;
    if length > limit || length == 0 {
        return Err(FrameError::TooLong { length, limit });
    }
    let end = 8 + length;
    if bytes.len() < end {
        return Err(FrameError::Short { needed: end });
    }
    if crc32c::crc32c(&bytes[8..end]) != word(4) {
        return Err(FrameError::Checksum);
    }
    Ok((bytes[8], &bytes[FRAME_HEADER..end], end))
}

/// Decodes the frame at the start of `bytes`, which must have exactly `version`. Returns the body and the
/// frame's length.
///
/// # Errors
/// As [`split`], or the version differs, or the body is malformed.
pub fn decode<T: DeserializeOwned>(
    version: u8,
    bytes: &[u8],
    limit: usize,
) -> Result<(T, usize), FrameError> {
    let (found, body, taken) = split(bytes, limit)?;
    if found != version {
        return Err(FrameError::Version { found, newest: version });
    }
    let value = postcard::from_bytes(body).map_err(|_| FrameError::Body)?;
    Ok((value, taken))
}
