//! Reads a bbolt file: a snapshot, or the database in a data directory of etcd.

use crate::buckets::Bucket;
use crate::page::{HEADER_BYTES, Header, Kind, Meta, PAGE_BYTES, ROW_BYTES, u32_at, u64_at};
use alloc::{borrow::ToOwned as _, format, string::String, vec, vec::Vec};

/// The supported page sizes. bbolt uses the page size of the operating system that created the file.
const PAGE_SIZES: [usize; 5] = [PAGE_BYTES, 8 << 10, 16 << 10, 32 << 10, 64 << 10];
/// Maximum depth of a tree. Valid trees are less deep, because each level at least doubles the number of
/// rows.
const DEPTH_MAX: usize = 64;

/// Random access to the bytes of a file.
pub trait FileBytes {
    /// Reads `bytes` bytes from `offset` on.
    ///
    /// # Errors
    /// The file cannot be read, or is too short.
    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, String>;
    /// The length of the file.
    fn bytes(&self) -> u64;
}

/// Damage in a file that is being read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("corrupt at offset {offset}: {what}")]
pub struct FileDamage {
    /// In bytes from the start of the file.
    pub offset: u64,
    /// A description for the operator.
    pub what: String,
}

/// A table of the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketFound {
    /// Not necessarily UTF-8.
    pub name: Vec<u8>,
    place: Place,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Place {
    Page(u64),
    /// A small bucket whose only page is a value of its parent.
    Inline(Vec<u8>),
}

/// An open file. Its rows are read on demand.
#[derive(Debug)]
pub struct Database<F> {
    file: F,
    meta: Meta,
}

/// Receives the key and value of a row. An error stops the reader.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), String>;
/// Like [`Visit`], with a flag for values that are buckets.
type VisitAny<'a> = &'a mut dyn FnMut(&[u8], &[u8], bool) -> Result<(), String>;

impl<F: FileBytes> Database<F> {
    /// Opens a file with its newest valid meta page.
    ///
    /// # Errors
    /// The file is not a database, or is truncated.
    pub fn open(file: F) -> Result<Self, FileDamage> {
        let read = |offset| Meta::read(&file.read(offset, PAGE_BYTES)?);
        let first = read(0);
        let second = PAGE_SIZES
            .iter()
            .find_map(|bytes| read(*bytes as u64).ok().filter(|meta| meta.page_bytes == *bytes));
        let newest = first.clone().ok().into_iter().chain(second).max_by_key(|meta| meta.transaction);
        let Some(meta) = newest else {
            return Err(FileDamage { offset: 0, what: first.expect_err("neither page is valid") });
        };
        let needed =
            meta.pages.checked_mul(meta.page_bytes as u64).filter(|_| PAGE_SIZES.contains(&meta.page_bytes));
        match needed {
            Some(needed) if needed <= file.bytes() => Ok(Self { file, meta }),
            Some(needed) => Err(FileDamage {
                offset: file.bytes(),
                what: format!("the file has {} bytes instead of {needed}: it was truncated", file.bytes()),
            }),
            None => Err(FileDamage {
                offset: 0,
                what: format!("pages of {} bytes are not supported", meta.page_bytes),
            }),
        }
    }

    /// The argument of [`Self::open`].
    pub const fn file(&self) -> &F {
        &self.file
    }

    /// Length of the database in bytes. The file of a running member is longer, because etcd allocates space
    /// in advance.
    #[must_use]
    pub const fn used_bytes(&self) -> u64 {
        self.meta.pages * self.meta.page_bytes as u64
    }

    /// The buckets in the order of their names.
    ///
    /// # Errors
    /// [`FileDamage`]
    pub fn buckets(&self) -> Result<Vec<BucketFound>, FileDamage> {
        let mut found = Vec::new();
        self.walk(self.meta.root, &mut |name, value, is_bucket| {
            if !is_bucket {
                return Err("a row is outside of a bucket".into());
            }
            let root = u64_at(value, 0).ok_or("a bucket has no root page")?;
            let place = if root == 0 {
                Place::Inline(value[16.min(value.len())..].to_vec())
            } else {
                Place::Page(root)
            };
            found.push(BucketFound { name: name.to_vec(), place });
            Ok(())
        })?;
        Ok(found)
    }

    /// A bucket by its name.
    pub(super) fn bucket(&self, bucket: Bucket) -> Result<Option<BucketFound>, FileDamage> {
        Ok(self.buckets()?.into_iter().find(|found| found.name == bucket.name().as_bytes()))
    }

    /// The last key of a bucket. Reads only one page of each level.
    pub(super) fn last_key(&self, bucket: &BucketFound) -> Result<Option<Vec<u8>>, FileDamage> {
        let mut page = match &bucket.place {
            Place::Page(root) => *root,
            Place::Inline(page) => {
                return last_key(page).map_err(|what| FileDamage { offset: 0, what });
            }
        };
        for _ in 0..=DEPTH_MAX {
            let offset = page.saturating_mul(self.meta.page_bytes as u64);
            let damage = |what: String| FileDamage { offset, what };
            if page < 2 || page >= self.meta.pages {
                return Err(damage(format!("page {page} is not a valid child")));
            }
            let (header, node) = self.node(page).map_err(damage)?;
            if header.kind == Kind::Leaf as u16 {
                return last_key(&node).map_err(damage);
            }
            let last = header.rows.checked_sub(1);
            page = last
                .and_then(|row| u64_at(&node, HEADER_BYTES + row * ROW_BYTES + 8))
                .ok_or_else(|| damage("a branch is truncated".into()))?;
        }
        Err(FileDamage { offset: 0, what: "the tree is too deep".into() })
    }

    /// Visits the rows of a bucket in key order.
    ///
    /// # Errors
    /// [`FileDamage`], also if `visit` rejects a row.
    pub fn rows(&self, bucket: &BucketFound, visit: Visit<'_>) -> Result<(), FileDamage> {
        let mut visit = |key: &[u8], value: &[u8], is_bucket: bool| {
            if is_bucket { Err("a bucket is nested in another one".into()) } else { visit(key, value) }
        };
        match &bucket.place {
            Place::Page(root) => self.walk(*root, &mut visit),
            Place::Inline(page) => {
                let rows = Header::read(page)
                    .filter(|header| header.kind == Kind::Leaf as u16)
                    .map(|header| header.rows);
                let read =
                    rows.ok_or_else(|| "the page of a small bucket is malformed".into()).and_then(|rows| {
                        let mut last = None;
                        (0..rows).try_for_each(|row| visit_leaf_row(page, row, &mut last, &mut visit))
                    });
                read.map_err(|what| FileDamage {
                    offset: 0,
                    what: format!("bucket {}: {what}", bucket.name.escape_ascii()),
                })
            }
        }
    }

    /// Visits the rows below a page. Each page is read at most once, so a damaged file causes no endless
    /// loop.
    fn walk(&self, root: u64, visit: VisitAny<'_>) -> Result<(), FileDamage> {
        let words = usize::try_from(self.meta.pages.div_ceil(64)).expect("the number of pages was checked");
        let mut visited = vec![0_u64; words];
        let mut last_key = None;
        let mut pending = vec![(root, 0)];
        while let Some((page, depth)) = pending.pop() {
            let offset = page.saturating_mul(self.meta.page_bytes as u64);
            let damage = |what: String| FileDamage { offset, what };
            if page < 2 || page >= self.meta.pages || depth > DEPTH_MAX {
                return Err(damage(format!("page {page} is not a valid child")));
            }
            let (header, node) = self.node(page).map_err(damage)?;
            for page in page..=page + header.overflow as u64 {
                let word = &mut visited[usize::try_from(page / 64).expect("below the number of pages")];
                if *word >> (page % 64) & 1 == 1 {
                    return Err(damage(format!("page {page} is used twice")));
                }
                *word |= 1 << (page % 64);
            }
            if header.kind == Kind::Leaf as u16 {
                (0..header.rows)
                    .try_for_each(|row| visit_leaf_row(&node, row, &mut last_key, visit))
                    .map_err(damage)?;
            } else {
                let children = (0..header.rows).rev().map(|row| {
                    u64_at(&node, HEADER_BYTES + row * ROW_BYTES + 8).map(|child| (child, depth + 1))
                });
                let children: Option<Vec<_>> = children.collect();
                pending.extend(children.ok_or_else(|| damage("a branch is truncated".into()))?);
            }
        }
        Ok(())
    }

    fn node(&self, page: u64) -> Result<(Header, Vec<u8>), String> {
        let page_bytes = self.meta.page_bytes;
        let offset = page * page_bytes as u64;
        let first = self.file.read(offset, page_bytes)?;
        let header = Header::read(&first).ok_or("a page is truncated")?;
        if header.page != page {
            return Err(format!("page {page} has the number {}", header.page));
        }
        if header.kind != Kind::Leaf as u16 && header.kind != Kind::Branch as u16 {
            return Err(format!("page {page} has the unknown kind {}", header.kind));
        }
        let pages = header.overflow as u64 + 1;
        if pages > self.meta.pages - page {
            return Err(format!("page {page} has {pages} pages and exceeds the file"));
        }
        let node =
            if pages == 1 { first } else { self.file.read(offset, (header.overflow + 1) * page_bytes)? };
        Ok((header, node))
    }
}

/// The key of the last row of a leaf.
fn last_key(leaf: &[u8]) -> Result<Option<Vec<u8>>, String> {
    let rows = Header::read(leaf).filter(|header| header.kind == Kind::Leaf as u16);
    let rows = rows.ok_or("a leaf is malformed")?.rows;
    let mut last = None;
    if let Some(row) = rows.checked_sub(1) {
        visit_leaf_row(leaf, row, &mut last, &mut |_, _, _| Ok(()))?;
    }
    Ok(last)
}

fn visit_leaf_row(
    node: &[u8],
    row: usize,
    last_key: &mut Option<Vec<u8>>,
    visit: VisitAny<'_>,
) -> Result<(), String> {
    let head = HEADER_BYTES + row * ROW_BYTES;
    let word = |at: usize| u32_at(node, head + at).map(|word| word as usize);
    let parts = (|| {
        let flags = word(0)?;
        let key_at = head.checked_add(word(4)?)?;
        let key_bytes = word(8)?;
        let value_bytes = word(12)?;
        let value_at = key_at.checked_add(key_bytes)?;
        Some((flags, node.get(key_at..value_at)?, node.get(value_at..value_at.checked_add(value_bytes)?)?))
    })();
    let (flags, key, value) = parts.ok_or_else(|| format!("row {row} exceeds its page"))?;
    if last_key.as_ref().is_some_and(|last| &last[..] >= key) {
        return Err(format!("row {row} is out of order"));
    }
    key.clone_into(last_key.get_or_insert_default());
    visit(key, value, flags & 1 == 1)
}
