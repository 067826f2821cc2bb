//! Replaces the pseudo-header `:authority` of requests before the HTTP/2 library reads it.
//!
//! Some clients send an authority that is not a host name: a path, their list of endpoints, or an empty text.
//! The library rejects such requests while it reads the headers, and has no option to accept them. gRPC does
//! not depend on the authority, so each invalid value is replaced by a valid one.
//!
//! With header compression (RFC 7541), both sides keep a table of earlier headers. A value is sent either as
//! a reference to this table or as a *literal*, which spells it out. This module replaces only literals, and
//! the new value has the same decoded length as the old one. So the table of the library evicts the same
//! entries as the client's, and everything else can pass unchanged, including references to the table.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hyper::http::uri::Authority;
use std::{collections::VecDeque, ops::Range};

/// The head of a frame: length, kind, flags, stream (RFC 9113, section 4.1).
pub(super) const FRAME_HEAD_BYTES: usize = 9;
/// Maximum size of a frame, which is the default of the protocol.
const FRAME_BYTES: usize = 16 << 10;
/// Maximum size of the headers of a request that are inspected. Longer headers pass unchanged, and the
/// library rejects them.
const BLOCK_BYTES: usize = super::grpc_server::HTTP2_HEADER_BYTES as usize;

/// Maximum number of frames of a header block. The HTTP/2 library allows fewer. The limit is needed because
/// all frames of an incomplete block are inspected again after each read.
const BLOCK_FRAMES: usize = 96;

const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// Indexes in the static table.
const AUTHORITY: usize = 1;
const SCHEMES: std::ops::RangeInclusive<usize> = 6..=7;
const STATIC_ENTRIES: u64 = 61;
/// Maximum number of entries in the client's table: it has 4,096 bytes, and an entry at least 32.
const DYNAMIC_ENTRIES: u64 = 128;
/// An empty authority that the client adds to its table is replaced by a `:scheme` with this value. That name
/// and this value together are as long as the name `:authority`, so the entry keeps its size.
const STAND_IN_SCHEME: &[u8] = b"abc";

/// The bytes of one connection, between the client and the library.
#[derive(Debug, Default)]
pub struct AuthorityFilter {
    /// Received bytes. If they begin with a HEADERS frame, it is incomplete.
    held: BytesMut,
    /// Bytes for the library.
    ready: BytesMut,
    /// Remaining bytes of the current frame, which pass unchanged.
    passing: usize,
    /// The client has violated the protocol. Everything passes unchanged, so that the library reports the
    /// error.
    is_off: bool,
    /// Number of entries that the client has added to the table.
    entries: u64,
    /// Numbers of the entries with a scheme instead of an empty authority, oldest first.
    empties: VecDeque<u64>,
}

/// A field of a header block, as encoded.
#[derive(Clone, Debug)]
struct Field {
    bytes: Range<usize>,
    kind: FieldKind,
}

#[derive(Clone, Debug)]
enum FieldKind {
    /// A reference to an entry with name and value.
    Indexed(usize),
    /// The index of a name in the tables, and a value.
    Literal { name: usize, value: Range<usize>, huffman: bool, is_kept: bool },
    /// The client changes the size of the table.
    Resize,
}

impl AuthorityFilter {
    /// For a connection that begins with `preface_bytes` outside of any frame.
    #[must_use]
    pub fn after(preface_bytes: usize) -> Self {
        Self { passing: preface_bytes, ..Self::default() }
    }

    /// The buffer for bytes from the client. Call [`Self::advance`] after adding some.
    pub const fn incoming(&mut self) -> &mut BytesMut {
        &mut self.held
    }

    /// The buffer with bytes for the library.
    pub const fn outgoing(&mut self) -> &mut BytesMut {
        &mut self.ready
    }

    /// Whether there are incomplete headers, or headers that could not be parsed.
    pub fn is_partial(&self) -> bool {
        self.is_off || !self.held.is_empty()
    }

    /// Moves complete frames to the outgoing buffer. `pass_head` receives the head of each frame except
    /// CONTINUATION.
    pub fn advance(&mut self, mut pass_head: impl FnMut(&[u8; FRAME_HEAD_BYTES])) {
        // Length of the front of `held` that passes unchanged.
        let mut seen = 0;
        while seen < self.held.len() {
            if self.is_off {
                seen = self.held.len();
                break;
            }
            if self.passing > 0 {
                let passed = self.passing.min(self.held.len() - seen);
                self.passing -= passed;
                seen += passed;
                continue;
            }
            let Some(head) = self.held[seen..].first_chunk::<FRAME_HEAD_BYTES>() else { break };
            if head[3] != HEADERS {
                pass_head(head);
                self.passing = FRAME_HEAD_BYTES + length(head);
                continue;
            }
            match headers(&self.held[seen..]) {
                Block::Partial => break,
                Block::Wrong => self.is_off = true,
                Block::Whole { bytes, fragments } => {
                    pass_head(head);
                    let frames = seen..seen + bytes;
                    match self.replaced(&frames, &fragments) {
                        Some(changed) => {
                            self.pass(seen);
                            self.held.advance(bytes);
                            self.ready.extend_from_slice(&changed);
                            seen = 0;
                        }
                        None => seen = frames.end,
                    }
                }
            }
        }
        self.pass(seen);
    }

    fn pass(&mut self, bytes: usize) {
        let passed = self.held.split_to(bytes);
        if self.ready.is_empty() {
            self.ready = passed;
        } else {
            self.ready.extend_from_slice(&passed);
        }
    }

    /// The frames of a header block with their replacement, or `None` if nothing must be replaced.
    fn replaced(&mut self, frames: &Range<usize>, fragments: &[Range<usize>]) -> Option<Bytes> {
        let frames = &self.held[frames.clone()];
        let joined;
        let block = match fragments {
            [one] => &frames[one.clone()],
            several => {
                joined =
                    several.iter().map(|fragment| &frames[fragment.clone()]).collect::<Vec<_>>().concat();
                joined.as_slice()
            }
        };
        let Some(fields) = fields(block) else {
            self.is_off = true;
            return None;
        };
        let block = replace(block, &fields, &mut self.entries, &mut self.empties)?;
        Some(framed(frames, &block))
    }
}

/// The beginning of bytes that start with a HEADERS frame.
enum Block {
    Partial,
    /// A violation of the protocol, or headers above the limit.
    Wrong,
    /// The frames of a whole header block, and the positions of its fragments.
    Whole {
        bytes: usize,
        fragments: Vec<Range<usize>>,
    },
}

pub(super) fn length(head: &[u8; FRAME_HEAD_BYTES]) -> usize {
    usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2])
}

fn headers(bytes: &[u8]) -> Block {
    let mut at = 0;
    let mut fragments = Vec::new();
    loop {
        let Some(head) = bytes[at..].first_chunk::<FRAME_HEAD_BYTES>() else { return Block::Partial };
        let payload = at + FRAME_HEAD_BYTES..at + FRAME_HEAD_BYTES + length(head);
        let flags = head[4];
        let kind = if fragments.is_empty() { HEADERS } else { CONTINUATION };
        if head[3] != kind
            || payload.len() > FRAME_BYTES
            || payload.end > BLOCK_BYTES
            || fragments.len() == BLOCK_FRAMES
        {
            return Block::Wrong;
        }
        if bytes.len() < payload.end {
            return Block::Partial;
        }
        let mut start = payload.start;
        let mut end = payload.end;
        if kind == HEADERS && flags & PADDED != 0 && start < end {
            end = end.saturating_sub(usize::from(bytes[start]));
            start += 1;
        }
        if kind == HEADERS && flags & PRIORITY != 0 {
            start += PRIORITY_BYTES;
        }
        if start > end {
            return Block::Wrong;
        }
        fragments.push(start..end);
        at = payload.end;
        if flags & END_HEADERS != 0 {
            return Block::Whole { bytes: at, fragments };
        }
    }
}

/// Encodes `block` as frames, with the flags, stream and priority of the original `frames`, without padding.
fn framed(frames: &[u8], block: &[u8]) -> Bytes {
    let flags = frames[4];
    let stream = &frames[5..FRAME_HEAD_BYTES];
    let priority = FRAME_HEAD_BYTES + usize::from(flags & PADDED != 0);
    let priority = if flags & PRIORITY == 0 { &[][..] } else { &frames[priority..priority + PRIORITY_BYTES] };
    let (first, mut rest) = block.split_at(block.len().min(FRAME_BYTES - PRIORITY_BYTES));
    let mut out = BytesMut::with_capacity(
        block.len() + FRAME_HEAD_BYTES * (2 + block.len() / FRAME_BYTES) + priority.len(),
    );
    let mut put = |kind: u8, flags: u8, parts: [&[u8]; 2], is_last: bool| {
        out.put_uint((parts[0].len() + parts[1].len()) as u64, 3);
        out.put_u8(kind);
        out.put_u8(if is_last { flags | END_HEADERS } else { flags });
        out.put_slice(stream);
        parts.iter().for_each(|part| out.put_slice(part));
    };
    put(HEADERS, flags & !(END_HEADERS | PADDED), [priority, first], rest.is_empty());
    while !rest.is_empty() {
        let part;
        (part, rest) = rest.split_at(rest.len().min(FRAME_BYTES));
        put(CONTINUATION, 0, [&[], part], rest.is_empty());
    }
    out.freeze()
}

/// Parses a header block (RFC 7541, section 6).
fn fields(block: &[u8]) -> Option<Vec<Field>> {
    let mut fields = Vec::with_capacity(16);
    let mut at = 0;
    while at < block.len() {
        let first = block[at];
        let start = at;
        let kind = if first & 0x80 != 0 {
            FieldKind::Indexed(integer(block, &mut at, 7)?)
        } else if first & 0xe0 == 0x20 {
            integer(block, &mut at, 5)?;
            FieldKind::Resize
        } else {
            let is_kept = first & 0x40 != 0;
            let mut name = integer(block, &mut at, if is_kept { 6 } else { 4 })?;
            if name == 0 {
                let (text, huffman) = string(block, &mut at)?;
                if !huffman && &block[text] == b":authority" {
                    name = AUTHORITY;
                }
            }
            let (value, huffman) = string(block, &mut at)?;
            FieldKind::Literal { name, value, huffman, is_kept }
        };
        fields.push(Field { bytes: start..at, kind });
    }
    Some(fields)
}

/// Decodes an integer with a prefix of `bits` bits (RFC 7541, section 5.1).
fn integer(block: &[u8], at: &mut usize, bits: u32) -> Option<usize> {
    let mask = (1_usize << bits) - 1;
    let mut value = usize::from(*block.get(*at)?) & mask;
    *at += 1;
    if value < mask {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = usize::from(*block.get(*at)?);
        *at += 1;
        value += (byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

fn put_integer(out: &mut Vec<u8>, first: u8, bits: u32, value: usize) {
    let mask = (1_usize << bits) - 1;
    if value < mask {
        return out.push(first | value as u8);
    }
    out.push(first | mask as u8);
    let mut rest = value - mask;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// The position of a string, and whether it is Huffman coded (RFC 7541, section 5.2).
fn string(block: &[u8], at: &mut usize) -> Option<(Range<usize>, bool)> {
    let huffman = block.get(*at)? & 0x80 != 0;
    let bytes = integer(block, at, 7)?;
    let text = *at..at.checked_add(bytes)?;
    *at = text.end;
    (text.end <= block.len()).then_some((text, huffman))
}

/// The block with valid authorities, or `None` if nothing must be replaced. Updates the count of table
/// entries.
fn replace(
    block: &[u8],
    fields: &[Field],
    entries: &mut u64,
    empties: &mut VecDeque<u64>,
) -> Option<Vec<u8>> {
    let mut out: Option<Vec<u8>> = None;
    let mut copied = 0;
    // Whether an empty authority was replaced by a scheme. If so, the real scheme is removed below, because a
    // request may have only one.
    let mut has_stand_in = false;
    let mut replace = |field: &Field, with: &dyn Fn(&mut Vec<u8>)| {
        let out = out.get_or_insert_with(|| Vec::with_capacity(block.len() + 64));
        out.extend_from_slice(&block[copied..field.bytes.start]);
        with(out);
        copied = field.bytes.end;
    };
    for field in fields {
        match &field.kind {
            FieldKind::Literal { name: AUTHORITY, value, huffman, is_kept } => {
                // The library rejects invalid codes.
                let text = decoded(&block[value.clone()], *huffman)?;
                let bytes = text.len();
                let (first, bits) = if *is_kept { (0x40, 6) } else { (0, 4) };
                if Authority::try_from(text).is_ok() {
                    // It becomes the header `Host` of a request that is no RPC.
                } else if bytes > 0 {
                    replace(field, &|out| {
                        put_integer(out, first, bits, AUTHORITY);
                        put_integer(out, 0, 7, bytes);
                        out.resize(out.len() + bytes, b'a');
                    });
                } else if *is_kept {
                    has_stand_in = true;
                    empties.push_back(*entries + 1);
                    replace(field, &|out| {
                        put_integer(out, first, bits, *SCHEMES.start());
                        put_integer(out, 0, 7, STAND_IN_SCHEME.len());
                        out.extend_from_slice(STAND_IN_SCHEME);
                    });
                } else {
                    replace(field, &|_| {});
                }
                *entries += u64::from(*is_kept);
            }
            FieldKind::Literal { is_kept, .. } => *entries += u64::from(*is_kept),
            // The entry of the static table has no value.
            FieldKind::Indexed(AUTHORITY) => replace(field, &|_| {}),
            FieldKind::Indexed(index) => {
                let entry = (*index as u64)
                    .checked_sub(STATIC_ENTRIES)
                    .and_then(|back| (*entries + 1).checked_sub(back));
                has_stand_in |= entry.is_some_and(|entry| empties.binary_search(&entry).is_ok());
            }
            FieldKind::Resize => {}
        }
    }
    let oldest = entries.saturating_sub(DYNAMIC_ENTRIES);
    empties.retain(|entry| *entry > oldest);
    if let Some(out) = &mut out {
        out.extend_from_slice(&block[copied..]);
    }
    if !has_stand_in {
        return out;
    }
    let block = out.as_deref().unwrap_or(block);
    let is_real_scheme =
        |field: &Field| matches!(&field.kind, FieldKind::Indexed(index) if SCHEMES.contains(index));
    let kept = self::fields(block)?.into_iter().filter(|field| !is_real_scheme(field));
    Some(kept.flat_map(|field| &block[field.bytes]).copied().collect())
}

/// The number of Huffman codes of each length (RFC 7541, appendix B). The codes are canonical, so these
/// numbers suffice to find the end of a code.
const CODES: [(u32, u32); 21] = [
    (5, 10),
    (6, 26),
    (7, 32),
    (8, 6),
    (10, 5),
    (11, 3),
    (12, 2),
    (13, 6),
    (14, 2),
    (15, 3),
    (19, 3),
    (20, 8),
    (21, 13),
    (22, 26),
    (23, 29),
    (24, 12),
    (25, 4),
    (26, 15),
    (27, 19),
    (28, 29),
    (30, 4),
];

/// The symbols with the shortest codes, in the order of these. They include all symbols of a host and a port.
const SYMBOLS: &[u8] =
    b"012aceiost %-./3456789=A_bdfghlmnpru:BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz&*,;XZ!\"()?'+|#>\0$@[]~";

/// Decodes a string. Each byte that is not in [`SYMBOLS`] becomes 0.
fn decoded(text: &[u8], huffman: bool) -> Option<Vec<u8>> {
    if !huffman {
        return Some(text.into());
    }
    let bit = |at: usize| u32::from(text[at / 8] >> (7 - at % 8) & 1);
    let end = text.len() * 8;
    let mut at = 0;
    let mut plain = Vec::new();
    'codes: while at < end {
        let start = at;
        let mut code = 0;
        let mut first = 0;
        let mut length = 0;
        let mut shorter = 0;
        for (bits, codes) in CODES {
            first <<= bits - length;
            while length < bits {
                if at == end {
                    // Padding: fewer than eight bits, all set.
                    let is_padding = end - start < 8 && (start..end).all(|at| bit(at) == 1);
                    return is_padding.then_some(plain);
                }
                code = code << 1 | bit(at);
                at += 1;
                length += 1;
            }
            if code < first + codes {
                plain.push(SYMBOLS.get((shorter + code - first) as usize).copied().unwrap_or(0));
                continue 'codes;
            }
            first += codes;
            shorter += codes;
        }
        return None;
    }
    Some(plain)
}

#[cfg(test)]
mod tests;
