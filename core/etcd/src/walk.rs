//! Writes a snapshot file in pieces, from one view.

use crate::Versions;
use crate::buckets::{self, Bucket, change_key};
use crate::page::{Meta, PAGE_BYTES};
use crate::tree::{TreeWriter, Value};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use quorate_core::command::RequestError;
use quorate_core::machine::View;
use quorate_core::storage::StateReader;
use quorate_core::types::{LogId, RevisionId};

/// The progress of writing one file. Each step reads from the same view.
#[derive(Debug)]
pub struct BackupWalk {
    versions: Versions,
    applied: LogId,
    stage: Stage,
    tree: TreeWriter,
    /// The root page of each finished bucket.
    roots: Vec<u64>,
    /// The last page, which has the names of the buckets.
    root: u64,
}

/// The next part to write.
#[derive(Clone, Debug)]
enum Stage {
    Metas,
    /// The rows of a bucket after this key.
    Rows(Bucket, Option<Vec<u8>>),
    /// The versions of keys from this one on.
    Changes(RevisionId),
    Root,
    Done,
}

impl BackupWalk {
    /// Measures the file. This visits the whole index, so it must run on a thread that may block.
    #[must_use]
    pub fn begin<R: StateReader>(view: &View<R>, versions: Versions) -> Self {
        let changes = view.export_sizes();
        let mut nothing = Vec::new();
        let mut page = 2;
        for bucket in Bucket::ALL {
            let mut tree = TreeWriter::new(page, true);
            for (id, is_tombstone, length) in changes.iter().filter(|_| bucket == Bucket::Key) {
                tree.push(&change_key(*id, *is_tombstone), Value::Length(*length as usize), &mut nothing);
            }
            for (key, value) in buckets::rows(view, bucket, None, &versions) {
                tree.push(&key, Value::Length(value.len()), &mut nothing);
            }
            (_, page) = tree.finish(&mut nothing);
        }
        let tree = TreeWriter::new(2, false);
        Self { versions, applied: view.applied(), stage: Stage::Metas, tree, roots: Vec::new(), root: page }
    }

    /// Length of the file in bytes, without its digest.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        (self.root + 1) * PAGE_BYTES as u64
    }

    /// Returns the next piece of the file. Every piece except the last has at least `bytes` bytes, and
    /// exceeds that by at most one leaf. After the last piece, the result is empty.
    ///
    /// # Errors
    /// The state store cannot be read, or differs from the index.
    ///
    /// # Panics
    /// If `view` is not the view that the walk began with.
    pub fn advance<R: StateReader>(&mut self, view: &View<R>, bytes: usize) -> Result<Vec<u8>, RequestError> {
        assert_eq!(view.applied(), self.applied, "a file is written from one view");
        let mut out = Vec::new();
        while out.len() < bytes.max(1) {
            self.stage = match core::mem::replace(&mut self.stage, Stage::Done) {
                Stage::Metas => {
                    for transaction in [2, 1] {
                        Meta { page_bytes: PAGE_BYTES, root: self.root, pages: self.root + 1, transaction }
                            .write(&mut out);
                    }
                    Stage::Rows(Bucket::ALL[0], None)
                }
                Stage::Rows(Bucket::Key, _) => Stage::Changes(RevisionId::default()),
                Stage::Rows(bucket, last) => self.write_rows(view, bucket, last, bytes, &mut out),
                Stage::Changes(from) => self.write_changes(view, from, bytes, &mut out)?,
                Stage::Root => {
                    self.write_root(&mut out)?;
                    Stage::Done
                }
                Stage::Done => break,
            };
        }
        Ok(out)
    }

    fn write_rows<R: StateReader>(
        &mut self,
        view: &View<R>,
        bucket: Bucket,
        mut last: Option<Vec<u8>>,
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Stage {
        let mut taken = 0;
        let versions = self.versions.clone();
        for (key, value) in buckets::rows(view, bucket, last.clone().as_deref(), &versions) {
            self.tree.push(&key, Value::Bytes(&value), out);
            taken += key.len() + value.len();
            last = Some(key);
            if taken >= bytes {
                return Stage::Rows(bucket, last);
            }
        }
        self.end_bucket(out)
    }

    fn write_changes<R: StateReader>(
        &mut self,
        view: &View<R>,
        from: RevisionId,
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Result<Stage, RequestError> {
        let mut taken = 0;
        let next = view.export(from, |id, is_tombstone, kv| {
            self.tree.push(&change_key(id, is_tombstone), Value::Bytes(kv), out);
            taken += kv.len();
            if taken < bytes { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(next.map_or_else(|| self.end_bucket(out), Stage::Changes))
    }

    fn end_bucket(&mut self, out: &mut Vec<u8>) -> Stage {
        let (root, next) = core::mem::replace(&mut self.tree, TreeWriter::new(0, false)).finish(out);
        self.tree = TreeWriter::new(next, false);
        self.roots.push(root);
        Bucket::ALL.get(self.roots.len()).map_or(Stage::Root, |bucket| Stage::Rows(*bucket, None))
    }

    fn write_root(&mut self, out: &mut Vec<u8>) -> Result<(), RequestError> {
        let mut tree = core::mem::replace(&mut self.tree, TreeWriter::new(0, false));
        for (bucket, root) in Bucket::ALL.iter().zip(&self.roots) {
            tree.push_bucket(bucket.name().as_bytes(), *root, out);
        }
        // The first pages of the file refer to this page.
        if tree.finish(out) == (self.root, self.root + 1) { Ok(()) } else { Err(RequestError::StorageFailed) }
    }
}
