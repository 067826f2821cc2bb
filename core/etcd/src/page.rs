//! The pages of a bbolt file, the format of etcd's backend (version 2). All numbers are little-endian.

use alloc::{format, string::String, vec::Vec};

/// The page size of written files. Files with pages of up to 64 KiB can be read.
pub const PAGE_BYTES: usize = 4_096;
pub(super) const HEADER_BYTES: usize = 16;
/// Length of a row's header in a leaf or branch.
pub(super) const ROW_BYTES: usize = 16;
/// Length of the part of a meta page that its checksum covers.
const META_BYTES: usize = 56;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// Stands for a missing list of free pages. Without that list, all unreachable pages count as free.
const NO_FREELIST: u64 = u64::MAX;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Branch = 1,
    Leaf = 2,
    Meta = 4,
}

/// The start of a node. A node takes one page or several consecutive pages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Header {
    /// The number of the page: its offset in the file divided by the page size.
    pub page: u64,
    pub kind: u16,
    pub rows: usize,
    /// Number of further pages of the node.
    pub overflow: usize,
}

impl Header {
    pub fn write(page: u64, kind: Kind, rows: usize, overflow: usize, out: &mut Vec<u8>) {
        out.extend(page.to_le_bytes());
        out.extend((kind as u16).to_le_bytes());
        out.extend(u16::try_from(rows).expect("a node has at most 65,535 rows").to_le_bytes());
        out.extend(u32::try_from(overflow).expect("a node is shorter than 16 TiB").to_le_bytes());
    }

    pub fn read(bytes: &[u8]) -> Option<Self> {
        Some(Self {
            page: u64_at(bytes, 0)?,
            kind: u16::from_le_bytes(bytes.get(8..10)?.try_into().ok()?),
            rows: usize::from(u16::from_le_bytes(bytes.get(10..12)?.try_into().ok()?)),
            overflow: u32_at(bytes, 12)? as usize,
        })
    }
}

/// The contents of one of the first two pages. The valid page with the higher transaction number applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Meta {
    pub page_bytes: usize,
    /// The page with the names of the buckets.
    pub root: u64,
    /// Length of the file in pages.
    pub pages: u64,
    pub transaction: u64,
}

impl Meta {
    /// Writes the page. Its page number is the transaction number modulo 2.
    pub fn write(&self, out: &mut Vec<u8>) {
        let page = self.transaction % 2;
        let end = out.len() + PAGE_BYTES;
        Header::write(page, Kind::Meta, 0, 0, out);
        let begun = out.len();
        for word in [MAGIC, VERSION, u32::try_from(self.page_bytes).expect("pages are small"), 0] {
            out.extend(word.to_le_bytes());
        }
        for word in [self.root, 0, NO_FREELIST, self.pages, self.transaction] {
            out.extend(word.to_le_bytes());
        }
        let checksum = fnv1a(&out[begun..]);
        out.extend(checksum.to_le_bytes());
        out.resize(end, 0);
    }

    /// Reads the page at the start of `bytes`.
    ///
    /// # Errors
    /// The page is invalid, for the returned reason.
    pub fn read(bytes: &[u8]) -> Result<Self, String> {
        let meta = bytes.get(HEADER_BYTES..).unwrap_or_default();
        let word = |at| u32_at(meta, at).ok_or("the file is too short");
        let long = |at| u64_at(meta, at).ok_or("the file is too short");
        if word(0)? != MAGIC {
            return Err("this is not a database file of etcd".into());
        }
        if word(4)? != VERSION {
            return Err(format!(
                "the file has format version {}, but only version {VERSION} is supported",
                word(4)?
            ));
        }
        if long(META_BYTES)? != fnv1a(&meta[..META_BYTES]) {
            return Err("a meta page has a wrong checksum".into());
        }
        Ok(Self { page_bytes: word(8)? as usize, root: long(16)?, pages: long(40)?, transaction: long(48)? })
    }
}

/// The 64-bit FNV-1a hash.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at.checked_add(4)?)?.try_into().ok()?))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at.checked_add(8)?)?.try_into().ok()?))
}
