//! Writes the rows of one bucket as a B+ tree, from the leaves up. The rows must arrive in key order.

use crate::page::{HEADER_BYTES, Header, Kind, PAGE_BYTES, ROW_BYTES};
use alloc::{boxed::Box, vec::Vec};

/// Maximum length of a leaf, which takes several consecutive pages. A larger row has its own leaf.
const LEAF_BYTES: usize = 16 * PAGE_BYTES;
/// Maximum number of rows in a leaf. The format stores this number with 16 bits.
const LEAF_ROWS_MAX: usize = 60_000;

/// The value of a row, or only its length while the file is measured.
#[derive(Clone, Copy, Debug)]
pub(super) enum Value<'a> {
    Bytes(&'a [u8]),
    Length(usize),
}

impl Value<'_> {
    const fn len(self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Length(length) => length,
        }
    }
}

/// The part of a row's header that depends on the kind of its node.
#[derive(Clone, Copy, Debug)]
enum Points {
    /// A row in a leaf, and whether its value is a bucket.
    Leaf { is_bucket: bool },
    /// A row in a branch, with the page of its child.
    Branch { child: u64 },
}

#[derive(Clone, Copy, Debug)]
struct RowHead {
    key: usize,
    value: usize,
    points: Points,
}

#[derive(Clone, Debug)]
pub(super) struct TreeWriter {
    /// The number of the next page.
    page: u64,
    /// Whether the file is only measured. Then only the lengths of values are known.
    measures: bool,
    rows: Vec<RowHead>,
    content: Vec<u8>,
    /// Length of the current node in bytes.
    bytes: usize,
    /// The first key and the page of each node on the current level.
    nodes: Vec<(Box<[u8]>, u64)>,
}

impl TreeWriter {
    pub const fn new(page: u64, measures: bool) -> Self {
        Self { page, measures, rows: Vec::new(), content: Vec::new(), bytes: HEADER_BYTES, nodes: Vec::new() }
    }

    /// Adds a row after all others. Appends finished leaves to `out`.
    pub fn push(&mut self, key: &[u8], value: Value<'_>, out: &mut Vec<u8>) {
        self.add(key, value, Points::Leaf { is_bucket: false }, out);
    }

    /// Adds a bucket with the root page `root`.
    pub fn push_bucket(&mut self, name: &[u8], root: u64, out: &mut Vec<u8>) {
        // The second number is the bucket's sequence, which etcd does not use.
        let value = [root.to_le_bytes(), 0_u64.to_le_bytes()].concat();
        self.add(name, Value::Bytes(&value), Points::Leaf { is_bucket: true }, out);
    }

    fn add(&mut self, key: &[u8], value: Value<'_>, points: Points, out: &mut Vec<u8>) {
        let bytes = ROW_BYTES + key.len() + value.len();
        if !self.rows.is_empty() && (self.bytes + bytes > LEAF_BYTES || self.rows.len() == LEAF_ROWS_MAX) {
            self.end_node(Kind::Leaf, out);
        }
        if self.rows.is_empty() {
            self.nodes.push((key.into(), self.page));
        }
        self.bytes += bytes;
        self.rows.push(RowHead { key: key.len(), value: value.len(), points });
        if let (false, Value::Bytes(value)) = (self.measures, value) {
            self.content.extend_from_slice(key);
            self.content.extend_from_slice(value);
        }
    }

    /// Writes the last leaf and all branches. Returns the root page and the next free page.
    pub fn finish(mut self, out: &mut Vec<u8>) -> (u64, u64) {
        if self.nodes.is_empty() {
            self.nodes.push((Box::default(), self.page));
        }
        self.end_node(Kind::Leaf, out);
        while self.nodes.len() > 1 {
            let children = core::mem::take(&mut self.nodes);
            for (key, child) in children {
                let bytes = ROW_BYTES + key.len();
                // A branch has at least two children, even if their keys are long.
                if self.rows.len() >= 2 && self.bytes + bytes > PAGE_BYTES {
                    self.end_node(Kind::Branch, out);
                }
                if self.rows.is_empty() {
                    self.nodes.push((key.clone(), self.page));
                }
                self.bytes += bytes;
                self.rows.push(RowHead { key: key.len(), value: 0, points: Points::Branch { child } });
                self.content.extend_from_slice(&key);
            }
            self.end_node(Kind::Branch, out);
        }
        (self.nodes[0].1, self.page)
    }

    fn end_node(&mut self, kind: Kind, out: &mut Vec<u8>) {
        let pages = self.bytes.div_ceil(PAGE_BYTES);
        if !self.measures {
            let end = out.len() + pages * PAGE_BYTES;
            Header::write(self.page, kind, self.rows.len(), pages - 1, out);
            // Bytes from the header of a row to its key.
            let mut distance = self.rows.len() * ROW_BYTES;
            for RowHead { key, value, points } in &self.rows {
                let [at, key_bytes, value_bytes] = [distance, *key, *value]
                    .map(|bytes| u32::try_from(bytes).expect("a node is below 4 GiB"));
                match points {
                    Points::Leaf { is_bucket } => {
                        for word in [u32::from(*is_bucket), at, key_bytes, value_bytes] {
                            out.extend(word.to_le_bytes());
                        }
                    }
                    Points::Branch { child } => {
                        out.extend(at.to_le_bytes());
                        out.extend(key_bytes.to_le_bytes());
                        out.extend(child.to_le_bytes());
                    }
                }
                distance = distance - ROW_BYTES + key + value;
            }
            out.extend_from_slice(&self.content);
            out.resize(end, 0);
        }
        self.page += pages as u64;
        self.rows.clear();
        self.content.clear();
        self.bytes = HEADER_BYTES;
    }
}
