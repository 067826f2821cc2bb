//! Compression of values. The member that receives a put compresses its value once, before it proposes the
//! put. The log, the connections between members, the state store and snapshots then all carry the small
//! form, and only a read decompresses it.
//!
//! ```text
//!   a compressed value   length u32, CRC-32C u32, one LZ4 block
//! ```
//!
//! Length and checksum are those of the plain value. Hashes and the quota use only these two, so they do not
//! depend on the compressor.

use alloc::vec::Vec;
use bytes::Bytes;

/// Shorter values are not compressed: they rarely shrink by much.
pub(crate) const COMPRESSED_FROM_BYTES: usize = 384;
/// A value is compressed only if that saves this fraction of it.
const SAVED_SHARE: usize = 8;
/// A value up to this size is compressed only if a sample of it does not look random. In a longer value, LZ4
/// skips random bytes quickly, and they may repeat.
const SAMPLED_VALUE_BYTES_MAX: usize = 2 << 10;
const SAMPLE_BYTES: u16 = 64;
/// A sample with this many different bytes looks random. Random bytes have 57 on average, and Base64 has 41.
const RANDOM_SAMPLE_KINDS: u32 = 53;
const HEADER_BYTES: usize = 8;
/// No LZ4 block grows by a larger factor when it is decompressed.
const RATIO_MAX: usize = 255;

/// The first byte of a tagged value.
const TAG_PLAIN: u8 = 0;
const TAG_COMPRESSED: u8 = 1;

/// The value of a key, in one of its two forms.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value<'a> {
    Plain(&'a [u8]),
    Compressed(Compressed<'a>),
}

/// A compressed value with a plausible header.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Compressed<'a>(&'a [u8]);

impl<'a> Value<'a> {
    /// Reads the result of [`compress`] or [`tag_plain`]. `None` if it is malformed.
    pub fn of_tagged(tagged: &'a [u8]) -> Option<Self> {
        match tagged.split_first()? {
            (&TAG_PLAIN, value) => Some(Self::Plain(value)),
            (&TAG_COMPRESSED, value) => Compressed::parse(value).map(Self::Compressed),
            _ => None,
        }
    }

    /// The bytes that a row stores.
    pub const fn stored(self) -> &'a [u8] {
        match self {
            Self::Plain(bytes) | Self::Compressed(Compressed(bytes)) => bytes,
        }
    }

    /// Length of the plain value.
    pub fn len(self) -> usize {
        match self {
            Self::Plain(value) => value.len(),
            Self::Compressed(compressed) => compressed.word(0) as usize,
        }
    }

    /// CRC-32C of the plain value.
    pub fn checksum(self) -> u32 {
        match self {
            // Saves a call for each tombstone.
            Self::Plain([]) => 0,
            Self::Plain(value) => crc32c::crc32c(value),
            Self::Compressed(compressed) => compressed.word(1),
        }
    }

    /// Appends the plain value to `out`. `None` if it cannot be decompressed, or differs from its checksum.
    pub fn append_to(self, out: &mut Vec<u8>) -> Option<()> {
        let Self::Compressed(Compressed(bytes)) = self else {
            out.extend_from_slice(self.stored());
            return Some(());
        };
        let start = out.len();
        out.resize(start + self.len(), 0);
        let length = lz4_flex::block::decompress_into(&bytes[HEADER_BYTES..], &mut out[start..]).ok()?;
        (length == self.len() && crc32c::crc32c(&out[start..]) == self.checksum()).then_some(())
    }
}

impl<'a> Compressed<'a> {
    /// `None` if the header is missing or impossible.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let block_bytes = bytes.len().checked_sub(HEADER_BYTES)?;
        let length = Self(bytes).word(0) as usize;
        (bytes.len() < length && length / RATIO_MAX <= block_bytes).then_some(Self(bytes))
    }

    fn word(self, at: usize) -> u32 {
        u32::from_le_bytes(self.0.as_chunks().0[at])
    }
}

/// Returns the tagged, compressed form of a value. `None` if the value is short or hardly shrinks.
pub(crate) fn compress(value: &[u8]) -> Option<Bytes> {
    let length = u32::try_from(value.len()).ok().filter(|_| value.len() >= COMPRESSED_FROM_BYTES)?;
    if value.len() <= SAMPLED_VALUE_BYTES_MAX && looks_random(value) {
        return None;
    }
    let block = lz4_flex::block::compress(value);
    if HEADER_BYTES + block.len() > value.len() - value.len() / SAVED_SHARE {
        return None;
    }
    let checksum = crc32c::crc32c(value);
    let tagged = [&[TAG_COMPRESSED][..], &length.to_le_bytes(), &checksum.to_le_bytes(), &block].concat();
    // Members store the value without decompressing it, so an error here would damage it on all of them.
    let mut plain = Vec::new();
    Value::of_tagged(&tagged)?.append_to(&mut plain)?;
    (plain == value).then(|| tagged.into())
}

/// Recognises most encrypted or compressed values. `value` must not be empty.
fn looks_random(value: &[u8]) -> bool {
    let mut seen = [0_u64; 4];
    for number in 0..SAMPLE_BYTES {
        // Steps of the golden ratio cover the value evenly, and do not hit the same field in each record of an array.
        let byte = value[usize::from(number.wrapping_mul(0x9e37)) * value.len() / (1 << u16::BITS)];
        seen[usize::from(byte / 64)] |= 1 << (byte % 64);
    }
    seen.iter().map(|bits| bits.count_ones()).sum::<u32>() >= RANDOM_SAMPLE_KINDS
}

/// Returns the tagged form of a value that stays plain.
pub(crate) fn tag_plain(value: &[u8]) -> Bytes {
    [&[TAG_PLAIN], value].concat().into()
}

/// Calls `with` with the smaller form of a value.
pub(crate) fn with_smallest<T>(value: &[u8], with: impl FnOnce(Value<'_>) -> T) -> T {
    with(compress(value).as_deref().and_then(Value::of_tagged).unwrap_or(Value::Plain(value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand_chacha::ChaCha20Rng;
    use rand_core::{RngCore, SeedableRng};

    #[test]
    fn both_forms_have_the_same_length_checksum_and_content() {
        for length in [COMPRESSED_FROM_BYTES, 10_000, 3 << 20] {
            let plain: Vec<u8> = (0..length).map(|at| (at / 100_000 + at % 3) as u8).collect();
            let tagged = compress(&plain).unwrap();
            assert!(tagged.len() < length / 10);
            for tagged in [tagged, tag_plain(&plain)] {
                let value = Value::of_tagged(&tagged).unwrap();
                let mut out = b"ab".to_vec();
                assert_eq!((value.len(), value.checksum()), (length, crc32c::crc32c(&plain)));
                assert!(value.append_to(&mut out).is_some() && out[..2] == *b"ab" && out[2..] == plain);
            }
        }
    }

    #[test]
    fn short_and_random_values_stay_plain() {
        let mut random = [0; 10_000];
        ChaCha20Rng::seed_from_u64(1).fill_bytes(&mut random);
        assert_eq!([compress(&random), compress(&[0; COMPRESSED_FROM_BYTES - 1])], [None, None]);
    }

    #[test]
    fn a_sample_recognises_most_random_values_but_no_half_empty_records() {
        let mut random = ChaCha20Rng::seed_from_u64(1);
        let mut missed = 0;
        let lengths = COMPRESSED_FROM_BYTES..SAMPLED_VALUE_BYTES_MAX + 1;
        for length in lengths.clone() {
            let mut value = alloc::vec![0; length];
            random.fill_bytes(&mut value);
            missed += usize::from(!looks_random(&value));
            value.chunks_exact_mut(32).for_each(|record| record[16..].fill(0));
            assert!(compress(&value).is_some(), "{length} bytes");
        }
        assert!(missed < lengths.len() / 10, "{missed}");
    }

    #[test]
    fn repeated_random_bytes_are_compressed_only_in_a_long_value() {
        let repeated = |length| (0..251).cycle().take(length).collect::<Vec<u8>>();
        assert!(compress(&repeated(1_000)).is_none());
        assert!(compress(&repeated(SAMPLED_VALUE_BYTES_MAX + 1)).is_some());
    }

    #[test]
    fn a_value_that_differs_from_its_checksum_is_not_returned() {
        let mut tagged = compress(&[0; 1_000]).unwrap().to_vec();
        *tagged.last_mut().unwrap() ^= 1;
        assert_eq!(Value::of_tagged(&tagged).unwrap().append_to(&mut Vec::new()), None);
    }

    #[test]
    fn an_impossible_length_is_rejected_before_memory_is_allocated() {
        let mut tagged = compress(&[0; 1_000]).unwrap().to_vec();
        tagged[4] = 0x7f;
        assert!(Value::of_tagged(&tagged).is_none() && Value::of_tagged(&tagged[..5]).is_none());
    }
}
